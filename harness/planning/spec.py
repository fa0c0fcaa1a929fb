"""What the user set, and the rule that a run must use all of it.

An `Option` declares when it applies. `CONDITIONS` does the same for the fields of a plan.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

import msgspec

from splitbrain.base.errors import PlanError
from splitbrain.harness.faults.catalogue import find_fault, find_needs
from splitbrain.harness.faults.schedule.failovers import SCENARIO_S, suits_failover_schedule
from splitbrain.harness.faults.schedule.scenarios import find_scenario
from splitbrain.harness.planning.resolve import Survey, resolve
from splitbrain.harness.planning.selection import Selection, find_environments_with, select
from splitbrain.harness.planning.test import Test
from splitbrain.interfaces.clients import LARGE_VALUE, ClientFactory
from splitbrain.interfaces.conditions import FAULTS, Condition, RunTraits
from splitbrain.plan import Plan
from splitbrain.plan.flags import FLAGS, THRESHOLDS, format_flag
from splitbrain.plan.plan import FAULT_FIELDS, TABLES, Fields, merge_fields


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
SAMPLED: Final = (
    UNLISTED,
    FAULTS,
    Condition("a plan without `scenarios`", lambda run: not run.plan.scenarios),
    Condition("a plan without `failovers`", lambda run: not run.plan.failovers),
)
SUITS_FAILOVER_SCHEDULE: Final = Condition(
    f"replicas with a leader; a partition, pause or kill; and a --time-limit of {SCENARIO_S:g} s per fault type",
    lambda run: not run.plan.failovers or suits_failover_schedule(run.plan),
)
TARGETED: Final = Condition("a --target other than none", lambda run: run.plan.target != "none")
PCT: Final = Condition("--world scheduler=pct", lambda run: run.plan.world.get("scheduler") == "pct")
GENERATED: Final = Condition("a plan without a list of `operations`", lambda run: run.plan.operations is None)
CONDITIONS: Final[dict[str, Sequence[Condition]]] = {
    "nemesis": [UNLISTED],
    "scenarios": [UNLISTED, Condition("the fault types of each scenario in `nemesis`", _has_kinds_of_scenarios)],
    "failovers": [UNLISTED, SUITS_FAILOVER_SCHEDULE],
    "target": [*SAMPLED, Condition("a fault without a fixed target", _has_targeted_faults)],
    "partition": [*SAMPLED, TARGETED, Condition("a partition in --nemesis", _has_partitions)],
    "interval_s": [*SAMPLED, TARGETED],
    "duration_s": [*SAMPLED, TARGETED],
    "combine": [Condition("two fault types in --nemesis", _may_overlap)],
    "repeat_faults": [Condition("a list of `faults`", lambda run: bool(run.plan.faults))],
    "rate": [Condition(GENERATED.needs, _uses_rate)],
    "check": [Condition("the name of a guarantee", lambda run: bool(run.plan.check))],
    **{f"options.{name}": [GENERATED] for name in ("keys", "ops-per-key", "reads", "steps", "write-once")},
    "world.pct_depth": [PCT],
    "world.pct_steps": [PCT],
}


@dataclass(frozen=True)
class Spec:
    """The settings that the user has made, by their source.

    Attributes:
        written: The fields in a plan file, a nightly configuration or Python code.
        typed: The fields on the command line, and "base_image". They override those that are written.
        varies_options: Whether the options that are not set will get other values too, as in a hunt.
    """

    written: Fields
    typed: Fields = field(default_factory=dict)
    varies_options: bool = False

    @property
    def is_resolved(self) -> bool:
        """Whether `written` is a whole plan, such as a run's plan.json. It then has defaults among its fields."""
        return all(name in self.written for name in (*FAULT_FIELDS, *TABLES, "operations"))


def reject_unused(runs: Iterable[tuple[Spec, Test]]) -> list[str]:
    """Raise `PlanError` for the settings that none of a command's runs uses.

    Returns:
        A warning instead for each written setting that the user need not remove: one of a whole plan, or one that the
        command line has switched off, as `--nemesis none` does with `target`.
    """
    messages = {}
    used, tolerated = set(), set()
    for spec, test in runs:
        selection = select(test.plan, system=test.system, workload=test.workload)
        given = merge_fields(find_changed_fields(selection) if spec.is_resolved else spec.written, spec.typed)
        unused = find_unused(given, selection, test.clients, varies_options=spec.varies_options)
        typed = dict(_flatten(spec.typed))
        for path, value in _flatten(given):
            setting = (path, repr(value))
            if path not in unused:
                used.add(setting)
                continue
            messages[setting] = f"{format_path(path)} does not apply: it needs {unused[path]}."
            if path not in typed and (spec.is_resolved or (typed and _applies_as_written(path, spec))):
                tolerated.add(setting)
    if errors := [message for setting, message in messages.items() if setting not in used | tolerated]:
        raise PlanError(" ".join(errors))
    return [message for setting, message in messages.items() if setting not in used]


