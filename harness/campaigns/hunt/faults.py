"""Samples the faults for each run of a hunt: a few scenarios, and the conditions under which they happen.

Every fault type that the environment or the system has is sampled, as its `FaultFacts` specify. Most types are part of
a scenario, or form a scenario themselves. But a slow link, clock skew or a failing disk does little on its own. Such a
*condition* begins in the second half of a run, and stays active in the background during later scenarios:

    scenarios    ├─partition-leader─┤ ├─power-all─┤ ├─kill-leader─┤ ├─partition-leader─┤ ├─power-all─┤
    conditions                                        ├──────────── latency ─────────────┤
                                                               ├─ disk-error ─┤

So the first half shows what a healthy cluster does, even if a condition stops it.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Hashable, Sequence
from functools import cache
from typing import Final

from splitbrain.base import registry
from splitbrain.base.words import join_words
from splitbrain.harness.campaigns.hunt.balancer import Picks
from splitbrain.harness.campaigns.hunt.settings import find_plan_option
from splitbrain.harness.campaigns.hunt.setups import is_race
from splitbrain.harness.faults.catalogue import find_fault, system_faults, usable_faults
from splitbrain.harness.faults.disk import nodes_to_damage
from splitbrain.harness.faults.schedule.scenarios import MINOR, SCENARIOS, find_scenario, list_feasible
from splitbrain.harness.runs.default_faults import FIRST_SCENARIOS, drop_unrequested_kills
from splitbrain.harness.runs.guarantees import find_checked, find_guaranteed, may_kill_all
from splitbrain.harness.runs.resolve import Test
from splitbrain.interfaces.protocols import CLIENTS, TRACER, Tunable
from splitbrain.plan.script import CATCH_UP, PlannedFault
from splitbrain.randomness.streams import Random
from splitbrain.verdicts.fault_facts import name_fault

NO_FAULTS: Final = "no faults"
PRODUCTIVE: Final = 1.5
"""Multiplies the weight of the scenarios of a default run, and of system-specific faults, which no other test has."""
WITHOUT_CRASH: Final = 2.5
"""Multiplies it again if it kills no node, on real nodes. There, crash points and their causes provide enough kills."""
MACHINE: Final = "machine"
CONDITION_SHARES: Final = {"degrades": 0.5, "shifts clocks": 0.25, MACHINE: 0.9}
"""The maximum fraction of runs with a network condition, a clock condition, and a disk or other condition."""
UNGUARANTEED: Final = 0.15
"""The weight of a condition under which nothing is guaranteed. Only a crash can be a finding then."""
UNGUARANTEED_RUN: Final = "nothing is guaranteed"
GUARANTEED_RUNS: Final = {"something is guaranteed": 9.0, UNGUARANTEED_RUN: 1.0}
"""Likewise, the weights of whole runs, if some scenarios or fault types leave nothing guaranteed."""
OPENINGS: Final = ("kill-all", "power-all")
CRASH_FIRST: Final = "all nodes crash first"
OPENING_RUNS: Final = {CRASH_FIRST: 1.0, "any scenario comes first": 2.0}
"""A new cluster has no snapshot and has seen no second election, so it recovers from its first log alone. Any other
fault may end that state, and a real hunt has too few runs to begin with such a crash by chance."""
CONDITION_START: Final = (0.5, 0.65)
"""When a condition begins, as a fraction of the main phase."""
HOLD_DURATION: Final = (0.1, 0.2)
"""How long a condition lasts that keeps other faults from its node. All others last until the final heal."""
RESTART_AT: Final = 0.92
"""When servers are restarted after such a condition."""


def choose_kinds(test: Test, user_fields: Collection[str], *, uses_scenarios: bool) -> tuple[str, ...]:
    """Choose the fault types if the user specified none: all that this test can take without lasting harm."""
    kinds = []
    for name, reason in _find_blockers(test).items():
        kind = find_fault(name)
        lasts = kind.damage == "permanent" or kind.changes_members
        # Only a condition spares a majority. And servers that the user already runs must not be changed.
        is_too_harmful = lasts and (not uses_scenarios or test.environment.attaches)
        may_change_users_data = bool(kind.system) and test.environment.attaches  # as a compaction does
        if not reason and not is_too_harmful and not may_change_users_data and not kind.is_tailored:
            kinds.append(name)
    if test.plan.nodes == 1 or not uses_scenarios:
        return drop_unrequested_kills(test, kinds, user_fields)
    return tuple(kinds)


def find_missing_kinds(test: Test) -> dict[str, str]:
    """Map each fault type that a test's plan omits to the reason why it cannot be injected; "" if it can."""
    kinds = set(test.plan.nemesis).union(*(find_scenario(name).kinds for name in test.plan.scenarios))
    obstacles = _find_blockers(test)
    return {name: why for name, why in obstacles.items() if name not in kinds and not find_fault(name).is_tailored}


