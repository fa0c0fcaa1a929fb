"""Splits sessions whose transactions overlap, because the checks of isolation levels take a session for a sequence.

A transaction follows those of its session that had ended before it began. Each split keeps only a part of that order,
so a violation in it is real. The order of the invocations has all of it and more, so it can only show validity.
"""

from __future__ import annotations

from dataclasses import replace

import numpy as np

from splitbrain.checkers.transactions.graph_arrays import list_session_edges
from splitbrain.checkers.transactions.table import TransactionTable
from splitbrain.history.operations import FAIL, NEVER


def has_overlaps(table: TransactionTable) -> bool:
    """Whether a transaction began while an acknowledged one of its session was running."""
    if np.array_equal(table.session, table.process):
        return False
    rows = np.flatnonzero(table.status != FAIL)
    earlier, later = list_session_edges(table.session[rows], table.response[rows])
    return bool(np.any(table.response[rows[earlier]] > table.invoke[rows[later]]))


def split_sessions(table: TransactionTable, *, follow_latest: bool) -> TransactionTable:
    """Let each transaction continue a sequence of its session that has ended: the latest one, or the earliest."""
    ends: dict[int, dict[int, int]] = {}  # by session and sequence, the last response
    sequences = []
    count = 0
    for session, invoke, response in zip(
        table.session.tolist(), table.invoke.tolist(), table.response.tolist(), strict=True
    ):
        own = ends.setdefault(session, {})
        ended = [sequence for sequence, end in own.items() if end < invoke]
        sequence = (max if follow_latest else min)(ended, key=own.__getitem__, default=count)
        count += not ended
        own[sequence] = invoke if response == NEVER else response
        sequences.append(sequence)
    return replace(table, session=np.array(sequences, np.int32))
