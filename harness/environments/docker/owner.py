"""Checks whether the process that created a container is still running.

Every container and network has a label that identifies its creator by boot id, pid namespace, pid and start time. The
start time is needed because pids are reused.

A process in a container of the same engine also names that container. When the container has ended, so has the process.

Without /proc, as on macOS, a process instead locks one byte of a file in the user's state directory, at the offset of
its pid. Its label names the file and the pid. The kernel releases the lock however the process ends.

Limitations: any other process on another machine or in another namespace cannot be checked, so it counts as alive.
Without /proc, the same applies to a process with another state directory.
"""

from __future__ import annotations

import fcntl
import functools
import os
import re
from contextlib import suppress
from pathlib import Path

import docker.errors
from docker import DockerClient

from splitbrain.base.errors import InfrastructureError
from splitbrain.base.undo_log import choose_state_directory
from splitbrain.harness.environments.docker.engine import connect

PROC = Path("/proc")
LOCK_SCOPE_PREFIX = "lock."
DEAD_STATES = ("Z", "X", "x")
START_TIME_FIELD = 19
"""Field 22 of /proc/PID/stat, counted from 0 after the command's name."""


def identify_this_process() -> str:
    """The label value that identifies this process."""
    scope = _read_pid_scope() or _lock_own_pid()
    process = f"{scope}/{os.getpid()}/{_read_start_time(os.getpid())}"
    container = _find_own_container()
    return f"{container}@{process}" if container else process


def is_alive(owner: str) -> bool:
    """Whether the process that a label names is, or may be, running."""
    container, _, process = owner.rpartition("@")
    if container:
        with connect() as client:
            if not _is_running(client, container):
                return False
    scope, _, rest = process.partition("/")
    pid, _, started = rest.partition("/")
    if scope.startswith(LOCK_SCOPE_PREFIX) and pid.isdigit():
        return _may_hold_lock(scope, int(pid))
    if not scope or scope != _read_pid_scope() or not pid.isdigit():
        return True
    return _read_start_time(int(pid)) == started


@functools.cache
def _find_own_container() -> str:
    """The id of the container that this process runs in; "" if there is none, or if it belongs to another engine."""
    try:
        mounts = (PROC / "self/mountinfo").read_text(errors="replace")
    except OSError:
        return ""
    # The engine mounts this file from the container's own directory.
    mount = re.search(r"/([0-9a-f]{64})/hostname /etc/hostname ", mounts)
    if mount is None:
        return ""
    with suppress(InfrastructureError), connect() as client:
        if _is_running(client, mount[1]):
            return mount[1]
    return ""


def _is_running(client: DockerClient, container: str) -> bool:
    try:
        return bool(client.api.inspect_container(container)["State"]["Running"])
    except docker.errors.NotFound:
        return False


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


@functools.cache
def _open_lock_file() -> tuple[int, str]:
    """The lock file's descriptor, and a scope that differs for every other file, even a copy of this one.

    The descriptor stays open, because closing it would release this process's lock.
    """
    descriptor = os.open(choose_state_directory() / "owners.lock", os.O_RDWR | os.O_CREAT, 0o600)
    status = os.fstat(descriptor)
    return descriptor, f"{LOCK_SCOPE_PREFIX}{status.st_ino}.{status.st_ctime_ns}"


def _lock_own_pid() -> str:
    """Lock this process's byte, and return the lock file's scope; "" if locking is impossible."""
    try:
        descriptor, scope = _open_lock_file()
        fcntl.lockf(descriptor, fcntl.LOCK_SH, 1, os.getpid())
    except (OSError, InfrastructureError):
        return ""
    return scope


def _may_hold_lock(scope: str, pid: int) -> bool:
    if pid == os.getpid():  # a process never conflicts with its own lock
        return True
    try:
        descriptor, own_scope = _open_lock_file()
        if scope != own_scope:
            return True
        fcntl.lockf(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB, 1, pid)
    except (OSError, InfrastructureError):
        return True
    fcntl.lockf(descriptor, fcntl.LOCK_UN, 1, pid)
    return False
