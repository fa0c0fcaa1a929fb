"""Builds the index record of a hunt, which summarizes all its runs."""

from __future__ import annotations

import msgspec

from splitbrain.archive.record import Record, RecordedAnomaly, RunConfiguration
from splitbrain.archive.store import Run
from splitbrain.base import clock
from splitbrain.harness.campaigns.planned_runs import find_versions
from splitbrain.harness.publishing.records import configuration_of, variant_of
from splitbrain.plan import Plan
from splitbrain.verdicts.hunt import HuntReport
from splitbrain.verdicts.verdict import FAILED, Outcome, are_enough_decided, name_finding


def build_hunt_record(directory: Run, plan: Plan, report: HuntReport, *, nightly: str = "") -> Record:
    """Summarize a hunt in one record. Its findings are not distinguished by the sampled faults and settings.

    Args:
        directory: The hunt's directory in the store.
        plan: The user's test.
        nightly: The nightly run that it belongs to; "" for none.
    """
    findings = [
        RecordedAnomaly(
            anomaly=name_finding(finding.anomaly, finding.signature),
            headline=finding.headline,
            text=finding.sentence,
            guaranteed=finding.guaranteed,
            failed=finding.runs,
        )
        for finding in report.findings
    ]
    reason = ""
    if report.problems and not are_enough_decided(report.decided, report.runs):
        reason = report.problems[0].reason
    caveat = ""
    has_untried_faults = bool(report.faults_noun) and report.tried < len(report.fault_rows)
    if has_untried_faults and not findings:
        caveat = f"covered {report.describe_fault_coverage()}"
    outcome: Outcome
    if findings:
        outcome = "violation"
        headline = findings[0].headline
    elif report.decided:
        outcome = "valid"
        headline = "No anomalies found"
    else:
        outcome = "untested"
        headline = "No run reached a verdict"
    record = Record(
        run=directory.name_in_store,
        at=clock.utc_now().isoformat(timespec="seconds"),
        outcome=outcome,
        headline=headline,
        versions=find_versions(plan.system),
        kind="hunt",
        configuration=describe_hunt_configuration(plan),
        faults=tuple(sorted(plan.nemesis)),
        name=plan.name or "",
        variant=variant_of(plan),
        findings=tuple(findings),
        reason=reason,
        caveat=caveat,
        seed=plan.seed,
        runs=report.runs,
        decided=report.decided,
        nightly=nightly,
        page="hunt.html",
    )
    if report.outcome == "untested" and (report.problems or report.untested):  # a few decided runs are not enough
        reason = (
            " ".join([f"{report.headline}.", *report.common_gaps]) if report.untested else report.problems[0].reason
        )
        return msgspec.structs.replace(record, outcome="untested", headline=report.headline, reason=reason, decided=0)

    failed_runs = sum(report.outcomes.get(outcome, 0) for outcome in FAILED)
    if not failed_runs:
        return record
    reason = f"{failed_runs} of the {report.runs} runs of this hunt failed."
    failures = [problem for problem in report.problems if problem.outcome in FAILED]
    if failures:
        reason += f" Run {failures[0].run_number}: {failures[0].reason}"
    return msgspec.structs.replace(
        record, outcome=report.outcome, headline=report.headline, reason=reason, failed_runs=failed_runs
    )


def describe_hunt_configuration(plan: Plan) -> RunConfiguration:
    """Return a hunt's configuration. It differs from a run's, or a clean run would resolve the hunt's findings."""
    return configuration_of(plan).with_setting("search", "hunt")
