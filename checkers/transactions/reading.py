"""Reads a large file of transactions straight into columns, without an object per operation.

    read_transactions(Path("history.jsonl"))     a `LongHistory`, or None: use `harness.history.reader` instead

It accepts only the common kind of large file: JSON lines in order, in which every client operation is a `txn`, keys are
strings or integers, and values are integers. The general reader handles all other files, and explains errors. Both
produce the same table.

The file is decoded block by block, and only numbers are kept. A second pass fetches the steps of failed and
indeterminate transactions from their invocations. Events are decoded again on demand.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, field, replace
from itertools import compress
from operator import attrgetter
from pathlib import Path
from typing import Any, BinaryIO, Final, Literal

import msgspec
import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers.transactions.facts import concat_ranges
from splitbrain.checkers.transactions.table import (
    NULL,
    READ,
    WRITE,
    Columns,
    Heads,
    Ints,
    Numbering,
    TransactionTable,
    build_table,
)
from splitbrain.harness.base.deadline import checkpoint
from splitbrain.harness.base.memory import gc_paused, keep_pages
from splitbrain.harness.history import Header, History
from splitbrain.harness.history.columnar import find_completions
from splitbrain.harness.history.events import Events
from splitbrain.harness.history.files import open_for_jumps
from splitbrain.harness.history.normalize import is_in_order
from splitbrain.harness.history.op import NEMESIS, Op, Version
from splitbrain.harness.history.operations import FAIL, INFO, NEVER, OK, Operations
from splitbrain.harness.history.reader import describe_truncation, drop_cut_line, override_header, read_header
from splitbrain.harness.history.repeated_names import may_repeat_names
from splitbrain.harness.history.validate import MODELS, MalformedError

BLOCK_BYTES: Final = 1 << 22
INVOKE = 3
SKIPPED = 4
HUGE: Final = 1 << 62
_STEP = tuple[Literal["r", "append", "w"], int | str, list[int] | int | None]


class _ClientEvent(msgspec.Struct, gc=False):
    """An event of a client. If a field has another type, such as a named session, the general reader takes over."""

    process: int
    f: Literal["txn"]
    type: Literal["invoke", "ok", "fail", "info"] = "invoke"
    time: int = -1
    index: int = -1
    value: msgspec.Raw = msgspec.Raw(b"null")
    session: None = None
    node: str | None = None
    error: str | None = None
    version: Version | None = None
    token: Version | None = None
    applied: Version | None = None


_EVENTS: Final = msgspec.json.Decoder(_ClientEvent)
_STEPS: Final = msgspec.json.Decoder(list[list[_STEP]])
_OP: Final = msgspec.json.Decoder(Op)
_KINDS: Final[dict[str, int]] = {"invoke": INVOKE, "ok": OK, "fail": FAIL, "info": INFO, "fault": SKIPPED}
_TYPE, _PROCESS, _VALUE = (attrgetter(name) for name in ("type", "process", "value"))
_TIME = attrgetter("time")
_INDEX = attrgetter("index")
_DIGITS_TO_ONE: Final = bytes(ord("1") if chr(byte).isdecimal() and byte < 128 else byte for byte in range(256))
"""Translation that makes every digit a 1."""


class _NemesisEvent(msgspec.Struct):
    """A placeholder for an event of the nemesis."""

    time: int
    index: int
    process: int = -1
    type: str = "fault"


@dataclass(frozen=True)
class LongHistory(History):
    """A history whose steps are already in a table, and whose events are decoded on demand."""

    table: TransactionTable = field(kw_only=True, repr=False)


class _EventValues(Sequence[Any]):
    """The values of events by code: 0 is null, and 1 + i is the value of event i."""

    def __init__(self, events: Sequence[Op]) -> None:
        self.events = events

    def __len__(self) -> int:
        return 1 + len(self.events)

    def __getitem__(self, code: Any) -> Any:
        return self.events[code - 1].value if code else None


class NotPlainError(Exception):
    """The file needs the general reader."""


def read_transactions(path: Path, changes: Mapping[str, Any] | None = None) -> LongHistory | None:
    """Read a history, or return None if the file needs the general reader.

    Args:
        changes: Header fields to override.
    """
    try:
        top = read_header(path)
        if top is None:
            return None
        header = override_header(path, top[0] or Header(), changes or {})
        header = msgspec.structs.replace(header, model=header.model or "transactions")
        if MODELS.get(header.model) is not MODELS["transactions"]:
            return None
        keep_pages()
        with gc_paused(), ExitStack() as opened:
            file = opened.enter_context(open_for_jumps(path))
            history = _TransactionReader(path, file, top[1]).history(header)
            opened.pop_all()  # its events close the file
            return history
    except (NotPlainError, MalformedError, OSError, KeyError, ValueError, OverflowError, RecursionError):
        return None


@dataclass
class _TransactionReader:
    """Reads the events of one file, from byte `start` on."""

    path: Path
    file: BinaryIO
    start: int
    keys: Numbering = field(default_factory=Numbering)
    kinds: list[NDArray[np.uint8]] = field(default_factory=list)
    processes: list[Ints] = field(default_factory=list)
    times: list[Ints] = field(default_factory=list)
    indices: list[Ints] = field(default_factory=list)
    shapes: set[bytes] = field(default_factory=set)
    parts: list[Columns] = field(default_factory=list)
    starts: list[int] = field(default_factory=list)
    firsts: list[int] = field(default_factory=lambda: [0])
    cut: bool = False
    line: int = 1

    def history(self, header: Header) -> LongHistory:
        """Read the whole file."""
        for block in self._read_blocks():
            self._decode_block(block)
        if not self.kinds:
            raise NotPlainError
        kinds = np.concatenate(self.kinds)
        processes = np.concatenate(self.processes)
        times = np.concatenate(self.times)
        if not is_in_order(np.concatenate(self.indices), times, kinds == INVOKE):
            raise NotPlainError
        self.kinds = []
        self.processes = []
        self.times = []
        self.indices = []
        heads, end = _pair_events(kinds, processes)
        table = self._build_table(heads, end)
        _require_plain_values(table)
        history = LongHistory(header, self._open_events(), self._describe_truncation(), table=table)
        faults = np.flatnonzero(kinds == SKIPPED).tolist()
        history.__dict__["operations"] = _build_operations(heads, end, times, history.events)
        history.__dict__["fault_events"] = [history.events[index] for index in faults]
        return history

    def _build_table(self, heads: Heads, end: Ints) -> TransactionTable:
        """Sort the steps by invocation, and number the keys in order of appearance."""
        answered = np.flatnonzero(heads.status == OK)
        order = answered[np.argsort(end[answered])]
        unacknowledged = np.flatnonzero(heads.status != OK)
        parts = self.parts
        self.parts = []
        if len(unacknowledged):
            parts = [*parts, self._read_invocations(heads.invoke[unacknowledged])]
            order = np.concatenate([order, unacknowledged])
        steps = _merge_by_row(parts, order)
        registers = set(steps.key[steps.f == WRITE].tolist())
        if any(part.list_keys & registers for part in parts):  # a list in a register is one value
            raise NotPlainError
        names = list(self.keys)
        numbers, by_appearance = _renumber(steps.key, len(names))
        return build_table(heads, replace(steps, key=numbers), [names[code] for code in by_appearance.tolist()])

    def _describe_truncation(self) -> str:
        return describe_truncation(self.path, self.line, self.firsts[-1]) if self.cut else ""

    def _open_events(self) -> Events:
        """Return all events as a lazy sequence."""
        return Events(self.path, self.file, self.starts[:-1], self.starts[1:], self.firsts[:-1], self.firsts[-1])

    def _read_blocks(self) -> Iterator[bytes]:
        """Yield blocks of whole lines, without the header and without a truncated last line."""
        offset = self.start
        self.starts = [offset]
        self.line = 2 if offset else 1
        self.file.seek(offset)
        while block := self.file.read(BLOCK_BYTES):
            checkpoint()
            block += self.file.readline()
            if not block.endswith(b"\n"):
                block, self.cut = drop_cut_line(block)
            offset += len(block)
            self.line += block.count(b"\n")
            if block.strip():
                self.starts.append(offset)
                yield block

    def _decode_block(self, block: bytes) -> None:
        if (b"." in block and _may_hold_a_fraction(block)) or may_repeat_names(block):
            raise NotPlainError
        try:
            events: Sequence[Any] = _EVENTS.decode_lines(block)
        except (msgspec.DecodeError, RecursionError):
            events = [_decode_event(line) for line in block.split(b"\n") if line.strip()]
        count = len(events)
        kinds = np.fromiter(map(_KINDS.__getitem__, map(_TYPE, events)), np.uint8, count)
        self.kinds.append(kinds)
        self.processes.append(np.fromiter(map(_PROCESS, events), np.int64, count))
        self.times.append(np.fromiter(map(_TIME, events), np.int64, count))
        self.indices.append(np.fromiter(map(_INDEX, events), np.int64, count))
        self._validate_invocations(map(_VALUE, compress(events, (kinds == INVOKE).tolist())))
        answered = compress(events, (kinds == OK).tolist())
        self.parts.append(self._decode_steps(map(_VALUE, answered)))
        self.firsts.append(self.firsts[-1] + count)

    def _validate_invocations(self, values: Iterable[msgspec.Raw]) -> None:
        """Check that invocations hold steps. Most differ only in their digits, so each shape is decoded once."""
        shapes = {bytes(value).translate(_DIGITS_TO_ONE) for value in values} - self.shapes
        _STEPS.decode(b"[%b]" % b",".join(shapes))
        self.shapes |= shapes

    def _read_invocations(self, indices: Ints) -> Columns:
        """Read the steps of these invocations in a second pass."""
        values: list[msgspec.Raw] = []
        first = 0
        wanted = indices.tolist()
        for block in self._read_blocks():
            lines = [line for line in block.split(b"\n") if line.strip()]
            while len(values) < len(wanted) and wanted[len(values)] < first + len(lines):
                values.append(_EVENTS.decode(lines[wanted[len(values)] - first]).value)
            first += len(lines)
        return self._decode_steps(values)

    def _decode_steps(self, values: Iterable[msgspec.Raw]) -> Columns:
        """Decode many values in one call, which is faster than one by one."""
        return Columns.of(_STEPS.decode(b"[%b]" % b",".join(values)), self.keys)


def _may_hold_a_fraction(block: bytes) -> bool:
    """Whether a number may be written with a point; then 1 and 1.0 would be mixed up."""
    at = block.find(b".")
    while at >= 0:
        if block[at - 1 : at].isdigit() and block[at + 1 : at + 2].isdigit():
            return True
        at = block.find(b".", at + 1)
    return False


def _decode_event(line: bytes) -> Any:
    try:
        return _EVENTS.decode(line)
    except (msgspec.DecodeError, RecursionError):
        op = _OP.decode(line)
        if op.process != NEMESIS:
            raise
        return _NemesisEvent(-1 if op.time is None else op.time, op.index)


def _pair_events(kinds: NDArray[np.uint8], processes: Ints) -> tuple[Heads, Ints]:
    """Return the transactions in order of invocation, and the event that completes each, or -1."""
    ends = find_completions(processes, kinds == INVOKE, kinds == SKIPPED, 1)
    if ends is None:
        raise NotPlainError
    invoke = np.flatnonzero(kinds == INVOKE)
    end = ends[invoke]
    status = np.where(end >= 0, kinds[end], INFO).astype(np.uint8)
    response = np.where(status == INFO, NEVER, end)
    names, codes = np.unique(processes[invoke], return_inverse=True)
    numbers, by_appearance = _renumber(codes, len(names))
    return Heads(invoke, response, status, numbers, numbers, names[by_appearance].tolist()), end


def _renumber(codes: NDArray[Any], count: int) -> tuple[NDArray[np.int32], Ints]:
    """Renumber codes in order of appearance: [2, 0, 2, 1] gives [0, 1, 0, 2], and the old codes [2, 0, 1]."""
    first = np.full(count, len(codes))
    first[codes[::-1]] = np.arange(len(codes))[::-1]
    by_appearance = np.argsort(first, kind="stable")
    number = np.empty(count, np.int32)
    number[by_appearance] = np.arange(count, dtype=np.int32)
    return number[codes], by_appearance


def _merge_by_row(parts: Sequence[Columns], rows: Ints) -> Columns:
    """Concatenate batches and sort them by row. `rows` has the row of each transaction in the batches."""
    counts = np.concatenate([part.counts for part in parts])
    by_row = np.argsort(rows, kind="stable")
    starts = np.cumsum(counts, dtype=np.int64) - counts
    taken = counts[by_row]
    steps = concat_ranges(starts[by_row], taken.astype(np.int64))
    f, key, value, length, elements = (
        np.concatenate([getattr(part, name) for part in parts]) for name in ("f", "key", "value", "length", "elements")
    )
    sizes = np.maximum(length, 0).astype(np.int64)
    return Columns(
        taken, f[steps], key[steps], value[steps], length[steps], elements, (np.cumsum(sizes) - sizes)[steps]
    )


def _require_plain_values(table: TransactionTable) -> None:
    """Refuse values that the general reader would encode differently.

    Raises:
        NotPlainError: A number is huge, or a written value is not a number.
    """
    changes = table.step_f != READ
    if (table.step_value[changes] == NULL).any():
        raise NotPlainError
    values = table.step_value[table.step_value != NULL]
    for numbers in (values, table.elements):
        if len(numbers) and (int(numbers.max()) >= HUGE or int(numbers.min()) <= -HUGE):
            raise NotPlainError


def _build_operations(heads: Heads, completion: Ints, times: Ints, events: Sequence[Op]) -> Operations:
    """Build the columns of `History.operations`. Arguments and results are codes into `_EventValues`."""
    count = len(heads.invoke)
    is_complete = completion >= 0
    last = np.where(is_complete, completion, heads.invoke)
    nothing = np.zeros(count, np.int32)
    none: Any = np.broadcast_to(np.int64(-1), count)
    return Operations(
        invoke=heads.invoke,
        response=heads.response,
        completion=completion,
        status=heads.status,
        process=heads.process + 1,
        session=heads.session + 1,
        node=nothing,
        f=np.ones(count, np.int16),
        key=nothing,
        argument=(heads.invoke + 1).astype(np.int32),
        result=(last + 1).astype(np.int32),
        generation=none,
        log_index=none,
        invoke_ns=times[heads.invoke],
        response_ns=np.where(is_complete, times[last], -1),
        fs=["", "txn"],
        keys=[None],
        values=_EventValues(events),
        names=[None, *heads.names],
        events=events,
    )
