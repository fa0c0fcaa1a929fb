"""Finds the fault types, which are entry points, and validates the faults of a plan.

A package registers a fault type in its `pyproject.toml`:

    [project.entry-points."splitbrain.faults"]
    kill = "splitbrain.harness.faults.process:KILL"
"""

from __future__ import annotations

from collections.abc import Mapping, Set
from contextlib import suppress
from types import MappingProxyType
from typing import Any, Final

from splitbrain.base import registry
from splitbrain.base.errors import PlanError, PluginImportError, suggest_name
from splitbrain.harness.faults.fault import INTERFACES, FaultKind
from splitbrain.harness.faults.shapes import ALL_SHAPES, COORDINATOR_SHAPES
from splitbrain.harness.faults.targets import GROUP_TARGETS, validate
from splitbrain.interfaces.environment_kind import Environment
from splitbrain.interfaces.protocols import CRASH_POINTS, ChangesMembers, SwitchesOver
from splitbrain.interfaces.system import Deployment
from splitbrain.plan.groups import COORDINATOR
from splitbrain.plan.plan import AUTO_TARGET, COMMAND_TABLES, Plan
from splitbrain.verdicts.fault_facts import FaultFacts

NOTHING: Final[Mapping[str, str]] = MappingProxyType({})


def find_fault(name: str) -> FaultKind:
    """Look up a fault type by its name.

    Raises:
        PlanError: There is none, or something else is registered under this name.
    """
    kind = registry.load("faults", name)
    if not isinstance(kind, FaultKind):
        raise PlanError(f"The fault {name!r} is registered as {kind!r}, which is not a FaultKind.")
    return kind


def usable_faults() -> dict[str, FaultKind]:
    """Return all fault types by name, except those that cannot be imported, as when a driver is broken."""
    kinds = {}
    for name in registry.names("faults"):
        with suppress(PluginImportError):
            kinds[name] = find_fault(name)
    return kinds


def general_faults() -> dict[str, FaultKind]:
    """Return all fault types that do not belong to one system, by name."""
    return {name: kind for name, kind in usable_faults().items() if not kind.system}


def available_faults(environment: Environment, options: Mapping[str, Any]) -> frozenset[str]:
    """Return the general fault types that an environment can inject with these options.

    The result also contains CRASH_POINTS if the environment has them.
    """
    offered = environment.faults
    available = {name for name, kind in general_faults().items() if kind.needs <= offered}
    if CRASH_POINTS in offered:
        available.add(CRASH_POINTS)
    available -= find_unavailable_kinds(environment.find_unavailable(options)).keys()
    return frozenset(available)


def find_unavailable_kinds(lacking: Mapping[str, str]) -> dict[str, str]:
    """Map each general fault type that `Environment.find_unavailable` rules out, and CRASH_POINTS, to the reason."""
    reasons = {name: kind.why_unavailable(lacking) for name, kind in general_faults().items()}
    reasons[CRASH_POINTS] = lacking.get(CRASH_POINTS, "")
    return {name: reason for name, reason in reasons.items() if reason}


def find_needs(plan: Plan) -> frozenset[str]:
    """Return what the faults of a plan need, for `Environment.needs`."""
    needs: set[str] = set()
    for name in plan.nemesis:
        needs.update(find_fault(name).needs)
    if plan.traces_files:
        needs.add(CRASH_POINTS)
    return frozenset(needs)


def list_facts(plan: Plan) -> dict[str, FaultFacts]:
    """Return the facts of each fault type that a run of this plan may inject."""
    return {name: find_fault(name).facts for name in sorted(plan.nemesis)}


