"""Failures of a running disk, and the disk as a server process sees it.

The nemesis injects and heals some failures (`BreaksDisks`): a full, read-only, slow, hung or failing
disk, one that ignores syncs, or one that fails a single call. Others occur at random, at the rates that the world sets:
an ignored sync, a flipped bit in a read, or a transient error.

A disk call cannot wait in the middle of a callback. So on a slow or hung disk the call completes immediately, and then
the process is blocked: its sends and callbacks are held until the disk would have finished.

The effect hook runs before and after every call, and may kill the process there.

Limitations: listeners do not see reads. The clock does not advance within a callback, so code cannot time its own slow
call.
"""

from __future__ import annotations

import errno
import os
from collections.abc import Callable
from typing import Final, Literal, TypeVar, TypeVarTuple, get_args

from splitbrain.harness.environments.simulation.disk import SimDisk
from splitbrain.harness.environments.simulation.loop import SimLoop
from splitbrain.harness.environments.simulation.process import Killed, Process
from splitbrain.harness.environments.simulation.world import World
from splitbrain.randomness.streams import Random

DiskFault = Literal[
    "full", "read-only", "slow", "hung", "error", "lying-fsync", "write-EIO", "write-ENOSPC", "sync-EIO", "sync-ENOSPC"
]
DISK_FAULTS: Final[frozenset[str]] = frozenset(get_args(DiskFault))
SLOW_NS: Final = 100_000_000
"""How long a slow disk takes for each call."""
FAULT_ERRNOS: Final[dict[str | None, int]] = {"full": errno.ENOSPC, "read-only": errno.EROFS, "error": errno.EIO}
GROWING_CALLS: Final = frozenset({"append", "write"})
SINGLE_FAILURES: Final[dict[str | None, tuple[frozenset[str], int]]] = {
    "write-EIO": (GROWING_CALLS, errno.EIO),
    "write-ENOSPC": (GROWING_CALLS, errno.ENOSPC),
    "sync-EIO": (frozenset({"sync"}), errno.EIO),
    "sync-ENOSPC": (frozenset({"sync"}), errno.ENOSPC),
}
"""The one-shot disk faults: which calls they apply to, and the errno."""

_T = TypeVar("_T")
_Ts = TypeVarTuple("_Ts")


class DiskFailures:
    """The current failures of one host's disk.

    Attributes:
        calls_left: For the failure of a single call, how many such calls are to come, including the one that fails.
        has_misbehaved: Whether it has had one of the world's random failures, which no fault records.
    """

    def __init__(self, random: Random, world: World) -> None:
        self.fault: DiskFault | None = None
        self.calls_left = 1
        self.has_misbehaved = False
        self._random = random
        is_bad = world.bad_disks > 0
        if 0 < world.bad_disks < 1:  # sample only if the outcome is uncertain
            is_bad = random.random() < world.bad_disks
        self._lying_syncs = world.lying_syncs if is_bad else 0.0
        self._flipped_reads = world.flipped_reads if is_bad else 0.0
        self._failed_writes = world.failed_writes if is_bad else 0.0

    def sample_errno(self, call: str) -> int | None:
        """The errno with which a disk call, such as "append", fails this time; None if it succeeds."""
        number = self.find_fault_errno(call)
        if number is not None:
            if self.fault in SINGLE_FAILURES:
                self.calls_left -= 1
                if self.calls_left > 0:
                    return None
                self.fault = None
            return number
        if call in ("append", "write", "sync") and self._misbehaves(self._failed_writes):
            return errno.EIO
        return None

    def find_fault_errno(self, call: str) -> int | None:
        """The errno with which the injected failure rejects a disk call, or None. Uses no randomness."""
        if self.fault in SINGLE_FAILURES:
            calls, number = SINGLE_FAILURES[self.fault]
            return number if call in calls else None
        if self.fault == "full" and call not in GROWING_CALLS:
            return None
        return FAULT_ERRNOS.get(self.fault)

    def ignores_sync(self) -> bool:
        """Whether this sync reports success without doing anything."""
        if self.fault == "lying-fsync":
            return True
        return self._misbehaves(self._lying_syncs)

    def read_back(self, content: bytes) -> bytes:
        """Return the content, possibly with one flipped bit."""
        if not (content and self._misbehaves(self._flipped_reads)):
            return content
        byte, bit = divmod(self._random.randrange(len(content) * 8), 8)
        flipped = bytearray(content)
        flipped[byte] ^= 1 << bit
        return bytes(flipped)

    def _misbehaves(self, probability: float) -> bool:
        if probability and self._random.random() < probability:
            self.has_misbehaved = True
            return True
        return False


