"""Turns a system's guarantee table into configurations, one for each selected row."""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import Any, Final

import msgspec

from splitbrain.archive.record import DECIDED
from splitbrain.base import registry
from splitbrain.base.errors import UsageError
from splitbrain.guarantees.cells import Cell, choose_cells
from splitbrain.harness.analysis.suites import checked_guarantees
from splitbrain.harness.campaigns.nightly.campaign import ConfigurationRun, NightlyConfiguration
from splitbrain.harness.campaigns.planned_runs import WorkerResult
from splitbrain.harness.faults.catalogue import find_fault, system_faults, usable_faults
from splitbrain.harness.planning.selection import select
from splitbrain.interfaces.environment_kind import Environment, find_environment
from splitbrain.interfaces.options import prefix_clashing
from splitbrain.interfaces.system import Deployment
from splitbrain.plan import Plan, Setting
from splitbrain.verdicts.result import Result
from splitbrain.verdicts.verdict import FAILED, results_by_guarantee

SIMULATED_RUNS: Final = 4
"""Default number of runs per row in the simulation. Real runs are slow, so each row gets one."""
BASE: Final[dict[str, Any]] = {
    "nodes": 3,
    "interval_s": 0.6,
    "duration_s": 0.9,
    "time_limit_s": 6.0,
    "quiet_s": 2.0,
    "check_timeout_s": 60.0,
}
"""Short runs with many faults: if a fault violates a guarantee, one of the first few does."""
TIMING: Final = ("interval_s", "duration_s", "time_limit_s", "quiet_s")
CHOSEN_BY_ROW: Final = ("workload", "nemesis")
"""The fields of a plan for which a product's defaults are ignored."""
TARGETS: Final = ("leader", "random", "minority", "one")
POWER_TARGETS: Final = ("all", "leader", "random", "minority")
"""Targets of the first, second, ... run of a row. A power loss on all nodes loses the most, so it comes first."""


@dataclass(frozen=True, kw_only=True)
class MatrixRun(ConfigurationRun):
    """One run of a row. It is decided if it confirms everything in `guaranteed`, whatever else is violated."""

    guaranteed: tuple[str, ...]

    def compare(self, result: Result, worker_result: WorkerResult[None]) -> WorkerResult[None]:
        worker_result = replace(super().compare(result, worker_result), is_decided=self._is_decided(result))
        # No row allows responses that do not match their requests.
        if any(verdict.counts.get("malformed_responses") for verdict in result.verdicts):
            return replace(worker_result, is_unexpected=True)
        if worker_result.is_decided and worker_result.outcome not in DECIDED:
            return replace(
                worker_result, reason=f"It counts, because the guarantees of its row held. {worker_result.reason}"
            )
        return worker_result

    def _is_decided(self, result: Result) -> bool:
        if result.outcome in FAILED:
            return False
        if result.outcome == "violation" and not self.guaranteed:
            return True
        if any(row.outcome == "untested" and row.guarantee in self.guaranteed for row in result.guarantees):
            return False
        is_tested = bool(result.requirements) and all(gap.is_tolerated for gap in result.gaps)
        answers = results_by_guarantee(result.verdicts)
        return is_tested and all(answers.get(guarantee) == "valid" for guarantee in self.guaranteed)


def list_rows(system_name: str, on: str) -> list[Cell]:
    """Choose rows that cover a system's guarantees, as far as the environment `on` can test them.

    Raises:
        UsageError: The system makes no guarantees.
    """
    system = registry.load("systems", system_name)
    if system.guarantees is None:
        raise UsageError(f"The system {system_name!r} has no guarantee table.")
    environment = find_environment(on)(1, None)
    choices = {option.name: option.choices or (True, False) for option in system.options}
    guarantees = system.guarantees.narrow(choices, _find_fault_kinds(system, environment))
    checked = {workload: checked_guarantees(workload, guarantees) for workload in guarantees.workloads}
    return choose_cells(guarantees, checked)


def _find_fault_kinds(system: Deployment, environment: Environment) -> set[str]:
    """Return the fault types that can be injected into this system in this environment."""
    lacking = environment.find_unavailable({})
    offered = environment.faults | system_faults(system)
    return {name for name, kind in usable_faults().items() if kind.needs <= offered and name not in lacking}


def build_configuration(cell: Cell, plan: Plan, runs: int | None) -> NightlyConfiguration:
    """Build the configuration of a row from the plan of its first run. Each run targets different nodes.

    Args:
        runs: None for the default of the plan's environment.
    """
    guaranteed = tuple(guarantee for guarantee, status in cell.guarantees.items() if status.holds)
    guarantees_all = len(guaranteed) == len(cell.guarantees)
    planned_run = MatrixRun(
        name=cell.describe(), plan=plan, expect="holds" if guarantees_all else "may break", guaranteed=guaranteed
    )
    targets: tuple[str, ...] = ()
    if cell.faults:
        loses_unsynced = any(find_fault(name).facts.loses_unsynced for name in cell.faults)
        targets = POWER_TARGETS if loses_unsynced else TARGETS
    default_runs = SIMULATED_RUNS if planned_run.is_simulated else 1
    return NightlyConfiguration(planned_run, runs or default_runs, targets=targets)


def build_row_plan(cell: Cell, system_name: str, on: str, *, seed: int = 1, time_limit_s: float | None = None) -> Plan:
    """Build the plan of a row in the environment `on`. Without `time_limit_s`, its length suits the system."""
    system = registry.load("systems", system_name)
    workload = registry.load("workloads", cell.workload)

    # Every option of the system gets a value, under another name if the workload has an option of the same name.
    renamed_options = prefix_clashing(system.options, system.name, workload.options)
    options: dict[str, Setting] = {}
    for option, renamed in zip(system.options, renamed_options, strict=True):
        options[renamed.name] = cell.configuration.get(option.name, option.default)

    fields = _base_settings(system)
    fields["combine"] = len(cell.faults) > 1
    if time_limit_s:
        fields["time_limit_s"] = time_limit_s
        fields["check_timeout_s"] = Plan(**fields).default_check_timeout_s

    plan = Plan(
        system=system_name, workload=cell.workload, on=on, seed=seed, nemesis=cell.faults, options=options, **fields
    )
    # `select` adapts the workload to the system, such as one without compare-and-set. So the defaults come after it.
    defaults = {option.name: option.default for option in workload.options}
    return msgspec.structs.replace(plan, options=defaults | select(plan).plan.options)


def _base_settings(system: Deployment) -> dict[str, Any]:
    """Return `BASE` with a product's defaults. One that needs slower faults gets the timing of `splitbrain run`."""
    defaults = system.defaults
    is_slow = any(name in defaults for name in TIMING)
    base = dict(BASE)
    if is_slow:
        for name in TIMING:
            del base[name]
    return base | {name: value for name, value in defaults.items() if name not in CHOSEN_BY_ROW}
