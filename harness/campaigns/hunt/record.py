"""Builds the index record of a hunt, which summarizes all its runs."""

from __future__ import annotations

from splitbrain.archive.record import Record, RecordedAnomaly, RunConfiguration
from splitbrain.archive.store import Run
from splitbrain.base import clock
from splitbrain.harness.campaigns.planned_runs import find_versions
from splitbrain.harness.publishing.records import configuration_of, variant_of
from splitbrain.plan import Plan
from splitbrain.verdicts.hunt import HuntReport
from splitbrain.verdicts.verdict import FAILED, are_enough_decided, name_finding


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
    failed_runs = sum(report.outcomes.get(outcome, 0) for outcome in FAILED)
    caveat = ""
    has_untried_faults = bool(report.faults_noun) and report.tried < len(report.fault_rows)
    if has_untried_faults and not findings:
        caveat = f"covered {report.describe_fault_coverage()}"
    headline = "No anomalies found" if report.outcome == "valid" else report.headline
    return Record(
        run=directory.name_in_store,
        at=clock.utc_now().isoformat(timespec="seconds"),
        outcome=report.outcome,
        headline=findings[0].headline if findings else headline,
        versions=find_versions(plan.system),
        kind="hunt",
        configuration=describe_hunt_configuration(plan),
        faults=tuple(sorted(plan.nemesis)),
        name=plan.name or "",
        variant=variant_of(plan),
        findings=tuple(findings),
        reason=_explain(report, failed_runs),
        caveat=caveat,
        failovers=report.failovers,
        seed=plan.seed,
        runs=report.runs,
        decided=0 if report.outcome == "untested" else report.decided,  # so that it resolves no earlier finding
        failed_runs=failed_runs,
        nightly=nightly,
        page="hunt.html",
    )


def _explain(report: HuntReport, failed_runs: int) -> str:
    """Say why runs failed, or why the hunt tested too little; "" if neither applies."""
    if failed_runs:
        failures = [f"Run {each.run_number}: {each.reason}" for each in report.problems if each.outcome in FAILED]
        return " ".join([f"{failed_runs} of the {report.runs} runs of this hunt failed.", *failures[:1]])
    if report.outcome == "untested" and (report.untested or not report.problems):
        return " ".join([f"{report.headline}.", *report.common_gaps])
    lacks_verdicts = report.outcome == "untested" or not are_enough_decided(report.decided, report.runs)
    return report.problems[0].reason if lacks_verdicts and report.problems else ""


def describe_hunt_configuration(plan: Plan) -> RunConfiguration:
    """Return a hunt's configuration. It differs from a run's, or a clean run would resolve the hunt's findings."""
    return configuration_of(plan).with_setting("search", "hunt")
