"""Chooses how many real runs this machine executes concurrently, based on its CPU load.

A real cluster mostly waits: for an election timeout, for an election, for a fault to end. Shorter waits
would test less, but another cluster can work meanwhile. How many fit depends on the product and on the machine.

Limitations: where the load cannot be read (`splitbrain/base/load.py`), the number stays at its minimum.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from splitbrain.base import clock
from splitbrain.base.load import BUSY_FRACTION_HIGH, measure_busy_fraction, read_load

WINDOW_S: Final = 3.0
"""The load is averaged over at least this time, which spans a fault and the work after it."""
BUSY_FRACTION_LOW: Final = 0.88
"""If the cores were busy for at most this fraction of the time, one more run starts."""
MEMORY_BYTES_MIN: Final = 3 << 30
"""One more run starts only if this much memory is available."""


class JobRange(NamedTuple):
    """How many runs may execute concurrently, if the machine's load decides."""

    minimum: int
    maximum: int


class Headroom:
    """Follows the load of the machine."""

    def __init__(self, jobs: JobRange) -> None:
        self._range = jobs
        self._jobs = jobs.minimum
        self._was_saturated = False
        self._load = read_load()
        self._read_s = clock.monotonic_ns() / 1e9

    def count_jobs(self, running: int, starting: int) -> int:
        """Return how many runs should be in progress. It is decided once in each `WINDOW_S`.

        Args:
            running: How many are in progress, and so have caused the load.
            starting: How many of them have been starting for over `WINDOW_S`. The load of their main phase is unknown,
                and another run might build the same image.
        """
        now_s = clock.monotonic_ns() / 1e9
        if now_s - self._read_s < WINDOW_S:
            return self._jobs
        before = self._load
        after = read_load()
        self._load = after
        self._read_s = now_s
        busy_share = measure_busy_fraction(before, after)
        if after is None or busy_share is None:
            return self._jobs

        # Every run saturates the CPUs briefly, when it starts and when it ends.
        is_saturated = busy_share >= BUSY_FRACTION_HIGH
        stays_saturated, self._was_saturated = is_saturated and self._was_saturated, is_saturated
        if stays_saturated or after.available_bytes < MEMORY_BYTES_MIN / 2:
            self._jobs = max(self._range.minimum, running - 1)
        elif busy_share <= BUSY_FRACTION_LOW and after.available_bytes >= MEMORY_BYTES_MIN:
            self._jobs = min(self._range.maximum, max(self._jobs, running if starting else running + 1))
        elif not is_saturated:
            self._jobs = max(self._jobs, running)
        return self._jobs
