"""Finds out whether the process that made a container is still running.

Every container and network has a label that identifies its creator by boot id, pid namespace, pid and start time. The
start time is needed because pids are reused.

Limits: a process on another machine or in another namespace cannot be checked, so it counts as alive. So does every
process on a machine without /proc.
"""

from __future__ import annotations

import os
from pathlib import Path

PROC = Path("/proc")
DEAD_STATES = ("Z", "X", "x")
START_TIME_FIELD = 19
"""Field 22 of /proc/PID/stat, counted from 0 after the command's name."""


def identify_this_process() -> str:
    """The label value that identifies this process."""
    return f"{_read_pid_scope()}/{os.getpid()}/{_read_start_time(os.getpid())}"


def is_alive(owner: str) -> bool:
    """Whether the process that a label names is, or may be, running."""
    scope, _, rest = owner.partition("/")
    pid, _, started = rest.partition("/")
    if not scope or scope != _read_pid_scope() or not pid.isdigit():
        return True
    return _read_start_time(int(pid)) == started


def _read_pid_scope() -> str:
    """The boot id and pid namespace; "" if they cannot be read."""
    try:
        boot = (PROC / "sys/kernel/random/boot_id").read_text().strip()
        namespace = str((PROC / "self/ns/pid").readlink())
    except OSError:
        return ""
    return f"{boot}.{namespace.removeprefix('pid:')}"


def _read_start_time(pid: int) -> str:
    """When a process started, in clock ticks since boot; "" for a missing or zombie process."""
    try:
        fields = (PROC / str(pid) / "stat").read_text().rpartition(")")[2].split()
    except OSError:
        return ""
    if fields[0] in DEAD_STATES:
        return ""
    return fields[START_TIME_FIELD]
