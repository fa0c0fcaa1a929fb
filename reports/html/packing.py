"""Packs columns of numbers and lists of texts for the HTML report: small in the file, and quick to unpack in a browser.

    blobs = Blobs()
    blobs.add("start", start_us, by_difference=True)
    blobs.add_texts("values", ['["a",1]', '["a",2]'])
    blobs.text, blobs.layout        two lines of base64, and where each column lies in them

The first line holds what the timeline needs for its first paint, the second one everything else.

A column is split into byte planes (all lowest bytes, then all second bytes), because equal bytes that lie side by side
deflate well. Columns that grow are stored as differences: 500, 503, 501 becomes 500, 3, -2, and the sign moves into the
lowest bit (1000, 6, 3), so that small differences need one byte. The browser inflates with its own DecompressionStream.

A text is a pattern and the numbers in it: ["a",1] and ["a",2] share the pattern ["a",#]. A million different values
then take a few hundred kilobytes, and the browser builds a text only to display it.

Limitations: numbers are clipped to ±2^46, so that a difference with its sign fits into six bytes.
"""

from __future__ import annotations

import base64
import re
import zlib
from collections.abc import Sequence
from typing import Any, Final

import numpy as np
from numpy.typing import ArrayLike

HOLE: Final = "\x01"
"""The placeholder for a number in a pattern. Texts are escaped, so they never contain it."""
FIRST: Final = frozenset({"rate", "latency", "start", "took", "status", "access", "process", "index", "names"})
"""The columns and texts that the timeline needs for its first paint."""
_NUMBER: Final = re.compile(r"(?<![0-9])(?:0|[1-9][0-9]{0,13})(?![0-9])")
_LARGEST: Final = (1 << 47) - 1


class Blobs:
    """Columns and texts, packed one after another.

    Attributes:
        layout: For each column: its line, byte offset, bytes per number, row count, and whether it is delta-encoded.
            For each list of texts: its patterns.
    """

    def __init__(self) -> None:
        self.layout: dict[str, dict[str, Any]] = {}
        self._lines = (bytearray(), bytearray())

    @property
    def text(self) -> str:
        """Both lines, deflated."""
        return "\n".join(map(_deflate, self._lines))

    def add(self, name: str, column: ArrayLike, *, by_difference: bool = False) -> None:
        """Pack a `column` of integers under a `name`. They may be negative only with `by_difference`."""
        numbers = np.clip(np.asarray(column, dtype=np.int64), -_LARGEST // 2, _LARGEST // 2)
        if by_difference:
            numbers = np.diff(numbers, prepend=0)
            numbers = np.where(numbers < 0, -2 * numbers - 1, 2 * numbers)
        assert not len(numbers) or numbers.min() >= 0, f"column {name} has a negative number"
        width = (int(numbers.max(initial=0)).bit_length() + 7) // 8  # bytes per number; 0 if all are zero
        line = 0 if name.partition(".")[0] in FIRST else 1
        self.layout[name] = {
            "line": line,
            "offset": len(self._lines[line]),
            "width": width,
            "rows": len(numbers),
            "difference": by_difference,
        }
        # uint8, shape (rows, 8), lowest byte first: 1000 and 6 are [232, 3, 0, …] and [6, 0, 0, …].
        digits = numbers.astype("<u8").view(np.uint8).reshape(-1, 8)
        planes = digits[:, :width].T  # shape (width, rows): [232, 6] and [3, 0]
        self._lines[line].extend(planes.tobytes())

    def add_texts(self, name: str, texts: Sequence[str]) -> None:
        """Pack texts that hold no control character."""
        whole = "\n".join(texts)  # one search of all texts is faster than one for each
        codes: dict[str, int] = {}
        patterns = _NUMBER.sub(HOLE, whole).split("\n") if texts else []
        self.add(f"{name}.pattern", [codes.setdefault(pattern, len(codes)) for pattern in patterns])
        self.add(f"{name}.number", list(map(int, _NUMBER.findall(whole))), by_difference=True)
        self.layout[name] = {"patterns": list(codes)}


def _deflate(raw: bytearray) -> str:
    compressor = zlib.compressobj(level=6, wbits=-15)  # negative: a raw stream, without header and checksum
    return base64.b64encode(compressor.compress(raw) + compressor.flush()).decode()
