"""Re-checks valid verdicts on transactions: replays the order in the certificate and checks every read against it.

The certificate has one of these fields:

    order      a serial order
    schedule   snapshot isolation: [invocation, 0] for each start and [invocation, 1] for each commit
    commits    an order of commits; at the weak levels, where values repeat, `writers` names the source of each read
    versions   parallel snapshot isolation: the writers of each key, in order

The weak levels, from monotonic atomic view to parallel snapshot isolation, share one axiom (Biswas and Enea 2019):
a read returns the newest of the writes that are visible to it. They differ only in what is visible.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from graphlib import TopologicalSorter
from itertools import pairwise
from typing import Any

from splitbrain.checkers.certificates.events import group, json_of, timeline
from splitbrain.checkers.certificates.transaction_facts import LEVELS, Facts, Level, Read, Strength, Txn
from splitbrain.harness.base.deadline import checkpoint


def check_order(facts: Facts, certificate: Mapping[str, Any]) -> Iterator[str]:
    """Yield what is wrong with a certificate. Only the first problem is meaningful."""
    level = LEVELS[certificate["level"]]
    strength, order = level
    if order == "real-time" and not facts.real_time:
        yield "the history has no real-time order."
    elif "order" in certificate:
        yield from _check_schedule(facts, [(index, end) for index in certificate["order"] for end in (0, 1)], order)
    elif "schedule" in certificate and strength == Strength.SNAPSHOT:
        yield from _check_schedule(facts, certificate["schedule"], order)
    elif "commits" in certificate and strength <= Strength.PARALLEL:
        txns = [facts.txns[index] for index in certificate["commits"]]
        yield from _check_commits(facts, txns, level, certificate.get("writers"))
    elif "versions" in certificate and strength == Strength.PARALLEL:
        yield from _check_commits(facts, _sort_by_versions(facts, certificate["versions"], order), level, None)
    else:
        yield "there is no order for this level."


def _check_spans(facts: Facts, spans: Sequence[tuple[Txn, int, int]], order: str) -> Iterator[str]:
    """Check that (transaction, position of start, position of commit) are complete and respect the level's order."""
    starts, commits = {txn: start for txn, start, _ in spans}, {txn: commit for txn, _, commit in spans}
    if len(starts) < len(spans) or any(txn.kind == "fail" for txn in starts):
        yield "the order has a transaction twice, or one that failed."
    if missing := [txn.invoke for txn in facts.txns.values() if txn.kind == "ok" and txn not in starts]:
        yield f"the transaction of event {missing[0]} happened and is not in the order."
    for txn, previous in _session_predecessors(starts).items() if order == "session" else ():
        if previous is not None and commits[previous] > starts[txn]:
            yield f"in the order, event {txn.invoke} comes before event {previous.invoke} of its session."
    latest = (-1, -1)  # (commit, invocation) of the completed transaction that commits last
    for moment, txn in timeline(starts) if order == "real-time" else ():
        if moment == txn.response:
            latest = max(latest, (commits[txn], txn.invoke))
        elif starts[txn] < latest[0]:
            yield f"in the order, event {txn.invoke} comes before event {latest[1]}, which was over when it began."


def _session_predecessors(txns: Iterable[Txn]) -> dict[Txn, Txn | None]:
    """For each transaction, the last one before it in its session that ended ok."""
    previous, last = {}, dict[Any, Txn]()
    for txn in sorted(txns, key=lambda txn: txn.invoke):
        previous[txn] = last.get(txn.session)
        if txn.kind == "ok":
            last[txn.session] = txn
    return previous


def _check_schedule(facts: Facts, steps: Iterable[tuple[int, int]], order: str) -> Iterator[str]:
    """Replay starts and commits: a transaction reads at its start, and the first of two concurrent writers wins."""
    started, spans, last_commit = {}, [], dict[bytes, int]()
    written = defaultdict[bytes, list[bytes]](list)
    for moment, (index, is_commit) in enumerate(steps):
        checkpoint()
        txn = facts.txns[index]
        if not is_commit:
            started[txn] = moment
            for _, key, value in txn.reads:
                if value != (tuple(written[key]) if key in facts.lists else (written[key] or [facts.initial[key]])[-1]):
                    yield f"event {index} does not read what was committed when it started."
            continue
        if txn.torn or any(last_commit.get(key, -1) > started[txn] for key in txn.wrote):
            yield f"event {index} misses its own writes, or writes a key that changed after it started."
        for key, values in txn.wrote.items():
            written[key] += values
            last_commit[key] = moment
        spans.append((txn, started[txn], moment))
    yield from _check_spans(facts, spans, order)


def _check_commits(facts: Facts, txns: Sequence[Txn], level: Level, writers: Any) -> Iterator[str]:
    """Check an order of commits; `writers` are the certificate's [reader, step, key, writer], or None."""
    yield from _check_spans(facts, [(txn, i, i) for i, txn in enumerate(txns)], level.order)
    if level.strength == Strength.UNCOMMITTED:
        yield from _check_uncommitted(facts, txns)
        return
    if level.strength == Strength.COMMITTED:
        yield from _check_committed(facts, txns)
        return
    appended = group((key, value) for txn in txns for key in txn.wrote for value in txn.wrote[key])
    named = {(reader, step, json_of(key)): writer for reader, step, key, writer in writers or ()}
    sources: dict[Txn, dict[Read, Any]] = {txn: {} for txn in txns}
    for txn, read in [(reader, read) for reader in txns for read in reader.reads]:
        checkpoint()
        if writers is None:
            [source] = facts.sources(read)
        else:
            # The certificate may name only the first of several equal reads.
            first = next(step for step, key, value in txn.reads if (key, value) == (read.key, read.value))
            index = named.get((txn.invoke, read.step, read.key), named.get((txn.invoke, first, read.key)))
            source = None if index is None else facts.txns[index]
        is_initial = read.value in ((), facts.initial[read.key])
        if not (source.wrote[read.key][-1] == read.elements[-1] if source else is_initial):
            yield f"event {txn.invoke} reads a value that its source did not commit."
        if read.key in facts.lists and tuple(appended.get(read.key, [])[: len(read.value)]) != read.value:
            yield f"event {txn.invoke} reads a list whose elements are not in the order of commits."
        sources[txn][read] = source
    yield from _check_visibility(sources, level)


