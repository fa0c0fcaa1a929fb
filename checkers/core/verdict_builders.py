"""Builds anomalies and verdicts for the checkers of simple invariants, such as unique IDs."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence
from typing import Any

from splitbrain.checkers.core.calls import Call, select_anomalies
from splitbrain.checkers.core.examples import with_anomalies
from splitbrain.checkers.core.proven_anomalies import record_proven
from splitbrain.verdicts.verdict import Anomaly, Verdict


def record_anomaly(
    name: str, rule: str, ops: Iterable[Call | None], decisive_op: Call, sentence: str, **certificate: Any
) -> Anomaly:
    """Build an anomaly from its calls, and record it, so that it is reported even if the checker times out.

    Args:
        rule: The rule for the verifier, such as "set-final:lost". The part before a colon is the guarantee.
        ops: The calls that show it, apart from the decisive operation. None is skipped.
        **certificate: The JSON data that the verifier needs for this rule.
    """
    invocations = {call.invoke for call in (*ops, decisive_op) if call is not None}
    guarantee, _, _ = rule.partition(":")
    anomaly = Anomaly(
        name=name,
        guarantee=guarantee,
        sentence=sentence,
        key=decisive_op.key,
        ops=tuple(sorted(invocations)),
        decisive_op=decisive_op.invoke,
        rule=rule,
        certificate=certificate,
    )
    return record_proven(anomaly)


def build_verdict(
    checker: str,
    anomalies: Sequence[Anomaly],
    counts: dict[str, int],
    summary: str,
    why_inconclusive: str = "",
    invalid_summary: str = "",
    **certificate: Any,
) -> Verdict:
    """Build the verdict of a checker: invalid if there are anomalies, else unknown if it could not decide.

    Args:
        summary: The summary of a valid verdict.
        invalid_summary: The summary of an invalid verdict; by default, the number of anomalies of each name.
        **certificate: The certificate of a valid verdict.
    """
    counts = {"anomalies": len(anomalies), **counts}
    if anomalies:
        verdict = Verdict(
            checker=checker, answer="invalid", summary=invalid_summary or _count_by_name(anomalies), counts=counts
        )
        return with_anomalies(verdict, anomalies, select_anomalies(list(anomalies)))
    if why_inconclusive:
        return Verdict(
            checker=checker, answer="unknown", summary="Inconclusive.", counts=counts, reason=why_inconclusive
        )
    return Verdict(checker=checker, answer="valid", summary=summary, counts=counts, certificate=certificate)


def _count_by_name(anomalies: Sequence[Anomaly]) -> str:
    counts = Counter(anomaly.name for anomaly in anomalies)
    phrases = [f"{count:,} × {name.replace('-', ' ')}" for name, count in counts.items()]
    return f"Found: {', '.join(phrases)}."
