"""Applies the exemptions to the anomalies of a run, and classifies each anomaly type as a bug or not."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

from splitbrain.guarantees.explain import Explanation
from splitbrain.harness.analysis.exemptions import CheckedRun
from splitbrain.harness.health.node_exemptions import Exemption, pick_exemption
from splitbrain.verdicts.anomalies import (
    count_findings,
    count_symptoms,
    list_symptoms,
    number_anomalies,
    rank_by_guarantee,
)
from splitbrain.verdicts.hierarchy import TRANSACTIONS
from splitbrain.verdicts.result import Finding
from splitbrain.verdicts.verdict import Anomaly, Verdict, results_by_guarantee

EARLY: Final = "it was proven before any fault that allows it"


def list_findings(run: CheckedRun) -> list[Finding]:
    """Return a finding for each anomaly type. Bugs come first, so that no expected anomaly hides one."""
    counting = count_findings(run.verdicts, lambda anomaly: not run.list_covering(anomaly))
    names = {finding.kind.name for finding in counting}
    exempted = count_findings(run.verdicts, lambda anomaly: anomaly.name not in names)
    findings = [_explain_unexempted(run, finding) for finding in counting]
    for finding in exempted:
        exemption = _find_exemption(run, [anomaly for anomaly in run.anomalies if anomaly.name == finding.kind.name])
        findings.append(_with_exemption(_with_explanation(finding, run.explain(finding)), exemption))
    return sorted(findings, key=rank_by_guarantee)


def explain_symptoms(run: CheckedRun, findings: Sequence[Finding]) -> list[Finding]:
    """Describe each symptom as a finding. It is exempted if the anomalies that it goes with are."""
    explained = []
    pairs = zip(list_symptoms(run.verdicts), count_symptoms(run.verdicts, findings), strict=True)
    for (verdict, symptom), finding in pairs:
        anomalies = [each.anomaly for each in number_anomalies([verdict]) if symptom.anomaly in ("", each.anomaly.name)]
        explained.append(
            _with_exemption(_with_explanation(finding, run.explain(finding)), _find_exemption(run, anomalies))
        )
    return explained


def violates_guarantee(run: CheckedRun) -> bool:
    """Whether the system's table of guarantees rules out one of the anomalies, even under all the run's faults."""
    explanations = map(run.explain, count_findings(run.verdicts))
    return any(explanation is not None and explanation.guaranteed for explanation in explanations)


def describe_unguaranteed(run: CheckedRun, findings: Sequence[Finding]) -> list[str]:
    """Return a sentence for each violated guarantee that the system does not make, unless a finding is a bug."""
    if run.guarantees is None or any(finding.guaranteed for finding in findings):
        return []
    faults = run.guarantees.match_faults({fault.kind: fault.facts for fault in run.faults})
    level = run.plan.level or TRANSACTIONS
    violated = [level if name == TRANSACTIONS else name for name in _list_violated_guarantees(run.verdicts)]
    return [sentence for name in violated if (sentence := run.guarantees.describe_unguaranteed(faults, name))]


def _explain_unexempted(run: CheckedRun, finding: Finding) -> Finding:
    """Explain a finding by the faults that had begun when the first of its anomalies was proven."""
    proven_ns = min(run.find_proven_ns(anomaly) for anomaly in run.anomalies if anomaly.name == finding.kind.name)
    finding = _with_explanation(finding, run.explain(finding, proven_ns))
    in_the_end = run.explain(finding)
    is_early = finding.guaranteed and in_the_end is not None and not in_the_end.guaranteed
    return replace(finding, reason=EARLY) if is_early else finding


def _find_exemption(run: CheckedRun, anomalies: Sequence[Anomaly]) -> Exemption | None:
    """Return the exemption to report for these anomalies, preferring an unclear one. None if one of them counts."""
    picked = [exemption for anomaly in anomalies if (exemption := pick_exemption(run.list_covering(anomaly)))]
    if len(picked) < len(anomalies):
        return None
    return max(picked, key=lambda exemption: exemption.effect == "unclear", default=None)


def _with_explanation(finding: Finding, explanation: Explanation | None) -> Finding:
    return finding if explanation is None else replace(finding, **explanation._asdict())


def _with_exemption(finding: Finding, exemption: Exemption | None) -> Finding:
    if exemption is None:
        return finding
    if exemption.effect == "unclear":
        return replace(finding, guaranteed=False, is_unclear=True, reason=exemption.reason, option="", remedy="")
    return replace(finding, guaranteed=False, reason=exemption.reason)


def _list_violated_guarantees(verdicts: Sequence[Verdict]) -> list[str]:
    """Return the violated guarantees as a guarantee table names them: TRANSACTIONS stands for all isolation levels."""
    violated = []
    for verdict in verdicts:
        answers = results_by_guarantee([verdict])
        names = [TRANSACTIONS] if TRANSACTIONS in answers else list(answers)
        violated += [name for name in names if answers[name] == "invalid"]
    return list(dict.fromkeys(violated))
