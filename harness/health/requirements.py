"""Checks a run's coverage requirements: whether it tested enough for a pass to be meaningful.

    requirements = check_requirements(RecordedRun(history, plan, servers))

"The guarantees held" means something only if clients were served, the faults took effect, and the cluster recovered.
`REQUIREMENTS`, at the end, lists the rules of each requirement. A rule yields a `CoverageGap` for each piece of missing
evidence. Those named `_need_…` can yield gaps that make the run untested, unless a checker found a violation. Those
named `_note_…` yield only tolerated gaps, which reports list as "not tested".

    kill n1 n2 n3 at 0.1 s … start them at 20 s, final reads succeed        untested: unavailable for 19.9 of 20 s

Limitations: a fault that left no trace in the product counts as long as its evidence says that it took effect.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from itertools import pairwise
from typing import Final

import numpy as np
import numpy.typing as npt
from msgspec.structs import replace

from splitbrain.base.words import format_count, join_words
from splitbrain.checkers.core.wording import format_times
from splitbrain.harness.health import replicas
from splitbrain.harness.health.activity import FIX_ERRORS, Activity
from splitbrain.harness.health.crashes import warn_of_crashes
from splitbrain.harness.health.exits import describe_exit_status
from splitbrain.harness.health.node_exemptions import find_exit_exemption, leaves_no_majority
from splitbrain.harness.health.recorded_run import (
    ADVICE_RERUN,
    FINAL_READ_FUNCTIONS,
    OUTAGE_S_MAX,
    CoverageRequirement,
    Need,
    RecordedRun,
    get_stop_index,
)
from splitbrain.harness.health.recovery import RECOVERY, advise_on_limit
from splitbrain.harness.health.statistics import OUTAGE_S
from splitbrain.history.op import DERIVED_CONDITIONS, LEADER_SEEN, Op
from splitbrain.history.operations import OK
from splitbrain.history.reasons import strip_code
from splitbrain.observations.access import find_empty_polls
from splitbrain.observations.circumstances import LEADER
from splitbrain.observations.faults import BRIEF_NS, WITHOUT_PROOF, FaultWindow, find_refusals
from splitbrain.observations.profile import INFERRED, learn_profile
from splitbrain.plan.groups import COORDINATOR
from splitbrain.plan.plan import AUTO_TARGET
from splitbrain.plan.script import split_target
from splitbrain.verdicts.fault_facts import name_fault
from splitbrain.verdicts.result import (
    ALWAYS_REFUSED,
    MOSTLY_UNAVAILABLE,
    UNCHANGED_LEADER,
    CoverageGap,
    RequirementResult,
)

SUCCESSES_MIN: Final = 20
"""How many operations must succeed before the final reads."""
SUCCESS_SHARE_MIN: Final = 0.1
"""An operation type with fewer successes than `SUCCESSES_MIN` needs this many for each try outside the faults."""
PLAIN_FUNCTIONS: Final = ("add", "append", "enqueue", "increment", "read", "write")
"""Operations that a healthy system has no reason to reject, unlike a compare-and-set or a transaction."""
DOWN_SHARE_MAX: Final = 0.9
"""How much of the time before the final reads a cluster may be down, in outages of `OUTAGE_S` or more."""
RECOVERIES_MIN: Final = 3
"""It may be down for longer if it recovered this many times, and served `SUCCESSES_MIN` operations each time."""
DOWN_LAST_SHARE_MAX: Final = 0.5
"""The largest fraction of that time for an outage that lasts until the end and exceeds `OUTAGE_S_MAX`."""
REJECTED_SHARE_MAX: Final = 0.1
"""The fraction of a function's 2xx responses that a derived condition may reject."""
TIMEOUT_SHARE_NOTED: Final = 0.2
UNVERIFIED_SHARE_MAX: Final = 0.1
"""The fraction of faults that may lack evidence: overlapping faults can hide each other's."""
STALL_S: Final = 600.0
"""A shorter time without a new fault may be a slow failover and its recovery."""
ADVICE_MILDER_FAULTS: Final = "Try a shorter --fault-duration, a longer --interval, or another --target."
ADVICE_LONGER_FAULTS: Final = "Raise --fault-duration, and check that the servers use what the fault breaks."
ADVICE_ROLES: Final = "Declare coordinators and applications in the plan's [groups], or name the replicas with --hit."
NO_FAILOVER: Final = "no failover was tested"
# ── the clients worked ───────────────────────────────────────────────────────────────────────────────────────────────


def _need_every_kind_of_operation(run: RecordedRun) -> Iterator[CoverageGap]:
    operations = run.operations
    gaps = list(Activity.of(run.history).find_gaps())
    if gaps:
        yield from gaps
        return
    functions = {operations.fs[code]: code for code in operations.function_codes()}
    for f, code in sorted(functions.items()):
        selected = operations.f == code
        if f in FINAL_READ_FUNCTIONS and np.any(selected & ~run.final):
            selected &= ~run.final  # the final reads see only a cluster at rest
        if not np.any(operations.status[selected] == OK):
            yield CoverageGap(f"No {f} operation succeeded ({np.count_nonzero(selected):,} tried).", FIX_ERRORS)
    if functions.keys() <= {"read", "contains"}:
        yield CoverageGap("Nothing was written.", "Let the clients write, too.")


