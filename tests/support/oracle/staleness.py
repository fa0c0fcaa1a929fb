"""Staleness by its definitions: counting, trying every order, and widening until it fits."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import permutations

from tests.support.oracle.guarantees import NEVER, Case, Operation

FAR = 10**15


def per_read(case: Case, versions: bool) -> dict[int, tuple[int, int]]:
    """Begin of each traceable read → k and delta (in events)."""
    staleness = {}
    shown = {}
    for read in case.reads:
        if (source := case.source(read)) is not None:
            shown[source.begin] = min(shown.get(source.begin, NEVER), read.end)
            if versions and source.version is None:
                shown["version", source.begin] = read.version
    for read in case.reads:
        source = case.source(read)
        if source is None and read.value != case.initial:
            continue
        missed = []
        for write in case.writes:
            over = write.end if write.end < NEVER else shown.get(write.begin, NEVER)
            if write.key == read.key and over < read.begin and _newer(write, read, source, shown, versions):
                missed.append(over)
        staleness[read.begin] = 1 + len(missed), read.begin - min(missed) if missed else 0
    return staleness


def _newer(write: Operation, read: Operation, source: Operation | None, shown: dict, versions: bool) -> bool:
    if source is None:
        return True
    if versions:
        version = write.version or shown.get(("version", write.begin))
        return version is not None and version > read.version
    return write.begin > min(source.end, shown[source.begin])


def orders(case: Case) -> list[tuple[Operation, ...]]:
    """Return every order of one key's operations that respects real time, without unobserved indeterminate writes."""
    seen = {(read.key, read.value) for read in case.reads}
    ops = [op for op in case.done if op.reads or op.end < NEVER or (op.key, op.value) in seen]
    return [
        order
        for order in permutations(ops)
        if not any(late.end < early.begin for place, early in enumerate(order) for late in order[place + 1 :])
    ]


def least_k(case: Case) -> int:
    """The least k over all orders."""
    return min((_k_of(order, case.initial) for order in orders(case)), default=FAR)


def _k_of(order: Sequence[Operation], initial: object) -> int:
    written = [initial]
    worst = 1
    for op in order:
        if not op.reads:
            written.append(op.value)
        elif op.value not in written:
            return FAR
        else:
            worst = max(worst, len(written) - written.index(op.value))
    return worst


def atomic(case: Case, early: int, late: int, reads_only: bool = False) -> bool:
    """Whether some order has k = 1 if operations begin `early` sooner and end `late` later."""
    seen = {(read.key, read.value) for read in case.reads}
    ops = [op for op in case.done if op.reads or op.end < NEVER or (op.key, op.value) in seen]
    moved = [
        Operation(op.reads, op.begin - (early if op.reads or not reads_only else 0), op.end + late, *_rest(op))
        for op in ops
    ]
    return _extend(moved, case.initial)


def _rest(op: Operation) -> tuple[object, object, object, None]:
    return op.session, op.key, op.value, None


def _extend(left: list[Operation], value: object) -> bool:
    if not left:
        return True
    soonest = min(op.end for op in left)
    return any(
        _extend([other for other in left if other is not op], value if op.reads else op.value)
        for op in left
        if op.begin <= soonest and (not op.reads or op.value == value)
    )