def describe_missing_kinds(test: Test) -> list[str]:
    """List the fault types that a test's plan omits, in one sentence per reason."""
    by_reason = defaultdict(list)
    for name, reason in find_missing_kinds(test).items():
        by_reason[reason or "add them to --nemesis"].append(name)
    return [f"Not tested: {join_words(names)} faults ({reason})." for reason, names in by_reason.items()]


def _find_blockers(test: Test) -> dict[str, str]:
    """Return for each fault type that suits a test's system and size why it cannot be injected; "" if it can."""
    environment = test.build_environment()
    of_system = system_faults(test.system)
    lacking = environment.find_unavailable(test.plan.options) if isinstance(environment, Tunable) else {}
    obstacles = {}
    own_kinds = {name: find_fault(name) for name in test.plan.list_custom_faults()}
    for name, kind in (usable_faults() | own_kinds).items():
        if not kind.system_needs <= of_system or find_scenario(name).nodes_min > test.plan.nodes:
            continue
        obstacles[name] = kind.why_unavailable(lacking)
        if not obstacles[name] and not kind.needs <= environment.faults | of_system:
            obstacles[name] = f"the {test.plan.on} environment does not have them"
        if not obstacles[name] and CLIENTS in kind.needs:
            obstacles[name] = test.system.why_no_proxy
    return obstacles


