"""Decides a register whose written values are all different, and finds the smallest witness of a violation.

If every value is written once, each read identifies its write, and no other operation may come between the operations
on one value. A successful compare-and-set joins its new value to its old one: a chain. Only two events of a chain
matter:

    first_response   the earliest response: the register certainly held a value of the chain by then
    last_invoke      the latest invocation: the register will certainly hold one after that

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

INITIAL_WRITE = -1
"""The step that wrote the initial value, before everything."""


@dataclass(slots=True)
class ValueChain:
    """The operations on values that are linked by compare-and-sets.

    Attributes:
        order: The steps, in a legal order.
        first_response, first_response_step: The earliest response, and its step.
        last_invoke, last_invoke_step: The latest invocation, and its step.
    """

    order: list[int]
    first_response: int
    first_response_step: int
    last_invoke: int
    last_invoke_step: int

    @property
    def is_forward(self) -> bool:
        """Whether one step ended before another began. The register then stays in this chain for the time between."""
        return self.first_response < self.last_invoke


def decide(register: RegisterSteps) -> list[int] | RegisterRefutation | None:
    """Return a legal order of the steps, a refutation, or None if the rules do not apply."""
    writer_of = _find_writers(register)
    if writer_of is None or NOT in register.kind:
        return None
    return _ZoneRules(register, writer_of).decide()


def _find_writers(register: RegisterSteps) -> dict[int, int] | None:
    """Map each value to the step that writes it; None if a value is written twice, or equals the initial one."""
    writer_of: dict[int, int] = {register.initial: INITIAL_WRITE}
    for step, value in enumerate(register.produced):
        if value != NO_VALUE and writer_of.setdefault(value, step) != step:
            return None
    return writer_of


class _ZoneRules:
    """Applies the rules to one register, and collects their violations."""

    def __init__(self, register: RegisterSteps, writer_of: dict[int, int]) -> None:
        self.register = register
        self.writer_of = writer_of
        self.readers: defaultdict[int, list[int]] = defaultdict(list)  # value → its reads, by invocation
        self.successor: dict[int, int] = {}  # value → the compare-and-set that replaced it
        self.refutations: list[RegisterRefutation] = []

    def decide(self) -> list[int] | RegisterRefutation:
        """Apply the rules in three passes. Each pass assumes that the earlier ones found no violation."""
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

    def _refute(self, rule: str, steps: tuple[int, ...], decisive_op: int) -> None:
        self.refutations.append(
            RegisterRefutation(rule=rule, steps=steps, decisive_op=decisive_op, register=self.register)
        )

    def _earliest_refutation(self) -> RegisterRefutation:
        return min(self.refutations, key=attrgetter("until"))

    def _happened(self) -> list[bool]:
        """Mark the definite steps, and the indeterminate ones whose value a marked step saw."""
        expected = self.register.expected
        response = self.register.response
        writer_of = self.writer_of
        happened = [end != NEVER for end in response]
        indeterminate = [step for step, end in enumerate(response) if end == NEVER]
        if indeterminate:
            seen = {value for value, took_effect in zip(expected, happened, strict=True) if took_effect}
            todo = [step for step in indeterminate if self.register.produced[step] in seen]
            # Invariant: every step in `todo` happened. If it is a compare-and-set, so did the write that it replaced.
            while todo:
                step = todo.pop()
                happened[step] = True
                before = writer_of.get(expected[step], INITIAL_WRITE)
                if before != INITIAL_WRITE and not happened[before]:
                    todo.append(before)
        return happened

    def _link_values(self, happened: list[bool]) -> None:
        """Find the readers and the successor of every value, and report unwritten and twice-replaced values."""
        register = self.register
        for step, (kind, value) in enumerate(zip(register.kind, register.expected, strict=True)):
            if kind == WRITE or not happened[step]:
                continue
            if value not in self.writer_of:
                self._refute("unwritten-value", steps=(step,), decisive_op=step)
            elif kind == READ:
                self.readers[value].append(step)
            elif value in self.successor:
                self._refute("double-cas", steps=(self.successor[value], step), decisive_op=step)
            else:
                self.successor[value] = step

    # ── chains ───────────────────────────────────────────────────────────────────────────────────────────────────────

    def _chains(self, happened: list[bool]) -> list[ValueChain]:
        """Build the chain of each write that happened. A compare-and-set that none of them reaches shows a cycle."""
        kind = self.register.kind
        roots = [step for step, took_effect in enumerate(happened) if took_effect and kind[step] == WRITE]
        chains = [self._chain(root) for root in (INITIAL_WRITE, *roots)]
        if self.successor and not self.refutations:
            placed = {step for chain in chains for step in chain.order}
            unreached = [step for step in self.successor.values() if step not in placed]
            if unreached:
                cycle = self._cycle(unreached[0])
                self._refute("cas-cycle", steps=cycle, decisive_op=max(cycle))
        return chains

    def _chain(self, root: int) -> ValueChain:
        """Collect the chain that begins with a write, checking the order inside it on the way."""
        register = self.register
        if root == INITIAL_WRITE:
            value = register.initial
            chain = ValueChain(
                order=[], first_response=-1, first_response_step=root, last_invoke=-2, last_invoke_step=root
            )
        else:
            value = register.produced[root]
            chain = ValueChain(
                order=[root],
                first_response=register.response[root],
                first_response_step=root,
                last_invoke=register.invoke[root],
                last_invoke_step=root,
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
        if response[soonest] < chain.last_invoke:
            pair = (chain.last_invoke_step, soonest)
            self._refute("chain-order", steps=pair, decisive_op=self._decisive_op(*pair))
        if response[soonest] < chain.first_response:
            chain.first_response = response[soonest]
            chain.first_response_step = soonest
        latest = steps[-1]  # steps are ordered by invocation
        if invoke[latest] > chain.last_invoke:
            chain.last_invoke = invoke[latest]
            chain.last_invoke_step = latest
        chain.order += steps

    def _decisive_op(self, first: int, then: int) -> int:
        """Of two misordered steps, the decisive op is the one that saw a value too early, or else the stale read."""
        return then if self.register.produced[first] != NO_VALUE else first

    def _cycle(self, step: int) -> tuple[int, ...]:
        """Follow compare-and-sets backwards from one that no write leads to, and return their cycle."""
        path: list[int] = []
        while step not in path:
            path.append(step)
            step = self.writer_of[self.register.expected[step]]
        return tuple(sorted(path[path.index(step) :]))

    # ── chains against each other ────────────────────────────────────────────────────────────────────────────────────

    def _check_overlaps(self, chains: list[ValueChain]) -> dict[int, ValueChain]:
        """Report conflicting zones. Returns id(backward chain) → the forward chain in whose zone it starts."""
        forward = sorted((chain for chain in chains if chain.is_forward), key=attrgetter("first_response"))
        # Sorted by their start, forward zones overlap somewhere exactly if two neighbors do.
        for first, other in pairwise(forward):
            if other.first_response < first.last_invoke:
                self._report_conflict(first, other)
        begins = [chain.first_response for chain in forward]
        covering: dict[int, ValueChain] = {}
        for chain in chains:
            if chain.is_forward:
                continue
            index = bisect_right(begins, chain.last_invoke) - 1  # the last forward zone to start before this one
            if index >= 0 and forward[index].last_invoke > chain.last_invoke:
                covering[id(chain)] = forward[index]
                if chain.first_response < forward[index].last_invoke:
                    self._report_conflict(forward[index], chain)
        return covering

    def _report_conflict(self, first: ValueChain, other: ValueChain) -> None:
        """Report two chains that each ended a step before the other began one."""
        # The decisive op is the step that still saw the older value, and not a later one that saw the newer value.
        # Nothing is older than the initial value, whose chain has its first response at -1.
        older, newer = sorted((first, other), key=attrgetter("first_response"))
        steps = (older.first_response_step, newer.last_invoke_step, newer.first_response_step, older.last_invoke_step)
        self._refute("blocks", steps=steps, decisive_op=older.last_invoke_step)


def _linearization(chains: list[ValueChain], covering: dict[int, ValueChain]) -> list[int]:
    """Order the chains by the start of their zones. A covered backward chain follows the chain that covers it."""

    def sort_key(chain: ValueChain) -> tuple[int, int, int]:
        if chain.is_forward:
            return (chain.first_response, 0, 0)
        cover = covering.get(id(chain))
        if cover is None:
            return (chain.last_invoke, 0, 0)
        return (cover.first_response, 1, chain.last_invoke)

    return [step for chain in sorted(chains, key=sort_key) for step in chain.order]
