"""Verifies the certificate of each verdict, within the time that `--verify` allows."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

import msgspec

from splitbrain.checkers.certificates.events import clear_caches, operations
from splitbrain.checkers.core.protocol import VERIFICATION_HARD_LIMIT, Budget, Checker
from splitbrain.checkers.core.recheck import SelfVerifying, can_finish, needs_process, recheck, skip_verification
from splitbrain.history import History
from splitbrain.verdicts.verdict import Verdict, withdraw_result

QUICK_S: Final = 1.0
"""Quick verification may take as long as reading and checking did, plus this."""
RUN_OPERATION_S: Final = 0.0005
"""The extra time for each operation of a run. Recording it took far longer than verifying it does."""
OVERRUN: Final = 4
"""A verifier that confirms all or nothing may take this many times longer, so that its work is not thrown away."""
SUBPROCESS_MIN_S: Final = 10.0
"""The minimum timeout of a verifier in a subprocess. On a busy machine, its start alone exceeds QUICK_S."""


def verify_verdicts(
    history: History,
    verdicts: Sequence[Verdict],
    checkers: Sequence[Checker],
    budget: Budget,
    verify: str,
    *,
    is_run: bool = False,
) -> list[Verdict]:
    """Verify the certificate of each verdict with its checker's independent verifier.

    If a certificate is wrong, its checker has a bug, and the verdict becomes unknown. If only a part could be verified,
    the verdict stays, and says so.

    Args:
        checkers: The checkers that gave the verdicts. A certificate whose checker is missing is not verified.
        budget: The time for everything, reading included.
        verify: "quick" takes at most as long as everything before it, plus QUICK_S; but see `_choose_timeout_s`. "all"
            takes as long as the budget allows. "none" verifies nothing.
        is_run: Whether splitbrain recorded the history. "quick" then also gets RUN_OPERATION_S for each operation.
    """
    checkers_by_name = {checker.info.name: checker for checker in checkers}
    limit_s = budget.limit_s(VERIFICATION_HARD_LIMIT)
    allowed_s = limit_s
    began_ns = budget.now_ns()
    if verify == "quick":
        checking_s = (began_ns - budget.started_ns) / 1e9
        extra_s = RUN_OPERATION_S * len(history.operations) if is_run else 0.0
        allowed_s = min(limit_s, checking_s + QUICK_S + extra_s)

    verified = []
    for verdict in verdicts:
        spent_s = (budget.now_ns() - began_ns) / 1e9
        checker = checkers_by_name.get(verdict.checker)
        if isinstance(checker, SelfVerifying):
            verified.append(verdict)
            continue
        if verify == "none":
            problem, not_rechecked = skip_verification(verdict, checker, "--verify none was given")
        else:
            budget.report(f"verifying the certificate of {verdict.checker}")
            seconds = _choose_timeout_s(history, checker, allowed_s - spent_s, limit_s - spent_s)
            problem, not_rechecked = recheck(history, verdict, checker, seconds)
            if is_run:  # trades a little time for memory
                clear_caches(keep=operations)
        if problem:
            verdict = withdraw_result(verdict, f"its certificate was refuted: {problem}")
            verdict = msgspec.structs.replace(verdict, is_refuted=True)
        verified.append(msgspec.structs.replace(verdict, not_rechecked=not_rechecked))
    if is_run:
        clear_caches()
    return verified


def _choose_timeout_s(history: History, checker: Checker | None, usual_s: float, limit_s: float) -> float:
    """Return the time for one verifier. It gets more than `usual_s` if it could not finish in that time."""
    if checker is None:
        return usual_s
    seconds = usual_s
    if checker.info.verifier_events_per_s and can_finish(history, checker, usual_s):
        seconds *= OVERRUN
    if needs_process(history, checker):
        seconds = max(seconds, SUBPROCESS_MIN_S)
    return min(seconds, limit_s)
