"""A hunt: many simulated runs of one plan, each with other faults, and what they showed.

The bandit chooses a template of faults for every seed, by how often earlier runs of that template reached new states.
It learns with a fixed delay (`runs_learned`). So no worker waits for a slow run, and equal arguments still make equal
runs, however many are made at the same time and whichever ends first.
"""

from __future__ import annotations

import shlex
import sys
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import asdict, dataclass
from typing import Any, Final

import msgspec

from splitbrain.harness.archive.record import Record
from splitbrain.harness.archive.store import Run
from splitbrain.harness.base import clock
from splitbrain.harness.base.errors import UsageError
from splitbrain.harness.campaigns.batch_records import exploration_record
from splitbrain.harness.campaigns.cases import CaseResult
from splitbrain.harness.campaigns.explore import boundaries
from splitbrain.harness.campaigns.explore.bandit import Bandit
from splitbrain.harness.campaigns.explore.templates import feasible
from splitbrain.harness.campaigns.explore.trial import AnomalyKey, Explored, HuntCase, with_template
from splitbrain.harness.campaigns.options import WHOLE, Shard
from splitbrain.harness.campaigns.runner import Campaign, identify
from splitbrain.harness.campaigns.statistics import interval, upper_bound
from splitbrain.harness.campaigns.tally import CampaignResult
from splitbrain.harness.history.circumstances import never_exercised
from splitbrain.harness.history.verdict import FAILED
from splitbrain.harness.plan import Plan
from splitbrain.harness.plan.script import DISK_EVENTS, SEND, PlannedFault
from splitbrain.harness.randomness.streams import Streams
from splitbrain.harness.shrink.edits import unit_s

TWICE_EVERY: Final = 20
"""Every nth run is repeated, to check that the simulation is deterministic."""
KEPT_MAX: Final = 50
"""How many failures are kept as runs, apart from the first of each kind; and how many odd runs."""
DELAY_MIN: Final = 192
DELAY_MAX: Final = 1024


