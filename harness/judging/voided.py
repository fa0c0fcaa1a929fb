"""Sets aside what went wrong after a fault under which no system promises it.

After a fault that voids all promises, such as a disk that lies, that is every anomaly. One whose operations had all
ended before the fault still counts, and so does the report of a sanitizer. And no limit on availability holds in a
cluster of which half the nodes may stay down.

A run in which nothing else went wrong is untested: it shows neither a bug, nor that there is none.
"""

from __future__ import annotations

import math
from collections.abc import Callable

import numpy as np
from msgspec.structs import replace

from splitbrain.harness.health import exits, replicas
from splitbrain.harness.health.log_pattern import DETECTOR_REPORT
from splitbrain.harness.judging.outcome import are_all_allowed
from splitbrain.harness.judging.run_facts import RunFacts
from splitbrain.history import History
from splitbrain.history.faults import FaultWindow, fault_windows
from splitbrain.verdicts.anomalies import list_anomalies, list_symptoms, rank_by_promise
from splitbrain.verdicts.result import Finding, Result
from splitbrain.verdicts.verdict import Anomaly


def set_aside_voided(result: Result, history: History, run: RunFacts) -> Result:
    """Mark the findings of a violation that are not promised because of what its faults did."""
    faults = fault_windows(history.fault_events, history.header.fault_kinds)
    voiding = next((fault for fault in faults if fault.facts.voids_promises), None)
    if voiding is not None:
        reason = f"no system promises anything after {voiding.id}"
        return _set_aside(result, reason, lambda anomaly: _may_follow(anomaly, voiding, history, run))

    server_exits = () if run.servers is None else run.servers.exits or ()
    down = [node for node in run.plan.node_names() if exits.may_stay_down(node, faults, server_exits)]
    if 2 * len(down) >= run.plan.nodes:
        reason = f"{', '.join(down)} may stop after what the faults did"
        return _set_aside(result, reason, lambda anomaly: anomaly.guarantee == "availability")
    return result


def is_voided(result: Result) -> bool:
    """Whether a run is untested because its anomalies were set aside here."""
    return result.outcome == "untested" and are_all_allowed(result)


def _may_follow(anomaly: Anomaly, fault: FaultWindow, history: History, run: RunFacts) -> bool:
    """Whether the fault can have caused the anomaly."""
    if anomaly.guarantee in exits.INFO.judged:
        return False  # `exits` has excused those that came after it
    if anomaly.name == replicas.DIVERGED.name and run.servers is not None:
        return not any(audit.is_overdue and audit.ended_s < fault.start_ns / 1e9 for audit in run.servers.audits)
    if not anomaly.ops:
        return not DETECTOR_REPORT.search(anomaly.sentence.encode(errors="replace"))
    return find_end(anomaly, history) > fault.start_index


def find_end(anomaly: Anomaly, history: History) -> float:
    """Return the index of the event by which an anomaly's operations had all ended; infinity if there is none."""
    operations = history.operations
    completions = operations.completion[np.isin(operations.invoke, anomaly.ops)]
    return math.inf if not len(completions) or completions.min() < 0 else int(completions.max())


def _set_aside(result: Result, reason: str, is_excused: Callable[[Anomaly], bool]) -> Result:
    """Mark each finding whose anomalies are all excused, and the symptoms that go with them."""
    counting = [numbered for numbered in list_anomalies(result) if not is_excused(numbered.anomaly)]
    counting_names = {numbered.anomaly.name for numbered in counting}
    counting_checkers = {numbered.verdict.checker for numbered in counting}

    def mark(finding: Finding, *, counts: bool) -> Finding:
        if counts or finding.promised is False:
            return finding
        return replace(finding, promised=False, reason=reason)

    findings = [mark(finding, counts=finding.kind.name in counting_names) for finding in result.findings]
    if tuple(findings) == result.findings:
        return result
    findings.sort(key=rank_by_promise)
    symptoms = []
    for (verdict, symptom), finding in zip(list_symptoms(result), result.symptoms, strict=True):
        counts = symptom.anomaly in counting_names if symptom.anomaly else verdict.checker in counting_checkers
        symptoms.append(mark(finding, counts=counts))
    result = replace(result, findings=tuple(findings), symptoms=tuple(symptoms))
    if not are_all_allowed(result):
        return result
    headline = f"{result.headline} That is not promised: {reason}."
    if result.reason:  # the run failed later; see `judge.with_failure`
        return replace(result, outcome="infrastructure", headline=headline)
    return replace(result, outcome="untested", headline=headline, reason=f"{findings[0].headline}, but {reason}.")