def _need_enough_successes(run: RecordedRun) -> Iterator[CoverageGap]:
    if not np.any(run.operations.status == OK):
        return  # if nothing succeeded at all, `_need_every_kind_of_operation` says so
    main = ~run.final
    successes = int(np.count_nonzero(run.served & main))
    if successes >= SUCCESSES_MIN:
        yield from _find_rare_successes(run)
        return
    tried = int(np.count_nonzero(main & run.server_operations))
    share = f"{successes} of {tried:,} operations" if successes < tried else format_count(successes, "operation")
    detail = f"Only {share} succeeded before the final reads; a run needs {SUCCESSES_MIN}."
    if np.any(main & ~run.server_operations):
        detail += " Consumer operations are not counted."
    has_tried_enough = tried >= 2 * SUCCESSES_MIN
    advice = "Raise --time-limit or --rate." if run.plan.operations is None else "List more operations."
    if has_tried_enough:
        advice = FIX_ERRORS
    yield CoverageGap(detail, advice)


def _find_rare_successes(run: RecordedRun) -> Iterator[CoverageGap]:
    """Report each operation type that nearly always failed. Successful reads do not make up for failed writes."""
    operations = run.operations
    undisturbed = np.ones(len(operations), dtype=bool)
    for fault in run.faults:
        undisturbed[operations.find_invoked(fault.start_index, get_stop_index(fault))] = False
    for code in operations.function_codes():
        f = operations.fs[code]
        tried = (operations.f == code) & ~run.final
        successes = np.count_nonzero(tried & run.served)
        needed = min(SUCCESSES_MIN, SUCCESS_SHARE_MIN * np.count_nonzero(tried & undisturbed))
        if f in PLAIN_FUNCTIONS and 0 < successes < needed:
            yield CoverageGap(f"Only {successes} of {np.count_nonzero(tried):,} {f} operations succeeded.", FIX_ERRORS)


def _need_fitting_responses(run: RecordedRun) -> Iterator[CoverageGap]:
    """Report malformed responses, which may hide any anomaly."""
    malformed = run.malformed_responses
    count = len(malformed)
    if not count:
        return
    problem = (
        "1 response did not match its request" if count == 1 else f"{count:,} responses did not match their requests"
    )
    first = strip_code(malformed[0].error)
    if malformed[0].exchange_status:  # the preflight check has shown that the plan is right
        advice = "The service responded correctly before. It may return another request's result, or an error."
        yield CoverageGap(f"{problem}. The first: {first}.", advice)
        return
    yield CoverageGap(f"Client error: {problem}. The first: {first}.", "Fix the client.")


