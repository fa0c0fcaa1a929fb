"""Verifies violations of session guarantees. `session_guarantees` has the definition (Terry et al., 1994).

A certificate names a few accesses. Leaving out all others only removes requirements. So the history is a violation if
these have no explanation, whichever writes of the whole history their reads reflect. The verifier tries each choice:

1. Compute the smallest set of writes that each read sees.
2. A write of its object that it sees, and does not reflect, must precede its source. Its appends follow the source.
3. These conditions, together with sessions, versions and real time, must not form a cycle. If each session has its own
   order, that holds for the reads of each session. For the level `causal`, it holds for each single read.

A counter has too many choices, so its reads are first compared with the sums that they have to reach.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from graphlib import CycleError, TopologicalSorter
from itertools import pairwise, product
from typing import Final

from splitbrain.base.deadline import check_deadline
from splitbrain.checkers.certificates.events import group, json_of
from splitbrain.checkers.certificates.session_accesses import Access, Reflection, SessionAccesses
from splitbrain.checkers.certificates.session_guarantees import (
    MONOTONIC_READS,
    MONOTONIC_WRITES,
    READ_YOUR_WRITES,
    WRITES_FOLLOW_READS,
    SessionVariant,
)
from splitbrain.verdicts.checks import GaveUpError

PAIRS_MAX: Final = 2_000_000
"""The verifier gives up after it has compared this many pairs of accesses."""
_Pair = tuple[Access, Access]


class Refutation:
    """The accesses of one certificate."""

    def __init__(
        self, accesses: SessionAccesses, variant: SessionVariant, names: Sequence[int], *, is_causal: bool
    ) -> None:
        self._accesses = accesses
        self._variant = variant
        self._is_causal = is_causal
        named = sorted({accesses.by_name[name] for name in names}, key=lambda access: (access.invoke, access.name))
        self._reads = [access for access in named if not access.wrote]
        self._writes = {access for access in named if access.wrote}
        self._pairs_left = PAIRS_MAX

    def holds(self) -> bool:
        """Whether the accesses have no explanation.

        Raises:
            GaveUpError: There are too many choices.
        """
        if self._accesses.is_counter and any(map(self._is_too_low, self._reads)):
            return True
        # The unnamed elements of a long list rarely matter.
        return not self._can_explain(with_all_updates=False) or not self._can_explain(with_all_updates=True)

    def _is_too_low(self, read: Access) -> bool:
        guarantees = self._variant.guarantees
        past = [
            other for other in (*self._reads, *self._writes) if other.key == read.key and self._is_earlier(other, read)
        ]
        own = [write for write in past if write.wrote and READ_YOUR_WRITES in guarantees]
        own += self._accesses.list_own_increments(read)
        bounds = [(read.initial or 0) + sum(write.content for write in own)]
        for earlier in past:
            if not earlier.wrote and MONOTONIC_READS in guarantees:
                later = [write for write in own if not self._accesses.is_in_time(write, earlier)]
                bounds.append((earlier.content or 0) + sum(write.content for write in later))
        return bool((read.content or 0) < max(bounds))

    def _can_explain(self, *, with_all_updates: bool) -> bool:
        """Try the choices depth first, read by read."""
        chosen: list[Reflection] = []
        stack: list[Iterator[Reflection]] = []
        while True:
            if self._is_consistent(dict(zip(self._reads, chosen, strict=False))):
                if len(chosen) == len(self._reads):
                    return True
                stack.append(self._accesses.list_reflections(self._reads[len(chosen)]))
            while stack and (choice := next(stack[-1], None)) is None:
                stack.pop()
            if not stack or choice is None:
                return False
            updates = [write for write in choice.updates if with_all_updates or write in self._writes]
            chosen[len(stack) - 1 :] = [Reflection(choice.source, updates)]

    def _is_consistent(self, chosen: Mapping[Access, Reflection]) -> bool:
        check_deadline()
        writes = self._writes.union(*(reflection.writes for reflection in chosen.values()))
        self._pairs_left -= (len(writes) + len(chosen)) ** 2
        if self._pairs_left < 0:
            raise GaveUpError("the reads can reflect too many choices of writes")
        causes = {write: self._list_past(write, writes, chosen) for write in writes}
        fixed = [(cause, write) for write in writes for cause in causes[write]]
        if not self._is_causal:
            fixed += self._order_by_versions(writes, chosen)
            if self._variant.order == "real-time" and self._accesses.timed:
                fixed += [pair for pair in product(writes, writes) if self._has_ended(*pair)]

        conditions = []
        for read, reflection in chosen.items():
            # 1.
            parts = [part for part in self._accesses.list_parts(read) if part in chosen]
            seen = self._list_past(read, writes, chosen).union(*(chosen[part].writes for part in parts))
            while more := set().union(*(causes[write] for write in seen)) - seen:
                seen |= more
            # 2.
            pairs = list(pairwise(reflection.writes)) if self._accesses.shows_order else []
            for write in seen.difference(reflection.writes):
                if write.key == read.key:
                    if reflection.source is None:
                        return False
                    pairs.append((write, reflection.source))
            conditions += [(self._name_order(read), pair) for pair in pairs]
        # 3.
        return all(_is_acyclic([*fixed, *pairs]) for pairs in group(conditions).values() or [[]])

    def _list_past(self, access: Access, writes: set[Access], chosen: Mapping[Access, Reflection]) -> set[Access]:
        """The writes that an access has to see or follow, because its session has written or read them."""
        guarantees = self._variant.guarantees
        past: set[Access] = set()
        if (MONOTONIC_WRITES if access.wrote else READ_YOUR_WRITES) in guarantees:
            past.update(write for write in writes if self._is_earlier(write, access))
        if (WRITES_FOLLOW_READS if access.wrote else MONOTONIC_READS) in guarantees:
            past.update(*(chosen[read].writes for read in chosen if self._is_earlier(read, access)))
        return past

    def _is_earlier(self, first: Access, then: Access) -> bool:
        return first.operation.session == then.operation.session and self._has_ended(first, then)

    def _has_ended(self, first: Access, then: Access) -> bool:
        return first.response < then.invoke and (not self._variant.per_key or first.scope == then.scope)

    def _order_by_versions(self, writes: set[Access], chosen: Mapping[Access, Reflection]) -> Iterator[_Pair]:
        """Yield the pairs of writes that their versions order. A read has the version of its source."""
        versions = [(write, write.version) for write in writes if write.version]
        for read, (source, _) in chosen.items():
            if source and read.version and read.key in self._accesses.versioned:
                versions.append((source, read.version))
        for (first, lower), (then, higher) in product(versions, versions):
            if first.key == then.key and lower < higher:
                yield first, then

    def _name_order(self, read: Access) -> object:
        """Identify the order of writes that a read sees. Reads with the same result share one order."""
        if self._is_causal:
            return read
        return json_of(read.operation.session) if self._variant.order == "weak" else None


def _is_acyclic(pairs: Iterable[_Pair]) -> bool:
    try:
        TopologicalSorter(group(pairs)).prepare()
    except CycleError:
        return False
    return True
