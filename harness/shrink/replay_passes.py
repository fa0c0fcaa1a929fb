"""The fast passes of the shrinker, which replay the failing run's random draws instead of trying many seeds.

Deleting an element normally shifts all later draws, and the failure disappears. So the draws are recorded with their
virtual times and replayed (`randomness/timed_draws.py`). Most unneeded elements can then be deleted at the first
attempt, in large blocks. The end and the start of the run are trimmed first, because that makes all later trials
cheaper.

    pin_draws(search)
    shrink_quickly(search)

Limitations: a failure may also depend on things that are not random, such as the length of a log or the number of
restarts.
"""

from __future__ import annotations

from typing import Final

from splitbrain.harness.shrink import draws, edits
from splitbrain.harness.shrink.search import SEEDS_MIN, PlanSearch

QUICK_ROUNDS: Final = 3


def pin_draws(search: PlanSearch) -> None:
    """Record the draws of the failing run and pin them in the plan. Another seed then changes only new draws."""
    if draws.has_time_keyed_draws(search.plan):
        return
    recorded = search.run_once(draws.with_recording(search.plan))
    if recorded is not None:
        search.try_adopt(draws.with_memory(search.plan, recorded.memory), seeds=1)
    search.report("remembered", search.plan)


def shrink_quickly(search: PlanSearch) -> None:
    """Apply the cheap reductions, most of them with a single seed, until the plan stops changing."""
    search.fixed_seeds = 1
    search.try_adopt(edits.shorten_quiet(search.plan))
    for _ in range(QUICK_ROUNDS):
        before = search.plan
        trim_end(search)
        _trim_start(search)
        search.try_adopt(edits.drop_idle_end(search.plan))
        _keep_witness(search)
        search.delete("faults", edits.list_faults(search.plan), edits.with_faults)
        search.delete("clients", edits.list_clients(search.plan), edits.with_clients)
        search.delete("keys", edits.list_keys(search.plan), edits.with_keys)
        search.delete("operations", edits.list_operations(search.plan), edits.with_operations)
        _compress_time(search)
        if search.plan == before:
            break
    search.fixed_seeds = None


def _compress_time(search: PlanSearch) -> None:
    """Reduce the virtual time. This is worth several seeds, because all later trials get cheaper."""
    search.try_adopt(edits.drop_idle_end(search.plan))
    for step in (edits.close_gaps, edits.start_earlier):
        search.try_adopt(step(search.plan, search.started_ns), SEEDS_MIN)
    while search.try_adopt(edits.halve_start_times(search.plan), SEEDS_MIN):
        pass
    search.report("faster", search.plan)


def _trim_start(search: PlanSearch) -> None:
    """Bisect for the latest start that still fails. The remaining events keep their draws."""
    starts_s = edits.list_start_times(search.plan)
    low = 0
    high = len(starts_s) - 1
    removed_s = 0.0
    while low < high:
        middle = (low + high + 1) // 2
        at_s = starts_s[middle]
        # `starts_s` has the original times, but every accepted cut moves the plan earlier.
        candidate = edits.drop_before(search.plan, at_s - removed_s, search.started_ns)
        if search.try_adopt(candidate, seeds=2):
            low = middle
            removed_s = at_s - edits.SLACK_S
        else:
            high = middle - 1
    search.report("start", search.plan)


def _keep_witness(search: PlanSearch) -> None:
    """Try only the witness's operations; if that passes, try all operations on their keys."""
    if search.failure is None or not search.failure.witness:
        return
    witness = search.failure.witness
    if search.try_adopt(edits.with_operations(search.plan, witness)):
        return
    keys = {op.key for op in witness if isinstance(op.key, str | int)}
    if keys:
        search.try_adopt(edits.with_keys(search.plan, sorted(keys, key=str)))


def trim_end(search: PlanSearch) -> None:
    """Bisect for a short prefix that still fails. Failing is not monotonic, so a shorter one may exist."""
    starts_s = edits.list_start_times(search.plan)
    low = 0
    high = len(starts_s) - 1
    while low < high:
        middle = (low + high) // 2
        if search.try_adopt(edits.drop_after(search.plan, starts_s[middle])):
            high = middle
        else:
            low = middle + 1
    search.report("prefix", search.plan)
