"""Checks whether a register can still be in each state as often as its remaining steps need it.

A step that changes the state from u ends a stay in u. Of the steps that are not placed yet, let

    ends      be the definite compare-and-sets that leave u and must be placed before some response
    begins    be the steps that lead to u and were invoked before that response, and 1 more if the state is u now

Each end needs a begin of its own. A read of u that began after the responses of some of those ends needs one stay more
than these. This condition is necessary and cheap to check. Without it, the depth-first search uses up the few writes of
a value too early, and notices thousands of configurations later.

    visits = Visits(steps, limits, indeterminate)
    visits.lacking(number, state, mask, used, until)    True: no order leads from here past the limit `until`

The search reaches each limit with many sets of placed steps. So the needs of a limit are computed once, as bits of the
steps that are open there, and each check counts a few bits.

Cost: the needs of a limit take O(HORIZON + open steps) to collect. A check counts bits twice for each need.

Limitations: only for objects whose actions each need one state, or any, and lead to one (`Steps.moves`).
"""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict
from typing import Final

from splitbrain.checkers.linearizability.limits import Indeterminate, Limits
from splitbrain.checkers.linearizability.steps import Steps

HORIZON: Final = 64
"""How many limits to look ahead."""
REMEMBERED: Final = 10_000

Need = tuple[int, int]
"""(later begins minus later ends, bits of the open steps that end a stay). The current begins must cover the deficit.
"""
Needs = list[tuple[int, int, int, list[Need]]]
"""For each scarce state: (state, bits of the open steps that enter it, indeterminate steps that enter it, its needs).

For example, (5, 0b001, 0, [(0, 0b110)]): two open steps leave state 5, and only one open step enters it. If the state
is not 5 now, and none of the three is placed, the search must fail.
"""


