"""Derives the dependency edges between transactions from the order of versions.

    ww   the second wrote the version that follows the first's
    wr   the second read the version that the first wrote
    rw   the second wrote the version that follows the one that the first read

Reads of a list reveal the order of its versions. Also, a transaction that reads a key and then changes it writes the
next version, unless an update is lost, which parallel snapshot isolation and stronger levels forbid. So the order of
a register is known if all its writers, except perhaps the first, read it before they write. Other registers still
have *forced* rw edges, which hold in every order: from a read to a writer that read the same version, and from a read
of the initial state to every writer.

Unread appends come after all other versions, in any order. So each reader of the last version has an rw edge
to each of them. Where that makes too many edges, they all lead through one extra node, a *hub*.

Cost: O(n log n) for n micro-operations. Source: Adya, "Weak Consistency", MIT 1999; Kingsbury and Alvaro, "Elle", VLDB
2020.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field, replace
from typing import Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers.transactions.facts import UNSEEN, Facts
from splitbrain.checkers.transactions.table import Ints, Mask, concat_ranges, find_offsets

# The types of edge.
WW: Final = 0
WR: Final = 1
RW: Final = 2
THROUGH: Final = 3
"""Leaves a hub or a barrier. It only continues the edge that led there."""
SO: Final = 4
"""Session order."""
RT: Final = 5
"""Real time: the first ended before the second began."""
FORCED: Final = 6
"""An order of two writers that a weak level requires; see `weak`."""
WW_UNLESS_LOST: Final = 7
"""A ww edge that holds only at levels that forbid lost updates."""

EDGES_PER_MICRO_OP_MAX: Final = 8
"""A key gets a hub if direct edges would outnumber its last reads and unread appends by more than this factor."""

# Parent versions for a writer that read the initial value of the register, or did not read it.
_READ_INITIAL: Final = -1
_READ_NOTHING: Final = -2


class Edges(NamedTuple):
    """Edges, as columns of shape (edges,). `kind` is uint8, and the others are int64.

    If row 0 appends in micro-op 1, and row 3 reads that in micro-op 8, the edge is (0, 3, WR, 1, 8).

    Attributes:
        source, target: Rows of the table, or hubs, which are numbered after the rows.
        first, then: The micro-ops of the source and of the target that cause the edge; -1 for a hub.
    """

    source: Ints
    target: Ints
    kind: NDArray[np.uint8]
    first: Ints
    then: Ints

    @staticmethod
    def between(facts: Facts, kind: int, first: Ints, then: Ints) -> Edges:
        """Build an edge for each pair of micro-ops, unless both belong to one transaction."""
        source = facts.table.micro_op_txn[first].astype(np.int64)
        target = facts.table.micro_op_txn[then].astype(np.int64)
        edges = Edges(source=source, target=target, kind=np.full(len(first), kind, np.uint8), first=first, then=then)
        return edges.select(source != target)

    @staticmethod
    def concatenate(parts: Iterable[Edges]) -> Edges:
        """Join several sets of edges, in this order."""
        return Edges._make(np.concatenate(columns) for columns in zip(*parts, strict=True))

    def select(self, is_chosen: Mask) -> Edges:
        """Keep only the chosen edges."""
        return Edges._make(column[is_chosen] for column in self)

    def walk(self) -> Iterator[tuple[int, int, int, int, int]]:
        """Yield the edges one by one, each with the fields of this class."""
        return zip(*(column.tolist() for column in self), strict=True)


@dataclass
class VersionOrder:
    """The order of the versions of each key, laid out as in `Facts`, but including registers.

    Attributes:
        order: int64 (versions,), the micro-ops that wrote them, key after key.
        starts, lengths: int64 (keys,), each key's slice of `order`.
        is_known: bool (keys,), whether `order` holds all versions of the key except the unseen ones.
        unseen: Unread appends, one for each transaction and key. They follow all of `order`.
        unordered: The versions of the registers that `order_versions` could not order.
        is_guessed: Whether the order of blind writes is only a guess.
    """

    order: Ints
    starts: Ints
    lengths: Ints
    is_known: Mask
    unseen: Ints
    unordered: Ints = field(default_factory=lambda: np.zeros(0, np.int64))
    is_guessed: bool = False


def order_observed_versions(facts: Facts) -> VersionOrder:
    """Order the versions as the reads of lists show them. This order holds at every level."""
    return VersionOrder(
        order=facts.order, starts=facts.starts, lengths=facts.lengths, is_known=facts.is_list, unseen=facts.unseen
    )


def order_versions(facts: Facts, *, may_guess: bool = False) -> VersionOrder:
    """Order the versions as far as possible, assuming that no update is lost.

    With `may_guess`, blind writes are ordered by invocation. Such an order can prove a level, but not refute it.
    """
    lists = _extend_lists(facts)
    is_known = np.ones(facts.key_count, bool)
    chains: dict[int, list[int]] = {}
    for key, updates in _group_register_writes(facts).items():
        chain = _chain_versions(updates, may_guess=may_guess)
        if chain is None:
            is_known[key] = False
        else:
            chains[key] = chain
    writes = list_register_versions(facts)
    lists = replace(lists, is_known=is_known, unordered=writes[~is_known[facts.table.micro_op_key[writes]]])
    if not chains:
        return lists

    lengths = lists.lengths.copy()
    lengths[list(chains)] = [len(chain) for chain in chains.values()]
    starts = find_offsets(lengths)
    order = np.zeros(int(lengths.sum()), np.int64)
    order[concat_ranges(starts[facts.is_list], lengths[facts.is_list])] = lists.order
    for key, chain in chains.items():
        order[starts[key] : starts[key] + len(chain)] = chain
    return replace(lists, order=order, starts=starts, lengths=lengths, is_guessed=may_guess)


def _extend_lists(facts: Facts) -> VersionOrder:
    """If exactly one transaction read the last version of a list and appended to it, its append comes next."""
    key_of = facts.table.micro_op_key
    reads = facts.reads
    read_keys = key_of[reads.micro_op]
    last_reads = reads.micro_op[facts.is_list[read_keys] & (reads.depth == facts.lengths[read_keys])]
    has_read_last = np.zeros(facts.group_count, bool)
    has_read_last[facts.group[last_reads]] = True
    updates = facts.unseen[has_read_last[facts.group[facts.unseen]]]
    updates_per_key = np.bincount(key_of[updates], minlength=facts.key_count)
    updates = updates[updates_per_key[key_of[updates]] == 1]
    if not len(updates):
        return order_observed_versions(facts)

    updates = updates[np.argsort(key_of[updates], kind="stable")]
    keys = key_of[updates]
    lengths = facts.lengths.copy()
    lengths[keys] += 1
    return VersionOrder(
        order=np.insert(facts.order, facts.starts[keys] + facts.lengths[keys], updates),
        starts=find_offsets(lengths),
        lengths=lengths,
        is_known=facts.is_list,
        unseen=facts.unseen[~np.isin(facts.unseen, updates)],
    )


def list_register_versions(facts: Facts) -> Ints:
    """Return the last write to each register of each transaction that happened."""
    table = facts.table
    writes = facts.list_last_writes()
    versions: Ints = writes[~facts.is_list[table.micro_op_key[writes]] & facts.happened[table.micro_op_txn[writes]]]
    return versions


def _group_register_writes(facts: Facts) -> dict[int, list[tuple[int, int]]]:
    """Return the versions of each written register, each with its *parent*: the version that its writer had read."""
    versions = list_register_versions(facts)
    version_read = np.full(facts.group_count, _READ_NOTHING)
    version_read[facts.group[facts.reads.micro_op]] = facts.reads.version
    parents = version_read[facts.group[versions]]
    is_written = parents >= 0
    # A read of an intermediate value counts as a read of its writer's last one.
    parents[is_written] = facts.last_write[facts.group[parents[is_written]]]

    by_key: dict[int, list[tuple[int, int]]] = {}
    keys = facts.table.micro_op_key[versions].tolist()
    for key, version, parent in zip(keys, versions.tolist(), parents.tolist(), strict=True):
        by_key.setdefault(key, []).append((version, parent))
    return by_key


def _chain_versions(updates: list[tuple[int, int]], *, may_guess: bool) -> list[int] | None:
    """Order the versions of a register, given each with its parent. Return None unless they form a single chain.

    Each blind write begins a chain. With `may_guess`, these chains are joined.
    """
    blind = sorted(version for version, parent in updates if parent == _READ_NOTHING)
    child_of = {parent: version for version, parent in updates if parent != _READ_NOTHING}
    first_versions = [child_of[_READ_INITIAL], *blind] if _READ_INITIAL in child_of else blind
    has_fork = len(child_of) + len(blind) < len(updates)
    if has_fork or (len(first_versions) != 1 and not may_guess):
        return None
    chain = []
    for first in first_versions:
        chain.append(first)
        while chain[-1] in child_of and len(chain) <= len(updates):
            chain.append(child_of[chain[-1]])
    return chain if len(chain) == len(updates) else None


def find_dependencies(facts: Facts, versions: VersionOrder) -> tuple[Edges, int]:
    """Return all edges, and the number of hubs. Hubs are numbered after the transactions."""
    key_of = facts.table.micro_op_key

    # ww: consecutive versions of a list. A wr edge already connects a register's versions, unless guessed.
    earlier = versions.order[:-1]
    later = versions.order[1:]
    is_same_list = (key_of[earlier] == key_of[later]) & (facts.is_list[key_of[earlier]] | versions.is_guessed)
    ww = Edges.between(facts, WW, earlier[is_same_list], later[is_same_list])

    # wr: these hold even if the order of the key is unknown.
    is_written = facts.reads.version >= 0
    wr = Edges.between(facts, WR, facts.reads.version[is_written], facts.reads.micro_op[is_written])

    # rw: from each read to the first version that it did not see.
    reads, seen_count = _count_versions_seen(facts, versions)
    keys = key_of[reads]
    has_next = seen_count < versions.lengths[keys]
    next_versions = versions.order[versions.starts[keys[has_next]] + seen_count[has_next]]
    rw = Edges.between(facts, RW, reads[has_next], next_versions)

    # To a read of the initial state, all versions of an unordered register are like unread appends.
    is_unordered = ~versions.is_known[key_of[facts.reads.micro_op]]
    last_reads = np.concatenate([reads[~has_next], facts.reads.micro_op[is_unordered & ~is_written]])
    rw_to_unseen, hub_count = _link_last_readers(facts, np.append(versions.unseen, versions.unordered), last_reads)
    rw_to_updates = _link_updates(facts, versions.unordered, is_unordered & is_written)
    ww_to_unseen = _link_last_writers(facts, versions)
    return Edges.concatenate([ww, wr, rw, rw_to_updates, *ww_to_unseen, *rw_to_unseen]), hub_count


def _link_updates(facts: Facts, writes: Ints, is_chosen: Mask) -> Edges:
    """Return an rw edge from each chosen read to one of `writes` whose transaction read the same version, if any."""
    reads = facts.reads.micro_op[is_chosen]
    versions, version_of = np.unique(facts.reads.version[is_chosen], return_inverse=True)
    is_update = np.isin(facts.group[reads], facts.group[writes])
    next_write = np.full(len(versions), -1)
    next_write[version_of[is_update]] = facts.last_write[facts.group[reads[is_update]]]
    missed = next_write[version_of]
    return Edges.between(facts, RW, reads[missed >= 0], missed[missed >= 0])


def _count_versions_seen(facts: Facts, versions: VersionOrder) -> tuple[Ints, Ints]:
    """Return the reads whose version has a known place, and how many versions of the key are at or before it."""
    key_of = facts.table.micro_op_key
    reads = facts.reads.micro_op
    position = np.full(
        len(key_of) + 1, -1
    )  # by micro-op; the extra entry is for the initial state, whose version is -1
    position[versions.order] = np.arange(len(versions.order)) - versions.starts[key_of[versions.order]]

    version = facts.reads.version.copy()
    is_register = (version >= 0) & ~facts.is_list[key_of[reads]]
    version[is_register] = facts.last_write[facts.group[version[is_register]]]  # the order has only last writes
    seen_count = position[version] + 1
    has_place = versions.is_known[key_of[reads]] & ((version < 0) | (seen_count > 0))
    return reads[has_place], seen_count[has_place]


def _link_last_writers(facts: Facts, versions: VersionOrder) -> list[Edges]:
    """Return the edges from the writer of the last version of each list to the unread appends."""
    key_of = facts.table.micro_op_key
    unseen = versions.unseen[versions.lengths[key_of[versions.unseen]] > 0]
    keys = key_of[unseen]
    last = versions.order[versions.starts[keys] + versions.lengths[keys] - 1]
    was_read = facts.place[last] < UNSEEN  # otherwise `_extend_lists` has put it there
    return [
        Edges.between(facts, WW, last[was_read], unseen[was_read]),
        Edges.between(facts, WW_UNLESS_LOST, last[~was_read], unseen[~was_read]),
    ]


def _link_last_readers(facts: Facts, unseen: Ints, last_reads: Ints) -> tuple[list[Edges], int]:
    """Return the edges from the readers of each last version to the unread appends, and the hub count."""
    key_of = facts.table.micro_op_key
    has_unseen = np.zeros(facts.key_count, bool)
    has_unseen[key_of[unseen]] = True
    appends_by_key = _group_by_key(facts, unseen)
    reads_by_key = _group_by_key(facts, last_reads[has_unseen[key_of[last_reads]]])

    rows: list[tuple[int, int, int, int, int]] = []  # with the fields of `Edges`
    hub_count = 0
    for key in sorted(reads_by_key):
        reads = reads_by_key[key]
        appends = appends_by_key[key]
        if len(reads) * len(appends) <= EDGES_PER_MICRO_OP_MAX * (len(reads) + len(appends)):
            for reader, read in reads:
                rows += [(reader, writer, RW, read, append) for writer, append in appends if writer != reader]
        elif _link_through_hub(rows, reads, appends, hub=len(facts.table) + hub_count):
            hub_count += 1

    source, target, kind, first, then = np.array(rows, np.int64).reshape(-1, len(Edges._fields)).T
    edges = Edges(source=source, target=target, kind=kind.astype(np.uint8), first=first, then=then)
    return [edges.select(kind == RW), edges.select(kind == THROUGH)], hub_count


def _group_by_key(facts: Facts, micro_ops: Ints) -> dict[int, list[tuple[int, int]]]:
    """Return the micro-ops on each key as (row, micro-op)."""
    keys = facts.table.micro_op_key[micro_ops].tolist()
    rows = facts.table.micro_op_txn[micro_ops].tolist()
    by_key: dict[int, list[tuple[int, int]]] = {}
    for key, row, micro_op in zip(keys, rows, micro_ops.tolist(), strict=True):
        by_key.setdefault(key, []).append((row, micro_op))
    return by_key


def _link_through_hub(
    rows: list[tuple[int, int, int, int, int]], reads: list[tuple[int, int]], appends: list[tuple[int, int]], hub: int
) -> bool:
    """Add a linear number of edges to `rows` that lead from the readers to the writers. Return whether any uses `hub`.

    Args:
        reads, appends: The micro-ops on one key, as (row, micro-op).
    """
    append_of = dict(appends)
    into_hub = [(reader, hub, RW, read, -1) for reader, read in reads if reader not in append_of]
    if into_hub:
        rows += into_hub
        rows += [(hub, writer, THROUGH, -1, append) for writer, append in appends]

    # Through the hub, a reader that also appended would reach itself. So it gets direct edges. Two such readers are a
    # lost update already, so the edges to and from the first of them suffice.
    updaters = {reader: read for reader, read in reads if reader in append_of}
    first_updater = next(iter(updaters), -1)
    for reader, read in updaters.items():
        if reader == first_updater:
            rows += [(reader, writer, RW, read, append) for writer, append in appends if writer != reader]
        else:
            rows.append((reader, first_updater, RW, read, append_of[first_updater]))
    return bool(into_hub)