def validate_names(plan: Plan) -> None:
    """Reject a plan that names a fault, a shape of partitions or a target that does not exist.

    Raises:
        PlanError: A name is unknown. The message suggests the closest one.
    """
    for name in plan.nemesis:
        if find_fault(name).is_custom and name not in plan.list_custom_faults():
            raise PlanError(f"There is no fault {name!r} in this plan's custom_faults.")
    if plan.partition not in ALL_SHAPES:
        raise PlanError(f"There is no partition shape {plan.partition!r}.{suggest_name(plan.partition, ALL_SHAPES)}")
    if plan.target != AUTO_TARGET:
        validate(plan.target, plan.all_node_names())
    needed_roles = dict.fromkeys(COORDINATOR_SHAPES, COORDINATOR) | {
        name: role for name, (_, role) in GROUP_TARGETS.items()
    }
    listed = [name for fault in plan.faults or () for name in (fault.target, fault.partition)]
    listed += [custom.target for custom in plan.list_custom_faults().values()]
    for name in (plan.target, plan.partition, *listed):
        if name in needed_roles and not plan.has_role(needed_roles[name]):
            raise PlanError(f'{name} needs a group with role = "{needed_roles[name]}" in the plan.')


def validate_faults(plan: Plan, offered: Set[str], lacking: Mapping[str, str] = NOTHING) -> None:
    """Reject a plan with a fault that its environment cannot inject, before anything starts.

    Args:
        offered: The fault capabilities of the environment and the system, as in `FaultKind.needs`.
        lacking: The capabilities that are unavailable on this machine, each with the reason; see
            `Environment.find_unavailable`.

    Raises:
        PlanError: The environment or the system lacks something that a fault needs.
    """
    for name in plan.nemesis:
        _validate_needs(plan, name, offered, lacking)
        kind = find_fault(name)
        has_commands = name in plan.list_command_tables()
        if plan.nodes == 1 and plan.faults is None and not has_commands:  # one address may stand for many nodes
            if kind.effect == "partitions" and not plan.groups:
                raise PlanError(f"A single node cannot be partitioned, so {name} cannot be injected.")
            if kind.effect == "fails over":
                raise PlanError(f"The fault {name} promotes another node, so it needs --nodes 2 or more.")
    has_crash_points = CRASH_POINTS in offered and CRASH_POINTS not in lacking
    if plan.traces_files and not has_crash_points:
        reason = lacking.get(CRASH_POINTS, "it cannot trace the servers")
        raise PlanError(f"The {plan.on} environment has no crash points, and cannot watch files: {reason}.")


def _validate_needs(plan: Plan, name: str, offered: Set[str], lacking: Mapping[str, str]) -> None:
    kind = find_fault(name)
    # Whole fault interfaces sort first: if one is missing, that explains why its capabilities are missing too.
    missing = sorted(kind.needs - offered, key=lambda need: (need not in INTERFACES, need))
    if "membership" in missing:
        raise PlanError(
            f"{plan.system} does not support membership changes, which the fault {name} needs."
            ' Add to the plan: membership = { remove = "…", add = "…" }.'
        )
    if "switchover" in missing:
        raise PlanError('This system has no built-in switchover. Add to the plan: switchover = { command = "…" }.')
    if missing and kind.system and missing[0] == f"system {kind.system}":
        raise PlanError(f"The fault {name} only works with the system {kind.system}, not with {plan.system}.")
    if reason := kind.why_unavailable(lacking):
        raise PlanError(f"The {plan.on} environment cannot inject {name}: {reason}.")
    if missing and missing[0] in INTERFACES:
        raise PlanError(f"The {plan.on} environment cannot inject {name}, because it does not control {missing[0]}.")
    if missing:
        raise PlanError(f"The {plan.on} environment cannot inject {name}.")


def system_faults(system: Deployment, plan: Plan | None = None) -> frozenset[str]:
    """Return the entries of `FaultKind.needs` that a system satisfies, by itself or with a plan's commands."""
    satisfied = {f"system {system.name}"}
    if isinstance(system, ChangesMembers):
        satisfied.add("membership")
    if isinstance(system, SwitchesOver):
        satisfied.add("switchover")
    if plan is not None:
        satisfied.update(COMMAND_TABLES.keys() & plan.list_command_tables())
    return frozenset(satisfied)
