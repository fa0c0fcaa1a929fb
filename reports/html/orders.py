"""Computes a linearization of each object for the page, and marks the answers that fit no linearization.

    step 812 of k8    p5 write 1543    1541 → 1543
    step 813 of k8    p5 read nothing  impossible: k8 could only be 1543

This is just-in-time linearization (Lowe, 2017): an operation takes effect only when an answer needs it, and all
configurations are kept. An answer that no configuration allows is impossible. The search then continues both without it
and from an earlier state that allows it, so one lost write does not make all later answers impossible.
Checkers decide whether a history is linearizable, not this module: its orders are shown only where they agree.

At an impossible answer, a longest partial linearization is kept for each operation up to there that has one, as
Porcupine does. The next begins after that answer.

Limits: at most CALLS_MAX operations are ordered, those on objects with anomalies first, and none of a history with more
than ROWS_MAX. An object with more than WAYS_MAX configurations at a time is left out. The search for partial
linearizations tries TRIED_MAX configurations, and goes back at most ANSWERS_MAX answers.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Collection, Iterator, Mapping, Sequence
from collections.abc import Set as AbstractSet
from dataclasses import dataclass, field
from itertools import accumulate
from typing import Any, Final, NamedTuple

from splitbrain.checkers.datatypes.models import is_built_in, is_model, model
from splitbrain.checkers.linearizability.objects import ModelObject, objects
from splitbrain.checkers.linearizability.steps import NOWHERE, TooManyStatesError
from splitbrain.harness.base.deadline import checkpoint
from splitbrain.harness.base.errors import SplitbrainError
from splitbrain.harness.history import History
from splitbrain.harness.history.operations import NEVER, Interner
from splitbrain.reports.html.packing import Blobs
from splitbrain.reports.text import inert

CALLS_MAX: Final = 50_000
ROWS_MAX: Final = 200_000
WAYS_MAX: Final = 400
TRIED_MAX: Final = 200_000
ANSWERS_MAX: Final = 64
TEXT_MAX: Final = 60
NAMED_MAX: Final = 4
"""How many of the possible states are listed."""
_MODELS: Final = {"list": "log", "lock": "fenced-lock"}
"""The model for each header name that denotes a suite of checkers."""


class Placed(NamedTuple):
    """One operation in the order of its object.

    Attributes:
        invoke: the index of its invocation.
        state: the object's state after it, as text.
        possible: for an impossible answer, the states that the object could have had; else "".
    """

    invoke: int
    state: str
    possible: str = ""


class Partial(NamedTuple):
    """A longest partial linearization of an object that contains some operation.

    Attributes:
        first, fork: it begins with this part of the object's order, `fork` excluded. Where `first` is an impossible
            answer, it continues from there.
        rest: the operations after those.
        next: position in the object's order of the answer that does not fit after it.
    """

    first: int
    fork: int
    rest: list[Placed]
    next: int

    def begins_behind(self, placed: Sequence[Placed], begin: int = 0) -> bool:
        """Whether its first step is an impossible answer. The object's order begins at `begin` of `placed`."""
        steps = placed[begin + self.first : begin + self.fork][:1] or self.rest[:1]
        return any(step.possible for step in steps)


class Order(NamedTuple):
    """The operations on an object in their order, and its longest partial linearizations."""

    placed: list[Placed]
    partials: list[Partial]


def orders_of(history: History, broken: Collection[Any], *, undecided: bool = False) -> list[Order]:
    """Order as many objects as the limits allow.

    Args:
        broken: The keys that the checkers found invalid.
        undecided: Whether a checker gave no answer. A plug-in's model is then not called, since it may never return.
    """
    name = _MODELS.get(history.header.model, history.header.model)
    if not is_model(name) or history.header.order == "session" or len(history.operations) > ROWS_MAX:
        return []
    if undecided and not is_built_in(name):
        return []
    try:
        targets = objects(history, model(name))
    except SplitbrainError:
        return []
    tokens = {Interner.token(key) for key in broken}
    targets.sort(key=lambda target: Interner.token(target.key) not in tokens)
    room, tries, orders = CALLS_MAX, TRIED_MAX, []
    for target in targets:
        room -= len(target)
        if room < 0:
            break
        try:
            ways = _Linearizer(target, tries)
            order = ways.order()
        except TooManyStatesError:
            continue
        tries = ways.tries
        if order.placed and (Interner.token(target.key) in tokens or not any(step.possible for step in order.placed)):
            orders.append(order)
    return orders


