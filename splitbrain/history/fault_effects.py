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

from splitbrain.history.faults import FaultWindow, fault_windows
from splitbrain.history.functions import is_served
from splitbrain.history.history import History
from splitbrain.history.operations import FAIL, OK
from splitbrain.history.servers import SERVER, ServerExit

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
    for fault in windows:
        refutation = _find_refutation(history, fault, windows)
        if refutation:
            faults.append(replace(fault, refutation=refutation, evidence=(*fault.evidence, refutation)))
        elif exits and _had_no_target(history, fault, exits):
            sentence = f"{', '.join(fault.nodes)} had exited already"
            faults.append(replace(fault, had_no_live_target=True, evidence=(sentence, *fault.evidence)))
        elif fault.only_bystanders and not _affected_clients(history, fault, windows):
            faults.append(replace(fault, reached=False, is_unmet=True, evidence=(*fault.evidence, NO_VISIBLE_EFFECT)))
        else:
            faults.append(fault)
    return faults


def _affected_clients(history: History, fault: FaultWindow, faults: Sequence[FaultWindow]) -> bool:
    """Whether the clients saw more errors or delays while only this fault was in force than outside all faults."""
    operations = history.operations
    during_others = np.zeros(len(operations), dtype=bool)
    for other in faults:
        if other is not fault:
            during_others |= _select_overlapping(history, other)
    overlapping = _select_overlapping(history, fault)
    during = overlapping & ~during_others
    undisturbed = ~overlapping & ~during_others

    succeeded = operations.status == OK
    indeterminate = ~succeeded & (operations.status != FAIL)
    # Counted apart, so that routine aborts do not hide a few timeouts.
    for unsuccessful in (_select_failures(history), indeterminate):
        if _are_more_frequent(unsuccessful[during], unsuccessful[undisturbed]):
            return True

    latencies_ns = operations.response_ns - operations.invoke_ns
    during_ns = latencies_ns[succeeded & during]
    usual_ns = latencies_ns[succeeded & undisturbed]
    if not len(during_ns) or not len(usual_ns):
        return False
    limit_ns = SLOWDOWN_FACTOR * np.percentile(usual_ns, SLOW_PERCENTILE) + SLOWDOWN_MIN_NS
    return bool(np.percentile(during_ns, SLOW_PERCENTILE) > limit_ns)


def _select_failures(history: History) -> npt.NDArray[np.bool_]:
    """Select the operations that failed, unless the data explains that. The result has shape (operations,)."""
    operations = history.operations
    failed: npt.NDArray[np.bool_] = operations.status == FAIL
    for row in np.flatnonzero(failed).tolist():
        failed[row] = not is_served(history.events[int(operations.completion[row])])
    return failed


def _are_more_frequent(errors: npt.NDArray[np.bool_], usual_errors: npt.NDArray[np.bool_]) -> bool:
    """Whether the increase in errors is significant. Each array has one boolean per operation: whether it failed."""
    if not len(usual_errors):
        return False
    share = float(usual_errors.mean())
    expected = share * len(errors)
    deviation = math.sqrt(expected * (1 - share))
    return int(errors.sum()) > math.ceil(expected + DEVIATIONS_MIN * deviation)


def _select_overlapping(history: History, fault: FaultWindow) -> npt.NDArray[np.bool_]:
    """Select the operations that ran while a fault may have been in force. The result has shape (operations,)."""
    operations = history.operations
    has_ended_before = (operations.completion >= 0) & (operations.completion < fault.start_index)
    stop_index = len(history.events) if fault.stop_index is None else fault.stop_index
    overlapping: npt.NDArray[np.bool_] = ~has_ended_before & (operations.invoke <= stop_index)
    return overlapping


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


def _find_refutation(history: History, fault: FaultWindow, faults: Sequence[FaultWindow]) -> str:
    """Describe an operation that a node served while the fault should have silenced it; "" if there is none."""
    if not fault.facts.silences or not fault.injected_proven or fault.certain_until is None:
        return ""
    if fault.program:  # another program of the node may have responded
        return ""
    if fault.is_cut_short:  # the server was still stopping
        return ""
    # A crash during a stop ends when either of them is healed, because both start the server.
    stops = [other for other in faults if other.is_cut_short and not set(other.nodes).isdisjoint(fault.nodes)]
    heals = [stop.certain_until for stop in stops if (stop.certain_until or 0) > fault.start_index]
    certain_until = min(filter(None, [fault.certain_until, *heals]))
    operations = history.operations
    silenced_codes = [code for code, name in enumerate(operations.names) if name in fault.nodes]
    answered = np.flatnonzero(
        (operations.status == OK)
        & np.isin(operations.node, silenced_codes)
        & (operations.invoke > fault.certain_from)
        & (operations.completion < certain_until)
    )
    if not len(answered):
        return ""
    row = answered[0]
    node = operations.names[operations.node[row]]
    f = operations.fs[operations.f[row]]
    later_s = (int(operations.response_ns[row]) - fault.start_ns) / 1e9
    return f"{fault.id} did not stop {node}: it served the operation {f!r} {later_s:.2f} s after the injection began."
