"""Builds the counterexample, the HTML report or the listing of a run.

Reports know nothing of systems and plugins. This module looks up what they need, such as a system's log patterns, and
passes it to them.
"""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING

import msgspec

from splitbrain.archive.store import Run
from splitbrain.base import system_files
from splitbrain.base.deadline import DeadlineExceeded, deadline_after
from splitbrain.base.errors import UsageError
from splitbrain.history import History
from splitbrain.plan.plan import build_plan
from splitbrain.verdicts.result import Result

if TYPE_CHECKING:
    from splitbrain.harness.runs.finished import FinishedRun
    from splitbrain.interfaces.system import Deployment
    from splitbrain.reports.counterexample import Counterexample, CounterexampleSources
    from splitbrain.reports.counterexample.stored import RunContents
    from splitbrain.verdicts.verdict import Anomaly


def read_result(run: Run) -> Result:
    """Read a stored verdict for display. Its command to reproduce the run is rebuilt, since users paste it.

    Raises:
        UsageError: The verdict or the plan is missing or broken, or the verdict was made for another plan.
    """
    from splitbrain.harness.planning.repeat_command import FROM_FILE, repeat_command

    result = run.result()
    plan = run.plan()
    checked = build_plan(result.plan)
    for name in result.plan:
        if getattr(checked, name) != getattr(plan, name):
            raise UsageError(
                f"{run.path}: verdict.json belongs to another run: it differs from plan.json in {name!r}."
                " `splitbrain check` writes a new one."
            )
    # A Python file on a command line is executed. One in a stored plan is not.
    command = FROM_FILE if system_files.find_rejection(plan.system) else repeat_command(plan)
    return msgspec.structs.replace(result, repeat=result.repeat and command)


def render_run(run: Run, result: Result) -> tuple[Counterexample, bytes]:
    """Return the counterexample of a stored run, and its HTML report."""
    from splitbrain.harness.publishing.html_reports import render_run_report
    from splitbrain.reports.counterexample import build_counterexample

    stored = load_stored(run, result)
    counterexample = build_counterexample(result, stored.sources)
    return counterexample, render_run_report(run, result, counterexample, stored)


def build_run_counterexample(run: Run, result: Result) -> Counterexample:
    """Build the counterexample of a stored run from its history and its logs."""
    from splitbrain.reports.counterexample import build_counterexample

    return build_counterexample(result, load_stored(run, result).sources)


def _with_checkers(sources: CounterexampleSources, result: Result) -> CounterexampleSources:
    """Let the counterexample use the checkers to find out whether its anomaly came before the first fault."""
    history = sources.history
    if history is None:
        return sources

    def check_prefix(index: int) -> set[str]:
        from splitbrain.harness.analysis.prefix_check import name_anomalies_before  # it loads what runs need

        return name_anomalies_before(history, index, result.verdicts)

    return replace(sources, check_prefix=check_prefix)


def list_finished(finished: FinishedRun, anomaly: Anomaly | None) -> str:
    """List everything that happened in a small run, and then `anomaly`. The run's directory must still exist."""
    from splitbrain.reports.counterexample.listing import list_run

    stored = load_stored(finished.run, finished.result, finished.test.system)
    return list_run(finished.result, stored.sources, anomaly)


def load_stored(run: Run, result: Result, system: Deployment | None = None) -> RunContents:
    """Read the history and the logs of a run, with the log patterns of its system."""
    from splitbrain.harness.planning.selection import find_system
    from splitbrain.reports.counterexample.stored import read_run_contents

    system = system or find_system(str(result.plan.get("system", "")))
    contents = read_run_contents(run, result, system.events)
    return contents._replace(sources=_with_checkers(contents.sources, result))


def build_counterexample_within(limit_s: float | None, result: Result, history: History | None) -> Counterexample:
    """Build the counterexample of a history without a run directory. After a timeout, it has no steps.

    Args:
        limit_s: The time for finding an example; None for no limit.
        history: None if it cannot be read.
    """
    from splitbrain.reports.counterexample import CounterexampleSources, build_counterexample

    try:
        with deadline_after(limit_s):
            return build_counterexample(result, _with_checkers(CounterexampleSources(history), result))
    except DeadlineExceeded:
        return build_counterexample(result, CounterexampleSources())


def build_counterexample_without_history(result: Result) -> Counterexample:
    """Build a counterexample from the verdicts alone. It has no example."""
    return build_counterexample_within(None, result, None)
