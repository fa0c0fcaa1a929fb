"""Searches for planted bugs: safeguards of a system that can be switched off by name.

A search makes short simulated runs with one seed after another, until one shows a violation or the limit is reached.
How many runs it took is what is measured. Without a bug, the same runs must show nothing.

Limits: simulation only. The runs are short, so they don't show what takes minutes to go wrong.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import ClassVar, Final

import msgspec

from splitbrain.harness.archive.record import Record
from splitbrain.harness.archive.store import Run
from splitbrain.harness.base import registry
from splitbrain.harness.base.errors import UsageError, suggest_name
from splitbrain.harness.campaigns.batch_records import make_bug_records
from splitbrain.harness.campaigns.cases import Case, CaseResult, Expect, Workbench
from splitbrain.harness.campaigns.options import WHOLE, Shard
from splitbrain.harness.campaigns.runner import Campaign, identify
from splitbrain.harness.campaigns.statistics import compute_upper_bound
from splitbrain.harness.campaigns.tally import CampaignResult
from splitbrain.harness.interfaces.system import PlantedBug
from splitbrain.harness.plan import Plan
from splitbrain.harness.plan.plan import Fields, merge_fields
from splitbrain.harness.runs.execute import execute_in_scratch
from splitbrain.harness.runs.finished import FinishedRun
from splitbrain.harness.runs.resolve import resolve, select
from splitbrain.harness.verdicts.result import Result
from splitbrain.harness.verdicts.verdict import FAILED, flatten_verdicts
from splitbrain.reports.terminal.bugs import BugRow, BugsReport, BugWitness, CorrectRow, render_bugs_markdown

CHECK_BUDGET_S: Final = 20.0
SEEDS_APART: Final = 1000
"""Distance between the first seeds of two searches for the same bug, and so the most runs of one search."""
ALARMS_KEPT: Final = 20


def load(system: str = Plan().system) -> PlantedBugs:
    """Load the planted bugs of a system.

    Raises:
        UsageError: The system has none.
    """
    loaded = registry.load("systems", system)
    if not loaded.bugs:
        raise UsageError(f"The system {system} has no planted bugs.")
    return PlantedBugs(system, loaded.bugs, loaded.bug_settings)


@dataclass(frozen=True)
class PlantedBugs:
    """The planted bugs of one system; see `System.bugs`."""

    system: str
    bugs: Mapping[str, PlantedBug]
    settings: Mapping[str, Fields]

    def choose(self, names: Sequence[str]) -> list[str]:
        """Return the named bugs in their usual order. "all", or no name, selects every bug.

        Raises:
            UsageError: There is no such bug.
        """
        for name in names:
            if name not in self.bugs and name != "all":
                raise UsageError(f"Unknown planted bug {name!r}.{suggest_name(name, self.bugs)}")
        if not names or "all" in names:
            return list(self.bugs)
        return [name for name in self.bugs if name in names]

    def list_settings(self, names: Sequence[str]) -> list[str]:
        """List the distinct settings of these bugs."""
        return list(dict.fromkeys(self.bugs[name].setting for name in names))

    def plan(self, setting: str, bug: str, seed: int) -> Plan:
        """Build the plan of one run. `setting` is a key of `settings`, and `bug` is "" for the correct system."""
        own_fields = {"system": self.system, "seed": seed, "check_budget_s": CHECK_BUDGET_S, "options": {"bug": bug}}
        return resolve(merge_fields(self.settings[setting], own_fields)).plan

    def find_workload(self, setting: str) -> str:
        """Return the name of a setting's workload."""
        return select({**self.settings[setting], "system": self.system}).plan.workload

    def find_first_failure(self, bug: str, first_seed: int, limit: int) -> tuple[int, FinishedRun | None]:
        """Try up to `limit` seeds in this process, until the bug shows. This is for `splitbrain shrink --bugs`.

        Returns:
            The number of runs, and the failing run if there was one.
        """
        for number in range(limit):
            plan = self.plan(self.bugs[bug].setting, bug, first_seed + number)
            finished = execute_in_scratch(resolve(plan))
            if finished.result.outcome == "violation":
                return number + 1, finished
        return limit, None


