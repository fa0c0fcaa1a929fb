"""Lists the faults of a run as a series of trials. A *trial* is one scenario, and often a follow-up:

    ├─ scenario ─┤ recovery, acknowledged writes ├─ follow-up ─┤ recovery, pause ├─ next scenario ─┤

Damage to a node's files often stays hidden while the node has the data in memory, or while it is a follower. The
follow-up exposes it with a restart, or with a failover to that node. The follow-up varies from trial to trial, and so
do the target and the duration of a scenario that is a single fault, and whether a second fault overlaps it.
"""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from splitbrain.harness.campaigns.hunt import constraints
from splitbrain.harness.campaigns.hunt.dimensions import CALM, FAST, Choice, is_basic
from splitbrain.harness.campaigns.hunt.sampler import Draw, Sampler
from splitbrain.harness.campaigns.hunt.subject import Subject
from splitbrain.harness.faults.disk import nodes_to_damage
from splitbrain.harness.faults.fault import FaultKind, sample_log_uniform
from splitbrain.harness.faults.links import DELAYING_KINDS, RANGES
from splitbrain.harness.faults.schedule.scenarios import (
    ELECTION_S_MIN,
    FAULTS_MAX,
    JUMP_MS,
    PAUSE_S,
    QUORUM_NODES,
    SCENARIOS,
    STALE_READS_S,
    FaultMaker,
)
from splitbrain.harness.faults.targets import SPARED, VOTER
from splitbrain.history.profile import Profile
from splitbrain.plan import Plan
from splitbrain.plan.script import SAME_NODE, PlannedFault
from splitbrain.randomness.streams import Random

TARGETS: Final = {"leader": 3.0, "one": 2.0, "all": 2.0}
QUORUM_TARGETS: Final = {"leader": 3.0, VOTER: 2.0, "one": 0.7, "all": 2.0, "followers": 1.0, "majority": 0.5}
"""The weight of each target, in a cluster without and with a majority."""
NODE_TARGETS: Final = ("leader", "one", VOTER)
SHORT: Final = "far below the timeouts"
MEDIUM: Final = "near the timeouts"
LONG: Final = "above the timeouts"
LEFT_BEHIND: Final = "until a successor serves, or the follower needs a snapshot"
DURATIONS: Final = {SHORT: 3.0, MEDIUM: 2.0, LONG: 0.7, LEFT_BEHIND: 3.0}
ELECTIONS: Final = {SHORT: (0.02, 0.4), MEDIUM: (0.4, 2.0), LONG: (2.0, 6.0)}
"""The range of each fixed duration, in election times."""
OVERLAPS: Final = {"pause": "partition", "partition": "clock-skew"}
"""Half of these faults of one node overlap with a second one, so the node cannot detect that it is stale.
Its peers would correct a resumed node within milliseconds, and an isolated node has only its clock."""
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
QUORUM_FOLLOW_UPS: Final = {FAILOVER: 2.0, RESTART_IN_TURN: 1.0}
FAST_PAUSE_S: Final = (0.02, 0.3)
"""For how long writes are acknowledged before a follow-up, and before the next trial at a fast pace."""
LINK_DELAY: Final = (0.01, 0.05)
"""The delay of slow links in the background, in election times. With much more, no election would succeed."""
BACKGROUND_TARGETS: Final = ("one", "one", "all")
"""Not the leader, which changes from trial to trial, and may be missing when the fault is due."""
CALM_PAUSE: Final = (0.15, 0.3)
BACKGROUND_START: Final = (0.1, 0.3)
SLOWDOWN_DURATION: Final = (0.3, 0.5)
DAMAGE_START: Final = (0.5, 0.65)
DAMAGE_DURATION: Final = (0.1, 0.2)
"""Fractions of the main phase. Slowdowns end early and permanent damage comes late, since they may stop the cluster."""


