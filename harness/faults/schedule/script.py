"""The generator that starts and stops the faults of a list. Like all generators, it is an immutable value.

    waiting ──▶ starting ──▶ active ──▶ stopping ──▶ over
       ▲─rejected──┤            ▲───rejected──┘
                   └──▶ given up

A fault waits for one of three things (`plan/script.py` explains the fields):

    a time               `at_s`, from the beginning of the main phase
    a trigger            `after`
    the fault before it  `cue`, in a scenario. A scenario's first fault waits until the system serves again

The faults of a scenario overlap as they are listed. Any other fault waits until none outside a scenario is active or,
if faults may overlap, none of its type. A fault's duration counts from the end of its injection, or from its `until`.
On real nodes, a sampled fault or scenario also waits until the cluster is ready after the previous one.

The nemesis does one thing at a time, in chronological order. If several things are overdue, stops come first. An
operation that it rejects, for example because there is no leader, is retried. The history records each rejection.

>>> from splitbrain.generator.simulate import quick
>>> script = FaultScript.of([PlannedFault(kind="kill", at_s=1.0, duration_s=0.5)], Lifecycle(), time_limit_s=10)
>>> [(op.f, op.time) for op in quick(script, concurrency=1) if op.type == "invoke"]
[('start-kill', 1000000000), ('stop-kill', 1500000000)]
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import groupby, takewhile
from typing import Any, Final, Literal, NamedTuple

import msgspec
from msgspec.structs import replace

from splitbrain.generator import BUSY, Context, Generator, Pending
from splitbrain.generator.timing import SECOND_NS
from splitbrain.harness.faults.catalogue import find_fault
from splitbrain.harness.faults.schedule.pacing import HIDDEN_ELECTION_SHARE, USUAL_OUTAGE_NS, Pace, to_ns
from splitbrain.history.functions import may_write
from splitbrain.history.op import AUDITING, CLAIMS, LEADER_SEEN, NEMESIS, Op, build_fault_op
from splitbrain.interfaces.lifecycle import Lifecycle
from splitbrain.observations.faults import NOTHING_TO_HEAL
from splitbrain.observations.profile import is_guess
from splitbrain.plan.script import PlannedFault

AWAITING_EVENT: Final = Pending(2**62)
"""Waits for an event that may never come; the phase's time limit ends the wait."""
RETRY_NS: Final = SECOND_NS // 2
"""Delay before retrying a fault that could not be injected or healed."""
HEAL_RETRIES: Final = 2
"""After this many further errors, a fault is left to the final heal."""
VERIFICATION_NS: Final = 2 * SECOND_NS
"""How long a fault on real nodes needs to collect its evidence."""
BLOCKED_LEADER_S: Final = 12.0
"""How long the first isolation lasts if the old leader keeps its claim, but acknowledges nothing. It may be waiting for
its replicas, and later continue without them: MySQL's semi-synchronous replication does so after 10 s."""
TRIGGERED: Final = "trigger"
"""The `f` of the event that announces a trigger. Its value holds the fault's index in the list."""
WITHDRAWN: Final = "trigger-withdrawn"
"""Likewise, for a crash point whose fault did not start in time. The fault waits for its trigger again."""
CLUSTER_READY: Final = "cluster-ready"
"""The `f` of the event that announces that the cluster has recovered from the faults so far."""
NO_SUCCESSOR: Final = "no_successor"
"""A field of the operation that heals a fault with `wait_s`: true if no successor came, though it had time to."""
RETRIED: Final = "retried"
"""Likewise: true if another attempt follows, provided that the list has one."""

Stage = Literal["waiting", "starting", "active", "stopping", "over", "given up"]
_INJECTED: Final[tuple[Stage, ...]] = ("active", "stopping", "over")


