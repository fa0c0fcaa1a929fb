"""Tracks a volume's unsynced directory changes, and undoes some of them on power loss.

    python3 unsynced_names.py /var/tmp/…/n1/disk/data

It watches until it reads a seed, when the server must be gone. Then it undoes directory changes, prints one JSON object
and ends: {"undone": ["the directory wal was not synced: log-2 gone"]}, or {"blind": "why it cannot see syncs"}.

POSIX makes a creation, a rename or a removal durable only when its directory is synced. ext4 does so at any sync, and
so hides a missing one. So this program lists each directory whenever it has changed, and forgets the listings at each
sync of the directory. Each listing that is left is a state that the directory really had after its last sync. An open
descriptor keeps the content of a removed file. The kernel's tracepoints report the syncs, so it does not matter which
process syncs, or how.

Limitations (each loses less than POSIX allows):
- The changes of one directory are kept in their order, and none older than AGE_S_MAX is undone.
- A state that lasted less than POLL_S may be missed.
- A move between directories and the removal of a directory are not undone, nor is anything before them in that
  directory. But a file that was created in one directory and moved to another may be gone, if neither has been synced
  since it was created.
"""

from __future__ import annotations

import contextlib
import ctypes
import errno
import fcntl
import json
import mmap
import os
import platform
import random  # noqa: TID251 - a program of its own, without the harness
import re
import resource
import select
import shutil
import stat
import struct
import sys
import tempfile
import time  # noqa: TID251 - as above
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

AGE_S_MAX = 5.0
"""ext4 commits its journal this often. XFS and Btrfs wait 30 s."""
POLL_S = 0.02
CPU_FRACTION_MAX = 0.05
LISTINGS_MAX = 16
TRACEPOINTS = ("ext4_sync_file_enter", "ext4_sync_fs")
OLDEST_PROBABILITY = 0.6
"""Probability that a directory loses all of its unsynced changes."""

# The names of these constants are the kernel's.
PERF_EVENT_OPEN = {"x86_64": 298, "aarch64": 241, "riscv64": 241}
PERF_TYPE_TRACEPOINT = 2
PERF_FLAG_FD_CLOEXEC = 8
PERF_SAMPLE_RAW = 1 << 10
PERF_RECORD_SAMPLE = 9
PERF_EVENT_IOC_SET_FILTER = 0x40082406
FSOPEN, FSCONFIG, FSMOUNT = 430, 431, 432
FSCONFIG_CMD_CREATE = 6
HEAD_OFFSET, TAIL_OFFSET = 1024, 1032
RING_BYTES = 32 * mmap.PAGESIZE
RECORD_BYTES_MAX = 256
RAW_OFFSET = 12
"""In a sample, the tracepoint's fields follow a header of 8 bytes and a length of 4."""
LIBC = ctypes.CDLL(None, use_errno=True)

Names = dict[str, int]
"""The inode of each name in a directory."""


# ── seeing syncs ─────────────────────────────────────────────────────────────────────────────────────────────────────


class Sync(NamedTuple):
    """The inode of a file or directory that was synced, and that of the directory in which it was."""

    inode: int
    parent: int


EVERYTHING = Sync(0, 0)
"""The whole file system was synced, or we may have missed a sync."""


