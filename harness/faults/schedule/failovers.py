"""The failover schedule: the faults of a system with a leader, unless the plan sets targets or times.

    isolate the leader ── (again, if no successor came) ── variation ── variation ── other scenario ── variation ── …

Most replication bugs need a failover under particular circumstances. So a run has as many variations of a failover as
the system's speed allows, and most of them overlap with clock skew. Fault types other than partitions and clock skew
come in the scenarios of `scenarios.py`. Without `Lifecycle.elects`, nothing waits for a successor.

>>> from splitbrain.randomness.streams import Streams
>>> plan = Plan(nemesis=("partition", "clock-skew"))
>>> faults = sample_failovers(plan, Lifecycle(), Streams(1).stream("schedule"), keeps_data=True)
>>> [(fault.kind, fault.target) for fault in faults[:2]]
[('partition', 'leader'), ('clock-skew', 'leader')]
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import chain, cycle, groupby
from typing import Final, NamedTuple

from msgspec.structs import replace

from splitbrain.harness.faults.fault import sample_log_uniform
from splitbrain.harness.faults.schedule.pacing import FAILOVER_ELECTIONS
from splitbrain.harness.faults.schedule.scenarios import (
    SCENARIOS,
    FaultMaker,
    SampledScenario,
    choose_scenarios,
    find_scenario,
    join_scenarios,
    repeat_shuffled,
)
from splitbrain.harness.faults.schedule.script import BLOCKED_LEADER_S
from splitbrain.harness.faults.shapes import FROM_COORDINATORS
from splitbrain.harness.faults.targets import ALL_COORDINATORS, ONE_APPLICATION, ONE_COORDINATOR, VOTER
from splitbrain.interfaces.lifecycle import Lifecycle
from splitbrain.observations.profile import GUESS_S
from splitbrain.plan import Plan
from splitbrain.plan.groups import APPLICATION, COORDINATOR
from splitbrain.plan.script import PlannedFault
from splitbrain.randomness.streams import Random

FAILOVER_KINDS: Final = ("partition", "pause", "kill")
"""The fault types that can cause the failovers. The first one that a plan has is used."""
CLOCK_SKEW: Final = "clock-skew"
LAGGING: Final = "lagging-minority"
"""It precedes each of `VARIATIONS`, because the lagging node wins only some elections."""
VARIATIONS: Final = ("leader-keeps-follower", "deaf-leader")
RARER_VARIATIONS: Final = ("partition-leader", "lost-replies", "partition-successors", "evicted-follower")
"""Scenarios of `scenarios.py` that end with a failover. One of the rarer ones follows each pass over the others."""
WITH_COORDINATORS: Final = ("leader-loses-coordinators", "leader-loses-followers", "coordinators-lose-quorum")
"""With coordinators, each pass begins with these."""
OTHER_PARTITIONS: Final = ("splits", "partition-everyone", "bridge")
"""A run that has had all rarer variations gets these too."""
SPARING_MAJORITY: Final = ("partition-leader", "deaf-leader", "kill-leader", "pause-leader")
"""The scenarios for a system that must not lose its majority: each affects only one node."""
FIXED_LEADER_SHARE: Final = 0.4
"""The largest fraction of a run for which a fixed leader is isolated at first. A correct system may be down then."""
FIXED_LEADER_FAULT_S: Final = (1.0, 2.0)
"""How long a later fault of such a run lasts, instead of waiting for a successor."""
SCENARIO_S: Final = 3.0
"""The time that a run needs for each fault type. A shorter run gets timed faults, which shrink to fit."""
WAIT_S_MIN: Final = 60.0
"""How long the first failover may take if the plan sets no election time. Patroni's defaults need about 45 s."""
FIRST_WAIT_SHARE: Final = 0.6
"""The largest fraction of `--time-limit` that one attempt may take. The wait for replication may take another third."""
RETRY_PAUSE_S: Final = 10.0
"""The pause before the second attempt. A new cluster may still be discovering its members."""
FIRST_SKEW_S: Final = (2.0, 5.0)
"""The clock offset in the first failover. It is small, so that this failover measures the usual election time."""
SKEW_ELECTIONS: Final = (0.4, 12.0)
"""The clock offset in later failovers, as a multiple of `Lifecycle.elect_s`."""


class Skew(NamedTuple):
    """The clock skew during one failover.

    Attributes:
        sign: 1 sets the clocks forward, -1 back, and 0 means no skew.
        comes_first: Whether it begins before the failover, so that skewed timestamps are replicated. Otherwise the
            clocks jump just after the last heartbeat, which stretches or shortens a lease.
    """

    target: str = ""
    sign: int = 0
    comes_first: bool = False

    def is_wasted_on(self, fault: PlannedFault) -> bool:
        """Whether this is a jump that cannot break a lease, because the fault does not cut the leader off.

        A leader that can still send renews the lease after the jump. One that can receive learns of its successor.
        The shape "auto" isolates the target. Kills and pauses have it too.
        """
        return bool(self.sign) and not self.comes_first and fault.partition not in ("auto", FROM_COORDINATORS)


