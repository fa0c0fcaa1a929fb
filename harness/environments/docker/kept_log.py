"""A node's server log across restarts, bounded in size."""

from __future__ import annotations

import shutil
import tempfile
from pathlib import Path
from typing import Final

LOG_BYTES_MAX: Final = 64 << 20
DROPPED: Final = b"splitbrain: the oldest lines of this log were dropped, because it grew too long\n"


class KeptLog:
    """A log on disk that drops its oldest lines.

    Args:
        most: The number of bytes to keep. The file grows to twice this size before it is trimmed.
    """

    def __init__(self, most: int = LOG_BYTES_MAX) -> None:
        self._file = tempfile.TemporaryFile()  # noqa: SIM115 (closed by `close`)
        self._most = most
        self._is_cut = False

    def append(self, piece: bytes) -> None:
        self._file.write(piece)
        if self._file.tell() > 2 * self._most:
            self._cut()

    def write_to(self, path: Path) -> None:
        """Copy the log to a file, starting with a notice if lines were dropped."""
        self._file.seek(0)
        with path.open("wb") as file:
            file.write(DROPPED if self._is_cut else b"")
            shutil.copyfileobj(self._file, file)

    def close(self) -> None:
        """Delete the temporary file."""
        self._file.close()

    def _cut(self) -> None:
        self._file.seek(-self._most, 2)
        self._file.readline(self._most // 2)  # the rest of a line that was cut in two
        end = self._file.read()
        self._file.seek(0)
        self._file.truncate()
        self._file.write(end)
        self._is_cut = True
