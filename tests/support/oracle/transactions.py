"""Isolation levels by brute force from their definitions, for histories of a few transactions.

    serializable, and with sessions or real time     some order in which each transaction reads the current state
    snapshot isolation, likewise                     some interleaving of starts and commits: a transaction reads what
                                                     was committed at its start, and nobody changed its keys since
    parallel snapshot isolation                      some order of the versions of each key without the cycles forbidden
    causal, read atomic, monotonic atomic view       some order of commits by the axioms of Biswas and Enea (2019)
    read committed                                   some order of commits in which each read is of an earlier commit
    read uncommitted                                 some order of the acknowledged commits that all reads fit, apart
                                                     from what was undone; see `keeps_uncommitted`

Every subset of the indeterminate transactions is tried. Shares no code with the checkers; works on the events.
"""

from __future__ import annotations

from functools import cache, partial
from itertools import combinations, permutations, product
from math import inf
from typing import Any, NamedTuple

NO_ORDER = 0
SESSION = 1
REAL_TIME = 2
ORDERS = {"": NO_ORDER, "strong-session-": SESSION, "strong-": REAL_TIME}
"""The order that a level preserves, by the prefix of its name."""


class Txn:
    """A transaction that did not fail. Only an acknowledged one has an end, and reads.

    Attributes:
        reads: Its external reads, as (position of the micro-operation, key, value). A list is a tuple.
        writes: The values that it wrote or appended, by key.
        misses_own: Whether a read contradicts its own earlier writes.
        shows_duplicate: Whether a list that it read has an element twice.
    """

    def __init__(self, start, end, outcome, process, steps, lists):
        self.start = start
        self.end = end
        self.outcome = outcome
        self.process = process
        self.reads = []
        self.writes = {}
        self.misses_own = False
        self.shows_duplicate = False
        for step, (f, key, value) in enumerate(steps):
            own = self.writes.get(key, ())
            if f != "r":
                self.writes[key] = (*own, value)
            elif outcome != "ok":
                continue
            elif key in lists:
                self._read_list(step, key, tuple(value or ()), own)
            elif own:
                self.misses_own |= own[-1] != value
            else:
                self.reads.append((step, key, value))

    def _read_list(self, step, key, elements, own):
        self.shows_duplicate |= len(set(elements)) < len(elements)
        foreign_count = len(elements) - len(own)
        if foreign_count < 0 or elements[foreign_count:] != own:
            self.misses_own = True
        else:
            self.reads.append((step, key, elements[:foreign_count]))

    def update(self, key, value):
        """Return what a key holds after this transaction, if it held `value` before."""
        if isinstance(value, tuple):
            return (*value, *self.writes[key])
        return self.writes[key][-1]


def list_transactions(events, lists):
    """Return the transactions that did not fail, in order of invocation."""
    txns = []
    running = {}
    for index, op in enumerate(events):
        if op.type == "invoke":
            running[op.process] = (index, op.value)
            continue
        start, invoked_steps = running.pop(op.process)
        if op.type == "ok":
            txns.append(Txn(start, index, "ok", op.process, op.value, lists))
        elif op.type == "info":
            txns.append(Txn(start, inf, "info", op.process, invoked_steps, lists))
    for process, (start, invoked_steps) in running.items():
        txns.append(Txn(start, inf, "info", process, invoked_steps, lists))
    return sorted(txns, key=lambda txn: txn.start)


def must_precede(first, second, order):
    if order == REAL_TIME:
        return first.end < second.start
    if order == SESSION:
        return first.outcome == "ok" and first.process == second.process and first.start < second.start
    return False


def list_required_pairs(txns, order):
    return {(first, second) for first, second in product(txns, txns) if must_precede(first, second, order)}


def holds(events, level, lists=frozenset()):
    """Whether a history satisfies a level. Keys in `lists` hold lists; all others are registers that start as None."""
    if level.endswith("read-uncommitted"):
        return keeps_uncommitted(events, lists, ORDERS[level.removesuffix("read-uncommitted")])
    txns = list_transactions(events, lists)
    if any(txn.misses_own for txn in txns):
        return False
    indeterminate = [txn for txn in txns if txn.outcome == "info"]
    for count in range(len(indeterminate) + 1):
        for chosen in combinations(indeterminate, count):
            happened = [txn for txn in txns if txn.outcome == "ok" or txn in chosen]
            if CHECKS[level](happened, lists):
                return True
    return False


def get_initial(key, lists):
    return () if key in lists else None


