"""Reads a large file of transactions straight into columns, without an object per operation.

It accepts only the common type of large file: JSON lines in order, in which every client operation is a `txn`, keys are
strings or integers, and values are integers. The general reader handles all other files, and explains errors. Both
produce the same table.

The file is decoded block by block, and only numbers are kept. A second pass fetches the micro-ops of failed and
indeterminate transactions from their invocations. Events are decoded again on demand.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from itertools import compress
from operator import attrgetter
from typing import Annotated, Any, Final, Literal

import msgspec
import numpy as np
from numpy.typing import NDArray

from splitbrain.base.memory import gc_paused
from splitbrain.checkers.transactions.table import (
    INLINE_LIMIT,
    NULL,
    READ,
    WRITE,
    Ints,
    MicroOpColumns,
    Numbering,
    TransactionColumns,
    TransactionTable,
    build_table,
    concat_ranges,
    find_offsets,
    tabulate_history,
)
from splitbrain.formats.columnar import find_completions
from splitbrain.formats.fields import HarmlessFields
from splitbrain.formats.json_lines import JsonLines
from splitbrain.formats.normalize import TimeCheck, is_in_order
from splitbrain.formats.reader import describe_truncation, drop_truncated_line
from splitbrain.formats.validate import MODELS, MalformedError
from splitbrain.history import Header, History
from splitbrain.history.events import Events, decode_ops
from splitbrain.history.op import NEMESIS, Op, Version, to_text
from splitbrain.history.operations import FAIL, INFO, NEVER, OK, Interner, Operations

BLOCK_BYTES: Final = 1 << 17
"""The objects of such a block fit into the CPU's cache, and one event is quickly decoded again."""
# The types of event, besides the outcomes OK, FAIL and INFO.
INVOKE: Final = 3
FAULT: Final = 4
_MICRO_OP = tuple[Literal["r", "append", "w"], int | str, list[int] | int | None]


class _ClientEvent(msgspec.Struct, gc=False):
    """An event of a client. If a field has another type, such as a named session, the general reader takes over."""

    process: Annotated[int, msgspec.Meta(ge=0)]
    f: Literal["txn"]
    type: Literal["invoke", "ok", "fail", "info"] = "invoke"
    time: int = -1
    index: int = -1
    value: msgspec.Raw = msgspec.Raw(b"null")
    session: None = None
    node: str | None = None
    error: Any = None
    version: Version | None = None
    token: Version | None = None
    applied: Version | None = None
    final: bool = msgspec.field(default=False, name="final?")
    http_exchange: str | None = None
    exchange_status: int | None = None
    unmet: dict[str, Any] | None = None


_EVENTS: Final = msgspec.json.Decoder(_ClientEvent)
_RAW: Final = msgspec.json.Decoder(msgspec.Raw)
_MICRO_OPS: Final = msgspec.json.Decoder(list[list[_MICRO_OP]])
_KINDS: Final[dict[str, int]] = {"invoke": INVOKE, "ok": OK, "fail": FAIL, "info": INFO, "fault": FAULT}
# With `map`, these fetch a field of every event without a loop in the interpreter.
_TYPE = attrgetter("type")
_PROCESS = attrgetter("process")
_VALUE = attrgetter("value")
_TIME = attrgetter("time")
_INDEX = attrgetter("index")
_DIGITS_TO_ONE: Final = bytes.maketrans(b"0123456789", b"1111111111")


class _NemesisEvent(msgspec.Struct):
    """A placeholder for an event of the nemesis."""

    op: Op
    time: int
    index: int
    process: int = -1
    type: str = "fault"
    node: None = None
    error: None = None


@dataclass(frozen=True)
class TabulatedHistory(History):
    """A history whose micro-ops are already in a table, and whose events are decoded on demand."""

    table: TransactionTable = field(kw_only=True, repr=False)


def find_table(history: History) -> TransactionTable:
    """Return the table that a history was read into, or build it."""
    return history.table if isinstance(history, TabulatedHistory) else tabulate_history(history)


class _EventValues(Sequence[Any]):
    """The values of events by code: 0 is null, and 1 + i is the value of event i."""

    def __init__(self, events: Sequence[Op]) -> None:
        self.events = events

    def __len__(self) -> int:
        return 1 + len(self.events)

    def __getitem__(self, code: Any) -> Any:
        return self.events[code - 1].value if code else None


class UnsupportedFormatError(Exception):
    """The file needs the general reader."""