class FaultState(msgspec.Struct, frozen=True, kw_only=True):
    """The progress of one fault. Times are on the history's clock; None means not yet.

    Attributes:
        previous: The index of the fault before it in its scenario; None if there is none.
        triggered_ns, trigger_node: When and where its trigger fired.
        not_before_ns: Its next start or stop is not tried before this time.
        tried_ns: The first attempt to start it.
        rejections: How often its start was rejected.
        failed_heals: How often healing it has ended with an error.
        began_ns, ended_ns: When it took effect, and when it was healed. Both are set when it is given up.
        node: The first node that it affected.
        leader: The leader when it took effect. Of several leaders, the one that it affected; None unless it affected
            exactly one.
        elected_ns, served_ns: When another leader was seen, and when another node acknowledged a write after that.
        served_alone_ns: When `node` first acknowledged a write after `served_ns`, although it is partitioned.
        missed_writes, missed_ns: How many writes other nodes have acknowledged since it took effect, up to the fault's
            `writes`, and when the last of these was.
        lagged_ns: When it had missed all of them.
        recovered_ns: For the cue "recovered": when a write was acknowledged after the earlier faults had ended.
    """

    stage: Stage = "waiting"
    previous: int | None = None
    triggered_ns: int | None = None
    trigger_node: str | None = None
    not_before_ns: int = 0
    tried_ns: int | None = None
    rejections: int = 0
    failed_heals: int = 0
    began_ns: int | None = None
    ended_ns: int | None = None
    node: str | None = None
    leader: str | None = None
    elected_ns: int | None = None
    served_ns: int | None = None
    served_alone_ns: int | None = None
    missed_writes: int = 0
    missed_ns: int = 0
    lagged_ns: int | None = None
    recovered_ns: int | None = None


class Due(NamedTuple):
    """When a fault is to start or stop, and its index in the list. The earliest sorts first."""

    at_ns: int
    fault: int


