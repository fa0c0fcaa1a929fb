"""Re-checks the edges, cycles and proofs in certificates of transactions.

An edge [first, then, kind, key] says that `first` must precede `then`:

    rt  `first` completed before `then` began        so  `first` came earlier in the same session
    wr  `then` read what `first` wrote               rw  `first` read a version before the one that `then` wrote
    ww  `then` wrote a later version than `first`    cm  [first, then, "cm", key, reader, path]: the reader saw `first`
                                                         by the path, yet read the version that `then` wrote

A list shows the order of its elements, and elements that it lacks were appended later. Under read uncommitted only
acknowledged transactions count, since reads may show aborted ones. A register shows less: a transaction
that reads a version and writes the key comes after that version. A proof decides the order of other versions.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from itertools import pairwise
from typing import Any

from splitbrain.checkers.certificates.events import json_of
from splitbrain.checkers.certificates.transaction_facts import Facts, Level, Read, Strength, Txn


@dataclass(frozen=True)
class Edges:
    """The edges that a level must respect, given the version orders (key, first, then) that a proof has decided."""

    facts: Facts
    level: Level
    decided: frozenset[tuple[bytes, int, int]] = frozenset()

    def is_forbidden_cycle(self, edges: list[Any], assume_first: bool = False) -> bool:
        """Whether the edges hold and form a cycle that the level forbids; the first edge may be assumed."""
        if not edges or not _is_path([*edges, edges[0]]) or not all(map(self._holds, edges[assume_first:])):
            return False
        kinds = [edge[2] for edge in edges]
        strength = self.level.strength
        anti = [i for i, kind in enumerate(kinds) if kind == "rw"]
        if not anti:
            return strength > Strength.UNCOMMITTED or set(kinds) <= {"ww", "so", "rt"}
        if strength <= Strength.CAUSAL:
            reader, writer, _, name = edges[anti[0]][:4]
            return self._sees(writer, reader, json_of(name), None, edges[anti[0] + 1 :] + edges[: anti[0]])
        # Snapshot isolation allows a cycle only if it has two adjacent rw edges (Fekete et al. 2005).
        adjacent = any((i + 1) % len(kinds) in anti for i in anti)
        return len(anti) == 1 or strength == Strength.SERIAL or (strength == Strength.SNAPSHOT and not adjacent)

    def is_proof(self, proof: dict[str, Any]) -> bool:
        """Whether each decision is forced, and they end in a cycle or in two cases that have a proof each."""
        known = self
        for decision in proof["decisions"]:
            key, first, then = json_of(decision["key"]), decision["first"], decision["then"]
            cycle = decision["edges"]
            if not self._would_hold(cycle[0], key, then, first) or not known.is_forbidden_cycle(cycle, True):
                return False
            known = known._decide(key, first, then)
        if "split" not in proof:
            return known.is_forbidden_cycle(proof["edges"])
        key, first, then = json_of(proof["split"]["key"]), proof["split"]["first"], proof["split"]["then"]
        case, opposite = proof["cases"]
        return known._decide(key, first, then).is_proof(case) and known._decide(key, then, first).is_proof(opposite)

    def _decide(self, key: bytes, first: int, then: int) -> Edges:
        txns = self.facts.txns[first], self.facts.txns[then]
        if first == then or not all(self.facts.happened(txn) and key in txn.wrote for txn in txns):
            raise ValueError(f"events {first} and {then} are not two writers of key {key.decode()}")
        return replace(self, decided=self.decided | {(key, first, then)})

    def _would_hold(self, edge: list[Any], key: bytes, first: int, then: int) -> bool:
        """Whether an edge would hold if the version of `first` came before that of `then`."""
        source, target, kind, name = edge[:4]
        missed = kind == "rw" and self._reads_from(self.facts.txns[source], key, self.facts.txns[first])
        return json_of(name) == key and source != target == then and (missed or (kind, source) == ("ww", first))

    def _holds(self, edge: list[Any]) -> bool:
        first, then, kind, key = self.facts.txns[edge[0]], self.facts.txns[edge[1]], edge[2], json_of(edge[3])
        if first is then or not (self.facts.happened(first) and self.facts.happened(then)):
            return False
        if self.level.strength == Strength.UNCOMMITTED and not first.kind == then.kind == "ok":
            return False
        if kind == "rt":
            return self.level.order == "real-time" and self.facts.real_time and first.response < then.invoke
        if kind == "so":
            return bool(self.level.order) and first.response < then.invoke and first.precedes(then)
        if kind == "wr":
            return self._reads_from(then, key, first)
        if kind == "ww":
            return key in first.wrote and key in then.wrote and self._writes_before(first, then, key)
        if kind == "rw":
            return key in then.wrote and any(self._misses(read, then) for read in first.reads if read.key == key)
        if kind != "cm" or key not in first.wrote:
            return False
        reader, path = edge[4:]
        return reader not in edge[:2] and self._sees(first.invoke, reader, key, then, path)

    def _reads_from(self, reader: Txn, key: bytes, writer: Txn) -> bool:
        return any(read.key == key and self.facts.sources(read) == [writer] for read in reader.reads)

    def _writes_before(self, first: Txn, then: Txn, key: bytes) -> bool:
        if (key, first.invoke, then.invoke) in self.decided:
            return True
        if key not in self.facts.lists and self.level.strength == Strength.UNCOMMITTED:
            return first in self.facts.overwritten_by(then, key)
        if key not in self.facts.lists:
            return self._reads_from(then, key, first)
        earlier, later = self._unique_appends(first, key), self._unique_appends(then, key)
        if self.level.strength > Strength.CAUSAL and any(later.difference(seen) for seen in first.values_read(key)):
            return True  # `first` appended to a list that lacked the elements of `then`, and no update may be lost
        lists = self.facts.lists_read(key)
        return any(later.difference(seen[: seen.index(a) + 1]) for seen in lists for a in earlier if a in seen)

    def _unique_appends(self, txn: Txn, key: bytes) -> set[bytes]:
        if any((key, value) in self.facts.seen and len(self.facts.writers[key, value]) > 1 for value in txn.wrote[key]):
            raise ValueError("an element has several writers")
        return set(txn.wrote[key])

    def _misses(self, read: Read, writer: Txn) -> bool:
        """Whether a read returned a version before the writer's."""
        if isinstance(read.value, tuple):
            return not self._unique_appends(writer, read.key).issubset(read.value)
        sources = self.facts.sources(read)
        if len(sources) != 1 or (source := sources[0]) in (None, writer):
            return sources == [None]
        return self._reads_from(writer, read.key, source) or (read.key, source.invoke, writer.invoke) in self.decided

    def _sees(self, seen: int, reader: int, key: bytes, source: Txn | None, path: list[Any]) -> bool:
        """Whether `path` makes transaction `seen` visible to `reader` when that reads a key from `source`."""
        if not path or (path[0][0], path[-1][1]) != (seen, reader) or not _is_path(path):
            return False
        reads, strength = self.facts.txns[reader].reads, self.level.strength
        steps = [read.step for read in reads if read.key == key and self.facts.sources(read) == [source]]
        if not steps or not all(edge[2] in ("wr", "so") and self._holds(edge) for edge in path):
            return False
        if strength == Strength.MONOTONIC:
            earlier = [self.facts.sources(read) for read in reads if read.step < steps[-1]]
            return len(path) == 1 and path[0][2] == "wr" and [self.facts.txns[seen]] in earlier
        return strength == Strength.CAUSAL or (strength > Strength.MONOTONIC and len(path) == 1)


def _is_path(edges: list[Any]) -> bool:
    return all(edge[1] == following[0] for edge, following in pairwise(edges))
