"""Extends a system's promises with the consistency levels that they imply, for the reports about one run.

A missed own write breaks read-your-writes, and with it sequential consistency. Where the system does not promise the
first, it cannot promise the second.

    promises = RunPromises.of(system.promises, judged=("read-your-writes", "monotonic-reads"))
    promises.promise({"read": "follower", ...}, frozenset(), "sequential").holds    # False
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from typing import Final

from splitbrain.harness.promises.cells import NarrowedPromises
from splitbrain.harness.promises.promise import Configuration, Faults, Promise, Promises
from splitbrain.reports.levels import OBJECTS, TRANSACTIONS, list_implied_levels

EVENTUAL: Final = "eventual"
OF_LINEARIZABLE_OBJECTS: Final = ("append-only", "counter", "fenced-lock", "set-full", "total-queue", "unique-ids")
"""The guarantees of lists, counters and other objects that follow from their linearizability."""


@dataclass(frozen=True)
class RunPromises(NarrowedPromises):
    """Implements `harness.promises.Promises`.

    Attributes:
        judged: The guarantees by which the run's workload is judged. Others do not count against a stronger one: a
            session that stays with the primary reads its own writes, whatever standbys answer.
    """

    judged: Collection[str] = ()

    @classmethod
    def of(cls, whole: Promises, judged: Collection[str]) -> RunPromises:
        """Extend a system's promises with the levels that they imply."""
        guarantees = list(whole.guarantees)
        for name in whole.guarantees:
            guarantees += list_implied(name)
        return cls(
            whole=whole,
            dimensions=whole.dimensions,
            faults=whole.faults,
            workloads=whole.workloads,
            guarantees=tuple(dict.fromkeys(guarantees)),
            scenarios=whole.scenarios,
            statements=whole.statements,
            judged=judged,
        )

    def promise(self, configuration: Configuration, faults: Faults, guarantee: str, anomaly: str = "") -> Promise:
        """Return what the system says of the guarantee, or of one that implies it. A weaker one that fails wins."""
        declared = self.whole.guarantees
        source = guarantee
        if guarantee not in declared:
            source = next((name for name in declared if guarantee in list_implied(name)), guarantee)
        promise = self.whole.promise(configuration, faults, source, anomaly)
        if not promise.holds:
            return promise
        for weaker in list_implied(guarantee):
            if weaker != source and weaker in declared and weaker in self.judged:
                weaker_promise = self.whole.promise(configuration, faults, weaker, anomaly)
                if not weaker_promise.holds:
                    return weaker_promise
        return promise


def find_declared(promises: Promises, names: Sequence[str]) -> str | None:
    """Return the declared guarantee that covers one of the `names` that a checker judges; None if there is none."""
    candidates = list(names)
    if TRANSACTIONS in names or "long-fork" in names:
        # Transactions that are linearizable as a whole are strictly serializable.
        candidates = [TRANSACTIONS, "linearizability"]
    elif "integrity" in names or "write-order" in names:
        candidates += ["read-your-writes", "monotonic-reads"]  # every session guarantee presumes these two
    elif EVENTUAL in names:
        candidates.append("durability")  # followers that lag still converge, unless acknowledged writes are lost
    elif any(name in OF_LINEARIZABLE_OBJECTS or name.startswith("linearizable-") for name in names):
        candidates.append("linearizability")
    return next((name for name in candidates if name in promises.guarantees), None)


def list_implied(name: str) -> list[str]:
    """Return a level of objects and all weaker ones. Both kinds of causal consistency imply the same guarantees."""
    if name == "causal":
        name = "causal-convergent"
    levels = list(dict.fromkeys(list_implied_levels(name, OBJECTS)))
    if "causal-convergent" in levels:
        levels.append("causal")
    return levels
