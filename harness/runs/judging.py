"""Judges what a run recorded, from the disk: shared by `run`, `check`, `replay` and every search."""

from __future__ import annotations

import sys
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, ParamSpec, TypeVar

import msgspec

from splitbrain.harness.archive.store import MISSING_LOG, Run
from splitbrain.harness.base import registry
from splitbrain.harness.base.deadline import TimeIsUp, call_within
from splitbrain.harness.base.errors import BudgetError, PlanError, StoreError, UsageError
from splitbrain.harness.history import History
from splitbrain.harness.history.result import Result
from splitbrain.harness.history.verdict import Outcome, flat
from splitbrain.harness.interfaces.arguments import print_json
from splitbrain.harness.interfaces.matrix.promise import Promises, Promising
from splitbrain.harness.interfaces.matrix.unpromised import describe_unpromised
from splitbrain.harness.interfaces.options import own_options
from splitbrain.harness.interfaces.product_protocol import LogsAlarms, LogsCrashes
from splitbrain.harness.plan import Plan
from splitbrain.harness.runs import suites
from splitbrain.harness.runs.command import repeat_command

if TYPE_CHECKING:
    from splitbrain.checkers.protocol import Budget
    from splitbrain.reports.story import Story
    from splitbrain.reports.story.stored import Stored

P = ParamSpec("P")
T = TypeVar("T")

QUICK_S: Final = 1.0
"""Quick verification may take as long as reading and judging did, plus this."""
Failure = tuple[Outcome, str]
"""How a run itself failed: "infrastructure" or "harness", and the reason."""
REFUTED: Final = (
    "A checker's proof failed verification. This is a bug in splitbrain: please report it and attach the history."
)


# ── judging ──────────────────────────────────────────────────────────────────────────────────────────────────────────


def judge_stored_run(
    run: Run,
    plan: Plan,
    workload: Any,
    failure: Failure | None = None,
    budget: Budget | None = None,
    extent: str = "quick",
) -> Result:
    """Judge a run directory, and write nothing.

    Args:
        run: The directory.
        plan, workload: What was run.
        failure: How the run itself failed, if it did. See `with_failure`.
        budget: For reading, judging and re-checking; None for what the plan says.
        extent: How many certificates to verify. See `verified`.
    """
    from splitbrain.checkers.judge import failed_result

    if not run.history_path.exists():
        outcome, reason = failure or ("harness", "The run recorded no history.")
        return failed_result(plan, outcome, reason, repeat_command(plan))
    _, result = judge_recorded(run, plan, workload, budget, extent)
    return with_promises(with_failure(result, failure), plan)


def judge_recorded(
    run: Run, plan: Plan, workload: Any, budget: Budget | None = None, extent: str = "quick"
) -> tuple[History, Result]:
    """Read the history of a run directory, and judge it together with the nodes' logs.

    Args:
        run, plan, workload, budget, extent: As for `judge_stored_run`.
    """
    from splitbrain.checkers.judge import judge_run
    from splitbrain.checkers.protocol import Budget
    from splitbrain.harness.history.reader import read_history

    budget = budget or Budget(plan.check_budget_s)
    history = read_within(budget, run.history_path, read_history, run.history_path)
    checkers, unchecked = checkers_of(plan, workload)
    logs, unread = logs_of(run, plan)
    repeat = repeat_command(plan)
    checkers = [*checkers, *logs]
    result = judge_run(history, plan, checkers, budget, repeat, unchecked=unchecked, unread_logs=unread)
    return history, verified(history, result, checkers, budget, extent)


def with_failure(result: Result, failure: Failure | None) -> Result:
    """The result of a run that failed while it recorded the history.

    The failure replaces the verdict. The exception is a violation before an infrastructure failure, which stands.
    """
    if failure is None:
        return result
    outcome, reason = failure
    if outcome == "infrastructure" and result.outcome == "violation":
        headline = f"{result.headline.removesuffix('.')}, before the run failed."
        return msgspec.structs.replace(result, headline=headline, reason=reason)
    return msgspec.structs.replace(result, outcome=outcome, headline="The run failed.", reason=reason)


def stored_failure(run: Run) -> Failure | None:
    """How a stored run failed, by its verdict."""
    try:
        result = run.result()
    except UsageError:
        return None
    if result.outcome == "violation" and result.reason:
        return "infrastructure", result.reason
    return (result.outcome, result.reason) if result.outcome in ("infrastructure", "harness") else None


