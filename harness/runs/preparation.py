"""Prepares a plan to run on this machine. These are the steps around `resolve` that have side effects."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import replace
from typing import TYPE_CHECKING

import msgspec

from splitbrain.archive.store import Run
from splitbrain.base import registry
from splitbrain.base.errors import InfrastructureError, PlanError, SplitbrainError
from splitbrain.harness.clients.urls import UrlClients
from splitbrain.harness.faults.catalogue import (
    available_faults,
    system_faults,
    validate_faults,
)
from splitbrain.harness.faults.schedule.validation import check_lists
from splitbrain.harness.planning import plan_guarantees
from splitbrain.harness.planning.default_faults import (
    NEEDED,
    names_faults,
)
from splitbrain.harness.planning.groups import check_groups
from splitbrain.harness.planning.resolve import Survey, resolve
from splitbrain.harness.planning.selection import Selection, fill_in_options, find_system, select
from splitbrain.harness.planning.test import Test
from splitbrain.harness.products.custom_server import CustomServer
from splitbrain.harness.runs.custom_faults import check_fault_commands, declare_custom_faults
from splitbrain.harness.runs.plan_secrets import register_ambient_secrets, register_secrets
from splitbrain.harness.runs.upgrade import check_upgrade
from splitbrain.interfaces.environment_kind import (
    Environment,
    all_environments,
    environment_traits,
    find_environment,
)
from splitbrain.interfaces.protocols import Traced
from splitbrain.interfaces.system import Deployment
from splitbrain.plan import Plan
from splitbrain.plan.plan import Fields

if TYPE_CHECKING:
    from splitbrain.workloads.protocol import Workload


def prepare_test(
    plan: Plan | Fields,
    *,
    system: Deployment | None = None,
    workload: Workload | None = None,
    base_image: str | None = None,
) -> Test:
    """Register a plan's secrets and custom faults, survey its environment, and resolve it.

    The arguments are those of `select`, and for docker the image that node images are built from.

    Raises:
        PlanError: A name or a value is wrong, or the system or the environment lacks something that the plan needs.
        InfrastructureError: The environment's options don't work on this machine.
    """
    register_secrets(plan)  # before any error can quote the plan
    selection = select(plan, system=system, workload=workload)
    check_groups(selection)
    declare_custom_faults(selection.plan)
    environment = selection.environment(selection.plan.seed, base_image)
    environment.system = selection.system
    environment.groups = selection.plan.list_groups()
    test = replace(resolve(selection, _survey(environment, selection)), base_image=base_image)

    check_fault_commands(test)
    check_upgrade(test)
    environment.check_options(test.system, test.plan.options)
    with _suggesting_options(test):
        _check_environment(test)
    if not test.environment.is_simulated:
        register_ambient_secrets(test, environment)
    return test


def resolve_stored(run: Run) -> Test:
    """Return the test of a stored run, to check it again. Whether the test could run on this machine is not checked.

    Raises:
        PlanError: Its workload or one of its checkers is not installed.
    """
    plan = run.plan()
    declare_custom_faults(plan)
    system = find_system(plan.system).with_lifecycle(plan.options)
    workload = registry.load("workloads", plan.workload)
    return Test(
        plan, system, system, workload, environment_traits(plan.on), plan_guarantees.choose_checkers(plan, workload)
    )


def require_available(test: Test) -> None:
    """Check that the environment is available now, for example that a Docker engine responds.

    This is not part of `prepare_test`, because a plan may be prepared on one machine and run on another.

    Raises:
        InfrastructureError: It is not available. The message says which environment would work.
        PlanError: The driver rejects the parameters of a client URL.
    """
    if isinstance(test.clients, UrlClients):
        test.clients.preflight()
    with _suggesting_options(test):
        test.build_environment().preflight(test.system)


def enter_namespace(on: str) -> None:
    """Execute this program again as root of a user namespace, if that enables more faults.

    Only a command may call this, and before it resolves a plan or starts a worker.
    """
    environment = find_environment(on)(0, None)
    environment.enter_namespace()


def _survey(environment: Environment, selection: Selection) -> Survey:
    options = fill_in_options(selection)
    # Finding the available faults may start a container, so it is skipped unless they are needed.
    needs_default_faults = selection.given is not None and not names_faults(selection.given)
    return Survey(
        nodes=environment.count_machines(options),
        services=environment.list_services(options),
        capabilities=environment.faults,
        faults=available_faults(environment, options) if needs_default_faults else frozenset(),
    )


def _check_environment(test: Test) -> None:
    """Reject a test whose environment cannot run its system or inject its faults."""
    plan = test.plan
    if unsuitable := test.environment.why_unsuitable(test.system):
        raise PlanError(f"{plan.system} {unsuitable}.")
    environment = test.build_environment()
    if plan.world and not isinstance(environment, Traced):
        raise PlanError(f"--world needs --on sim, but the plan runs on {plan.on}. Remove --world.")
    reason = environment.explain_unusable(plan.options)
    if reason is not None:
        raise InfrastructureError(f"Cannot start the {plan.on} environment: {reason}.")
    lacking: Mapping[str, str] = {}
    if plan.nemesis or plan.watch_files:
        lacking = environment.find_unavailable(plan.options)
    validate_faults(plan, environment.faults | system_faults(test.system, plan), lacking)
    check_lists(plan, test.system, test.clients.operations, observed=test.environment.is_simulated)


@contextmanager
def _suggesting_options(test: Test) -> Iterator[None]:
    try:
        yield
    except (PlanError, InfrastructureError) as error:
        error.args = (f"{error}{_suggest_options(test)}",)
        raise


def _suggest_options(test: Test) -> str:
    """Return a sentence with the options that would let this test run on this machine; "" if there are none."""
    current = test.plan.on
    others = [on for on, kind in all_environments().items() if on != current and not kind.attaches]
    if test.plan.groups or (test.environment.attaches and isinstance(test.system, CustomServer)):
        others = []  # nothing says how these servers start elsewhere
    # A default run needs only some of its faults. It leaves out the others where the environment lacks them.
    kinds = NEEDED if test.plan.scenarios else test.plan.nemesis
    suggestions = []

    # Another environment that has all the faults.
    if alternative := next((on for on in others if _would_run(test, on, kinds)), ""):
        suggestions.append(f"--on {alternative}")

    # Fewer faults: in this environment, or in another one if none has them all.
    for on in [current] if alternative else [current, *others]:
        if test.plan.faults is None and _would_run(test, on, ()):
            nemesis = ",".join(kind for kind in kinds if _would_run(test, on, (kind,))) or "none"
            suggestions.append(f"--nemesis {nemesis}" if on == current else f"--on {on} --nemesis {nemesis}")
            break
    return f" This works here: {', or '.join(suggestions)}." if suggestions else ""


def _would_run(test: Test, on: str, nemesis: Sequence[str]) -> bool:
    """Whether the test passes all checks with this environment and these fault types."""
    plan = msgspec.structs.replace(test.plan, on=on, nemesis=tuple(nemesis))
    changed = replace(test, plan=plan, environment=find_environment(on))
    try:
        test.system.check_plan(plan)
        check_upgrade(changed)
        _check_environment(changed)
        changed.build_environment().preflight(test.system)
    except SplitbrainError:
        return False
    return True
