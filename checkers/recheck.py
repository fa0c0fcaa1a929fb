"""Runs the verifier of a checker for as long as there is time.

    recheck(history, verdict, checker, 3.0)         what was refuted, and how much was not re-checked
    verify(history, verdict, checker)               sentences about what was refuted; [] if everything is confirmed

Only a refuted certificate reveals a bug in the checker. If a verifier gives up, fails or runs out of time, the verdict
stays as it is.
"""

from collections.abc import Callable
from functools import partial
from typing import Any, Final, NamedTuple

from splitbrain.checkers.certificates import Checks, GaveUpError
from splitbrain.checkers.compose import ends_by_itself
from splitbrain.checkers.protocol import SEARCH_ENDS, Budget
from splitbrain.harness.base.deadline import TimeIsUp, checkpoint, deadline_after
from splitbrain.harness.history import History
from splitbrain.harness.history.verdict import Verdict

EVENTS_PER_S: Final = 250_000
"""How fast verifiers read events. A history that cannot be read in time is skipped, to save time and memory."""
TOO_LONG: Final = "that takes longer than there is time"


class Rechecked(NamedTuple):
    """The result of a re-check.

    Attributes:
        problem: what is wrong with the certificate, "" if nothing is known to be.
        missing: how much was re-checked, and why not more: "re-checked 12 of 40 keys"; "" if everything was.
    """

    problem: str = ""
    missing: str = ""


def recheck(history: History, verdict: Verdict, checker: Any, seconds: float) -> Rechecked:
    """Verify the certificates of a verdict, key by key, until the time is over.

    Args:
        history: The raw events.
        verdict: The checker's verdict.
        checker: Its method `verify` is the verifier. Without one, nothing is re-checked.
        seconds: The time limit.
    """
    if verifier_of(checker) is None:
        return skip_recheck(verdict, checker, f"{verdict.checker} has no verifier")
    if verdict.answer == "unknown":
        return Rechecked()
    if seconds <= 0 or len(history.events) > seconds * EVENTS_PER_S:
        return Rechecked(missing=f"not re-checked: {TOO_LONG}")
    run = partial(_recheck_here, history, verdict, checker)
    if ends_by_itself(_innermost(checker), history.header):
        return run(Budget(seconds))
    from splitbrain.checkers.separate_process import ProcessError, call_isolated

    try:
        return call_isolated(run, Budget(seconds), SEARCH_ENDS)
    except TimeIsUp:
        return Rechecked(missing=f"not re-checked: {TOO_LONG}")
    except ProcessError as error:
        return Rechecked(missing=f"not re-checked: {error}")


def _recheck_here(history: History, verdict: Verdict, checker: Any, budget: Budget) -> Rechecked:
    done: list[str] = []
    checks: Checks = []
    reasons: list[str] = []
    try:
        with deadline_after(budget.left_s()):
            checks = _collect_checks(history, verdict, checker)
            for check in checks:
                checkpoint()
                try:
                    done.append(_run_check(check))
                except GaveUpError as error:
                    reasons.append(str(error))
    except TimeIsUp:
        reasons.append(TOO_LONG)
    except Exception as error:
        reasons.append(f"the verifier failed with {type(error).__name__}: {error}")
    problem = next(filter(None, done), "")
    if not reasons or problem:
        return Rechecked(problem)
    parts = "anomalies" if verdict.answer == "invalid" else "keys"
    progress = f"re-checked {len(done)} of {len(checks)} {parts}"
    return Rechecked(missing=progress if done else f"not re-checked: {reasons[0]}")


def skip_recheck(verdict: Verdict, checker: Any, reason: str) -> Rechecked:
    """Say for which `reason` the `verdict` of a `checker` is not re-checked, unless there is nothing to re-check."""
    proves = bool(verdict.certificate and not verdict.measures)  # a checker that only measures proves nothing
    certified = proves or any(anomaly.certificate for anomaly in verdict.anomalies)
    claims = certified if verifier_of(checker) is None else verdict.answer != "unknown"
    return Rechecked(missing=f"not re-checked: {reason}" if claims else "")


def verify(history: History, verdict: Verdict, checker: Any) -> list[str]:
    """Re-check all certificates of a verdict, however long it takes; returns what is wrong with them.

    Args:
        history: The raw events.
        verdict: The checker's verdict.
        checker: Its method `verify` is the verifier.

    Raises:
        GaveUpError: the verifier cannot finish.
    """
    return [*filter(None, map(_run_check, _collect_checks(history, verdict, checker)))]


def _run_check(check: Callable[[], str]) -> str:
    try:
        return check()
    except (KeyError, IndexError, TypeError, ValueError) as error:
        return f"the certificate cannot be read: {type(error).__name__}: {error}."


def _collect_checks(history: History, verdict: Verdict, checker: Any) -> Checks:
    """The checks for a verdict and its parts. A part without evidence is implied by another part, and is skipped."""
    verify = verifier_of(checker)
    if verdict.answer == "unknown" or verify is None:
        return []
    parts = [part for part in verdict.parts if part.anomalies or part.certificate]
    if verdict.answer == "invalid" and not any(part.anomalies for part in (verdict, *parts)):
        return [lambda: "it shows no anomaly."]
    return [check for part in (*parts, verdict) for check in verify(history, part)]


def verifier_of(checker: Any) -> Callable[[History, Verdict], Checks] | None:
    """The method `verify` of a checker, or of the one that it wraps; None if it has none."""
    return getattr(_innermost(checker), "verify", None)


def _innermost(checker: Any) -> Any:
    """Unwrap a checker until one has a verifier; None if none has."""
    while checker is not None and not hasattr(checker, "verify"):
        checker = getattr(checker, "checker", None)
    return checker
