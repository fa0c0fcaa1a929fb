"""Re-checks anomalies of transactions where several of them may have written the value that was read.

The certificate (rule txn-witness) names a few transactions and reads that no order explains, and the verifier tries all
their orders. The rest of the history is irrelevant if no other transaction can have written what these reads returned.

A large witness has too many orders. There the verifier first derives what must precede what, and looks for a cycle.
"""

from collections.abc import Iterator
from itertools import product
from typing import Any, Final

from splitbrain.checkers.certificates.events import group, json_of
from splitbrain.checkers.certificates.orders import reachable
from splitbrain.checkers.certificates.transaction_facts import Facts, Level, Read, Strength, Txn
from splitbrain.harness.base.deadline import checkpoint

CONFIGURATIONS: Final = 300_000
SEARCHED_MAX: Final = 12
"""A witness with more transactions is large."""


class Witness:
    """The `ops` (invocations) and `reads` ([invocation, step, key, value]) of a certificate."""

    def __init__(self, facts: Facts, certificate: dict[str, Any], level: Level) -> None:
        self.facts, self.level = facts, level
        self.txns = [facts.txns[index] for index in certificate["ops"]]
        self.reads = group((facts.txns[i], Read(n, json_of(k), json_of(v))) for i, n, k, v in certificate["reads"])
        keys = {read.key for reads in self.reads.values() for read in reads}
        self.writes: dict[Any, dict[bytes, bytes]] = {None: facts.initial}  # None is the initial state
        self.writes |= {txn: {key: txn.wrote[key][-1] for key in keys & txn.wrote.keys()} for txn in self.txns}
        self.earlier = {txn: {other for other in self.txns if self._precedes(other, txn)} for txn in self.txns}

    def is_confirmed(self) -> bool:
        """Whether no order of the transactions explains the reads, whatever all other transactions did."""
        for txn, read in ((txn, read) for txn, reads in self.reads.items() for read in reads):
            if txn not in self.txns or read not in txn.reads or self._has_other_writer(txn, read):
                return False
        if len(self.txns) > SEARCHED_MAX and self.has_forced_cycle():
            return True
        needed = {txn for txn in self.txns if txn.kind == "ok"}
        if self.level.strength < Strength.SNAPSHOT:
            return not any(needed <= dict(order).keys() for order in reachable([()], self._commit, CONFIGURATIONS))
        return not any(needed <= done for done, _, _ in reachable([(frozenset(),) * 3], self._run, CONFIGURATIONS))

    def _precedes(self, first: Txn, then: Txn) -> bool:
        """Whether the level demands this order."""
        if self.level.order == "real-time":
            return first.kind == "ok" and first.response < then.invoke
        return self.level.order == "session" and first.precedes(then)

    def _has_other_writer(self, reader: Txn, read: Read) -> bool:
        """Whether a read may have returned the write of a transaction outside the witness."""
        visible = self.earlier[reader] if self.level.strength > Strength.MONOTONIC else ()
        return any(
            not any(read.key in txn.wrote and self._precedes(writer, txn) for txn in visible)  # not overwritten
            for writer in self.facts.writers.get((read.key, read.value), ())
            if writer not in self.txns and writer.wrote[read.key][-1] == read.value
            if not self._precedes(reader, writer)
        )

    def has_forced_cycle(self) -> bool:
        """Whether the arcs that every valid order must have form a cycle."""
        # A transaction stands for its start. Only under snapshot isolation is its commit a node of its own.
        commit = {txn: (txn, "commit") if self.level.strength == Strength.SNAPSHOT else txn for txn in self.writes}
        past = {node: set[Any]() for node in (*commit, *commit.values())}
        past |= {commit[txn]: {txn} for txn in self.txns if commit[txn] is not txn}
        while arcs := [(a, b) for txn in self.txns for a, b in self._force_arcs(txn, commit, past) if a not in past[b]]:
            checkpoint()
            for first, then in ((a, b) for a, b in arcs if a not in past[b]):
                for node in [then, *(later for later in past if then in past[later])]:
                    past[node] |= past[first] | {first}
        return any(node in past[node] for node in past)

    def _force_arcs(self, txn: Txn, commit: dict[Any, Any], past: dict[Any, set[Any]]) -> Iterator[tuple[Any, Any]]:
        """Yield the arcs that a transaction forces, given the nodes that are known to precede each node."""
        others = [other for other in self.txns if other is not txn and other.kind == txn.kind == "ok"]
        # Two writers of a key don't overlap: one that starts before this commit also commits before this start.
        rivals = [other for other in others if other in past[commit[txn]] and other.conflicts_with(txn)]
        yield from ((commit[other], txn) for other in (None, *self.earlier[txn], *rivals))
        for _, key, value in self.reads.get(txn, ()):
            checkpoint()
            # At the weak levels, a read need not see a writer that precedes it.
            writers = {commit[w] for w in others if key in w.wrote and self.level.strength >= Strength.SNAPSHOT}
            overwritten = set[Any]().union(*(past[writer] for writer in writers & past[txn]))
            equal = {commit[w] for w, wrote in self.writes.items() if w is not txn and wrote.get(key) == value}
            # A read that has no possible source left gets its own transaction, which closes a cycle.
            source, *alternatives = [node for node in equal - overwritten if txn not in past[node]] or [txn]
            if not alternatives:
                yield source, txn
                yield from ((writer, source) for writer in (writers & past[txn]) - {source})
                yield from ((txn, writer) for writer in writers if source in past[writer])

    def _run(self, configuration: Any) -> Iterator[Any]:
        """Snapshot isolation and serializability: start or commit one more transaction, in every possible way."""
        done, running, items = configuration
        store = dict(items)
        for txn in self.txns:
            committed = done | {txn}, running - {txn}, frozenset((store | self.writes[txn]).items())
            if txn in running:
                yield committed
            elif txn not in done and self.earlier[txn] <= done and not any(map(txn.conflicts_with, running)):
                if any(store.get(key, self.facts.initial[key]) != value for _, key, value in self.reads.get(txn, ())):
                    continue
                yield committed if self.level.strength == Strength.SERIAL else (done, running | {txn}, items)

    def _commit(self, order: Any) -> Iterator[Any]:
        """Weak levels: append one more (transaction, the transactions it sees) to the order, in every possible way."""
        views = dict(order)
        for txn in self.txns:
            if txn not in views and self.earlier[txn] <= views.keys():
                yield from ((*order, (txn, view)) for view in self._possible_views(txn, views))

    def _possible_views(self, txn: Txn, views: dict[Txn, frozenset[Txn]]) -> Iterator[frozenset[Txn]]:
        """Yield what a transaction sees, for each choice of sources for its reads that the level allows."""
        reads, strength = self.reads.get(txn, []), self.level.strength
        # Position 0 in the order is the initial state.
        order: list[Any] = [None, *views]
        candidates = [[i for i, t in enumerate(order) if self.writes[t].get(key) == value] for _, key, value in reads]
        conflicts = [other for other in views if strength == Strength.PARALLEL and other.conflicts_with(txn)]
        for sources in product(*candidates):
            view = frozenset([*self.earlier[txn], *conflicts, *(order[source] for source in sources if source)])
            if strength >= Strength.CAUSAL:
                view = view.union(*(views[other] for other in view))
            for (step, key, value), source in zip(reads, sources, strict=True):
                read_before = {order[i] for read, i in zip(reads, sources, strict=True) if read.step < step}
                newer = {other for other in order[source + 1 :] if self.writes[other].get(key, value) != value}
                visible = view if strength > Strength.MONOTONIC else read_before
                if strength > Strength.COMMITTED and newer & visible:
                    break
            else:
                yield view
