"""Decides whether a run tested anything, by comparing what it recorded with the evidence that a test needs.

    claims = weigh_claims(RecordedRun(history, plan, servers))

"The guarantees held" means something only if other claims are true as well: that clients were served, that the faults
took effect, that the cluster recovered. `NEEDS`, at the end of this file, lists the functions that check each claim.
Each yields a `Gap` for the evidence that it does not find. Those named `_need_…` can yield gaps that make the run
untested, unless a checker found a violation. Those named `_note_…` yield only tolerated gaps, which reports list under
"limits", as something that a valid run did not test.

    kill n1 n2 n3 at 0.1 s … start them at 20 s, final reads succeed        untested: unavailable for 19.9 of 20 s

Limits: a fault that left no trace in the product counts as long as its evidence says that it took effect.
"""

from __future__ import annotations

import math
import re
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence, Set
from dataclasses import dataclass, field
from functools import cached_property, partial
from itertools import pairwise
from typing import Final

import numpy as np
import numpy.typing as npt
from msgspec.structs import replace

from splitbrain.base.words import format_count
from splitbrain.checkers.core.wording import format_times
from splitbrain.harness.health import refusals, replicas
from splitbrain.harness.health.coverage import FIX_ERRORS, Activity, count_errors
from splitbrain.harness.health.exemptions import find_excuse, may_stay_down
from splitbrain.harness.health.exits import (
    describe_exit,
    describe_exit_status,
    may_be_slow,
)
from splitbrain.harness.health.statistics import OUTAGE_S
from splitbrain.history import History, Operations
from splitbrain.history.answers import MALFORMED
from splitbrain.history.fault_effects import assess_faults
from splitbrain.history.faults import WITHOUT_PROOF, FaultWindow
from splitbrain.history.final_answers import (
    HARMLESS_READS,
    FinalAnswers,
    find_final_answers,
    find_lapsed,
    served_side_by_side,
)
from splitbrain.history.functions import CONSUMER_FUNCTIONS, WRITES
from splitbrain.history.op import FINAL_READS, LEADER_SEEN, NOT_WELL, Op
from splitbrain.history.operations import INFO, NEVER, OK
from splitbrain.history.profile import INFERRED, learn_profile, list_sightings, read_shard_leaders
from splitbrain.history.servers import FILE, RUNNING, Limit, ServerExit, Servers
from splitbrain.history.upgrades import NodeUpgrade, find_upgrades
from splitbrain.plan import Plan
from splitbrain.verdicts.fault_facts import name_fault
from splitbrain.verdicts.guarantees import OF_SESSIONS, TRANSACTIONS
from splitbrain.verdicts.result import Claim, Gap

SUCCESSES_MIN: Final = 20
"""How many operations must succeed before the final reads."""
SUCCESS_SHARE_MIN: Final = 0.1
"""A kind of operation with fewer successes than `SUCCESSES_MIN` needs this many for each try outside the faults."""
PLAIN_FUNCTIONS: Final = ("add", "append", "enqueue", "increment", "read", "write")
"""Operations that a healthy system has no reason to refuse, unlike a compare-and-set or a transaction."""
DOWN_SHARE_MAX: Final = 0.9
"""How much of the time before the final reads a cluster may be down, in outages of `OUTAGE_S` or more."""
COMEBACKS_MIN: Final = 3
"""It may be down for longer if it came back so often, and served `SUCCESSES_MIN` operations each time."""
DOWN_LAST_SHARE_MAX: Final = 0.5
"""The largest share of that time for an outage that lasts until the end and exceeds `PATIENCE_S`."""
PATIENCE_S: Final = 10.0
"""How long an outage may last at the end of a run, or during faults that spare a majority."""
UNPROVEN_SHARE_MAX: Final = 0.1
"""The share of faults that may lack evidence: overlapping faults can hide each other's."""
SHUT_OUT_MIN: Final = 5
"""How many operations must go wrong at the nodes of one version before they count as shut out by the other."""
FINAL_READ_FUNCTIONS: Final = ("read", "txn", "contains", "drain")
"""Operations that must succeed among the final reads. Others may be refused, as when a queue is empty."""
TIMEOUT: Final = re.compile("timeout|timed out", re.IGNORECASE)
ADVICE_MILDER_FAULTS: Final = "Try a shorter --duration, a longer --interval, or another --target."
ADVICE_LONGER_FAULTS: Final = "Raise --duration, and check that the servers use what the fault breaks."
ADVICE_RERUN: Final = "Run it again and let it finish."
ADVICE_LOOK_OR_WAIT: Final = "Look at the servers' logs, or raise --quiet-period."
NO_FAILOVER: Final = "no change of leader was tested"
HOPS: Final = {"read-your-writes": "write", "monotonic-reads": "read"}
"""A read tests such a guarantee across replicas if it follows this operation of its session on another node."""
UNKNOWN_NODE: Final = 0
"""The code in `Operations.node` of an operation whose client does not say which node answered."""

Rows = npt.NDArray[np.bool_]
"""A mask of shape (operations,), such as [True, False, True] for the first and the third operation."""


