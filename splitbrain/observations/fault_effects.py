"""Compares the evidence of each fault with what the servers did.

- A node that is dead or paused sends no responses. So a successful operation that such a node received and acknowledged
  while the fault was certainly in force refutes the fault's evidence.
- A server that has exited is "stopped" after a kill, too. Such a kill had no effect.
- Packets of bystanders show that a fault reached the system only if it affected the clients, with more errors or higher
  latency than outside the faults. What they saw while another fault was in force does not count.

`harness/health/requirements.py` decides what that means for the run.

Limitations: operations that do not name the node that responded refute nothing, and a fault of one program cannot be
refuted.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import replace
from typing import Final

import numpy as np
import numpy.typing as npt

from splitbrain.history.functions import is_served
from splitbrain.history.history import History
from splitbrain.history.operations import FAIL, NEVER, OK
from splitbrain.observations.faults import FaultWindow, fault_windows
from splitbrain.observations.servers import SERVER, ServerExit

SLOW_PERCENTILE: Final = 90
SLOWDOWN_FACTOR: Final = 3
SLOWDOWN_MIN_NS: Final = 10_000_000
"""A fault affected the clients if that percentile of their latencies grew by the factor, and by this much more."""
DEVIATIONS_MIN: Final = 4
"""It also affected them if their errors exceed the usual number by this many standard deviations."""
NO_VISIBLE_EFFECT: Final = "it affected only bystanders, and clients saw no errors or delays"


def assess_faults(history: History, exits: Sequence[ServerExit] = ()) -> list[FaultWindow]:
    """Return the faults of a history in order of injection, and mark those that were refuted or had no effect."""
    faults = []
    windows = fault_windows(history.fault_events, history.header.fault_kinds)
    cut_short = [fault for fault in windows if fault.is_cut_short]
    clients = _ClientImpact(history, windows) if any(fault.only_bystanders for fault in windows) else None
    for fault in windows:
        refutation = _find_refutation(history, fault, cut_short)
        if refutation:
            faults.append(replace(fault, refutation=refutation, evidence=(*fault.evidence, refutation)))
        elif exits and _had_no_target(history, fault, exits):
            sentence = f"{', '.join(fault.nodes)} had exited already"
            faults.append(replace(fault, had_no_live_target=True, evidence=(sentence, *fault.evidence)))
        elif fault.only_bystanders and clients is not None and not clients.were_affected(fault):
            faults.append(replace(fault, reached=False, is_unmet=True, evidence=(*fault.evidence, NO_VISIBLE_EFFECT)))
        else:
            faults.append(fault)
    return faults


class _ClientImpact:
    """Compares the operations during one fault with those outside all faults."""

    def __init__(self, history: History, faults: Sequence[FaultWindow]) -> None:
        operations = self._operations = history.operations
        ends = np.where(operations.completion < 0, NEVER, operations.completion)
        fault_counts = operations.count_overlaps(ends, [_get_interval(fault) for fault in faults])
        # The rows that overlap exactly one fault, and for each the latest end so far.
        self._rows = np.flatnonzero(fault_counts == 1)
        self._latest_ends = np.maximum.accumulate(ends[self._rows])
        self._ends = ends

        undisturbed = fault_counts == 0
        self._succeeded = operations.status == OK
        indeterminate = ~self._succeeded & (operations.status != FAIL)
        # Counted apart, so that routine aborts do not hide a few timeouts.
        self._errors = (_select_failures(history), indeterminate) if undisturbed.any() else ()
        self._usual_shares = [float(errors[undisturbed].mean()) for errors in self._errors]
        self._latencies_ns = operations.response_ns - operations.invoke_ns
        usual_ns = self._latencies_ns[self._succeeded & undisturbed]
        self._usual_ns = float(np.percentile(usual_ns, SLOW_PERCENTILE)) if len(usual_ns) else math.inf

    def were_affected(self, fault: FaultWindow) -> bool:
        """Whether the clients saw more errors or delays while only this fault was in force."""
        first_index, last_index = _get_interval(fault)
        stop_row = self._operations.find_invoked(first_index, last_index).stop
        rows = self._rows[self._latest_ends.searchsorted(first_index) : self._rows.searchsorted(stop_row)]
        rows = rows[self._ends[rows] >= first_index]
        for errors, usual_share in zip(self._errors, self._usual_shares, strict=True):
            if _are_more_frequent(errors[rows], usual_share):
                return True
        during_ns = self._latencies_ns[rows[self._succeeded[rows]]]
        limit_ns = SLOWDOWN_FACTOR * self._usual_ns + SLOWDOWN_MIN_NS
        return bool(len(during_ns) and np.percentile(during_ns, SLOW_PERCENTILE) > limit_ns)


def _select_failures(history: History) -> npt.NDArray[np.bool_]:
    """Select the operations that failed, unless the data explains that. The result has shape (operations,)."""
    operations = history.operations
    failed: npt.NDArray[np.bool_] = operations.status == FAIL
    for row in np.flatnonzero(failed).tolist():
        failed[row] = not is_served(history.events[int(operations.completion[row])])
    return failed


def _are_more_frequent(errors: npt.NDArray[np.bool_], share: float) -> bool:
    """Whether the errors significantly exceed their usual share. `errors` says of each operation whether it failed."""
    expected = share * len(errors)
    deviation = math.sqrt(expected * (1 - share))
    return int(errors.sum()) > math.ceil(expected + DEVIATIONS_MIN * deviation)


def _get_interval(fault: FaultWindow) -> tuple[int, int]:
    return fault.start_index, NEVER if fault.stop_index is None else fault.stop_index


def _had_no_target(history: History, fault: FaultWindow, exits: Sequence[ServerExit]) -> bool:
    """Whether every server that the fault targeted had already exited, and was still down."""
    needs_a_server = fault.facts.interrupts and fault.facts.damage == "none"  # files can be damaged without one
    if not needs_a_server or not fault.nodes:
        return False
    began_s = fault.start_ns / 1e9
    injected_s = (history.events[fault.certain_from].time or 0) / 1e9  # the injection itself may notice the exit
    down = set()
    for server_exit in exits:
        is_back = server_exit.back_s is not None and server_exit.back_s < began_s
        is_targeted = server_exit.program in (SERVER, fault.program)
        had_exited = server_exit.started_s < began_s and server_exit.noticed_s <= injected_s
        if is_targeted and had_exited and not is_back and not server_exit.was_stopping:
            down.add(server_exit.node)
    return down.issuperset(fault.nodes)


def _find_refutation(history: History, fault: FaultWindow, cut_short: Sequence[FaultWindow]) -> str:
    """Describe an operation that a node served while the fault should have silenced it; "" if there is none."""
    if not fault.facts.silences or not fault.injected_proven or fault.certain_until is None:
        return ""
    if fault.program:  # another program of the node may have responded
        return ""
    if fault.is_cut_short:  # the server was still stopping
        return ""
    # A crash during a stop ends when either of them is healed, because both start the server.
    stops = [other for other in cut_short if not set(other.nodes).isdisjoint(fault.nodes)]
    heals = [stop.certain_until for stop in stops if (stop.certain_until or 0) > fault.start_index]
    certain_until = min(filter(None, [fault.certain_until, *heals]))
    operations = history.operations
    rows = operations.find_invoked(fault.certain_from + 1, certain_until)
    codes = operations.node[rows]
    silenced_codes = [code for code in np.unique(codes).tolist() if operations.names[code] in fault.nodes]
    answered = np.flatnonzero(
        (operations.status[rows] == OK) & np.isin(codes, silenced_codes) & (operations.completion[rows] < certain_until)
    )
    if not len(answered):
        return ""
    row = rows.start + answered[0]
    node = operations.names[operations.node[row]]
    f = operations.fs[operations.f[row]]
    later_s = (int(operations.response_ns[row]) - fault.start_ns) / 1e9
    return f"{fault.id} did not stop {node}: it served the operation {f!r} {later_s:.2f} s after the injection began."
