"""Removes the reads that repeatable read does not protect, so that the rest can be checked for serializability.

Repeatable read (Adya's PL-2.99) protects items: single reads, and the rows that a scan returned. That a scan did *not*
return a key needs no place in the serial order. But it must still agree with the transaction's own writes, and it must
be true of the initial state or of a value that some other transaction left.
"""

from __future__ import annotations

from collections import defaultdict
from dataclasses import replace

import numpy as np

from splitbrain.checkers.transactions.facts import Facts
from splitbrain.checkers.transactions.table import READ, TransactionTable
from splitbrain.history.operations import FAIL


def allow_phantoms(facts: Facts) -> TransactionTable:
    """Return the table without the absences that some committed state explains. The table must have scans."""
    table = facts.table
    txns = table.micro_op_txn.tolist()
    keys = table.micro_op_key.tolist()
    values = table.micro_op_value.tolist()
    writers = defaultdict[tuple[int, int], list[int]](list)  # by key and value
    for micro_op in facts.list_last_writes().tolist():
        if facts.micro_op_status[micro_op] != FAIL:
            writers[keys[micro_op], values[micro_op]].append(txns[micro_op])

    is_kept = np.ones(len(txns), bool)
    external_reads = np.flatnonzero((table.micro_op_f == READ) & (facts.own_writes_before == 0))
    for micro_op in filter(table.is_absence, external_reads.tolist()):
        is_initial = values[micro_op] == facts.initial_code[keys[micro_op]]
        is_left_by_another = any(txn != txns[micro_op] for txn in writers[keys[micro_op], values[micro_op]])
        if is_initial or is_left_by_another:
            is_kept[micro_op] = False
    micro_op_columns = {name: column[is_kept] for name, column in vars(table).items() if name.startswith("micro_op_")}
    return replace(table, **micro_op_columns)
