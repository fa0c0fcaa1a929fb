"""A digest of all events of a loop, which shows whether two runs are identical.

It covers every instant, every timer that fired, the task or socket of every callback, the size and checksum of all
delivered data, and the data of every sync. The harness adds the events of the history. Task numbers matter because
two runs that cancel the same tasks in a different order are different runs.

>>> trace = Trace()
>>> trace.add(1_000, 7)

Limitations: the digest does not show where two runs differ; `recording.py` and `compare.py` do.
"""

from __future__ import annotations

import hashlib
import zlib
from array import array
from typing import Final

FOLD_NUMBERS: Final = 1 << 16
"""The loop calls `Trace.fold` when more numbers than this are buffered."""


class Trace:
    """Buffers numbers and hashes them in bulk, which costs a tenth of hashing them one by one.

    Attributes:
        numbers: The signed 64-bit numbers that are not hashed yet. Hot code appends to it directly.
    """

    __slots__ = ("_hash", "numbers")

    def __init__(self) -> None:
        self._hash = hashlib.blake2b(digest_size=16)
        self.numbers = array("q")

    def add(self, first: int, second: int) -> None:
        """Add a pair of numbers, such as a size and a checksum."""
        self.numbers.append(first)
        self.numbers.append(second)

    def add_bytes(self, data: bytes) -> None:
        """Add the size and checksum of the data."""
        self.add(len(data), zlib.crc32(data))

    def fold(self) -> None:
        """Hash and clear the buffered numbers. Call this periodically to bound memory."""
        self._hash.update(self.numbers)
        del self.numbers[:]

    def digest(self) -> str:
        """The digest so far, as 32 hexadecimal digits."""
        self.fold()
        return self._hash.hexdigest()
