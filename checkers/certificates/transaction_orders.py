"""Verifies valid verdicts on transactions: replays the order in the certificate and checks every read against it.

Definition (Biswas and Enea 2019; for snapshot isolation Berenson et al., "A critique of ANSI SQL isolation levels",
1995). At every level, the order

1. has every acknowledged transaction once, each indeterminate one at most once, and none that failed;
2. respects sessions or real time, if the level does.

The rest depends on the level. Above read uncommitted, a transaction also sees its own writes.

3. Snapshot isolation: a transaction reads the state at its start, and no other transaction commits a key that it
   writes between its start and its commit. Serializability: the same, and each commit directly follows its start.
4. Read uncommitted: each value that was read was written, and acknowledged writes follow the order of commits.
5. Read committed: each read returns the initial state, or a state that an earlier commit left.
6. The weak levels, from monotonic atomic view to parallel snapshot isolation: each read returns what its source
   committed earlier, and no newer write is visible to it. `transaction_levels` says what is visible.

The certificate has one of these fields:

    order      a serial order
    schedule   up to snapshot isolation: [invocation, 0] for each start and [invocation, 1] for each commit
    commits    an order of commits; at the weak levels, where values repeat, `writers` names the source of each read
    versions   parallel snapshot isolation: the writers of each key, in order

The functions here yield problems. Only the first problem is meaningful.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from graphlib import TopologicalSorter
from itertools import pairwise, product
from typing import Any, Final

import msgspec

from splitbrain.base.deadline import check_deadline, with_deadline_checks
from splitbrain.checkers.certificates.events import group, json_of, timeline
from splitbrain.checkers.certificates.transaction_facts import ExternalRead, Txn, TxnHistory
from splitbrain.checkers.certificates.transaction_levels import LEVELS, LevelDefinition, Strength

START: Final = 0
COMMIT: Final = 1


def list_order_problems(facts: TxnHistory, certificate: Mapping[str, Any]) -> Iterator[str]:
    """Yield the problems in the certificate of a valid verdict."""
    level = LEVELS[certificate["level"]]
    if level.order == "real-time" and not facts.has_real_time:
        yield "the history has no real-time order."
    elif "order" in certificate:
        # In a serial order, each transaction commits right after its start. That satisfies every level.
        schedule = product(certificate["order"], (START, COMMIT))
        yield from _check_schedule(facts, schedule, level.order)
    elif "schedule" in certificate and level.strength <= Strength.SNAPSHOT:
        yield from _check_schedule(facts, certificate["schedule"], level.order)
    elif "commits" in certificate and level.strength <= Strength.PARALLEL:
        txns = [facts.txns[index] for index in certificate["commits"]]
        yield from _check_commits(facts, txns, level, named_sources=certificate.get("writers"))
    elif "versions" in certificate and level.strength == Strength.PARALLEL:
        txns = _sort_by_versions(facts, certificate["versions"], level.order)
        yield from _check_commits(facts, txns, level, named_sources=None)
    else:
        yield "there is no order for this level."


# ── what every level requires ─────────────────────────────────────────────────────────────────────────────────────────


class _PlacedTxn(msgspec.Struct, frozen=True, gc=False):
    """A transaction, with the positions of its start and its commit in the certificate."""

    txn: Txn
    start: int
    commit: int


def _check_placement(facts: TxnHistory, placed: Sequence[_PlacedTxn], order: str) -> Iterator[str]:
    """Clauses 1 and 2. `order` is what the level respects: "session", "real-time" or nothing."""
    # 1. The right transactions are placed.
    places = {place.txn: place for place in placed}
    if len(places) < len(placed) or any(txn.kind == "fail" for txn in places):
        yield "the order has a transaction twice, or one that failed."
    for txn in facts.txns.values():
        if txn.kind == "ok" and txn not in places:
            yield f"transaction {txn.invoke} happened and is not in the order."

    # 2. A transaction starts after the commits that precede it.
    if order == "session":
        for txn, predecessors in _find_session_predecessors(places).items():
            for previous in predecessors:
                if places[previous].commit > places[txn].start:
                    yield f"in the order, transaction {txn.invoke} comes before {previous.invoke} of its session."
    if order == "real-time":
        last = None  # of the transactions that have ended, the one that commits last
        for index, txn in timeline(places):
            place = places[txn]
            if index == txn.response:
                if last is None or place.commit > last.commit:
                    last = place
            elif last is not None and place.start < last.commit:
                ended = last.txn.invoke
                yield f"in the order, transaction {txn.invoke} comes before {ended}, which completed before it began."


def _find_session_predecessors(txns: Iterable[Txn]) -> dict[Txn, list[Txn]]:
    """For each transaction, find the last ones of its session that had ended ok when it began. They may overlap."""
    predecessors = {}
    latest = defaultdict[Any, list[Txn]](list)  # by session
    for index, txn in timeline(txns):
        if index == txn.invoke:
            predecessors[txn] = latest[txn.session]
        elif txn.kind == "ok":
            overlapping = [other for other in latest[txn.session] if other.response > txn.invoke]
            latest[txn.session] = [*overlapping, txn]
    return predecessors


# ── serializability and snapshot isolation ───────────────────────────────────────────────────────────────────────────


def _check_schedule(facts: TxnHistory, schedule: Iterable[tuple[int, int]], order: str) -> Iterator[str]:
    """Clause 3. Replay the starts and the commits."""
    starts: dict[Txn, int] = {}
    placed = []
    written = defaultdict[bytes, list[bytes]](list)  # by key, the committed values in order
    last_commit: dict[bytes, int] = {}  # by key
    for position, (index, is_commit) in enumerate(with_deadline_checks(schedule)):
        txn = facts.txns[index]
        if not is_commit:
            starts[txn] = position
            for read in txn.reads:
                if read.value != _state_after(facts, read.key, written[read.key]):
                    yield f"transaction {index} does not read what was committed when it started."
            continue
        if txn.inconsistent_keys or any(last_commit.get(key, -1) > starts[txn] for key in txn.wrote):
            yield f"transaction {index} misses its own writes, or writes a key that changed after it started."
        for key, values in txn.wrote.items():
            written[key] += values
            last_commit[key] = position
        placed.append(_PlacedTxn(txn=txn, start=starts[txn], commit=position))
    yield from _check_placement(facts, placed, order)


def _state_after(facts: TxnHistory, key: bytes, written: Sequence[bytes]) -> tuple[bytes, ...] | bytes:
    if key in facts.lists:
        return tuple(written)
    return written[-1] if written else facts.initial[key]


# ── the weaker levels ────────────────────────────────────────────────────────────────────────────────────────────────


def _check_commits(facts: TxnHistory, txns: Sequence[Txn], level: LevelDefinition, named_sources: Any) -> Iterator[str]:
    """Check an order of commits; `named_sources` are the certificate's [reader, micro-op, key, writer], or None."""
    placed = [_PlacedTxn(txn=txn, start=position, commit=position) for position, txn in enumerate(txns)]
    yield from _check_placement(facts, placed, level.order)
    if level.strength == Strength.UNCOMMITTED:
        yield from _check_read_uncommitted(facts, txns)
    elif level.strength == Strength.COMMITTED:
        yield from _check_read_committed(facts, txns)
    else:
        yield from _check_weak_level(facts, txns, level, named_sources)


