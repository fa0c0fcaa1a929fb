"""Reads a history into memory and judges it by the options. It writes no files.

Another tool's history may leave things open, so it may be judged several times. From the outermost step inwards:

    _check_foreign_folder     once for each isolation level that a folder of Jepsen or Maelstrom asks for
    _judge_from_any_start     again with other initial values, if its registers may not have started empty
    _judge_with_ties          again with simultaneous events in another order
    judge_once                runs the checkers, and verifies their certificates
"""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Final

import msgspec

from splitbrain.checkers.core.equal_times import judge_with_ties
from splitbrain.checkers.core.protocol import Budget, Checker
from splitbrain.checkers.judge import judge_history, judge_run
from splitbrain.harness.archive.store import Run
from splitbrain.harness.base.errors import HistoryError, UsageError
from splitbrain.harness.history import History
from splitbrain.harness.history.reader import find_run_folder
from splitbrain.harness.judging import judge
from splitbrain.harness.judging.choosing import choose_checkers
from splitbrain.harness.judging.loading import load_history
from splitbrain.harness.judging.options import CheckOptions
from splitbrain.harness.judging.result import REPORTS_END, CheckResult
from splitbrain.harness.publishing import stories
from splitbrain.harness.verdicts.result import Result

if TYPE_CHECKING:
    from splitbrain.harness.interfaces.protocols import Progress


NULL_MAY_BE_UNKNOWN: Final = (
    "A read found null, which means that there was nothing. If null means unknown here, as it does to Knossos, add"
    " --nil-reads unknown."
)


def check_whole_history(options: CheckOptions, progress: Progress, run: Run | None = None) -> CheckResult:
    """Judge the history at `options.path`. If that is a run directory, pass it as `run`."""
    budget = options.new_budget(progress)
    foreign_folder = find_run_folder(options.path) if run is None else None
    if foreign_folder is not None:
        history, result = _check_foreign_folder(foreign_folder, options, budget)
    else:
        file = options.path if run is None else run.history_path
        history = judge.read_within(budget, file, load_history, file, options)
        history, result = _judge_from_any_start(history, options, budget, run)

    progress("looking for the simplest example")
    story = stories.build_story_within(budget.limit_s(REPORTS_END), result, history)
    return CheckResult(result=result, story=story, history=history)


def check_for_page(path: Path, progress: Progress) -> CheckResult:
    """Judge a history file for its page. If no checker applies, the page still gets a timeline."""
    options = CheckOptions(path)
    budget = options.new_budget(progress)
    history = load_history(path, options)
    try:
        history, result = _judge_with_ties(history, options, budget)
    except (HistoryError, UsageError) as error:
        result = judge_history(history, [], budget, path.name)
        result = msgspec.structs.replace(result, outcome="inconclusive", headline="Not judged.", reason=str(error))
    story = stories.build_story_within(budget.limit_s(REPORTS_END), result, history)
    return CheckResult(result=result, story=story, history=history)


def _check_foreign_folder(path: Path, options: CheckOptions, budget: Budget) -> tuple[History, Result]:
    """Judge the run folder of another tool by what its test asked for, unless the options say otherwise."""
    from splitbrain.harness.history.foreign.jepsen_folder import read_folder
    from splitbrain.harness.judging import foreign_runs

    folder = judge.read_within(budget, path, read_folder, path)
    history = judge.read_within(budget, options.path, load_history, options.path, options, folder.models)
    histories = foreign_runs.apply_folder(history, folder, path)  # one for each isolation level
    judged = [_judge_from_any_start(variant, options, budget) for variant in histories]
    history, result = max(judged, key=_rank_by_severity)
    return history, foreign_runs.with_notes(result, histories, folder)


def _rank_by_severity(judged: tuple[History, Result]) -> tuple[bool, bool]:
    """Rank a violation highest, and a valid result lowest."""
    _, result = judged
    return result.outcome == "violation", result.outcome != "valid"


def _judge_from_any_start(
    history: History, options: CheckOptions, budget: Budget, run: Run | None = None
) -> tuple[History, Result]:
    """Judge a history. If another tool's registers show a violation, consider that they may not have started empty."""

    def judge_variant(variant: History) -> tuple[History, Result]:
        return _judge_with_ties(variant, options, budget, run)

    ordered, result = judge_variant(history)
    header = history.header
    is_start_known = header.splitbrain or header.initial is not None or options.initial is not None
    if result.outcome != "violation" or is_start_known or header.model not in ("register", "cas-register"):
        return ordered, result
    from splitbrain.harness.judging.initial_values import rejudge_if_not_empty

    return rejudge_if_not_empty(ordered, result, options.path, judge_variant)


def _judge_with_ties(
    history: History, options: CheckOptions, budget: Budget, run: Run | None = None
) -> tuple[History, Result]:
    """Judge a history. Also returns it, with simultaneous events in the order that the result refers to."""
    return judge_with_ties(history, lambda ordered: judge_once(ordered, options, budget, run), budget)


def judge_once(history: History, options: CheckOptions, budget: Budget, run: Run | None = None) -> Result:
    """Judge a history. If it belongs to a run, also check the logs and whether the run tested anything."""
    checkers = choose_checkers(history, options)
    if run is None:
        result = judge_history(history, checkers, budget, options.path.name)
    else:
        result, checkers = _judge_with_logs(history, checkers, budget, run)
    if not history.header.splitbrain and _blames_null(history, result):
        result = msgspec.structs.replace(result, reason=NULL_MAY_BE_UNKNOWN)
    return judge.verify_certificates(history, result, checkers, budget, options.verify)


def _judge_with_logs(
    history: History, checkers: list[Checker], budget: Budget, run: Run
) -> tuple[Result, list[Checker]]:
    """Judge a run's history with checkers that the options chose. Also returns all checkers, including the log checker.

    The options ask a different question than the run did. So the run's workload need not be installed, and neither its
    guarantees nor the system's promises are considered.
    """
    from splitbrain.harness.runs.resolve import find_system

    plan = run.plan()
    log_checkers, unread_logs = judge.find_log_checkers(run, plan, find_system(plan.system), history)
    checkers = [*checkers, *log_checkers]
    failure = judge.read_failure(run)
    result = judge_run(
        history,
        plan,
        checkers,
        budget,
        repeat="",
        servers=judge.read_servers(run, failure),
        unread_logs=unread_logs,
    )
    return judge.with_failure(result, failure), checkers


def _blames_null(history: History, result: Result) -> bool:
    """Whether the culprit of a violation is a read of null."""
    culprits = []  # indexes of invocations in the history
    for verdict in result.verdicts:
        culprits += [anomaly.culprit for anomaly in verdict.anomalies if anomaly.culprit is not None]
    rows = history.operations
    for row in rows.invoke.searchsorted(culprits).tolist():
        function = rows.fs[rows.f[row]]
        if function == "read" and not rows.result[row]:  # the code of null is 0
            return True
    return False
