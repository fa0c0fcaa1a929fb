"""Runs a system's table of promises: every row with several seeds, each with faults on other targets."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, ClassVar, Final

import msgspec

from splitbrain.harness.archive.record import Record
from splitbrain.harness.archive.store import Run
from splitbrain.harness.base import clock, registry
from splitbrain.harness.base.errors import UsageError
from splitbrain.harness.base.system_files import short_name
from splitbrain.harness.campaigns.batch_records import make_matrix_records
from splitbrain.harness.campaigns.cases import Case, CaseResult, Expect, Workbench
from splitbrain.harness.campaigns.options import WHOLE, Shard
from splitbrain.harness.campaigns.runner import Campaign, identify
from splitbrain.harness.campaigns.tally import CampaignResult
from splitbrain.harness.faults.catalogue import system_faults, usable_faults
from splitbrain.harness.interfaces.environment_kind import Environment, find_environment
from splitbrain.harness.interfaces.options import prefix_clashing
from splitbrain.harness.interfaces.protocols import Simulated, Tunable
from splitbrain.harness.interfaces.system import System
from splitbrain.harness.judging.suites import judged_guarantees
from splitbrain.harness.plan import Plan, Setting
from splitbrain.harness.promises import (
    Cell,
    CheckedStatement,
    MatrixRow,
    MatrixTable,
    NarrowedPromises,
    Promises,
    RunReport,
    build_row,
    choose_cells,
    list_named_cells,
)
from splitbrain.harness.promises.figures import measure
from splitbrain.harness.runs.finished import FinishedRun
from splitbrain.harness.runs.repeat_command import repeat_command
from splitbrain.harness.runs.resolve import resolve, select
from splitbrain.harness.verdicts.verdict import FAILED, Verdict, answers_by_guarantee, flatten_verdicts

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
"""The fields of a plan for which a product's defaults are ignored."""
TARGETS: Final = ("leader", "random", "minority", "one")
POWER_TARGETS: Final = ("all", "leader", "random", "minority")
"""Targets of the first, second, ... run of a row. A power cut of all nodes loses the most, so it comes first."""


@dataclass(frozen=True)
class TableOptions:
    """Which rows to run, and how: the options of `splitbrain run --matrix`.

    Attributes:
        on: The environment; "" for the system's default.
        rows: One of `ROWS`.
        only: Text that a row must contain.
        runs: The number of runs for each row; None for the default.
        seed: The seed of each row's first run.
        time_limit: Seconds of each run; None for the row's own limit.
        shard: Which share of the rows.
    """

    system: str
    on: str = ""
    rows: str = "all"
    only: str = ""
    runs: int | None = None
    seed: int = 1
    time_limit: float | None = None
    shard: Shard = WHOLE


@dataclass(frozen=True, kw_only=True)
class MatrixCase(Case[RunReport]):
    """One run of a row. It is kept only if it broke a promise or failed.

    Attributes:
        row: The row's place in the table, from 0.
        judged: The row's guarantees.
        promised: The guarantees that must hold.
    """

    row: int
    judged: tuple[str, ...]
    promised: tuple[str, ...]

    is_always_kept: ClassVar[bool] = False

    def make(self, bench: Workbench) -> CaseResult[RunReport]:
        finished = bench.execute(resolve(self.plan))
        report = _report_run(finished, self.judged)
        breaks_promise = any(report.answers.get(guarantee) == "invalid" for guarantee in self.promised)
        if not breaks_promise and "durability" in self.promised:
            # The row loses no writes, so it allows at most stale reads. They do not explain every anomaly.
            is_bug = {finding.kind.name: finding.promised for finding in finished.result.findings}
            bugs = [anomaly for anomaly in finished.anomalies() if is_bug.get(anomaly.name)]
            sentences = {anomaly.name: anomaly.sentence for anomaly in bugs}
            report = msgspec.structs.replace(report, unexplained=report.unexplained | sentences)
        is_broken = breaks_promise or bool(report.unexplained)
        has_failed = report.outcome in FAILED
        result = bench.conclude(finished, report, is_worth_keeping=is_broken or has_failed)
        # The table judges each guarantee by itself, so a run can decide some although it is untested as a whole.
        keeps_a_guarantee = any(report.answers.get(guarantee) == "valid" for guarantee in self.judged)
        has_answer = report.tested and not has_failed and keeps_a_guarantee
        return replace(result, is_surprising=is_broken, is_decided=result.is_decided or has_answer)