@dataclass(frozen=True)
class RecordedRun:
    """What was recorded for a run, and what was expected of it.

    Attributes:
        servers: What the harness saw of the servers; None if that is missing or damaged.
        unread_logs: The nodes whose log could not be read.
        checked: The guarantees whose checkers decide the outcome.
        untested_promises: The declared promises that no checker judged, each with the options that would test it.
        caveats: The `caveat` of each checker that found the history valid, and has one.
    """

    history: History
    plan: Plan
    servers: Servers | None
    unread_logs: Sequence[str] = ()
    checked: Set[str] = frozenset()
    untested_promises: Mapping[str, str] = field(default_factory=dict)
    caveats: Sequence[str] = ()

    @property
    def operations(self) -> Operations:
        return self.history.operations

    @property
    def exits(self) -> Sequence[ServerExit]:
        if self.servers is None:
            return ()
        return self.servers.exits or ()

    @property
    def only_leader_answers(self) -> bool:
        """Whether the system declares that followers never answer clients."""
        return self.servers is not None and self.servers.only_leader_answers

    @cached_property
    def faults(self) -> list[FaultWindow]:
        return assess_faults(self.history, self.exits)

    @cached_property
    def may_stay_down(self) -> set[str]:
        """The nodes that need not serve at the end, because of what a fault did to them."""
        return {node for node in self.plan.node_names() if may_stay_down(node, self.faults, self.exits)}

    @cached_property
    def upgrades(self) -> dict[str, NodeUpgrade]:
        return find_upgrades(self.history.fault_events)

    @cached_property
    def final(self) -> Rows:
        """The final reads."""
        marker = self.find_marker(FINAL_READS)
        if marker is None:
            return np.zeros(len(self.operations), dtype=bool)
        return self.operations.invoke > marker

    @cached_property
    def final_answers(self) -> FinalAnswers:
        return find_final_answers(self.history.events)

    @cached_property
    def need_a_server(self) -> Rows:
        """The operations that cannot succeed without a server."""
        consumer_codes = [code for code, f in enumerate(self.operations.fs) if f in CONSUMER_FUNCTIONS]
        return ~np.isin(self.operations.f, consumer_codes)

    @cached_property
    def served(self) -> Rows:
        """The operations that succeeded and needed a server."""
        served: Rows = (self.operations.status == OK) & self.need_a_server
        return served

    @cached_property
    def during_faults(self) -> int:
        """How many operations ran while a fault may have been active."""
        operations = self.operations
        history_end = len(self.history.events)
        ends = np.where(operations.completion < 0, history_end, operations.completion)
        overlaps = np.zeros(len(operations), dtype=bool)
        for fault in self.faults:
            overlaps |= (operations.invoke <= _get_stop_index(fault)) & (ends >= fault.start_index)
        return int(np.count_nonzero(overlaps))

    @cached_property
    def sightings(self) -> list[Op]:
        return list_sightings(self.history.fault_events)

    @cached_property
    def shard_count(self) -> int:
        """How many nodes said that they lead side by side; 0 if there were never several."""
        return max((len(read_shard_leaders(sighting)) for sighting in self.sightings), default=0)

    @property
    def is_leaderless(self) -> bool:
        """Whether the system said that no node stands out."""
        return bool(self.sightings) and self.sightings[-1].value.get("all_lead") is True

    @cached_property
    def changes_of_leader(self) -> int | None:
        """A lower bound, from what the system said of itself; None if it never named a leader."""
        if self.shard_count:
            shard_leaders = [read_shard_leaders(sighting).keys() for sighting in self.sightings]
            return sum(len(earlier - later) for earlier, later in pairwise(shard_leaders))
        polled_leaders = () if self.servers is None else self.servers.leaders
        leader_count = max(len(polled_leaders), self.count_leaders("status", "log"))
        if not leader_count:
            return None
        generations = self.operations.generation[self.served]
        generation_count = len(np.unique(generations[generations > 0]))
        return max(leader_count, generation_count) - 1

    @cached_property
    def errors(self) -> Counter[str]:
        return count_errors(self.history)

    @cached_property
    def malformed_answers(self) -> Counter[str]:
        """The errors that stand for an answer which did not fit its request."""
        return Counter({error: count for error, count in self.errors.items() if error.startswith(MALFORMED)})

    @cached_property
    def hops(self) -> Counter[str]:
        """For each of `HOPS`, how many reads tested it. The final reads do not count: no replica lags by then."""
        return _count_hops(self.operations, self.served & ~self.final)

    def count_leaders(self, *sources: str) -> int:
        """Count the `LEADER_SEEN` events with one of these sources, which are keys of `profile.KNOWN_BY`."""
        return sum(sighting.value.get("known_by") in sources for sighting in self.sightings)

    def find_marker(self, f: str) -> int | None:
        """Find the index of the controller's event `f`, such as FINAL_READS."""
        return next((op.index for op in self.history.fault_events if op.f == f), None)

    def select_node(self, node: str) -> Rows:
        """Select the operations that this node answered or refused."""
        codes = [code for code in np.unique(self.operations.node).tolist() if self.operations.names[code] == node]
        return np.isin(self.operations.node, codes)

    @cached_property
    def answering(self) -> list[str]:
        """The nodes that ever answered with a success."""
        codes = np.unique(self.operations.node[self.served]).tolist()
        return sorted(str(self.operations.names[code]) for code in codes if code != UNKNOWN_NODE)


Need = Callable[[RecordedRun], Iterator[Gap]]


def _get_stop_index(fault: FaultWindow) -> int:
    return NEVER if fault.stop_index is None else fault.stop_index


# ── the clients worked ───────────────────────────────────────────────────────────────────────────────────────────────


def _need_every_kind_of_operation(run: RecordedRun) -> Iterator[Gap]:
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
            yield Gap(f"No {f} operation succeeded ({np.count_nonzero(selected):,} tried).", FIX_ERRORS)
    if functions.keys() <= {"read", "contains"}:
        yield Gap("Nothing was written.", "Let the clients write, too.")


def _need_enough_successes(run: RecordedRun) -> Iterator[Gap]:
    if not np.any(run.operations.status == OK):
        return  # if nothing succeeded at all, `_need_every_kind_of_operation` says so
    main = ~run.final
    successes = int(np.count_nonzero(run.served & main))
    if successes >= SUCCESSES_MIN:
        yield from _find_rare_successes(run)
        return
    tried = int(np.count_nonzero(main & run.need_a_server))
    share = f"{successes} of {tried:,} operations" if successes < tried else format_count(successes, "operation")
    detail = f"Only {share} succeeded before the final reads; a run needs {SUCCESSES_MIN}."
    if np.any(main & ~run.need_a_server):
        detail += " Consumer operations are not counted."
    has_tried_enough = tried >= 2 * SUCCESSES_MIN
    advice = "Raise --time-limit or --rate." if run.plan.operations is None else "List more operations."
    if has_tried_enough:
        advice = FIX_ERRORS
    yield Gap(detail, advice)


def _find_rare_successes(run: RecordedRun) -> Iterator[Gap]:
    """Many good reads do not make up for writes that nearly all went wrong, nor the other way round."""
    operations = run.operations
    undisturbed = np.ones(len(operations), dtype=bool)
    for fault in run.faults:
        undisturbed &= (operations.invoke < fault.start_index) | (operations.invoke > _get_stop_index(fault))
    for code in operations.function_codes():
        f = operations.fs[code]
        tried = (operations.f == code) & ~run.final
        successes = np.count_nonzero(tried & run.served)
        needed = min(SUCCESSES_MIN, SUCCESS_SHARE_MIN * np.count_nonzero(tried & undisturbed))
        if f in PLAIN_FUNCTIONS and 0 < successes < needed:
            yield Gap(f"Only {successes} of {np.count_nonzero(tried):,} {f} operations succeeded.", FIX_ERRORS)


