"""Shrinks a failing exact plan until every fault and every operation is needed.

A candidate is accepted if its run shows an anomaly with the same name and guarantee. The passes are:

1. Drop everything after the witness, and replace triggers by fixed times.
2. Guess: try short time windows of the run with many seeds (`window_passes.py`).
3. Replay the run's random draws, trim both ends, and delete faults, clients, keys and operations
   (`replay_passes.py`).
4. With other seeds too, delete fault types, nodes, keys and clients. Then delete faults and operations and simplify
   times, targets and values, until nothing changes.
5. Look for a seed that fails without recorded draws, or else keep as few draws as possible.

Deleting in blocks follows the adaptive deletion of Hypothesis.

Limitations: "minimal" means that no single element could be deleted with the seeds that were tried
(`ShrinkResult.seeds`).
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import asdict, dataclass
from itertools import combinations
from typing import Any, Final

import msgspec

from splitbrain.base import clock
from splitbrain.base.errors import SplitbrainError, UsageError
from splitbrain.base.words import format_count
from splitbrain.harness.planning.test import Test
from splitbrain.harness.runs.cpu_limit import estimate_cost_s
from splitbrain.harness.runs.execute import execute_in_scratch
from splitbrain.harness.runs.finished import FinishedRun
from splitbrain.harness.runs.preparation import prepare_test
from splitbrain.harness.shrink import draws, edits
from splitbrain.harness.shrink.candidates import CandidateRunner, WantedAnomalies
from splitbrain.harness.shrink.failure import FailingRun
from splitbrain.harness.shrink.replay_passes import pin_draws, shrink_quickly, trim_end
from splitbrain.harness.shrink.search import (
    SEEDS_MAX,
    SEEDS_MIN,
    OutOfBudget,
    PlanSearch,
    ReportPass,
    RunPlans,
    hash_plan,
    reseed,
)
from splitbrain.harness.shrink.window_passes import generate_guesses
from splitbrain.plan import Plan
from splitbrain.verdicts.verdict import Anomaly

DETERMINISM_RUNS: Final = 3
"""How often a plan is run, with equal results, before it is shrunk."""
SLOWNESS_MIN: Final = 0.6
"""A lower bound on the slowness. It is measured with an idle run, which is cheaper than a busy one."""
SEEDS_SMALL: Final = 40
"""The most seeds for each deletion from a plan that can be read at a glance."""
GUESSING_SHARE: Final = 0.1
GUESSING_SHARE_MAX: Final = 0.3
GUESSING_RUNS: Final = 10
"""Guessing may take as long as this many full runs, but stays between the two fractions of the time limit above."""
SECOND_GUESSING_SHARE: Final = 0.5
"""If the first guesses found nothing, more are tried until this fraction of the time limit is used."""
GUESSED_OPERATIONS: Final = 40
"""Guessing ends when the plan has at most this many operations."""
FORGETTING_SHARE: Final = 0.1
"""The fraction of the time limit that is reserved for the last pass, which drops the recorded draws."""
FORGETTING_SEEDS: Final = 40
GUESS_OVERHEAD_S: Final = 0.001
"""The cost of building a guess, even if it is not run."""
ROUNDS_MAX: Final = 8
SMALL_FAULTS: Final = 3
SMALL_OPERATIONS: Final = 10
"""A plan with at most this many faults and operations can be read at a glance."""


@dataclass(frozen=True)
class PlanSize:
    """The number of each kind of element in a plan."""

    nodes: int
    clients: int
    keys: int
    faults: int
    operations: int

    @classmethod
    def of(cls, plan: Plan) -> PlanSize:
        """Measure an exact plan."""
        return cls(
            nodes=plan.nodes,
            clients=len(edits.list_clients(plan)),
            keys=len(edits.list_keys(plan)),
            faults=len(edits.list_faults(plan)),
            operations=len(edits.list_operations(plan)),
        )

    def describe(self) -> str:
        """Return a phrase such as "2 operations, 1 fault, 1 client and 3 nodes"."""
        return (
            f"{format_count(self.operations, 'operation')}, {format_count(self.faults, 'fault')}, "
            f"{format_count(self.clients, 'client')} and {format_count(self.nodes, 'node')}"
        )


@dataclass(frozen=True)
class ShrinkResult:
    """The result of shrinking.

    Attributes:
        plan: The smallest failing plan that was found.
        before, after: The sizes of the original and the shrunk plan.
        runs: The number of runs that it took.
        is_minimal: Whether deleting any single element made the failure disappear. False if time ran out first.
        seeds: With how many seeds each deletion was tried.
        seconds: How long it took, on the clock of the time limit.
    """

    plan: Plan
    before: PlanSize
    after: PlanSize
    runs: int
    is_minimal: bool
    seeds: int
    seconds: float

    def to_facts(self, anomaly: Anomaly) -> dict[str, Any]:
        """Return the content of `shrunk.json`. `anomaly` is the one that the shrunk plan shows."""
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
            raise SplitbrainError(f"The run cannot be reproduced: {drawn.result.reason}")
        plan = drawn.exact
    exact_test = _with_plan(test, _without_stop(plan))
    runs = [execute_in_scratch(exact_test) for _ in range(DETERMINISM_RUNS)]
    if len({(finished.digest, finished.history_digest) for finished in runs}) > 1:
        raise SplitbrainError(
            "Two runs of the same plan differ, so nothing can be shrunk. Does it read the real clock?"
        )
    first_run = runs[0]
    if first_run.exact is None:
        raise SplitbrainError(f"The run cannot be reproduced: {first_run.result.reason}")
    if not first_run.anomalies():
        raise UsageError(f"Nothing to shrink: the rerun is {first_run.result.outcome}.")
    return first_run


def shrink_run(
    finished: FinishedRun,
    wanted: WantedAnomalies,
    budget_s: float,
    jobs: int = 1,
    report: ReportPass = lambda _name, _plan: None,
) -> tuple[ShrinkResult, Test]:
    """Find the smallest test that fails like a simulated run.

    Args:
        finished: A run that reached its end, so that it has an exact plan.
        wanted: The anomalies that count as the same failure.
        budget_s: CPU seconds for each worker.
        jobs: The number of worker processes.
    """
    assert finished.exact is not None
    test = finished.test
    plan = _without_stop(finished.exact)
    slowness = _measure_slowness(test, plan)
    with CandidateRunner(test, wanted, slowness, width=jobs) as runner:
        shrunk = shrink(plan, runner, runner.now_ns, budget_s, report, width=jobs)
    return shrunk, _with_plan(test, shrunk.plan)


def _with_plan(test: Test, plan: Plan) -> Test:
    return prepare_test(plan, system=test.system, workload=test.workload)


def _without_stop(exact: Plan) -> Plan:
    """Turn off `stop_on_violation`. A candidate must not stop at another anomaly before it reaches the wanted one."""
    return msgspec.structs.replace(exact, stop_on_violation=False)


def _measure_slowness(test: Test, plan: Plan) -> float:
    """Measure how many times longer than `estimate_cost_s` predicts a run takes on this machine.

    It times a run in which nothing happens, because the bug may have made the failing run slow.
    """
    idle = msgspec.structs.replace(plan, faults=(), operations=(), time_limit_s=1.0)
    began_ns = clock.cpu_ns()
    execute_in_scratch(_with_plan(test, idle))
    elapsed_s = (clock.cpu_ns() - began_ns) / 1e9
    return max(SLOWNESS_MIN, elapsed_s / estimate_cost_s(idle))


# ── the passes ───────────────────────────────────────────────────────────────────────────────────────────────────────


def shrink(
    plan: Plan,
    run_plans: RunPlans,
    now_ns: Callable[[], int],
    budget_s: float,
    report: ReportPass = lambda _name, _plan: None,
    width: int = 1,
) -> ShrinkResult:
    """Find the smallest plan that still fails.

    Args:
        plan: An exact plan that fails.
        run_plans: Runs plans, and says which of them show the same anomaly.
        now_ns: A monotonic clock.
        budget_s: How long the search may take on that clock.
        width: How many plans `run_plans` can run in parallel.
    """
    search = PlanSearch(
        plan=plan,
        run_plans=run_plans,
        now_ns=now_ns,
        budget_s=budget_s * (1 - FORGETTING_SHARE),
        report=report,
        width=width,
    )
    is_minimal = False
    try:
        _drop_after_witness(search)

        # Guesses are short runs. The more a full run costs, the more time they get.
        seconds_per_run = (now_ns() - search.began_ns) / 1e9 / max(1, search.runs)
        guessing_share = GUESSING_RUNS * seconds_per_run / budget_s
        guessing_share = min(GUESSING_SHARE_MAX, max(GUESSING_SHARE, guessing_share))
        has_guessed = _try_guesses(search, guessing_share)

        pin_draws(search)
        shrink_quickly(search)
        if not has_guessed:
            _try_guesses(search, SECOND_GUESSING_SHARE)

        _delete_groups(search)
        is_minimal = _minimize(search)
        # An element may only have seemed necessary because too few seeds were tried without it.
        while is_minimal and search.seeds_min < _find_seed_limit(search.plan):
            search.seeds_min *= 2
            is_minimal = _minimize(search)
    except OutOfBudget:
        if is_minimal:  # a round with twice the seeds timed out, so report the previous round's seeds
            search.seeds_min //= 2

    # The last pass gets the time that was reserved for it.
    search.deadline_ns = search.began_ns + round(budget_s * 1e9)
    try:
        _forget_draws(search)
    except OutOfBudget:
        is_minimal = False
    seeds = search.count_seeds_for(search.plan)
    return ShrinkResult(
        plan=search.plan,
        before=PlanSize.of(plan),
        after=PlanSize.of(search.plan),
        runs=search.runs,
        is_minimal=is_minimal,
        seeds=seeds,
        seconds=(now_ns() - search.began_ns) / 1e9,
    )


def _drop_after_witness(search: PlanSearch) -> None:
    """Drop everything that began after the witness, and replace triggers by fixed times."""
    search.failure = search.run_once(search.plan)
    if search.failure is None:
        return
    if any(fault.scenario for fault in search.plan.faults or ()):
        # A fault in a scenario has no fixed time, but all later steps need one.
        search.try_adopt(search.failure.with_fixed_times(), seeds=1)
    last_s = search.failure.last_s
    if last_s is not None:
        up_to_witness = edits.drop_after(search.failure.exact, last_s)
        search.try_adopt(edits.end_at(up_to_witness, last_s), seeds=1)
    if any(fault.after is not None for fault in search.plan.faults or ()):
        search.try_adopt(search.failure.with_fixed_times(), seeds=1)
    search.report("directly", search.plan)


def _try_guesses(search: PlanSearch, share: float) -> bool:
    """Try guesses, starting again from each one that fails, until `share` of the time limit is used.

    Returns whether the plan got smaller.
    """
    until_ns = search.began_ns + round(search.budget_s * share * 1e9)
    original = search.plan
    while search.failure is not None:
        # After the first success, guessing again is less likely to help.
        allowance_share = GUESSING_SHARE if search.plan is original else GUESSING_SHARE / 2
        guesses = _generate_smaller_guesses(search.failure, search.plan, search.budget_s * allowance_share)
        tried = search.adopt_first_failing(guesses, until_ns)
        if tried is None:
            break
        search.seeds_needed = max(1.0, tried / 4)  # many passing guesses suggest that the failure is rare
        search.report("guess", search.plan)
        if len(search.plan.operations or ()) <= GUESSED_OPERATIONS:
            break
    return search.plan is not original


def _generate_smaller_guesses(failure: FailingRun, current: Plan, allowance_s: float) -> Iterator[Plan]:
    """Yield guesses that are smaller than `current`, until their estimated cost exceeds `allowance_s`."""
    seen: set[bytes] = set()
    for number, guess in enumerate(generate_guesses(failure)):
        if _is_smaller(guess, current):
            guess_hash = hash_plan(guess)
            if guess_hash in seen:  # the guesses come in a cycle, and each repetition gets a new seed
                yield reseed(guess, number)
            else:
                yield guess
            seen.add(guess_hash)
            allowance_s -= estimate_cost_s(guess)
        allowance_s -= GUESS_OVERHEAD_S
        if allowance_s < 0:
            return


def _is_smaller(plan: Plan, other: Plan) -> bool:
    """Whether a plan has fewer faults or fewer operations than another, and more of neither."""
    faults_saved = len(other.faults or ()) - len(plan.faults or ())
    operations_saved = len(other.operations or ()) - len(plan.operations or ())
    return faults_saved >= 0 and operations_saved >= 0 and faults_saved + operations_saved > 0


def _delete_groups(search: PlanSearch) -> None:
    """Trim the end, which makes all later trials cheaper. Then delete whole fault types, nodes, keys and clients."""
    search.try_adopt(edits.shorten_quiet(search.plan))
    trim_end(search)
    search.delete("fault types", edits.list_kinds(search.plan), edits.with_kinds)
    for count in range(3, search.plan.nodes, 2):  # clusters have an odd number of nodes
        if search.try_adopt(edits.with_nodes(search.plan, count)):
            break
    search.delete("keys", edits.list_keys(search.plan), edits.with_keys)
    search.delete("clients", edits.list_clients(search.plan), edits.with_clients)


def _simplify(search: PlanSearch) -> None:
    """Apply simplifications until none of the remaining ones keeps the failure."""
    changed = True
    while changed:
        seeds = 1 if draws.has_time_keyed_draws(search.plan) else SEEDS_MIN
        candidates = edits.generate_simpler(search.plan, search.started_ns)
        changed = any(search.try_adopt(candidate, seeds) for candidate in candidates)
    search.report("simpler", search.plan)


def _minimize(search: PlanSearch) -> bool:
    """Delete and simplify in rounds. Returns whether the plan stopped changing within `ROUNDS_MAX` rounds."""
    for _ in range(ROUNDS_MAX):
        before = search.plan
        search.delete("faults", edits.list_faults(search.plan), edits.with_faults)
        search.delete("operations", edits.list_operations(search.plan), edits.with_operations)
        _simplify(search)
        deleted_more = _delete_one(search) or _delete_fault_pair(search)
        if not deleted_more and search.plan == before:
            return True
    return False


def _forget_draws(search: PlanSearch) -> None:
    """Look for a seed that fails without recorded draws, or else minimize them.

    Then delete the elements that this made unnecessary.
    """
    search.updates_memory = False
    if not draws.has_time_keyed_draws(search.plan):
        return
    without_draws = (draws.without_memory(search.plan), draws.with_memory(search.plan, ""))
    has_found_seed = any(search.try_adopt(candidate, FORGETTING_SEEDS) for candidate in without_draws)
    search.fixed_seeds = 1
    if not has_found_seed:
        search.delete("streams", draws.list_streams(search.plan), draws.with_streams)
        search.delete("draws", draws.list_draws(search.plan), draws.with_draws)
    while _delete_one(search):
        pass
    search.report("forgotten", search.plan)


def _find_seed_limit(plan: Plan) -> int:
    """Return the most seeds with which to try a deletion. A plan that is still large is worth more effort."""
    is_small = len(plan.faults or ()) <= SMALL_FAULTS and len(plan.operations or ()) <= SMALL_OPERATIONS
    return SEEDS_SMALL if is_small else SEEDS_MAX


def _delete_fault_pair(search: PlanSearch) -> bool:
    """Try to delete two faults at once, since one may undo the other. Returns whether that worked."""
    faults = edits.list_faults(search.plan)
    if len(faults) <= SMALL_FAULTS:
        return False
    for pair in combinations(faults, 2):
        others = [fault for fault in faults if fault not in pair]
        if search.try_adopt(edits.with_faults(search.plan, others)):
            return True
    return False


def _delete_one(search: PlanSearch) -> bool:
    """Try to delete a single fault or operation. Returns whether that worked."""
    elements: list[edits.Element] = [*edits.list_faults(search.plan), *edits.list_operations(search.plan)]
    return any(search.try_adopt(edits.without_element(search.plan, element)) for element in elements)
