"""Chooses how many real runs this machine executes concurrently, based on its CPU load.

A real cluster mostly waits: for an election timeout, for an election, for a fault to end. Shorter waits
would test less, but another cluster can work meanwhile. How many fit depends on the product and on the machine.

Limitations: it reads /proc, so elsewhere the number stays at its minimum. It does not see the load of a Docker engine
on another machine, or the CPU quota of a container.
"""

from __future__ import annotations

import os
import sys
from pathlib import Path
from typing import Final, NamedTuple

from splitbrain.base import clock

WINDOW_S: Final = 3.0
"""The load is averaged over at least this time, which spans a fault and the work after it."""
BUSY_FRACTION_LOW: Final = 0.88
"""If the cores were busy for at most this fraction of the time, one more run starts."""
BUSY_FRACTION_HIGH: Final = 0.98
"""Above this fraction, the next run that finishes is not replaced. On saturated cores, faults come late and
clients cannot reach their rate."""
MEMORY_BYTES_MIN: Final = 3 << 30
"""One more run starts only if this much memory is available."""


class JobRange(NamedTuple):
    """How many runs may execute concurrently, if the machine's load decides."""

    minimum: int
    maximum: int


class Load(NamedTuple):
    """A reading of the machine. The ticks count from its boot, over the cores that this process may use."""

    idle_ticks: int
    all_ticks: int
    available_bytes: int


class Headroom:
    """Follows the load of the machine."""

    def __init__(self, jobs: JobRange) -> None:
        self._range = jobs
        self._jobs = jobs.minimum
        self._load = read_load()
        self._read_s = clock.monotonic_ns() / 1e9

    def count_jobs(self, running: int, starting: int) -> int:
        """Return how many runs should be in progress. It is decided once in each `WINDOW_S`.

        Args:
            running: How many are in progress, and so have caused the load.
            starting: How many of them have not reached their main phase. Their load is unknown, and another run might
                build the same image.
        """
        now_s = clock.monotonic_ns() / 1e9
        if now_s - self._read_s < WINDOW_S:
            return self._jobs
        before = self._load
        after = read_load()
        self._load = after
        self._read_s = now_s
        if before is None or after is None or after.all_ticks <= before.all_ticks:
            return self._jobs

        busy_share = 1 - (after.idle_ticks - before.idle_ticks) / (after.all_ticks - before.all_ticks)
        if busy_share >= BUSY_FRACTION_HIGH or after.available_bytes < MEMORY_BYTES_MIN / 2:
            self._jobs = max(self._range.minimum, running - 1)
        elif busy_share <= BUSY_FRACTION_LOW and after.available_bytes >= MEMORY_BYTES_MIN:
            self._jobs = min(self._range.maximum, max(self._jobs, running if starting else running + 1))
        return self._jobs


def read_load() -> Load | None:
    """Read the kernel's counters; None if it has none."""
    if sys.platform != "linux":
        return None
    try:
        return parse_load(Path("/proc/stat").read_text(), Path("/proc/meminfo").read_text(), os.sched_getaffinity(0))
    except (OSError, ValueError):
        return None


def parse_load(stat: str, meminfo: str, cores: set[int]) -> Load:
    r"""Parse the contents of /proc/stat and /proc/meminfo, for the cores with these numbers.

    Raises:
        ValueError: A line is malformed.

    >>> parse_load("cpu0 1 0 2 30 4 0 0 0 0 0\ncpu1 9 0 9 9 9 0 0 0 0 0", "MemAvailable:  2 kB", {0})
    Load(idle_ticks=30, all_ticks=37, available_bytes=2048)
    """
    names = {f"cpu{number}" for number in cores}
    idle_ticks = 0
    all_ticks = 0
    for line in stat.splitlines():
        name, *fields = line.split()
        if name in names:
            # A core that waits for the disk counts as busy: another cluster would wait for the same disk.
            # Steal time is left out, because a hypervisor also reports it for a core that wakes from idling.
            user, nice, system, idle, disk, irq, softirq = map(int, fields[:7])
            idle_ticks += idle
            all_ticks += user + nice + system + idle + disk + irq + softirq
    _, _, available = meminfo.partition("MemAvailable:")
    kibibytes, *_ = available.split()
    return Load(idle_ticks=idle_ticks, all_ticks=all_ticks, available_bytes=int(kibibytes) * 1024)
