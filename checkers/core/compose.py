"""Runs several checkers on one history under a shared time limit.

A checker that raises an exception has a bug. Its verdict is "unknown" with the error as the reason, so it neither hides
a violation that another checker found nor passes as valid.

A checker that polls its budget runs in this process. Any other runs in a separate one, which can be killed.

    >>> from splitbrain.history import Header, History
    >>> check_all(History(Header(), ()), (), Budget(1.0))
    []

Limitations: a slow checker leaves less time for those after it.
"""

from __future__ import annotations

from collections.abc import Sequence

from splitbrain.base import registry
from splitbrain.base.deadline import DeadlineExceeded, deadline_after
from splitbrain.base.errors import HistoryError
from splitbrain.checkers.core.protocol import CHECKER_HARD_LIMIT, Budget, Checker
from splitbrain.checkers.core.proven_anomalies import collecting_proven
from splitbrain.checkers.core.verdict_facts import (
    accept_verdict,
    build_failure_verdict,
    build_unknown_verdict,
    with_proven,
)
from splitbrain.formats.validate import MODELS
from splitbrain.history import Header, History
from splitbrain.verdicts.verdict import Verdict


def check_all(history: History, checkers: Sequence[Checker], budget: Budget) -> list[Verdict]:
    """Run all checkers under a shared time limit, and return their verdicts in the same order."""
    # Checkers that may not terminate run last. Otherwise the others might have no time left to find a violation.
    may_hang = [not is_cooperative(checker, history.header) for checker in checkers]
    run_order = sorted(range(len(checkers)), key=lambda index: may_hang[index])
    verdicts: dict[int, Verdict] = {}
    for number, index in enumerate(run_order, 1):
        name = checkers[index].info.name
        if budget.on_checker is not None:
            budget.on_checker(name)
        budget.report(f"{name} ({number} of {len(checkers)} checkers)")
        verdicts[index] = run_checker(history, checkers[index], budget)
    return [verdicts[index] for index in range(len(checkers))]


def run_checker(history: History, checker: Checker, budget: Budget) -> Verdict:
    """Run one checker. The verdict is "unknown" if it raises, or runs for CHECKER_HARD_LIMIT times its budget.

    It is also "unknown" if the checker does not understand every operation, since skipping one could turn the verdict.
    """
    if unknown := checker.info.list_unknown(history.header.model, history.operations.functions()):
        return build_unknown_verdict(checker.info, f"it does not know the operation {unknown[0]}.")
    if is_cooperative(checker, history.header):
        return check_in_process(history, checker, budget)
    from splitbrain.checkers.core.separate_process import check_isolated

    return check_isolated(history, checker, budget)


def is_cooperative(checker: Checker, header: Header) -> bool:
    """Whether all code that a checker runs on a history with this header polls the budget."""
    if not checker.info.polls_budget:
        return False
    model = header.model
    if not model or model in MODELS or not checker.info.checked:
        return True
    # The checker may call the model that the header names, and a plugin's model cannot poll.
    return model not in registry.names("models")


def check_in_process(history: History, checker: Checker, budget: Budget) -> Verdict:
    """Run a checker in this process, and complete its verdict."""
    info = checker.info
    with collecting_proven() as anomalies:
        try:
            with deadline_after(budget.limit_s(CHECKER_HARD_LIMIT)):
                return accept_verdict(checker.check(history, budget), info)
        except DeadlineExceeded:
            reason = f"it was still running long after its time limit of {budget.seconds:g} s, and was stopped."
            return with_proven(build_unknown_verdict(info, reason), info, anomalies)
        except HistoryError as error:  # anomalies in a history that it cannot interpret prove nothing
            return build_failure_verdict(info, error)
        except Exception as error:
            return with_proven(build_failure_verdict(info, error), info, anomalies)
