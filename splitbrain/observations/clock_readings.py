"""Reads the clock offsets that clock faults have measured from a history.

The completion of each injection and each healing has two readings for each node, in milliseconds:

    {"f": "start-clock-skew", "value": {"fault": "clock-skew-1", "clocks_ms": {"n1": [0.1, 0.1], "n2": [0.0, 206.6]}}}
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Final, NamedTuple

from splitbrain.history.op import Op

OFFSET_MS_MAX: Final = 1e15
"""A stored history is not trusted. A larger offset is ignored."""


class ClockReadings(NamedTuple):
    """Two offsets of a node's wall clock from the harness's, both measured between `begin_ns` and `end_ns`."""

    fault: str
    node: str
    begin_ns: int
    end_ns: int
    first_ms: float
    last_ms: float


def list_clock_readings(fault_events: Iterable[Op]) -> Iterator[ClockReadings]:
    """Yield the readings in the order of the history. Malformed ones are skipped."""
    invocation_ns: dict[str, int] = {}  # by function
    for op in fault_events:
        if op.time is None:
            continue
        if op.type == "invoke":
            invocation_ns[op.f] = op.time
            continue
        offsets = op.value.get("clocks_ms") if isinstance(op.value, Mapping) else None
        if not isinstance(offsets, Mapping):
            continue
        for node, pair in offsets.items():
            if _is_pair(pair):
                yield ClockReadings(
                    fault=str(op.value.get("fault")),
                    node=str(node),
                    begin_ns=invocation_ns.get(op.f, op.time),
                    end_ns=op.time,
                    first_ms=float(pair[0]),
                    last_ms=float(pair[1]),
                )


def _is_pair(pair: Any) -> bool:
    if not isinstance(pair, list) or len(pair) != 2:
        return False
    return all(isinstance(offset, int | float) and abs(offset) < OFFSET_MS_MAX for offset in pair)