def _collect_writes(txns: Iterable[Txn]) -> defaultdict[bytes, list[bytes]]:
    """For each key, the values that the transactions write, in order."""
    written = defaultdict[bytes, list[bytes]](list)
    for txn in txns:
        for key, values in txn.wrote.items():
            written[key] += values
    return written


def _is_prefix(value: tuple[bytes, ...] | bytes, elements: Sequence[bytes]) -> bool:
    return value == tuple(elements[: len(value)])


def _check_read_uncommitted(facts: TxnHistory, txns: Sequence[Txn]) -> Iterator[str]:
    """Clause 4."""
    positions = {txn: position for position, txn in enumerate(txns)}
    acknowledged = [txn for txn in txns if txn.kind == "ok"]
    written = _collect_writes(acknowledged)
    for txn in acknowledged:
        check_deadline()
        for read in txn.reads:
            versions = [(read.key, element) for element in read.elements]
            is_written = all(each in facts.writers or facts.may_be_aborted_read(txn, *each) for each in versions)
            if not is_written and read.value != facts.initial[read.key]:
                yield f"transaction {txn.invoke} reads a value that was never written."
            if isinstance(read.value, tuple):
                acknowledged_elements = facts.keep_acknowledged(read.key, read.value)
                if not _is_prefix(acknowledged_elements, written[read.key]):
                    yield f"transaction {txn.invoke} reads a list whose elements are not in the order of commits."
        for key in txn.wrote:
            if any(positions[other] > positions[txn] for other in facts.overwritten_by(txn, key)):
                yield f"transaction {txn.invoke} overwrites what is committed after it."


def _check_read_committed(facts: TxnHistory, txns: Sequence[Txn]) -> Iterator[str]:
    """Clause 5."""
    committed: set[tuple[bytes, bytes]] = set()  # (key, the last value that a transaction wrote to it)
    written = defaultdict[bytes, list[bytes]](list)
    for txn in txns:
        check_deadline()
        if txn.inconsistent_keys:
            yield f"transaction {txn.invoke} misses its own writes."
        for read in txn.reads:
            if not facts.is_initial(read) and (read.key, read.elements[-1]) not in committed:
                yield f"transaction {txn.invoke} reads a value that was not committed before it."
            if read.key in facts.lists and not _is_prefix(read.value, written[read.key]):
                yield f"transaction {txn.invoke} reads a list whose elements are not in the order of commits."
        for key, values in txn.wrote.items():
            committed.add((key, values[-1]))
            written[key] += values


