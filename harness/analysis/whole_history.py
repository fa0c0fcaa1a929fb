"""Reads a history into memory and checks it as the options specify. It writes no files.

Another tool's history may be ambiguous, so it may be checked several times. From the outermost step inwards:

    _check_foreign_directory     once for each isolation level that a directory of Jepsen or Maelstrom asks for
    _check_by_any_model       once for each model that its operations fit, if none is given
    _check_from_any_start     again with other first values, to say whether a violation rests on empty keys
    check_by_options          again with simultaneous events in another order
"""

from __future__ import annotations

from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

import msgspec

from splitbrain.checkers.core.protocol import Budget
from splitbrain.formats.reader import find_run_directory
from splitbrain.harness.analysis.analyze import analyze
from splitbrain.harness.analysis.checker_selection import choose_checkers
from splitbrain.harness.analysis.equal_times import check_with_ties
from splitbrain.harness.analysis.loading import load_history, read_within
from splitbrain.harness.analysis.open_model import check_by_any_model, choose_model_for
from splitbrain.harness.analysis.options import CheckOptions
from splitbrain.harness.analysis.outcome import REFUTED
from splitbrain.harness.analysis.suites import create_checkers
from splitbrain.history import History
from splitbrain.verdicts.result import Result

if TYPE_CHECKING:
    from splitbrain.harness.analysis.run_facts import RunFacts


NULL_MAY_BE_UNKNOWN: Final = (
    "A read found null, which means that there was nothing. If null means unknown here, as it does to Knossos, add"
    " --nil-reads unknown."
)


def check_file(options: CheckOptions, budget: Budget) -> tuple[History, Result]:
    """Check the history file at `options.path`, or the run directory of Jepsen or Maelstrom there.

    Returns:
        The history, with simultaneous events in the order that the result refers to, and the result.

    Raises:
        UsageError, HistoryError: The options or the history are wrong.
        BudgetError: Time ran out while reading the history.
    """
    foreign_directory = find_run_directory(options.path)
    if foreign_directory is not None:
        return _check_foreign_directory(foreign_directory, options, budget)
    history = read_within(budget, options.path, load_history, options.path, options)
    return _check_by_any_model(history, options, budget)


def _check_foreign_directory(path: Path, options: CheckOptions, budget: Budget) -> tuple[History, Result]:
    """Check another tool's run directory with its test's settings, unless the options override them."""
    from splitbrain.formats.foreign.jepsen_directory import read_directory
    from splitbrain.harness.analysis import foreign_runs

    directory = read_within(budget, path, read_directory, path)
    history = read_within(budget, options.path, load_history, options.path, options, directory.models)
    histories = foreign_runs.apply_directory(history, directory, path, has_initial=options.initial is not None)
    checked = [_check_by_any_model(variant, options, budget) for variant in histories]
    history, result = max(checked, key=_rank_by_severity)
    return history, foreign_runs.with_notes(result, histories, directory)


def _rank_by_severity(checked: tuple[History, Result]) -> tuple[bool, bool]:
    """Rank a violation highest, and a valid result lowest."""
    _, result = checked
    return result.outcome == "violation", result.outcome != "valid"


def _check_by_any_model(history: History, options: CheckOptions, budget: Budget) -> tuple[History, Result]:
    """Check a history. If its model is ambiguous and the candidates disagree, the user must specify one."""
    if not history.header.model and options.checkers:
        history = choose_model_for(history, create_checkers(options.checkers))
    elif not history.header.model:
        checked = check_by_any_model(history, partial(check_by_options, options=options, budget=budget))
        if checked is not None:
            return checked
    return _check_from_any_start(history, options, budget)


def _check_from_any_start(history: History, options: CheckOptions, budget: Budget) -> tuple[History, Result]:
    """Check a history. If another tool's keys show a violation, say whether that needs them to start empty."""
    ordered, result = check_by_options(history, options, budget)
    if result.outcome != "violation" or options.initial is not None or not history.header.is_initial_unspecified():
        return ordered, result
    from splitbrain.harness.analysis.foreign_runs import explain_empty_start

    def check_variant(variant: History) -> Result:
        _, other_result = check_by_options(variant, options, budget)
        return other_result

    return ordered, explain_empty_start(ordered, result, options.path, check_variant)


def check_by_options(
    history: History, options: CheckOptions, budget: Budget, run: RunFacts | None = None
) -> tuple[History, Result]:
    """Check a history with the checkers that the options choose.

    Returns:
        The history, with simultaneous events in the order that the result refers to, and the result.
    """

    def check_in_order(ordered: History) -> Result:
        checkers = choose_checkers(ordered, options)
        # Some checkers only measure, and one may be registered under another name than that of its guarantee.
        offered = {name for each in checkers if each.info.checked for name in (each.info.name, *each.info.checked)}
        named = [name for names in options.checkers or () for name in names.split("+") if name in offered]
        result = analyze(ordered, checkers, budget, run, named=named, title=options.path.name, verify=options.verify)
        if not ordered.header.splitbrain and result.reason != REFUTED and _is_null_read_decisive(ordered, result):
            return msgspec.structs.replace(result, reason=NULL_MAY_BE_UNKNOWN)
        return result

    return check_with_ties(history, check_in_order, budget)


def _is_null_read_decisive(history: History, result: Result) -> bool:
    """Whether the decisive operation of a violation is a read of null."""
    decisive_ops = []  # indexes of invocations in the history
    for verdict in result.verdicts:
        decisive_ops += [anomaly.decisive_op for anomaly in verdict.anomalies if anomaly.decisive_op is not None]
    rows = history.operations
    for row in rows.invoke.searchsorted(decisive_ops).tolist():
        function = rows.fs[rows.f[row]]
        if function == "read" and not rows.result[row]:  # the code of null is 0
            return True
    return False
