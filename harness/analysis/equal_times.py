"""Checks a history with ties (`splitbrain/history/ties.py`), whose header says `"order": "time"`.

It is valid if one possible order is, and a violation only if every possible order is one. With few orders, each is
tried. With many, a violation must remain when all tied operations overlap. That only takes constraints away, so it
proves the violation for every order. It does not work for models in which a process holds something, such as a stream
or a lock. Any other history is inconclusive.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from msgspec.structs import replace

from splitbrain.base import registry
from splitbrain.checkers.core.protocol import Budget
from splitbrain.harness.analysis.results import build_history_result
from splitbrain.history import History
from splitbrain.history.ties import Ties
from splitbrain.observations.fault_effects import assess_faults
from splitbrain.verdicts.result import Result
from splitbrain.verdicts.verdict import Verdict, withdraw_result

ORDERS_MAX: Final = 200
EVENTS_MAX: Final = 400_000
"""Every order is tried if there are at most ORDERS_MAX, with at most this many events in all."""
_ADVICE: Final = "The times are too coarse. Give each event an index."
_LOOSENED: Final = "Operations that end and begin at the same time were taken to overlap. A name like p0+1 means p0."


def check_with_ties(history: History, check: Callable[[History], Result], budget: Budget) -> tuple[History, Result]:
    """Check a history, with or without ties.

    Args:
        check: Checks the events in the order in which it gets them.

    Returns:
        The order of the events that the result refers to, and the result.
    """
    result = check(history)
    if history.header.order != "time" or result.outcome not in ("violation", "inconclusive"):
        return history, result
    ties = Ties(history)
    orders_max = min(ORDERS_MAX, EVENTS_MAX // max(1, len(history.events)))
    can_try_all = not ties.has_more_orders_than(orders_max)
    if not can_try_all and _has_stateless_processes(history.header.model):
        loosened = ties.loosen()
        loosened_result = check(loosened)
        if loosened_result.outcome == "violation":
            return loosened, replace(loosened_result, notes=(*loosened_result.notes, _LOOSENED))

    # Look for a valid order. If there are too many to try them all, the reverse order is the best guess.
    other_orders = ties.list_orders() if can_try_all else [ties.reverse()]
    is_proven = can_try_all
    for other in other_orders:
        if budget.spent():
            return history, _decide_unproven(history, result)
        other_result = check(other)
        if other_result.outcome == "valid":
            return other, other_result
        if other_result.outcome != "violation":
            is_proven = False
    if is_proven:
        return history, result
    return history, _decide_unproven(history, result)


def _has_stateless_processes(model: str) -> bool:
    return model in registry.names("models") and registry.load("models", model).has_stateless_processes


def _decide_unproven(history: History, result: Result) -> Result:
    """Decide for all orders, given the result of one whose violation the others did not confirm."""
    if result.outcome != "violation":
        return result
    verdicts = [_withdraw_verdict(verdict) for verdict in result.verdicts]
    return build_history_result(history, verdicts, assess_faults(history), title=result.title, why_untested="")


def _withdraw_verdict(verdict: Verdict) -> Verdict:
    if verdict.answer != "invalid":
        return verdict
    unknown = withdraw_result(
        verdict, f"one order of simultaneous events is wrong, but another may be right. {_ADVICE}"
    )
    if verdict.role == "advisory":  # its doubts are ignored, but this one is a possible violation
        unknown = replace(unknown, role="guarantee")
    return replace(unknown, summary=_ADVICE, anomalies=(), counts={}, certificate={}, parts=(), kinds=(), symptoms=())
