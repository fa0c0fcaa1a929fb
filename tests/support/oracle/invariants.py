"""The simple invariants by their definitions, pair by pair, on small histories. Shares nothing with the checkers."""

from itertools import combinations

from tests.support.oracle.structures import operations


def _select(events, f, *outcomes):
    return [op for op in operations(events) if op.f == f and op.outcome in outcomes]


def set_final(events):
    """Whether the final read is correct; None if the only gap is an element that was added too late for it."""
    final = _select(events, "read", "ok")[-1]
    shown = final.result
    missing = [add for add in _select(events, "add", "ok") if add.argument not in shown]
    if any(add.end < final.start for add in missing):
        return False
    tried = [add.argument for add in _select(events, "add", "ok", "info") if add.start < final.end]
    if not all(element in tried and shown.count(element) == 1 for element in shown):
        return False
    return None if missing else True


def unique_ids(events):
    return all(one.result != other.result for one, other in combinations(_select(events, "generate", "ok"), 2))


def counter_bounds(events):
    """Whether each read lies within the sums that any subset of the concurrent adds can give."""
    adds = _select(events, "add", "ok", "info")
    for read in _select(events, "read", "ok"):
        sure = sum(op.argument for op in adds if op.end < read.start)
        sums = {sure}
        for op in adds:
            if op.end > read.start and op.start < read.end:
                sums |= {number + op.argument for number in sums}
        if not min(sums) <= read.result <= max(sums):
            return False
    return True


def bank(events):
    reads = _select(events, "read", "ok")
    return all(sum(op.result.values()) == 10 and min(op.result.values()) >= 0 for op in reads)


def long_fork(events):
    reads = [{key: value for _, key, value in op.result} for op in _select(events, "read", "ok")]
    for one, other in combinations(reads, 2):
        keys = one.keys() & other.keys()
        ahead = any(one[key] is not None and other[key] is None for key in keys)
        behind = any(one[key] is None and other[key] is not None for key in keys)
        if ahead and behind:
            return False
    return True


def comments(events):
    writes = _select(events, "write", "ok", "info")
    for read in _select(events, "read", "ok"):
        for then in writes:
            for first in writes:
                before = first.outcome == "ok" and first.end < then.start
                if before and then.argument in read.result and first.argument not in read.result:
                    return False
    return True
