"""An exploration: many simulated runs of one plan, each with other faults, and what they showed.

Runs go in rounds. Before each round, the bandit chooses a template of faults for every seed, by how often earlier runs
of that template reached new states. So equal arguments make equal runs, however many are made at the same time.

    exploration = Exploration(plan, seeds=(0, 99))
    with executor("", jobs=4) as execute:
        exploration.explore(execute)
    exploration.failures
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

import msgspec

from splitbrain.harness.archive.store import Run
from splitbrain.harness.base import clock
from splitbrain.harness.campaigns.executors import Executor
from splitbrain.harness.campaigns.explore import boundaries
from splitbrain.harness.campaigns.explore.bandit import Bandit
from splitbrain.harness.campaigns.explore.mutation import Corpus
from splitbrain.harness.campaigns.explore.states import never_exercised
from splitbrain.harness.campaigns.explore.templates import feasible
from splitbrain.harness.campaigns.explore.trial import Finding, Task, facts, find_boundaries, mutated
from splitbrain.harness.campaigns.statistics import interval, upper_bound
from splitbrain.harness.plan import Plan
from splitbrain.harness.plan.script import DISK_EVENTS, SEND
from splitbrain.harness.randomness.streams import Random, Streams
from splitbrain.harness.shrink.edits import unit_s

ROUND_RUNS: Final = 32
TWICE_EVERY: Final = 20
"""Every nth run is repeated, to check that the simulation is deterministic."""
KEPT_MAX: Final = 50
MUTANT: Final = "mutant"
MUTANTS_SHARE: Final = 0.2
"""The share of runs whose schedule is derived from earlier ones, once one of those has led to something new."""


@dataclass
class Exploration:
    """Options, and the results so far.

    Attributes:
        plan: What is run, with another seed each time.
        seeds: The first and the last seed.
        branches_each: How many branches go on from each promising moment of a run.
        budget_s: No round begins later; None for no limit.
        first_only: Whether to stop after the round of the first failure.
        single_faults: Instead of templates: one fault at each use of a disk and at each message, then pairs.
        templates, schedulers: By name: runs, runs that reached a new state, and failures.
        odd: Runs in which the harness failed, or that differed when they were repeated.
    """

    plan: Plan
    seeds: tuple[int, int]
    branches_each: int = 0
    budget_s: float | None = None
    first_only: bool = False
    single_faults: bool = False
    runs: int = 0
    branches: int = 0
    compared: int = 0
    processor_ns: int = 0
    seconds: float = 0.0
    outcomes: dict[str, int] = field(default_factory=dict)
    failures: list[Finding] = field(default_factory=list)
    odd: list[Finding] = field(default_factory=list)
    states: set[str] = field(default_factory=set)
    circumstances: set[tuple[str, str, str]] = field(default_factory=set)
    templates: dict[str, list[int]] = field(default_factory=dict)
    schedulers: dict[str, list[int]] = field(default_factory=dict)
    bandit: Bandit | None = None
    corpus: Corpus = field(default_factory=Corpus)

    def explore(
        self,
        execute: Executor,
        on_run: Callable[[Finding], None] = lambda _finding: None,
        on_round: Callable[[int, float], None] = lambda _runs, _seconds: None,
    ) -> None:
        """Make the runs, round by round.

        Args:
            execute: Makes the runs of a round.
            on_run: Called with the finding of each run.
            on_round: Called after each round with the number of runs and the seconds so far.
        """
        began_ns = clock.monotonic_ns()
        for tasks in self._rounds():
            for finding in execute([msgspec.structs.replace(task, branches=self.branches_each) for task in tasks]):
                self.take(finding)
                self.seconds = (clock.monotonic_ns() - began_ns) / 1e9
                on_run(finding)
            on_round(self.runs, self.seconds)
            if (self.budget_s and self.seconds > self.budget_s) or (self.first_only and self.failures):
                break

    def take(self, finding: Finding) -> None:
        """Add one run, and learn from it whether its template reaches new states."""
        new, failed = not self.states.issuperset(finding.states), finding.outcome == "violation"
        if finding.branch:
            self.branches += 1
        else:
            self.runs += 1
            self.outcomes[finding.outcome] = self.outcomes.get(finding.outcome, 0) + 1
        self.compared += finding.compared
        self.processor_ns += finding.processor_ns
        self.states |= finding.states
        self.circumstances |= finding.circumstances
        template = (finding.template or "as planned") + (", branched" if finding.branch else "")
        scheduler = str(finding.plan.world.get("scheduler", "fifo"))
        for table, name in ((self.templates, template), (self.schedulers, scheduler)):
            table[name] = [
                count + more for count, more in zip(table.get(name, (0, 0, 0)), (1, new, failed), strict=True)
            ]
        if failed:
            self.failures.append(finding)
        if finding.differs or finding.outcome == "harness":
            self.odd.append(finding)
        if self.bandit is not None and finding.template and not finding.branch:
            if finding.template != MUTANT:
                self.bandit.learn(finding.template, new)
            if new:
                self.corpus.learn(finding.plan.faults or ())

    def groups(self) -> dict[tuple[str, str], list[Finding]]:
        """The failures by guarantee and anomaly."""
        groups: dict[tuple[str, str], list[Finding]] = {}
        for finding in self.failures:
            for anomaly in finding.anomalies:
                groups.setdefault((anomaly.guarantee, anomaly.name), []).append(finding)
        return groups

    @property
    def exit_code(self) -> int:
        """255 if the harness failed or was nondeterministic, 1 for a violation, 0 if any run was valid, else 2."""
        if self.odd or self.failures:
            return 255 if self.odd else 1
        return 0 if self.outcomes.get("valid") else 2

    # ── which runs ───────────────────────────────────────────────────────────────────────────────────────────────────

    def _rounds(self) -> Iterator[list[Task]]:
        first, last = self.seeds
        if self.single_faults:
            yield from _in_rounds(self._single_faults(last - first + 1))
            return
        plans = [msgspec.structs.replace(self.plan, seed=seed) for seed in range(first, last + 1)]
        if self.plan.faults is not None or not self.plan.nemesis:
            yield from _in_rounds([Task(plan, twice=plan.seed % TWICE_EVERY == 0) for plan in plans])
            return
        bandit = self.bandit = Bandit(feasible(self.plan.nemesis))
        for start in range(0, len(plans), ROUND_RUNS):
            random = Streams(first + start).stream("explore")
            yield [self._choose_task(bandit, plan, random) for plan in plans[start : start + ROUND_RUNS]]

    def _choose_task(self, bandit: Bandit, plan: Plan, random: Random) -> Task:
        """A run with a template that the bandit chose, or with a schedule derived from those that led to new states."""
        template, twice = bandit.choose(random), plan.seed % TWICE_EVERY == 0
        if not self.corpus or random.random() >= MUTANTS_SHARE:
            return Task(plan, self.plan.nemesis, template, twice=twice)
        return Task(mutated(plan, self.corpus), twice=twice, label=MUTANT)

    def _single_faults(self, most: int) -> list[Task]:
        """One fault at every boundary of a run without faults. If there are more than `most`, they are thinned out
        evenly; if there are fewer, random pairs follow."""
        points = find_boundaries(self.plan)
        kinds = [kind for kind in (*boundaries.STRIKES, boundaries.CUT) if kind in self.plan.nemesis] or ["kill"]
        all_faults = boundaries.single_faults(points, kinds, 2 * unit_s(self.plan))
        singles = [(fault,) for fault in boundaries.evenly(all_faults, most)]
        pairs = boundaries.pairs(all_faults, most - len(singles), Streams(self.plan.seed).stream("pairs"))
        disk, messages = (sum(boundary.event in events for boundary in points) for events in (DISK_EVENTS, (SEND,)))
        sys.stderr.write(
            f"{disk} uses of disks, {messages} messages, {' and '.join(kinds)}: "
            f"{len(singles)} of {len(all_faults)} single faults, {len(pairs)} pairs\n"
        )
        return [
            Task(boundaries.of_faults(self.plan, *faults), label=boundaries.describe(faults))
            for faults in (*singles, *pairs)
        ]

    # ── results ──────────────────────────────────────────────────────────────────────────────────────────────────────

    def keep_failures(self, folder: Path, keep: Callable[[Path, Plan], Run]) -> list[dict[str, Any]]:
        """Save at most `KEPT_MAX` failures as runs, beginning with the first of each anomaly.

        Args:
            folder: The store to save them in.
            keep: Saves one plan there: `keep_run` runs it again, `create_run` writes the plan only.
        """
        ordered = [*(findings[0] for findings in self.groups().values()), *self.failures]
        kept: list[dict[str, Any]] = []
        for finding in list({id(finding): finding for finding in ordered}.values())[:KEPT_MAX]:
            run = keep(folder, finding.plan)
            kept.append({**facts(finding), "run": str(run.path), "replay": f"splitbrain replay {run.path}"})
        return kept

    def report(self, kept: list[dict[str, Any]]) -> dict[str, Any]:
        """The content of explore.json."""
        # Branches share their beginnings. So they are failures, but don't count in the share of runs that fail.
        failed = sum(not finding.branch for finding in self.failures)
        decided = sum(self.outcomes.get(outcome, 0) for outcome in ("valid", "violation"))
        groups = [
            {
                "guarantee": guarantee,
                "anomaly": name,
                "runs": len(findings),
                "first_seed": findings[0].plan.seed,
                "sentence": next(
                    anomaly.sentence
                    for anomaly in findings[0].anomalies
                    if (anomaly.guarantee, anomaly.name) == (guarantee, name)
                ),
            }
            for (guarantee, name), findings in self.groups().items()
        ]
        return {
            "schema": 1,
            "runs": self.runs,
            "failures": failed,
            "branches": self.branches,
            "branches_failed": len(self.failures) - failed,
            "outcomes": dict(sorted(self.outcomes.items())),
            "groups": groups,
            "kept": kept,
            "decided": decided,
            "failure_rate_below": upper_bound(failed, decided),
            "failure_rate_interval": interval(failed, decided),
            "confidence": 0.95,
            "compared_twice": self.compared,
            "odd": [{**facts(finding), "differs": finding.differs} for finding in self.odd],
            "states": len(self.states),
            "circumstances": sorted(self.circumstances),
            "never_exercised": never_exercised(self.plan.nemesis, self.circumstances),
            "templates": _label_counts(self.templates),
            "schedulers": _label_counts(self.schedulers),
            "seconds": round(self.seconds, 1),
            "processor_seconds": round(self.processor_ns / 1e9, 1),
        }


def _in_rounds(tasks: list[Task]) -> Iterator[list[Task]]:
    return (tasks[start : start + ROUND_RUNS] for start in range(0, len(tasks), ROUND_RUNS))


def _label_counts(table: dict[str, list[int]]) -> dict[str, dict[str, int]]:
    return {name: dict(zip(("runs", "new", "failures"), counts, strict=True)) for name, counts in sorted(table.items())}
