"""The subject of a hunt: the user's test, its variants, and what runs have shown about them.

The number of nodes, the workload and the settings decide the checkers and the possible faults. So each such *setup* is
resolved like a user's plan.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from functools import cache, lru_cache
from itertools import product
from typing import Final, NamedTuple

from splitbrain.base import registry
from splitbrain.base.errors import PlanError
from splitbrain.base.system_files import short_name
from splitbrain.harness.campaigns.hunt.faults import choose_kinds
from splitbrain.harness.clients.choices import reopen
from splitbrain.harness.faults.catalogue import available_faults, find_fault
from splitbrain.harness.faults.fault import FaultKind
from splitbrain.harness.faults.schedule.scenarios import SCENARIOS, find_scenario, list_feasible
from splitbrain.harness.planning.plan_guarantees import find_guaranteed, keeps_data, may_kill_all
from splitbrain.harness.planning.selection import select
from splitbrain.harness.planning.test import Test
from splitbrain.harness.runs.preparation import prepare_test
from splitbrain.interfaces.options import find_option_name, unprefix_options
from splitbrain.interfaces.protocols import CRASH_POINTS
from splitbrain.plan import Setting
from splitbrain.plan.plan import Fields

Options = tuple[tuple[str, Setting], ...]
NO_FAULTS: Final = "no faults"
OTHER_SIZES: Final = (1, 3, 5)
FAULT_FIELDS: Final = frozenset({"nemesis", "faults", "scenarios"})
"""The fields of a plan with which a user chooses the faults."""
FAULT_TUNING_FIELDS: Final = frozenset({"faults", "target", "partition", "interval_s", "duration_s"})
"""The fields that rule out scenarios, which choose their own targets and times."""
SIZING_FIELDS: Final = frozenset({"nodes", "faults", "scenarios", "operations", "target"})
"""The fields that name the nodes, or are written for their number."""
CACHED: Final = 1024


class Setup(NamedTuple):
    """`configuration` has the options that decide what is guaranteed, by the system's own names."""

    nodes: int
    workload: str
    configuration: Options


