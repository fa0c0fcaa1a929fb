"""Builds the anomalies and verdicts of checkers for simple invariants."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence
from typing import Any

from splitbrain.checkers.datatypes.calls import Call, first_anomalies
from splitbrain.checkers.proven import record_proven
from splitbrain.harness.history.verdict import Anomaly, Verdict


def finding(
    name: str, rule: str, ops: Iterable[Call | None], culprit: Call, sentence: str, **certificate: Any
) -> Anomaly:
    """Build an anomaly from its calls. It counts even if the checker's time runs out afterwards.

    Args:
        name: The name of the anomaly.
        rule: The rule for the verifier. The part before a colon is the guarantee.
        ops: The calls that show it; None is ignored.
        culprit: The call that reveals it.
        sentence: Explains it to a user.
        **certificate: What the rule needs.
    """
    indices = tuple(sorted({call.invoke for call in (*ops, culprit) if call is not None}))
    guarantee = rule.partition(":")[0]
    return record_proven(
        Anomaly(name, guarantee, sentence, culprit.key, indices, culprit.invoke, "", rule, certificate)
    )


def verdict_of(
    checker: str,
    anomalies: Sequence[Anomaly],
    counts: dict[str, int],
    summary: str,
    undecided: str = "",
    wrong: str = "",
    **certificate: Any,
) -> Verdict:
    """Build the verdict of a checker: invalid if there are anomalies, else unknown if something is undecided.

    Args:
        checker: The name of the checker.
        anomalies: Everything that is wrong.
        counts: Numbers for the verdict.
        summary: The summary of a valid verdict.
        undecided: Why the checker could not decide, or "".
        wrong: The summary of an invalid verdict; by default, the number of anomalies of each name.
        certificate: The certificate of a valid verdict.
    """
    counts = {"anomalies": len(anomalies), **counts}
    if anomalies:
        by_name = Counter(anomaly.name for anomaly in anomalies)
        damage = [f"{number:,} × {name.replace('-', ' ')}" for name, number in by_name.items()]
        wrong = wrong or f"Found: {', '.join(damage)}."
        return Verdict(checker, "invalid", wrong, first_anomalies(list(anomalies)), counts)
    if undecided:
        return Verdict(checker, "unknown", "Undecided.", counts=counts, reason=undecided)
    return Verdict(checker, "valid", summary, counts=counts, certificate=certificate)
