"""Random draws that depend on the time of the draw instead of on the number of earlier draws.

In a sequential stream, removing one draw shifts all later ones. That makes a failing run hard to shrink: without one
operation, every later message gets a different delay and the failure disappears, whether or not the operation mattered.
Here a draw is the recorded value for its stream and time, or else a hash of both. An event that keeps its time
therefore keeps its random values.

    streams.remember(now_ns)                         # draw sequentially, and record the time of each draw
    text = format_memory(streams.memory())           # "node/n1@5.0=1c0e..."
    streams.key_by_time(now_ns, parse_memory(text))    # replay; draws that were not recorded come from the seed

>>> now_ns = [5]
>>> one, other = (TimeKeyedRandom(7, lambda: now_ns[0], {}) for _ in range(2))
>>> _ = one.random(), one.random()
>>> now_ns[0] = 9
>>> one.random() == other.random()
True

Limitations: slower than a plain generator, about a microsecond a draw.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from random import Random  # noqa: TID251 - only as a base class; streams.py imports this module
from typing import Any, Final

from splitbrain.base.errors import PlanError

MASK: Final = (1 << 64) - 1
GOLDEN: Final = 0x9E3779B97F4A7C15
"""The increment of SplitMix64: 2**64 divided by the golden ratio."""
FLOAT_BITS: Final = 53
FLOATS: Final = 1 << FLOAT_BITS
"""How many different floats `random` returns. One is recorded as its whole multiple of 1 / FLOATS."""

Draws = dict[tuple[int, int], int]
"""One stream's values, keyed by (time in nanoseconds, number of earlier draws at that time)."""
Memory = Mapping[str, Draws]
"""Recorded draws by stream name."""


class _RecordingRandom(Random):
    """Base class of generators that record their draws in `drawn`."""

    def __init__(self, seed: int, now_ns: Callable[[], int]) -> None:
        self._now_ns = now_ns
        self._last_key = (-1, 0)
        self.drawn: Draws = {}
        super().__init__(seed)

    def _next_key(self) -> tuple[int, int]:
        now_ns = self._now_ns()
        last_ns, turn = self._last_key
        if now_ns == last_ns:
            self._last_key = (now_ns, turn + 1)
        else:
            self._last_key = (now_ns, 0)
        return self._last_key


class SequentialRandom(_RecordingRandom):
    """Draws the same sequence as `random.Random`, and records it."""

    def random(self) -> float:
        number = super().random()
        self.drawn[self._next_key()] = int(number * FLOATS)
        return number

    def getrandbits(self, k: int, /) -> int:
        bits = super().getrandbits(k)
        self.drawn[self._next_key()] = bits
        return bits


class TimeKeyedRandom(_RecordingRandom):
    """Returns the recorded value for the current time, or else a hash of the seed and the time."""

    def __init__(self, seed: int, now_ns: Callable[[], int], remembered: Mapping[tuple[int, int], int]) -> None:
        self._remembered = remembered
        super().__init__(seed, now_ns)

    def seed(self, a: Any = None, version: int = 2) -> None:
        """Change the integer seed of the draws that were not recorded."""
        self.gauss_next = None
        self._salt = int(a or 0) & MASK

    def random(self) -> float:
        return self._draw(FLOAT_BITS) / FLOATS

    def getrandbits(self, k: int, /) -> int:
        return self._draw(k) if k > 0 else 0

    def _draw(self, bits: int) -> int:
        key = self._next_key()
        number = self._remembered.get(key)
        if number is None or number >> bits:  # a recorded value with too many bits was drawn for something else
            number = self._hash(key, bits)
        self.drawn[key] = number
        return number

    def _hash(self, key: tuple[int, int], bits: int) -> int:
        """Hash the seed, the time and the turn to a number of `bits` bits."""
        at_ns, turn = key
        state = _mix((self._salt ^ (at_ns * GOLDEN)) & MASK)
        state = _mix((state + (turn + 1) * GOLDEN) & MASK)
        number = state
        width = 64
        while width < bits:
            state = _mix((state + GOLDEN) & MASK)
            number = (number << 64) | state
            width += 64
        return number >> (width - bits)


