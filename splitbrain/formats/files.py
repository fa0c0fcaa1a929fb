"""Opens history files, whether or not they are compressed with gzip.

    with open_history(path) as file:         the history from its beginning, for one pass
    with open_seekable(path) as file:       the same, for readers that come back to a part of it
    size_of(path), digest_of(path)           of the uncompressed history, whichever way it is stored

A run records to `history.jsonl`, which stays readable if the harness is killed, and compresses it at the end.
Compression is detected from a file's content, not its name.

A history is untrusted. Every function here reads it through `open_history`, which raises `HistoryError` for an
overlong line, a decompression bomb, or a sparse file.

Level 3 of gzip makes a history six times smaller at 56 MB/s, and unpacks 280 MB/s. That is a thirtieth of what parsing
takes. Zstandard is two to three times as fast, which would not be noticeable, and adds a dependency.
"""

from __future__ import annotations

import errno
import gzip
import hashlib
import io
import os
import shutil
import stat
import tempfile
import zlib
from contextlib import suppress
from pathlib import Path
from typing import Any, BinaryIO, Final, cast

from splitbrain.base.errors import HistoryError

HISTORY: Final = "history.jsonl"
PACKED: Final = f"{HISTORY}.gz"
NAMES: Final = (HISTORY, PACKED, "history.edn", "history.edn.gz")
"""The names of a history in a run directory; the first that exists is used.

A harness that is killed while it compresses may leave the first two, with the same content.
"""
LINE_BYTES_MAX: Final = 64 << 20
ARRAY_LINE_BYTES_MAX: Final = 1 << 30
"""The limit for a JSON array, an EDN vector or an HTML page, which may have the whole history in one line."""
EXPANSION_MAX: Final = 250
"""The largest compression ratio beyond EXPANSION_FREE_BYTES. `pack` reaches 230 on zeros, and gzip -9 reaches 1,030."""
EXPANSION_FREE_BYTES: Final = 4 << 20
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
    if not stat.S_ISREG(path.stat().st_mode):
        raise OSError(errno.EINVAL, "it is not a regular file")
    if _is_sparse(path):
        raise HistoryError(f"{path}: it is a sparse file, with a hole of null bytes; expected a history.")
    file = gzip.open(path) if is_packed(path) else path.open("rb")  # noqa: SIM115 - the reader closes it
    return cast(BinaryIO, io.BufferedReader(_BoundedReader(path, file), _CHUNK))


def open_seekable(path: Path) -> BinaryIO:
    """Open a history to read parts of it in any order. A compressed one is unpacked into a temporary file.

    Raises:
        OSError: It cannot be read, or there is no room to unpack it.
    """
    if not is_packed(path):
        return open_history(path)
    unpacked = tempfile.TemporaryFile()  # noqa: SIM115 - the caller closes it
    try:
        with open_history(path) as packed:
            shutil.copyfileobj(packed, unpacked, _CHUNK)
        unpacked.seek(0)
    except BaseException:
        unpacked.close()
        raise
    return cast(BinaryIO, unpacked)


def read_content(path: Path, bytes_max: int = 0) -> bytes:
    """Read the whole history, uncompressed. Only this function can read a pipe, which gives its content once.

    Raises:
        OSError: It cannot be read, or is larger than `bytes_max`, the size that --memory allows (0: no limit).
    """
    if path.is_fifo():
        with tempfile.NamedTemporaryFile() as copy, path.open("rb") as pipe:
            shutil.copyfileobj(pipe, copy, _CHUNK)
            copy.flush()
            return read_content(Path(copy.name), bytes_max)
    content = io.BytesIO()
    with open_history(path) as file:
        while content.write(file.read(_CHUNK)):
            if 0 < bytes_max < content.tell():
                raise OSError(errno.EFBIG, "it does not fit into --memory, and only a file can be read in parts")
    return content.getvalue()


def measure_size(path: Path) -> int:
    """Return the uncompressed size in bytes, up to any damage. Unlike `size_of`, this decompresses the file."""
    if not path.is_file() or not is_packed(path):
        return path.stat().st_size
    size = 0
    with suppress(OSError), open_history(path) as file:
        while chunk := file.read(_CHUNK):
            size += len(chunk)
    return size