def pack_orders(blobs: Blobs, orders: Sequence[Order]) -> None:
    """Pack all orders into shared columns. Positions become offsets into their concatenation."""
    interner = Interner()
    placed = [item for order in orders for item in order.placed]
    begins = accumulate((len(order.placed) for order in orders), initial=0)
    partials = [(begin, item) for begin, order in zip(begins, orders, strict=False) for item in order.partials]
    rest = [item for _, partial in partials for item in partial.rest]
    blobs.add("order.object", [number for number, order in enumerate(orders) for _ in order.placed], by_difference=True)
    blobs.add("order.index", [item.invoke for item in placed], by_difference=True)
    blobs.add("order.state", [interner.code(item.state) for item in placed], by_difference=True)
    blobs.add("order.possible", [interner.code(item.possible or None) for item in placed])
    for name in ("first", "fork", "next"):
        blobs.add(f"partial.{name}", [begin + getattr(item, name) for begin, item in partials], by_difference=True)
    blobs.add("partial.size", [len(item.rest) for _, item in partials])
    blobs.add("partial.behind", [item.begins_behind(placed, begin) for begin, item in partials])
    blobs.add("partial.index", [item.invoke for item in rest], by_difference=True)
    blobs.add("partial.state", [interner.code(item.state) for item in rest], by_difference=True)
    blobs.add_texts("states", ["", *map(str, interner.values[1:])])


_Configuration = tuple[int, frozenset[int]]
"""A state, and which of the open steps have taken effect."""


