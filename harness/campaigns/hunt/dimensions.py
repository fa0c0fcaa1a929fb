"""The dimensions of a hunt's search space: what varies from run to run, with the weight of each value.

A run takes one value of each dimension, in the order of `list_dimensions`. `constraints.py` says which values do not go
together. The first value of a dimension is the plain one, which the first run takes. Whatever the user has set has no
dimension. Weights follow from the facts of a fault or a workload; never add one for a single bug.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final, NamedTuple

import msgspec

from splitbrain.harness.campaigns.hunt.lengths import SCENARIOS_MAX
from splitbrain.harness.campaigns.hunt.subject import NO_FAULTS, Options, Setup, Subject
from splitbrain.harness.clients.choices import ChoicePlaceholder, find_choices
from splitbrain.harness.faults.process import PAUSE
from splitbrain.harness.faults.schedule.scenarios import FIRST_SCENARIOS, MINOR, SCENARIOS
from splitbrain.harness.planning.repeat_command import format_value
from splitbrain.harness.planning.resolve import MAXIMA
from splitbrain.interfaces.clients import SLOW_REQUEST
from splitbrain.interfaces.protocols import CLIENTS
from splitbrain.plan import Setting
from splitbrain.plan.script import PHASES, SERVING, START
from splitbrain.verdicts.hunt import Column

USUAL_SIZE: Final = 6.0
SIZES: Final = {1: 2.3, 3: 2.0, 5: 0.5}
"""A single node has no replica that could hide what its disk has lost."""
WORKLOADS: Final = {
    "append": 7.0,
    "register": 7.0,
    "txn": 5.0,
    "counter": 0.8,
    "set": 0.7,
    "session": 0.5,
    "queue": 0.5,
    "lock": 0.5,
    "ranges": 0.5,
    "bank": 0.5,
    "set-remove": 0.4,
    "long-fork": 0.3,
    "ids": 0.2,
}
"""A list shows every lost write and every duplicate. Registers add deletes, compare-and-sets and the largest values."""
OTHER_WORKLOAD: Final = 5.5
"""The weight of any other workload, such as `watch`. It tests a part of a system that those above do not touch."""
STRONGEST: Final = 5.0
DEFAULT: Final = 1.5
ALL_WEAKER: Final = 0.8
"""The weights of configurations, by their guarantees. Most users run the default, so its code deserves runs too."""
CONTENTION: Final = {False: 1.0, True: 1.0}
UNUSUAL_OPTIONS: Final = 1.5
"""About how many options of a workload leave their usual value. If all did, they would undo each other."""
RICH_DATA_SHARE: Final = 0.5
"""The fraction of runs with an option that only adds to what servers store, such as deletes or large values."""
PREFERRED_SETTING: Final = 2.0
"""The weight of the first value in a system's `hunt_options`. Each other value has 1."""
CRASH_PHASES: Final = {"": 10.0, SERVING: 3.0, START: 1.0}
MAINTENANCE: Final = 1.5
"""The weight of crash points in an operation of the product, such as a compaction."""
SCENARIO_COUNTS: Final = {SCENARIOS_MAX: 1.4, 2: 1.0, 1: 0.6}
"""Many faults suppress each other: a cluster that is always down writes no snapshot (Groce et al., Swarm Testing,
ISSTA 2012). So most runs repeat only one or two."""
PRODUCTIVE: Final = 1.5
"""Multiplies the weight of the scenarios of a default run, and of system-specific faults, which no other test has."""
BASIC_FAULT: Final = 2.5
"""The weight of a single partition, kill, pause or power loss. Its trials are short, and vary most."""
DISK_ERRORS: Final = 8.0
"""The weight of all disk errors together. They need a follow-up and rule out crash points, so few runs can have one."""
BURST_FAULTS: Final = {
    "partition": 3.5,
    "kill": 1.7,
    "power": 1.4,
    "clog": 1.2,
    "pause": 1.2,
    "latency": 0.8,
    "disk-failed-write": 1.4,
    "disk-failed-sync": 0.3,
}
"""The fault types whose evidence needs no slow probes, with their weights in bursts (`trials.py`)."""
CRASHES: Final = {"power": 2.5, "kill": 1.0, "": 0.25}
"""The weight of the most severe crash of a run. Runs without one keep their damage in memory."""
NO_BACKGROUND: Final = 7.0
"""The weight of a run without a background fault. Each group of them, such as the clock faults, has 1."""
SLOW_LINKS: Final = 2.0
"""The weight of latency as a background fault. It widens every race between nodes, and the cluster keeps serving."""
SIMULATED_RATES: Final = {1.0: 4.0, 3.0: 3.0, 0.05: 0.8, 10.0: 0.3}
REAL_RATES: Final = {1.0: 3.0, 0.25: 9.0, 3.0: 0.8, 15.0: 0.6, 0.05: 1.0}
"""Multiples of the usual rate. Races and snapshots need a high one; nearly equal logs need a very low one. Real
clusters share the CPUs, so a low rate leaves room for more runs. Their clients send a burst at each fault anyway."""
OPERATIONS_MIN: Final = 200
"""The lowest rate is raised until a run has about this many operations, or it could not reach a verdict."""
CLIENT_COUNTS: Final = {1: 10.0, 4: 1.0}
"""Multiples of the usual number of clients."""
SCHEDULERS: Final = {"fifo": 2.0, "random": 2.0, "pct": 1.0}
REPEATED_FIELDS: Final = ("options", "settings", "scenarios")
"""The fields of `Choice` that collect several values."""


