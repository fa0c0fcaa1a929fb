"""A node's real disk: the files below one directory, with real fsync calls.

The real counterpart of the simulated disk. It runs inside the containers too, so it needs nothing but the standard
library. A name becomes durable only when its directory is synced, which is why `sync` syncs both.

    disk = RealDisk(Path("/var/lib/node"))
    disk.append("log-1", b"...")
    disk.sync("log-1")

Limitations: one process at a time; symbolic links below the directory are followed without any check.
"""

from __future__ import annotations

import functools
import os
from pathlib import Path, PurePosixPath


@functools.lru_cache(maxsize=1024)
def validate_path(path: str) -> str:
    """Return the path if it is normalized, relative and inside the disk; raise ValueError otherwise."""
    parsed = PurePosixPath(path)
    is_normalized = str(parsed) == path  # false for "", "./a", "a//b" and "a/"
    if not is_normalized or parsed.is_absolute() or ".." in parsed.parts:
        raise ValueError(f"{path!r} is not a valid path on this disk: use a relative, '/'-separated path without '..'.")
    return path


class RealDisk:
    """Implements `splitbrain.interfaces.protocols.Disk`."""

    def __init__(self, root: Path) -> None:
        self._root = root

    def read(self, path: str) -> bytes:
        return self._resolve(path).read_bytes()

    def append(self, path: str, data: bytes) -> None:
        with self._prepare(path).open("ab") as file:
            file.write(data)

    def write(self, path: str, data: bytes) -> None:
        self._prepare(path).write_bytes(data)

    def truncate(self, path: str, size: int) -> None:
        target = self._resolve(path)
        length = target.stat().st_size
        if not 0 <= size <= length:
            raise ValueError(f"{path} has {length} bytes and cannot be truncated to {size}.")
        os.truncate(target, size)

    def rename(self, old: str, new: str) -> None:
        source = self._resolve(old)
        source.lstat()  # fail before creating the target's directory
        source.replace(self._prepare(new))

    def remove(self, path: str) -> None:
        self._resolve(path).unlink()

    def sync(self, path: str) -> None:
        """fsync the file and all its parent directories up to the root."""
        target = self._resolve(path)
        _sync(target, os.O_RDWR)
        for directory in target.parents:
            _sync(directory, os.O_RDONLY)
            if directory == self._root:
                return

    def list(self) -> list[str]:
        return sorted(path.relative_to(self._root).as_posix() for path in self._root.rglob("*") if path.is_file())

    def _resolve(self, path: str) -> Path:
        return self._root / validate_path(path)

    def _prepare(self, path: str) -> Path:
        """Resolve a path, and create its parent directories."""
        target = self._resolve(path)
        target.parent.mkdir(parents=True, exist_ok=True)
        return target


def _sync(path: Path, flags: int) -> None:
    descriptor = os.open(path, flags)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
