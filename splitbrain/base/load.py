"""Reads the CPU load and the available memory of this machine.

Limitations: only on Linux. It does not see a Docker engine on another machine, or the CPU quota of a container.
"""

from __future__ import annotations

import os
import sys
from pathlib import Path
from typing import Final, NamedTuple

BUSY_FRACTION_HIGH: Final = 0.98
"""From this fraction on, the cores are saturated: faults come late, and clients cannot reach their rate."""


class Load(NamedTuple):
    """A reading of the machine. The ticks count from its boot, over the cores that this process may use."""

    idle_ticks: int
    all_ticks: int
    available_bytes: int


def measure_busy_fraction(before: Load | None, after: Load | None) -> float | None:
    """Return the fraction of the time between two readings in which the cores were busy; None if it is unknown."""
    if before is None or after is None or after.all_ticks <= before.all_ticks:
        return None
    return 1 - (after.idle_ticks - before.idle_ticks) / (after.all_ticks - before.all_ticks)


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
