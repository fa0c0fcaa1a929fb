"""The write-ahead log on disk: what a node acknowledged survives its crash.

Segments `log-00000001`, `log-00000002`, ... hold frames: length and CRC-32 (4 bytes each, big-endian), then that many
bytes of JSON, a list of entries. One frame is one batch, written by one append and made durable by one sync (group
commit).

- Segments are append-only. A divergent tail is not truncated on disk: during recovery, an entry with a repeated index
  replaces the earlier one and all after it. So a crash cannot interrupt a truncation.
- A broken frame at the very end is a torn write that was never acknowledged, and recovery cuts it off. A broken frame
  before an intact one may have been acknowledged, so recovery raises `CorruptLog`. (A frame cannot appear inside
  another's payload: its length starts with a zero byte, which JSON never contains.)
- A complete last frame with a wrong checksum is also corruption. A torn write is too short, or has zeros in place of
  the missing bytes.
- A snapshot names the first segment that goes with it; whole segments before that one are removed. A gap in the log is
  accepted only where the snapshot covers it: an unsynced tail can be gone while the snapshot is there.
- A new segment is begun only after the full one was synced, so only the last can have a torn tail.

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

Limits: a log that was truncated after its sync is mistaken for a torn write. An intact frame after a hole is mistaken
for corruption; with fsync `never`, a power cut can cause that on file systems that reorder writes.
"""

from __future__ import annotations

import json
import struct
from collections.abc import Iterable
from typing import TYPE_CHECKING, Any
from zlib import crc32

from ..core.log import size_of
from ..core.messages import NOTHING, Entry, Version
from .json_text import to_json

if TYPE_CHECKING:
    from splitbrain.harness.interfaces.protocols import Disk

HEADER = struct.Struct(">II")
FRAME_BYTES_MAX = 1 << 20
FRAME_BYTES_AIM = 256 * 1024
SEGMENT_BYTES = 16 << 20
PREFIX = "log-"


class CorruptLog(Exception):  # noqa: N818 - it names a state of the disk, and is read as one
    """Data on disk is damaged in a way that a torn write cannot explain."""


def encode_frame(payload: bytes) -> bytes:
    """Length, checksum, payload."""
    assert 2 <= len(payload) <= FRAME_BYTES_MAX, f"a frame of {len(payload)} bytes"
    return HEADER.pack(len(payload), crc32(payload)) + payload


def frame_at(data: bytes, offset: int, *, checked: bool = True) -> bytes | None:
    """The payload of the frame at `data[offset]`, or None. With `checked` off (a planted bug) damage is ignored."""
    if offset + HEADER.size > len(data):
        return None
    length, expected = HEADER.unpack_from(data, offset)
    start = offset + HEADER.size
    if not 2 <= length <= FRAME_BYTES_MAX or start + length > len(data):
        return None
    payload = data[start : start + length]
    return payload if not checked or crc32(payload) == expected else None


class WriteAheadLog:
    """Appends entries to the last segment. Create it with `open`."""

    def __init__(self, disk: Disk, number: int, size: int, segment_bytes: int, ends: dict[int, int]) -> None:
        self._disk = disk
        self._number = number
        self._size = size
        self._segment_bytes = segment_bytes
        self._pending: list[Entry] = []
        self._torn = False
        self._ends = ends
        """The largest entry index in each existing segment."""
        self.unsynced = size > 0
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
        base: Version = NOTHING,
        keep_torn: bool = False,
        checked: bool = True,
    ) -> tuple[WriteAheadLog, list[Entry]]:
        """Recover the log, cutting off a torn tail. Returns the log and its entries after `base`.

        Args:
            disk: Holds the segments.
            segment_bytes: The size at which a new segment begins.
            first: The number of the first segment that is needed. Earlier ones are removed.
            base: The last entry that the snapshot covers.
            keep_torn: A planted bug: leave a torn tail in place.
            checked: False is a planted bug: ignore checksums.

        Raises:
            CorruptLog: Entries that may have been acknowledged are damaged or missing.
        """
        names = _segments_from(disk, first)
        entries: list[Entry] = []
        ends: dict[int, int] = {}
        size = 0
        for position, name in enumerate(names):
            if name != _segment_name(first + position):
                raise CorruptLog(f"segment {_segment_name(first + position)} of the log is missing")
            data = disk.read(name)
            size, ends[first + position] = _read_segment(name, data, entries, base[1], checked)
            if size < len(data) and not keep_torn:
                _refuse_unless_torn(name, data, size, last=position == len(names) - 1)
                disk.truncate(name, size)
                disk.sync(name)
        number = first + max(0, len(names) - 1)
        return cls(disk, number, size, segment_bytes, ends), _entries_after(base, entries)

    def append(self, entries: Iterable[Entry]) -> None:
        """Buffer entries for the next `write`."""
        self._pending.extend(entries)

    def has_pending(self) -> bool:
        """Whether there is something to write."""
        return bool(self._pending)

    def write(self) -> Version:
        """Write the buffered entries and return the last one's version. After an OSError they stay buffered."""
        assert self._pending
        self._repair()
        if self._size >= self._segment_bytes:
            self._disk.sync(_segment_name(self._number))
            self._number = self._number + 1
            self._size = 0
        data = b"".join(encode_frame(payload) for payload in _split_into_payloads(self._pending))
        self._torn = True
        self._disk.append(_segment_name(self._number), data)
        self._torn = False
        self._size += len(data)
        self.unsynced = True
        last = self._pending[-1].version()
        largest = max([entry.index for entry in self._pending])
        self._ends[self._number] = max(self._ends.get(self._number, 0), largest)
        self._pending = []
        return last

    def forget_pending(self) -> None:
        """Discard the buffered entries."""
        self._pending = []

    def next_segment(self) -> int:
        """The number of the segment that `start_over` begins."""
        return self._number + 1

    def start_over(self) -> None:
        """Start a new segment and remove all others. A durable snapshot must replace them."""
        self._number = self._number + 1
        self._size = 0
        self._torn = False
        self.unsynced = False
        self.remove_before(self._number)

    def segment_after(self, index: int) -> int:
        """Return the first segment that a snapshot at `index` does not cover completely."""
        for number in sorted(self._ends):
            if self._ends[number] > index or number == self._number:
                return number
        return self._number

    def remove_before(self, segment: int) -> None:
        """Remove the segments that a durable snapshot covers."""
        for number in sorted(number for number in self._ends if number < segment):
            self._disk.remove(_segment_name(number))
            del self._ends[number]

    def sync(self) -> None:
        """Make all written data durable. The caller must treat an error as fatal, since data may be lost."""
        if self.unsynced:
            self._disk.sync(_segment_name(self._number))
            self.unsynced = False

    def _repair(self) -> None:
        """Cut away what a failed write may have left."""
        if self._torn and _segment_name(self._number) in self._disk.list():
            self._disk.truncate(_segment_name(self._number), self._size)
        self._torn = False