class Subject:
    """What a hunt tests.

    Attributes:
        test: The user's test, with all fault types that runs may have.
        plan: Its plan, with the choices in its commands still open.
        fields, typed_options: The plan fields and the options that the user has set.
        fixed_fields: The names of these fields, and of those that the system's defaults set.
        spares_majority: Whether only one node may be down at a time.
        uses_scenarios: Whether runs list their faults. If not, they sample fault types for `nemesis`.
        configurations: The strongest, and the strongest with each weaker value; the default one is among them.
        tests: The plainest test of each workload that can give a finding, the plan's own first.
        plainest: The setup of the first of these.
        sizes: The numbers of nodes, the usual one first; empty if it is fixed.
        scenarios, backgrounds: The scenarios (or fault types) and the background faults that suit some size.
        ignores_guarantees: Whether all faults count as guaranteed, because none is. Servers must still not crash.
        supported: The operations that the clients have; None while they are programs that have not declared them.
        served_sizes, rejected_sizes: The numbers of nodes that have served clients, and those that served nothing.
        is_tracer_harmful: Whether the servers fail when they are traced.
    """

    def __init__(self, fields: Fields, base_image: str | None) -> None:
        """Take the fields that the user has set, as `prepare_test` does, and raise what it raises."""
        self.find_test = lru_cache(CACHED)(self.resolve)
        self.list_feasible = lru_cache(CACHED)(self._list_feasible)
        self.is_useful = lru_cache(CACHED)(self._is_useful)
        self.keeps_data = lru_cache(CACHED)(self._keeps_data)
        self.find_guarantees = lru_cache(16 * CACHED)(self._find_guarantees)
        self.find_scenario = cache(find_scenario)
        self.find_fault = cache(find_fault)

        self.fields = fields
        self.typed_options: Mapping[str, Setting] = fields.get("options", {})
        self._resolve_with_all_faults(base_image)
        self.plan = reopen(self.test.plan, self.typed_options)
        self.is_simulated = self.test.environment.is_simulated
        self.chooses_workload = self.fixed_fields.isdisjoint({"workload", "operations"})
        self._environment = self.test.build_environment()
        self.can_trace = CRASH_POINTS in available_faults(self._environment, self.plan.options)
        self.supported = self.test.clients.find_operations()
        self.has_programs = self.supported is None
        self.served_sizes: set[int] = set()
        self.rejected_sizes: set[int] = set()
        self.is_tracer_harmful = False

        self.default_configuration, self.configurations = self._list_configurations()
        self.ignores_guarantees = False
        self.tests = self._find_useful_tests()
        if not self.tests and FAULT_FIELDS.isdisjoint(fields):
            self.ignores_guarantees = True
            self.is_useful.cache_clear()
            self.tests = self._find_useful_tests()
        if not self.tests:
            raise PlanError(
                f"With these options and faults, {short_name(self.plan.system)} guarantees nothing that can be tested."
                " Choose safer options or other faults."
            )
        self.plainest = Setup(self.plan.nodes, next(iter(self.tests)), self.configurations[0])
        self.sizes = self._list_sizes()
        setups = [self.plainest._replace(nodes=nodes) for nodes in self.sizes] or [self.plainest]
        self.has_durable_setup = any(map(self.keeps_data, setups))
        splits = [self._split(self.list_feasible(setup)) for setup in setups]
        self.scenarios = list(dict.fromkeys(name for scenarios, _ in splits for name in scenarios))
        self.backgrounds = sorted({name for _, backgrounds in splits for name in backgrounds} - set(self.scenarios))

    def _resolve_with_all_faults(self, base_image: str | None) -> None:
        """Resolve twice: the first test shows which faults are available, and the second one has them."""
        fields = self._all_fields = dict(self.fields)
        selection = select(fields)
        can_kill = "processes" in selection.environment(selection.plan.seed, base_image).faults
        if selection.plan.nodes == 1 and can_kill and FAULT_FIELDS.isdisjoint(fields):
            fields["nemesis"] = tuple(
                kind for kind in selection.plan.nemesis if find_fault(kind).effect != "partitions"
            )
        test = prepare_test(fields, base_image=base_image)
        self.fixed_fields = {*self.fields, *test.system.defaults}
        self.spares_majority = FAULT_TUNING_FIELDS.isdisjoint(fields) and not test.system.lifecycle.may_lose_majority
        may_use_scenarios = not self.spares_majority and not _are_faults_tuned(test, fields)
        if FAULT_FIELDS.isdisjoint(self.fixed_fields):
            if options := _choose_options_for_faults(test, fields):
                fields["options"] = {**self.typed_options, **options}
                test = prepare_test(fields, base_image=base_image)
            fields["nemesis"] = choose_kinds(test, self.fixed_fields, uses_scenarios=may_use_scenarios)
        self.test = prepare_test(fields, base_image=base_image)
        self.uses_scenarios = may_use_scenarios and bool(_list_scenarios(self.test))

    # ── setups ───────────────────────────────────────────────────────────────────────────────────────────────────────

    def resolve(self, setup: Setup, workload_options: Options = ()) -> Test | None:
        """Return the test of a setup; None if it is rejected. `find_test` caches this."""
        try:
            # Leave out the options that only the plan's own workload has.
            foreign = {option.name for option in self.test.workload.options}
            foreign -= {option.name for option in registry.load("workloads", setup.workload).options}
            given = self._all_fields.get("options", {})
            options = {name: value for name, value in given.items() if name not in foreign}
            options |= {self._name_option(name): value for name, value in setup.configuration}
            fields = {**self._all_fields, "workload": setup.workload, "options": options | dict(workload_options)}
            if setup.nodes != self.plan.nodes:
                kinds = tuple(kind for kind in self.plan.nemesis if self.find_scenario(kind).nodes_min <= setup.nodes)
                fields |= {"nodes": setup.nodes, "nemesis": kinds}
            return prepare_test(fields, base_image=self.test.base_image)
        except PlanError:
            return None

    def _name_option(self, option: str) -> str:
        """Return the name of one of the system's options in a plan, which has a prefix if the workload has it too."""
        return find_option_name(self.plan.options, self.test.system.name, option)

    def _keeps_data(self, setup: Setup) -> bool:
        test = self.find_test(setup)
        if test is None:
            return False
        # What --check implies for a single node was not claimed by a user who has a cluster.
        return keeps_data(test) if setup.nodes == self.plan.nodes else may_kill_all(test)

    def _find_useful_tests(self) -> dict[str, Test]:
        tests = {}
        for name in (self.plan.workload, *(registry.names("workloads") if self.chooses_workload else ())):
            setup = Setup(self.plan.nodes, name, self.configurations[0])
            if (test := self.find_test(setup)) and self.is_useful(setup):
                tests[name] = test
        return tests

    def _list_sizes(self) -> list[int]:
        environment = self._environment
        has_given_machines = environment.count_machines(self.plan.options) > 0
        if has_given_machines or self.plan.groups or not SIZING_FIELDS.isdisjoint(self.fixed_fields):
            return []
        setups = [self.plainest._replace(nodes=nodes) for nodes in OTHER_SIZES]
        others = [each.nodes for each in setups if self.is_useful(each) and (each.nodes > 1 or self.keeps_data(each))]
        return list(dict.fromkeys([self.plan.nodes, *others]))

    def _list_configurations(self) -> tuple[Options, list[Options]]:
        """Return the default configuration, and those to sample. One weak setting makes an anomaly expected."""
        table = self.test.system.guarantees
        # Running servers would not get a setting. And --check says what must hold with the settings as they are.
        if table is None or self.test.environment.attaches or "check" in self.fields:
            return (), [()]
        choices = {option.name: option.choices for option in self.test.system.options}
        open_values: dict[str, Sequence[Setting]] = {}
        for name, values in table.dimensions.items():
            if name in choices and self._name_option(name) in self.plan.options.keys() - self.typed_options.keys():
                open_values[name] = [value for value in values if not choices[name] or value in choices[name]]

        # Each option lists its safest value first, so the first configuration with some value is the safest too.
        settings = unprefix_options(self.plan.options, self.test.system.name)
        safest_with: dict[tuple[str, Setting], Options] = {}
        for combination in product(*open_values.values()):
            configuration = tuple(zip(open_values, combination, strict=True))
            if table.possible({**settings, **dict(configuration)}):
                for setting in configuration:
                    safest_with.setdefault(setting, configuration)
        default = tuple((name, settings[name]) for name in open_values)
        return default, list(dict.fromkeys([*safest_with.values(), default]))

    # ── faults ───────────────────────────────────────────────────────────────────────────────────────────────────────

    def _list_feasible(self, setup: Setup) -> Sequence[str]:
        """List the scenarios and fault types that a correct system survives in a setup."""
        test = self.find_test(setup)
        if test is None:
            return []
        if self.uses_scenarios:
            return _list_scenarios(test)
        return test.plan.nemesis if self.plan.nemesis else [NO_FAULTS]

    def _split(self, feasible: Iterable[str]) -> tuple[list[str], list[str]]:
        """Split names into scenarios and background faults. Without other scenarios, those become scenarios."""
        names = list(dict.fromkeys(feasible))
        if not self.uses_scenarios or self.plan.scenarios:
            return names, []
        scenarios = [name for name in names if name in SCENARIOS or not self._is_background(name)] or names
        return scenarios, [name for name in names if name not in scenarios]

    def _is_background(self, name: str) -> bool:
        """Whether a fault type does little on its own and leaves its node open to crashes, or cannot be repeated."""
        kind = self.find_fault(name)
        return kind.is_condition and (not self.blocks_crashes(kind) or kind.damage == "permanent")

    def blocks_crashes(self, kind: FaultKind) -> bool:
        """Whether no kill or power loss can target a node during a fault of this type."""
        return kind.holds and self._environment.outlasts_crashes.isdisjoint(kind.uses)

    def find_kinds(self, names: Iterable[str]) -> frozenset[str]:
        """Return the fault types of these scenarios or fault types. "" stands for none."""
        return frozenset().union(*(self.find_scenario(name).kinds for name in names if name not in ("", NO_FAULTS)))

    def list_faults(self, names: Iterable[str]) -> list[FaultKind]:
        """Look up the fault types of `find_kinds`, in no particular order."""
        return [self.find_fault(kind) for kind in self.find_kinds(names)]

    def is_guaranteed(self, setup: Setup, names: Iterable[str]) -> bool:
        """Whether a setup guarantees anything under these scenarios and fault types together."""
        is_durable_variant = setup.nodes != self.plan.nodes and self.keeps_data(setup)
        if self.ignores_guarantees and not is_durable_variant:
            return True
        return bool(self.find_guarantees(setup, self.find_kinds(names)))

    def _find_guarantees(self, setup: Setup, kinds: Collection[str]) -> frozenset[str]:
        test = self.find_test(setup)
        return frozenset() if test is None else find_guaranteed(test, kinds)

    def _is_useful(self, setup: Setup) -> bool:
        """Whether a setup resolves, and guarantees something under one of its scenarios."""
        scenarios, _ = self._split(self.list_feasible(setup))
        return any(self.is_guaranteed(setup, [name]) for name in scenarios)


def _list_scenarios(test: Test) -> Sequence[str]:
    plan = test.plan
    feasible = list_feasible(plan.nemesis, plan, keeps_data=keeps_data(test), elects=test.system.lifecycle.elects)
    return plan.scenarios or [name for name in feasible if name not in SCENARIOS or SCENARIOS[name].weight]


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
