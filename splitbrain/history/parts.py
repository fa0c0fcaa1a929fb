"""Divides a history into parts, each with all operations on some keys, and keeps them in a temporary file.

    with Parts(header, count=16) as parts:
        parts.add(events)                       as often as needed, in the order of the history
        for number in parts.list_numbers():
            history = parts.read(number).load()

Events keep their indices, so an anomaly in a part needs no translation. Every part has all fault events.

The file is anonymous, so the system removes it however the process ends. It is about as large as the history, and lies
in the directory that TMPDIR names.
"""

from __future__ import annotations

import math
import os
import tempfile
import zlib
from collections import defaultdict
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple, Self

import msgspec

from splitbrain.base.errors import StoreError
from splitbrain.base.memory import gc_paused
from splitbrain.history.events import EventSubset
from splitbrain.history.header import Header
from splitbrain.history.history import History
from splitbrain.history.op import NEMESIS, Op, encode_canonical
from splitbrain.history.operations import Interner

MEMORY_PER_BYTE: Final = 24
"""The bytes of memory that it takes to read, check and verify one byte of a history file under --memory.

That is 20 for short lines of 60 bytes, and less for longer ones.
"""
PART_MEMORY_PER_BYTE: Final = 16
"""The same for a part. It takes less, because only one process decodes it."""
KEYS_IN_TURN: Final = 50_000
"""This many keys are assigned to parts round-robin, which spreads a few large keys well. The rest are hashed."""
CHUNK_BYTES: Final = 16 << 10
"""The lines of a part are written when there are this many."""

_ENCODER: Final = msgspec.json.Encoder()
_DECODER: Final = msgspec.json.Decoder(Op)


def estimate_mebibytes(history_bytes: int) -> int:
    """Estimate the memory that it takes to check a history of this uncompressed size as a whole."""
    return math.ceil(history_bytes * MEMORY_PER_BYTE / 2**20)


@dataclass(frozen=True)
class Part:
    """All operations on some keys. It refers to no file, so it can be sent to another machine.

    Attributes:
        lines: The events, as JSON lines.
        event_count: The length of the whole history.
    """

    header: Header
    lines: bytes = field(repr=False)
    event_count: int

    @gc_paused()
    def load(self) -> History:
        """Decode the events."""
        events = {op.index: op for op in _DECODER.decode_lines(self.lines)}
        return History(self.header, EventSubset(events, self.event_count))


class _Chunk(NamedTuple):
    """Where some lines of a part lie in the temporary file, in bytes."""

    offset: int
    length: int


class Parts:
    """Collects the events of a well-formed history in at most `count` parts.

    Attributes:
        fault_events: The events of the nemesis.

    Raises:
        StoreError: The temporary file cannot be written.
    """

    def __init__(self, header: Header, count: int) -> None:
        self.header = header
        self.fault_events: list[Op] = []
        self.event_count = 0
        self._count = count
        self._number_by_key: dict[Any, int] = {}
        self._number_by_process: dict[int | str, int] = {}  # of the pending operations: a completion may lack the key
        self._unwritten: defaultdict[int, bytes] = defaultdict(bytes)
        self._chunks: defaultdict[int, list[_Chunk]] = defaultdict(list)
        with _explaining_errors():
            self._file = tempfile.TemporaryFile()  # noqa: SIM115 - `__exit__` closes it

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_error: object) -> None:
        self._file.raw.close()  # without a flush, which would fail again on a full disk

    def add(self, events: Iterable[Op]) -> None:
        """Add the next events of the history."""
        events_by_number: defaultdict[int, list[Op]] = defaultdict(list)
        for op in events:
            self.event_count += 1
            if op.process == NEMESIS:
                self.fault_events.append(op)
                continue
            if op.type == "invoke":
                number = self._find_number(op.key)
                self._number_by_process[op.process] = number
            else:
                number = self._number_by_process.pop(op.process)
            events_by_number[number].append(op)

        for number, part_events in events_by_number.items():
            self._unwritten[number] += _ENCODER.encode_lines(part_events)
            if len(self._unwritten[number]) >= CHUNK_BYTES:
                self._write(number)

    def _find_number(self, key: Any) -> int:
        """Return the number of the part that has a key. A new key is assigned to one."""
        token = Interner.token(key)
        number = self._number_by_key.get(token)
        if number is not None:
            return number
        if len(self._number_by_key) >= KEYS_IN_TURN:
            return zlib.crc32(encode_canonical(key)) % self._count
        number = len(self._number_by_key) % self._count
        self._number_by_key[token] = number
        return number

    def list_numbers(self) -> list[int]:
        """List the parts that have operations. A history without any has one empty part."""
        return sorted(self._unwritten) or [0]

    def count_bytes(self, number: int) -> int:
        """Return the size of the operations in a part, without reading it."""
        return sum(chunk.length for chunk in self._chunks[number]) + len(self._unwritten[number])

    def estimate_mebibytes(self, number: int) -> int:
        """Estimate the memory that it takes to check a part."""
        return math.ceil(self.count_bytes(number) * PART_MEMORY_PER_BYTE / 2**20)

    def read(self, number: int) -> Part:
        """Read a part back into memory."""
        pieces = [os.pread(self._file.fileno(), chunk.length, chunk.offset) for chunk in self._chunks[number]]
        pieces.append(self._unwritten[number])
        pieces.append(_ENCODER.encode_lines(self.fault_events))
        return Part(header=self.header, lines=b"".join(pieces), event_count=self.event_count)

    def _write(self, number: int) -> None:
        lines = self._unwritten[number]
        self._chunks[number].append(_Chunk(offset=self._file.tell(), length=len(lines)))
        with _explaining_errors():
            self._file.write(lines)
            self._file.flush()
        self._unwritten[number] = b""


@contextmanager
def _explaining_errors() -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise StoreError(
            f"The parts of the history cannot be written to a temporary file: {error.strerror}."
            " Set TMPDIR to a directory with room for the whole history."
        ) from error
