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
    txns = table.step_txn.tolist()
    keys = table.step_key.tolist()
    values = table.step_value.tolist()
    writers = defaultdict[tuple[int, int], list[int]](list)  # by key and value
    for step in facts.list_last_writes().tolist():
        if facts.step_status[step] != FAIL:
            writers[keys[step], values[step]].append(txns[step])

    is_kept = np.ones(len(txns), bool)
    external_reads = np.flatnonzero((table.step_f == READ) & (facts.own_writes_before == 0))
    for step in filter(table.is_absence, external_reads.tolist()):
        is_initial = values[step] == facts.initial_code[keys[step]]
        is_left_by_another = any(txn != txns[step] for txn in writers[keys[step], values[step]])
        if is_initial or is_left_by_another:
            is_kept[step] = False
    step_columns = {name: column[is_kept] for name, column in vars(table).items() if name.startswith("step_")}
    return replace(table, **step_columns)
