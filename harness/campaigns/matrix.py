"""Runs a system's table of promises: every row with several seeds, each with faults on other targets."""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

import msgspec

from splitbrain.harness.base import clock, registry
from splitbrain.harness.base.errors import UsageError
from splitbrain.harness.campaigns import trials
from splitbrain.harness.faults.catalogue import system_faults, usable_faults
from splitbrain.harness.interfaces.environment_kind import find_environment
from splitbrain.harness.interfaces.matrix import (
    Cell,
    Narrowed,
    Promises,
    Row,
    RunReport,
    Shown,
    Table,
    covering,
    named_cells,
    row_of,
)
from splitbrain.harness.interfaces.options import named_apart
from splitbrain.harness.interfaces.protocols import Simulated, Tunable
from splitbrain.harness.interfaces.system import System
from splitbrain.harness.plan import Plan, Setting
from splitbrain.harness.runs.suites import judged_guarantees

ROWS: Final = ("all", "named", "pairs")
SIMULATED_RUNS: Final = 4
"""Default number of runs per row in the simulation. Real runs are slow, so each row gets one."""
BASE: Final[dict[str, Any]] = {
    "nodes": 3,
    "interval_s": 0.6,
    "duration_s": 0.9,
    "time_limit_s": 6.0,
    "quiet_s": 2.0,
    "check_budget_s": 60.0,
}
"""Short runs with many faults: if a fault breaks a promise, one of the first few does."""
TIMING: Final = ("interval_s", "duration_s", "time_limit_s", "quiet_s")
CHOSEN_BY_ROW: Final = ("workload", "nemesis")
TARGETS: Final = ("leader", "random", "minority", "one")
POWER_TARGETS: Final = ("all", "leader", "random", "minority")
"""Targets of the first, second, ... run of a row. A power cut of all nodes loses the most, so it comes first."""


@dataclass(frozen=True)
class TableOptions:
    """Which rows to run, and how: the options of `splitbrain run --matrix`.

    Attributes:
        system: The name of the system.
        on: The environment; "" for the system's default.
        rows: One of `ROWS`.
        only: Text that a row must contain.
        runs: The number of runs for each row; None for the default.
        seed: The seed of each row's first run.
        time_limit: Seconds of each run; None for the row's own limit.
        jobs: The number of worker processes; None for the default.
    """

    system: str
    on: str = ""
    rows: str = "all"
    only: str = ""
    runs: int | None = None
    seed: int = 1
    time_limit: float | None = None
    jobs: int | None = None