class Visits:
    """Counts stays in states.

    Attributes:
        begins, ends, sees: of each action, the state in which it begins a stay, ends one, or that it sees; -1 for none.
    """

    def __init__(self, steps: Steps, at: Limits, indeterminate: Indeterminate) -> None:
        assert steps.moves is not None
        self.action = steps.action
        self.invoke = steps.invoke
        self.at = at
        self.indeterminate = indeterminate
        self.begins: list[int] = []
        self.ends: list[int] = []
        self.sees: list[int] = []
        for (needs, leaves), observes in zip(steps.moves, steps.observes, strict=True):
            changes_state = not observes and needs != leaves
            self.begins.append(leaves if changes_state else -1)
            self.ends.append(needs if changes_state else -1)
            self.sees.append(needs if observes else -1)
        # The invocation of each indeterminate step, in order, and the state in which it begins a stay.
        late = []
        for (_, kind, _), moments in zip(indeterminate.actions, indeterminate.moments, strict=True):
            late += [(moment, self.begins[kind]) for moment in moments]
        late.sort()
        self._moments = [moment for moment, _ in late]
        self._begun = [state for _, state in late]
        self._used: dict[int, dict[int, int]] = {}
        self._needs: dict[int, tuple[int, Needs]] = {}

    def lacking(self, number: int, state: int, mask: int, used: int, until: int) -> bool:
        """Check whether some state is needed more often than it can occur.

        Args:
            number: The current limit.
            state: The current state.
            mask: The placed steps among those open at the limit, as bits.
            used: How many indeterminate steps of each action are used.
            until: The last limit to consider.
        """
        cached = self._needs.get(number)
        if cached is None or cached[0] != until:
            if len(self._needs) > REMEMBERED:
                self._needs.clear()
            cached = (until, self._compute_needs(number, min(until + 1, number + HORIZON)))
            self._needs[number] = cached
        indeterminate = self._used_by_state(used)
        unplaced = ~mask
        for scarce, begins, invoked, needs in cached[1]:
            # The stays that can begin now: by unused indeterminate steps, by unplaced open ones, and the current stay.
            supply = invoked - indeterminate[scarce] + (begins & unplaced).bit_count() + (scarce == state)
            for later, ends in needs:
                if supply + later < (ends & unplaced).bit_count():
                    return True
        return False

    def _compute_needs(self, number: int, until: int) -> Needs:
        """Compute the needs between two limits, in a form that holds for any set of placed open steps."""
        at = self.at
        action = self.action
        invoke = self.invoke
        begins = self.begins
        ends = self.ends
        sees = self.sees
        opened = at.limits[number]
        # These are by state. A register may have thousands of states, of which the horizon meets a few.
        begun: dict[int, int] = defaultdict(int)  # stays begun by steps that come later
        ended: dict[int, int] = defaultdict(int)  # stays ended by steps that come later
        bits: dict[int, int] = defaultdict(int)  # of open steps that end a stay
        past: dict[int, list[tuple[int, int, int]]] = defaultdict(list)  # (limit, ended, bits) at each end
        least: dict[int, dict[int, int]] = defaultdict(dict)  # bits → the smallest surplus of later begins
        cursor = at.arrived[number]
        next_late = bisect_left(self._moments, opened)
        # Invariant: `begun` counts the later steps that were invoked before this limit; `ended` and `bits` cover the
        # steps that were due before it. Each round adds the need of the step that is due.
        for limit in range(number, until):
            moment = at.limits[limit]
            for step in at.definite[cursor : at.arrived[limit]]:
                begun[begins[action[step]]] += 1
            cursor = at.arrived[limit]
            while next_late < len(self._moments) and self._moments[next_late] < moment:
                begun[self._begun[next_late]] += 1
                next_late += 1
            step = at.due[limit]
            kind = action[step]
            is_open = invoke[step] < opened
            state = ends[kind]
            if state >= 0:
                if is_open:
                    bits[state] |= at.bits[limit]
                else:
                    ended[state] += 1
                past[state].append((moment, ended[state], bits[state]))
                _tighten(least[state], bits[state], begun[state] - ended[state])
            elif (state := sees[kind]) >= 0:
                if is_open:
                    _tighten(least[state], at.bits[limit], begun[state])
                else:
                    # The stays that had ended before this read began cannot serve it, so it needs one more.
                    before = bisect_left(past[state], (invoke[step],))
                    gone = 0
                    open_then = 0
                    if before:
                        _, gone, open_then = past[state][before - 1]
                    _tighten(least[state], open_then, begun[state] - gone - 1)
        entering, invoked = self._count_begins(number)
        return [(state, entering[state], invoked[state], _strictest(needs)) for state, needs in least.items() if needs]

    def _count_begins(self, number: int) -> tuple[dict[int, int], dict[int, int]]:
        """Find what begins a stay in each state: the open steps, as bits, and the number of indeterminate ones."""
        opened: dict[int, int] = defaultdict(int)
        invoked: dict[int, int] = defaultdict(int)
        for _, bit, kind, _ in self.at.movers[number]:
            opened[self.begins[kind]] |= bit
        for (_, kind, _), moments in zip(self.indeterminate.actions, self.indeterminate.moments, strict=True):
            invoked[self.begins[kind]] += bisect_left(moments, self.at.limits[number])
        return opened, invoked

    def _used_by_state(self, used: int) -> dict[int, int]:
        """How many of the indeterminate steps that are used led to each state."""
        known = self._used.get(used)
        if known is None:
            if len(self._used) > REMEMBERED:
                self._used.clear()
            known = defaultdict(int)
            self._used[used] = known
            for shift, kind, _ in self.indeterminate.actions:
                known[self.begins[kind]] += used >> shift & Indeterminate.ONES
        return known


def _tighten(least: dict[int, int], bits: int, later: int) -> None:
    """Record a need, unless it can never fail or a stricter one with the same bits is known."""
    if later < bits.bit_count() and later < least.get(bits, later + 1):
        least[bits] = later


def _strictest(least: dict[int, int]) -> list[Need]:
    """Drop the needs that others imply, and sort the rest with the strictest first."""
    needs = sorted((later - bits.bit_count(), later, bits) for bits, later in least.items())
    kept: list[Need] = []
    for _, later, bits in needs:
        if not any(other <= later and bits & others == bits for other, others in kept):
            kept.append((later, bits))
    return kept
