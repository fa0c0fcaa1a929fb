"""Searches depth-first for a linearization. This is fast if one exists.

After Wing and Gong, "Testing and Verifying Concurrent Objects", JPDC 1993, with the memoization of visited
configurations from Lowe, "Testing for Linearizability", CCPE 2017. A step may come next if it was invoked before the
earliest response among the definite steps that are not placed yet. That response is the deadline, and its step is due.
These rules keep the search short (`search` lists R1 to R6):

- A read-only step that fits the state is placed immediately: it changes nothing, so this is never wrong (R1).
- Of pending steps with the same action, only the one with the earliest response is tried (R2).
- Indeterminate steps are tried last, in one fixed order, and only if they change the state. Those that enable the due
  step come first (R3).
- The steps on the shortest path to a state that enables the due step are tried first, so that few steps are consumed
  before they are due.
- Before a write overwrites a register, the pending compare-and-sets that expect its value are tried. The write erases
  what they did, and the value may not come back in time.
- If the search of a register stays stuck, it restarts from an earlier choice, and varies how eagerly it tries such
  compare-and-sets (Gomes, Selman and Kautz, AAAI 1998). One bad choice then costs little. It keeps its memoized
  failures, so it still terminates.
- When it is stuck, the search compares how often each state is still needed and can still occur: see `visits`.
- If no pending step can lead to a state in which the due step is possible, the search returns immediately to the choice
  that caused it.
- Failed configurations are memoized as (deadline, placed pending steps, state), with the number of indeterminate
  steps used. A configuration that used at least as many of each also fails (R4).

A heuristic search either finds an order or gives up. It uses an indeterminate step only if that enables the due step
and a short backtrack finds no alternative. It compares the total number used, not the count per action. With many
indeterminate steps, this is often ten times faster.

`search_depth_first` is a generator. After every YIELD_INTERVAL placements, it yields the event up to which the history
is linearized. It returns a legal order, `NoLinearization`, or None if it gave up.

Cost: without backtracking, O(n w) for n steps of which w are pending at a time. At worst, each of the n deadlines is
reached in every state, with each of the 2^w sets of placed pending steps and every count of used indeterminate steps.

The inner loops run millions of times. That is why they use plain tuples and copy attributes into local names.

Limitations: it gives up after MEMO_SIZE_MAX memoized configurations.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Generator
from dataclasses import dataclass
from typing import Final

from splitbrain.base.deadline import check_deadline
from splitbrain.checkers.linearizability.deadlines import Candidate, Deadlines, IndeterminateSteps, Mutator, Option
from splitbrain.checkers.linearizability.steps import NO_STATE, Steps, TransitionRow, insert_read_only_steps
from splitbrain.checkers.linearizability.visits import VisitCounter

YIELD_INTERVAL: Final = 2_000
MEMO_SIZE_MAX: Final = 2_000_000
BACKTRACK_DEPTH_MAX: Final = 8
BACKTRACKS_MAX: Final = 20
"""How far and how often a heuristic search backtracks before it uses another indeterminate step."""
FAILURES_BEFORE_PRUNING: Final = 20
"""The number of dead ends after which the search also counts visits to states."""
FAILURES_BEFORE_RESTART: Final = 50
RESTART_GROWTH: Final = 1.2
"""The number of dead ends before the first restart at a deadline, and the factor by which it grows with each."""
CAS_SCAN_WIDTHS: Final = (100, 0, 6, 3, 12)
"""How many of the earliest pending steps are scanned for a compare-and-set: initially, then after each restart."""
LOOKAHEAD_STATES_MAX: Final = 16
LOOKAHEAD_ACTIONS_MAX: Final = 64
"""The look-ahead visits at most this many states, and is skipped for objects with more than this many actions."""


@dataclass(frozen=True)
class NoLinearization:
    """No linearization extends past the response of `step`."""

    step: int


Lookahead = tuple[bool, tuple[int, ...]]
"""(whether the due step can be enabled, bit sets of actions by distance to that goal; useless actions come last)."""

Choice = tuple[int, int, int, int, int, list[Mutator] | int, list[Option] | None]
"""A backtracking point: (placed count, deadline, state, mask, used, untried steps, untried indeterminate steps).

