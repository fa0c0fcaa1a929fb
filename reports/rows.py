"""Finds operations in the columns of a history, for all reports."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, NamedTuple

import numpy as np

from splitbrain.history import Operations
from splitbrain.history.operations import FAIL, OK
from splitbrain.verdicts.verdict import Anomaly


class CertifiedDependency(NamedTuple):
    """Why one transaction comes before another, according to a certificate.

    Attributes:
        source, target: The invocation indices of the earlier and of the later transaction.
        kind: As in `CycleLink`, such as "wr".
        key: The object that it is about, if any.
    """

    source: int
    target: int
    kind: str
    key: Any


def has_times(operations: Operations) -> bool:
    """Whether every invocation has a time, so that a time axis is possible."""
    return len(operations) > 0 and bool((operations.invoke_ns >= 0).all())


def find_rows(operations: Operations, indices: Iterable[int]) -> list[int]:
    """Return the rows of these invocation indices, in history order. Indices of other events are left out."""
    wanted = np.array(sorted(set(indices)), dtype=np.int64)
    if not len(wanted) or not len(operations):
        return []
    rows = np.searchsorted(operations.invoke, wanted)
    rows = np.minimum(rows, len(operations) - 1)  # an index after the last invocation then fails the comparison
    return [int(row) for row in rows[operations.invoke[rows] == wanted]]


def read_status(operations: Operations, row: int) -> str:
    """Return "ok", "fail", "info", or "running" if the operation never completed."""
    if operations.completion.item(row) < 0:
        return "running"
    return {OK: "ok", FAIL: "fail"}.get(operations.status.item(row), "info")


def list_dependencies(anomaly: Anomaly | None) -> list[CertifiedDependency]:
    """Return the dependencies between transactions that an anomaly's certificate names."""
    return [CertifiedDependency(*edge[:4]) for edge in _list_edges(anomaly) if len(edge) >= 4]


def find_forcing_readers(anomaly: Anomaly | None) -> dict[tuple[int, int], int]:
    """Map each dependency (source, target) that a third transaction forces to the invocation of that transaction."""
    readers = {}
    for edge in _list_edges(anomaly):
        match edge:
            case [source, target, "cm", _key, reader, *_]:
                readers[source, target] = reader
    return readers


def _list_edges(anomaly: Anomaly | None) -> list[Any]:
    """Return a certificate's edges. Other guarantees, and plugins, may keep something else under the same name."""
    if anomaly is None:
        return []
    return [edge for edge in anomaly.certificate.get("edges", ()) if isinstance(edge, list | tuple)]
