"""Verifies the edges, cycles and proofs in certificates of transactions.

Definition (Adya, "Weak consistency", 1999). Transactions depend on each other through what they read and write, and
each isolation level forbids some cycles of these dependencies:

1. every level forbids a cycle without rw edges, except that read uncommitted allows those with wr or cm edges;
2. the levels up to causal forbid a cycle with an rw edge if its reader returned the initial state, although the rest of
   the cycle makes the writer visible to it;
3. parallel snapshot isolation forbids a cycle with one rw edge;
4. snapshot isolation forbids a cycle without two adjacent rw edges (Fekete et al., "Making snapshot isolation
   serializable", 2005);
5. serializability forbids every cycle.

An edge [first, then, kind, key] says that `first` must precede `then`:

    rt  `first` completed before `then` began; only if the level respects real time
    so  `first` came earlier in the same session; only if the level respects sessions or real time
    wr  `then` read what `first` wrote
    ww  `then` wrote a later version than `first`
    rw  `first` read a version before the one that `then` wrote
    cm  [first, then, "cm", key, reader, path]: the reader saw `first` by the path, yet read the version of `then`

A list shows the order of its elements, and elements that it lacks were appended later. Under read uncommitted only
acknowledged transactions count, since reads may show aborted ones. A register shows less: a transaction
that reads a version and writes the key comes after that version. A proof decides the order of other versions:

    decisions     each says that the version of `first` precedes that of `then` in `key`, because the opposite order
                  would give the first of `edges`, which form a forbidden cycle
    edges         after the decisions, a forbidden cycle; or else
    split, cases  two writers of a key, and a proof for each order of their versions

A path of wr and so edges makes its first transaction visible to its last:

    monotonic atomic view   if it is one wr edge, and the reader took that edge in an earlier micro-op
    read atomic             if it is one edge
    causal                  always
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import pairwise
from typing import Any, NamedTuple

from splitbrain.checkers.certificates.events import json_of
from splitbrain.checkers.certificates.transaction_facts import ExternalRead, Txn, TxnHistory
from splitbrain.checkers.certificates.transaction_levels import LevelDefinition, Strength


class _ClaimedEdge(NamedTuple):
    """An edge of a certificate. `rest` is [reader, path] for the kind "cm"."""

    first: int
    then: int
    kind: str
    key: bytes
    rest: Sequence[Any]


def _parse_edges(rows: Sequence[Sequence[Any]]) -> list[_ClaimedEdge]:
    edges = []
    for first, then, kind, key, *rest in rows:
        edges.append(_ClaimedEdge(first=first, then=then, kind=kind, key=json_of(key), rest=rest))
    return edges


def _is_path(edges: Sequence[_ClaimedEdge]) -> bool:
    return all(edge.then == following.first for edge, following in pairwise(edges))


@dataclass(frozen=True)
class EdgeRules:
    """The edges that a level must respect, given the version orders (key, first, then) that a proof has decided."""

    facts: TxnHistory
    level: LevelDefinition
    decided: frozenset[tuple[bytes, int, int]] = frozenset()

    def is_forbidden_cycle(self, rows: Sequence[Sequence[Any]], *, assume_first: bool = False) -> bool:
        """Whether the edges hold and form a cycle that the level forbids; the first edge may be assumed."""
        edges = _parse_edges(rows)
        if not edges or not _is_path([*edges, edges[0]]):
            return False
        to_check = edges[1:] if assume_first else edges
        if not all(self._holds(edge) for edge in to_check):
            return False

        strength = self.level.strength
        rw_positions = [position for position, edge in enumerate(edges) if edge.kind == "rw"]
        if not rw_positions:
            # 1. These are Adya's G0 and, with reads, G1c.
            return strength > Strength.UNCOMMITTED or all(edge.kind in ("ww", "so", "rt") for edge in edges)
        if strength <= Strength.CAUSAL:
            # 2. The rest of the cycle is a path from the writer to the reader that missed it.
            position = rw_positions[0]
            missed = edges[position]
            rest = edges[position + 1 :] + edges[:position]
            return self._must_see(reader=missed.first, writer=missed.then, key=missed.key, source=None, path=rest)
        if strength == Strength.PARALLEL:
            # 3. Exactly one rw edge.
            return len(rw_positions) == 1
        if strength == Strength.SNAPSHOT:
            # 4. The last edge is adjacent to the first.
            has_adjacent = any((position + 1) % len(edges) in rw_positions for position in rw_positions)
            return len(rw_positions) == 1 or not has_adjacent
        # 5. Any cycle.
        return True

    # ── proofs ───────────────────────────────────────────────────────────────────────────────────────────────────────

    def is_proof(self, proof: Mapping[str, Any]) -> bool:
        """Whether each decision is forced, and they end in a cycle or in two cases that have a proof each."""
        rules = self
        for decision in proof["decisions"]:
            key = json_of(decision["key"])
            first = decision["first"]
            then = decision["then"]
            cycle = decision["edges"]
            # The opposite order would give the first edge of a forbidden cycle.
            if not self._would_hold(_parse_edges(cycle)[0], key, earlier=then, later=first):
                return False
            if not rules.is_forbidden_cycle(cycle, assume_first=True):
                return False
            rules = rules._decide(key, first, then)
        if "split" not in proof:
            return rules.is_forbidden_cycle(proof["edges"])

        split = proof["split"]
        key = json_of(split["key"])
        case, opposite_case = proof["cases"]
        if not rules._decide(key, split["first"], split["then"]).is_proof(case):
            return False
        return rules._decide(key, split["then"], split["first"]).is_proof(opposite_case)

    def _decide(self, key: bytes, first: int, then: int) -> EdgeRules:
        txns = [self.facts.txns[first], self.facts.txns[then]]
        if first == then or not all(self.facts.happened(txn) and key in txn.wrote for txn in txns):
            raise ValueError(f"operations {first} and {then} are not two writers of key {key.decode()}")
        return replace(self, decided=self.decided | {(key, first, then)})

    def _would_hold(self, edge: _ClaimedEdge, key: bytes, *, earlier: int, later: int) -> bool:
        """Whether an edge would hold if the version of `earlier` came before that of `later`."""
        if edge.key != key or edge.then != later or edge.first == later:
            return False
        if edge.kind == "rw":
            return self._reads_from(self.facts.txns[edge.first], key, self.facts.txns[earlier])
        return edge.kind == "ww" and edge.first == earlier

    # ── single edges ─────────────────────────────────────────────────────────────────────────────────────────────────

    def _holds(self, edge: _ClaimedEdge) -> bool:
        first = self.facts.txns[edge.first]
        then = self.facts.txns[edge.then]
        key = edge.key
        if first is then or not self.facts.happened(first) or not self.facts.happened(then):
            return False
        if self.level.strength == Strength.UNCOMMITTED and (first.kind != "ok" or then.kind != "ok"):
            return False
        if edge.kind == "rt":
            return self.level.order == "real-time" and self.facts.has_real_time and first.response < then.invoke
        if edge.kind == "so":
            return bool(self.level.order) and first.response < then.invoke and first.precedes_in_session(then)
        if edge.kind == "wr":
            return self._reads_from(then, key, first)
        if edge.kind == "ww":
            return key in first.wrote and key in then.wrote and self._writes_before(first, then, key)
        if edge.kind == "rw":
            return key in then.wrote and any(self._misses(read, then) for read in first.reads_of(key))
        if edge.kind == "cm" and key in first.wrote:
            reader, path = edge.rest
            if reader in (edge.first, edge.then):
                return False
            return self._must_see(reader=reader, writer=edge.first, key=key, source=then, path=_parse_edges(path))
        return False

    def _reads_from(self, reader: Txn, key: bytes, writer: Txn) -> bool:
        return any(self.facts.sources(read) == [writer] for read in reader.reads_of(key))

    def _writes_before(self, first: Txn, then: Txn, key: bytes) -> bool:
        if (key, first.invoke, then.invoke) in self.decided:
            return True
        if key in self.facts.lists:
            return self._appends_before(first, then, key)
        if self.level.strength == Strength.UNCOMMITTED:
            return first in self.facts.overwritten_by(then, key)
        return self._reads_from(then, key, first)

    def _appends_before(self, first: Txn, then: Txn, key: bytes) -> bool:
        earlier = self._unique_appends(first, key)
        later = self._unique_appends(then, key)
        # `first` appended to a list that lacked an element of `then`, and no update may be lost.
        if self.level.strength >= Strength.PARALLEL and any(not later.issubset(own) for own in first.values_read(key)):
            return True
        # Some list has an element of `first`, and up to there it lacks an element of `then`.
        for elements in self.facts.lists_read(key):
            for element in earlier.intersection(elements):
                prefix = elements[: elements.index(element) + 1]
                if not later.issubset(prefix):
                    return True
        return False

    def _unique_appends(self, txn: Txn, key: bytes) -> set[bytes]:
        """The elements that a transaction appended. Raises ValueError if a read of one may stem from another."""
        for element in txn.wrote[key]:
            if (key, element) in self.facts.seen and len(self.facts.writers[key, element]) > 1:
                raise ValueError("an element has several writers")
        return set(txn.wrote[key])

    def _misses(self, read: ExternalRead, writer: Txn) -> bool:
        """Whether a read returned a version before the writer's."""
        if isinstance(read.value, tuple):
            return not self._unique_appends(writer, read.key).issubset(read.value)
        sources = self.facts.sources(read)
        if len(sources) != 1 or sources[0] is writer:
            return False
        source = sources[0]
        if source is None:
            return True  # the initial state precedes every version
        return self._reads_from(writer, read.key, source) or (read.key, source.invoke, writer.invoke) in self.decided

    def _must_see(
        self, *, reader: int, writer: int, key: bytes, source: Txn | None, path: Sequence[_ClaimedEdge]
    ) -> bool:
        """Whether `path` makes `writer` visible to a read of `reader` that returned the version of `source`."""
        if not path or path[0].first != writer or path[-1].then != reader or not _is_path(path):
            return False
        txn = self.facts.txns[reader]
        reads = [read for read in txn.reads_of(key) if self.facts.sources(read) == [source]]
        if not reads or not all(edge.kind in ("wr", "so") and self._holds(edge) for edge in path):
            return False

        strength = self.level.strength
        if strength == Strength.CAUSAL:
            return True
        if strength <= Strength.COMMITTED or len(path) > 1:
            return False
        if strength == Strength.MONOTONIC:
            earlier_sources = [self.facts.sources(read) for read in txn.reads if read.micro_op < reads[-1].micro_op]
            return path[0].kind == "wr" and [self.facts.txns[writer]] in earlier_sources
        return True