def _need_fitting_answers(run: RecordedRun) -> Iterator[Gap]:
    """A client that garbles answers may hide any anomaly."""
    count = run.malformed_answers.total()
    if not count:
        return
    problem = "1 answer did not fit its request" if count == 1 else f"{count:,} answers did not fit their requests"
    first = next(iter(run.malformed_answers)).removeprefix(MALFORMED)
    yield Gap(f"Client error: {problem}. The first: {first}.", "Fix the client.")


def _need_service(run: RecordedRun) -> Iterator[Gap]:
    """A cluster that was down for most of the main phase had no chance to break a guarantee."""
    operations = run.operations
    main = (operations.invoke_ns >= 0) & ~run.final
    if not np.any(main) or not np.any(run.served):
        return
    invokes_ns = operations.invoke_ns[main]
    responses_ns = operations.response_ns[main]

    # The main phase ends with its last answer, but at the time limit if answers come later than that.
    begin_ns = int(invokes_ns.min())
    last_answer_ns = min(responses_ns.max(), run.plan.time_limit_s * 1e9)
    end_ns = int(max(invokes_ns.max(), last_answer_ns))
    length_s = (end_ns - begin_ns) / 1e9

    # The successes cut the phase into pauses. From 0 to 10 s, successes at 1 s and 7 s give pauses_s = [1, 6, 3].
    successes_ns = np.sort(responses_ns[run.served[main] & (responses_ns >= 0)])
    pause_starts_ns = np.concatenate([[begin_ns], successes_ns])
    pauses_s = np.diff(pause_starts_ns, append=end_ns) / 1e9
    # A workload may rest between bursts, which is no outage.
    outages_s = pauses_s - _measure_idle_s(invokes_ns, responses_ns, pause_starts_ns)
    is_outage = outages_s >= OUTAGE_S
    down_s = float(outages_s[is_outage].sum())
    # Pause i ends with success i. So outages at 1 and 4 among 9 successes are followed by [3, 5] successes.
    successes_after_outages = np.diff(np.flatnonzero(is_outage), append=len(successes_ns))
    comebacks = np.count_nonzero(successes_after_outages >= SUCCESSES_MIN)

    of_the_phase = f"of the {length_s:.1f} s before the final reads"
    advice = ADVICE_MILDER_FAULTS if run.faults else FIX_ERRORS
    last_pause_s = pauses_s[-1]
    # A crash at a file call strikes whether the cluster serves or not, so the cluster's time counts from the last one.
    crashes_ns = [fault.start_ns for fault in run.faults if fault.crash_point]
    left_alone_s = (end_ns - max(crashes_ns, default=begin_ns)) / 1e9
    patience_s = max(PATIENCE_S, DOWN_LAST_SHARE_MAX * length_s)
    last_outage = f"No operation succeeded in the last {last_pause_s:.1f} {of_the_phase}."
    if min(last_pause_s, left_alone_s) >= patience_s:
        yield Gap(last_outage, advice)
    elif down_s > DOWN_SHARE_MAX * length_s and comebacks < COMEBACKS_MIN:
        yield Gap(f"The cluster was unavailable for {down_s:.1f} {of_the_phase}.", advice)
    elif last_pause_s >= patience_s:
        yield Gap(last_outage, is_tolerated=True)
    elif down_s > length_s / 2:  # a correct system may refuse to serve during faults, but then little was tested
        detail = f"The cluster was unavailable for {down_s:.1f} {of_the_phase}. {_describe_operations(run)}"
        yield Gap(detail, is_tolerated=True, caveat="the cluster was unavailable most of the time")
    yield from _find_outage_of_a_majority(run, end_ns)


def _measure_idle_s(
    invokes_ns: npt.NDArray[np.int64], responses_ns: npt.NDArray[np.int64], moments_ns: npt.NDArray[np.int64]
) -> npt.NDArray[np.float64]:
    """For each moment, measure the seconds until a client next waits for the cluster; 0 if one does, or none will.

    Args:
        invokes_ns, responses_ns: Shape (operations,). The response is -1 if the operation never ended.
        moments_ns: Shape (moments,), like the result.
    """
    invokes_ns = np.sort(invokes_ns)
    responses_ns = np.sort(responses_ns[responses_ns >= 0])
    begun_counts = np.searchsorted(invokes_ns, moments_ns, side="right")
    ended_counts = np.searchsorted(responses_ns, moments_ns, side="right")
    is_idle = (begun_counts == ended_counts) & (begun_counts < len(invokes_ns))
    next_invokes_ns = invokes_ns[begun_counts[is_idle]]
    idle_s = np.zeros(len(moments_ns))
    idle_s[is_idle] = (next_invokes_ns - moments_ns[is_idle]) / 1e9
    return idle_s


def _find_outage_of_a_majority(run: RecordedRun, end_ns: int) -> Iterator[Gap]:
    """A replicated system should serve during at least one of the faults that spare a majority."""
    if run.plan.has_roles:
        return
    mild_faults = [fault for fault in run.faults if _spares_a_majority(fault, run)]
    mild_ns = 0
    for fault in mild_faults:
        stop_ns = min(fault.stop_ns or end_ns, end_ns)
        mild_ns += stop_ns - fault.start_ns
    mild_s = mild_ns / 1e9
    if mild_s >= PATIENCE_S and not any(_has_served_during(fault, run) for fault in mild_faults):
        detail = f"No operation succeeded in {mild_s:.1f} s of faults that left a majority of the nodes alone."
        if run.shard_count or run.is_leaderless:  # it may need a node of every shard, or every node
            yield Gap(detail, is_tolerated=True)
            return
        yield Gap(detail, "If the system needs long to replace a leader, raise --duration.")


def _spares_a_majority(fault: FaultWindow, run: RecordedRun) -> bool:
    """Whether most nodes were neither hit by this fault nor by another one at the same time, and see one another."""
    simultaneous = [other for other in run.faults if other.overlaps(fault.start_index, _get_stop_index(fault))]
    hit_nodes = {node for other in simultaneous for node in other.nodes}
    has_many_sides = any(len(other.sides) > 2 for other in simultaneous)
    return 2 * len(hit_nodes) < run.plan.nodes and not has_many_sides


def _has_served_during(fault: FaultWindow, run: RecordedRun) -> bool:
    operations = run.operations
    within_fault = (operations.invoke > fault.start_index) & (operations.completion < _get_stop_index(fault))
    return bool(np.any(run.served & within_fault))


