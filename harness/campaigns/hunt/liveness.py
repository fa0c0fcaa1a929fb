"""Confirms a failure to recover. Without a declared limit, one run cannot tell a hang from a slow server.

    a probe timed out ──▶ a control without faults serves ──▶ a rerun with a long --recovery-limit times out again

That rerun replaces the original run. It has exceeded a declared limit, so it is a liveness violation for `check` and
`replay` too. So does a rerun with a violation that its limit cannot have caused. Any other rerun is discarded.

On Compose, the next run would find the services still hung. So they are restarted, as far as the plan allows that.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple

from msgspec.structs import replace

from splitbrain.base import shutdown
from splitbrain.base.errors import SplitbrainError
from splitbrain.base.words import format_count, join_words
from splitbrain.harness.campaigns.planned_runs import WorkerContext
from splitbrain.harness.health.log_pattern import LOG_PATTERN
from splitbrain.harness.health.node_exemptions import leaves_no_majority
from splitbrain.harness.health.recorded_run import RecordedRun
from splitbrain.harness.health.recovery import LIVENESS, list_timed_out
from splitbrain.harness.planning.plan_guarantees import guarantees_of, may_kill_all
from splitbrain.harness.planning.test import Test
from splitbrain.harness.runs.finished import FinishedRun
from splitbrain.harness.runs.preparation import prepare_test
from splitbrain.harness.runs.provisioning import restart_servers
from splitbrain.interfaces.lifecycle import LIMIT_S_MAX, Lifecycle
from splitbrain.observations.faults import FaultWindow
from splitbrain.observations.servers import ProbeResult
from splitbrain.plan import Plan
from splitbrain.verdicts.hierarchy import CONVERGENCE, EVENTUAL
from splitbrain.verdicts.result import CoverageGap

LIMIT_FACTOR: Final = 3
LIMIT_CAP_S: Final = 900.0
WAITED_FACTOR: Final = 1.5
REAL_RERUNS_MAX: Final = 3
"""A real run does not reproduce exactly. A rerun that recovers immediately costs no more than a run."""

LIMITED_GUARANTEES: Final = (LIVENESS, CONVERGENCE, EVENTUAL)
"""These can be violated only because a rerun has a limit."""

TEST_BLOCKERS: Final[Mapping[str, Callable[[Test], bool]]] = {
    "the hunt cannot restart these servers": lambda test: test.environment.attaches and not _can_restart(test),
    "a system without automatic failover may need an operator": lambda test: not test.system.lifecycle.elects,
}
RUN_BLOCKERS: Final[Mapping[str, Callable[[Test, RecordedRun], bool]]] = {
    "it had no fault to recover from": lambda _test, run: not run.faults,
    "a damaged node may need an operator": lambda _test, run: bool(run.may_stay_down),
    "this system needs an operator if it loses its majority": lambda test, run: (
        not test.system.lifecycle.may_lose_majority and _have_targeted_half(run.faults, run.plan)
    ),
    "a cluster without durable state may need an operator after half its nodes crashed": lambda test, run: (
        not may_kill_all(test) and _have_targeted_half((fault for fault in run.faults if fault.facts.crashes), run.plan)
    ),
    "this configuration may lose data under these faults, and then need an operator": lambda test, run: (
        not _is_durable(test, run)
    ),
}
"""Why a failure to recover is not confirmed: in any run of a test, and in one run."""


class Confirmation(NamedTuple):
    """The result of the attempt to confirm a failure to recover.

    Attributes:
        sentences: For the report; () if there was nothing to confirm.
        rerun: The violation that is now in the run's directory, if there is one.
        limit_s: The recovery limit of that run.
        is_interrupted: Whether the worker was told to stop meanwhile.
    """

    sentences: tuple[str, ...] = ()
    rerun: FinishedRun | None = None
    limit_s: float = 0.0
    is_interrupted: bool = False


def find_recovery_gap(finished: FinishedRun) -> CoverageGap | None:
    """Return the coverage gap of a failure to recover; None if the cluster recovered, need not, or had no time."""
    result = finished.result
    gaps = [
        gap
        for requirement in result.requirements
        if requirement.name == "recovery"
        for gap in requirement.gaps
        if not gap.is_tolerated
    ]
    if not gaps or not _was_probed(finished) or _read(finished).may_stay_down:
        return None
    return gaps[0]


def may_rerun(test: Test) -> bool:
    """Whether a failure to recover can be confirmed in some runs of this test."""
    is_declared = test.system.lifecycle.recovery.kind == "set"
    return not is_declared and not any(applies(test) for applies in TEST_BLOCKERS.values())


def follow_up_hang(
    first: FinishedRun, context: WorkerContext, *, may_confirm: bool, has_time: bool, may_kill: bool
) -> Confirmation:
    """If a probe of this run timed out, restart what the next run needs, and try to confirm the hang.

    Args:
        may_confirm: Whether the hunt wants a control and reruns. There are none with a declared limit.
        has_time: Whether the hunt's time limit is still ahead.
        may_kill: Whether the hunt's faults may kill servers. If not, no server that faults target is restarted.
    """
    if not _list_timed_out(first):
        return Confirmation()
    restarter = _Restarter(_choose_restarts(first.test, may_kill=may_kill), context)
    restarter.restart_if_hung(first)
    confirmation = Confirmation()
    if may_confirm and restarter.has_worked and first.test.system.lifecycle.recovery.kind != "set":
        confirmation = _confirm(first, restarter, context, has_time=has_time)
    return confirmation._replace(
        sentences=tuple(filter(None, (*confirmation.sentences, restarter.sentence))),
        is_interrupted=confirmation.is_interrupted or restarter.is_interrupted,
    )


def _confirm(first: FinishedRun, restarter: _Restarter, context: WorkerContext, *, has_time: bool) -> Confirmation:
    if obstacle := _find_blocker(first):
        return Confirmation((f"It was not rerun: {obstacle}.",))
    if not has_time:
        return Confirmation(("It was not rerun: the hunt's --time-limit had passed.",))
    try:
        plan = replace(first.plan, faults=(), watch_files=first.plan.traces_files)
        control = context.execute_extra(prepare_test(plan, base_image=first.test.base_image))
        if control.result.interrupted:
            return Confirmation(is_interrupted=True)
        if not _has_served_to_the_end(control):
            sentences = ["It was not rerun: a control run without faults did not serve to its end either."]
            if first.test.environment.attaches and not restarter.nodes:
                sentences.append("No service was restarted, since this hunt may not kill servers.")
            return Confirmation(tuple(sentences))
        return _rerun(first, restarter, context)
    except (SplitbrainError, OSError) as error:  # the run must not be lost over this
        return Confirmation((f"It could not be rerun. {error}",))


def choose_recovery_limit_s(lifecycle: Lifecycle, waited_s: float = 0.0) -> float:
    """Return the limit of a rerun. Despite its cap, it is well above the time that the first run has waited.

    >>> choose_recovery_limit_s(Lifecycle()), choose_recovery_limit_s(Lifecycle(start_s=400))
    (225.0, 900.0)
    >>> choose_recovery_limit_s(Lifecycle(), waited_s=1000)
    1500.0
    """
    usual_s = min(LIMIT_FACTOR * (lifecycle.recovery.seconds + lifecycle.grace_s), LIMIT_CAP_S)
    return float(min(math.ceil(max(usual_s, WAITED_FACTOR * waited_s)), LIMIT_S_MAX))


def with_recovery_limit(plan: Plan, limit_s: float) -> Plan:
    """Return the plan of a rerun."""
    return replace(plan, options={**plan.options, "recovery_limit": limit_s})


def _choose_restarts(test: Test, *, may_kill: bool) -> list[str]:
    """Choose the nodes to restart after a hang. In most environments, each run gets a new cluster."""
    if not test.environment.attaches or not _can_restart(test):
        return []
    return [node for node in test.plan.client_facing_nodes() if may_kill or node not in test.plan.fault_targets()]


@dataclass
class _Restarter:
    """Restarts the user's services after a hang. A failure or an interrupt must not lose the finished run.

    Attributes:
        sentence: Tells the user what was done; "" if nothing was.
    """

    nodes: Sequence[str]
    context: WorkerContext
    sentence: str = ""
    has_worked: bool = True
    is_interrupted: bool = False

    def restart_if_hung(self, finished: FinishedRun) -> None:
        if not self.nodes or not _list_timed_out(finished):
            return
        services = finished.plan.find_services()
        names = join_words(list(dict.fromkeys(services[node].name if services else node for node in self.nodes)))
        self.context.watchdog.on_phase("provision")
        try:
            restart_servers(finished.test, self.nodes, self.context.run.run_id)
        except KeyboardInterrupt:
            self.has_worked = False
            self.is_interrupted = True
            shutdown.manual_undos[f"a possible hang of {names}"] = f"restart {names}"
        except (SplitbrainError, OSError) as error:
            self.has_worked = False
            self.sentence = f"The hunt tried to restart {names} after the hang, and that failed. {error}"
        else:
            self.sentence = f"The hunt restarted {names} after each hang."


def _rerun(first: FinishedRun, restarter: _Restarter, context: WorkerContext) -> Confirmation:
    waited_s = _measure_wait_s(_list_timed_out(first))
    limit_s = choose_recovery_limit_s(first.test.system.lifecycle, waited_s)
    plan = with_recovery_limit(first.plan, limit_s)
    option = f"--recovery-limit {limit_s:g}"
    reruns_max = 1 if first.test.environment.is_simulated else REAL_RERUNS_MAX
    for number in range(1, reruns_max + 1):
        test = prepare_test(plan, base_image=first.test.base_image)
        rerun = context.execute_extra(
            test, replaces_run=lambda run: _reproduces(first, run) or _has_other_bug(first, run)
        )
        if rerun.result.interrupted:
            return Confirmation(is_interrupted=True)
        restarter.restart_if_hung(rerun)
        why = f"The hunt saw no recovery in {waited_s:.0f} s, so it chose {option} and reran the plan."
        if _reproduces(first, rerun):
            sentences = (
                why,
                f"It reproduced on rerun {number}: no recovery in {_measure_wait_s(_list_timed_out(rerun)):.0f} s.",
                "A control run without faults served to its end.",
                *_quote_lost_log_lines(first, rerun),
            )
            return Confirmation(sentences, rerun, limit_s)
        if _has_other_bug(first, rerun):
            sentences = (why, f"Rerun {number} found this violation instead.", *_quote_lost_log_lines(first, rerun))
            return Confirmation(sentences, rerun, limit_s)
        if _has_served_to_the_end(rerun) and (took_s := _measure_wait_s(_list_required(rerun))) > waited_s:
            return Confirmation((f"It may only be slow: a rerun with {option} served after {took_s:.0f} s.",))
        if not restarter.has_worked:
            return Confirmation()
    return Confirmation((f"It did not reproduce in {format_count(reruns_max, 'rerun')} with {option}.",))


def _reproduces(first: FinishedRun, rerun: FinishedRun) -> bool:
    """Whether the same probe timed out again. The node may differ, since another one may be the leader."""
    probes = {result.probe for result in _list_timed_out(first)}
    return (
        any(result.probe in probes for result in _list_timed_out(rerun))
        and not _find_blocker(rerun)
        and rerun.result.for_campaigns.outcome == "violation"
        and any(anomaly.guarantee == LIVENESS for anomaly in rerun.anomalies())
    )


def _has_other_bug(first: FinishedRun, rerun: FinishedRun) -> bool:
    """Whether a rerun has a violation that the first run lacks, and that does not depend on the recovery limit."""
    counting = {finding.kind.name for finding in rerun.result.findings if finding.guaranteed is not False}
    logged = {anomaly.identity for anomaly in first.anomalies() if anomaly.guarantee == LOG_PATTERN}
    new = [anomaly for anomaly in rerun.anomalies() if anomaly.name in counting and anomaly.identity not in logged]
    return any(anomaly.guarantee not in LIMITED_GUARANTEES for anomaly in new)


def _quote_lost_log_lines(first: FinishedRun, rerun: FinishedRun) -> list[str]:
    kept = {anomaly.identity for anomaly in rerun.anomalies()}
    logged = {anomaly.identity: anomaly.sentence for anomaly in first.anomalies() if anomaly.guarantee == LOG_PATTERN}
    return [f"Only in the first run: {sentence}" for identity, sentence in logged.items() if identity not in kept]


# ── what the probes recorded ─────────────────────────────────────────────────────────────────────────────────────────


def _read(finished: FinishedRun) -> RecordedRun:
    assert finished.history is not None
    return RecordedRun(finished.history, finished.plan, finished.servers)


def _was_probed(finished: FinishedRun) -> bool:
    is_complete = not finished.result.interrupted and finished.result.failure is None
    return is_complete and finished.servers is not None and bool(finished.servers.probes)


def _list_required(finished: FinishedRun) -> list[ProbeResult]:
    return [result for result in _read(finished).probes if result.is_required]


def _list_timed_out(finished: FinishedRun) -> list[ProbeResult]:
    return list_timed_out(_read(finished)) if _was_probed(finished) else []


def _has_served_to_the_end(finished: FinishedRun) -> bool:
    has_served = _was_probed(finished) and finished.result.counts.ok > 0
    return has_served and all(result.has_passed for result in _list_required(finished))


def _measure_wait_s(results: Iterable[ProbeResult]) -> float:
    return max((result.waited_s for result in results), default=0.0)


# ── obstacles ────────────────────────────────────────────────────────────────────────────────────────────────────────


def _find_blocker(finished: FinishedRun) -> str:
    run = _read(finished)
    reasons = [reason for reason, applies in TEST_BLOCKERS.items() if applies(finished.test)]
    reasons += [reason for reason, applies in RUN_BLOCKERS.items() if applies(finished.test, run)]
    return reasons[0] if reasons else ""


def _can_restart(test: Test) -> bool:
    return "processes" in test.build_environment().faults


def _have_targeted_half(faults: Iterable[FaultWindow], plan: Plan) -> bool:
    """The faults need not overlap, since a node may not have rejoined before the next one."""
    nodes = {node for fault in faults for node in fault.nodes or plan.node_names()}
    return leaves_no_majority(nodes, plan)


def _is_durable(test: Test, run: RecordedRun) -> bool:
    """A system counts as durable unless its table of guarantees states otherwise."""
    guarantees = guarantees_of(test.plan, test.system)
    if guarantees is None:
        return True
    faults = guarantees.match_faults({fault.kind: fault.facts for fault in run.faults})
    explanation = guarantees.explain_guarantee(faults, guarantees.table.durability)
    return explanation is None or explanation.guaranteed
