"""Decides for each kind of anomaly in a result whether it is a bug, and stores that in `Result.findings`."""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Final

from msgspec.structs import replace

from splitbrain.base import registry
from splitbrain.base.errors import PlanError
from splitbrain.checkers.core.kinds import COMMON_KINDS
from splitbrain.checkers.core.protocol import Budget, Checker
from splitbrain.checkers.core.symptoms import with_symptoms
from splitbrain.harness.health.missing_data import LOST_DATA
from splitbrain.harness.judging.run_facts import RunFacts
from splitbrain.harness.judging.suites import create_checkers
from splitbrain.harness.judging.voided import find_end, set_aside_voided
from splitbrain.harness.judging.without_reads import CONFLICTING_UPDATES, find_hidden_violations
from splitbrain.history import History
from splitbrain.promises.explain import RunPromises
from splitbrain.verdicts.anomalies import (
    count_findings,
    count_symptoms,
    list_anomalies,
    list_symptoms,
    rank_by_promise,
)
from splitbrain.verdicts.guarantees import TRANSACTIONS
from splitbrain.verdicts.result import Finding, Result
from splitbrain.verdicts.verdict import AnomalyKind, Verdict, answers_by_guarantee

SYMPTOMS_S: Final = 10.0
"""The time for finding the symptoms of a result that was stored without them."""
EARLY: Final = "the first of these reads had ended before any fault that allows the later ones"


def with_findings(result: Result, promises: RunPromises | None = None) -> Result:
    """Return the result with its findings. Without `promises`, they don't say whether they are bugs."""
    findings = count_findings(result)
    symptoms = count_symptoms(result, findings)
    if promises is not None:
        # A fault without evidence may have struck all the same.
        faults = promises.match_faults({fault.kind: fault.facts for fault in result.faults})
        findings = [_explain(finding, promises, faults) for finding in findings]
        symptoms = [_explain(symptom, promises, faults) for symptom in symptoms]
    # An anomaly that the settings allow must not hide a bug.
    findings.sort(key=rank_by_promise)
    return replace(result, findings=tuple(findings), symptoms=tuple(symptoms))


def with_run_findings(
    result: Result, history: History, checkers: Sequence[Checker], budget: Budget, run: RunFacts
) -> Result:
    """Like `with_findings`, for a run. If the system promises nothing of what it broke, the headline says so.

    Allowed stale reads can hide a real bug. So in that case the history is first judged again without them.

    Args:
        result: It must be complete otherwise, with its certificates verified.
        checkers, budget: Those that gave the result.
    """
    promises = run.promises
    result = with_findings(result, promises)
    if result.outcome != "violation":
        return result
    if promises is not None:
        result = _reconsider_early_reads(result, history, promises)
    if promises is not None and not _has_bug(result):
        hidden = find_hidden_violations(history, checkers, budget, compares_by_reading=run.compares_by_reading)
        extended = with_findings(replace(result, verdicts=(*result.verdicts, *hidden)), promises)
        if _has_bug(extended):
            result = extended
        else:
            sentences = [result.headline, *_describe_unpromised(result, promises)]
            result = replace(result, headline=" ".join(sentences))
    return set_aside_voided(result, history, run)


def _explain(finding: Finding, promises: RunPromises, faults: frozenset[str]) -> Finding:
    explanation = promises.explain_anomaly(faults, finding.kind, finding.guarantees)
    if explanation is None:
        return finding
    return replace(
        finding,
        promised=explanation.promised,
        reason=explanation.reason,
        option=explanation.option,
        remedy=explanation.remedy,
    )


