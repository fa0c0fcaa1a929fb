"""The fast passes of the shrinker, which replay the failing run's random draws instead of trying many seeds.

Deleting an element normally shifts all later draws, and the failure disappears. So the draws are recorded with their
virtual times and replayed (`randomness/moments.py`). Most unneeded elements can then be deleted at the first attempt,
in large blocks. The end and the start of the run are trimmed first, because that makes all later trials cheaper.

    remember(search)
    shrink_quickly(search)

Limits: a failure may also depend on things that are not random, such as the length of a log or the number of restarts.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from splitbrain.harness.shrink import draws, edits

if TYPE_CHECKING:
    from splitbrain.harness.shrink.shrinker import Search

SEEDS_MIN: Final = 5
"""The fewest seeds to try for a candidate whose draws are not replayed."""
QUICK_ROUNDS: Final = 3


def remember(search: Search) -> None:
    """Record the draws of the failing run and pin them in the plan. Another seed then changes only new draws."""
    if draws.is_remembering(search.plan):
        return
    (noted,) = search.trials([draws.with_recording(search.plan)])
    search.runs += 1
    if noted is not None:
        search.try_adopt(draws.with_memory(search.plan, noted.memory), 1)
    search.report("remembered", search.plan)


def shrink_quickly(search: Search) -> None:
    """Apply the cheap reductions, most of them with a single seed, until the plan stops changing."""
    search.fixed_seeds = 1
    search.try_adopt(edits.with_little_quiet(search.plan))
    for _ in range(QUICK_ROUNDS):
        before = search.plan
        trim_end(search)
        _trim_start(search)
        search.try_adopt(edits.shorter(search.plan))
        _keep_witness(search)
        search.delete("faults", edits.faults(search.plan), edits.with_faults)
        search.delete("clients", edits.clients(search.plan), edits.with_clients)
        search.delete("keys", edits.keys(search.plan), edits.with_keys)
        search.delete("operations", edits.operations(search.plan), edits.with_operations)
        _compress_time(search)
        if search.plan == before:
            break
    search.fixed_seeds = None


def _compress_time(search: Search) -> None:
    """Reduce the virtual time. This is worth several seeds, because all later trials get cheaper."""
    search.try_adopt(edits.shorter(search.plan))
    for step in (edits.close_gaps, edits.start_earlier):
        search.try_adopt(step(search.plan, search.started_ns), SEEDS_MIN)
    while search.try_adopt(edits.denser(search.plan), SEEDS_MIN):
        pass
    search.report("faster", search.plan)


def _trim_start(search: Search) -> None:
    """Bisect for the latest start that still fails. The remaining events keep their draws."""
    moments = edits.times(search.plan)
    low = 0
    high = len(moments) - 1
    removed_s = 0.0
    while low < high:
        middle = (low + high + 1) // 2
        started_ns = search.started_ns
        at_s = moments[middle]
        # `moments` has the original times, but every accepted cut moves the plan earlier.
        if search.try_adopt(edits.cut_before(search.plan, at_s - removed_s, started_ns), 2):
            low = middle
            removed_s = at_s - edits.SLACK_S
        else:
            high = middle - 1
    search.report("start", search.plan)


def _keep_witness(search: Search) -> None:
    """Try only the witness's operations; if that passes, try all operations on their keys."""
    witness = () if search.failure is None else search.failure.witness
    keys = {op.key for op in witness if isinstance(op.key, str | int)}
    if witness and not search.try_adopt(edits.with_operations(search.plan, witness)) and keys:
        search.try_adopt(edits.with_keys(search.plan, sorted(keys, key=str)))


def trim_end(search: Search, seeds: int | None = None) -> None:
    """Bisect for a short prefix that still fails. Failing is not monotonic, so a shorter one may exist."""
    moments = edits.times(search.plan)
    low = 0
    high = len(moments) - 1
    while low < high:
        middle = (low + high) // 2
        if search.try_adopt(edits.cut_after(search.plan, moments[middle]), seeds):
            high = middle
        else:
            low = middle + 1
    search.report("prefix", search.plan)