class Tracepoint:
    """The calls of one tracepoint of ext4 on one device, read with perf_event_open(2). It ends with this process."""

    def __init__(self, name: str, device: int) -> None:
        description = _read_tracefs(f"events/ext4/{name}/format")
        identifier = int(re.findall(r"ID: (\d+)", description)[0])
        fields = re.findall(r"(\w+);\s+offset:(\d+);\s+size:(\d+)", description)
        self._fields = {field: (RAW_OFFSET + int(offset), int(size)) for field, offset, size in fields}
        attributes = struct.pack("IIQQQ", PERF_TYPE_TRACEPOINT, 64, identifier, 1, PERF_SAMPLE_RAW).ljust(64, b"\0")
        only_device = f"dev == {os.major(device) << 20 | os.minor(device)}\0".encode()
        if platform.machine() not in PERF_EVENT_OPEN:
            raise OSError(errno.ENOSYS, f"tracepoints are not read on {platform.machine()}")
        self._rings = []
        for processor in range(os.sysconf("SC_NPROCESSORS_CONF")):
            try:
                event = _call(PERF_EVENT_OPEN[platform.machine()], attributes, -1, processor, -1, PERF_FLAG_FD_CLOEXEC)
            except OSError as error:
                if error.errno == errno.ENODEV:  # the processor is offline
                    continue
                raise
            fcntl.ioctl(event, PERF_EVENT_IOC_SET_FILTER, only_device)
            self._rings.append(mmap.mmap(event, mmap.PAGESIZE + RING_BYTES))

    def read(self) -> Iterator[Sync]:
        """Yield the syncs since the last call."""
        for ring in self._rings:
            (head,) = struct.unpack_from("Q", ring, HEAD_OFFSET)
            (tail,) = struct.unpack_from("Q", ring, TAIL_OFFSET)
            if head == tail:
                continue
            start = mmap.PAGESIZE + tail % RING_BYTES
            records = ring[start : start + head - tail]
            records += ring[mmap.PAGESIZE : mmap.PAGESIZE + head - tail - len(records)]  # the part that wrapped around
            struct.pack_into("Q", ring, TAIL_OFFSET, head)
            (newest_head,) = struct.unpack_from("Q", ring, HEAD_OFFSET)
            if newest_head - tail > RING_BYTES - RECORD_BYTES_MAX:  # it was full
                yield EVERYTHING
            offset = 0
            while offset < len(records):
                kind, _, size = struct.unpack_from("IHH", records, offset)
                record = records[offset : offset + size]
                if kind == PERF_RECORD_SAMPLE and "ino" in self._fields:
                    yield Sync(inode=self._decode(record, "ino"), parent=self._decode(record, "parent"))
                else:
                    yield EVERYTHING
                offset += size

    def _decode(self, record: bytes, field: str) -> int:
        offset, size = self._fields[field]
        return int.from_bytes(record[offset : offset + size], sys.byteorder)


def _read_tracefs(path: str) -> str:
    """Read a file of tracefs through a mount that is attached nowhere, so that none can be left behind."""
    context = _call(FSOPEN, b"tracefs", 0)
    _call(FSCONFIG, context, FSCONFIG_CMD_CREATE, 0, 0, 0)
    return (_path_of(_call(FSMOUNT, context, 0, 0)) / path).read_text()


def _call(number: int, *arguments: int | bytes) -> int:
    """Make a system call for which Python has no function."""
    words = [ctypes.c_long(word) if isinstance(word, int) else word for word in (number, *arguments)]
    result: int = LIBC.syscall(*words)
    if result < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return result


def _path_of(descriptor: int) -> Path:
    return Path("/proc/self/fd", str(descriptor))


# ── remembering and undoing ──────────────────────────────────────────────────────────────────────────────────────────


@dataclass
class Listing:
    """A state of a directory, and when it was first and last seen, on the monotonic clock."""

    names: Names
    first_seen_s: float
    seen_s: float


