"""The steps that a depth-first search chooses from: definite steps open at each response, and indeterminate ones.

    at = Limits(steps)
    at.add()                  computes the next limits; the search may return to earlier ones at any time
    at.movers[0]              the steps that are open at the first response

A limit is the response of a definite step: by then, that step must be placed. For three steps:

    event     0    1    2    3    4    5         limit   event   due    movers     observers
    step 0    ├─write 1─┤                        0       2       0      step 0     step 1
    step 1         ├────read 1────┤              1       4       1      step 2     step 1
    step 2                   ├─write 2─┤         2       5       2      step 2

Cost: O(n log n + n w) for n steps of which w are open at a time. This is on the hot path of `depth_first`.
"""

from __future__ import annotations

from bisect import bisect_left, insort
from collections.abc import Sequence
from itertools import accumulate
from operator import or_
from typing import Final

from splitbrain.checkers.linearizability.steps import Steps
from splitbrain.history.operations import NEVER

REMEMBERED: Final = 100_000
AT_ONCE: Final = 64
"""The number of limits that `Limits.add` computes at a time."""

Option = tuple[int, int, int]
"""(step, state after it, used after it)."""
Lead = tuple[int, int, list[int], int]
"""An indeterminate action from some state: (bit offset of its count, action, its steps, next state)."""


class Indeterminate:
    """The indeterminate steps, grouped by action and ordered by invocation.

    The numbers of used steps are packed into one integer, WIDTH bits per action: 2 of action 0 and 1 of action 1 is 2 +
    (1 << WIDTH). The top bit of each field is a guard, so one subtraction compares all counts.

    Attributes:
        actions: For each action, (bit offset of its count, action, its steps), such as (24, 5, [3, 17]).
        guards: The guard bits of all counts.
        moments: For each entry of `actions`, the invocations of its steps.
    """

    WIDTH: Final = 24
    ONES: Final = (1 << WIDTH) - 1

    def __init__(self, steps: Steps) -> None:
        by_action: dict[int, list[int]] = {}
        for step, end in enumerate(steps.response):
            if end == NEVER:
                by_action.setdefault(steps.action[step], []).append(step)
        self.actions: list[tuple[int, int, list[int]]] = []
        for position, (action, group) in enumerate(by_action.items()):
            self.actions.append((position * self.WIDTH, action, group))
        self.guards = sum(1 << (shift + self.WIDTH - 1) for shift, _, _ in self.actions)
        self.moments = [[steps.invoke[step] for step in group] for group in by_action.values()]
        self.invoke = steps.invoke
        self._known: dict[int, tuple[list[int], list[int]]] = {}

    def next_steps(self, leads: Sequence[Lead], used: int, limit: int) -> list[Option]:
        """Find the next unused step of each of the `leads`, if it was invoked before the event `limit`."""
        options = []
        for shift, _, steps, after in leads:
            count = used >> shift & self.ONES
            if count < len(steps) and self.invoke[steps[count]] < limit:
                options.append((steps[count], after, used + (1 << shift)))
        return options

    def available(self, used: int, limit: int) -> int:
        """The bit set of the actions that have an unused step invoked before the limit."""
        known = self._known.get(used)
        if known is None:
            if len(self._known) > REMEMBERED:
                self._known.clear()
            known = self._next_of_each(used)
            self._known[used] = known
        moments, actions_before = known
        return actions_before[bisect_left(moments, limit)]

    def _next_of_each(self, used: int) -> tuple[list[int], list[int]]:
        """Return the sorted invocations of each action's next step, and the bit set of actions for each prefix."""
        moments = []
        for shift, action, steps in self.actions:
            count = used >> shift & self.ONES
            if count < len(steps):
                moments.append((self.invoke[steps[count]], 1 << action))
        moments.sort()
        return [moment for moment, _ in moments], list(accumulate((bit for _, bit in moments), or_, initial=0))


Mover = tuple[int, int, int, int]
"""(response, bit in the mask, action, step) of a definite step that may change the state."""
Observers = dict[int, int]
"""Action → the bits of its open steps."""


class Limits:
    """The definite steps that are open at each limit, computed when the search first gets there.

    Attributes:
        limits: The responses, in order.
        definite: The definite steps, by invocation.
        arrived: At each limit, how many of `definite` were invoked before it.
        bit: The bit of each step in a mask.
        due, bits, actions: The step that is due at each limit, its bit and its action.
        movers: At each limit, the open steps that may change the state, by response.
        observers: At each limit, the open read-only steps.
        arriving: At each limit, the new ones among them, as (action, bit).
        open: The `observers` of the last limit computed, which `add` updates in place.
        width: The number of bits in a mask.
    """

    def __init__(self, steps: Steps) -> None:
        response = steps.response
        self.action = steps.action
        self.observes = steps.observes
        self.response = response
        self.definite = [step for step, end in enumerate(response) if end != NEVER]
        self.due = sorted(self.definite, key=response.__getitem__)
        self.limits = [response[step] for step in self.due]
        self.actions = [self.action[step] for step in self.due]
        self.bits: list[int] = []
        self.arrived: list[int] = []
        self.bit = [0] * len(response)
        self._assign_bits(steps.invoke)
        self.movers: list[list[Mover]] = []
        self.observers: list[Observers] = []
        self.arriving: list[tuple[tuple[int, int], ...]] = []
        self.open: dict[int, int] = {}

    def _assign_bits(self, invoke: Sequence[int]) -> None:
        """Give each step a bit that no other has while it is open."""
        free: list[int] = []
        bit = self.bit
        definite = self.definite
        cursor = 0
        self.width = 0
        # Invariant: the steps before `cursor` have their bits. Each of the `width` bits is free or has one open step.
        for limit, step in zip(self.limits, self.due, strict=True):
            while cursor < len(definite) and invoke[definite[cursor]] < limit:
                if not free:
                    free.append(1 << self.width)
                    self.width += 1
                bit[definite[cursor]] = free.pop()
                cursor += 1
            self.arrived.append(cursor)
            self.bits.append(bit[step])
            free.append(bit[step])

    def add(self) -> None:
        """Compute the next AT_ONCE limits."""
        observes = self.observes
        action = self.action
        bit = self.bit
        response = self.response
        opened = self.open
        first = len(self.movers)
        movers: list[Mover] = []
        observers: Observers = {}
        cursor = 0
        if first:
            movers = self.movers[-1]
            observers = self.observers[-1]
            cursor = self.arrived[first - 1]
        # Invariant: `movers` and `observers` belong to the previous limit. Limits share them while nothing changes,
        # so they are copied before a change. Each round removes the step that was due, and adds the new ones.
        for number in range(first, min(first + AT_ONCE, len(self.limits))):
            changed = False
            if number:
                kind = self.actions[number - 1]
                if observes[kind]:
                    changed = True
                    opened[kind] ^= self.bits[number - 1]
                    if not opened[kind]:
                        del opened[kind]
                else:
                    movers = movers[1:]  # nothing open responds earlier
            arriving = []
            for step in self.definite[cursor : self.arrived[number]]:
                kind = action[step]
                if observes[kind]:
                    opened[kind] = opened.get(kind, 0) | bit[step]
                    arriving.append((kind, bit[step]))
                else:
                    movers = movers.copy()
                    insort(movers, (response[step], bit[step], kind, step))
            cursor = self.arrived[number]
            if changed or arriving:
                observers = opened.copy()
            self.movers.append(movers)
            self.arriving.append(tuple(arriving))
            self.observers.append(observers)