def runs_learned(position: int) -> int:
    """How many runs the bandit has learned from when it chooses the run at this position (0 = first).

    The difference is how many runs can be under way. It grows, so that a long hunt can fill a large cluster.

    >>> [runs_learned(position) for position in (0, 192, 300, 1000, 10_000)]
    [0, 0, 108, 500, 8976]
    """
    delay = min(max(DELAY_MIN, position // 2), DELAY_MAX)
    return max(0, position - delay)


@dataclass(frozen=True, kw_only=True)
class HuntOptions:
    """The options of `splitbrain hunt`.

    Attributes:
        seeds: One for each run.
        budget_s: No run begins later; None for no limit.
        stop_from: From this number of runs on, the hunt ends as soon as it has a failure; None to go on.
        single_faults: Instead of templates: one fault at each use of a disk and at each message, then pairs.
        keeps_runs: Whether the hunt leaves its report and its failures in the store.
        shard: Which share of the seeds.
    """

    seeds: range
    budget_s: float | None = None
    stop_from: int | None = None
    single_faults: bool = False
    keeps_runs: bool = True
    shard: Shard = WHOLE


@dataclass
class _Counts:
    """The runs of a template or a scheduler: all, those that reached a new state, and those that failed."""

    runs: int = 0
    new: int = 0
    failures: int = 0


@dataclass
class Group:
    """The runs that show one kind of anomaly. Seed, template and sentence are those of the first."""

    guarantee: str
    anomaly: str
    headline: str
    first_seed: int
    template: str
    sentence: str
    runs: int = 0


class Hunt(Campaign):
    """Chooses the runs of a hunt, and sums them up.

    Attributes:
        groups: The failures by kind, in the order in which they were found.
        odd_runs: How many runs failed in the harness, or differed when they were repeated.
        processor_ns: Processor time of all runs.
        report: The content of explore.json, after the campaign.
    """

    is_in_order = True
    provisional_codes = (2,)

    def __init__(
        self, plan: Plan, options: HuntOptions, on_run: Callable[[CaseResult[Explored], float], None] | None = None
    ) -> None:
        """`on_run` draws the progress. It gets each result, and the seconds so far."""
        self.shard = options.shard
        self.identity = identify(msgspec.structs.replace(plan, seed=0), str(options.seeds), options.single_faults)
        self.summary_folder = "explore" if options.keeps_runs else ""
        self.leaves_receipt = options.keeps_runs
        self.draws_progress = on_run is not None
        self.groups: dict[AnomalyKey, Group] = {}
        self.odd_runs = 0
        self.processor_ns = 0
        self.report: dict[str, Any] = {}
        self._plan = plan
        self._options = options
        self._on_run = on_run

        self._seeds = options.shard.select(options.seeds)
        self._listed_faults = None
        if options.single_faults:
            self._listed_faults = options.shard.select(_list_single_faults(plan, len(options.seeds)))
        self.size = len(self._seeds if self._listed_faults is None else self._listed_faults)
        has_templates = plan.nemesis and plan.faults is None and not options.single_faults
        self._bandit = Bandit(feasible(plan.nemesis)) if has_templates else None
        self._random = Streams(options.seeds[0] + options.shard.number - 1).stream("explore")
        self._lessons: deque[tuple[str, bool]] = deque()  # template and success of runs that are not learned yet
        self._learned = 0
        self._position = 0
        self._began_ns = clock.monotonic_ns()

        self._runs = 0
        self._compared = 0
        self._states: set[str] = set()
        self._circumstances: set[tuple[str, str, str]] = set()
        self._templates: dict[str, _Counts] = {}
        self._schedulers: dict[str, _Counts] = {}
        self._first_failures: list[dict[str, Any]] = []
        self._other_failures: list[dict[str, Any]] = []
        self._odd: list[dict[str, Any]] = []

    # ── which runs ───────────────────────────────────────────────────────────────────────────────────────────────────

    def next_case(self) -> HuntCase | None:
        budget_s = self._options.budget_s
        if self._position == self.size or (budget_s and self._position and self._seconds() > budget_s):
            return None
        if self._listed_faults is not None:
            faults = self._listed_faults[self._position]
            plan = boundaries.of_faults(self._plan, *faults)
            template = boundaries.describe(faults)
        else:
            plan = msgspec.structs.replace(self._plan, seed=self._seeds[self._position])
            template = "as planned"
        if self._bandit is not None:
            if self._runs < runs_learned(self._position):
                return None  # one run is far behind all others
            while self._learned < runs_learned(self._position):
                self._bandit.learn(*self._lessons.popleft())
                self._learned += 1
            template = self._bandit.choose(self._random)
            plan = with_template(plan, template)
        self._position += 1
        return HuntCase(
            name="the hunt",
            plan=plan,
            template=template,
            # Dividing spreads the repeated runs over all shards.
            twice=self._listed_faults is None and plan.seed // self.shard.count % TWICE_EVERY == 0,
            wants_failures=self._options.keeps_runs and self._has_room(),
            known=frozenset(self.groups) if self._options.keeps_runs else None,
        )

    def wants_run(self, _case: HuntCase, result: CaseResult[Explored]) -> bool:
        # The case decided by what was known when it began. This decides by all runs before it, which is repeatable.
        if result.outcome in FAILED:
            return self.odd_runs < KEPT_MAX
        return self._has_room() or self._is_first(result.facts or Explored())

    def _has_room(self) -> bool:
        return len(self._first_failures) + len(self._other_failures) < KEPT_MAX

    def _is_first(self, explored: Explored) -> bool:
        return any(kind not in self.groups for kind in explored.anomalies)

    def _seconds(self) -> float:
        return (clock.monotonic_ns() - self._began_ns) / 1e9

    # ── results ──────────────────────────────────────────────────────────────────────────────────────────────────────

    def add(self, case: HuntCase, result: CaseResult[Explored]) -> None:
        explored = result.facts or Explored()
        is_new = not self._states.issuperset(explored.states)
        self._runs += 1
        self._compared += explored.compared
        self.processor_ns += explored.processor_ns
        self._states |= explored.states
        self._circumstances |= explored.circumstances
        if self._bandit is not None:
            self._lessons.append((case.template, is_new))
        scheduler = str(case.plan.world.get("scheduler", "fifo"))
        for table, name in ((self._templates, case.template), (self._schedulers, scheduler)):
            counts = table.setdefault(name, _Counts())
            counts.runs += 1
            counts.new += is_new
            counts.failures += result.outcome == "violation"

        if explored.differs or result.outcome in FAILED:
            self.odd_runs += 1
            if self.odd_runs <= KEPT_MAX:
                self._odd.append({**_describe_run(case, result), "differs": explored.differs})
        if result.outcome == "violation":
            self._add_failure(case, result, explored)
        stop_from = self._options.stop_from
        self.is_over = bool(self.groups) and stop_from is not None and self._runs >= stop_from
        if self._on_run is not None:
            self._on_run(result, self._seconds())

    def _add_failure(self, case: HuntCase, result: CaseResult[Explored], explored: Explored) -> None:
        if result.run is not None:
            failures = self._first_failures if self._is_first(explored) else self._other_failures
            failures.append(_describe_run(case, result))
        for (guarantee, name), sentence in explored.anomalies.items():
            first = Group(
                guarantee=guarantee,
                anomaly=name,
                headline=explored.headlines[guarantee, name],
                first_seed=case.plan.seed,
                template=case.template,
                sentence=sentence,
            )
            self.groups.setdefault((guarantee, name), first).runs += 1

    def conclude(self, folder: Run, result: CampaignResult) -> Sequence[Record]:
        total = result.total
        self.report = {
            "schema": 1,
            "runs": total.runs,
            "failures": total.surprises,
            "outcomes": dict(sorted(total.outcomes.items())),
            "groups": [asdict(group) for group in self.groups.values()],
            "kept": [*self._first_failures, *self._other_failures],
            "decided": total.decided,
            "failure_rate_below": upper_bound(total.surprises, total.decided),
            "failure_rate_interval": interval(total.surprises, total.decided),
            "confidence": 0.95,
            "compared_twice": self._compared,
            "odd_runs": self.odd_runs,
            "odd": self._odd,
            "states": len(self._states),
            "circumstances": sorted(self._circumstances),
            "never_exercised": never_exercised(self._plan.nemesis, self._circumstances),
            "templates": {name: asdict(counts) for name, counts in sorted(self._templates.items())},
            "schedulers": {name: asdict(counts) for name, counts in sorted(self._schedulers.items())},
            "seconds": round(self._seconds(), 1),
            "processor_seconds": round(self.processor_ns / 1e9, 1),
        }
        folder.write("explore.json", msgspec.json.format(msgspec.json.encode(self.report), indent=1))
        return [exploration_record(folder, self._plan, self.report)]


def _describe_run(case: HuntCase, result: CaseResult[Explored]) -> dict[str, Any]:
    """Summarize a run for JSON."""
    anomalies = []
    for (guarantee, name), sentence in (result.facts or Explored()).anomalies.items():
        anomalies.append({"guarantee": guarantee, "name": name, "sentence": sentence})
    description = {
        "seed": case.plan.seed,
        "template": case.template,
        "outcome": result.outcome,
        "reason": result.reason,
        "anomalies": anomalies,
    }
    if result.run is not None:
        description["run"] = str(result.run.path)
        description["replay"] = f"splitbrain replay {shlex.quote(str(result.run.path))}"
    return description


def _list_single_faults(plan: Plan, most: int) -> list[tuple[PlannedFault, ...]]:
    """One fault at every boundary of a run without faults.

    If there are more than `most`, they are thinned out evenly. If there are fewer, random pairs follow.
    """
    kinds = [kind for kind in boundaries.KINDS if kind in plan.nemesis]
    others = [kind for kind in plan.nemesis if kind not in kinds]
    if others or not kinds:
        asked = ", ".join(others) or "none"
        raise UsageError(f"--single-faults needs --nemesis with some of {', '.join(boundaries.KINDS)}, not {asked}.")
    points = boundaries.find_boundaries(plan)
    all_faults = boundaries.single_faults(points, kinds, 2 * unit_s(plan))
    singles = [(fault,) for fault in boundaries.evenly(all_faults, most)]
    pairs = boundaries.pairs(all_faults, most - len(singles), Streams(plan.seed).stream("pairs"))
    disk = sum(boundary.event in DISK_EVENTS for boundary in points)
    messages = sum(boundary.event == SEND for boundary in points)
    if not all_faults:
        raise UsageError(f"--single-faults found no place for a fault of the kinds {', '.join(kinds)} in this run.")
    sys.stderr.write(
        f"{disk} uses of disks, {messages} messages, {' and '.join(kinds)}: "
        f"{len(singles)} of {len(all_faults)} single faults, {len(pairs)} pairs\n"
    )
    return [*singles, *pairs]
