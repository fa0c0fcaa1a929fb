"""Samples the plan of each run of a hunt.

A run has only a few of the possible faults, since too many suppress each other: a cluster that is always down writes
no snapshot (Groce et al., Swarm Testing, ISSTA 2012). It also has one value for everything else that can vary. So a few
dozen runs are enough to try most values once. Whatever the user has set stays as it is.

This module assembles a run. Its parts are sampled in `setups`, `settings`, `loads`, `faults` and `crashes`.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Hashable
from typing import Any, Final

import msgspec

from splitbrain.base.errors import PlanError
from splitbrain.base.system_files import short_name
from splitbrain.base.words import join_words
from splitbrain.harness.campaigns.hunt import lengths
from splitbrain.harness.campaigns.hunt.balancer import Balancer, Picks
from splitbrain.harness.campaigns.hunt.crashes import KNOWN_FINDING_TURNS, CrashSampler, find_causes, repeat_causes
from splitbrain.harness.campaigns.hunt.faults import (
    FaultSampler,
    choose_kinds,
    describe_missing_kinds,
    find_missing_kinds,
    needs_tracer,
    plan_condition,
    plan_restart,
)
from splitbrain.harness.campaigns.hunt.hunt_run import HuntRunFacts, Sample
from splitbrain.harness.campaigns.hunt.loads import LoadSampler
from splitbrain.harness.campaigns.hunt.novelty import Novelty
from splitbrain.harness.campaigns.hunt.settings import SettingSampler
from splitbrain.harness.campaigns.hunt.setups import SetupSampler, is_race
from splitbrain.harness.campaigns.hunt.states import ReachedStates
from splitbrain.harness.clients.choices import reopen
from splitbrain.harness.faults.catalogue import available_faults, find_fault
from splitbrain.harness.faults.not_tested import BUGS, list_not_tested
from splitbrain.harness.faults.schedule.scenarios import sample_scenarios
from splitbrain.harness.runs.guarantees import may_kill_all
from splitbrain.harness.runs.resolve import Test, can_stop_early, resolve, select
from splitbrain.history.profile import Profile
from splitbrain.interfaces.options import find_option_name, unprefix_options
from splitbrain.interfaces.protocols import CRASH_POINTS
from splitbrain.plan import Plan, Setting
from splitbrain.plan.plan import Fields
from splitbrain.plan.script import PlannedFault
from splitbrain.randomness.streams import Random, Streams
from splitbrain.verdicts.hunt import Column

SCHEDULERS: Final = {"fifo": 2.0, "random": 2.0, "pct": 1.0}
PCT_DEPTHS: Final = (2, 3, 4)
CALM_SHARE: Final = 1 / 3
"""The fraction of a race that passes before its first scenario. Clients cannot race while the cluster is down."""
UNDECIDED_MAX: Final = 3
"""A value is no longer sampled after this many runs without a verdict, if it never had one and another value did."""
FAULT_FIELDS: Final = frozenset({"nemesis", "faults", "scenarios"})
"""The fields of a plan with which a user chooses the faults."""
FAULT_TUNING_FIELDS: Final = frozenset({"faults", "target", "partition", "interval_s", "duration_s"})
"""The fields that rule out scenarios, which choose their own targets and times."""
MAIN_FAULTS: Final = ("partition", "kill", "pause", "power", "clock-skew")
FAULTS_NAMED: Final = 5
"""How many untested fault types the terminal summary names, `MAIN_FAULTS` first."""


def _choose_options_for_faults(test: Test, fields: Fields) -> dict[str, Setting]:
    """Return the environment's options that allow more fault types, except those that the user has set."""
    typed = unprefix_options(fields.get("options", {}), test.plan.on)
    chosen = {}
    for name, value in test.build_environment().choose_options_for_faults().items():
        if name not in typed:
            chosen[find_option_name(test.plan.options, test.plan.on, name)] = value
    return chosen


def _are_faults_tuned(test: Test, fields: Fields) -> bool:
    """Whether the targets and times of faults are given.

    Most defaults of a system only slow the usual faults down to its pace, which scenarios find by themselves.
    """
    defaults = test.system.defaults
    has_only_custom_faults = all(find_fault(kind).system for kind in test.plan.nemesis)
    if "faults" in defaults or (has_only_custom_faults and not FAULT_TUNING_FIELDS.isdisjoint(defaults)):
        return True
    return not FAULT_TUNING_FIELDS.isdisjoint(fields)


