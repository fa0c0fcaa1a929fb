"""Session guarantees, causal and sequential consistency straight from their definitions, for few operations.

Every order of the writes is tried; `holds_by_all_sets` also tries every set of writes that a read might see.
The input is the events of one history, on any keys, with unique values.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import combinations, product
from typing import Any, NamedTuple

from msgspec.structs import replace

from splitbrain.history.op import Op

NEVER = float("inf")
RYW = "read-your-writes"
MR = "monotonic-reads"
MW = "monotonic-writes"
WFR = "writes-follow-reads"
SUBSETS = [subset for size in range(1, 5) for subset in combinations((RYW, MR, MW, WFR), size)]


@dataclass(frozen=True)
class Operation:
    """A completed read, or a write that happened or may have; `begin` and `end` are event indices."""

    reads: bool
    begin: int
    end: float
    session: object
    key: object
    value: object
    version: tuple[int, int] | None


def _find_completions(events: Sequence[Op]) -> dict[int, Op]:
    """Return the completions by the index of their invocation."""
    completions = {}
    running = {}
    for op in events:
        if op.type == "invoke":
            running[op.process] = op
        else:
            completions[running[op.process].index] = op
    return completions


def _pair_relevant_events(events: Sequence[Op]) -> Iterator[tuple[Op, Op | None, float]]:
    """Yield invocation, completion and end of each successful read, and of each other operation that did not fail."""
    completions = _find_completions(events)
    for op in events:
        if op.type != "invoke":
            continue
        completion = completions.get(op.index)
        outcome = completion.type if completion else "info"
        if outcome == "ok":
            yield op, completion, completion.index
        elif outcome == "info" and op.f != "read":
            yield op, completion, NEVER


def _name_session(op: Op) -> object:
    return op.process if op.session is None else f"session {op.session}"


def _list_subsets(items: Sequence[Any]) -> list[set[Any]]:
    return [set(chosen) for size in range(len(items) + 1) for chosen in combinations(items, size)]


def operations(events: Sequence[Op]) -> list[Operation]:
    relevant = []
    for invocation, completion, end in _pair_relevant_events(events):
        is_read = invocation.f == "read"
        operation = Operation(
            reads=is_read,
            begin=invocation.index,
            end=end,
            session=_name_session(invocation),
            key=invocation.key,
            value=completion.value if is_read else invocation.value,
            version=completion.version if completion else None,
        )
        relevant.append(operation)
    return relevant


def before(first: Operation, second: Operation) -> bool:
    """Whether both are in the same session, and the first ended before the second began."""
    return first.session == second.session and first.end < second.begin


class Case:
    """A history, and the facts about it that hold for any order of its writes."""

    def __init__(self, events: Sequence[Op], initial: object = None, timed: bool = True) -> None:
        self.done = operations(events)
        self.initial = initial
        self.timed = timed
        self.writes = [op for op in self.done if not op.reads]
        self.reads = sorted((op for op in self.done if op.reads), key=lambda op: op.begin)
        self.writer = {(write.key, write.value): write for write in self.writes}

    def source(self, read: Operation) -> Operation | None:
        return self.writer.get((read.key, read.value))

    def impossible(self) -> bool:
        """Whether a read returned a value that was never written, or only later."""
        for read in self.reads:
            if read.value == self.initial:
                continue
            source = self.source(read)
            if source is None or (self.timed and source.begin > read.end):
                return True
        return False

    def pairs(self, asked: Sequence[str]) -> Iterator[tuple[Operation, Operation]]:
        """Yield pairs of writes such that a read that sees the second must also see the first."""
        for write, op in product(self.writes, self.done):
            if not before(op, write):
                continue
            if MW in asked and not op.reads:
                yield op, write
            if WFR in asked and op.reads and self.source(op) is not None:
                yield self.source(op), write

    def _pairs_by_version(self) -> Iterator[tuple[Operation, Operation]]:
        """Yield pairs of writes of one key in the order of their versions. A read reveals its source's version."""
        versions = {write: write.version for write in self.writes if write.version}
        for read in self.reads:
            source = self.source(read)
            if source is not None and read.version:
                versions[source] = read.version
        for first, second in product(versions, versions):
            if first.key == second.key and versions[first] < versions[second]:
                yield first, second

    def orders(self, asked: Sequence[str], versions: bool, linearizable: bool) -> Iterator[list[Operation]]:
        """Yield every order of the writes that the guarantees allow."""
        constraints = list(self.pairs(asked))
        if linearizable:
            for first, second in product(self.writes, self.writes):
                if first.end < second.begin:
                    constraints.append((first, second))
        if versions:
            constraints += self._pairs_by_version()
        earlier = {write.begin: set() for write in self.writes}
        for first, second in constraints:
            earlier[second.begin].add(first.begin)

        def extend(order: list[Operation], placed: set[int]) -> Iterator[list[Operation]]:
            if len(order) == len(self.writes):
                yield order
            for write in self.writes:
                if write.begin not in placed and earlier[write.begin] <= placed:
                    yield from extend([*order, write], placed | {write.begin})

        return extend([], set())

    def smallest_sets(self, asked: Sequence[str]) -> dict[int, set[Operation]]:
        """Return the smallest set of writes that each read must see, by the event at which the read began."""
        sees = {read.begin: {self.source(read)} - {None} for read in self.reads}
        pairs = list(self.pairs(asked))
        while True:  # until no set grows
            size = sum(map(len, sees.values()))
            for read in self.reads:
                seen = sees[read.begin]
                if RYW in asked:
                    seen |= {write for write in self.writes if before(write, read)}
                if MR in asked:
                    for other in self.reads:
                        if before(other, read):
                            seen |= sees[other.begin]
                seen |= {first for first, then in pairs if then in seen}
            if sum(map(len, sees.values())) == size:
                return sees

    def serves(self, order: Sequence[Operation], reads: Sequence[Operation], sees: dict[int, set[Operation]]) -> bool:
        """Whether each read returned the last write of its key, in this order, among those that it sees."""
        place = {write.begin: number for number, write in enumerate(order)}
        for read in reads:
            seen_of_key = [write for write in sees[read.begin] if write.key == read.key]
            last = max(seen_of_key, key=lambda write: place[write.begin], default=None)
            expected = last.value if last else self.initial
            if read.value != expected:
                return False
        return True


