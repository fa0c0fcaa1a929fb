"""Makes the records of `hunt`, `run --matrix` and `demo bugs` for the index. One record sums up many runs."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, Any

import msgspec

from splitbrain.harness.archive.record import DECIDED, Record, RecordedAnomaly, RunConfiguration
from splitbrain.harness.archive.store import Run
from splitbrain.harness.base import clock
from splitbrain.harness.campaigns.cases import find_versions
from splitbrain.harness.history.verdict import FAILED, are_enough_decided
from splitbrain.harness.plan import Plan
from splitbrain.harness.runs.records import configuration_of, variant_of

if TYPE_CHECKING:
    from splitbrain.harness.interfaces.matrix.table import MatrixTable
    from splitbrain.reports.hunt import HuntReport
    from splitbrain.reports.terminal.bugs import BugsReport


def hunt_record(folder: Run, plan: Plan, report: HuntReport, *, night: str = "") -> Record:
    """The record of `splitbrain hunt`. What its rounds drew makes no finding of its own.

    Args:
        folder: Its directory in the store.
        plan: What the user described.
        report: Its result.
        night: The night that it belongs to; "" for none.
    """
    findings = []
    for finding in report.findings:
        findings.append(
            RecordedAnomaly(finding.anomaly, finding.headline, finding.sentence, finding.promised, finding.rounds)
        )
    is_partial = not findings and bool(report.faults_noun) and report.tried < len(report.fault_rows)
    is_evidence = are_enough_decided(report.decided, report.rounds)
    failed_rounds = sum(report.outcomes.get(outcome, 0) for outcome in FAILED)
    record = _record(
        folder,
        plan.system,
        kind="hunt",
        configuration=hunted_configuration(plan),
        faults=tuple(sorted(plan.nemesis)),
        variant=variant_of(plan),
        findings=findings,
        reason=report.problems[0].reason if report.problems and not is_evidence else "",
        caveat=report.describe_reach() if is_partial else "",
        seed=plan.seed,
        runs=report.rounds,
        decided=report.decided,
        night=night,
        page="hunt.html",
    )
    if report.outcome == "untested" and report.problems:  # a few decided rounds are not enough
        return msgspec.structs.replace(
            record, outcome="untested", headline=report.headline, reason=report.problems[0].reason, decided=0
        )
    if not failed_rounds:
        return record
    reason = f"{failed_rounds} of the {report.rounds} rounds of this hunt failed."
    if failures := [problem for problem in report.problems if problem.outcome in FAILED]:
        reason += f" Round {failures[0].round}: {failures[0].reason}"
    return msgspec.structs.replace(
        record, outcome=report.outcome, headline=report.headline, reason=reason, failed_runs=failed_rounds
    )


def hunted_configuration(plan: Plan) -> RunConfiguration:
    """The configuration of a hunt. It differs from that of a run, which would otherwise resolve the hunt's findings."""
    configuration = configuration_of(plan)
    settings = dict(sorted({**configuration.settings, "search": "hunt"}.items()))
    return msgspec.structs.replace(configuration, settings=settings)


def matrix_records(folder: Run, table: MatrixTable) -> Iterator[Record]:
    """A record for each row of the table, which is a configuration under faults."""
    from splitbrain.reports.story.kinds import find_kind

    for number, row in enumerate(table.rows):
        cell = row.cell
        settings = {name: value for name, value in cell.configuration.items() if value != table.usual.get(name)}
        yield _record(
            folder,
            table.system,
            kind="matrix",
            configuration=RunConfiguration(table.system, cell.workload, table.on, settings | dict(cell.options)),
            faults=tuple(sorted(cell.faults)),
            findings=tuple(
                RecordedAnomaly(
                    one.guarantee, find_kind(one.guarantee).headline, one.sentence, one.promise.holds, one.broken
                )
                for one in row.observations
                if one.broken
            ),
            runs=len(row.runs),
            decided=sum(run.outcome in DECIDED for run in row.runs),
            reason=" ".join(row.troubles[:1]),
            page=f"matrix.html#row-{number}",
        )


def bug_records(folder: Run, report: BugsReport) -> list[Record]:
    """The records of `splitbrain demo bugs`. Missed bugs and false alarms count as findings."""
    missed = "A planted bug was not found"
    records = [
        _record(
            folder,
            "leader-follower",
            kind="bugs",
            configuration=RunConfiguration("leader-follower", row.workload, "sim", {"bug": row.name}),
            findings=() if row.runs else (RecordedAnomaly("missed-bug", missed, row.safeguard, True, row.given_up),),
            runs=sum(row.runs) + row.given_up * row.limit,
            decided=len(row.runs) + row.given_up,
            page="bugs.md",
        )
        for row in report.bugs
    ]
    for correct in report.correct:
        alarm = RecordedAnomaly("false-alarm", "The correct store was flagged", "", True, len(correct.alarms))
        records.append(
            _record(
                folder,
                "leader-follower",
                kind="bugs",
                configuration=RunConfiguration(
                    "leader-follower", correct.workload, "sim", {"setting": correct.setting}
                ),
                findings=(alarm,) if correct.alarms else (),
                runs=sum(correct.outcomes.values()),
                decided=sum(correct.outcomes.get(outcome, 0) for outcome in DECIDED),
                page="bugs.md",
            )
        )
    return records


def _record(folder: Run, system: str, *, findings: Sequence[RecordedAnomaly], decided: int, **fields: Any) -> Record:
    outcome = "violation" if findings else "valid" if decided else "untested"
    headline = findings[0].headline if findings else "Nothing found" if decided else "No run proves anything"
    return Record(
        run=f"{folder.path.parent.name}/{folder.run_id}",
        at=clock.utc_now().isoformat(timespec="seconds"),
        outcome=outcome,  # type: ignore[arg-type]  # one of the three
        headline=headline,
        findings=tuple(findings),
        decided=decided,
        versions=find_versions(system),
        **fields,
    )
