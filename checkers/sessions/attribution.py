"""Searches for an *attribution*: the writes that each ambiguous read reflects, such that the guarantees hold.

    1. Take the reads in order, and give each its first choice (`checkers.sessions.choices`) that no conflict forbids.
    2. Check the history with this attribution, like one with unique values. If it is valid, stop.
    3. Each violation involves a few reads. Record their choices as a conflict, and start again.

If conflicts forbid every choice of a read, then the other choices in them are a conflict too, and step 1 returns to
the latest of those reads. A conflict without any choice shows that every attribution has a violation.

Cost: exponential at worst, as the problem is NP-complete. Conflicts are usually local, and a round finds all of them.
Source: conflict-directed backjumping with learning (Dechter, Artificial Intelligence 1990; Prosser, 1993).
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping
from itertools import chain
from typing import NamedTuple

from splitbrain.base.deadline import check_deadline
from splitbrain.checkers.sessions.bounds import Past
from splitbrain.checkers.sessions.choices import Choice, Choices, CounterChoices, RegisterChoices, SequenceChoices
from splitbrain.checkers.sessions.definition import MR, Rules
from splitbrain.checkers.sessions.trace import ReadTrace


class _Conflict(NamedTuple):
    """Choices, by read, that no explanation has together, and the accesses that prove it."""

    choices: dict[int, Choice]
    accesses: frozenset[int]


class AttributionSearch:
    """Steps 1 and 3 of the search.

    Attributes:
        refutation: Once `propose` has returned None, accesses that have a violation under every attribution.
    """

    def __init__(self, trace: ReadTrace, rules: Rules, pasts: Mapping[int, Past]) -> None:
        self.refutation: frozenset[int] | None = None
        self._trace = trace
        self._pasts = pasts
        self._has_monotonic_reads = MR in rules
        self._reads: list[int] = trace.ambiguous.tolist()
        self._position = {read: position for position, read in enumerate(self._reads)}
        self._registers = RegisterChoices(trace, rules)
        is_counter = trace.accesses.datatype == "counter"
        self._collections: Choices = (
            CounterChoices(trace, rules) if is_counter else SequenceChoices(trace, rules, pasts)
        )
        self._is_collection: list[bool] = trace.accesses.is_collection[trace.key].tolist()
        self._chosen: dict[int, Choice] = {}
        self._conflicts = defaultdict[tuple[int, Choice], list[_Conflict]](list)  # by their latest read and its choice
        self._next = 0  # the reads before this position have choices that no conflict forbids

    def propose(self) -> ReadTrace | None:
        """Return the trace with an attribution that avoids all known conflicts, or None if there is none."""
        while self.refutation is None and self._next < len(self._reads):
            check_deadline()
            self._choose(self._reads[self._next])
        if self.refutation is not None:
            return None
        trace = self._trace
        for choices in (self._registers, self._collections):
            chosen = {read: self._chosen[read] for read in self._reads if self._find_choices(read) is choices}
            trace = choices.apply(trace, chosen)
        return trace

    def reject(self, accesses: Iterable[int]) -> None:
        """Record that these accesses have a violation under the latest proposal."""
        involved = frozenset(accesses)
        self._learn(involved, involved)

    def _find_choices(self, read: int) -> Choices:
        return self._collections if self._is_collection[read] else self._registers

    def _choose(self, read: int) -> None:
        """Give a read its first allowed choice and go on, or else return to an earlier read."""
        choices = self._find_choices(read)
        past = self._pasts[read]
        earlier = [self._chosen[other] if other in self._position else choices.of_traced(other) for other in past.reads]
        options = choices.list_for(read, past, earlier)
        if not self._has_monotonic_reads:  # then the earlier reads are only a hint
            options = chain(options, choices.list_for(read, past, ()))
        conflicts = []
        for choice in options:
            conflict = self._find_conflict(read, choice)
            if conflict is None:
                self._chosen[read] = choice
                self._next += 1
                return
            conflicts.append(conflict)

        # The earlier reads are to blame only if the read has an allowed choice without them.
        blamed: tuple[int, ...] = ()
        own_conflicts = []
        for choice in choices.list_for(read, past, ()):
            conflict = self._find_conflict(read, choice)
            if conflict is None:
                blamed = past.reads
                break
            own_conflicts.append(conflict)
        else:
            conflicts = own_conflicts
        reads = set(blamed).union(*(conflict.choices for conflict in conflicts)) - {read}
        accesses = frozenset([read, *blamed, *choices.list_binding_writes(past)])
        self._learn(reads, accesses.union(*(conflict.accesses for conflict in conflicts)))

    def _find_conflict(self, read: int, choice: Choice) -> _Conflict | None:
        for conflict in self._conflicts.get((read, choice), ()):
            if all(other == read or self._chosen[other] == chosen for other, chosen in conflict.choices.items()):
                return conflict
        return None

    def _learn(self, reads: Iterable[int], accesses: frozenset[int]) -> None:
        """Record that the current choices of some reads conflict, and return to the latest of them."""
        choices = {read: self._chosen[read] for read in reads if read in self._position}
        if not choices:
            self.refutation = accesses
            return
        latest = max(choices)
        self._conflicts[latest, choices[latest]].append(_Conflict(choices, accesses))
        self._next = min(self._next, self._position[latest])