def _mix(bits: int) -> int:
    """Scramble 64 bits with the finalizer of SplitMix64 (Steele, Lea and Flood, OOPSLA 2014)."""
    bits = ((bits ^ (bits >> 30)) * 0xBF58476D1CE4E5B9) & MASK
    bits = ((bits ^ (bits >> 27)) * 0x94D049BB133111EB) & MASK
    return bits ^ (bits >> 31)


def format_memory(memory: Memory) -> str:
    """Format each draw as NAME@NS.TURN=HEX, omitting NAME@ while it stays the same."""
    parts = []
    for name in sorted(memory):
        prefix = f"{name}@"
        for (at_ns, turn), number in sorted(memory[name].items()):
            parts.append(f"{prefix}{at_ns}.{turn}={number:x}")
            prefix = ""
    return " ".join(parts)


def parse_memory(text: str) -> dict[str, Draws]:
    """Parse the output of `format_memory`; raises PlanError for a malformed draw."""
    memory: dict[str, Draws] = {}
    draws: Draws = {}
    for part in text.split():
        name, _, draw = part.rpartition("@")
        if name:
            draws = memory.setdefault(name, {})
        timestamp, _, number = draw.partition("=")
        at_ns, _, turn = timestamp.partition(".")
        try:
            draws[int(at_ns), int(turn)] = int(number, 16)
        except ValueError:
            raise PlanError(
                f"The simulated world's recorded draws must be NAME@NANOSECONDS.TURN=HEX ..., found {part!r}."
            ) from None
    return memory


Skip = tuple[int, int]
"""Time that shrinking removed, as (after_ns, skipped_ns): from after_ns on, draws add skipped_ns to their time."""


def undo_skips(skips: Sequence[Skip], now_ns: Callable[[], int]) -> Callable[[], int]:
    """Wrap a clock so that it shows the time of the original run, before the skips were removed."""
    if not skips:
        return now_ns

    def time_ns() -> int:
        at_ns = now_ns()
        return at_ns + sum(skipped_ns for after_ns, skipped_ns in skips if after_ns <= at_ns)

    return time_ns


def with_skip(skips: Sequence[Skip], at_ns: int, skipped_ns: int) -> list[Skip]:
    """Add a skip, and move later skips earlier by its length.

    Args:
        skips: The existing skips.
        at_ns: The end of the removed interval.
        skipped_ns: Its length.

    >>> with_skip([(100, 5), (900, 5)], 500, 300)
    [(100, 5), (200, 300), (600, 5)]
    """
    start_ns = at_ns - skipped_ns
    moved = [(start_ns, skipped_ns)]
    for after_ns, length_ns in skips:
        if after_ns > start_ns:  # one inside the removed interval moves to its start
            after_ns = max(start_ns, after_ns - skipped_ns)
        moved.append((after_ns, length_ns))
    return sorted(moved)


def format_skips(skips: Sequence[Skip]) -> str:
    """Format skips as `parse_skips` reads them."""
    return ",".join(f"{after_ns}+{skipped_ns}" for after_ns, skipped_ns in skips)


def parse_skips(text: str) -> list[Skip]:
    """Parse "NANOSECONDS+NANOSECONDS,..."; raises PlanError if it is malformed."""
    skips = []
    for part in text.split(","):
        if not part:
            continue
        after_ns, _, skipped_ns = part.partition("+")
        if not after_ns.isdecimal() or not skipped_ns.isdecimal():
            raise PlanError(f"The simulated world's skips must be NANOSECONDS+NANOSECONDS,..., found {text!r}.")
        skips.append((int(after_ns), int(skipped_ns)))
    return skips
