"""Implements `splitbrain check`: judges a history file of any origin, or judges a stored run again.

    checked = check(CheckOptions(Path("history.jsonl"), model="register"), progress=print)
    checked.result.outcome

`check` picks one of three ways to judge, and imports it only then, so that a small check starts quickly:

    streaming        event by event: with `--stream`, or for a very large session history
    stored_run       a run directory, with its plan and its logs
    whole_history    any other history file, or the run folder of Jepsen or Maelstrom

They share these modules:

    options          what the user asks for
    models           which options suit which model
    loading          reads a history, and applies the options to it
    choosing         chooses the checkers, and applies the options to them
    result           what a check returns, and its page
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from splitbrain.harness.archive.store import open_run
from splitbrain.harness.base.errors import HistoryError, UsageError
from splitbrain.harness.judging.options import CheckOptions, refuse_conflicting_options
from splitbrain.harness.judging.result import CheckResult
from splitbrain.harness.judging.streaming import try_streaming
from splitbrain.harness.publishing import stories

if TYPE_CHECKING:
    from splitbrain.harness.interfaces.protocols import Progress


def check(options: CheckOptions, progress: Progress) -> CheckResult:
    """Judge the history file or run directory at `options.path`.

    Args:
        progress: Called with a description of each step.

    Raises:
        UsageError, HistoryError: The options or the history are wrong.
        BudgetError: Time ran out while reading the history.
    """
    path = options.path
    refuse_conflicting_options(options)
    run = open_run(path) if (path / "plan.json").is_file() else None
    if run is not None and options.stream:
        raise UsageError(
            f"{path} is a run, which is judged together with its plan and logs: leave out --stream, or name"
            f" {run.history_path}."
        )
    try:
        streamed = try_streaming(options, progress)
        if streamed is not None:
            return CheckResult(result=streamed, story=stories.build_story_without_history(streamed))
        if run is not None:
            from splitbrain.harness.judging.stored_run import check_run

            return check_run(run, options, progress)
        from splitbrain.harness.judging.whole_history import check_whole_history

        return check_whole_history(options, progress)
    except RecursionError as error:
        raise HistoryError(f"{path}: a value in it is nested too deeply; at most 900 levels are allowed.") from error
