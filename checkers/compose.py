"""Runs several checkers on one history within one budget.

A checker that raises an exception has a bug. Its verdict is "unknown" with the error as the reason, so it neither hides
a violation that another checker found nor passes as valid.

    >>> from splitbrain.harness.history import Header, History
    >>> check_all(History(Header(), ()), (), Budget(1.0))
    []

Limits: a slow checker leaves less time for those after it.
"""

from __future__ import annotations

from collections.abc import Sequence
from concurrent.futures import Future

from splitbrain.checkers.protocol import CHECKERS_END, Budget, Checker
from splitbrain.harness.base.deadline import TimeIsUp, call_within
from splitbrain.harness.base.errors import HistoryError
from splitbrain.harness.history import History
from splitbrain.harness.history.verdict import Verdict


def check_all(history: History, checkers: Sequence[Checker], budget: Budget) -> list[Verdict]:
    """Run all checkers.

    Args:
        history: The history to check.
        checkers: The checkers to run.
        budget: The time for all of them together.

    Returns:
        One verdict per checker, in order.
    """
    verdicts = []
    for number, checker in enumerate(checkers, 1):
        if budget.on_checker is not None:
            budget.on_checker(checker.name)
        budget.report(f"{checker.name} ({number} of {len(checkers)} checkers)")
        verdicts.append(checked(history, checker, budget))
    return verdicts


def checked(history: History, checker: Checker, budget: Budget) -> Verdict:
    """Run one checker. The verdict is "unknown" if it raises, or runs far beyond its budget.

    Args:
        history: The history to check.
        checker: The checker to run.
        budget: Its time. It is stopped after CHECKERS_END times as long.
    """
    try:
        return call_within(budget.limit_s(CHECKERS_END), checker.check, history, budget)
    except TimeIsUp:
        reason = f"it was still running long after its budget of {budget.seconds:g} s, and was stopped."
        return Verdict(checker.name, "unknown", f"{checker.name} could not be judged.", reason=reason)
    except Exception as error:
        return failed(checker.name, error)


def result_of(future: Future[Verdict], name: str) -> Verdict:
    """Return the verdict from an executor, even if the executor itself fails."""
    try:
        return future.result()
    except Exception as error:
        return failed(name, error)


def failed(name: str, error: Exception) -> Verdict:
    """Build the verdict of a checker that failed, or whose process failed."""
    reason = " ".join(str(error).split())
    if isinstance(error, RecursionError):
        reason = "a value of the history is nested too deeply to be compared."
    elif not isinstance(error, HistoryError):
        reason = f"the checker failed with {type(error).__name__}{': ' + reason if reason else ''}."
    return Verdict(name, "unknown", f"{name} could not be judged.", reason=reason)
