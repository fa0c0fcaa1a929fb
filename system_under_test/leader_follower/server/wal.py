"""The write-ahead log on disk: what a node acknowledged survives its crash.

Segments `log-00000001`, `log-00000002`, ... hold frames: length and CRC-32 (4 bytes each, big-endian), then that many
bytes of JSON, a list of entries. One frame is one batch, written by one append and made durable by one sync (group
commit).

- Segments are append-only. A divergent tail is not truncated on disk: during recovery, an entry with a repeated index
  replaces the earlier one and all after it. So a crash cannot interrupt a truncation.
- A broken frame at the very end is a torn write that was never acknowledged, and recovery truncates it. A broken frame
  before an intact one may have been acknowledged, so recovery raises `CorruptLog`. (A frame cannot appear inside
  another's payload: its length starts with a zero byte, which JSON never contains.)
- A complete last frame with a wrong checksum is also corruption. A torn write is too short, or has zeros in place of
  the missing bytes.
- A snapshot records the first segment that follows it; whole segments before that one are removed. A gap in the log is
  accepted only where the snapshot covers it: an unsynced tail can be gone while the snapshot is there.
- A new segment is started only after the full one was synced, so only the last can have a torn tail.

>>> from random import Random
>>> from splitbrain.harness.environments.simulation.disk import SimDisk
>>> disk = SimDisk(Random(1))
>>> wal, entries = WriteAheadLog.open(disk)
>>> wal.append([Entry(1, 1, None)])
>>> wal.write()    # returns the version of the last entry
(1, 1)
>>> wal.sync()
>>> wal, entries = WriteAheadLog.open(disk)    # after a restart
>>> entries == [Entry(1, 1, None)]
True

Limitations: a log that was truncated after its sync is mistaken for a torn write. An intact frame after a hole is
mistaken for corruption; with fsync `never`, a power loss can cause that on file systems that reorder writes.
"""

from __future__ import annotations

import json
import struct
from collections.abc import Iterable
from typing import TYPE_CHECKING
from zlib import crc32

from ..core.log import size_of
from ..core.messages import NO_VERSION, Entry, Version
from .json_text import to_json

if TYPE_CHECKING:
    from splitbrain.interfaces.protocols import Disk

HEADER = struct.Struct(">II")
FRAME_BYTES_MIN = len("[]")
FRAME_BYTES_MAX = 1 << 20
FRAME_BYTES_TARGET = 256 * 1024
SEGMENT_BYTES = 16 << 20
PREFIX = "log-"


class CorruptLog(Exception):  # noqa: N818 - the name says what is wrong
    """Data on disk is damaged in a way that a torn write cannot explain."""


def encode_frame(payload: bytes) -> bytes:
    """Put the length and the checksum in front of a payload."""
    assert FRAME_BYTES_MIN <= len(payload) <= FRAME_BYTES_MAX, f"a frame of {len(payload)} bytes"
    return HEADER.pack(len(payload), crc32(payload)) + payload


def frame_at(data: bytes, offset: int, *, checked: bool = True) -> bytes | None:
    """Return the payload of the frame at `offset`, or None if no intact frame starts there.

    With `checked` off, which is a seeded bug, the checksum is not compared.
    """
    if offset + HEADER.size > len(data):
        return None
    length, checksum = HEADER.unpack_from(data, offset)
    start = offset + HEADER.size
    if not FRAME_BYTES_MIN <= length <= FRAME_BYTES_MAX or start + length > len(data):
        return None
    payload = data[start : start + length]
    if checked and crc32(payload) != checksum:
        return None
    return payload


