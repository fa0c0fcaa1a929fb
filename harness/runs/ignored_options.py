"""Finds the options that a user has set, but that do not apply to the run.

An `Option` declares when it applies. `FIELD_CONDITIONS` does the same for the fields of a plan.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import Any, Final

import msgspec

from splitbrain.harness.faults.catalogue import find_fault, find_needs
from splitbrain.harness.faults.schedule.scenarios import find_scenario
from splitbrain.harness.runs.resolve import Selection, Test, find_environments_with, select
from splitbrain.interfaces.conditions import FAULTS, Condition, RunTraits
from splitbrain.interfaces.system import LARGE_VALUE
from splitbrain.plan import Plan
from splitbrain.plan.flags import FLAGS, THRESHOLDS, format_flag
from splitbrain.plan.plan import TABLES, Fields


def _has_partitions(run: RunTraits) -> bool:
    return any(find_fault(name).has_shape for name in run.plan.nemesis)


def _has_targeted_faults(run: RunTraits) -> bool:
    return any(not find_fault(name).target for name in run.plan.nemesis)


def _has_kinds_of_scenarios(run: RunTraits) -> bool:
    return all(find_scenario(name).kinds.issubset(run.plan.nemesis) for name in run.plan.scenarios)


def _may_overlap(run: RunTraits) -> bool:
    plan = run.plan
    return len(plan.nemesis) > 1 or plan.faults is not None or bool(plan.scenarios)


def _uses_rate(run: RunTraits) -> bool:
    return run.plan.operations is None or bool(run.plan.options.get("value-bytes"))  # padding depends on the rate


UNLISTED: Final = Condition("a plan without a list of `faults`", lambda run: run.plan.faults is None)
SAMPLED: Final = (UNLISTED, FAULTS, Condition("a plan without `scenarios`", lambda run: not run.plan.scenarios))
TARGETED: Final = Condition("a --target other than none", lambda run: run.plan.target != "none")
PCT: Final = Condition("--world scheduler=pct", lambda run: run.plan.world.get("scheduler") == "pct")
FIELD_CONDITIONS: Final[dict[str, Sequence[Condition]]] = {
    "nemesis": [UNLISTED],
    "scenarios": [UNLISTED, Condition("the fault types of each scenario in `nemesis`", _has_kinds_of_scenarios)],
    "target": [*SAMPLED, Condition("a fault without a fixed target", _has_targeted_faults)],
    "partition": [*SAMPLED, TARGETED, Condition("a partition in --nemesis", _has_partitions)],
    "interval_s": [*SAMPLED, TARGETED],
    "duration_s": [*SAMPLED, TARGETED],
    "combine": [Condition("two fault types in --nemesis", _may_overlap)],
    "rate": [Condition("a plan without a list of `operations`", _uses_rate)],
    "thresholds.recovery_s_max": [FAULTS],
    "world.pct_depth": [PCT],
    "world.pct_steps": [PCT],
}


@dataclass(frozen=True)
class GivenSettings:
    """The user's explicit settings for a run or a hunt.

    Attributes:
        given: The fields that the user has set.
        tests: What they resolve to. A hunt has one test for each workload.
        varies_options: Whether the options that are not given will also get other values, as in a hunt.
    """

    given: Fields
    tests: Sequence[Test]
    varies_options: bool = False


def describe_ignored(configurations: Iterable[GivenSettings]) -> list[str]:
    """Return a warning for each setting that applies to none of the tests that have it."""
    warnings: dict[tuple[str, str], str] = {}
    applied = set()
    for configuration in configurations:
        for test in configuration.tests:
            selection = select(test.plan, system=test.system, workload=test.workload)
            ignored = find_ignored(configuration.given, selection, varies_options=configuration.varies_options)
            for path, value in _flatten(configuration.given):
                setting = (path, repr(value))
                if path in ignored:
                    warnings.setdefault(setting, f"{_format_path(path)} does not apply: it needs {ignored[path]}.")
                else:
                    applied.add(setting)
    return [warning for setting, warning in warnings.items() if setting not in applied]


def describe_overridden(given: Fields, overridden: Collection[str], reason: str) -> list[str]:
    """Return a warning for each given field that a command overrides."""
    return [f"{_format_path(name)} does not apply: {reason}." for name in given if name in overridden]


def find_ignored(given: Fields, selection: Selection, *, varies_options: bool = False) -> dict[str, str]:
    """Return what each ignored setting would need, by its path in the plan: "target" or "options.lease_ms"."""
    kind = selection.environment
    run = RunTraits(
        plan=selection.plan,
        operations=selection.workload.operations,
        fault_needs=find_needs(selection.plan),
        is_simulated=kind.is_simulated,
        has_processes=not kind.attaches or "processes" in kind(0, None).faults,
    )
    ignored: dict[str, str] = {}
    for path, value in _flatten(given):
        for condition in _list_conditions(path, value, selection):
            may_change = varies_options and condition.option and condition.option not in given.get("options", {})
            if not may_change and not condition.holds(run):
                ignored.setdefault(path, condition.needs)
    return ignored


def find_changed_fields(selection: Selection) -> dict[str, Any]:
    """Return the fields and options of a whole plan that differ from the defaults of its system."""
    plan = selection.plan
    defaults = msgspec.to_builtins(select({}, system=selection.system).plan)
    defaults["system"] = Plan().system  # any other system must be named
    default_options = {option.name: option.default for option in selection.options}
    fields: dict[str, Any] = msgspec.to_builtins(plan)
    fields["options"] = {name: value for name, value in plan.options.items() if value != default_options.get(name)}
    if plan.faults is not None:
        del fields["nemesis"]  # it follows from the faults
    return {name: value for name, value in fields.items() if value != defaults.get(name)}


def _list_conditions(path: str, value: Any, selection: Selection) -> Iterator[Condition]:
    if path == "base_image":
        yield Condition("--on docker or --on compose", lambda _run: "base_image" in selection.environment.takes)
    elif path.startswith("options."):
        yield from _list_option_conditions(path.removeprefix("options."), value, selection)
    else:
        yield from FIELD_CONDITIONS.get(path, ())


def _list_option_conditions(name: str, value: Any, selection: Selection) -> Iterator[Condition]:
    option = next((option for option in selection.options if option.name == name), None)
    if option is None:
        environments = " or ".join(f"--on {environment}" for environment in find_environments_with(name))
        yield Condition(environments or "another system or workload", lambda _run: False)
        return
    if option.applies is not None:
        yield option.applies
    operation = selection.workload.operation_by_option.get(name)
    supported = selection.system.find_operations()  # None for a client program; the report names what it lacks
    if selection.plan.options.get("client") and selection.system.custom_clients is None:
        return  # only `resolve` gives the system these clients
    clients = selection.system.custom_clients
    if operation == LARGE_VALUE and clients is not None and clients.may_take_large_values:
        return  # the run finds that out
    if value and operation and supported is not None:
        yield Condition(f"a system with the operation {operation}", lambda _run: operation in supported)


def _flatten(fields: Fields) -> Iterator[tuple[str, Any]]:
    """Yield the path and the value of each setting."""
    for name, value in fields.items():
        if name in TABLES:
            table = msgspec.to_builtins(value)
            yield from ((f"{name}.{key}", setting) for key, setting in table.items() if setting is not None)
        else:
            yield name, value


def _format_path(path: str) -> str:
    table, _, name = path.rpartition(".")
    if table == "thresholds":
        flag, _help = THRESHOLDS[name]
        return flag
    if table == "options" or path == "base_image":
        return format_flag(name)
    return FLAGS.get(path, f"`{path}`")