# ── serializability and snapshot isolation ───────────────────────────────────────────────────────────────────────────
# A state of the store is a frozenset of (key, value), so that searches can be cached.


def explains_reads(state, txn, lists):
    values = dict(state)
    return all(values.get(key, get_initial(key, lists)) == value for _, key, value in txn.reads)


def commit(state, txn, lists):
    values = dict(state)
    for key in txn.writes:
        values[key] = txn.update(key, values.get(key, get_initial(key, lists)))
    return frozenset(values.items())


def list_predecessors(txns, order):
    return {txn: {other for other in txns if must_precede(other, txn, order)} for txn in txns}


def is_serializable(order, txns, lists):
    predecessors = list_predecessors(txns, order)

    @cache
    def can_finish(committed, state):
        if len(committed) == len(txns):
            return True
        for txn in txns:
            may_run = txn not in committed and predecessors[txn] <= committed and explains_reads(state, txn, lists)
            if may_run and can_finish(committed | {txn}, commit(state, txn, lists)):
                return True
        return False

    return can_finish(frozenset(), frozenset())


def keeps_snapshot(order, txns, lists):
    predecessors = list_predecessors(txns, order)

    @cache
    def can_finish(running, committed, state):
        if len(committed) == len(txns):
            return True
        for txn in txns:
            if txn in running:
                # All must commit in the end, so no other writer of its keys may be running.
                others = running - {txn}
                has_conflict = any(other.writes.keys() & txn.writes.keys() for other in others)
                if not has_conflict and can_finish(others, committed | {txn}, commit(state, txn, lists)):
                    return True
            elif txn not in committed:
                may_start = predecessors[txn] <= committed and explains_reads(state, txn, lists)
                if may_start and can_finish(running | {txn}, committed, state):
                    return True
        return False

    return can_finish(frozenset(), frozenset(), frozenset())


# ── the levels that give each read a writer ──────────────────────────────────────────────────────────────────────────


class Source(NamedTuple):
    """A read, with the transaction that it read from (None for the initial state) and that version's number."""

    reader: Txn
    step: int
    key: Any
    writer: Txn | None
    version: int


def choose_sources(txns, lists, writers_by_key):
    """Yield each way to give every read a source, if the writers of each key commit in the given order."""
    options_by_read = []
    for reader in txns:
        for step, key, result in reader.reads:
            options = []
            value = get_initial(key, lists)
            for version, writer in enumerate([None, *writers_by_key.get(key, ())]):
                if writer is not None:
                    value = writer.update(key, value)
                if value == result and writer is not reader:
                    options.append(Source(reader, step, key, writer, version))
            options_by_read.append(options)
    return product(*options_by_read)


def list_read_pairs(sources):
    return {(source.writer, source.reader) for source in sources if source.writer is not None}


def close_transitively(pairs, txns):
    """Return all pairs that a path connects, by Warshall's algorithm."""
    pairs = set(pairs)
    for middle in txns:
        earlier = [txn for txn in txns if (txn, middle) in pairs]
        later = [txn for txn in txns if (middle, txn) in pairs]
        pairs.update(product(earlier, later))
    return pairs


def keeps_parallel_snapshot(order, txns, lists):
    keys = sorted({key for txn in txns for key in txn.writes})
    required = list_required_pairs(txns, order)
    orders_by_key = [permutations([txn for txn in txns if key in txn.writes]) for key in keys]
    for chosen in product(*orders_by_key):
        writers_by_key = dict(zip(keys, chosen, strict=True))
        for sources in choose_sources(txns, lists, writers_by_key):
            if fits_parallel_snapshot(txns, writers_by_key, sources, required):
                return True
    return False


def fits_parallel_snapshot(txns, writers_by_key, sources, required):
    """Whether reads repeat, and no cycle has fewer than two rw edges."""
    versions_read = {}
    for source in sources:
        if versions_read.setdefault((source.reader, source.key), source.version) != source.version:
            return False
    visible = required | list_read_pairs(sources)
    for writers in writers_by_key.values():
        visible.update(combinations(writers, 2))
    visible = close_transitively(visible, txns)
    if any((txn, txn) in visible for txn in txns):
        return False
    for source in sources:
        missed = writers_by_key.get(source.key, ())[source.version :]
        if any((writer, source.reader) in visible for writer in missed):
            return False
    return True