def verified(
    history: History, result: Result, checkers: Sequence[Any], budget: Budget, extent: str = "quick"
) -> Result:
    """Verify certificates with the verifiers of the checkers, which are independent of them.

    If a certificate is wrong, its checker has a bug, and the verdict becomes unknown. If only a part could be verified,
    the verdict stays, and says so.

    Args:
        history: The raw events.
        result: What the checkers say about them.
        checkers: The checkers that gave the verdicts. A certificate whose checker is missing is not verified.
        budget: The time for everything, reading included.
        extent: How many certificates: "quick" takes no longer than everything before it plus QUICK_S, "all" as long as
            the budget allows, "none" no time.
    """
    from splitbrain.checkers.certificates.recheck import recheck, skip_recheck
    from splitbrain.checkers.protocol import RECHECK_ENDS

    by_name = {checker.name: checker for checker in checkers}
    left_s = budget.limit_s(RECHECK_ENDS)
    began_ns = budget.now_ns()
    if extent == "quick":
        left_s = min(left_s, (began_ns - budget.started_ns) / 1e9 + QUICK_S)
    verdicts, refuted = [], False
    for verdict in result.verdicts:
        spent_s = (budget.now_ns() - began_ns) / 1e9
        checker = by_name.get(verdict.checker)
        if extent == "none":
            problem, missing = skip_recheck(verdict, checker, "--verify none was given")
        else:
            problem, missing = recheck(history, verdict, checker, left_s - spent_s)
        if problem:
            refuted = True
            reason = f"its certificate was refuted: {problem}"
            verdict = msgspec.structs.replace(verdict, answer="unknown", reason=reason)
        verdicts.append(msgspec.structs.replace(verdict, not_rechecked=missing))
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
        return call_within(budget.left_s(), read, *args, **kwargs)
    except TimeIsUp:
        raise BudgetError(
            f"{path}: reading it takes longer than the budget of {budget.seconds:g} s allows. Give it a larger one."
        ) from None


# ── what a run is judged by ──────────────────────────────────────────────────────────────────────────────────────────


def system_of(name: str) -> Any:
    """A system by its name; None if it is not installed here, as for a run from another machine."""
    try:
        return registry.load("systems", name)
    except PlanError:
        return None


def promises_of(system: Promising, workload: str) -> Promises:
    """What a system promises to a workload, with the consistency models that it doesn't name itself."""
    from splitbrain.reports.promised import RunPromises

    try:
        judged = suites.judged_guarantees(workload, system.promises)
    except PlanError:  # the workload is not installed here
        judged = ()
    return RunPromises.of(system.promises, judged)


def with_promises(result: Result, plan: Plan) -> Result:
    """The result, whose headline says which broken guarantees the system doesn't promise with these options."""
    system = system_of(plan.system) if result.outcome == "violation" else None
    if not isinstance(system, Promising):
        return result
    name = plan.system.partition("@")[0]
    promises = promises_of(system, plan.workload)
    chosen = {option.name: option.default for option in system.options} | own_options(plan.options, name)
    faults = frozenset(fault.kind for fault in result.faults)
    broken = dict.fromkeys(verdict.checker for verdict in flat(result.verdicts) if verdict.answer == "invalid")
    sentences = [describe_unpromised(name, promises, chosen, faults, guarantee) for guarantee in broken]
    return msgspec.structs.replace(result, headline=" ".join([result.headline, *filter(None, sentences)]))


def checkers_of(plan: Plan, workload: Any) -> tuple[list[Any], list[str]]:
    """The checkers of a run, and the guarantees of the workload that the plan leaves out."""
    from splitbrain.checkers.advisory import Extra

    def guarantees(checker: Any) -> tuple[str, ...]:  # one checker may judge several session guarantees
        names: tuple[str, ...] = getattr(checker, "guarantees", (checker.name,))
        return names

    own = {checker.name: checker for checker in workload.checkers(plan)}
    if not plan.checkers:
        return [*own.values()], []
    chosen = suites.named(plan.checkers)
    judged = {name for checker in chosen for name in guarantees(checker)}
    required = [name for checker in own.values() if not isinstance(checker, Extra) for name in guarantees(checker)]
    configured = [one if hasattr(one, "guarantees") else own.get(one.name, one) for one in chosen]
    return configured, [name for name in required if name not in judged]


def logs_of(run: Run, plan: Plan) -> tuple[list[Any], list[str]]:
    """The checker of the nodes' logs, if there are any, and the nodes whose log is missing.

    Raises:
        UsageError: One of the logs is a symbolic link, which could point outside the run directory.
    """
    from splitbrain.checkers.log_pattern import PATTERN, LogPattern

    folder = run.file("nodes")
    for path in folder.rglob("*"):
        run.file(str(path.relative_to(run.path)))  # raises for a link
    files = {node: {path.name for path in (folder / node).glob("*")} for node in plan.node_names()}
    unread = [node for node, names in files.items() if not names or MISSING_LOG in names]
    if len(unread) == len(files):
        return [], unread
    system = system_of(plan.system)
    pattern = f"{PATTERN}|{system.crash_log}" if isinstance(system, LogsCrashes) else PATTERN
    healthy = system.healthy_log if isinstance(system, LogsAlarms) else ""
    return [LogPattern(folder=folder, pattern=pattern, healthy=healthy)], unread


