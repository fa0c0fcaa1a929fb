"""Shrinks a failing exact plan until every fault and every operation is needed.

A candidate is accepted if its run shows an anomaly with the same name and guarantee. The passes are:

1. Drop everything after the witness, and replace triggers by fixed times.
2. Guess: try short time windows of the run with many seeds (`window_passes.py`).
3. Replay the run's random draws, trim both ends, and delete faults, clients, keys and operations
   (`replay_passes.py`).
4. With other seeds too, delete fault kinds, nodes, keys and clients. Then delete faults and operations and simplify
   times, targets and values, until nothing changes.
5. Look for a seed that fails without remembered draws, or else keep as few draws as possible.

Deleting in blocks follows the adaptive deletion of Hypothesis.

Limits: "minimal" means that no single element could be deleted with the seeds that were tried (`Shrunk.seeds`).
"""

from __future__ import annotations

import hashlib
import math
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import asdict, dataclass, field
from itertools import combinations, islice
from typing import Any, Final

import msgspec

from splitbrain.harness.base import clock
from splitbrain.harness.base.errors import SplitbrainError, UsageError
from splitbrain.harness.history.verdict import Anomaly
from splitbrain.harness.plan import Plan
from splitbrain.harness.runs.cost import cost_s
from splitbrain.harness.runs.execute import execute_in_scratch
from splitbrain.harness.runs.finished import FinishedRun
from splitbrain.harness.runs.resolve import Test, resolve
from splitbrain.harness.shrink import draws, edits
from splitbrain.harness.shrink.candidates import CandidateRunner, Wanted
from splitbrain.harness.shrink.deletion import delete_all
from splitbrain.harness.shrink.failure import FailingRun
from splitbrain.harness.shrink.replay_passes import SEEDS_MIN, remember, shrink_quickly, trim_end
from splitbrain.harness.shrink.window_passes import guesses
from splitbrain.reports.text import format_count

DETERMINISM_RUNS: Final = 3
SLOWNESS_MIN: Final = 0.6
"""A lower bound on the slowness. It is measured with an idle run, which is cheaper than a busy one."""
SEEDS_MAX: Final = 80
SEEDS_FACTOR: Final = 3.0
"""Multiplies the number of seeds needed recently. 3m runs miss a 1-in-m failure with probability e^-3, or 5 %."""
COST_PER_CANDIDATE: Final = 1 / 40
"""The share of the budget that one candidate may use for all its seeds, as estimated by `cost_s`."""
SEEDS_SMALL: Final = 40
"""The most seeds for each deletion from a plan that can be read at a glance."""
GUESSING_SHARE: Final = 0.1
GUESSING_SHARE_MAX: Final = 0.3
GUESSING_RUNS: Final = 10
"""Guessing may take as long as this many full runs, but stays between the two shares of the budget above."""
SECOND_GUESSING_SHARE: Final = 0.5
"""If the first guesses found nothing, more are tried until this share of the budget is used."""
GUESSED_OPERATIONS: Final = 40
"""Guessing ends when the plan has at most this many operations."""
FORGETTING_SHARE: Final = 0.1
"""The share of the budget that is reserved for the last pass, which drops the remembered draws."""
FORGETTING_SEEDS: Final = 40
GUESS_OVERHEAD_S: Final = 0.001
"""What it costs to build a guess, even if it is not run."""
ROUNDS_MAX: Final = 8
SMALL_FAULTS: Final = 3
SMALL_OPERATIONS: Final = 10


Trials = Callable[[Sequence[Plan]], Sequence[FailingRun | None]]
"""Runs plans, in parallel if it can. Returns a failure, or None, for each."""


@dataclass(frozen=True)
class Size:
    """How large a plan is."""

    nodes: int
    clients: int
    keys: int
    faults: int
    operations: int

    @classmethod
    def of(cls, plan: Plan) -> Size:
        """Measure an exact plan."""
        counts = (edits.clients(plan), edits.keys(plan), edits.faults(plan), edits.operations(plan))
        return cls(plan.nodes, *(len(count) for count in counts))

    def describe(self) -> str:
        """Such as "2 operations, 1 fault, 1 client and 3 nodes"."""
        return (
            f"{format_count(self.operations, 'operation')}, {format_count(self.faults, 'fault')}, "
            f"{format_count(self.clients, 'client')} and {format_count(self.nodes, 'node')}"
        )