@gc_paused()
def read_transactions(lines: JsonLines, header: Header) -> TabulatedHistory | None:
    """Read a history, or return None if the file needs the general reader."""
    header = msgspec.structs.replace(header, model=header.model or "transactions")
    if MODELS.get(header.model) is not MODELS["transactions"]:
        return None
    try:
        return _TransactionReader(lines).read(header)
    except (UnsupportedFormatError, MalformedError, KeyError, ValueError, OverflowError, RecursionError):
        return None


class _TransactionReader:
    """Reads the events of one file."""

    def __init__(self, lines: JsonLines) -> None:
        self._lines = lines
        self._node_codes = Interner()
        self._error_codes = Interner()
        self._fault_events: list[Op] = []
        self._key_codes = Numbering()
        self._valid_shapes: set[bytes] = set()
        self._other_fields = HarmlessFields()
        self._is_truncated = False
        # Where each block begins, in bytes and in events. The last entry is where the last block ends.
        self._block_offsets: list[int] = []
        self._block_first_events = [0]
        # One array for each block, with an entry for each event.
        self._kinds: list[NDArray[np.uint8]] = []
        self._processes: list[Ints] = []
        self._times: list[Ints] = []
        self._indices: list[Ints] = []
        self._nodes: list[NDArray[np.int32]] = []
        self._errors: list[NDArray[np.int32]] = []
        # For each block, the micro-ops of the transactions that were acknowledged in it.
        self._batches: list[MicroOpColumns] = []

    def read(self, header: Header) -> TabulatedHistory:
        """Read the whole file."""
        for block in self._read_blocks():
            self._decode_block(block)
        if not self._kinds:
            raise UnsupportedFormatError
        kinds = _drain(self._kinds)
        processes = _drain(self._processes)
        times = _drain(self._times)
        if not is_in_order(_drain(self._indices), times, kinds == INVOKE):
            raise UnsupportedFormatError
        if TimeCheck(header).add(times, kinds == FAULT).disagrees:
            raise UnsupportedFormatError
        transactions, completion = _pair_events(kinds, processes)
        table = self._build_table(transactions, completion)
        _require_simple_values(table)

        events = self._open_events()
        operations = _build_operations(table, completion, times, events)
        history = TabulatedHistory(
            header,
            events,
            self._describe_truncation() or header.truncated,
            lines=self._lines.edn_lines,
            notes=self._other_fields.notes,
            table=table,
        )
        return history.with_columns(self._with_nodes_and_errors(operations), self._fault_events)

    def _with_nodes_and_errors(self, operations: Operations) -> Operations:
        last_event = np.maximum(operations.invoke, operations.completion)
        nodes = _drain(self._nodes)[last_event]
        nodes[nodes > 0] += len(operations.names) - 1  # their names follow those of the processes
        return replace(
            operations,
            node=nodes,
            names=[*operations.names, *self._node_codes.values[1:]],
            error=_drain(self._errors)[last_event],
            errors=self._error_codes.values,
        )

    def _build_table(self, transactions: TransactionColumns, completion: Ints) -> TransactionTable:
        """Sort the micro-ops by invocation, and number the keys in order of appearance."""
        batches = self._batches
        self._batches = []  # so that they are freed on return
        acknowledged = np.flatnonzero(transactions.status == OK)
        rows = acknowledged[np.argsort(completion[acknowledged])]  # in the order of the batches
        unacknowledged = np.flatnonzero(transactions.status != OK)
        if len(unacknowledged):
            batches.append(self._read_invocations(transactions.invoke[unacknowledged]))
            rows = np.concatenate([rows, unacknowledged])
        micro_ops = _merge_by_row(batches, rows)

        registers = set(micro_ops.key[micro_ops.f == WRITE].tolist())
        if any(batch.list_keys & registers for batch in batches):  # a list in a register is one value
            raise UnsupportedFormatError
        keys = list(self._key_codes)
        new_codes, old_codes = _renumber(micro_ops.key, len(keys))
        return build_table(transactions, replace(micro_ops, key=new_codes), [keys[code] for code in old_codes.tolist()])

    def _describe_truncation(self) -> str:
        if not self._is_truncated:
            return ""
        first_line = 1 if self._lines.header is None else 2
        last_line = first_line + sum(block.count(b"\n") for block in self._lines.read_blocks(BLOCK_BYTES))
        return describe_truncation(self._lines.path, last_line, self._block_first_events[-1])

    def _open_events(self) -> Events:
        """Return all events as a lazy sequence."""
        offsets = self._block_offsets
        *first_events, event_count = self._block_first_events
        return Events(self._lines.path, self._lines.file.fileno(), offsets[:-1], offsets[1:], first_events, event_count)

    def _read_blocks(self) -> Iterator[bytes]:
        """Yield blocks of whole lines, without the header and without a truncated last line."""
        offset = self._lines.start
        self._block_offsets = [offset]
        for block in self._lines.read_blocks(BLOCK_BYTES):
            if not block.endswith(b"\n"):
                block, self._is_truncated = drop_truncated_line(block)
            offset += len(block)
            if block and not block.isspace():
                self._block_offsets.append(offset)
                yield block

    def _decode_block(self, block: bytes) -> None:
        if not self._other_fields.accept(block):
            raise UnsupportedFormatError
        try:
            events: Sequence[Any] = _EVENTS.decode_lines(block)
        except (msgspec.DecodeError, RecursionError):  # usually, the block has an event of the nemesis
            events = [_decode_event(line) for line in block.split(b"\n") if line.strip()]
        count = len(events)
        kinds = np.fromiter(map(_KINDS.__getitem__, map(_TYPE, events)), np.uint8, count)
        self._kinds.append(kinds)
        self._processes.append(np.fromiter(map(_PROCESS, events), np.int64, count))
        self._times.append(np.fromiter(map(_TIME, events), np.int64, count))
        self._indices.append(np.fromiter(map(_INDEX, events), np.int64, count))
        self._nodes.append(_encode_texts([event.node for event in events], self._node_codes))
        self._errors.append(_encode_texts([event.error for event in events], self._error_codes))
        first = self._block_first_events[-1]
        for row in np.flatnonzero(kinds == FAULT).tolist():
            self._fault_events.append(msgspec.structs.replace(events[row].op, index=first + row))
        self._block_first_events.append(first + count)

        invocations = compress(events, (kinds == INVOKE).tolist())
        self._validate_invocations(map(_VALUE, invocations))
        acknowledgements = compress(events, (kinds == OK).tolist())
        self._batches.append(self._decode_micro_ops(map(_VALUE, acknowledgements)))

    def _validate_invocations(self, values: Iterable[msgspec.Raw]) -> None:
        """Check that invocations hold micro-ops. Most differ only in their digits, so each shape is decoded once."""
        new_shapes = set(b"\0".join(values).translate(_DIGITS_TO_ONE).split(b"\0")) - self._valid_shapes
        _MICRO_OPS.decode(b"[%b]" % b",".join(new_shapes))
        self._valid_shapes |= new_shapes

    def _read_invocations(self, indices: Ints) -> MicroOpColumns:
        """Read the micro-ops of these invocations in a second pass. The indices must be ascending."""
        values: list[msgspec.Raw] = []
        first_event = 0
        for block in self._read_blocks():
            lines = _RAW.decode_lines(block)  # as in the first pass, two events may share a line
            start, stop = np.searchsorted(indices, [first_event, first_event + len(lines)])
            for index in indices[start:stop].tolist():
                values.append(_EVENTS.decode(lines[index - first_event]).value)
            first_event += len(lines)
        return self._decode_micro_ops(values)

    def _decode_micro_ops(self, values: Iterable[msgspec.Raw]) -> MicroOpColumns:
        """Decode many values in one call, which is faster than one by one."""
        return MicroOpColumns.of(_MICRO_OPS.decode(b"[%b]" % b",".join(values)), self._key_codes)