def holds(
    events: Sequence[Op],
    asked: Sequence[str],
    order: str = "real-time",
    *,
    per_key: bool = False,
    versions: bool = False,
    timed: bool = True,
) -> bool:
    """Whether some order of the writes serves every read, with the smallest sets.

    Args:
        order: "real-time", "convergent" or "weak", as `checkers.sessions.definition` says.
        per_key: whether each key is checked as if it were the only one.
        versions: whether they give the order of the writes of each key.
        timed: whether the order of events says anything of different sessions.
    """
    if per_key:
        for key in {op.key for op in events}:
            events_of_key = [op for op in events if op.key == key]
            if not holds(events_of_key, asked, order, versions=versions, timed=timed):
                return False
        return True
    case = Case(events, timed=timed)
    if case.impossible():
        return False
    sees = case.smallest_sets(asked)
    write_orders = list(case.orders(asked, versions, linearizable=order == "real-time" and timed))
    if not write_orders:
        return False

    def share_an_order(reads: Sequence[Operation]) -> bool:
        return any(case.serves(write_order, reads, sees) for write_order in write_orders)

    if order != "weak":
        return share_an_order(case.reads)
    # Each session may have its own order.
    for session in {read.session for read in case.reads}:
        if not share_an_order([read for read in case.reads if read.session == session]):
            return False
    return True


def holds_by_all_sets(events: Sequence[Op], asked: Sequence[str]) -> bool:
    """Like `holds`, but try every set of writes that a read might see. Very slow."""
    case = Case(events)
    if case.impossible():
        return False
    pairs = list(case.pairs(asked))
    orders = list(case.orders(asked, versions=False, linearizable=False))
    for chosen in product(_list_subsets(case.writes), repeat=len(case.reads)):
        sees = {read.begin: seen for read, seen in zip(case.reads, chosen, strict=True)}
        if _keeps_guarantees(case, asked, sees, pairs) and any(
            case.serves(order, case.reads, sees) for order in orders
        ):
            return True
    return False


def _keeps_guarantees(
    case: Case, asked: Sequence[str], sees: dict[int, set[Operation]], pairs: Sequence[tuple[Operation, Operation]]
) -> bool:
    for read in case.reads:
        seen = sees[read.begin]
        if RYW in asked and any(before(write, read) and write not in seen for write in case.writes):
            return False
        if MR in asked and any(before(earlier, read) and not sees[earlier.begin] <= seen for earlier in case.reads):
            return False
        if any(then in seen and first not in seen for first, then in pairs):
            return False
    return True


