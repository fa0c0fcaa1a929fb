"""Decides a register whose written values are all different, and finds the smallest witness of a violation.

If every value is written once, each read names its write, and no other operation may come between the operations on one
value. A successful compare-and-set joins its new value to its old one: a chain. Only two events of a chain matter:

    finished   the earliest response: the register certainly held a value of the chain by then
    starting   the latest invocation: the register will certainly hold one after that

The register is linearizable exactly if every chain is in order, and no two chains each begin before the other ends
(Gibbons and Korach, SIAM J. Comput. 1997). So at most four operations, and the writes of their values, show a
violation. `quick` applies the same rules to all registers of a history at once, and leaves it to this module to explain
conflicts.

    decide(register)   list[int]: the steps in a legal order; a Refutation; or None if a value was written twice

Limits: returns None if a compare-and-set was refused without returning the state.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import defaultdict
from dataclasses import dataclass
from itertools import pairwise
from operator import attrgetter

from splitbrain.checkers.linearizability.refutation import Refutation
from splitbrain.checkers.linearizability.register import NO_VALUE, NOT, READ, WRITE, Register
from splitbrain.harness.history.operations import NEVER

VIRTUAL = -1
"""The step that wrote the initial value, before everything."""


@dataclass(slots=True)
class Chain:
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


def decide(register: Register) -> list[int] | Refutation | None:
    """Return a legal order of the steps, a refutation, or None if the rules do not apply."""
    owner = _owners(register)
    if owner is None or NOT in register.kind:
        return None
    return _Zones(register, owner).decide()


def _owners(register: Register) -> dict[int, int] | None:
    """Value → the step that writes it; None when some value has two, or is the initial one."""
    owner: dict[int, int] = {register.initial: VIRTUAL}
    for step, value in enumerate(register.produced):
        if value != NO_VALUE and owner.setdefault(value, step) != step:
            return None
    return owner


class _Zones:
    def __init__(self, register: Register, owner: dict[int, int]) -> None:
        self.register, self.owner = register, owner
        self.readers: defaultdict[int, list[int]] = defaultdict(list)
        self.successor: dict[int, int] = {}  # value → the compare-and-set that replaced it
        self.refutations: list[Refutation] = []

    def decide(self) -> list[int] | Refutation:
        happened = self._happened()
        self._link_values(happened)
        chains = [] if self.refutations else self._chains(happened)
        covering = {} if self.refutations else self._check_overlaps(chains)
        return min(self.refutations, key=attrgetter("until")) if self.refutations else _linearization(chains, covering)

    def _happened(self) -> list[bool]:
        """Mark the definite steps, and the indeterminate ones whose value a marked step saw."""
        expected, response, owner = self.register.expected, self.register.response, self.owner
        happened = [end != NEVER for end in response]
        indeterminate = [step for step, end in enumerate(response) if end == NEVER]
        if indeterminate:
            seen = {value for value, sure in zip(expected, happened, strict=True) if sure}
            todo = [step for step in indeterminate if self.register.produced[step] in seen]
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
                self.refutations.append(Refutation("unwritten-value", (step,), step, register))
            elif kind == READ:
                self.readers[value].append(step)
            elif (other := self.successor.setdefault(value, step)) != step:
                self.refutations.append(Refutation("double-cas", (other, step), step, register))

    # ── chains ───────────────────────────────────────────────────────────────────────────────────────────────────────

    def _chains(self, happened: list[bool]) -> list[Chain]:
        kind = self.register.kind
        roots = [step for step, sure in enumerate(happened) if sure and kind[step] == WRITE]
        chains = [self._chain(root) for root in (VIRTUAL, *roots)]
        if self.successor and not self.refutations:
            placed = {step for chain in chains for step in chain.order}
            unreached = [step for step in self.successor.values() if step not in placed]
            if unreached:
                cycle = self._cycle(unreached[0])
                self.refutations.append(Refutation("cas-cycle", cycle, max(cycle), self.register))
        return chains

    def _chain(self, root: int) -> Chain:
        """Collect the chain that begins with a write, checking the order inside it on the way."""
        register = self.register
        invoke, response = register.invoke, register.response
        value = register.initial if root == VIRTUAL else register.produced[root]
        first, last = (-2, -1) if root == VIRTUAL else (invoke[root], response[root])
        chain = Chain([] if root == VIRTUAL else [root], last, root, first, root)
        link: int | None = root
        while link is not None:
            if link != root:
                self._append(chain, [link])
                value = register.produced[link]
            readers = self.readers.get(value)
            if readers:
                self._append(chain, readers)
            link = self.successor.get(value)
        return chain

    def _append(self, chain: Chain, steps: list[int]) -> None:
        """Append steps to a chain, and report one that ended before an earlier step of the chain began."""
        invoke, response = self.register.invoke, self.register.response
        soonest = min(steps, key=response.__getitem__)
        if response[soonest] < chain.starting:
            pair = (chain.starting_by, soonest)
            self.refutations.append(Refutation("chain-order", pair, self._culprit(*pair), self.register))
        if response[soonest] < chain.finished:
            chain.finished, chain.finished_by = response[soonest], soonest
        latest = steps[-1]  # steps are ordered by invocation
        if invoke[latest] > chain.starting:
            chain.starting, chain.starting_by = invoke[latest], latest
        chain.order += steps

    def _culprit(self, first: int, then: int) -> int:
        """Of two misordered steps, blame the one that saw a value too early, or else the stale read."""
        return then if self.register.produced[first] != NO_VALUE else first

    def _cycle(self, step: int) -> tuple[int, ...]:
        """Follow compare-and-sets backwards from one that no write leads to, and return their cycle."""
        path: list[int] = []
        while step not in path:
            path.append(step)
            step = self.owner[self.register.expected[step]]
        return tuple(sorted(path[path.index(step) :]))

    # ── chains against each other ────────────────────────────────────────────────────────────────────────────────────

    def _check_overlaps(self, chains: list[Chain]) -> dict[int, Chain]:
        """Report conflicting zones. Returns id(backward chain) → the forward chain in whose zone it starts."""
        forward = sorted((chain for chain in chains if chain.finished < chain.starting), key=attrgetter("finished"))
        for first, other in pairwise(forward):
            if other.finished < first.starting:
                self._report_conflict(first, other)
        begins = [chain.finished for chain in forward]
        covering: dict[int, Chain] = {}
        for chain in chains:
            if chain.finished < chain.starting:
                continue
            index = bisect_right(begins, chain.starting) - 1
            if index >= 0 and forward[index].starting > chain.starting:
                covering[id(chain)] = forward[index]
                if chain.finished < forward[index].starting:
                    self._report_conflict(forward[index], chain)
        return covering

    def _report_conflict(self, first: Chain, other: Chain) -> None:
        """Report two chains that each ended a step before the other began one."""
        # The culprit is the step that still saw the older value, and not a later one that saw the newer value.
        if first.finished_by != VIRTUAL and (other.finished_by == VIRTUAL or other.finished < first.finished):
            first, other = other, first
        steps = (first.finished_by, other.starting_by, other.finished_by, first.starting_by)
        self.refutations.append(Refutation("blocks", steps, first.starting_by, self.register))


def _linearization(chains: list[Chain], covering: dict[int, Chain]) -> list[int]:
    """Order the chains by the start of their zones. A covered backward chain follows the chain that covers it."""

    def sort_key(chain: Chain) -> tuple[int, int, int]:
        if chain.finished < chain.starting:
            return (chain.finished, 0, 0)
        cover = covering.get(id(chain))
        return (chain.starting, 0, 0) if cover is None else (cover.finished, 1, chain.starting)

    return [step for chain in sorted(chains, key=sort_key) for step in chain.order]