def _describe_operations(run: RecordedRun) -> str:
    successes = np.count_nonzero(run.operations.status == OK)
    return f"{successes:,} of {len(run.operations):,} operations succeeded."


# ── the faults took effect ───────────────────────────────────────────────────────────────────────────────────────────


def _find_ineffective_kinds(run: RecordedRun, kinds: Sequence[str]) -> Iterator[Gap]:
    """Report the kinds of faults that never had an effect. One fault that reached the servers is enough for a kind."""
    for kind in kinds:
        noun = name_fault(kind, run.history.header.fault_kinds)
        same_kind = [fault for fault in run.faults if fault.kind == kind]
        missed = [fault for fault in same_kind if fault.reached is False]
        if not same_kind:
            errors = [op.error for op in run.history.fault_events if op.f == f"start-{kind}" and op.error]
            why = f" ({errors[-1]})" if errors else ""
            yield Gap(f"No {noun} was injected{why}.", "Raise --time-limit, or try another --target.")
        elif all(fault.hit_nothing for fault in same_kind):
            yield Gap(f"Every {noun} hit a server that had exited already.", "Try another --target.")
        elif missed and not any(fault.reached for fault in same_kind):
            measured = "".join(missed[-1].evidence[-1:])
            yield Gap(f"No {kind} fault reached the servers: {measured}.", ADVICE_LONGER_FAULTS)


def _may_leave_out_kinds(run: RecordedRun) -> bool:
    """Episodes draw their faults at random, and a file call may never come. One fault that took effect is enough."""
    plan = run.plan
    faults = plan.faults or ()
    has_episodes = bool(plan.episodes) or any(fault.episode for fault in faults)
    has_only_crash_points = bool(faults) and all(fault.after and fault.after.is_file_call for fault in faults)
    return (has_episodes or has_only_crash_points) and any(fault.had_effect for fault in run.faults)


def _need_every_kind_of_fault(run: RecordedRun) -> Iterator[Gap]:
    if _may_leave_out_kinds(run):
        return
    plan = run.plan
    # A fault with a trigger is not required where there are others, since the trigger may never fire.
    timed_kinds = sorted({fault.kind for fault in plan.faults or () if fault.is_timed})
    yield from _find_ineffective_kinds(run, timed_kinds or plan.nemesis)


def _need_proven_faults(run: RecordedRun) -> Iterator[Gap]:
    """A few faults may lack evidence, if they were lifted and another fault of their kind has evidence."""
    faults = [fault for fault in run.faults if not fault.hit_nothing]
    proven_kinds = {fault.kind for fault in faults if fault.injected_proven}
    # A kill is lifted by starting the server, and a damaged server is right to refuse that.
    liftable = [fault for fault in faults if not fault.facts.crashes or run.may_stay_down.isdisjoint(fault.nodes)]
    unproven_by_event = {
        ("start", "took effect"): [fault for fault in faults if not fault.injected_proven],
        ("stop", "was lifted"): [fault for fault in liftable if not fault.lifted_proven],
    }
    for (verb, event), unproven in unproven_by_event.items():
        if not unproven:
            continue
        are_few = len(unproven) <= UNPROVEN_SHARE_MAX * len(faults)
        are_harmless = all(fault.kind in proven_kinds and fault.stop_index is not None for fault in unproven)
        if are_few and are_harmless:
            continue
        names = unproven[0].id
        if len(unproven) > 1:
            names += f" and {len(unproven) - 1} more"
        error = _find_error(run, unproven[0], verb)
        why = f" ({error})" if error else ""
        # Where not every kind must occur, one injection that came to nothing is like one that was never drawn.
        is_one_miss = verb == "start" and len(unproven) == 1 and unproven[0].lifted_proven
        is_tolerated = is_one_miss and _may_leave_out_kinds(run)
        detail = f"There is no evidence that {names} {event}{why}."
        yield Gap(detail, 'See "Faults" in report.html.', is_tolerated=is_tolerated)


def _find_error(run: RecordedRun, fault: FaultWindow, verb: str) -> str:
    """Return the error that ended the "start" or the "stop" of a fault; "" if there is none."""
    for op in run.history.fault_events:
        if op.type == "info" and op.f == f"{verb}-{fault.kind}" and op.error and fault.overlaps(op.index, op.index):
            return op.error
    return ""


def _need_unrefuted_faults(run: RecordedRun) -> Iterator[Gap]:
    refuted = [fault for fault in run.faults if fault.refutation]
    if not refuted:
        return
    first = refuted[0]
    detail = first.refutation
    if len(refuted) > 1:
        detail += f" The same holds for {format_count(len(refuted) - 1, 'more fault')}."
    if first.kind in run.plan.list_own_faults():
        advice = (
            f"Check own_faults.{first.kind}: `inject` must do what its `effect` says,"
            " and `prove` must succeed only while that lasts."
        )
    elif first.facts.hits_network:
        advice = "Look for another route between the nodes."
    else:
        advice = "Check that the client names the node that really answered."
    yield Gap(detail, advice)


def _need_affected_traffic(run: RecordedRun) -> Iterator[Gap]:
    """A short fault may drop no packet. If none of the faults dropped one, the run tested nothing."""
    faults = run.faults
    if any(not fault.facts.hits_network or fault.reached for fault in faults):
        return
    if any(fault.is_unmet for fault in faults):
        yield Gap(
            "The only faults were network faults, and they affected no traffic between the servers.",
            ADVICE_LONGER_FAULTS,
        )


def _need_operations_during_faults(run: RecordedRun) -> Iterator[Gap]:
    if run.faults and not run.during_faults:
        is_listed = run.plan.operations is not None
        advice = "List an operation whose at_s lies within a fault." if is_listed else "Raise --rate or --duration."
        yield Gap("No operation ran during a fault.", advice)


def _describe_faults(run: RecordedRun) -> str:
    if not run.faults:
        return ""
    effective = sum(fault.had_effect for fault in run.faults)
    faults = format_count(len(run.faults), "fault")
    if effective < len(run.faults):
        faults = f"{effective:,} of {faults}"
    during = format_count(run.during_faults, "operation")
    if _list_kinds_without_proof(run):
        return f"{during} ran during {faults}."
    return f"{faults} took effect; {during} ran during faults."


def _list_kinds_without_proof(run: RecordedRun) -> list[str]:
    values = [op.value for op in run.history.fault_events if isinstance(op.value, dict)]
    return sorted({str(value.get("kind")) for value in values if value.get(WITHOUT_PROOF)})


