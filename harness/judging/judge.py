"""Judges what a run recorded, from the disk. `execute` and `splitbrain check` both use this module, so they agree."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple, ParamSpec, TypeVar

import msgspec

from splitbrain.harness.archive.store import BLIND_SPOTS_FILE, MISSING_LOG, Run
from splitbrain.harness.base.deadline import TimeIsUp, deadline_after
from splitbrain.harness.base.errors import BudgetError, UsageError
from splitbrain.harness.base.output import escape_unencodable
from splitbrain.harness.history import History
from splitbrain.harness.history.faults import fault_windows
from splitbrain.harness.history.servers import FILE as SERVERS_FILE
from splitbrain.harness.history.servers import Servers, excuse_kills, parse_servers
from splitbrain.harness.plan import Plan
from splitbrain.harness.promises.unpromised import describe_unpromised
from splitbrain.harness.runs.promises import classify_anomalies, find_untested_promises, promises_of, settings_of
from splitbrain.harness.runs.repeat_command import repeat_command
from splitbrain.harness.verdicts.result import Result
from splitbrain.harness.verdicts.verdict import FAILED, Outcome, withdraw_answer

if TYPE_CHECKING:
    from splitbrain.checkers.core.protocol import Budget, Checker
    from splitbrain.harness.interfaces.system import System
    from splitbrain.harness.runs.resolve import Test

P = ParamSpec("P")
T = TypeVar("T")

QUICK_S: Final = 1.0
"""Quick verification may take as long as reading and judging did, plus this."""
REFUTED: Final = (
    "A checker's proof failed verification. This is a bug in splitbrain: please report it and attach the history."
)


class Failure(NamedTuple):
    """Says that a run itself failed, and why. The outcome is usually "infrastructure" or "harness"."""

    outcome: Outcome
    reason: str
    exceeded_processor_limit: bool = False


# ── judging ──────────────────────────────────────────────────────────────────────────────────────────────────────────


def judge(
    test: Test, folder: Path, budget: Budget | None = None, *, failure: Failure | None = None, verify: str = "quick"
) -> Result:
    """Judge the history and the logs in a run directory, and write nothing.

    Args:
        folder: The run directory.
        budget: The time for reading, judging and verifying; None for the plan's budget.
        failure: How the run itself failed, if it did. See `with_failure`.
        verify: How many certificates to verify. See `verify_certificates`.

    Raises:
        BudgetError: Reading the history used up the budget.
        HistoryError: The history is malformed.
    """
    _, result = read_and_judge(test, folder, budget, failure=failure, verify=verify)
    return result


def read_and_judge(
    test: Test, folder: Path, budget: Budget | None = None, *, failure: Failure | None = None, verify: str = "quick"
) -> tuple[History | None, Result]:
    """Like `judge`, and also return the history; None if the run recorded none."""
    from splitbrain.checkers.core.protocol import Budget
    from splitbrain.checkers.judge import judge_run
    from splitbrain.harness.history.reader import read_history

    run = Run(folder)
    plan = test.plan
    if not run.history_path.exists():
        failure = failure or Failure("harness", "The run recorded no history.")
        return None, result_of_failure(test, failure)
    budget = budget or Budget(plan.check_budget_s)
    history = read_within(budget, run.history_path, read_history, run.history_path)
    servers = read_servers(run, failure)

    log_checkers, unread_logs = find_log_checkers(run, plan, test.system, history)
    checkers = [*test.checkers, *log_checkers]
    unchecked = find_unchecked(test)
    result = judge_run(
        history,
        plan,
        checkers,
        budget,
        repeat_command(test.plan),
        servers=servers,
        unchecked=unchecked,
        untested_promises=find_untested_promises(test),
        unread_logs=unread_logs,
    )
    result = verify_certificates(history, result, checkers, budget, verify)

    blind_spots = run.read_optional(BLIND_SPOTS_FILE).decode(errors="replace").splitlines()
    result = msgspec.structs.replace(result, blind_spots=tuple(blind_spots))
    result = with_failure(result, failure)
    result = with_promises(history, result, test, budget)
    return history, result


def result_of_failure(test: Test, failure: Failure) -> Result:
    """Return the result of a run that left nothing to judge."""
    from splitbrain.checkers.judge import build_failed_result

    reason = escape_unencodable(failure.reason)
    return build_failed_result(test.plan, failure.outcome, reason, repeat_command(test.plan))


def with_failure(result: Result, failure: Failure | None) -> Result:
    """Add to a result that the run failed while it recorded the history.

    The failure replaces the verdict, with one exception: a violation stands if the infrastructure failed afterwards.
    """
    if failure is None:
        return result
    outcome = failure.outcome
    reason = escape_unencodable(failure.reason)
    if outcome == "infrastructure" and result.outcome == "violation":
        headline = f"{result.headline} Then the run failed."
        return msgspec.structs.replace(result, headline=headline, reason=reason)
    return msgspec.structs.replace(result, outcome=outcome, headline="The run failed.", reason=reason)


def read_failure(run: Run) -> Failure | None:
    """Read from a stored run's verdict how the run failed; None if it did not fail, or has no verdict."""
    try:
        result = run.result()
    except UsageError:
        return None
    if result.outcome == "violation" and result.reason:  # see `with_failure`
        return Failure("infrastructure", result.reason)
    if result.outcome in FAILED:
        return Failure(result.outcome, result.reason)
    return None