class Directories:
    """The states that the directories below `top` have had since their last sync, by inode."""

    def __init__(self, top: Path) -> None:
        self._top = top
        self._top_inode = top.stat().st_ino
        self._held = {self._top_inode: os.open(top, os.O_PATH)}
        """A descriptor for each inode of a listing. It keeps the content, and keeps the number from being reused."""
        self._listings: dict[int, list[Listing]] = {self._top_inode: []}
        """By directory, oldest first."""
        self._listed_ns: dict[int, int] = {}
        """By directory, the time of its last change, if its newest listing certainly shows that change."""
        self._parents: dict[int, set[int]] = {}
        """By inode, the directories in which it was seen."""
        self._has_forgotten = False

    def note_sync(self, sync: Sync) -> None:
        """Forget the states that a sync has made impossible."""
        self._parents.setdefault(sync.inode, set()).add(sync.parent)
        for directory in list(self._listings) if sync == EVERYTHING else [sync.inode]:
            if directory in self._listings:
                self._listings[directory] = []
                self._listed_ns.pop(directory, None)
                self._has_forgotten = True

    def scan(self) -> None:
        """List the directories that have changed, and those that are new."""
        done: set[int] = set()
        while waiting := self._listings.keys() - done:
            for directory in waiting:
                with contextlib.suppress(FileNotFoundError):  # a name was removed meanwhile; the next scan retries
                    self._list(directory)
                self._forget_old(self._listings[directory])
            done |= waiting
        if self._has_forgotten:
            self._release()

    def scan_final(self) -> bool:
        """List all directories, now that nothing writes any more. Returns whether one has an earlier state."""
        self._listed_ns.clear()
        self.scan()
        return any(len(listings) > 1 for listings in self._listings.values())

    def undo(self, generator: random.Random) -> list[str]:
        """Put each directory into one of its states, and describe what has changed. Call `scan_final` first."""
        descriptions = []
        for directory, listings in self._listings.items():
            if len(listings) < 2 or os.fstat(self._held[directory]).st_nlink == 0:
                continue
            now = listings[-1].names
            states = [listing.names for listing in listings if self._can_restore(directory, now, listing)]
            state = states[0] if generator.random() < OLDEST_PROBABILITY else generator.choice(states)
            if state != now and self._restore(directory, now, state):
                place = os.path.relpath(_path_of(self._held[directory]).readlink(), self._top.resolve())
                descriptions.append(describe_reverted(place, now, state))
        return descriptions

    def _list(self, directory: int) -> None:
        listings = self._listings[directory]
        descriptor = self._held[directory]
        changed_ns = os.fstat(descriptor).st_ctime_ns
        if self._listed_ns.get(directory) == changed_ns:
            listings[-1].seen_s = time.monotonic()
            return
        is_settled = time.time_ns() - changed_ns > POLL_S * 1e9  # within one tick, a second change leaves no trace
        names = _read_names(descriptor)
        for name, inode in names.items():
            if inode not in self._held and not self._hold(directory, name, inode):
                return
            self._parents.setdefault(inode, set()).add(directory)
        if _read_names(descriptor) != names:  # the directory may never have been in that state
            return
        now_s = time.monotonic()
        if listings and listings[-1].names == names:
            listings[-1].seen_s = now_s
        else:
            listings.append(Listing(names, first_seen_s=now_s, seen_s=now_s))
        if is_settled:
            self._listed_ns[directory] = changed_ns

    def _hold(self, directory: int, name: str, inode: int) -> bool:
        """Open an inode; False if the name now refers to another one."""
        descriptor = os.open(name, os.O_PATH | os.O_NOFOLLOW, dir_fd=self._held[directory])
        status = os.fstat(descriptor)
        if status.st_ino != inode:
            os.close(descriptor)
            return False
        self._held[inode] = descriptor
        if stat.S_ISDIR(status.st_mode):
            self._listings[inode] = []
        return True

    def _forget_old(self, listings: list[Listing]) -> None:
        while len(listings) > 1 and listings[0].seen_s < time.monotonic() - AGE_S_MAX:
            del listings[0]
            self._has_forgotten = True
        if len(listings) > LISTINGS_MAX:  # drop the one that is closest to its predecessor
            inner = range(1, len(listings) - 1)
            del listings[min(inner, key=lambda index: listings[index].seen_s - listings[index - 1].seen_s)]

    def _release(self) -> None:
        """Close the removed files that no listing has, so that their space is free."""
        self._has_forgotten = False
        listed = {self._top_inode}
        for listings in self._listings.values():
            for listing in listings:
                listed.update(listing.names.values())
        for inode in self._held.keys() - listed:
            if os.fstat(self._held[inode]).st_nlink == 0:
                os.close(self._held.pop(inode))
                for facts in (self._listings, self._listed_ns, self._parents):
                    facts.pop(inode, None)

    def _can_restore(self, directory: int, now: Names, listing: Listing) -> bool:
        """Whether a directory can go back to a state without regard to the other directories."""
        state = listing.names
        moved = [inode for _, inode in now.items() ^ state.items() if self._has_moved(inode)]
        if not all(self._was_never_durable(inode, directory, listing) for inode in moved):
            return False
        for inode in set(state.values()) - set(now.values()):
            status = os.fstat(self._held[inode])
            can_be_copied = stat.S_ISREG(status.st_mode) or stat.S_ISLNK(status.st_mode)
            if status.st_nlink > 0 or not can_be_copied:
                return False
        return True

    def _was_never_durable(self, inode: int, directory: int, listing: Listing) -> bool:
        """Whether a file was moved here after this listing, from a directory in which it was never durable."""
        sources = self._parents.get(inode, set()) - {directory}
        is_directory = inode in self._listings
        if is_directory or len(sources) != 1 or inode in listing.names.values():
            return False
        source_listings = self._listings.get(sources.pop())
        if not source_listings:
            return False
        # The source has not been synced since its oldest listing. If that is old enough, the file did not exist then.
        oldest = source_listings[0]
        return inode not in oldest.names.values() and oldest.first_seen_s <= listing.seen_s

    def _has_moved(self, inode: int) -> bool:
        """Whether this inode, or any below it, was seen in two directories."""
        if len(self._parents.get(inode, ())) > 1:
            return True
        listings = self._listings.get(inode)
        return any(map(self._has_moved, listings[-1].names.values())) if listings else False

    def _restore(self, directory: int, now: Names, state: Names) -> bool:
        """Revert a directory to a state. Returns False, and changes nothing, if the disk is too full for that."""
        path = _path_of(self._held[directory])
        present = {inode: name for name, inode in now.items()}
        returning = dict(state.items() - now.items())
        with tempfile.TemporaryDirectory(dir=self._top.parent) as staging:
            try:
                for name, inode in returning.items():
                    if inode not in present:
                        _copy_removed(self._held[inode], Path(staging, name))
                    elif inode not in self._listings:
                        os.link(path / present[inode], Path(staging, name), follow_symlinks=False)
            except OSError as error:
                if error.errno != errno.ENOSPC:
                    raise
                return False
            for name, inode in now.items() - state.items():
                former_names = [former for former, other in returning.items() if other == inode]
                if inode not in self._listings:
                    (path / name).unlink()
                elif former_names:
                    (path / name).rename(Path(staging, former_names[0]))
                else:
                    shutil.rmtree(path / name)
            for name in returning:
                Path(staging, name).rename(path / name)
        return True


