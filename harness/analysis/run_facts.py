"""Reads the facts about a run, other than its history, that the analysis needs."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, NamedTuple

from splitbrain.archive.store import MISSING_LOG, NO_ACCESS_TO_LOGS, Run
from splitbrain.base.errors import UsageError
from splitbrain.checkers.core.protocol import Checker
from splitbrain.guarantees.explain import RunGuarantees
from splitbrain.harness.health.crashes import mark_unprovoked_crashes
from splitbrain.harness.health.exits import find_allowed_exits, find_damaged_nodes
from splitbrain.harness.health.log_pattern import PATTERN, LogPattern
from splitbrain.harness.health.recorded_run import CoverageRequirement
from splitbrain.history import History
from splitbrain.observations.faults import fault_windows
from splitbrain.observations.servers import Servers, exempt_kills, read_servers
from splitbrain.plan import Plan
from splitbrain.verdicts.verdict import Outcome

if TYPE_CHECKING:
    from splitbrain.interfaces.system import Deployment


class Failure(NamedTuple):
    """Why a run itself failed. The outcome is usually "infrastructure" or "harness"."""

    outcome: Outcome
    reason: str
    exceeded_cpu_limit: bool = False


@dataclass(frozen=True)
class RunFacts:
    """A run's plan and requirements, and its recorded data other than the history.

    Attributes:
        servers: The harness's observations of the servers; None if that is missing.
        log_checkers: The checker of the nodes' logs; empty if no node has logs.
        unread_logs: The nodes whose log could not be read.
        guarantees: Decides which anomalies are bugs; None if the system declares no guarantees.
        compares_by_reading: See `ClientFactory.compares_by_reading`.
        repeat: The command that reproduces the run.
        unchecked: Guarantees that the workload is usually checked by, and this run is not.
        omitted: As in `Result`.
        not_tested: The classes of bugs that were not tested because the environment cannot trigger them, as sentences.
        requirements: The coverage requirements of its monitors, each with its name.
    """

    plan: Plan
    servers: Servers | None = None
    log_checkers: Sequence[Checker] = ()
    unread_logs: Sequence[str] = ()
    failure: Failure | None = None
    guarantees: RunGuarantees | None = None
    compares_by_reading: bool = False
    repeat: str = ""
    unchecked: Sequence[str] = ()
    omitted: tuple[str, ...] = ()
    not_tested: tuple[str, ...] = ()
    requirements: Sequence[tuple[str, CoverageRequirement]] = ()


def read_run_facts(run: Run, plan: Plan, system: Deployment, history: History, failure: Failure | None) -> RunFacts:
    """Read what a run recorded of its servers and their logs. The fields about guarantees are left empty.

    Args:
        system: Defines which lines of a log show a crash.

    Raises:
        UsageError: One of the logs is a symbolic link.
    """
    log_checkers, unread_logs = find_log_checkers(run, plan, system, history)
    servers = read_servers(history.fault_events)
    if servers is not None and failure is not None and failure.outcome == "infrastructure":
        servers = exempt_kills(servers)
    if servers is not None:
        servers = mark_unprovoked_crashes(servers, plan, fault_windows(history.fault_events))
    return RunFacts(
        plan=plan,
        servers=servers,
        log_checkers=log_checkers,
        unread_logs=unread_logs,
        failure=failure,
    )


def read_failure(run: Run) -> Failure | None:
    """Read from a stored run's verdict how the run failed; None if it did not fail, or has no verdict."""
    try:
        failure = run.result().failure
    except UsageError:
        return None
    return None if failure is None else Failure(failure.outcome, failure.reason)


def find_log_checkers(run: Run, plan: Plan, system: Deployment, history: History) -> tuple[list[Checker], list[str]]:
    """Return the checker of the nodes' logs (an empty list if no node has logs), and the nodes whose log is missing.

    Raises:
        UsageError: One of the logs is a symbolic link, which could point outside the run directory.
    """
    directory = run.file("nodes")
    for path in directory.rglob("*"):
        run.file(str(path.relative_to(run.path)))  # raises for a link
    files_by_node = {}
    for node in plan.all_node_names():
        files_by_node[node] = {path.name for path in (directory / node).glob("*")}
    unread = [node for node, files in files_by_node.items() if not files or MISSING_LOG in files]
    has_logs = any(files != {NO_ACCESS_TO_LOGS} for node, files in files_by_node.items() if node not in unread)
    if not has_logs or plan.is_application:  # only what clients saw is checked
        return [], unread

    lifecycle = system.lifecycle
    servers = read_servers(history.fault_events)
    faults = fault_windows(history.fault_events, history.header.fault_kinds)
    saved = [f"{node}/{kept}" for node in files_by_node for kept in system.saved_directories]
    checker = LogPattern(
        directory=directory,
        pattern=f"{PATTERN}|{lifecycle.crash_log}" if lifecycle.crash_log else PATTERN,
        healthy=lifecycle.harmless_log,
        skipped=frozenset([*saved, *plan.list_restarted_nodes()]),
        damaged=find_damaged_nodes(servers, faults),
        allowed_exits=find_allowed_exits(servers, faults),
    )
    return [checker], unread