The lists are built when the search returns here. Until then, the first is the step that was tried, or NO_STATE, and the
second is None.
"""

Postponed = tuple[int, list[Choice], int, list[tuple[int, int]]]
"""(deadline, the latest choices, the number of steps placed before them, the steps placed since)."""


class _DepthFirst:
    """One depth-first search.

    A configuration is (`number` of the deadline, `state`, `mask` of the placed steps among those pending at the
    deadline, `used` indeterminate steps as packed counts).

    For example, number 7 and mask 0b101 say that the steps of the first seven responses are placed, and so are the two
    pending steps with the bits 1 and 4. `IndeterminateSteps` shows how `used` is packed.

    Attributes:
        deadlines: The steps that are pending at each deadline.
        placed: The current order, as (step, deadline at which it was placed).
        choices: The backtracking stack.
        furthest, has_failed: The latest deadline at which the search failed, and whether it has failed at all.
        failures, failure_count: For each failed configuration the minimal `used` counts; and how many have failed.
        prune_after: The `failure_count` at which the search begins to count visits.
        is_postponing, backtracks_left: Whether indeterminate steps are being postponed, and for how many more
            backtracks.
        base: The stack height above which postponed choices are saved.
        floor: The search does not backtrack below this height while choices are postponed.
        seen: The postponed configurations, with the total of their `used` counts.
        successors, explored: For each state, the cached result of `_successors` and the actions that it covers.
        overwrites: For each action, whether it sets a register whatever its value was.
        restarts, restart_at: How often the search restarted at `furthest`, and the `failure_count` of the next restart.
        cas_scan_width: The current entry of CAS_SCAN_WIDTHS.
    """

    def __init__(self, steps: Steps, heuristic: bool) -> None:
        self.steps = steps
        self.deadlines = Deadlines(steps)
        self.indeterminate = IndeterminateSteps(steps)
        self.heuristic = heuristic

        # The current path, and the memoized failures.
        self.placed: list[tuple[int, int]] = []
        self.choices: list[Choice] = []
        self.furthest = 0
        self.has_failed = False
        self.failures: dict[int, list[int]] = {}
        self.failure_count = 0

        # The choices that a heuristic search postpones.
        self.is_postponing = False
        self.backtracks_left = 0
        self.base = 0
        self.floor = 0
        self.postponed: list[Postponed] = []
        self.seen: dict[int, int] = {}

        # The look-ahead and its caches.
        self.candidates: dict[tuple[int, int], list[Candidate]] = {}  # by (state, due action)
        self.lookahead_cache: dict[tuple[int, int, int], Lookahead] = {}  # by (state, pending actions, due action)
        self.successors: defaultdict[int, dict[int, int]] = defaultdict(dict)
        self.explored: defaultdict[int, int] = defaultdict(int)
        self.equivalent_actions = steps.list_equivalent_actions()
        self.skip_lookahead = len(steps.is_read_only) > LOOKAHEAD_ACTIONS_MAX

        # Only for registers.
        self.visits = (
            VisitCounter(steps, self.deadlines, self.indeterminate) if steps.register_effects is not None else None
        )
        self.prune_after = 0
        self.overwrites = [False] * len(steps.is_read_only)
        for action, (needed, _) in enumerate(steps.register_effects or ()):
            self.overwrites[action] = needed < 0 and not steps.is_read_only[action]
        self.restarts = 0
        self.restart_at = FAILURES_BEFORE_RESTART
        self.cas_scan_width = CAS_SCAN_WIDTHS[0]

    def run(self) -> Generator[int, None, bool | None]:
        """True: an order was found. False: there is none. None: gave up."""
        deadlines = self.deadlines
        events = deadlines.events
        bits = deadlines.bits
        read_only = deadlines.read_only
        transitions = self.steps.transitions
        defers_order = transitions.defers_order
        interval = self.steps.interval
        placed = self.placed
        choices = self.choices
        end = len(events)
        until_yield = YIELD_INTERVAL

        number = 0
        state = self.steps.initial
        mask = 0
        used = 0
        if end:
            deadlines.extend()
        # Invariant: `placed` is a legal order of mutators that ends in `state`. Together with the read-only steps that
        # match its states, it holds every step that responded before deadline `number`, and the pending steps in
        # `mask`. Each iteration places one mutator: the best one from here, or else the next untried one of an earlier
        # choice.
        while number < end:
            row = transitions[state]
            for action, pending_bits in read_only[number].items():  # R1
                if row[action] != NO_STATE:
                    mask |= pending_bits
            if mask & bits[number]:  # the due step is placed
                passed = number
                number, mask = self._advance(number, row, mask)
                if number == end:
                    break
                if defers_order and interval(events[passed]) != interval(events[number]):
                    state = transitions.end_interval(state)
                    row = transitions[state]
            # No failure is memoized beyond the furthest one, so the lookup is skipped there.
            mutator = None
            if number > self.furthest or not self._is_known_failure(number, state, mask, used):
                mutator = self._choose(number, state, mask, used)
            if mutator is not None:
                _, bit, action, step = mutator
                state = row[action]
                mask |= bit
            else:
                if number > self.furthest or not self.has_failed:
                    self._note_failure(number)
                elif self.failure_count > self.restart_at and choices and self.steps.register_effects is not None:
                    number, state, mask, used = self._restart()
                    continue
                resumed = self._backtrack()
                if resumed is None:
                    if self.heuristic and self.indeterminate.actions:
                        return None  # it has not tried every use of the indeterminate steps
                    return False
                step, number, state, mask, used = resumed
            placed.append((step, events[number]))
            until_yield -= 1
            if not until_yield:
                if self.failure_count > MEMO_SIZE_MAX:
                    return None
                until_yield = YIELD_INTERVAL
                yield events[max(self.furthest, number)]
        return True

    def _choose(self, number: int, state: int, mask: int, used: int) -> Mutator | None:
        """Record a choice at a new configuration, and return the step to try first. None if the search is stuck."""
        row = self.steps.transitions[state]
        mutators = self.deadlines.mutators[number]
        chosen = None
        if row[self.deadlines.actions[number]] != NO_STATE:
            chosen = mutators[0]  # the due step
        else:
            best_actions = self._best_actions(number, state, mask, used)
            if best_actions is None:
                return None
            for mutator in mutators:
                _, bit, action, _ = mutator
                if not mask & bit and best_actions >> action & 1 and row[action] != NO_STATE:
                    chosen = mutator
                    break
        # Prefer a pending compare-and-set to an overwrite: it is possible now, and may never be again.
        overwrites = self.overwrites
        if chosen is not None and overwrites[chosen[2]]:
            for mutator in mutators[: self.cas_scan_width]:
                _, bit, action, _ = mutator
                if not mask & bit and not overwrites[action] and row[action] != NO_STATE:
                    chosen = mutator
                    break
        tried = NO_STATE if chosen is None else chosen[3]
        self.choices.append((len(self.placed), number, state, mask, used, tried, None))
        return chosen

    def _restart(self) -> tuple[int, int, int, int]:
        """Undo the latest choices without memoizing them. Returns (deadline, state, mask, used) of the oldest."""
        self.restarts += 1
        self.restart_at = self.failure_count + int(FAILURES_BEFORE_RESTART * RESTART_GROWTH**self.restarts)
        self.cas_scan_width = CAS_SCAN_WIDTHS[self.restarts % len(CAS_SCAN_WIDTHS)]
        # A step stays pending for about `width` deadlines. Go back one, two or three times as far.
        target = self.furthest - self.deadlines.width * (1 + self.restarts % 3)
        choice = self.choices.pop()
        while self.choices and choice[1] > target:  # choice[1] is its deadline
            choice = self.choices.pop()
        length, number, state, mask, used, _, _ = choice
        del self.placed[length:]
        self._start_backtracking()
        return number, state, mask, used

    def _advance(self, number: int, row: TransitionRow, mask: int) -> tuple[int, int]:
        """Skip all deadlines whose step is placed, and place newly invoked read-only steps that match the state."""
        deadlines = self.deadlines
        bits = deadlines.bits
        new_reads = deadlines.new_reads
        end = len(deadlines.bits)
        while mask & bits[number]:
            mask ^= bits[number]  # the step is no longer pending, and its bit is free for another
            number += 1
            if number == end:
                break
            if number == len(new_reads):
                deadlines.extend()
            for action, bit in new_reads[number]:
                if row[action] != NO_STATE:
                    mask |= bit
        return number, mask

    def _backtrack(self) -> tuple[int, int, int, int, int] | None:
        """Take the next untried option of the latest choice. Returns (step, deadline, state, mask, used) after it."""
        transitions = self.steps.transitions
        choices = self.choices
        self.backtracks_left -= 1
        # Invariant: each choice on the stack holds the options that were not tried from its configuration. A choice
        # goes through three phases: other definite steps, then indeterminate steps (R3), then it is memoized as failed.
        while True:
            check_deadline()
            # Stop if the search may not backtrack further.
            if len(choices) <= self.floor or (self.is_postponing and self.backtracks_left < 0):
                self.is_postponing = False
                if self.postponed:
                    return self._resume_postponed()
                if not self.floor:
                    return None
                self.floor = 0
                continue
            length, number, state, mask, used, mutators, indeterminate = choices.pop()
            row = transitions[state]
            if indeterminate is None:
                if isinstance(mutators, int):  # the first return to this choice
                    tried = mutators
                    mutators = [mutator for mutator in self._rank_mutators(number, state, mask) if mutator[3] != tried]
                if mutators:
                    _, bit, action, step = mutators.pop()
                    choices.append((length, number, state, mask, used, mutators, None))
                    del self.placed[length:]
                    return step, number, row[action], mask | bit, used
                indeterminate = self._indeterminate_options(number, state, row, used)
                if indeterminate and self.is_postponing:
                    self._postpone((length, number, state, mask, used, mutators, indeterminate))
                    continue
            if indeterminate:
                step, after, used_after = indeterminate.pop()
                choices.append((length, number, state, mask, used, mutators, indeterminate))
                del self.placed[length:]
                return step, number, after, mask, used_after
            self._memoize_failure(number, state, mask, used)

    def _note_failure(self, number: int) -> None:
        """Record a new furthest failure."""
        self.furthest = number
        self.has_failed = True
        self.restarts = 0
        self.restart_at = self.failure_count + FAILURES_BEFORE_RESTART
        self.cas_scan_width = CAS_SCAN_WIDTHS[0]
        self._start_backtracking()

    def _start_backtracking(self) -> None:
        """Begin to count dead ends. A heuristic search now starts to postpone indeterminate steps."""
        self.prune_after = self.failure_count + FAILURES_BEFORE_PRUNING
        self.postponed.clear()
        self.seen.clear()
        self.is_postponing = self.heuristic and bool(self.indeterminate.actions)
        self.backtracks_left = BACKTRACKS_MAX
        self.base = max(0, len(self.choices) - BACKTRACK_DEPTH_MAX) if self.is_postponing else 0
        self.floor = self.base

    def _postpone(self, choice: Choice) -> None:
        """Save a choice from which only indeterminate steps continue."""
        length, number, state, mask, used = choice[:5]
        key = self._key(number, state, mask)
        total = used % IndeterminateSteps.ONES
        if key in self.seen and self.seen[key] <= total:
            return
        self.seen[key] = total
        latest = self.choices[self.base :]
        prefix_length = latest[0][0] if latest else length  # the number of steps placed before the first saved choice
        latest.append(choice)
        self.postponed.append((number, latest, prefix_length, self.placed[prefix_length:length]))

    def _resume_postponed(self) -> tuple[int, int, int, int, int]:
        """Resume the latest postponed choice with an indeterminate step."""
        # The one at the latest deadline; of several there, the one that was postponed first.
        best = max(range(len(self.postponed)), key=lambda index: (self.postponed[index][0], -index))
        number, saved, prefix_length, placed = self.postponed[best]
        length, _, state, mask, used_before, mutators, indeterminate = saved[-1]
        assert indeterminate
        step, after, used = indeterminate.pop()
        if not indeterminate:
            del self.postponed[best]
        saved_without_options: Choice = (length, number, state, mask, used_before, mutators, [])
        self.choices[self.base :] = [*saved[:-1], saved_without_options]
        self.placed[prefix_length:] = placed
        self.floor = len(self.choices)
        return step, number, after, mask, used

    def _indeterminate_options(self, number: int, state: int, row: TransitionRow, used: int) -> list[Option]:
        """List the indeterminate steps to try. Those that enable the due step come last, and are popped first."""
        due = self.deadlines.actions[number]
        if (state, due) not in self.candidates:
            self.candidates[state, due] = self._rank_candidates(state, row, due)
        return self.indeterminate.next_steps(self.candidates[state, due], used, self.deadlines.events[number])

    def _rank_candidates(self, state: int, row: TransitionRow, due: int) -> list[Candidate]:
        """The types of indeterminate steps that change a state, best last."""
        transitions = self.steps.transitions
        candidates: list[Candidate] = []
        for shift, action, steps in self.indeterminate.actions:
            after = row[action]
            if after not in (NO_STATE, state):
                candidates.append((shift, action, steps, after))
        enabling: list[Candidate] = []
        others: list[Candidate] = []
        for candidate in candidates:
            after = candidate[3]
            if transitions[after][due] != NO_STATE:
                enabling.append(candidate)
            elif not self.heuristic:
                others.append(candidate)
        return others[::-1] + enabling[::-1]

    def _best_actions(self, number: int, state: int, mask: int, used: int) -> int | None:
        """The possible pending actions that enable the due step soonest, as bits.

        Returns None if nothing can enable it. The search has then jumped back to a choice after which something can.
        """
        if self.skip_lookahead:
            return -1  # all bits are set
        pending_actions = 0
        for _, bit, action, _ in self.deadlines.mutators[number]:
            if not mask & bit:
                pending_actions |= 1 << action
        reached, action_sets = self._cached_lookahead(state, pending_actions, self.deadlines.actions[number])
        if not reached and self._backjump(number, state, mask, used, pending_actions):
            return None
        return action_sets[0] if action_sets else 0

    def _rank_mutators(self, number: int, state: int, mask: int) -> list[Mutator]:
        """List one possible pending step per action. Those that enable the due step soonest come last."""
        row = self.steps.transitions[state]
        due = self.deadlines.actions[number]
        pending_actions = 0
        mutators = []
        # They are sorted by response, so the first of each action is the one to try (R2).
        for mutator in self.deadlines.mutators[number]:
            _, bit, action, _ = mutator
            if not mask & bit and not pending_actions >> action & 1:
                pending_actions |= 1 << action
                if row[action] != NO_STATE:
                    mutators.append(mutator)
        if self.skip_lookahead or row[due] != NO_STATE:
            return mutators[::-1]
        _, action_sets = self._cached_lookahead(state, pending_actions, due)
        ranked = []
        for action_set in action_sets:
            for mutator in mutators:
                if action_set >> mutator[2] & 1:  # mutator[2] is its action
                    ranked.append(mutator)
        return ranked[::-1]

    def _cached_lookahead(self, state: int, actions: int, due: int) -> Lookahead:
        """Call `_look_ahead` through a cache."""
        key = (state, actions, self.equivalent_actions[due])
        lookahead = self.lookahead_cache.get(key)
        if lookahead is None:
            if len(self.lookahead_cache) > MEMO_SIZE_MAX:
                self.lookahead_cache.clear()
            lookahead = self._look_ahead(state, actions, due)
            self.lookahead_cache[key] = lookahead
        return lookahead

    def _look_ahead(self, state: int, actions: int, due: int) -> Lookahead:
        """Explore where the actions lead if each may repeat, and group them by their distance to enabling `due`.

        With more than LOOKAHEAD_STATES_MAX states, assume that `due` can be enabled and that all actions are equally
        good.
        """
        transitions = self.steps.transitions
        reachable = [state]
        sources: dict[int, list[int]] = {state: []}  # state → the states from which one action leads to it
        for node in reachable:  # grows during the loop
            for to, leading in self._successors(node, actions).items():
                if leading & actions:
                    if to in sources:
                        sources[to].append(node)
                    else:
                        sources[to] = [node]
                        reachable.append(to)
            if len(reachable) > LOOKAHEAD_STATES_MAX:
                possible = sum(self.successors[state].values()) & actions  # the sets are disjoint: a sum is a union
                if not possible:
                    return True, ()
                return True, (possible,)
        # Walk backwards from the states that enable `due`, one distance at a time. Visited states leave `sources`.
        first = self.successors[state]
        action_sets = []
        level = [node for node in reachable if transitions[node][due] != NO_STATE]
        while level and sources:
            action_set = 0
            further = []
            for node in level:
                if node in sources:
                    further += sources.pop(node)
                    action_set |= first.get(node, 0)
            action_sets.append(action_set & actions)
            level = further
        action_sets.append(sum(first.values()) & actions & ~sum(action_sets))  # the possible actions that do not help
        return state not in sources, tuple(filter(None, action_sets))

    def _successors(self, state: int, actions: int) -> dict[int, int]:
        """Map each next state to the actions that lead there, as bits. The map covers at least `actions`."""
        successors = self.successors[state]
        if missing := actions & ~self.explored[state]:
            self.explored[state] |= missing
            row = self.steps.transitions[state]
            for action in range(missing.bit_length()):
                if missing >> action & 1 and (to := row[action]) != NO_STATE:
                    successors[to] = successors.get(to, 0) | 1 << action
        return successors

    def _backjump(self, number: int, state: int, mask: int, used: int, pending_actions: int) -> bool:
        """If no steps, not even indeterminate ones, enable the due step, backjump to a choice where some do.

        The check lets every pending step repeat, so a failure is certain. An earlier choice fails as well if the check
        still fails from its state with all steps placed since.
        """
        deadlines = self.deadlines
        indeterminate = self.indeterminate
        memoize_failure = self._memoize_failure
        due = deadlines.actions[number]
        deadline = deadlines.events[number]
        if indeterminate.actions:
            reached, _ = self._cached_lookahead(state, pending_actions | indeterminate.available(used, deadline), due)
            if reached:
                return False
        memoize_failure(number, state, mask, used)
        choices = self.choices
        placed = self.placed
        action_of = self.steps.action
        # Invariant: `pending_actions` holds every definite action that can be placed between the last choice that was
        # popped and the deadline, and the due step cannot be enabled from that choice.
        while choices:
            length, before, state, mask, used, _, _ = choices[-1]
            for step, _ in placed[length:]:
                pending_actions |= 1 << action_of[step]
            del placed[length:]
            reached, _ = self._cached_lookahead(state, pending_actions | indeterminate.available(used, deadline), due)
            if reached:
                break
            memoize_failure(before, state, mask, used)
            choices.pop()
        return True

    def _is_known_failure(self, number: int, state: int, mask: int, used: int) -> bool:
        """Whether this configuration has failed before with no more indeterminate steps used, or must fail."""
        key = self._key(number, state, mask)
        known = self.failures.get(key)
        if self.is_postponing and self.seen.get(key, 1 << 62) <= used % IndeterminateSteps.ONES:
            return True
        if known is None:
            if self.visits is None or self.failure_count < self.prune_after:
                return False
            return self.visits.is_infeasible(number, state, mask, used, self.furthest)
        if self.heuristic:
            return known[0] <= used % IndeterminateSteps.ONES
        guards = self.indeterminate.guards
        # Subtract all packed counts at once: a guard bit survives exactly if its count in `used` is at least that in
        # `other`.
        used |= guards
        return any((used - other) & guards == guards for other in known)

    def _key(self, number: int, state: int, mask: int) -> int:
        """Pack a configuration, without `used`, into one integer."""
        return (state << 32 | number) << self.deadlines.width | mask

    def _memoize_failure(self, number: int, state: int, mask: int, used: int) -> None:
        """Memoize a failed configuration."""
        self.failure_count += 1
        known = self.failures.setdefault(self._key(number, state, mask), [])
        if self.heuristic:
            known[:] = [used % IndeterminateSteps.ONES]  # the sum of the packed counts, just as 123 % 9 is 1 + 2 + 3
            return
        guards = self.indeterminate.guards
        # Keep only minimal counts: drop those that are at least `used` for every action (R4).
        known[:] = [other for other in known if ((other | guards) - used) & guards != guards]
        known.append(used)


def search_depth_first(
    steps: Steps, heuristic: bool = False
) -> Generator[int, None, list[int] | NoLinearization | None]:
    """Search for a legal order; the module docstring describes what this generator yields and returns."""
    search = _DepthFirst(steps, heuristic)
    succeeded = yield from search.run()
    if succeeded:
        return insert_read_only_steps(steps, search.placed)
    if succeeded is None:
        return None
    return NoLinearization(step=search.deadlines.due[search.furthest])
