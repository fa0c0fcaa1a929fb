"""Combines the verdicts and findings of a history into one row per guarantee (`rows.py`), and one outcome.

`decide` is the only place that makes an outcome from verdicts. The first of these that applies is the outcome:

    harness          splitbrain itself failed, so the history may be wrong
    violation        an anomaly counts, or all are expected; even if coverage is insufficient
    infrastructure   the environment failed
    inconclusive     the proof of a checker failed its verification
    untested         an anomaly is unclear, or evidence is missing (`health/requirements.py`)
    untested         a required guarantee was not tested
    inconclusive     a checker could not decide, usually because it timed out
    valid            at least one guarantee was checked, and all held
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from typing import TYPE_CHECKING, Final, NamedTuple

from msgspec.structs import replace

from splitbrain.base.output import escape_unencodable
from splitbrain.base.words import join_words
from splitbrain.harness.analysis.rows import Scope, build_rows
from splitbrain.harness.health.activity import Coverage, write_reason
from splitbrain.verdicts.anomalies import count_anomalies
from splitbrain.verdicts.result import (
    ALWAYS_REFUSED,
    MOSTLY_UNAVAILABLE,
    ErrorCount,
    ExplainedOutcome,
    Finding,
    GuaranteeRow,
    RequirementResult,
    Result,
)
from splitbrain.verdicts.verdict import FAILED, MISSED_WRITES, Outcome, Verdict, flatten_verdicts

if TYPE_CHECKING:
    from splitbrain.harness.analysis.run_facts import Failure
    from splitbrain.harness.health.recorded_run import RecordedRun

_GUARANTEE_LABELS: Final = {
    "at-least-once": "at-least-once delivery",
    "exactly-once": "exactly-once delivery",
    "bank": "the bank's invariant",
    "causal": "causal consistency",
    "pram": "PRAM",
    "sessions": "session consistency",
    "eventual": "eventual consistency",
    "read-your-writes": "read-your-writes",
    "sequential": "sequential consistency",
}
"""How a headline names these guarantees. In the names of all others, hyphens become spaces."""
REFUTED: Final = (
    "A checker's proof failed verification. This is a bug in splitbrain: please report it and attach the history."
)
INSUFFICIENT_COVERAGE: Final = "Insufficient test coverage"


class Decision(NamedTuple):
    """An outcome, with its headline as a clause without a full stop. The other fields are those of a `Result`."""

    outcome: Outcome
    clause: str
    reason: str = ""
    without_expected: ExplainedOutcome | None = None
    failure: ExplainedOutcome | None = None
    guarantees: tuple[GuaranteeRow, ...] = ()


def build_coverage_verdict(
    requirements: Sequence[RequirementResult], errors: Sequence[ErrorCount], run: RecordedRun
) -> Verdict:
    """Build the coverage verdict. "valid" means that the run met its requirements, not that the system is correct."""
    name = Coverage.info.name
    counts = {
        "faults": len(run.faults),
        "faults_proven": sum(fault.proven for fault in run.faults),
        "operations_during_faults": run.during_faults,
        "changes_of_leader": run.changes_of_leader or 0,
        "has_known_leader": int(run.changes_of_leader is not None and run.plan.nodes > 1 and not run.is_leaderless),
        "malformed_responses": len(run.malformed_responses),
        "nodes_that_answered": len(run.answering),
    }
    gaps = [gap for requirement in requirements for gap in requirement.gaps if not gap.is_tolerated]
    if gaps:
        reason = write_reason(gaps, errors)
        summary = " ".join(gap.detail for gap in gaps)
        return Verdict(checker=name, answer="unknown", summary=summary, counts=counts, reason=reason, role="coverage")
    summary = " ".join(requirement.shown for requirement in requirements if requirement.shown)
    return Verdict(checker=name, answer="valid", summary=summary, counts=counts, role="coverage")


def decide(
    verdicts: Sequence[Verdict],
    findings: Sequence[Finding],
    failure: Failure | None = None,
    *,
    why_untested: str = "",
    scope: Scope | None = None,
) -> Decision:
    """Decide the row of each guarantee, the outcome, and the outcome without expected anomalies.

    Args:
        findings: Those of the verdicts, with the exemptions applied.
        why_untested: Why a history without coverage requirements is untested, or "".
        scope: What was to be tested; by default, whatever the verdicts are about.
    """
    rows = build_rows(verdicts, findings, scope or Scope())
    failed = None if failure is None else ExplainedOutcome(failure.outcome, escape_unencodable(failure.reason))
    invalid = [verdict for verdict in verdicts if verdict.answer == "invalid"]
    are_all_exempted = bool(findings) and all(finding.guaranteed is False for finding in findings)
    unclear = [finding for finding in findings if finding.is_unclear]
    is_violation = bool(invalid) and not (are_all_exempted and unclear)

    gaps = [each.reason or each.summary for each in verdicts if each.role == "coverage" and each.answer == "unknown"]
    if why_untested and not gaps:
        gaps.append(why_untested)
    if unclear and not is_violation:
        gaps.insert(0, f"{unclear[0].headline}, but {unclear[0].reason}.")

    decision = _decide_without_anomalies(verdicts, findings, rows, gaps)
    if failed is not None and not (is_violation and failed.outcome == "infrastructure"):
        clause = "The run failed" if failed.outcome in FAILED else INSUFFICIENT_COVERAGE
        decision = Decision(failed.outcome, clause, failed.reason, failure=failed)
    elif is_violation:
        rest = failed or ExplainedOutcome(decision.outcome, decision.reason)
        decision = Decision(
            outcome="violation",
            clause=_describe_violated_guarantees(invalid, unclear={finding.kind.name for finding in unclear}),
            reason="" if failed is None else failed.reason,
            without_expected=rest if are_all_exempted else None,
            failure=failed,
        )
    lacks_evidence = bool(gaps or failed)
    final_rows = (_limit_row(row, decision.outcome, lacks_evidence=lacks_evidence) for row in rows)
    return decision._replace(guarantees=tuple(final_rows))


def decide_for_search(result: Result) -> ExplainedOutcome:
    """Like `Result.for_campaigns`, for one of the many runs that search for a violation.

    Such a run injects faults as fast as it can, and has one of several workloads. So it is valid even if its
    cluster was mostly unavailable, if it left a guarantee untested, or if a fault type was always refused.
    """
    has_evidence = all(gap.is_tolerated or gap.rule in (MOSTLY_UNAVAILABLE, ALWAYS_REFUSED) for gap in result.gaps)
    checked = {row.outcome for row in result.guarantees if row.checker and not row.advice}
    is_open = any(verdict.answer == "unknown" and verdict.role == "measure" for verdict in result.verdicts)
    is_unclear = any(finding.is_unclear for finding in result.findings)
    is_decided = bool(checked) and not ("inconclusive" in checked or is_open or is_unclear or result.failure)
    if result.for_campaigns.outcome == "untested" and has_evidence and is_decided:
        return ExplainedOutcome("valid")
    return result.for_campaigns


def _limit_row(row: GuaranteeRow, outcome: Outcome, *, lacks_evidence: bool) -> GuaranteeRow:
    """Downgrade a row that claims more than the run as a whole has shown."""
    if row.outcome == "violation" and outcome != "violation":  # as after a failure of the harness
        return replace(row, outcome="inconclusive")
    if row.outcome == "valid" and lacks_evidence:
        why = "the run failed" if outcome in FAILED else "no violation, but too little evidence"
        return replace(row, outcome="untested", detail=f"Not tested: {why}.")
    return row


def _decide_without_anomalies(
    verdicts: Sequence[Verdict], findings: Sequence[Finding], rows: Sequence[GuaranteeRow], gaps: Sequence[str]
) -> Decision:
    """Decide as if no anomaly counted. `gaps` say why the history as a whole is no evidence."""
    if any(verdict.is_refuted for verdict in verdicts):
        return Decision(outcome="inconclusive", clause=REFUTED.removesuffix("."), reason=REFUTED)
    if gaps:
        return Decision(outcome="untested", clause=INSUFFICIENT_COVERAGE, reason=" ".join(gaps))
    if missing := [row for row in rows if row.is_missing]:
        return Decision(outcome="untested", clause=INSUFFICIENT_COVERAGE, reason=_explain_missing(missing))

    if doubts := list(_list_undecided_checkers(verdicts, findings)):
        names = format_guarantees([checker for checker, _ in doubts])
        reason = " ".join(f"{checker}: {doubt}" for checker, doubt in doubts)
        return Decision(outcome="inconclusive", clause=f"{names} could not be decided", reason=reason)

    if findings:
        return Decision(outcome="valid", clause="No guarantee was violated")
    untested = {row.guarantee for row in rows if row.outcome == "untested"}
    confirmed = [name for verdict in verdicts for name in _list_confirmed_guarantees(verdict, untested)]
    if not confirmed:
        reason = "The checkers that ran only collect statistics."
        return Decision(outcome="untested", clause="No guarantee was checked", reason=reason)
    return Decision(outcome="valid", clause=f"{format_guarantees(confirmed)} held")


def _explain_missing(rows: Sequence[GuaranteeRow]) -> str:
    """Say that these guarantees were not tested, and how to test them."""
    names = format_guarantees([row.guarantee for row in rows])
    advice = " ".join(dict.fromkeys(row.advice for row in rows))
    return f"{names} {'was' if len(rows) == 1 else 'were'} not tested. {advice}"


def _list_undecided_checkers(verdicts: Sequence[Verdict], expected: Sequence[Finding]) -> Iterator[tuple[str, str]]:
    """Yield each checker that leaves the outcome open, with its reason."""
    may_miss_writes = any(finding.kind.cause == "stale read" for finding in expected)
    for verdict in verdicts:
        is_explained = may_miss_writes and verdict.counts.get(MISSED_WRITES)
        if verdict.answer == "unknown" and verdict.role != "advisory" and not is_explained:
            yield verdict.checker, verdict.reason or verdict.summary
        elif verdict.answer == "invalid" and not count_anomalies(verdict):  # no exemption can cover it
            yield verdict.checker, f"it reports a violation without an anomaly: {verdict.summary}"


def _list_confirmed_guarantees(verdict: Verdict, untested: Collection[str]) -> list[str]:
    if verdict.answer != "valid" or verdict.role not in ("guarantee", "advisory") or not verdict.guarantees:
        return []
    tested = [name for name in verdict.guarantees if name not in untested]
    return [verdict.title] if verdict.title and len(tested) == len(verdict.guarantees) else tested


def _describe_violated_guarantees(invalid: Sequence[Verdict], unclear: Collection[str]) -> str:
    names: list[str] = []
    for verdict in flatten_verdicts(invalid):
        for anomaly in verdict.anomalies:
            if anomaly.name not in unclear:
                names += anomaly.guarantee.split("+")  # session guarantees can be violated in combination: "a+b"
    guarantees = list(dict.fromkeys(names))
    verb = "were" if len(guarantees) > 1 else "was"
    if not guarantees:
        guarantees = [verdict.checker for verdict in invalid]
    return f"{format_guarantees(guarantees)} {verb} violated"


def format_guarantees(names: Sequence[str]) -> str:
    """List guarantees for the start of a sentence: "Durability and monotonic reads"."""
    text = join_words([_GUARANTEE_LABELS.get(name, name.replace("-", " ")) for name in names])
    return text[:1].upper() + text[1:]