class MatrixRunner:
    """Runs the rows of one system's table of promises, for `splitbrain run --matrix`.

    Raises:
        UsageError: The system makes no promises, or no row fits the options.
    """

    def __init__(self, options: TableOptions, command: str) -> None:
        system = registry.load("systems", options.system)
        if system.promises is None:
            raise UsageError(f"The system {options.system!r} does not say what it promises.")
        self.options, self.command = options, command
        self.on = options.on or (Plan().on if isinstance(system, Simulated) else system.on)
        environment_kind = find_environment(self.on)
        environment = environment_kind(options.seed, None)
        self.is_simulated = environment_kind.is_simulated
        lacking = environment.lacking({}) if isinstance(environment, Tunable) else {}
        offered = environment.faults | system_faults(system)
        kinds = {name for name, kind in usable_faults().items() if kind.needs <= offered and name not in lacking}
        self.promises: Promises = Narrowed.to(system.promises, system.options, kinds)
        self.cells = [cell for cell in self._cells() if options.only in _searchable(cell)]
        if not self.cells:
            raise UsageError(f"No row of the table contains {options.only!r}; add --dry to list them.")

    def predicted(self) -> Table:
        """The table without any run."""
        return self._table([row_of(cell, ()) for cell in self.cells])

    @property
    def runs_each(self) -> int:
        """How many runs each row has."""
        return self.options.runs or (SIMULATED_RUNS if self.is_simulated else 1)

    def run(self, folder: Path, on_run: Callable[[], None]) -> Table:
        """Run every row.

        Args:
            folder: Where runs are kept that broke a promise or failed.
            on_run: Called after each run.
        """
        runs = self.runs_each
        jobs = self.options.jobs or (os.cpu_count() or 1 if self.is_simulated else 1)
        todo = [
            trials.Trial(
                plan_of(cell, self.options, self.on, number),
                tuple(guarantee for guarantee, promise in cell.promises.items() if promise.holds),
                folder,
            )
            for cell in self.cells
            for number in range(runs)
        ]
        began_ns = clock.monotonic_ns()
        reports: dict[int, RunReport] = {}
        for index, report in trials.run_trials(todo, jobs):
            reports[index] = report
            on_run()
        # The runs of one row are neighbours: with 4 runs each, those of row 2 are 8, 9, 10 and 11.
        rows = [
            row_of(cell, [reports[index * runs + number] for number in range(runs)])
            for index, cell in enumerate(self.cells)
        ]
        seconds = (clock.monotonic_ns() - began_ns) / 1e9
        return msgspec.structs.replace(self._table(rows), seconds=seconds, jobs=jobs, runs=len(todo))

    def _cells(self) -> list[Cell]:
        """Select the rows. On Docker, "all" means only the named rows that are marked as suitable for it."""
        promises, rows = self.promises, self.options.rows
        judged: Mapping[str, Sequence[str]] = {name: judged_guarantees(name, promises) for name in promises.workloads}
        named = named_cells(promises, judged)
        if not self.is_simulated and promises.scenarios:
            suitable = {scenario.name for scenario in promises.scenarios if scenario.docker}
            named = [cell for cell in named if cell.name in suitable]
            rows = "named" if rows == "all" else rows
        return [*(named if rows != "pairs" else []), *(covering(promises, judged) if rows != "named" else [])]

    def _table(self, rows: Sequence[Row]) -> Table:
        return Table(
            system=self.options.system,
            on=self.on,
            command=self.command,
            usual={name: values[0] for name, values in self.promises.dimensions.items()},
            guarantees=tuple(self.promises.guarantees),
            rows=tuple(rows),
            statements=self._statements(rows),
        )

    def _statements(self, rows: Sequence[Row]) -> tuple[Shown, ...]:
        """Judge each of the system's statements whose rows were all run."""
        figures = {row.cell.name: row.figures for row in rows if row.cell.name and row.figures is not None}
        return tuple(
            Shown(
                statement.sentence,
                *statement.judge({name: figures[name] for name in statement.scenarios}),
                statement.scenarios,
            )
            for statement in self.promises.statements
            if figures.keys() >= set(statement.scenarios)
        )


def _searchable(cell: Cell) -> str:
    return f"{cell.name} | {cell.described({})} | {cell.format_faults()} | {cell.workload}"


def _base_settings(system: System) -> dict[str, Any]:
    """Return `BASE` with a product's defaults. One that needs slower faults gets the timing of `splitbrain run`."""
    defaults = system.defaults
    is_slow = any(name in defaults for name in TIMING)
    base = {name: value for name, value in BASE.items() if not (is_slow and name in TIMING)}
    return base | {name: value for name, value in defaults.items() if name not in CHOSEN_BY_ROW}


def plan_of(cell: Cell, given: TableOptions, on: str, number: int) -> Plan:
    """The plan of a row's run.

    Args:
        cell: The row.
        given: The options of the table.
        on: The environment.
        number: Which run it is, from 0.
    """
    system, workload = registry.load("systems", given.system), registry.load("workloads", cell.workload)
    chosen = {**cell.configuration, **cell.options}
    named = named_apart(system.options, system.name, workload.options)
    options: dict[str, Setting] = {
        renamed.name: chosen.pop(option.name, option.default)
        for option, renamed in zip(system.options, named, strict=True)
    }
    options |= {option.name: option.default for option in workload.options}
    targets = POWER_TARGETS if "power" in cell.faults else TARGETS
    target = {"target": targets[number % len(targets)]} if cell.faults else {}
    time_limit = {"time_limit_s": given.time_limit} if given.time_limit else {}
    return Plan(
        system=given.system,
        workload=cell.workload,
        on=on,
        seed=given.seed + number,
        nemesis=cell.faults,
        options=options | chosen,
        **{**_base_settings(system), **target, "combine": len(cell.faults) > 1, **cell.settings, **time_limit},
    )
