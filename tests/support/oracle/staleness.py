"""Staleness by its definitions: counting, trying every order, and widening until it fits."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import combinations, permutations

from tests.support.oracle.guarantees import NEVER, Case, Operation

FAR = 10**15
"""The k of an order in which a read precedes its write."""


def per_read(case: Case, has_versions: bool) -> dict[int, tuple[int, int]]:
    """Return k and delta (in events) of each read that can be traced, by the event at which it began."""
    # Both are by the beginning of the write that was read.
    first_read_end = {}
    version_read = {}
    for read in case.reads:
        source = case.source(read)
        if source is not None:
            first_read_end[source.begin] = min(first_read_end.get(source.begin, NEVER), read.end)
            version_read[source.begin] = read.version

    def is_newer(write: Operation, read: Operation, source: Operation | None) -> bool:
        if source is None:
            return True
        if has_versions:
            version = write.version or version_read.get(write.begin)
            return version is not None and version > read.version
        return write.begin > min(source.end, first_read_end[source.begin])

    staleness = {}
    for read in case.reads:
        source = case.source(read)
        if source is None and read.value != case.initial:
            continue
        missed_ends = []
        for write in case.writes:
            end = write.end if write.end < NEVER else first_read_end.get(write.begin, NEVER)
            if write.key == read.key and end < read.begin and is_newer(write, read, source):
                missed_ends.append(end)
        delta = read.begin - min(missed_ends, default=read.begin)
        staleness[read.begin] = (1 + len(missed_ends), delta)
    return staleness


def _list_certain(case: Case) -> list[Operation]:
    """Return the operations without the indeterminate writes that nobody read."""
    values_read = {(read.key, read.value) for read in case.reads}
    return [op for op in case.done if op.reads or op.end < NEVER or (op.key, op.value) in values_read]


def least_k(case: Case) -> int:
    """Return the minimum k over all orders of one key's operations that respect real time."""
    least = FAR
    for order in permutations(_list_certain(case)):
        if not any(later.end < earlier.begin for earlier, later in combinations(order, 2)):
            least = min(least, _k_of(order, case.initial))
    return least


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
    """Whether some order has k = 1 if operations (or only reads) begin `early` sooner, and all end `late` later."""
    widened = []
    for op in _list_certain(case):
        begin = op.begin if reads_only and not op.reads else op.begin - early
        widened.append(Operation(op.reads, begin, op.end + late, op.session, op.key, op.value, version=None))
    return _can_order(widened, case.initial)


def _can_order(left: list[Operation], value: object) -> bool:
    """Whether these operations are linearizable on a register that holds `value`."""
    if not left:
        return True
    earliest_end = min(op.end for op in left)
    for op in left:
        if op.begin > earliest_end or (op.reads and op.value != value):
            continue
        if _can_order([other for other in left if other is not op], op.value):
            return True
    return False
