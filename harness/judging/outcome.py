"""Combines the verdicts of the checkers into one outcome, and builds the result with its headline.

`decide` is the only place that makes an outcome from verdicts. The first of these that applies is the outcome:

    harness        splitbrain itself failed, so the history may be wrong
    violation      a checker found one, and no exemption makes it unclear; that counts even if little else worked
    infrastructure the environment failed
    untested       the run proves nothing, such as when no fault took effect (see `evidence` and `coverage`)
    inconclusive   a checker could not decide, usually because its budget ran out
    valid          at least one guarantee was checked, and all held
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence
from types import MappingProxyType
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import msgspec
import numpy as np

from splitbrain.base.output import escape_unencodable
from splitbrain.base.system_files import short_name
from splitbrain.base.words import format_count, join_words
from splitbrain.harness.health.availability import measure_faults
from splitbrain.harness.health.coverage import Coverage, write_reason
from splitbrain.harness.health.recorded_run import RecordedRun
from splitbrain.history import History
from splitbrain.history.circumstances import count_hits, list_circumstances
from splitbrain.history.clock_readings import list_clock_readings
from splitbrain.history.faults import FaultWindow
from splitbrain.history.op import ENDED_EARLY, FINAL_READS, INTERRUPTED, READS_CUT
from splitbrain.history.operations import FAIL, INFO, OK, Operations
from splitbrain.history.servers import find_unready
from splitbrain.plan import Plan
from splitbrain.verdicts.anomalies import count_anomalies, count_findings, count_symptoms
from splitbrain.verdicts.fault_facts import name_fault
from splitbrain.verdicts.result import (
    Claim,
    Counts,
    ErrorCount,
    ExplainedOutcome,
    FaultEvidence,
    FaultHits,
    Finding,
    Result,
)
from splitbrain.verdicts.verdict import FAILED, MISSED_WRITES, Outcome, Verdict, flatten_verdicts

if TYPE_CHECKING:
    from splitbrain.harness.judging.run_facts import Failure

_EMPTY: Final[Mapping[str, Any]] = MappingProxyType({})
_GUARANTEES_IN_WORDS: Final = {
    "at-least-once": "at-least-once delivery",
    "exactly-once": "exactly-once delivery",
    "bank": "the bank's invariant",
    "eventual": "eventual consistency",
    "read-your-writes": "read-your-writes",
    "sequential": "sequential consistency",
}
"""How a headline names these guarantees. In the names of all others, hyphens become spaces."""
REFUTED: Final = (
    "A checker's proof failed verification. This is a bug in splitbrain: please report it and attach the history."
)
PROVES_NOTHING: Final = "This run proves nothing"
KINDS_NAMED_MAX: Final = 4
"""The most kinds of faults that a headline names."""


class Decision(NamedTuple):
    """An outcome, with its headline as a clause without a full stop. The other fields are those of a `Result`."""

    outcome: Outcome
    clause: str
    reason: str = ""
    without_expected: ExplainedOutcome | None = None
    failure: ExplainedOutcome | None = None


def build_failed_result(plan: Plan, outcome: Outcome, reason: str, repeat: str) -> Result:
    """Build the result of a run that recorded nothing to judge. `repeat` is the command that repeats it."""
    return Result(
        outcome=outcome,
        headline="The run failed before it recorded anything.",
        title=format_title(plan),
        counts=Counts(operations=0, ok=0, fail=0, info=0),
        verdicts=(),
        reason=reason,
        plan=msgspec.to_builtins(plan.masked()),
        repeat=repeat,
        failure=ExplainedOutcome(outcome, reason) if outcome in FAILED else None,
    )


def build_unjudged_result(title: str, reason: str) -> Result:
    """Build the inconclusive result of a history that could not be read."""
    return Result(
        outcome="inconclusive",
        headline="The history could not be judged.",
        title=escape_unencodable(title),
        counts=Counts(operations=0, ok=0, fail=0, info=0),
        verdicts=(),
        reason=escape_unencodable(reason),
    )


# ── the outcome ──────────────────────────────────────────────────────────────────────────────────────────────────────


def sum_up_claims(claims: Sequence[Claim], errors: Sequence[ErrorCount], run: RecordedRun) -> Verdict:
    """Build the verdict on the test itself. "valid" means that it was meaningful, and says nothing about the system."""
    name = Coverage.info.name
    counts = {
        "faults": len(run.faults),
        "faults_proven": sum(fault.proven for fault in run.faults),
        "operations_during_faults": run.during_faults,
        "changes_of_leader": run.changes_of_leader or 0,
        "malformed_answers": run.malformed_answers.total(),
        "nodes_that_answered": len(run.answering),
    }
    gaps = [gap for claim in claims for gap in claim.gaps if not gap.is_tolerated]
    if gaps:
        reason = write_reason(gaps, errors)
        summary = " ".join(gap.detail for gap in gaps)
        return Verdict(checker=name, answer="unknown", summary=summary, counts=counts, reason=reason, role="coverage")
    summary = " ".join(claim.shown for claim in claims if claim.shown)
    return Verdict(checker=name, answer="valid", summary=summary, counts=counts, role="coverage")


def decide(
    verdicts: Sequence[Verdict],
    findings: Sequence[Finding],
    failure: Failure | None = None,
    *,
    why_untested: str = "",
    untested: Collection[str] = (),
) -> Decision:
    """Make the outcome, and the outcome without expected anomalies.

    Args:
        findings: Those of the verdicts, with the exemptions applied.
        failure: How the run itself failed, if it did.
        why_untested: Why a history without claims proves nothing, or "".
        untested: Guarantees that lack evidence. The headline does not name them beside those that have it.
    """
    failed = None if failure is None else ExplainedOutcome(failure.outcome, escape_unencodable(failure.reason))
    invalid = [verdict for verdict in verdicts if verdict.answer == "invalid"]
    are_all_exempted = bool(findings) and all(finding.promised is False for finding in findings)
    unclear = [finding for finding in findings if finding.is_unclear]
    is_violation = bool(invalid) and not (are_all_exempted and unclear)

    if failed is not None and not (is_violation and failed.outcome == "infrastructure"):
        clause = "The run failed" if failed.outcome in FAILED else PROVES_NOTHING
        return Decision(failed.outcome, clause, failed.reason, failure=failed)
    rest = _decide_without_anomalies(verdicts, findings, why_untested, untested)
    if not is_violation:
        return rest
    return Decision(
        outcome="violation",
        clause=_describe_broken_guarantees(invalid, unclear={finding.kind.name for finding in unclear}),
        reason="" if failed is None else failed.reason,
        without_expected=(failed or ExplainedOutcome(rest.outcome, rest.reason)) if are_all_exempted else None,
        failure=failed,
    )


def _decide_without_anomalies(
    verdicts: Sequence[Verdict], findings: Sequence[Finding], why_untested: str, untested: Collection[str]
) -> Decision:
    """Decide as if no anomaly counted."""
    if any(verdict.is_refuted for verdict in verdicts):
        return Decision(outcome="inconclusive", clause=REFUTED.removesuffix("."), reason=REFUTED)

    reasons = [f"{finding.headline}, but {finding.reason}." for finding in findings if finding.is_unclear][:1]
    for verdict in verdicts:
        if verdict.role == "coverage" and verdict.answer == "unknown":
            reasons.append(verdict.reason or verdict.summary)
    if reasons:
        return Decision(outcome="untested", clause=PROVES_NOTHING, reason=" ".join(reasons))
    if why_untested:
        return Decision(outcome="untested", clause="This history proves nothing", reason=why_untested)

    if doubts := list(_list_doubts(verdicts, findings)):
        names = _format_guarantees([checker for checker, _ in doubts])
        reason = " ".join(f"{checker}: {doubt}" for checker, doubt in doubts)
        return Decision(outcome="inconclusive", clause=f"{names} could not be decided", reason=reason)

    if findings:
        return Decision(outcome="valid", clause="What is guaranteed held")
    confirmed = [name for verdict in verdicts for name in _list_confirmed_guarantees(verdict)]
    if not confirmed:
        reason = "The checkers that ran only measure."
        return Decision(outcome="untested", clause="No guarantee was checked", reason=reason)
    tested = [name for verdict in verdicts for name in _list_confirmed_guarantees(verdict, untested)]
    return Decision(outcome="valid", clause=f"{_format_guarantees(tested or confirmed)} held")


def _list_doubts(verdicts: Sequence[Verdict], expected: Sequence[Finding]) -> Iterator[tuple[str, str]]:
    """Yield each checker that leaves the outcome open, with its reason."""
    may_miss_writes = any(finding.kind.cause == "stale read" for finding in expected)
    for verdict in verdicts:
        is_explained = may_miss_writes and verdict.counts.get(MISSED_WRITES)
        if verdict.answer == "unknown" and verdict.role != "advisory" and not is_explained:
            yield verdict.checker, verdict.reason or verdict.summary
        elif verdict.answer == "invalid" and not count_anomalies(verdict):  # no exemption can cover it
            yield verdict.checker, f"it reports a violation without an anomaly: {verdict.summary}"


def _list_confirmed_guarantees(verdict: Verdict, untested: Collection[str] = ()) -> list[str]:
    if verdict.answer != "valid" or verdict.role not in ("guarantee", "advisory") or not verdict.guarantees:
        return []
    tested = [name for name in verdict.guarantees if name not in untested]
    return [verdict.title] if verdict.title and len(tested) == len(verdict.guarantees) else tested


# ── the other fields of a result ─────────────────────────────────────────────────────────────────────────────────────


def sum_up_history(
    history: History,
    verdicts: Sequence[Verdict],
    faults: Sequence[FaultWindow],
    *,
    title: str,
    why_untested: str,
    failure: Failure | None = None,
) -> Result:
    """Build the result of a history by itself. Without a plan, it has no exemptions and no claims."""
    findings = count_findings(verdicts)
    decision = decide(verdicts, findings, failure, why_untested=why_untested)
    result = build_result(history, verdicts, decision, title, faults)
    return msgspec.structs.replace(result, findings=tuple(findings), symptoms=tuple(count_symptoms(verdicts, findings)))


def build_result(
    history: History,
    verdicts: Sequence[Verdict],
    decision: Decision,
    title: str,
    faults: Sequence[FaultWindow],
    planned_kinds: Sequence[str] = (),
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
        reason=decision.reason,
        without_expected=decision.without_expected,
        failure=decision.failure,
        duration_ns=_get_last_event_ns(history),
        faults=_list_fault_evidence(history, faults),
        coverage=_count_fault_hits(faults, planned_kinds),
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


def _get_last_event_ns(history: History) -> int:
    if not len(history.events):
        return 0
    return history.events[-1].time or 0


def _count_fault_hits(faults: Sequence[FaultWindow], planned_kinds: Sequence[str]) -> tuple[FaultHits, ...]:
    """Count how often each planned or injected kind of fault hit in each possible circumstance."""
    if not any(fault.phase for fault in faults):
        return ()
    hits = count_hits(faults)
    kinds = {fault.kind for fault in faults} | set(planned_kinds)
    return tuple(
        FaultHits(kind=kind, role=role, phase=phase, count=hits[kind, role, phase])
        for kind, role, phase in list_circumstances(kinds)
    )


def _list_fault_evidence(history: History, faults: Sequence[FaultWindow]) -> tuple[FaultEvidence, ...]:
    measures = measure_faults(history, faults)  # one for each fault, or none at all
    offsets_ms: dict[tuple[str, str], float] = {}
    for reading in list_clock_readings(history.fault_events):
        earlier_ms = offsets_ms.get((reading.fault, reading.node), 0.0)
        offsets_ms[reading.fault, reading.node] = max(earlier_ms, abs(reading.first_ms), abs(reading.last_ms))
    evidence = []
    for index, fault in enumerate(faults):
        measured = measures[index] if measures else _EMPTY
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
            recovery_s=measured.get("recovery_s"),
            unavailable_s=measured.get("unavailable_s"),
            dip=measured.get("dip"),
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
    return f"{short_name(plan.system)} / {plan.workload} on {plan.on}"


def write_run_headline(
    decision: Decision,
    faults: Sequence[FaultWindow],
    claims: Sequence[Claim],
    unchecked: Sequence[str],
    unpromised: Sequence[str],
) -> str:
    """State the outcome of a run, and what it did not test. `unpromised` are the sentences on expected anomalies."""
    if decision.failure is not None and decision.outcome != "violation":
        return f"{decision.clause}."
    sentences = [_describe_outcome(decision, faults)]
    if decision.outcome == "valid":
        caveats = dict.fromkeys(gap.caveat for claim in claims for gap in claim.gaps if gap.caveat)
        sentences += [f"{caveat.capitalize()}." for caveat in caveats]
    if unchecked:
        verb = "was" if len(unchecked) == 1 else "were"
        sentences.append(f"{_format_guarantees(unchecked)} {verb} not checked.")
    if decision.failure is not None:
        sentences.append("Then the run failed.")
    if decision.outcome == "violation":
        sentences += unpromised
    return " ".join(sentences)


def _describe_outcome(decision: Decision, faults: Sequence[FaultWindow]) -> str:
    """State the outcome with the faults under which it was reached, as in "Durability held under 2 partitions"."""
    if not faults:
        return f"{decision.clause}. No faults were injected."
    if decision.outcome not in ("valid", "violation"):
        return f"{decision.clause}."
    if decision.outcome == "valid":
        faults = [fault for fault in faults if fault.had_effect]
    if not faults:
        return f"{decision.clause}. No fault took effect."
    kinds = Counter(fault.kind for fault in faults)
    if len(kinds) > KINDS_NAMED_MAX:
        return f"{decision.clause} under {len(faults)} faults of {len(kinds)} kinds."
    facts = {fault.kind: fault.facts for fault in faults}
    named = [format_count(count, name_fault(kind, facts)) for kind, count in kinds.items()]
    return f"{decision.clause} under {join_words(named)}."


def _describe_broken_guarantees(invalid: Sequence[Verdict], unclear: Collection[str]) -> str:
    names: list[str] = []
    for verdict in flatten_verdicts(invalid):
        for anomaly in verdict.anomalies:
            if anomaly.name not in unclear:
                names += anomaly.guarantee.split("+")  # session guarantees can be violated in combination: "a+b"
    guarantees = list(dict.fromkeys(names))
    verb = "were" if len(guarantees) > 1 else "was"
    if not guarantees:
        guarantees = [verdict.checker for verdict in invalid]
    return f"{_format_guarantees(guarantees)} {verb} broken"


def _find_early_end(history: History) -> tuple[bool, str]:
    """Return whether a user interrupted the run, and a sentence if it ended early for any reason."""
    for op in reversed(history.fault_events):
        time_s = (op.time or 0) / 1e9
        if op.f == ENDED_EARLY:
            return False, f"The run was stopped after {time_s:.1f} s: {op.value}"
        if op.f == INTERRUPTED:
            return True, f"The run was interrupted after {time_s:.1f} s. The verdict covers the operations up to then."
    if history.header.plan and all(op.f != FINAL_READS for op in history.fault_events):
        return False, "The history ends before the final reads of its run. The verdict covers only this part."
    return False, ""


def _describe_final_reads(history: History) -> list[str]:
    """Say what impaired the final reads: a system that had not recovered, or a lack of time."""
    sentences = []
    if unready := find_unready(history.fault_events):
        sentences.append(f"The system had not recovered when the final reads began: {unready.value['problem']}.")
    for op in history.fault_events:
        if op.f == READS_CUT:
            sentences.append(f"The time was too short for all final reads: {op.value}.")
    return sentences


def _format_guarantees(names: Sequence[str]) -> str:
    """List guarantees for the start of a sentence: "Durability and monotonic reads"."""
    text = join_words([_GUARANTEES_IN_WORDS.get(name, name.replace("-", " ")) for name in names])
    return text[:1].upper() + text[1:]