def _report_run(finished: FinishedRun, judged: Sequence[str]) -> RunReport:
    plan = finished.plan
    result = finished.result
    history = finished.history
    sentences: dict[str, str] = {}
    for verdict in flatten_verdicts(result.verdicts):
        if verdict.answer == "invalid":
            sentences |= dict.fromkeys(verdict.guarantees, _first_sentence(verdict))
    answers = answers_by_guarantee(result.verdicts)
    # A broken guarantee can explain the violations that other checkers find, but never a server's crash.
    unexplained = finished.malfunctions()
    if not any(answers.get(guarantee) == "invalid" for guarantee in judged):
        unexplained += [verdict for verdict in result.verdicts if verdict.answer == "invalid"]
    # A configuration that sends every read to the leader is tested, too, although its sessions never hop.
    gaps = [gap for claim in result.claims if claim.name != "sessions" for gap in claim.gaps]
    return RunReport(
        seed=plan.seed,
        outcome=result.outcome,
        tested=bool(result.claims) and all(gap.is_tolerated for gap in gaps),
        reason=result.reason,
        answers=answers,
        sentences=sentences,
        unexplained={verdict.checker: _first_sentence(verdict) for verdict in unexplained},
        repeat=result.repeat,
        figures=None if history is None else measure(history, result),
    )


def _first_sentence(verdict: Verdict) -> str:
    return verdict.anomalies[0].sentence if verdict.anomalies else verdict.summary


class MatrixCampaign(Campaign):
    """Runs the rows of one system's table of promises, for `splitbrain run --matrix`.

    Attributes:
        table: The promises; after the campaign, with what its runs showed.

    Raises:
        UsageError: The system makes no promises, or no row fits the options.
    """

    def __init__(self, options: TableOptions, command: str) -> None:
        system = registry.load("systems", options.system)
        if system.promises is None:
            raise UsageError(f"The system {options.system!r} does not say what it promises.")
        self.options = options
        self.command = command
        default_environment = Plan().on if isinstance(system, Simulated) else system.on
        self.on = options.on or default_environment
        environment_kind = find_environment(self.on)
        self.is_simulated = environment_kind.is_simulated
        fault_kinds = _find_fault_kinds(system, environment_kind(options.seed, None))
        self.promises: Promises = NarrowedPromises.to(system.promises, system.options, fault_kinds)
        cells = [cell for cell in self._select_cells() if options.only in _describe_cell(cell)]
        if not cells:
            raise UsageError(f"No row of the table contains {options.only!r}; add --dry to list them.")
        self.cells = options.shard.select(cells)  # whole rows, since a row is judged by all its runs
        default_runs = SIMULATED_RUNS if self.is_simulated else 1
        self.runs_each = options.runs or default_runs
        self.size = len(self.cells) * self.runs_each
        self.shard = options.shard
        self.identity = identify(replace(options, shard=WHOLE))
        self.summary_folder = f"matrix-{short_name(options.system)}"
        self.table = self._build_table([build_row(cell, ()) for cell in self.cells])
        self._reports: dict[int, list[RunReport]] = {}
        self._remaining = self._list_cases()
        self._began_ns = clock.monotonic_ns()

    def next_case(self) -> MatrixCase | None:
        return next(self._remaining, None)

    def add(self, case: MatrixCase, result: CaseResult[RunReport]) -> None:
        report = result.facts or RunReport(
            seed=case.plan.seed,
            outcome=result.outcome,
            tested=False,
            reason=result.reason,
            repeat=repeat_command(case.plan),
        )
        if result.run is not None:
            report = msgspec.structs.replace(report, kept=str(result.run.path))
        self._reports.setdefault(case.row, []).append(report)

    def conclude(self, folder: Run, result: CampaignResult) -> Sequence[Record]:
        from splitbrain.reports.html.matrix_page import render_matrix_page

        rows = []
        for row, reports in sorted(self._reports.items()):  # after Ctrl-C, some rows have no run
            rows.append(build_row(self.cells[row], sorted(reports, key=lambda report: report.seed)))
        self.table = msgspec.structs.replace(
            self._build_table(rows),
            seconds=(clock.monotonic_ns() - self._began_ns) / 1e9,
            jobs=result.workers,
            runs=result.total.runs,
        )
        folder.write("matrix.json", msgspec.json.format(msgspec.json.encode(self.table), indent=1))
        folder.write("matrix.html", render_matrix_page(self.table).encode(errors="backslashreplace"))
        return list(make_matrix_records(folder, self.table))

    def _list_cases(self) -> Iterator[MatrixCase]:
        for row, cell in enumerate(self.cells):
            for number in range(self.runs_each):
                yield MatrixCase(
                    name=_describe_cell(cell),
                    plan=build_row_plan(cell, self.options, self.on, number),
                    expect=Expect.MAY_BREAK,
                    row=row,
                    judged=tuple(cell.promises),
                    promised=tuple(guarantee for guarantee, promise in cell.promises.items() if promise.holds),
                )

    def _select_cells(self) -> list[Cell]:
        """Select the rows. On Docker, "all" means only the named rows that are marked as suitable for it."""
        promises = self.promises
        rows = self.options.rows
        judged: Mapping[str, Sequence[str]] = {name: judged_guarantees(name, promises) for name in promises.workloads}
        named = list_named_cells(promises, judged)
        if not self.is_simulated and promises.scenarios:
            suitable = {scenario.name for scenario in promises.scenarios if scenario.docker}
            named = [cell for cell in named if cell.name in suitable]
            if rows == "all":
                rows = "named"
        if rows == "named":
            return list(named)
        pairs = choose_cells(promises, judged)
        if rows == "pairs":
            return list(pairs)
        return [*named, *pairs]

    def _build_table(self, rows: Sequence[MatrixRow]) -> MatrixTable:
        observed = [observation.guarantee for row in rows for observation in row.observations]
        return MatrixTable(
            system=self.options.system,
            on=self.on,
            command=self.command,
            usual={name: values[0] for name, values in self.promises.dimensions.items()},
            guarantees=tuple(dict.fromkeys([*self.promises.guarantees, *observed])),
            rows=tuple(rows),
            statements=self._check_statements(rows),
        )

    def _check_statements(self, rows: Sequence[MatrixRow]) -> tuple[CheckedStatement, ...]:
        """Judge each of the system's statements whose rows were all run."""
        figures = {row.cell.name: row.figures for row in rows if row.cell.name and row.figures is not None}
        checked = []
        for statement in self.promises.statements:
            if not all(name in figures for name in statement.scenarios):
                continue
            is_shown, evidence = statement.judge({name: figures[name] for name in statement.scenarios})
            checked.append(
                CheckedStatement(
                    sentence=statement.sentence, shown=is_shown, figures=evidence, rows=statement.scenarios
                )
            )
        return tuple(checked)


