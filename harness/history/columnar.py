"""Reads a long `history.jsonl` straight into NumPy columns, without creating an object for each event.

Most lines of a history differ only in their numbers. Deleting the digits of a line leaves its *skeleton*:

    line      {"index":7,"process":2,"f":"cas","key":"k15","value":[3,4]}
    skeleton  {"index":,"process":,"f":"cas","key":"k#","value":[,]}
    numbers   7, 2, 15, 3, 4 go to the columns index, process, key, first, second

A file has few distinct skeletons. Each is decoded once, by the usual JSON decoder, into a *shape* that says which
number goes to which column. All numbers of a block are then parsed in one call. A block with anything else in it
(digits inside a string, floats, nested values) is decoded line by line.

Four checks guard the shortcut: digits occur only in numbers or at the end of a word, the block has as many numbers as
its shapes have slots, those numbers have as many digits as were deleted, and `index` counts the lines.

Only histories that are certainly well-formed (`harness.history.validate`) are returned. All others, including
truncated files, are left to the plain reader, which can explain what is wrong.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, field
from itertools import chain, compress, repeat
from operator import attrgetter
from pathlib import Path
from typing import Any, Final, cast

import msgspec
import numpy as np
from numpy.typing import NDArray

from splitbrain.harness.base.deadline import checkpoint
from splitbrain.harness.base.memory import gc_paused, keep_pages
from splitbrain.harness.history.events import Events
from splitbrain.harness.history.files import open_for_jumps
from splitbrain.harness.history.header import Header
from splitbrain.harness.history.history import History
from splitbrain.harness.history.infer_model import EVENTUAL_MODELS, guess_model
from splitbrain.harness.history.normalize import is_in_order
from splitbrain.harness.history.op import NEMESIS, Op, OpType
from splitbrain.harness.history.operations import INFO, NEVER, Interner, Operations
from splitbrain.harness.history.repeated_names import find_repeated_name, may_repeat_names
from splitbrain.harness.history.validate import EventCheck, MalformedError, WrittenEvent, check_header
from splitbrain.harness.history.values import ABSENT, NUMBER, OTHER, PAIR, SILENT, ValueTable, ranks

Numbers = NDArray[np.int64]

BLOCK: Final = 2 << 20
SHAPES_MAX: Final = 200
PATIENCE: Final = 4
"""After this many blocks in a row that had to be decoded line by line, shapes are tried only on every nth block."""
_EVENTS: Final = msgspec.json.Decoder(WrittenEvent)
_DIGITS: Final = b"0123456789"
_ONLY_NUMBERS: Final = bytes(c if c in b"0123456789-" else ord(" ") for c in range(256))
"""A `bytes.translate` table that keeps numbers and turns everything else into spaces."""
_CLASSES: Final = bytes(
    1 if c in _DIGITS else 2 if chr(c).isalnum() or c in b"_-.+" or c > 127 else 4 if c == 34 else 0 for c in range(256)
)
"""Maps digits to 1, characters that must not follow a digit to 2, and quotes to 4."""
_MARK: Final = b"#"
"""Stands in a skeleton for the number at the end of a word: "n1" becomes "n#"."""
_SLOT: Final = re.compile(rb"(?<=[:\[,])( *)(-?)(?=[,\]}])|#")
"""Matches where a skeleton had a number."""
_WORD: Final = re.compile(r"([A-Za-z_]*)(\d+)")
_LIMIT: Final = 1 << 53
_TYPES: Final[tuple[OpType, ...]] = ("ok", "fail", "info", "invoke")
_KINDS: Final = {name: kind for kind, name in enumerate(_TYPES)}
_PROCESS, _TYPE, _F, _NODE, _ERROR = (attrgetter(name) for name in ("process", "type", "f", "node", "error"))
_INDEX: Final = attrgetter("index")
_KEY, _VALUE, _TIME, _VERSION, _SESSION = (attrgetter(name) for name in ("key", "value", "time", "version", "session"))
_TAGS: Final[dict[type, int]] = {int: NUMBER, type(None): ABSENT, msgspec.UnsetType: SILENT}
_EXAMPLES: Final[dict[int, Any]] = {ABSENT: None, NUMBER: 1, PAIR: [1, 2], SILENT: msgspec.UNSET}
"""One value for each tag. All values of a tag are equally well-formed, so checking this one is enough."""
_NEED_A_CLOSER_LOOK: Final = ("put", "add", "increment", "broadcast", "echo", "send", "poll")
_ADAPTED: Final = ("kafka", *EVENTUAL_MODELS)
UNUSED: Final = "unused"
_UNUSED = (UNUSED, UNUSED)
_VERSIONS = ("generation", "log_index")
_WORDS: Final = ("key", "node")
"""The fields whose value may be a word that ends with a number."""
_SIMPLE: Final = {int, str, type(None)}
_POWERS: Final = 10 ** np.arange(1, 17, dtype=np.int64)


@dataclass(frozen=True)
class _LineLayout:
    """How to read all lines that have the same skeleton.

    Attributes:
        op: An example, decoded with placeholders for its numbers.
        slots: The column for each number of the line, or UNUSED.
        tag: The type of the value; see `harness.history.values`.
        words: The letters before the number of a key or node, such as {"key": "k"}.
    """

    op: Op
    slots: tuple[str, ...]
    tag: int
    words: dict[str, str]


def _insert_marks(text: bytes, marks: NDArray[np.intp]) -> bytes:
    """Overwrite the bytes at these offsets with the mark."""
    if not len(marks):
        return text
    marked = bytearray(text)
    np.frombuffer(marked, dtype=np.uint8)[marks] = _MARK[0]
    return bytes(marked)


def _parse_shape(skeleton: bytes) -> _LineLayout | None:
    """Decode a skeleton. Returns None unless it is certain where each of its numbers belongs."""
    # "[]" may have been "[5]", and a string with anything but letters may have had digits anywhere.
    if (
        b"[]" in skeleton
        or re.search(rb'"(?![A-Za-z_]*#?")', re.sub(rb'"[A-Za-z_]*#?"', b"", skeleton))
        or b"\\" in skeleton
    ):
        return None
    # Fill the slots with 1001, 1002, ... and decode the line. The field that gets 1003 belongs to the third slot.
    count = 0

    def placeholder(match: re.Match[bytes]) -> bytes:
        nonlocal count
        count += 1
        return (match[1] or b"") + (match[2] or b"") + str(1000 + count).encode()

    line = _SLOT.sub(placeholder, skeleton)
    try:
        op = _EVENTS.decode(line)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
        return None
    if find_repeated_name(line) is not None:
        return None
    slots = [""] * count
    words: dict[str, str] = {}

    def assign(name: str, value: Any) -> bool:
        word = _WORD.fullmatch(value) if isinstance(value, str) and name in _WORDS else None
        if word:
            words[name], value = word[1], int(word[2])
        number = isinstance(value, int) and not isinstance(value, bool) and 1000 < abs(value) <= 1000 + count
        if number:
            slots[abs(value) - 1001] = name
        return number

    for name in ("index", "time", "process", "key", "node"):
        assign(name, getattr(op, name))
    for versions, names in ((op.version, _VERSIONS), (op.token, _UNUSED), (op.applied, _UNUSED)):
        for name, number in zip(names, versions or (), strict=False):
            assign(name, number)
    simple = assign("first", op.value)
    tag = NUMBER if simple else _TAGS.get(type(op.value), OTHER)
    if isinstance(op.value, list):
        if len(op.value) != 2 or not (assign("first", op.value[0]) and assign("second", op.value[1])):
            return None
        tag = PAIR
    unusual = op.session is not None or isinstance(op.value, dict | float) or type(op.key) not in _SIMPLE
    if unusual or slots.count("") or op.process == -1 or "index" not in slots:
        return None
    return _LineLayout(op, tuple(slots), tag, words)


_ROW: Final = -2
_COLUMNS: Final[dict[str, tuple[Any, int]]] = {
    "index": (np.int64, _ROW),
    "kind": (np.uint8, 0),
    "process": (np.int64, 0),
    "f": (np.int16, 0),
    "key": (np.int32, 0),
    "tag": (np.uint8, ABSENT),
    "first": (np.int64, 0),
    "second": (np.int64, 0),
    "time": (np.int64, -1),
    "node": (np.int32, 0),
    "session": (np.int32, -1),
    "generation": (np.int64, -1),
    "log_index": (np.int64, -1),
    "error": (np.int32, 0),
}
"""The dtype and the default of each column. The default index, _ROW, stands for the number of the row."""


class _BlockColumns:
    """The columns of a block of events. A column is allocated when it is first used."""

    def __init__(self, rows: int) -> None:
        self.rows = rows
        self.columns: dict[str, NDArray[Any]] = {}

    def __getitem__(self, name: str) -> NDArray[Any]:
        if name not in self.columns:
            dtype, value = _COLUMNS[name]
            self.columns[name] = np.full(self.rows, value, dtype=dtype)
        return self.columns[name]

    def at(self, name: str, rows: NDArray[Any]) -> NDArray[Any]:
        """Select rows of a column. For an unused column, return a view of its default that takes no memory."""
        dtype, value = _COLUMNS[name]
        default: NDArray[Any] = np.broadcast_to(np.array(value, dtype=dtype), len(rows))
        selected: NDArray[Any] = self.columns[name][rows] if name in self.columns else default
        return selected

    @staticmethod
    def of(blocks: list[_BlockColumns]) -> _BlockColumns:
        """Concatenate blocks, and free their columns one at a time to limit peak memory."""
        whole = _BlockColumns(sum(block.rows for block in blocks))
        for name in _COLUMNS:
            if any(name in block.columns for block in blocks):
                whole.columns[name] = np.concatenate([block[name] for block in blocks])
                for block in blocks:
                    del block.columns[name]
        return whole


class _SkeletonIds(dict[bytes, int]):
    """Numbers skeletons in order of first appearance."""

    def __missing__(self, skeleton: bytes) -> int:
        self[skeleton] = len(self)
        return len(self) - 1


@dataclass
class _BlockParser:
    """Turns blocks of lines into columns. Named processes, such as "nemesis", get the numbers -2, -3, ..."""

    names: Interner = field(default_factory=Interner)
    fs: Interner = field(default_factory=Interner)
    keys: Interner = field(default_factory=Interner)
    others: Interner = field(default_factory=Interner)
    words: Interner = field(default_factory=Interner)
    errors: Interner = field(default_factory=Interner)
    shapes: _SkeletonIds = field(default_factory=_SkeletonIds)
    known: list[_LineLayout | None] = field(default_factory=list)
    misses: int = 0

    def __post_init__(self) -> None:
        self.coded_fs, self.coded_names, self.coded_keys = (
            _CodeCache(self.fs),
            _CodeCache(self.names),
            _CodeCache(self.keys),
        )

    def block(self, text: bytes, first: int) -> _BlockColumns | None:
        """Read a block of whole lines whose first event has the index `first`. Returns None if it is malformed."""
        try_shapes = self.misses < PATIENCE or self.misses % PATIENCE == 0
        block = self._read_by_shapes(text, first) if try_shapes and len(self.shapes) < SHAPES_MAX else None
        self.misses = 0 if block is not None else self.misses + 1
        return block if block is not None else self._read_by_lines(text)

    # ── by shapes ────────────────────────────────────────────────────────────────────────────────────────────────────

    def _read_by_shapes(self, text: bytes, first: int) -> _BlockColumns | None:
        if _MARK in text:
            return None
        classes = np.frombuffer(text.translate(_CLASSES), dtype=np.uint8)
        digits = classes[:-1] == 1
        after = classes[1:]
        if bool(np.any(digits & (after == 2))):
            return None
        marks = np.flatnonzero(digits & (after == 4))
        skeletons = _insert_marks(text, marks).translate(None, _DIGITS)
        lines = skeletons.split(b"\n")
        lines.pop()
        shape_ids = np.fromiter(map(self.shapes.__getitem__, lines), dtype=np.int32, count=len(lines))
        if len(self.shapes) > SHAPES_MAX:
            return None
        self.known += map(_parse_shape, list(self.shapes)[len(self.known) :])
        present = np.flatnonzero(np.bincount(shape_ids, minlength=len(self.known)))
        if any(self.known[number] is None for number in present.tolist()):
            return None
        numbers = np.fromstring(text.translate(_ONLY_NUMBERS), sep=" ", dtype=np.int64)
        width = np.array([len(shape.slots) if shape else 0 for shape in self.known])[shape_ids]
        # Where each line's numbers begin in `numbers`: lines with 5, 3 and 4 slots begin at 0, 5 and 8.
        begins = np.cumsum(width) - width
        if len(numbers) != int(width.sum()) or not self._are_canonical(
            numbers, len(text) - len(skeletons) + len(marks)
        ):
            return None
        block = _BlockColumns(len(lines))
        for number in present.tolist():
            shape = self.known[number]
            rows = np.flatnonzero(shape_ids == number)
            assert shape is not None
            if not self._fill(block, rows, shape, numbers, begins[rows], first):
                return None
        return block

    def _are_canonical(self, numbers: Numbers, digits: int) -> bool:
        """Whether the numbers account for all `digits`, so that none had leading zeros, and none is too large."""
        size = np.abs(numbers)
        largest = int(size.max(initial=0))
        # A number has one digit, and one more for each power of ten that it reaches.
        extra = sum(int(np.count_nonzero(size >= power)) for power in _POWERS.tolist() if power <= largest)
        return largest < _LIMIT and len(size) + extra == digits

    def _fill(
        self,
        block: _BlockColumns,
        rows: NDArray[np.intp],
        shape: _LineLayout,
        numbers: Numbers,
        begins: Numbers,
        first: int,
    ) -> bool:
        """Fill the rows that have one shape. Returns False if an index or a process number is wrong."""
        op = shape.op
        block["kind"][rows] = _KINDS[op.type]
        block["f"][rows] = self.fs.code(op.f)
        block["tag"][rows] = shape.tag
        if isinstance(op.process, str):
            block["process"][rows] = -1 - self.words.code(op.process)
        if isinstance(op.key, str):
            block["key"][rows] = self.keys.code(op.key)
        if shape.tag == OTHER:
            block["first"][rows] = self.others.code(op.value)
        if op.node is not None and "node" not in shape.words:
            block["node"][rows] = self.names.code(op.node)
        if op.error is not None:
            block["error"][rows] = self.errors.code(op.error)
        for slot, name in enumerate(shape.slots):
            column = numbers[begins + slot]
            if name == "index":
                if not np.array_equal(column, rows + first):
                    return False
            elif name in _WORDS:
                inverse, distinct = ranks(column)
                codes = (self.coded_keys if name == "key" else self.coded_names).__getitem__
                word = shape.words.get(name)
                named = [number if word is None else f"{word}{number}" for number in distinct.tolist()]
                block[name][rows] = np.array(list(map(codes, named)))[inverse]
            elif name == "process" and int(column.min()) < 0:
                return False
            elif name != UNUSED:
                block[name][rows] = column
        return True

    # ── line by line ─────────────────────────────────────────────────────────────────────────────────────────────────

    def _read_by_lines(self, text: bytes) -> _BlockColumns | None:
        if may_repeat_names(text):
            return None
        try:
            ops = _EVENTS.decode_lines(text)
            block = _BlockColumns(len(ops))
            block["index"][:] = np.fromiter(map(_INDEX, ops), np.int64, len(ops))
            if not self._fill_processes(block, ops):
                return None
            self._fill_codes(block, ops)
            self._fill_numbers(block, ops)
        except (msgspec.DecodeError, UnicodeDecodeError, OverflowError, RecursionError):
            return None
        return block

    def _fill_processes(self, block: _BlockColumns, ops: Sequence[Op]) -> bool:
        """Fill the process column. Returns False if a process number is out of range."""
        processes = list(map(_PROCESS, ops))
        if set(map(type, processes)) != {int}:
            words = self.words.code
            processes = [-1 - words(name) if type(name) is str else name if name >= 0 else _LIMIT for name in processes]
            block["process"][:] = processes
        else:
            block["process"][:] = np.fromiter(processes, np.int64, len(ops))
            if int(block["process"].min()) < 0:
                return False
        return int(block["process"].max()) < 1 << 31

    def _fill_codes(self, block: _BlockColumns, ops: Sequence[Op]) -> None:
        """Fill the interned columns: type, function, node, key, error and session."""
        block["kind"][:] = np.fromiter(map(_KINDS.__getitem__, map(_TYPE, ops)), np.uint8, len(ops))
        for name, getter, codes in (("f", _F, self.coded_fs), ("node", _NODE, self.coded_names)):
            block[name][:] = np.fromiter(map(codes.__getitem__, map(getter, ops)), np.int32, len(ops))
        keys = list(map(_KEY, ops))
        if set(map(type, keys)) <= _SIMPLE:
            block["key"][:] = np.fromiter(map(self.coded_keys.__getitem__, keys), np.int32, len(ops))
        else:
            block["key"][:] = list(map(self.keys.code, keys))
        errors = list(map(_ERROR, ops))
        if any(errors):
            block["error"][:] = list(map(self.errors.code, errors))
        sessions = list(map(_SESSION, ops))
        if set(sessions) != {None}:
            block["session"][:] = [-1 if session is None else self.names.code(session) for session in sessions]

    def _fill_numbers(self, block: _BlockColumns, ops: Sequence[Op]) -> None:
        """Fill the columns of times, versions and values."""
        times = list(map(_TIME, ops))
        known = set(map(type, times)) == {int}
        block["time"][:] = np.fromiter(times, np.int64, len(ops)) if known else [_or_absent(time) for time in times]
        versions = list(map(_VERSION, ops))
        versioned = np.fromiter(map(bool, versions), np.bool_, len(ops))
        if versioned.any():
            parts = chain.from_iterable(compress(versions, versioned.tolist()))
            both = np.fromiter(cast(Iterable[int], parts), np.int64, 2 * np.count_nonzero(versioned)).reshape(-1, 2)
            block["generation"][versioned], block["log_index"][versioned] = both[:, 0], both[:, 1]
        values = list(map(_VALUE, ops))
        kinds = list(map(type, values))
        if set(kinds) <= _TAGS.keys():
            tags = np.fromiter(map(_TAGS.__getitem__, kinds), np.uint8, len(ops))
            number = tags == NUMBER
            first = np.fromiter(compress(values, number.tolist()), np.int64, np.count_nonzero(number))
            if not len(first) or max(-int(first.min()), int(first.max())) < _LIMIT:  # np.abs overflows at -2**63
                block["tag"][:] = tags
                block["first"][number] = first
                return
        split = chain.from_iterable(map(_split_value, values, repeat(self.others.code)))
        block["tag"][:], block["first"][:], block["second"][:] = np.fromiter(split, np.int64).reshape(-1, 3).T


class _CodeCache(dict[Any, int]):
    """A cache in front of an `Interner`: a known string or integer costs one dict lookup."""

    def __init__(self, interner: Interner) -> None:
        self.interner = interner

    def __missing__(self, word: Any) -> int:
        code = self[word] = self.interner.code(word)
        return code


def _or_absent(number: int | None) -> int:
    return -1 if number is None else number


def _split_value(value: Any, intern: Any) -> tuple[int, int, int]:
    """Split a value into (tag, first, second)."""
    if value is None or value is msgspec.UNSET:
        return (_TAGS[type(value)], 0, 0)
    if type(value) is int and -_LIMIT < value < _LIMIT:
        return (NUMBER, value, 0)
    if type(value) is list and len(value) == 2:
        first, second = value
        if type(first) is int and type(second) is int and -_LIMIT < first < _LIMIT and -_LIMIT < second < _LIMIT:
            return (PAIR, first, second)
    return (OTHER, intern(value), 0)


def read_columns(path: Path, start: int, header: Header) -> History | None:
    """Read a history into columns, or return None if it needs the plain reader.

    Args:
        path: A file with one JSON event per line.
        start: The byte offset of the first event.
        header: The file's header.
    """
    keep_pages()
    with gc_paused():
        return _read(path, start, header)


def _read(path: Path, start: int, header: Header) -> History | None:
    reader = _BlockParser()
    blocks: list[_BlockColumns] = []
    starts: list[int] = []
    ends: list[int] = []
    firsts = [0]
    with ExitStack() as opened:
        file = opened.enter_context(open_for_jumps(path))
        file.seek(start)
        while text := file.read(BLOCK):
            checkpoint()
            if not text.endswith(b"\n"):
                text += file.readline()
                if not text.endswith(b"\n"):
                    return None
            block = reader.block(text, firsts[-1])
            if block is None:
                return None
            starts.append(start)
            start += len(text)
            ends.append(start)
            blocks.append(block)
            firsts.append(firsts[-1] + block.rows)
        events = Events(path, file, starts, ends, firsts[:-1], firsts[-1])
        opened.pop_all()  # the events close it
    if not blocks or "" in reader.fs.values:
        return None
    columns = _BlockColumns.of(blocks)
    faults = columns["process"] == -1 - reader.words.code(NEMESIS)
    examples = _list_examples(columns, faults, reader)
    model = header.model or guess_model(examples).model
    # These may need an adapter, or a look at fields that have no column.
    is_unclear = not header.model and any(event.f in _NEED_A_CLOSER_LOOK for event in examples)
    if is_unclear or (not header.splitbrain and model in _ADAPTED):
        return None
    header = msgspec.structs.replace(header, model=model)
    try:
        check_header(header)
    except MalformedError:
        return None  # the plain reader says what is wrong
    if not _is_certain(columns, examples, header):
        return None
    operations = _pair_events(columns, faults, reader, events)
    if operations is None:
        return None
    history = History(header, events)
    history.__dict__["operations"] = operations
    history.__dict__["fault_events"] = [events[row] for row in np.flatnonzero(faults).tolist()]
    return history


def _is_certain(columns: _BlockColumns, examples: Sequence[WrittenEvent], header: Header) -> bool:
    """Whether the events are in order and well-formed, so that `harness.history.normalize` has nothing to do."""
    if "index" in columns.columns:
        index = columns.columns.pop("index")
        index = np.where(index == _ROW, np.arange(len(index)), index)
        if not is_in_order(index, columns["time"], columns["kind"] == _KINDS["invoke"]):
            return False
    check = EventCheck(header, str)
    return all(check.certain(event.type, event.f, event.value) for event in examples)


def _list_examples(columns: _BlockColumns, faults: NDArray[np.bool_], reader: _BlockParser) -> list[WrittenEvent]:
    """Events that stand for those of all clients: some for each combination of function, type and tag."""
    fs = reader.fs.values
    examples = []
    packed = (columns["f"].astype(np.int32) * len(_TYPES) + columns["kind"]) * (SILENT + 1) + columns["tag"]
    for number in np.flatnonzero(np.bincount(packed[~faults] if faults.any() else packed)).tolist():
        f, kind = divmod(number // (SILENT + 1), len(_TYPES))
        tag = number % (SILENT + 1)
        values = _sample_others(reader, columns["first"][packed == number]) if tag == OTHER else [_EXAMPLES[tag]]
        examples += [WrittenEvent(type=_TYPES[kind], f=fs[f], value=value) for value in values]
    return examples


def _sample_others(reader: _BlockParser, codes: Numbers) -> list[Any]:
    """Pick the values to validate: all lists, objects and booleans, whose content matters; else one per type."""
    known = reader.others.values
    if set(map(type, known)) <= {type(None), type(known[-1])} - {list, dict, bool}:
        return known[-1:]
    values = [known[code] for code in np.flatnonzero(np.bincount(codes)).tolist()]
    kinds = dict(zip(map(type, values), values, strict=True))
    return [value for kind, sample in kinds.items() for value in (values if kind in (list, dict, bool) else (sample,))]


def _pair_events(
    columns: _BlockColumns, faults: NDArray[np.bool_], reader: _BlockParser, events: Events
) -> Operations | None:
    """Pair invocations with completions. Returns None unless they alternate within each process."""
    is_invoke = columns["kind"] == _KINDS["invoke"]
    completion_of = find_completions(columns["process"], is_invoke, faults, len(reader.words.values))
    if completion_of is None:
        return None
    invoke = np.flatnonzero(is_invoke & ~faults) if faults.any() else np.flatnonzero(is_invoke)
    completion = completion_of[invoke]
    answered = completion >= 0
    at = completion if answered.all() else np.where(answered, completion, invoke)
    if not np.array_equal(columns["f"][invoke], columns["f"][at]):
        return None
    status = columns["kind"][at]
    status[~answered] = INFO
    table, codes = ValueTable.of(columns["tag"], columns["first"], columns["second"], reader.others.values)
    names = reader.names
    process = _process_codes(columns["process"][invoke], reader)
    session = columns.at("session", invoke)
    return Operations(
        invoke=invoke,
        response=np.where(status == INFO, NEVER, completion),
        completion=completion,
        status=status,
        process=process,
        session=np.where(session < 0, process, session) if "session" in columns.columns else process,
        node=columns.at("node", at),
        f=columns["f"][invoke],
        key=columns.at("key", invoke),
        argument=codes[invoke],
        result=codes[at],
        generation=columns.at("generation", at),
        log_index=columns.at("log_index", at),
        invoke_ns=columns.at("time", invoke),
        response_ns=np.where(answered, columns["time"][at], -1)
        if "time" in columns.columns
        else columns.at("time", at),
        fs=reader.fs.values,
        keys=reader.keys.values,
        values=table,
        names=names.values,
        events=events,
        error=columns.at("error", at),
        errors=reader.errors.values,
    )


def find_completions(
    process: Numbers, is_invoke: NDArray[np.bool_], faults: NDArray[np.bool_], words: int
) -> NDArray[np.int64] | None:
    """Find the completion of every invocation.

    Args:
        process: Shape (events,). Each event's process; named processes are negative.
        is_invoke: Shape (events,). Which events are invocations.
        faults: Shape (events,). Which events to ignore.
        words: An offset that makes all process numbers non-negative.

    Returns:
        Shape (events,): the row of each event's completion, or -1. None unless invocations and completions alternate.
    """
    small = process + words
    # NumPy sorts 16-bit numbers with a radix sort, which is much faster.
    small = small.astype(np.uint16) if len(small) and int(small.max()) < 1 << 16 else small
    rows = np.argsort(small, kind="stable")
    if faults.any():
        rows = rows[~faults[rows]]
    # Sorted by process, an event must be a completion exactly if it follows an invocation of the same process:
    #   sorted_process  0 0 0 1 1
    #   sorted_invokes  T F T T F
    #   after_invoke    F T F F T
    sorted_process = small[rows]
    sorted_invokes = is_invoke[rows]
    after_invoke = np.zeros(len(rows), dtype=np.bool_)
    np.logical_and(sorted_process[1:] == sorted_process[:-1], sorted_invokes[:-1], out=after_invoke[1:])
    if bool(np.any(sorted_invokes == after_invoke)):
        return None
    completion_of = np.full(len(process), -1, dtype=np.int64)
    ends = np.flatnonzero(after_invoke)
    completion_of[rows[ends - 1]] = rows[ends]
    return completion_of


def _process_codes(process: Numbers, reader: _BlockParser) -> NDArray[np.int32]:
    """Convert the process column to codes into `reader.names`."""
    inverse, distinct = ranks(process)
    words = reader.words.values
    codes = [reader.names.code(words[-1 - number] if number < 0 else number) for number in distinct.tolist()]
    return np.array(codes, dtype=np.int32)[inverse]