class Choice(msgspec.Struct, frozen=True, kw_only=True):
    """A point in the search space. A field that is not sampled yet has its plain value.

    Attributes:
        nodes, workload, configuration: As in `Setup`.
        contention: Whether the workload has its `contention_options`.
        options: The workload's options.
        settings: The server's settings that change no guarantee.
        crash_phase: The phase in which servers crash at file operations; "" for no crash points.
        crash: The fault type of crash points and follow-ups; "" for neither.
        scenarios: The scenarios that the run repeats, at most `scenario_count`; or its fault types.
        background: A fault type that overlaps the scenarios; "" for none.
        scheduler: The order in which the simulation runs callbacks; "" to keep the plan's.
    """

    nodes: int
    workload: str
    configuration: Options
    rate: float
    concurrency: int
    contention: bool = False
    options: Options = ()
    settings: tuple[tuple[str | ChoicePlaceholder, Setting], ...] = ()
    crash_phase: str = ""
    crash: str = ""
    scenario_count: int = 1
    scenarios: tuple[str, ...] = ()
    background: str = ""
    scheduler: str = ""

    @classmethod
    def plainest(cls, subject: Subject) -> Choice:
        """Return the point from which sampling begins."""
        return cls(**subject.plainest._asdict(), rate=subject.plan.rate, concurrency=subject.plan.concurrency)

    @property
    def setup(self) -> Setup:
        return Setup(self.nodes, self.workload, self.configuration)

    @property
    def faults(self) -> tuple[str, ...]:
        """Its scenarios and other fault types, for `Subject.find_kinds`."""
        return (self.crash, self.background, *self.scenarios)

    def add(self, field: str, value: Any) -> Choice:
        """Return it with one more sampled value."""
        if field in REPEATED_FIELDS:
            value = (*getattr(self, field), value)
        return msgspec.structs.replace(self, **{field: value})


class Value(NamedTuple):
    """What a `Choice` gets, and its weight."""

    content: Any
    weight: float


@dataclass(frozen=True)
class Dimension:
    """One parameter.

    Attributes:
        field: The field of `Choice` that it sets.
        values: By the label that reports show, which has no passwords.
        workload: The only workload that has it; "" for all.
    """

    field: str
    values: Mapping[Column, Value]
    workload: str = ""