def _note_faults_without_proof(run: RecordedRun) -> Iterator[Gap]:
    for kind in _list_kinds_without_proof(run):
        detail = f"Nothing proves that the fault {kind} took effect, only that its command succeeded: give it `prove`."
        yield Gap(detail, is_tolerated=True, caveat=f"the fault {kind} has no proof")


def _note_skipped_faults(run: RecordedRun) -> Iterator[Gap]:
    if _may_leave_out_kinds(run):
        # Only the kinds that were injected. Reports list those that never were (`reports/strength.py`).
        injected_kinds = sorted({fault.kind for fault in run.faults})
        for gap in _find_ineffective_kinds(run, injected_kinds):
            yield Gap(gap.detail, is_tolerated=True)
    yield from _find_planned_faults_not_run(run)


def _find_planned_faults_not_run(run: RecordedRun) -> Iterator[Gap]:
    start_events = [op for op in run.history.fault_events if op.f.startswith("start-")]
    successful_starts = {fault.start_index for fault in run.faults}

    # Faults are identified by their position in the plan. More episodes are drawn than fit into a run, so the faults of
    # an episode count as planned only once they are tried.
    listed = {position: fault for position, fault in enumerate(run.plan.faults or ()) if not fault.episode}
    planned_kinds = {position: fault.kind for position, fault in listed.items()}
    injected = set()
    for op in start_events:
        position = op.value.get("planned") if isinstance(op.value, dict) else None
        if op.type == "invoke" and isinstance(position, int):
            planned_kinds[position] = op.f.removeprefix("start-")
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
        [(commonest_reason, _)] = Counter(reasons).most_common(1)
        detail += f" ({commonest_reason})"
    yield Gap(f"{detail}.", is_tolerated=True)


# ── several nodes answered, and the leader changed ───────────────────────────────────────────────────────────────────


def _need_several_nodes(run: RecordedRun) -> Iterator[Gap]:
    """Nodes that replicate nothing would pass, if the clients heard from only one of them."""
    plan = run.plan
    nodes = len(plan.called_nodes())
    if nodes == 1 or len(run.answering) > 1 or not np.any(run.served):
        return
    if not run.answering:
        yield Gap("The client does not say which nodes answered.", is_tolerated=True)
        return
    detail = f"Only {run.answering[0]} of the {nodes} nodes ever answered."
    if not plan.nemesis:
        yield Gap(detail, is_tolerated=True)
    elif run.shard_count:
        yield Gap(detail, is_tolerated=True, caveat="the keys of only one shard were tested")
    elif run.only_leader_answers:
        yield Gap(detail, is_tolerated=True, caveat=NO_FAILOVER)
    else:
        declaration = "--only-leader-answers true" if plan.system == "own" else "`only_leader_answers = True`"
        advice = f"Let the client ask the node that it is told to. If only the leader answers, say so: {declaration}."
        yield Gap(detail, advice)


def _describe_nodes(run: RecordedRun) -> str:
    nodes = len(run.plan.called_nodes())
    answering = run.answering
    if nodes == 1 or not answering:
        return ""
    if run.servers is not None and run.servers.are_nodes_assumed:
        asked = f"all {nodes} nodes" if len(answering) >= nodes else ", ".join(answering)
        return f"The client was told to ask {asked}, and does not say which answered."
    if len(answering) >= nodes:
        return f"All {nodes} nodes answered."
    return f"{len(answering)} of {nodes} nodes answered: {', '.join(answering)}."


def _count_inferred_changes(run: RecordedRun) -> int:
    """Count the changes of leader that the harness inferred, as opposed to those that the system reported."""
    return max(0, run.count_leaders(*INFERRED) - 1)


def _note_an_unchanged_leader(run: RecordedRun) -> Iterator[Gap]:
    if run.plan.nodes == 1 or (run.plan.has_roles and run.changes_of_leader is None):
        return
    if run.changes_of_leader or _count_inferred_changes(run):
        return
    if run.is_leaderless:
        return
    if run.changes_of_leader is None and run.faults and run.plan.system == "own":
        yield Gap("No change of leader was seen: the leader is unknown (--leader-command).", is_tolerated=True)
    else:
        could_fail_over = any(fault.facts.effect == "cuts" or fault.facts.interrupts for fault in run.faults)
        caveat = NO_FAILOVER if could_fail_over and run.changes_of_leader == 0 else ""
        hint = " Try --target leader." if caveat and run.plan.target == "random" and not run.plan.faults else ""
        yield Gap(f"No change of leader was seen.{hint}", is_tolerated=True, caveat=caveat)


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
        sentences.append(learn_profile(run.history.events).describe())
    return " ".join(sentences)


# ── sessions moved between nodes ─────────────────────────────────────────────────────────────────────────────────────


def _need_hops(run: RecordedRun) -> Iterator[Gap]:
    """Session guarantees are tested only by *hops*: reads that go to another node than the session used before."""
    checked = [name for name in OF_SESSIONS if name in run.checked]
    if not checked or TRANSACTIONS in run.checked or not np.any(run.served):  # "causal" is also an isolation level
        return
    caveat = "no reads from replicas were tested"
    if len(run.plan.called_nodes()) == 1:
        detail = "Clients use a single address, so no session was seen to move between replicas."
        yield Gap(detail, is_tolerated=True, caveat=caveat if run.plan.check else "", guarantees=tuple(checked))
        return
    # Any hop tests the other session guarantees.
    untested = tuple(name for name in checked if not (run.hops[name] if name in HOPS else run.hops.total()))
    if not untested:
        return
    detail = "No session moved to another replica before a read."
    if run.hops.total():  # only one of HOPS is untested
        detail = f"No session moved to another replica between a {HOPS[untested[0]]} and a read."
        caveat = f"{untested[0]} was not tested"
    checks_more = bool(run.checked - {*checked, "durability"})
    if checks_more or _reads_in_one_place(run):
        yield Gap(detail, is_tolerated=True, caveat=caveat, guarantees=untested)
    else:
        yield Gap(detail, "Let every node serve reads, and use -w session.", guarantees=untested)


