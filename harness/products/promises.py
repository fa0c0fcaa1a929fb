"""What a product promises, as a table: every guarantee holds, apart from the breaks that are listed.

    PromiseTable(
        {"read": ("linearizable", "serializable")},
        stale_reads(read=["serializable"]),
    )

`splitbrain run etcd --matrix` runs the table and compares. When a run breaks what its options do not promise, the
report says so, and names the option that does promise it.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import Final

from splitbrain.harness.base.errors import PlanError
from splitbrain.harness.plan import Setting
from splitbrain.harness.promises.promise import Configuration, Faults, Promise, can_cause
from splitbrain.harness.verdicts.guarantees import STRICT, Level, level_of
from splitbrain.harness.verdicts.verdict import AnomalyKind

GUARANTEES: Final = ("linearizability", "durability", "read-your-writes", "monotonic-reads", "transactions")
FAULTS: Final = ("", "partition", "kill", "pause", "partition+kill+pause")


class Break:
    """A condition under which a product does not promise some guarantees.

    Args:
        guarantees: Their names, separated by spaces.
        reason: Why, as the rest of a sentence: "with --read serializable, …".
        faults: Kinds of fault that can cause it, separated by spaces; "" if none is needed.
        anomalies: The kinds of anomalies that it explains, separated by spaces. By default, those that stale reads
            cause; and if it gives up durability, also those that lost writes cause.
        options: By option, the values that allow it. Other options do not matter.
    """

    def __init__(
        self, guarantees: str, reason: str, faults: str = "", anomalies: str = "", **options: Collection[Setting]
    ) -> None:
        self._guarantees = frozenset(guarantees.split())
        self.reason = reason
        self.faults = frozenset(faults.split())
        self.anomalies = frozenset(anomalies.split())
        self._options = options

    def applies(self, configuration: Configuration, faults: Faults, guarantee: str) -> bool:
        """Whether `guarantee` may break in this `configuration` (options by name), under these kinds of `faults`."""
        if guarantee not in self._guarantees:
            return False
        if self.faults and self.faults.isdisjoint(faults):
            return False
        return all(configuration[name] in values for name, values in self._options.items())

    def explains(self, kind: AnomalyKind) -> bool:
        """Whether it can cause an anomaly of this kind."""
        if self.anomalies:
            return kind.name in self.anomalies
        return can_cause(kind, loses_writes="durability" in self._guarantees)


def stale_reads(**options: Collection[Setting]) -> Break:
    """Declare that with these options a node serves reads from its local, possibly stale copy."""
    guarantees = "linearizability read-your-writes monotonic-reads transactions"
    return Break(guarantees, "a node answers from what it has, and may lag behind", faults="", anomalies="", **options)


class PromiseTable:
    """Implements `harness.promises.Promises`.

    Args:
        dimensions: The options that matter, each with its values, safest first.
        breaks: What is not promised.
        faults: Kinds of fault to run, alone and together ("partition+kill"), beside the usual ones and those
            that a break names.
        workloads: The workloads that test the guarantees.
        guarantees: What the product promises.
        isolation: The level that its transactions keep, or the level for each value of the dimension `isolation`.

    Raises:
        PlanError: There is no such level, or a value of `isolation` has none.
    """

    def __init__(
        self,
        dimensions: Mapping[str, Sequence[Setting]],
        *breaks: Break,
        faults: Sequence[str] = (),
        workloads: Sequence[str] = ("register", "session"),
        guarantees: Sequence[str] = GUARANTEES,
        isolation: str | Mapping[str, str] = STRICT.name,
    ) -> None:
        self.dimensions = dimensions
        self.workloads = workloads
        self.guarantees = guarantees
        self.breaks = breaks
        self._isolation = isolation
        named_by_breaks = sorted(kind for exception in breaks for kind in exception.faults)
        combinations = dict.fromkeys([*FAULTS, *faults, *named_by_breaks])  # without repetitions, in order
        self.faults = tuple(frozenset(kinds.split("+")) - {""} for kinds in combinations)
        for value in dimensions.get("isolation", ("",)):
            level = isolation if isinstance(isolation, str) else isolation.get(str(value), "")
            if level_of(level) is None:
                raise PlanError(f"`isolation` of a PromiseTable must give known levels, not {level!r} for {value!r}.")

    def possible(self, configuration: Configuration) -> bool:
        """Allow every combination of options."""
        return True

    def level(self, configuration: Configuration) -> str:
        if isinstance(self._isolation, str):
            return self._isolation
        return self._isolation[str(configuration["isolation"])]

    def promise(
        self, configuration: Configuration, faults: Faults, guarantee: str, kind: AnomalyKind | None = None
    ) -> Promise:
        """The guarantee holds unless a break applies; the first one that explains the anomaly gives the reason."""
        # A checker of transactions names the isolation level that was broken, instead of a guarantee.
        broken = None if guarantee in self.guarantees else level_of(guarantee)
        if broken is not None:
            kept = level_of(self.level(configuration))
            assert kept is not None, "checked when the table was made"
            if not _forbids(kept, broken, kind):
                return Promise(holds=False, reason=f"transactions keep only the level {kept.name}")
            guarantee = "transactions"
        for exception in self.breaks:
            if exception.applies(configuration, faults, guarantee) and (kind is None or exception.explains(kind)):
                return Promise(holds=False, reason=exception.reason)
        return Promise(holds=True, reason="nothing in the product's documentation excludes it")


def _forbids(level: Level, broken: Level, kind: AnomalyKind | None) -> bool:
    """Whether an isolation level forbids an anomaly of this kind, for which a checker has named the level `broken`."""
    if kind is None:
        return level.implies(broken)
    weakest = level_of(kind.forbidden_from)
    if weakest is not None:
        return level.strength >= weakest.strength
    return kind.cause == "corruption" or level.implies(broken)
