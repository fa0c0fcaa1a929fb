"""Verifies anomalies of transactions where several of them may have written the value that was read.

Definition (Biswas and Enea 2019; see `transaction_levels`). A history satisfies a level if there is an order of
commits, and a source for each read, such that each read returns the newest write that is visible to it.

The certificate (rule txn-witness) names a few transactions and reads that no order explains, and the verifier tries all
their orders. The rest of the history is irrelevant if no other transaction can have written what these reads returned.

A large witness has too many orders. There the verifier first looks for a cycle among the arcs that every order has:

1. the initial state, and the transactions that sessions or real time put before a transaction, commit before it starts;
2. two committed writers of a key do not overlap: if one starts before the other commits, it commits before the other
   starts;
3. the only possible source of a read commits before the reader starts, and a read without one is a cycle by itself;
4. from snapshot isolation on, no other writer of the key commits between that source and the reader.
"""

from collections.abc import Iterator, Mapping, Sequence
from itertools import product
from typing import Any, Final, NamedTuple, TypeAlias

from splitbrain.base.deadline import check_deadline
from splitbrain.checkers.certificates.events import json_of
from splitbrain.checkers.certificates.orders import reachable
from splitbrain.checkers.certificates.transaction_facts import ExternalRead, Txn, TxnHistory
from splitbrain.checkers.certificates.transaction_levels import LevelDefinition, Strength

CONFIGURATIONS_MAX: Final = 300_000
SMALL_WITNESS_MAX: Final = 12
"""A witness with more transactions is large."""

_CommitOrder: TypeAlias = tuple[tuple[Txn, frozenset[Txn]], ...]
"""Each transaction that has committed, with those that it sees."""


class _SnapshotStore(NamedTuple):
    """A store in the middle of a schedule. `values` has (key, value) for each key that was written."""

    committed: frozenset[Txn] = frozenset()
    active: frozenset[Txn] = frozenset()
    values: frozenset[tuple[bytes, bytes]] = frozenset()