@dataclass(frozen=True)
class Shrunk:
    """The result of shrinking.

    Attributes:
        plan: The smallest failing plan that was found.
        before, after: The sizes of the original and the shrunk plan.
        runs: The number of runs that it took.
        is_minimal: Whether deleting any single element made the failure disappear. False if the budget ran out first.
        seeds: With how many seeds each deletion was tried.
        seconds: How long it took, on the clock of the budget.
    """

    plan: Plan
    before: Size
    after: Size
    runs: int
    is_minimal: bool
    seeds: int
    seconds: float

    def to_facts(self, anomaly: Anomaly) -> dict[str, Any]:
        """The content of `shrunk.json`, given the anomaly that remains."""
        return {
            "guarantee": anomaly.guarantee,
            "anomaly": anomaly.name,
            "before": asdict(self.before),
            "after": asdict(self.after),
            "runs": self.runs,
            "is_minimal": self.is_minimal,
            "seeds_tried": self.seeds,
            "seconds": round(self.seconds, 1),
        }


# ── shrinking a run ──────────────────────────────────────────────────────────────────────────────────────────────────


def run_exactly(test: Test) -> FinishedRun:
    """Run a simulated test with all its faults and operations listed, and check that this always gives the same run.

    Raises:
        UsageError: It shows no anomaly.
        SplitbrainError: It cannot be run, or the runs differ, so nothing can be shrunk.
    """
    plan = test.plan
    if plan.faults is None or plan.operations is None:
        drawn = execute_in_scratch(test)
        if drawn.exact is None:
            raise SplitbrainError(f"The run cannot be made again: {drawn.result.reason}")
        plan = drawn.exact
    exact = _with_plan(test, _without_stop(plan))
    runs = [execute_in_scratch(exact) for _ in range(DETERMINISM_RUNS)]
    if len({(finished.digest, finished.history_digest) for finished in runs}) > 1:
        raise SplitbrainError(
            "Two runs of the same plan differ, so nothing can be shrunk. Does it read the real clock?"
        )
    if runs[0].exact is None:
        raise SplitbrainError(f"The run cannot be made again: {runs[0].result.reason}")
    if not runs[0].anomalies():
        raise UsageError(f"Nothing to shrink: the run was repeated and is {runs[0].result.outcome}.")
    return runs[0]


def shrink_run(
    finished: FinishedRun,
    wanted: Wanted,
    budget_s: float,
    jobs: int = 1,
    report: Callable[[str, Plan], None] = lambda _name, _plan: None,
) -> tuple[Shrunk, Test]:
    """Find the smallest test that fails like a simulated run.

    Args:
        finished: The run. It has reached its end.
        wanted: Guarantee and name of the anomalies that count as the same failure.
        budget_s: Processor seconds.
        jobs: How many worker processes.
        report: Called after each pass with its name and the plan at that time.
    """
    assert finished.exact is not None
    test = finished.test
    plan = _without_stop(finished.exact)
    with CandidateRunner(test, wanted, _measure_slowness(test, plan), jobs) as trials:
        shrunk = shrink(plan, trials, trials.now_ns, budget_s, report, jobs)
    return shrunk, _with_plan(test, shrunk.plan)


def _with_plan(test: Test, plan: Plan) -> Test:
    return resolve(plan, system=test.system, workload=test.workload)


def _without_stop(exact: Plan) -> Plan:
    """The listed operations end at the violation anyway, and a candidate must not stop at another one."""
    return msgspec.structs.replace(exact, stop_on_violation=False)


def _measure_slowness(test: Test, plan: Plan) -> float:
    """Time a run in which nothing happens: what went wrong in the failing run may have made that one slow."""
    idle = msgspec.structs.replace(plan, faults=(), operations=(), time_limit_s=1.0)
    began_ns = clock.processor_ns()
    execute_in_scratch(_with_plan(test, idle))
    return max(SLOWNESS_MIN, (clock.processor_ns() - began_ns) / 1e9 / cost_s(idle))


