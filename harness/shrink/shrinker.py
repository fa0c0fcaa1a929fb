"""Shrinks a failing exact plan until every fault and every operation is needed.

A candidate is accepted if its run shows an anomaly with the same name and guarantee. The passes are:

1. Drop everything after the witness, and replace triggers by fixed times.
2. Try short time windows of the run with many seeds (`windows`).
3. Replay the run's random draws, trim both ends, and delete faults, clients, keys and operations (`quick`).
4. With other seeds too, delete fault kinds, nodes, keys and clients. Then delete faults and operations and simplify
   times, targets and values, until nothing changes.
5. Look for a seed that fails without remembered draws, or else keep as few draws as possible.

Deleting in blocks follows the adaptive deletion of Hypothesis.

Limits: "minimal" means that no single element could be deleted with the seeds that were tried (`Shrunk.seeds`).
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from itertools import combinations
from typing import Final

from splitbrain.harness.plan import Plan
from splitbrain.harness.runs.cost import cost_s
from splitbrain.harness.shrink import draws, edits
from splitbrain.harness.shrink.failure import Failure
from splitbrain.harness.shrink.replay_passes import remember, shrink_quickly, trim_end
from splitbrain.harness.shrink.searching import SEEDS_MAX, SEEDS_MIN, OutOfBudget, Search, Trials, digest, reseed
from splitbrain.harness.shrink.window_passes import guesses

SEEDS_SMALL: Final = 40
GUESSING_SHARE: Final = 0.1
GUESSING_SHARE_MAX: Final = 0.3
GUESSING_RUNS: Final = 10
"""Guessing may take as long as this many full runs, but stays between the two shares of the budget above."""
GUESSED_OPERATIONS: Final = 40
FORGETTING_SHARE: Final = 0.1
FORGETTING_SEEDS: Final = 40
GUESS_OVERHEAD_S: Final = 0.001
ROUNDS_MAX: Final = 8
SMALL_FAULTS: Final = 3
SMALL_OPERATIONS: Final = 10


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


@dataclass(frozen=True)
class Shrunk:
    """The result of shrinking.

    Attributes:
        plan: The smallest failing plan that was found.
        before, after: The sizes of the original and the shrunk plan.
        runs: The number of runs that it took.
        is_minimal: Whether deleting any single element made the failure disappear. False if the budget ran out first.
        seeds: With how many seeds each deletion was tried.
    """

    plan: Plan
    before: Size
    after: Size
    runs: int
    is_minimal: bool
    seeds: int = 0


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
        share = GUESSING_RUNS * (now_ns() - search.began_ns) / 1e9 / max(1, search.runs) / budget_s
        guessed = _guess(search, min(GUESSING_SHARE_MAX, max(GUESSING_SHARE, share)))
        remember(search)
        shrink_quickly(search)
        if not guessed:
            _guess(search, 5 * GUESSING_SHARE)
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
    seeds = search.seeds(search.plan)
    return Shrunk(search.plan, Size.of(plan), Size.of(search.plan), search.runs, is_minimal, seeds)


def _cut_after_witness(search: Search) -> None:
    """Drop everything that began after the witness, and replace triggers by fixed times."""
    (search.failure,) = search.trials([search.plan])
    search.runs += 1
    if search.failure is None:
        return
    last_s = search.failure.last_s
    if last_s is not None:
        search.take(edits.end_at(edits.cut_after(search.failure.exact, last_s), last_s), 1)
    if any(fault.after is not None for fault in search.plan.faults or ()):
        search.take(search.failure.with_fixed_times(), 1)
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
        tried = search.first(_smaller_guesses(search.failure, size, allowance_s), until_ns)
        if tried is None:
            break
        search.seeds_needed = max(1.0, tried / 4)
        search.report("guess", search.plan)
        if len(search.plan.operations or ()) <= GUESSED_OPERATIONS:
            break
    return search.plan is not before


def _smaller_guesses(failure: Failure, size: tuple[int, int], allowance_s: float) -> Iterator[Plan]:
    """Yield guesses below `size` (faults, operations) until `allowance_s` is spent. A repeated one gets a new seed."""
    seen: set[bytes] = set()
    for number, guess in enumerate(guesses(failure)):
        faults, operations = len(guess.faults or ()), len(guess.operations or ())
        if faults <= size[0] and operations <= size[1] and (faults, operations) != size:
            yield reseed(guess, number if (key := digest(guess)) in seen else 0)
            seen.add(key)
            allowance_s -= cost_s(guess)
        allowance_s -= GUESS_OVERHEAD_S
        if allowance_s < 0:
            return


def _delete_groups(search: Search) -> None:
    """Trim the end, which makes all later trials cheaper. Then delete whole fault kinds, nodes, keys and clients."""
    search.take(edits.with_little_quiet(search.plan))
    trim_end(search)
    search.delete("kinds of faults", edits.kinds(search.plan), edits.with_kinds)
    for count in range(3, search.plan.nodes, 2):
        if search.take(edits.with_nodes(search.plan, count)):
            break
    search.delete("keys", edits.keys(search.plan), edits.with_keys)
    search.delete("clients", edits.clients(search.plan), edits.with_clients)


def _simplify(search: Search) -> None:
    """Apply simplifications until none of the remaining ones keeps the failure."""
    changed = True
    while changed:
        seeds = 1 if draws.is_remembering(search.plan) else SEEDS_MIN
        changed = any(search.take(candidate, seeds) for candidate in edits.simpler(search.plan, search.started_ns))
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
    seeded = any(search.take(candidate, FORGETTING_SEEDS) for candidate in plain)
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
    return any(search.take(edits.with_faults(search.plan, fewer)) for fewer in kept)


def _delete_one(search: Search) -> bool:
    """Try to delete a single fault or operation. Returns whether that worked."""
    elements: list[edits.Element] = [*edits.faults(search.plan), *edits.operations(search.plan)]
    return any(search.take(edits.without(search.plan, element)) for element in elements)
