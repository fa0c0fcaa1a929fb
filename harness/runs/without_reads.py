"""Looks for bugs that stale reads hide.

A checker reports the first anomaly of each key. With follower reads, that is nearly always a stale read, which is
allowed. So the history is judged again without its reads. What remains cannot be blamed on them.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import Final

import msgspec

from splitbrain.checkers.compose import run_checker
from splitbrain.checkers.protocol import RECHECK_ENDS, Budget, Checker
from splitbrain.checkers.recheck import recheck
from splitbrain.harness.history import History
from splitbrain.harness.history.functions import is_read_only
from splitbrain.harness.history.op import NEMESIS, Op
from splitbrain.harness.history.verdict import AnomalyKind, Verdict
from splitbrain.harness.interfaces.matrix.anomalies import CONFLICTING_UPDATES, CORRUPT, NEED_A_LOSS

KIND: Final = AnomalyKind(
    name=CONFLICTING_UPDATES,
    headline="Updates contradict each other",
    one="contradiction between updates",
    many="contradictions between updates",
    severity=91,
)


def judge_updates(
    history: History, checkers: Sequence[Checker], budget: Budget, *, compares_by_reading: bool
) -> Verdict | None:
    """The violation that the checkers of linearizability or transactions find without reads; None if there is none.

    If the system `compares_by_reading`, a compare-and-set that found another value is a read too.
    """
    fitting = [checker for checker in checkers if checker.info.judged in (("linearizability",), ("transactions",))]
    if not fitting:
        return None
    events = []
    for op in history.events:
        if _is_read(op):
            events.append(_without_answer(op))
        elif compares_by_reading and op.f == "cas" and op.error == "mismatch":
            events.append(msgspec.structs.replace(_without_answer(op), value=op.value[:2], version=None))
        else:
            events.append(op)
    updates = replace(history, events=events)
    for checker in fitting:
        verdict = run_checker(updates, checker, budget)
        if verdict.answer != "invalid":
            continue
        problem, missing = recheck(updates, verdict, checker, budget.limit_s(RECHECK_ENDS))
        if not problem:
            return _rename(msgspec.structs.replace(verdict, not_rechecked=missing))
    return None


def _is_read(op: Op) -> bool:
    """Whether this is the successful completion of an operation that changes nothing."""
    return op.process != NEMESIS and op.type == "ok" and is_read_only(op)


def _without_answer(op: Op) -> Op:
    """A read that has failed says nothing, and all other events keep their indices."""
    return msgspec.structs.replace(op, type="fail", error="left out")


def _rename(verdict: Verdict) -> Verdict:
    """Give the anomalies names that tell them from those of reads."""
    anomalies = []
    for anomaly in verdict.anomalies:
        is_clear = anomaly.name in NEED_A_LOSS or anomaly.name in CORRUPT
        anomalies.append(anomaly if is_clear else msgspec.structs.replace(anomaly, name=CONFLICTING_UPDATES))
    return msgspec.structs.replace(
        verdict,
        checker="updates",
        summary=f"Without the reads: {verdict.summary}",
        anomalies=tuple(anomalies),
        certificate={},
        kinds=(*verdict.kinds, KIND),
    )