# ── the state of a search ────────────────────────────────────────────────────────────────────────────────────────────


class OutOfBudget(Exception):  # noqa: N818 - it ends a search, nothing went wrong
    """The time is up."""


@dataclass
class Search:
    """One search for a smaller plan.

    A candidate that passes with its own seed is retried with others, and keeps the seed with which it fails. The number
    of retries follows how many were needed recently, so a rare failure gets more. A plan that has passed with a seed is
    never run with that seed again.

    Attributes:
        plan: The smallest failing plan so far.
        trials: Runs candidates.
        now_ns: The clock for `budget_s` and `deadline_ns`.
        report: Called after each pass with its name and the current plan.
        width: How many plans run in parallel.
        failure: How `plan` failed, once it has run.
        seeds_needed: A moving average of how many seeds it took to make a candidate fail.
        fixed_seeds: If set, replaces the adaptive number of seeds.
        forgets: If true, an accepted candidate's memory is not updated with the draws of its run.
        seeds_min: The lower bound of the adaptive number of seeds.
        runs: The number of runs so far.
        passed: Digests of the plans that did not fail.
    """

    plan: Plan
    trials: Trials
    now_ns: Callable[[], int]
    budget_s: float
    report: Callable[[str, Plan], None]
    width: int
    failure: FailingRun | None = None
    seeds_needed: float = 1.0
    fixed_seeds: int | None = None
    forgets: bool = False
    seeds_min: int = SEEDS_MIN
    runs: int = 0
    passed: set[bytes] = field(default_factory=set)
    deadline_ns: int = 0

    def __post_init__(self) -> None:
        self.began_ns = self.now_ns()
        self.deadline_ns = self.began_ns + round(self.budget_s * 1e9)

    @property
    def started_ns(self) -> int:
        """When the main phase of the plan begins, as far as is known."""
        return 0 if self.failure is None else self.failure.started_ns

    def count_seeds_for(self, candidate: Plan) -> int:
        """Return how many seeds to try for a candidate."""
        wanted = min(SEEDS_MAX, max(self.seeds_min, math.ceil(SEEDS_FACTOR * self.seeds_needed)))
        return max(1, min(wanted, int(self.budget_s * COST_PER_CANDIDATE / cost_s(candidate))))

    def try_adopt(self, candidate: Plan | None, seeds: int | None = None) -> bool:
        """Adopt the candidate if it fails with its own seed or another one. Returns whether it did."""
        if candidate is None or candidate == self.plan:
            return False
        count = seeds or self.fixed_seeds or self.count_seeds_for(candidate)
        tried = self.adopt_first_failing(reseed(candidate, number) for number in range(count))
        if tried is not None and self.fixed_seeds is None:
            self.seeds_needed = 0.7 * self.seeds_needed + 0.3 * tried  # the newest count weighs 30 %
        return tried is not None

    def adopt_first_failing(self, candidates: Iterable[Plan], until_ns: int | None = None) -> int | None:
        """Adopt the first candidate that fails. Returns its position (1 = first), or None if none fails in time."""
        remaining = iter(candidates)
        tried = 0
        while batch := list(islice(remaining, self.width)):
            fresh = [plan for plan in batch if digest(plan) not in self.passed]
            if self.now_ns() > self.deadline_ns:
                raise OutOfBudget
            if until_ns is not None and self.now_ns() > until_ns:
                return None
            self.runs += len(fresh)
            for plan, failure in zip(fresh, self.trials(fresh) if fresh else (), strict=True):
                if failure is not None:
                    remembers = draws.is_remembering(plan) and not self.forgets
                    self.plan = draws.with_memory(plan, failure.memory) if remembers else plan
                    self.failure = failure
                    return tried + 1 + batch.index(plan)
                self.passed.add(digest(plan))
            tried += len(batch)

        return None

    def delete(self, name: str, items: Sequence[Any], keep_only: Callable[[Plan, Sequence[Any]], Plan]) -> None:
        """Delete as many items from the plan as possible.

        Args:
            name: The name of this pass, for `report`.
            items: The plan's elements of one kind, such as its faults or keys.
            keep_only: Reduces a plan to the given items.
        """
        if items:
            delete_all(items, lambda kept: self.try_adopt(keep_only(self.plan, kept)))
            self.report(name, self.plan)