def _check_visibility(sources: Mapping[Txn, Mapping[Read, Any]], level: Level) -> Iterator[str]:
    """Check the axiom of the weak levels. `sources` is in commit order; the source None is the initial state."""
    position = {txn: i for i, txn in enumerate([None, *sources])}
    strength = level.strength
    previous = _session_predecessors(sources) if level.order else dict.fromkeys(sources)
    writers = defaultdict[bytes, list[Txn]](list)
    past = defaultdict[Any, int](int)  # the causal past of each transaction, with one bit per position
    for txn, reads in sources.items():
        checkpoint()
        if txn.torn or any(position[source] >= position[txn] for source in reads.values()):
            yield f"event {txn.invoke} misses its own writes, or reads what is committed after it."
        conflicts = [other for key in txn.wrote for other in writers[key][-1:] if strength == Strength.PARALLEL]
        for other in (previous[txn], *reads.values(), *conflicts) if strength >= Strength.CAUSAL else ():
            past[txn] |= past[other] | 1 << position[other]
        for read, source in reads.items():
            for newer in reversed(writers[read.key]):
                if newer is source:
                    break
                if strength >= Strength.CAUSAL:
                    visible = bool(past[txn] >> position[newer] & 1)
                elif strength == Strength.ATOMIC:
                    visible = (bool(level.order) and newer.precedes(txn)) or newer in reads.values()
                else:
                    read_before = [reads[other] for other in reads if other.step < read.step]
                    visible = newer in read_before
                if visible and newer.wrote[read.key][-1] != read.value:
                    yield f"event {txn.invoke} must see event {newer.invoke}, but reads an older version of a key."
        for key in txn.wrote:
            writers[key].append(txn)


def _check_uncommitted(facts: Facts, txns: Sequence[Txn]) -> Iterator[str]:
    """Read uncommitted: each value that was read was written, and acknowledged writes follow the order of commits."""
    position = {txn: i for i, txn in enumerate(txns)}
    acknowledged = [txn for txn in txns if txn.kind == "ok"]
    appended = group((key, value) for txn in acknowledged for key in txn.wrote for value in txn.wrote[key])
    for txn in acknowledged:
        checkpoint()
        for read in txn.reads:
            versions = [(read.key, element) for element in read.elements]
            is_written = all(version in facts.writers or version in facts.failed for version in versions)
            if not is_written and read.value != facts.initial[read.key]:
                yield f"event {txn.invoke} reads a value that nobody wrote."
            if isinstance(read.value, tuple):
                lasting = facts.without_dirty(read.key, read.value)
                if tuple(appended.get(read.key, [])[: len(lasting)]) != lasting:
                    yield f"event {txn.invoke} reads a list whose elements are not in the order of commits."
        if any(position[other] > position[txn] for key in txn.wrote for other in facts.overwritten_by(txn, key)):
            yield f"event {txn.invoke} overwrites what is committed after it."


def _check_committed(facts: Facts, txns: Sequence[Txn]) -> Iterator[str]:
    """Read committed: each read returns the initial state, or a state that an earlier commit left."""
    left: set[tuple[bytes, bytes]] = set()
    appended = defaultdict[bytes, list[bytes]](list)
    for txn in txns:
        checkpoint()
        if txn.torn:
            yield f"event {txn.invoke} misses its own writes."
        for read in txn.reads:
            is_initial = read.value in ((), facts.initial[read.key])
            if not is_initial and (read.key, read.elements[-1]) not in left:
                yield f"event {txn.invoke} reads a value that was not committed before it."
            if read.key in facts.lists and tuple(appended[read.key][: len(read.value)]) != read.value:
                yield f"event {txn.invoke} reads a list whose elements are not in the order of commits."
        for key, values in txn.wrote.items():
            left.add((key, values[-1]))
            appended[key] += values


def _sort_by_versions(facts: Facts, entries: Iterable[Mapping[str, Any]], order: str) -> list[Txn]:
    """Derive an order of commits from reads, the version order of each key, and sessions if `order` keeps them.

    Raises:
        ValueError: The versions are not those that were written, or the dependencies form a cycle.
    """
    txns = [*filter(facts.happened, facts.txns.values())]
    orders = {json_of(entry["key"]): entry["order"] for entry in entries}
    graph = TopologicalSorter[Any]()
    for key, writers in group((key, txn.invoke) for txn in txns for key in txn.wrote).items():
        if sorted(orders[key]) != writers:
            raise ValueError(f"the versions of key {key.decode()} are not those that were written")
        for first, then in pairwise(orders[key]):
            graph.add(then, first)
    for txn, previous in _session_predecessors(txns).items():
        before = [source for read in txn.reads for source in facts.sources(read)]
        if order:
            before.append(previous)
        graph.add(txn.invoke, *(other.invoke for other in before if other is not None))
    return [facts.txns[index] for index in graph.static_order()]
