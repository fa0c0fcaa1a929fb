"""Samples the crashes at file operations for each run of a hunt, and learns crash points from the results.

A run with crashes has some while the servers serve, and some in a few other phases. Its scenarios cause these phases.

A simulation soon tries everything. Real runs are few, so they have more crashes, and take them in this order:

1. just after a file of a new name is created or renamed, since it may be the only run that creates this file
2. just after each known name appears, once for each phase
3. all other ways to crash, by their weights
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Hashable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Final

import msgspec

from splitbrain.harness.campaigns.hunt.balancer import Balancer
from splitbrain.harness.campaigns.hunt.crash_points import (
    CALL_WEIGHTS,
    NAMING_CALLS,
    Crash,
    CrashPointCatalog,
    Point,
    weigh_crashes,
)
from splitbrain.harness.campaigns.hunt.hunt_run import HuntRunFacts, Sample
from splitbrain.harness.faults.catalogue import find_fault
from splitbrain.harness.faults.schedule.scenarios import find_scenario
from splitbrain.interfaces.protocols import CRASH_POINTS
from splitbrain.plan import Plan
from splitbrain.plan.script import CATCH_UP, CREATE, PHASES, SAME_NODE, SERVING, START, PlannedFault
from splitbrain.randomness.streams import Random
from splitbrain.verdicts.hunt import Column

FIRST_CRASH_RUN: Final = 2
CRASH_EVERY: Final = 2
"""From that run on, every nth run has crashes at file operations."""
SIMULATED_CRASH_EVERY: Final = 3
"""A simulation needs fewer, because many of its ordinary kills also target a disk call."""
RARE_CRASHES: Final = 4
"""How many crashes of a run are at rare calls of serving nodes. One more is at a frequent call."""
REAL_RARE_CRASHES: Final = 8
SYNCS_ON_ONE_NODE: Final = 5
"""A real single node gets this many at frequent syncs. No replica can hide a premature acknowledgement."""
STARTS_ON_ONE_NODE: Final = 4
"""And this many while it restarts."""
OFFERS_MAX: Final = 3
"""A file name loses its priority after this many runs have waited for it without seeing it."""
KNOWN_FINDING_TURNS: Final = 2
"""The turns that a crash point or another choice loses when it may have led to a finding, so that others are tried."""
PHASES_PER_RUN: Final = 2
CRASHES_PER_PHASE: Final = 2
PHASE_WEIGHTS: Final = {START: 1.0, CATCH_UP: 1.0}
MAINTENANCE_SHARE: Final = 0.3
"""The first part of a run is left to its maintenance. A scenario waits for a quiet period, and crashes leave few."""
AFTER_MAINTENANCE: Final = "power-all"
"""Maintenance replaces files. If their new names are not durable, the writes that come next are lost with them."""
MINOR_WEIGHT: Final = 0.5
"""The weight of a stop, and of an operation that makes no distinctive file system calls."""


@dataclass
class _CrashAttempts:
    """How often each untried point was assigned to a run, and the points after which a server has crashed."""

    offers: Counter[Point] = field(default_factory=Counter)
    done: set[Point] = field(default_factory=set)

    def offer(self, weights: Mapping[Point, float], count: int) -> list[Point]:
        """Return at most `count` untried points. Concurrent runs get different ones."""
        untried = [point for point in weights if point not in self.done and self.offers[point] < OFFERS_MAX]
        untried.sort(key=lambda point: (1 + self.offers[point]) / weights[point])
        self.offers.update(untried[:count])
        return untried[:count]


class CrashSampler:
    """The crashes of all runs of one hunt.

    Args:
        usual_nodes: The size of most runs with crashes.
        spares_majority: Whether only one node may be down at a time. Runs with crashes then have no scenarios.

    Attributes:
        kinds: The fault types that may be injected at a crash point; empty if the hunt has no crash points.
        catalog: The crash points that runs have seen.
        is_tracer_harmful: Whether the servers fail when they are traced.
    """

    def __init__(
        self,
        kinds: Sequence[str],
        balancer: Balancer,
        *,
        usual_nodes: int = 1,
        is_simulated: bool = False,
        spares_majority: bool = False,
    ) -> None:
        self.kinds = list(kinds)
        self.catalog = CrashPointCatalog([event for event in CALL_WEIGHTS if event != CREATE or not is_simulated])
        self.is_tracer_harmful = False
        self._balancer = balancer
        self._is_simulated = is_simulated
        self._spares_majority = spares_majority
        self._usual_nodes = usual_nodes
        self._has_requested_single_node = False
        # A single node is tracked separately, because in a cluster the others may have repaired what a crash did.
        self._cluster_attempts = _CrashAttempts()
        self._single_node_attempts = _CrashAttempts()

    def _is_due(self, run_number: int) -> bool:
        """Whether a run gets crashes whatever its size, if anything is guaranteed under them."""
        every = SIMULATED_CRASH_EVERY if self._is_simulated else CRASH_EVERY
        return bool(self.kinds) and (run_number - FIRST_CRASH_RUN) % every == 0

    def allows_single_node(self, run_number: int) -> bool:
        """A single node always gets crashes. Real runs are few, so it takes none that is meant for other faults."""
        return self._is_simulated or not self.kinds or self._is_due(run_number)

    def choose_setup(self, run_number: int, *, has_served: bool) -> tuple[bool, int | None]:
        """Return whether a run is to have the plain workload, and its number of nodes; None for any.

        A crash harms only the last writes, and unusual workloads make few, or overwrite them immediately. So the first
        real runs with crashes are plain, and then every second. One has a single node, whose losses no replica repairs.
        """
        if self._is_simulated or not self._is_due(run_number):
            return False, None
        earlier = (run_number - FIRST_CRASH_RUN) // CRASH_EVERY
        if not earlier:
            return True, self._usual_nodes
        if has_served and not self._has_requested_single_node:
            self._has_requested_single_node = True
            return True, 1
        return earlier % 2 == 1, None

    def choose(
        self,
        run_number: int,
        guaranteed_kinds: Collection[str],
        scenarios: Sequence[str],
        picks: list[Hashable],
        *,
        nodes: int,
    ) -> tuple[list[Crash], list[str]]:
        """Choose the crashes of a run, and the scenarios that go with them; neither for most runs.

        A run that gets crashes and no scenarios is to have no other faults.

        Args:
            run_number: From 1.
            guaranteed_kinds: Those of `kinds` under which the run's test guarantees something.
            scenarios: The scenarios that the run may have.
            picks: What the run has sampled so far, as for `Balancer.choose`.
            nodes: The size of its cluster. A single node always gets crashes, since little else can happen to it.
        """
        if not (nodes == 1 or self._is_due(run_number)) or not guaranteed_kinds or not scenarios:
            return [], []
        picks.append(CRASH_POINTS)
        rare_count = RARE_CRASHES if self._is_simulated else REAL_RARE_CRASHES
        crashes = self._choose_in_phase(SERVING, rare_count, guaranteed_kinds, nodes)
        if nodes == 1 and not self._is_simulated:
            for number in range(SYNCS_ON_ONE_NODE):
                crashes.insert(1 + 2 * number, self._choose_at_frequent_sync(guaranteed_kinds))
        else:
            crashes.insert(1, self._choose_crash(self.catalog.weigh_frequent(), guaranteed_kinds))
        if self._spares_majority:
            return crashes, []

        causes = find_causes(scenarios, is_simulated=self._is_simulated)
        if nodes == 1 and self._usual_nodes > 1 and not self._is_simulated:
            # Such runs are few, and the others have time for the other phases.
            if self.catalog.has_frequent_sync:  # then crashes are sure to come, and each causes a start
                return [*crashes, *self._choose_in_phase(START, STARTS_ON_ONE_NODE, guaranteed_kinds, nodes)], []
            causes = {phase: causes[phase] for phase in causes if phase == START}
        chosen_scenarios = []
        for phase in self._choose_phases(causes):
            _, scenario = self._balancer.choose({(phase, name): 1.0 for name in causes[phase]}, [])
            chosen_scenarios.append(scenario)
            if self._is_maintenance(phase) and AFTER_MAINTENANCE in scenarios:
                chosen_scenarios.append(AFTER_MAINTENANCE)
            crashes += self._choose_in_phase(phase, CRASHES_PER_PHASE, guaranteed_kinds, nodes)
        # Unless servers are known to sync often, they may reach no crash point. One that never syncs needs a crash.
        may_not_crash = not (chosen_scenarios or self.catalog.has_frequent_sync or self._is_simulated)
        crashing = [name for name in scenarios if not find_scenario(name).kinds.isdisjoint(guaranteed_kinds)]
        if may_not_crash and crashing:
            _, scenario = self._balancer.choose({(SERVING, name): 1.0 for name in crashing}, [])
            chosen_scenarios.append(scenario)
        return crashes, list(dict.fromkeys(chosen_scenarios))

    def _choose_phases(self, phases: Collection[str]) -> list[str]:
        """Choose the product's maintenance operations first, which are short and which no other run interrupts."""
        maintenance = {phase: 1.0 for phase in phases if self._is_maintenance(phase)}
        others = {phase: PHASE_WEIGHTS.get(phase, MINOR_WEIGHT) for phase in phases if phase not in maintenance}
        chosen = self._take_turns(maintenance, PHASES_PER_RUN)
        return chosen + self._take_turns(others, max(1, PHASES_PER_RUN - len(chosen)))

    def _is_maintenance(self, phase: str) -> bool:
        return phase not in PHASES and bool(find_fault(phase).system) and not self.catalog.is_ordinary(phase)

    def _take_turns(self, phase_weights: Mapping[str, float], count: int) -> list[str]:
        weights = {(CRASH_POINTS, phase): weight for phase, weight in phase_weights.items()}
        phases = []
        for _ in range(min(count, len(weights))):
            turn = self._balancer.choose(weights, [])
            del weights[turn]
            phases.append(turn[1])
        return phases

    def _choose_crash(self, points: Mapping[Point, float], kinds: Collection[str]) -> Crash:
        point = self._balancer.choose(points, [])
        return self._balancer.choose(self._weigh_crashes(point, kinds), [])

    def _choose_at_frequent_sync(self, kinds: Collection[str]) -> Crash:
        """Choose a crash that loses what a frequent sync was about to save, if one of the fault types can."""
        frequent = self.catalog.weigh_frequent()
        point = self._balancer.choose(
            {point: frequent[point] for point in frequent if point.event == "sync"} or frequent, []
        )
        weights = self._weigh_crashes(point, kinds)
        losing = [
            crash for crash in weights if crash.trigger.when == "before" and find_fault(crash.kind).loses_unsynced
        ]
        return self._balancer.choose({crash: weights[crash] for crash in losing} or weights, [])

    def _weigh_crashes(self, point: Point, kinds: Collection[str]) -> dict[Crash, float]:
        weights = weigh_crashes(point, kinds)
        return {crash: weights[crash] for crash in weights if crash.target == SAME_NODE or not self._spares_majority}

    def _choose_in_phase(self, phase: str, count: int, kinds: Collection[str], nodes: int) -> list[Crash]:
        """Choose `count` crashes at the rare calls of a phase. Real servers also get those at new names."""
        at_new_names = []
        crashes = []
        if not self._is_simulated:
            at_new_names = [
                self._limit_to_new(self._crash_after(Point(event, "", phase), kinds)) for event in NAMING_CALLS
            ]
            untried = self._get_attempts(nodes).offer(self.catalog.weigh_names(phase), count)
            crashes = [self._crash_after(point, kinds) for point in untried]
        points = self.catalog.weigh_rare(phase)
        crashes += [self._choose_crash(points, kinds) for _ in range(count - len(crashes))]
        if phase not in PHASES and not self._is_simulated:  # or a call of the serving node would come first
            crashes = [crash if crash.trigger.file else self._limit_to_new(crash) for crash in crashes]
        return [*at_new_names, *crashes]

    def _get_attempts(self, nodes: int) -> _CrashAttempts:
        return self._single_node_attempts if nodes == 1 else self._cluster_attempts

    def _crash_after(self, point: Point, kinds: Collection[str]) -> Crash:
        """Return the most promising crash just after a call."""
        weights = self._weigh_crashes(point, kinds)
        crash = max((crash for crash in weights if crash.trigger.when == "after"), key=weights.__getitem__)
        self._balancer.count_turn(crash)
        return crash

    def _limit_to_new(self, crash: Crash) -> Crash:
        """Let a crash at any file wait for one that neither its node nor an earlier run knows."""
        known = self.catalog.list_files(crash.point.event, crash.point.phase)
        return replace(crash, trigger=msgspec.structs.replace(crash.trigger, only_new=True, besides=known))

    def plan(self, crashes: Sequence[Crash], length_s: float, random: Random) -> list[PlannedFault]:
        """Arm the crashes one after another, so that the cluster can take new writes between them."""
        duration_s = round(length_s / len(crashes) / 10, 3) if crashes else 0.0
        has_maintenance = any(self._is_maintenance(crash.point.phase) for crash in crashes)
        first_s = MAINTENANCE_SHARE * length_s if has_maintenance else 0.0
        is_early = self._find_early(crashes)
        totals = Counter(crash.trigger.phase for crash, early in zip(crashes, is_early, strict=True) if not early)
        positions = Counter[str]()
        faults = []
        for crash, early in zip(crashes, is_early, strict=True):
            phase = crash.trigger.phase
            at_s = 0.0 if phase else first_s
            if not early:
                gap_s = (length_s - first_s) / (totals[phase] + 1)
                at_s = first_s + (positions[phase] + random.uniform(0.4, 0.8)) * gap_s
                positions[phase] += 1
            faults.append(crash.plan(at_s=round(at_s, 3), duration_s=duration_s))
        return faults

    def _find_early(self, crashes: Sequence[Crash]) -> list[bool]:
        """Return for each crash whether it must be armed from the start, because its call may come only once."""
        is_early = []
        armed = set()
        for crash in crashes:
            if crash.trigger.phase:
                is_early.append(crash.trigger.phase != START)  # every crash causes a start, but no other phase
                continue
            # Until a run has been traced, every name is new, and the first one is an ordinary one.
            is_unseen = crash.trigger.only_new and not self.catalog.is_empty
            is_rare = is_unseen or self.catalog.is_rare(crash.point)
            is_early.append(is_rare and crash.point not in armed and not self._is_simulated)
            armed.add(crash.point)
        return is_early

    def should_trace(self, crashes: Sequence[Crash], settings: Collection[Column]) -> bool:
        """Whether the servers of a run with these crashes and settings are to be traced."""
        return bool(crashes) or self.catalog.should_trace(settings)

    def learn(self, plan: Plan, sample: Sample, facts: HuntRunFacts) -> None:
        """Add the file system calls that a run has seen."""
        if facts.is_caused_by_tracer:
            self.is_tracer_harmful = True
            self.kinds = []
        elif plan.watch_files and facts.operations:
            self.catalog.learn(facts.file_operations, sample.settings)
        for fault in plan.faults or ():
            if fault.after is None or fault.after.describe() not in facts.took_effect:
                continue
            point = Crash(kind=fault.kind, target=fault.target, trigger=fault.after).point
            if fault.after.when == "after":
                self._get_attempts(plan.nodes).done.add(point)
            if facts.violations:
                self._balancer.count_turn(point, KNOWN_FINDING_TURNS)

    def list_points(self) -> list[str]:
        """Describe the crash points of serving nodes that reports list, the rarest first."""
        crashes = [crash for point in self.catalog.list_points() for crash in self._weigh_crashes(point, self.kinds)]
        return list(dict.fromkeys(crash.trigger.describe() for crash in crashes))


def repeat_causes(scenarios: Sequence[str], crashes: Collection[Crash]) -> list[str]:
    """Repeat each scenario that is itself a phase in which crashes wait. Only one crash fires each time."""
    phases = {crash.trigger.phase for crash in crashes}
    causes = [name for name in scenarios if name in phases]
    return [*causes * CRASHES_PER_PHASE, *(name for name in scenarios if name not in causes)]


def find_causes(scenarios: Sequence[str], *, is_simulated: bool) -> dict[str, list[str]]:
    """Return those of the scenarios that cause a phase, by that phase. A simulated fault is never a phase."""
    causes: dict[str, list[str]] = {}
    for name in scenarios:
        phase = find_scenario(name).causes
        if phase in PHASES or (phase and not is_simulated):
            causes.setdefault(phase, []).append(name)
    return causes
