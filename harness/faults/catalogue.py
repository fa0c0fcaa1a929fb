"""Finds the kinds of faults, which are entry points, and validates the faults of a plan.

[project.entry-points."splitbrain.faults"]
kill = "splitbrain.harness.faults.process:KILL"

find_fault("clock-drift").needs     # {"clocks", "rates"}: a fault interface, and a capability of it
"""

from __future__ import annotations

from collections.abc import Mapping, Set
from contextlib import suppress
from types import MappingProxyType
from typing import Any, Final

from splitbrain.harness.base import registry
from splitbrain.harness.base.errors import MissingDriverError, PlanError, nearest
from splitbrain.harness.faults.fault import INTERFACES, FaultKind
from splitbrain.harness.faults.shapes import SHAPES
from splitbrain.harness.faults.targets import validate
from splitbrain.harness.interfaces.environment_kind import Environment
from splitbrain.harness.interfaces.fail_over import find_fail_over
from splitbrain.harness.interfaces.protocols import CRASH_POINTS, ChangesMembers, Tunable
from splitbrain.harness.interfaces.system import System
from splitbrain.harness.plan import Plan

NOTHING: Final[Mapping[str, str]] = MappingProxyType({})


def find_fault(name: str) -> FaultKind:
    """A kind of fault by its name.

    Raises:
        PlanError: There is none, or something else is registered under this name.
    """
    kind = registry.load("faults", name)
    if not isinstance(kind, FaultKind):
        raise PlanError(f"The fault {name!r} is registered as {kind!r}, which is not a FaultKind.")
    return kind


def usable_faults() -> dict[str, FaultKind]:
    """All kinds of faults by name, except those of products whose driver is not installed."""
    kinds = {}
    for name in registry.names("faults"):
        with suppress(MissingDriverError):
            kinds[name] = find_fault(name)
    return kinds


def general_faults() -> dict[str, FaultKind]:
    """All kinds of faults that do not belong to one system, by name."""
    return {name: kind for name, kind in usable_faults().items() if not kind.system}


def available_faults(environment: Environment, options: Mapping[str, Any]) -> frozenset[str]:
    """The general kinds of faults that an environment can inject with these options, and CRASH_POINTS if it can."""
    offered = environment.faults
    kinds = {name for name, kind in general_faults().items() if kind.needs <= offered}
    lacking = environment.lacking(options) if isinstance(environment, Tunable) else {}
    return frozenset((kinds | (offered & {CRASH_POINTS})) - lacking.keys())


def find_needs(plan: Plan) -> frozenset[str]:
    """What the faults of a plan need, for `Environment.needs`."""
    needs = {need for name in plan.nemesis for need in find_fault(name).needs}
    return frozenset(needs | {CRASH_POINTS} if plan.traces_files else needs)


def summarize_own_faults(names: Set[str]) -> dict[str, str]:
    """The summaries of those kinds of faults that belong to one system, by name."""
    summaries = {}
    for name in sorted(names):
        with suppress(PlanError):  # a run from another machine may have faults that are not installed here
            if (kind := find_fault(name)).system:
                summaries[name] = kind.summary
    return summaries


def validate_names(plan: Plan) -> None:
    """Refuse a plan that names a fault, a shape of partitions or a target that does not exist.

    Raises:
        PlanError: A name is unknown. The message suggests the closest one.
    """
    for name in plan.nemesis:
        find_fault(name)
    if plan.partition not in SHAPES:
        raise PlanError(f"There is no partition shape {plan.partition!r}.{nearest(plan.partition, SHAPES)}")
    validate(plan.target, plan.node_names())


def validate_faults(plan: Plan, offered: Set[str], lacking: Mapping[str, str] = NOTHING) -> None:
    """Refuse a plan with a fault that its environment cannot inject, before anything starts.

    Args:
        plan: Names the faults.
        offered: What the environment and the system let faults do, as in `FaultKind.needs`.
        lacking: Faults that the environment cannot inject here and now: by kind, why and what to do.

    Raises:
        PlanError: The environment or the system lacks something that a fault needs.
    """
    for name in plan.nemesis:
        kind = find_fault(name)
        missing = sorted(kind.needs - offered, key=lambda need: (need not in INTERFACES, need))
        if "membership" in missing:
            raise PlanError(f"{plan.system} does not change its members, which the fault {name} needs.")
        if missing and kind.system and missing[0] == f"system {kind.system}":
            raise PlanError(f"The fault {name} only works with the system {kind.system}, not with {plan.system}.")
        if name in lacking:
            raise PlanError(f"The {plan.on} environment cannot inject {name}: {lacking[name]}.")
        if missing:
            control = f", because it does not control {missing[0]}" if missing[0] in INTERFACES else ""
            raise PlanError(f"The {plan.on} environment cannot inject {name}{control}.")
        if name == "partition" and plan.nodes == 1 and plan.faults is None:
            raise PlanError("A single node cannot be cut off from others, so partition cannot be injected.")
        if plan.nodes == 1 and plan.faults is None and name == find_fail_over(plan.system):
            raise PlanError(f"The fault {name} promotes another node, so it needs --nodes 2 or more.")
    if plan.traces_files and (CRASH_POINTS in lacking or CRASH_POINTS not in offered):
        reason = lacking.get(CRASH_POINTS, "it cannot trace the servers")
        raise PlanError(f"The {plan.on} environment has no crash points, and cannot watch files: {reason}.")


def system_faults(system: System) -> frozenset[str]:
    """The entries of `FaultKind.needs` that a system satisfies."""
    own = frozenset({f"system {system.name}"})
    return own | {"membership"} if isinstance(system, ChangesMembers) else own
