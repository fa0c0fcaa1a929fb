"""Finds servers that crashed, or exceeded a declared limit for a start or a stop.

    n2: the server exited with code 1 at 4.2 s, and never ran again: IndexError: list index out of range

An exit that an exemption covers (`node_exemptions.py`) is not an anomaly, and is only reported.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Sequence
from typing import Final

from splitbrain.base.words import format_count
from splitbrain.checkers.core.examples import with_anomalies
from splitbrain.checkers.core.protocol import CheckerInfo
from splitbrain.checkers.core.verdict_facts import with_checker_info
from splitbrain.harness.health.node_exemptions import (
    GRACE_S,
    SERVER_EXIT,
    find_exit_exemption,
    may_stay_down,
    to_ns,
)
from splitbrain.observations.exit_reasons import make_signature
from splitbrain.observations.faults import FaultWindow
from splitbrain.observations.servers import (
    STABILITY,
    ServerExit,
    Servers,
    describe_program,
)
from splitbrain.observations.upgrades import NodeUpgrade
from splitbrain.verdicts.damage import find_earlier_damage, has_damaged
from splitbrain.verdicts.fault_facts import name_fault
from splitbrain.verdicts.verdict import Anomaly, AnomalyKind, Verdict

AFTER_UPGRADE: Final = "After the upgrade, "
DAMAGES_MAX: Final = 2
"""How many torn files or unsynced directories a sentence names."""
QUOTE_MAX: Final = 270
"""How many characters to quote from the end of a log."""

EXITED: Final = AnomalyKind(
    name=SERVER_EXIT,
    headline="Servers crashed",
    single="A server crashed",
    one="server crashed",
    many="server crashes",
    severity=46,
)
TOO_SLOW: Final = AnomalyKind(
    name="server-too-slow",
    headline="Servers exceeded their time limits",
    single="A server exceeded its time limit",
    one="time limit was exceeded",
    many="time limits were exceeded",
    severity=45,
)
INFO: Final = CheckerInfo(name="servers", guarantees=(STABILITY,), kinds=(EXITED, TOO_SLOW))


def check_servers(
    servers: Servers, faults: Sequence[FaultWindow], upgrades: Iterable[NodeUpgrade] = ()
) -> Verdict | None:
    """Return a violation for the servers that failed without an exemption, or None if none did."""
    upgraded_at_s = {upgrade.node: upgrade.stopping_ns / 1e9 for upgrade in upgrades if upgrade.stopping_ns is not None}
    anomalies = []
    for server_exit in servers.exits or ():
        if server_exit.code is None or find_exit_exemption(server_exit, faults):
            continue
        upgrade_s = upgraded_at_s.get(server_exit.node, math.inf)
        crash = find_crash_before(server_exit, faults, servers.exits or (), upgrade_s)
        causes = []
        if crash is not None or _has_failed_immediately(server_exit):
            causes = list_causes(server_exit.node, faults, crash, server_exit.started_s)
        sentence = describe_exit(server_exit, causes)
        if server_exit.started_s > upgrade_s:
            sentence = f"{AFTER_UPGRADE}{sentence}"
        signature = make_signature(server_exit.reason)
        anomalies.append(
            Anomaly(
                name=EXITED.name,
                guarantee=STABILITY,
                sentence=sentence,
                key=server_exit.node,
                signature=signature,
                proven_ns=to_ns(server_exit.noticed_s),
                faults=tuple(cause.id for cause in causes),
            )
        )

    for overrun in servers.overruns:
        if overrun.limit.kind != "set" or may_stay_down(overrun.node, faults, servers.exits or ()):
            continue
        sentence = f"{overrun.detail} The limit for a {overrun.limit.name} is {overrun.limit.seconds:g} s."
        anomalies.append(Anomaly(name=TOO_SLOW.name, guarantee=STABILITY, sentence=sentence, key=overrun.node or None))

    if not anomalies:
        return None
    nodes = sorted({anomaly.key for anomaly in anomalies if anomaly.key})
    summary = f"{format_count(len(nodes), 'server')} failed: {', '.join(nodes)}."
    verdict = Verdict(
        checker=INFO.name,
        answer="invalid",
        summary=summary if nodes else "The cluster was not ready in time.",
        counts={"anomalies": len(anomalies)},
    )
    return with_checker_info(with_anomalies(verdict, anomalies), INFO)


def find_damaged_nodes(servers: Servers | None, faults: Sequence[FaultWindow]) -> frozenset[str]:
    """Find the nodes whose servers had a reason to crash: a fault that does damage, or a disk that failed."""
    nodes = {node for fault in faults if fault.facts.damage != "none" for node in fault.nodes}
    if servers is not None:
        nodes.update(server_exit.node for server_exit in servers.exits or () if server_exit.has_bad_disk)
    return frozenset(nodes)


def find_allowed_exits(servers: Servers | None, faults: Sequence[FaultWindow]) -> dict[str, set[int]]:
    """Return the statuses of the exempt exits, by log, such as "n1/manager.log"."""
    statuses: dict[str, set[int]] = {}
    if servers is not None:
        for server_exit in servers.exits or ():
            if server_exit.code is not None and find_exit_exemption(server_exit, faults):
                statuses.setdefault(f"{server_exit.node}/{server_exit.program}.log", set()).add(server_exit.code)
    return statuses


def describe_exit(server_exit: ServerExit, causes: Sequence[FaultWindow] = ()) -> str:
    """Describe the exit and the faults before its start. Quote the log's last lines, or the one that says why."""
    description = describe_exit_status(server_exit)
    if causes:
        description += f" That start followed {describe_causes(causes, server_exit.node)}"
    last_lines = keep_tail(server_exit.last_lines)
    # If it failed immediately, most of the last lines are those of the process that crashed.
    has_failed_immediately = bool(causes) and _has_failed_immediately(server_exit)
    is_traceback = "Traceback" in last_lines or 'File "' in last_lines
    if server_exit.reason not in last_lines or (server_exit.reason and has_failed_immediately and not is_traceback):
        return f"{description} Its log says: {server_exit.reason}"
    return f"{description} Last lines: {last_lines}"


