"""Tells the reads of a history from its writes, for outages and throughput. Each result has one entry per operation."""

from __future__ import annotations

from collections.abc import Container

import numpy as np
from numpy.typing import NDArray

from splitbrain.history.functions import CONSUMER_FUNCTIONS, READ_ONLY, READING_MICRO_OPS, READS, list_micro_ops
from splitbrain.history.operations import OK, Operations


def find_reads(operations: Operations) -> NDArray[np.bool_]:
    """Mark the reads, dequeues and read-only transactions. Everything else counts as a write."""
    if operations.is_read is not None:
        return operations.is_read
    reads = find_functions(operations, READ_ONLY | READS)
    transactions = find_functions(operations, ["txn"])
    reads[transactions] = [
        all(micro_op[0] in READING_MICRO_OPS for micro_op in list_micro_ops(operations.values[code]))
        for code in operations.argument[transactions].tolist()
    ]
    return reads


def find_empty_polls(operations: Operations) -> NDArray[np.bool_]:
    """Mark the successes of consumers that returned no record. A driver gives these even if every server is down."""
    empty: NDArray[np.bool_] = find_functions(operations, CONSUMER_FUNCTIONS) & (operations.status == OK)
    for row in np.flatnonzero(empty & find_functions(operations, ["poll"])):
        result = operations.values[operations.result[row]]
        if micro_ops := list_micro_ops(result):  # [["poll", {key: records}]]
            empty[row] = not any(isinstance(step[-1], dict) and any(step[-1].values()) for step in micro_ops)
        else:
            empty[row] = result in (None, [], {})
    return empty


def find_functions(operations: Operations, functions: Container[str]) -> NDArray[np.bool_]:
    """Mark the operations whose `f` is one of `functions`."""
    return np.isin(operations.f, [code for code, f in enumerate(operations.fs) if f in functions])
