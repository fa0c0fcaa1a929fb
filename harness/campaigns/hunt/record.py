"""Makes the record of a hunt for the index. It sums up all rounds."""

from __future__ import annotations

import msgspec

from splitbrain.archive.record import Record, RecordedAnomaly, RunConfiguration
from splitbrain.archive.store import Run
from splitbrain.base import clock
from splitbrain.harness.campaigns.cases import find_versions
from splitbrain.harness.publishing.records import configuration_of, variant_of
from splitbrain.plan import Plan
from splitbrain.verdicts.hunt import HuntReport
from splitbrain.verdicts.verdict import FAILED, Outcome, are_enough_decided, name_finding


def make_hunt_record(directory: Run, plan: Plan, report: HuntReport, *, nightly: str = "") -> Record:
    """Sum up a hunt in one record. The faults and settings that its rounds drew do not tell its findings apart.

    Args:
        directory: The hunt's directory in the store.
        plan: What the user described.
        nightly: The nightly run that it belongs to; "" for none.
    """
    findings = [
        RecordedAnomaly(
            anomaly=name_finding(finding.anomaly, finding.signature),
            headline=finding.headline,
            text=finding.sentence,
            guaranteed=finding.guaranteed,
            failed=finding.rounds,
        )
        for finding in report.findings
    ]
    reason = ""
    if report.problems and not are_enough_decided(report.decided, report.rounds):
        reason = report.problems[0].reason
    caveat = ""
    has_untried_faults = bool(report.faults_noun) and report.tried < len(report.fault_rows)
    if has_untried_faults and not findings:
        caveat = report.describe_reach()
    outcome: Outcome
    if findings:
        outcome = "violation"
        headline = findings[0].headline
    elif report.decided:
        outcome = "valid"
        headline = "Nothing found"
    else:
        outcome = "untested"
        headline = "No run proves anything"
    record = Record(
        run=directory.name_in_store,
        at=clock.utc_now().isoformat(timespec="seconds"),
        outcome=outcome,
        headline=headline,
        versions=find_versions(plan.system),
        kind="hunt",
        configuration=describe_hunt_configuration(plan),
        faults=tuple(sorted(plan.nemesis)),
        variant=variant_of(plan),
        findings=tuple(findings),
        reason=reason,
        caveat=caveat,
        seed=plan.seed,
        runs=report.rounds,
        decided=report.decided,
        nightly=nightly,
        page="hunt.html",
    )
    if report.outcome == "untested" and report.problems:  # a few decided rounds are not enough
        return msgspec.structs.replace(
            record, outcome="untested", headline=report.headline, reason=report.problems[0].reason, decided=0
        )

    failed_rounds = sum(report.outcomes.get(outcome, 0) for outcome in FAILED)
    if not failed_rounds:
        return record
    reason = f"{failed_rounds} of the {report.rounds} rounds of this hunt failed."
    failures = [problem for problem in report.problems if problem.outcome in FAILED]
    if failures:
        reason += f" Round {failures[0].round}: {failures[0].reason}"
    return msgspec.structs.replace(
        record, outcome=report.outcome, headline=report.headline, reason=reason, failed_runs=failed_rounds
    )


def describe_hunt_configuration(plan: Plan) -> RunConfiguration:
    """Return a hunt's configuration. It differs from a run's, or a clean run would resolve the hunt's findings."""
    configuration = configuration_of(plan)
    settings = dict(sorted({**configuration.settings, "search": "hunt"}.items()))
    return msgspec.structs.replace(configuration, settings=settings)
