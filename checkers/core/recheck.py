"""Runs a checker's verifier within a time limit.

    recheck(history, verdict, checker, 3.0)         any refutation, and how much was not verified
    verify(history, verdict, checker)               one message per refuted certificate; [] if all are confirmed

Only a refuted certificate reveals a bug in the checker. If a verifier gives up, fails or runs out of time, the verdict
stays as it is.
"""

from collections.abc import Callable
from functools import partial
from typing import ClassVar, Final, NamedTuple, Protocol, runtime_checkable

from splitbrain.base.deadline import DeadlineExceeded, check_deadline, deadline_after
from splitbrain.checkers.core.compose import is_cooperative
from splitbrain.checkers.core.protocol import SEARCH_HARD_LIMIT, Budget, Checker
from splitbrain.history import History
from splitbrain.verdicts.checks import Checks, GaveUpError
from splitbrain.verdicts.verdict import Verdict

EVENTS_PER_S: Final = 250_000
"""No verifier reads events faster. A history that cannot be read in time is skipped, to save time and memory."""
TOO_LONG: Final = "not enough time"


@runtime_checkable
class Verifiable(Protocol):
    """A checker that has a verifier."""

    def verify(self, history: History, verdict: Verdict, /) -> Checks:
        """List the checks that confirm the certificates of a verdict."""


@runtime_checkable
class CheckerWrapper(Protocol):
    """A checker that runs another one in a special way, such as `Isolated`."""

    @property
    def checker(self) -> Checker:
        """The checker that does the work."""


@runtime_checkable
class SelfVerifying(Protocol):
    """A wrapper that runs the verifier together with the checker, so that its verdicts are verified already."""

    is_verified: ClassVar[bool]


class VerificationResult(NamedTuple):
    """The result of a verification.

    Attributes:
        problem: Why the certificate is refuted; "" if it is not.
        incomplete_reason: How much was verified, and why not more: "verified 12 of 40 keys"; "" if everything was.
    """

    problem: str = ""
    incomplete_reason: str = ""


def recheck(history: History, verdict: Verdict, checker: Checker | None, seconds: float) -> VerificationResult:
    """Verify the certificates of a verdict, key by key, until the time limit.

    Args:
        checker: Its method `verify` is the verifier. Without one, nothing is verified.
    """
    if checker is None or verifier_of(checker) is None:
        return skip_verification(verdict, checker, f"{verdict.checker} has no verifier")
    if verdict.answer == "unknown":
        return VerificationResult()
    if not can_finish(history, checker, seconds):
        return VerificationResult(incomplete_reason=f"not verified: {TOO_LONG}")
    run = partial(_recheck_in_process, history, verdict, checker)
    if not needs_process(history, checker):
        return run(Budget(seconds))
    from splitbrain.base.child_process import ProcessError
    from splitbrain.checkers.core.separate_process import call_isolated

    try:
        return call_isolated(run, Budget(seconds), SEARCH_HARD_LIMIT)
    except DeadlineExceeded:
        return VerificationResult(incomplete_reason=f"not verified: {TOO_LONG}")
    except ProcessError as error:
        return VerificationResult(incomplete_reason=f"not verified: {error}")


def needs_process(history: History, checker: Checker) -> bool:
    """Whether a checker's verifier runs in a separate process, because it may not terminate."""
    return not is_cooperative(_unwrap(checker), history.header)


def can_finish(history: History, checker: Checker, seconds: float) -> bool:
    """Whether a checker's verifier can process a history in this time."""
    events_per_s = checker.info.verifier_events_per_s or EVENTS_PER_S
    event_count = 2 * len(history.operations)  # len() of a partial history is that of the whole
    return seconds > 0 and event_count <= seconds * events_per_s


def _recheck_in_process(
    history: History, verdict: Verdict, checker: Checker | None, budget: Budget
) -> VerificationResult:
    checks: Checks = []
    results: list[str] = []  # for each finished check, its problem or ""
    incomplete_reasons: list[str] = []  # why other checks did not finish
    try:
        with deadline_after(budget.left_s()):
            checks = _collect_checks(history, verdict, checker)
            for check in checks:
                check_deadline()
                try:
                    results.append(_run_check(check))
                except GaveUpError as error:
                    incomplete_reasons.append(str(error))
    except DeadlineExceeded:
        incomplete_reasons.append(TOO_LONG)
    except Exception as error:
        incomplete_reasons.append(f"the verifier failed with {type(error).__name__}: {error}")

    problems = [problem for problem in results if problem]
    if problems:
        return VerificationResult(problem=problems[0])
    if not incomplete_reasons:
        return VerificationResult()
    if not results:
        return VerificationResult(incomplete_reason=f"not verified: {incomplete_reasons[0]}")
    unit = "anomalies" if verdict.answer == "invalid" else "keys"
    return VerificationResult(incomplete_reason=f"verified {len(results)} of {len(checks)} {unit}")


def skip_verification(verdict: Verdict, checker: Checker | None, reason: str) -> VerificationResult:
    """Mark a verdict as not verified for this reason, unless it has nothing to verify."""
    if verifier_of(checker) is not None:
        has_something_to_check = verdict.answer != "unknown"
    else:
        has_proof = bool(verdict.certificate) and not verdict.measures  # a checker that only measures proves nothing
        has_something_to_check = has_proof or any(anomaly.certificate for anomaly in verdict.anomalies)
    if has_something_to_check:
        return VerificationResult(incomplete_reason=f"not verified: {reason}")
    return VerificationResult()


def verify(history: History, verdict: Verdict, checker: Checker | None) -> list[str]:
    """Verify all certificates of a verdict, without a time limit.

    Args:
        checker: The checker that produced the verdict. Its `verify` method is the verifier.

    Returns:
        One message for each refuted certificate; [] if none is refuted.

    Raises:
        GaveUpError: The verifier cannot finish.
    """
    results = [_run_check(check) for check in _collect_checks(history, verdict, checker)]
    return [problem for problem in results if problem]


def _run_check(check: Callable[[], str]) -> str:
    try:
        return check()
    except (KeyError, IndexError, TypeError, ValueError) as error:
        return f"the certificate cannot be read: {type(error).__name__}: {error}."


def _collect_checks(history: History, verdict: Verdict, checker: Checker | None) -> Checks:
    """List the checks for a verdict and its parts. A part without evidence follows from another, and is skipped."""
    verifier = verifier_of(checker)
    if verdict.answer == "unknown" or verifier is None:
        return []
    parts = [part for part in verdict.parts if part.anomalies or part.certificate]
    if verdict.answer == "invalid" and not any(part.anomalies for part in (verdict, *parts)):
        return [lambda: "it shows no anomaly."]
    return [check for part in (*parts, verdict) for check in verifier(history, part)]


def verifier_of(checker: Checker | None) -> Callable[[History, Verdict], Checks] | None:
    """The method `verify` of a checker, or of the one that it wraps; None if it has none."""
    if checker is None:
        return None
    inner = _unwrap(checker)
    return inner.verify if isinstance(inner, Verifiable) else None


def _unwrap(checker: Checker) -> Checker:
    """Unwrap a checker until one has a verifier, or wraps no other."""
    while isinstance(checker, CheckerWrapper) and not isinstance(checker, Verifiable):
        checker = checker.checker
    return checker
