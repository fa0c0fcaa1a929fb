"""Judges a run directory again. A stored violation is never lost to a check that shows less.

The run is judged as `splitbrain run` judged it, and its reports are written anew. With options that change the meaning
of the history, nothing is written.
"""

from __future__ import annotations

import dataclasses
from typing import TYPE_CHECKING

from splitbrain.checkers.core.protocol import Budget
from splitbrain.harness.archive.store import Run
from splitbrain.harness.base.errors import BudgetError, HistoryError, UsageError
from splitbrain.harness.judging import judge
from splitbrain.harness.judging.choosing import apply_process_options
from splitbrain.harness.judging.options import CheckOptions
from splitbrain.harness.judging.result import REPORTS_END, CheckResult
from splitbrain.harness.judging.whole_history import check_whole_history
from splitbrain.harness.publishing import keep, records, stories
from splitbrain.harness.runs.resolve import Test, resolve_stored
from splitbrain.harness.verdicts.result import Result

if TYPE_CHECKING:
    from splitbrain.harness.interfaces.protocols import Progress


def check_run(run: Run, options: CheckOptions, progress: Progress) -> CheckResult:
    """Judge a stored run by its plan, or by the options if they change what its history means."""
    if not options.meaning_arguments():
        return _check_as_planned(run, options, progress)
    checked = check_whole_history(options, progress, run)
    if checked.result.outcome != "violation" and _read_violation(run) is not None:
        warning = "These options differ from the run's, so its stored violation stands."
        return dataclasses.replace(checked, warning=warning)
    return checked


def _check_as_planned(run: Run, options: CheckOptions, progress: Progress) -> CheckResult:
    """Judge a stored run exactly as `splitbrain run` did, and rewrite its reports."""
    plan = run.plan()
    test = _with_process_options(resolve_stored(run), options)
    if not run.history_path.is_file():
        raise HistoryError(f"{run.history_path}: the run recorded no history.")
    budget = options.new_budget(progress, default_s=plan.check_budget_s)
    stored = _read_violation(run)
    try:
        result = judge.judge(test, run.path, budget, failure=judge.read_failure(run), verify=options.verify)
    except BudgetError:
        if stored is None:
            raise
        return _keep_violation(run, stored)
    if stored is not None and not _may_replace(stored, result, budget):
        return _keep_violation(run, stored)
    progress("writing the reports")
    result, story = keep.write_result(run, result, budget.limit_s(REPORTS_END))
    records.update_record(run, plan, result, story)
    return CheckResult(result=result, story=story, run=run)


def _with_process_options(test: Test, options: CheckOptions) -> Test:
    header = test.workload.header(test.plan)
    checkers = tuple(apply_process_options(checker, options, header) for checker in test.checkers)
    return dataclasses.replace(test, checkers=checkers)


def _read_violation(run: Run) -> Result | None:
    """Return the stored result of a run, if that is a violation."""
    try:
        stored = run.result()
    except UsageError:
        return None
    return stored if stored.outcome == "violation" else None


def _may_replace(stored: Result, result: Result, budget: Budget) -> bool:
    """Whether a result may take the place of a stored violation: it must disprove it, or show at least as much."""
    if result.outcome == "valid" or result.reason == judge.REFUTED:
        return True
    decided = {verdict.checker for verdict in result.verdicts if verdict.answer != "unknown"}
    broken = {verdict.checker for verdict in stored.verdicts if verdict.answer == "invalid"}
    return result.outcome == "violation" and broken <= decided and not budget.spent()


def _keep_violation(run: Run, stored: Result) -> CheckResult:
    warning = "This check was less conclusive than an earlier one, so the stored violation stands."
    story = records.read_story(run) or stories.build_story_without_history(stored)
    return CheckResult(result=stored, story=story, run=run, warning=warning)
