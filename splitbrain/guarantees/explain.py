"""Decides whether an anomaly is expected under the run's configuration, or is a bug.

    guarantees = RunGuarantees("etcd", SYSTEM.guarantees, settings={"read": "serializable"})
    guarantees.explain_guarantee({"partition"}, "linearizability").remedy     # "--read linearizable"

There is no explanation if the table does not list the guarantee, or if the run had a fault type that the table does not
mention, and the guarantee depends on the faults.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple

from msgspec.structs import replace

from splitbrain.guarantees.table import Configuration, Faults, GuaranteeStatus, GuaranteeTable
from splitbrain.plan import Setting
from splitbrain.plan.flags import format_flag, format_setting
from splitbrain.verdicts.fault_facts import FaultFacts, find_facts
from splitbrain.verdicts.hierarchy import (
    TRANSACTIONS,
    find_covering,
    is_only_presumed,
    level_of,
    list_implied,
    name_isolation_level,
)
from splitbrain.verdicts.result import REQUIRED_BY_PLAN
from splitbrain.verdicts.verdict import AnomalyKind

PLAIN_FAULTS: Final = frozenset({"partition", "kill", "pause", "power"})
"""The basic fault types. Other faults are mapped to these when a table does not list them."""


class Explanation(NamedTuple):
    """Whether something is guaranteed in a run, and why. The attributes are those of a `Finding`."""

    guaranteed: bool
    reason: str
    option: str = ""
    remedy: str = ""


@dataclass(frozen=True)
class RunGuarantees:
    """A system's guarantees under the settings of one run.

    Violating a guarantee violates the stronger ones: if the table does not guarantee read-your-writes, it does not
    guarantee sequential consistency either.

    Attributes:
        settings: The value of each of its options, by the system's own names.
        checked: The guarantees that the run checks. Others do not count against a stronger one: a
            session that stays with the primary reads its own writes, whatever standbys return.
        covers_all_faults: Whether the table also applies to faults that it does not list, as `--check` does.
    """

    system: str
    table: GuaranteeTable
    settings: Mapping[str, Setting]
    checked: Collection[str] = ()
    covers_all_faults: bool = False

    @property
    def guarantees(self) -> set[str]:
        """The guarantees of the table, with all that they imply."""
        return {implied for name in self.table.guarantees for implied in list_implied(name)}

    def match_faults(self, kinds: Mapping[str, FaultFacts]) -> Faults:
        """Map fault types to the names that the table uses. The other methods take such names.

        A type that the table does not list maps to those with the same effect: `stop` as `kill`, and a plugin's
        fault that loses unsynced data as `power`. If there is none, it maps to every type that it can resemble, such as
        `loss` as `partition`. Otherwise it keeps its name.
        """
        mentioned = self._mentioned_faults
        names = set(mentioned.intersection(kinds))
        # Without durability, `--check` allows data loss after a power loss, but not after a disk error.
        plain = PLAIN_FAULTS - {"power"} if self.covers_all_faults else PLAIN_FAULTS
        for kind in kinds.keys() - mentioned:
            alike = [name for name in mentioned if kinds[kind].acts_like(find_facts(name))]
            plainer = [name for name in mentioned & plain if kinds[kind].can_amount_to(find_facts(name))]
            names.update(alike or plainer or [kind])
        return frozenset(names)

    def explain_anomaly(
        self, faults: Collection[str], kind: AnomalyKind, violated: Sequence[str]
    ) -> Explanation | None:
        """Explain whether the system rules out this anomaly type; None if the table does not specify it.

        Args:
            faults: The run's fault types.
            violated: The guarantees that the anomaly violates, the most specific first.
        """
        if kind.cause == "missing at the end" and "durability" in self.guarantees:
            return self._explain_missing(faults, kind, violated)
        guarantee = find_covering(violated, self.guarantees)
        if guarantee is None:
            return None
        if guarantee == TRANSACTIONS:
            guarantee = name_isolation_level(violated)
        explanation = self.explain_guarantee(faults, guarantee, kind)
        if explanation is not None and explanation.guaranteed and is_only_presumed(guarantee, violated):
            return None
        return explanation

    def explain_guarantee(
        self, faults: Collection[str], guarantee: str, kind: AnomalyKind | None = None
    ) -> Explanation | None:
        """Explain whether the system provides a guarantee; None if the table does not specify it.

        Args:
            faults: The run's fault types.
            kind: Consider only this anomaly type; None for all.
        """
        if any(name not in self.settings for name in self.table.dimensions):
            return None
        mentioned_faults = self._mentioned_faults
        relevant_faults = mentioned_faults & frozenset(faults)
        status = self._look_up(self._configuration, relevant_faults, guarantee, kind)
        if status.holds and set(faults) - mentioned_faults and not self.covers_all_faults:
            # The run had a fault that the table does not mention. Trust only a guarantee that holds under all faults.
            status = self._look_up(self._configuration, mentioned_faults, guarantee, kind)
            if not status.holds:
                return None
        if status.holds:
            return Explanation(guaranteed=True, reason=REQUIRED_BY_PLAN if self.covers_all_faults else status.reason)
        option, remedy = self._find_remedy(relevant_faults, guarantee, kind)
        return Explanation(guaranteed=False, reason=status.reason, option=option, remedy=remedy)

    def describe_unguaranteed(self, faults: Faults, guarantee: str) -> str:
        """Explain in a sentence that the system does not provide a guarantee, and which option would.

        For example: "postgres with --replication async does not guarantee read-your-writes; --replication remote-apply
        does." Returns "" if the system provides it, or if the table does not specify it.
        """
        is_level = TRANSACTIONS in self.guarantees and level_of(guarantee) is not None
        if guarantee not in self.guarantees and not is_level:
            return ""
        status = self._look_up(self._configuration, faults, guarantee, None)
        if status.holds:
            return ""
        option, remedy = self._find_remedy(faults, guarantee, None)
        if remedy:
            return f"{self.system} with {option} does not guarantee {guarantee}; {remedy} does."
        return f"{self.system} does not guarantee {guarantee} here: {status.reason}."

    @property
    def _mentioned_faults(self) -> Faults:
        return frozenset().union(*self.table.faults)

    @property
    def _configuration(self) -> Configuration:
        return {name: self.settings[name] for name in self.table.dimensions}

    def _look_up(
        self, configuration: Configuration, faults: Faults, guarantee: str, kind: AnomalyKind | None
    ) -> GuaranteeStatus:
        """Return the status of the guarantee, or of one that implies it. A weaker one that fails wins."""
        declared = self.table.guarantees
        source = guarantee
        if guarantee not in declared:
            source = next((name for name in declared if guarantee in list_implied(name)), guarantee)
        status = self.table.status(configuration, faults, source, kind)
        if not status.holds:
            return status
        for weaker in list_implied(guarantee):
            if weaker != source and weaker in declared and weaker in self.checked:
                weaker_status = self.table.status(configuration, faults, weaker, kind)
                if not weaker_status.holds:
                    return weaker_status
        return status

    def _find_remedy(self, faults: Faults, guarantee: str, kind: AnomalyKind | None) -> tuple[str, str]:
        """Find one option whose change would provide the guarantee, trying the safest values first.

        Returns:
            The option as it is and as it should be, such as "--replication async" and "--replication quorum". Both are
            "" if changing a single option does not suffice.
        """
        for name, values in self.table.dimensions.items():
            for value in values:
                changed = {**self._configuration, name: value}
                if self.table.possible(changed) and self._look_up(changed, faults, guarantee, kind).holds:
                    return _format_option(name, self.settings[name]), _format_option(name, value)
        return "", ""

    def _explain_missing(
        self, faults: Collection[str], kind: AnomalyKind, violated: Sequence[str]
    ) -> Explanation | None:
        """Explain data that is missing from a final read.

        If durability is guaranteed but stale reads are allowed, there is no explanation: the read may show a loss,
        which is a bug, or may just be stale.
        """
        durability = self.explain_guarantee(faults, "durability")
        if durability is None or not durability.guaranteed:
            return durability
        guarantee = find_covering(violated, self.guarantees)
        if guarantee is None:
            return None
        freshness = self.explain_guarantee(faults, guarantee, replace(kind, cause="stale read"))
        if freshness is None or not freshness.guaranteed:
            return None
        return durability


def _format_option(name: str, value: Setting) -> str:
    return f"{format_flag(name)} {format_setting(value)}"
