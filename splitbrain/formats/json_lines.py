"""Opens a history as JSON lines, for the readers of long files. EDN is first translated into a temporary file."""

from __future__ import annotations

import os
import re
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import BinaryIO, Final, cast

from splitbrain.base.deadline import check_deadline
from splitbrain.base.memory import retain_freed_memory
from splitbrain.base.progress import report_progress
from splitbrain.formats.files import open_history, open_seekable, size_of
from splitbrain.formats.validate import MalformedError, decode_json, is_header, parse_header
from splitbrain.history.header import EDN_HEADER, Header

BOM: Final = b"\xef\xbb\xbf"
"""The byte order mark that some programs put before UTF-8."""
EDN_WITH_STRING_KEYS: Final = re.compile(
    rb'[\[(]?\s*\{\s*"(?:[^"\\]|\\.)*"(?:\s*:(?!true|false|null)[a-zA-Z]|\s+[^\s:])'
)
"""Tells an EDN map with string keys from JSON: its first key is followed by a keyword, or by no colon at all."""
EDN_BLOCK_BYTES: Final = 1 << 17
"""The arrays of such a block fit into the CPU's cache."""
_EDN_STARTS: Final = (b"{:", b"[{:", b"#", b"[#", b";")
_JSON_OBJECT: Final = re.compile(rb'\s*\{\s*(["}]|$)')
_HEADER_BYTES_MAX: Final = 4 << 20


@dataclass(frozen=True)
class JsonLines:
    """An open file with one JSON event per line.

    Attributes:
        path: The user's file, for messages.
        start: The byte offset of the first event.
        edn_lines: For EDN, the line of each event in the user's file; else empty.
    """

    path: Path
    file: BinaryIO
    header: Header | None
    start: int
    edn_lines: Sequence[int] = ()

    def read_blocks(self, block_bytes: int) -> Iterator[bytes]:
        """Yield the events from the first on, in blocks of whole lines. The last line may be truncated."""
        self.file.seek(self.start)
        return _read_blocks(self.file, block_bytes, "reading the history", os.fstat(self.file.fileno()).st_size)


def is_json_lines(start: bytes) -> bool:
    """Whether a text that begins like this has one JSON object per line."""
    return _JSON_OBJECT.match(start) is not None and not EDN_WITH_STRING_KEYS.match(start.lstrip())


def read_header(path: Path) -> tuple[Header | None, int] | None:
    """Read the first line of a JSON lines file.

    Returns:
        The header, or None if the file has none, and the byte offset of the first event. None for other formats.

    Raises:
        MalformedError: The first line is malformed.
    """
    with open_history(path) as file:
        first_line = file.readline(_HEADER_BYTES_MAX)
    text = first_line.removeprefix(BOM)
    if not is_json_lines(text):
        return None
    if header := decode_header(text):
        return header, len(first_line)
    bom_length = len(first_line) - len(text)
    return None, bom_length


def decode_header(line: bytes) -> Header | None:
    """Decode a header, or return None if the line is an event. Raises `MalformedError` if it is neither."""
    fields = decode_json(line)
    return parse_header(fields) if is_header(fields) else None


@contextmanager
def open_json_lines(path: Path) -> Iterator[JsonLines | None]:
    """Open a history. Yields None if it needs the plain reader, which explains errors and needs no temporary file.

    Raises:
        HistoryError: As `open_history` does.
    """
    retain_freed_memory()
    with ExitStack() as opened:
        lines: JsonLines | None
        try:
            if header_and_start := read_header(path):
                lines = JsonLines(path, opened.enter_context(open_seekable(path)), *header_and_start)
            else:
                lines = _translate_edn(path, opened)
        except (MalformedError, OSError):
            lines = None
        yield lines


def _translate_edn(path: Path, opened: ExitStack) -> JsonLines | None:
    from splitbrain.formats.foreign.edn_lines import IrregularEdnError, write_json_lines

    with open_history(path) as edn, ExitStack() as unfinished:
        first_line = edn.readline(_HEADER_BYTES_MAX)
        if not first_line.startswith(_EDN_STARTS) or not first_line.endswith(b"\n"):
            return None
        edn.seek(0)
        file = cast(BinaryIO, unfinished.enter_context(tempfile.TemporaryFile()))
        try:
            numbers = write_json_lines(_read_blocks(edn, EDN_BLOCK_BYTES, "translating EDN", size_of(path)), file)
        except IrregularEdnError:
            return None
        file.flush()
        opened.enter_context(unfinished.pop_all())

    # The header is a comment in the first line, or the first map.
    file.seek(0)
    start = 0
    if first_line.startswith(EDN_HEADER):
        header = decode_header(first_line.removeprefix(EDN_HEADER))
    elif header := decode_header(file.readline()):
        start, numbers = file.tell(), numbers[1:]
    return JsonLines(path, file, header, start, numbers) if numbers else None


def _read_blocks(file: BinaryIO, block_bytes: int, step: str, size: int) -> Iterator[bytes]:
    while block := file.read(block_bytes) + file.readline():
        check_deadline()
        report_progress(step, file.tell(), size)
        yield block
