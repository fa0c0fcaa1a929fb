"""Measures a run of the leader-follower store, for the tests of what its pattern claims.

    measure(history, result).acked_per_s_in_faults

`deposed_acks` counts acknowledged writes that a leader took after a leader of a later generation had acknowledged one:
such a leader has been replaced and does not know it. `deposed_acks_clear` counts those writes that began while no fault
was active, and none had been for SETTLED_S: all nodes can reach each other, and still the old leader was not informed.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec

from splitbrain.history.op import Op
from splitbrain.observations.faults import FaultWindow, fault_windows
from splitbrain.verdicts.result import Result
from splitbrain.verdicts.verdict import results_by_guarantee

if TYPE_CHECKING:
    from splitbrain.history import History

SETTLED_S: Final = 1.0
"""Long enough for TCP to notice that a partition is over."""
_WRITES: Final = ("write", "cas")


class Figures(msgspec.Struct, frozen=True):
    """The figures of one run.

    Attributes:
        acked: The number of acknowledged writes and compare-and-sets.
        lost: How many of them the durability checker reports as lost.
        write_ms_p50: The median latency of a write.
        acked_per_s_in_faults, acked_per_s_outside: Acknowledged writes per second that lie entirely within one fault,
            or entirely outside all faults.
        unavailable_s_max: The longest time during which clients sent requests and none succeeded.
        deposed_acks, deposed_acks_clear: Writes that a replaced leader acknowledged; see the module docstring.
        broken: The guarantees that it violated.
    """

    acked: int
    lost: int
    write_ms_p50: float
    acked_per_s_in_faults: float
    acked_per_s_outside: float
    unavailable_s_max: float
    deposed_acks: int
    deposed_acks_clear: int
    broken: set[str]


class _Span(NamedTuple):
    """The time of a write or of a fault."""

    start_ns: int
    end_ns: int


def measure(history: History, result: Result) -> Figures:
    """Measure one checked run."""
    writes, stale = _find_acknowledged(history.events)
    windows = [window for window in fault_windows(history.events) if window.stop_ns is not None]
    measures: dict[str, float] = {}
    lost = 0
    for verdict in result.verdicts:
        if verdict.role == "measure":
            measures |= verdict.measures
        if "durability" in verdict.guarantees:
            lost += verdict.counts.get("anomalies", 0)
    starts = (op.time or 0 for op in history.events if op.type == "invoke" and op.is_client() and op.f in _WRITES)
    inside, outside = _measure_rates(writes, windows, end_ns=max(starts, default=0))
    return Figures(
        acked=len(writes),
        lost=lost,
        write_ms_p50=measures.get("write_ms_p50", 0.0),
        acked_per_s_in_faults=inside,
        acked_per_s_outside=outside,
        unavailable_s_max=measures.get("unavailable_s_max", 0.0),
        deposed_acks=len(stale),
        deposed_acks_clear=sum(_is_settled(start_ns, windows) for start_ns in stale),
        broken={name for name, answer in results_by_guarantee(result.verdicts).items() if answer == "invalid"},
    )


def _find_acknowledged(events: Sequence[Op]) -> tuple[list[_Span], list[int]]:
    """Return every acknowledged write, and the start times in ns of those that a replaced leader took."""
    newest = 0  # the highest generation that has acknowledged a write
    calls: dict[int | str, tuple[int, int]] = {}  # by process: when its write began, and `newest` at that time
    writes = []
    stale = []
    for op in events:
        if not op.is_client() or op.f not in _WRITES:
            continue
        time_ns = op.time or 0
        if op.type == "invoke":
            calls[op.process] = (time_ns, newest)
        elif op.type == "ok":
            start_ns, newest_at_start = calls.get(op.process, (time_ns, 0))
            writes.append(_Span(start_ns, time_ns))
            if op.version is not None:
                generation, _ = op.version
                if generation < newest_at_start:
                    stale.append(start_ns)
                newest = max(newest, generation)
    return writes, stale


def _measure_rates(writes: Sequence[_Span], windows: Sequence[FaultWindow], end_ns: int) -> tuple[float, float]:
    """Return the acknowledged writes per second during faults and outside them.

    Clients stop writing at `end_ns`; what comes after it would only dilute the rates.
    """
    faults = []
    for window in windows:
        if window.start_ns < end_ns:
            faults.append(_Span(window.start_ns, min(window.stop_ns or end_ns, end_ns)))
    inside = 0
    outside = 0
    for write in writes:
        if any(fault.start_ns <= write.start_ns and write.end_ns <= fault.end_ns for fault in faults):
            inside += 1
        if all(write.end_ns < fault.start_ns or fault.end_ns < write.start_ns for fault in faults):
            outside += 1
    faulty_s = _measure_union_ns(faults) / 1e9
    healthy_s = end_ns / 1e9 - faulty_s
    return _per_second(inside, faulty_s), _per_second(outside, healthy_s)


def _per_second(count: int, duration_s: float) -> float:
    return count / duration_s if duration_s > 0 else 0.0


def _measure_union_ns(spans: Sequence[_Span]) -> int:
    total_ns = 0
    covered_until_ns = 0
    for span in sorted(spans):
        total_ns += max(0, span.end_ns - max(span.start_ns, covered_until_ns))
        covered_until_ns = max(covered_until_ns, span.end_ns)
    return total_ns


def _is_settled(time_ns: int, windows: Sequence[FaultWindow]) -> bool:
    """Whether no fault was active at this time or in the `SETTLED_S` before it."""
    return not any(fault.start_ns <= time_ns <= (fault.stop_ns or time_ns) + SETTLED_S * 1e9 for fault in windows)
