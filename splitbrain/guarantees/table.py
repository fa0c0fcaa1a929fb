"""A system's guarantees, as a table: every guarantee holds, apart from the listed exceptions (`AllowedViolation`).

    GuaranteeTable(
        {"read": ("linearizable", "serializable")},
        stale_reads(read=["serializable"]),
    )

`splitbrain run etcd --matrix` runs the table and compares. When a run violates a guarantee that its configuration does
not provide, the report marks the anomaly as expected and names the option that provides it.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from copy import copy
from typing import Final

import msgspec

from splitbrain.base.errors import PlanError
from splitbrain.plan import Setting
from splitbrain.plan.plan import FAULT_ALIASES
from splitbrain.verdicts.hierarchy import STRICT, Level, level_of
from splitbrain.verdicts.verdict import AnomalyKind

GUARANTEES: Final = ("linearizability", "durability", "read-your-writes", "monotonic-reads", "transactions")
FAULTS: Final = ("", "partition", "kill", "pause", "partition+kill+pause")

Configuration = Mapping[str, Setting]
"""The value of each option that matters to a table, by name."""
Faults = frozenset[str]
"""The fault types that may occur; empty for a run without faults."""


class GuaranteeStatus(msgspec.Struct, frozen=True):
    """Whether a guarantee holds, and why or why not, in one sentence. If it holds, a single violation is a bug."""

    holds: bool
    reason: str


class AllowedViolation:
    """An exception: a condition under which a system does not provide some guarantees.

    Args:
        guarantees: Their names, separated by spaces.
        reason: Why, as the rest of a sentence: "with --read serializable, …".
        faults: Fault types that can cause it, separated by spaces; "" if none is needed. "pause+power" needs both.
        anomalies: The anomaly types that it explains, separated by spaces. By default, those whose cause is a
            stale read or something missing at the end; and if it lists durability, also a lost write.
        needs_replicas: Whether it applies only to clusters of several nodes.
        options: By option, the values that allow it. Other options do not matter.
    """

    def __init__(
        self,
        guarantees: str,
        reason: str,
        faults: str = "",
        anomalies: str = "",
        *,
        needs_replicas: bool = False,
        **options: Collection[Setting],
    ) -> None:
        self._guarantees = frozenset(guarantees.split())
        self.reason = reason
        self.faults = tuple(_parse_faults(combination) for combination in faults.split())
        self.anomalies = frozenset(anomalies.split())
        self.needs_replicas = needs_replicas
        self._options = options

    def applies(self, configuration: Configuration, faults: Faults, guarantee: str) -> bool:
        """Whether `guarantee` may be violated in this `configuration` (options by name), under these `faults`."""
        if guarantee not in self._guarantees:
            return False
        if self.faults and not any(needed <= faults for needed in self.faults):
            return False
        return all(configuration[name] in values for name, values in self._options.items())

    def explains(self, kind: AnomalyKind) -> bool:
        """Whether it can cause an anomaly of this type."""
        if self.anomalies:
            return kind.name in self.anomalies
        if kind.cause == "lost write":
            return "durability" in self._guarantees
        return kind.cause != "corruption"


def stale_reads(**options: Collection[Setting]) -> AllowedViolation:
    """Declare that with these options a node serves reads from its local, possibly stale copy."""
    guarantees = "linearizability read-your-writes monotonic-reads transactions"
    reason = "a node serves reads from its local copy, which may be stale"
    return AllowedViolation(guarantees, reason, faults="", anomalies="", needs_replicas=False, **options)


class GuaranteeTable:
    """Declares which guarantees a system provides, in which configurations and under which faults.

    Args:
        dimensions: The options that matter, each with its values, safest first.
        faults: Fault types to run, alone and together ("partition+kill"), beside the usual ones and those
            that an `AllowedViolation` lists.
        workloads: The workloads that test the guarantees.
        guarantees: The system's guarantees. Each is named after the checker that checks it.
        durability: The one of these that rules out the loss of acknowledged writes.
        isolation: The isolation level of its transactions, or the level for each value of the dimension `isolation`.
        possible: Returns whether the system accepts a configuration. By default, it accepts all.

    Raises:
        PlanError: There is no such level, or a value of `isolation` has none.
    """

    def __init__(
        self,
        dimensions: Mapping[str, Sequence[Setting]],
        *allowed_violations: AllowedViolation,
        faults: Sequence[str] = (),
        workloads: Sequence[str] = ("register", "session"),
        guarantees: Sequence[str] = GUARANTEES,
        durability: str = "durability",
        isolation: str | Mapping[str, str] = STRICT.name,
        possible: Callable[[Configuration], bool] = lambda _: True,
    ) -> None:
        self.dimensions = dimensions
        self.workloads = workloads
        self.guarantees = guarantees
        self.durability = durability
        self.allowed_violations = allowed_violations
        self.possible = possible
        self._isolation = isolation
        named_by_exceptions = sorted(
            kind for exception in allowed_violations for needed in exception.faults for kind in needed
        )
        combinations = map(_parse_faults, [*FAULTS, *faults, *named_by_exceptions])
        self.faults = tuple(dict.fromkeys(combinations))  # without repetitions, in order
        for value in dimensions.get("isolation", ("",)):
            level = isolation if isinstance(isolation, str) else isolation.get(str(value), "")
            if level_of(level) is None:
                raise PlanError(f"`isolation` of a GuaranteeTable must give known levels, not {level!r} for {value!r}.")

    def narrow(self, choices: Mapping[str, Collection[Setting]], kinds: Collection[str]) -> GuaranteeTable:
        """Return the table without the values of options and the faults that aren't available.

        Args:
            choices: The allowed values of each of the system's options.
            kinds: The fault types that can be injected.
        """
        dimensions = {}
        for name, values in self.dimensions.items():
            if name in choices:
                dimensions[name] = tuple(value for value in values if value in choices[name])
        narrowed = copy(self)
        narrowed.dimensions = dimensions
        narrowed.faults = tuple(faults for faults in self.faults if faults.issubset(kinds))
        return narrowed

    def for_one_node(self) -> GuaranteeTable:
        """Return the table without the allowed violations that need replicas."""
        alone = copy(self)
        alone.allowed_violations = tuple(
            exception for exception in self.allowed_violations if not exception.needs_replicas
        )
        return alone

    def level(self, configuration: Configuration) -> str:
        """Return the isolation level that the guarantee "transactions" stands for in this configuration."""
        if isinstance(self._isolation, str):
            return self._isolation
        return self._isolation[str(configuration["isolation"])]

    def status(
        self, configuration: Configuration, faults: Faults, guarantee: str, kind: AnomalyKind | None = None
    ) -> GuaranteeStatus:
        """Return whether a guarantee holds. If not, the first matching `AllowedViolation` gives the reason.

        Args:
            guarantee: One of `guarantees`. If "transactions" is among them, it may also be an isolation level.
            kind: Consider only this anomaly type; None for all.
        """
        # A transaction checker reports the violated isolation level, instead of a guarantee.
        violated = None if guarantee in self.guarantees else level_of(guarantee)
        if violated is not None:
            guaranteed = level_of(self.level(configuration))
            assert guaranteed is not None, "checked when the table was made"
            if not _forbids(guaranteed, violated, kind):
                return GuaranteeStatus(holds=False, reason=f"transactions guarantee only {guaranteed.name}")
            guarantee = "transactions"
        for exception in self.allowed_violations:
            if exception.applies(configuration, faults, guarantee) and (kind is None or exception.explains(kind)):
                return GuaranteeStatus(holds=False, reason=exception.reason)
        return GuaranteeStatus(holds=True, reason="no setting weakens it under these faults")

    def survives_kills(self, configuration: Configuration) -> bool:
        """Whether durability is guaranteed in this configuration if servers are killed."""
        return self.status(configuration, frozenset({"kill"}), self.durability).holds


def _parse_faults(combination: str) -> Faults:
    """Parse "partition+kill"; "" is no fault."""
    return frozenset(FAULT_ALIASES.get(kind, kind) for kind in combination.split("+") if kind)


def _forbids(level: Level, violated: Level, kind: AnomalyKind | None) -> bool:
    """Whether an isolation level forbids an anomaly of this type, which a checker reported as violating `violated`."""
    if kind is None:
        return level.implies(violated)
    weakest = level_of(kind.forbidden_from)
    if weakest is not None:
        return level.strength >= weakest.strength
    return kind.cause == "corruption" or level.implies(violated)