def _reads_in_one_place(run: RecordedRun) -> bool:
    """Whether the user's clients read a key from its leader or its shard, whichever node they are told to ask.

    Their sessions cannot hop, and neither can those of the application that they stand for.
    """
    options = run.plan.options
    if not options.get("client"):
        return False  # a product's own clients have an option for reads from replicas
    if options.get("only_leader_answers"):
        return True
    operations = run.operations
    events = run.history.events
    read_codes = [code for code, f in enumerate(operations.fs) if f == "read"]
    rows = np.flatnonzero(run.served & ~run.final & np.isin(operations.f, read_codes))
    pairs = zip(operations.invoke[rows].tolist(), operations.completion[rows].tolist(), strict=True)
    return any(events[invoke].node not in (None, events[completion].node) for invoke, completion in pairs)


def _describe_hops(guarantee: str, run: RecordedRun) -> str:
    if guarantee not in run.checked or len(run.plan.called_nodes()) == 1 or not run.hops[guarantee]:
        return ""
    reads = f"Checked {format_count(run.hops[guarantee], 'read')} after a {HOPS[guarantee]}"
    if not run.answering or (run.servers is not None and run.servers.are_nodes_assumed):
        return f"{reads}. The client does not say whether another replica responded."
    return f"{reads} on another node."


def _count_hops(operations: Operations, selected: Rows) -> Counter[str]:
    hops = Counter[str]()
    last_write_node: dict[tuple[int, int], int] = {}  # by (session, key)
    last_read_node: dict[tuple[int, int], int] = {}
    columns = (operations.session, operations.key, operations.f, operations.node)
    for session, key, f, node in zip(*(column[selected].tolist() for column in columns), strict=True):
        if operations.fs[f] == "read":
            hops["read-your-writes"] += _is_hop(last_write_node.get((session, key)), node)
            hops["monotonic-reads"] += _is_hop(last_read_node.get((session, key)), node)
            last_read_node[session, key] = node
        else:
            last_write_node[session, key] = node
    return hops


def _is_hop(previous_node: int | None, node: int) -> bool:
    """Where a system does not say which node answered, every read after an earlier operation counts as a hop."""
    if previous_node is None:
        return False
    return node != previous_node or node == UNKNOWN_NODE


# ── every node was upgraded ──────────────────────────────────────────────────────────────────────────────────────────


def _need_every_node_upgraded(run: RecordedRun) -> Iterator[Gap]:
    if not run.plan.upgrade_options:
        return
    untouched = []
    for node in run.plan.node_names():
        upgrade = run.upgrades.get(node)
        if upgrade is None or upgrade.started_ns is None:
            untouched.append(node)
        elif upgrade.step == "refuted":
            yield Gap(f"After its upgrade, {node} reported the version {upgrade.new}.", "Check what the image holds.")
        elif upgrade.step != "confirmed":
            yield Gap(f"{node} never answered after its upgrade.", "Look at its log.")
    if untouched:
        yield Gap(f"The upgrade never reached {', '.join(untouched)}.", "Raise --time-limit.")


def _need_service_with_mixed_versions(run: RecordedRun) -> Iterator[Gap]:
    starts_ns = [upgrade.started_ns for upgrade in run.upgrades.values() if upgrade.started_ns is not None]
    if len(starts_ns) < 2:
        return
    operations = run.operations
    mixed = (operations.invoke_ns > min(starts_ns)) & (operations.response_ns < max(starts_ns))
    if not np.any(run.served & mixed):
        yield Gap("No operation succeeded while the nodes ran different versions.", "Raise --time-limit.")
    elif _have_nodes_served_side_by_side(run, min(starts_ns)):
        yield from _find_versions_apart(run)


def _have_nodes_served_side_by_side(run: RecordedRun, until_ns: int) -> bool:
    """If only a leader answers, the answers cannot show whether the versions understand each other."""
    if run.only_leader_answers:
        return False
    rows = run.served & (run.operations.response_ns < until_ns)
    successes = [run.history.events[index] for index in run.operations.completion[rows].tolist()]
    return served_side_by_side([op for op in successes if op.node])


def _find_versions_apart(run: RecordedRun) -> Iterator[Gap]:
    """Versions that cannot talk to each other still serve, on the side that has the leader.

    So there must be one stage of the upgrade, between the starts of two nodes, in which both versions serve.
    """
    operations = run.operations
    starts = [(upgrade.started_ns, upgrade.node) for upgrade in run.upgrades.values() if upgrade.started_ns is not None]
    has_node = operations.node != UNKNOWN_NODE
    at_new_version = np.zeros(len(operations), dtype=bool)
    shut_out_version = ""
    for (begin_ns, node), (end_ns, _) in pairwise(sorted(starts)):
        at_new_version |= run.select_node(node)
        in_stage = has_node & (operations.invoke_ns > begin_ns) & (operations.invoke_ns < end_ns)
        sent_to = {"new": in_stage & at_new_version, "old": in_stage & ~at_new_version}
        idle_versions = [version for version, rows in sent_to.items() if not np.any(run.served & rows)]
        if not idle_versions:
            return
        if len(idle_versions) == 1:
            [version] = idle_versions
            refusal_count = np.count_nonzero(sent_to[version] & _select_undisturbed(run, node))
            if refusal_count >= SHUT_OUT_MIN:
                shut_out_version = version

    detail = "The old and the new version never served side by side"
    if shut_out_version:
        advice = "Look at the logs: the versions may not understand each other."
        yield Gap(f"{detail}: without any fault, the nodes of the {shut_out_version} version served nothing.", advice)
    else:
        yield Gap(f"{detail}.", is_tolerated=True, caveat="the versions were not seen to work together")


def _select_undisturbed(run: RecordedRun, node: str) -> Rows:
    """The operations that began outside all faults, after this node had come back and before the next one stopped."""
    invoke_ns = run.operations.invoke_ns
    back_ns = run.upgrades[node].answered_ns
    if back_ns is None:
        return np.zeros(len(invoke_ns), dtype=bool)
    rows: Rows = invoke_ns > back_ns
    for upgrade in run.upgrades.values():
        if upgrade.stopping_ns is not None and upgrade.stopping_ns > back_ns:
            rows &= invoke_ns < upgrade.stopping_ns
    for fault in run.faults:
        stop_ns = fault.stop_ns or math.inf
        rows &= (invoke_ns < fault.start_ns) | (invoke_ns > stop_ns)
    return rows


def _describe_upgrade(run: RecordedRun) -> str:
    if not run.plan.upgrade_options:
        return ""
    return "Every node was upgraded, and answered afterwards."


# ── the cluster recovered ────────────────────────────────────────────────────────────────────────────────────────────


