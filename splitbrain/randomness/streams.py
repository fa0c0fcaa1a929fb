"""Named random streams from one seed.

Each concern (network, disk, clocks, generator, faults, ...) draws from its own stream, whose seed is a hash of
the run's seed and the stream's name. Adding a stream, or drawing more from one, never shifts another: that is what lets
a fault be removed from a run without reshuffling the rest.

    >>> Streams(7).stream("network").random() == Streams(7).stream("network").random()
    True

Draws can be keyed by time, for the shrinker (`timed_draws.py`). That module is imported on demand: this file is also
copied into containers, where it may use only the standard library.
"""

from __future__ import annotations

import hashlib
import random  # the only place that creates generators
from random import Random
from typing import TYPE_CHECKING

from splitbrain.randomness.timed_draws import SequentialRandom, TimeKeyedRandom

if TYPE_CHECKING:
    from collections.abc import Callable

    from splitbrain.randomness.timed_draws import Draws, Memory

__all__ = ["Random", "Streams"]

NUMBERED = ("node/", "blows/")
"""The prefixes of streams whose names may end with the number of a restart or a kill ("blows/").

Names are hashed into the seeds, so renaming a stream would change every simulated run.
"""


class Streams:
    """A family of independent `random.Random`, each named.

    Attributes:
        seed: The seed from which all streams are derived.
    """

    def __init__(self, seed: int) -> None:
        self.seed = seed
        self._streams: dict[str, Random] = {}
        self._now_ns: Callable[[], int] | None = None
        self._remembered: Memory | None = None

    def key_by_time(self, now_ns: Callable[[], int], remembered: Memory) -> None:
        """Make new streams key their draws by time, and replay `remembered`."""
        self._now_ns = now_ns
        self._remembered = remembered

    def remember(self, now_ns: Callable[[], int]) -> None:
        """Make new streams draw sequentially, and record the time of each draw."""
        self._now_ns = now_ns

    def memory(self) -> Memory:
        """Return the draws that were recorded since `remember` or `key_by_time`."""
        memory: dict[str, Draws] = {}
        for name, stream in self._streams.items():
            drawn = getattr(stream, "drawn", None)
            if drawn:
                memory.setdefault(_strip_number(name), {}).update(drawn)
        return memory

    def stream(self, name: str) -> Random:
        """Return the named stream, creating it on first use."""
        if self._remembered is not None:
            name = _strip_number(name)
        if name not in self._streams:
            self._streams[name] = self._create_stream(name)
        return self._streams[name]

    def _create_stream(self, name: str) -> Random:
        seed = self._derive_seed(name)
        if self._now_ns is None:
            return random.Random(seed)
        if self._remembered is None:
            return SequentialRandom(seed, self._now_ns)
        return TimeKeyedRandom(seed, self._now_ns, self._remembered.get(name, {}))

    def _derive_seed(self, name: str) -> int:
        digest = hashlib.sha256(f"{self.seed}/{name}".encode()).digest()
        return int.from_bytes(digest[:8], "big")


def _strip_number(name: str) -> str:
    """Turn "node/n1/2" into "node/n1".

    When draws are keyed by time, the time already separates one restart or kill from the next. Without the number,
    removing one of them does not rename the streams of the others.
    """
    stem, _, number = name.rpartition("/")
    if name.startswith(NUMBERED) and number.isdecimal():
        return stem
    return name