class FaultScript(msgspec.Struct, frozen=True, kw_only=True):
    """Emits the starts and stops of listed faults, by the rules in the module docstring. Build it with `of`.

    Attributes:
        overlap, keeps_pauses: See `of`.
        elect_s: As in `Lifecycle`.
        end_ns: When the main phase ends.
        states: By index in `faults`, the progress of the current scenario's faults, and of those outside scenarios.
        next_start, next_stop: The earliest of each, as of the last event; None if no fault has a time.
        scenario: The indexes of the current scenario's faults; empty after the last scenario.
        later_scenarios: Likewise, for each scenario that has not begun.
        follows_system: Whether some faults wait for elections and writes. The script then needs `LEADER_SEEN` events.
        awaits_ready: Whether faults wait for `CLUSTER_READY` events.
        unready_ns: When the first fault or scenario ended since the last such event; None if none has.
        last_healed: The index of the fault outside a scenario that ended last.
        awaiting_successor: The indexes of the faults outside scenarios that have an `until`, and are active.
        healed_ns: When the previous scenario ended.
        recovered_ns: When a write succeeded after that; None if none has.
        waits_for_audit: Whether an audit of the replicas holds up the next scenario.
        leaders: The leader that was seen last, or that of each shard.
        claimants: The nodes that currently claim to be leaders.
        is_leader_hidden: Whether no leader can be seen in this system.
        is_leader_guessed: Whether the system does not report its leaders, so that a successor is only a guess.
        writers: The processes whose write began after a scenario's last start or stop. Only their success shows that
            the system serves now.
    """

    faults: tuple[PlannedFault, ...]
    overlap: bool
    keeps_pauses: bool
    elect_s: float
    end_ns: int
    states: Mapping[int, FaultState]
    next_start: Due | None = None
    next_stop: Due | None = None
    scenario: tuple[int, ...] = ()
    later_scenarios: tuple[tuple[int, ...], ...]
    follows_system: bool
    awaits_ready: bool
    unready_ns: int | None = None
    last_healed: int | None = None
    awaiting_successor: frozenset[int] = frozenset()
    pace: Pace
    healed_ns: int = 0
    recovered_ns: int | None = None
    waits_for_audit: bool = False
    leaders: frozenset[str] = frozenset()
    claimants: frozenset[str] = frozenset()
    is_leader_hidden: bool = False
    is_leader_guessed: bool = False
    writers: frozenset[int | str] = frozenset()

    @classmethod
    def of(
        cls,
        faults: Sequence[PlannedFault],
        lifecycle: Lifecycle,
        time_limit_s: float,
        *,
        overlap: bool = False,
        keeps_pauses: bool = False,
        is_real: bool = False,
    ) -> FaultScript:
        """Build the script for a system with this `lifecycle`, and a main phase of this length.

        Args:
            overlap: Whether faults of different types may be active at the same time, outside scenarios too.
            keeps_pauses: Whether a timed fault that ends late delays the next by as much, once every type has happened.
                A system that is slow to recover from a scenario then also serves for longer than that took.
            is_real: Whether the nodes are real, so that pauses cost time (`pacing.py`).
        """
        in_scenarios = [index for index, fault in enumerate(faults) if fault.scenario]
        scenarios = groupby(in_scenarios, key=lambda index: faults[index].scenario)
        script = cls(
            faults=tuple(faults),
            overlap=overlap,
            keeps_pauses=keeps_pauses,
            elect_s=lifecycle.elect_s,
            end_ns=to_ns(time_limit_s),
            states={index: FaultState() for index, fault in enumerate(faults) if not fault.scenario},
            later_scenarios=tuple(tuple(indexes) for _, indexes in scenarios),
            follows_system=bool(in_scenarios) or any(fault.until for fault in faults),
            awaits_ready=is_real and keeps_pauses and (bool(in_scenarios) or not overlap),
            pace=Pace.of(lifecycle, time_limit_s, is_real=is_real),
        )
        return script._begin_next_scenario(0)._plan_next()

    # ── what happens next ────────────────────────────────────────────────────────────────────────────────────────────

    @property
    def has_triggers(self) -> bool:
        """Whether some faults wait for an event or a file system call."""
        return any(fault.after is not None for fault in self.faults)

    def find_before_follow_ups(self) -> frozenset[int]:
        """Return the indexes of all but the last fault of each scenario that has a follow-up (the cue "recovered")."""
        indexes: set[int] = set()
        for scenario in (self.scenario, *self.later_scenarios):
            if any(self.faults[index].cue == "recovered" for index in scenario):
                indexes.update(scenario[:-1])
        return frozenset(indexes)

    def op(self, ctx: Context) -> tuple[Op | Pending, Generator] | None:
        """Emit the next start or stop."""
        if not ctx.is_free(NEMESIS):
            return BUSY, self
        chosen = self._choose_next(ctx.time_ns)
        if chosen is None:
            # After the last scenario, too, the phase continues. Healing must begin at the same time whether the
            # clients' operations are sampled or listed, or the run would not be reproducible.
            if self.follows_system or any(state.stage == "waiting" for state in self.states.values()):
                return AWAITING_EVENT, self
            return None
        at_ns = max(chosen.at_ns, ctx.time_ns)
        if self.follows_system and at_ns > ctx.time_ns:
            return Pending(at_ns), self  # an election or a write may still change the time

        index = chosen.fault
        state = self.states[index]
        kind = self.faults[index].kind
        if state.stage == "waiting":
            op = build_fault_op("start", kind, self._build_start_value(index), at_ns)
            tried_ns = at_ns if state.tried_ns is None else state.tried_ns
            state = replace(state, stage="starting", tried_ns=tried_ns)
        else:
            op = build_fault_op("stop", kind, self._build_stop_value(index), at_ns)
            state = replace(state, stage="stopping")
        return op, self._with_state(index, state)

    def _choose_next(self, now_ns: int) -> Due | None:
        """Return the earlier of the next start and the next stop."""
        start = self.next_start
        stop = self.next_stop
        if start is None or stop is None:
            return start or stop
        # Everything overdue counts as due now. Then the stop comes first, because the start may need what it releases.
        return stop if stop.at_ns <= max(start.at_ns, now_ns) else start

    def _plan_next(self) -> FaultScript:
        """Find the next start and the next stop. Only an event changes them, and `op` is called far more often."""
        active_kinds = self._find_kinds(("starting", "active", "stopping"))
        injected_kinds = self._find_kinds(_INJECTED)
        is_first = not self._find_kinds(("over", "active"))
        starts = []
        stops = []
        for index, state in self.states.items():
            if state.stage == "waiting" and not self._is_blocked(index, active_kinds):
                start_ns = self._find_start_ns(index, is_first=is_first)
                if start_ns is None:
                    continue
                start_ns = max(start_ns, state.not_before_ns)
                if not self._is_too_late(index, start_ns, injected_kinds):
                    starts.append(Due(start_ns, index))
            elif state.stage == "active":
                stop_ns = self._find_stop_ns(index)
                if stop_ns is not None:
                    stops.append(Due(max(stop_ns, state.not_before_ns), index))
        return replace(self, next_start=min(starts, default=None), next_stop=min(stops, default=None))

    def _is_too_late(self, index: int, start_ns: int, injected_kinds: set[str]) -> bool:
        """Whether a sampled fault could not be verified before the end. The first of its type is tried anyway."""
        fault = self.faults[index]
        if not self.awaits_ready:
            return False
        if not fault.scenario:
            return fault.kind in injected_kinds and start_ns > self.end_ns - VERIFICATION_NS
        if index != self.scenario[0] or self._is_first_failover(self.scenario):
            return False
        # An election that the final heal interrupts shows little, and delays the recovery.
        has_time = start_ns + (self.pace.longest_election_ns or 0) <= self.end_ns
        return not has_time and {fault.kind for fault in self.faults[:index]} >= self._list_scenario_kinds()

    def _list_scenario_kinds(self) -> set[str]:
        return {self.faults[index].kind for index in self.scenario}

    def _is_first_failover(self, scenario: Sequence[int]) -> bool:
        return any(self.faults[index].is_first_failover for index in scenario)

    def _find_kinds(self, stages: Sequence[Stage]) -> set[str]:
        """Return the types of the faults outside scenarios that are in one of these stages."""
        kinds = set()
        for index, state in self.states.items():
            if state.stage in stages and not self.faults[index].scenario:
                kinds.add(self.faults[index].kind)
        return kinds

    def _is_blocked(self, index: int, active_kinds: set[str]) -> bool:
        """Whether another fault must end before this one starts. Two partitions cannot be verified separately."""
        fault = self.faults[index]
        if fault.scenario:
            # A fault that lasts until the last one has started cannot end first.
            unfinished = [other for other in self.scenario if other < index and self.states[other].ended_ns is None]
            return any(
                self.faults[other].kind == fault.kind and self.faults[other].until != "last" for other in unfinished
            )
        if self.overlap:
            return fault.kind in active_kinds
        return bool(active_kinds)

    def _find_start_ns(self, index: int, *, is_first: bool) -> int | None:
        """Return when a fault starts, unless an event changes that; None while it waits for an event."""
        fault = self.faults[index]
        state = self.states[index]
        if fault.after is not None:
            if state.triggered_ns is None:
                return None
            return state.triggered_ns + to_ns(fault.after.delay_s)
        if state.previous is not None and fault.cue == "recovered":
            healed_ns = self._find_healed_ns(index)
            if healed_ns is None:
                return None
            return (state.recovered_ns or healed_ns + self._limit_recovery_ns(state.previous)) + to_ns(fault.at_s)
        if state.previous is not None:
            return self._find_start_after(self.states[state.previous], fault)
        start_ns = self._find_start_after_recovery(fault) if fault.scenario else to_ns(fault.at_s)
        is_first_sampled = self.keeps_pauses and not fault.scenario and is_first
        if is_first_sampled and self.waits_for_audit:
            start_ns = max(start_ns, self.pace.wait_max_ns)  # the replicas do not show a write yet
        if self.unready_ns is None:
            return start_ns
        # A cluster that never becomes ready delays faults only once. Overtime, just after the end, does not wait.
        return max(start_ns, min(self.unready_ns + self.pace.recover_ns, self.end_ns + SECOND_NS))

    def _find_start_after(self, previous: FaultState, fault: PlannedFault) -> int | None:
        """Return the time `at_s` after a fault's cue, which is an event of the fault before it."""
        delay_ns = to_ns(fault.at_s)
        if fault.cue == "replaced":
            if previous.served_ns is None:
                # If the previous fault ends without a successor, this one is due immediately, and is then given up.
                return previous.ended_ns
            start_ns = previous.served_ns + delay_ns
            if fault.until and start_ns + self.pace.spare_ns > self.end_ns:
                # The final heal would heal it before the election, and a store without a disk need not survive that.
                return None
            return start_ns
        if fault.cue == "lagged":
            cue_ns = self._find_lagged_ns(previous)
        elif fault.cue == "suspected" and previous.began_ns is not None:
            cue_ns = previous.began_ns + (self.pace.longest_election_ns or 0)
        else:
            cue_ns = previous.began_ns if fault.cue == "started" else previous.ended_ns
        if cue_ns is None:
            return None
        return cue_ns + delay_ns

    def _find_healed_ns(self, index: int) -> int | None:
        """Return when all faults before this one in the scenario had ended; None if some have not."""
        ends_ns = [self.states[other].ended_ns for other in self.scenario if other < index]
        return None if None in ends_ns else max(filter(None, ends_ns), default=0)

    def _limit_recovery_ns(self, previous: int) -> int:
        """Return how long to wait for a write after a fault. A damaged server may reject all until it is restarted."""
        if find_fault(self.faults[previous].kind).damage == "until restarted":
            return min(self.pace.recover_ns, self.pace.spare_ns)
        return self.pace.recover_ns

    def _find_last(self, index: int) -> int:
        """Return the last fault of the scenario that can overlap this one: a wait for recovery separates them."""
        later = (other for other in self.scenario if other > index and self.faults[other].until != "healed")
        return max(takewhile(lambda other: self.faults[other].cue != "recovered", later), default=index)

    def _find_lagged_ns(self, state: FaultState) -> int | None:
        """Return when a fault's node had lagged enough, or when the wait for that ends; None before the fault."""
        if state.lagged_ns is not None or state.began_ns is None:
            return state.lagged_ns
        if state.ended_ns is not None:
            return state.ended_ns
        stalled_ns = max(state.began_ns, state.missed_ns) + self.pace.elect_ns
        return min(stalled_ns, state.began_ns + self.pace.wait_max_ns)

    def _find_start_after_recovery(self, fault: PlannedFault) -> int:
        """Return when a scenario begins: a pause after the system serves again, or after that wait times out."""
        ready_ns = self.recovered_ns
        if ready_ns is None:
            ready_ns = self.healed_ns + self.pace.recover_ns
        pause_ns = max(to_ns(fault.at_s), self.pace.limit_rest_ns(self.recovered_ns))
        if self.keeps_pauses and self.healed_ns and self.recovered_ns is not None:
            pause_ns = max(pause_ns, 2 * (self.recovered_ns - self.healed_ns) - USUAL_OUTAGE_NS)
        start_ns = ready_ns + min(pause_ns, self.pace.wait_max_ns)
        if self.waits_for_audit:
            return max(start_ns, self.healed_ns + self.pace.wait_max_ns)
        return start_ns

    def _find_stop_ns(self, index: int) -> int | None:
        """Return when an active fault is healed; None if it waits for another fault, or for the final heal."""
        duration_s = self.faults[index].duration_s
        until_ns = self._find_until_ns(index)
        if duration_s is None or until_ns is None:
            return None
        if self._lacks_successor(index):
            return until_ns
        return until_ns + to_ns(duration_s)

    def _find_until_ns(self, index: int) -> int | None:
        """Return when an active fault's `until` event happened, or when the wait for it times out."""
        fault = self.faults[index]
        state = self.states[index]
        assert state.began_ns is not None
        if not fault.until:
            return state.began_ns
        if fault.until == "lagged":
            return self._find_lagged_ns(state)
        if fault.until == "last":
            return self.states[self._find_last(index)].began_ns
        if fault.until == "healed":
            ends_ns = [self.states[other].ended_ns for other in self.scenario if self.faults[other].until != "healed"]
            return None if None in ends_ns else max([state.began_ns, *filter(None, ends_ns)])
        # If no leader can be seen, an acknowledged write is the only sign of an election.
        waits_for_election = fault.until == "elected" and not self.is_leader_hidden
        event_ns = state.elected_ns if waits_for_election else state.served_ns
        if event_ns is None or self._may_hide_split_brain(index):
            limit_ns = state.began_ns + self.pace.limit_wait_ns(fault)
            if fault.is_first_failover and state.elected_ns is not None and not self.is_leader_guessed:
                # Clients may be unable to reach the successor.
                return min(limit_ns, state.elected_ns + self.pace.wait_max_ns)
            return limit_ns
        if fault.is_first_failover:
            # The isolated node has timeouts of its own, after which it may continue without a quorum.
            hold_ns = min(to_ns(self.elect_s), self.pace.wait_max_ns // 2)
            if state.node in self.claimants and state.served_alone_ns is None:
                hold_ns = to_ns(min(fault.wait_s, max(BLOCKED_LEADER_S, self.elect_s)))
            return max(event_ns, state.began_ns + hold_ns, state.served_alone_ns or 0)
        if self.is_leader_hidden:
            return max(event_ns, state.began_ns + round(self.pace.elect_ns * HIDDEN_ELECTION_SHARE))
        return event_ns

    def _may_hide_split_brain(self, index: int) -> bool:
        """Whether an attempt at the first failover must last its whole wait.

        If the isolated node still acknowledges writes, an election would cause a split brain. Only the system itself
        can confirm that election: the traffic among the other nodes may look like one much earlier.
        """
        state = self.states[index]
        is_replaced = state.served_ns is not None and state.served_alone_ns is None
        return self.faults[index].is_first_failover and self.is_leader_guessed and not is_replaced

    def _build_start_value(self, index: int) -> dict[str, Any]:
        """Return the value of the operation that starts a fault. `FaultNemesis` explains its fields."""
        state = self.states[index]
        value: dict[str, Any] = {"planned": index}
        same_node = state.trigger_node if state.previous is None else self.states[state.previous].node
        if self.faults[index].cue == "recovered":
            same_node = self.states[self.scenario[0]].node
        if same_node is not None:
            value["node"] = same_node
        if self._has_missed_start_event(index):
            value["missed"] = "no successor of the leader was seen"
        return value

    def _build_stop_value(self, index: int) -> dict[str, Any]:
        value: dict[str, Any] = {"planned": index}
        if self._lacks_successor(index):
            value[NO_SUCCESSOR] = True
        if self.faults[index].is_first_failover and self._needs_another_attempt():
            value[RETRIED] = True
        return value

    def _lacks_successor(self, index: int) -> bool:
        """Whether an attempt at the first failover has had no election, although its wait is long enough for one."""
        has_time = self.faults[index].wait_s >= self.elect_s > 0
        return has_time and self.states[index].elected_ns is None and not self.is_leader_hidden

    def _has_missed_start_event(self, index: int) -> bool:
        previous_index = self.states[index].previous
        if previous_index is None or self.faults[index].cue != "replaced":
            return False
        previous = self.states[previous_index]
        return previous.elected_ns is None or previous.served_ns is None

    # ── what has happened to a fault ─────────────────────────────────────────────────────────────────────────────────

    def update(self, ctx: Context, event: Op) -> Generator:
        if event.process == NEMESIS:
            return self._follow_nemesis(event)._plan_next()
        if (self.scenario or self.awaiting_successor) and may_write(event):
            return self._follow_write(event)
        return self

    def _follow_nemesis(self, event: Op) -> FaultScript:
        if event.type == "invoke" or not isinstance(event.value, dict):
            return self
        now_ns = event.time or 0
        if event.f == AUDITING:
            return replace(self, waits_for_audit=event.value["running"])
        if event.f == CLUSTER_READY:
            if self.unready_ns is None or self.last_healed is None:
                return replace(self, unready_ns=None)
            return replace(self, unready_ns=None)._keep_pause(self.last_healed, now_ns)
        if event.f == CLAIMS:
            return replace(self, claimants=frozenset(event.value["nodes"]))
        if event.f == LEADER_SEEN:
            return self._follow_leaders(event.value, now_ns)
        index = event.value.get("planned")
        if not isinstance(index, int) or index not in self.states:
            return self

        if event.f == WITHDRAWN:
            return self._with_state(index, FaultState())
        if event.f == TRIGGERED:
            if self.states[index].stage != "waiting":
                return self
            return self._with_state(index, FaultState(triggered_ns=now_ns, trigger_node=event.value.get("node")))
        script = self._with_state(index, self._find_state_after(index, event))
        if self.faults[index].scenario:
            return script._advance_scenario(index, now_ns)
        stage = script.states[index].stage
        if self.faults[index].until:
            others = self.awaiting_successor - {index}
            awaiting = others | {index} if stage == "active" else others
            script = replace(script, awaiting_successor=awaiting, writers=frozenset())
        if self.keeps_pauses and stage == "over":
            return replace(script, last_healed=index)._await_ready(now_ns)._keep_pause(index, now_ns)
        return script

    def _await_ready(self, now_ns: int) -> FaultScript:
        return replace(self, unready_ns=now_ns) if self.awaits_ready and self.unready_ns is None else self

    def _find_state_after(self, index: int, completion: Op) -> FaultState:
        """Return a fault's state after the nemesis has completed its start or stop."""
        state = self.states[index]
        now_ns = completion.time or 0
        if completion.type == "fail" and completion.error != NOTHING_TO_HEAL:
            retry_ns = now_ns + RETRY_NS
            if state.stage == "stopping":
                return replace(state, stage="active", not_before_ns=retry_ns)
            if self._gives_up(index, now_ns):
                return replace(state, stage="given up", began_ns=now_ns, ended_ns=now_ns)
            return replace(state, stage="waiting", not_before_ns=retry_ns, rejections=state.rejections + 1)
        if state.stage == "stopping" and completion.type == "info" and state.failed_heals < HEAL_RETRIES:
            return replace(state, stage="active", not_before_ns=now_ns + RETRY_NS, failed_heals=state.failed_heals + 1)
        if state.stage != "starting":
            return replace(state, stage="over", ended_ns=now_ns)

        nodes = completion.value.get("nodes")
        node = nodes[0] if nodes else None
        # A successor may have been seen during the injection. Then the leader that was targeted is already replaced.
        has_targeted_leader = completion.value.get("roles") == ["leader"]
        only_leader = min(self.leaders) if len(self.leaders) == 1 else None
        leader = node if has_targeted_leader else only_leader
        state = replace(state, stage="active", began_ns=now_ns, node=node, leader=leader)
        if leader is not None and self.leaders and leader not in self.leaders:
            return replace(state, elected_ns=now_ns)
        return state

    def _gives_up(self, index: int, now_ns: int) -> bool:
        """Whether to stop retrying a rejected start. It is tried for as long as an election may take."""
        fault = self.faults[index]
        state = self.states[index]
        if fault.scenario:
            trying_ns = now_ns - (state.tried_ns or 0)
            return self._has_missed_start_event(index) or trying_ns >= self.pace.elect_ns
        if not self._was_injected(fault.kind):
            return False  # a run that misses one of its types is untested
        is_crash_point = fault.after is not None and fault.after.is_file_syscall  # it is too late
        return is_crash_point or state.rejections >= round(self.elect_s * SECOND_NS / RETRY_NS)

    def _was_injected(self, kind: str) -> bool:
        return kind in self._find_kinds(_INJECTED)

    def _advance_scenario(self, index: int, now_ns: int) -> FaultScript:
        """Learn from a start or stop in the current scenario. If that is over now, begin the next."""
        state = self.states[index]
        pace = self.pace
        has_waited_without_election = (
            state.stage == "over" and self.faults[index].until == "served" and state.elected_ns is None
        )
        if has_waited_without_election and not self.is_leader_hidden:
            pace = pace.without_election()
        script = replace(self, pace=pace, writers=frozenset())
        if all(self.states[other].ended_ns is not None for other in self.scenario):
            return script._await_ready(now_ns)._begin_next_scenario(now_ns)
        return script

    def _begin_next_scenario(self, now_ns: int) -> FaultScript:
        states = {index: state for index, state in self.states.items() if index not in self.scenario}
        later = self.later_scenarios
        while later and self._is_first_failover(later[0]) and not self._needs_another_attempt():
            later = later[1:]
        scenario = later[0] if later else ()
        previous = None
        for index in scenario:
            states[index] = FaultState(previous=previous)
            previous = index
        return replace(
            self,
            states=states,
            scenario=scenario,
            later_scenarios=later[1:],
            healed_ns=now_ns,
            recovered_ns=None,
        )

    def _needs_another_attempt(self) -> bool:
        """Whether to try the first failover again after the current scenario: once more, or on each node in turn."""
        attempts = [index for index, fault in enumerate(self.faults) if fault.is_first_failover]
        if self.is_leader_hidden:
            has_turns = len(attempts) > 2  # only a run without a fixed time limit has them
            return self.is_leader_guessed and has_turns
        is_retry = any(index in self.scenario for index in attempts[1:])
        if is_retry:
            return False
        has_failed_over = any(self.states[index].elected_ns is not None for index in self.scenario)
        return not has_failed_over or any(map(self._may_hide_split_brain, self.scenario))

    def _keep_pause(self, healed_index: int, healed_ns: int) -> FaultScript:
        """Delay the fault that follows the one just healed, so that it gets its planned pause."""
        healed = self.faults[healed_index]
        successors = self._find_waiting_after(healed_index)
        if not successors:
            return self
        first = successors[0]
        # A delay could push a type that has not happened yet beyond the end of the run.
        remaining_kinds = {fault.kind for fault in self.faults[first:]}
        if not all(self._was_injected(kind) for kind in remaining_kinds):
            return self

        pause_s = self.faults[first].at_s - healed.at_s - (healed.duration_s or 0.0)
        earliest_ns = max(healed_ns + to_ns(pause_s), self.states[first].not_before_ns)
        # Delay the later faults too where necessary, so that none overtakes the first.
        states = dict(self.states)
        for index in successors:
            state = states[index]
            states[index] = replace(state, not_before_ns=max(state.not_before_ns, earliest_ns))
        return replace(self, states=states)

    def _find_waiting_after(self, index: int) -> list[int]:
        """Return the later faults that wait for their time, and cannot be active together with this one."""
        kind = self.faults[index].kind
        indexes = []
        for later in range(index + 1, len(self.faults)):
            fault = self.faults[later]
            is_exclusive = not self.overlap or fault.kind == kind
            if is_exclusive and fault.is_timed and self.states[later].stage == "waiting":
                indexes.append(later)
        return indexes

    def _with_state(self, index: int, state: FaultState) -> FaultScript:
        return replace(self, states={**self.states, index: state})

    # ── what the system has done ─────────────────────────────────────────────────────────────────────────────────────

    def _follow_write(self, event: Op) -> FaultScript:
        if event.type == "invoke":
            return replace(self, writers=self.writers | {event.process})
        if event.type != "ok":
            return replace(self, writers=self.writers - {event.process})
        now_ns = event.time or 0
        pace = self.pace.with_write(now_ns)
        if event.process not in self.writers:
            return replace(self, pace=pace)
        is_between_scenarios = bool(self.scenario) and self.states[self.scenario[0]].stage == "waiting"
        if is_between_scenarios and self.recovered_ns is None:
            return replace(self, pace=pace.with_recovery(), recovered_ns=now_ns)._plan_next()
        if is_between_scenarios:
            pace = pace.with_write_in_pause(event.node, now_ns)
        states = dict(self.states)
        for index in (*self.scenario, *self.awaiting_successor):
            state = states[index]
            # In a split brain, the old leader acknowledges writes too.
            is_from_old_leader = state.leader is not None and event.node == state.leader
            has_successor = (state.elected_ns is not None and not is_from_old_leader) or self.is_leader_hidden
            if state.stage == "active" and has_successor and state.served_ns is None:
                state = replace(state, served_ns=now_ns)
            is_partitioned = state.stage == "active" and find_fault(self.faults[index].kind).effect == "partitions"
            if is_partitioned and state.served_ns and event.node == state.node and state.served_alone_ns is None:
                state = replace(state, served_alone_ns=now_ns)
            writes = self.faults[index].writes
            if state.stage == "active" and state.missed_writes < writes and event.node != state.node:
                missed_writes = state.missed_writes + 1
                lagged_ns = now_ns if missed_writes == writes else None
                state = replace(state, missed_writes=missed_writes, missed_ns=now_ns, lagged_ns=lagged_ns)
            awaits_recovery = self.faults[index].cue == "recovered" and state.recovered_ns is None
            if awaits_recovery and self._find_healed_ns(index) is not None:
                state = replace(state, recovered_ns=now_ns)
            states[index] = state
        return replace(self, pace=pace, states=states)._plan_next()

    def _follow_leaders(self, leader_event: Mapping[str, Any], now_ns: int) -> FaultScript:
        leaders = frozenset(leader_event.get("leaders") or filter(None, [leader_event["node"]]))
        pace = self.pace
        states = dict(self.states)
        for index in (*self.scenario, *self.awaiting_successor):
            state = states[index]
            is_successor = bool(leaders) and state.leader not in leaders
            if state.stage == "active" and state.elected_ns is None and is_successor:
                states[index] = replace(state, elected_ns=now_ns)
                until = self.faults[index].until
                is_leader_lagging = until == "lagged" and state.node == state.leader
                if state.began_ns is not None and (until in ("elected", "served") or is_leader_lagging):
                    pace = pace.with_election(now_ns - state.began_ns)
        is_guessed = is_guess(leader_event)
        return replace(
            self, leaders=leaders, is_leader_hidden=not leaders, is_leader_guessed=is_guessed, pace=pace, states=states
        )
