"""Schedulers, which choose the next ready callback.

asyncio runs callbacks first in, first out, and so does the default scheduler (`fifo`, a plain deque). In a real
cluster, work that becomes ready on several machines simultaneously runs in any order. Two other queues model that:

- `RandomQueue` picks at random. The callbacks of one owner (a task or a connection) keep their order.
- `PctQueue` is the scheduler of Burckhardt et al. (ASPLOS 2010). Each owner gets a random priority, and the ready owner
  with the highest priority runs. At d - 1 random steps, the running owner drops below all others. In a run with k steps
  and n owners, it finds a bug that needs d ordering constraints with probability at least 1 / (n k^(d-1)).

Both draw from the stream "callbacks".

Limitations: callbacks of the same plain function share one owner. The cost grows with the number of ready callbacks.
"""

from __future__ import annotations

import contextlib
import weakref
from collections import deque
from typing import Any, Final

from splitbrain.harness.environments.simulation.handles import ReadyHandle
from splitbrain.harness.environments.simulation.world import World
from splitbrain.randomness.streams import Random

PRIORITIES: Final = 1 << 20
"""PCT samples priorities from 0 to PRIORITIES - 1. A demoted owner gets a negative one."""
BELOW_ALL_PRIORITIES: Final = -(1 << 30)
WINDOW: Final = 64
"""Schedulers choose among this many of the oldest ready callbacks, which bounds the cost of a choice."""


ReadyQueue = deque[ReadyHandle]
"""The loop takes the next callback with `popleft`, which schedulers override."""


def make_ready_queue(world: World, random: Random) -> ReadyQueue:
    """Create the queue for the world's scheduler."""
    if world.scheduler == "random":
        return RandomQueue(random)
    if world.scheduler == "pct":
        return PctQueue(random, world.pct_depth, world.pct_steps)
    return deque[ReadyHandle]()


def find_owner(handle: ReadyHandle) -> Any:
    """The object that a callback is bound to, or else the function itself."""
    callback = handle._callback
    return getattr(callback, "__self__", None) or callback


class RandomQueue(ReadyQueue):
    """Picks a random callback, and runs the oldest one with the same owner."""

    def __init__(self, random: Random) -> None:
        self._random = random

    def popleft(self) -> ReadyHandle:
        count = min(len(self), WINDOW)
        if count == 1:
            return self.pop()
        owner = find_owner(self[self._random.randrange(count)])
        index = 0
        while find_owner(self[index]) is not owner:
            index += 1
        chosen = self[index]
        del self[index]
        return chosen


class PctQueue(ReadyQueue):
    """Runs the oldest callback of the owner with the highest priority."""

    def __init__(self, random: Random, depth: int, steps: int) -> None:
        self._random = random
        self._priorities: weakref.WeakKeyDictionary[Any, int] = weakref.WeakKeyDictionary()
        self._demotions: dict[int, int] = {}  # step → the new priority of the owner that runs at that step
        for number in range(1, depth):
            step = random.randrange(steps)
            if step:  # steps count from 1, so a draw of 0 means no demotion
                self._demotions[step] = -number
        self._step = 0

    def popleft(self) -> ReadyHandle:
        self._step += 1
        best = 0
        highest = BELOW_ALL_PRIORITIES
        for index in range(min(len(self), WINDOW)):
            priority = self._get_or_sample_priority(self[index])
            if priority > highest:
                best = index
                highest = priority
        chosen = self[best]
        del self[best]
        if self._step in self._demotions:
            self._set_priority(find_owner(chosen), self._demotions[self._step])
        return chosen

    def _get_or_sample_priority(self, handle: ReadyHandle) -> int:
        owner = find_owner(handle)
        try:
            priority = self._priorities.get(owner)
        except TypeError:  # without weak references, an owner cannot keep a priority
            return 0
        if priority is None:
            priority = PRIORITIES - 1 - self._random.randrange(PRIORITIES)
            self._set_priority(owner, priority)
        return priority

    def _set_priority(self, owner: Any, priority: int) -> None:
        with contextlib.suppress(TypeError):
            self._priorities[owner] = priority
