"""Bounds what is read into memory, and tunes the garbage collector and glibc's allocator for long histories."""

from __future__ import annotations

import errno
import gc
import os
import stat
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import IO, Final

FILE_BYTES_MAX: Final = 128 << 20
"""The size limit of a file that is read as a whole. Histories have their own limits, in `formats/files.py`."""
_BLOCK_BYTES: Final = 16 << 20
_FROZEN_BY_PYTHON_MAX = 1_000
"""Python 3.12 counts a few hundred immortal objects as frozen. A call of `gc.freeze` freezes several thousand."""
_MANY_OBJECTS: Final = 100_000


def read_bounded(path: Path) -> bytes:
    """Read an untrusted file as a whole.

    Raises:
        OSError: It is unreadable, is not a regular file, or is larger than FILE_BYTES_MAX (EFBIG).
    """
    if "\0" in str(path):
        raise OSError(errno.EINVAL, "its name contains a NUL character")
    with open(path, "rb", opener=lambda name, flags: os.open(name, flags | os.O_NONBLOCK)) as file:
        return file.read(check_size(file))


def check_size(file: IO[bytes], bytes_max: int = FILE_BYTES_MAX) -> int:
    """Return the size of an open file in bytes. Raises OSError unless it is a regular file of at most `bytes_max`."""
    status = os.fstat(file.fileno())
    if not stat.S_ISREG(status.st_mode):
        raise OSError(errno.EINVAL, "it is not a regular file")
    if status.st_size > bytes_max:
        raise OSError(errno.EFBIG, f"it is larger than the limit of {bytes_max >> 20:,} MiB")
    return status.st_size


@contextmanager
def gc_paused() -> Iterator[None]:
    """Pause the cyclic garbage collector. Works as a decorator, too.

    A long history becomes millions of small, long-lived objects. The collector scans them repeatedly, frees
    nothing, and takes a third of the time. Don't use this around long work that creates reference cycles.
    """
    was_on = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        if was_on:
            new_objects, _, _ = gc.get_count()
            # If other code has frozen objects, `unfreeze` would release those too.
            if new_objects > _MANY_OBJECTS and gc.get_freeze_count() <= _FROZEN_BY_PYTHON_MAX:
                # This moves them to the oldest generation directly. Otherwise each is scanned three times.
                gc.freeze()
                gc.unfreeze()
            gc.enable()


def retain_freed_memory() -> None:
    """Make glibc reuse large blocks instead of returning them to the kernel. Call it before reading block by block.

    The kernel zeroes every page that it hands out, which costs a sixth of the reading time. Freeing one large block
    raises glibc's dynamic M_MMAP_THRESHOLD to that size (see mallopt(3)). The process then keeps up to 32 MiB of free
    memory. Other C libraries may behave differently.
    """
    bytes(_BLOCK_BYTES)
