"""Undo functions for the links, namespaces and directories that a run creates on this machine (see `undo_log.py`).

Each returns whether the resource existed, and ignores a name that does not follow splitbrain's naming scheme.
"""

from __future__ import annotations

import contextlib
import os
import re
import shutil
import signal
import stat
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from splitbrain.base import commands
from splitbrain.base.clock import sleep_s
from splitbrain.base.errors import InfrastructureError
from splitbrain.base.undo_log import UndoEntry

MOUNTS: Final = Path("/proc/self/mountinfo")
RETRIES_S: Final = (0.0, 0.05, 0.2, 0.5)
"""Pauses before each attempt to remove a directory: a process that is being killed may still write to it."""


def remove_link(entry: UndoEntry) -> bool:
    """Delete a network link."""
    name = entry.name
    if not re.fullmatch(r"sb[0-9a-f]{6}\d{1,3}", name) or commands.find_program("ip") is None:
        return False
    return commands.run(["ip", "link", "delete", name]).returncode == 0


def remove_namespace(entry: UndoEntry) -> bool:
    """Kill the processes in a network namespace, such as the packet queue, and delete it."""
    name = entry.name
    if not re.fullmatch(r"splitbrain-[\w.-]+", name) or commands.find_program("ip") is None:
        return False
    for pid in commands.run(["ip", "netns", "pids", name]).stdout.split():
        with contextlib.suppress(ProcessLookupError):
            os.kill(int(pid), signal.SIGKILL)
    return commands.run(["ip", "netns", "delete", name]).returncode == 0


def remove_directory(entry: UndoEntry) -> bool:
    """Remove a directory of this user, after unmounting its file systems and detaching its loop devices."""
    if not re.fullmatch(r"/(?:.*/)?splitbrain-[\w.-]+", entry.name):
        return False
    directory = Path(entry.name)
    try:
        status = directory.lstat()
    except FileNotFoundError:
        return False
    if not stat.S_ISDIR(status.st_mode) or status.st_uid != os.geteuid():
        return False
    directory = directory.resolve()
    for mount_point in list_mounts_below(str(directory)):
        commands.run(["umount", "--lazy", mount_point])
    for device in _find_loop_devices(directory):
        commands.run(["losetup", "--detach", device])
    for pause_s in RETRIES_S:
        sleep_s(pause_s)
        shutil.rmtree(directory, ignore_errors=True)
        if not directory.exists():
            return True
    raise InfrastructureError(f"The directory {directory} could not be removed.")


def list_mounts_below(directory: str) -> list[str]:
    """The mount points at or below a directory, most recent first."""
    if not MOUNTS.exists():
        return []
    prefix = directory.rstrip("/") + "/"
    mount_points = []
    for line in reversed(MOUNTS.read_bytes().splitlines()):
        # "36 35 7:0 / /mnt/my\040disk rw - ext4 ...": the fifth field is the mount point, with octal escapes.
        escaped = line.split(b" ")[4]
        unescaped = re.sub(rb"\\([0-7]{3})", lambda match: bytes([int(match[1], 8)]), escaped)
        mount_point = os.fsdecode(unescaped)
        if f"{mount_point}/".startswith(prefix):
            mount_points.append(mount_point)
    return mount_points


def _find_loop_devices(directory: Path) -> Iterator[str]:
    for file in Path("/sys/block").glob("loop*/loop/backing_file"):
        with contextlib.suppress(OSError):  # it was detached meanwhile
            if file.read_text().startswith(f"{directory}/"):
                device = file.parents[1].name  # /sys/block/loop3/loop/backing_file
                yield f"/dev/{device}"
