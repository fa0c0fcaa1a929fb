"""Queues and stacks for the searches: concurrent puts are ordered only when their elements are removed.

An *interval* is a series of responses with no invocation in between. Its steps are all pending at the same time, so any
two can be swapped, and the search need not decide in which order elements were put in. A state is a sequence of
*batches*, one for each interval whose elements are still there. A take may return any element of the next batch:

    enqueue 1, 2, 3 concurrently        one state, {1 2 3}, instead of six
    dequeue → 2                         {1 3}
    an indeterminate dequeue            {1 3} without one of them; which one is decided later, or does not matter

Twenty concurrent calls lead to thousands of states this way instead of millions. Once an order is found,
`BatchTransitions.resolve_order` swaps the puts within each interval so that every take gets what it returned.

States that no take can distinguish are merged. Elements that the takes cannot reach are dropped. Elements that no
definite take returned are interchangeable, and indeterminate puts of them are left out.

    table = BatchTransitions(calls, "enqueue", is_lifo=False)    calls: one for each action
    initial = table.initialize(values, actions)                  the actions of all steps
    table[state][action]                                         the next state in this interval
    table.end_interval(state)                                    the same state in the next interval

Cost: a transition takes time linear in the number of elements in the state. The searches compute each one once.

Limitations: raises TooManyStatesError, like other models, if the states together hold more than ELEMENTS_MAX.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Hashable, Iterable, Sequence
from itertools import chain
from typing import Any, Final

from splitbrain.checkers.core.calls import Call
from splitbrain.checkers.linearizability.steps import MERGED, NO_STATE, Steps, TooManyStatesError, Transitions
from splitbrain.checkers.models import UNKNOWN
from splitbrain.history.operations import NEVER

ELEMENTS_MAX: Final = 20_000_000
"""The size limit for all states together, about 0.7 GB. A value counts 1, a batch 2 and a state 8."""
_STATE_SIZE: Final = 8

PUT: Final = 0
TAKE: Final = 1
INDETERMINATE_TAKE: Final = 2
EMPTY: Final = 3

_UNTAKEN: Final = -1
"""Stands for all values that no definite take returned."""

Batch = tuple[int, tuple[int, ...]]
"""(how many unspecified values have been removed; the values by number, ascending)."""
BatchState = tuple[bool, tuple[Batch, ...]]
"""(whether the newest batch belongs to this interval, the batches by age)."""


class BatchTransitions(Transitions):
    """The transitions of a queue or a stack.

    Attributes:
        is_lifo: Whether a take gets the newest value, as in a stack.
        value_numbers, values_by_number: The number of each value, and the value of each number.
        kinds: For each action, (PUT, value), (TAKE, value), (INDETERMINATE_TAKE, 0) for an indeterminate take, or
            (EMPTY, 0).
        states, numbers: The state with each number, and the number of each state.
        size: The size of all states together, see ELEMENTS_MAX.
        taken: How often definite takes returned each value.
        indeterminate_takes, takes: The number of indeterminate takes, and of all takes that may have removed an
            element.
    """

    defers_order = True

    def __init__(self, calls: Sequence[Call], put: str, is_lifo: bool) -> None:
        super().__init__()
        self.is_lifo = is_lifo
        self.value_numbers: dict[Hashable, int] = {}
        self.values_by_number: list[Any] = []
        self.kinds = [self._classify(call, put) for call in calls]
        self.indeterminate = [call.result is UNKNOWN for call in calls]
        self.states: list[BatchState] = []
        self.numbers: dict[BatchState, int] = {}
        self.size = 0
        self.initial: list[int] = []
        self.indeterminate_takes = 0
        self.takes = 0
        self.taken: Counter[int] = Counter()

    def _classify(self, call: Call, put: str) -> tuple[int, int]:
        if call.f == put:
            return PUT, self._intern_value(call.argument)
        if call.result is UNKNOWN:
            return INDETERMINATE_TAKE, 0
        if call.result is None:
            return EMPTY, 0
        return TAKE, self._intern_value(call.result)

    def _intern_value(self, value: Hashable) -> int:
        number = self.value_numbers.setdefault(value, len(self.value_numbers))
        if number == len(self.values_by_number):
            self.values_by_number.append(value)
        return number

    def initialize(self, initial: Iterable[Any], actions: Iterable[int]) -> int:
        """Count the takes among the `actions` of all steps, and return the state that holds the initial values."""
        for action in actions:
            kind, value = self.kinds[action]
            if kind == TAKE:
                self.taken[value] += 1
            elif kind == INDETERMINATE_TAKE:
                self.indeterminate_takes += 1
        self.takes = self.indeterminate_takes + self.taken.total()
        self.initial = [self._intern_value(value) for value in initial]
        batches = tuple((0, (self._canonical(value),)) for value in self.initial)  # one each: their order is known
        return self._intern_state(is_current=False, batches=batches)

    def _canonical(self, value: int) -> int:
        """The number that represents a value in states."""
        return value if self.taken[value] else _UNTAKEN

    def next_state(self, state: int, action: int) -> int:
        kind, value = self.kinds[action]
        if kind == PUT:
            if self.indeterminate[action] and not self.taken[value]:
                return NO_STATE  # not needed: only an indeterminate take can have received it
            return self._put(state, self._canonical(value))
        if kind == EMPTY:
            _, batches = self.states[state]
            return NO_STATE if batches else state
        return self._take(state, kind, value)

    def _put(self, state: int, value: int) -> int:
        """Add a value to the batch of this interval, or begin that batch with it."""
        is_current, batches = self.states[state]
        if is_current and batches:
            removed, values = batches[-1]
            grown = _batch(removed, sorted((*values, value)))
            return self._intern_state(is_current=True, batches=(*batches[:-1], grown))
        new: Batch = (0, (value,))
        return self._intern_state(is_current=True, batches=(*batches, new))

    def _take(self, state: int, kind: int, value: int) -> int:
        """Remove the value from the next batch, or any one value if `kind` is INDETERMINATE_TAKE."""
        is_current, batches = self.states[state]
        if not batches:
            return NO_STATE
        removed, values = batches[-1] if self.is_lifo else batches[0]
        if kind == INDETERMINATE_TAKE:
            removed += 1
        elif value in values:
            position = values.index(value)
            values = values[:position] + values[position + 1 :]
        else:
            return NO_STATE
        remaining = (_batch(removed, values),) if len(values) > removed else ()  # an empty batch disappears
        if self.is_lifo:
            return self._intern_state(is_current=is_current and bool(remaining), batches=(*batches[:-1], *remaining))
        return self._intern_state(is_current=is_current, batches=(*remaining, *batches[1:]))

    def state(self, number: int) -> Any:
        """The elements of a state, or MERGED if some were dropped or their order is undecided."""
        _, batches = self.states[number]
        if any(len(values) > 1 for _, values in batches):
            return MERGED
        elements = [values[0] for _, values in batches]
        if _UNTAKEN in elements:
            return MERGED
        # Beyond these bounds, `_drop_unreachable` may have dropped batches.
        unmatched = (Counter(elements) - self.taken).total()
        if unmatched > self.indeterminate_takes or len(elements) > self.takes:
            return MERGED
        return tuple(self.values_by_number[element] for element in elements)

    def end_interval(self, state: int) -> int:
        """The same state in the next interval."""
        is_current, batches = self.states[state]
        if not is_current:
            return state
        return self._intern_state(is_current=False, batches=batches)

    def _intern_state(self, is_current: bool, batches: tuple[Batch, ...]) -> int:
        """The number of a state, which may be a new one."""
        kept = self._drop_unreachable(batches)
        if len(kept) < len(batches) and not self.is_lifo:
            is_current = False  # a queue drops its newest batches, and with them the current one
        sequence: BatchState = (is_current and bool(kept), kept)
        number = self.numbers.setdefault(sequence, len(self.states))
        if number == len(self.states):
            self.states.append(sequence)
            self.size += _STATE_SIZE + sum(2 + len(values) for _, values in kept)
            if self.size > ELEMENTS_MAX:
                raise TooManyStatesError
        return number

    def _drop_unreachable(self, batches: tuple[Batch, ...]) -> tuple[Batch, ...]:
        """Drop the batches that are too deep for the takes to reach."""
        seen: Counter[int] = Counter()
        size = 0
        unmatched = 0
        # Invariant: removing the batches so far needs `size` takes, of which `unmatched` must be indeterminate ones,
        # because no definite take is left that returned the value.
        for position, (removed, values) in enumerate(reversed(batches) if self.is_lifo else batches):
            size += len(values) - removed
            unmatched -= removed
            for value in values:
                seen[value] += 1
                if value == _UNTAKEN or seen[value] > self.taken[value]:
                    unmatched += 1
            if unmatched > self.indeterminate_takes or size > self.takes:
                if self.is_lifo:
                    return batches[-1 - position :]
                return batches[: position + 1]
        return batches

    def find_impossible_step(self, steps: Steps) -> int | None:
        """Find the first step at which a value has more takes than invoked puts."""
        # Value → the invocations of its puts. The initial values were put in at event -1.
        puts: dict[int, list[int]] = {value: [-1] * count for value, count in Counter(self.initial).items()}
        taken: Counter[int] = Counter()
        for step, action in enumerate(steps.action):
            kind, value = self.kinds[action]
            if kind == PUT:
                puts.setdefault(value, []).append(steps.invoke[step])
        for step in sorted(range(len(steps)), key=steps.response.__getitem__):
            kind, value = self.kinds[steps.action[step]]
            if kind == TAKE and steps.response[step] != NEVER:
                invocations = puts.get(value, ())
                if taken[value] == len(invocations) or invocations[taken[value]] > steps.response[step]:
                    return step
                taken[value] += 1
        return None

    def select_relevant(self, actions: Sequence[int], optional: Sequence[int], required: Iterable[int]) -> list[int]:
        """Leave out the puts of values that none of the steps in `required` took."""
        taken = set()
        for step in required:
            kind, value = self.kinds[actions[step]]
            if kind == TAKE:
                taken.add(value)
        needed = []
        for step in optional:
            kind, value = self.kinds[actions[step]]
            if kind != PUT or value in taken:
                needed.append(step)
        return needed

    def resolve_order(self, order: Sequence[int], action: Sequence[int], intervals: Sequence[int]) -> list[int]:
        """Swap the puts within each interval so that every take gets the value that it returned."""
        # Replay with positions instead of values, to learn which value each put position must supply.
        sequence: deque[int] = deque(range(-len(self.initial), 0))
        wanted: dict[int, int] = {}  # position of a put → the value that its take returned
        puts: dict[int, list[int]] = {}  # interval → the positions of its puts
        for position, step in enumerate(order):
            kind, value = self.kinds[action[step]]
            if kind == PUT:
                sequence.append(position)
                puts.setdefault(intervals[position], []).append(position)
            elif kind != EMPTY:
                source = sequence.pop() if self.is_lifo else sequence.popleft()
                if kind == TAKE:
                    wanted[source] = value
        # In each interval, give the wanted positions a put of their value, and the other positions the puts left over.
        legal = list(order)
        for positions in puts.values():
            by_value: dict[int, list[int]] = {}
            for position in reversed(positions):
                step = order[position]
                _, value = self.kinds[action[step]]
                by_value.setdefault(value, []).append(step)
            for position in positions:
                if position in wanted:
                    legal[position] = by_value[wanted[position]].pop()
            remaining = iter(sorted(chain.from_iterable(by_value.values())))
            for position in positions:
                if position not in wanted:
                    legal[position] = next(remaining)
        return legal


def _batch(removed: int, values: Sequence[int]) -> Batch:
    """Build a batch. Values that no definite take returned count as gone first."""
    while removed and values and values[0] == _UNTAKEN:
        removed = removed - 1
        values = values[1:]
    return removed, tuple(values)