def _drain(blocks: list[NDArray[Any]]) -> NDArray[Any]:
    """Concatenate arrays, and empty their list to free the memory."""
    joined = np.concatenate(blocks)
    blocks.clear()
    return joined


def _encode_texts(values: list[Any], codes: Interner) -> NDArray[np.int32]:
    """Encode the nodes or errors of events."""
    if values.count(None) == len(values):
        return np.zeros(len(values), np.int32)
    return np.fromiter(codes.codes(list(map(to_text, values))), np.int32, len(values))


def _decode_event(line: bytes) -> _ClientEvent | _NemesisEvent:
    try:
        return _EVENTS.decode(line)
    except (msgspec.DecodeError, RecursionError):
        [op] = decode_ops(line)
        if op.process != NEMESIS:
            raise
        time = -1 if op.time is None else op.time
        return _NemesisEvent(op=op, time=time, index=op.index)


def _pair_events(kinds: NDArray[np.uint8], processes: Ints) -> tuple[TransactionColumns, Ints]:
    """Return the transactions in order of invocation, and the event that completes each, or -1."""
    completion_of_event = find_completions(processes, kinds == INVOKE, kinds == FAULT, 1)
    if completion_of_event is None:
        raise UnsupportedFormatError
    invoke = np.flatnonzero(kinds == INVOKE)
    completion = completion_of_event[invoke]
    status = np.where(completion >= 0, kinds[completion], INFO).astype(np.uint8)
    names, sorted_codes = np.unique(processes[invoke], return_inverse=True)
    process, old_codes = _renumber(sorted_codes, len(names))
    transactions = TransactionColumns(
        invoke=invoke,
        response=np.where(status == INFO, NEVER, completion),
        status=status,
        process=process,
        session=process,
        names=names[old_codes].tolist(),
    )
    return transactions, completion


