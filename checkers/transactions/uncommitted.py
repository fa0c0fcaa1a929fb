"""Decides read uncommitted (Adya's PL-1): the writes of committed transactions have one order, without a cycle (G0).

A read may show a write that is undone later, and an indeterminate transaction may have been undone. So only
acknowledged transactions count, and the elements of all others are removed from the lists that were read.

    append x 1 → ok   append x 2 → fail   append x 3 → ok      reads: [1 2], [1 3]      both fit the order 1, 3
    append x 1 → ok   append x 2 → ok                          reads: [1], [2]          no order fits

A register shows less: a transaction that reads a value and then writes the key comes after the writer of that value.
That is used only where one transaction alone wrote the value.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from typing import Any, Final

import numpy as np

from splitbrain.checkers.transactions.dependencies import WW, Edges, dependencies, versions_of
from splitbrain.checkers.transactions.dependency_graph import DependencyGraph
from splitbrain.checkers.transactions.facts import Facts, StepAnomaly, concat_ranges
from splitbrain.checkers.transactions.table import NO_LIST, READ
from splitbrain.harness.history.operations import OK

ORDER_RULES: Final = ("incompatible-order", "write-order")


class Uncommitted:
    """The order of the acknowledged writes of one history.

    Attributes:
        findings: Reads of lists that fit no single order of these writes.
        graph: The ww edges between acknowledged transactions.
    """

    def __init__(self, facts: Facts) -> None:
        lists = _remove_dirty_elements(facts)
        self.findings: list[StepAnomaly] = [finding for finding in lists.findings if finding.rule in ORDER_RULES]
        appends, _ = dependencies(lists, versions_of(lists, neighbours=False))
        both: Iterable[tuple[Any, Any]] = zip(appends.select(appends.kind == WW), _link_overwrites(facts), strict=True)
        edges = Edges._make(np.concatenate(columns) for columns in both)
        is_ok = facts.table.status == OK
        edges = edges.select(is_ok[edges.source] & is_ok[edges.target])
        self.graph = DependencyGraph(facts.table, edges, hubs=0, happened=is_ok)


def _remove_dirty_elements(facts: Facts) -> Facts:
    """Analyze the lists again, with only the elements that acknowledged transactions appended. No step is removed."""
    table = facts.table
    is_dirty = facts.observed & (facts.status != OK) & facts.is_list[table.step_key]
    if not is_dirty.any() and "garbage-read" not in facts.counts:
        return facts
    reads = facts.whole_list_reads
    lengths = table.step_len[reads].astype(np.int64)
    elements = table.elements[concat_ranges(table.step_from[reads], lengths)]
    readers = np.repeat(reads, lengths)
    writes = facts.writers(table.step_key[readers], elements)
    is_kept = writes >= 0
    is_kept[is_kept] = facts.status[writes[is_kept]] == OK
    kept_lengths = np.bincount(readers[is_kept], minlength=len(table.step_f))
    step_len = np.full_like(table.step_len, NO_LIST)
    step_len[reads] = kept_lengths[reads]
    step_from = np.cumsum(kept_lengths) - kept_lengths
    return Facts(replace(table, elements=elements[is_kept], step_from=step_from, step_len=step_len))


def _link_overwrites(facts: Facts) -> Edges:
    """Return an edge from the only writer of a register's value to each transaction that read it and then wrote."""
    table = facts.table
    is_read = (table.step_f == READ) & ~facts.is_list[table.step_key] & (facts.own_before == 0)
    is_initial = table.step_value == facts.state[table.step_key]
    reads = np.flatnonzero(is_read & ~is_initial & facts.has_change[facts.group])
    writes = facts.only_writers(table.step_key[reads], table.step_value[reads])
    is_foreign = (writes >= 0) & (table.step_txn[writes] != table.step_txn[reads])
    first = writes[is_foreign]
    then = facts.last_change[facts.group[reads[is_foreign]]]
    txn = table.step_txn.astype(np.int64)
    return Edges(source=txn[first], target=txn[then], kind=np.full(len(first), WW, np.uint8), first=first, then=then)