def _reconsider_early_reads(result: Result, history: History, promises: RunPromises) -> Result:
    """Mark stale reads as a bug if one had ended before the first fault that would allow it.

    Other anomalies can rest on later operations than those that they name, so a fault excuses them at any time.
    """
    facts = {fault.kind: fault.facts for fault in result.faults}
    faults_before: dict[str, frozenset[str]] = {}  # by the name of a finding that is a bug after all
    for finding in result.findings:
        if finding.promised is not False or finding.kind.witness != "missed change":
            continue
        anomalies = [each.anomaly for each in list_anomalies(result) if each.anomaly.name == finding.kind.name]
        first_end = min((find_end(anomaly, history) for anomaly in anomalies), default=math.inf)
        begun = {op.f.removeprefix("start-") for op in history.fault_events if op.index < first_end}
        faults = promises.match_faults({kind: facts[kind] for kind in facts if kind in begun})
        if first_end < math.inf and _explain(finding, promises, faults).promised:
            faults_before[finding.kind.name] = faults

    def reconsider(finding: Finding, name: str) -> Finding:
        if name not in faults_before:
            return finding
        explained = _explain(finding, promises, faults_before[name])
        return replace(explained, reason=EARLY) if explained.promised else explained

    findings = sorted((reconsider(finding, finding.kind.name) for finding in result.findings), key=rank_by_promise)
    pairs = zip(list_symptoms(result), result.symptoms, strict=True)
    symptoms = [reconsider(finding, symptom.anomaly) for (_, symptom), finding in pairs]
    return replace(result, findings=tuple(findings), symptoms=tuple(symptoms))


def _has_bug(result: Result) -> bool:
    return any(finding.promised for finding in result.findings)


def _describe_unpromised(result: Result, promises: RunPromises) -> Iterator[str]:
    """Yield a sentence for each broken guarantee that is not promised."""
    faults = promises.match_faults({fault.kind: fault.facts for fault in result.faults})
    for guarantee in _list_broken_guarantees(result.verdicts):
        if guarantee == TRANSACTIONS:
            guarantee = result.plan.get("level") or TRANSACTIONS
        sentence = promises.describe_unpromised(faults, guarantee)
        if sentence:
            yield sentence


def _list_broken_guarantees(verdicts: Sequence[Verdict]) -> list[str]:
    """Return the broken guarantees that a system can promise. It promises TRANSACTIONS as a whole, not each level."""
    broken = []
    for verdict in verdicts:
        answers = answers_by_guarantee([verdict])
        names = [TRANSACTIONS] if TRANSACTIONS in answers else list(answers)
        broken += [name for name in names if answers[name] == "invalid"]
    return list(dict.fromkeys(broken))


# ── results of older versions ────────────────────────────────────────────────────────────────────────────────────────


def with_missing_findings(result: Result, promises: RunPromises | None, history: History | None) -> Result:
    """Add findings to a result that was stored before results had them, and symptoms if its history is given.

    Its kinds of anomalies have no cause, so they are replaced by those that the installed checkers declare.
    """
    kinds = {kind.name: kind for kind in list_installed_kinds()}
    verdicts = [_upgrade_verdict(verdict, kinds) for verdict in result.verdicts]
    if history is not None:
        checkers = _create_installed_checkers()
        budget = Budget(SYMPTOMS_S)
        verdicts = [with_symptoms(history, verdict, checkers.get(verdict.checker), budget) for verdict in verdicts]
    return with_findings(replace(result, verdicts=tuple(verdicts)), promises)


def list_installed_kinds() -> list[AnomalyKind]:
    """Return the kinds of anomalies that the installed checkers declare, one of each name."""
    kinds = {kind.name: kind for kind in (*COMMON_KINDS, CONFLICTING_UPDATES, LOST_DATA)}
    for checker in _create_installed_checkers().values():
        for kind in checker.info.kinds:
            kinds.setdefault(kind.name, kind)
    return list(kinds.values())


def _create_installed_checkers() -> dict[str, Checker]:
    checkers = {}
    for name in registry.names("checkers"):
        with suppress(PlanError, TypeError):  # a plug-in that is broken, or needs arguments
            [checkers[name]] = create_checkers([name])
    return checkers


def _upgrade_verdict(verdict: Verdict, kinds: dict[str, AnomalyKind]) -> Verdict:
    current = {kind.name: kinds.get(kind.name, kind) for kind in verdict.kinds}
    for anomaly in verdict.anomalies:
        if anomaly.name in kinds:
            current[anomaly.name] = kinds[anomaly.name]
    parts = tuple(_upgrade_verdict(part, kinds) for part in verdict.parts)
    # The file has sorted the guarantees by name, but the most general one must come first.
    names = sorted(verdict.guarantees, key=lambda name: name not in (TRANSACTIONS, verdict.checker))
    guarantees = {name: verdict.guarantees[name] for name in names}
    return replace(verdict, kinds=tuple(current.values()), parts=parts, guarantees=guarantees)
