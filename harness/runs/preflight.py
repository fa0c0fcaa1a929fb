"""Refuses a plan that cannot run here, before anything is started, and says what would work."""

from __future__ import annotations

from dataclasses import replace

import msgspec

from splitbrain.harness.base.errors import InfrastructureError, PlanError, SplitbrainError
from splitbrain.harness.faults.catalogue import system_faults, validate_faults, validate_names
from splitbrain.harness.faults.schedule.checking import check_lists, check_targets
from splitbrain.harness.interfaces.environment_kind import all_environments, find_environment
from splitbrain.harness.interfaces.protocols import ConfiguresWorld, Environment, Preflighted, Tunable
from splitbrain.harness.products.product import Product
from splitbrain.harness.runs import suites
from splitbrain.harness.runs.planning import Parts


def preflight(parts: Parts, base_image: str | None) -> Environment:
    """The environment of a plan, if the plan can run there.

    Raises:
        PlanError: The system or the environment lacks something that the plan needs.
        InfrastructureError: The environment cannot start anything now.
    """
    plan, workload = parts.plan, parts.workload
    missing = sorted(workload.operations - parts.system.operations)
    if missing:
        raise PlanError(
            f"The {plan.workload} workload needs the operation {missing[0]}, which {plan.system} doesn't support."
        )
    if getattr(workload, "reads_ranges", False) and not getattr(parts.system, "reads_ranges", False):
        raise PlanError(f"The {plan.workload} workload needs range reads, which {plan.system} doesn't support.")
    from splitbrain.workloads.protocol import Streamed

    if plan.stop_on_violation and not isinstance(workload, Streamed):
        raise PlanError(f"The {plan.workload} workload is only judged after the run: leave out --stop-on-violation.")
    if plan.stop_on_violation and plan.checkers:
        raise PlanError("--stop-on-violation watches the workload's own guarantees: leave out --checkers.")
    if suites.named(plan.checkers):
        suites.require_fit(plan.checkers, workload.header(plan).model, workload.operations)
    if isinstance(parts.system, Product):
        parts.system.check_plan(plan)
    validate_names(plan)
    check_targets(plan, workload.operations)
    try:
        return _prepare_environment(parts, base_image)
    except (PlanError, InfrastructureError) as error:
        error.args = (f"{error}{_suggest_options(parts, base_image)}",)
        raise


def _prepare_environment(parts: Parts, base_image: str | None) -> Environment:
    plan, system = parts.plan, parts.system
    kind = find_environment(plan.on)
    environment = kind(plan.seed, base_image)
    if not kind.can_run(system):
        raise PlanError(f"{plan.system} {kind.unsuitable}.")
    lacking = environment.lacking(plan.options) if isinstance(environment, Tunable) else {}
    if isinstance(environment, Tunable) and (reason := environment.refused(plan.options)) is not None:
        raise InfrastructureError(f"Cannot start the {plan.on} environment: {reason}.")
    validate_faults(plan, environment.faults | system_faults(system), lacking)
    check_lists(plan, system, observed=kind.is_simulated)
    if plan.world and not isinstance(environment, ConfiguresWorld):
        raise PlanError(f"A world can be chosen on sim only, and the plan is for {plan.on}.")
    if isinstance(environment, ConfiguresWorld):
        environment.configure(plan.world)
    if isinstance(environment, Preflighted):
        environment.preflight()
    return environment


def _suggest_options(parts: Parts, base_image: str | None) -> str:
    """A sentence with the options that would let this plan run on this machine; "" if there are none."""

    def works(on: str, nemesis: tuple[str, ...]) -> bool:
        plan = msgspec.structs.replace(parts.plan, on=on, nemesis=nemesis)
        try:
            _prepare_environment(replace(parts, plan=plan), base_image)
        except SplitbrainError:
            return False
        return True

    current, kinds = parts.plan.on, parts.plan.nemesis
    others = [on for on, kind in all_environments().items() if on != current and not kind.attaches]
    working = [f"--on {on}" for on in others if works(on, kinds)][:1]
    if parts.plan.faults is None:
        for on in [current, *others] if not working else [current]:
            if works(on, ()):
                fewer = ",".join(kind for kind in kinds if works(on, (kind,))) or "none"
                working.append(f"--nemesis {fewer}" if on == current else f"--on {on} --nemesis {fewer}")
                break
    return f" This works here: {', or '.join(working)}." if working else ""