def find_unused(
    given: Fields, selection: Selection, clients: ClientFactory | None = None, *, varies_options: bool = False
) -> dict[str, str]:
    """Return what each unused setting would need, by its path in the plan: "target" or "options.lease_ms"."""
    run = RunTraits(
        plan=selection.plan,
        operations=selection.workload.operations,
        fault_needs=find_needs(selection.plan),
        is_simulated=selection.environment.is_simulated,
        has_processes=not selection.environment.attaches or "processes" in selection.environment(0, None).faults,
    )
    if clients is None and not selection.plan.options.get("client"):
        clients = selection.system
    unused: dict[str, str] = {}
    for path, value in _flatten(given):
        for condition in _list_conditions(path, value, selection, clients):
            may_change = varies_options and condition.option and condition.option not in given.get("options", {})
            if not may_change and not condition.holds(run):
                unused.setdefault(path, condition.needs)
    return unused


def find_changed_fields(selection: Selection) -> dict[str, Any]:
    """Return the fields and options of a whole plan that differ from the defaults of its system."""
    plan = selection.plan
    defaults = msgspec.to_builtins(select({}, system=selection.system).plan)
    if selection.url_clients:
        defaults |= selection.url_clients.defaults
    # Any other system must be named, and so must this one if its options would imply a custom system.
    defaults["system"] = "" if plan.options.get("image") or "client" in plan.options else Plan().system
    default_options = {option.name: option.default for option in selection.options}
    fields: dict[str, Any] = msgspec.to_builtins(plan)
    fields["options"] = {name: value for name, value in plan.options.items() if value != default_options.get(name)}
    if plan.faults is not None:
        del fields["nemesis"]  # it follows from the faults
    return {name: value for name, value in fields.items() if value != defaults.get(name)}


def _applies_as_written(path: str, spec: Spec) -> bool:
    try:
        test = resolve(select(spec.written), Survey())
    except PlanError:  # the plan cannot run without the command line
        return True
    return path not in find_unused(spec.written, select(test.plan), test.clients)


def _list_conditions(path: str, value: Any, selection: Selection, clients: ClientFactory | None) -> Iterator[Condition]:
    yield from CONDITIONS.get(path, ())
    if path == "base_image":
        yield Condition("--on docker or --on compose", lambda _run: "base_image" in selection.environment.takes)
    table, _, name = path.partition(".")
    if table != "options":
        return
    option = next((option for option in selection.options if option.name == name), None)
    if option is None:
        environments = " or ".join(f"--on {environment}" for environment in find_environments_with(name))
        yield Condition(environments or "another system or workload", lambda _run: False)
    elif option.applies is not None:
        yield option.applies
    if selection.url_clients and name in selection.system.client_options:
        taken = [option.name for option in selection.url_clients.options]
        yield Condition("the system's own client, not a URL", lambda _run: name in taken)
    operation = selection.workload.operation_by_option.get(name)
    if value and operation and clients and not (operation == LARGE_VALUE and clients.may_take_large_values):
        supported = clients.find_operations()  # None for a client program; the report names what it lacks
        yield Condition(
            f"a system with the operation {operation}", lambda _run: not supported or operation in supported
        )


def _flatten(fields: Fields) -> Iterator[tuple[str, Any]]:
    """Yield the path and the value of each setting."""
    for name, value in fields.items():
        if name in TABLES:
            table = msgspec.to_builtins(value)
            yield from ((f"{name}.{key}", setting) for key, setting in table.items() if setting is not None)
        else:
            yield name, value


def format_path(path: str) -> str:
    """Return the flag of a setting, or else its path in the plan."""
    table, _, name = path.rpartition(".")
    if table == "thresholds":
        flag, _help = THRESHOLDS[name]
        return flag
    if table == "options" or path == "base_image":
        return format_flag(name)
    return FLAGS.get(path, f"`{path}`")