class Trials:
    """Samples the trials of one run.

    Args:
        plan: The run's plan, with its seed and length.
        lag_writes: By how many writes a follower must lag to need a snapshot.
    """

    def __init__(
        self, subject: Subject, choice: Choice, plan: Plan, profile: Profile, random: Random, lag_writes: int
    ) -> None:
        self._subject = subject
        self._choice = choice
        self._plan = plan
        self._recovery_s = profile.recovery_s
        self._random = random
        self._has_quorum = plan.nodes >= QUORUM_NODES and not plan.has_roles
        self._maker = FaultMaker(max(ELECTION_S_MIN, profile.election_s), random, lag_writes)
        self._crash_maker = FaultMaker(SINGLE_NODE_UNIT_S, random) if plan.nodes == 1 else self._maker
        self._sampler = Sampler()  # for this run alone, since it is unknown how many trials will fit

    def list_faults(self) -> list[PlannedFault]:
        """List enough trials to fill the run even if the system recovers at once, and the background fault."""
        scenarios = self._choice.scenarios
        faults: list[PlannedFault] = []
        number = 0
        shortest_s = 0.0
        while number < len(scenarios) or (shortest_s < self._plan.time_limit_s and len(faults) < FAULTS_MAX):
            name = scenarios[number % len(scenarios)]
            number += 1
            first, *others = self._sample_trial(name)
            first = replace(first, at_s=round(self._sample_pause_s(is_first=number == 1), 6), cue="started")
            faults += [replace(fault, scenario=f"{name}#{number}") for fault in (first, *others)]
            shortest_s += first.at_s + max(fault.duration_s or 0.0 for fault in (first, *others))
        if self._choice.background:
            faults.append(self._sample_background(self._choice.background))
        if self._plan.nodes == 1:  # it has no successor, and between its crashes it is seldom known to be the leader
            return [replace(fault, target="all", until="") for fault in faults]
        return faults

    def _sample_pause_s(self, *, is_first: bool) -> float:
        if self._choice.pace == CALM:
            return self._sample_part_s(CALM_PAUSE)
        if is_first:  # the success rate before the first fault is the baseline for the recovery
            return self._random.uniform(*PAUSE_S)
        if self._choice.pace == FAST:
            return sample_log_uniform(self._random, FAST_PAUSE_S)
        return max(self._random.uniform(*PAUSE_S), self._recovery_s)

    def _sample_trial(self, name: str) -> list[PlannedFault]:
        draws: list[Draw] = []
        self._sampler.draw({name: 1.0}, draws, None)  # so that the later draws form pairs with the scenario
        scenario = self._subject.find_scenario(name)
        maker = self._crash_maker if scenario.needs_disk else self._maker
        faults = scenario.build(maker)
        kind = self._subject.find_fault(faults[0].kind)
        if name not in SCENARIOS and _takes_any_target(kind):
            faults = [self._sample_single_fault(name, maker, draws)]
        elif name not in SCENARIOS and kind.effect == "disturbs clients" and self._plan.has_roles:
            faults = [replace(faults[0], target="random")]  # the application's clients, or its dependencies
        if self._subject.plan.scenarios:
            return faults
        if len(faults) == 1:
            faults += self._sample_overlap(faults[0], draws)
        if not self._choice.crash:
            return faults

        if kind.damage == "until restarted":
            is_on_one_node = faults[0].target in NODE_TARGETS
            faults += self._follow_up(RESTARTS if is_on_one_node else {RESTART_ALL: 1.0}, draws)
        return faults + self._follow_up(FOLLOW_UPS | QUORUM_FOLLOW_UPS if self._has_quorum else FOLLOW_UPS, draws)

    def _sample_single_fault(self, name: str, maker: FaultMaker, draws: list[Draw]) -> PlannedFault:
        kind = self._subject.find_fault(name)
        target = self._sampler.draw(self._weigh_targets(kind), draws, self._random)
        duration = self._sampler.draw(self._weigh_durations(kind, target), draws, self._random)
        if duration == LEFT_BEHIND:
            return maker.replace_leader(name) if target == "leader" else replace(maker.lag(name), target=target)
        duration_s = maker.elections(*ELECTIONS[duration])
        return maker.fault(name, target, duration_s if kind.facts.crashes else max(MET_S_MIN, duration_s))

    def _weigh_targets(self, kind: FaultKind) -> dict[str, float]:
        weights = QUORUM_TARGETS if self._has_quorum else TARGETS
        if kind.damage == "none":
            return weights
        may_damage_all = self._choice.crash and not self._subject.test.environment.attaches
        # Unlike an outage, damage matters as much on followers as on the leader.
        weights = {target: 1.0 for target in weights if may_damage_all or target in NODE_TARGETS}
        if may_damage_all and not self._subject.is_simulated:
            weights["all"] = len(weights)  # a healthy replica would repair the damage, and real trials are few
        return weights

    def _weigh_durations(self, kind: FaultKind, target: str) -> dict[str, float]:
        durations = [SHORT, MEDIUM]
        if kind.damage != "until restarted":  # or a snapshot would repair the damage before the restart
            durations.append(LONG)
        has_many_writes = self._plan.rate >= self._subject.plan.rate
        elects = self._subject.test.system.lifecycle.elects
        may_leave_behind = (target == "leader" and elects) or (target == VOTER and has_many_writes)
        if self._has_quorum and is_basic(kind) and may_leave_behind:
            durations.append(LEFT_BEHIND)
        return {duration: DURATIONS[duration] for duration in durations}

    def _sample_overlap(self, fault: PlannedFault, draws: list[Draw]) -> list[PlannedFault]:
        """Sample an optional second fault that outlasts `fault`."""
        name = OVERLAPS.get(fault.kind, "")
        has_replicas = self._plan.nodes > 1 and not self._plan.has_roles
        suits_fault = fault.target in NODE_TARGETS and fault.until != "lagged" and has_replicas
        if not suits_fault or not self._may_add(name):
            return []
        if self._sampler.draw({"alone": 1.0, "overlapping": 1.0}, draws, self._random) == "alone":
            return []
        duration_s = round((fault.duration_s or 0.0) + STALE_READS_S, 6)
        overlap = self._maker.fault(name, SAME_NODE, duration_s, until=fault.until)
        if self._subject.find_fault(name).effect == "shifts clocks":
            overlap = replace(overlap, offset_ms=-round(self._random.uniform(*JUMP_MS)))
        return [overlap]

    def _may_add(self, name: str) -> bool:
        """Whether the run may have this fault type, beside its background fault and without losing its guarantees."""
        subject = self._subject
        choice = self._choice
        if name not in subject.plan.nemesis:
            return False
        if not constraints.weigh(subject, choice.add("scenarios", name), "background"):
            return False
        kinds = subject.find_kinds(choice.faults)
        return subject.find_guarantees(choice.setup, kinds | {name}) == subject.find_guarantees(choice.setup, kinds)

    def _follow_up(self, weights: dict[str, float], draws: list[Draw]) -> list[PlannedFault]:
        maker = self._crash_maker
        crash = self._choice.crash
        name = self._sampler.draw(weights, draws, self._random)
        if name == NOTHING:
            return []
        if name == FAILOVER:
            # Another follower misses the last writes. Of three nodes, only the affected one can then win the election.
            rival = maker.fault(crash, SPARED, 0.0, until="last")
            faults = [rival, maker.replace_leader(crash, at_s=maker.elections(0.1, 0.4))]
        elif name == RESTART_IN_TURN:
            faults = maker.crash_in_turn(crash)
        else:
            faults = [maker.fault(crash, SAME_NODE if name == RESTART_NODE else "all", maker.elections(0.02, 0.3))]
        at_s = round(sample_log_uniform(self._random, FAST_PAUSE_S), 6)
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


def _takes_any_target(kind: FaultKind) -> bool:
    """Whether a fault type makes sense on any group of nodes, and for any duration."""
    is_general = not kind.system_needs and not kind.is_custom and kind.damage != "permanent"
    return is_general and (kind.holds or kind.is_partition)
