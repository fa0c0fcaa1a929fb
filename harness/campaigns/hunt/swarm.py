"""Turns points of a hunt's search space into plans, and learns from the results of their runs."""

from __future__ import annotations

import statistics
from collections import deque
from typing import Final

from msgspec import UNSET
from msgspec.structs import replace

from splitbrain.harness.campaigns.hunt import lengths
from splitbrain.harness.campaigns.hunt.constraints import has_bursts, is_long
from splitbrain.harness.campaigns.hunt.crash_points import TARGETS, CrashPointCatalog
from splitbrain.harness.campaigns.hunt.dimensions import Choice, label
from splitbrain.harness.campaigns.hunt.hunt_run import HuntRunFacts, Sample
from splitbrain.harness.campaigns.hunt.sampler import Sampler
from splitbrain.harness.campaigns.hunt.space import Space
from splitbrain.harness.campaigns.hunt.states import describe_unreached
from splitbrain.harness.campaigns.hunt.subject import Options, Subject
from splitbrain.harness.campaigns.hunt.time_use import PHASES
from splitbrain.harness.campaigns.hunt.trials import Trials
from splitbrain.harness.clients.choices import ChoicePlaceholder, reopen, with_values
from splitbrain.harness.faults.targets import with_nodes_for_services
from splitbrain.harness.planning.resolve import can_stop_early
from splitbrain.harness.planning.test import Test
from splitbrain.interfaces.clients import LARGE_VALUE
from splitbrain.interfaces.protocols import TRACER
from splitbrain.observations.profile import Profile
from splitbrain.plan import Plan
from splitbrain.plan.plan import Fields
from splitbrain.plan.script import CATCH_UP, SAME_NODE, SERVING, START, PlannedFault
from splitbrain.randomness.streams import Random, Streams
from splitbrain.workloads.data import VALUE_BYTES

LARGE_VALUE_TRIES: Final = 5
PCT_DEPTHS: Final = (2, 3, 4)
EARLY_RUNS: Final = 10
RECENT_RUNS: Final = 8
SKIPPED_COST: Final = 0.2
NO_VERDICT_COST: Final = 3.0
FINDING_COST: Final = 4.0
"""What the sampler is charged for a run, in usual runs. So it returns to faults that did not get
their turn, and moves away from what gives no verdict, or a finding that the hunt then has."""
OPERATION_S: Final = 0.006
"""The CPU cost of one operation, in seconds of run time. Concurrent runs share the CPUs."""
EFFORT_RANGE: Final = (0.5, 3.0)
"""A real run is charged for its seconds and operations, relative to the recent runs and within this range."""
CRASH_SHARES: Final = {SERVING: 0.15, START: 0.15, CATCH_UP: 0.1}
"""The fraction of a run with bursts that the crash points of each phase get."""
WATCHED_RUN_S: Final = 15.0
"""The first runs, and those this long, are checked while they execute. In others, that costs more than it saves."""