def _need_enough_time_to_recover(run: RecordedRun) -> Iterator[Gap]:
    servers = run.servers
    if servers is None or servers.recovery is None:
        return
    slow = [node for node in servers.states if may_be_slow(node, servers) and node not in run.may_stay_down]
    if slow:
        detail = f"{', '.join(slow)} had not come back when the run stopped waiting."
        yield Gap(detail, _advise_on_limit(servers.recovery))
    for overrun in servers.find_overruns("recovery"):
        if overrun.limit.kind != "set":  # else `exits` judges it
            yield Gap(overrun.detail, _advise_on_limit(overrun.limit))


def _advise_on_limit(limit: Limit) -> str:
    return f"Raise {limit.flag}, or set it to the time that you promise: a server that takes longer is then a finding."


def _need_the_whole_history(run: RecordedRun) -> Iterator[Gap]:
    servers = run.servers
    recorded = len(run.history.events)
    if run.find_marker(FINAL_READS) is None:
        yield Gap("The run ended before the final reads.", ADVICE_RERUN)
    elif servers is None or servers.events is None:
        yield Gap("Nothing shows that the run reached its end.", ADVICE_RERUN)
    elif recorded < servers.events:
        detail = f"The history has only {recorded:,} of the {servers.events:,} events that were recorded."
        yield Gap(detail, ADVICE_RERUN)


def _need_final_reads(run: RecordedRun) -> Iterator[Gap]:
    """A final read may be tried several times, and one success is enough."""
    operations = run.operations
    tried = set()
    answered = set()
    for row in np.flatnonzero(run.final).tolist():
        if operations.fs[operations.f[row]] in FINAL_READ_FUNCTIONS:
            request = (int(operations.f[row]), int(operations.key[row]), int(operations.argument[row]))
            tried.add(request)
            if operations.status[row] == OK:
                answered.add(request)
    failed_count = len(tried - answered)
    if tried and not answered:
        yield Gap(f"None of the {failed_count:,} final reads succeeded.", ADVICE_LOOK_OR_WAIT)
    elif failed_count:
        yield Gap(f"{failed_count:,} of {len(tried):,} final reads never succeeded.", ADVICE_LOOK_OR_WAIT)


def _need_a_healthy_cluster(run: RecordedRun) -> Iterator[Gap]:
    late = () if run.servers is None else run.servers.late
    excused = [node for node in run.plan.node_names() if node in run.may_stay_down or node in late]
    silent = [node for node in _find_silent_nodes(run) if node not in excused]
    lapsed = []
    if run.final_answers.serving:
        lapsed = [node for node in find_lapsed(run.history.events, run.final_answers) if node not in excused]

    if silent:
        yield Gap(f"{', '.join(silent)} answered none of the final reads, not even with an error.", ADVICE_LOOK_OR_WAIT)
    elif lapsed:
        detail = f"{', '.join(lapsed)} served reads before the faults, but none of the final reads."
        yield Gap(detail, ADVICE_LOOK_OR_WAIT)
    elif late:
        yield Gap(f"{', '.join(late)} served again only after the final reads.", is_tolerated=True)
    elif run.find_marker(NOT_WELL) is not None:
        if np.any(run.served & run.final):
            yield Gap("The cluster served again, but did not report itself healthy.", is_tolerated=True)
        else:
            yield Gap("The cluster did not recover.", ADVICE_LOOK_OR_WAIT)


def _need_writes_again(run: RecordedRun) -> Iterator[Gap]:
    """A cluster that only reads has not recovered. Writes during faults show nothing, and a lock may just be taken."""
    servers = run.servers
    if servers is not None and servers.wrote_only_new_key:
        detail = "After the final reads, the cluster accepted a write to a new key, but still refused the last write."
        yield Gap(detail, is_tolerated=True, caveat="only a new key could be written at the end")
        return
    if servers is None or servers.wrote_again or servers.find_overruns("recovery"):
        return  # further writes after the final reads have settled it
    if not np.any(run.served & run.final):
        return  # it does not even read
    refused = [op for op in refusals.list_last_refused(run.history.events) if op.f in (*WRITES, "txn")]
    tried_s = refusals.measure_undisturbed_s(refused, run.faults)
    patience_s = max(PATIENCE_S, servers.recovery.seconds if servers.recovery else 0.0)
    if len(refused) < refusals.REFUSALS_MIN or tried_s < patience_s:
        return
    since = f"after {(refused[0].time or 0) / 1e9:.1f} s"
    detail = f"The cluster accepted no write {since}, although clients tried for {tried_s:.0f} s outside the faults."
    own_faults = run.plan.list_own_faults()
    if run.may_stay_down or any(refusals.may_end_writes(fault, own_faults) for fault in run.faults):
        yield Gap(detail, is_tolerated=True, caveat=f"no write was accepted {since}")
    else:
        yield Gap(detail, "Look at the servers' logs, or raise --interval if they need longer to recover.")


def _need_no_stalled_part(run: RecordedRun) -> Iterator[Gap]:
    if run.servers is None or not run.servers.stalled:
        return
    detail = f"The cluster served at the end, but {run.servers.stalled}."
    if run.exits:
        detail += f" The last exit was on {describe_exit(run.exits[-1])}"
    yield Gap(detail, "Look at the servers' logs.")


def _find_silent_nodes(run: RecordedRun) -> list[str]:
    """Find the nodes that were asked several times in the final reads, and let every request time out."""
    operations = run.operations
    events = run.history.events
    timeouts = Counter[str]()
    responsive = set()
    for row in np.flatnonzero(run.final & (operations.completion >= 0)).tolist():
        node = events[int(operations.invoke[row])].node
        error = events[int(operations.completion[row])].error or ""
        if node is None:
            continue
        # A read that timed out may be reported as `fail` or as `info`. A poll may fail because nothing happened.
        may_be_unanswered = operations.status[row] == INFO or operations.fs[operations.f[row]] in HARMLESS_READS
        if may_be_unanswered and TIMEOUT.search(error):
            timeouts[node] += 1
        else:
            responsive.add(node)
    return sorted(node for node, count in timeouts.items() if count > 1 and node not in responsive)


def _need_equal_replicas(run: RecordedRun) -> Iterator[Gap]:
    if run.servers is not None:
        yield from replicas.find_gaps(run.servers, run.faults)


def _describe_audits(run: RecordedRun) -> str:
    return "" if run.servers is None else replicas.describe_agreement(run.servers)


