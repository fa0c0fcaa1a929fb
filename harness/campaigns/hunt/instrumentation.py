"""Decides whether a finding is caused by the tracer, which can itself break a program.

LeakSanitizer, for example, fails under a tracer. A failure is attributed to the tracer if it disappears in a rerun
without the tracer, and returns with the tracer alone. Reruns delay the report, so only a finding that the tracer could
explain gets them. It cannot explain a violated guarantee about data, or a failed start if a server has restarted under
it.

A server that worked under the tracer, and fails to start from the files left by a crash point, is not rerun. No run
without the tracer could leave the same files.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Final, NamedTuple

from msgspec.structs import replace

from splitbrain.base.errors import SplitbrainError
from splitbrain.base.words import join_words
from splitbrain.harness.campaigns.planned_runs import WorkerContext
from splitbrain.harness.faults.catalogue import find_fault
from splitbrain.harness.health.exits import find_crash_before
from splitbrain.harness.health.log_pattern import LOG_PATTERN
from splitbrain.harness.health.node_exemptions import find_exit_exemption
from splitbrain.harness.health.recovery import LIVENESS
from splitbrain.harness.runs.finished import FinishedRun
from splitbrain.harness.runs.preparation import prepare_test
from splitbrain.history.operations import OK
from splitbrain.observations.faults import FaultWindow, fault_windows
from splitbrain.observations.servers import RUNS, STABILITY
from splitbrain.plan import Plan
from splitbrain.plan.script import PlannedFault
from splitbrain.verdicts.verdict import FAILED

TRACER: Final = "strace"
FAKETIME: Final = "libfaketime"
SHORTEST_S: Final = 15.0
"""The waits within scenarios are bounded by fractions of the main phase, so a shorter one would change them."""
START_S: Final = 15.0
"""A server that exits so soon after it was started has probably not finished its recovery."""
NEEDS_CRASH_POINT: Final = (
    f"The servers ran with {TRACER}. It was not rerun without it, because it needs a crash point."
)
TRACER_FAILURE: Final = f"The servers fail under {TRACER}, which looks for crash points, and not without it."


class InstrumentationCheck(NamedTuple):
    """The result of the reruns without the tracer.

    Attributes:
        sentence: For the counterexample; "" if the run was not instrumented.
    """

    sentence: str = ""
    is_caused_by_tracer: bool = False


def check_instrumentation(
    finished: FinishedRun, anomalies: Collection[str], context: WorkerContext
) -> InstrumentationCheck:
    """Check in at most two runs whether the anomalies with these identities are caused by the tracer."""
    if finished.test.environment.is_simulated:
        return InstrumentationCheck()
    tools = _list_tools(finished)
    if not tools:
        return InstrumentationCheck()
    ran_with = f"The servers ran with {join_words(tools)}."
    if TRACER not in tools or not _have_only_servers_failed(finished, anomalies):
        return InstrumentationCheck(ran_with)
    crashes = _find_crashes_before(finished, anomalies)
    if crashes and all(crash.crash_point for crash in crashes):
        return InstrumentationCheck(NEEDS_CRASH_POINT)
    if crashes and (_has_any_server_recovered(finished) or _has_served_after_like(crashes[0], finished)):
        return InstrumentationCheck(f"{ran_with} Other restarts succeeded under {TRACER}.")

    def reproduces(plan: Plan) -> bool | None:
        """None means that the rerun did not start or did not finish."""
        if finished.result.interrupted or context.interrupted_by:
            return None
        try:
            rerun = context.execute_extra(prepare_test(plan, base_image=finished.test.base_image))
        except (SplitbrainError, OSError):  # the finding must not be lost over this
            return None
        if any(anomaly.identity in anomalies for anomaly in rerun.anomalies()):
            return True
        return None if rerun.result.interrupted or rerun.result.outcome in FAILED else False

    shortened = _shorten(finished.plan, finished.result.duration_ns / 1e9)
    plain = without_tracer(shortened)
    reproduces_untraced = reproduces(plain)
    if reproduces_untraced is None:
        return InstrumentationCheck(f"{ran_with} No run without {TRACER} finished.")
    if reproduces_untraced:
        return InstrumentationCheck(f"{ran_with} It also reproduces without {TRACER}.")
    if reproduces(replace(plain, watch_files=True)):
        return InstrumentationCheck(TRACER_FAILURE, is_caused_by_tracer=True)
    sentence = f"{ran_with} It did not reproduce in one run without {TRACER}"
    if plain.faults != shortened.faults:
        sentence += ", which lacked the crash points"
    return InstrumentationCheck(f"{sentence}.")


def _list_tools(finished: FinishedRun) -> list[str]:
    plan = finished.plan
    tools = [TRACER] if plan.traces_files else []
    if any(map(_shifts_clocks, plan.nemesis)) and finished.test.build_environment().preloads_clocks(plan.options):
        tools.append(FAKETIME)
    return tools


def _shorten(plan: Plan, took_s: float) -> Plan:
    """Return a plan whose main phase lasts no longer than the original run, which ended at its finding."""
    length_s = max(took_s, SHORTEST_S)
    if length_s >= plan.time_limit_s:
        return plan
    faults = None if plan.faults is None else tuple(fault for fault in plan.faults if fault.at_s < length_s)
    return replace(plan, time_limit_s=round(length_s, 3), faults=faults)


def without_tracer(plan: Plan) -> Plan:
    """Return the plan with a fault at a fixed time in place of each crash point."""
    faults = None if plan.faults is None else tuple(map(_without_crash_point, plan.faults))
    return replace(plan, faults=faults, watch_files=False)


def _without_crash_point(fault: PlannedFault) -> PlannedFault:
    if fault.after is None or not fault.after.is_file_syscall:
        return fault
    return fault.without_trigger()


def _shifts_clocks(kind: str) -> bool:
    return "clocks" in find_fault(kind).needs


def _find_crashes_before(finished: FinishedRun, identities: Collection[str]) -> list[FaultWindow]:
    """If these anomalies are all about servers that failed to start after a crash, return those crashes; else []."""
    if finished.history is None or not finished.result.counts.ok:  # no server has worked under the tracer
        return []
    faults = fault_windows(finished.history.events)
    servers = finished.servers
    exits = () if servers is None else servers.exits or ()
    crash_by_node: dict[str, FaultWindow] = {}
    for server_exit in exits:
        is_at_start = server_exit.noticed_s - server_exit.started_s < START_S and not find_exit_exemption(
            server_exit, faults
        )
        crash = find_crash_before(server_exit, faults, exits)
        if is_at_start and crash is not None and (crash.crash_point or server_exit.node not in crash_by_node):
            crash_by_node[server_exit.node] = crash
    nodes = [anomaly.key for anomaly in finished.anomalies() if anomaly.identity in identities]
    if not all(node in crash_by_node for node in nodes):
        return []
    return [crash_by_node[node] for node in nodes]


def _has_any_server_recovered(finished: FinishedRun) -> bool:
    """Whether a server that had crashed ran at the end, and had never crashed on its own."""
    servers = finished.servers
    if finished.history is None or servers is None:
        return False
    crashes = [fault for fault in fault_windows(finished.history.events) if fault.facts.crashes]
    crashed = {node for crash in crashes for node in crash.nodes}
    failed = {result.node for result in servers.probes if not result.has_passed}
    exited = {server_exit.node for server_exit in servers.exits or ()}
    return any(result.probe == RUNS and result.node in crashed - exited - failed for result in servers.probes)


def _has_served_after_like(crash: FaultWindow, finished: FinishedRun) -> bool:
    """Whether an operation succeeded after every node had had a crash of this type. A restarted server served it."""
    assert finished.history is not None
    spared = set(finished.plan.node_names())
    for fault in fault_windows(finished.history.events):
        if fault.kind == crash.kind and fault.injected_proven and not fault.program:
            spared.difference_update(fault.nodes)
        if not spared:
            operations = finished.history.operations
            is_between = (operations.invoke > fault.certain_from) & (operations.completion < crash.start_index)
            return bool((is_between & (operations.status == OK)).any())
    return False


def _have_only_servers_failed(finished: FinishedRun, identities: Collection[str]) -> bool:
    """Whether none of these anomalies violates a guarantee about data, which no tracer could explain."""
    anomalies = [anomaly for anomaly in finished.anomalies() if anomaly.identity in identities]
    return all(anomaly.guarantee in (STABILITY, LIVENESS, LOG_PATTERN) for anomaly in anomalies)
