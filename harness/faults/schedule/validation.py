"""Validates a plan's lists of faults and operations before the run starts."""

from __future__ import annotations

from collections.abc import Collection

from splitbrain.base.errors import PlanError, suggest_name
from splitbrain.harness.faults.catalogue import find_fault, general_faults
from splitbrain.harness.faults.links import DELAYING_KINDS, RANGES
from splitbrain.harness.faults.schedule.scenarios import find_scenario
from splitbrain.harness.faults.schedule.triggers import check_triggers
from splitbrain.harness.faults.shapes import ALL_SHAPES
from splitbrain.harness.faults.targets import NAMED, validate, validate_end
from splitbrain.interfaces.environment_kind import environment_traits
from splitbrain.interfaces.lifecycle import LIMIT_S_MAX
from splitbrain.interfaces.system import Deployment
from splitbrain.observations.circumstances import LEASE_HOLDER
from splitbrain.observations.holders import ACQUIRE, LOCK_HOLDER
from splitbrain.plan import Plan
from splitbrain.plan.script import SAME_NODE, PlannedFault, PlannedOp, split_target


def check_lists(plan: Plan, system: Deployment, operations: Collection[str], *, observed: bool) -> None:
    """Validate each listed fault and operation.

    Args:
        system: Defines the log events.
        operations: Those that the clients understand.
        observed: Whether the environment reports node events as they happen (`ObservesNodes`).

    Raises:
        PlanError: An element is invalid. The message gives its position and the field.
    """
    for name in plan.scenarios:
        find_scenario(name)
    for index, fault in enumerate(plan.faults or ()):
        try:
            _check_fault(plan, fault)
        except PlanError as error:
            raise PlanError(f"Fault {index + 1} of the plan: {error}") from error
    check_triggers(plan.faults or (), system.events, observed)
    for index, op in enumerate(plan.operations or ()):
        _check_operation(plan, operations, op, where=f"Operation {index + 1} of the plan")


def check_targets(plan: Plan, operations: Collection[str]) -> None:
    """Raise PlanError if the plan targets the lock holder but the workload takes no locks."""
    if plan.faults is not None:
        targets = [fault.target for fault in plan.faults]
    elif plan.nemesis:
        targets = [plan.target]
    else:
        return
    targets_lock_holder = any(split_target(target)[0] == LOCK_HOLDER for target in targets)
    if targets_lock_holder and ACQUIRE not in operations:
        raise PlanError(
            f"The target {LOCK_HOLDER!r} needs a workload that takes locks, as --workload lock;"
            f" {plan.workload!r} takes none."
        )


def check_programs(plan: Plan, system: Deployment) -> None:
    """Raise PlanError if a target names a program that the system lacks, or that no fault can target separately.

    The holder of a lease is a program too, so that target is rejected for a system without one.
    """
    sampled_kinds = plan.nemesis if plan.faults is None else ()
    _check_program(plan.target, sampled_kinds, system, plan.on)
    for index, fault in enumerate(plan.faults or ()):
        try:
            _check_program(fault.target, [fault.kind], system, plan.on)
        except PlanError as error:
            raise PlanError(f"Fault {index + 1} of the plan: {error}") from error


def _check_program(target: str, kinds: Collection[str], system: Deployment, on: str) -> None:
    nodes, program = split_target(target)
    if LEASE_HOLDER in nodes.split(",") and not system.has_lease:
        raise PlanError(f"Target {target!r}: {system.name} has no lease holder; target the leader instead.")
    if nodes in system.programs and nodes not in NAMED:
        raise PlanError(f"Target {target!r}: specify the nodes, as in leader:{nodes} or random:{nodes}.")
    if ":" not in target:
        return
    if program not in system.programs:
        known = ", ".join(system.programs)
        raise PlanError(f"Target {target!r}: {system.name} has no program {program!r}. Its programs: {known}.")
    any_targets_programs = any(find_fault(kind).targets_programs for kind in kinds)
    if any_targets_programs and len(system.programs) > 1 and environment_traits(on).attaches:
        raise PlanError(f"Target {target!r}: the {on} environment can only target whole nodes; remove ':{program}'.")
    # A plan may mix faults, and a system may have a program in its default target. So one fault that fits is enough.
    if kinds and not any_targets_programs and target != system.defaults.get("target"):
        suitable = ", ".join(name for name, kind in general_faults().items() if kind.targets_programs)
        raise PlanError(
            f"Target {target!r}: {', '.join(kinds)} cannot target a single program. These faults can: {suitable}."
        )


def _check_operation(plan: Plan, operations: Collection[str], op: PlannedOp, where: str) -> None:
    if not 0 <= op.worker < plan.concurrency:
        last = plan.concurrency - 1
        raise PlanError(f"{where}: there is no worker {op.worker}; workers are numbered 0 to {last}.")
    if op.at_s < 0:
        raise PlanError(f"{where}: at_s must not be negative, found {op.at_s:g}.")
    if op.f not in operations:
        raise PlanError(f"{where}: the system offers no {op.f!r}.{suggest_name(op.f, operations)}")
    if op.node is not None and op.node not in plan.all_node_names():
        raise PlanError(f"{where}: there is no node {op.node!r}.{suggest_name(op.node, plan.all_node_names())}")


def _check_delay(kind: str, delay_ms: float) -> None:
    if kind not in DELAYING_KINDS:
        raise PlanError(f"{kind} takes no delay_ms. These faults do: {', '.join(DELAYING_KINDS)}.")
    shortest_ms, longest_ms = RANGES["delay_ms"]
    if not shortest_ms <= delay_ms <= longest_ms:  # the probes could not verify it
        raise PlanError(f"delay_ms must be from {shortest_ms:g} to {longest_ms:g}, found {delay_ms:g}.")


def _check_fault(plan: Plan, fault: PlannedFault) -> None:
    if fault.at_s < 0 or (fault.duration_s is not None and fault.duration_s < 0):
        raise PlanError("at_s and duration_s must not be negative.")
    nodes, _ = split_target(fault.target)
    if fault.scenario and (fault.after is not None or fault.duration_s is None):
        raise PlanError("in a scenario, it needs a duration_s and cannot have a trigger.")
    if not fault.scenario and (fault.until not in ("", "served") or fault.cue != "started"):
        raise PlanError('only a fault of a scenario can have a cue or an until other than "served".')
    if not 0 <= fault.wait_s <= LIMIT_S_MAX:
        raise PlanError(f"wait_s must be from 0 to {LIMIT_S_MAX:,}, found {fault.wait_s:g}.")
    if fault.writes < 0 or (fault.until == "lagged" and not fault.writes):
        raise PlanError(f"writes must specify by how many writes its node lags, found {fault.writes}.")
    if fault.delay_ms is not None:
        _check_delay(fault.kind, fault.delay_ms)
    if nodes == SAME_NODE and fault.is_timed:
        raise PlanError(f"the target {SAME_NODE!r} is where a trigger happened, and it has none.")
    if nodes != SAME_NODE:
        validate(fault.target, plan.all_node_names())
    if fault.partition not in ALL_SHAPES:
        raise PlanError(f"there is no partition shape {fault.partition!r}.{suggest_name(fault.partition, ALL_SHAPES)}")
    for cut in fault.links or ():
        for end in cut:
            validate_end(end, plan.all_node_names())
    if fault.after is not None and fault.after.count < 1:
        raise PlanError(f"count must be at least 1, found {fault.after.count}.")
