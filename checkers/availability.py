"""Availability: how much was served, how long nothing was, and how long recovery from each fault took.

Measures, with the units in their names:

    ok_share, ok_share_in_faults     the share of successful operations, of all and of those that overlap a fault
    unavailable_s_max, _total        periods without a success although clients sent operations; total: those of at
                                     least OUTAGE_S
    failover_s_p50, _max             from the injection of a fault to the first success of an operation begun after it
    recovery_s_p50, _max             from the lifting of a fault to the first success of an operation begun after it

Periods are defined as in `statistics`. The certificate lists them, and for every fault:

    failover_s, recovery_s    null if the fault was not lifted or nothing succeeded afterwards; idle time does not count
    unavailable_s             the longest period without a success that overlaps the fault
    dip                       the relative drop in throughput, compared with an equally long period (at least DIP_S)
                              before the fault; null if nothing succeeded in that period

Nothing is violated unless a limit is given: `ok_share_min`, `recovery_s_max` or `unavailable_s_max`. A recovery is too
slow if clients send operations without success for longer than the limit, while no other fault is active.

    start-kill ... stop-kill at 3.0 s, read invoked 3.1 s → ok 3.2 s          recovery 0.2 s

If nothing succeeds after a fault, the time that the run waited for the system to be ready again counts as well.

Limits: needs times. A fault that clients do not notice, such as one that hits a minority, recovers at once.
Simultaneous faults are each measured by themselves.
"""

from __future__ import annotations

import dataclasses
import math
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers.datatypes.calls import calls_of
from splitbrain.checkers.finding import finding
from splitbrain.checkers.protocol import Budget, CheckerInfo
from splitbrain.checkers.statistics import OUTAGE_S, asked_ns, unserved_ns
from splitbrain.checkers.wording import format_count
from splitbrain.harness.history import History
from splitbrain.harness.history.faults import FaultWindow, fault_windows
from splitbrain.harness.history.op import NOT_WELL
from splitbrain.harness.history.operations import OK, Operations
from splitbrain.harness.history.verdict import Anomaly, AnomalyKind, Answer, Verdict

LISTED_MAX: Final = 1000
ANOMALIES_MAX: Final = 100
DIP_S: Final = 1.0
TIMELY: Final = "timely-recovery"
"""The guarantee that a slow recovery breaks."""

KINDS: Final = (
    AnomalyKind(
        name="unavailable",
        headline="Too few operations succeeded",
        one="bound on success was missed",
        many="bounds on success were missed",
        severity=43,
    ),
    AnomalyKind(
        name="long-outage",
        headline="The system was silent for too long",
        one="outage was too long",
        many="outages were too long",
        severity=41,
    ),
    AnomalyKind(
        name="slow-recovery",
        headline="The system recovered too slowly",
        one="recovery took too long",
        many="recoveries took too long",
        severity=40,
    ),
)


_INFO: Final = CheckerInfo(
    name="availability",
    kinds=KINDS,
    polls_budget=True,
    cost="O(n log n)",
    source="outages and time to recover, per fault",
)


