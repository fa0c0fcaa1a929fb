"""Runs a plan from Python in one call."""

from __future__ import annotations

import warnings
from dataclasses import replace
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING

import msgspec

from splitbrain.archive.store import default_store
from splitbrain.base import system_files
from splitbrain.base.errors import PlanError
from splitbrain.harness.planning.spec import Spec, reject_unused
from splitbrain.harness.planning.test import Test
from splitbrain.harness.publishing.saving import begin_run, save_run
from splitbrain.harness.runs.cpu_limit import choose_limit_s, discard_quietly
from splitbrain.harness.runs.execute import execute, execute_in_scratch, scratch_directory
from splitbrain.harness.runs.finished import FinishedRun
from splitbrain.harness.runs.preparation import prepare_test, require_available
from splitbrain.interfaces.system import System
from splitbrain.plan import Plan
from splitbrain.plan.plan import Fields

if TYPE_CHECKING:
    from splitbrain.workloads.protocol import Workload


def resolve(
    plan: Plan | Fields,
    *,
    system: System | None = None,
    workload: Workload | None = None,
    base_image: str | None = None,
) -> Test:
    """Return the test that a plan describes. Where `splitbrain run` would warn, it issues a `UserWarning`.

    Args:
        plan: A whole plan, or the fields that differ from the system's defaults.
        system, workload: Custom objects that replace those that the plan names.
        base_image: For docker: the image that node images are built from.

    Raises:
        PlanError, InfrastructureError: `splitbrain run` would reject the plan.
    """
    test = prepare_test(plan, system=system, workload=workload, base_image=base_image)
    if plan != test.plan:  # otherwise splitbrain has resolved it, and nobody has changed it since
        if isinstance(plan, Plan) and plan.options.get("image") and plan.system == Plan().system and system is None:
            raise PlanError('To test your image, give the Plan system="custom" and on="docker", or pass a dict.')
        written = msgspec.to_builtins(plan) if isinstance(plan, Plan) else plan
        for sentence in reject_unused([(Spec(written, {"base_image": base_image} if base_image else {}), test)]):
            warnings.warn(sentence, stacklevel=2)
    return test


def run_plan(
    plan: Plan | Fields, *, system: System | None = None, workload: Workload | None = None, store: Path | None = None
) -> FinishedRun:
    """Resolve a plan and execute it, in the environment that it names.

    Args:
        plan: A `Plan`, or the fields that differ from the system's defaults, as in a plan file. If its
            system is a Python file, that is loaded.
        system, workload: Custom objects that replace those that the plan names.
        store: Where to store the run and its reports. With None, a valid run leaves no files. Other runs go to the
            default store: real ones always, simulated ones when an assertion about them fails.

    Raises:
        PlanError, InfrastructureError: `splitbrain run` would reject the plan on this machine.
    """
    if isinstance(plan, Plan):
        plan = msgspec.structs.replace(plan, system=allow_if_file(plan.system))
    elif isinstance(plan.get("system"), str):
        plan = {**plan, "system": allow_if_file(plan["system"])}
    test = resolve(plan, system=system, workload=workload)
    require_available(test)
    if store is not None:
        return _execute_and_save(test, store)
    if test.environment.is_simulated:
        finished = execute_in_scratch(test)
        if finished.history is None:
            return finished
        # Most simulated runs are never looked at, and the seed gives the same run again.
        return replace(finished, find_directory=cache(lambda: _repeat_in_default_store(test)))
    with scratch_directory(in_memory=False) as directory:
        finished = execute(test, directory)
        if finished.result.outcome == "valid":
            return finished
        kept = save_run(finished, default_store()).run
    return replace(finished, run=kept).saved_in(kept.path)


def _repeat_in_default_store(test: Test) -> Path:
    with discard_quietly():  # else pytest blames the caller for the sockets that simulated servers leave open
        return _execute_and_save(test, default_store()).run.path


def _execute_and_save(test: Test, store: Path) -> FinishedRun:
    directory = begin_run(test, store)
    finished = execute(test, directory, record="messages", cpu_limit_s=choose_limit_s(test.plan))
    save_run(finished, store)
    return finished.saved_in(directory)


def allow_if_file(system: str, directory: Path = Path()) -> str:
    """If a system is a Python file, allow it and return its absolute path. The user's code names it, so it is trusted.

    Args:
        system: A registered name, or the path of a Python file.
        directory: Where to look for the file, before the current directory.

    Raises:
        PlanError: There is no such file.
    """
    if not system_files.is_file(system):
        return system
    for file in (directory / system, Path(system)):
        if file.is_file():
            return system_files.allow(file)
    raise PlanError(f"There is no file {system!r} (the current directory is {Path.cwd()}).")
