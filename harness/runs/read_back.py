"""Reads a run's history and logs from disk, and analyzes them. Used by `execute` and `splitbrain check`."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

from splitbrain.archive.store import LIMITATIONS_FILE, OMITTED_FILE, Run
from splitbrain.base.output import escape_unencodable
from splitbrain.checkers.core.protocol import Budget
from splitbrain.formats.reader import read_history
from splitbrain.harness.analysis.analyze import analyze
from splitbrain.harness.analysis.loading import read_within
from splitbrain.harness.analysis.results import build_failed_result
from splitbrain.harness.analysis.run_facts import Failure, read_run_facts
from splitbrain.harness.planning.plan_guarantees import guarantees_of
from splitbrain.harness.planning.repeat_command import repeat_command
from splitbrain.harness.planning.test import Test
from splitbrain.harness.runs.monitors.catalogue import choose_monitors
from splitbrain.history import History
from splitbrain.verdicts.result import Result


def read_and_check(
    test: Test, directory: Path, budget: Budget | None = None, *, failure: Failure | None = None, verify: str = "quick"
) -> tuple[History | None, Result]:
    """Check the history and the logs in a run directory, and write nothing.

    Args:
        directory: The run directory.
        budget: The time for reading, checking and verifying; None for the plan's time limit.
        verify: As for `analyze`.

    Returns:
        The history, which is None if the run recorded none, and the result.

    Raises:
        BudgetError: Reading the history exceeded the time limit.
        HistoryError: The history is malformed.
    """
    run = Run(directory)
    if not run.history_path.exists():
        failure = failure or Failure("harness", "The run recorded no history.")
        return None, result_of_failure(test, failure)
    budget = budget or Budget(test.plan.check_timeout_s)
    history = read_within(budget, run.history_path, read_history, run.history_path)
    not_tested = run.read_optional(LIMITATIONS_FILE).decode(errors="replace").splitlines()
    facts = replace(
        read_run_facts(run, test.plan, test.system, history, failure),
        guarantees=guarantees_of(test.plan, test.system),
        compares_by_reading=test.clients.compares_by_reading,
        repeat=repeat_command(test.plan),
        unchecked=find_unchecked(test),
        omitted=tuple(run.read_optional(OMITTED_FILE).decode(errors="replace").splitlines()),
        not_tested=tuple(not_tested),
        requirements=[pair for monitor in choose_monitors(test.plan) for pair in monitor.requirements.items()],
    )
    return history, analyze(history, test.checkers, budget, facts, named=test.plan.check, verify=verify)


def result_of_failure(test: Test, failure: Failure) -> Result:
    """Return the result of a run that left nothing to check."""
    return build_failed_result(
        test.plan, failure.outcome, escape_unencodable(failure.reason), repeat_command(test.plan)
    )


def find_unchecked(test: Test) -> list[str]:
    """Return the guarantees of the workload that --check leaves out."""
    if not test.plan.check:
        return []
    covered = set(test.plan.check)
    for checker in test.checkers:
        covered.update(checker.info.checked)
    unchecked = []
    for checker in test.workload.checkers(test.plan):
        if checker.info.role == "guarantee":
            unchecked += [name for name in checker.info.checked if name not in covered]
    return unchecked