def digest(plan: Plan) -> bytes:
    """Hash a plan, to recognize it when it comes up again."""
    return hashlib.blake2b(plan.to_json(), digest_size=16).digest()


def reseed(plan: Plan, number: int) -> Plan:
    """Return the plan with its nth alternative seed (0 = unchanged). Even numbers also drop the remembered draws."""
    if not number:
        return plan
    reseeded = msgspec.structs.replace(plan, seed=(plan.seed * 31 + number) % 1_000_003)
    return draws.with_memory(reseeded, "") if draws.is_remembering(plan) and number % 2 == 0 else reseeded


# ── the passes ───────────────────────────────────────────────────────────────────────────────────────────────────────


def shrink(
    plan: Plan,
    trials: Trials,
    now_ns: Callable[[], int],
    budget_s: float,
    report: Callable[[str, Plan], None] = lambda _name, _plan: None,
    width: int = 1,
) -> Shrunk:
    """Find the smallest plan that still fails.

    Args:
        plan: An exact plan that fails.
        trials: Runs plans, and says which of them show the same anomaly.
        now_ns: A monotonic clock.
        budget_s: How long the search may take on that clock.
        report: Called after each pass with its name and the current plan.
        width: How many plans `trials` can run in parallel.
    """
    search = Search(plan, trials, now_ns, budget_s * (1 - FORGETTING_SHARE), report, width)
    is_minimal = False
    try:
        _cut_after_witness(search)
        # Guesses are short runs. The more a full run costs, the more of the budget they get.
        seconds_per_run = (now_ns() - search.began_ns) / 1e9 / max(1, search.runs)
        share = GUESSING_RUNS * seconds_per_run / budget_s
        guessed = _guess(search, min(GUESSING_SHARE_MAX, max(GUESSING_SHARE, share)))
        remember(search)
        shrink_quickly(search)
        if not guessed:
            _guess(search, SECOND_GUESSING_SHARE)
        _delete_groups(search)
        is_minimal = _minimize(search)
        while is_minimal and search.seeds_min < (SEEDS_SMALL if _is_small(search.plan) else SEEDS_MAX):
            search.seeds_min *= 2
            is_minimal = _minimize(search)
    except OutOfBudget:
        if is_minimal:  # a round with twice the seeds was cut short, so report those of the round before
            search.seeds_min //= 2
    search.deadline_ns = search.began_ns + round(budget_s * 1e9)
    try:
        _forget_draws(search)
    except OutOfBudget:
        is_minimal = False
    seeds = search.count_seeds_for(search.plan)
    return Shrunk(
        plan=search.plan,
        before=Size.of(plan),
        after=Size.of(search.plan),
        runs=search.runs,
        is_minimal=is_minimal,
        seeds=seeds,
        seconds=(now_ns() - search.began_ns) / 1e9,
    )


def _cut_after_witness(search: Search) -> None:
    """Drop everything that began after the witness, and replace triggers by fixed times."""
    (search.failure,) = search.trials([search.plan])
    search.runs += 1
    if search.failure is None:
        return
    if any(fault.episode for fault in search.plan.faults or ()):
        # All later steps go by the times of faults.
        search.try_adopt(search.failure.with_fixed_times(), 1)
    last_s = search.failure.last_s
    if last_s is not None:
        search.try_adopt(edits.end_at(edits.cut_after(search.failure.exact, last_s), last_s), 1)
    if any(fault.after is not None for fault in search.plan.faults or ()):
        search.try_adopt(search.failure.with_fixed_times(), 1)
    search.report("directly", search.plan)


def _guess(search: Search, share: float) -> bool:
    """Try guesses, starting again from each one that fails, until `share` of the budget is used.

    Returns whether the plan got smaller.
    """
    until_ns = search.began_ns + round(search.budget_s * share * 1e9)
    before = search.plan
    while search.failure is not None:
        size = len(search.plan.faults or ()), len(search.plan.operations or ())
        allowance_s = search.budget_s * (GUESSING_SHARE if search.plan is before else GUESSING_SHARE / 2)
        tried = search.adopt_first_failing(_smaller_guesses(search.failure, size, allowance_s), until_ns)
        if tried is None:
            break
        search.seeds_needed = max(1.0, tried / 4)
        search.report("guess", search.plan)
        if len(search.plan.operations or ()) <= GUESSED_OPERATIONS:
            break
    return search.plan is not before


