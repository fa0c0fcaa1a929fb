"""`splitbrain show FILE`: checks a history file, for the viewer, the browser or the terminal."""

from __future__ import annotations

from pathlib import Path

from splitbrain.base.errors import HistoryError, UsageError
from splitbrain.checkers.core.compose import check_all
from splitbrain.checkers.core.protocol import CheckerInfo
from splitbrain.checkers.core.verdict_facts import build_unknown_verdict
from splitbrain.harness.analysis.loading import load_history
from splitbrain.harness.analysis.options import CheckOptions
from splitbrain.harness.analysis.results import build_history_result
from splitbrain.harness.analysis.whole_history import check_by_options
from splitbrain.harness.cli.check_result import CheckResult, with_counterexample
from splitbrain.harness.cli.web_reports import make_directory
from splitbrain.harness.health.statistics import Statistics
from splitbrain.harness.publishing.progress import show_progress
from splitbrain.observations.fault_effects import assess_faults


def check_file(file: Path) -> CheckResult:
    """Check a history file. If no checker applies, the result still has its operations."""
    options = CheckOptions(file)
    with show_progress("reading the history") as progress:
        budget = options.new_budget(progress)
        history = load_history(file, options)
        try:
            history, result = check_by_options(history, options, budget)
        except (HistoryError, UsageError) as error:
            unchecked = build_unknown_verdict(CheckerInfo("consistency", role="measure"), str(error))
            verdicts = [unchecked, *check_all(history, [Statistics()], budget)]
            result = build_history_result(history, verdicts, assess_faults(history), title=file.name, why_untested="")
        return with_counterexample(history, result, budget, progress)


def write_temporary_report(file: Path, checked: CheckResult) -> Path:
    """Write the HTML report of a history file into a new temporary directory, which stays for the browser."""
    page = make_directory() / f"{file.stem}.html"
    checked.write_report(page, CheckOptions(file))
    return page