def list_dimensions(subject: Subject, length_s: float) -> list[Dimension]:
    """List the dimensions that the user has left open, for runs of about this length."""
    crashes = {kind: weight for kind, weight in CRASHES.items() if kind in subject.plan.nemesis}
    chooses_scheduler = subject.is_simulated and "scheduler" not in subject.plan.world
    dimensions = [
        _dimension("nodes", _weigh_sizes(subject)),
        _dimension("workload", _weigh_workloads(subject)),
        _dimension("contention", CONTENTION),
        _weigh_configurations(subject),
        _dimension("crash_phase", _weigh_crash_phases(subject) if crashes else {}),
        _dimension("crash", crashes | {"": CRASHES[""]} if crashes else {}),
        _dimension("scenario_count", SCENARIO_COUNTS),
        _dimension("scenarios", {name: _weigh_fault(subject, name) for name in subject.scenarios}),
        _dimension("background", _weigh_backgrounds(subject)),
        *_list_settings(subject),
        *_list_workload_options(subject),
        *_list_loads(subject, length_s),
        _dimension("scheduler", SCHEDULERS if chooses_scheduler else {}),
    ]
    return [dimension for dimension in dimensions if dimension.values]


def label(name: str, value: Setting, workload: str = "") -> Column:
    """Return the report label of a value."""
    return Column(name=name.replace("_", "-"), value=format_value(value), workload=workload)


def _dimension(field: str, weights: Mapping[Any, float]) -> Dimension:
    values = {label(field, "none" if value == "" else value): Value(value, weights[value]) for value in weights}
    return Dimension(field, values)


def _weigh_sizes(subject: Subject) -> dict[int, float]:
    weights = {nodes: USUAL_SIZE if nodes == subject.plan.nodes else SIZES.get(nodes, 1.0) for nodes in subject.sizes}
    if 1 in weights and not subject.keeps_data(subject.plainest):
        weights[1] = USUAL_SIZE  # only there can durability be tested, if at all
    return weights


def _weigh_workloads(subject: Subject) -> dict[str, float]:
    names = [subject.plainest.workload, *WORKLOADS, *subject.tests]
    return {name: WORKLOADS.get(name, OTHER_WORKLOAD) for name in names if name in subject.tests}


def _weigh_configurations(subject: Subject) -> Dimension:
    main = {subject.default_configuration: DEFAULT, subject.configurations[0]: STRONGEST}
    values = {}
    for configuration in subject.configurations:
        weight = main.get(configuration) or ALL_WEAKER / (len(subject.configurations) - len(main))
        text = ", ".join(label(*setting).describe() for setting in configuration)
        values[label("configuration", text)] = Value(configuration, weight)
    return Dimension("configuration", values)


def _weigh_crash_phases(subject: Subject) -> dict[str, float]:
    phases = ["", SERVING]
    if subject.uses_scenarios:
        phases += [subject.find_scenario(name).causes for name in subject.scenarios]
    weights = {}
    for phase in phases:
        if not phase or phase in PHASES:
            weights[phase] = CRASH_PHASES[phase]
        elif not subject.is_simulated:  # a simulated fault takes no time, so it is never a phase
            weights[phase] = MAINTENANCE if subject.find_fault(phase).system else MINOR
    return weights


def _weigh_fault(subject: Subject, name: str) -> float:
    if name == NO_FAULTS or name in subject.plan.scenarios:
        return 1.0
    if name in SCENARIOS:
        return SCENARIOS[name].weight * (PRODUCTIVE if name in FIRST_SCENARIOS else 1.0)
    kind = subject.find_fault(name)
    if kind.is_instant or kind is PAUSE:
        return BASIC_FAULT
    if kind.damage == "until restarted" and subject.uses_scenarios:
        return DISK_ERRORS / sum(other.damage == kind.damage for other in subject.list_faults(subject.scenarios))
    if kind.system_needs or kind.is_custom:
        return PRODUCTIVE
    if subject.test.environment.attaches and CLIENTS in kind.needs:  # often an application, whose callers retry
        return 1.0
    return MINOR


