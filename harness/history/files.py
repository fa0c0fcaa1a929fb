"""Opens history files, whether or not they are compressed with gzip.

    with open_history(path) as file:         the history from its beginning, for one pass
    with open_for_jumps(path) as file:       the same, for readers that come back to a part of it
    size_of(path), digest_of(path)           of the uncompressed history, whichever way it is stored

A run records to `history.jsonl`, which stays readable if the harness is killed, and compresses it at the end.
Compression is detected from a file's content, not its name.

Level 3 of gzip makes a history six times smaller at 56 MB/s, and unpacks 280 MB/s. That is a thirtieth of what parsing
takes. Zstandard is two to three times as fast, which nobody would notice, and needs a package.
"""

from __future__ import annotations

import errno
import gzip
import hashlib
import io
import os
import shutil
import tempfile
import zlib
from pathlib import Path
from typing import Any, BinaryIO, Final, cast

HISTORY: Final = "history.jsonl"
PACKED: Final = f"{HISTORY}.gz"
NAMES: Final = (HISTORY, PACKED, "history.edn", "history.edn.gz")
"""The names of a history in a run directory; the first that exists is used.

A harness that is killed while it compresses may leave the first two, with the same content.
"""
_LEVEL: Final = 3
_CHUNK: Final = 1 << 20
_GZIP_MAGIC: Final = b"\x1f\x8b"
_GZIP_BYTES_MIN: Final = 18
"""The header and the trailer of a gzip file. The trailer's last four bytes are the uncompressed size."""
_GZIP_WBITS: Final = 16 + zlib.MAX_WBITS
"""Makes zlib write the gzip format, with no time in its header."""


def open_history(path: Path) -> BinaryIO:
    """Open a history for one pass from its beginning.

    Raises:
        OSError: It cannot be read. Reading raises the same where compressed data is damaged.
    """
    if not _is_packed(path):
        return path.open("rb")
    return cast(BinaryIO, io.BufferedReader(_GzipReader(path), _CHUNK))


def open_for_jumps(path: Path) -> BinaryIO:
    """Open a history to read parts of it in any order. A compressed one is unpacked into a temporary file.

    Raises:
        OSError: It cannot be read, or there is no room to unpack it.
    """
    if not _is_packed(path):
        return path.open("rb")
    unpacked = tempfile.TemporaryFile()  # noqa: SIM115 - the caller closes it
    try:
        with open_history(path) as packed:
            shutil.copyfileobj(packed, unpacked, _CHUNK)
        unpacked.seek(0)
    except BaseException:
        unpacked.close()
        raise
    return cast(BinaryIO, unpacked)


def read_content(path: Path) -> bytes:
    """Read the whole history, uncompressed. Only this function can read a pipe, which gives its content once."""
    if path.is_fifo():
        with tempfile.NamedTemporaryFile() as copy, path.open("rb") as pipe:
            shutil.copyfileobj(pipe, copy, _CHUNK)
            copy.flush()
            return read_content(Path(copy.name))
    with open_history(path) as file:
        return file.read()


def size_of(path: Path) -> int:
    """Return the uncompressed size in bytes. Above 4 GB it is a lower bound, since gzip stores only 32 bits."""
    size = path.stat().st_size
    if size < _GZIP_BYTES_MIN or path.is_fifo() or not _is_packed(path):
        return size
    with path.open("rb") as file:
        file.seek(-4, os.SEEK_END)
        return max(size, int.from_bytes(file.read(4), "little"))


def digest_of(path: Path) -> str:
    """Return the SHA-256 of the uncompressed history, in hex."""
    with open_history(path) as file:
        return hashlib.file_digest(cast(io.BufferedReader, file), "sha256").hexdigest()


def pack(path: Path) -> bytes:
    """Compress a file with gzip. Equal files give equal bytes."""
    compressor = zlib.compressobj(_LEVEL, wbits=_GZIP_WBITS)
    chunks = []
    with path.open("rb") as file:
        while chunk := file.read(_CHUNK):
            chunks.append(compressor.compress(chunk))
    chunks.append(compressor.flush())
    return b"".join(chunks)


def _is_packed(path: Path) -> bool:
    with path.open("rb") as file:
        return file.read(2) == _GZIP_MAGIC


class _GzipReader(io.RawIOBase):
    """Reads a gzip file, and reports damaged data as an `OSError`, like a disk error."""

    def __init__(self, path: Path) -> None:
        self._file = gzip.open(path)  # noqa: SIM115 - `close` closes it

    def readable(self) -> bool:
        return True

    def seekable(self) -> bool:
        return True

    def seek(self, offset: int, whence: int = os.SEEK_SET) -> int:
        return self._file.seek(offset, whence)

    def tell(self) -> int:
        return self._file.tell()

    def readinto(self, buffer: Any) -> int:
        try:
            return self._file.readinto(buffer)
        except (EOFError, zlib.error, gzip.BadGzipFile) as error:
            raise OSError(errno.EIO, f"its compressed data is damaged or cut off ({error})") from error

    def close(self) -> None:
        self._file.close()
        super().close()
