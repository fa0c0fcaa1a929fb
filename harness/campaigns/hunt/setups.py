"""Samples what each run of a hunt tests: its workload with its options, its number of nodes, and what is guaranteed.

Together these decide the checkers and the faults that are possible, so each such *setup* is resolved like a user's
plan. A combination that the system rejects is replaced by a plainer one.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, replace
from functools import lru_cache
from typing import Final

from splitbrain.base import registry
from splitbrain.base.errors import PlanError
from splitbrain.base.words import join_words
from splitbrain.harness.campaigns.hunt.balancer import Picks
from splitbrain.harness.campaigns.hunt.settings import Configuration, GuaranteeSampler, find_plan_option, label_option
from splitbrain.harness.faults.schedule.scenarios import find_scenario
from splitbrain.harness.runs.guarantees import may_kill_all
from splitbrain.harness.runs.resolve import Test, resolve
from splitbrain.interfaces.protocols import HasFixedNodeCount
from splitbrain.interfaces.system import RANGE_READ, SLOW_REQUEST
from splitbrain.plan import Setting
from splitbrain.plan.flags import format_flag
from splitbrain.plan.plan import Fields
from splitbrain.verdicts.hunt import Column

WORKLOADS: Final = {
    "register": 4.0,
    "append": 2.0,
    "txn": 2.5,
    "counter": 1.2,
    "session": 0.8,
    "set": 0.5,
    "queue": 0.5,
    "lock": 0.5,
    "ranges": 0.5,
    "bank": 0.5,
    "set-remove": 0.4,
    "long-fork": 0.3,
    "ids": 0.2,
}
"""The weight of each workload. A list or a counter shows every write that is applied twice, which a register hides."""
OTHER_WORKLOAD_WEIGHT: Final = 2.5
"""The weight of any other one, such as `watch`. It tests a part of a system that those above do not touch."""
USUAL_SIZE: Final = 6.0
SIZES: Final = {1: 1.3, 3: 2.0, 5: 0.9}
"""The weight of each other number of nodes. A single node has no replica that could hide what its disk has lost."""
SIZING_FIELDS: Final = frozenset({"nodes", "faults", "scenarios", "operations", "target"})
"""The fields of a plan that name the nodes, or are written for their number."""
"""With these, a user specifies what must hold with the settings as they are."""
UNUSUAL_OPTIONS: Final = 2.5
"""About how many options of a run are unusual. If all were, they would undo each other."""
UNUSUAL_SHARE_MAX: Final = 0.6
CONTENDED: Final = "contended"
OPTION_STYLES: Final = {CONTENDED: 1.5, "mixed": 1.0}
"""A real hunt has too few runs to combine the options of a race by chance. So they come first, and often."""
TESTS_CACHED: Final = 256


@dataclass(frozen=True, kw_only=True)
class Setup:
    """One combination. `options` are those of the workload that do not have their usual value."""

    workload: str
    nodes: int
    configuration: Configuration
    options: tuple[tuple[str, Setting], ...] = ()


class SetupSampler:
    """The setups that the user has left open.

    Attributes:
        chooses_workload: Whether the user has left the workload open.
        supported: The operations that the clients have; None while they are programs that have not declared them.
        tests: The plainest test of each workload that can give a finding, the plan's own first.
        durable_test: A test whose nodes keep their data when all are killed, if those of the user's test do not.
            It has the strongest guarantees, and one node if only that is enough.
    """

    def __init__(
        self, test: Test, fields: Fields, fixed_fields: Collection[str], is_useful: Callable[[Test], bool]
    ) -> None:
        """Find the workloads and the numbers of nodes that fit.

        Args:
            test: The user's test.
            fields: From which it was resolved.
            fixed_fields: The names of those that the user or the system's defaults have set.
            is_useful: Whether a test guarantees anything under a fault that it may get.
        """
        self._test = test
        self._fields = fields
        self._typed_options: Mapping[str, Setting] = fields.get("options", {})
        self._is_useful = is_useful
        self._find_test = lru_cache(TESTS_CACHED)(self._resolve)
        self.chooses_workload = not {"workload", "operations"} & set(fixed_fields)
        self.supported = test.system.find_operations()
        self._has_programs = self.supported is None

        is_checked_by_user = "check" in fields
        self._guarantees = GuaranteeSampler(test, test.plan.options if is_checked_by_user else self._typed_options)
        self._plainest = Setup(
            workload=test.plan.workload, nodes=test.plan.nodes, configuration=self._guarantees.strongest
        )
        names = [test.plan.workload]
        if self.chooses_workload:
            names += [*WORKLOADS, *registry.names("workloads")]
        self.tests: dict[str, Test] = {}
        for name in dict.fromkeys(names):
            if workload_test := self._find_test(replace(self._plainest, workload=name)):
                self.tests[name] = workload_test
        self.durable_test = None
        if not may_kill_all(test):
            self.durable_test = next(filter(may_kill_all, self.tests.values()), None)
        self._sizes = self._weigh_sizes(fixed_fields)
        self._dropped_sizes: set[Column] = set()

    def _resolve(self, setup: Setup) -> Test | None:
        """Return the test of a setup; None if it is rejected, or cannot give a finding."""
        plan = self._test.plan
        try:
            workload = registry.load("workloads", setup.workload)
            # Leave out the options that only the plan's own workload has.
            foreign = {option.name for option in self._test.workload.options}
            foreign -= {option.name for option in workload.options}
            options = {name: value for name, value in self._typed_options.items() if name not in foreign}
            options |= {find_plan_option(self._test, name): value for name, value in setup.configuration}
            fields = {**self._fields, "workload": setup.workload, "options": options | dict(setup.options)}
            if setup.nodes != plan.nodes:
                kinds = tuple(kind for kind in plan.nemesis if find_scenario(kind).nodes_min <= setup.nodes)
                fields |= {"nodes": setup.nodes, "nemesis": kinds}
            test = resolve(fields, base_image=self._test.base_image)
        except PlanError:
            return None
        return test if self._is_useful(test) else None

    def _weigh_sizes(self, fixed_fields: Collection[str]) -> dict[Column, float]:
        plan = self._test.plan
        environment = self._test.build_environment()
        has_given_machines = isinstance(environment, HasFixedNodeCount) and environment.count(plan.options) > 0
        if not self.tests or has_given_machines or not SIZING_FIELDS.isdisjoint(fixed_fields):
            return {}
        sizes = {Column(name="nodes", value=str(plan.nodes)): USUAL_SIZE}
        for nodes, weight in SIZES.items():
            test = self._find_test(replace(self._plainest, workload=next(iter(self.tests)), nodes=nodes))
            if test is None or (nodes == 1 and not may_kill_all(test)):  # what else could be done to a single node?
                continue
            guarantees_more = nodes == 1 and not may_kill_all(next(iter(self.tests.values())))
            if guarantees_more:
                self.durable_test = test
            sizes.setdefault(Column(name="nodes", value=str(nodes)), USUAL_SIZE if guarantees_more else weight)
        return sizes

    def drop_size(self, nodes: int) -> None:
        """Stop sampling this number of nodes. It is not the usual one."""
        self._dropped_sizes.add(Column(name="nodes", value=str(nodes)))

    def _weigh_workloads(self) -> dict[Column, float]:
        weights = {}
        for name, test in self.tests.items():
            if self.supported is None or not self.chooses_workload:
                is_supported = name == next(iter(self.tests))  # only the first one is sampled
            else:
                needed = test.workload.find_needed(test.plan)
                if test.workload.reads_ranges and self._has_programs:
                    needed |= {RANGE_READ}  # most programs with transactions know only steps on single keys
                is_supported = needed <= self.supported
            if is_supported:
                weights[Column(name="workload", value=name)] = WORKLOADS.get(name, OTHER_WORKLOAD_WEIGHT)
        return weights

    def _list_options(self, name: str) -> dict[str, dict[Column, Setting]]:
        """Return the open options of a workload, each with its values by their columns, the usual one first."""
        test = self.tests[name]
        if test.plan.operations is not None:
            return {}
        fixed = {*self._typed_options, *_list_undecidable_options(test)}
        options = {}
        for option, values in test.workload.hunt_options.items():
            if option not in fixed and not self._find_unsupported_operation(test, option):
                options[option] = {label_option(option, value, workload=name): value for value in values}
        return options

    def _find_unsupported_operation(self, test: Test, option: str) -> str:
        """Return the operation without which an option has no effect, if the clients are not known to have it."""
        needed = test.workload.operation_by_option.get(option, "")
        return "" if needed in (self.supported or ()) else needed

    def choose(
        self,
        picks: Picks,
        *,
        has_served: bool,
        is_plain: bool = False,
        nodes: int | None = None,
        may_be_single: bool = True,
    ) -> tuple[Test, list[Column], list[Column]]:
        """Choose a setup. Until the system has served a run, it has the usual number of nodes.

        Args:
            is_plain: Whether it has the first workload, with its usual options. Once a run has been served, it
                also has those that only add an operation, such as deletes.
            nodes: The number of nodes that it gets if that is possible; None for any.
            may_be_single: Whether a cluster may be replaced by a single node.

        Returns:
            Its test, its values, and those of them that are defaults.

        Raises:
            PlanError: The client supports no workload.
        """
        workloads = self._weigh_workloads()
        if not workloads:
            offered = ", ".join(sorted(self.supported or ())) or "nothing"
            raise PlanError(f"The client offers {offered}, which is too little for a workload. Specify one with -w.")
        if is_plain:  # this is not its turn, or the other runs would hardly ever have it
            workloads = {next(iter(workloads)): 1.0}
        workload = picks.choose(workloads).value
        setup = replace(self._plainest, workload=workload)

        # Each step is kept only if the test still resolves.
        if self._sizes and has_served:
            sizes = {size: weight for size, weight in self._sizes.items() if size not in self._dropped_sizes}
            if not may_be_single and self._plainest.nodes > 1:
                sizes.pop(Column(name="nodes", value="1"), None)
            wanted = Column(name="nodes", value=str(nodes))
            size = picks.take(wanted) if wanted in sizes else picks.choose(sizes)
            setup = self._prefer(replace(setup, nodes=int(size.value)), setup)
        has_usual_options = is_plain or picks.is_plain
        contended = [] if has_usual_options else self._choose_contended(workload, picks)
        # A race keeps the strongest guarantees, and so does a single node that is sampled for what it guarantees.
        is_alone_for_guarantees = setup.nodes == 1 < self._plainest.nodes and self.durable_test is not None
        if not contended and not is_alone_for_guarantees:
            setup = self._prefer(replace(setup, configuration=self._guarantees.choose(picks)), setup)
        if not has_usual_options:
            setup = self._add_options(setup, contended or self._choose_unusual_options(workload, picks))
        elif is_plain and has_served:
            setup = self._add_options(setup, self._take_added_operations(workload, picks))

        test = self._find_test(setup)
        assert test is not None
        return test, *self._label(setup)

    def _choose_contended(self, workload: str, picks: Picks) -> list[tuple[str, Setting]]:
        """Return the open options under which a workload's clients race most, if it is their turn."""
        test = self.tests[workload]
        open_options = self._list_options(workload)
        contended = [
            (option, value) for option, value in test.workload.contention_options.items() if option in open_options
        ]
        if not contended or test.environment.is_simulated:
            return []
        return contended if picks.choose_pairwise(OPTION_STYLES, related=()) == CONTENDED else []

    def _choose_unusual_options(self, workload: str, picks: Picks) -> list[tuple[str, Setting]]:
        """Choose the options of a workload that leave their usual value, and their values."""
        options = self._list_options(workload)
        unusual = []
        for option, values in options.items():
            _, *others = values
            adds_operation = self._adds_operation(workload, option)
            share = UNUSUAL_SHARE_MAX if adds_operation else min(UNUSUAL_SHARE_MAX, UNUSUAL_OPTIONS / len(options))
            if others and picks.happens(f"{option} of {workload}", share):
                unusual.append((option, values[picks.choose(dict.fromkeys(others, 1.0))]))
        return unusual

    def _take_added_operations(self, workload: str, picks: Picks) -> list[tuple[str, Setting]]:
        """Return each option that adds to what servers must store, with its first unusual value."""
        added = []
        for option, values in self._list_options(workload).items():
            is_stored = self.tests[workload].workload.operation_by_option.get(option) != SLOW_REQUEST
            if is_stored and self._adds_operation(workload, option):
                _, first, *_ = values
                added.append((option, values[picks.take(first)]))
        return added

    def _adds_operation(self, workload_name: str, option: str) -> bool:
        """Deletes or large values are added to the usual operations, so they take nothing away from a run."""
        workload = self.tests[workload_name].workload
        usual, *_ = workload.hunt_options[option]
        return option in workload.operation_by_option and not usual

    def _prefer(self, wanted: Setup, plainer: Setup) -> Setup:
        return plainer if self._find_test(wanted) is None else wanted

    def _add_options(self, setup: Setup, options: Collection[tuple[str, Setting]]) -> Setup:
        """Return the setup with as many of these options as go together."""
        complete = replace(setup, options=tuple(options))
        if self._find_test(complete) is not None:
            return complete
        for option in options:
            setup = self._prefer(replace(setup, options=(*setup.options, option)), setup)
        return setup

    def _label(self, setup: Setup) -> tuple[list[Column], list[Column]]:
        columns = [Column(name="workload", value=setup.workload)]
        usual = []
        unusual_options = dict(setup.options)
        for option, values in self._list_options(setup.workload).items():
            if option in unusual_options:
                columns.append(label_option(option, unusual_options[option], setup.workload))
            else:
                columns.append(next(iter(values)))
                usual.append(columns[-1])
        if self._sizes:
            columns.append(Column(name="nodes", value=str(setup.nodes)))
            if setup.nodes == self._plainest.nodes:
                usual.append(columns[-1])
        for option, value in setup.configuration:
            columns.append(label_option(option, value))
            if value == self._test.plan.options[find_plan_option(self._test, option)]:
                usual.append(columns[-1])
        return columns, usual

    def list_columns(self) -> list[Column]:
        """List the workloads and the numbers of nodes."""
        return [*self._weigh_workloads(), *sorted(self._sizes, key=lambda column: int(column.value))]

    def list_options(self) -> list[Column]:
        """List each value that decides what is guaranteed, and each value of each workload's options."""
        columns = self._guarantees.list_columns()
        for workload in self._weigh_workloads():
            for values in self._list_options(workload.value).values():
                columns += values
        return columns

    def describe_undetectable_bugs(self) -> list[str]:
        """List the workloads and options that no run can have, because the clients do not support their operations."""
        sampled = [column.value for column in self._weigh_workloads()]
        sentences = []
        left_out = [name for name in WORKLOADS if name not in sampled]
        if left_out and self.chooses_workload:
            sentences.append(f"Workloads that the clients or the guarantees rule out: {', '.join(left_out)}.")
        lacking = {}
        for name in sampled:
            test = self.tests[name]
            for option in test.workload.hunt_options:
                if operation := self._find_unsupported_operation(test, option):
                    lacking[format_flag(option)] = f"`{operation}`"
        if lacking:
            operations = join_words(list(dict.fromkeys(lacking.values())))
            sentences.append(f"Not tested: {join_words(list(lacking))}, because the clients do not offer {operations}.")
        undecidable = [
            format_flag(option) for name in sampled for option in _list_undecidable_options(self.tests[name])
        ]
        if undecidable:
            sentences.append(
                f"Not tested: {join_words(undecidable)}, because the checkers need values that are unique."
            )
        return sentences


def is_race(picks: Picks) -> bool:
    """Whether a run has chosen the options under which its clients race most."""
    return CONTENDED in picks.chosen


def _list_undecidable_options(test: Test) -> list[str]:
    """List the options of the workload with which the test's checkers would often reach no verdict."""
    if any(checker.info.needs_unique_writes for checker in test.checkers):
        return sorted(test.workload.repeated_value_options)
    return []
