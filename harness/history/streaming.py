"""Reads a JSON lines history of any length, one block at a time.

    stream = EventStream(Path("history.jsonl"))
    for events in stream:          # lists of events, a block's worth each
        ...
    stream.truncated               # known at the end

Events are validated by `harness.history.validate`, as in every reader. Anything that needs the whole file, such as an
`index` that contradicts the order of the lines, ends the stream with a `StreamError`.

Limits: one block of BLOCK_BYTES, its events, and one entry per process are in memory.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any, BinaryIO, Final

import msgspec

from splitbrain.harness.base.errors import HistoryError
from splitbrain.harness.history.files import open_history
from splitbrain.harness.history.header import Header
from splitbrain.harness.history.op import Op
from splitbrain.harness.history.reader import (
    describe_truncation,
    drop_cut_line,
    find_event_line,
    find_history_file,
    override_header,
    read_header,
)
from splitbrain.harness.history.validate import (
    EventCheck,
    MalformedError,
    SequenceError,
    WrittenEvent,
    decode_event_lines,
    is_pair,
    make_op,
    shows_keys,
)

BLOCK_BYTES: Final = 4 << 20


class StreamError(Exception):
    """The history cannot be streamed, but may be readable as a whole."""


class EventStream:
    """Iterates over a history file in lists of validated events.

    Attributes:
        header: The file's header or the default one, with the changes applied.
        count: The number of events read so far.
        truncated: A sentence if the file was cut off inside a line, else "".
    """

    def __init__(self, path: Path, changes: Mapping[str, Any] | None = None, block_bytes: int = BLOCK_BYTES) -> None:
        path = find_history_file(path)
        self.path = path
        self.count = 0
        self.truncated = ""
        self._block_bytes = block_bytes
        if path.is_fifo():
            raise StreamError("it is a pipe, which can be read only once")
        try:
            with self._open():
                header_and_offset = read_header(path)
        except MalformedError as error:
            raise self._make_error(1, error) from error
        if header_and_offset is None:
            raise StreamError("it does not begin with one JSON operation per line")
        header, self._first_offset = header_and_offset
        self._first_line = 1 if header is None else 2
        self._line = self._first_line  # where the current block begins
        self.header = override_header(path, header or Header(), changes or {})
        self._check = EventCheck(self.header, lambda index: f"line {self._find_line(index)}")
        self._last_index = 0  # as written in the file; negative if events have no index
        self._last_ns: int | None = -1  # None once an event has no time
        self._last_completion_ns: int | None = None

    def __iter__(self) -> Iterator[list[Op]]:
        """Yield the events of each block, in order.

        Raises:
            HistoryError: The file is unreadable or malformed. The message names the file and the line.
            StreamError: The history must be read as a whole.
        """
        with self._open() as file:
            file.seek(self._first_offset)
            rest = b""  # the beginning of a line that the next block completes
            while block := file.read(self._block_bytes):
                text, newline, rest_of_block = block.rpartition(b"\n")
                if not newline:
                    rest += block
                    continue
                text = rest + text
                rest = rest_of_block
                yield self._decode(text)
                self._line += text.count(b"\n") + 1
            whole, is_cut = drop_cut_line(rest)
            if is_cut:
                self.truncated = describe_truncation(self.path, self._line, self.count)
            elif whole.strip():
                yield self._decode(whole)

    @contextmanager
    def _open(self) -> Iterator[BinaryIO]:
        try:
            with open_history(self.path) as file:
                yield file
        except OSError as error:
            raise HistoryError(f"{self.path}: the history cannot be read: {error.strerror}.") from error

    def _decode(self, text: bytes) -> list[Op]:
        """Decode and validate whole lines."""
        events, broken = decode_event_lines(text, self._line)
        take = self._check.take  # the loop runs once per event
        ops = list[Op]()
        for event in events:
            if event.index == self.count and 0 <= self._last_index <= event.index:  # it is numbered as we would
                self._last_index = event.index
            else:
                event = self._renumber(event)
            try:
                event = take(event)
            except MalformedError as error:
                if self._needs_whole_file(event, error):
                    raise StreamError(f"{error}, by the order and the keys so far") from error
                raise self._make_error(self._find_line(self.count), error) from error
            if event.value is msgspec.UNSET:
                if event.f == "write" and event.type == "invoke":
                    raise StreamError("the value of a write is not known")
                ops.append(make_op(event, self.count))
            elif type(event.value) is list and event.key is None and shows_keys(event.f, event.type, event.value):
                raise StreamError("its values may be [key, value]")
            else:
                ops.append(event)
            self.count += 1
        if broken:
            raise self._make_error(*broken)
        return ops

    def _renumber(self, event: WrittenEvent) -> WrittenEvent:
        """Set the event's index to its position. Raises `StreamError` if it belongs before an earlier line."""
        if self.count and (event.index < 0) != (self._last_index < 0):
            raise StreamError("some events have an index and others have none")
        is_early = event.index < self._last_index
        self._last_index = event.index
        if event.index < 0 and self._last_ns is not None:  # without indexes, the times give the order
            has_time = event.time is not None and event.time >= 0
            time = event.time if has_time else None
            is_early = time is not None and time < self._last_ns
            self._last_ns = time
            if event.type != "invoke":
                self._last_completion_ns = time
            elif time is not None and time == self._last_completion_ns:
                raise StreamError("an operation begins at the time at which another ends, and no index orders them")
        if is_early:
            raise StreamError("its events are not in the order of the lines")
        return msgspec.structs.replace(event, index=self.count)

    def _needs_whole_file(self, event: WrittenEvent, error: MalformedError) -> bool:
        """Whether `harness.history.normalize` might resolve this error, given the whole file."""
        lacks_invocation = event.process == -1 and event.type != "invoke"
        may_contain_key = event.key is None and is_pair(event.value)
        return lacks_invocation or may_contain_key or isinstance(error, SequenceError)

    def _find_line(self, position: int) -> int:
        with self._open() as file:
            file.seek(self._first_offset)
            return find_event_line(file, self._first_line, position)

    def _make_error(self, line: int, problem: object) -> HistoryError:
        return HistoryError(f"{self.path}, line {line}: {problem}.")