def _need_fitting_conditions(run: RecordedRun) -> Iterator[CoverageGap]:
    """Report the responses that a derived success condition rejected. It is a guess, so they may hide an anomaly."""
    marker = run.find_marker(DERIVED_CONDITIONS)
    if marker is None:
        return
    events = run.history.events
    successes = [op for op in events if (op.exchange_status or 0) // 100 == 2]
    totals = Counter(op.f for op in successes)
    counts = Counter(op.f for op in successes if op.unmet)
    for request, condition in events[marker].value.items():
        rejected = [(op, op.unmet) for op in events if op.unmet and op.unmet["request"] == request]
        if not rejected:
            continue
        doubtful = [
            (op, unmet)
            for op, unmet in rejected
            if counts[op.f] > REJECTED_SHARE_MAX * totals[op.f] or _may_show_anomaly(op, unmet, run)
        ]
        example, unmet = (doubtful or rejected)[-1]
        detail = (
            f"The derived condition of http_{request} rejected {format_count(len(rejected), 'response')},"
            f" which may hide an anomaly. One does not meet {' && '.join(unmet['clauses'])}: {example.http_exchange}"
        )
        advice = f"Add this line to http_ok; if that was no error, drop what it does not meet: {request}: {condition}"
        yield CoverageGap(detail, advice, is_tolerated=not doubtful, is_warning=not doubtful)


def _may_show_anomaly(op: Op, unmet: Mapping[str, object], run: RecordedRun) -> bool:
    """A rejected read is tolerated only if it has a new or changed field, and came during a fault."""
    is_in_fault = any(fault.overlaps(op.index, op.index) for fault in run.faults)
    return bool(unmet.get("is_read", True) and (unmet["only_lacks_fields"] or not is_in_fault))


def _note_overload(run: RecordedRun) -> Iterator[CoverageGap]:
    if run.early_timeout_share >= TIMEOUT_SHARE_NOTED:
        detail = f"{run.early_timeout_share:.0%} of the operations timed out before any fault."
        advice = "If the system is overloaded, lower --rate or raise --op-timeout."
        yield CoverageGap(f"{detail} {advice}", is_tolerated=True, is_warning=True)


def _need_service(run: RecordedRun) -> Iterator[CoverageGap]:
    """Report a cluster that was down for most of the main phase. It had no chance to violate a guarantee."""
    operations = run.operations
    main = (operations.invoke_ns >= 0) & ~run.final
    if not np.any(main) or not np.any(run.served):
        return
    invokes_ns = operations.invoke_ns[main]
    responses_ns = operations.response_ns[main]

    # The main phase ends with its last response, but at the time limit if responses come later than that.
    begin_ns = int(invokes_ns.min())
    last_response_ns = min(responses_ns.max(), run.plan.time_limit_s * 1e9)
    end_ns = int(max(invokes_ns.max(), last_response_ns))
    length_s = (end_ns - begin_ns) / 1e9

    # The successes cut the phase into pauses. From 0 to 10 s, successes at 1 s and 7 s give pauses_s = [1, 6, 3].
    successes_ns = np.sort(responses_ns[run.served[main] & (responses_ns >= 0)])
    pause_starts_ns = np.concatenate([[begin_ns], successes_ns])
    pauses_s = np.diff(pause_starts_ns, append=end_ns) / 1e9
    # A workload may rest between bursts, which is no outage.
    outages_s = pauses_s - _measure_idle_s(invokes_ns, responses_ns, pause_starts_ns)
    latency_s = np.median((operations.response_ns - operations.invoke_ns)[run.served]) / 1e9
    is_outage = outages_s >= OUTAGE_S + latency_s
    down_s = float(outages_s[is_outage].sum())
    outage_ends_s = (pause_starts_ns / 1e9 + pauses_s)[is_outage]
    outage_starts_s = outage_ends_s - outages_s[is_outage]
    forced_s = sum(
        float((outage_ends_s.clip(*interval_s) - outage_starts_s.clip(*interval_s)).sum())
        for interval_s in _list_forced_outages_s(run, end_ns)
    )
    # Pause i ends with success i. So outages at 1 and 4 among 9 successes are followed by [3, 5] successes.
    successes_after_outages = np.diff(np.flatnonzero(is_outage), append=len(successes_ns))
    recovery_count = np.count_nonzero(successes_after_outages >= SUCCESSES_MIN)

    of_the_phase = f"of the {length_s:.1f} s before the final reads"
    advice = ADVICE_MILDER_FAULTS if run.faults else FIX_ERRORS
    if run.faults and run.plan.failovers:
        advice = "Give the cluster more time between the faults: raise --time-limit."
    last_pause_s = pauses_s[-1]
    # A crash at a file system call fires whether the cluster serves or not, so the cluster's time counts from the last
    # one.
    crashes_ns = [fault.start_ns for fault in run.faults if fault.crash_point]
    fault_free_s = (end_ns - max(crashes_ns, default=begin_ns)) / 1e9
    patience_s = max(OUTAGE_S_MAX, DOWN_LAST_SHARE_MAX * length_s)
    last_outage = f"No operation succeeded in the last {last_pause_s:.1f} {of_the_phase}."
    if min(last_pause_s, fault_free_s) >= patience_s:
        yield CoverageGap(last_outage, advice)
    elif down_s > DOWN_SHARE_MAX * length_s and recovery_count < RECOVERIES_MIN:
        yield CoverageGap(f"The cluster was unavailable for {down_s:.1f} {of_the_phase}.", advice)
    elif down_s - forced_s > length_s - down_s:
        detail = f"The cluster was unavailable for {down_s:.1f} {of_the_phase}."
        if run.faults:
            detail += f" Faults left no quorum or no leader for only {forced_s:.1f} s of that."
            advice = _advise_on_outages(run, float(outages_s.max()))
        yield CoverageGap(detail, advice, rule=MOSTLY_UNAVAILABLE)
    elif last_pause_s >= patience_s:
        yield CoverageGap(last_outage, is_tolerated=True)
    elif down_s > length_s / 2:  # a correct system may refuse to serve during faults, but then little was tested
        detail = f"The cluster was unavailable for {down_s:.1f} {of_the_phase}. {_describe_operations(run)}"
        yield CoverageGap(detail, is_tolerated=True, caveat="the cluster was unavailable most of the time")
    yield from _find_outage_of_a_majority(run, end_ns)


def _list_forced_outages_s(run: RecordedRun, end_ns: int) -> Iterator[tuple[float, float]]:
    """Yield the intervals in which confirmed faults left the clients without a leader, or no majority alone."""
    invokes_ns = np.sort(run.operations.invoke_ns)
    # A fault lasts until a client tries again. Before that, all may be waiting for requests that it has lost.
    faults = [
        (fault, _find_next_ns(invokes_ns, fault.stop_ns or end_ns, end_ns))
        for fault in run.faults
        if fault.had_effect and fault.facts.effect != "shifts clocks"
    ]
    times_ns = sorted({time_ns for fault, stop_ns in faults for time_ns in (fault.start_ns, stop_ns)})
    for from_ns, until_ns in pairwise(times_ns):
        active = [fault for fault, stop_ns in faults if fault.start_ns <= from_ns < stop_ns]
        lacks_leader = any(LEADER in fault.roles or fault.facts.effect == "disturbs clients" for fault in active)
        lacks_service = bool(active) and run.plan.is_application  # an application may need each of its services
        if lacks_leader or lacks_service or not _leave_a_majority(active, run):
            yield from_ns / 1e9, until_ns / 1e9


def _find_next_ns(sorted_ns: npt.NDArray[np.int64], from_ns: int, end_ns: int) -> int:
    """Return the first of the times from `from_ns` on, but at most `end_ns`."""
    position = sorted_ns.searchsorted(from_ns)
    return int(sorted_ns[position : position + 1].min(initial=end_ns))


def _advise_on_outages(run: RecordedRun, longest_s: float) -> str:
    """Suggest pauses between the faults that are three times as long as the longest outage."""
    interval_s = math.ceil(max(3 * longest_s, 2 * run.plan.interval_s))
    if run.plan.faults is not None:
        return f"Leave about {interval_s} s after each fault, for the cluster to recover and serve."
    time_limit_s = math.ceil(max(run.plan.time_limit_s, (len(run.plan.nemesis) + 1) * (interval_s + longest_s)))
    return f"Give it time to recover and serve: --interval {interval_s} --time-limit {time_limit_s}."


def _measure_idle_s(
    invokes_ns: npt.NDArray[np.int64], responses_ns: npt.NDArray[np.int64], times_ns: npt.NDArray[np.int64]
) -> npt.NDArray[np.float64]:
    """For each time, measure the seconds until a client next waits for the cluster; 0 if one does, or none will.

    Args:
        invokes_ns, responses_ns: Shape (operations,). The response is -1 if the operation never ended.
        times_ns: Shape (times,), like the result.
    """
    invokes_ns = np.sort(invokes_ns)
    responses_ns = np.sort(responses_ns[responses_ns >= 0])
    begun_counts = np.searchsorted(invokes_ns, times_ns, side="right")
    ended_counts = np.searchsorted(responses_ns, times_ns, side="right")
    is_idle = (begun_counts == ended_counts) & (begun_counts < len(invokes_ns))
    next_invokes_ns = invokes_ns[begun_counts[is_idle]]
    idle_s = np.zeros(len(times_ns))
    idle_s[is_idle] = (next_invokes_ns - times_ns[is_idle]) / 1e9
    return idle_s


def _find_outage_of_a_majority(run: RecordedRun, end_ns: int) -> Iterator[CoverageGap]:
    """Report a cluster that served during none of the faults that spared a majority."""
    if run.plan.is_application:
        return
    mild_faults = [fault for fault in run.faults if _spares_a_majority(fault, run)]
    mild_ns = 0
    for fault in mild_faults:
        stop_ns = min(fault.stop_ns or end_ns, end_ns)
        mild_ns += stop_ns - fault.start_ns
    mild_s = mild_ns / 1e9
    if mild_s >= OUTAGE_S_MAX and not any(_has_served_during(fault, run) for fault in mild_faults):
        detail = f"No operation succeeded in {mild_s:.1f} s of faults that left a majority of the nodes alone."
        if run.shard_count or run.is_leaderless:  # it may need a node of every shard, or every node
            yield CoverageGap(detail, is_tolerated=True)
            return
        yield CoverageGap(detail, "If the system needs long to replace a leader, raise --fault-duration.")


def _spares_a_majority(fault: FaultWindow, run: RecordedRun) -> bool:
    """Whether a connected majority was unaffected by this fault and by all concurrent ones."""
    simultaneous = [other for other in run.faults if other.overlaps(fault.start_index, get_stop_index(fault))]
    return _leave_a_majority(simultaneous, run)


def _leave_a_majority(simultaneous: Sequence[FaultWindow], run: RecordedRun) -> bool:
    affected_nodes = {node for other in simultaneous for node in other.nodes}
    has_many_sides = any(len(other.sides) > 2 for other in simultaneous)
    lacks_leader = run.has_fixed_leader and any(LEADER in other.roles for other in simultaneous)
    return not (leaves_no_majority(affected_nodes, run.plan) or has_many_sides or lacks_leader)


def _has_served_during(fault: FaultWindow, run: RecordedRun) -> bool:
    operations = run.operations
    rows = operations.find_invoked(fault.start_index + 1, get_stop_index(fault))
    return bool(np.any(run.served[rows] & (operations.completion[rows] < get_stop_index(fault))))


def _describe_operations(run: RecordedRun) -> str:
    successes = np.count_nonzero(run.operations.status == OK)
    empty = np.count_nonzero(find_empty_polls(run.operations))
    remark = f", not counting {empty:,} calls of consumers that returned no record" if empty else ""
    return f"{successes - empty:,} of {len(run.operations) - empty:,} operations succeeded{remark}."


# ── the faults took effect ───────────────────────────────────────────────────────────────────────────────────────────


def _find_ineffective_kinds(run: RecordedRun, kinds: Sequence[str]) -> Iterator[CoverageGap]:
    """Report the fault types that never had an effect. One fault that reached the servers is enough for a type."""
    for kind in kinds:
        noun = name_fault(kind, run.history.header.fault_kinds)
        same_kind = [fault for fault in run.faults if fault.kind == kind]
        missed = [fault for fault in same_kind if fault.reached is False]
        if not same_kind:
            errors = [op.error for op in run.history.fault_events if op.starts == kind and op.error]
            why = f" ({errors[-1].removeprefix('no-target: ')})" if errors else ""
            advice = "Raise --time-limit, or try another --target."
            triggers = [fault.after for fault in run.plan.faults or () if fault.kind == kind and fault.after]
            if triggers and not errors:
                advice = f"It was due {triggers[0].describe()}. Check that trigger, or make the run longer."
            elif errors and kind in run.plan.list_command_tables():
                advice = f"Check the commands of {kind} in the plan."
            yield CoverageGap(f"No {noun} was injected{why}.", advice)
        elif all(fault.had_no_live_target for fault in same_kind):
            yield CoverageGap(f"Every {noun} targeted a server that had already exited.", "Try another --target.")
        elif all(fault.is_brief for fault in same_kind):
            yield CoverageGap(f"No {noun} lasted {BRIEF_NS / 1e6:g} ms.", "Raise --fault-duration or --time-limit.")
        elif missed and not any(fault.reached for fault in same_kind):
            measured = "".join(missed[-1].evidence[-1:])
            yield CoverageGap(f"No {kind} fault reached the servers: {measured}.", ADVICE_LONGER_FAULTS)


def _may_leave_out_kinds(run: RecordedRun) -> bool:
    """Whether the run may miss some fault types. Scenarios are sampled, and a crash point may never be reached."""
    plan = run.plan
    faults = plan.faults or ()
    has_scenarios = bool(plan.scenarios) or any(fault.scenario for fault in faults)
    has_only_crash_points = bool(faults) and all(fault.after and fault.after.is_file_syscall for fault in faults)
    return (has_scenarios or has_only_crash_points) and any(fault.adds_coverage for fault in run.faults)


def _need_every_kind_of_fault(run: RecordedRun) -> Iterator[CoverageGap]:
    if _may_leave_out_kinds(run):
        refused_kinds = find_refusals(run.history.fault_events).keys() - {fault.kind for fault in run.faults}
        for gap in _find_ineffective_kinds(run, sorted(refused_kinds)):
            yield replace(gap, rule=ALWAYS_REFUSED)
        return
    plan = run.plan
    # A fault with a trigger is not required where there are others, since the trigger may never fire.
    timed_kinds = sorted({fault.kind for fault in plan.faults or () if fault.is_timed})
    yield from _find_ineffective_kinds(run, timed_kinds or plan.nemesis)


def _need_faults_until_the_end(run: RecordedRun) -> Iterator[CoverageGap]:
    """Report a long run whose sampled faults stopped in its first half, as they do if one cannot be healed."""
    plan = run.plan
    if plan.faults is not None or not run.faults:
        return
    last_s = max(fault.start_ns for fault in run.faults) / 1e9
    idle_s = min(plan.time_limit_s, int(run.operations.invoke_ns.max(initial=0)) / 1e9) - last_s
    if idle_s > max(last_s, STALL_S, 3 * (plan.interval_s + plan.duration_s)):
        detail = f"No fault began in the {idle_s:,.0f} s after {run.faults[-1].id}."
        yield CoverageGap(detail, 'See "Faults" in report.html.')


def _need_proven_faults(run: RecordedRun) -> Iterator[CoverageGap]:
    """Report faults without evidence. A few are tolerated if they were healed, and another of their type has some."""
    faults = [fault for fault in run.faults if not fault.had_no_live_target]
    proven_kinds = {fault.kind for fault in faults if fault.injected_proven}
    # A kill is healed by starting the server, and a damaged server is right to reject that.
    healable = [fault for fault in faults if not fault.facts.crashes or run.may_stay_down.isdisjoint(fault.nodes)]
    unproven_by_event = {
        ("start", "took effect"): [fault for fault in faults if not fault.injected_proven],
        ("stop", "was healed"): [fault for fault in healable if not fault.healed_proven],
    }
    for (verb, event), unproven in unproven_by_event.items():
        if not unproven:
            continue
        # A system may choose another successor than the requested one any number of times.
        unexpected = [fault for fault in unproven if verb == "stop" or not fault.has_other_successor]
        are_few = len(unexpected) <= UNVERIFIED_SHARE_MAX * len(faults)
        are_harmless = all(fault.kind in proven_kinds and fault.stop_index is not None for fault in unproven)
        if are_few and are_harmless:
            continue
        names = unproven[0].id
        if len(unproven) > 1:
            names += f" and {len(unproven) - 1} more"
        error = _find_error(run, unproven[0], verb)
        if not error and verb == "start":
            error = "".join(unproven[0].evidence[:1])
        why = f" ({error})" if error else ""
        # Where not every type must occur, one injection that came to nothing is like one that was never sampled.
        is_one_miss = verb == "start" and len(unproven) == 1 and unproven[0].healed_proven
        is_tolerated = is_one_miss and _may_leave_out_kinds(run)
        detail = f"There is no evidence that {names} {event}{why}."
        yield CoverageGap(detail, 'See "Faults" in report.html.', is_tolerated=is_tolerated)


def _find_error(run: RecordedRun, fault: FaultWindow, verb: str) -> str:
    """Return the error that ended the "start" or the "stop" of a fault; "" if there is none."""
    for op in run.history.fault_events:
        is_unfinished = op.type == "info" or (verb == "stop" and fault.stop_index is None)
        if is_unfinished and op.f == f"{verb}-{fault.kind}" and op.error and fault.overlaps(op.index, op.index):
            return op.error
    return ""


def _need_unrefuted_faults(run: RecordedRun) -> Iterator[CoverageGap]:
    refuted = [fault for fault in run.faults if fault.refutation]
    if not refuted:
        return
    first = refuted[0]
    detail = first.refutation
    if len(refuted) > 1:
        detail += f" The same holds for {format_count(len(refuted) - 1, 'more fault')}."
    if first.kind in run.plan.list_custom_faults():
        advice = (
            f"Check custom_faults.{first.kind}: `inject` must do what its `effect` says,"
            " and `verify` must succeed only while that lasts."
        )
    elif first.facts.hits_network:
        advice = "Look for another route between the nodes."
    else:
        advice = "Check that the client reports the node that actually responded."
    yield CoverageGap(detail, advice)


def _need_affected_traffic(run: RecordedRun) -> Iterator[CoverageGap]:
    """Report a run that had only network faults, none of which affected a packet."""
    faults = run.faults
    if any(not fault.facts.hits_network or fault.reached for fault in faults):
        return
    if any(fault.is_unmet for fault in faults):
        yield CoverageGap(
            "The only faults were network faults, and none was seen to affect traffic between the servers.",
            ADVICE_LONGER_FAULTS,
        )


def _need_operations_during_faults(run: RecordedRun) -> Iterator[CoverageGap]:
    """Report each fault type during which no operation ran or succeeded."""
    is_listed = run.plan.operations is not None
    advice = "List an operation whose at_s lies within a fault." if is_listed else "Raise --rate or --fault-duration."
    if run.faults and not run.during_faults:
        yield CoverageGap("No operation ran during a fault.", advice)
        return
    for noun, faults in _group_effective_faults(run).items():
        ran, succeeded = run.count_during(faults)
        if succeeded or not faults[0].is_transient:
            continue
        if not ran and not _may_leave_out_kinds(run):
            yield CoverageGap(f"No operation ran during any {noun}.", advice)
        elif any(_spares_a_majority(fault, run) for fault in faults):  # even then, a correct system may not serve
            caveat = "" if _may_leave_out_kinds(run) else f"no operation succeeded during any {noun}"
            yield CoverageGap(f"No operation succeeded during any {noun}.", is_tolerated=True, caveat=caveat)


def _group_effective_faults(run: RecordedRun) -> dict[str, list[FaultWindow]]:
    """Group the faults that add coverage by the noun of their type."""
    groups: dict[str, list[FaultWindow]] = {}
    for fault in run.faults:
        if fault.adds_coverage:
            groups.setdefault(name_fault(fault.kind, run.history.header.fault_kinds), []).append(fault)
    return groups


def _describe_faults(run: RecordedRun) -> str:
    if not run.faults:
        return ""
    effective = sum(fault.adds_coverage for fault in run.faults)
    faults = format_count(len(run.faults), "fault")
    if effective < len(run.faults):
        faults = f"{effective:,} of {faults}"
    during = format_count(run.during_faults, "operation")
    if _list_unverified_kinds(run):
        return f"{during} ran during {faults}."
    counts = [f"{noun} {run.count_during(group)[1]:,}" for noun, group in _group_effective_faults(run).items()]
    return f"{faults} took effect; {during} ran during faults. Successes by fault type: {', '.join(counts) or 'none'}."


def _list_unverified_kinds(run: RecordedRun) -> list[str]:
    values = [op.value for op in run.history.fault_events if isinstance(op.value, dict)]
    return sorted({str(value.get("kind")) for value in values if value.get(WITHOUT_PROOF)})


def _note_faults_without_proof(run: RecordedRun) -> Iterator[CoverageGap]:
    for kind in _list_unverified_kinds(run):
        detail = f"The fault {kind} was not verified; only its command succeeded. Add a `verify` command."
        yield CoverageGap(detail, is_tolerated=True, caveat=f"the fault {kind} was not verified")


def _note_skipped_faults(run: RecordedRun) -> Iterator[CoverageGap]:
    if _may_leave_out_kinds(run):
        # Only the types that were injected. Reports list those that never were (`reports/coverage.py`).
        injected_kinds = sorted({fault.kind for fault in run.faults})
        for gap in _find_ineffective_kinds(run, injected_kinds):
            yield CoverageGap(gap.detail, is_tolerated=True)
    yield from _find_planned_faults_not_run(run)


def _find_planned_faults_not_run(run: RecordedRun) -> Iterator[CoverageGap]:
    start_events = [op for op in run.history.fault_events if op.starts]
    successful_starts = {fault.start_index for fault in run.faults}

    # Faults are identified by their position in the plan. More scenarios are sampled than fit into a run, so the faults
    # of a scenario count as planned only once they are tried.
    listed = {position: fault for position, fault in enumerate(run.plan.faults or ()) if not fault.scenario}
    planned_kinds = {position: fault.kind for position, fault in listed.items()}
    injected = set()
    for op in start_events:
        position = op.value.get("planned") if isinstance(op.value, dict) else None
        if op.type == "invoke" and isinstance(position, int):
            planned_kinds[position] = op.starts
            if op.index in successful_starts:
                injected.add(position)
    skipped = Counter(kind for position, kind in planned_kinds.items() if position not in injected)
    if not skipped:
        return

    reasons = []
    for op in start_events:
        if op.type == "fail" and op.error:
            _, _, explanation = op.error.partition(": ")  # as in "no-target: the cluster has no leader"
            reasons.append(explanation or op.error)
    for position, fault in listed.items():
        if position not in injected and fault.after is not None:
            reasons.append(f"its trigger never fired: {fault.after.describe()}")

    stored = run.history.header.fault_kinds
    kinds = ", ".join(format_count(count, name_fault(kind, stored)) for kind, count in skipped.items())
    detail = f"{format_count(skipped.total(), 'planned fault')} did not run: {kinds}"
    if reasons:
        [(most_common_reason, _)] = Counter(reasons).most_common(1)
        detail += f" ({most_common_reason})"
    yield CoverageGap(f"{detail}.", is_tolerated=True)


# ── several nodes responded, and the leader changed ───────────────────────────────────────────────────────────────────


def _need_several_nodes(run: RecordedRun) -> Iterator[CoverageGap]:
    """Report a run in which only one node responded. Nodes that replicate nothing would pass it."""
    plan = run.plan
    nodes = len(plan.client_facing_nodes())
    if nodes == 1 or len(run.answering) > 1 or not np.any(run.served):
        return
    if not run.answering:
        yield CoverageGap("The client does not report which nodes responded.", is_tolerated=True)
        return
    detail = f"Only {run.answering[0]} of the {nodes} nodes ever responded."
    if run.only_leader_answers and not run.shard_count:
        detail = f"Clients call only the leader, and only {run.answering[0]} responded."
    if not plan.nemesis:
        yield CoverageGap(detail, is_tolerated=True)
    elif run.shard_count:
        yield CoverageGap(detail, is_tolerated=True, caveat="the keys of only one shard were tested")
    elif run.only_leader_answers:
        yield CoverageGap(detail, is_tolerated=True, caveat=NO_FAILOVER)
    else:
        advice = (
            "Send each request to the node that it specifies."
            " If only the leader serves clients, set --only-leader-answers true."
        )
        yield CoverageGap(detail, advice)


def _describe_nodes(run: RecordedRun) -> str:
    nodes = len(run.plan.client_facing_nodes())
    answering = run.answering
    if nodes == 1 or not answering:
        return ""
    if run.servers is not None and run.servers.are_nodes_assumed:
        asked = f"all {nodes} nodes" if len(answering) >= nodes else ", ".join(answering)
        return f"Requests were addressed to {asked}; the client does not report which responded."
    if len(answering) >= nodes:
        return f"All {nodes} nodes responded."
    return f"{len(answering)} of {nodes} nodes responded: {', '.join(answering)}."


def _count_inferred_changes(run: RecordedRun) -> int:
    """Count the leader changes that the harness inferred, as opposed to those that the system reported."""
    return max(0, run.count_leaders(*INFERRED) - 1)


def _need_a_fault_on_the_leader(run: RecordedRun) -> Iterator[CoverageGap]:
    """Report a run that targeted the leader and missed it. If the leader is unknown, faults must reach every node."""
    plan = run.plan
    targets = [plan.target] if plan.faults is None else [fault.target for fault in plan.faults if fault.is_timed]
    faults = [fault for fault in run.faults if fault.had_effect]
    if not faults or LEADER not in [split_target(target)[0] for target in targets] or run.is_leaderless:
        return
    # A command that names no node finds the leader itself.
    if any(LEADER in fault.roles or not fault.nodes for fault in faults):
        return
    if any(fault.roles for fault in faults):
        yield CoverageGap("The leader was the target, but no fault reached it.", 'See "Faults" in report.html.')
    elif spared := [node for node in plan.fault_targets() if not any(node in fault.nodes for fault in faults)]:
        yield CoverageGap(
            f"The leader was the target, but it is unknown, and no fault reached {join_words(spared, 'or')}.",
            ADVICE_ROLES if plan.is_application else "Add --leader-command, or raise --time-limit.",
        )


def _need_distinct_replicas(run: RecordedRun) -> Iterator[CoverageGap]:
    """Report nodes beside coordinators that all claim to be the leader. They may be proxies, and not replicas."""
    plan = run.plan
    if plan.has_role(COORDINATOR) and plan.nodes > 1 and run.is_leaderless and not plan.options.get("leader_command"):
        yield CoverageGap(
            "Every node that clients call claims to be the leader.",
            'If they are proxies, put them in a group with role = "application". If not, add --leader-command none.',
        )


def _note_an_unchanged_leader(run: RecordedRun) -> Iterator[CoverageGap]:
    if run.plan.nodes == 1 or (run.plan.is_application and run.changes_of_leader is None):
        return
    if run.changes_of_leader or run.is_leaderless:
        return
    may_elect = run.plan.can_elect and not run.has_fixed_leader
    has_time_limit = run.plan.failovers and not run.plan.failover_wait_s
    hint = " Leave out --time-limit to wait for one." if may_elect and has_time_limit else ""
    if _count_inferred_changes(run):
        yield CoverageGap(
            _describe_leaders(run), is_tolerated=True, caveat="no failover was confirmed", rule=UNCHANGED_LEADER
        )
    elif run.changes_of_leader is None and run.faults and "leader_command" in run.plan.options:
        detail = f"No leader change was observed: the leader is unknown (--leader-command).{hint}"
        yield CoverageGap(detail, is_tolerated=True, caveat="no failover was confirmed" if run.plan.failovers else "")
    else:
        could_failover = any(fault.facts.effect == "partitions" or fault.facts.interrupts for fault in run.faults)
        caveat = NO_FAILOVER if could_failover and run.changes_of_leader == 0 else ""
        is_tuned = not run.plan.failovers and not run.plan.faults
        was_isolated = any(fault.roles == (LEADER,) and fault.facts.effect == "partitions" for fault in run.faults)
        if caveat and may_elect and is_tuned and (run.plan.target != AUTO_TARGET or not was_isolated):
            hint = " If failover is automatic, a run without --target and time settings waits for one."
        yield CoverageGap(
            f"No leader change was observed.{hint}",
            is_tolerated=True,
            caveat=caveat,
            rule="" if hint else UNCHANGED_LEADER,
        )


def _describe_leaders(run: RecordedRun) -> str:
    sentences = []
    inferred = _count_inferred_changes(run)
    if run.changes_of_leader and run.shard_count:
        sentences.append(f"A leader changed at least {format_times(run.changes_of_leader)}.")
    elif run.changes_of_leader:
        sentences.append(f"The leader changed at least {format_times(run.changes_of_leader)}.")
    elif inferred:
        sentences.append(f"The leader probably changed {format_times(inferred)}.")
    if run.find_marker(LEADER_SEEN) is not None:
        sentences.append(learn_profile(run.history.fault_events).describe())
    return " ".join(sentences)


# ── the replicas agree ────────────────────────────────────────────────────────────────────────────────────────────────


def _need_equal_replicas(run: RecordedRun) -> Iterator[CoverageGap]:
    if run.servers is not None:
        yield from replicas.find_gaps(run.servers, run.faults)


def _describe_audits(run: RecordedRun) -> str:
    return "" if run.servers is None else replicas.describe_agreement(run.servers, run.plan.node_names())


# ── no server failed ─────────────────────────────────────────────────────────────────────────────────────────────────


def _need_watched_servers(run: RecordedRun) -> Iterator[CoverageGap]:
    servers = run.servers
    if servers is None:
        yield CoverageGap(
            "It is unknown whether servers exited: the end of the history is missing or damaged.", ADVICE_RERUN
        )
        return
    if servers.exits is None:
        yield CoverageGap("Exits of servers cannot be seen in this environment.", is_tolerated=True)
        return
    unwatched = sorted({server_exit.node for server_exit in servers.exits if server_exit.code is None})
    if unwatched:
        yield CoverageGap(f"The process that watched the server of {', '.join(unwatched)} was killed.", ADVICE_RERUN)


def _need_enough_time_to_stop(run: RecordedRun) -> Iterator[CoverageGap]:
    overruns = [] if run.servers is None else run.servers.find_overruns("stop")
    if overruns and overruns[0].limit.kind == "default":
        # Where services have roles, only what clients saw is checked, and to them this was a kill.
        yield CoverageGap(overruns[0].detail, advise_on_limit(overruns[0].limit), is_tolerated=run.plan.is_application)


def _need_every_log(run: RecordedRun) -> Iterator[CoverageGap]:
    if run.unread_logs:
        yield CoverageGap(f"The log of {', '.join(run.unread_logs)} could not be read.", ADVICE_RERUN)


def _describe_exits(run: RecordedRun) -> str:
    if not run.exits:
        return "No server crashed."
    exemptions = [find_exit_exemption(server_exit, run.faults) for server_exit in run.exits]
    if not all(exemptions):
        return ""  # an exit without an exemption is a violation, which `exits` reports
    first = describe_exit_status(run.exits[0])
    if len(exemptions) == 1:
        return f"One server exited {exemptions[0]}, which is allowed. {first}"
    return f"Servers exited {len(exemptions):,} times, each for an allowed reason; the first {exemptions[0]}. {first}"


# ── the checkers have no doubts ───────────────────────────────────────────────────────────────────────────────────────


def _note_checker_caveats(run: RecordedRun) -> Iterator[CoverageGap]:
    for caveat in run.caveats:
        yield CoverageGap(f"{caveat.capitalize()}.", is_tolerated=True, caveat=caveat, rule=caveat)


# ── the table ────────────────────────────────────────────────────────────────────────────────────────────────────────

REQUIREMENTS: Final[Mapping[str, CoverageRequirement]] = {
    "operations": CoverageRequirement(
        (
            _need_every_kind_of_operation,
            _need_enough_successes,
            _need_fitting_responses,
            _need_service,
            _note_overload,
            _need_fitting_conditions,
        ),
        _describe_operations,
    ),
    "faults": CoverageRequirement(
        (
            _need_every_kind_of_fault,
            _need_faults_until_the_end,
            _need_proven_faults,
            _need_unrefuted_faults,
            _need_affected_traffic,
            _need_operations_during_faults,
        ),
        _describe_faults,
    ),
    "plan": CoverageRequirement((_note_skipped_faults, _note_faults_without_proof, _note_checker_caveats)),
    "leader": CoverageRequirement(
        (_need_a_fault_on_the_leader, _need_distinct_replicas, _note_an_unchanged_leader), _describe_leaders
    ),
    "nodes": CoverageRequirement((_need_several_nodes,), _describe_nodes),
    "recovery": RECOVERY,
    "replicas": CoverageRequirement((_need_equal_replicas,), _describe_audits),
    "servers": CoverageRequirement(
        (_need_enough_time_to_stop, _need_watched_servers, _need_every_log, warn_of_crashes), _describe_exits
    ),
}


def check_requirements(
    run: RecordedRun, more: Sequence[tuple[str, CoverageRequirement]] = ()
) -> tuple[RequirementResult, ...]:
    """Return a result for each coverage requirement: a sentence if it is met, and otherwise its gaps.

    Args:
        more: The coverage requirements of the run's monitors, each with its name.
    """
    if run.servers is not None and (overruns := run.servers.find_overruns("start")):
        # Nothing else has happened. If the limit is set, `exits` reports a violation.
        limit = overruns[0].limit
        if limit.kind == "set":
            return (RequirementResult(name="operations", gaps=(CoverageGap("No operation was sent.", rule="start"),)),)
        advice = (
            "Read the servers' logs, under nodes/ in the run's directory. A server in a container must listen on"
            f" {{host}} or 0.0.0.0, not on 127.0.0.1. Raise {limit.flag} only if the servers were still starting."
        )
        return (RequirementResult(name="servers", gaps=(CoverageGap(overruns[0].detail, advice, rule="start"),)),)
    results = []
    for name, (needs, describe) in (*REQUIREMENTS.items(), *more):
        gaps = tuple(_with_rule(_name_services(gap, run), need) for need in needs for gap in need(run))
        if gaps:
            results.append(RequirementResult(name=name, gaps=gaps))
        elif sentence := describe(run):
            results.append(RequirementResult(name=name, shown=run.plan.name_services(sentence)))
    return tuple(results)


def _name_services(gap: CoverageGap, run: RecordedRun) -> CoverageGap:
    return replace(gap, detail=run.plan.name_services(gap.detail), caveat=run.plan.name_services(gap.caveat))


def _with_rule(gap: CoverageGap, need: Need) -> CoverageGap:
    return replace(gap, rule=gap.rule or need.__name__.removeprefix("_need_").removeprefix("_note_"))
