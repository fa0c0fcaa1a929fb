"""Checks a run directory again. A less conclusive check never overwrites a stored violation.

The run is checked as `splitbrain run` checked it, and its reports are regenerated. With options that change the
meaning of the history, nothing is written.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from splitbrain.archive.store import Run
from splitbrain.base.errors import BudgetError, HistoryError, UsageError
from splitbrain.checkers.core.protocol import Budget, Checker
from splitbrain.harness.analysis.checker_selection import apply_process_options, warn_of_idle_pool
from splitbrain.harness.analysis.loading import load_history, read_within
from splitbrain.harness.analysis.long_history import check_long_file
from splitbrain.harness.analysis.options import CheckOptions
from splitbrain.harness.analysis.outcome import REFUTED
from splitbrain.harness.analysis.run_facts import read_failure, read_run_facts
from splitbrain.harness.analysis.whole_history import check_by_options
from splitbrain.harness.cli.check_result import (
    REPORTS_END,
    CheckResult,
    with_counterexample,
    with_counterexample_of_excerpt,
)
from splitbrain.harness.planning.selection import find_system
from splitbrain.harness.planning.test import Test
from splitbrain.harness.publishing import counterexamples, records, saving
from splitbrain.harness.runs.preparation import resolve_stored
from splitbrain.harness.runs.read_back import read_and_check
from splitbrain.verdicts.fault_facts import require_facts
from splitbrain.verdicts.result import Result

if TYPE_CHECKING:
    from splitbrain.interfaces.protocols import Progress

_LESS_CONCLUSIVE: Final = "This check was less conclusive than an earlier one, so the stored violation stands."
_NO_EXEMPTIONS: Final = "Distinguishing bugs from expected anomalies needs the whole history, which exceeds --memory."


def check_run(run: Run, options: CheckOptions, progress: Progress) -> CheckResult:
    """Check a stored run by its plan, or by the options if they change what its history means."""
    require_facts(run.path, run.plan().nemesis)
    if not options.verdict_affecting_arguments():
        if not options.fits_in_memory():
            return _check_long_run_as_planned(run, options, progress)
        return _check_as_planned(run, options, progress)
    if options.fits_in_memory():
        checked = _check_by_options(run, options, progress)
    else:
        checked = _check_long_run(run, (), options, progress)
    if checked.result.outcome != "violation" and _read_violation(run) is not None:
        warning = "These options differ from the run's, so its stored violation stands."
        return dataclasses.replace(checked, warning=warning)
    return checked


def _check_by_options(run: Run, options: CheckOptions, progress: Progress) -> CheckResult:
    """Check a run's history and logs with the checkers that the options choose.

    The options define a different check than the plan did. So the run's workload need not be installed, and neither its
    checkers nor the system's guarantee table apply.
    """
    budget = options.new_budget(progress)
    history = read_within(budget, run.history_path, load_history, run.history_path, options)
    plan = run.plan()
    facts = read_run_facts(run, plan, find_system(plan.system), history, read_failure(run))
    history, result = check_by_options(history, options, budget, facts)
    return with_counterexample(history, result, budget, progress)


def _check_as_planned(run: Run, options: CheckOptions, progress: Progress) -> CheckResult:
    """Check a stored run exactly as `splitbrain run` did, and rewrite its reports."""
    plan = run.plan()
    test = _with_process_options(resolve_stored(run), options)
    if not run.history_path.is_file():
        raise HistoryError(f"{run.history_path}: the run recorded no history.")
    budget = options.new_budget(progress, planned_s=plan.check_timeout_s)
    stored = _read_violation(run)
    try:
        _, result = read_and_check(test, run.path, budget, failure=read_failure(run), verify=options.verify)
    except BudgetError:
        if stored is None:
            raise
        return _keep_stored_result(run, stored, _LESS_CONCLUSIVE)
    if stored is not None and not _may_replace(stored, result, budget):
        return _keep_stored_result(run, stored, _LESS_CONCLUSIVE)
    progress("writing the reports")
    result, counterexample = saving.write_result(run, result, budget.limit_s(REPORTS_END))
    records.update_record(run, plan, result, counterexample)
    return CheckResult(result=result, counterexample=counterexample, run=run)


def _check_long_run_as_planned(run: Run, options: CheckOptions, progress: Progress) -> CheckResult:
    """Exemptions need the whole history, so this check cannot distinguish a bug from an anomaly that they cover."""
    stored = _read_result(run)
    if stored is not None and any(finding.guaranteed is False for finding in stored.findings):
        return _keep_stored_result(
            run, stored, f"{_NO_EXEMPTIONS} The run was not checked again: this is its stored result."
        )
    checked = _check_long_run(run, resolve_stored(run).checkers, options, progress)
    is_violation = checked.result.outcome == "violation"
    if stored is not None and stored.outcome == "violation":
        return checked if is_violation else _keep_stored_result(run, stored, _LESS_CONCLUSIVE)
    return dataclasses.replace(checked, warning=_NO_EXEMPTIONS) if is_violation else checked


def _check_long_run(run: Run, checkers: Sequence[Checker], options: CheckOptions, progress: Progress) -> CheckResult:
    """Check a run whose history does not fit into --memory. That is less conclusive, so nothing is written."""
    budget = options.new_budget(progress)
    broken_keys, result = check_long_file(options, budget, checkers, is_run=True, failure=read_failure(run))
    return with_counterexample_of_excerpt(broken_keys, result, budget, progress)


def _with_process_options(test: Test, options: CheckOptions) -> Test:
    header = test.workload.header(test.plan)
    checkers = tuple(apply_process_options(checker, options, header) for checker in test.checkers)
    warn_of_idle_pool(checkers, options)
    return dataclasses.replace(test, checkers=checkers)


def _read_result(run: Run) -> Result | None:
    try:
        return counterexamples.read_result(run)
    except UsageError:
        return None


def _read_violation(run: Run) -> Result | None:
    """Return the stored result of a run, if that is a violation."""
    stored = _read_result(run)
    return stored if stored is not None and stored.outcome == "violation" else None


def _may_replace(stored: Result, result: Result, budget: Budget) -> bool:
    """Whether a result may replace a stored violation: it must refute it, or be at least as conclusive."""
    if result.outcome == "valid" or result.reason == REFUTED:
        return True
    decided = {verdict.checker for verdict in result.verdicts if verdict.answer != "unknown"}
    violated = {verdict.checker for verdict in stored.verdicts if verdict.answer == "invalid"}
    return result.outcome == "violation" and violated <= decided and not budget.spent()


def _keep_stored_result(run: Run, stored: Result, warning: str) -> CheckResult:
    counterexample = records.read_counterexample(run) or counterexamples.build_counterexample_without_history(stored)
    return CheckResult(result=stored, counterexample=counterexample, run=run, warning=warning)
