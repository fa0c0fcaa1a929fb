"""What a product promises, as a table: every guarantee holds, apart from the breaks that are listed.

    PromiseTable(
        {"read": ("linearizable", "serializable")},
        stale_reads(read=["serializable"]),
    )

`splitbrain run etcd --matrix` runs the table and compares. When a run breaks what its options do not promise, the
report says
so, and names the option that does promise it.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import Final

from splitbrain.harness.interfaces.matrix.promise import Configuration, Faults, Promise, Scenario, Statement
from splitbrain.harness.plan import Setting

GUARANTEES: Final = ("linearizability", "durability", "read-your-writes", "monotonic-reads", "transactions")
FAULTS: Final = ("", "partition", "kill", "pause", "partition+kill+pause")


class Break:
    """A condition under which a product does not promise some guarantees.

    Args:
        guarantees: Their names, separated by spaces.
        reason: Why, as the rest of a sentence: "with --read serializable, …".
        faults: Kinds of fault that can cause it, separated by spaces; "" if none is needed.
        options: By option, the values that allow it. Other options do not matter.
    """

    def __init__(self, guarantees: str, reason: str, faults: str = "", **options: Collection[Setting]) -> None:
        self._guarantees, self.reason = frozenset(guarantees.split()), reason
        self.faults, self._options = frozenset(faults.split()), options

    def applies(self, configuration: Configuration, faults: Faults, guarantee: str) -> bool:
        """Whether `guarantee` may break in this `configuration` (options by name), under these kinds of `faults`."""
        return (
            guarantee in self._guarantees
            and (not self.faults or bool(self.faults & faults))
            and all(configuration[name] in values for name, values in self._options.items())
        )


def stale_reads(**options: Collection[Setting]) -> Break:
    """Declare that with these options a node serves reads from its local, possibly stale copy."""
    guarantees = "linearizability read-your-writes monotonic-reads"
    return Break(guarantees, "a node answers from what it has, and may lag behind", "", **options)


class PromiseTable:
    """Implements `harness.interfaces.matrix.Promises`.

    Args:
        dimensions: The options that matter, each with its values, safest first.
        breaks: What is not promised.
        faults: Kinds of fault to run, alone and together ("partition+kill"), beside the usual ones and those
            that a break names.
        workloads: The workloads that test the guarantees.
        guarantees: What the product promises.
    """

    scenarios: Sequence[Scenario] = ()
    statements: Sequence[Statement] = ()

    def __init__(
        self,
        dimensions: Mapping[str, Sequence[Setting]],
        *breaks: Break,
        faults: Sequence[str] = (),
        workloads: Sequence[str] = ("register", "session"),
        guarantees: Sequence[str] = GUARANTEES,
    ) -> None:
        self.dimensions, self.workloads, self._breaks = dimensions, workloads, breaks
        self.guarantees = guarantees
        named = sorted(kind for exception in breaks for kind in exception.faults)
        self.faults = tuple(frozenset(kinds.split("+")) - {""} for kinds in dict.fromkeys((*FAULTS, *faults, *named)))

    def possible(self, configuration: Configuration) -> bool:
        """Allow every combination of options."""
        return True

    def promise(self, configuration: Configuration, faults: Faults, guarantee: str) -> Promise:
        """The guarantee holds unless a break applies; the first one gives the reason."""
        for exception in self._breaks:
            if exception.applies(configuration, faults, guarantee):
                return Promise(False, exception.reason)
        return Promise(True, "nothing in the product's documentation excludes it")
