"""Calls one reader of long files directly, to see whether it accepts a file."""

from pathlib import Path
from typing import Any

from splitbrain.formats.json_lines import open_json_lines
from splitbrain.formats.reader import ColumnReader
from splitbrain.history import Header


def read_with(reader: ColumnReader, path: Path, header: Header | None = None) -> Any:
    with open_json_lines(path) as lines:
        return lines and reader(lines, header or lines.header or Header())
