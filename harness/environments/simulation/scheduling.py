"""Schedulers, which choose the next ready callback.

asyncio runs callbacks first in, first out, and so does the default scheduler (`fifo`, a plain deque). In a real
cluster, work that becomes ready on several machines at once runs in any order. Two other queues model that:

- `RandomQueue` picks at random. The callbacks of one owner (a task or a connection) keep their order.
- `PctQueue` is the scheduler of Burckhardt et al. (ASPLOS 2010). Each owner gets a random priority, and the ready owner
  with the highest priority runs. At d - 1 random steps, the running owner drops below all others. In a run with k steps
  and n owners, it hits a bug that needs d ordering constraints with probability at least 1 / (n k^(d-1)).

Both draw from the stream "callbacks".

Limits: callbacks of the same plain function share one owner. The cost grows with the number of ready callbacks.
"""

from __future__ import annotations

import contextlib
import weakref
from collections import deque
from typing import Any, Final

from splitbrain.harness.environments.simulation.handles import Due
from splitbrain.harness.environments.simulation.world import World
from splitbrain.harness.randomness.streams import Random

PRIORITIES: Final = 1 << 20
WINDOW: Final = 64
"""Schedulers choose among this many of the oldest ready callbacks, which bounds the cost of a choice."""


ReadyQueue = deque[Due]
"""The loop takes the next callback with `popleft`, which schedulers override."""


def ready_queue(world: World, random: Random) -> ReadyQueue:
    """Create the queue for the world's scheduler."""
    if world.scheduler == "random":
        return RandomQueue(random)
    if world.scheduler == "pct":
        return PctQueue(random, world.pct_depth, world.pct_steps)
    return deque[Due]()


def owner_of(due: Due) -> Any:
    """The object that a callback is bound to, or else the function itself."""
    callback = due._callback
    return getattr(callback, "__self__", None) or callback


class RandomQueue(ReadyQueue):
    """Picks a random callback, and runs the oldest one with the same owner."""

    def __init__(self, random: Random) -> None:
        self._random = random

    def popleft(self) -> Due:
        count = min(len(self), WINDOW)
        if count == 1:
            return self.pop()
        owner = owner_of(self[self._random.randrange(count)])
        index, chosen = next((index, due) for index, due in enumerate(self) if owner_of(due) is owner)
        del self[index]
        return chosen


class PctQueue(ReadyQueue):
    """Runs the oldest callback of the owner with the highest priority."""

    def __init__(self, random: Random, depth: int, steps: int) -> None:
        self._random = random
        self._priorities: weakref.WeakKeyDictionary[Any, int] = weakref.WeakKeyDictionary()
        self._changes: dict[int, int] = {}
        for number in range(1, depth):
            step = random.randrange(steps)
            if step:  # 0, the mildest, is no change
                self._changes[step] = -number
        self._step = 0

    def popleft(self) -> Due:
        self._step += 1
        best = 0
        highest = -1 << 30
        for index in range(min(len(self), WINDOW)):
            priority = self._priority(self[index])
            if priority > highest:
                best = index
                highest = priority
        chosen = self[best]
        del self[best]
        if self._step in self._changes:
            self._set(owner_of(chosen), self._changes[self._step])
        return chosen

    def _priority(self, due: Due) -> int:
        owner = owner_of(due)
        try:
            known = self._priorities.get(owner)
        except TypeError:  # without weak references, an owner cannot keep a priority
            return 0
        if known is None:
            known = PRIORITIES - 1 - self._random.randrange(PRIORITIES)
            self._set(owner, known)
        return known

    def _set(self, owner: Any, priority: int) -> None:
        with contextlib.suppress(TypeError):
            self._priorities[owner] = priority