def _has_failed_immediately(server_exit: ServerExit) -> bool:
    return server_exit.noticed_s - server_exit.started_s < GRACE_S


def list_causes(
    node: str, faults: Sequence[FaultWindow], crash: FaultWindow | None, started_s: float = math.inf
) -> list[FaultWindow]:
    """List the faults that left the files with which a server started: any earlier damage, and then `crash`."""
    earlier = [
        fault for fault in faults if fault.start_ns / 1e9 < started_s and (fault.had_effect or fault.file_damage)
    ]
    causes = filter(None, (find_earlier_damage(earlier, node, crash), crash))
    return sorted(causes, key=lambda fault: fault.start_ns)


def describe_causes(causes: Sequence[FaultWindow], node: str) -> str:
    """Return the end of a sentence such as "a kill at 2.5 s.", and one about what became of the files of a node."""
    phrases = []
    for fault in causes:
        if fault is causes[0] or has_damaged(fault, node):
            crash_point = f", {fault.crash_point}" if fault.crash_point else ""
            phrases.append(f"a {name_fault(fault.kind)} at {fault.start_ns / 1e9:.1f} s{crash_point}")
        else:
            phrases.append(f"a later {name_fault(fault.kind)}")
    description = ", and ".join(phrases)
    damage = [phrase for fault in causes for damaged_node, phrase in fault.file_damage if damaged_node == node]
    if damage:
        return f"{description}. On its disk, {'; '.join(damage[:DAMAGES_MAX])}."
    return f"{description}."


def find_crash_before(
    server_exit: ServerExit,
    faults: Sequence[FaultWindow],
    exits: Sequence[ServerExit],
    upgraded_at_s: float = math.inf,
) -> FaultWindow | None:
    """Return the fault that ended the server's previous process, and so left the files with which it started."""
    if server_exit.was_stopping:
        return None
    crashes = [fault for fault in faults if fault.facts.crashes and server_exit.node in fault.nodes]
    earlier = [
        fault for fault in crashes if fault.start_ns / 1e9 < server_exit.started_s and not fault.had_no_live_target
    ]
    if not earlier:
        return None
    crash = earlier[-1]
    if crash.stop_ns is not None and server_exit.started_s > crash.stop_ns / 1e9 + GRACE_S:
        return None  # healing already restarted the server, so this start is unrelated
    own_exits = [other for other in exits if (other.node, other.program) == (server_exit.node, server_exit.program)]
    ends_s = [
        other.noticed_s for other in own_exits if other.started_s > crash.start_ns / 1e9 and other is not server_exit
    ]
    ends_s.append(upgraded_at_s)
    has_run_since = any(crash.start_ns / 1e9 < end_s <= server_exit.started_s for end_s in ends_s)
    return None if has_run_since else crash


def describe_exit_status(server_exit: ServerExit) -> str:
    """Describe which program exited, when, and with which status."""
    status = f"code {server_exit.code}"
    if server_exit.out_of_memory:
        status += ", out of memory,"
    when = f"at {server_exit.noticed_s:.1f} s"
    if server_exit.was_stopping:
        when += ", when it was asked to stop"
    elif server_exit.started_s > 0:
        when += f", {server_exit.noticed_s - server_exit.started_s:.1f} s after it was restarted"
    program = describe_program(server_exit.program)
    return f"{server_exit.node}: {program} exited with {status} {when}."


def keep_tail(lines: str) -> str:
    """Shorten a quote from a log to its end."""
    return lines if len(lines) <= QUOTE_MAX else f"…{lines[-QUOTE_MAX:]}"