def _find_fault_kinds(system: System, environment: Environment) -> set[str]:
    """Return the kinds of faults that can be injected into this system in this environment."""
    lacking = environment.lacking({}) if isinstance(environment, Tunable) else {}
    offered = environment.faults | system_faults(system)
    return {name for name, kind in usable_faults().items() if kind.needs <= offered and not kind.why_lacking(lacking)}


def _describe_cell(cell: Cell) -> str:
    """Describe a row in one line. This is also the text that --only searches."""
    return f"{cell.name} | {cell.describe({})} | {cell.format_faults()} | {cell.workload}"


def _base_settings(system: System) -> dict[str, Any]:
    """Return `BASE` with a product's defaults. One that needs slower faults gets the timing of `splitbrain run`."""
    defaults = system.defaults
    is_slow = any(name in defaults for name in TIMING)
    base = dict(BASE)
    if is_slow:
        for name in TIMING:
            del base[name]
    return base | {name: value for name, value in defaults.items() if name not in CHOSEN_BY_ROW}


def build_row_plan(cell: Cell, table_options: TableOptions, on: str, number: int) -> Plan:
    """Build the plan of a row's run in the environment `on`. `number` counts the row's runs from 0."""
    system = registry.load("systems", table_options.system)
    workload = registry.load("workloads", cell.workload)

    # Every option of the system gets a value, under another name if the workload has an option of the same name.
    # What remains in `row_options` is for the workload.
    row_options = {**cell.configuration, **cell.options}
    renamed_options = prefix_clashing(system.options, system.name, workload.options)
    system_options: dict[str, Setting] = {}
    for option, renamed in zip(system.options, renamed_options, strict=True):
        system_options[renamed.name] = row_options.pop(option.name, option.default)

    fields = _base_settings(system)
    if cell.faults:
        targets = POWER_TARGETS if "power" in cell.faults else TARGETS
        fields["target"] = targets[number % len(targets)]
    fields["combine"] = len(cell.faults) > 1
    fields.update(cell.settings)
    if table_options.time_limit:
        fields["time_limit_s"] = table_options.time_limit

    plan = Plan(
        system=table_options.system,
        workload=cell.workload,
        on=on,
        seed=table_options.seed + number,
        nemesis=cell.faults,
        options=system_options | row_options,
        **fields,
    )
    # `select` adapts the workload to the system, such as one without compare-and-set. So the defaults come after it.
    defaults = {option.name: option.default for option in workload.options}
    return msgspec.structs.replace(plan, options=defaults | select(plan).plan.options)
