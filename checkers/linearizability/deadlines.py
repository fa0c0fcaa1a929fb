"""The candidates of a depth-first search: the definite steps pending at each response, and the indeterminate ones.

    deadlines = Deadlines(steps)
    deadlines.extend()        computes the next deadlines; the search may return to earlier ones
    deadlines.mutators[0]     the state-changing steps that are pending at the first response

A deadline is the response of a definite step: by then, that step must be placed. For three steps:

    event     0    1    2    3    4    5         number  event   due    mutators   read_only
    step 0    ├─write 1─┤                        0       2       0      step 0     step 1
    step 1         ├────read 1────┤              1       4       1      step 2     step 1
    step 2                   ├─write 2─┤         2       5       2      step 2

Cost: O(n log n + n w) for n steps of which w are pending at a time. This is on the hot path of `depth_first`.
"""

from __future__ import annotations

from bisect import bisect_left, insort
from collections.abc import Sequence
from itertools import accumulate
from operator import or_
from typing import Final

from splitbrain.checkers.linearizability.steps import Steps
from splitbrain.history.operations import NEVER

CACHE_SIZE_MAX: Final = 100_000
CHUNK_SIZE: Final = 64
"""The number of deadlines that `Deadlines.extend` computes at a time."""

Option = tuple[int, int, int]
"""(step, state after it, used after it)."""
Candidate = tuple[int, int, list[int], int]
"""An indeterminate action from some state: (bit offset of its count, action, its steps, next state)."""


class IndeterminateSteps:
    """The indeterminate steps, grouped by action and ordered by invocation.

    The numbers of used steps are packed into one integer, WIDTH bits per action: 2 of action 0 and 1 of action 1 is 2 +
    (1 << WIDTH). The top bit of each field is a guard, so one subtraction compares all counts.

    Attributes:
        actions: For each action, (bit offset of its count, action, its steps), such as (24, 5, [3, 17]).
        guards: The guard bits of all counts.
        invocations: For each entry of `actions`, the invocations of its steps.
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
        self.invocations = [[steps.invoke[step] for step in group] for group in by_action.values()]
        self.invoke = steps.invoke
        self._cache: dict[int, tuple[list[int], list[int]]] = {}

    def next_steps(self, candidates: Sequence[Candidate], used: int, deadline: int) -> list[Option]:
        """Find the next unused step of each of the `candidates`, if it was invoked before the event `deadline`."""
        options = []
        for shift, _, steps, after in candidates:
            count = used >> shift & self.ONES
            if count < len(steps) and self.invoke[steps[count]] < deadline:
                options.append((steps[count], after, used + (1 << shift)))
        return options

    def available(self, used: int, deadline: int) -> int:
        """The bit set of the actions that have an unused step invoked before the deadline."""
        cached = self._cache.get(used)
        if cached is None:
            if len(self._cache) > CACHE_SIZE_MAX:
                self._cache.clear()
            cached = self._next_of_each(used)
            self._cache[used] = cached
        invocations, actions_before = cached
        return actions_before[bisect_left(invocations, deadline)]

    def _next_of_each(self, used: int) -> tuple[list[int], list[int]]:
        """Return the sorted invocations of each action's next step, and the bit set of actions for each prefix."""
        invocations = []
        for shift, action, steps in self.actions:
            count = used >> shift & self.ONES
            if count < len(steps):
                invocations.append((self.invoke[steps[count]], 1 << action))
        invocations.sort()
        action_sets = accumulate((bit for _, bit in invocations), or_, initial=0)
        return [invocation for invocation, _ in invocations], list(action_sets)


Mutator = tuple[int, int, int, int]
"""(response, bit in the mask, action, step) of a definite step that may change the state."""
ReadOnlySteps = dict[int, int]
"""Action → the bits of its pending steps."""


class Deadlines:
    """The definite steps that are pending at each deadline, computed when the search first gets there.

    Attributes:
        events: The responses, in order.
        definite: The definite steps, by invocation.
        invoked_counts: At each deadline, how many of `definite` were invoked before it.
        bit: The bit of each step in a mask.
        due, bits, actions: The step that is due at each deadline, its bit and its action.
        mutators: At each deadline, the pending steps that may change the state, by response.
        read_only: At each deadline, the pending read-only steps.
        new_reads: At each deadline, the new ones among them, as (action, bit).
        pending: The `read_only` of the last deadline computed, which `extend` updates in place.
        width: The number of bits in a mask.
    """

    def __init__(self, steps: Steps) -> None:
        response = steps.response
        self.action = steps.action
        self.is_read_only = steps.is_read_only
        self.response = response
        self.definite = [step for step, end in enumerate(response) if end != NEVER]
        self.due = sorted(self.definite, key=response.__getitem__)
        self.events = [response[step] for step in self.due]
        self.actions = [self.action[step] for step in self.due]
        self.bits: list[int] = []
        self.invoked_counts: list[int] = []
        self.bit = [0] * len(response)
        self._assign_bits(steps.invoke)
        self.mutators: list[list[Mutator]] = []
        self.read_only: list[ReadOnlySteps] = []
        self.new_reads: list[tuple[tuple[int, int], ...]] = []
        self.pending: dict[int, int] = {}

    def _assign_bits(self, invoke: Sequence[int]) -> None:
        """Give each step a bit that no other has while it is pending."""
        free: list[int] = []
        bit = self.bit
        definite = self.definite
        cursor = 0
        self.width = 0
        # Invariant: the steps before `cursor` have their bits. Each of the `width` bits is free or has one pending
        # step.
        for deadline, step in zip(self.events, self.due, strict=True):
            while cursor < len(definite) and invoke[definite[cursor]] < deadline:
                if not free:
                    free.append(1 << self.width)
                    self.width += 1
                bit[definite[cursor]] = free.pop()
                cursor += 1
            self.invoked_counts.append(cursor)
            self.bits.append(bit[step])
            free.append(bit[step])

    def extend(self) -> None:
        """Compute the next CHUNK_SIZE deadlines."""
        is_read_only = self.is_read_only
        action = self.action
        bit = self.bit
        response = self.response
        pending = self.pending
        first = len(self.mutators)
        mutators: list[Mutator] = []
        read_only: ReadOnlySteps = {}
        cursor = 0
        if first:
            mutators = self.mutators[-1]
            read_only = self.read_only[-1]
            cursor = self.invoked_counts[first - 1]
        # Invariant: `mutators` and `read_only` belong to the previous deadline. Deadlines share them while nothing
        # changes, so they are copied before a change. Each iteration removes the step that was due, and adds the new
        # ones.
        for number in range(first, min(first + CHUNK_SIZE, len(self.events))):
            changed = False
            if number:
                kind = self.actions[number - 1]
                if is_read_only[kind]:
                    changed = True
                    pending[kind] ^= self.bits[number - 1]
                    if not pending[kind]:
                        del pending[kind]
                else:
                    mutators = mutators[1:]  # no pending step responds earlier
            new_reads = []
            for step in self.definite[cursor : self.invoked_counts[number]]:
                kind = action[step]
                if is_read_only[kind]:
                    pending[kind] = pending.get(kind, 0) | bit[step]
                    new_reads.append((kind, bit[step]))
                else:
                    mutators = mutators.copy()
                    insort(mutators, (response[step], bit[step], kind, step))
            cursor = self.invoked_counts[number]
            if changed or new_reads:
                read_only = pending.copy()
            self.mutators.append(mutators)
            self.new_reads.append(tuple(new_reads))
            self.read_only.append(read_only)
