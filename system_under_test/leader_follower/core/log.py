"""The log in memory: consecutive entries after a base, which a snapshot covers.

>>> log = Log([Entry(1, 1, None), Entry(1, 2, ["write", "x", 5])])
>>> log.last_version(), log.matches(1, 2), log.matches(2, 2)
((1, 2), True, False)
>>> log.discard_up_to(1)
>>> log.base, log.generation_at(1), log.last_index
((1, 1), 1, 2)

Indexes start at 1. Replication maintains the log matching property (Raft paper, 5.3): if two logs hold an entry with
the same generation and index, they are identical up to that entry.

Limitations: the generations of entries before the base are unknown.
"""

from __future__ import annotations

from collections.abc import Iterable

from .messages import NO_VERSION, Entry, Version

NUMBER_BYTES = 26
"""The largest size of a number, boolean or null as JSON, including a comma."""
CHARACTER_BYTES = 12
"""The largest size of a character as ASCII JSON: two escapes of six bytes."""
ENTRY_OVERHEAD = 64
"""An upper bound on the bytes of an encoded entry, apart from its command."""


class Log:
    """The entries after `base`, the version of the last discarded entry. A new log has the base (0, 0)."""

    def __init__(self, entries: Iterable[Entry] = (), base: Version = NO_VERSION) -> None:
        self._entries: list[Entry] = []
        self.base = base
        self.last_index = base[1]
        """The index of the last entry, or of the base if there is no entry."""
        self.extend(entries)

    @property
    def base_index(self) -> int:
        return self.base[1]

    def last_version(self) -> Version:
        """Return the version of the last entry, or the base if there is no entry."""
        return self._entries[-1].version() if self._entries else self.base

    def generation_at(self, index: int) -> int:
        """Return the generation of the entry at `index`, or -1 before the base and past the end."""
        base_generation, base_index = self.base
        if index == base_index:
            return base_generation
        if base_index < index <= self.last_index:
            return self._entries[index - base_index - 1].generation
        return -1

    def entry(self, index: int) -> Entry:
        """Return the entry at `index`, which must be in the log."""
        _, base_index = self.base
        assert base_index < index <= self.last_index, f"no entry {index} in a log of {self.base} to {self.last_index}"
        return self._entries[index - base_index - 1]

    def matches(self, generation: int, index: int) -> bool:
        """Whether the log has this entry. By the log matching property, all earlier entries then match too."""
        return self.generation_at(index) == generation

    def extend(self, entries: Iterable[Entry]) -> None:
        """Append entries, whose indexes must continue the log."""
        for entry in entries:
            assert entry.index == self.last_index + 1, f"entry {entry.index} after {self.last_index}"
            self._entries.append(entry)
            self.last_index = entry.index

    def truncate_after(self, index: int) -> None:
        """Discard all entries after `index`, which must not be before the base."""
        assert index >= self.base_index, f"cut after {index}, but the log begins after {self.base_index}"
        del self._entries[index - self.base_index :]
        self.last_index = min(self.last_index, index)

    def discard_up_to(self, index: int) -> None:
        """Discard the entries up to and including `index`, which becomes the base."""
        new_base = (self.generation_at(index), index)
        del self._entries[: index - self.base_index]
        self.base = new_base

    def first_of_generation(self, index: int) -> int:
        """Return the first index after the base whose entry has the same generation as the one at `index`."""
        generation = self.generation_at(index)
        while index > self.base_index + 1 and self.generation_at(index - 1) == generation:
            index -= 1
        return index

    def batch(self, first: int, count: int, size: int) -> list[Entry]:
        """Return up to `count` entries from index `first` on. Stop once they exceed `size` bytes."""
        start = first - self.base_index - 1
        entries = self._entries[start : start + count]
        if len(entries) <= 1:
            return entries
        total_bytes = 0
        for position, entry in enumerate(entries):
            total_bytes += size_of(entry)
            if total_bytes > size:
                return entries[: position + 1]
        return entries


def size_of(entry: Entry) -> int:
    """Return an upper bound on the entry's size as JSON, in bytes."""
    return ENTRY_OVERHEAD + _size_of(entry.command)


def _size_of(part: object) -> int:
    if isinstance(part, list):
        return 2 + sum(map(_size_of, part))  # two brackets
    if isinstance(part, str):
        return CHARACTER_BYTES * len(part) + 3  # two quotes and a comma
    return NUMBER_BYTES