def _check_weak_level(
    facts: TxnHistory, txns: Sequence[Txn], level: LevelDefinition, named_sources: Any
) -> Iterator[str]:
    """Clause 6. Find the source of each read, and check that it committed the value."""
    written = _collect_writes(txns)
    named = {(reader, micro_op, json_of(key)): writer for reader, micro_op, key, writer in named_sources or ()}
    sources: dict[Txn, dict[ExternalRead, Txn | None]] = {}
    for txn in txns:
        sources[txn] = {}
        for read in txn.reads:
            check_deadline()
            if named_sources is None:
                [source] = facts.sources(read)
            else:
                index = _look_up_source(named, txn, read)
                source = None if index is None else facts.txns[index]
            if not _explains(facts, source, read):
                yield f"transaction {txn.invoke} reads a value that its source did not commit."
            if read.key in facts.lists and not _is_prefix(read.value, written[read.key]):
                yield f"transaction {txn.invoke} reads a list whose elements are not in the order of commits."
            sources[txn][read] = source
    yield from _check_visibility(sources, level)


def _explains(facts: TxnHistory, source: Txn | None, read: ExternalRead) -> bool:
    if source is None:
        return facts.is_initial(read)
    return source.wrote[read.key][-1] == read.elements[-1]


def _look_up_source(named: Mapping[tuple[int, int, bytes], int | None], txn: Txn, read: ExternalRead) -> int | None:
    """The invocation of a read's source, or None. The certificate may name only the first of several equal reads."""
    if (txn.invoke, read.micro_op, read.key) in named:
        return named[txn.invoke, read.micro_op, read.key]
    first = next(other for other in txn.reads if other.key == read.key and other.value == read.value)
    return named.get((txn.invoke, first.micro_op, read.key))


def _check_visibility(
    sources: Mapping[Txn, Mapping[ExternalRead, Txn | None]], level: LevelDefinition
) -> Iterator[str]:
    """Clause 6: no newer write is visible. `sources` is in commit order; the source None is the initial state."""
    positions = {txn: position for position, txn in enumerate([None, *sources])}
    predecessors = _find_session_predecessors(sources) if level.order else {}
    writers = defaultdict[bytes, list[Txn]](list)  # by key, those that have committed so far
    past = defaultdict[Txn | None, int](int)  # the causal past of each transaction, with one bit per position

    def is_visible(writer: Txn, reader: Txn, read: ExternalRead) -> bool:
        if level.strength >= Strength.CAUSAL:
            return bool((past[reader] >> positions[writer]) & 1)
        if level.strength == Strength.ATOMIC:
            is_in_session = bool(level.order) and writer.precedes_in_session(reader)
            return is_in_session or writer in sources[reader].values()
        return any(source is writer and other.micro_op < read.micro_op for other, source in sources[reader].items())

    for txn, source_of in sources.items():
        check_deadline()
        if txn.inconsistent_keys or any(positions[source] >= positions[txn] for source in source_of.values()):
            yield f"transaction {txn.invoke} misses its own writes, or reads what is committed after it."
        if level.strength >= Strength.CAUSAL:
            seen_directly = [*predecessors.get(txn, ()), *source_of.values()]
            if level.strength == Strength.PARALLEL:
                seen_directly += [writers[key][-1] for key in txn.wrote if writers[key]]
            for other in seen_directly:
                past[txn] |= past[other] | (1 << positions[other])
        for read, source in source_of.items():
            for newer in reversed(writers[read.key]):
                if newer is source:
                    break
                # A newer write of the same value would explain the read just as well.
                if is_visible(newer, txn, read) and newer.wrote[read.key][-1] != read.value:
                    yield f"transaction {txn.invoke} must see {newer.invoke}, but reads an older version of a key."
        for key in txn.wrote:
            writers[key].append(txn)


def _sort_by_versions(facts: TxnHistory, entries: Iterable[Mapping[str, Any]], order: str) -> list[Txn]:
    """Derive an order of commits from reads, the version order of each key, and sessions if `order` requires them.

    Raises:
        ValueError: The versions are not those that were written, or the dependencies form a cycle.
    """
    txns = [txn for txn in facts.txns.values() if facts.happened(txn)]
    version_orders = {json_of(entry["key"]): entry["order"] for entry in entries}
    writers = group((key, txn.invoke) for txn in txns for key in txn.wrote)
    graph = TopologicalSorter[int]()
    for key in writers:
        if sorted(version_orders[key]) != writers[key]:
            raise ValueError(f"the versions of key {key.decode()} are not those that were written")
        for first, then in pairwise(version_orders[key]):
            graph.add(then, first)
    for txn, previous in _find_session_predecessors(txns).items():
        before = [source for read in txn.reads for source in facts.sources(read)]
        if order:
            before += previous
        graph.add(txn.invoke, *(other.invoke for other in before if other is not None))
    return [facts.txns[index] for index in graph.static_order()]
