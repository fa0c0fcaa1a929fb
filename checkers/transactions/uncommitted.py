"""Decides read uncommitted (Adya's PL-1): the writes of committed transactions have one order, without a cycle (G0).

A read may show a write that is undone later, and an indeterminate transaction may have been undone. So only
acknowledged transactions count, and the elements of all others are removed from the lists that were read.

    append x 1 → ok   append x 2 → fail   append x 3 → ok      reads: [1 2], [1 3]      both fit the order 1, 3
    append x 1 → ok   append x 2 → ok                          reads: [1], [2]          no order fits

A register shows less: a transaction that reads a value and then writes the key comes after the writer of that value.
That is used only where one transaction alone wrote the value.

Cost: O(n log n) for n micro-operations and list elements. Source: Adya, "Weak Consistency", MIT 1999.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Final

import numpy as np

from splitbrain.checkers.transactions.dependencies import WW, Edges, find_dependencies, order_observed_versions
from splitbrain.checkers.transactions.dependency_graph import DependencyGraph
from splitbrain.checkers.transactions.facts import Facts, MicroOpAnomaly
from splitbrain.checkers.transactions.table import NO_LIST, find_offsets
from splitbrain.history.operations import OK

ORDER_RULES: Final = ("incompatible-order", "write-order")


class UncommittedOrder:
    """The order of the acknowledged writes of one history.

    Attributes:
        findings: Reads of lists that fit no single order of these writes.
        graph: The ww edges between acknowledged transactions.
    """

    def __init__(self, facts: Facts) -> None:
        clean = _remove_dirty_elements(facts)
        self.findings: list[MicroOpAnomaly] = [finding for finding in clean.findings if finding.rule in ORDER_RULES]
        dependencies, _ = find_dependencies(clean, order_observed_versions(clean))
        edges = Edges.concatenate([dependencies.select(dependencies.kind == WW), _link_overwrites(facts)])
        is_ok = facts.table.status == OK
        edges = edges.select(is_ok[edges.source] & is_ok[edges.target])
        self.graph = DependencyGraph(facts.table, edges, hub_count=0, happened=is_ok)


def _remove_dirty_elements(facts: Facts) -> Facts:
    """Analyze the lists again, with only the elements of acknowledged transactions. No micro-op is removed."""
    table = facts.table
    is_dirty = facts.was_read & (facts.micro_op_status != OK) & facts.is_list[table.micro_op_key]
    if not is_dirty.any() and "garbage-read" not in facts.counts:
        return facts
    reads = facts.intact_list_reads
    element_reads, elements = table.list_elements(reads)
    writes = facts.write_index.find_writes(table.micro_op_key[element_reads], elements)
    is_kept = (writes >= 0) & (facts.micro_op_status[writes] == OK)

    kept_lengths = np.bincount(element_reads[is_kept], minlength=len(table.micro_op_f))
    micro_op_len = np.full_like(table.micro_op_len, NO_LIST)
    micro_op_len[reads] = kept_lengths[reads]
    return Facts(
        replace(table, elements=elements[is_kept], micro_op_from=find_offsets(kept_lengths), micro_op_len=micro_op_len)
    )


def _link_overwrites(facts: Facts) -> Edges:
    """Return an edge from the only writer of a register's value to each transaction that read it and then wrote."""
    table = facts.table
    reads = facts.list_register_reads()
    is_initial = table.micro_op_value[reads] == facts.initial_code[table.micro_op_key[reads]]
    reads = reads[~is_initial & facts.has_write[facts.group[reads]]]
    writes = facts.write_index.find_only_writes(table.micro_op_key[reads], table.micro_op_value[reads])
    overwrites = facts.last_write[facts.group[reads]]
    return Edges.between(facts, WW, writes[writes >= 0], overwrites[writes >= 0])