class Swarm:
    """Samples the plans of a hunt's runs. The same calls in the same order give the same plans.

    Attributes:
        test, plan: As in `Subject`.
        profile: The pace of the system, as far as it is known.
    """

    def __init__(self, fields: Fields, base_image: str | None = None) -> None:
        """Take the fields that the user has set, as `prepare_test` does, and raise what it raises."""
        self.subject = Subject(fields, base_image)
        self.test = self.subject.test
        self.plan = self.subject.plan
        self.profile = Profile()
        self._recent_costs: deque[lengths.Costs] = deque(maxlen=RECENT_RUNS)
        self._recent_efforts_s: deque[float] = deque(maxlen=RECENT_RUNS)
        self.space = Space(self.subject, self.choose_length_s())
        self._sampler = Sampler()
        self._crash_points = CrashPointCatalog(is_simulated=self.subject.is_simulated)
        self._crash_targets = [SAME_NODE] if self.subject.spares_majority else list(TARGETS)
        self._states: set[str] = set()
        self._runs = 0
        self._served_runs = 0
        self._set_up_s = 0.0  # the longest of a run that served
        self._may_stop_early = True
        self._has_opened_clients = False

    def list_tests(self) -> list[Test]:
        """List one test for each workload that runs can have."""
        return list(self.subject.tests.values())

    # ── sampling ─────────────────────────────────────────────────────────────────────────────────────────────────────

    @property
    def _costs(self) -> lengths.Costs:
        """The medians of the recent runs, or a guess."""
        if self._recent_costs:
            return lengths.Costs(*map(statistics.median_low, zip(*self._recent_costs, strict=True)))
        is_product = self.test.system.lifecycle.are_estimates and not self.subject.is_simulated
        return lengths.PRODUCT_COSTS if is_product else lengths.Costs()

    def choose_length_s(self, choice: Choice | None = None) -> float:
        """Return the length of the main phase that the scenarios of a choice need; without one, of any choice."""
        if "time_limit_s" in self.subject.fields:
            return self.plan.time_limit_s
        scenarios = len(choice.scenarios) if choice and self.subject.uses_scenarios else lengths.SCENARIOS_MAX
        # One address of servers that were running already may stand for a cluster.
        is_single = (choice or self.plan).nodes == 1 and not self.test.environment.attaches
        return lengths.choose_length_s(
            self.profile,
            self._costs,
            scenarios,
            elect_s=0.0 if self.subject.is_simulated else self.test.system.lifecycle.elect_s,
            is_single=is_single and self.subject.uses_scenarios,
        )

    def sample(self, seed: int, length_s: float) -> tuple[Plan, Sample]:
        """Sample the next run, with this seed and a main phase of at most this length.

        Raises:
            PlanError: The client supports no workload.
        """
        subject = self.subject
        self._runs += 1
        random = Streams(seed).stream("swarm")
        choice, draws = self.space.sample(
            self._sampler, random, is_plain=self._runs == 1, is_early=self._runs <= EARLY_RUNS
        )
        test, choice = self._resolve(choice)
        # The first run stays short, since the others need what it learns.
        if self._runs == 1 or "time_limit_s" in subject.fields or not is_long(subject, choice):
            length_s = min(length_s, self.choose_length_s(choice))
        elif length_s > 1.5 * lengths.LONGEST_RUN_S:  # otherwise the rest would be too short for another run
            length_s = lengths.LONGEST_RUN_S

        plan = _with_settings(reopen(test.plan, subject.typed_options), choice)
        plan = replace(plan, seed=seed, time_limit_s=length_s, rate=choice.rate, concurrency=choice.concurrency)
        crashes = self._sample_crashes(choice, length_s, random)
        if crashes and not subject.uses_scenarios:  # other faults would take down a second node
            choice = replace(choice, scenarios=())
        elif self.plan.faults is not None:
            choice = replace(choice, scenarios=tuple(subject.scenarios))
        # This plan is stored with the run, so it must equal the one that the worker resolves from it.
        plan = with_nodes_for_services(self._with_faults(plan, choice, crashes, random))
        if choice.scheduler:
            depth = {"pct_depth": random.choice(PCT_DEPTHS)} if choice.scheduler == "pct" else {}
            plan = replace(plan, world={**plan.world, "scheduler": choice.scheduler, **depth})
        if not subject.is_simulated:
            if "op_timeout_s" not in subject.fixed_fields:
                plan = replace(plan, op_timeout_s=lengths.choose_op_timeout_s(self.profile, plan.op_timeout_s))
            is_worth_watching = not self._served_runs or length_s >= WATCHED_RUN_S
            if is_worth_watching and self._may_stop_early and can_stop_early(test) and not plan.check:
                plan = replace(plan, stop_on_violation=True)

        is_new_size = not subject.is_simulated and plan.nodes not in {self.plan.nodes, *subject.served_sizes}
        limit_s = lengths.limit_service_s(self.profile, self._set_up_s, plan.nodes / self.plan.nodes)
        tried = [
            fault.scenario.partition("#")[0] for fault in plan.faults or () if fault.scenario and subject.uses_scenarios
        ]
        columns, usual = self.space.label(choice)
        return plan, Sample(
            faults=tuple(dict.fromkeys([*choice.scenarios, *tried])),
            conditions=(choice.background,) if choice.background else (),
            has_crash_points=bool(crashes),
            columns=tuple(columns),
            usual=frozenset(usual),
            has_other_size=bool(subject.served_sizes) and plan.nodes != self.plan.nodes,
            cluster_has_served=bool(subject.served_sizes),
            service_limit_s=limit_s if is_new_size else None,
            draws=tuple(draws),
        )

    def should_try_large_values(self) -> bool:
        """Whether the next run is to find out if the clients take large values."""
        tries = 1 if self.test.environment.attaches else LARGE_VALUE_TRIES  # a try may crash the user's server
        is_known = LARGE_VALUE in (self.subject.supported or ()) or self._served_runs >= tries
        return not is_known and VALUE_BYTES.name not in self.subject.typed_options

    def _resolve(self, choice: Choice) -> tuple[Test, Choice]:
        """Return the test of a choice, and the choice without any options that the workload rejects together."""
        workload = self.subject.tests[choice.workload].workload
        unusual = tuple((name, value) for name, value in choice.options if value != workload.hunt_options[name][0])
        if test := self.subject.resolve(choice.setup, unusual):
            return test, choice
        kept: Options = ()
        for option in unusual:
            if self.subject.resolve(choice.setup, (*kept, option)):
                kept = (*kept, option)
        test = self.subject.resolve(choice.setup, kept)
        assert test is not None, "a constraint has checked the setup"
        options = tuple(option for option in choice.options if option in kept or option not in unusual)
        return test, replace(choice, options=options)

    def _sample_crashes(self, choice: Choice, length_s: float, random: Random) -> list[PlannedFault]:
        if not choice.crash_phase:
            return []
        shares = {choice.crash_phase: 1.0}
        if is_long(self.subject, choice):
            shares = {phase: share * self._costs.crash_share for phase, share in CRASH_SHARES.items()}
        elif has_bursts(self.subject, choice):
            shares = CRASH_SHARES | shares
        crashes = []
        for phase, share in shares.items():
            count = lengths.count_crashes(self.profile, phase, share * length_s, choice.nodes)
            crashes += self._crash_points.sample(
                choice.crash, phase, self._crash_targets, count, length_s, random, crash_s=self._costs.fault_s
            )
        return crashes

    def _with_faults(self, plan: Plan, choice: Choice, crashes: list[PlannedFault], random: Random) -> Plan:
        subject = self.subject
        plan = replace(plan, failovers=UNSET, failover_wait_s=UNSET)  # the hunt chooses the faults and the length
        if crashes or (self._runs == 1 and self._may_watch_files(choice)):
            plan = replace(plan, watch_files=True)
        if subject.uses_scenarios:
            trials = Trials(subject, choice, plan, self.profile, random, self._costs.crash_share).list_faults()
            return replace(plan, faults=(*trials, *crashes), scenarios=(), combine=True)
        if crashes:
            return replace(plan, faults=tuple(crashes))
        if plan.faults is not None or not plan.nemesis:
            return plan
        may_keep_target = "target" in subject.fixed_fields or subject.keeps_data(choice.setup)
        return replace(plan, nemesis=choice.scenarios, target=plan.target if may_keep_target else "one")

    def _may_watch_files(self, choice: Choice) -> bool:
        subject = self.subject
        has_conflict = any(
            TRACER in kind.uses or kind.effect == "shifts clocks" for kind in subject.list_faults(choice.faults)
        )
        return bool(self.space.list_crash_phases()) and not has_conflict

    # ── learning ─────────────────────────────────────────────────────────────────────────────────────────────────────

    def learn(self, plan: Plan, sample: Sample, facts: HuntRunFacts, *, is_decided: bool) -> None:
        """Update what is known of the system from the result of a run."""
        subject = self.subject
        self.profile = self.profile.merge(facts.profile)
        self._states |= facts.states
        self._served_runs += facts.has_served
        self._has_opened_clients |= facts.operations > 0
        self._may_stop_early &= not facts.was_false_positive
        subject.is_tracer_harmful |= facts.is_caused_by_tracer
        if facts.supported is not None:
            # A run that ends with a dead cluster cannot show that large values work.
            subject.supported = facts.supported | ((subject.supported or frozenset()) & {LARGE_VALUE})
        if plan.watch_files and facts.operations and not facts.is_caused_by_tracer:
            self._crash_points.learn(facts.file_operations)
        if facts.time_use and facts.has_served:
            costs = lengths.measure_costs(facts.time_use, facts.faults, facts.restart_s or self._costs.restart_s)
            may_have_built_image = plan.seed == self.plan.seed
            self._recent_costs.append(costs._replace(run_s=0.0) if may_have_built_image else costs)
        if is_decided or facts.has_served:
            subject.served_sizes.add(plan.nodes)
            self._set_up_s = max(self._set_up_s, facts.time_use.get(PHASES["set up"], 0.0))
        elif facts.rejects_size and plan.nodes not in subject.served_sizes:
            subject.rejected_sizes.add(plan.nodes)

        cost = self._measure_cost(facts, is_decided=is_decided)
        finished = facts.took_effect - {facts.unfinished}
        may_have_lacked_time = is_decided and not facts.violations
        skipped = {
            label("scenarios", name) for name in sample.faults[1:] if name not in finished and may_have_lacked_time
        }
        for draw in sample.draws:
            self._sampler.charge(draw, (SKIPPED_COST if draw.value in skipped else cost) - 1)  # 1 is already paid

    def _measure_cost(self, facts: HuntRunFacts, *, is_decided: bool) -> float:
        if facts.rejects_size:
            return 0.0
        if facts.violations:
            return FINDING_COST
        cost = 1.0
        if effort_s := sum(facts.time_use.values()):
            effort_s += OPERATION_S * facts.operations
            self._recent_efforts_s.append(effort_s)
            lowest, highest = EFFORT_RANGE
            cost = min(max(lowest, effort_s / statistics.median_low(self._recent_efforts_s)), highest)
        return cost if is_decided else cost * NO_VERDICT_COST

    # ── for the report ───────────────────────────────────────────────────────────────────────────────────────────────

    def list_crash_points(self) -> list[str]:
        """Describe the crash points of serving nodes that reports list, the rarest first."""
        if not self.space.list_crash_phases():
            return []
        triggers = self._crash_points.list_triggers(self._crash_targets, self.plan.nemesis)
        return [trigger.describe() for trigger in triggers]

    def describe_undetectable_bugs(self) -> list[str]:
        """List the classes of bugs that no run can detect, and the states that none has reached."""
        sentences = self.space.describe_not_tested()
        if self.subject.uses_scenarios and self.subject.has_durable_setup:
            phases = self.space.list_crash_phases()
            if unreached := describe_unreached(self._states, phases, has_followers=self.plan.nodes > 1):
                sentences.append(unreached)
        return sentences

    def describe_learned_facts(self) -> list[str]:
        """Describe what the hunt has learned about the system."""
        sentences = [self.profile.describe(), self._crash_points.describe()]
        if self.subject.chooses_workload and self.plan.options.get("client"):
            if self.subject.supported is not None:
                sentences.append(f"The client offers {', '.join(sorted(self.subject.supported))}.")
            elif self._has_opened_clients:
                sentences.append('The client lists no "operations" in its response to `open`, so it got one workload.')
        return [sentence for sentence in sentences if sentence]


def _with_settings(plan: Plan, choice: Choice) -> Plan:
    options = {source: value for source, value in choice.settings if isinstance(source, str)}
    chosen = {source: str(value) for source, value in choice.settings if isinstance(source, ChoicePlaceholder)}
    return with_values(replace(plan, options=plan.options | options), chosen)