@dataclass(frozen=True)
class Availability:
    """How much the system served, and how soon it recovered from faults.

    Attributes:
        ok_share_min: The minimum share of successful operations, or None.
        recovery_s_max: The maximum time to recover from a fault, or None.
        unavailable_s_max: The maximum time without a success, or None.
    """

    ok_share_min: float | None = None
    recovery_s_max: float | None = None
    unavailable_s_max: float | None = None

    @property
    def info(self) -> CheckerInfo:
        """Without a bound, it only measures."""
        if (self.ok_share_min, self.recovery_s_max, self.unavailable_s_max) == (None, None, None):
            return dataclasses.replace(_INFO, role="measure", guarantees=())
        return _INFO

    def check(self, history: History, budget: Budget) -> Verdict:
        operations = history.operations
        windows = fault_windows(history.fault_events)
        if not len(operations):
            reason = "there are no client operations"
            return Verdict(self.info.name, "unknown", "No client sent an operation.", reason=reason)
        measures = _shares(operations, windows)
        stretches = unserved_ns(operations, history)
        lengths = (stretches[:, 1] - stretches[:, 0]) / 1e9
        long = lengths >= OUTAGE_S
        if len(lengths):
            measures["unavailable_s_max"] = float(lengths.max())
            measures["unavailable_s_total"] = math.fsum(lengths[long].tolist())
        faults = fault_measures(history, windows)
        for name in ("failover_s", "recovery_s"):
            known = sorted(fault[name] for fault in faults if fault[name] is not None)
            if known:
                measures |= {f"{name}_p50": known[(len(known) - 1) // 2], f"{name}_max": known[-1]}
        outages = (stretches[long] / 1e9).tolist()
        anomalies = [
            *self._check_success_share(history, operations, measures),
            *self._check_outages(stretches),
            *self._check_recoveries(windows, faults, asked_ns(operations, history), _not_ready_ns(history)),
        ]
        bounds = [self.ok_share_min, self.recovery_s_max, self.unavailable_s_max]
        counts = {
            "bounds": sum(bound is not None for bound in bounds),
            "faults": len(windows),
            "outages": len(outages),
            "anomalies": len(anomalies),
        }
        certificate = {"outages_s": outages[:LISTED_MAX], "faults": faults[:LISTED_MAX]}
        answer: Answer = "invalid" if anomalies else "valid"
        text = _summary(measures, len(windows))
        shown = tuple(anomalies[:ANOMALIES_MAX])
        return Verdict(self.info.name, answer, text, shown, counts, measures, certificate=certificate)

    def _check_success_share(
        self, history: History, operations: Operations, measures: dict[str, float]
    ) -> list[Anomaly]:
        share = measures["ok_share"]
        if self.ok_share_min is None or share >= self.ok_share_min:
            return []
        culprit = next(call for call in calls_of(history) if not call.ok)
        promised = f"{100 * self.ok_share_min:g} % were promised"
        sentence = f"{100 * share:.1f} % of {len(operations):,} operations succeeded; {promised}."
        return [finding("unavailable", "availability:share", [], culprit, sentence, least=self.ok_share_min)]

    def _check_outages(self, stretches: NDArray[np.int64]) -> list[Anomaly]:
        limit_s = self.unavailable_s_max
        if limit_s is None or not len(stretches):
            return []
        start, end = stretches[np.argmax(stretches[:, 1] - stretches[:, 0])].tolist()
        if (end - start) / 1e9 <= limit_s:
            return []
        sentence = (
            f"From {start / 1e9:.2f} s on nothing succeeded for {(end - start) / 1e9:.2f} s, although clients asked; "
            f"at most {limit_s:g} s were promised."
        )
        certificate = {"start_ns": start, "stop_ns": end, "most_s": limit_s}
        return [_anomaly("long-outage", "availability", sentence, "outage", certificate)]

    def _check_recoveries(
        self,
        windows: Sequence[FaultWindow],
        faults: Sequence[dict[str, Any]],
        busy: Sequence[tuple[int, int]],
        not_ready_ns: int,
    ) -> list[Anomaly]:
        limit_s = self.recovery_s_max
        if limit_s is None:
            return []
        anomalies = []
        for window, fault in zip(windows, faults, strict=False):
            next_fault_ns = _next_fault_ns(window, windows)
            if window.stop_ns is None or next_fault_ns is None:
                continue
            busy_s = _busy_s(busy, window.stop_ns, min(next_fault_ns, busy[-1][1]))
            if fault["recovery_s"] is None:
                busy_s = max(busy_s, (not_ready_ns - window.stop_ns) / 1e9)
            if busy_s <= limit_s or (fault["recovery_s"] or math.inf) <= limit_s:
                continue
            served = fault["recovery_s"] is not None
            when = f"only {fault['recovery_s']:.2f} s later" if served else f"never, in {busy_s:.2f} s"
            sentence = (
                f"After {window.id} was lifted, the first operation was served {when}; "
                f"at most {limit_s:g} s were promised."
            )
            certificate = {"fault": window.id, "most_s": limit_s}
            anomalies.append(_anomaly("slow-recovery", TIMELY, sentence, "recovery", certificate))
        return anomalies


def _not_ready_ns(history: History) -> int:
    """When the run gave up waiting for the system to recover; -1 if it recovered in time."""
    return next((op.time or -1 for op in history.fault_events if op.f == NOT_WELL), -1)


def _anomaly(name: str, guarantee: str, sentence: str, rule: str, certificate: dict[str, Any]) -> Anomaly:
    return Anomaly(name, guarantee, sentence, rule=f"availability:{rule}", certificate=certificate)


def _shares(operations: Operations, windows: Sequence[FaultWindow]) -> dict[str, float]:
    ok = operations.status == OK
    measures = {"ok_share": float(np.count_nonzero(ok)) / len(operations)}
    inside = np.zeros(len(operations), dtype=bool)
    last = np.iinfo(np.int64).max
    for window in windows:
        stop = last if window.stop_index is None else window.stop_index
        inside |= (operations.invoke <= stop) & (operations.response >= window.start_index)
    if inside.any():
        measures["ok_share_in_faults"] = float(np.count_nonzero(ok & inside)) / int(np.count_nonzero(inside))
    return measures


def fault_measures(history: History, windows: Sequence[FaultWindow]) -> list[dict[str, Any]]:
    """Every fault with its times, in seconds, and its dip."""
    operations = history.operations
    spans = unserved_ns(operations, history)
    if not len(spans) or not windows:
        return []
    served = (operations.status == OK) & (operations.invoke_ns >= 0) & (operations.response_ns >= 0)
    begun = operations.invoke_ns[served]
    ended = operations.response_ns[served]
    successes = np.sort(ended)
    order = np.argsort(begun, kind="stable")
    begun = begun[order]
    soonest = np.minimum.accumulate(ended[order][::-1])[::-1]

    busy = asked_ns(operations, history)

    def after(moment: int | None) -> float | None:
        if moment is None:
            return None
        index = int(np.searchsorted(begun, moment))
        return _busy_s(busy, moment, int(soonest[index])) if index < len(begun) else None

    return [
        {
            "fault": window.id,
            "kind": window.kind,
            "start_s": window.start_ns / 1e9,
            "stop_s": None if window.stop_ns is None else window.stop_ns / 1e9,
            "failover_s": after(window.start_ns),
            "recovery_s": after(window.stop_ns),
            "unavailable_s": _longest_outage_s(spans, window),
            "dip": _dip(successes, window.start_ns, history.last_ns if window.stop_ns is None else window.stop_ns),
        }
        for window in windows
    ]


def _next_fault_ns(window: FaultWindow, windows: Sequence[FaultWindow]) -> float | None:
    """When the next fault began after this one was lifted; None if it was not lifted or another was still active."""
    lifted_ns = window.stop_ns
    if lifted_ns is None:
        return None
    others = [
        other for other in windows if other is not window and (other.stop_ns is None or other.stop_ns > lifted_ns)
    ]
    if any(other.start_ns <= lifted_ns for other in others):
        return None
    return min((other.start_ns for other in others), default=math.inf)


def _busy_s(busy: Sequence[tuple[int, int]], start_ns: int, stop_ns: float) -> float:
    """For how many seconds clients were sending operations between two moments."""
    return sum(max(0, min(stop_ns, end) - max(start_ns, start)) for start, end in busy) / 1e9


def _longest_outage_s(spans: NDArray[np.int64], window: FaultWindow) -> float:
    """The full length of the longest period without a success that overlaps a fault."""
    overlap = spans[:, 1] > window.start_ns
    if window.stop_ns is not None:
        overlap &= spans[:, 0] < window.stop_ns
    lengths = (spans[:, 1] - spans[:, 0])[overlap]
    return int(lengths.max()) / 1e9 if len(lengths) else 0.0


def _dip(successes: Any, start_ns: int, stop_ns: int) -> float | None:
    """The relative drop in throughput between two moments; see the module docstring."""
    before_ns = min(start_ns, max(stop_ns - start_ns, round(DIP_S * 1e9)))
    edges = [start_ns - before_ns, start_ns, stop_ns]
    first, middle, last = (int(index) for index in np.searchsorted(successes, edges))
    if middle == first or stop_ns <= start_ns:
        return None
    before = (middle - first) / before_ns
    during = (last - middle) / (stop_ns - start_ns)
    return max(0.0, 1 - during / before)


def _summary(measures: dict[str, float], faults: int) -> str:
    text = f"{100 * measures['ok_share']:.1f} % of operations succeeded"
    if "ok_share_in_faults" in measures:
        text += f", {100 * measures['ok_share_in_faults']:.1f} % during the {format_count(faults, 'fault')}"
    if "unavailable_s_max" in measures:
        text += f". Longest outage: {measures['unavailable_s_max']:.2f} s"
    if "recovery_s_max" in measures:
        text += f". Slowest recovery: {measures['recovery_s_max']:.2f} s"
    return text + "."
