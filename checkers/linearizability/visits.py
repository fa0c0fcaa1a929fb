"""Checks whether a register can still be in each state as often as its remaining steps need it.

A step that changes the state from u ends a stay in u. Of the steps that are not placed yet, let

    ends      be the definite compare-and-sets that leave u and must be placed before some response
    begins    be the steps that lead to u and were invoked before that response, and 1 more if the state is u now

Each end needs a distinct begin. A read of u that began after the responses of some of those ends needs one additional
stay. This condition is necessary and cheap to check. Without it, the depth-first search consumes the few writes of a
value too early, and notices thousands of configurations later.

    visits = VisitCounter(steps, deadlines, indeterminate)
    visits.is_infeasible(number, state, mask, used, until)    True: no order leads from here past the deadline `until`

The search reaches each deadline with many sets of placed steps. So the needs of a deadline are computed once, as bits
of the steps that are pending there, and each check counts a few bits.

Cost: the needs of a deadline take O(HORIZON + pending steps) to collect. A check counts bits twice for each need.

Limitations: only for objects whose actions each need one state, or any, and lead to one (`Steps.register_effects`).
"""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict
from typing import Final

from splitbrain.checkers.linearizability.deadlines import Deadlines, IndeterminateSteps
from splitbrain.checkers.linearizability.steps import Steps

HORIZON: Final = 64
"""How many deadlines to look ahead."""
CACHE_SIZE_MAX: Final = 10_000

Need = tuple[int, int]
"""(later begins minus later ends, bits of the pending steps that end a stay). Current begins must cover the deficit.
"""
Needs = list[tuple[int, int, int, list[Need]]]
"""Per scarce state: (state, bits of the pending steps that enter it, indeterminate steps that enter it, its needs).

For example, (5, 0b001, 0, [(0, 0b110)]): two pending steps leave state 5, and only one pending step enters it. If the
state is not 5 now, and none of the three is placed, the search must fail.
"""