@dataclass
class _Linearizer:
    """Tracks every configuration (`ways`) in which the operations so far can have taken effect."""

    target: ModelObject
    tries: int
    """How many configurations the search for partial linearizations may still visit."""
    open: set[int] = field(default_factory=set)
    ways: dict[_Configuration, Any] = field(default_factory=dict)
    """Maps each to its path, a linked list of (previous node, step, state after, possible states or "")."""
    seen: dict[int, None] = field(default_factory=dict)
    """States that the object had, in order."""
    answers: deque[tuple[dict[_Configuration, Any], frozenset[int], int]] = field(
        default_factory=lambda: deque(maxlen=ANSWERS_MAX)
    )
    """The answers since the last impossible one, as (configurations before it, open steps, answered step)."""
    longest: list[tuple[Any, int]] = field(default_factory=list)
    """Paths of longest partial linearizations, each with the step whose answer does not fit after it."""

    def order(self) -> Order:
        """Return the path of the first surviving configuration. Steps that never took effect on it are omitted."""
        steps = self.target.steps
        self.ways = {(steps.initial, frozenset()): None}
        self.seen = {steps.initial: None}
        for _, step, is_answer in sorted(self._events()):
            checkpoint()
            if not is_answer:
                self.open.add(step)
                if steps.observes[steps.action[step]]:
                    self.ways = dict(self._apply_open_reads(item, self.open) for item in self.ways.items())
                continue
            self.answers.append((self.ways, frozenset(self.open), step))
            survivors = self._linearize_through(step)
            if not survivors:
                self._keep_longest()
                self.answers.clear()
            self.ways = survivors or self._recover_from(step)
            self.open.discard(step)
            self.seen.update(dict.fromkeys(state for state, _ in self.ways))
        nodes = list(_walk_path(next(iter(self.ways.values()))))[::-1]
        positions = {id(node): index for index, node in enumerate(nodes)}
        steps_at = {node[1]: index for index, node in enumerate(nodes)}
        partials = [self._make_partial(path, steps_at[step], nodes, positions) for path, step in self.longest]
        return Order(self._describe_path(nodes), partials)

    def _events(self) -> Iterator[tuple[int, int, bool]]:
        steps = self.target.steps
        for step, (invoke, response) in enumerate(zip(steps.invoke, steps.response, strict=True)):
            yield invoke, step, False
            if response != NEVER:
                yield response, step, True

    def _apply_open_reads(
        self, item: tuple[_Configuration, Any], opened: AbstractSet[int]
    ) -> tuple[_Configuration, Any]:
        """Linearize every open read that matches the state. Reads change nothing, so delaying them gains nothing."""
        (state, done), path = item
        steps = self.target.steps
        row = steps.rows[state]
        for step in sorted(opened - done):
            action = steps.action[step]
            if steps.observes[action] and row[action] != NOWHERE:
                done, path = done | {step}, (path, step, state, "")
        return (state, done), path

    def _linearize_through(self, step: int) -> dict[_Configuration, Any]:
        """Return the configurations in which this step has taken effect, after any open steps that it needs."""
        past = dict[_Configuration, Any]()
        for (state, done), path in self._explore(self.ways, self.open, WAYS_MAX, step):
            if step in done:
                past.setdefault((state, done - {step}), path)
        return past

    def _explore(
        self, ways: Mapping[_Configuration, Any], opened: AbstractSet[int], limit: int, last: int = -1
    ) -> Iterator[tuple[_Configuration, Any]]:
        """Yield all configurations reachable by open steps, stopping each path after the step `last`."""
        steps = self.target.steps
        stack = list(ways.items())
        visited = set(ways)
        while stack:
            (state, done), path = stack.pop()
            yield (state, done), path
            if last in done:
                continue
            row = steps.rows[state]
            for other in opened - done:
                after = row[steps.action[other]]
                if after == NOWHERE:
                    continue
                way, longer = self._apply_open_reads(((after, done | {other}), (path, other, after, "")), opened)
                if way not in visited:
                    visited.add(way)
                    stack.append((way, longer))
            if len(visited) > limit:
                raise TooManyStatesError

    def _keep_longest(self) -> None:
        """Keep a longest partial linearization for each operation up to an impossible answer that has one.

        A linearization that omits an answered operation contains nothing invoked after that answer. So we find all of
        them by going back answer by answer, and extending the configurations before each with open operations. Lengths
        are relative: two answers back with three open steps linearized gives 3 - 2 = 1.
        """
        candidates: list[tuple[int, frozenset[int], Any, int]] = []
        best_length: dict[int, int] = {}
        answered = frozenset({-1, *(step for _, _, step in self.answers)})  # -1 stands for all before them
        for back, (ways, opened, step) in enumerate(reversed(self.answers)):
            answered -= {step}
            if all(best_length.get(other, -ANSWERS_MAX) >= len(opened) - back for other in (*answered, *opened)):
                continue  # even all open steps would not make it longer
            try:
                reached = list(self._explore(ways, opened, min(self.tries, 10 * WAYS_MAX)))
            except TooManyStatesError:
                self.tries = max(0, self.tries - 10 * WAYS_MAX)
                return
            self.tries -= len(reached)
            for (_, done), path in sorted(reached, key=lambda item: -len(item[0][1])):
                length = len(done) - back
                better = [other for other in answered | done if length > best_length.get(other, -ANSWERS_MAX - 1)]
                if better:
                    best_length.update(dict.fromkeys(better, length))
                    candidates.append((length, answered | done, path, step))
        covered = set[int]()
        for _, contained, path, step in sorted(candidates, key=lambda item: -item[0]):
            if not contained <= covered:
                covered |= contained
                self.longest.append((path, step))

    def _recover_from(self, step: int) -> dict[_Configuration, Any]:
        """Continue after an impossible answer, both from the latest state that allows it and as if it never came."""
        steps = self.target.steps
        states = list(dict.fromkeys(self._describe_state(state) for state, _ in self.ways))
        more = f" or {len(states) - NAMED_MAX} more" if len(states) > NAMED_MAX else ""
        possible = " or ".join(states[:NAMED_MAX]) + more
        onwards = {(state, done): (path, step, state, possible) for (state, done), path in self.ways.items()}
        (_, done), path = next(iter(self.ways.items()))
        for earlier in reversed(self.seen):
            after = steps.rows[earlier][steps.action[step]]
            if after != NOWHERE:
                return {(after, done): (path, step, after, possible), **onwards}
        return onwards

    def _make_partial(self, path: Any, after: int, nodes: Sequence[Any], positions: Mapping[int, int]) -> Partial:
        """Split a partial linearization into the part that it shares with the object's order, and the rest."""
        rest: list[Any] = []
        for node in _walk_path(path):
            if id(node) in positions:
                fork = positions[id(node)] + 1
                first = next((index for index in range(fork - 1, 0, -1) if nodes[index][3]), 0)
                return Partial(first, fork, self._describe_path(rest[::-1]), after)
            rest.append(node)
            if node[3]:
                break
        return Partial(0, 0, self._describe_path(rest[::-1]), after)

    def _describe_path(self, nodes: Sequence[Any]) -> list[Placed]:
        return [
            Placed(self.target.calls[step].invoke, self._describe_state(state), possible)
            for _, step, state, possible in nodes
        ]

    def _describe_state(self, state: int) -> str:
        """Describe a state. Of a long one, keep the end, which has the newest elements."""
        text = self.target.model.describe_state(self.target.state(state))
        return inert(text if len(text) <= TEXT_MAX else f"…{text[-TEXT_MAX:]}", 2 * TEXT_MAX)


def _walk_path(path: Any) -> Iterator[Any]:
    """The steps of a path, last first."""
    while path is not None:
        yield path
        path = path[0]
