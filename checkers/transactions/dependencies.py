"""Derives the dependency edges between transactions from the order of versions.

    ww   the second wrote the version that follows the first's
    wr   the second read the version that the first wrote
    rw   the second wrote the version that follows the one that the first read

Reads of a list reveal the order of its versions. Also, a transaction that reads a key and then changes it writes the
next version, unless an update is lost, which parallel snapshot isolation and stronger levels forbid. So the order of
a register is known if all its writers, except perhaps the first, read it before they write.

Appends that nobody read come after all other versions, in any order. Where it saves edges, an extra node (a *hub*)
connects them to the readers of the last version.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers.transactions.facts import UNSEEN, Facts, concat_ranges
from splitbrain.checkers.transactions.table import Ints

WW = 0
WR = 1
RW = 2
THROUGH = 3
UP = 7
"""Kinds of edges. THROUGH leads on from a hub; UP is a ww that only holds where no update is lost."""
SMALL: Final = 8


class Edges(NamedTuple):
    """Columns: from, to, kind, and the two steps that show it."""

    source: Ints
    target: Ints
    kind: NDArray[np.uint8]
    first: Ints
    then: Ints

    def select(self, chosen: NDArray[np.bool_]) -> Edges:
        """Keep the edges for which `chosen` is true."""
        return Edges._make(column[chosen] for column in self)


@dataclass
class VersionOrder:
    """The order of the versions of each key, laid out as in `Facts`, but including registers.

    Attributes:
        known: For each key, whether `order` holds all its versions except the unseen ones.
        unseen: Appends that nobody read, one for each transaction and key. They follow all of `order`.
    """

    order: Ints
    starts: Ints
    lengths: Ints
    known: NDArray[np.bool_]
    unseen: Ints


def versions_of(facts: Facts, neighbours: bool = True) -> VersionOrder:
    """Order the versions of each key as far as the reads allow.

    Args:
        neighbours: Whether to assume that no update is lost, so that a read and a write give consecutive versions.
    """
    if not neighbours:
        return VersionOrder(facts.order, facts.starts, facts.lengths, facts.is_list, facts.unseen)
    lists = _extend_lists(facts)
    known = facts.is_list.copy()
    chains: dict[int, list[int]] = {}
    wrote = np.zeros(facts.n_keys, bool)
    for key, chain in _order_registers(facts):
        wrote[key] = True
        if chain is not None:
            chains[key] = chain
    known |= ~wrote
    known[list(chains)] = True
    if not chains:
        return VersionOrder(lists.order, lists.starts, lists.lengths, known, lists.unseen)
    lengths = lists.lengths.copy()
    lengths[list(chains)] = [len(chain) for chain in chains.values()]
    starts = np.cumsum(lengths) - lengths
    order = np.zeros(int(lengths.sum()), np.int64)
    order[concat_ranges(starts[facts.is_list], lengths[facts.is_list])] = lists.order
    for key, chain in chains.items():
        order[starts[key] : starts[key] + len(chain)] = chain
    return VersionOrder(order, starts, lengths, known, lists.unseen)


def _extend_lists(facts: Facts) -> VersionOrder:
    """Extend the order of each list by the append of the only transaction that read its last version and appended."""
    step, _, depth = facts.reads
    key = facts.table.step_key[step]
    last = step[facts.is_list[key] & (depth == facts.lengths[key])]
    groups = np.zeros(len(facts.group_starts), bool)
    groups[facts.group[last]] = True
    updates = facts.unseen[groups[facts.group[facts.unseen]]]
    key = facts.table.step_key[updates]
    alone = np.bincount(key, minlength=facts.n_keys)[key] == 1
    updates = updates[alone]
    key = key[alone]
    if not len(updates):
        return VersionOrder(facts.order, facts.starts, facts.lengths, facts.is_list, facts.unseen)
    by_key = np.argsort(key, kind="stable")
    ends = facts.starts[key[by_key]] + facts.lengths[key[by_key]]
    order = np.insert(facts.order, ends, updates[by_key])
    lengths = facts.lengths.copy()
    lengths[key] += 1
    unseen = facts.unseen[~np.isin(facts.unseen, updates)]
    return VersionOrder(order, np.cumsum(lengths) - lengths, lengths, facts.is_list, unseen)


def final_writes(facts: Facts) -> Ints:
    """Return the last write to each register of each transaction that happened."""
    last: Ints = facts.last_change[facts.has_change]
    table = facts.table
    writes: Ints = last[~facts.is_list[table.step_key[last]] & facts.happened[table.step_txn[last]]]
    return writes


def _order_registers(facts: Facts) -> list[tuple[int, list[int] | None]]:
    """Return each written register with its versions in order, or with None if that order is unknown."""
    writes = final_writes(facts)
    version_read = np.full(len(facts.group_starts), -2)
    step, version, _ = facts.reads
    version_read[facts.group[step]] = version
    parents = version_read[facts.group[writes]]
    real = parents >= 0
    parents[real] = facts.last_change[facts.group[parents[real]]]
    by_key: dict[int, list[tuple[int, int]]] = {}
    for key, write, parent in zip(
        facts.table.step_key[writes].tolist(), writes.tolist(), parents.tolist(), strict=True
    ):
        by_key.setdefault(key, []).append((write, parent))
    return [(key, _link_versions(pairs)) for key, pairs in by_key.items()]


def _link_versions(pairs: list[tuple[int, int]]) -> list[int] | None:
    """Order versions, given pairs of a version and the one that its writer read (-1: initial, -2: none)."""
    after = {parent: write for write, parent in pairs if parent != -2}
    blind = [write for write, parent in pairs if parent == -2]
    if len(blind) + (-1 in after) != 1 or len(after) + len(blind) < len(pairs):
        return None
    chain = blind[:]
    version = blind[0] if blind else -1
    while version in after and len(chain) <= len(pairs):
        version = after[version]
        chain.append(version)
    return chain if len(chain) == len(pairs) else None


def dependencies(facts: Facts, versions: VersionOrder) -> tuple[Edges, int]:
    """Return all edges, and the number of hubs. Hubs are numbered after the transactions."""
    txn = facts.table.step_txn.astype(np.int64)
    key_of = facts.table.step_key
    order = versions.order
    starts = versions.starts
    lengths = versions.lengths
    known = versions.known
    parts = []
    # ww: consecutive list versions. For registers, a wr edge already connects them.
    earlier = order[:-1]
    later = order[1:]
    adjacent = (key_of[earlier] == key_of[later]) & (txn[earlier] != txn[later]) & facts.is_list[key_of[earlier]]
    parts.append((txn[earlier[adjacent]], txn[later[adjacent]], WW, earlier[adjacent], later[adjacent]))
    # wr: also for keys whose order is unknown
    step, version, _ = facts.reads
    real = (version >= 0) & (txn[np.maximum(version, 0)] != txn[step])
    parts.append((txn[version[real]], txn[step[real]], WR, version[real], step[real]))
    # rw: what follows the version that was read
    position = np.full(len(key_of) + 1, -1)
    position[order] = np.arange(len(order)) - starts[key_of[order]]
    last_version = version.copy()
    registers = (version >= 0) & ~facts.is_list[key_of[step]]
    last_version[registers] = facts.last_change[facts.group[version[registers]]]
    depth = np.where(version >= 0, position[last_version] + 1, 0)
    usable = known[key_of[step]] & ((version < 0) | (depth > 0))
    step = step[usable]
    depth = depth[usable]
    key = key_of[step]
    more = depth < lengths[key]
    follower = order[starts[key[more]] + depth[more]]
    real = txn[follower] != txn[step[more]]
    parts.append((txn[step[more]][real], txn[follower][real], RW, step[more][real], follower[real]))
    unseen, hubs = _link_unseen(facts, versions, step[~more])
    parts += unseen
    columns = [np.concatenate([np.asarray(part[i]) for part in parts]) for i in (0, 1, 3, 4)]
    kind = np.concatenate([np.full(len(part[0]), part[2], np.uint8) for part in parts])
    return Edges(columns[0], columns[1], kind, columns[2], columns[3]), hubs


Part = tuple[Ints, Ints, int, Ints, Ints]


def _link_unseen(facts: Facts, versions: VersionOrder, last_reads: Ints) -> tuple[list[Part], int]:
    """Return the edges to unread appends, from the writer and the readers of the last version."""
    txn = facts.table.step_txn.astype(np.int64)
    key_of = facts.table.step_key
    unseen = versions.unseen
    key = key_of[unseen]
    has = versions.lengths[key] > 0
    last = versions.order[versions.starts[key[has]] + versions.lengths[key[has]] - 1] if has.any() else unseen[:0]
    after = unseen[has]
    parts: list[Part] = []
    for kind, of_kind in ((WW, facts.place[last] < UNSEEN), (UP, facts.place[last] == UNSEEN)):
        chosen = of_kind & (txn[last] != txn[after])
        parts.append((txn[last[chosen]], txn[after[chosen]], kind, last[chosen], after[chosen]))
    if not len(unseen) or not len(last_reads):
        return parts, 0
    by_key = unseen[np.argsort(key, kind="stable")]
    changed = np.zeros(facts.n_keys, bool)
    changed[key] = True
    last_reads = last_reads[changed[key_of[last_reads]]]
    last_reads = last_reads[np.argsort(key_of[last_reads], kind="stable")]
    all_keys = np.unique(key_of[last_reads])
    bounds = zip(
        np.searchsorted(key_of[last_reads], all_keys),
        np.searchsorted(key_of[last_reads], all_keys, side="right"),
        np.searchsorted(key_of[by_key], all_keys),
        np.searchsorted(key_of[by_key], all_keys, side="right"),
        strict=True,
    )
    rows: list[tuple[int, int, int, int, int]] = []
    hubs = 0
    txns = txn.tolist() if len(all_keys) > 1000 else txn
    for read_from, read_to, write_from, write_to in bounds:
        readers = last_reads[read_from:read_to].tolist()
        writers = by_key[write_from:write_to].tolist()
        hubs += _join(rows, readers, writers, txns, len(facts.table) + hubs)
    columns = np.array(rows, np.int64).reshape(-1, 5).T
    for kind in (RW, THROUGH):
        chosen = columns[2] == kind
        parts.append((columns[0][chosen], columns[1][chosen], kind, columns[3][chosen], columns[4][chosen]))
    return parts, hubs


def _join(
    rows: list[tuple[int, int, int, int, int]], readers: list[int], writers: list[int], txn: list[int] | Ints, hub: int
) -> bool:
    """Add rw edges from every reader to every other writer. Return whether the hub was used."""
    if len(readers) * len(writers) <= SMALL * (len(readers) + len(writers)):
        for read in readers:
            rows += [(int(txn[read]), int(txn[write]), RW, read, write) for write in writers if txn[read] != txn[write]]
        return False
    write_of = {int(txn[write]): write for write in writers}
    both = {int(txn[read]): read for read in readers if int(txn[read]) in write_of}
    pure = [read for read in readers if int(txn[read]) not in write_of]
    rows += [(int(txn[read]), hub, RW, read, -1) for read in pure]
    if pure:
        rows += [(hub, int(txn[write]), THROUGH, -1, write) for write in writers]
    # Two transactions that both read and wrote are a lost update already, so edges to and from the first suffice.
    for index, (reader, read) in enumerate(both.items()):
        others = writers if index == 0 else [write_of[next(iter(both))]]
        rows += [(reader, int(txn[write]), RW, read, write) for write in others if int(txn[write]) != reader]
    return bool(pure)