def _weigh_backgrounds(subject: Subject) -> dict[str, float]:
    """Give links, clocks, disks and machines equal shares, and latency more. Permanent damage leaves less to check."""
    kinds = {name: subject.find_fault(name) for name in subject.backgrounds}
    group_sizes = Counter((kind.effect, kind.damage) for kind in kinds.values())
    weights = {
        name: (MINOR if kind.damage == "permanent" else 1.0) / group_sizes[kind.effect, kind.damage]
        for name, kind in kinds.items()
    }
    if "latency" in weights:
        weights["latency"] = SLOW_LINKS
    return {"": NO_BACKGROUND, **weights} if weights else {}


def _list_settings(subject: Subject) -> Iterator[Dimension]:
    """Yield the system's `hunt_options` that change no guarantee, and each `{choose:…}` in a command."""
    system = subject.test.system
    name_uses = Counter(field.replace("_", "-") for field in Choice.__struct_fields__)

    def build(
        name: str, source: str | ChoicePlaceholder, values: Sequence[Setting], masked: Sequence[Setting], first: float
    ) -> Dimension:
        name_uses[name] += 1
        if name_uses[name] > 1:
            name = f"{name} #{name_uses[name]}"
        labelled: dict[Column, Value] = {}
        for value, masked_value in dict(zip(values, masked, strict=True)).items():
            column = Column(name=name, value=format_value(masked_value))
            if column in labelled:  # they differ only in a password
                column = Column(name=name, value=f"{column.value} #{len(labelled) + 1}")
            labelled[column] = Value((source, value), 1.0 if labelled else first)
        return Dimension("settings", labelled)

    fixed = {*subject.typed_options, *(system.guarantees.dimensions if system.guarantees else ())}
    for option, values in system.hunt_options.items():
        if option in subject.plan.options and option not in fixed and not subject.test.environment.attaches:
            yield build(option.replace("_", "-"), option, values, values, PREFERRED_SETTING)
    for choice, masked in zip(find_choices(subject.plan), find_choices(subject.plan.masked()), strict=True):
        if choice.sampled is None:
            yield build(masked.name, choice, choice.values, masked.values, 1.0)


def _list_workload_options(subject: Subject) -> Iterator[Dimension]:
    if subject.plan.operations is not None:
        return
    for name, test in subject.tests.items():
        workload = test.workload
        for option, (usual, *others) in workload.hunt_options.items():
            if option in subject.typed_options:
                continue
            adds_data = not usual and workload.operation_by_option.get(option) not in (None, SLOW_REQUEST)
            share = RICH_DATA_SHARE if adds_data else min(0.5, UNUSUAL_OPTIONS / len(workload.hunt_options))
            weights = {usual: 1 - share} | {value: share / len(others) for value in others}
            values = {label(option, value, name): Value((option, value), weights[value]) for value in weights}
            yield Dimension("options", values, name)


def _list_loads(subject: Subject, length_s: float) -> Iterator[Dimension]:
    plan = subject.plan
    if plan.operations is not None:
        return
    if "rate" not in subject.fields:  # a system's default is only its usual rate
        lowest = min(plan.rate, round(OPERATIONS_MIN / length_s) or 1)
        rates: dict[float, float] = {}
        for factor, weight in (SIMULATED_RATES if subject.is_simulated else REAL_RATES).items():
            rates.setdefault(float(min(max(plan.rate * factor, lowest), MAXIMA["rate"])), weight)
        yield _dimension("rate", rates)
    if "concurrency" not in subject.fields:
        yield _dimension("concurrency", {plan.concurrency * factor: weight for factor, weight in CLIENT_COUNTS.items()})
