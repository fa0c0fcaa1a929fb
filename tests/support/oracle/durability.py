"""Durability straight from its definition, for histories of a few operations.

The input is the events of one key, and every order of its writes is tried. A write is lost if there is
no order in which a final read returns it or a later write. Each write must take effect during its operation, and
before the end of any operation that observed its value.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from itertools import permutations

from splitbrain.history.op import Op

NEVER = float("inf")


@dataclass(frozen=True)
class Operation:
    """An operation that did not fail. `begin` and `end` are event indices; `end` is NEVER if it is indeterminate."""

    f: str
    begin: int
    end: float
    session: object
    value: object
    version: tuple[int, int] | None
    cas_expected: object = None
    node: str | None = None


def operations(events: list[Op]) -> list[Operation]:
    """Return successful reads, and the writes and compare-and-sets that did not fail."""
    running: dict[object, Op] = {}
    completions: dict[int, Op] = {}
    for op in events:
        if op.type == "invoke":
            running[op.process] = op
        else:
            completions[running[op.process].index] = op

    ops = []
    for op in events:
        if op.type != "invoke":
            continue
        completion = completions.get(op.index, Op(type="info"))
        if completion.type == "fail" or (op.f == "read" and completion.type != "ok"):
            continue
        cas_expected = None
        if op.f == "read":
            value = completion.value
        elif op.f == "cas":
            cas_expected, value = op.value
        else:
            value = op.value
        operation = Operation(
            f=op.f,
            begin=op.index,
            end=completion.index if completion.type == "ok" else NEVER,
            session=op.process if op.session is None else f"session {op.session}",
            value=value,
            version=completion.version,
            cas_expected=cas_expected,
            node=completion.node,
        )
        ops.append(operation)
    return ops


def lost_writes(events: list[Op], final_from: int, initial: object = None) -> set[int]:
    """Acknowledged writes that no order of the writes puts at or before what a final read shows."""
    ops = operations(events)
    tried = [op.value[1] if op.f == "cas" else op.value for op in events if op.type == "invoke" and op.f != "read"]
    finals = [op for op in ops if op.f == "read" and op.begin >= final_from and op.value in (initial, *tried)]
    orders = _list_orders(ops, initial)
    surviving = {write.begin for order in orders for final in finals for write in _up_to(order, final.value)}
    return {op.begin for op in ops if op.f != "read" and op.end < NEVER} - surviving


def verified_writes(events: list[Op], final_from: int) -> set[int]:
    """Acknowledged writes whose value a final read returns. Values must be unique."""
    ops = operations(events)
    returned = {op.value for op in ops if op.f == "read" and op.begin >= final_from}
    return {op.begin for op in ops if op.f != "read" and op.end < NEVER and op.value in returned}


def missed_writes(events: list[Op], final_from: int) -> set[int]:
    """Acknowledged writes that a read missed, that no later read saw, and that are not lost.

    The history has one key, unique values, no compare-and-set and no fault.
    """
    ops = operations(events)
    orders = _list_orders(ops, None)
    reads = [op for op in ops if op.f == "read"]
    lost = lost_writes(events, final_from)
    acknowledged = [op for op in ops if op.f != "read" and op.end < NEVER]
    kept = [write for write in acknowledged if write.begin not in lost]

    def misses(read: Operation, write: Operation) -> bool:
        return write.end < read.begin < final_from and all(write not in _up_to(order, read.value) for order in orders)

    def is_seen(write: Operation, after: int) -> bool:
        return any(read.value == write.value and read.end > after for read in reads)

    def leads(read: Operation) -> bool:
        before = [write for write in acknowledged if write.end < read.begin]
        last_of_others = max((write.end for write in before if write.node != read.node), default=-1)
        return read.node is None or any(write.node == read.node and write.begin > last_of_others for write in before)

    lagging = [read for read in reads if any(misses(read, write) and is_seen(write, read.begin) for write in kept)]
    missed = set()
    for read in reads:
        for write in kept:
            if read in lagging or not misses(read, write):
                continue
            if leads(read) or not (lagging or is_seen(write, write.begin)):
                missed.add(write.begin)
    return missed


def _list_orders(ops: list[Operation], initial: object) -> list[tuple[Operation, ...]]:
    """Every order in which the writes can have taken effect: by versions if that is possible, else by real time."""
    shown = {op.value for op in ops if op.f == "read"} | {op.cas_expected for op in ops if op.f == "cas"}
    writes = [op for op in ops if op.f != "read" and (op.end < NEVER or op.value in shown)]
    unwritten = shown - {initial} - {write.value for write in writes}
    writes += [Operation("stranger", -1, NEVER, None, value, None) for value in unwritten]
    orders = []
    versions = _versions(ops)
    if versions is not None:
        versioned = sorted((w for w in writes if w.value in versions), key=lambda write: versions[write.value])
        for free in permutations([w for w in writes if w.value not in versions]):
            orders += [order for order in _merges(tuple(versioned), free) if _fits(order, ops, unwritten)]
    if not orders:
        orders = [order for order in permutations(writes) if _fits(order, ops, set())]
    return orders


def _merges(one: tuple[Operation, ...], other: tuple[Operation, ...]) -> Iterator[tuple[Operation, ...]]:
    """Yield every interleaving of two sequences."""
    if not one or not other:
        yield one + other
        return
    yield from ((one[0], *rest) for rest in _merges(one[1:], other))
    yield from ((other[0], *rest) for rest in _merges(one, other[1:]))


def _up_to(order: tuple[Operation, ...], value: object) -> tuple[Operation, ...]:
    last = max((place for place, write in enumerate(order) if write.value == value), default=-1)
    return order[: last + 1]


def _fits(order: tuple[Operation, ...], ops: list[Operation], unwritten: set[object]) -> bool:
    """Whether the writes can take effect in this order, each during its operation and before it was observed.

    A value without a known writer may have been written many times, unless its version identifies the write.
    """
    now = -1.0
    for write in order:
        ends = [write.end]
        once = sum(other.value == write.value for other in order) == 1
        if once and (write.f != "stranger" or write.value in unwritten):
            ends += [o.end for o in ops if (o.f == "read" and o.value == write.value) or o.cas_expected == write.value]
        now = max(now, write.begin)
        if now > min(end for end in ends if end > write.begin):
            return False
    return True


def _versions(ops: list[Operation]) -> dict[object, tuple[int, int]] | None:
    """Return the version of each value, or None if versions are missing or inconsistent."""
    completed = [op for op in ops if op.end < NEVER]
    pairs = {(op.value, op.version) for op in completed}
    values = {value for value, _ in pairs}
    versions = {version for _, version in pairs}
    if None in versions or not len(pairs) == len(values) == len(versions):
        return None
    return dict(pairs)
