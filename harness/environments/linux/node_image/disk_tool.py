"""Runs on a node: tests whether its disk accepts writes, finds the files that the server uses, and damages them.

    python3 disk_tool.py probe /var/lib/splitbrain 400            write and sync one block; wait up to 400 ms
    python3 disk_tool.py truncate /var/lib/splitbrain '*.log' 100 7    remove the last 100 bytes of a file that matches
    python3 disk_tool.py bitflip /var/lib/splitbrain '*.log' 3 7       flip one bit in each of 3 bytes of one file
    python3 disk_tool.py used /var/lib/splitbrain NS 14 15        list the files that these processes use

Prints one JSON object: {"answer": "written", "ms": 0.7}, or {"file": "log-1", "size": 900, "places": [17, 24, 801]}.
The last number is a seed, which decides which file and where.

Limitations: a write that hangs is left alone, since nothing can end it before the disk works again.
"""

from __future__ import annotations

import contextlib
import json
import os
import random  # noqa: TID251 - runs on a node, where there is no harness
import sys
import time  # noqa: TID251 - as above
from collections.abc import Sequence
from pathlib import Path
from stat import S_ISREG
from typing import Any

PROBE = ".splitbrain-probe"
PROBE_BYTES = 4096
BLOCK_BYTES = 1 << 20


def probe(directory: Path, wait_ms: int) -> dict[str, Any]:
    """Try a write in a child process, and return its result and duration; "hangs" after `wait_ms`."""
    read_end, write_end = os.pipe()
    started_ns = time.monotonic_ns()
    if os.fork() == 0:
        for descriptor in (0, 1, 2):
            os.dup2(os.open("/dev/null", os.O_RDWR), descriptor)
        os.write(write_end, try_write(directory / PROBE).encode())
        os._exit(0)
    os.close(write_end)
    os.set_blocking(read_end, False)
    output = b""
    while not output and time.monotonic_ns() - started_ns < wait_ms * 1_000_000:
        time.sleep(0.001)
        try:
            output = os.read(read_end, 1000)
        except BlockingIOError:
            continue
    return {"answer": output.decode() or "hangs", "ms": (time.monotonic_ns() - started_ns) / 1e6}


def try_write(path: Path) -> str:
    """Write, sync and remove a file. Returns "written" or the error text."""
    try:
        with path.open("wb") as file:
            file.write(os.urandom(PROBE_BYTES))
            file.flush()
            os.fsync(file.fileno())
        path.unlink()
    except OSError as error:
        with contextlib.suppress(OSError):
            path.unlink(missing_ok=True)
        return os.strerror(error.errno or 0)
    return "written"


def find_used(directory: Path, since_ns: int, processes: Sequence[int]) -> list[str]:
    """The non-empty files that one of the processes has open or mapped, or that were written since a wall-clock time.

    What an image or an installer has left in the directory is neither. The names are relative to the directory.
    """
    in_use: set[tuple[int, int]] = set()
    for pid in processes:
        with contextlib.suppress(OSError):  # it ended meanwhile
            in_use |= _find_inodes(Path("/proc", str(pid)))
    used = []
    for path in sorted(directory.rglob("*")):
        with contextlib.suppress(OSError):  # it was deleted meanwhile
            status = path.lstat()
            is_used = (status.st_dev, status.st_ino) in in_use or status.st_mtime_ns >= since_ns
            if is_used and S_ISREG(status.st_mode) and status.st_size > 0 and path.name != PROBE:
                used.append(path.relative_to(directory).as_posix())
    return used


def _find_inodes(process: Path) -> set[tuple[int, int]]:
    """The device and the inode of each file that a process has open or mapped."""
    inodes = set()
    for descriptor in (process / "fd").iterdir():
        with contextlib.suppress(OSError):  # it was closed meanwhile
            status = descriptor.stat()
            inodes.add((status.st_dev, status.st_ino))
    # 7f3a10000000-7f3a10021000 r--s 00000000 07:02 13    /data/db
    for line in (process / "maps").read_text(errors="replace").splitlines():
        device, inode = line.split()[3:5]
        major, minor = device.split(":")
        inodes.add((os.makedev(int(major, 16), int(minor, 16)), int(inode)))
    return inodes


def find_written_size(path: Path) -> int:
    """The size of a file without the zeros at its end, which a server has only reserved."""
    with path.open("rb") as file:
        for start in reversed(range(0, path.stat().st_size, BLOCK_BYTES)):
            file.seek(start)
            block = file.read(BLOCK_BYTES)
            if block != bytes(len(block)):
                return start + len(block.rstrip(b"\0"))
    return 0


def damage(directory: Path, pattern: str, kind: str, amount: int, seed: int) -> dict[str, Any]:
    """Damage one non-empty file, and report where; {} if no file qualifies.

    Args:
        directory: The data directory.
        pattern: A glob for the file's path in it.
        kind: "truncate" or "bitflip".
        amount: The number of bytes to truncate, or to flip one bit in.
        seed: Chooses the file and the bits.
    """
    generator = random.Random(seed)  # noqa: S311 - it is not for secrets
    files = [path for path in sorted(directory.glob(pattern)) if path.is_file() and path.stat().st_size > 0]
    if not files:
        return {}
    path = generator.choice(files)
    size = find_written_size(path) or path.stat().st_size
    report: dict[str, Any] = {"file": path.relative_to(directory).as_posix(), "size": size}
    if kind == "truncate":
        new_size = max(0, size - amount)
        os.truncate(path, new_size)
        return report | {"places": [new_size]}
    offsets = sorted(generator.sample(range(size), min(amount, size)))
    with path.open("r+b") as file:
        for offset in offsets:
            file.seek(offset)
            (byte,) = file.read(1)
            file.seek(offset)
            bit = 1 << generator.randrange(8)
            file.write(bytes([byte ^ bit]))
        os.fsync(file.fileno())
    return report | {"places": offsets}


def main(verb: str, directory: str, *arguments: str) -> dict[str, Any]:
    """Run one of the commands in the module docstring, and return what to print."""
    if verb == "probe":
        (wait_ms,) = arguments
        return probe(Path(directory), int(wait_ms))
    if verb == "used":
        since_ns, *pids = arguments
        return {"files": find_used(Path(directory), int(since_ns), [int(pid) for pid in pids])}
    pattern, amount, seed = arguments
    return damage(Path(directory), pattern, verb, int(amount), int(seed))


if __name__ == "__main__":
    result = main(*sys.argv[1:])
    sys.stdout.write(json.dumps(result) + "\n")
