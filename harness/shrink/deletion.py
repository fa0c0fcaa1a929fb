"""Deletes as many list items as possible, from right to left, in blocks that double on success and halve on failure.

If k of n items are needed, this takes about k log n trials. Starting from the right removes whatever came after the
failure in the first few trials.

>>> kept, trials = delete_all(range(100), lambda some: {3, 50} <= set(some))
>>> kept, trials < 40
([3, 50], True)

The result is 1-minimal: `still_fails` has rejected the deletion of every single remaining item.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import TypeVar

T = TypeVar("T")


def delete_all(items: Iterable[T], still_fails: Callable[[list[T]], bool]) -> tuple[list[T], int]:
    """Delete items in passes until a pass deletes nothing. Returns the remaining items and the number of trials."""
    kept = list(items)
    trials = 0
    while True:
        before = len(kept)
        kept, pass_trials = _delete_blocks(kept, still_fails)
        trials += pass_trials
        if len(kept) == before:
            return kept, trials


def _delete_blocks(items: list[T], still_fails: Callable[[list[T]], bool]) -> tuple[list[T], int]:
    end = len(items)
    trials = 0
    size = max(1, len(items) // 2)
    # `items[end:]` were each tried alone in this pass, and are needed. The next block to try ends at `end`.
    while end > 0:
        size = min(size, end)
        trials += 1
        candidate = items[: end - size] + items[end:]
        if still_fails(candidate):
            items = candidate
            end -= size
            size *= 2
        elif size > 1:
            size //= 2
        else:
            end -= 1
    return items, trials