class Swarm:
    """Samples the plans of a hunt's runs, and learns from their results.

    The same calls in the same order give the same plans.

    Attributes:
        test: The user's test, with all fault types that runs may have.
        plan: Its plan, with the choices in its commands still open.
        profile: The pace of the system, as far as it is known.
        faults: The scenarios, conditions or fault types that runs sample from.
    """

    def __init__(self, fields: Fields, base_image: str | None = None) -> None:
        """Take the fields that the user has set, as `resolve` does, and raise what it raises."""
        all_fields = dict(fields)
        selection = select(fields)
        selected = selection.plan
        can_kill = "processes" in selection.environment(selected.seed, base_image).faults
        if selected.nodes == 1 and can_kill and FAULT_FIELDS.isdisjoint(fields):
            all_fields["nemesis"] = tuple(kind for kind in selected.nemesis if find_fault(kind).effect != "cuts")
        # Resolve twice: the first test shows which faults are available, and the second one has them.
        described = resolve(all_fields, base_image=base_image)
        self._user_fields = {*fields, *described.system.defaults}
        self._spares_majority = (
            FAULT_TUNING_FIELDS.isdisjoint(fields) and not described.system.lifecycle.may_lose_majority
        )
        may_use_scenarios = not self._spares_majority and not _are_faults_tuned(described, fields)
        if FAULT_FIELDS.isdisjoint(self._user_fields):
            if options := _choose_options_for_faults(described, fields):
                all_fields["options"] = {**fields.get("options", {}), **options}
                described = resolve(all_fields, base_image=base_image)
            all_fields["nemesis"] = choose_kinds(described, self._user_fields, uses_scenarios=may_use_scenarios)
        self._typed_options = fields.get("options", {})
        self._is_length_set = "time_limit_s" in fields
        self.test = resolve(all_fields, base_image=base_image)
        self.plan = reopen(self.test.plan, self._typed_options)
        self.profile = Profile()

        # What runs can sample.
        self._balancer = Balancer()
        self.faults = FaultSampler(self.test, may_use_scenarios=may_use_scenarios)
        self._setups = SetupSampler(self.test, all_fields, self._user_fields, self.faults.has_useful)
        if not self._setups.tests and FAULT_FIELDS.isdisjoint(fields):
            self.faults.ignores_guarantees = True
            self._setups = SetupSampler(self.test, all_fields, self._user_fields, self.faults.has_useful)
        if not self._setups.tests:
            raise PlanError(
                f"With these options and faults, {short_name(self.plan.system)} guarantees nothing that can be tested."
                " Choose safer options or other faults."
            )
        self._keeps_data = may_kill_all(self.test) or self._setups.durable_test is not None
        if self._setups.durable_test is not None:
            self.faults.add_names_of(self._setups.durable_test)
        is_simulated = self.test.environment.is_simulated
        self._has_long_runs = self.faults.uses_scenarios and not is_simulated
        self._settings = SettingSampler(self.test, self.plan, self._typed_options)
        self._loads = LoadSampler(self.test, self.choose_length_s(), fields)
        self._crashes = CrashSampler(
            self._list_crash_kinds(),
            self._balancer,
            usual_nodes=(self._setups.durable_test or self.test).plan.nodes,
            is_simulated=is_simulated,
            spares_majority=self._spares_majority,
        )
        self._runs = 0

        # What their results have shown.
        self._states = ReachedStates()
        self._novelty = Novelty()
        self._may_stop_early = True
        self._has_opened_clients = False
        self._has_served = False
        self._undecided: Counter[Hashable] = Counter()
        self._decided: set[Hashable] = set()
        self._rejected_sizes: set[int] = set()
        self._harmless: set[Hashable] = set()
        self._common_picks: dict[str, set[Hashable]] = {}  # by the identity of a finding

    # ── what can be sampled ───────────────────────────────────────────────────────────────────────────────────────────

    @property
    def chooses_workload(self) -> bool:
        """Whether the user has left the workload open."""
        return self._setups.chooses_workload

    def list_tests(self) -> list[Test]:
        """List one test for each workload that runs can have."""
        return list(self._setups.tests.values())

    def _list_crash_kinds(self) -> list[str]:
        available = available_faults(self.test.build_environment(), self.plan.options)
        chooses_times = self.faults.uses_scenarios or self._spares_majority
        if not (chooses_times and CRASH_POINTS in available and self._keeps_data):
            return []
        return sorted(kind for kind in self.plan.nemesis if find_fault(kind).is_plain_crash)

    def list_columns(self) -> list[Column]:
        """List the values against which reports show each fault: workloads, numbers of nodes, and server settings."""
        return [*self._setups.list_columns(), *self._settings.list_columns()]

    def list_values(self) -> list[Column]:
        """List every value that runs can sample, apart from faults."""
        return [*self.list_columns(), *self._loads.list_columns(), *self._setups.list_options()]

    def list_crash_points(self) -> list[str]:
        """Describe the crash points that runs sample from now, the rarest first."""
        return self._crashes.list_points()

    # ── sampling ──────────────────────────────────────────────────────────────────────────────────────────────────────

    def choose_length_s(self) -> float:
        """Return the length of the next run's main phase: enough for its scenarios, unless the user has set it."""
        if self._is_length_set:
            return self.plan.time_limit_s
        return lengths.choose_length_s(self.profile, self.test.system.lifecycle.elect_s, is_long=self._has_long_runs)

    def sample(self, seed: int, length_s: float) -> tuple[Plan, Sample]:
        """Sample the next run, with this seed and a main phase of this length.

        Raises:
            PlanError: The client supports no workload.
        """
        self._runs += 1
        random = Streams(seed).stream("swarm")
        picks = Picks(self._balancer, random, is_plain=self._runs == 1)
        # Until real servers have worked, a failure with another size could also be an error in their command.
        has_served = self._has_served or self.test.environment.is_simulated
        is_plain, nodes = self._crashes.choose_setup(self._runs, has_served=has_served)
        test, setup_values, usual_values = self._setups.choose(
            picks,
            has_served=has_served,
            is_plain=is_plain,
            nodes=nodes,
            may_be_single=self._crashes.allows_single_node(self._runs),
        )

        # The faults.
        crash_kinds = [kind for kind in self._crashes.kinds if self.faults.is_guaranteed(test, {kind})]
        if self._setups.durable_test is not None and not may_kill_all(test):
            crash_kinds = []
        crashes, fault_names = self._crashes.choose(
            self._runs, crash_kinds, self.faults.list_useful(test), picks.chosen, nodes=test.plan.nodes
        )
        for name in fault_names:
            self._balancer.count_turn(name)
        count = lengths.count_faults(self.profile, self._runs, length_s, is_long=self._has_long_runs)
        if fault_names or not crashes:
            fault_names = self.faults.choose(test, fault_names, count, picks, has_crashes=bool(crashes))
        kinds = self.faults.find_kinds(fault_names) | {crash.kind for crash in crashes}
        conditions = [] if is_plain else self.faults.choose_conditions(test, kinds, picks, has_crashes=bool(crashes))

        # The servers and the clients.
        avoided = self._crashes.catalog.find_settings_without(crashes)
        if is_plain and self._crashes.catalog.is_empty:
            avoided = self._settings.list_non_preferred()
        plan, settings = self._settings.choose(reopen(test.plan, self._typed_options), avoided, picks)
        needs_writes = bool(crashes) or self.faults.has_lag(fault_names)
        load, load_values, usual_load_values = self._loads.choose(
            picks, needs_writes=needs_writes, is_race=is_race(picks), is_plain=is_plain
        )

        changes: dict[str, Any] = {"seed": seed, "time_limit_s": length_s, **load}
        if self.faults.uses_scenarios:
            scenarios = self._plan_scenarios(test, plan, repeat_causes(fault_names, crashes), length_s, random)
            if scenarios and is_race(picks):
                scenarios[0] = msgspec.structs.replace(scenarios[0], at_s=round(CALM_SHARE * length_s, 3))
            changes["faults"] = (
                *scenarios,
                *self._crashes.plan(crashes, length_s, random),
                *(plan_condition(name, plan.node_names(), seed, length_s, random) for name in conditions),
                *(plan_restart(conditions, length_s) if self._may_restart_all(test, {*kinds, *conditions}) else ()),
            )
            changes["scenarios"] = ()
            changes["combine"] = True
        elif crashes:
            changes["faults"] = tuple(self._crashes.plan(crashes, length_s, random))
        elif plan.faults is None and plan.nemesis:
            changes["nemesis"] = tuple(fault_names)
            if "target" not in self._user_fields and not may_kill_all(test):
                changes["target"] = "one"
        if self._crashes.kinds:
            has_other_tracer = needs_tracer({*kinds, *conditions})
            changes["watch_files"] = not has_other_tracer and self._crashes.should_trace(crashes, settings)
        if test.environment.is_simulated:
            changes["world"] = self._choose_scheduler(plan.world, picks)
        else:
            if "op_timeout_s" not in self._user_fields:
                changes["op_timeout_s"] = lengths.choose_op_timeout_s(self.profile, plan.op_timeout_s)
            changes["stop_on_violation"] = plan.stop_on_violation or self._may_stop(test)

        sample = Sample(
            faults=tuple(fault_names),
            conditions=tuple(conditions),
            crashes=tuple(crash.describe() for crash in dict.fromkeys(crashes)),
            settings=tuple(settings),
            columns=(*setup_values, *settings, *load_values),
            usual=frozenset({*usual_values, *usual_load_values}),
            has_other_size=self._has_served and plan.nodes != self.plan.nodes,
            cluster_has_served=self._has_served,
            picks=tuple(picks.chosen),
        )
        return msgspec.structs.replace(plan, **changes), sample

    def _plan_scenarios(
        self, test: Test, plan: Plan, names: list[str], length_s: float, random: Random
    ) -> list[PlannedFault]:
        lag_writes = self._states.choose_lag_writes(test.system, plan)
        faults = []
        for fault in sample_scenarios(names, self.profile, length_s, random, lag_writes=lag_writes):
            fruitless_waits = plan.nodes == 1 and fault.until in ("elected", "served")  # it has no successor
            faults.append(msgspec.structs.replace(fault, until="") if fruitless_waits else fault)
        return faults

    def _may_restart_all(self, test: Test, kinds: Collection[str]) -> bool:
        """Whether a real run with these fault types still has a guarantee to test if all its nodes are killed."""
        may_kill = "kill" in test.plan.nemesis and may_kill_all(test) and not test.environment.is_simulated
        return may_kill and self.faults.is_guaranteed(test, {*kinds, "kill"})

    def _may_stop(self, test: Test) -> bool:
        """Whether a real run may end at its first violation."""
        return self._may_stop_early and can_stop_early(test) and not test.plan.check

    def _choose_scheduler(self, world: dict[str, Setting], picks: Picks) -> dict[str, Setting]:
        """Choose the order in which the simulation runs callbacks, unless the user has."""
        if "scheduler" in world:
            return world
        scheduler = picks.choose(SCHEDULERS)
        if scheduler == "pct":
            return {**world, "scheduler": scheduler, "pct_depth": picks.random.choice(PCT_DEPTHS)}
        return {**world, "scheduler": scheduler}

    # ── learning ─────────────────────────────────────────────────────────────────────────────────────────────────────

    def learn(self, plan: Plan, sample: Sample, facts: HuntRunFacts, *, is_decided: bool) -> None:
        """Update what is known of the system from the result of a run."""
        self.profile = self.profile.merge(facts.profile)
        if facts.operations:
            self._has_opened_clients = True
        if is_decided or facts.has_served:
            self._has_served = True
        if facts.supported is not None:
            self._setups.supported = facts.supported
        self._crashes.learn(plan, sample, facts)
        self._states.learn(facts.states)
        if facts.was_false_positive:
            self._may_stop_early = False
        if facts.rejects_size:
            self._rejected_sizes.add(plan.nodes)
            self._setups.drop_size(plan.nodes)
            return
        self._avoid_known_findings(sample.picks, facts, is_decided=is_decided)
        if self._novelty.add(facts.features | facts.states) and is_decided and not facts.violations:
            self._balancer.reward(sample.picks)
        if is_decided:
            finished = facts.took_effect - {facts.unfinished}
            for name in {*sample.faults, *sample.conditions} - finished:  # the run may have ended before its turn
                self._balancer.refund_turn(name)
        self._retire_undecided(sample.picks, is_decided=is_decided)

    def _avoid_known_findings(self, picks: Collection[Hashable], facts: HuntRunFacts, *, is_decided: bool) -> None:
        """If a finding recurs, deprioritize what all its runs have sampled, and no valid run has."""
        if is_decided and not facts.violations:
            self._harmless.update(picks)
        suspects: set[Hashable] = set()
        for violation in facts.violations:
            if violation.identity in self._common_picks:
                self._common_picks[violation.identity].intersection_update(picks)
                suspects |= self._common_picks[violation.identity]
            else:
                self._common_picks[violation.identity] = set(picks)
        for pick in suspects - self._harmless:
            self._balancer.count_turn(pick, KNOWN_FINDING_TURNS)

    def _retire_undecided(self, picks: Collection[Hashable], *, is_decided: bool) -> None:
        """Stop sampling what has never led to a verdict, although other choices have."""
        if is_decided:
            self._decided.update(picks)
        else:
            self._undecided.update(picks)
        if self._decided:
            tried_enough = {pick for pick, runs in self._undecided.items() if runs >= UNDECIDED_MAX}
            self._balancer.retired = tried_enough - self._decided

    def describe_undetectable_bugs(self) -> list[str]:
        """List the classes of bugs that no run can detect, and how to change that."""
        sentences = list_not_tested(self.test.build_environment(), self.plan.options, self.plan.list_custom_faults())
        if self.plan.nodes == 1:
            sentences = [sentence for sentence in sentences if not sentence.startswith(BUGS["net"])]
        if not self._keeps_data:
            reason = "durability is not guaranteed with these options"
            if "server" in self.plan.options:
                reason = "the system is not known to persist its data: give your server {data}, or guarantee durability"
            sentences.append(f"Not tested: recovery from disk, because {reason}.")
        if self.faults.uses_scenarios and self._keeps_data:
            phases = list(find_causes(self.faults.names, is_simulated=self.test.environment.is_simulated))
            if unreached := self._states.describe_unreached(phases, has_followers=self.plan.nodes > 1):
                sentences.append(unreached)
        damages = {find_fault(kind).damage for kind in self.plan.nemesis}
        if self._keeps_data and "until restarted" in damages and "kill" not in self.plan.nemesis:
            sentences.insert(0, "A write lost to a disk error may go unnoticed until a restart: add kill to --nemesis.")
        if self._spares_majority:
            sentences.append("Not tested: scenarios and crashes of all nodes, because the system must keep a majority.")
        if self._crashes.is_tracer_harmful:
            sentences.append("Not tested: crash points, because the servers fail when they are traced.")
        sentences += describe_missing_kinds(self.test)
        if self.faults.ignores_guarantees:
            subject = "The system" if self._setups.durable_test is None else "With more than one node, the system"
            sentences.append(
                f"{subject} guarantees nothing under faults, so lost writes and stale reads are not reported."
            )
        elif unguaranteed := self._list_unguaranteed():
            sentences.append(f"Rarely tried, because nothing is guaranteed under them: {', '.join(unguaranteed)}.")
        return [*sentences, *self._setups.describe_undetectable_bugs()]

    def list_not_tested(self) -> list[str]:
        """Summarize `describe_undetectable_bugs` in a few words each, for one row of the terminal summary."""
        names = []
        if self.faults.ignores_guarantees:
            names.append("lost writes and stale reads (not guaranteed under faults)")
        if not self._keeps_data:
            names.append("recovery from disk")
        if self._spares_majority:
            names.append("loss of a majority")
        if self._crashes.is_tracer_harmful or not self._crashes.kinds:
            names.append("crash points")
        missing = sorted(find_missing_kinds(self.test), key=lambda kind: not kind.startswith(MAIN_FAULTS))
        if len(missing) > FAULTS_NAMED + 1:
            names.append(f"{', '.join(missing[:FAULTS_NAMED])} and {len(missing) - FAULTS_NAMED} more fault types")
        elif missing:
            names.append(f"{join_words(missing)} faults")
        return names

    def _list_unguaranteed(self) -> list[str]:
        """List the scenarios or fault types under which no workload has a guarantee to test."""
        first, *others = [self.faults.list_unguaranteed(test) for test in self._setups.tests.values()]
        return [name for name in first if all(name in other for other in others)]

    def describe_learned_facts(self) -> list[str]:
        """Describe what the hunt has learned about the system."""
        sentences = [self.profile.describe(), self._crashes.catalog.describe()]
        for nodes in sorted(self._rejected_sizes):
            sentences.append(f"With --nodes {nodes} no operation succeeded, so later runs avoided that size.")
        if self.chooses_workload and self.plan.options.get("client"):
            if self._setups.supported is not None:
                sentences.append(f"The client offers {', '.join(sorted(self._setups.supported))}.")
            elif self._has_opened_clients:
                sentences.append('The client lists no "operations" in its response to `open`, so it got one workload.')
        return [sentence for sentence in sentences if sentence]
