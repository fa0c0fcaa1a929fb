"""Isolation levels by their definitions, for histories of a few transactions on registers whose values repeat.

Everything is enumerated: which indeterminate transactions took part, every order, and for the weak levels every writer
of every read. Works on the events, and shares no code with the checkers.

    serializable         an order in which each transaction reads the current state
    repeatable read      the same, but a key that a scan did not return may be missing from any earlier commit
    snapshot isolation   an interleaving of starts and commits; no two that write a common key overlap
    weak levels          an order of commits and a writer for each read: of all that the reader could see, none that
                         wrote the key comes after that writer (Biswas and Enea, OOPSLA 2019)
    read committed       an order of commits in which each read is of the initial state or of an earlier commit
    read uncommitted     every value that was read is the initial one, or some transaction tried to write it; and
                         whoever reads what one transaction alone wrote, and then writes that key, commits after it
"""

import operator
from collections.abc import Callable
from functools import cache
from itertools import combinations, permutations, product
from math import inf
from typing import Any, NamedTuple

from tests.support.oracle.transactions import (
    NO_ORDER,
    ORDERS,
    REAL_TIME,
    SESSION,
    close_transitively,
    list_predecessors,
    list_required_pairs,
)

COMPARISONS = {"<": operator.lt, ">": operator.gt, "=": operator.eq, ">=": operator.ge}
UNCOMMITTED = {f"{prefix}read-uncommitted": order for prefix, order in ORDERS.items()}
WEAK = {
    **{f"{prefix}read-committed": ("committed", order) for prefix, order in ORDERS.items()},
    "monotonic-atomic-view": ("monotonic", NO_ORDER),
    "monotonic-read-committed": ("monotonic", SESSION),
    "read-atomic": ("atomic", NO_ORDER),
    "strong-session-read-atomic": ("atomic", SESSION),
    "causal-cerone": ("causal", NO_ORDER),
    "causal": ("causal", SESSION),
    "parallel-snapshot-isolation": ("parallel", NO_ORDER),
    "strong-session-parallel-snapshot-isolation": ("parallel", SESSION),
}
STRONG = {
    **{f"{prefix}snapshot-isolation": ("snapshot", order) for prefix, order in ORDERS.items()},
    "serializable": ("serial", NO_ORDER),
    "strong-session-serializable": ("serial", SESSION),
    "strict-serializable": ("serial", REAL_TIME),
    **{f"{prefix}repeatable-read": ("serial", order) for prefix, order in ORDERS.items()},
}
LEVELS = (*UNCOMMITTED, *WEAK, *STRONG)


class Read(NamedTuple):
    """One micro-operation's constraint on one key. `is_absence` if a scan did not return the key."""

    step: int
    key: Any
    allows: Callable[[Any], bool]
    is_absence: bool


class Txn:
    """A transaction that did not fail. Only an acknowledged one has an end, and reads.

    Attributes:
        reads: Those of keys that it had not written before.
        writes: The last value that it wrote to each key.
        misses_own: Whether a read contradicts its own earlier write.
        has_stray_row: Whether a scan returned a row outside its range.
    """

    def __init__(self, start, end, outcome, process, steps, all_keys):
        self.start = start
        self.end = end
        self.outcome = outcome
        self.process = process
        self.steps = steps
        self.reads = []
        self.writes = {}
        self.misses_own = False
        self.has_stray_row = False
        for step, (f, target, value) in enumerate(steps):
            if f == "w":
                self.writes[target] = value
            elif outcome != "ok":
                continue
            elif f == "r":
                self._add_read(Read(step, target, allow_only(value), is_absence=False))
            else:
                self._add_scan(step, f, target, value, all_keys)

    def _add_scan(self, step, f, query, rows, all_keys):
        self.has_stray_row |= not all(matches(f, query, key, value) for key, value in rows.items())
        for key in sorted(all_keys):
            if key in rows:
                self._add_read(Read(step, key, allow_only(rows[key]), is_absence=False))
            else:
                self._add_read(Read(step, key, allow_mismatches(f, query, key), is_absence=True))

    def _add_read(self, read):
        if read.key in self.writes:
            self.misses_own |= not read.allows(self.writes[read.key])
        else:
            self.reads.append(read)


def allow_only(result):
    return lambda value: value == result


def allow_mismatches(f, query, key):
    return lambda value: not matches(f, query, key, value)


def matches(f, query, key, value):
    """Whether a row belongs in the result of a range, [first, last], or of a predicate, [comparison, number]."""
    if value is None:
        return False
    if f == "rr":
        first, last = query
        return first <= key <= last
    comparison, number = query
    return COMPARISONS[comparison](value, number)


def list_keys(events, initial):
    keys = set(initial) if isinstance(initial, dict) else set()
    for op in events:
        for f, target, value in op.value:
            if f in ("r", "w"):
                keys.add(target)
            else:
                keys.update(value or ())
    return keys


def list_transactions(events, keys):
    """Return the transactions that did not fail, in order of invocation."""
    txns = []
    running = {}
    for index, op in enumerate(events):
        if op.type == "invoke":
            running[op.process] = (index, op.value)
            continue
        start, invoked_steps = running.pop(op.process)
        if op.type == "ok":
            txns.append(Txn(start, index, "ok", op.process, op.value, keys))
        elif op.type == "info":
            txns.append(Txn(start, inf, "info", op.process, invoked_steps, keys))
    for process, (start, invoked_steps) in running.items():
        txns.append(Txn(start, inf, "info", process, invoked_steps, keys))
    return sorted(txns, key=lambda txn: txn.start)