class WriteAheadLog:
    """Appends entries to the last segment. Create it with `open`."""

    def __init__(
        self, disk: Disk, segment: int, segment_size: int, segment_bytes: int, largest_indexes: dict[int, int]
    ) -> None:
        self._disk = disk
        self._segment = segment
        self._segment_size = segment_size
        self._segment_bytes = segment_bytes
        self._pending: list[Entry] = []
        self._may_be_torn = False
        """Whether the last write failed, and may have left part of a frame."""
        self._largest_indexes = largest_indexes
        """The largest entry index in each existing segment."""
        self.unsynced = segment_size > 0
        """Whether written data may not be durable yet.

        After a kill, recovery may read data that is only in the page cache, so the server syncs once when it starts.
        """

    @classmethod
    def open(
        cls,
        disk: Disk,
        segment_bytes: int = SEGMENT_BYTES,
        *,
        first: int = 1,
        base: Version = NO_VERSION,
        keep_torn: bool = False,
        checked: bool = True,
    ) -> tuple[WriteAheadLog, list[Entry]]:
        """Recover the log, truncating a torn tail. Returns the log and its entries after `base`.

        Args:
            segment_bytes: The size at which a new segment starts.
            first: The number of the first segment that is needed. Earlier ones are removed.
            base: The last entry that the snapshot covers.
            keep_torn: A seeded bug: leave a torn tail in place.
            checked: False is a seeded bug: ignore checksums.

        Raises:
            CorruptLog: Entries that may have been acknowledged are damaged or missing.
        """
        names = _keep_segments_from(disk, first)
        entries: list[Entry] = []
        largest_indexes: dict[int, int] = {}
        _, base_index = base
        segment = first
        intact_size = 0
        for segment, name in enumerate(names, start=first):
            if name != _segment_name(segment):
                raise CorruptLog(f"segment {_segment_name(segment)} of the log is missing")
            data = disk.read(name)
            intact_size, largest_index = _read_segment(name, data, entries, base_index, checked)
            largest_indexes[segment] = largest_index
            if intact_size < len(data) and not keep_torn:
                _raise_unless_torn(name, data, intact_size, is_last_segment=name == names[-1])
                disk.truncate(name, intact_size)
                disk.sync(name)
        wal = cls(
            disk,
            segment=segment,
            segment_size=intact_size,
            segment_bytes=segment_bytes,
            largest_indexes=largest_indexes,
        )
        return wal, _entries_after(base, entries)

    def append(self, entries: Iterable[Entry]) -> None:
        """Buffer entries for the next `write`."""
        self._pending.extend(entries)

    def has_pending(self) -> bool:
        """Whether there is something to write."""
        return bool(self._pending)

    def write(self) -> Version:
        """Write the buffered entries and return the last one's version. After an OSError they stay buffered."""
        assert self._pending
        self._truncate_failed_write()
        if self._segment_size >= self._segment_bytes:
            self._disk.sync(_segment_name(self._segment))
            self._segment += 1
            self._segment_size = 0
        data = b"".join(encode_frame(payload) for payload in _split_into_payloads(self._pending))
        self._may_be_torn = True  # stays set if the append raises
        self._disk.append(_segment_name(self._segment), data)
        self._may_be_torn = False
        self._segment_size += len(data)
        self.unsynced = True
        # The last entry need not have the largest index: it may replace a longer tail.
        largest_index = max([entry.index for entry in self._pending])
        self._largest_indexes[self._segment] = max(self._largest_indexes.get(self._segment, 0), largest_index)
        last_version = self._pending[-1].version()
        self._pending = []
        return last_version

    def forget_pending(self) -> None:
        """Discard the buffered entries."""
        self._pending = []

    def next_segment(self) -> int:
        """The number of the segment that `start_over` begins."""
        return self._segment + 1

    def start_over(self) -> None:
        """Start a new segment and remove all others. A durable snapshot must replace them."""
        self._segment += 1
        self._segment_size = 0
        self._may_be_torn = False
        self.unsynced = False
        self.remove_before(self._segment)

    def segment_after(self, index: int) -> int:
        """Return the first segment that a snapshot at `index` does not cover completely."""
        for number in sorted(self._largest_indexes):
            if self._largest_indexes[number] > index or number == self._segment:
                return number
        return self._segment

    def remove_before(self, segment: int) -> None:
        """Remove the segments that a durable snapshot covers."""
        for number in sorted(self._largest_indexes):
            if number < segment:
                self._disk.remove(_segment_name(number))
                del self._largest_indexes[number]

    def sync(self) -> None:
        """Make all written data durable. The caller must treat an error as fatal, since data may be lost."""
        if self.unsynced:
            self._disk.sync(_segment_name(self._segment))
            self.unsynced = False

    def _truncate_failed_write(self) -> None:
        """Truncate what a failed write may have left."""
        if self._may_be_torn and _segment_name(self._segment) in self._disk.list():
            self._disk.truncate(_segment_name(self._segment), self._segment_size)
        self._may_be_torn = False


