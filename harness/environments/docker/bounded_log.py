"""A node's server log across restarts, bounded in size."""

from __future__ import annotations

import os
import shutil
import tempfile
from pathlib import Path
from typing import Final

from splitbrain.observations.log_notes import DROPPED

LOG_BYTES_MAX: Final = 128 << 20


class BoundedLog:
    """A log on disk that drops its oldest lines.

    Args:
        max_bytes: The number of bytes to keep. The file grows to twice this size before it is trimmed.
    """

    def __init__(self, max_bytes: int = LOG_BYTES_MAX) -> None:
        self._file = tempfile.TemporaryFile()  # noqa: SIM115 (closed by `close`)
        self._max_bytes = max_bytes
        self._was_trimmed = False

    def append(self, piece: bytes) -> None:
        self._file.write(piece)
        if self._file.tell() > 2 * self._max_bytes:
            self._trim()

    def write_to(self, path: Path) -> None:
        """Copy the log to a file, starting with a notice if lines were dropped."""
        self._file.seek(0)
        with path.open("wb") as file:
            if self._was_trimmed:
                file.write(DROPPED)
            shutil.copyfileobj(self._file, file)

    def close(self) -> None:
        """Delete the temporary file."""
        self._file.close()

    def _trim(self) -> None:
        self._file.seek(-self._max_bytes, os.SEEK_END)
        self._file.readline(self._max_bytes // 2)  # skip the rest of a partial line
        end = self._file.read()
        self._file.seek(0)
        self._file.truncate()
        self._file.write(end)
        self._was_trimmed = True