# ── keeping and showing ──────────────────────────────────────────────────────────────────────────────────────────────


def without_certificates(result: Result) -> Result:
    """What `verdict.json` holds. A certificate can be as long as the history, so each has a file of its own."""
    slim = tuple(msgspec.structs.replace(verdict, certificate={}) for verdict in result.verdicts)
    return msgspec.structs.replace(result, verdicts=slim)


def keep(run: Run, result: Result, limit_s: float | None = None) -> tuple[Result, Story]:
    """Write the verdict, certificates and reports of `result` to the directory of `run`.

    If they cannot be written, or the reports take longer than `limit_s`, standard error says so, and the run keeps its
    verdict.

    Returns:
        The result without certificates, and its story; a short one if the time was too short.
    """
    slim = without_certificates(result)
    try:
        try:
            for verdict in result.verdicts:
                if verdict.certificate:
                    run.write(f"certificates/{verdict.checker}.json", msgspec.json.encode(verdict.certificate))
            run.write("verdict.json", slim.to_json())
            return slim, _call_with_limit(limit_s, write_reports, run, slim)
        except StoreError as error:
            sys.stderr.write(f"The result was not stored. {error}\n")
            return slim, _call_with_limit(limit_s, story_of, run, slim)
    except TimeIsUp:
        sys.stderr.write(f"No time was left to write the reports; splitbrain report {run.path} does it.\n")
        return slim, story_within(None, slim, None)


def _call_with_limit(limit_s: float | None, function: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
    return function(*args, **kwargs) if limit_s is None else call_within(limit_s, function, *args, **kwargs)


def write_reports(run: Run, result: Result) -> Story:
    """Write story.json, report.html and junit.xml; returns the story."""
    from splitbrain.reports.ci.junit import render_junit

    story, page = render_run(run, result)
    run.write("story.json", story.to_json())
    run.write(run.report_path.name, page)
    run.write("junit.xml", render_junit(result, story))
    return story


def render_run(run: Run, result: Result) -> tuple[Story, bytes]:
    """The story of a stored run, and its HTML page."""
    from splitbrain.harness.runs.pages import render_run_page
    from splitbrain.reports.story import tell

    stored = load_stored(run, result)
    story = tell(result, stored.known)
    return story, render_run_page(run, result, story, stored)


def story_of(run: Run, result: Result) -> Story:
    """What happened in a stored run, by its history, its logs and the promises of its system."""
    from splitbrain.reports.story import tell

    return tell(result, load_stored(run, result).known)


def load_stored(run: Run, result: Result) -> Stored:
    """Read the history and the logs of a run, with the log patterns and promises of its system."""
    from splitbrain.harness.faults.catalogue import summarize_own_faults
    from splitbrain.reports.story.stored import read_stored

    name = str(result.plan.get("system", ""))
    system = system_of(name) if name else None
    options = own_options(result.plan.get("options", {}), name.partition("@")[0])
    promises = promises_of(system, str(result.plan.get("workload", ""))) if isinstance(system, Promising) else None
    summaries = summarize_own_faults({fault.kind for fault in result.faults})
    return read_stored(run, result, getattr(system, "events", {}), promises, options, summaries)


def story_within(limit_s: float | None, result: Result, history: History | None) -> Story:
    """The story of a history that has no run directory; without an example if the time is too short.

    Args:
        limit_s: The time for finding an example; None for no limit.
        result: The verdicts of all checkers.
        history: None if it was streamed or cannot be read.
    """
    from splitbrain.reports.story import Known, tell

    try:
        return _call_with_limit(limit_s, tell, result, Known(history))
    except TimeIsUp:
        return tell(result, Known())


def show(run: Run | None, result: Result, story: Story, *, as_json: bool, details: bool = False) -> None:
    """Print the verdict with its story, or everything as JSON.

    Args:
        run: None for a history file.
        result: The verdicts of all checkers.
        story: The explanation of the result.
        as_json: Whether to print one JSON document instead of text.
        details: Whether the text includes every checker's summary.
    """
    if as_json:
        data = msgspec.json.decode(result.to_json())
        print_json({**data, "run": str(run.path) if run else None, "story": msgspec.to_builtins(story)})
        return
    from splitbrain.reports.terminal.report import print_verdict

    print_verdict(result, story, run, details=details)