def _segment_name(number: int) -> str:
    return f"{PREFIX}{number:08d}"


def _segments_from(disk: Disk, first: int) -> list[str]:
    """Return the segments from `first` on, and remove earlier ones that a crash left behind."""
    names = [name for name in disk.list() if name.startswith(PREFIX)]
    for name in names:
        if name < _segment_name(first):
            disk.remove(name)
    return [name for name in names if name >= _segment_name(first)]


def _entries_after(base: Version, entries: list[Entry]) -> list[Entry]:
    """The entries after the snapshot's last; CorruptLog where the two do not fit together."""
    if not entries or entries[-1].index <= base[1]:
        return []
    position = base[1] - entries[0].index
    if position >= 0 and entries[position].version() != base:
        raise CorruptLog(f"the log has entry {entries[position].version()} where the snapshot ends with {base}")
    return entries[position + 1 :]


def _split_into_payloads(entries: list[Entry]) -> Iterable[bytes]:
    """The entries in as few frames as their size allows."""
    whole = _encode(entries)
    if len(entries) == 1 or len(whole) <= FRAME_BYTES_AIM:
        yield whole
        return
    batch: list[Entry] = []
    size = 0
    for entry in entries:
        if size + size_of(entry) > FRAME_BYTES_AIM and batch:
            yield _encode(batch)
            batch = []
            size = 0
        batch.append(entry)
        size += size_of(entry)
    yield _encode(batch)


def _encode(entries: list[Entry]) -> bytes:
    return to_json(entries).encode()


def _read_segment(name: str, data: bytes, entries: list[Entry], base: int, checked: bool) -> tuple[int, int]:
    """Add the segment's entries to `entries`. Returns the size of its intact prefix and its largest index."""
    offset = end = 0
    while (payload := frame_at(data, offset, checked=checked)) is not None:
        try:
            for generation, index, command in json.loads(payload):
                _replace_from(name, entries, Entry(generation, index, command), base)
                end = max(end, index)
        except (TypeError, ValueError) as error:
            raise CorruptLog(f"{name} has no entries at byte {offset}: {error}") from error
        offset += HEADER.size + len(payload)
    return offset, end


def _replace_from(name: str, entries: list[Entry], entry: Entry, base: int) -> None:
    """Add an entry, replacing all entries from its index on. A gap is allowed only where the snapshot covers it."""
    first = entries[0].index if entries else entry.index
    due = max(entries[-1].index if entries else 0, base) + 1
    if not 1 <= entry.index <= due:
        raise CorruptLog(f"{name} has entry {entry.index} where {due} was due")
    if entry.index < first or (entries and entry.index > entries[-1].index + 1):
        entries.clear()
    del entries[max(0, entry.index - first) :]
    entries.append(entry)


def _refuse_unless_torn(name: str, data: bytes, offset: int, last: bool) -> None:
    whole: Any = next((p for p in range(offset + 1, len(data) - HEADER.size) if frame_at(data, p)), None)
    if whole is not None:
        raise CorruptLog(f"{name} is damaged at byte {offset}, and whole again at byte {whole}: not a torn write")
    if not last:
        raise CorruptLog(f"{name} is damaged at byte {offset}, and is not the last segment: not a torn write")
    if _is_complete(data[offset:]):
        raise CorruptLog(f"{name} is damaged at byte {offset}, and ends as it was written: not a torn write")


def _is_complete(rest: bytes) -> bool:
    """Whether a broken last frame was written completely: it is neither too short nor padded with zeros."""
    header = rest[: HEADER.size]
    payload = rest[HEADER.size :]
    if not payload or payload[-1] == 0 or b"\0\0" in payload or not any(header):
        return False
    length, expected = HEADER.unpack(header)
    return bool(length <= len(payload)) or crc32(payload) == expected
