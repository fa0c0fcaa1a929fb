"""Builds a `Result` around the decision of `outcome.py`: its counts, its faults and its headline."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

import msgspec
import numpy as np

from splitbrain.base.output import escape_unencodable
from splitbrain.base.words import format_count, join_words
from splitbrain.harness.analysis.outcome import Decision, decide, format_guarantees
from splitbrain.harness.analysis.rows import Scope, build_rows
from splitbrain.harness.health.availability import measure_faults
from splitbrain.history import History
from splitbrain.history.op import ENDED_EARLY, FINAL_READS, FINAL_READS_TIMED_OUT, INTERRUPTED
from splitbrain.history.operations import FAIL, INFO, OK, Operations
from splitbrain.observations.circumstances import count_hits, list_circumstances
from splitbrain.observations.clock_readings import list_clock_readings
from splitbrain.observations.faults import FaultWindow
from splitbrain.observations.servers import find_unready
from splitbrain.plan import Plan
from splitbrain.plan.plan import name_system
from splitbrain.verdicts.anomalies import count_findings, count_symptoms
from splitbrain.verdicts.fault_facts import name_fault
from splitbrain.verdicts.result import (
    Counts,
    ExplainedOutcome,
    FaultEvidence,
    FaultHits,
    RequirementResult,
    Result,
)
from splitbrain.verdicts.verdict import FAILED, Outcome, Verdict

if TYPE_CHECKING:
    from splitbrain.harness.analysis.run_facts import Failure
    from splitbrain.harness.health.recovery_times import FaultRecovery

KINDS_NAMED_MAX: Final = 4
"""The most fault types that a headline names."""


def build_failed_result(plan: Plan, outcome: Outcome, reason: str, repeat: str) -> Result:
    """Build the result of a run that recorded nothing to check. `repeat` is the command that reproduces it."""
    return Result(
        outcome=outcome,
        headline="The run failed before it recorded anything.",
        title=format_title(plan),
        counts=Counts(operations=0, ok=0, fail=0, info=0),
        verdicts=(),
        guarantees=tuple(build_rows((), (), Scope(omitted=plan.check))),
        reason=reason,
        plan=msgspec.to_builtins(plan.masked()),
        repeat=repeat,
        failure=ExplainedOutcome(outcome, reason) if outcome in FAILED else None,
    )


def build_unchecked_result(title: str, reason: str) -> Result:
    """Build the inconclusive result of a history that could not be read."""
    return Result(
        outcome="inconclusive",
        headline="The history could not be checked.",
        title=escape_unencodable(title),
        counts=Counts(operations=0, ok=0, fail=0, info=0),
        verdicts=(),
        reason=escape_unencodable(reason),
    )


def build_history_result(
    history: History,
    verdicts: Sequence[Verdict],
    faults: Sequence[FaultWindow],
    *,
    title: str,
    why_untested: str,
    failure: Failure | None = None,
    named: Sequence[str] = (),
) -> Result:
    """Build the result of a standalone history. Without a plan, it has no exemptions and no coverage requirements."""
    if _lacks_final_reads(history) or (history.header.plan and history.truncated):
        why_untested = "The history lacks the end of its run. The file is truncated, or the run did not finish."
    findings = count_findings(verdicts)
    decision = decide(verdicts, findings, failure, why_untested=why_untested, scope=Scope(named))
    result = build_result(history, verdicts, decision, title, faults)
    return msgspec.structs.replace(result, findings=tuple(findings), symptoms=tuple(count_symptoms(verdicts, findings)))


def build_result(
    history: History,
    verdicts: Sequence[Verdict],
    decision: Decision,
    title: str,
    faults: Sequence[FaultWindow],
    planned_kinds: Sequence[str] = (),
    recovery_times: Sequence[FaultRecovery] = (),
) -> Result:
    """Fill in the fields that runs and histories from elsewhere share."""
    interrupted, early_end = _find_early_end(history)
    caveats = _describe_final_reads(history)
    if early_end:
        caveats.insert(0, early_end)
    return Result(
        outcome=decision.outcome,
        headline=f"{decision.clause}.",
        title=escape_unencodable(title),
        counts=count_outcomes(history.operations),
        verdicts=tuple(verdicts),
        guarantees=decision.guarantees,
        reason=decision.reason,
        without_expected=decision.without_expected,
        failure=decision.failure,
        duration_ns=history.last_ns,
        faults=_list_fault_evidence(history, faults, recovery_times),
        coverage=_count_fault_targets(faults, planned_kinds),
        truncated=history.truncated or " ".join(caveats),
        interrupted=interrupted,
        notes=history.notes,
    )


def count_outcomes(operations: Operations) -> Counts:
    """Count the client operations by how they ended."""
    running = int(np.count_nonzero(operations.completion < 0))
    indeterminate = int(np.count_nonzero(operations.status == INFO))  # includes those that are still running
    return Counts(
        operations=len(operations),
        ok=int(np.count_nonzero(operations.status == OK)),
        fail=int(np.count_nonzero(operations.status == FAIL)),
        info=indeterminate - running,
        running=running,
    )


def _count_fault_targets(faults: Sequence[FaultWindow], planned_kinds: Sequence[str]) -> tuple[FaultHits, ...]:
    """Count how often each planned or injected fault type occurred in each role and phase."""
    if not any(fault.phase for fault in faults):
        return ()
    hits = count_hits(faults)
    kinds = {fault.kind for fault in faults} | set(planned_kinds)
    return tuple(
        FaultHits(kind=kind, role=role, phase=phase, count=hits[kind, role, phase])
        for kind, role, phase in list_circumstances(kinds)
    )


def _combine_recovery_s(first_success_s: float | None, times: Sequence[FaultRecovery]) -> float | None:
    """Return when both reads and writes had recovered; None if one of them was still degraded when last seen."""
    if first_success_s is None or any(not each.is_complete and each.seconds > first_success_s for each in times):
        return None
    return max([first_success_s, *(each.seconds for each in times)])


def _list_fault_evidence(
    history: History, faults: Sequence[FaultWindow], recovery_times: Sequence[FaultRecovery]
) -> tuple[FaultEvidence, ...]:
    measures = measure_faults(history, faults)  # one for each fault, or none at all
    offsets_ms: dict[tuple[str, str], float] = {}
    for reading in list_clock_readings(history.fault_events):
        earlier_ms = offsets_ms.get((reading.fault, reading.node), 0.0)
        offsets_ms[reading.fault, reading.node] = max(earlier_ms, abs(reading.first_ms), abs(reading.last_ms))
    times_by_fault: dict[str, list[FaultRecovery]] = {}
    for each in recovery_times:
        times_by_fault.setdefault(each.fault, []).append(each)
    evidence = []
    for index, fault in enumerate(faults):
        measured = measures[index] if measures else {}
        own_times = times_by_fault.get(fault.id, [])
        fault_evidence = FaultEvidence(
            fault=fault.id,
            kind=fault.kind,
            nodes=tuple(fault.nodes),
            detail=fault.detail,
            start_ns=fault.start_ns,
            stop_ns=fault.stop_ns,
            proven=fault.proven,
            evidence=tuple(fault.evidence),
            roles=tuple(fault.roles),
            phase=fault.phase,
            first_success_s=measured.get("failover_s"),
            recovery_s=_combine_recovery_s(measured.get("recovery_s"), own_times),
            read_outage_s=measured.get("read_outage_s"),
            write_outage_s=measured.get("write_outage_s"),
            read_dip=measured.get("read_dip"),
            write_dip=measured.get("write_dip"),
            sides=fault.sides,
            program=fault.program,
            crash_point=fault.crash_point,
            file_damage=fault.file_damage,
            killed_to_heal=fault.killed_to_heal,
            offset_ms=max((offsets_ms.get((fault.id, node), 0.0) for node in fault.nodes), default=0.0),
            facts=fault.facts,
        )
        evidence.append(fault_evidence)
    return tuple(evidence)


# ── sentences ────────────────────────────────────────────────────────────────────────────────────────────────────────


def format_title(plan: Plan) -> str:
    """Name a run, as in "etcd / register on docker"."""
    return f"{plan.name or name_system(plan.system, plan.options)} / {plan.workload} on {plan.on}"


def write_run_headline(
    decision: Decision,
    faults: Sequence[FaultWindow],
    requirements: Sequence[RequirementResult],
    unchecked: Sequence[str],
    unguaranteed: Sequence[str],
) -> str:
    """State the outcome of a run, and what it did not test. `unguaranteed` are the sentences on expected anomalies."""
    if decision.failure is not None and decision.outcome != "violation":
        return f"{decision.clause}."
    sentences = [_describe_outcome(decision, faults)]
    if decision.outcome == "valid":
        caveats = dict.fromkeys(gap.caveat for requirement in requirements for gap in requirement.gaps if gap.caveat)
        sentences += [f"{caveat.capitalize()}." for caveat in caveats]
    if unchecked:
        verb = "was" if len(unchecked) == 1 else "were"
        sentences.append(f"{format_guarantees(unchecked)} {verb} not checked.")
    if decision.failure is not None:
        sentences.append("Then the run failed.")
    if decision.outcome == "violation":
        sentences += unguaranteed
    return " ".join(sentences)


def _describe_outcome(decision: Decision, faults: Sequence[FaultWindow]) -> str:
    """State the outcome with the faults under which it was reached, as in "Durability held under 2 partitions"."""
    if not faults:
        return f"{decision.clause}. No faults were injected."
    if decision.outcome not in ("valid", "violation"):
        return f"{decision.clause}."
    if decision.outcome == "valid":
        faults = [fault for fault in faults if fault.adds_coverage]
    if not faults:
        return f"{decision.clause}. No fault took effect."
    kinds = Counter(fault.kind for fault in faults)
    if len(kinds) > KINDS_NAMED_MAX:
        return f"{decision.clause} under {len(faults)} faults of {len(kinds)} types."
    facts = {fault.kind: fault.facts for fault in faults}
    named = [format_count(count, name_fault(kind, facts)) for kind, count in kinds.items()]
    return f"{decision.clause} under {join_words(named)}."


def _find_early_end(history: History) -> tuple[bool, str]:
    """Return whether a user interrupted the run, and a sentence if it ended early for any reason."""
    for op in reversed(history.fault_events):
        time_s = (op.time or 0) / 1e9
        if op.f == ENDED_EARLY:
            return False, f"The run was stopped after {time_s:.1f} s: {op.value}"
        if op.f == INTERRUPTED:
            return True, f"The run was interrupted after {time_s:.1f} s. The verdict covers the operations up to then."
    if _lacks_final_reads(history):
        return False, "The history ends before the final reads of its run. The verdict covers only this part."
    return False, ""


def _lacks_final_reads(history: History) -> bool:
    """Whether this is the history of a run, and ends before the final reads."""
    return bool(history.header.plan) and all(op.f != FINAL_READS for op in history.fault_events)


def _describe_final_reads(history: History) -> list[str]:
    """Describe what impaired the final reads: a system that had not recovered, or a lack of time."""
    sentences = []
    if unready := find_unready(history.fault_events):
        sentences.append(f"The system had not recovered when the final reads began: {unready.value['problem']}.")
    for op in history.fault_events:
        if op.f == FINAL_READS_TIMED_OUT:
            sentences.append(f"The final reads did not finish in time: {op.value}.")
    return sentences