LEADER_BACK: Final = Skew("leader", -1)
SKEWS: Final = (
    LEADER_BACK,
    Skew("followers", 1),
    Skew("followers", 1),  # listed twice to match LEADER_BACK, which the first failover also uses
    Skew("leader", 1, comes_first=True),
    Skew("followers", -1, comes_first=True),
    Skew(),  # skew may prevent the election, as it does in Redis Sentinel
)
GROUP_SKEWS: Final = {
    COORDINATOR: (Skew(ALL_COORDINATORS, 1), Skew(ONE_COORDINATOR, -1, comes_first=True)),
    APPLICATION: (Skew(ONE_APPLICATION, 1, comes_first=True),),
}


def suits_failover_schedule(plan: Plan) -> bool:
    """Whether the schedule suits a plan: replicas with a leader, a fault that can remove it, and enough time."""
    has_leader = plan.options.get("leader_command") != "none"
    has_replicas = plan.nodes > 1 and not plan.is_application
    has_time = bool(plan.scenarios) or plan.time_limit_s >= SCENARIO_S * len(plan.nemesis)
    return has_leader and has_replicas and has_time and any(kind in plan.nemesis for kind in FAILOVER_KINDS)


def choose_wait_s(plan: Plan, lifecycle: Lifecycle) -> float:
    """Return how long the first failover may take, if the time limit does not matter."""
    wait_s = FAILOVER_ELECTIONS * lifecycle.elect_s
    return max(wait_s, BLOCKED_LEADER_S if plan.options.get("election_time") else WAIT_S_MIN)


def sample_failovers(plan: Plan, lifecycle: Lifecycle, random: Random, *, keeps_data: bool) -> tuple[PlannedFault, ...]:
    """Sample more faults than fit into a run for which `suits_failover_schedule` holds.

    Args:
        keeps_data: Whether a node is meant to have its data after a restart.
    """
    sampler = _Sampler(plan, lifecycle, random)
    count_min = 2 + len(plan.nemesis)  # both attempts at the first failover, and a scenario for each type
    if not lifecycle.elects:
        scenarios = sampler.sample_for_fixed_leader(keeps_data=keeps_data)
        return join_scenarios(scenarios, plan.time_limit_s, random, count_min=count_min)
    scenarios = chain(sampler.sample_first(), sampler.sample_rest(keeps_data=keeps_data))
    faults = join_scenarios(scenarios, plan.time_limit_s, random, count_min=count_min)
    return _add_turns(faults, plan.nodes) if plan.failover_wait_s and plan.can_elect else faults


def _add_turns(faults: tuple[PlannedFault, ...], node_count: int) -> tuple[PlannedFault, ...]:
    """Add further attempts at the first failover, which the script skips unless the leader is unknown.

    The retry and these attempts isolate each node once. The first does not count: the cluster may not have been ready.
    """
    first, retry, *rest = (list(group) for _, group in groupby(faults, key=lambda fault: fault.scenario))
    turns = []
    for turn in range(1, node_count):
        turns += [replace(fault, scenario=f"{fault.scenario}.{turn}") for fault in first]
    return tuple(chain(first, retry, turns, *rest))


