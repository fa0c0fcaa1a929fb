"""Classifies the exits of an application's services, which are restarted in any case.

    during a fault, or soon after it     a warning: a service may well exit without its database
    with no fault nearby                 a violation, which `exits.py` reports

A service that does not come back fails the probes of `recovery.py`.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from msgspec.structs import replace

from splitbrain.checkers.core.wording import format_times
from splitbrain.harness.health.exits import keep_tail
from splitbrain.harness.health.node_exemptions import find_exit_exemption
from splitbrain.harness.health.recorded_run import RecordedRun
from splitbrain.observations.faults import FaultWindow
from splitbrain.observations.servers import ServerExit, Servers
from splitbrain.plan import Plan
from splitbrain.verdicts.fault_facts import name_fault
from splitbrain.verdicts.result import CoverageGap

AFTERMATH_S: Final = 10.0
"""How long after a fault or another exit a service may notice a dead connection. A fault's length is added to it."""
REQUESTED_EXITS: Final = frozenset({0, 130, 137, 143})
"""A worker that recycles itself, and a container that got SIGINT, SIGKILL or SIGTERM from outside."""


def mark_unprovoked_crashes(servers: Servers, plan: Plan, faults: Sequence[FaultWindow]) -> Servers:
    """Clear `is_normal` where a service that is called or targeted has crashed, and nothing explains that."""
    restarted = plan.list_restarted_nodes()
    if not restarted or not servers.exits:
        return servers
    tested = {*plan.client_facing_nodes(), *plan.fault_targets()}
    exits: list[ServerExit] = []
    for each in servers.exits:
        if each.node not in restarted:
            exits.append(each)
            continue
        # It may also exit while a dependency is still restarting. A bystander's exits explain nothing.
        earlier = [other for other in exits if other.node in tested and other.code != 0]
        follows_exit = any(each.noticed_s - other.noticed_s <= AFTERMATH_S for other in earlier)
        was_requested = each.code in REQUESTED_EXITS and not each.out_of_memory
        is_explained = follows_exit or was_requested or _find_fault(each, faults) is not None
        exits.append(replace(each, is_normal=is_explained or each.node not in tested))
    return replace(servers, exits=tuple(exits))


def warn_of_crashes(run: RecordedRun) -> Iterator[CoverageGap]:
    """Yield a warning for each service with tolerated exits."""
    for node in run.plan.list_restarted_nodes():
        exits = [each for each in run.exits if each.node == node and each.is_normal and not each.was_stopping]
        # A command that kills the server needs no warning.
        exits = [each for each in exits if not find_exit_exemption(replace(each, is_normal=False), run.faults)]
        if not exits:
            continue
        first = exits[0]
        verb = "crashed" if first.code else "exited"
        how_often = f" {format_times(len(exits))}, first" if len(exits) > 1 else ""
        detail = f"{node} {verb}{how_often} at {first.noticed_s:.1f} s with code {first.code}"
        if fault := _find_fault(first, run.faults):
            detail += f", after a {name_fault(fault.kind)}{' on ' if fault.nodes else ''}{' '.join(fault.nodes)}"
        if first.reason not in keep_tail(first.last_lines):
            detail += f". Its log says: {first.reason}"
        detail += f". Last lines: {keep_tail(first.last_lines)}"
        yield CoverageGap(detail, is_tolerated=True, is_warning=True, caveat=f"{node} {verb}", rule=f"exit of {node}")


def _find_fault(server_exit: ServerExit, faults: Sequence[FaultWindow]) -> FaultWindow | None:
    """Return the latest fault that may have provoked an exit."""
    exit_ns = server_exit.noticed_s * 1e9
    for fault in reversed(faults):
        stop_ns = fault.stop_ns or exit_ns
        if fault.start_ns <= exit_ns <= stop_ns + (stop_ns - fault.start_ns) + AFTERMATH_S * 1e9:
            return fault
        if (
            fault.start_ns <= exit_ns
            and fault.facts.effect == "disturbs clients"
            and server_exit.node not in fault.nodes
        ):
            return fault  # a connection to that dependency may have been silent since
    return None
