"""Rotates the keys of a workload: a few are live, and each is retired after a number of operations.

This keeps each key's history short, so checking stays cheap however long the run is.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from typing import Any

from splitbrain.history.op import NEMESIS, Op
from splitbrain.randomness.streams import Random


@dataclass(frozen=True, slots=True)
class RotatingKeys:
    """The live keys, and how many operations each still has.

    Attributes:
        live: The keys in use, such as ("k0", "k3").
        operations_left: For each of them, how many more operations it gets.
        limit: How many operations a new key gets.
        created: How many keys were created so far.
    """

    live: tuple[str, ...]
    operations_left: tuple[int, ...]
    limit: int
    created: int

    @classmethod
    def of(cls, count: int, limit: int) -> RotatingKeys:
        """Create `count` keys. They get between `limit` and half as many operations, so they don't retire together."""
        return cls(
            live=tuple(f"k{number}" for number in range(count)),
            operations_left=tuple(limit - (limit * number) // (2 * count) for number in range(count)),
            limit=limit,
            created=count,
        )

    def take(self, random: Random) -> tuple[str, RotatingKeys]:
        """Pick a live key for one operation. Returns it and the updated rotation."""
        slot = random.randrange(len(self.live))
        key = self.live[slot]
        live = self.live
        created = self.created
        operations_left = list(self.operations_left)
        operations_left[slot] -= 1
        if operations_left[slot] <= 0:
            live = (*live[:slot], f"k{created}", *live[slot + 1 :])
            operations_left[slot] = self.limit
            created += 1
        return key, RotatingKeys(live=live, operations_left=tuple(operations_left), limit=self.limit, created=created)


def list_reads(events: Sequence[Op], fs: Collection[str]) -> list[Op]:
    """List a read of each key that one of the functions `fs` was used on."""
    return [Op(f="read", key=key) for key in list_keys(events, fs)]


def list_keys(events: Sequence[Op], fs: Collection[str]) -> list[Any]:
    """List the keys that one of the functions `fs` was used on, in natural order."""
    return sort_naturally({op.key for op in events if op.process != NEMESIS and op.f in fs and op.key is not None})


def sort_naturally(keys: Collection[Any]) -> list[Any]:
    """Sort keys so that k9 comes before k10."""
    return sorted(keys, key=lambda key: (len(str(key)), str(key)))