def holds(events, level, initial=None):
    """Whether a history satisfies a level. `initial` is the first value of all keys, or a dict with that of each."""
    keys = list_keys(events, initial)
    txns = list_transactions(events, keys)
    if any(txn.has_stray_row for txn in txns):
        return False
    if not isinstance(initial, dict):
        initial = dict.fromkeys(keys, initial)
    if level.endswith("repeatable-read"):
        if not holds(events, level.replace("repeatable-read", "read-committed"), initial):
            return False
        allow_phantoms(txns, initial)
    if level in UNCOMMITTED:
        return keeps_uncommitted(events, txns, initial, UNCOMMITTED[level])
    if any(txn.misses_own for txn in txns):
        return False

    indeterminate = [txn for txn in txns if txn.outcome == "info"]
    for count in range(len(indeterminate) + 1):
        for chosen in combinations(indeterminate, count):
            happened = [txn for txn in txns if txn.outcome == "ok" or txn in chosen]
            if level in WEAK and keeps_weak(*WEAK[level], happened, initial):
                return True
            if level in STRONG and keeps_strong(*STRONG[level], happened, initial):
                return True
    return False


def walk_orders(txns, required):
    """Yield the place of each transaction, for every order that has the required pairs."""
    for commits in permutations(txns):
        place = {txn: index for index, txn in enumerate(commits)}
        if all(place[first] < place[second] for first, second in required):
            yield place


def keeps_uncommitted(events, txns, initial, order):
    """Whether every read was written, and the acknowledged transactions have an order that their overwrites follow."""
    attempts = {index: op.value for index, op in enumerate(events) if op.type == "invoke"}
    not_failed = {txn.start for txn in txns}
    txns = [txn for txn in txns if txn.outcome == "ok"]

    def explains(steps, read):
        return any(read.allows(value) for f, key, value in steps if (f, key) == ("w", read.key))

    required = list_required_pairs(txns, order)
    for reader in txns:
        for read in reader.reads:
            if read.allows(initial.get(read.key)):
                continue
            writers = [start for start, steps in attempts.items() if explains(steps, read)]
            if not any(start < reader.end or start in not_failed for start in writers):
                return False  # a failed transaction cannot be read before it begins
            if len(writers) == 1 and read.key in reader.writes:
                required |= {(txn, reader) for txn in txns if txn is not reader and explains(txn.steps, read)}
    return any(True for _ in walk_orders(txns, required))


def list_writers(read, reader, txns, initial):
    """Return the other transactions that left a value which the read allows. None stands for the initial state."""
    others = [txn for txn in txns if txn is not reader and read.key in txn.writes]
    writers = [txn for txn in others if read.allows(txn.writes[read.key])]
    if read.allows(initial.get(read.key)):
        writers.append(None)
    return writers


def allow_phantoms(txns, initial):
    """Forget that a scan did not return a key, if that fits its initial value or what another transaction left."""
    for txn in txns:
        txn.reads = [read for read in txn.reads if not (read.is_absence and list_writers(read, txn, txns, initial))]


def keeps_strong(level, order, txns, initial):
    """`level` is "snapshot", or "serial", where a transaction commits before the next one starts."""
    predecessors = list_predecessors(txns, order)

    def may_start(txn, running, committed, values):
        if txn in running or txn in committed or not predecessors[txn] <= committed:
            return False
        if level == "serial" and running:
            return False
        if any(other.writes.keys() & txn.writes.keys() for other in running):
            return False
        return all(read.allows(values.get(read.key)) for read in txn.reads)

    @cache
    def can_finish(running, committed, state):
        if len(committed) == len(txns):
            return True
        values = dict(state)
        for txn in running:
            if can_finish(running - {txn}, committed | {txn}, frozenset((values | txn.writes).items())):
                return True
        for txn in txns:
            if may_start(txn, running, committed, values) and can_finish(running | {txn}, committed, state):
                return True
        return False

    return can_finish(frozenset(), frozenset(), frozenset(initial.items()))


def keeps_weak(level, order, txns, initial):
    """`level` is "committed", "monotonic" (atomic view), "atomic", "causal" or "parallel" (snapshot isolation)."""
    required = list_required_pairs(txns, order)
    options_by_read = []
    for reader in txns:
        for read in reader.reads:
            options_by_read.append([(reader, read, writer) for writer in list_writers(read, reader, txns, initial)])
    orders = list(walk_orders(txns, required))
    for sources in product(*options_by_read):
        if any(fits_weak(level, txns, place, sources, required) for place in orders):
            return True
    return False


def fits_weak(level, txns, place, sources, required):
    """Whether no transaction reads a version older than one that is visible to it.

    Args:
        sources: For each read, (its transaction, the read, its writer).
    """
    read_pairs = {(writer, reader) for reader, _, writer in sources if writer is not None}
    if any(place[writer] > place[reader] for writer, reader in read_pairs):
        return False
    if level == "committed":
        return True
    visible_pairs = read_pairs | required
    if level == "parallel":
        for earlier, later in combinations(sorted(txns, key=place.get), 2):
            if earlier.writes.keys() & later.writes.keys():
                visible_pairs.add((earlier, later))
    if level in ("causal", "parallel"):
        visible_pairs = close_transitively(visible_pairs, txns)
    for reader, read, writer in sources:
        if level == "monotonic":
            visible = {txn for other, earlier, txn in sources if other is reader and earlier.step < read.step} - {None}
        else:
            visible = {txn for txn, observer in visible_pairs if observer is reader}
        writer_place = -1 if writer is None else place[writer]
        if any(read.key in txn.writes and place[txn] > writer_place for txn in visible):
            return False
    return True