def _renumber(codes: NDArray[Any], count: int) -> tuple[NDArray[np.int32], Ints]:
    """Renumber codes in order of appearance: [2, 0, 2, 1] gives [0, 1, 0, 2], and the old codes [2, 0, 1]."""
    first_position = np.full(count, len(codes))
    first_position[codes[::-1]] = np.arange(len(codes))[::-1]  # backwards, because the last assignment stays
    old_codes = np.argsort(first_position, kind="stable")
    new_code_of = np.empty(count, np.int32)
    new_code_of[old_codes] = np.arange(count, dtype=np.int32)
    return new_code_of[codes], old_codes


def _merge_by_row(batches: Sequence[MicroOpColumns], rows: Ints) -> MicroOpColumns:
    """Concatenate batches and sort them by row. `rows` has the row of each transaction in the batches."""
    counts = np.concatenate([batch.counts for batch in batches])
    lengths = np.concatenate([batch.length for batch in batches])
    by_row = np.argsort(rows, kind="stable")
    micro_ops = concat_ranges(find_offsets(counts)[by_row], counts[by_row].astype(np.int64))
    return MicroOpColumns(
        counts=counts[by_row],
        f=np.concatenate([batch.f for batch in batches])[micro_ops],
        key=np.concatenate([batch.key for batch in batches])[micro_ops],
        value=np.concatenate([batch.value for batch in batches])[micro_ops],
        length=lengths[micro_ops],
        # The elements stay where they are, since they are the bulk of the data.
        elements=np.concatenate([batch.elements for batch in batches]),
        start=find_offsets(np.maximum(lengths, 0))[micro_ops],
    )


def _require_simple_values(table: TransactionTable) -> None:
    """Reject values that the general reader would encode differently.

    Raises:
        UnsupportedFormatError: A number is huge, or a written value is not a number.
    """
    if (table.micro_op_value[table.micro_op_f != READ] == NULL).any():
        raise UnsupportedFormatError
    values = table.micro_op_value[table.micro_op_value != NULL]
    for numbers in (values, table.elements):
        if len(numbers) and (int(numbers.max()) >= INLINE_LIMIT or int(numbers.min()) <= -INLINE_LIMIT):
            raise UnsupportedFormatError


def _build_operations(
    transactions: TransactionTable, completion: Ints, times: Ints, events: Sequence[Op]
) -> Operations:
    """Build the columns of `History.operations`. Arguments and results are codes into `_EventValues`."""
    count = len(transactions.invoke)
    is_complete = completion >= 0
    last_event = np.where(is_complete, completion, transactions.invoke)
    # The code 0 means "none" in `Operations`, so all other codes are one higher than here.
    no_code = np.zeros(count, np.int32)
    no_version: Any = np.broadcast_to(np.int64(-1), count)
    return Operations(
        invoke=transactions.invoke,
        response=transactions.response,
        completion=completion,
        status=transactions.status,
        process=transactions.process + 1,
        session=transactions.session + 1,
        node=no_code,
        f=np.ones(count, np.int16),
        key=no_code,
        argument=(transactions.invoke + 1).astype(np.int32),
        result=(last_event + 1).astype(np.int32),
        generation=no_version,
        log_index=no_version,
        invoke_ns=times[transactions.invoke],
        response_ns=np.where(is_complete, times[last_event], -1),
        fs=["", "txn"],
        keys=[None],
        values=_EventValues(events),
        names=[None, *transactions.names],
        events=events,
        is_read=np.bincount(transactions.micro_op_txn[transactions.micro_op_f != READ], minlength=count) == 0,
    )