class _Sampler:
    def __init__(self, plan: Plan, lifecycle: Lifecycle, random: Random) -> None:
        self._plan = plan
        self._lifecycle = lifecycle
        self._random = random
        self._maker = FaultMaker(election_s=GUESS_S, random=random, nodes=plan.nodes)
        self._kind = next(kind for kind in FAILOVER_KINDS if kind in plan.nemesis)

    def sample_first(self) -> Iterator[SampledScenario]:
        """Yield two attempts at a plain failover. The script skips the second if the first succeeds."""
        plan = self._plan
        wait_s = plan.failover_wait_s or min(choose_wait_s(plan, self._lifecycle), FIRST_WAIT_SHARE * plan.time_limit_s)
        has_quorum = plan.can_elect  # two nodes may be unable to elect, so the run does not wait
        pauses_s = (0.0, RETRY_PAUSE_S) if has_quorum else (0.0,)
        for pause_s in pauses_s:
            fault = self._maker.fault(self._kind, "leader", self._maker.elections(1.5, 2.5), until="served")
            if has_quorum:
                fault = replace(fault, wait_s=round(wait_s, 3))
            faults = self._add_skew([fault], LEADER_BACK, self._random.uniform(*FIRST_SKEW_S))
            yield SampledScenario(f"{self._kind}-leader", faults, pause_s)

    def sample_rest(self, *, keeps_data: bool) -> Iterator[SampledScenario]:
        """Yield one scenario for each remaining fault type. After that, variations and other scenarios alternate."""
        others = self._list_others(keeps_data=keeps_data)
        covered = {self._kind, CLOCK_SKEW}
        first = []
        for name in sorted(others, key=lambda name: bool(find_scenario(name).role)):  # the replicas come first
            if not find_scenario(name).kinds <= covered:
                covered |= find_scenario(name).kinds
                first.append(name)
        yield from map(self._sample_other, first)

        later = repeat_shuffled([*(name for name in others if name not in first), *first], self._random)
        choices = [
            *SKEWS,
            *(skew for role, more in GROUP_SKEWS.items() if self._plan.fault_targets(role) for skew in more),
        ]
        skews = repeat_shuffled(self._random.sample(choices, len(choices)), self._random)
        skew = next(skews)
        for name, faults in self._sample_variations():
            offset_s = sample_log_uniform(self._random, SKEW_ELECTIONS) * self._lifecycle.elect_s
            yield SampledScenario(name, self._add_skew(faults, skew, offset_s))
            if not skew.is_wasted_on(faults[-1]):  # otherwise the next variation repeats it
                skew = next(skews)
            if others:
                yield self._sample_other(next(later))

    def sample_for_fixed_leader(self, *, keeps_data: bool) -> Iterator[SampledScenario]:
        """Yield a long isolation of the leader, and then the scenarios of `sample_rest` without their waits.

        The isolation outlasts the usual timeouts, after which a node may continue alone.
        """
        plan = self._plan
        if self._kind == "partition":
            duration_s = min(max(BLOCKED_LEADER_S, self._lifecycle.elect_s), FIXED_LEADER_SHARE * plan.time_limit_s)
            isolation = self._maker.fault("partition", "leader", round(duration_s, 3))
            faults = self._add_skew([isolation], LEADER_BACK, self._random.uniform(*FIRST_SKEW_S))
            yield SampledScenario("partition-leader", faults)
        # A kill that the user has named must reach the leader, even if that keeps no data.
        for scenario in self.sample_rest(keeps_data=keeps_data or not plan.scenarios):
            yield scenario._replace(faults=[self._remove_wait(fault) for fault in scenario.faults])
            kind = scenario.name.removesuffix("-leader")
            if kind in ("kill", "pause"):  # without failovers, these would never reach another node
                yield SampledScenario(kind, [self._maker.fault(kind, VOTER, self._sample_duration_s())])

    def _sample_duration_s(self) -> float:
        return round(self._random.uniform(*FIXED_LEADER_FAULT_S), 3)

    def _remove_wait(self, fault: PlannedFault) -> PlannedFault:
        if fault.until not in ("served", "elected"):
            return fault
        return replace(fault, until="", duration_s=self._sample_duration_s())

    def _sample_variations(self) -> Iterator[tuple[str, list[PlannedFault]]]:
        if self._kind != "partition":
            while True:
                yield f"{self._kind}-leader", [self._maker.replace_leader(self._kind)]
        if not self._lifecycle.elects:  # without its leader the system may be down, so followers are isolated too
            targets = (VOTER, "leader", "random") if self._lifecycle.may_lose_majority else (VOTER, "leader")
            for target in cycle(targets):
                yield "partition", [self._maker.fault("partition", target, self._sample_duration_s())]
        rarer = self._random.sample(RARER_VARIATIONS, len(RARER_VARIATIONS))
        for rare in repeat_shuffled([*rarer, *OTHER_PARTITIONS], self._random):
            first, second = self._random.sample(VARIATIONS, 2)
            for name in filter(self._is_survivable, (*WITH_COORDINATORS, LAGGING, first, LAGGING, second, rare)):
                yield name, find_scenario(name).build(self._maker)

    def _is_survivable(self, name: str) -> bool:
        if not self._lifecycle.may_lose_majority:
            return name in SPARING_MAJORITY
        return find_scenario(name).fits(self._plan, elects=self._lifecycle.elects)

    def _list_others(self, *, keeps_data: bool) -> list[str]:
        """List the scenarios for the other fault types. A type that has none is its own scenario."""
        plan = self._plan
        elects = self._lifecycle.elects
        names = plan.scenarios or choose_scenarios(plan.nemesis, plan, keeps_data=keeps_data, elects=elects)
        wanted = [kind for kind in plan.nemesis if kind not in ("partition", CLOCK_SKEW)]
        others = [name for name in names if self._is_survivable(name) and SCENARIOS[name].kinds.intersection(wanted)]
        # A type that the user has named must also hit the replicas, and not only a group.
        covering = [SCENARIOS[name] for name in others if plan.scenarios or not SCENARIOS[name].role]
        return others + [kind for kind in wanted if not any(kind in scenario.kinds for scenario in covering)]

    def _sample_other(self, name: str) -> SampledScenario:
        return SampledScenario(name, find_scenario(name).build(self._maker))

    def _add_skew(self, faults: list[PlannedFault], skew: Skew, offset_s: float) -> list[PlannedFault]:
        """Return a failover's faults with a clock skew that lasts until they are healed, if the plan has that type."""
        if CLOCK_SKEW not in self._plan.nemesis or not skew.sign:
            return faults
        jump = self._maker.fault(CLOCK_SKEW, skew.target, duration_s=0.0, until="healed")
        jump = replace(jump, offset_ms=skew.sign * round(1000 * offset_s))
        if skew.comes_first or self._kind != "partition":  # a paused or killed server does not read its clock
            first, *later = faults
            return [jump, replace(first, cue="started", at_s=self._maker.elections(0.3, 0.6)), *later]
        return [*faults, jump]
