"""One file of a simulated disk: its cached content, its durable content, and the effect of a power loss.

Each change since the last sync is a pair (size to truncate to, bytes to append). One of three models decides which
changes survive:

- prefix: the first few changes survive, and the last of them may be torn.
- ext4: like prefix, but the file may also have the size of a later change, padded with zeros. Real ext4 with
  `data=ordered` does this: a journal commit can record the new size before the bytes in the last block are written.
  tests/system/harness/environments/simulation/test_power_loss.py compares the two.
- subset: each piece of each change survives independently. Gaps read as zeros.

The world's `torn` determines whether a write tears at a 512-byte sector boundary or at any byte. The pieces of `subset`
are then its sectors or its halves.

Limitations: a file never receives another file's bytes, and synced data never decays.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final, Literal

from splitbrain.randomness.streams import Random

SECTOR_BYTES: Final = 512
LOSE_ALL_PROBABILITY: Final = 0.4
LOSE_NONE_PROBABILITY: Final = 0.2
"""Probabilities that a power loss discards all, or none, of a list of unsynced changes."""
SIZE_AHEAD_PROBABILITY: Final = 0.3
PIECE_SURVIVAL_PROBABILITY: Final = 0.5

Survivors = Literal["ext4", "prefix", "subset"]
Torn = Literal["byte", "sector"]
Change = tuple[int, bytes]
"""(size to truncate to, bytes to append). Appending b"cd" to b"ab" is (2, b"cd"); emptying a file is (0, b"")."""


class SimFile:
    """A file's current `content`, its last `synced` content, and the `pending` changes between the two."""

    __slots__ = ("content", "pending", "synced")

    def __init__(self) -> None:
        self.content = bytearray()
        self.synced = bytearray()
        self.pending: list[Change] = []

    def change(self, keep: int, data: bytes) -> None:
        """Truncate to `keep` bytes, then add `data`."""
        apply(self.content, keep, data)
        self.pending.append((keep, data))

    def sync(self) -> None:
        """Make all pending changes durable."""
        for keep, data in self.pending:
            apply(self.synced, keep, data)
        self.pending.clear()

    def fail_sync(self) -> None:
        """Simulate a failed fsync: Linux reports the error once and marks the pages clean without writing them.

        Reads stay correct until a power loss. A later successful sync makes zeros durable.
        """
        self.pending = [(keep, bytes(len(data))) for keep, data in self.pending]

    def lose_power(self, random: Random, model: Survivors, torn: Torn) -> int:
        """Keep a random part of the pending changes, and return the number of bytes lost."""
        written = sum(len(data) for _, data in self.pending)
        if model == "subset":
            kept = self._keep_pieces(random, torn)
        else:
            kept = self._keep_prefix(random, model, torn)
        self.pending.clear()
        self.content = bytearray(self.synced)
        return written - kept

    def _keep_prefix(self, random: Random, model: Survivors, torn: Torn) -> int:
        """Make the first few changes durable, the last of them possibly torn. Returns the number of bytes kept."""
        pending = self.pending
        kept_bytes = 0
        kept_changes = len(pending) - sample_lost_count(random, len(pending))
        for index, (keep, data) in enumerate(pending[:kept_changes]):
            if index == kept_changes - 1:
                torn_bytes = self._sample_torn_bytes(random, torn, keep, len(data))
                data = data[: len(data) - torn_bytes]
            apply(self.synced, keep, data)
            kept_bytes += len(data)

        if model == "ext4" and pending and random.random() < SIZE_AHEAD_PROBABILITY:
            # The file gets the size that it had after the last kept change, or after any later one.
            earliest = max(0, kept_changes - 1)
            keep, data = pending[earliest + random.randrange(len(pending) - earliest)]
            resize(self.synced, keep + len(data))
        return kept_bytes

    @staticmethod
    def _sample_torn_bytes(random: Random, torn: Torn, start: int, size: int) -> int:
        """How many bytes of a write that begins at `start` are missing at its end."""
        lost = sample_lost_count(random, size)
        if torn == "byte" or lost in (0, size):
            return lost
        # Round the tear down to a sector: a write of bytes 500 to 1100 that tears at 1050 keeps those up to 1024.
        end = start + size
        kept_end = (end - lost) // SECTOR_BYTES * SECTOR_BYTES
        return min(size, end - kept_end)

    def _keep_pieces(self, random: Random, torn: Torn) -> int:
        """Make each truncation, and each piece of a write, durable independently. Returns the number of bytes kept."""
        kept_bytes = 0
        for keep, data in self.pending:
            is_truncation = not data
            if is_truncation and random.random() >= 1 - PIECE_SURVIVAL_PROBABILITY:
                del self.synced[keep:]
            for start, stop in split_into_pieces(keep, keep + len(data), torn):
                if random.random() < 1 - PIECE_SURVIVAL_PROBABILITY:
                    continue
                resize(self.synced, max(len(self.synced), stop))
                self.synced[start:stop] = data[start - keep : stop - keep]
                kept_bytes += stop - start
        return kept_bytes


def split_into_pieces(start: int, end: int, torn: Torn) -> Iterator[tuple[int, int]]:
    """Split the byte range from `start` to `end` into halves or sectors, depending on `torn`."""
    if torn == "byte":
        middle = (start + end) // 2
        if start < middle:
            yield start, middle
        if middle < end:
            yield middle, end
        return
    while start < end:
        next_sector = (start // SECTOR_BYTES + 1) * SECTOR_BYTES
        stop = min(end, next_sector)
        yield start, stop
        start = stop


def sample_lost_count(random: Random, count: int) -> int:
    """Sample how many of the last `count` unsynced changes or bytes are lost."""
    sample = random.random()
    if sample < LOSE_ALL_PROBABILITY:
        return count
    if sample < LOSE_ALL_PROBABILITY + LOSE_NONE_PROBABILITY:
        return 0
    return count - random.randint(0, count)


def apply(content: bytearray, keep: int, data: bytes) -> None:
    """Truncate `content` to `keep` bytes, then append `data`."""
    del content[keep:]
    content += data


def resize(content: bytearray, size: int) -> None:
    """Truncate, or pad with zeros."""
    del content[size:]
    content += bytes(size - len(content))