class FaultSampler:
    """The faults that the runs of a hunt may have.

    Attributes:
        uses_scenarios: Whether runs sample scenarios and conditions. If not, they sample fault types for `nemesis`.
        names: The scenarios or fault types that runs sample from, the most productive first.
        conditions: The fault types that stay active in the background.
        ignores_guarantees: Whether all faults count as guaranteed, because none is. Servers must still not crash.
    """

    def __init__(self, test: Test, *, may_use_scenarios: bool) -> None:
        """Take the user's test, whose plan names all fault types that runs may have."""
        plan = test.plan
        self._is_listed = bool(plan.scenarios) or plan.faults is not None
        self._attaches = test.environment.attaches
        self._list_feasible = cache(list_feasible)
        self._find_scenario = cache(find_scenario)
        self._guaranteed: dict[Hashable, bool] = {}  # caches `is_guaranteed`
        self.uses_scenarios = may_use_scenarios
        self.conditions: list[str] = []
        self.ignores_guarantees = False

        feasible = list_feasible(
            plan.nemesis, nodes=plan.nodes, keeps_data=may_kill_all(test), has_roles=plan.has_roles
        )
        if plan.scenarios:
            self.names = list(plan.scenarios)
        elif may_use_scenarios and feasible:
            first = [name for name in FIRST_SCENARIOS if name in feasible]
            scenarios = [name for name in feasible if name in SCENARIOS or not find_fault(name).is_condition]
            # Without any scenarios, conditions become scenarios themselves.
            self.names = list(dict.fromkeys([*first, *scenarios])) or feasible
            self.conditions = [name for name in feasible if name not in self.names]
        else:
            self.uses_scenarios = False
            self.names = list(plan.nemesis) or [NO_FAULTS]

    def add_names_of(self, test: Test) -> None:
        """Add the scenarios and conditions that only this other test survives."""
        if not self.uses_scenarios or self._is_listed:
            return
        other = FaultSampler(test, may_use_scenarios=True)
        self.names = list(dict.fromkeys([*self.names, *other.names]))
        self.conditions = list(dict.fromkeys([*self.conditions, *other.conditions]))

    def has_useful(self, test: Test) -> bool:
        """Whether `list_useful` would list anything."""
        return any(self.is_guaranteed(test, self.find_kinds([name])) for name in self._list_suitable(self.names, test))

    def list_unguaranteed(self, test: Test) -> list[str]:
        """List the `names` that suit a test's cluster, and under which it guarantees nothing."""
        suitable = self._list_suitable(self.names, test)
        return [name for name in suitable if not self.is_guaranteed(test, self.find_kinds([name]))]

    def list_useful(self, test: Test) -> list[str]:
        """List the `names` that suit a test's cluster, and under which it guarantees something."""
        suitable = self._list_suitable(self.names, test)
        return [name for name in suitable if self.is_guaranteed(test, self.find_kinds([name]))]

    def _list_suitable(self, names: Sequence[str], test: Test) -> list[str]:
        if self._is_listed or names == [NO_FAULTS]:
            return list(names)
        plan = test.plan
        if not self.uses_scenarios:
            return [name for name in names if name in plan.nemesis]
        feasible = self._list_feasible(
            plan.nemesis, nodes=plan.nodes, keeps_data=may_kill_all(test), has_roles=plan.has_roles
        )
        return [name for name in names if name in feasible]

    def find_kinds(self, names: Collection[str]) -> frozenset[str]:
        """Return the fault types that some of the `names` or `conditions` inject."""
        if self.uses_scenarios:
            return frozenset(kind for name in names for kind in self._find_scenario(name).kinds)
        return frozenset(names) - {NO_FAULTS}

    def has_lag(self, names: Collection[str]) -> bool:
        """Whether one of these `names` lets a follower fall behind, which takes many writes."""
        return self.uses_scenarios and any(self._find_scenario(name).causes == CATCH_UP for name in names)

    def is_guaranteed(self, test: Test, kinds: Collection[str]) -> bool:
        """Whether a test guarantees anything under these fault types together."""
        if self.ignores_guarantees:
            return True
        plan = test.plan
        table = test.system.guarantees
        settings = tuple(plan.options.get(find_plan_option(test, name)) for name in table.dimensions) if table else ()
        key = (plan.workload, plan.nodes, find_checked(test), settings, frozenset(kinds))
        if key not in self._guaranteed:
            self._guaranteed[key] = bool(find_guaranteed(test, kinds))
        return self._guaranteed[key]

    def choose(self, test: Test, required: Sequence[str], count: int, picks: Picks, *, has_crashes: bool) -> list[str]:
        """Add `names` to the required ones until there are `count`, as long as something is guaranteed under all."""
        if test.plan.faults is not None:
            return self.names
        unguaranteed = self.list_unguaranteed(test)
        may_be_unguaranteed = unguaranteed and not has_crashes and not is_race(picks)
        if may_be_unguaranteed and picks.choose(GUARANTEED_RUNS) == UNGUARANTEED_RUN:
            return self._choose_unguaranteed(unguaranteed, count, picks)
        candidates = self.list_useful(test)
        if has_crashes:
            # The run has crash points. No server guarantees to survive a crash while it first creates its files.
            candidates = [name for name in candidates if not self._adds_members(name)]
            candidates = [name for name in candidates if not needs_tracer(self.find_kinds([name]))]
            # What a crash did to a follower often shows only once it is the leader, as it may after a scenario of the
            # table.
            candidates = [name for name in candidates if name in SCENARIOS] or candidates
            count = max(count, len(required) + 1)
        names = self._choose_opening(test, candidates, required, picks)
        main_kinds = [] if self.uses_scenarios else [name for name in candidates if self._weigh(name) >= PRODUCTIVE]
        if main_kinds:  # the milder types do little without a partition or a crash
            names.append(picks.choose_fault(dict.fromkeys(main_kinds, PRODUCTIVE)))
        prefers_partitions = self.uses_scenarios and not test.environment.is_simulated
        while len(names) < count:
            kinds = self.find_kinds(names)
            weights = {}
            for name in candidates:
                if name not in names and self.is_guaranteed(test, kinds | self.find_kinds([name])):
                    is_preferred = prefers_partitions and name in FIRST_SCENARIOS and not SCENARIOS[name].needs_disk
                    weights[name] = self._weigh(name) * (WITHOUT_CRASH if is_preferred else 1.0)
            if not weights:
                break
            names.append(picks.choose_fault(weights))
        return names

    def _choose_opening(
        self, test: Test, candidates: Sequence[str], required: Sequence[str], picks: Picks
    ) -> list[str]:
        """Return the required names, in some real runs after a crash of all nodes."""
        openings = [name for name in OPENINGS if name in candidates]
        is_real_cluster = test.plan.nodes > 1 and not test.environment.is_simulated
        if not (openings and is_real_cluster) or picks.is_plain or self._is_listed or is_race(picks):
            return list(required)
        if picks.choose_pairwise(OPENING_RUNS, related=()) != CRASH_FIRST:
            return list(required)
        _, opening = picks.choose_pairwise({(CRASH_FIRST, name): 1.0 for name in openings}, related=())
        return list(dict.fromkeys([opening, *required]))

    def _adds_members(self, name: str) -> bool:
        return any(find_fault(kind).changes_members for kind in self.find_kinds([name]))

    def _choose_unguaranteed(self, candidates: Sequence[str], count: int, picks: Picks) -> list[str]:
        """Fill a run with faults under which nothing is guaranteed, so that they spoil no other run."""
        weights = {name: self._weigh(name) for name in candidates}
        names = []
        for _ in range(min(count, len(weights))):
            names.append(picks.choose_fault(weights))
            del weights[names[-1]]
        return names

    def _weigh(self, name: str) -> float:
        if name == NO_FAULTS:
            return 1.0
        if name in SCENARIOS:
            return SCENARIOS[name].weight * (PRODUCTIVE if name in FIRST_SCENARIOS else 1.0)
        kind = find_fault(name)
        if kind.system_needs or kind.is_own:
            return PRODUCTIVE
        if self._attaches and CLIENTS in kind.needs:  # such servers are often applications, whose callers retry
            return 1.0
        if not self.uses_scenarios and kind.is_instant:
            return PRODUCTIVE
        return MINOR  # the table's scenarios partition, crash and pause in more ways

    def choose_conditions(self, test: Test, kinds: Collection[str], picks: Picks, *, has_crashes: bool) -> list[str]:
        """Choose at most one condition of each family, for a run whose other faults are of these `kinds`.

        Args:
            has_crashes: Whether the run has crash points. It then gets no condition that keeps them from a node, or
                that takes seconds to verify while the crashed servers wait for their start.
        """
        taken_slots = {find_fault(kind).slot for kind in kinds} - {""}
        families: defaultdict[str, list[str]] = defaultdict(list)
        for name in self._list_suitable(self.conditions, test):
            effect = find_fault(name).effect
            families[effect if effect in CONDITION_SHARES else MACHINE].append(name)

        conditions = []
        for family, names in families.items():
            weights = {}
            for name in names:
                kind = find_fault(name)
                hinders_crashes = kind.holds or (kind.sets_links and not test.environment.is_simulated)
                if kind.slot not in taken_slots and not (has_crashes and hinders_crashes):
                    weights[name] = 1.0 if self.is_guaranteed(test, {*kinds, name}) else UNGUARANTEED
            # If only a few of a family fit this run, they do not get the turns of the others.
            share = CONDITION_SHARES[family] * sum(weights.values()) / len(names)
            if not picks.is_plain and picks.random.random() < share:
                conditions.append(picks.choose_fault(weights))
        return conditions

    @property
    def noun(self) -> str:
        """The plural noun for `names`; "" if runs have no faults."""
        if self.names == [NO_FAULTS]:
            return ""
        return "fault scenarios" if self.uses_scenarios else "fault types"

    def explain(self, name: str) -> tuple[str, str]:
        """Return what reports call one of the `names` or `conditions`, and a sentence about what happens."""
        if name == NO_FAULTS:
            return name, ""
        if not self.uses_scenarios or name in self.conditions:
            return name, find_fault(name).summary
        if name in SCENARIOS:
            return name, registry.summary(SCENARIOS[name].build)
        summary = find_fault(name).summary
        return f"single {name_fault(name)}", f"One {name_fault(name)}, of the leader or of any node: {summary}."


