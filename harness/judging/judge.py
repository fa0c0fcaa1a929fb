"""Turns a history into a result. Runs, `splitbrain check` and Python tests all call `judge`, so they agree.

result = judge(history, [Linearizability("register")], Budget(10))
result.outcome
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

import msgspec

from splitbrain.base.output import escape_unencodable
from splitbrain.checkers.core.compose import check_all
from splitbrain.checkers.core.protocol import Budget, Checker
from splitbrain.checkers.core.symptoms import with_symptoms
from splitbrain.checkers.core.unknown_writes import drop_explained_anomalies
from splitbrain.harness.health.availability import Availability
from splitbrain.harness.health.coverage import Coverage, find_commonest
from splitbrain.harness.health.evidence import RecordedRun, weigh_claims
from splitbrain.harness.health.exits import check_servers
from splitbrain.harness.health.missing_data import check_data_exists
from splitbrain.harness.health.replicas import check_replicas, reconsider_lag, reconsider_losses
from splitbrain.harness.health.statistics import Statistics
from splitbrain.harness.judging import outcome
from splitbrain.harness.judging.findings import with_findings, with_run_findings
from splitbrain.harness.judging.verifying import verify_certificates
from splitbrain.history import History
from splitbrain.history.fault_effects import assess_faults
from splitbrain.plan import Thresholds
from splitbrain.verdicts.result import Result
from splitbrain.verdicts.verdict import Verdict

if TYPE_CHECKING:
    from splitbrain.harness.judging.run_facts import Failure, RunFacts


def judge(
    history: History,
    checkers: Sequence[Checker],
    budget: Budget,
    run: RunFacts | None = None,
    *,
    title: str = "",
    verify: str = "quick",
) -> Result:
    """Run the checkers, combine their verdicts into one outcome, and have their certificates verified.

    Args:
        budget: The time for all checkers and verifiers together.
        run: What else is known, if the history is that of one of our runs. Then the servers, the logs and the promises
            are judged too, and whether the run tested what it was meant to.
        title: The title of the result, such as the name of the file. A run has the title of its plan.
        verify: How many certificates to verify: "quick", "all" or "none". See `verify_certificates`.
    """
    verdicts = check_all(history, [*checkers, *_choose_extra_checkers(run)], budget)
    if run is None:
        result = _sum_up_history(history, verdicts, title)
        result = verify_certificates(history, result, checkers, budget, verify)
        return with_findings(_with_symptoms(history, result, checkers, budget))

    result = _sum_up_run(history, verdicts, run)
    result = verify_certificates(history, result, [*checkers, *run.log_checkers], budget, verify)
    result = _with_symptoms(history, result, checkers, budget)
    result = with_failure(result, run.failure)
    return with_run_findings(result, history, checkers, budget, run)


def _choose_extra_checkers(run: RunFacts | None) -> list[Checker]:
    """Every history gets statistics. Availability matters only if a run has faults, or limits to check."""
    if run is None:
        return [Statistics()]
    thresholds = run.plan.thresholds
    if not run.plan.nemesis and thresholds == Thresholds():
        return [*run.log_checkers, Statistics()]
    availability = Availability(
        ok_share_min=thresholds.success_share_min,
        recovery_s_max=thresholds.recovery_s_max,
        unavailable_s_max=thresholds.unavailable_s_max,
    )
    return [*run.log_checkers, availability, Statistics()]


def _sum_up_history(history: History, verdicts: Sequence[Verdict], title: str) -> Result:
    """Build the result of a history from elsewhere. Without a plan, it is unknown what it was meant to test."""
    verdicts = [drop_explained_anomalies(history, verdict) for verdict in verdicts]
    coverage = Coverage().check(history, Budget())
    decision = outcome.decide_outcome(verdicts, why_untested=coverage.reason)
    return outcome.build_result(history, verdicts, decision, title, assess_faults(history))


def _sum_up_run(history: History, verdicts: Sequence[Verdict], run: RunFacts) -> Result:
    """Build the result of one of our runs, with verdicts on its servers and on the test itself."""
    plan = run.plan
    verdicts = list(verdicts)
    recorded = RecordedRun(
        history=history,
        plan=plan,
        servers=run.servers,
        unread_logs=run.unread_logs,
        checked={name for verdict in verdicts if verdict.role == "guarantee" for name in verdict.guarantees},
        untested_promises=run.untested_promises,
        caveats=list(dict.fromkeys(verdict.caveat for verdict in verdicts if verdict.caveat)),
    )

    # A server that is still loading may say that the data does not exist, and serve a read later.
    has_served_late = run.servers is not None and bool(run.servers.late)
    lost_data = None if has_served_late else check_data_exists(history, recorded.faults, plan.nodes)
    if lost_data is not None:
        verdicts.append(lost_data)

    # Do the replicas hold the same data?
    if run.servers is not None:
        verdicts = [reconsider_losses(verdict, history, run.servers) for verdict in verdicts]
        verdicts = [reconsider_lag(verdict, run.servers, recorded.faults) for verdict in verdicts]
        differences = check_replicas(run.servers, recorded.faults)
        if differences is not None:
            verdicts.append(differences)

    if _has_unplanned_kills(recorded):
        verdicts = [_withhold(verdict) if verdict.guarantees else verdict for verdict in verdicts]

    # Did the servers stay up?
    if run.servers is not None:
        server_failures = check_servers(run.servers, recorded.faults, recorded.upgrades.values())
        if server_failures is not None:
            verdicts.append(server_failures)

    # Did the run show what it was meant to show?
    claims = weigh_claims(recorded)
    errors = find_commonest(recorded.errors)
    verdicts.append(outcome.sum_up_claims(claims, errors, recorded))

    untested = {name for claim in claims for gap in claim.gaps for name in gap.guarantees}
    decision = outcome.decide_outcome(verdicts, untested=untested)
    title = outcome.format_title(plan)
    return msgspec.structs.replace(
        outcome.build_result(history, verdicts, decision, title, recorded.faults, planned_kinds=plan.nemesis),
        headline=outcome.write_run_headline(decision, recorded.faults, claims, run.unchecked),
        plan=msgspec.to_builtins(plan.masked()),
        repeat=run.repeat,
        claims=claims,
        unchecked=tuple(run.unchecked),
        blind_spots=run.blind_spots,
        errors=errors if decision.outcome == "untested" else (),
    )


def _has_unplanned_kills(run: RecordedRun) -> bool:
    """Whether we killed a server only because it took longer to stop than we wait where no limit is set."""
    overruns = [] if run.servers is None else run.servers.find_overruns("stop")
    return any(overrun.limit.kind == "default" for overrun in overruns)


def _withhold(verdict: Verdict) -> Verdict:
    """Take back a violation that may be the result of a kill which nobody asked for."""
    if verdict.answer != "invalid":
        return verdict
    reason = "a server was killed while it shut down, which may explain the anomalies"
    return Verdict(checker=verdict.checker, answer="unknown", summary=verdict.summary, reason=reason)


def _with_symptoms(history: History, result: Result, checkers: Sequence[Checker], budget: Budget) -> Result:
    """Let the checker of each violation add how it looks to the clients."""
    checkers_by_name = {checker.info.name: checker for checker in checkers}
    verdicts = []
    for verdict in result.verdicts:
        checker = checkers_by_name.get(verdict.checker)
        verdicts.append(with_symptoms(history, verdict, checker, budget))
    return msgspec.structs.replace(result, verdicts=tuple(verdicts))


def with_failure(result: Result, failure: Failure | None) -> Result:
    """Add to a result that the run failed while it recorded the history.

    The failure replaces the verdict, with one exception: a violation stands if the infrastructure failed afterwards.
    """
    if failure is None:
        return result
    reason = escape_unencodable(failure.reason)
    if failure.outcome == "infrastructure" and result.outcome == "violation":
        headline = f"{result.headline} Then the run failed."
        return msgspec.structs.replace(result, headline=headline, reason=reason)
    return msgspec.structs.replace(result, outcome=failure.outcome, headline="The run failed.", reason=reason)
