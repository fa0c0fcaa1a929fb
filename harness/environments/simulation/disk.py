"""A simulated disk: reads see everything that was written, but only synced data is sure to survive a power loss.

Directory entries ("names") and file contents (`file.py`) each exist in a cached and a durable version, with a list of
the changes since the last sync. On power loss, a random part of each list survives: nothing, everything, or something
in between. So a file can end up empty under its new name, as on a journaling file system.

    disk = SimDisk(Random(1))
    disk.append("log", b"abc")
    disk.lose_power()             # 3, 2, 1 or 0: the bytes that are gone
    disk.read("log")              # FileNotFoundError, b"", b"a", b"ab", b"abc" or one of them with zeros to its size

`sync` makes one file's content and all pending name changes durable, like syncing the file and its directory. The
world's `survivors` and `torn` select the power-loss model. Its `names` decides whether name changes survive in order,
as with a journal, or independently.

Limitations: data never decays, and reads take no time. `disk_failures.py` has the failures of a running disk.
"""

from __future__ import annotations

import errno
import os
import zlib
from collections.abc import Iterable, Sequence
from fnmatch import fnmatchcase
from typing import Final

from splitbrain.harness.environments.disk import validate_path
from splitbrain.harness.environments.simulation.file import PIECE_SURVIVAL_PROBABILITY, SimFile, sample_lost_count
from splitbrain.harness.environments.simulation.world import World
from splitbrain.randomness.streams import Random

CAPACITY_BYTES: Final = 1 << 30
NameChange = tuple[tuple[str, SimFile | None], ...]
"""Paths that change atomically, each with its new file or None. A rename is ((new, file), (old, None))."""


class SimDisk:
    """Implements `splitbrain.interfaces.protocols.Disk`; `random` decides what survives a power loss."""

    def __init__(self, random: Random, capacity_bytes: int = CAPACITY_BYTES, world: World | None = None) -> None:
        self._random = random
        self._capacity_bytes = capacity_bytes
        self._world = World() if world is None else world
        self._used_bytes = 0
        self._names: dict[str, SimFile] = {}
        self._synced_names: dict[str, SimFile] = {}
        self._pending_names: list[NameChange] = []

    def read(self, path: str) -> bytes:
        return bytes(self._find(path).content)

    def append(self, path: str, data: bytes) -> None:
        """On a full disk, append what fits and then raise OSError(ENOSPC)."""
        file = self._find_or_create(path)
        free_bytes = max(0, self._capacity_bytes - self._used_bytes)
        fitting = data[:free_bytes]
        file.change(len(file.content), fitting)
        self._used_bytes += len(fitting)
        if len(fitting) < len(data):
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC), path)

    def write(self, path: str, data: bytes) -> None:
        """Truncate, then append. A power loss can fall between the two."""
        file = self._find_or_create(path)
        self._used_bytes -= len(file.content)
        file.change(0, b"")
        self.append(path, data)

    def truncate(self, path: str, size: int) -> None:
        file = self._find(path)
        length = len(file.content)
        if not 0 <= size <= length:
            raise ValueError(f"{path} has {length} bytes and cannot be truncated to {size}.")
        file.change(size, b"")
        self._used_bytes -= length - size

    def rename(self, old: str, new: str) -> None:
        file = self._find(old)
        if validate_path(new) == old:
            return
        replaced = self._names.get(new)
        if replaced is not None:
            self._used_bytes -= len(replaced.content)
        self._names[new] = file
        del self._names[old]
        self._pending_names.append(((new, file), (old, None)))  # one entry, so that it is atomic

    def remove(self, path: str) -> None:
        self._used_bytes -= len(self._find(path).content)
        del self._names[path]
        self._pending_names.append(((path, None),))

    def sync(self, path: str) -> None:
        """Make the file's content and all pending name changes durable."""
        self._find(path).sync()
        self._commit_names(self._pending_names)

    def fail_sync(self, path: str) -> None:
        """Simulate a failed fsync (see `SimFile.fail_sync`)."""
        self._find(path).fail_sync()

    def list(self) -> list[str]:
        return sorted(self._names)

    def pending_checksum(self, path: str) -> int:
        """A checksum of the file's unsynced changes, for the digest."""
        checksum = 0
        for keep, data in self._find(path).pending:
            checksum = zlib.crc32(data, checksum ^ keep)
        return checksum

    # ── faults ───────────────────────────────────────────────────────────────────────────────────────────────────────

    def lose_power(self) -> int:
        """Discard some or all unsynced changes, and return the number of bytes lost."""
        world = self._world
        self._commit_names(self._sample_surviving_names())
        old_files = self._names.values()
        self._names = dict(self._synced_names)
        lost = 0
        for file in old_files:
            if file not in self._names.values():  # no surviving name refers to it
                lost += len(file.content)
        for path in sorted(self._names):
            lost += self._names[path].lose_power(self._random, world.survivors, world.torn)
        self._used_bytes = sum(len(file.content) for file in self._names.values())
        return lost

    def damage(self, pattern: str, kind: str, amount: int, random: Random) -> str | None:
        """Damage one non-empty file.

        Args:
            pattern: A glob that the file's path must match.
            kind: "truncate" or "bitflip".
            amount: The number of bytes to truncate, or to flip one bit in.
            random: Chooses the file and the bits.

        Returns:
            A description of the damage; None if no file qualifies.
        """
        candidates = [path for path in self.list() if fnmatchcase(path, pattern) and self._names[path].content]
        if not candidates:
            return None
        path = random.choice(candidates)
        file = self._names[path]
        size = len(file.content)
        if kind == "truncate":
            file.change(max(0, size - amount), b"")
            # The damage is durable.
            file.synced = bytearray(file.content)
            file.pending = []
            self._used_bytes -= size - len(file.content)
            return f"{path}: truncated from {size} to {len(file.content)} bytes"

        offsets = sorted(random.sample(range(size), min(amount, size)))
        for offset in offsets:
            bit = 1 << random.randrange(8)
            for content in (file.content, file.synced):
                if offset < len(content):
                    content[offset] ^= bit
        return f"{path}: flipped a bit in byte {', '.join(map(str, offsets))}"

    def _sample_surviving_names(self) -> Sequence[NameChange]:
        pending = self._pending_names
        if self._world.names == "subset":
            return [change for change in pending if self._random.random() >= 1 - PIECE_SURVIVAL_PROBABILITY]
        kept = len(pending) - sample_lost_count(self._random, len(pending))
        return pending[:kept]

    def _commit_names(self, changes: Iterable[NameChange]) -> None:
        for change in changes:
            for path, file in change:
                if file is None:
                    self._synced_names.pop(path, None)
                else:
                    self._synced_names[path] = file
        self._pending_names = []

    def _find(self, path: str) -> SimFile:
        file = self._names.get(validate_path(path))
        if file is None:
            raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), path)
        return file

    def _find_or_create(self, path: str) -> SimFile:
        if validate_path(path) not in self._names:
            file = SimFile()
            self._names[path] = file
            self._pending_names.append(((path, file),))
        return self._names[path]
