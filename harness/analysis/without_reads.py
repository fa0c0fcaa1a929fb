"""Checks a history again without its reads, to find bugs that stale reads hide.

A checker reports the first anomaly of each key. With follower reads, that is nearly always a stale read, which is
allowed. An anomaly that remains when the reads are removed cannot be caused by them. Nor can a read of a value that
nobody wrote, so a second pass puts such reads back.
"""

from __future__ import annotations

from collections.abc import Container, Iterator, Sequence
from dataclasses import replace
from typing import Final

import msgspec

from splitbrain.checkers.core.compose import run_checker
from splitbrain.checkers.core.examples import group_by_name, list_unlisted
from splitbrain.checkers.core.protocol import VERIFICATION_HARD_LIMIT, Budget, Checker
from splitbrain.checkers.core.recheck import recheck
from splitbrain.history import History
from splitbrain.history.functions import is_read_only
from splitbrain.history.op import NEMESIS, Op, encode_canonical
from splitbrain.history.operations import FAIL, OK
from splitbrain.history.reasons import Reason
from splitbrain.verdicts.anomalies import find_kind
from splitbrain.verdicts.verdict import CHECKER_FAILURES, AnomalyKind, Verdict

UPDATES: Final = "updates"
VALUES: Final = "values"
"""The `Verdict.checker` of the two passes."""
ORDER_CHECKS: Final = (("linearizability",), ("transactions",))
"""The `CheckerInfo.checked` of the checkers that can decide a history without any reads."""
CONFLICTING_UPDATES: Final = AnomalyKind(
    name="conflicting-updates",
    headline="Conflicting updates",
    one="contradiction between updates",
    many="contradictions between updates",
    severity=91,
    cause="lost write",
)


class UndecidedError(Exception):
    """A further check did not finish, so exempted anomalies may hide a bug. The message is a clause that says why."""


def find_hidden_violations(
    history: History, checkers: Sequence[Checker], budget: Budget, *, compares_by_reading: bool
) -> Iterator[Verdict]:
    """Yield the violations that remain when the reads that may be stale are omitted.

    If the system `compares_by_reading`, a compare-and-set that found another value counts as a read too.
    """
    suitable = [checker for checker in checkers if checker.info.checked in ORDER_CHECKS]
    if not suitable:
        return
    updates = _remove_reads(history, compares_by_reading=compares_by_reading)
    if verdict := find_violation(updates, suitable, budget):
        yield _label_as_updates(verdict)
    if unsourced := _find_unsourced_reads(history):
        with_unsourced = _remove_reads(history, compares_by_reading=compares_by_reading, kept=unsourced)
        verdict = find_violation(with_unsourced, suitable, budget)
        if verdict is not None and (verdict := _keep_corruptions(verdict)):
            yield verdict


def find_violation(history: History, checkers: Sequence[Checker], budget: Budget) -> Verdict | None:
    """Return the first violation; None if there is none, or the history holds too little to show one.

    Raises:
        UndecidedError: The time limit expired, a checker failed or gave up, or the verifier refuted the violation.
    """
    for checker in checkers:
        verdict = run_checker(history, checker, budget)
        if verdict.answer == "unknown" and budget.spent():
            raise UndecidedError("the check was interrupted, or it needs a higher --check-timeout")
        if verdict.answer == "unknown" and verdict.role != "advisory":
            is_decidable = checker.info.checked in ORDER_CHECKS and OK in history.operations.status
            if is_decidable or verdict.counts.get(CHECKER_FAILURES):
                raise UndecidedError(verdict.reason.rstrip("."))
        if verdict.answer == "invalid":
            problem, not_rechecked = recheck(history, verdict, checker, budget.limit_s(VERIFICATION_HARD_LIMIT))
            if problem:
                raise UndecidedError(f"a proof failed verification: {problem.rstrip('.')}")
            return msgspec.structs.replace(verdict, not_rechecked=not_rechecked)
    return None


def _find_unsourced_reads(history: History) -> set[int]:
    """Return the completions of the reads with a value that no update of their key could have produced by then."""
    operations = history.operations
    failed = set(operations.invoke[operations.status == FAIL].tolist())
    written: dict[bytes, set[bytes]] = {}
    unsourced = set()
    for op in history.events:
        if op.process == NEMESIS or op.f == "txn":  # the checker of transactions reports such reads anyway
            continue
        values = written.setdefault(encode_canonical(op.key), {b"null", encode_canonical(history.header.initial)})
        parts = op.value if isinstance(op.value, list | tuple) else [op.value]
        if op.type == "invoke" and op.index not in failed and not is_read_only(op):
            values.update(map(encode_canonical, parts))
        elif op.type == "ok" and op.f == "read" and not values.issuperset(map(encode_canonical, parts)):
            unsourced.add(op.index)
    return unsourced


def _keep_corruptions(verdict: Verdict) -> Verdict | None:
    """Keep the anomalies that neither a stale read nor a lost write explains; None if there are none."""
    names = {kind.name for kind in verdict.kinds if kind.cause == "corruption"}
    anomalies = tuple(anomaly for anomaly in verdict.anomalies if anomaly.name in names)
    if not anomalies:
        return None
    summary = "Some reads return a value that no update could have produced."
    unlisted = {name: indices for name, indices in verdict.unlisted.items() if name in names}
    return msgspec.structs.replace(
        verdict, checker=VALUES, summary=summary, anomalies=anomalies, unlisted=unlisted, counts={}, certificate={}
    )


def _remove_reads(history: History, *, compares_by_reading: bool, kept: Container[int] = ()) -> History:
    """Turn each successful read into a failed one, which checkers ignore, so that all events keep their indexes.

    Args:
        kept: The completions of the reads that stay.
    """
    events = []
    for op in history.events:
        if op.process != NEMESIS and op.type == "ok" and is_read_only(op) and op.index not in kept:
            op = _without_result(op)
        elif compares_by_reading and op.f == "cas" and op.reason is Reason.MISMATCH:
            # Keep the expected and the new value, and drop what the operation has found.
            op = msgspec.structs.replace(_without_result(op), value=op.value[:2], version=None)
        events.append(op)
    return replace(history, events=events)


def _without_result(op: Op) -> Op:
    return msgspec.structs.replace(op, type="fail", error="left out")


def _label_as_updates(verdict: Verdict) -> Verdict:
    """Rename the verdict and its anomalies, so that reports can distinguish them from anomalies of reads."""

    def rename(name: str) -> str:
        # Other anomaly types already say that no stale read explains the anomaly.
        may_be_stale = find_kind(name, verdicts=[verdict]).cause in ("stale read", "missing at the end")
        return CONFLICTING_UPDATES.name if may_be_stale else name

    return msgspec.structs.replace(
        verdict,
        checker=UPDATES,
        summary=f"Without the reads: {verdict.summary}",
        anomalies=tuple(msgspec.structs.replace(anomaly, name=rename(anomaly.name)) for anomaly in verdict.anomalies),
        unlisted=group_by_name((rename(name), index) for name, index in list_unlisted(verdict)),
        certificate={},
        kinds=(*verdict.kinds, CONFLICTING_UPDATES),
    )
