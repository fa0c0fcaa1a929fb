"""Finds servers that exited unasked, or did not come back.

    n2: the server exited with code 1 at 4.2 s, and never ran again: IndexError: list index out of range

Stopping is the right answer to a disk that fails, to damaged files, to a lack of memory, and to being removed from the
cluster. Such an exit is only reported, and so is one that the system declares as normal.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from splitbrain.checkers.facts import with_facts
from splitbrain.checkers.protocol import CheckerInfo
from splitbrain.checkers.wording import format_count
from splitbrain.harness.history.faults import FaultWindow
from splitbrain.harness.history.servers import NOT_LISTENING, RUNNING, ServerExit, Servers
from splitbrain.harness.history.verdict import Anomaly, AnomalyKind, Verdict

LASTING: Final = frozenset({"corrupt", "disk-error", "disk-lying-fsync"})
"""Faults whose damage stays: a server may stop at any time after them."""
PASSING: Final = frozenset({"disk-full", "disk-read-only", "disk-slow", "disk-hung", "memory", "membership"})
"""Faults under which a server may stop. It must run again once they are lifted."""
GRACE_S: Final = 5.0
"""How long after the lifting a server that ran into such a fault may take to stop."""
GUARANTEE: Final = "stability"
ANOMALIES_MAX: Final = 100
QUOTE_MAX: Final = 400

EXITED: Final = AnomalyKind(
    name="server-exit",
    headline="Servers exited unasked",
    single="A server exited unasked",
    one="server exited unasked",
    many="unasked exits of servers",
    severity=46,
)
NOT_BACK: Final = AnomalyKind(
    name="server-not-back",
    headline="Servers did not come back",
    single="A server did not come back",
    one="server did not come back",
    many="servers did not come back",
    severity=45,
)
INFO: Final = CheckerInfo(name="servers", guarantees=(GUARANTEE,), kinds=(EXITED, NOT_BACK))


def check_servers(servers: Servers, faults: Sequence[FaultWindow]) -> Verdict | None:
    """A violation for the servers that failed without an excuse; None if none did."""
    anomalies = []
    for ending in servers.exits or ():
        if ending.code is not None and not find_excuse(ending, faults):
            anomalies.append(Anomaly(EXITED.name, GUARANTEE, describe_exit(ending), ending.node))
    accused = {anomaly.key for anomaly in anomalies}
    for node, state in servers.states.items():
        if node in accused or may_stay_down(node, faults):
            continue
        if sentence := _describe_absence(node, state, servers):
            anomalies.append(Anomaly(NOT_BACK.name, GUARANTEE, sentence, node))
    if not anomalies:
        return None
    nodes = sorted({anomaly.key for anomaly in anomalies})
    summary = f"{format_count(len(nodes), 'server')} failed: {', '.join(nodes)}."
    verdict = Verdict(INFO.name, "invalid", summary, tuple(anomalies[:ANOMALIES_MAX]), {"anomalies": len(anomalies)})
    return with_facts(verdict, INFO)


def find_excuse(ending: ServerExit, faults: Sequence[FaultWindow]) -> str:
    """Why a server was right to exit, as in "under disk-full-2"; "" if it was not."""
    for fault in faults:
        if ending.node in fault.nodes and _explains(fault, ending):
            return f"under {fault.id}"
    if ending.has_bad_disk:
        return "after its disk had failed"
    return "as the system declares" if ending.is_normal else ""


def may_stay_down(node: str, faults: Sequence[FaultWindow]) -> bool:
    """Whether a fault has left this node in a state in which its server need not serve."""
    for fault in faults:
        is_in_force = fault.kind in PASSING and fault.stop_ns is None
        if node in fault.nodes and (fault.kind in LASTING or is_in_force):
            return True
    return False


def find_nodes_that_may_crash(servers: Servers | None, faults: Sequence[FaultWindow]) -> frozenset[str]:
    """The nodes whose logs may report a crash that is no finding."""
    nodes = {node for fault in faults if fault.kind in LASTING | PASSING for node in fault.nodes}
    exits = servers.exits or () if servers is not None else ()
    return frozenset(nodes | {ending.node for ending in exits if ending.is_normal or ending.has_bad_disk})


def describe_exit(ending: ServerExit) -> str:
    """A sentence with the exit status and the last lines of the log."""
    status = f"code {ending.code}, out of memory," if ending.out_of_memory else f"code {ending.code}"
    when = f"at {ending.noticed_s:.1f} s"
    if ending.started_s > 0:
        when += f", {ending.noticed_s - ending.started_s:.1f} s after it was started again"
    return f"{ending.node}: {ending.title} exited with {status} {when}. Last lines: {_shorten(ending.last_lines)}"


def _explains(fault: FaultWindow, ending: ServerExit) -> bool:
    if fault.kind not in LASTING | PASSING or ending.noticed_s < fault.start_ns / 1e9:
        return False
    if fault.kind in LASTING or fault.stop_ns is None:
        return True
    if ending.noticed_s > fault.stop_ns / 1e9 + GRACE_S:
        return False
    # A server that is started on a repaired disk has not met the fault. One that joins a cluster again is still in it.
    return fault.kind == "membership" or ending.started_s < fault.lifting_ns / 1e9


def _describe_absence(node: str, state: str, servers: Servers) -> str:
    """Say that a server does not serve at the end, if that is its own doing."""
    if state == NOT_LISTENING:
        lines = _shorten(servers.last_lines.get(node, "unknown"))
        return f"{node}: the server runs, but accepts no connections although every fault is over. Last lines: {lines}"
    for ending in servers.exits or ():
        was_given_up = ending.is_normal and ending.back_s is None
        if ending.node == node and state != RUNNING and was_given_up:
            return f"It exited again and again. {describe_exit(ending)}"
    return ""


def _shorten(lines: str) -> str:
    """The end matters most."""
    return lines if len(lines) <= QUOTE_MAX else f"…{lines[-QUOTE_MAX:]}"
