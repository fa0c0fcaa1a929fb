"""Judges a history again without its reads, to find bugs that stale reads hide.

A checker reports the first anomaly of each key. With follower reads, that is nearly always a stale read, which is
allowed. An anomaly that remains when the reads are removed cannot be blamed on them.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import Final

import msgspec

from splitbrain.checkers.core.compose import run_checker
from splitbrain.checkers.core.protocol import RECHECK_ENDS, Budget, Checker
from splitbrain.checkers.core.recheck import recheck
from splitbrain.harness.history import History
from splitbrain.harness.history.functions import is_read_only
from splitbrain.harness.history.op import NEMESIS, Op
from splitbrain.harness.verdicts.anomalies import find_kind
from splitbrain.harness.verdicts.verdict import AnomalyKind, Verdict

CONFLICTING_UPDATES: Final = AnomalyKind(
    name="conflicting-updates",
    headline="Updates contradict each other",
    one="contradiction between updates",
    many="contradictions between updates",
    severity=91,
    cause="lost write",
)


def judge_updates(
    history: History, checkers: Sequence[Checker], budget: Budget, *, compares_by_reading: bool
) -> Verdict | None:
    """Return the violation of linearizability or isolation that remains without reads; None if there is none.

    If the system `compares_by_reading`, a compare-and-set that found another value counts as a read too.
    """
    suitable = [checker for checker in checkers if checker.info.judged in (("linearizability",), ("transactions",))]
    if not suitable:
        return None
    updates = _remove_reads(history, compares_by_reading=compares_by_reading)
    for checker in suitable:
        verdict = run_checker(updates, checker, budget)
        if verdict.answer != "invalid":
            continue
        problem, not_rechecked = recheck(updates, verdict, checker, budget.limit_s(RECHECK_ENDS))
        if not problem:
            return _label_as_updates(msgspec.structs.replace(verdict, not_rechecked=not_rechecked))
    return None


def _remove_reads(history: History, *, compares_by_reading: bool) -> History:
    """Turn each successful read into a failed one, which says nothing. So all events keep their indexes."""
    events = []
    for op in history.events:
        if op.process != NEMESIS and op.type == "ok" and is_read_only(op):
            op = _without_answer(op)
        elif compares_by_reading and op.f == "cas" and op.error == "mismatch":
            # Keep the expected and the new value, and drop what the operation has found.
            op = msgspec.structs.replace(_without_answer(op), value=op.value[:2], version=None)
        events.append(op)
    return replace(history, events=events)


def _without_answer(op: Op) -> Op:
    return msgspec.structs.replace(op, type="fail", error="left out")


def _label_as_updates(verdict: Verdict) -> Verdict:
    """Rename the verdict and its anomalies, so that reports can distinguish them from anomalies of reads."""
    anomalies = []
    for anomaly in verdict.anomalies:
        # Other kinds already say that no stale read explains the anomaly.
        if find_kind(anomaly.name, verdicts=[verdict]).cause in ("stale read", "missing at the end"):
            anomaly = msgspec.structs.replace(anomaly, name=CONFLICTING_UPDATES.name)
        anomalies.append(anomaly)
    return msgspec.structs.replace(
        verdict,
        checker="updates",
        summary=f"Without the reads: {verdict.summary}",
        anomalies=tuple(anomalies),
        certificate={},
        kinds=(*verdict.kinds, CONFLICTING_UPDATES),
    )
