"""The result of `splitbrain check`, and its HTML report."""

from __future__ import annotations

from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING, Final

from splitbrain.archive.store import Run, reject_planted_link
from splitbrain.base.errors import UsageError
from splitbrain.harness.analysis.options import CheckOptions
from splitbrain.harness.publishing import counterexamples
from splitbrain.history import History
from splitbrain.verdicts.result import Result

if TYPE_CHECKING:
    from splitbrain.checkers.core.protocol import Budget
    from splitbrain.interfaces.protocols import Progress
    from splitbrain.reports.counterexample import Counterexample


REPORTS_END: Final = 1.6
"""The time at which to give up writing reports, as a multiple of the time limit."""


@dataclass(frozen=True)
class CheckResult:
    """The result of a check.

    Attributes:
        run: The run directory, if it was checked as a whole.
        history: None if it is not in memory, or is in the run directory.
        warning: A sentence for the user if a stored result is retained, or this check is less conclusive; otherwise "".
    """

    result: Result
    counterexample: Counterexample
    run: Run | None = None
    history: History | None = None
    warning: str = ""

    def write_report(self, page: Path, options: CheckOptions) -> None:
        """Write the HTML report of the check that had these options."""
        from splitbrain.harness.publishing import html_reports

        if self.run is not None:
            _, html = counterexamples.render_run(self.run, self.result)
            html_reports.save_report(page, html)
        else:
            arguments = [str(options.path), *options.verdict_affecting_arguments()]
            html_reports.write_history_report(page, arguments, self.result, self.counterexample, self.history)


def validate_report_path(page: Path, history: Path) -> None:
    """Validate the path of the HTML report before any time is spent on the history.

    Raises:
        UsageError: The HTML report would replace the history, or its directory does not exist.
    """
    reject_planted_link(page)
    if page.exists() and history.exists() and page.samefile(history):
        raise UsageError(f"{page} is the history itself, which the HTML report would overwrite: use another name.")
    if not page.parent.is_dir():
        raise UsageError(f"{page}: cannot write the HTML report: there is no directory {page.parent}.")


def with_counterexample(history: History, result: Result, budget: Budget, progress: Progress) -> CheckResult:
    """Add the counterexample to the result of a history, within the time left for reports."""
    progress("looking for the simplest example")
    counterexample = counterexamples.build_counterexample_within(budget.limit_s(REPORTS_END), result, history)
    return CheckResult(result=result, counterexample=counterexample, history=history)


def with_counterexample_of_excerpt(
    excerpt: History | None, result: Result, budget: Budget, progress: Progress
) -> CheckResult:
    """Like `with_counterexample`, if only the violating keys are in memory, so there is no timeline."""
    if excerpt is None:
        return without_history(result)
    return replace(with_counterexample(excerpt, result, budget, progress), history=None)


def without_history(result: Result) -> CheckResult:
    """Add a counterexample that is built from the verdicts alone."""
    return CheckResult(result=result, counterexample=counterexamples.build_counterexample_without_history(result))
