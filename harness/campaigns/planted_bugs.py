"""Searches for planted bugs: safeguards of a system that can be switched off by name.

A search makes short simulated runs with one seed after another, until one shows a violation or the limit is reached.
How many runs it took is what is measured. Without a bug, the same runs must show nothing.

    bugs = load()
    bugs.search("no-fencing", first_seed=1, limit=40)      # (2, Shown("violation", ...))

Limits: simulation only. The runs are short, so they don't show what takes minutes to go wrong.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import Future
from dataclasses import dataclass
from typing import Any, Final, Protocol, runtime_checkable

import msgspec

from splitbrain.harness.base import registry
from splitbrain.harness.base.errors import UsageError, nearest
from splitbrain.harness.base.workers import workers
from splitbrain.harness.campaigns.executors import Executor
from splitbrain.harness.campaigns.explore.campaign import Exploration
from splitbrain.harness.campaigns.statistics import upper_bound
from splitbrain.harness.history.verdict import flat
from splitbrain.harness.plan import Plan, Thresholds
from splitbrain.harness.runs.command import repeat_command
from splitbrain.harness.runs.resolve import resolve
from splitbrain.harness.runs.simulated import Judged, run_judged
from splitbrain.reports.terminal.bugs import BugRow, BugsReport, CorrectRow, Witness

CHECK_BUDGET_S: Final = 20.0
SEEDS_APART: Final = 1000
"""Distance between the first seeds of two searches for the same bug, and so the most runs of one search."""
SEEDS_AT_ONCE: Final = 5
ALARMS_KEPT: Final = 20


@runtime_checkable
class PlantsBugs(Protocol):
    """A system whose safeguards can be switched off by name, with its option `bug`.

    Attributes:
        bugs: By name: `safeguard` and `made_by` are sentences, `setting` names the setting that shows the bug.
        bug_settings: By name: the fields of a plan that differ from the defaults; `options` and `world` are pairs.
    """

    name: str
    bugs: Mapping[str, Any]
    bug_settings: Mapping[str, Any]


class Shown(msgspec.Struct, frozen=True):
    """What one run showed: its outcome, the checkers that found a violation, and the smallest witness."""

    outcome: str
    witness: Witness
    checkers: tuple[str, ...] = ()


class Explored(msgspec.Struct, frozen=True):
    """One exploration.

    Attributes:
        bug: The planted bug; "" for the correct system.
        setting: The name of the setting that was explored.
        runs, failures: How many were made, and how many of them failed.
        seeds: How many seeds it took to the first failure; None if none failed.
        anomaly, template: Of the first failure.
        processor_s: Processor time of all runs.
    """

    bug: str
    setting: str
    runs: int
    failures: int
    seeds: int | None
    anomaly: str
    template: str
    processor_s: float


def load(system: str = Plan().system) -> PlantedBugs:
    """The planted bugs of a system.

    Raises:
        UsageError: It has none.
    """
    loaded = registry.load("systems", system)
    if not isinstance(loaded, PlantsBugs):
        raise UsageError(f"The system {system} has no planted bugs.")
    return PlantedBugs(system, loaded.bugs, loaded.bug_settings)


@dataclass(frozen=True)
class PlantedBugs:
    """The planted bugs of one system; see `PlantsBugs`. Its methods can be called in worker processes."""

    system: str
    bugs: Mapping[str, Any]
    settings: Mapping[str, Any]

    def choose(self, names: Sequence[str]) -> list[str]:
        """The named bugs in their usual order; every one for "all" or no name.

        Raises:
            UsageError: There is no such bug.
        """
        for name in names:
            if name not in self.bugs and name != "all":
                raise UsageError(f"Unknown planted bug {name!r}.{nearest(name, self.bugs)}")
        return [name for name in self.bugs if name in names or not names or "all" in names]

    def settings_of(self, names: Sequence[str]) -> list[str]:
        """The settings of these bugs, each once."""
        return list(dict.fromkeys(self.bugs[name].setting for name in names))

    def plan(self, setting: str, bug: str, seed: int) -> Plan:
        """Build the plan of one run.

        Args:
            setting: A key of `settings`.
            bug: The bug to plant; "" for the correct system.
            seed: The seed of the run.
        """
        chosen = self.settings[setting]
        options = resolve({"system": self.system, "workload": chosen.workload}).plan.options
        fields = {name: getattr(chosen, name) for name in Plan.__struct_fields__ if hasattr(chosen, name)}
        fields |= {
            "system": self.system,
            "world": dict(chosen.world),
            "thresholds": Thresholds(recovery_s_max=chosen.recovery_s_max),
            "options": options | dict(chosen.options) | {"bug": bug},
        }
        return Plan(**fields, seed=seed, check_budget_s=CHECK_BUDGET_S)

    # ── by settings that are aimed at the bug ────────────────────────────────────────────────────────────────────────

    def first_failure(self, bug: str, first_seed: int, limit: int) -> tuple[int, Judged | None]:
        """Run one seed after another until a bug shows.

        Args:
            bug: The bug to plant.
            first_seed: The seed of the first run.
            limit: The maximum number of runs.

        Returns:
            The number of runs, and the failing run if there was one.
        """
        for number in range(limit):
            judged = run_judged(self.plan(self.bugs[bug].setting, bug, first_seed + number))
            if judged.result is not None and judged.result.outcome == "violation":
                return number + 1, judged
        return limit, None

    def search(self, bug: str, first_seed: int, limit: int) -> tuple[int, Shown | None]:
        """Call `first_failure` with `bug`, `first_seed` and `limit`, and reduce its result to plain data."""
        runs, judged = self.first_failure(bug, first_seed, limit)
        return runs, None if judged is None else _summarize(judged)

    def run_correct(self, setting: str, seeds: Sequence[int]) -> list[Shown]:
        """What runs without a bug show in a setting."""
        return [_summarize(run_judged(self.plan(setting, "", seed))) for seed in seeds]

    def search_all(
        self, names: Sequence[str], *, searches: int, limit: int, correct: int, seed: int, jobs: int
    ) -> Iterator[BugRow | CorrectRow]:
        """Search for each bug, then run the correct system in the same settings.

        Args:
            names: The bugs.
            searches: The number of searches for each bug.
            limit: The maximum number of runs in one search.
            correct: How many runs of the correct system.
            seed: The first seed.
            jobs: How many worker processes. The results don't depend on it.
        """
        settings = self.settings_of(names)
        with workers(jobs) as pool:
            seeds = [seed + SEEDS_APART * number for number in range(searches)]
            searching = {name: [pool.submit(self.search, name, first, limit) for first in seeds] for name in names}
            clean: dict[str, list[Future[list[Shown]]]] = {setting: [] for setting in settings if correct > 0}
            for number, setting in enumerate(clean):  # the runs are shared out evenly
                share = correct // len(settings) + (number < correct % len(settings))
                for first in range(seed, seed + share, SEEDS_AT_ONCE):
                    part = range(first, min(first + SEEDS_AT_ONCE, seed + share))
                    clean[setting].append(pool.submit(self.run_correct, setting, part))
            for name in names:
                yield self._bug_row(name, [future.result() for future in searching[name]], limit)
            for setting, futures in clean.items():
                yield self._correct_row(setting, [shown for future in futures for shown in future.result()])

    def _bug_row(self, name: str, searches: Sequence[tuple[int, Shown | None]], limit: int) -> BugRow:
        bug = self.bugs[name]
        successes = [(runs, shown) for runs, shown in searches if shown is not None]
        witnesses = (shown.witness for _, shown in successes)
        return BugRow(
            name=name,
            safeguard=bug.safeguard,
            made_by=bug.made_by,
            workload=self.settings[bug.setting].workload,
            setting=bug.setting,
            runs=tuple(runs for runs, _ in successes),
            given_up=len(searches) - len(successes),
            limit=limit,
            checkers=dict(Counter(checker for _, shown in successes for checker in shown.checkers)),
            witness=min(witnesses, key=lambda witness: (witness.operations, len(witness.sentence)), default=None),
        )

    def _correct_row(self, setting: str, runs: Sequence[Shown]) -> CorrectRow:
        return CorrectRow(
            setting=setting,
            workload=self.settings[setting].workload,
            outcomes=dict(Counter(shown.outcome for shown in runs)),
            alarms=tuple(shown.witness for shown in runs if shown.outcome == "violation")[:ALARMS_KEPT],
        )

    # ── by exploration ───────────────────────────────────────────────────────────────────────────────────────────────

    def explore(
        self, names: Sequence[str], seeds: tuple[int, int], execute: Executor, **options: Any
    ) -> Iterator[Explored]:
        """Explore for each bug until it shows, then explore the correct system in the same settings.

        A setting only gives workload, options and kinds of faults here; templates decide when faults happen, and where.

        Args:
            names: The bugs.
            seeds: The first and the last seed.
            execute: Makes the runs.
            options: Further fields of `Exploration`.
        """
        correct = [("", setting) for setting in self.settings_of(names)]
        for bug, setting in [*((name, self.bugs[name].setting) for name in names), *correct]:
            plan = self.plan(setting, bug, seeds[0])
            exploration = Exploration(plan, seeds, first_only=bool(bug), **options)
            exploration.explore(execute)
            first = min(exploration.failures, key=lambda finding: finding.plan.seed, default=None)
            yield Explored(
                bug,
                setting,
                exploration.runs,
                len(exploration.failures),
                None if first is None else first.plan.seed - seeds[0] + 1,
                "" if first is None else first.anomalies[0].name,
                "" if first is None else first.template,
                round(exploration.processor_ns / 1e9, 1),
            )


def report_of(rows: Sequence[BugRow | CorrectRow], searches: int, seed: int) -> BugsReport:
    """Build the report, with an upper bound on the rate of false alarms.

    Args:
        rows: Everything that `search_all` yielded.
        searches: The number of searches for each bug.
        seed: The first seed.
    """

    bugs = tuple(row for row in rows if isinstance(row, BugRow))
    correct = tuple(row for row in rows if isinstance(row, CorrectRow))
    report = BugsReport(bugs=bugs, correct=correct, searches=searches, seed=seed)
    return msgspec.structs.replace(report, bound=upper_bound(0, report.clean))


def _summarize(judged: Judged) -> Shown:
    result = judged.result
    if result is None:
        return Shown("harness", Witness("", judged.failure, 0, repeat_command(judged.plan)))
    if result.outcome != "violation":
        return Shown(result.outcome, Witness("", result.reason, 0, result.repeat))
    broken = [verdict for verdict in flat(result.verdicts) if verdict.answer == "invalid"]
    witnesses = [
        Witness(verdict.checker, anomaly.sentence, len(anomaly.ops), result.repeat)
        for verdict in broken
        for anomaly in verdict.anomalies
    ]
    smallest = min(witnesses, key=lambda witness: (witness.operations, len(witness.sentence), witness.checker))
    return Shown("violation", smallest, tuple(verdict.checker for verdict in broken if not verdict.parts))
