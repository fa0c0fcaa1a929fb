"""Rotates the keys of a workload: a few are live, and each is retired after a number of operations.

This keeps each key's history short, so checking stays cheap however long the run is.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from typing import Any

from splitbrain.harness.history.op import NEMESIS, Op
from splitbrain.harness.randomness.streams import Random


@dataclass(frozen=True, slots=True)
class RotatingKeys:
    """Live keys and how many operations each still has.

    Attributes:
        live: The keys in use.
        left: The operations left for each of them.
        limit: The operations that a new key gets.
        made: How many keys were created so far.
    """

    live: tuple[str, ...]
    left: tuple[int, ...]
    limit: int
    made: int

    @classmethod
    def of(cls, count: int, limit: int) -> RotatingKeys:
        """Create `count` keys with up to `limit` operations each, staggered so that they don't retire together."""
        live = tuple(f"k{i}" for i in range(count))
        return cls(live, tuple(limit - (limit * i) // (2 * count) for i in range(count)), limit, count)

    def take(self, random: Random) -> tuple[str, RotatingKeys]:
        """Pick a live key. Returns it and the updated rotation."""
        i = random.randrange(len(self.live))
        key = self.live[i]
        left = self.left[i] - 1
        if left > 0:
            return key, RotatingKeys(self.live, (*self.left[:i], left, *self.left[i + 1 :]), self.limit, self.made)
        live = (*self.live[:i], f"k{self.made}", *self.live[i + 1 :])
        return key, RotatingKeys(live, (*self.left[:i], self.limit, *self.left[i + 1 :]), self.limit, self.made + 1)


def reads_of(events: Sequence[Op], fs: Collection[str]) -> list[Op]:
    """Return a read of each key that one of the functions `fs` was used on."""
    return [Op(f="read", key=key) for key in keys_of(events, fs)]


def keys_of(events: Sequence[Op], fs: Collection[str]) -> list[Any]:
    """Return the keys of the operations whose function is in `fs`, in natural order: k9 before k10."""
    used = {op.key for op in events if op.process != NEMESIS and op.f in fs and op.key is not None}
    return sorted(used, key=lambda key: (len(str(key)), str(key)))
