"""Reads a JSON lines history of any length, one block at a time.

    reader = BlockReader(Path("history.jsonl"), changes={})
    for events in reader.read_events():         # lists of events, a block's worth each
        ...
    reader.truncated                            # known at the end

The file is read twice. The first pass makes sure that `splitbrain.formats.normalize` would change nothing, because that
needs the whole file, and finds the model. The second validates the events as every reader does, with the same errors.

Limitations: one block, its events, and one entry for each pending operation are in memory.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any, BinaryIO, Final, NamedTuple

import msgspec
import numpy as np

from splitbrain.base.deadline import check_deadline
from splitbrain.base.errors import HistoryError
from splitbrain.formats.fields import HarmlessFields
from splitbrain.formats.files import LINE_BYTES_MAX, open_history
from splitbrain.formats.foreign.adapters import needs_adapting
from splitbrain.formats.infer_model import guess_model
from splitbrain.formats.json_lines import read_header
from splitbrain.formats.normalize import TimeCheck, is_in_order
from splitbrain.formats.reader import (
    describe_truncation,
    drop_truncated_line,
    find_event_line,
    override_header,
    reject_line,
)
from splitbrain.formats.repeated_names import find_other_names
from splitbrain.formats.validate import (
    ASKS,
    EventCheck,
    MalformedError,
    MalformedLine,
    OverlapError,
    WrittenEvent,
    decode_events,
    decode_plain_lines,
    has_micro_ops,
    number_lines,
)
from splitbrain.history.header import Header
from splitbrain.history.op import NEMESIS, Op
from splitbrain.history.ties import ABSENT

BLOCK_BYTES: Final = 1 << 20
_UNUSUAL_TIME: Final = re.compile(rb'"time"\s*:\s*(?:"|-?\d+[.eE])')


class NeedsWholeFileError(Exception):
    """The history cannot be read in blocks, but may be readable as a whole. The message says why, as a clause."""


class _Block(NamedTuple):
    """The events of some lines. If one of the lines is malformed, only those before it."""

    events: list[WrittenEvent]
    broken: MalformedLine | None


class BlockReader:
    """Reads a history file in lists of validated events. Creating it makes the first pass.

    Args:
        changes: Header fields to override.
        bytes_max: How much of the file fits into memory. At least 1 MiB is assumed.

    Attributes:
        header: The file's header or the default one, with the changes and the model.
        examples: A client's event for each combination of function, type and kind of value.
        truncated: A sentence if the file is truncated in the middle of a line, else "".
        other_fields: The fields that are ignored.

    Raises:
        HistoryError: The file is unreadable or malformed. The message names the file and the line.
        NeedsWholeFileError: The history must be read as a whole.
    """

    def __init__(self, path: Path, changes: Mapping[str, Any], bytes_max: int = LINE_BYTES_MAX) -> None:
        self.path = path
        self.bytes_max = max(bytes_max, 1 << 20)
        self.truncated = ""
        self.other_fields = HarmlessFields()
        try:
            with self._open():
                header_and_offset = read_header(path)
        except MalformedError as error:
            raise self._make_error(1, error) from error
        if header_and_offset is None:
            raise NeedsWholeFileError("it does not have one JSON operation per line; --convert-to writes that format")
        own_header, self._first_offset = header_and_offset
        self._first_line = 1 if own_header is None else 2
        header = override_header(path, own_header or Header(), changes)

        self.examples = self._survey(header)
        _require_plain_events(header, self.examples)
        model = header.model or guess_model(self.examples).model
        if not model:
            raise NeedsWholeFileError("its model is not known; give --model")
        self.header = override_header(path, header, {"model": model})
        self.truncated = header.truncated

    def read_events(self) -> Iterator[list[Op]]:
        """Yield the events of each block, in order. The index of an event is its position in the file."""
        check = EventCheck(self.header, lambda index: f"line {self._find_line(index)}")
        position = 0
        for block in self._read_blocks():
            ops: list[Op] = []
            for event in block.events:
                if event.index != position:
                    event = msgspec.structs.replace(event, index=position)
                try:
                    event = check.take(event)
                except OverlapError as error:  # `normalize.separate_overlaps` may resolve it
                    raise NeedsWholeFileError(f"in line {self._find_line(position)}, {error}") from error
                except MalformedError as error:
                    raise self._make_error(self._find_line(position), error) from error
                if event.value is msgspec.UNSET:
                    event = msgspec.structs.replace(event, value=None)
                ops.append(event)
                position += 1
            if block.broken is not None:
                raise self._make_error(*block.broken)
            yield ops

    def _survey(self, header: Header) -> list[WrittenEvent]:
        """Make sure that the lines are in the order of the history, and collect the examples."""
        examples: dict[tuple[Any, ...], WrittenEvent] = {}
        previous: list[WrittenEvent] = []  # the last event of the blocks before
        times = TimeCheck(header)
        for events, _ in self._read_blocks():
            times.add(np.array([op.time for op in events if op.time is not None and op.is_client()], np.int64))
            joined = previous + events
            _require_order(joined)
            previous = joined[-1:]
            for event in events:
                if event.process != NEMESIS:
                    examples[event.f, event.type, type(event.value), event.key is None, event.final] = event
        if times.disagrees:
            raise NeedsWholeFileError("its times and its indexes give different orders")
        return list(examples.values())

    def _read_blocks(self) -> Iterator[_Block]:
        """Decode the file up to its end, or up to its first malformed line."""
        line = self._first_line
        event_count = 0
        self.other_fields = HarmlessFields()
        with self._open() as file:
            file.seek(self._first_offset)
            while text := file.read(BLOCK_BYTES) + file.readline(self.bytes_max):
                if len(text) == BLOCK_BYTES + self.bytes_max:
                    raise NeedsWholeFileError("one of its lines alone does not fit into --memory")
                check_deadline()
                text, is_truncated = drop_truncated_line(text)
                block = self._decode(text, line)
                line += text.count(b"\n")
                event_count += len(block.events)
                if is_truncated:
                    self.truncated = describe_truncation(self.path, line, event_count)
                yield block
                if block.broken is not None:
                    return

    def _decode(self, text: bytes, line: int) -> _Block:
        if self.other_fields.accept(text):
            events = decode_plain_lines(text)
            if events is not None:
                return _Block(events, None)
        elif find_other_names(text) is not None:
            raise NeedsWholeFileError("its fields must be translated; --convert-to does that")
        if _UNUSUAL_TIME.search(text):
            raise NeedsWholeFileError("its times are not whole numbers; --convert-to converts them")
        return _Block(*decode_events(number_lines(text, line)))

    @contextmanager
    def _open(self) -> Iterator[BinaryIO]:
        try:
            with open_history(self.path) as file:
                yield file
        except OSError as error:
            raise HistoryError(f"{self.path}: the history cannot be read: {error.strerror}.") from error

    def _find_line(self, position: int) -> int:
        with self._open() as file:
            file.seek(self._first_offset)
            return find_event_line(file, self._first_line, position)

    def _make_error(self, line: int, problem: object) -> HistoryError:
        return reject_line(self.path, line, problem)


def _require_order(events: Sequence[WrittenEvent]) -> None:
    """Raise `NeedsWholeFileError` unless it is certain that these events need no sorting."""
    index = np.array([event.index for event in events], np.int64)
    is_numbered = index >= 0
    if is_numbered.all():
        is_sorted = bool((np.diff(index) >= 0).all())
    elif is_numbered.any():
        raise NeedsWholeFileError("some events have an index and others have none")
    else:
        time = np.array([ABSENT if event.time is None else event.time for event in events], np.int64)
        is_invoke = np.array([event.type == "invoke" for event in events], np.bool_)
        is_sorted = is_in_order(index, time, is_invoke)
    if not is_sorted:
        raise NeedsWholeFileError("its indexes or times contradict the order of its lines, or are ambiguous")


def _require_plain_events(header: Header, examples: list[WrittenEvent]) -> None:
    """Raise `NeedsWholeFileError` if what an event means may depend on the rest of the file."""
    if header.order == "time":
        raise NeedsWholeFileError("its header leaves simultaneous events unordered")
    if examples and all(event.process == ABSENT for event in examples):
        raise NeedsWholeFileError("its events name no process; --convert-to gives them one")
    types = set()
    for event in examples:
        types.add(event.type)
        is_invocation = event.type == "invoke"
        if is_invocation and event.f in ASKS and isinstance(event.value, list):
            raise NeedsWholeFileError("its values may be [key, value]; --convert-to separates the keys")
        if is_invocation and event.f == "write" and event.value is msgspec.UNSET:
            raise NeedsWholeFileError("a write is invoked without its value")
    has_unnamed_transactions = any(not event.f and has_micro_ops(event.value) for event in examples)
    if has_unnamed_transactions or (not header.splitbrain and needs_adapting(examples, header)):
        raise NeedsWholeFileError("its operations must be translated; --convert-to does that")
    if types and "invoke" not in types:
        raise NeedsWholeFileError("it has no invocations")