class VisitCounter:
    """Prunes the search by counting how often a register can enter each state, and how often it must.

    Attributes:
        begins, ends, reads: For each action, the state that it enters, leaves or reads; -1 for none.
    """

    def __init__(self, steps: Steps, deadlines: Deadlines, indeterminate: IndeterminateSteps) -> None:
        assert steps.register_effects is not None
        self.action = steps.action
        self.invoke = steps.invoke
        self.deadlines = deadlines
        self.indeterminate = indeterminate
        self.begins: list[int] = []
        self.ends: list[int] = []
        self.reads: list[int] = []
        for (needs, leaves), is_read_only in zip(steps.register_effects, steps.is_read_only, strict=True):
            changes_state = not is_read_only and needs != leaves
            self.begins.append(leaves if changes_state else -1)
            self.ends.append(needs if changes_state else -1)
            self.reads.append(needs if is_read_only else -1)
        # The invocation of each indeterminate step, in order, and the state in which it begins a stay.
        entries = []
        for (_, kind, _), invocations in zip(indeterminate.actions, indeterminate.invocations, strict=True):
            entries += [(event, self.begins[kind]) for event in invocations]
        entries.sort()
        self._invocations = [event for event, _ in entries]
        self._begun = [state for _, state in entries]
        self._used: dict[int, dict[int, int]] = {}
        self._needs: dict[int, tuple[int, Needs]] = {}

    def is_infeasible(self, number: int, state: int, mask: int, used: int, until: int) -> bool:
        """Check whether some state is needed more often than it can occur.

        Args:
            number: The current deadline.
            mask: The placed steps among those pending at the deadline, as bits.
            used: How many indeterminate steps of each action are used.
            until: The last deadline to consider.
        """
        cached = self._needs.get(number)
        if cached is None or cached[0] != until:
            if len(self._needs) > CACHE_SIZE_MAX:
                self._needs.clear()
            cached = (until, self._compute_needs(number, min(until + 1, number + HORIZON)))
            self._needs[number] = cached
        indeterminate = self._used_by_state(used)
        unplaced = ~mask
        for scarce, begins, invoked, needs in cached[1]:
            # The stays that can begin now: by unused indeterminate steps, by unplaced pending ones, and the current
            # stay.
            supply = invoked - indeterminate[scarce] + (begins & unplaced).bit_count() + (scarce == state)
            for later, ends in needs:
                if supply + later < (ends & unplaced).bit_count():
                    return True
        return False

    def _compute_needs(self, number: int, until: int) -> Needs:
        """Compute the needs between two deadlines, in a form that holds for any set of placed pending steps."""
        deadlines = self.deadlines
        action = self.action
        invoke = self.invoke
        begins = self.begins
        ends = self.ends
        reads = self.reads
        current = deadlines.events[number]
        # These are by state. A register may have thousands of states, of which only a few occur within the horizon.
        begun: dict[int, int] = defaultdict(int)  # stays begun by steps that come later
        ended: dict[int, int] = defaultdict(int)  # stays ended by steps that come later
        bits: dict[int, int] = defaultdict(int)  # of pending steps that end a stay
        past: dict[int, list[tuple[int, int, int]]] = defaultdict(list)  # (deadline, ended, bits) at each end
        min_surplus: dict[int, dict[int, int]] = defaultdict(dict)  # bits → the smallest surplus of later begins
        cursor = deadlines.invoked_counts[number]
        next_indeterminate = bisect_left(self._invocations, current)
        # Invariant: `begun` counts the later steps that were invoked before this deadline; `ended` and `bits` cover the
        # steps that were due before it. Each iteration adds the need of the step that is due.
        for deadline in range(number, until):
            event = deadlines.events[deadline]
            for step in deadlines.definite[cursor : deadlines.invoked_counts[deadline]]:
                begun[begins[action[step]]] += 1
            cursor = deadlines.invoked_counts[deadline]
            while next_indeterminate < len(self._invocations) and self._invocations[next_indeterminate] < event:
                begun[self._begun[next_indeterminate]] += 1
                next_indeterminate += 1
            step = deadlines.due[deadline]
            kind = action[step]
            is_pending = invoke[step] < current
            state = ends[kind]
            if state >= 0:
                if is_pending:
                    bits[state] |= deadlines.bits[deadline]
                else:
                    ended[state] += 1
                past[state].append((event, ended[state], bits[state]))
                _tighten(min_surplus[state], bits[state], begun[state] - ended[state])
            elif (state := reads[kind]) >= 0:
                if is_pending:
                    _tighten(min_surplus[state], deadlines.bits[deadline], begun[state])
                else:
                    # The stays that had ended before this read began cannot serve it, so it needs one more.
                    before = bisect_left(past[state], (invoke[step],))
                    gone = 0
                    pending_then = 0
                    if before:
                        _, gone, pending_then = past[state][before - 1]
                    _tighten(min_surplus[state], pending_then, begun[state] - gone - 1)
        entering, invoked = self._count_begins(number)
        return [
            (state, entering[state], invoked[state], _strictest(needs)) for state, needs in min_surplus.items() if needs
        ]

    def _count_begins(self, number: int) -> tuple[dict[int, int], dict[int, int]]:
        """Find the steps that enter each state: the pending ones, as bits, and the number of indeterminate ones."""
        current: dict[int, int] = defaultdict(int)
        invoked: dict[int, int] = defaultdict(int)
        for _, bit, kind, _ in self.deadlines.mutators[number]:
            current[self.begins[kind]] |= bit
        for (_, kind, _), invocations in zip(self.indeterminate.actions, self.indeterminate.invocations, strict=True):
            invoked[self.begins[kind]] += bisect_left(invocations, self.deadlines.events[number])
        return current, invoked

    def _used_by_state(self, used: int) -> dict[int, int]:
        """How many of the indeterminate steps that are used led to each state."""
        counts = self._used.get(used)
        if counts is None:
            if len(self._used) > CACHE_SIZE_MAX:
                self._used.clear()
            counts = defaultdict(int)
            self._used[used] = counts
            for shift, kind, _ in self.indeterminate.actions:
                counts[self.begins[kind]] += used >> shift & IndeterminateSteps.ONES
        return counts


def _tighten(min_surplus: dict[int, int], bits: int, later: int) -> None:
    """Record a need, unless it can never fail or a stricter one with the same bits is known."""
    if later < bits.bit_count() and later < min_surplus.get(bits, later + 1):
        min_surplus[bits] = later


def _strictest(min_surplus: dict[int, int]) -> list[Need]:
    """Drop the needs that others imply, and sort the rest with the strictest first."""
    needs = sorted((later - bits.bit_count(), later, bits) for bits, later in min_surplus.items())
    kept: list[Need] = []
    for _, later, bits in needs:
        if not any(other <= later and bits & others == bits for other, others in kept):
            kept.append((later, bits))
    return kept