@dataclass(frozen=True)
class Detection:
    """The checkers that found a violation in a run, and the smallest witness."""

    checkers: tuple[str, ...]
    witness: BugWitness


@dataclass(frozen=True, kw_only=True)
class BugCase(Case[Detection]):
    """One run of a search for a bug, or of the correct system.

    Attributes:
        name: The bug, or for the correct system the setting.
        number: Which run of its search it is (1 = first).
    """

    number: int = 1

    is_always_kept: ClassVar[bool] = False

    def make(self, bench: Workbench) -> CaseResult[Detection]:
        finished = bench.execute(resolve(self.plan), is_search=True)
        outcome = finished.result.outcome
        detection = _describe_detection(finished.result) if outcome == "violation" else None
        is_alarming = self.expect is Expect.HOLDS and outcome in ("violation", *FAILED)
        return bench.conclude(finished, detection, is_worth_keeping=is_alarming)


def _describe_detection(result: Result) -> Detection:
    broken = [verdict for verdict in flatten_verdicts(result.verdicts) if verdict.answer == "invalid"]
    witnesses = []
    for verdict in broken:
        for anomaly in verdict.anomalies:
            witness = BugWitness(
                checker=verdict.checker, sentence=anomaly.sentence, operations=len(anomaly.ops), repeat=result.repeat
            )
            witnesses.append(witness)
    smallest = min(witnesses, key=lambda witness: (witness.operations, len(witness.sentence), witness.checker))
    checkers = tuple(verdict.checker for verdict in broken if not verdict.parts)
    return Detection(checkers=checkers, witness=smallest)


@dataclass(frozen=True, kw_only=True)
class SearchOptions:
    """The options of `splitbrain demo bugs`.

    Attributes:
        searches: The number of searches for each bug.
        limit: The maximum number of runs in one search.
        correct: How many runs of the correct system, shared out evenly among the settings of the bugs.
        seed: The first seed.
    """

    searches: int
    limit: int
    correct: int
    seed: int


@dataclass
class _EndedSearches:
    """The searches for one bug that have ended.

    Attributes:
        found: For each successful search, by the seed that failed: how many runs it took, and what was detected.
        given_up: How many searches reached the limit.
    """

    found: dict[int, tuple[int, Detection]] = field(default_factory=dict)
    given_up: int = 0


