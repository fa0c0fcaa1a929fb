"""Searches depth-first for a legal order. Fast if there is one.

After Wing and Gong, "Testing and Verifying Concurrent Objects", JPDC 1993, with the memoization of visited
configurations from Lowe, "Testing for Linearizability", CCPE 2017. A step may come next if it was invoked before the
earliest response among the definite steps that are not placed yet. That response is the limit, and its step is due.
These rules keep the search short (`search` lists R1 to R6):

- A read-only step that fits the state is placed immediately: it changes nothing, so this is never wrong (R1).
- Of open steps with the same action, only the one with the earliest response is tried (R2).
- Indeterminate steps are tried last, in one fixed order, and only if they change the state. Those that enable the due
  step come first (R3).
- The steps on the shortest path to a state that enables the due step are tried first, so that few steps are used up
  before they are due.
- Before a write overwrites a register, the open compare-and-sets that expect its value are tried. The write erases what
  they did, and the value may not come back in time.
- A search of a register that stays stuck restarts some way back, more or less eager to try such compare-and-sets
  (Gomes, Selman and Kautz, AAAI 1998). One bad choice then costs little. It keeps its memoized failures, so it still
  terminates.
- When it is stuck, the search compares how often each state is still needed and can still occur: see `visits`.
- If no open step can lead to a state in which the due step is possible, the search returns immediately to the choice
  that caused it.
- Failed configurations are memoized as (limit, placed open steps, state), with the number of indeterminate
  steps used. With as many or more of each, they fail again (R4).

A heuristic search either finds an order or gives up. It uses an indeterminate step only if that enables the due step
and nothing else does, a few choices back, and compares how many are used in total, not for each action. With many
indeterminate steps, this is often ten times faster.

    search_depth_first(steps)        a generator that pauses after every PAUSE placements and yields the event up to
                                     which an order was found
    its return value                 list[int]: a legal order; Dead: none gets past this response; None: it gave up

Cost: without backtracking, O(n w) for n steps of which w are open at a time. At worst, each of the n limits is reached
in every state, with each of the 2^w sets of placed open steps and every count of used indeterminate steps.

The inner loops run millions of times. That is why they use plain tuples and copy attributes into local names.

Limitations: it gives up after MEMORY remembered configurations.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Generator
from dataclasses import dataclass
from typing import Final

from splitbrain.base.deadline import checkpoint
from splitbrain.checkers.linearizability.limits import Indeterminate, Lead, Limits, Mover, Option
from splitbrain.checkers.linearizability.steps import NOWHERE, Steps, TransitionRow, insert_observers
from splitbrain.checkers.linearizability.visits import Visits

PAUSE: Final = 2_000
MEMORY: Final = 2_000_000
WINDOW: Final = 8
PATIENCE: Final = 20
"""How far and how often a heuristic search backtracks before it uses another indeterminate step."""
EASY: Final = 20
"""The number of dead ends after which the search also counts visits to states."""
RESTART: Final = 50
RESTART_GROWTH: Final = 1.2
"""The number of dead ends before the first restart at a limit, and the factor by which it grows with each."""
EAGERNESS: Final = (100, 0, 6, 3, 12)
"""Among how many of the open steps that are due soonest to look for a compare-and-set: at first, then by restart."""
STATES: Final = 16
ACTIONS: Final = 64
"""The look-ahead visits at most STATES states, and is skipped for objects with more than ACTIONS actions."""


@dataclass(frozen=True)
class Dead:
    """No legal order gets past the response of `step`."""

    step: int


Ways = tuple[bool, tuple[int, ...]]
"""(whether the due step can be enabled, bit sets of actions by distance to that goal; useless actions come last)."""

Choice = tuple[int, int, int, int, int, list[Mover] | int, list[Option] | None]
"""A backtracking point: (number of placed steps, limit, state, mask, used, untried steps, untried indeterminate steps).