def _describe_recovery(run: RecordedRun) -> str:
    """A product says whether it is healthy. Of the user's own server, little is known besides its answers."""
    if run.servers is not None and run.servers.find_overruns("recovery"):
        return ""
    refusing = run.final_answers.refusals
    if refusing and (run.plan.system == "own" or find_lapsed(run.history.events, run.final_answers)):
        return f"The cluster served at the end, but not at {', '.join(refusing)}."
    return "The cluster was healthy at the end."


# ── no server failed ─────────────────────────────────────────────────────────────────────────────────────────────────


def _need_watched_servers(run: RecordedRun) -> Iterator[Gap]:
    servers = run.servers
    if servers is None:
        yield Gap(f"Nothing says whether servers exited: {FILE} is missing or damaged.", ADVICE_RERUN)
        return
    if servers.exits is None:
        yield Gap("Exits of servers cannot be seen in this environment.", is_tolerated=True)
        return
    unwatched = sorted({server_exit.node for server_exit in servers.exits if server_exit.code is None})
    if unwatched:
        yield Gap(f"The process that watched the server of {', '.join(unwatched)} was killed.", ADVICE_RERUN)
    exited = {server_exit.node for server_exit in servers.exits if server_exit.back_s is None}
    unconfirmed = [node for node in run.plan.node_names() if servers.states.get(node) != RUNNING]
    explained = exited | {node for node in unconfirmed if node in run.may_stay_down or may_be_slow(node, servers)}
    unexplained = [node for node in unconfirmed if node not in explained]
    if unexplained:
        detail = f"The server of {', '.join(unexplained)} could not be confirmed to be running at the end."
        yield Gap(detail, ADVICE_RERUN)


def _need_enough_time_to_stop(run: RecordedRun) -> Iterator[Gap]:
    overruns = [] if run.servers is None else run.servers.find_overruns("stop")
    if overruns and overruns[0].limit.kind == "default":
        # Where services have roles, only what clients saw is judged, and to them this was a kill.
        yield Gap(overruns[0].detail, _advise_on_limit(overruns[0].limit), is_tolerated=run.plan.has_roles)


def _need_every_log(run: RecordedRun) -> Iterator[Gap]:
    if run.unread_logs:
        yield Gap(f"The log of {', '.join(run.unread_logs)} could not be read.", ADVICE_RERUN)


def _describe_exits(run: RecordedRun) -> str:
    if not run.exits:
        return "No server exited unasked."
    excuses = [find_excuse(server_exit, run.faults) for server_exit in run.exits]
    if not all(excuses):
        return ""  # an exit without an excuse is a violation, which `exits` reports
    first = describe_exit_status(run.exits[0])
    if len(excuses) == 1:
        return f"One server exited {excuses[0]}, which is allowed. {first}"
    return f"Servers exited {len(excuses):,} times, each for an allowed reason; the first {excuses[0]}. {first}"


# ── every promise was checked ────────────────────────────────────────────────────────────────────────────────────────


def _note_untested_promises(run: RecordedRun) -> Iterator[Gap]:
    for name, options in run.untested_promises.items():
        detail = f"The guarantee {name} was not checked: test it in another run, with {options}."
        yield Gap(detail, is_tolerated=True, caveat=f"{name} was not checked", rule=f"unchecked {name}")


def _note_checker_caveats(run: RecordedRun) -> Iterator[Gap]:
    for caveat in run.caveats:
        yield Gap(f"{caveat.capitalize()}.", is_tolerated=True, caveat=caveat, rule=caveat)


# ── the table ────────────────────────────────────────────────────────────────────────────────────────────────────────

NEEDS: Final[Mapping[str, tuple[Need, ...]]] = {
    "operations": (_need_every_kind_of_operation, _need_enough_successes, _need_fitting_answers, _need_service),
    "faults": (
        _need_every_kind_of_fault,
        _need_proven_faults,
        _need_unrefuted_faults,
        _need_affected_traffic,
        _need_operations_during_faults,
    ),
    "plan": (_note_untested_promises, _note_skipped_faults, _note_faults_without_proof, _note_checker_caveats),
    "leader": (_note_an_unchanged_leader,),
    "nodes": (_need_several_nodes,),
    "sessions": (_need_hops,),
    **dict.fromkeys(HOPS, ()),  # their gaps are those of "sessions"
    "upgrade": (_need_every_node_upgraded, _need_service_with_mixed_versions),
    "recovery": (
        _need_enough_time_to_recover,
        _need_the_whole_history,
        _need_final_reads,
        _need_a_healthy_cluster,
        _need_writes_again,
        _need_no_stalled_part,
    ),
    "replicas": (_need_equal_replicas,),
    "servers": (_need_enough_time_to_stop, _need_watched_servers, _need_every_log),
}

_DESCRIPTIONS: Final[Mapping[str, Callable[[RecordedRun], str]]] = {
    "operations": _describe_operations,
    "faults": _describe_faults,
    "leader": _describe_leaders,
    "nodes": _describe_nodes,
    **{guarantee: partial(_describe_hops, guarantee) for guarantee in HOPS},
    "upgrade": _describe_upgrade,
    "recovery": _describe_recovery,
    "replicas": _describe_audits,
    "servers": _describe_exits,
}
"""How a claim reads once it is shown. "" means that this run does not make it."""


def weigh_claims(run: RecordedRun) -> tuple[Claim, ...]:
    """List the claims of a run: each with a sentence if it is shown, and otherwise with its gaps."""
    if run.servers is not None and (overruns := run.servers.find_overruns("start")):
        # Nothing else has happened. If the limit is set, `exits` reports a violation.
        limit = overruns[0].limit
        if limit.kind == "set":
            return (Claim(name="operations", gaps=(Gap("No operation was sent.", rule="start"),)),)
        return (Claim(name="servers", gaps=(Gap(overruns[0].detail, _advise_on_limit(limit), rule="start"),)),)
    claims = []
    for name, needs in NEEDS.items():
        gaps = tuple(_with_rule(gap, need) for need in needs for gap in need(run))
        if gaps:
            claims.append(Claim(name=name, gaps=gaps))
        elif name in _DESCRIPTIONS:
            sentence = _DESCRIPTIONS[name](run)
            if sentence:
                claims.append(Claim(name=name, shown=sentence))
    return tuple(claims)


def _with_rule(gap: Gap, need: Need) -> Gap:
    return replace(gap, rule=gap.rule or need.__name__.removeprefix("_need_").removeprefix("_note_"))