class BugsCampaign(Campaign):
    """Searches for each bug, then runs the correct system in the same settings. Shards share out bugs and settings.

    A search has one run under way at a time, and many searches run at once. So no result depends on their order.

    Attributes:
        report: The results, after the campaign. A bug whose searches did not all end is left out.
    """

    summary_folder = "bugs"

    def __init__(
        self,
        bugs: PlantedBugs,
        names: Sequence[str],
        options: SearchOptions,
        on_bug: Callable[[BugRow], None],
        shard: Shard = WHOLE,
    ) -> None:
        self.shard = shard
        self.identity = identify(bugs.system, names, options)
        self.report = BugsReport(bugs=(), correct=(), searches=options.searches, seed=options.seed)
        self._bugs = bugs
        self._options = options
        self._on_bug = on_bug
        self._searches = {name: _EndedSearches() for name in shard.select(names)}
        runs_by_setting = _share_out(options.correct, bugs.list_settings(names))
        self._correct_runs = dict(shard.select(runs_by_setting))
        if not self._searches and not self._correct_runs:
            self.size = 0
        self._rows: list[BugRow] = []
        self._alarms: dict[str, dict[int, BugWitness]] = {setting: {} for setting in self._correct_runs}
        self._kept = 0
        self._continued: deque[BugCase] = deque()
        self._remaining = self._list_first_cases()

    def next_case(self) -> BugCase | None:
        if self._continued:
            return self._continued.popleft()
        return next(self._remaining, None)

    def wants_run(self, _case: BugCase, _result: CaseResult[Detection]) -> bool:
        self._kept += 1
        return self._kept <= ALARMS_KEPT

    def add(self, case: BugCase, result: CaseResult[Detection]) -> None:
        if case.expect is Expect.HOLDS:
            if result.facts is not None:
                self._alarms[case.name][case.plan.seed] = result.facts.witness
            return
        searches = self._searches[case.name]
        if result.facts is not None:
            searches.found[case.plan.seed] = (case.number, result.facts)
        elif case.number == self._options.limit:
            searches.given_up += 1
        else:
            plan = msgspec.structs.replace(case.plan, seed=case.plan.seed + 1)
            self._continued.append(BugCase(name=case.name, plan=plan, expect=Expect.SHOWS, number=case.number + 1))
        # Bugs are shown in their usual order, each as soon as it and all before it are done.
        for name in self._list_bugs_without_row():
            if not self._is_done(name):
                break
            self._add_row(name)

    def conclude(self, folder: Run, result: CampaignResult) -> Sequence[Record]:
        for name in self._list_bugs_without_row():
            if self._is_done(name):
                self._add_row(name)
        correct = []
        for setting, alarms in self._alarms.items():
            tally = result.configurations.get((setting, Expect.HOLDS))
            if tally is None:  # the campaign was interrupted before this setting
                continue
            row = CorrectRow(
                setting=setting,
                workload=self._bugs.find_workload(setting),
                outcomes=dict(sorted(tally.outcomes.items())),
                alarms=tuple(alarms[seed] for seed in sorted(alarms)[:ALARMS_KEPT]),
            )
            correct.append(row)
        report = msgspec.structs.replace(self.report, bugs=tuple(self._rows), correct=tuple(correct))
        violations = sum(len(alarms) for alarms in self._alarms.values())
        self.report = msgspec.structs.replace(report, bound=compute_upper_bound(violations, violations + report.clean))
        folder.write("bugs.json", msgspec.json.format(msgspec.json.encode(self.report), indent=1))
        folder.write("bugs.md", render_bugs_markdown(self.report).encode(errors="backslashreplace"))
        return make_bug_records(folder, self.report)

    def _list_first_cases(self) -> Iterator[BugCase]:
        """Yield the first run of each search, and then all runs of the correct system."""
        for name in self._searches:
            for search in range(self._options.searches):
                first_seed = self._options.seed + SEEDS_APART * search
                plan = self._bugs.plan(self._bugs.bugs[name].setting, name, first_seed)
                yield BugCase(name=name, plan=plan, expect=Expect.SHOWS)
        for setting, runs in self._correct_runs.items():
            first = self._bugs.plan(setting, "", self._options.seed)
            for number in range(runs):
                yield BugCase(name=setting, plan=msgspec.structs.replace(first, seed=first.seed + number))

    def _list_bugs_without_row(self) -> list[str]:
        return list(self._searches)[len(self._rows) :]

    def _is_done(self, name: str) -> bool:
        searches = self._searches[name]
        return len(searches.found) + searches.given_up == self._options.searches

    def _add_row(self, name: str) -> None:
        bug = self._bugs.bugs[name]
        searches = self._searches[name]
        found = [searches.found[seed] for seed in sorted(searches.found)]
        witnesses = [detection.witness for _, detection in found]
        row = BugRow(
            name=name,
            safeguard=bug.safeguard,
            made_by=bug.made_by,
            workload=self._bugs.find_workload(bug.setting),
            setting=bug.setting,
            runs=tuple(runs for runs, _ in found),
            given_up=searches.given_up,
            limit=self._options.limit,
            checkers=dict(Counter(checker for _, detection in found for checker in detection.checkers)),
            witness=min(witnesses, key=lambda witness: (witness.operations, len(witness.sentence)), default=None),
        )
        self._rows.append(row)
        self._on_bug(row)


def _share_out(runs: int, settings: Sequence[str]) -> list[tuple[str, int]]:
    """Give each setting its number of runs, and leave out those without any.

    >>> _share_out(7, "abc"), _share_out(1, "abc")
    ([('a', 3), ('b', 2), ('c', 2)], [('a', 1)])
    """
    runs_each, remainder = divmod(runs, len(settings))
    shares = []
    for position, setting in enumerate(settings):
        share = runs_each + 1 if position < remainder else runs_each
        if share > 0:
            shares.append((setting, share))
    return shares
