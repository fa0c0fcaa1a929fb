"""Queues and stacks for the searches: concurrent puts get their order only when their elements are taken out.

A *stretch* is a series of limits without an invocation in between. Its steps are all open at the same time, so any two
can be swapped, and the search need not decide in which order elements were put in. A state is a line of *batches*, one
for each stretch whose elements are still there. A take may return any element of the next batch:

    enqueue 1, 2, 3 concurrently        one state, {1 2 3}, instead of six
    dequeue → 2                         {1 3}
    an indeterminate dequeue            {1 3} without one of them; which one is decided later, or does not matter

Twenty concurrent calls lead to thousands of states this way instead of millions. Once an order is found,
`BatchTransitions.arranged` swaps the puts within each stretch so that every take gets what it returned.

States that no take can distinguish are merged. Elements too deep for all takes to reach are forgotten. Elements that no
definite take returned are interchangeable, and indeterminate puts of them are left out.

    rows = BatchTransitions(calls, "enqueue", newest=False)    calls: one for each action
    initial = rows.begin(values, actions)           the actions of all steps
    rows[state][action], rows.closed(state)         the next state in this stretch; the same state in the next stretch

Cost: a transition takes time linear in the number of elements in the state. The searches compute each one once.

Limitations: raises TooManyStatesError, like other models, if the states together hold more than ELEMENTS.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Hashable, Iterable, Sequence
from itertools import chain
from typing import Any, Final

from splitbrain.checkers.core.calls import Call
from splitbrain.checkers.linearizability.steps import ALTERED, NOWHERE, Steps, TooManyStatesError, Transitions
from splitbrain.checkers.models import UNKNOWN
from splitbrain.history.operations import NEVER

ELEMENTS: Final = 20_000_000
"""The size limit for all states together, about 0.7 GB. A value counts 1, a batch 2 and a state 8."""
_STATE: Final = 8

PUT: Final = 0
TAKE: Final = 1
ANY: Final = 2
EMPTY: Final = 3

_UNTAKEN: Final = -1
"""Stands for all values that no definite take returned."""

Batch = tuple[int, tuple[int, ...]]
"""(how many of the values are gone, without saying which; the values by number, ascending)."""
BatchState = tuple[bool, tuple[Batch, ...]]
"""(whether the newest batch belongs to this stretch, the batches by age)."""


class BatchTransitions(Transitions):
    """The transitions of a queue or a stack.

    Attributes:
        newest: Whether a take gets the newest value, as of a stack.
        known, names: The number of each value, and the value of each number.
        kinds: Of each action, (PUT, value), (TAKE, value), (ANY, 0) for an indeterminate take, or (EMPTY, 0).
        states, numbers: The state with each number, and the number of each state.
        size: The size of all states together, see ELEMENTS.
        taken: How often definite takes returned each value.
        wildcards, takes: The number of indeterminate takes, and of all takes that may have removed an element.
    """

    lazy = True

    def __init__(self, calls: Sequence[Call], put: str, newest: bool) -> None:
        super().__init__()
        self.newest = newest
        self.known: dict[Hashable, int] = {}
        self.names: list[Any] = []
        self.kinds = [self._kind(call, put) for call in calls]
        self.indeterminate = [call.result is UNKNOWN for call in calls]
        self.states: list[BatchState] = []
        self.numbers: dict[BatchState, int] = {}
        self.size = 0
        self.initial: list[int] = []
        self.wildcards = 0
        self.takes = 0
        self.taken: Counter[int] = Counter()

    def _kind(self, call: Call, put: str) -> tuple[int, int]:
        if call.f == put:
            return PUT, self._value(call.argument)
        if call.result is UNKNOWN:
            return ANY, 0
        if call.result is None:
            return EMPTY, 0
        return TAKE, self._value(call.result)

    def _value(self, value: Hashable) -> int:
        number = self.known.setdefault(value, len(self.known))
        if number == len(self.names):
            self.names.append(value)
        return number

    def begin(self, initial: Iterable[Any], actions: Iterable[int]) -> int:
        """Count the takes among the `actions` of all steps, and return the state that holds the initial values."""
        for action in actions:
            kind, value = self.kinds[action]
            if kind == TAKE:
                self.taken[value] += 1
            elif kind == ANY:
                self.wildcards += 1
        self.takes = self.wildcards + self.taken.total()
        self.initial = [self._value(value) for value in initial]
        batches = tuple((0, (self._canonical(value),)) for value in self.initial)  # one each: their order is known
        return self._number(opened=False, batches=batches)

    def _canonical(self, value: int) -> int:
        """The number that represents a value in states."""
        return value if self.taken[value] else _UNTAKEN

    def leads(self, state: int, action: int) -> int:
        kind, value = self.kinds[action]
        if kind == PUT:
            if self.indeterminate[action] and not self.taken[value]:
                return NOWHERE  # not needed: only an indeterminate take can have received it
            return self._put(state, self._canonical(value))
        if kind == EMPTY:
            _, batches = self.states[state]
            return NOWHERE if batches else state
        return self._take(state, kind, value)

    def _put(self, state: int, value: int) -> int:
        """Add a value to the batch of this stretch, or begin that batch with it."""
        opened, batches = self.states[state]
        if opened and batches:
            gone, values = batches[-1]
            grown = _batch(gone, sorted((*values, value)))
            return self._number(opened=True, batches=(*batches[:-1], grown))
        new: Batch = (0, (value,))
        return self._number(opened=True, batches=(*batches, new))

    def _take(self, state: int, kind: int, value: int) -> int:
        """Remove the value from the next batch, or any one value if `kind` is ANY."""
        opened, batches = self.states[state]
        if not batches:
            return NOWHERE
        gone, values = batches[-1] if self.newest else batches[0]
        if kind == ANY:
            gone += 1
        elif value in values:
            position = values.index(value)
            values = values[:position] + values[position + 1 :]
        else:
            return NOWHERE
        left = (_batch(gone, values),) if len(values) > gone else ()  # an empty batch disappears
        if self.newest:
            return self._number(opened=opened and bool(left), batches=(*batches[:-1], *left))
        return self._number(opened=opened, batches=(*left, *batches[1:]))

    def state(self, number: int) -> Any:
        """The elements of a state, or ALTERED if some were forgotten or their order is open."""
        _, batches = self.states[number]
        if any(len(values) > 1 for _, values in batches):
            return ALTERED
        elements = [values[0] for _, values in batches]
        if _UNTAKEN in elements:
            return ALTERED
        # Beyond these bounds, `_within_reach` may have dropped batches.
        stuck = (Counter(elements) - self.taken).total()
        if stuck > self.wildcards or len(elements) > self.takes:
            return ALTERED
        return tuple(self.names[element] for element in elements)

    def closed(self, state: int) -> int:
        """The same state in the next stretch."""
        opened, batches = self.states[state]
        if not opened:
            return state
        return self._number(opened=False, batches=batches)

    def _number(self, opened: bool, batches: tuple[Batch, ...]) -> int:
        """The number of a state, which may be a new one."""
        kept = self._within_reach(batches)
        if len(kept) < len(batches) and not self.newest:
            opened = False  # a queue drops its newest batches, and with them the open one
        line: BatchState = (opened and bool(kept), kept)
        number = self.numbers.setdefault(line, len(self.states))
        if number == len(self.states):
            self.states.append(line)
            self.size += _STATE + sum(2 + len(values) for _, values in kept)
            if self.size > ELEMENTS:
                raise TooManyStatesError
        return number

    def _within_reach(self, batches: tuple[Batch, ...]) -> tuple[Batch, ...]:
        """Drop the batches that all takes together cannot reach."""
        seen: Counter[int] = Counter()
        size = 0
        stuck = 0
        # Invariant: to get past the batches so far takes `size` takes, of which `stuck` must be indeterminate ones,
        # because no definite take is left that returned the value.
        for position, (gone, values) in enumerate(reversed(batches) if self.newest else batches):
            size += len(values) - gone
            stuck -= gone
            for value in values:
                seen[value] += 1
                if value == _UNTAKEN or seen[value] > self.taken[value]:
                    stuck += 1
            if stuck > self.wildcards or size > self.takes:
                if self.newest:
                    return batches[-1 - position :]
                return batches[: position + 1]
        return batches

    def excess(self, steps: Steps) -> int | None:
        """Find the first step by which a value was taken more often than clients had begun to put it in."""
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
                moments = puts.get(value, ())
                if taken[value] == len(moments) or moments[taken[value]] > steps.response[step]:
                    return step
                taken[value] += 1
        return None

    def needed(self, actions: Sequence[int], given: Sequence[int], must: Iterable[int]) -> list[int]:
        """Leave out the puts of values that none of the steps in `must` took."""
        taken = set()
        for step in must:
            kind, value = self.kinds[actions[step]]
            if kind == TAKE:
                taken.add(value)
        needed = []
        for step in given:
            kind, value = self.kinds[actions[step]]
            if kind != PUT or value in taken:
                needed.append(step)
        return needed

    def arranged(self, order: Sequence[int], action: Sequence[int], stretches: Sequence[int]) -> list[int]:
        """Swap the puts within each stretch so that every take gets the value that it returned."""
        # Replay with positions instead of values, to learn which value each put position must supply.
        line: deque[int] = deque(range(-len(self.initial), 0))
        wanted: dict[int, int] = {}  # position of a put → the value that its take returned
        puts: dict[int, list[int]] = {}  # stretch → the positions of its puts
        for position, step in enumerate(order):
            kind, value = self.kinds[action[step]]
            if kind == PUT:
                line.append(position)
                puts.setdefault(stretches[position], []).append(position)
            elif kind != EMPTY:
                source = line.pop() if self.newest else line.popleft()
                if kind == TAKE:
                    wanted[source] = value
        # In each stretch, give the wanted positions a put of their value, and the other positions the puts left over.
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
            left = iter(sorted(chain.from_iterable(by_value.values())))
            for position in positions:
                if position not in wanted:
                    legal[position] = next(left)
        return legal


def _batch(gone: int, values: Sequence[int]) -> Batch:
    """Build a batch. Values that no definite take returned count as gone first."""
    while gone and values and values[0] == _UNTAKEN:
        gone = gone - 1
        values = values[1:]
    return gone, tuple(values)
