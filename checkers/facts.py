"""Completes verdicts with what is known about their checkers, so that nobody has to ask a checker later."""

from __future__ import annotations

from collections.abc import Sequence

import msgspec

from splitbrain.checkers.kinds import COMMON_KINDS
from splitbrain.checkers.protocol import CheckerInfo
from splitbrain.harness.base.errors import HistoryError
from splitbrain.harness.history.verdict import Anomaly, Answer, Verdict, flat


def with_facts(verdict: Verdict, info: CheckerInfo) -> Verdict:
    """Add to a verdict what the judge and the reports need to know about its checker."""
    known = {kind.name: kind for kind in (*COMMON_KINDS, *info.kinds, *verdict.kinds)}
    found = dict.fromkeys(anomaly.name for part in flat([verdict]) for anomaly in part.anomalies)
    return msgspec.structs.replace(
        verdict,
        checker=info.name,
        role=info.role,
        guarantees=verdict.guarantees or _answer_each_guarantee(verdict, info.judged),
        title=verdict.title or info.title,
        per_key=info.per_key,
        kinds=tuple(known[name] for name in found if name in known),
    )


def _answer_each_guarantee(verdict: Verdict, guarantees: Sequence[str]) -> dict[str, Answer]:
    """If the anomalies name some of the guarantees, nothing is known of the others. Else all share one answer."""
    named = {anomaly.guarantee for part in flat([verdict]) for anomaly in part.anomalies}
    if verdict.answer != "invalid" or named.isdisjoint(guarantees):
        return dict.fromkeys(guarantees, verdict.answer)
    return {guarantee: "invalid" if guarantee in named else "unknown" for guarantee in guarantees}


def undecided(info: CheckerInfo, reason: str) -> Verdict:
    """Build the verdict of a checker that gave none."""
    return with_facts(Verdict(info.name, "unknown", f"{info.name} could not be judged.", reason=reason), info)


def with_proven(verdict: Verdict, info: CheckerInfo, anomalies: Sequence[Anomaly]) -> Verdict:
    """The verdict of a checker that did not finish: a violation if it had proven these anomalies by then."""
    if not anomalies:
        return verdict
    summary = "The checker did not finish, so there may be more anomalies."
    return with_facts(Verdict(info.name, "invalid", summary, tuple(anomalies), reason=verdict.reason), info)


def failed(info: CheckerInfo, error: Exception) -> Verdict:
    """Build the verdict of a checker that failed, or whose process failed."""
    reason = " ".join(str(error).split())
    if isinstance(error, RecursionError):
        reason = "a value of the history is nested too deeply to be compared."
    elif not isinstance(error, HistoryError):
        reason = f"the checker failed with {type(error).__name__}{': ' + reason if reason else ''}."
    return undecided(info, reason)
