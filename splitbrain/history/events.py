"""Sequences of events that are not all in memory: a file that is read on demand, and a subset of a history."""

from __future__ import annotations

import os
import sys
from bisect import bisect_right
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import chain
from pathlib import Path
from typing import Any, Final, overload
from weakref import finalize

import msgspec
from msgspec.structs import astuple, force_setattr, replace

from splitbrain.base.deadline import check_deadline
from splitbrain.base.errors import HistoryError
from splitbrain.base.memory import gc_paused
from splitbrain.history.op import Op, to_text


class _ForeignOp(Op, frozen=True, gc=False):
    """An event whose error may be any value, as in Jepsen's histories."""

    error: Any = None


_OPS: Final = msgspec.json.Decoder(Op)
_FOREIGN_OPS: Final = msgspec.json.Decoder(_ForeignOp)
_CACHED_BYTES_MAX: Final = 8 << 20


def decode_ops(lines: bytes) -> list[Op]:
    """Decode JSON lines. Raises `msgspec.DecodeError` if one is not an event."""
    try:
        return _OPS.decode_lines(lines)
    except msgspec.ValidationError:
        ops = [Op(*astuple(op)) for op in _FOREIGN_OPS.decode_lines(lines)]
        return [op if op.error is None else replace(op, error=to_text(op.error)) for op in ops]


def intern_strings(op: Op) -> Op:
    """Let an event share its strings with others, and return it. That saves a third of a decoded event's memory."""
    for name in ("f", "key", "node", "error"):
        text = getattr(op, name)
        if type(text) is str:
            force_setattr(op, name, sys.intern(text))
    return op


@gc_paused()
def shift_times(events: Iterable[Op], origin_ns: int) -> list[Op]:
    """Return the events with times that count from `origin_ns`. A negative time stands for none, and is kept."""
    return [op if op.time is None or op.time < 0 else replace(op, time=max(0, op.time - origin_ns)) for op in events]


class Events(Sequence[Op]):
    """A sequence that decodes blocks of a file when they are accessed, and caches the last few.

    Raises:
        HistoryError: On access, if the file has changed since it was read.
    """

    def __init__(
        self, path: Path, descriptor: int, starts: list[int], ends: list[int], firsts: list[int], count: int
    ) -> None:
        """Refer to an open file.

        Args:
            path: Its name, for messages.
            descriptor: Of the JSON lines. It is duplicated, so the caller may close it.
            starts, ends: The bytes where each block of lines begins and ends.
            firsts: The index of each block's first event.
        """
        self._path = path
        self._starts = starts
        self._ends = ends
        self._firsts = firsts
        self._count = count
        self._descriptor = os.dup(descriptor)
        self._stamp = self._read_stamp()
        finalize(self, os.close, self._descriptor)
        self._cache: dict[int, list[Op]] = {}
        self._origin_ns = 0
        self._overrides: dict[int, list[Op]] = {}  # by block

    def override(self, ops: Iterable[Op]) -> None:
        """From now on, return these events in place of those with the same indexes."""
        self._cache.clear()
        for op in ops:
            self._overrides.setdefault(bisect_right(self._firsts, op.index) - 1, []).append(op)

    def with_origin(self, origin_ns: int) -> Events:
        """Return the same events, with times that count from `origin_ns`."""
        events = Events(self._path, self._descriptor, self._starts, self._ends, self._firsts, self._count)
        events._overrides = self._overrides
        events._stamp = self._stamp
        events._origin_ns = self._origin_ns + origin_ns
        return events

    def __reduce__(self) -> tuple[Any, ...]:
        return list, (list(self),)  # another process does not have the file

    def __len__(self) -> int:
        return self._count

    @overload
    def __getitem__(self, index: int) -> Op: ...
    @overload
    def __getitem__(self, index: slice) -> Sequence[Op]: ...
    def __getitem__(self, index: int | slice) -> Op | Sequence[Op]:
        if isinstance(index, slice):
            return [self[number] for number in range(*index.indices(self._count))]
        number = index + self._count if index < 0 else index
        if not 0 <= number < self._count:
            raise IndexError(f"there are {self._count} events, none with index {index}")
        block = bisect_right(self._firsts, number) - 1
        if block not in self._cache:
            cached_bytes = sum(self._ends[each] - self._starts[each] for each in self._cache)
            if len(self._cache) > 1 and cached_bytes >= _CACHED_BYTES_MAX:
                oldest = next(iter(self._cache))
                del self._cache[oldest]
            self._cache[block] = self._decode(block)
        return self._cache[block][number - self._firsts[block]]

    def __iter__(self) -> Iterator[Op]:
        return chain.from_iterable(map(self._decode, range(len(self._starts))))

    @gc_paused()
    def _decode(self, block: int) -> list[Op]:
        check_deadline()
        if self._read_stamp() != self._stamp:
            raise HistoryError(f"{self._path}: the file was changed while it was checked.")
        # Threads and forked processes share the file's position, so each read says where it begins.
        start = self._starts[block]
        ops = decode_ops(os.pread(self._descriptor, self._ends[block] - start, start))
        first = self._firsts[block]
        for index, op in enumerate(ops, first):
            if op.index != index:
                ops[index - first] = replace(op, index=index)
        for op in self._overrides.get(block, ()):
            ops[op.index - first] = op
        return shift_times(ops, self._origin_ns) if self._origin_ns else ops

    def _read_stamp(self) -> tuple[int, int]:
        stat = os.fstat(self._descriptor)
        return stat.st_size, stat.st_mtime_ns


class EventSubset(Sequence[Op]):
    """A subset of a history's events that keeps their original indices. Iteration skips the missing ones."""

    def __init__(self, events: Mapping[int, Op], length: int) -> None:
        self._events = dict(sorted(events.items()))
        self._length = length

    def __len__(self) -> int:
        return self._length

    @overload
    def __getitem__(self, index: int) -> Op: ...
    @overload
    def __getitem__(self, index: slice) -> list[Op]: ...
    def __getitem__(self, index: int | slice) -> Op | list[Op]:
        if isinstance(index, slice):
            return [self._events[i] for i in range(*index.indices(self._length)) if i in self._events]
        if index < 0:
            index += self._length
        return self._events[index]

    def __iter__(self) -> Iterator[Op]:
        return iter(self._events.values())