def verify_certificates(
    history: History, result: Result, checkers: Sequence[Checker], budget: Budget, verify: str = "quick"
) -> Result:
    """Verify the certificate of each verdict with its checker's independent verifier.

    If a certificate is wrong, its checker has a bug, and the verdict becomes unknown. If only a part could be verified,
    the verdict stays, and says so.

    Args:
        checkers: The checkers that gave the verdicts. A certificate whose checker is missing is not verified.
        budget: The time for everything, reading included.
        verify: "quick" takes at most as long as everything before it, plus QUICK_S. "all" takes as long as the budget
            allows. "none" verifies nothing.
    """
    from splitbrain.checkers.core.protocol import RECHECK_ENDS
    from splitbrain.checkers.core.recheck import recheck, skip_recheck

    checkers_by_name = {checker.info.name: checker for checker in checkers}
    allowed_s = budget.limit_s(RECHECK_ENDS)
    began_ns = budget.now_ns()
    if verify == "quick":
        judging_s = (began_ns - budget.started_ns) / 1e9
        allowed_s = min(allowed_s, judging_s + QUICK_S)

    verdicts = []
    refuted = False
    for verdict in result.verdicts:
        spent_s = (budget.now_ns() - began_ns) / 1e9
        checker = checkers_by_name.get(verdict.checker)
        if verify == "none":
            problem, not_rechecked = skip_recheck(verdict, checker, "--verify none was given")
        else:
            problem, not_rechecked = recheck(history, verdict, checker, allowed_s - spent_s)
        if problem:
            refuted = True
            verdict = withdraw_answer(verdict, f"its certificate was refuted: {problem}")
        verdicts.append(msgspec.structs.replace(verdict, not_rechecked=not_rechecked))

    result = msgspec.structs.replace(result, verdicts=tuple(verdicts))
    if refuted and all(verdict.answer != "invalid" for verdict in verdicts):
        result = msgspec.structs.replace(result, outcome="inconclusive", headline=REFUTED, reason=REFUTED)
    return result


def read_within(budget: Budget, path: Path, read: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
    """Call `read` within the remaining `budget`; `path` names the file in the error message.

    Raises:
        BudgetError: It takes longer than the budget allows.
    """
    try:
        with deadline_after(budget.left_s()):
            return read(*args, **kwargs)
    except TimeIsUp:
        raise BudgetError(
            f"{path}: reading it takes longer than the budget of {budget.seconds:g} s allows. Give it a larger one."
        ) from None


# ── promises, servers and logs ───────────────────────────────────────────────────────────────────────────────────────


def with_promises(history: History, result: Result, test: Test, budget: Budget) -> Result:
    """If the system promises none of the guarantees that it broke, say so in the result's headline.

    Allowed stale reads can hide a real bug. So the history is first judged again without its reads.
    """
    if result.outcome != "violation":
        return result
    plan = test.plan
    promises = promises_of(plan, test.system)
    if promises is None:
        return result
    from splitbrain.harness.judging.without_reads import judge_updates
    from splitbrain.reports.levels import TRANSACTIONS, list_broken_promises

    if _breaks_a_promise(test, result):
        return result
    updates = judge_updates(history, test.checkers, budget, compares_by_reading=test.system.compares_by_reading)
    if updates is not None:
        extended = msgspec.structs.replace(result, verdicts=(*result.verdicts, updates))
        if _breaks_a_promise(test, extended):
            return extended

    settings = settings_of(plan, test.system)
    faults = frozenset(fault.kind for fault in result.faults)
    sentences = [result.headline]
    for guarantee in list_broken_promises(result.verdicts):
        if guarantee == TRANSACTIONS and plan.level:
            guarantee = plan.level
        sentences.append(describe_unpromised(test.system.name, promises, settings, faults, guarantee))
    headline = " ".join(sentence for sentence in sentences if sentence)
    return msgspec.structs.replace(result, headline=headline)


def _breaks_a_promise(test: Test, result: Result) -> bool:
    return any(classify_anomalies(test, result).values())


def find_unchecked(test: Test) -> list[str]:
    """Return the guarantees of the workload that the plan's own list of checkers or promises leaves out."""
    if not test.plan.checkers and not test.plan.promises:
        return []
    covered = set(test.plan.promises)
    for checker in test.checkers:
        covered.update(checker.info.judged)
    unchecked = []
    for checker in test.workload.checkers(test.plan):
        if checker.info.role == "guarantee":
            unchecked += [name for name in checker.info.judged if name not in covered]
    return unchecked


def read_servers(run: Run, failure: Failure | None = None) -> Servers | None:
    """Read what the harness saw of the servers; None if the file is missing or damaged."""
    servers = parse_servers(run.read_optional(SERVERS_FILE))
    if servers is not None and failure is not None and failure.outcome == "infrastructure":
        return excuse_kills(servers)
    return servers


def find_log_checkers(run: Run, plan: Plan, system: System, history: History) -> tuple[list[Checker], list[str]]:
    """Return the checker of the nodes' logs (an empty list if no node has logs), and the nodes whose log is missing.

    Raises:
        UsageError: One of the logs is a symbolic link, which could point outside the run directory.
    """
    from splitbrain.checkers.health.exits import find_excused_logs
    from splitbrain.checkers.health.log_pattern import PATTERN, LogPattern

    folder = run.file("nodes")
    for path in folder.rglob("*"):
        run.file(str(path.relative_to(run.path)))  # raises for a link
    files_by_node = {}
    for node in plan.node_names():
        files_by_node[node] = {path.name for path in (folder / node).glob("*")}
    unread = [node for node, files in files_by_node.items() if not files or MISSING_LOG in files]
    if len(unread) == len(files_by_node):
        return [], unread

    pattern = f"{PATTERN}|{system.crash_log}" if system.crash_log else PATTERN
    excused = find_excused_logs(read_servers(run), fault_windows(history.fault_events))
    for node in files_by_node:
        excused |= {f"{node}/{kept}" for kept in system.kept_folders}  # these hold data, not log lines
    checker = LogPattern(folder=folder, pattern=pattern, healthy=system.healthy_log, excused=excused)
    return [checker], unread