class MachineDisk:
    """Implements `interfaces.protocols.Disk` for one process: applies failures, and reports each call as an effect."""

    def __init__(self, loop: SimLoop, disk: SimDisk, process: Process, failures: DiskFailures) -> None:
        self._loop = loop
        self._disk = disk
        self._process = process
        self._failures = failures

    def read(self, path: str) -> bytes:
        return self._call("read", path, self._read, path)

    def append(self, path: str, data: bytes) -> None:
        self._call("append", path, self._disk.append, path, data)

    def write(self, path: str, data: bytes) -> None:
        self._call("write", path, self._disk.write, path, data)

    def truncate(self, path: str, size: int) -> None:
        self._call("truncate", path, self._disk.truncate, path, size)

    def rename(self, old: str, new: str) -> None:
        self._call("rename", new, self._disk.rename, old, new)

    def remove(self, path: str) -> None:
        self._call("remove", path, self._disk.remove, path)

    def sync(self, path: str) -> None:
        self._call("sync", path, self._sync, path)

    def list(self) -> list[str]:
        return self._call("list", "", self._disk.list)

    def _read(self, path: str) -> bytes:
        return self._failures.read_back(self._disk.read(path))

    def _sync(self, path: str) -> None:
        checksum = self._disk.pending_checksum(path)
        if not self._failures.ignores_sync():
            self._disk.sync(path)
        self._loop.trace.add(self._process.number, checksum)

    def _call(self, call: str, path: str, function: Callable[[*_Ts], _T], *args: *_Ts) -> _T:
        process = self._process
        process.report_effect(call, "before", path)
        _raise_if_dead(process)
        if call not in ("read", "list"):
            self._raise_if_failing(call, path)
        if self._loop.recording is not None:
            size = sum(len(arg) for arg in args if isinstance(arg, bytes))
            self._loop.recording.add(self._loop.now_ns(), process.host, "disk", f"{call} {path}".strip(), "", size)
        result = function(*args)
        if self._failures.fault in ("slow", "hung"):
            self._stall()
        process.report_effect(call, "after", path)
        _raise_if_dead(process)
        return result

    def _raise_if_failing(self, call: str, path: str) -> None:
        keeps_data = self._failures.fault in SINGLE_FAILURES  # as on real nodes
        number = self._failures.sample_errno(call)
        if number is None:
            return
        if call == "sync" and number == errno.EIO and not keeps_data:
            self._disk.fail_sync(path)
        raise OSError(number, os.strerror(number), path)

    def _stall(self) -> None:
        """Block the process: for SLOW_NS on a slow disk, and until the repair on a hung one."""
        loop = self._loop
        process = self._process
        loop.block(process)
        if self._failures.fault == "slow":
            until_ns = max(process.blocked_until_ns, loop.now_ns()) + SLOW_NS
            process.blocked_until_ns = until_ns
            loop.call_at_ns(until_ns, self._finish_slow_call, (until_ns,), loop.kernel_context)

    def _finish_slow_call(self, when_ns: int) -> None:
        """Unblock the process, unless a later call has extended its wait or the disk hangs by now."""
        if self._process.blocked_until_ns == when_ns and self._failures.fault != "hung":
            self._loop.release(self._process)


def _raise_if_dead(process: Process) -> None:
    if process.state == "dead":
        raise Killed
