"""Durability straight from its definition, for histories of a few operations.

The input is the events of one key, and every order of its writes is tried. A write is lost if there is
no order in which a final read returns it or a later write. Each write must take effect during its operation, and
before the end of any operation that observed its value.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from itertools import permutations

from splitbrain.harness.history.op import Op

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


def operations(events: list[Op]) -> list[Operation]:
    """Return successful reads, and the writes and compare-and-sets that did not fail."""
    running: dict[object, Op] = {}
    ends: dict[int, Op] = {}
    for op in events:
        if op.type == "invoke":
            running[op.process] = op
        else:
            ends[running[op.process].index] = op
    ops = []
    for op in events:
        if op.type != "invoke":
            continue
        end = ends.get(op.index)
        kind = end.type if end else "info"
        if kind == "fail" or (op.f == "read" and kind != "ok"):
            continue
        session = op.process if op.session is None else f"session {op.session}"
        value = end.value if op.f == "read" else op.value[1] if op.f == "cas" else op.value
        cas_expected = op.value[0] if op.f == "cas" else None
        last = end.index if kind == "ok" else NEVER
        ops.append(Operation(op.f, op.index, last, session, value, end.version if end else None, cas_expected))
    return ops


def lost_writes(events: list[Op], final_from: int, initial: object = None) -> set[int]:
    """Acknowledged writes that no order of the writes puts at or before what a final read shows."""
    ops = operations(events)
    finals = [op for op in ops if op.f == "read" and op.begin >= final_from]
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
    surviving = {write.begin for order in orders for final in finals for write in _up_to(order, final.value)}
    return {write.begin for write in writes if write.end < NEVER} - surviving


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
    values, versions = {value for value, _ in pairs}, {version for _, version in pairs}
    if None in versions or not len(pairs) == len(values) == len(versions):
        return None
    return dict(pairs)