class WitnessOrders:
    """The orders of a certificate's `ops` (invocations), given its `reads` ([invocation, micro-op, key, value]).

    Attributes:
        writes: The final writes of each transaction to the keys that are read. None stands for the initial state.
        predecessors: For each transaction, those that the level's sessions or real time put before it.
    """

    def __init__(self, facts: TxnHistory, certificate: Mapping[str, Any], level: LevelDefinition) -> None:
        self.facts = facts
        self.level = level
        self.txns = [facts.txns[index] for index in certificate["ops"]]
        self.reads: dict[Txn, list[ExternalRead]] = {}
        keys = set()
        for index, micro_op, key, value in certificate["reads"]:
            read = ExternalRead(micro_op=micro_op, key=json_of(key), value=json_of(value))
            self.reads.setdefault(facts.txns[index], []).append(read)
            keys.add(read.key)
        self.writes: dict[Txn | None, dict[bytes, bytes]] = {None: facts.initial}
        self.predecessors: dict[Txn, set[Txn]] = {}
        for txn in self.txns:
            self.writes[txn] = {key: values[-1] for key, values in txn.wrote.items() if key in keys}
            self.predecessors[txn] = {other for other in self.txns if self._must_precede(other, txn)}

    def is_confirmed(self) -> bool:
        """Whether no order of the transactions explains the reads, regardless of all other transactions."""
        for txn, reads in self.reads.items():
            for read in reads:
                if txn not in self.txns or read not in txn.reads or self.has_other_writer(txn, read):
                    return False
        if len(self.txns) > SMALL_WITNESS_MAX and self.has_forced_cycle():
            return True
        required = {txn for txn in self.txns if txn.kind == "ok"}
        if self.level.strength >= Strength.SNAPSHOT:
            stores = reachable([_SnapshotStore()], self._extend_schedule, CONFIGURATIONS_MAX)
            return not any(required <= store.committed for store in stores)
        orders = reachable([()], self._extend_commit_order, CONFIGURATIONS_MAX)
        return not any(required <= dict(order).keys() for order in orders)

    def _must_precede(self, first: Txn, then: Txn) -> bool:
        if self.level.order == "real-time":
            return first.kind == "ok" and first.response < then.invoke
        return self.level.order == "session" and first.precedes_in_session(then)

    def has_other_writer(self, reader: Txn, read: ExternalRead) -> bool:
        """Whether a read may have returned the write of a transaction outside the witness."""
        visible = self.predecessors[reader] if self.level.strength >= Strength.ATOMIC else set()
        if isinstance(read.value, tuple):
            return False  # a witness has only reads of registers
        for writer in self.facts.writers.get((read.key, read.value), ()):
            if writer in self.txns or writer.wrote[read.key][-1] != read.value:
                continue
            is_too_late = self._must_precede(reader, writer)
            is_overwritten = any(read.key in txn.wrote and self._must_precede(writer, txn) for txn in visible)
            if not is_too_late and not is_overwritten:
                return True
        return False

    # ── snapshot isolation and serializability: every schedule ───────────────────────────────────────────────────────

    def _extend_schedule(self, store: _SnapshotStore) -> Iterator[_SnapshotStore]:
        """Start or commit one more transaction, in every possible way."""
        values = dict(store.values)
        for txn in self.txns:
            if txn not in store.active and not self._may_start(txn, store, values):
                continue
            # Under serializability, a transaction commits as soon as it starts.
            if txn in store.active or self.level.strength == Strength.SERIAL:
                new_values = values | self.writes[txn]
                yield _SnapshotStore(
                    committed=store.committed | {txn},
                    active=store.active - {txn},
                    values=frozenset(new_values.items()),
                )
            else:
                yield store._replace(active=store.active | {txn})

    def _may_start(self, txn: Txn, store: _SnapshotStore, values: Mapping[bytes, bytes]) -> bool:
        if txn in store.committed or not self.predecessors[txn] <= store.committed:
            return False
        if any(txn.conflicts_with(other) for other in store.active):
            return False
        reads = self.reads.get(txn, ())
        return all(read.value == values.get(read.key, self.facts.initial[read.key]) for read in reads)

    # ── the weak levels: every order of commits, and every choice of sources ─────────────────────────────────────────

    def _extend_commit_order(self, order: _CommitOrder) -> Iterator[_CommitOrder]:
        """Commit one more transaction, in every possible way."""
        views = dict(order)
        for txn in self.txns:
            if txn not in views and self.predecessors[txn] <= views.keys():
                for view in self._list_views(txn, views):
                    yield (*order, (txn, view))

    def _list_views(self, txn: Txn, views: Mapping[Txn, frozenset[Txn]]) -> Iterator[frozenset[Txn]]:
        """Yield a transaction's visible set, for each choice of sources for its reads that the level allows."""
        reads = self.reads.get(txn, [])
        commits = [None, *views]
        candidates = []
        for read in reads:
            candidates.append([writer for writer in commits if self.writes[writer].get(read.key) == read.value])
        always_seen = set(self.predecessors[txn])
        if self.level.strength == Strength.PARALLEL:
            always_seen.update(other for other in views if other.conflicts_with(txn))
        for sources in product(*candidates):
            view = frozenset(always_seen).union(source for source in sources if source is not None)
            if self.level.strength >= Strength.CAUSAL:
                view = view.union(*(views[other] for other in view))
            if not self._misses_visible_write(list(zip(reads, sources, strict=True)), commits, view):
                yield view

    def _misses_visible_write(
        self, choices: Sequence[tuple[ExternalRead, Txn | None]], commits: list[Txn | None], view: frozenset[Txn]
    ) -> bool:
        """Whether one of the pairs (read, source) must see another value that was committed after its source."""
        if self.level.strength <= Strength.COMMITTED:
            return False
        for read, source in choices:
            visible: frozenset[Txn | None] = view
            if self.level.strength == Strength.MONOTONIC:
                visible = frozenset(writer for earlier, writer in choices if earlier.micro_op < read.micro_op)
            for newer in commits[commits.index(source) + 1 :]:
                writes = self.writes[newer]
                if newer in visible and read.key in writes and writes[read.key] != read.value:
                    return True
        return False

    # ── a large witness: what must precede what ──────────────────────────────────────────────────────────────────────

    def has_forced_cycle(self) -> bool:
        """Whether the arcs that every valid order must have form a cycle.

        A transaction stands for its start. Only under snapshot isolation is its commit a separate node.
        """
        # Invariant: past[node] has the nodes that are known to precede it, directly or not.
        past: dict[Any, set[Any]] = {}
        for txn in self.writes:
            past[txn] = set()
            commit = self._commit_of(txn)
            if commit is not txn:
                past[commit] = set() if txn is None else {txn}
        has_grown = True
        while has_grown:
            check_deadline()
            has_grown = False
            arcs = [arc for txn in self.txns for arc in self._list_forced_arcs(txn, past)]
            for first, then in arcs:
                if first not in past[then]:
                    _add_arc(past, first, then)
                    has_grown = True
        return any(node in past[node] for node in past)

    def _commit_of(self, txn: Txn | None) -> Any:
        return (txn, "commit") if self.level.strength == Strength.SNAPSHOT else txn

    def _list_forced_arcs(self, txn: Txn, past: Mapping[Any, set[Any]]) -> Iterator[tuple[Any, Any]]:
        """Yield the arcs that a transaction forces, given the nodes that are known to precede each node."""
        # 1. Its predecessors.
        for earlier in (None, *self.predecessors[txn]):
            yield self._commit_of(earlier), txn
        # Only transactions that certainly committed constrain each other.
        others = [other for other in self.txns if other is not txn and other.kind == "ok" and txn.kind == "ok"]
        # 2. Writers of the same key.
        started_before_commit = past[self._commit_of(txn)]
        for other in others:
            if other in started_before_commit and other.conflicts_with(txn):
                yield self._commit_of(other), txn
        # 3 and 4. Its reads.
        for read in self.reads.get(txn, ()):
            check_deadline()
            writers: set[Any] = set()  # at the weak levels, a read need not see a writer that precedes it
            if self.level.strength >= Strength.SNAPSHOT:
                writers = {self._commit_of(other) for other in others if read.key in other.wrote}
            yield from self._list_arcs_of_read(txn, read, writers, past)

    def _list_arcs_of_read(
        self, txn: Txn, read: ExternalRead, writers: set[Any], past: Mapping[Any, set[Any]]
    ) -> Iterator[tuple[Any, Any]]:
        """If a read has only one possible source, none of `writers` commits between that and the read."""
        earlier_writers = writers & past[txn]
        overwritten = set[Any]().union(*(past[writer] for writer in earlier_writers))
        sources = []
        for other, writes in self.writes.items():
            if other is not txn and writes.get(read.key) == read.value:
                commit = self._commit_of(other)
                if commit not in overwritten and txn not in past[commit]:
                    sources.append(commit)
        if not sources:
            yield txn, txn  # nothing explains the read: a cycle
        elif len(sources) == 1:
            [source] = sources
            yield source, txn
            for writer in earlier_writers - {source}:
                yield writer, source
            for writer in writers:
                if source in past[writer]:
                    yield txn, writer


def _add_arc(past: dict[Any, set[Any]], first: Any, then: Any) -> None:
    """Put `first` and its past before `then` and all that follows it."""
    followers = [node for node in past if then in past[node]]
    for node in (then, *followers):
        past[node] |= past[first] | {first}