def size_of(path: Path) -> int:
    """Estimate the uncompressed size in bytes. Gzip stores only that of its last member, in 32 bits, and it may lie."""
    size = path.stat().st_size
    if size < _GZIP_BYTES_MIN or path.is_fifo() or not is_packed(path):
        return size
    with path.open("rb") as file:
        file.seek(-4, os.SEEK_END)
        return max(size, int.from_bytes(file.read(4), "little"))


def digest_of(path: Path) -> str:
    """Return the SHA-256 of the uncompressed history, in hex. Raises `HistoryError` if it cannot be read."""
    try:
        with open_history(path) as file:
            return hashlib.file_digest(cast(io.BufferedReader, file), "sha256").hexdigest()
    except OSError as error:
        raise HistoryError(f"{path}: cannot be read: {error.strerror}.") from error


def pack(path: Path) -> bytes:
    """Compress a file with gzip. Equal files give equal bytes."""
    compressor = zlib.compressobj(_LEVEL, wbits=_GZIP_WBITS)
    chunks = []
    with path.open("rb") as file:
        while chunk := file.read(_CHUNK):
            chunks.append(compressor.compress(chunk))
    chunks.append(compressor.flush())
    return b"".join(chunks)


def is_packed(path: Path) -> bool:
    """Whether a file begins like gzip data."""
    with path.open("rb") as file:
        return file.read(2) == _GZIP_MAGIC


def _is_sparse(path: Path) -> bool:
    """Whether a file has a hole before its last MiB. A tiny archive can unpack to such a file of any size."""
    with suppress(OSError), path.open("rb", buffering=0) as file:
        return file.seek(0, os.SEEK_HOLE) + _CHUNK < file.seek(0, os.SEEK_END)
    return False


class _BoundedReader(io.RawIOBase):
    """Reads a plain or gzip file within this module's limits. Damaged data is an `OSError`, like a disk error."""

    def __init__(self, path: Path, file: io.BufferedIOBase) -> None:
        self._file = file
        self._path = path
        self._bytes_max = max(EXPANSION_FREE_BYTES, EXPANSION_MAX * path.stat().st_size)
        self._line_bytes = 0
        self._line_bytes_max = LINE_BYTES_MAX

    def fileno(self) -> int:
        return self._file.fileno()

    def readable(self) -> bool:
        return True

    def seekable(self) -> bool:
        return True

    def seek(self, offset: int, whence: int = os.SEEK_SET) -> int:
        self._line_bytes = 0
        return self._file.seek(offset, whence)

    def tell(self) -> int:
        return self._file.tell()

    def readinto(self, buffer: Any) -> int:
        try:
            chunk = self._file.read(min(len(buffer), _CHUNK))
        except (EOFError, zlib.error, gzip.BadGzipFile) as error:
            raise OSError(errno.EIO, f"its compressed data is corrupt or truncated ({error})") from error
        self._check(chunk)
        buffer[: len(chunk)] = chunk
        return len(chunk)

    def _check(self, chunk: bytes) -> None:
        end = self.tell()
        if end == len(chunk) and chunk.lstrip(b"\xef\xbb\xbf \t\r\n").startswith((b"[", b"(", b"<", b";", b"#")):
            self._line_bytes_max = ARRAY_LINE_BYTES_MAX
        line_end = chunk.rfind(b"\n")
        self._line_bytes = self._line_bytes + len(chunk) if line_end < 0 else len(chunk) - line_end - 1
        if self._line_bytes > self._line_bytes_max:
            raise HistoryError(f"{self._path}: a line is longer than the limit of {self._line_bytes_max >> 20:,} MiB.")
        if end > self._bytes_max:
            raise HistoryError(
                f"{self._path}: it decompresses to more than the limit of {EXPANSION_MAX} times its size."
                " If you trust it, unpack it with gunzip first."
            )

    def close(self) -> None:
        self._file.close()
        super().close()