The lists are made when the search returns here. Until then, the first is the step that was tried, or NOWHERE, and the
second is None.
"""

Postponed = tuple[int, list[Choice], int, list[tuple[int, int]]]
"""A postponed choice: (limit, the latest choices, the number of steps placed before them, the steps placed since)."""


class _DepthFirst:
    """One depth-first search.

    A configuration is (`number` of the limit, `state`, `mask` of the placed steps among those open at the limit, `used`
    indeterminate steps as packed counts).

    For example, number 7 and mask 0b101 say that the steps of the first seven responses are placed, and so are the two
    open steps with the bits 1 and 4. `Indeterminate` shows how `used` is packed.

    Attributes:
        at: The steps that are open at each limit.
        placed: The current order, as (step, limit at which it was placed).
        choices: The backtracking stack.
        furthest, failed: The latest limit at which the search failed, and whether it has failed at all.
        dead, dead_count: For each failed configuration the minimal `used` counts; and how many have failed.
        hard: The `dead_count` at which the search begins to count visits.
        waiting, patience: Whether indeterminate steps are being postponed, and for how many more backtracks.
        base: The stack height above which postponed choices are saved.
        floor: The search does not backtrack below this height while choices are postponed.
        seen: The postponed configurations, with the total of their `used` counts.
        successors, explored: For each state, the cached result of `_successors` and the actions that it covers.
        overwrites: For each action, whether it sets a register whatever its value was.
        restarts, restart_at: How often the search restarted at `furthest`, and the `dead_count` of the next restart.
        eagerness: The current one of EAGERNESS.
    """

    def __init__(self, steps: Steps, heuristic: bool) -> None:
        self.steps = steps
        self.at = Limits(steps)
        self.indeterminate = Indeterminate(steps)
        self.heuristic = heuristic

        # The current path, and what has failed.
        self.placed: list[tuple[int, int]] = []
        self.choices: list[Choice] = []
        self.furthest = 0
        self.failed = False
        self.dead: dict[int, list[int]] = {}
        self.dead_count = 0

        # The choices that a heuristic search postpones.
        self.waiting = False
        self.patience = 0
        self.base = 0
        self.floor = 0
        self.postponed: list[Postponed] = []
        self.seen: dict[int, int] = {}

        # The look-ahead and its caches.
        self.leading: dict[tuple[int, int], list[Lead]] = {}  # by (state, due action)
        self.ways_cache: dict[tuple[int, int, int], Ways] = {}  # by (state, open actions, due action)
        self.successors: defaultdict[int, dict[int, int]] = defaultdict(dict)
        self.explored: defaultdict[int, int] = defaultdict(int)
        self.alike = steps.alike()
        self.skip_lookahead = len(steps.observes) > ACTIONS

        # Only for registers.
        self.visits = Visits(steps, self.at, self.indeterminate) if steps.moves is not None else None
        self.hard = 0
        self.overwrites = [False] * len(steps.observes)
        for action, (needed, _) in enumerate(steps.moves or ()):
            self.overwrites[action] = needed < 0 and not steps.observes[action]
        self.restarts = 0
        self.restart_at = RESTART
        self.eagerness = EAGERNESS[0]

    def run(self) -> Generator[int, None, bool | None]:
        """True: an order was found. False: there is none. None: gave up."""
        at = self.at
        limits = at.limits
        bits = at.bits
        observers = at.observers
        rows = self.steps.rows
        lazy = rows.lazy
        stretch = self.steps.stretch
        placed = self.placed
        choices = self.choices
        end = len(limits)
        pause = PAUSE

        number = 0
        state = self.steps.initial
        mask = 0
        used = 0
        if end:
            at.add()
        # Invariant: `placed` is a legal order of movers that ends in `state`. Together with the observers that fit
        # along it, it holds every step that responded before limit `number`, and the open steps in `mask`.
        # Each round places one mover: the best one from here, or else the next untried one of an earlier choice.
        while number < end:
            row = rows[state]
            for action, open_bits in observers[number].items():  # R1
                if row[action] != NOWHERE:
                    mask |= open_bits
            if mask & bits[number]:  # the due step is placed
                passed = number
                number, mask = self._advance(number, row, mask)
                if number == end:
                    break
                if lazy and stretch(limits[passed]) != stretch(limits[number]):
                    state = rows.closed(state)
                    row = rows[state]
            # Nothing can be known to be dead beyond the furthest failure, which saves the look-up.
            mover = None
            if number > self.furthest or not self._is_dead(number, state, mask, used):
                mover = self._choose(number, state, mask, used)
            if mover is not None:
                _, bit, action, step = mover
                state = row[action]
                mask |= bit
            else:
                if number > self.furthest or not self.failed:
                    self._note_failure(number)
                elif self.dead_count > self.restart_at and choices and self.steps.moves is not None:
                    number, state, mask, used = self._restart()
                    continue
                resumed = self._backtrack()
                if resumed is None:
                    if self.heuristic and self.indeterminate.actions:
                        return None  # it has not tried every use of the indeterminate steps
                    return False
                step, number, state, mask, used = resumed
            placed.append((step, limits[number]))
            pause -= 1
            if not pause:
                if self.dead_count > MEMORY:
                    return None
                pause = PAUSE
                yield limits[max(self.furthest, number)]
        return True

    def _choose(self, number: int, state: int, mask: int, used: int) -> Mover | None:
        """Record a choice at a new configuration, and return the step to try first. None if the search is stuck."""
        row = self.steps.rows[state]
        movers = self.at.movers[number]
        chosen = None
        if row[self.at.actions[number]] != NOWHERE:
            chosen = movers[0]  # the due step
        else:
            ways = self._best_actions(number, state, mask, used)
            if ways is None:
                return None
            for mover in movers:
                _, bit, action, _ = mover
                if not mask & bit and ways >> action & 1 and row[action] != NOWHERE:
                    chosen = mover
                    break
        # An overwrite gives way to an open compare-and-set that is possible now, and may never be again.
        overwrites = self.overwrites
        if chosen is not None and overwrites[chosen[2]]:
            for mover in movers[: self.eagerness]:
                _, bit, action, _ = mover
                if not mask & bit and not overwrites[action] and row[action] != NOWHERE:
                    chosen = mover
                    break
        tried = NOWHERE if chosen is None else chosen[3]
        self.choices.append((len(self.placed), number, state, mask, used, tried, None))
        return chosen

    def _restart(self) -> tuple[int, int, int, int]:
        """Forget the latest choices, without calling them dead. Returns (limit, state, mask, used) of the oldest."""
        self.restarts += 1
        self.restart_at = self.dead_count + int(RESTART * RESTART_GROWTH**self.restarts)
        self.eagerness = EAGERNESS[self.restarts % len(EAGERNESS)]
        # A step stays open for about `width` limits. Go back one, two or three times as far.
        target = self.furthest - self.at.width * (1 + self.restarts % 3)
        choice = self.choices.pop()
        while self.choices and choice[1] > target:  # choice[1] is its limit
            choice = self.choices.pop()
        length, number, state, mask, used, _, _ = choice
        del self.placed[length:]
        self._start_backtracking()
        return number, state, mask, used

    def _advance(self, number: int, row: TransitionRow, mask: int) -> tuple[int, int]:
        """Skip all limits whose step is placed, and place newly opened read-only steps that fit the state."""
        at = self.at
        bits = at.bits
        arriving = at.arriving
        end = len(at.bits)
        while mask & bits[number]:
            mask ^= bits[number]  # the step is no longer open, and its bit is free for another
            number += 1
            if number == end:
                break
            if number == len(arriving):
                at.add()
            for action, bit in arriving[number]:
                if row[action] != NOWHERE:
                    mask |= bit
        return number, mask

    def _backtrack(self) -> tuple[int, int, int, int, int] | None:
        """Take the next untried option of the latest choice. Returns (step, limit, state, mask, used) after it."""
        rows = self.steps.rows
        choices = self.choices
        self.patience -= 1
        # Invariant: each choice on the stack holds the options that were not tried from its configuration. A choice
        # goes through three phases: other definite steps, then indeterminate steps (R3), then it is marked dead.
        while True:
            checkpoint()
            if len(choices) <= self.floor or (self.waiting and self.patience < 0):  # no choice may be taken back
                self.waiting = False
                if self.postponed:
                    return self._resume_postponed()
                if not self.floor:
                    return None
                self.floor = 0
                continue
            length, number, state, mask, used, movers, indeterminate = choices.pop()
            row = rows[state]
            if indeterminate is None:
                if isinstance(movers, int):  # the first return to this choice
                    tried = movers
                    movers = [mover for mover in self._rank_movers(number, state, mask) if mover[3] != tried]
                if movers:
                    _, bit, action, step = movers.pop()
                    choices.append((length, number, state, mask, used, movers, None))
                    del self.placed[length:]
                    return step, number, row[action], mask | bit, used
                indeterminate = self._indeterminate_options(number, state, row, used)
                if indeterminate and self.waiting:
                    self._postpone((length, number, state, mask, used, movers, indeterminate))
                    continue
            if indeterminate:
                step, after, used_after = indeterminate.pop()
                choices.append((length, number, state, mask, used, movers, indeterminate))
                del self.placed[length:]
                return step, number, after, mask, used_after
            self._mark_dead(number, state, mask, used)

    def _note_failure(self, number: int) -> None:
        """Record a new furthest failure."""
        self.furthest = number
        self.failed = True
        self.restarts = 0
        self.restart_at = self.dead_count + RESTART
        self.eagerness = EAGERNESS[0]
        self._start_backtracking()

    def _start_backtracking(self) -> None:
        """Begin to count dead ends. A heuristic search now starts to postpone indeterminate steps."""
        self.hard = self.dead_count + EASY
        self.postponed.clear()
        self.seen.clear()
        self.waiting = self.heuristic and bool(self.indeterminate.actions)
        self.patience = PATIENCE
        self.base = max(0, len(self.choices) - WINDOW) if self.waiting else 0
        self.floor = self.base

    def _postpone(self, choice: Choice) -> None:
        """Save a choice from which only indeterminate steps continue."""
        length, number, state, mask, used = choice[:5]
        key = self._key(number, state, mask)
        total = used % Indeterminate.ONES
        if key in self.seen and self.seen[key] <= total:
            return
        self.seen[key] = total
        latest = self.choices[self.base :]
        kept = latest[0][0] if latest else length  # the number of steps placed before the first saved choice
        latest.append(choice)
        self.postponed.append((number, latest, kept, self.placed[kept:length]))

    def _resume_postponed(self) -> tuple[int, int, int, int, int]:
        """Use an indeterminate step after all, at the latest postponed choice."""
        # The one at the latest limit; of several there, the one that was postponed first.
        best = max(range(len(self.postponed)), key=lambda index: (self.postponed[index][0], -index))
        number, saved, kept, placed = self.postponed[best]
        length, _, state, mask, used_before, movers, indeterminate = saved[-1]
        assert indeterminate
        step, after, used = indeterminate.pop()
        if not indeterminate:
            del self.postponed[best]
        saved_without_options: Choice = (length, number, state, mask, used_before, movers, [])
        self.choices[self.base :] = [*saved[:-1], saved_without_options]
        self.placed[kept:] = placed
        self.floor = len(self.choices)
        return step, number, after, mask, used

    def _indeterminate_options(self, number: int, state: int, row: TransitionRow, used: int) -> list[Option]:
        """List the indeterminate steps to try. Those that enable the due step come last, and are popped first."""
        due = self.at.actions[number]
        if (state, due) not in self.leading:
            self.leading[state, due] = self._rank_leads(state, row, due)
        return self.indeterminate.next_steps(self.leading[state, due], used, self.at.limits[number])

    def _rank_leads(self, state: int, row: TransitionRow, due: int) -> list[Lead]:
        """The types of indeterminate steps that change a state, best last."""
        rows = self.steps.rows
        leads: list[Lead] = []
        for shift, action, steps in self.indeterminate.actions:
            after = row[action]
            if after not in (NOWHERE, state):
                leads.append((shift, action, steps, after))
        enabling: list[Lead] = []
        others: list[Lead] = []
        for lead in leads:
            after = lead[3]
            if rows[after][due] != NOWHERE:
                enabling.append(lead)
            elif not self.heuristic:
                others.append(lead)
        return others[::-1] + enabling[::-1]

    def _best_actions(self, number: int, state: int, mask: int, used: int) -> int | None:
        """The possible open actions that enable the due step soonest, as bits.

        Returns None if nothing can enable it. The search has then jumped back to a choice after which something can.
        """
        if self.skip_lookahead:
            return -1  # all bits are set
        open_actions = 0
        for _, bit, action, _ in self.at.movers[number]:
            if not mask & bit:
                open_actions |= 1 << action
        reached, ways = self._cached_ways(state, open_actions, self.at.actions[number])
        if not reached and self._backjump(number, state, mask, used, open_actions):
            return None
        return ways[0] if ways else 0

    def _rank_movers(self, number: int, state: int, mask: int) -> list[Mover]:
        """List one possible open step per action. Those that enable the due step soonest come last."""
        row = self.steps.rows[state]
        due = self.at.actions[number]
        open_actions = 0
        movers = []
        for mover in self.at.movers[number]:  # by response, so the first of each action is the one to try (R2)
            _, bit, action, _ = mover
            if not mask & bit and not open_actions >> action & 1:
                open_actions |= 1 << action
                if row[action] != NOWHERE:
                    movers.append(mover)
        if self.skip_lookahead or row[due] != NOWHERE:
            return movers[::-1]
        _, ways = self._cached_ways(state, open_actions, due)
        ranked = []
        for way in ways:
            for mover in movers:
                if way >> mover[2] & 1:  # mover[2] is its action
                    ranked.append(mover)
        return ranked[::-1]

    def _cached_ways(self, state: int, actions: int, due: int) -> Ways:
        """Call `_find_ways` through a cache."""
        key = (state, actions, self.alike[due])
        ways = self.ways_cache.get(key)
        if ways is None:
            if len(self.ways_cache) > MEMORY:
                self.ways_cache.clear()
            ways = self._find_ways(state, actions, due)
            self.ways_cache[key] = ways
        return ways

    def _find_ways(self, state: int, actions: int, due: int) -> Ways:
        """Explore where the actions lead if each may repeat, and group them by their distance to enabling `due`.

        With more than STATES states, assume that `due` can be enabled and that all actions are equally good.
        """
        rows = self.steps.rows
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
            if len(reachable) > STATES:
                possible = sum(self.successors[state].values()) & actions  # the sets are disjoint: a sum is a union
                if not possible:
                    return True, ()
                return True, (possible,)
        # Walk backwards from the states that enable `due`, one distance at a time. Visited states leave `sources`.
        first = self.successors[state]
        ways = []
        level = [node for node in reachable if rows[node][due] != NOWHERE]
        while level and sources:
            way = 0
            further = []
            for node in level:
                if node in sources:
                    further += sources.pop(node)
                    way |= first.get(node, 0)
            ways.append(way & actions)
            level = further
        ways.append(sum(first.values()) & actions & ~sum(ways))  # the possible actions that do not help
        return state not in sources, tuple(filter(None, ways))

    def _successors(self, state: int, actions: int) -> dict[int, int]:
        """Map each next state to the actions that lead there, as bits. The map covers at least `actions`."""
        successors = self.successors[state]
        if missing := actions & ~self.explored[state]:
            self.explored[state] |= missing
            row = self.steps.rows[state]
            for action in range(missing.bit_length()):
                if missing >> action & 1 and (to := row[action]) != NOWHERE:
                    successors[to] = successors.get(to, 0) | 1 << action
        return successors

    def _backjump(self, number: int, state: int, mask: int, used: int, open_actions: int) -> bool:
        """Check whether no steps, not even indeterminate ones, enable the due step. If so, return to where some do.

        The check lets every open step repeat, so a failure is certain. An earlier choice is dead as well if the check
        still fails from its state with all steps placed since.
        """
        at = self.at
        indeterminate = self.indeterminate
        mark_dead = self._mark_dead
        due = at.actions[number]
        limit = at.limits[number]
        if indeterminate.actions:
            reached, _ = self._cached_ways(state, open_actions | indeterminate.available(used, limit), due)
            if reached:
                return False
        mark_dead(number, state, mask, used)
        choices = self.choices
        placed = self.placed
        action_of = self.steps.action
        # Invariant: `open_actions` holds every definite action that can be placed between the last choice that was
        # popped and the limit, and the due step cannot be enabled from that choice.
        while choices:
            length, before, state, mask, used, _, _ = choices[-1]
            for step, _ in placed[length:]:
                open_actions |= 1 << action_of[step]
            del placed[length:]
            reached, _ = self._cached_ways(state, open_actions | indeterminate.available(used, limit), due)
            if reached:
                break
            mark_dead(before, state, mask, used)
            choices.pop()
        return True

    def _is_dead(self, number: int, state: int, mask: int, used: int) -> bool:
        """Whether this configuration has failed before with no more indeterminate steps used, or must fail."""
        key = self._key(number, state, mask)
        known = self.dead.get(key)
        if self.waiting and self.seen.get(key, 1 << 62) <= used % Indeterminate.ONES:
            return True
        if known is None:
            if self.visits is None or self.dead_count < self.hard:
                return False
            return self.visits.lacking(number, state, mask, used, self.furthest)
        if self.heuristic:
            return known[0] <= used % Indeterminate.ONES
        guards = self.indeterminate.guards
        # Subtract all packed counts at once: a guard bit survives exactly if its count in `used` is at least that in
        # `other`.
        used |= guards
        return any((used - other) & guards == guards for other in known)

    def _key(self, number: int, state: int, mask: int) -> int:
        """Pack a configuration, without `used`, into one integer."""
        return (state << 32 | number) << self.at.width | mask

    def _mark_dead(self, number: int, state: int, mask: int, used: int) -> None:
        """Memoize a failed configuration."""
        self.dead_count += 1
        known = self.dead.setdefault(self._key(number, state, mask), [])
        if self.heuristic:
            known[:] = [used % Indeterminate.ONES]  # the sum of the packed counts, just as 123 % 9 is 1 + 2 + 3
            return
        guards = self.indeterminate.guards
        # Keep only minimal counts: drop those that are at least `used` for every action (R4).
        known[:] = [other for other in known if ((other | guards) - used) & guards != guards]
        known.append(used)


def search_depth_first(steps: Steps, heuristic: bool = False) -> Generator[int, None, list[int] | Dead | None]:
    """Search for a legal order; the module docstring describes what this generator yields and returns."""
    search = _DepthFirst(steps, heuristic)
    succeeded = yield from search.run()
    if succeeded:
        return insert_observers(steps, search.placed)
    if succeeded is None:
        return None
    return Dead(step=search.at.due[search.furthest])
