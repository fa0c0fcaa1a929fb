"""Finds operations in the columns of a history, for all reports."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

import numpy as np

from splitbrain.harness.history import Operations
from splitbrain.harness.history.operations import FAIL, OK
from splitbrain.harness.history.verdict import Anomaly


def has_times(operations: Operations) -> bool:
    """Whether every invocation has a time, so that a time axis is possible."""
    return len(operations) > 0 and bool((operations.invoke_ns >= 0).all())


def find_rows(operations: Operations, indices: Iterable[int]) -> list[int]:
    """Row numbers of invocation indices, in history order; indices that are no invocation are left out."""
    wanted = np.array(sorted(set(indices)), dtype=np.int64)
    if not len(wanted) or not len(operations):
        return []
    rows = np.searchsorted(operations.invoke, wanted)
    inside = rows < len(operations)
    matches = operations.invoke[np.minimum(rows, len(operations) - 1)] == wanted
    return [int(row) for row in rows[inside & matches]]


def read_status(operations: Operations, row: int) -> str:
    """Return "ok", "fail", "info", or "running" if the operation never completed."""
    if operations.completion[row] < 0:
        return "running"
    return {OK: "ok", FAIL: "fail"}.get(int(operations.status[row]), "info")


def list_dependencies(anomaly: Anomaly | None) -> list[tuple[int, int, str, Any]]:
    """The dependencies between transactions that a certificate names, each as (earlier, later, type, object).

    Certificates of other guarantees, and those of plug-ins, may keep something else under the same name.
    """
    edges = () if anomaly is None else anomaly.certificate.get("edges", ())
    return [tuple(edge[:4]) for edge in edges if isinstance(edge, list | tuple) and len(edge) >= 4]


def find_forcing_readers(anomaly: Anomaly | None) -> dict[tuple[int, int], int]:
    """For each dependency (earlier, later) that a third transaction forces, the invocation of that transaction."""
    edges = () if anomaly is None else anomaly.certificate.get("edges", ())
    forced = [edge for edge in edges if isinstance(edge, list | tuple) and len(edge) >= 5 and edge[2] == "cm"]
    return {(edge[0], edge[1]): edge[4] for edge in forced}