def keeps_weak(level, order, txns, lists):
    """`level` is "committed", "monotonic" (atomic view), "atomic" or "causal"."""
    required = list_required_pairs(txns, order)
    keys = {key for txn in txns for key in txn.writes}
    for commits in permutations(txns):
        place = {txn: index for index, txn in enumerate(commits)}
        if any(place[first] > place[second] for first, second in required):
            continue
        writers_by_key = {key: [txn for txn in commits if key in txn.writes] for key in keys}
        for sources in choose_sources(txns, lists, writers_by_key):
            if fits_weak(level, txns, place, sources, required):
                return True
    return False


def fits_weak(level, txns, place, sources, required):
    """Whether each read follows its writer, and no other visible writer of its key commits after that one."""
    read_pairs = list_read_pairs(sources)
    if any(place[writer] > place[reader] for writer, reader in read_pairs):
        return False
    if level == "committed":
        return True
    visible_pairs = read_pairs | required
    if level == "causal":
        visible_pairs = close_transitively(visible_pairs, txns)
    for source in sources:
        if level == "monotonic":
            earlier_reads = [other for other in sources if other.reader is source.reader and other.step < source.step]
            visible = {writer for writer, _ in list_read_pairs(earlier_reads)}
        else:
            visible = {txn for txn, observer in visible_pairs if observer is source.reader}
        writer_place = -1 if source.writer is None else place[source.writer]
        if any(source.key in txn.writes and place[txn] > writer_place for txn in visible - {source.reader}):
            return False
    return True


CHECKS = {
    **{f"{prefix}read-committed": partial(keeps_weak, "committed", order) for prefix, order in ORDERS.items()},
    "monotonic-atomic-view": partial(keeps_weak, "monotonic", NO_ORDER),
    "monotonic-read-committed": partial(keeps_weak, "monotonic", SESSION),
    "read-atomic": partial(keeps_weak, "atomic", NO_ORDER),
    "strong-session-read-atomic": partial(keeps_weak, "atomic", SESSION),
    "causal-cerone": partial(keeps_weak, "causal", NO_ORDER),
    "causal": partial(keeps_weak, "causal", SESSION),
    "parallel-snapshot-isolation": partial(keeps_parallel_snapshot, NO_ORDER),
    "strong-session-parallel-snapshot-isolation": partial(keeps_parallel_snapshot, SESSION),
    **{f"{prefix}snapshot-isolation": partial(keeps_snapshot, order) for prefix, order in ORDERS.items()},
    "serializable": partial(is_serializable, NO_ORDER),
    "strong-session-serializable": partial(is_serializable, SESSION),
    "strict-serializable": partial(is_serializable, REAL_TIME),
}
"""For each level, whether the transactions that happened satisfy it."""


def keeps_uncommitted(events, lists, order):
    """Whether a history satisfies read uncommitted: each value read was written once, and a commit order exists.

    All but the acknowledged transactions are undone in the end. Without their elements, each list that was read is
    a prefix of the final one. Whoever reads a register and then writes it follows the writer of what it read.
    """
    txns = [txn for txn in list_transactions(events, lists) if txn.outcome == "ok"]
    if any(txn.shows_duplicate for txn in txns):
        return False
    attempted = []  # (key, value), once for each transaction that tried to write it
    for op in events:
        if op.type == "invoke":
            attempted += {(key, value) for f, key, value in op.value if f != "r"}
    reads = [(txn, key, result) for txn in txns for _, key, result in txn.reads]
    not_failed = {txn.start for txn in list_transactions(events, lists)}
    for reader, key, result in reads:
        # A failed transaction cannot be read before it begins.
        writers = [op for at, op in enumerate(events) if op.type == "invoke" and (at < reader.end or at in not_failed)]
        readable = [value for op in writers for f, other, value in op.value if f != "r" and other == key]
        if key in lists:
            if any(element not in readable for element in result):
                return False
        elif result is not None and result not in readable:
            return False

    def fits(commits, reader, key, result):
        if key in lists:
            final = [element for txn in commits for element in txn.writes.get(key, ())]
            lasting = [element for element in result if element in final]
            return lasting == final[: len(lasting)]
        if key not in reader.writes or result is None or attempted.count((key, result)) > 1:
            return True
        after_reader = commits[commits.index(reader) + 1 :]
        return not any(result in txn.writes.get(key, ()) for txn in after_reader)

    for commits in permutations(txns):
        keeps_order = not any(must_precede(later, earlier, order) for earlier, later in combinations(commits, 2))
        if keeps_order and all(fits(commits, *read) for read in reads):
            return True
    return False
