"""Runs each configuration with consecutive seeds, and reports whether the results are as expected.

run = ConfigurationRun(name="etcd", plan=plan, expect="holds")
nightly = Nightly([NightlyConfiguration(run, runs=20)])
run_campaign(nightly, workers, store).finish(nightly.exit_code)
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Final

import msgspec

from splitbrain.archive import index
from splitbrain.archive.record import Expect, Record, RunConfiguration, name_faults, name_nightly
from splitbrain.base import clock
from splitbrain.harness.campaigns.options import WHOLE, Shard
from splitbrain.harness.campaigns.planned_runs import PlannedRun, WorkerContext, WorkerResult
from splitbrain.harness.campaigns.runner import Campaign, identify
from splitbrain.harness.campaigns.tally import (
    FAILED_CODE,
    INCONCLUSIVE_CODE,
    UNEXPECTED_CODE,
    RunTally,
    pick_most_urgent,
)
from splitbrain.harness.clients.choices import sample_choices
from splitbrain.harness.publishing.records import configuration_of
from splitbrain.harness.runs.preparation import prepare_test
from splitbrain.plan import Plan
from splitbrain.verdicts.anomalies import list_implying
from splitbrain.verdicts.result import Result

SUMMARY_CODES: Final = (UNEXPECTED_CODE, INCONCLUSIVE_CODE, FAILED_CODE)
"""The exit codes that a nightly summary recomputes from the known findings and earlier results."""


@dataclass(frozen=True, kw_only=True)
class ConfigurationRun(PlannedRun[None]):
    """One planned run of a configuration, with its expected result.

    Attributes:
        finds: With "shows": anomaly types, of which it should show one.
        configuration: The index of its configuration in the nightly run, from 0.
        is_variant: Whether an earlier configuration differs only in what `configuration_of` leaves out, such as the
            load or the listed faults. Its name then identifies its findings too.
        file: As in `Record`.
    """

    expect: Expect = "may break"
    finds: tuple[str, ...] = ()
    configuration: int = 0
    is_variant: bool = False
    file: str = ""

    @property
    def combination(self) -> tuple[str, str]:
        """As in its record."""
        return self._distinguish(configuration_of(self.plan)).key, name_faults(self.plan.nemesis)

    def make(self, context: WorkerContext) -> WorkerResult[None]:
        finished = context.execute(prepare_test(self.plan, base_image=self.base_image))
        return self.compare(finished.result, context.conclude(finished, should_store=True))

    def compare(self, result: Result, worker_result: WorkerResult[None]) -> WorkerResult[None]:
        """Record in the result whether the run is decided, and whether its outcome is unexpected."""
        if self.expect == "shows":  # only a run that shows the anomaly is evidence
            shown = [
                finding.kind.name for finding in (*result.findings, *result.descriptions) if not finding.is_unclear
            ]
            worker_result = replace(worker_result, is_decided=any(name in shown for name in self.finds))
        if self.expect == "holds" or worker_result.outcome != "violation":
            return worker_result
        findings = result.findings
        not_exempted = [finding for finding in findings if finding.guaranteed is not False]
        unexpected = [
            finding.kind.name
            for finding in not_exempted
            if {finding.kind.name, *list_implying(finding, result)}.isdisjoint(self.finds)
        ]
        if unexpected:  # the run's headline may name another anomaly
            worker_result = replace(
                worker_result, reason=f"Unexpected: {', '.join(unexpected)}. {worker_result.reason}".rstrip()
            )
        # A configuration that is broken on purpose often shows more than the anomaly that it is known for.
        is_allowed = self.expect == "shows" or (bool(findings) and not unexpected)
        return replace(worker_result, is_unexpected=not is_allowed)

    def complete_record(self, record: Record) -> Record:
        # A summary also covers the other runs of its day. What their commands expected must not change its verdict.
        if not record.nightly:
            return record
        configuration = self._distinguish(record.configuration)
        return msgspec.structs.replace(
            record, configuration=configuration, expect=self.expect, finds=self.finds, file=self.file
        )

    def _distinguish(self, configuration: RunConfiguration) -> RunConfiguration:
        return configuration.with_setting("name", self.plan.name or "") if self.is_variant else configuration


@dataclass(frozen=True)
class NightlyConfiguration:
    """One plan with several seeds.

    Attributes:
        planned_run: Its first run. Each further run has the next seed.
        runs: How many runs it gets at most.
        enough: How many decided runs it needs. It ends as soon as it has them, or when a run fails or has an unexpected
            outcome. With 0, it executes all runs, and half of them must be decided.
        targets: What the faults of the first, second, ... run target; empty for the plan's target in every run.
    """

    planned_run: ConfigurationRun
    runs: int
    enough: int = 0
    targets: tuple[str, ...] = ()

    def build_plan(self, number: int) -> Plan:
        """Build the plan of a run. `number` counts from 0."""
        plan = msgspec.structs.replace(self.planned_run.plan, seed=self.planned_run.plan.seed + number)
        if self.targets:
            plan = msgspec.structs.replace(plan, target=self.targets[number % len(self.targets)])
        return sample_choices(plan)


@dataclass
class ConfigurationProgress:
    """The runs of one configuration in this shard.

    Attributes:
        numbers: Which of the configuration's runs they are, from 0.
        begun: How many of them have begun.
        tally: Those that have ended.
    """

    configuration: NightlyConfiguration
    numbers: range
    begun: int = 0
    tally: RunTally = field(default_factory=RunTally)

    @property
    def exit_code(self) -> int:
        return self.tally.find_exit_code(self.configuration.enough)

    def needs_run(self) -> bool:
        """Whether another run should begin now."""
        if self.begun == len(self.numbers):
            return False
        enough = self.configuration.enough
        if not enough:
            return True
        if self.tally.unexpected or self.tally.failed:
            return False
        in_progress = self.begun - self.tally.runs
        return self.tally.decided + in_progress < enough


class Nightly(Campaign):
    """One shard of the runs of some configurations. `on_run` gets each planned run with its result, in order.

    Attributes:
        parts: The runs of each configuration that has some in this shard.
    """

    is_in_order = True

    def __init__(
        self,
        configurations: Sequence[NightlyConfiguration],
        shard: Shard = WHOLE,
        on_run: Callable[[ConfigurationRun, WorkerResult[None]], None] = lambda _run, _result: None,
    ) -> None:
        self.shard = shard
        self.parts = _select_runs(configurations, shard)
        self._configurations = configurations
        self._on_run = on_run
        self.identity = identify([_describe(configuration) for configuration in configurations])
        if not any(part.configuration.enough for part in self.parts):
            self.size = sum(len(part.numbers) for part in self.parts)
            self.provisional_codes = (INCONCLUSIVE_CODE,)  # other shards may have enough decided runs

    @property
    def exit_code(self) -> int:
        """The most urgent exit code of its configurations."""
        return pick_most_urgent(*(part.exit_code for part in self.parts))

    def next_run(self) -> ConfigurationRun | None:
        for position, part in enumerate(self.parts):
            if part.needs_run():
                plan = part.configuration.build_plan(part.numbers[part.begun])
                part.begun += 1
                return replace(part.configuration.planned_run, plan=plan, configuration=position, file=self.file)
        return None

    def add(self, planned_run: ConfigurationRun, result: WorkerResult[None]) -> None:
        self.parts[planned_run.configuration].tally.add(result)
        self._on_run(planned_run, result)

    def choose_name(self, store: Path, hunted: Sequence[tuple[tuple[str, str], int]] = ()) -> None:
        """Name the nightly run within a store, so that a summary can compare it with earlier ones.

        Args:
            hunted: The combination and the first seed of each hunt that belongs to the nightly run.
        """
        planned = []
        for part in self.parts:
            plan = part.configuration.planned_run.plan
            combination = part.configuration.planned_run.combination
            planned += [(combination, plan.seed + number) for number in part.numbers]
        combinations = {configuration.planned_run.combination for configuration in self._configurations}
        combinations |= {combination for combination, _seed in hunted}
        # Shards may share a store. Another shard's runs of these combinations have other seeds, and are part of the
        # same nightly run.
        own_seeds = None if self.shard == WHOLE else {*planned, *hunted}
        self.nightly = name_nightly(clock.utc_now(), combinations, index.read(store, verify=True), own_seeds, self.file)
        self.planned = tuple((", ".join(combination), seed) for combination, seed in planned)
        self.series = identify([_describe(configuration, seed=0) for configuration in self._configurations])
        self.provisional_codes = SUMMARY_CODES


def _select_runs(configurations: Sequence[NightlyConfiguration], shard: Shard) -> list[ConfigurationProgress]:
    """Give the runs to the shards in turn, and return this shard's.

    With 3 runs of each configuration, shard 2/2 gets run 1 of the first, and runs 0 and 2 of the second.
    """
    parts = []
    turn = 0
    for configuration in configurations:
        numbers = range(configuration.runs)
        first = (shard.number - 1 - turn) % shard.count
        if configuration.enough:  # each of its runs depends on those before it, so one shard executes them all
            numbers = numbers if first == 0 else range(0)
            turn += 1
        else:
            numbers = numbers[first :: shard.count]
            turn += configuration.runs
        if numbers:
            parts.append(ConfigurationProgress(configuration, numbers))
    return parts


def _describe(configuration: NightlyConfiguration, **changes: int) -> tuple[object, ...]:
    """Return all that determines a configuration's runs, with these changes to its plan."""
    planned_run = configuration.planned_run
    plan = msgspec.structs.replace(planned_run.plan.masked(), name=msgspec.UNSET, **changes)
    return plan, planned_run.expect, planned_run.finds, configuration.runs, configuration.enough, configuration.targets
