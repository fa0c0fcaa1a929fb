"""Decides a register whose written values are all different, and finds the smallest witness of a violation.

If every value is written once, each read identifies its write, and no other operation may come between the operations
on one value. A successful compare-and-set joins its new value to its old one: a chain. Only two events of a chain
matter:

    finished   the earliest response: the register certainly held a value of the chain by then
    starting   the latest invocation: the register will certainly hold one after that

The register is linearizable exactly if every chain is in order, and no two chains each begin before the other ends
(Gibbons and Korach, "Testing Shared Memories", SIAM J. Comput. 1997). So at most four operations, and the writes of
their values, show a violation. `zone_arrays` applies the same rules to all registers of a history at once, and leaves
it to this module to explain conflicts.

    decide(register)   list[int]: the steps in a legal order; a refutation; or None if a value was written twice

Cost: O(n log n) for n steps, to sort the chains.

Limitations: returns None if a compare-and-set was rejected without returning the state.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import defaultdict
from dataclasses import dataclass
from itertools import pairwise
from operator import attrgetter

from splitbrain.checkers.linearizability.refutation import RegisterRefutation
from splitbrain.checkers.linearizability.register import NO_VALUE, NOT, READ, WRITE, RegisterSteps
from splitbrain.history.operations import NEVER

VIRTUAL = -1
"""The step that wrote the initial value, before everything."""


@dataclass(slots=True)
class ValueChain:
    """The operations on values that are linked by compare-and-sets.

    Attributes:
        order: The steps, in a legal order.
        finished, finished_by: The earliest response, and its step.
        starting, starting_by: The latest invocation, and its step.
    """

    order: list[int]
    finished: int
    finished_by: int
    starting: int
    starting_by: int

    @property
    def is_forward(self) -> bool:
        """Whether one step ended before another began. The register then stays in this chain for the time between."""
        return self.finished < self.starting


def decide(register: RegisterSteps) -> list[int] | RegisterRefutation | None:
    """Return a legal order of the steps, a refutation, or None if the rules do not apply."""
    owner = _owners(register)
    if owner is None or NOT in register.kind:
        return None
    return _ZoneRules(register, owner).decide()


def _owners(register: RegisterSteps) -> dict[int, int] | None:
    """Value → the step that writes it; None when some value has two, or is the initial one."""
    owner: dict[int, int] = {register.initial: VIRTUAL}
    for step, value in enumerate(register.produced):
        if value != NO_VALUE and owner.setdefault(value, step) != step:
            return None
    return owner


class _ZoneRules:
    """Applies the rules to one register, and collects what breaks them."""

    def __init__(self, register: RegisterSteps, owner: dict[int, int]) -> None:
        self.register = register
        self.owner = owner
        self.readers: defaultdict[int, list[int]] = defaultdict(list)  # value → its reads, by invocation
        self.successor: dict[int, int] = {}  # value → the compare-and-set that replaced it
        self.refutations: list[RegisterRefutation] = []

    def decide(self) -> list[int] | RegisterRefutation:
        """Apply the rules in three rounds. Each round relies on those before it having found nothing."""
        happened = self._happened()
        self._link_values(happened)
        if self.refutations:
            return self._earliest_refutation()
        chains = self._chains(happened)
        if self.refutations:
            return self._earliest_refutation()
        covering = self._check_overlaps(chains)
        if self.refutations:
            return self._earliest_refutation()
        return _linearization(chains, covering)

    def _refute(self, rule: str, steps: tuple[int, ...], culprit: int) -> None:
        self.refutations.append(RegisterRefutation(rule=rule, steps=steps, culprit=culprit, register=self.register))

    def _earliest_refutation(self) -> RegisterRefutation:
        return min(self.refutations, key=attrgetter("until"))

    def _happened(self) -> list[bool]:
        """Mark the definite steps, and the indeterminate ones whose value a marked step saw."""
        expected = self.register.expected
        response = self.register.response
        owner = self.owner
        happened = [end != NEVER for end in response]
        indeterminate = [step for step, end in enumerate(response) if end == NEVER]
        if indeterminate:
            seen = {value for value, sure in zip(expected, happened, strict=True) if sure}
            todo = [step for step in indeterminate if self.register.produced[step] in seen]
            # Invariant: every step in `todo` happened. If it is a compare-and-set, so did the write that it replaced.
            while todo:
                step = todo.pop()
                happened[step] = True
                before = owner.get(expected[step], VIRTUAL)
                if before != VIRTUAL and not happened[before]:
                    todo.append(before)
        return happened

    def _link_values(self, happened: list[bool]) -> None:
        """Find the readers and the successor of every value, and report unwritten and twice-replaced values."""
        register = self.register
        for step, (kind, value) in enumerate(zip(register.kind, register.expected, strict=True)):
            if kind == WRITE or not happened[step]:
                continue
            if value not in self.owner:
                self._refute("unwritten-value", steps=(step,), culprit=step)
            elif kind == READ:
                self.readers[value].append(step)
            elif value in self.successor:
                self._refute("double-cas", steps=(self.successor[value], step), culprit=step)
            else:
                self.successor[value] = step

    # ── chains ───────────────────────────────────────────────────────────────────────────────────────────────────────

    def _chains(self, happened: list[bool]) -> list[ValueChain]:
        """Build the chain of each write that happened. A compare-and-set that none of them reaches shows a cycle."""
        kind = self.register.kind
        roots = [step for step, sure in enumerate(happened) if sure and kind[step] == WRITE]
        chains = [self._chain(root) for root in (VIRTUAL, *roots)]
        if self.successor and not self.refutations:
            placed = {step for chain in chains for step in chain.order}
            unreached = [step for step in self.successor.values() if step not in placed]
            if unreached:
                cycle = self._cycle(unreached[0])
                self._refute("cas-cycle", steps=cycle, culprit=max(cycle))
        return chains

    def _chain(self, root: int) -> ValueChain:
        """Collect the chain that begins with a write, checking the order inside it on the way."""
        register = self.register
        if root == VIRTUAL:
            value = register.initial
            chain = ValueChain(order=[], finished=-1, finished_by=root, starting=-2, starting_by=root)
        else:
            value = register.produced[root]
            chain = ValueChain(
                order=[root],
                finished=register.response[root],
                finished_by=root,
                starting=register.invoke[root],
                starting_by=root,
            )
        # Invariant: the chain ends with the step that wrote `value`. No value is written twice, so none comes back.
        while True:
            readers = self.readers.get(value)
            if readers:
                self._append(chain, readers)
            link = self.successor.get(value)
            if link is None:
                return chain
            self._append(chain, [link])
            value = register.produced[link]

    def _append(self, chain: ValueChain, steps: list[int]) -> None:
        """Append steps to a chain, and report one that ended before an earlier step of the chain began."""
        invoke = self.register.invoke
        response = self.register.response
        soonest = min(steps, key=response.__getitem__)
        if response[soonest] < chain.starting:
            pair = (chain.starting_by, soonest)
            self._refute("chain-order", steps=pair, culprit=self._culprit(*pair))
        if response[soonest] < chain.finished:
            chain.finished = response[soonest]
            chain.finished_by = soonest
        latest = steps[-1]  # steps are ordered by invocation
        if invoke[latest] > chain.starting:
            chain.starting = invoke[latest]
            chain.starting_by = latest
        chain.order += steps

    def _culprit(self, first: int, then: int) -> int:
        """Of two misordered steps, the culprit is the one that saw a value too early, or else the stale read."""
        return then if self.register.produced[first] != NO_VALUE else first

    def _cycle(self, step: int) -> tuple[int, ...]:
        """Follow compare-and-sets backwards from one that no write leads to, and return their cycle."""
        path: list[int] = []
        while step not in path:
            path.append(step)
            step = self.owner[self.register.expected[step]]
        return tuple(sorted(path[path.index(step) :]))

    # ── chains against each other ────────────────────────────────────────────────────────────────────────────────────

    def _check_overlaps(self, chains: list[ValueChain]) -> dict[int, ValueChain]:
        """Report conflicting zones. Returns id(backward chain) → the forward chain in whose zone it starts."""
        forward = sorted((chain for chain in chains if chain.is_forward), key=attrgetter("finished"))
        # Sorted by their start, forward zones overlap somewhere exactly if two neighbors do.
        for first, other in pairwise(forward):
            if other.finished < first.starting:
                self._report_conflict(first, other)
        begins = [chain.finished for chain in forward]
        covering: dict[int, ValueChain] = {}
        for chain in chains:
            if chain.is_forward:
                continue
            index = bisect_right(begins, chain.starting) - 1  # the last forward zone to start before this one
            if index >= 0 and forward[index].starting > chain.starting:
                covering[id(chain)] = forward[index]
                if chain.finished < forward[index].starting:
                    self._report_conflict(forward[index], chain)
        return covering

    def _report_conflict(self, first: ValueChain, other: ValueChain) -> None:
        """Report two chains that each ended a step before the other began one."""
        # The culprit is the step that still saw the older value, and not a later one that saw the newer value.
        # Nothing is older than the initial value, whose chain has finished at -1.
        older, newer = sorted((first, other), key=attrgetter("finished"))
        steps = (older.finished_by, newer.starting_by, newer.finished_by, older.starting_by)
        self._refute("blocks", steps=steps, culprit=older.starting_by)


def _linearization(chains: list[ValueChain], covering: dict[int, ValueChain]) -> list[int]:
    """Order the chains by the start of their zones. A covered backward chain follows the chain that covers it."""

    def sort_key(chain: ValueChain) -> tuple[int, int, int]:
        if chain.is_forward:
            return (chain.finished, 0, 0)
        cover = covering.get(id(chain))
        if cover is None:
            return (chain.starting, 0, 0)
        return (cover.finished, 1, chain.starting)

    return [step for chain in sorted(chains, key=sort_key) for step in chain.order]
