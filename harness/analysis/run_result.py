"""The steps of `analyze` that only our own runs need: it checks the servers and the test, and applies exemptions."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Final

import msgspec

from splitbrain.checkers.core.protocol import Budget, Checker
from splitbrain.harness.analysis import outcome, results
from splitbrain.harness.analysis.exemptions import CheckedRun
from splitbrain.harness.analysis.findings import (
    describe_unguaranteed,
    explain_symptoms,
    list_findings,
    violates_guarantee,
)
from splitbrain.harness.analysis.prefix_check import find_early_violations
from splitbrain.harness.analysis.rows import Scope
from splitbrain.harness.analysis.titles import find_titles, mention_loss, warn_of_standalone_servers
from splitbrain.harness.analysis.without_reads import UndecidedError, find_hidden_violations
from splitbrain.harness.health.activity import find_most_common
from splitbrain.harness.health.exits import check_servers
from splitbrain.harness.health.missing_data import check_data_exists
from splitbrain.harness.health.recorded_run import RecordedRun
from splitbrain.harness.health.recovery import check_recovery, list_late_readers
from splitbrain.harness.health.replicas import check_replicas
from splitbrain.harness.health.requirements import check_requirements
from splitbrain.history import History
from splitbrain.plan import Plan
from splitbrain.verdicts.result import Result
from splitbrain.verdicts.verdict import Verdict

if TYPE_CHECKING:
    from splitbrain.harness.analysis.run_facts import RunFacts

UNDECIDED: Final = "hidden-anomalies"
"""The `Verdict.checker` of a follow-up check that did not finish."""


def build_run_result(
    history: History,
    verdicts: Sequence[Verdict],
    run: RunFacts,
    checkers: Sequence[Checker],
    budget: Budget,
    named: Sequence[str],
) -> Result:
    """Build the result of one of our runs, with verdicts on its servers and on the test itself."""
    plan = run.plan
    recorded = RecordedRun(
        history=history,
        plan=plan,
        servers=run.servers,
        unread_logs=run.unread_logs,
        caveats=list(dict.fromkeys(verdict.caveat for verdict in verdicts if verdict.caveat)),
    )
    requirements = check_requirements(recorded, run.requirements)
    errors = find_most_common(recorded.errors)
    checked = CheckedRun(
        plan=plan,
        history=history,
        faults=recorded.faults,
        verdicts=(*verdicts, *_check_cluster(recorded), outcome.build_coverage_verdict(requirements, errors, recorded)),
        servers=run.servers,
        guarantees=run.guarantees,
    )
    checked = _find_masked_violations(checked, checkers, budget, compares_by_reading=run.compares_by_reading)
    findings = list_findings(checked)
    decision = outcome.decide(checked.verdicts, findings, run.failure, scope=Scope(named, run.unchecked, recorded))

    titles, notes = find_titles(checked, findings)
    title = results.format_title(plan)
    unguaranteed = describe_unguaranteed(checked, findings)
    result = results.build_result(
        history, checked.verdicts, decision, title, recorded.faults, plan.nemesis, recorded.recovery_times
    )
    return msgspec.structs.replace(
        result,
        headline=results.write_run_headline(decision, recorded.faults, requirements, run.unchecked, unguaranteed),
        findings=tuple(findings),
        symptoms=tuple(explain_symptoms(checked, findings)),
        guarantees=tuple(mention_loss(row, titles) for row in result.guarantees),
        titles=tuple(titles),
        notes=(*result.notes, *notes),
        plan=msgspec.to_builtins(plan.masked()),
        repeat=run.repeat,
        requirements=(*requirements, *warn_of_standalone_servers(checked, findings)),
        exit_count=len(recorded.exits),
        omitted=run.omitted,
        limitations=run.not_tested,
        errors=errors if decision.outcome == "untested" else (),
    )


def _check_cluster(run: RecordedRun) -> list[Verdict]:
    """Return the violations that need no checker: lost data, replicas that differ, and servers that failed."""
    verdicts = []
    # A server that is still loading may say that the data does not exist, and serve a read later.
    if not list_late_readers(run):
        verdicts.append(check_data_exists(run.history, run.faults, run.plan.nodes))
    if run.servers is not None:
        verdicts.append(check_replicas(run.servers, run.faults))
        verdicts.append(check_servers(run.servers, run.faults, run.upgrades.values()))
        verdicts.append(check_recovery(run))
    return [_name_services(verdict, run.plan) for verdict in verdicts if verdict is not None]


def _name_services(verdict: Verdict, plan: Plan) -> Verdict:
    rename = plan.name_services
    anomalies = tuple(msgspec.structs.replace(each, sentence=rename(each.sentence)) for each in verdict.anomalies)
    return msgspec.structs.replace(verdict, summary=rename(verdict.summary), anomalies=anomalies)


def _find_masked_violations(
    run: CheckedRun, checkers: Sequence[Checker], budget: Budget, *, compares_by_reading: bool
) -> CheckedRun:
    """Add the bugs that exempted anomalies hide: those behind stale reads, and those from before an exemption."""
    verdicts = list(run.verdicts)
    try:
        if run.anomalies and run.guarantees is not None and not violates_guarantee(run):
            hidden = find_hidden_violations(run.history, checkers, budget, compares_by_reading=compares_by_reading)
            verdicts.extend(hidden)
            extended = replace(run, verdicts=tuple(verdicts))
            if violates_guarantee(extended):  # otherwise they only repeat what is expected, and are dropped
                run = extended
            verdicts = list(run.verdicts)
        verdicts.extend(find_early_violations(run, checkers, budget, compares_by_reading=compares_by_reading))
    except UndecidedError as error:  # the verdicts that were found until then stay
        summary = f"The exempted anomalies may hide others: {error}."
        verdicts.append(Verdict(checker=UNDECIDED, answer="unknown", summary=summary))
    return replace(run, verdicts=tuple(verdicts))