def causal(events: Sequence[Op], *, convergent: bool, timed: bool = True) -> bool:
    """Whether the history is causally consistent, or causally convergent.

    It looks for the bad patterns of Bouajjani, Enea, Guerraoui and Hamza, "On verifying causal consistency" (2017).
    """
    case = Case(events, timed=timed)
    if case.impossible():
        return False
    # The causal order is the transitive closure of session order and reads-from. It is a matrix over `case.done`.
    row = {op.begin: place for place, op in enumerate(case.done)}
    precedes = [[before(first, second) for second in case.done] for first in case.done]
    for read in case.reads:
        source = case.source(read)
        if source is not None:
            precedes[row[source.begin]][row[read.begin]] = True
    _close_transitively(precedes)

    # Any other write of the key in a read's causal past must have been overwritten by the read's source.
    conflicts = []
    for read, write in product(case.reads, case.writes):
        source = case.source(read)
        if write.key != read.key or write is source or not precedes[row[write.begin]][row[read.begin]]:
            continue
        if source is None or precedes[row[source.begin]][row[write.begin]]:
            return False
        conflicts.append((write, source))
    if convergent:
        for write, source in conflicts:
            precedes[row[write.begin]][row[source.begin]] = True
        _close_transitively(precedes)
    has_cycle = any(precedes[place][place] for place in range(len(case.done)))
    return not has_cycle


def _close_transitively(relation: list[list[bool]]) -> None:
    """Warshall's algorithm, in place."""
    places = range(len(relation))
    for middle in places:
        for first in places:
            if relation[first][middle]:
                for last in places:
                    relation[first][last] = relation[first][last] or relation[middle][last]


class _RegisterCall(NamedTuple):
    """A read, a write or a compare-and-set. The value of a compare-and-set is (expected, new)."""

    f: str
    begin: int
    end: float
    session: object
    key: object
    value: Any


def sequential(events: Sequence[Op], initial: object = None) -> bool:
    """Whether some order of all operations explains every read. Indeterminate operations are optional."""
    calls = _list_register_calls(events)
    optional = [call for call in calls if call.end == NEVER]
    for left_out in _list_subsets(optional):
        if _has_sequential_order([call for call in calls if call not in left_out], initial):
            return True
    return False


def _list_register_calls(events: Sequence[Op]) -> list[_RegisterCall]:
    calls = []
    for op, completion, end in _pair_relevant_events(events):
        value = op.value
        if op.f == "read":
            value = completion.value
        elif op.f == "cas":
            value = tuple(op.value)
        calls.append(_RegisterCall(f=op.f, begin=op.index, end=end, session=_name_session(op), key=op.key, value=value))
    return calls


def _has_sequential_order(calls: list[_RegisterCall], initial: object) -> bool:
    visited = set()

    def apply(call: _RegisterCall, values: dict[object, object]) -> dict[object, object] | None:
        """Return the values of the keys after the call, or None if it cannot happen now."""
        current = values.get(call.key, initial)
        if call.f == "read":
            return values if call.value == current else None
        if call.f == "cas":
            expected, new = call.value
            return values | {call.key: new} if expected == current else None
        return values | {call.key: call.value}

    def can_order(remaining: tuple[_RegisterCall, ...], values: dict[object, object]) -> bool:
        if not remaining:
            return True
        state = (remaining, frozenset(values.items()))
        if state in visited:
            return False
        visited.add(state)
        for call in remaining:
            if any(other.session == call.session and other.end < call.begin for other in remaining):
                continue
            values_after = apply(call, values)
            others = tuple(other for other in remaining if other is not call)
            if values_after is not None and can_order(others, values_after):
                return True
        return False

    return can_order(tuple(calls), {})


def with_rejections_as_reads(events: Sequence[Op], rejections: str) -> list[Op]:
    """Turn each failed compare-and-set that returned the current value into a read."""
    if rejections != "returned":
        return list(events)
    changes = {}  # the new type and value of an event, by its index
    for begin, completion in _find_completions(events).items():
        if completion.f == "cas" and completion.type == "fail" and len(completion.value) == 3:
            _expected, _new, current = completion.value
            changes[begin] = ("invoke", None)
            changes[completion.index] = ("ok", current)
    rewritten = []
    for op in events:
        if op.index in changes:
            type_, value = changes[op.index]
            op = replace(op, type=type_, f="read", value=value, node=None, version=None, error=None)
        rewritten.append(op)
    return rewritten