def _smaller_guesses(failure: FailingRun, size: tuple[int, int], allowance_s: float) -> Iterator[Plan]:
    """Yield guesses below `size` (faults, operations) until `allowance_s` is spent. A repeated one gets a new seed."""
    seen: set[bytes] = set()
    for number, guess in enumerate(guesses(failure)):
        faults = len(guess.faults or ())
        operations = len(guess.operations or ())
        if faults <= size[0] and operations <= size[1] and (faults, operations) != size:
            yield reseed(guess, number if (key := digest(guess)) in seen else 0)
            seen.add(key)
            allowance_s -= cost_s(guess)
        allowance_s -= GUESS_OVERHEAD_S
        if allowance_s < 0:
            return


def _delete_groups(search: Search) -> None:
    """Trim the end, which makes all later trials cheaper. Then delete whole fault kinds, nodes, keys and clients."""
    search.try_adopt(edits.with_little_quiet(search.plan))
    trim_end(search)
    search.delete("kinds of faults", edits.kinds(search.plan), edits.with_kinds)
    for count in range(3, search.plan.nodes, 2):  # clusters have an odd number of nodes
        if search.try_adopt(edits.with_nodes(search.plan, count)):
            break
    search.delete("keys", edits.keys(search.plan), edits.with_keys)
    search.delete("clients", edits.clients(search.plan), edits.with_clients)


def _simplify(search: Search) -> None:
    """Apply simplifications until none of the remaining ones keeps the failure."""
    changed = True
    while changed:
        seeds = 1 if draws.is_remembering(search.plan) else SEEDS_MIN
        changed = any(search.try_adopt(candidate, seeds) for candidate in edits.simpler(search.plan, search.started_ns))
    search.report("simpler", search.plan)


def _minimize(search: Search) -> bool:
    """Delete and simplify in rounds. Returns whether the plan stopped changing within `ROUNDS_MAX` rounds."""
    for _ in range(ROUNDS_MAX):
        before = search.plan
        search.delete("faults", edits.faults(search.plan), edits.with_faults)
        search.delete("operations", edits.operations(search.plan), edits.with_operations)
        _simplify(search)
        if not _delete_one(search) and not _delete_fault_pair(search) and search.plan == before:
            return True
    return False


def _forget_draws(search: Search) -> None:
    """Look for a seed that fails without remembered draws, or else minimize them.

    Then delete the elements that this made unnecessary.
    """
    search.forgets = True
    if not draws.is_remembering(search.plan):
        return
    plain = (draws.without_memory(search.plan), draws.with_memory(search.plan, ""))
    seeded = any(search.try_adopt(candidate, FORGETTING_SEEDS) for candidate in plain)
    search.fixed_seeds = 1
    if not seeded:
        search.delete("streams", draws.streams(search.plan), draws.with_streams)
        search.delete("draws", draws.draws(search.plan), draws.with_draws)
    while _delete_one(search):
        pass
    search.report("forgotten", search.plan)


def _is_small(plan: Plan) -> bool:
    """Whether the plan can be read at a glance. A larger one is worth more seeds."""
    return len(plan.faults or ()) <= SMALL_FAULTS and len(plan.operations or ()) <= SMALL_OPERATIONS


def _delete_fault_pair(search: Search) -> bool:
    """Try to delete two faults at once, since one may undo the other. Returns whether that worked."""
    faults = edits.faults(search.plan)
    if len(faults) <= SMALL_FAULTS:
        return False
    kept = ([fault for fault in faults if fault not in (first, second)] for first, second in combinations(faults, 2))
    return any(search.try_adopt(edits.with_faults(search.plan, fewer)) for fewer in kept)


def _delete_one(search: Search) -> bool:
    """Try to delete a single fault or operation. Returns whether that worked."""
    elements: list[edits.Element] = [*edits.faults(search.plan), *edits.operations(search.plan)]
    return any(search.try_adopt(edits.without(search.plan, element)) for element in elements)