def _segment_name(number: int) -> str:
    return f"{PREFIX}{number:08d}"


def _keep_segments_from(disk: Disk, first: int) -> list[str]:
    """Return the segments from `first` on, and remove earlier ones that a crash left behind."""
    names = [name for name in disk.list() if name.startswith(PREFIX)]
    for name in names:
        if name < _segment_name(first):
            disk.remove(name)
    return [name for name in names if name >= _segment_name(first)]


def _entries_after(base: Version, entries: list[Entry]) -> list[Entry]:
    """Return the entries after the snapshot's last one. Raises CorruptLog if the log contradicts the snapshot."""
    _, base_index = base
    if not entries or entries[-1].index <= base_index:
        return []
    position = base_index - entries[0].index  # -1 if the log starts right after the snapshot
    if position >= 0 and entries[position].version() != base:
        raise CorruptLog(f"the log has entry {entries[position].version()} where the snapshot ends with {base}")
    return entries[position + 1 :]


def _split_into_payloads(entries: list[Entry]) -> Iterable[bytes]:
    """Encode entries as one payload, or as several if they exceed `FRAME_BYTES_TARGET`."""
    whole = _encode(entries)
    if len(entries) == 1 or len(whole) <= FRAME_BYTES_TARGET:
        yield whole
        return
    batch: list[Entry] = []
    size = 0
    for entry in entries:
        if size + size_of(entry) > FRAME_BYTES_TARGET and batch:
            yield _encode(batch)
            batch = []
            size = 0
        batch.append(entry)
        size += size_of(entry)
    yield _encode(batch)


def _encode(entries: list[Entry]) -> bytes:
    return to_json(entries).encode()


def _read_segment(name: str, data: bytes, entries: list[Entry], base_index: int, checked: bool) -> tuple[int, int]:
    """Add the segment's entries to `entries`. Returns the size of its intact prefix and its largest index."""
    offset = 0
    largest_index = 0
    while (payload := frame_at(data, offset, checked=checked)) is not None:
        try:
            for generation, index, command in json.loads(payload):
                _replace_from(name, entries, Entry(generation, index, command), base_index)
                largest_index = max(largest_index, index)
        except (TypeError, ValueError) as error:
            raise CorruptLog(f"{name} has no entries at byte {offset}: {error}") from error
        offset += HEADER.size + len(payload)
    return offset, largest_index


def _replace_from(name: str, entries: list[Entry], entry: Entry, base_index: int) -> None:
    """Add an entry, replacing all entries from its index on. A gap is allowed only where the snapshot covers it."""
    last_index = entries[-1].index if entries else 0
    next_index = max(last_index, base_index) + 1
    if not 1 <= entry.index <= next_index:
        raise CorruptLog(f"{name} has entry {entry.index} where {next_index} was due")
    if entries and entries[0].index <= entry.index <= last_index + 1:
        del entries[entry.index - entries[0].index :]
    else:
        entries.clear()  # the entry replaces them all, or follows a gap that the snapshot covers
    entries.append(entry)


def _raise_unless_torn(name: str, data: bytes, offset: int, *, is_last_segment: bool) -> None:
    """Raise CorruptLog unless an interrupted write can explain the broken frame at `offset`."""
    for later in range(offset + 1, len(data) - HEADER.size):
        if frame_at(data, later):
            raise CorruptLog(f"{name} is damaged at byte {offset}, and intact again at byte {later}: not a torn write")
    if not is_last_segment:
        raise CorruptLog(f"{name} is damaged at byte {offset}, and is not the last segment: not a torn write")
    if _is_complete(data[offset:]):
        raise CorruptLog(f"{name} is damaged at byte {offset}, and ends as it was written: not a torn write")


def _is_complete(rest: bytes) -> bool:
    """Whether a broken last frame was written completely: it is neither too short nor padded with zeros."""
    header = rest[: HEADER.size]
    payload = rest[HEADER.size :]
    if not payload:
        return False
    # JSON contains no zero bytes, so these are the marks of bytes that never reached the disk.
    if payload[-1] == 0 or b"\0\0" in payload or not any(header):
        return False
    length, checksum = HEADER.unpack(header)
    # If the payload seems too short but its checksum is right, it is the length that is damaged.
    return bool(length <= len(payload) or crc32(payload) == checksum)
