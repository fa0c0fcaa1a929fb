"""Lists the faults of a run as a series of trials. A *trial* is a burst or a named scenario, and often a follow-up:

    ├─ burst ─┤ recovery, acknowledged writes ├─ follow-up ─┤ recovery, pause ├─ next burst ─┤

A *burst* is one to four random faults, which overlap or follow at the moment of a heal. A few bursts in a row share
their fault types, because many types at once mask each other (Groce et al., Swarm Testing, ISSTA 2012).

Damage often stays hidden while a node has the data in memory, or while it is a follower. The follow-up exposes it with
a restart, or with a failover to that node.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Hashable, Iterator, Mapping, Sequence
from itertools import cycle
from typing import Final

from msgspec.structs import replace

from splitbrain.harness.campaigns.hunt import constraints
from splitbrain.harness.campaigns.hunt.dimensions import BURST_FAULTS, Choice
from splitbrain.harness.campaigns.hunt.sampler import Candidate, Sampler
from splitbrain.harness.campaigns.hunt.subject import Subject
from splitbrain.harness.faults.disk import nodes_to_damage
from splitbrain.harness.faults.fault import FaultKind, sample_log_uniform
from splitbrain.harness.faults.links import DELAYING_KINDS, RANGES
from splitbrain.harness.faults.schedule.scenarios import (
    ELECTION_S_MIN,
    FAULTS_MAX,
    JUMP_MS,
    PAUSE_S,
    SCENARIOS,
    STALE_READS_S,
    FaultMaker,
)
from splitbrain.harness.faults.shapes import FROM_COORDINATORS, FROM_REPLICAS
from splitbrain.harness.faults.targets import GROUP_TARGETS, SPARED, VOTER
from splitbrain.interfaces.options import unprefix_options
from splitbrain.observations.profile import Profile
from splitbrain.plan import Plan
from splitbrain.plan.groups import COORDINATOR
from splitbrain.plan.script import BRIEF_LAG_WRITES, SAME_NODE, SERVING, PlannedFault
from splitbrain.randomness.streams import Random

BURST_SIZES: Final = (1, 1, 2, 2, 2, 3, 4)
BURSTS_PER_GROUP: Final = 3
GROUPS_PER_SCENARIO: Final = 4
"""Fewer in a simulated run, which is short, and beside the faults of a product, which no burst has."""
TARGETS: Final = {"leader": 3.0, "one": 2.0, "all": 2.0}
QUORUM_TARGETS: Final = {"leader": 4.0, VOTER: 3.5, "all": 1.0, "followers": 0.5, "majority": 0.3}
"""The weight of each target, in a cluster without and with a majority."""
NODE_TARGETS: Final = ("leader", "one", VOTER, SAME_NODE)
SHAPES: Final = {"auto": 4.0, "mute": 2.0, "deaf": 1.0, "bridge": 0.5}
SHAPES_WITH_COORDINATORS: Final = {FROM_COORDINATORS: 3.0, FROM_REPLICAS: 2.0}
ELECTIONS: Final = {(0.02, 0.4): 3.0, (0.4, 1.5): 2.0, (1.5, 6.0): 0.3}
"""The weight of each range of fixed durations, in election times."""
FEW_WRITES: Final = (3, BRIEF_LAG_WRITES)
SNAPSHOT_WRITES: Final = 500
"""By how many writes a follower must lag to need a snapshot, unless the system declares a number that a run reaches."""
SNAPSHOT_WRITES_MAX: Final = 5_000
STALE_OVERLAPS: Final = {
    ("pause", "auto"): "partition",
    ("partition", "auto"): "clock-skew",
    ("partition", "mute"): "latency",
}
"""By fault type and shape, the second fault that keeps a node from detecting that it is stale. Its peers would correct
a resumed or mute node within milliseconds, and an isolated node has only its clock."""
MET_S_MIN: Final = 0.1
"""The shortest duration of a fault that has an effect only if a server runs into it."""
SINGLE_NODE_UNIT_S: Final = 0.05
"""Replaces the election time for a single node that is down. No other node could time out meanwhile."""
NOTHING: Final = "nothing"
RESTART_NODE: Final = "restart the node"
RESTART_ALL: Final = "restart all nodes"
RESTART_IN_TURN: Final = "restart the nodes in turn"
FAILOVER: Final = "fail over to the node"
RESTARTS: Final = {RESTART_ALL: 2.0, RESTART_NODE: 1.0}
FOLLOW_UPS: Final = {NOTHING: 3.0, **RESTARTS}
QUORUM_FOLLOW_UPS: Final = {**FOLLOW_UPS, FAILOVER: 2.0, RESTART_IN_TURN: 0.5}
NO_FOLLOW_UP_OF_BURST: Final = 9.0
"""The next burst often has the same effect."""
FAST_PAUSE_S: Final = (0.02, 0.3)
"""For how long writes are acknowledged before a follow-up, and usually before the next trial."""
LINK_DELAY: Final = (0.01, 0.05)
"""The delay of slow links in the background, in election times. With much more, no election would succeed."""
BACKGROUND_TARGETS: Final = ("one", "one", "all")
"""Not the leader, which changes from trial to trial, and may be missing when the fault is due."""
CALM_PAUSE: Final = (0.15, 0.3)
BACKGROUND_START: Final = (0.1, 0.3)
SLOWDOWN_DURATION: Final = (0.15, 0.4)
DAMAGE_START: Final = (0.6, 0.75)
DAMAGE_DURATION: Final = (0.1, 0.2)
"""Fractions of the main phase. Slowdowns end early and permanent damage comes late, since they may stop the cluster."""


class Trials:
    """Samples the trials of one run. `plan` is the run's, and `crash_share` is as in `Costs`."""

    def __init__(
        self, subject: Subject, choice: Choice, plan: Plan, profile: Profile, random: Random, crash_share: float
    ) -> None:
        self._subject = subject
        self._choice = choice
        self._plan = plan
        self._recovery_s = profile.recovery_s
        self._random = random
        self._has_quorum = plan.can_elect and not plan.is_application
        self._shapes = SHAPES | (SHAPES_WITH_COORDINATORS if plan.has_role(COORDINATOR) else {})
        self._maker = FaultMaker(max(ELECTION_S_MIN, profile.election_s), random, plan.nodes)
        self._crash_maker = FaultMaker(SINGLE_NODE_UNIT_S, random) if plan.nodes == 1 else self._maker
        traced = choice.add("crash_phase", choice.crash_phase or SERVING) if plan.watch_files else choice
        self._allowed = constraints.select_compatible(subject, traced, (*BURST_FAULTS, *STALE_OVERLAPS.values()))
        self._burst_faults = {}
        self._follow_ups = dict(QUORUM_FOLLOW_UPS if self._has_quorum else FOLLOW_UPS)
        if constraints.has_bursts(subject, choice):
            self._follow_ups[NOTHING] = NO_FOLLOW_UP_OF_BURST / crash_share
            for name, weight in BURST_FAULTS.items():
                if name in self._allowed:
                    self._burst_faults[name] = weight * (crash_share if subject.find_scenario(name).needs_disk else 1)
        # For this run alone, since it is unknown how many trials will fit.
        self._samplers: defaultdict[Hashable, Sampler] = defaultdict(Sampler)

    def list_faults(self) -> list[PlannedFault]:
        """List enough trials to fill the run even if the system recovers at once, and the background fault."""
        faults: list[PlannedFault] = []
        shortest_s = 0.0
        for number, (name, (first, *others)) in enumerate(self._generate_trials(), 1):
            trial = [replace(first, at_s=round(self._sample_pause_s(is_first=number == 1), 6), cue="started"), *others]
            faults += [replace(fault, scenario=f"{name}#{number}") for fault in trial]
            shortest_s += trial[0].at_s + max(fault.duration_s or 0.0 for fault in trial)
            is_full = shortest_s >= self._plan.time_limit_s or len(faults) >= FAULTS_MAX
            if is_full and number >= len(self._choice.scenarios):
                break
        if self._choice.background:
            faults.append(self._sample_background(self._choice.background))
        if self._plan.nodes == 1:  # it has no successor, and between its crashes it is seldom known to be the leader
            return [
                replace(fault, target=fault.target if fault.target in GROUP_TARGETS else "all", until="")
                for fault in faults
            ]
        return faults

    def _generate_trials(self) -> Iterator[tuple[str, list[PlannedFault]]]:
        """Yield the run's scenarios in turn, with bursts in between. A burst is named after its first fault."""
        subject = self._subject
        has_product_faults = any(kind.system or kind.is_custom for kind in subject.list_faults(self._choice.scenarios))
        groups = 1 if subject.is_simulated or has_product_faults else GROUPS_PER_SCENARIO
        for scenario in cycle(self._choice.scenarios):
            yield from self._generate_bursts(groups // 2)
            yield scenario, self._sample_trial(scenario, ())
            yield from self._generate_bursts(groups - groups // 2)

    def _generate_bursts(self, groups: int) -> Iterator[tuple[str, list[PlannedFault]]]:
        for _ in range(groups if self._burst_faults else 0):
            kinds = [self._draw(self._burst_faults) for _ in range(BURSTS_PER_GROUP)]
            for kind in kinds:
                yield kind, self._sample_trial(kind, kinds)

    def _draw(self, weights: Mapping[Candidate, float]) -> Candidate:
        """Each table has its own sampler, or a value that is frequent in one would be avoided in another."""
        return self._samplers[tuple(weights.items())].draw(weights, [], self._random)

    def _sample_pause_s(self, *, is_first: bool) -> float:
        choice = self._choice
        if choice.contention or (choice.crash_phase == SERVING and not self._burst_faults):
            return self._sample_part_s(CALM_PAUSE)  # races and crash points need servers that serve
        if is_first:  # the success rate before the first fault is the baseline for the recovery
            return self._random.uniform(*PAUSE_S)
        if constraints.needs_rest(self._subject, choice):
            return max(self._random.uniform(*PAUSE_S), self._recovery_s)
        return sample_log_uniform(self._random, FAST_PAUSE_S)

    def _sample_trial(self, name: str, burst_kinds: Sequence[str]) -> list[PlannedFault]:
        scenario = self._subject.find_scenario(name)
        faults = scenario.build(self._crash_maker if scenario.needs_disk else self._maker)
        kind = self._subject.find_fault(faults[0].kind)
        if name not in SCENARIOS and _takes_any_target(name, kind):
            faults = [self._sample_fault(name)]
        elif name not in SCENARIOS and kind.effect == "disturbs clients" and self._plan.is_application:
            faults = [replace(faults[0], target="random")]  # the application's clients, or its dependencies
        if self._subject.plan.scenarios:
            return faults

        crash = "kill" if "kill" in burst_kinds and self._choice.crash not in burst_kinds else self._choice.crash
        if kind.damage == "until restarted":
            faults += self._follow_up(crash, RESTARTS if faults[0].target in NODE_TARGETS else {RESTART_ALL: 1.0})
        elif faults[0].writes > BRIEF_LAG_WRITES:
            if self._choice.crash and self._random.random() < 0.3:  # a leader may keep old entries until it restarts
                faults.append(self._maker.fault(crash, "all", self._maker.elections(0.3, 0.5), cue="lagged"))
            # Only as the leader does a node show clients the snapshot that it has installed.
            return faults + self._follow_up(crash, {FAILOVER: 1.0}, catch_up_s=self._maker.elections(0.1, 2.0))
        elif len(faults) == 1:
            faults += self._sample_stale_overlap(faults[0]) or self._continue_burst(faults[0], burst_kinds)
        return faults + self._follow_up(crash, self._follow_ups)

    # ── one fault ────────────────────────────────────────────────────────────────────────────────────────────────────

    def _sample_fault(self, name: str, *, is_first: bool = True, is_alone: bool = True) -> PlannedFault:
        """Sample a target and a duration. Only a fault that `is_alone` leaves a majority, and can wait for writes."""
        kind = self._subject.find_fault(name)
        target = self._draw(self._weigh_targets(kind))
        is_on_one_replica = self._has_quorum and target in NODE_TARGETS
        shape = self._draw(self._shapes) if kind.is_partition and is_on_one_replica else "auto"
        is_outage = kind.facts.silences or kind.effect == "partitions"
        may_wait = is_alone and is_on_one_replica and is_outage and shape in ("auto", "mute", FROM_COORDINATORS)
        if may_wait and (writes := self._draw(self._weigh_writes(target, may_be_long=is_first))):
            # Some wait for a successor instead, since a leader that needs no followers keeps acknowledging writes.
            if target == "leader" and self._random.random() < 0.3:
                return replace(self._maker.replace_leader(name), partition=shape)
            return replace(self._last_for_writes(name, target, writes), partition=shape)

        short, medium, _ = ELECTIONS
        if kind.effect == "degrades":
            elections = medium  # it matters only together with the next fault
        elif self._has_quorum and not is_on_one_replica and (kind.facts.crashes or kind.family == "disk"):
            elections = short  # nothing happens meanwhile
        elif kind.damage == "until restarted":  # or a snapshot would repair the damage before the restart
            elections = self._random.choice((short, medium))
        else:
            elections = self._draw(ELECTIONS)
        maker = self._crash_maker if self._subject.find_scenario(name).needs_disk else self._maker
        duration_s = maker.elections(*elections)
        return maker.fault(name, target, duration_s if kind.facts.crashes else max(MET_S_MIN, duration_s), shape=shape)

    def _weigh_targets(self, kind: FaultKind) -> dict[str, float]:
        weights = QUORUM_TARGETS if self._has_quorum else TARGETS
        if kind.suits_any_server:
            weights = weights | {
                name: 1.0 for name, (_, role) in GROUP_TARGETS.items() if self._plan.fault_targets(role)
            }
        if kind.damage == "none":
            return weights | {"all": weights["leader"]} if kind.loses_unsynced else weights
        may_damage_all = self._choice.crash and not self._subject.test.environment.attaches
        # Unlike an outage, damage matters as much on followers as on the leader.
        weights = {target: 1.0 for target in weights if may_damage_all or target in NODE_TARGETS}
        if may_damage_all and not self._subject.is_simulated:
            weights["all"] = 2 * len(weights)  # a healthy replica would repair the damage, and real trials are few
        return weights

    def _weigh_writes(self, target: str, *, may_be_long: bool) -> dict[tuple[float, float] | None, float]:
        """Weigh the ranges of how many writes a node misses. None stands for a fixed duration."""
        system = self._subject.test.system
        if target == "leader":
            return {None: 1.0, FEW_WRITES: 2.0} if system.lifecycle.elects else {None: 1.0}
        if not may_be_long or self._plan.rate < min(self._subject.plan.rate, constraints.BUSY_RATE_MIN):
            return {None: 3.0, FEW_WRITES: 2.0}
        lag = system.find_snapshot_lag(unprefix_options(self._plan.options, system.name))
        if not lag or lag > SNAPSHOT_WRITES_MAX:
            lag = SNAPSHOT_WRITES
        return {None: 3.0, FEW_WRITES: 2.0, (lag / 5, lag): 0.7, (lag, 1.3 * lag): 1.5, (2 * lag, 4 * lag): 0.05}

    def _last_for_writes(self, name: str, target: str, writes: tuple[float, float]) -> PlannedFault:
        fault = self._maker.fault(name, target, self._maker.elections(0.02, 0.4), until="lagged")
        return replace(fault, writes=max(1, round(sample_log_uniform(self._random, writes))))

    # ── what follows it ──────────────────────────────────────────────────────────────────────────────────────────────

    def _sample_stale_overlap(self, fault: PlannedFault) -> list[PlannedFault]:
        """Sample an optional second fault on the same node, which outlasts the first."""
        name = STALE_OVERLAPS.get((fault.kind, fault.partition), "")
        is_on_replica = self._plan.nodes > 1 and not self._plan.is_application and fault.target in NODE_TARGETS
        may_be_stale = is_on_replica and (fault.target == "leader" or not fault.until)
        if name not in self._allowed or not may_be_stale or self._draw({"alone": 1.0, "overlapping": 1.0}) == "alone":
            return []
        duration_s = round((fault.duration_s or 0.0) + STALE_READS_S, 6)
        overlap = replace(self._maker.fault(name, SAME_NODE, duration_s, until=fault.until), writes=fault.writes)
        if name in DELAYING_KINDS:
            overlap = replace(overlap, delay_ms=max(RANGES["delay_ms"]))
        if self._subject.find_fault(name).effect == "shifts clocks":
            overlap = replace(overlap, offset_ms=-round(self._random.uniform(*JUMP_MS)))
        return [overlap]

    def _continue_burst(self, first: PlannedFault, kinds: Sequence[str]) -> list[PlannedFault]:
        """Sample the other faults of a burst. Each starts during the previous one, or when that is healed."""
        kinds = [kind for kind in kinds if self._subject.find_fault(kind).damage == "none"]
        faults = []
        active = [first]  # those that may not be healed yet
        size = self._random.choice(BURST_SIZES) if kinds else 1
        for _ in range(size - 1):
            name = self._random.choice(kinds)
            previous = active[-1]
            overlaps = self._is_slowdown(previous) or self._random.random() < 0.5
            others = active if overlaps else active[:-1]
            fault = self._sample_fault(name, is_first=False, is_alone=all(map(self._is_slowdown, others)))
            if self._are_exclusive(fault, previous):
                overlaps, others = False, active[:-1]
            if any(self._are_exclusive(fault, other) for other in others):
                continue
            fault = replace(fault, at_s=self._random.choice((0.0, self._maker.elections(0.03, 0.8))))
            if not overlaps:
                fault = replace(fault, cue="healed")
            elif previous.writes and self._random.random() < 0.5:
                fault = replace(fault, cue="lagged", at_s=0.0)
            faults.append(fault)
            active = [*others, fault]
        return faults

    def _is_slowdown(self, fault: PlannedFault) -> bool:
        return self._subject.find_fault(fault.kind).effect == "degrades"

    def _are_exclusive(self, first: PlannedFault, second: PlannedFault) -> bool:
        """Whether the nemesis may reject one of two faults while the other is active."""
        kind, other = self._subject.find_fault(first.kind), self._subject.find_fault(second.kind)
        may_share_process = kind.holds and other.holds and {first.target, second.target} != {"leader", VOTER}
        return kind is other or may_share_process or bool(kind.slot and kind.slot == other.slot)

    def _follow_up(self, crash: str, weights: dict[str, float], catch_up_s: float = 0.0) -> list[PlannedFault]:
        maker = self._crash_maker
        name = self._draw(weights)
        if name == NOTHING or not self._choice.crash:
            return []
        if name == FAILOVER:
            # Another follower misses the last writes. Of three nodes, only the affected one can then win the election.
            crash = "kill" if "kill" in self._allowed else crash  # it is faster than a power loss
            leader = replace(self._last_for_writes(crash, "leader", FEW_WRITES), at_s=maker.elections(0.1, 0.4))
            faults = [maker.fault(crash, SPARED, 0.0, until="last"), leader]
        elif name == RESTART_IN_TURN:  # their logs differ, they restart in any order, and some may miss the election
            faults = []
            for target in (self._random.choice(("leader", VOTER)), VOTER, "all"):
                fault = maker.fault(crash, target, maker.elections(0.05, 4.0), at_s=maker.elections(0.02, 0.5))
                faults.append(replace(fault, until="" if target == "all" else "last"))
        else:
            faults = [maker.fault(crash, SAME_NODE if name == RESTART_NODE else "all", maker.elections(0.02, 0.3))]
        at_s = round(catch_up_s + sample_log_uniform(self._random, FAST_PAUSE_S), 6)
        return [replace(faults[0], cue="recovered", at_s=at_s), *faults[1:]]

    def _sample_background(self, name: str) -> PlannedFault:
        kind = self._subject.find_fault(name)
        fault = PlannedFault(kind=name, draw=self._random.getrandbits(32))
        if kind.damage == "permanent":
            nodes = self._plan.node_names()
            return replace(
                fault,
                at_s=self._sample_part_s(DAMAGE_START),
                duration_s=self._sample_part_s(DAMAGE_DURATION),
                target=self._random.choice(nodes_to_damage(nodes, self._plan.seed) or nodes),  # it may stay down
            )
        keeps_serving = kind.effect == "shifts clocks" or name == "latency"
        return replace(
            fault,
            at_s=self._sample_part_s(BACKGROUND_START),
            duration_s=None if keeps_serving else self._sample_part_s(SLOWDOWN_DURATION),
            target=self._random.choice(BACKGROUND_TARGETS),
            delay_ms=self._sample_delay_ms() if name in DELAYING_KINDS else None,
        )

    def _sample_part_s(self, fractions: tuple[float, float]) -> float:
        return round(self._random.uniform(*fractions) * self._plan.time_limit_s, 3)

    def _sample_delay_ms(self) -> float:
        shortest_ms, longest_ms = RANGES["delay_ms"]
        return float(round(min(max(1000 * self._maker.elections(*LINK_DELAY), shortest_ms), longest_ms)))


def _takes_any_target(name: str, kind: FaultKind) -> bool:
    """Whether a fault type makes sense on any group of nodes, and for any duration."""
    is_general = not kind.system_needs and not kind.is_custom and kind.damage != "permanent"
    return is_general and (kind.holds or name in BURST_FAULTS)