def _read_names(descriptor: int) -> Names:
    with os.scandir(_path_of(descriptor)) as entries:
        return {entry.name: entry.inode() for entry in entries}


def _copy_removed(descriptor: int, target: Path) -> None:
    """Make a durable copy of a file or symbolic link that has no name any more."""
    status = os.fstat(descriptor)
    if stat.S_ISLNK(status.st_mode):
        target.symlink_to(os.readlink("", dir_fd=descriptor))
    else:
        shutil.copy2(_path_of(descriptor), target)
        _sync(target)
    os.chown(target, status.st_uid, status.st_gid, follow_symlinks=False)


def _sync(path: Path) -> None:
    descriptor = os.open(path, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def describe_reverted(place: str, now: Names, state: Names) -> str:
    """Describe how a directory differs after it was reverted.

    >>> describe_reverted("wal", {"log": 2, "b": 3, "c": 4}, {"log": 1, "log.tmp": 2})
    'the directory wal was not synced: b and 1 more gone, log.tmp back, log as before'
    """
    changes = {
        "gone": now.keys() - state.keys(),
        "back": state.keys() - now.keys(),
        "as before": {name for name in now.keys() & state.keys() if now[name] != state[name]},
    }
    parts = []
    for change, names in changes.items():
        if names:
            others = f" and {len(names) - 1} more" if len(names) > 1 else ""
            parts.append(f"{min(names)}{others} {change}")
    directory = "the data directory" if place == "." else f"the directory {place}"
    return f"{directory} was not synced: {', '.join(parts)}"


# ── the program ──────────────────────────────────────────────────────────────────────────────────────────────────────


class Watcher:
    """Follows the directories of a volume. Raises OSError if their syncs cannot be seen."""

    def __init__(self, top: Path) -> None:
        self.directories = Directories(top)
        self._mount_point = top.parent
        device = top.stat().st_dev
        self._tracepoints = [Tracepoint(name, device) for name in TRACEPOINTS]
        self._try_sync()

    def watch(self) -> bool:
        """Watch until there is input. Returns whether there is anything to undo."""
        pause_s = 0.0
        while not select.select([sys.stdin], [], [], pause_s)[0]:
            began_s = time.process_time()
            self._read_syncs()  # before the scan, so that every listing that stays was made after the last sync began
            self.directories.scan()
            pause_s = max(POLL_S, (time.process_time() - began_s) / CPU_FRACTION_MAX)
        self._read_syncs()
        if not self.directories.scan_final():
            return False  # and sync nothing: ext4 would commit the sizes of appends, which could then not be torn
        self._try_sync()
        return self.directories.scan_final()

    def _try_sync(self) -> None:
        """Check that syncs are reported. Another program's filter on a tracepoint would hide them."""
        _sync(self._mount_point)
        if self._mount_point.stat().st_ino not in self._read_syncs():
            raise OSError(errno.ENOSYS, "a trial sync was not reported")

    def _read_syncs(self) -> set[int]:
        syncs = {sync for tracepoint in self._tracepoints for sync in tracepoint.read()}
        for sync in syncs:
            self.directories.note_sync(sync)
        return {sync.inode for sync in syncs}


def main(data: str) -> dict[str, list[str] | str]:
    """Watch, undo, and return what to print. `data` lies directly below the mount point."""
    top = Path(data)
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    try:
        watcher = Watcher(top)
        can_undo = watcher.watch()
    except OSError as error:
        return {"blind": str(error.strerror)}
    seed = sys.stdin.readline()
    if not (seed and can_undo):
        return {"undone": []}
    undone = watcher.directories.undo(random.Random(int(seed)))  # noqa: S311 - it is not for secrets
    _sync(top.parent)  # ext4 commits all directory changes with it
    return {"undone": undone}


if __name__ == "__main__":
    sys.stdout.write(json.dumps(main(*sys.argv[1:])) + "\n")