def needs_tracer(kinds: Collection[str]) -> bool:
    """Whether one of these fault types traces the servers. A process can have only one tracer."""
    return any(TRACER in find_fault(kind).uses for kind in kinds)


def plan_condition(name: str, nodes: Sequence[str], seed: int, length_s: float, random: Random) -> PlannedFault:
    """Sample when a condition begins, and which of the nodes it targets. `seed` is that of the run's plan."""
    kind = find_fault(name)
    at_s = round(random.uniform(*CONDITION_START) * length_s, 3)
    duration_s = round(random.uniform(*HOLD_DURATION) * length_s, 3) if kind.holds else None
    if len(nodes) == 1:  # between its crashes, it is seldom known to be the leader
        target = nodes[0]
    elif kind.damage == "permanent":  # the node may stay down, so a majority is spared
        target = random.choice(nodes_to_damage(nodes, seed) or nodes)
    elif kind.holds:
        target = random.choice(("leader", "one"))
    else:
        target = random.choice(("leader", "one", "all"))
    return PlannedFault(kind=name, at_s=at_s, duration_s=duration_s, target=target, draw=random.getrandbits(32))


def plan_restart(conditions: Collection[str], length_s: float) -> list[PlannedFault]:
    """Return a late kill of all nodes if a server may have to be restarted after one of these conditions; else [].

    A server that gives up its store at a disk error may keep running. The run would time out waiting for it, and never
    learn whether it recovers from what the error has left.
    """
    if all(find_fault(name).damage != "until restarted" for name in conditions):
        return []
    return [PlannedFault(kind="kill", target="all", at_s=round(RESTART_AT * length_s, 3), duration_s=0.0)]
