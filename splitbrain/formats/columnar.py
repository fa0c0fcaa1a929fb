"""Reads a long `history.jsonl` straight into NumPy columns, without creating an object for each event.

Most lines of a history differ only in their numbers. Deleting the digits of a line leaves its *skeleton*:

    line      {"index":7,"process":2,"f":"cas","key":"k15","value":[3,4]}
    skeleton  {"index":,"process":,"f":"cas","key":"k#","value":[,]}
    numbers   7, 2, 15, 3, 4 go to the columns index, process, key, first, second

A file has few distinct skeletons. Each is decoded once, by the usual JSON decoder, into a *layout* that says which
number goes to which column. All numbers of a block are then parsed in one call. A block with anything else in it
(digits inside a string, floats, nested values) is decoded line by line.

Four checks guard the shortcut: digits occur only in numbers or at the end of a word, the block has as many numbers as
its layouts have slots, those numbers have as many digits as were deleted, and `index` counts the lines.

Only histories that are certainly well-formed (`splitbrain.formats.validate`) are returned. All others, including
truncated files, are left to the plain reader, which can explain what is wrong.

This is hot code. Where it must visit every event, it uses `map` and `np.fromiter`, which loop in C.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from itertools import chain, compress, count, repeat
from operator import attrgetter
from typing import Any, Final, NamedTuple, cast

import msgspec
import numpy as np
from numpy.typing import NDArray

from splitbrain.base.memory import gc_paused
from splitbrain.formats.fields import HarmlessFields
from splitbrain.formats.foreign.adapters import needs_adapting
from splitbrain.formats.infer_model import guess_model
from splitbrain.formats.json_lines import JsonLines
from splitbrain.formats.normalize import TimeCheck, is_in_order
from splitbrain.formats.outcomes import means_empty
from splitbrain.formats.repeated_names import find_other_names
from splitbrain.formats.validate import EventCheck, MalformedError, WrittenEvent, check_header
from splitbrain.history.events import Events
from splitbrain.history.header import Header
from splitbrain.history.history import History
from splitbrain.history.op import NEMESIS, Op, OpType
from splitbrain.history.operations import INFO, NEVER, Interner, Operations
from splitbrain.history.values import ABSENT, NUMBER, OTHER, PAIR, SILENT, ValueTable, rank_numbers

Numbers = NDArray[np.int64]
Mask = NDArray[np.bool_]

BLOCK: Final = 2 << 20
"""How many bytes are parsed at once."""
SKELETONS_MAX: Final = 200
"""With more distinct skeletons than this, the rest of the file is decoded line by line."""
SKELETON_MISSES_MAX: Final = 4
"""After this many blocks in a row that were decoded line by line, skeletons are tried only on every nth block."""

_EVENTS: Final = msgspec.json.Decoder(WrittenEvent)
_NUMBER_LIMIT: Final = 1 << 53
"""The number columns take only smaller magnitudes, which a float64 also holds exactly."""
_PROCESS_LIMIT: Final = 1 << 31
_TYPES: Final[tuple[OpType, ...]] = ("ok", "fail", "info", "invoke")
"""The types of events. The first three stand at the positions OK, FAIL and INFO of `operations`."""
_KINDS: Final = {name: kind for kind, name in enumerate(_TYPES)}
_TAGS: Final[dict[type, int]] = {int: NUMBER, type(None): ABSENT, msgspec.UnsetType: SILENT}
_TAG_COUNT: Final = SILENT + 1
_EXAMPLES: Final[dict[int, Any]] = {ABSENT: None, NUMBER: 1, PAIR: [1, 2], SILENT: msgspec.UNSET}
"""One value for each tag. All values of a tag are equally well-formed, so checking this one is enough."""
_SIMPLE_KEY_TYPES: Final = {int, str, type(None)}
_AMBIGUOUS_FUNCTIONS: Final = ("put", "get", "add", "increment")
"""With these functions, guessing the model needs `key` or `final?`, which the examples lack."""


# ── columns ──────────────────────────────────────────────────────────────────────────────────────────────────────────


class _ColumnType(NamedTuple):
    dtype: Any
    default: int


_ROW_NUMBER: Final = -2
"""In the column `index`: the event's index equals the number of its row."""

# Every column has the shape (events,). The comments give the row of this line:
#   {"index":7,"time":90,"process":2,"type":"ok","f":"cas","key":"k15","value":[3,4],"node":"n1","version":[1,8]}
_COLUMNS: Final = {
    "index": _ColumnType(np.int64, _ROW_NUMBER),  # 7, or _ROW_NUMBER
    "kind": _ColumnType(np.uint8, 0),  # 0, the position of "ok" in _TYPES
    "process": _ColumnType(np.int64, 0),  # 2; named processes, such as "nemesis", are -2, -3, …
    "f": _ColumnType(np.int16, 0),  # the code of "cas" in `_BlockParser.fs`
    "key": _ColumnType(np.int32, 0),  # the code of "k15" in `keys`
    "tag": _ColumnType(np.uint8, ABSENT),  # PAIR
    "first": _ColumnType(np.int64, 0),  # 3; with the tag OTHER, a code in `other_values`
    "second": _ColumnType(np.int64, 0),  # 4
    "time": _ColumnType(np.int64, -1),  # 90
    "node": _ColumnType(np.int32, 0),  # the code of "n1" in `names`
    "session": _ColumnType(np.int32, -1),  # -1 for none; else a code in `names`
    "generation": _ColumnType(np.int64, -1),  # 1
    "log_index": _ColumnType(np.int64, -1),  # 8
    "error": _ColumnType(np.int32, 0),  # 0 for none; else a code in `errors`
}


class _BlockColumns:
    """The columns of a block of events. A column is allocated when it is first used."""

    def __init__(self, rows: int) -> None:
        self.rows = rows
        self.columns: dict[str, NDArray[Any]] = {}

    def __getitem__(self, name: str) -> NDArray[Any]:
        if name not in self.columns:
            dtype, default = _COLUMNS[name]
            self.columns[name] = np.full(self.rows, default, dtype=dtype)
        return self.columns[name]

    def select(self, name: str, rows: NDArray[Any]) -> NDArray[Any]:
        """Select rows of a column. For an unused column, return a view of its default that takes no memory."""
        if name in self.columns:
            selected: NDArray[Any] = self.columns[name][rows]
            return selected
        dtype, default = _COLUMNS[name]
        return np.broadcast_to(np.array(default, dtype=dtype), len(rows))

    @staticmethod
    def concatenate(blocks: list[_BlockColumns]) -> _BlockColumns:
        """Concatenate blocks, and free their columns one at a time to limit peak memory."""
        whole = _BlockColumns(sum(block.rows for block in blocks))
        for name in _COLUMNS:
            if any(name in block.columns for block in blocks):
                whole.columns[name] = np.concatenate([block[name] for block in blocks])
                for block in blocks:
                    del block.columns[name]
        return whole


# ── skeletons and their layouts ──────────────────────────────────────────────────────────────────────────────────────

_DIGITS: Final = b"0123456789"
_ONLY_NUMBERS: Final = bytes(byte if byte in b"0123456789-" else ord(" ") for byte in range(256))
"""A `bytes.translate` table that keeps numbers and turns everything else into spaces."""
_POWERS_OF_TEN: Final = [10**exponent for exponent in range(1, 17)]

_SEPARATOR: Final = 0
_DIGIT: Final = 1
_WORD_PART: Final = 2
_QUOTE: Final = 3


def _classify(byte: int) -> int:
    if byte in _DIGITS:
        return _DIGIT
    if chr(byte).isalnum() or byte in b"_-.+" or byte > 127:
        return _WORD_PART  # after a digit, it shows a float such as 1.5, or a digit inside a word
    if byte == ord('"'):
        return _QUOTE
    return _SEPARATOR


_CLASSES: Final = bytes(map(_classify, range(256)))
"""A `bytes.translate` table from each byte to its class."""

_MARK: Final = b"#"
"""Stands in a skeleton for the number at the end of a word: "n1" becomes "n#"."""
_SLOT: Final = re.compile(rb"(?<=[:\[,])( *)(-?)(?=[,\]}])|#")
"""Matches where a skeleton had a number. The groups are the blanks and the sign before it."""
_PLAIN_STRING: Final = re.compile(rb'"[A-Za-z_]*#?"')
_OTHER_QUOTE: Final = re.compile(rb'"(?![A-Za-z_]*#?")')
_NUMBERED_WORD: Final = re.compile(r"([A-Za-z_]*)(\d+)")
_WORD_FIELDS: Final = ("key", "node")
"""The fields whose value may be a word that ends with a number."""
_FIRST_PLACEHOLDER: Final = 1001
_UNUSED: Final = "unused"
"""The column of a number that is not kept."""


@dataclass(frozen=True)
class _LineLayout:
    """How to read all lines that have the same skeleton.

    Attributes:
        op: An example, decoded with placeholders for its numbers.
        slots: The column for each number of the line, such as ("index", "process", "key", "first", "second").
        tag: The type of the value; see `splitbrain.history.values`.
        prefixes: The letters before the number of a key or node, such as {"key": "k"}.
        has_other_fields: Whether it has fields that are not ours.
    """

    op: Op
    slots: tuple[str, ...]
    tag: int
    prefixes: dict[str, str]
    has_other_fields: bool


def _insert_marks(text: bytes, offsets: NDArray[np.intp]) -> bytes:
    """Overwrite the bytes at these offsets with the mark."""
    if not len(offsets):
        return text
    marked = bytearray(text)
    np.frombuffer(marked, dtype=np.uint8)[offsets] = ord(_MARK)
    return bytes(marked)


def _is_ambiguous(skeleton: bytes) -> bool:
    """Whether digits may have been deleted where the skeleton shows no slot."""
    if b"[]" in skeleton:  # it may have been "[5]"
        return True
    # A string with anything but letters may have had digits anywhere.
    return b"\\" in skeleton or _OTHER_QUOTE.search(_PLAIN_STRING.sub(b"", skeleton)) is not None


def _insert_placeholders(skeleton: bytes) -> tuple[bytes, int]:
    """Fill the slots with 1001, 1002, and so on. Returns the line and the number of slots."""
    placeholders = count(_FIRST_PLACEHOLDER)

    def fill(slot: re.Match[bytes]) -> bytes:
        blanks, sign = slot.groups(b"")
        return blanks + sign + str(next(placeholders)).encode()

    return _SLOT.subn(fill, skeleton)


def _parse_layout(skeleton: bytes) -> _LineLayout | None:
    """Decode a skeleton. Returns None unless it is certain where each of its numbers belongs."""
    if _is_ambiguous(skeleton):
        return None
    line, slot_count = _insert_placeholders(skeleton)
    try:
        op = _EVENTS.decode(line)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
        return None
    other_names = find_other_names(line)
    if other_names is None:
        return None

    # Each placeholder shows where its slot belongs: the field that got 1003 is the column of the third slot.
    slots = [""] * slot_count
    prefixes: dict[str, str] = {}

    def assign(column: str, value: Any) -> bool:
        """If `value` is a placeholder, or a word that ends with one, assign its slot to the column and return True."""
        if column in _WORD_FIELDS and isinstance(value, str) and (word := _NUMBERED_WORD.fullmatch(value)):
            prefixes[column] = word[1]
            value = int(word[2])
        if type(value) is not int:
            return False
        slot = abs(value) - _FIRST_PLACEHOLDER
        if not 0 <= slot < slot_count:
            return False
        slots[slot] = column
        return True

    for column in ("index", "time", "process", "key", "node"):
        assign(column, getattr(op, column))
    if op.version:
        generation, log_index = op.version
        assign("generation", generation)
        assign("log_index", log_index)
    for number in chain(op.token or (), op.applied or ()):
        assign(_UNUSED, number)

    if isinstance(op.value, list):
        is_pair = len(op.value) == 2 and assign("first", op.value[0]) and assign("second", op.value[1])
        if not is_pair:
            return None
        tag = PAIR
    elif assign("first", op.value):
        tag = NUMBER
    else:
        tag = _TAGS.get(type(op.value), OTHER)

    if op.session is not None or isinstance(op.value, dict | float) or type(op.key) not in _SIMPLE_KEY_TYPES:
        return None
    has_unassigned_slot = "" in slots
    if has_unassigned_slot or op.process == -1 or "index" not in slots:
        return None
    return _LineLayout(op=op, slots=tuple(slots), tag=tag, prefixes=prefixes, has_other_fields=bool(other_names))


def _accounts_for_digits(numbers: Numbers, digit_count: int) -> bool:
    """Whether the numbers have `digit_count` digits in all, so that none had leading zeros, and none is too large."""
    magnitudes = np.abs(numbers)
    largest = int(magnitudes.max(initial=0))
    # A number has one digit, and one more for each power of ten that it reaches.
    digits = len(magnitudes)
    for power in _POWERS_OF_TEN:
        if power <= largest:
            digits += int(np.count_nonzero(magnitudes >= power))
    return largest < _NUMBER_LIMIT and digits == digit_count


# ── blocks ───────────────────────────────────────────────────────────────────────────────────────────────────────────


class _SkeletonIds(dict[bytes, int]):
    """Numbers skeletons in order of first appearance."""

    def __missing__(self, skeleton: bytes) -> int:
        self[skeleton] = len(self)
        return len(self) - 1


class _CodeCache(dict[Any, int]):
    """A cache in front of an `Interner`: a known string or integer costs one dict lookup."""

    def __init__(self, interner: Interner) -> None:
        self.interner = interner

    def __missing__(self, word: Any) -> int:
        code = self.interner.code(word)
        self[word] = code
        return code


class _BlockParser:
    """Turns blocks of lines into columns. All blocks of a file share its tables of codes."""

    def __init__(self) -> None:
        self.names = Interner()  # of nodes and sessions; in the end, also of processes
        self.fs = Interner()
        self.keys = Interner()
        self.errors = Interner()
        self.other_values = Interner()
        self.named_processes = Interner()
        self.other_fields = HarmlessFields()
        self._name_codes = _CodeCache(self.names)
        self._f_codes = _CodeCache(self.fs)
        self._key_codes = _CodeCache(self.keys)
        self._skeleton_ids = _SkeletonIds()
        self._layouts: list[_LineLayout | None] = []  # by skeleton id
        self._misses = 0  # blocks in a row that were decoded line by line

    def parse(self, text: bytes, first_index: int) -> _BlockColumns | None:
        """Parse a block of whole lines. Returns None if it is malformed."""
        is_worth_trying = self._misses < SKELETON_MISSES_MAX or self._misses % SKELETON_MISSES_MAX == 0
        if is_worth_trying and len(self._skeleton_ids) < SKELETONS_MAX:
            block = self._parse_by_skeletons(text, first_index)
            if block is not None:
                self._misses = 0
                return block
        self._misses += 1
        return self._parse_by_lines(text)

    def number_process(self, name: str) -> int:
        """Return the number that stands for a named process in the column `process`: -2, -3, and so on."""
        return -1 - self.named_processes.code(name)

    # ── by skeletons ─────────────────────────────────────────────────────────────────────────────────────────────────

    def _parse_by_skeletons(self, text: bytes, first_index: int) -> _BlockColumns | None:
        """Take the shortcut of the module docstring. Returns None if it does not apply to this block."""
        if _MARK in text:
            return None

        # A digit may only end a number or a string. `classes` is uint8, with one entry for each byte.
        classes = np.frombuffer(text.translate(_CLASSES), dtype=np.uint8)
        is_digit = classes[:-1] == _DIGIT
        next_class = classes[1:]
        if bool(np.any(is_digit & (next_class == _WORD_PART))):
            return None
        word_ends = np.flatnonzero(is_digit & (next_class == _QUOTE))
        skeletons = _insert_marks(text, word_ends).translate(None, _DIGITS)
        digit_count = len(text) - len(skeletons) + len(word_ends)  # each mark has replaced a digit

        # Find the layout of each line. `skeleton_ids` is int32 of shape (lines,), such as [0, 1, 0, 2].
        lines = skeletons.split(b"\n")
        lines.pop()  # the empty text after the last line feed
        skeleton_ids = np.fromiter(map(self._skeleton_ids.__getitem__, lines), dtype=np.int32, count=len(lines))
        if len(self._skeleton_ids) > SKELETONS_MAX:
            return None
        new_skeletons = list(self._skeleton_ids)[len(self._layouts) :]
        new_layouts = list(map(_parse_layout, new_skeletons))
        self._layouts += new_layouts
        present_ids = np.flatnonzero(np.bincount(skeleton_ids, minlength=len(self._layouts))).tolist()
        if any(self._layouts[skeleton_id] is None for skeleton_id in present_ids):
            return None

        # `numbers` has all numbers of the block, line after line. For three lines, all int64:
        #   numbers       [7, 2, 15, 3, 4,   8, 0, 15,   9, 1, 15, 3]
        #   widths        [5, 3, 4]
        #   line_starts   [0, 5, 8]
        numbers = np.fromstring(text.translate(_ONLY_NUMBERS), sep=" ", dtype=np.int64)
        width_by_id = np.array([len(layout.slots) if layout else 0 for layout in self._layouts])
        widths = width_by_id[skeleton_ids]
        line_starts = np.cumsum(widths) - widths
        if len(numbers) != int(widths.sum()) or not _accounts_for_digits(numbers, digit_count):
            return None

        block = _BlockColumns(len(lines))
        for skeleton_id in present_ids:
            layout = self._layouts[skeleton_id]
            assert layout is not None
            rows = np.flatnonzero(skeleton_ids == skeleton_id)
            self._fill_constants(block, rows, layout)
            if not self._fill_slots(block, rows, layout, numbers, line_starts[rows], first_index):
                return None
        unreviewed = self._layouts if self.other_fields.counts_repeats else new_layouts
        if any(layout and layout.has_other_fields for layout in unreviewed) and not self.other_fields.accept(text):
            return None
        return block

    def _fill_constants(self, block: _BlockColumns, rows: NDArray[np.intp], layout: _LineLayout) -> None:
        """Fill in what all rows of one layout have in common."""
        op = layout.op
        block["kind"][rows] = _KINDS[op.type]
        block["f"][rows] = self.fs.code(op.f)
        block["tag"][rows] = layout.tag
        if isinstance(op.process, str):
            block["process"][rows] = self.number_process(op.process)
        if isinstance(op.key, str):
            block["key"][rows] = self.keys.code(op.key)
        if layout.tag == OTHER:
            block["first"][rows] = self.other_values.code(op.value)
        if op.node is not None and "node" not in layout.prefixes:
            block["node"][rows] = self.names.code(op.node)
        if op.error is not None:
            block["error"][rows] = self.errors.code(op.error)

    def _fill_slots(
        self,
        block: _BlockColumns,
        rows: NDArray[np.intp],
        layout: _LineLayout,
        numbers: Numbers,
        line_starts: Numbers,
        first_index: int,
    ) -> bool:
        """Fill in the numbers of the rows of one layout. Returns False if an index or a process number is wrong."""
        for slot, column in enumerate(layout.slots):
            slot_numbers = numbers[line_starts + slot]  # shape (rows,)
            if column == "index":
                if not np.array_equal(slot_numbers, rows + first_index):
                    return False
            elif column in _WORD_FIELDS:
                block[column][rows] = self._encode_words(column, layout.prefixes.get(column), slot_numbers)
            elif column == "process" and int(slot_numbers.min()) < 0:
                return False
            elif column != _UNUSED:
                block[column][rows] = slot_numbers
        return True

    def _encode_words(self, column: str, prefix: str | None, numbers: Numbers) -> Numbers:
        """Return the code of each key or node. With the prefix "k", 15 is the word "k15"; without one, the number."""
        cache = self._key_codes if column == "key" else self._name_codes
        rank_of_row, distinct = rank_numbers(numbers)
        words = distinct.tolist()
        if prefix is not None:
            words = [f"{prefix}{number}" for number in words]
        code_by_rank: Numbers = np.array(list(map(cache.__getitem__, words)))
        return code_by_rank[rank_of_row]

    # ── line by line ─────────────────────────────────────────────────────────────────────────────────────────────────

    def _parse_by_lines(self, text: bytes) -> _BlockColumns | None:
        if not self.other_fields.accept(text):
            return None
        try:
            ops = _EVENTS.decode_lines(text)
            block = _BlockColumns(len(ops))
            block["index"][:] = np.fromiter(map(attrgetter("index"), ops), np.int64, len(ops))
            if not self._fill_processes(block, ops):
                return None
            self._fill_codes(block, ops)
            _fill_times(block, ops)
            _fill_versions(block, ops)
            self._fill_values(block, ops)
        except (msgspec.DecodeError, UnicodeDecodeError, OverflowError, RecursionError):
            return None
        return block

    def _fill_processes(self, block: _BlockColumns, ops: Sequence[Op]) -> bool:
        """Fill the process column. Returns False if a process number is out of range."""
        processes = _list_field(ops, "process")
        if set(map(type, processes)) != {int}:
            for row, process in enumerate(processes):
                if type(process) is str:
                    processes[row] = self.number_process(process)
                elif process < 0:
                    return False
        elif min(processes) < 0:
            return False
        block["process"][:] = np.fromiter(processes, np.int64, len(ops))
        return int(block["process"].max(initial=0)) < _PROCESS_LIMIT

    def _fill_codes(self, block: _BlockColumns, ops: Sequence[Op]) -> None:
        """Fill the interned columns: type, function, node, key, error and session."""
        block["kind"][:] = _look_up(map(attrgetter("type"), ops), _KINDS, len(ops))
        block["f"][:] = _look_up(map(attrgetter("f"), ops), self._f_codes, len(ops))
        block["node"][:] = _look_up(map(attrgetter("node"), ops), self._name_codes, len(ops))

        keys = _list_field(ops, "key")
        if set(map(type, keys)) <= _SIMPLE_KEY_TYPES:
            block["key"][:] = _look_up(keys, self._key_codes, len(ops))
        else:  # a dict takes no list as its key, and confuses 1, 1.0 and true
            block["key"][:] = list(map(self.keys.code, keys))

        errors = _list_field(ops, "error")
        if any(errors):
            block["error"][:] = list(map(self.errors.code, errors))

        sessions = _list_field(ops, "session")
        if set(sessions) != {None}:
            block["session"][:] = [-1 if session is None else self.names.code(session) for session in sessions]

    def _fill_values(self, block: _BlockColumns, ops: Sequence[Op]) -> None:
        """Fill the columns `tag`, `first` and `second`."""
        values = _list_field(ops, "value")
        value_types = list(map(type, values))

        # Nulls and small integers need no Python call per event.
        if set(value_types) <= _TAGS.keys():
            tags = _look_up(value_types, _TAGS, len(ops))
            is_number = tags == NUMBER
            numbers = np.fromiter(compress(values, is_number.tolist()), np.int64, np.count_nonzero(is_number))
            largest = max(-int(numbers.min(initial=0)), int(numbers.max(initial=0)))  # np.abs overflows at -2**63
            if largest < _NUMBER_LIMIT:
                block["tag"][:] = tags
                block["first"][is_number] = numbers
                return

        # `parts` is int64 of shape (events, 3). The value [3, 4] has the row [PAIR, 3, 4].
        triples = map(_split_value, values, repeat(self.other_values.code))
        parts = np.fromiter(chain.from_iterable(triples), np.int64).reshape(-1, 3)
        block["tag"][:] = parts[:, 0]
        block["first"][:] = parts[:, 1]
        block["second"][:] = parts[:, 2]


def _list_field(ops: Sequence[Op], name: str) -> list[Any]:
    return list(map(attrgetter(name), ops))


def _look_up(items: Iterable[Any], codes: dict[Any, int], length: int) -> NDArray[np.int32]:
    return np.fromiter(map(codes.__getitem__, items), np.int32, length)


def _fill_times(block: _BlockColumns, ops: Sequence[Op]) -> None:
    times = _list_field(ops, "time")
    if set(map(type, times)) != {int}:
        times = [-1 if time is None else time for time in times]
    block["time"][:] = np.fromiter(times, np.int64, len(ops))


def _fill_versions(block: _BlockColumns, ops: Sequence[Op]) -> None:
    versions = _list_field(ops, "version")
    has_version = np.fromiter(map(bool, versions), np.bool_, len(ops))
    if not has_version.any():
        return
    # `pairs` is int64 of shape (events with a version, 2). A row is [generation, log index].
    numbers = cast(Iterable[int], chain.from_iterable(compress(versions, has_version.tolist())))
    pairs = np.fromiter(numbers, np.int64, 2 * np.count_nonzero(has_version)).reshape(-1, 2)
    block["generation"][has_version] = pairs[:, 0]
    block["log_index"][has_version] = pairs[:, 1]


def _split_value(value: Any, intern: Callable[[Any], int]) -> tuple[int, int, int]:
    """Split a value into (tag, first, second)."""
    if value is None or value is msgspec.UNSET:
        return (_TAGS[type(value)], 0, 0)
    if type(value) is int and abs(value) < _NUMBER_LIMIT:
        return (NUMBER, value, 0)
    if type(value) is list and len(value) == 2:
        first, second = value
        if type(first) is int and type(second) is int and abs(first) < _NUMBER_LIMIT and abs(second) < _NUMBER_LIMIT:
            return (PAIR, first, second)
    return (OTHER, intern(value), 0)


# ── from blocks to a history ─────────────────────────────────────────────────────────────────────────────────────────


@gc_paused()
def read_columns(lines: JsonLines, header: Header, preferred: Sequence[str] = ()) -> History | None:
    """Read a history into columns, or return None if it needs the plain reader.

    If the header names no model, the result has the guessed one. `preferred` is as for `guess_model`.
    """
    parser = _BlockParser()
    parsed = _read_blocks(lines, parser)
    if parsed is None:
        return None
    columns, events = parsed
    return _build_history(columns, events, parser, header, lines.edn_lines, preferred)


def _read_blocks(lines: JsonLines, parser: _BlockParser) -> tuple[_BlockColumns, Events] | None:
    """Parse a file. Returns None if it has no event, a malformed one, or is truncated."""
    blocks: list[_BlockColumns] = []
    offsets = [lines.start]
    first_indexes: list[int] = []
    event_count = 0
    for text in lines.read_blocks(BLOCK):
        block = parser.parse(text, event_count) if text.endswith(b"\n") else None
        if block is None:
            return None
        blocks.append(block)
        offsets.append(offsets[-1] + len(text))
        first_indexes.append(event_count)
        event_count += block.rows
    events = Events(lines.path, lines.file.fileno(), offsets[:-1], offsets[1:], first_indexes, event_count)
    lacks_function = "" in parser.fs.values
    if not blocks or lacks_function:
        return None
    return _BlockColumns.concatenate(blocks), events


def _build_history(
    columns: _BlockColumns,
    events: Events,
    parser: _BlockParser,
    header: Header,
    edn_lines: Sequence[int],
    preferred: Sequence[str],
) -> History | None:
    is_fault = columns["process"] == parser.number_process(NEMESIS)
    examples = _list_examples(columns, is_fault, parser)

    model = header.model or guess_model(examples, () if header.splitbrain else preferred).model
    if not header.model and any(event.f in _AMBIGUOUS_FUNCTIONS for event in examples):
        return None
    if not header.splitbrain and needs_adapting(examples, header, preferred):
        return None
    header = msgspec.structs.replace(header, model=model)
    try:
        check_header(header)
    except MalformedError:
        return None  # the plain reader reports the error

    if not _is_certain(columns, examples, header):
        return None
    if "time" in columns.columns and TimeCheck(header).add(columns["time"], is_fault).disagrees:
        return None
    operations = _pair_events(columns, is_fault, parser, events)
    if operations is None or any(error != "empty" and means_empty(error) for error in operations.errors):
        return None

    history = History(header, events, header.truncated, lines=edn_lines, notes=parser.other_fields.notes)
    return history.with_columns(operations, [events[row] for row in np.flatnonzero(is_fault).tolist()])


def _is_certain(columns: _BlockColumns, examples: Sequence[WrittenEvent], header: Header) -> bool:
    """Whether the events are in order and well-formed, so that `splitbrain.formats.normalize` has nothing to do."""
    if "index" in columns.columns:  # only blocks that were decoded line by line have it
        index = columns.columns.pop("index")
        index = np.where(index == _ROW_NUMBER, np.arange(len(index)), index)
        if not is_in_order(index, columns["time"], columns["kind"] == _KINDS["invoke"]):
            return False
    check = EventCheck(header, str)
    return all(check.is_certain(event.type, event.f, event.value) for event in examples)


def _list_examples(columns: _BlockColumns, is_fault: Mask, parser: _BlockParser) -> list[WrittenEvent]:
    """List a sample of the clients' events: some for each combination of function, type and tag."""
    # Pack the three columns into one int32. With 4 types and 5 tags, f 2, kind 3 and tag 1 give (2 * 4 + 3) * 5 + 1.
    combinations = (columns["f"].astype(np.int32) * len(_TYPES) + columns["kind"]) * _TAG_COUNT + columns["tag"]
    of_clients = combinations[~is_fault] if is_fault.any() else combinations
    examples = []
    for combination in np.flatnonzero(np.bincount(of_clients)).tolist():
        f_and_kind, tag = divmod(combination, _TAG_COUNT)
        f, kind = divmod(f_and_kind, len(_TYPES))
        if tag == OTHER:
            values = _sample_values(parser.other_values.values, columns["first"][combinations == combination])
        else:
            values = [_EXAMPLES[tag]]
        examples += [WrittenEvent(type=_TYPES[kind], f=parser.fs.values[f], value=value) for value in values]
    return examples


def _sample_values(table: list[Any], codes: Numbers) -> list[Any]:
    """Pick the values to validate: all lists, objects and booleans, whose content matters; else one per type."""
    content_matters = {list, dict, bool}
    last_type = type(table[-1])
    if last_type not in content_matters and set(map(type, table)) <= {type(None), last_type}:
        return table[-1:]
    values = [table[code] for code in np.flatnonzero(np.bincount(codes)).tolist()]
    sample_by_type = dict(zip(map(type, values), values, strict=True))
    samples = []
    for value_type, sample in sample_by_type.items():
        if value_type in content_matters:
            samples += values
        else:
            samples.append(sample)
    return samples


def _pair_events(columns: _BlockColumns, is_fault: Mask, parser: _BlockParser, events: Events) -> Operations | None:
    """Pair invocations with completions. Returns None unless they alternate within each process."""
    is_invoke = columns["kind"] == _KINDS["invoke"]
    completion_of = find_completions(columns["process"], is_invoke, is_fault, len(parser.named_processes.values))
    if completion_of is None:
        return None

    # These are rows of `columns`, as int64 of shape (operations,). If the second of three operations never completes:
    #   invoke       [0,  1, 3]
    #   completion   [2, -1, 4]
    #   last_event   [2,  1, 4]
    invoke = np.flatnonzero(is_invoke & ~is_fault)
    completion = completion_of[invoke]
    has_response = completion >= 0
    last_event = completion if has_response.all() else np.where(has_response, completion, invoke)
    if not np.array_equal(columns["f"][invoke], columns["f"][last_event]):
        return None

    status = columns["kind"][last_event]
    status[~has_response] = INFO
    values, value_codes = ValueTable.of(columns["tag"], columns["first"], columns["second"], parser.other_values.values)
    process = _encode_processes(columns["process"][invoke], parser)
    session = process
    if "session" in columns.columns:
        own_session = columns["session"][invoke]
        if np.any((own_session < 0) & (columns["session"][last_event] >= 0)):
            return None  # the plain reader copies the session to the invocation
        session = np.where(own_session < 0, process, own_session)
    response_ns = columns.select("time", last_event)
    if "time" in columns.columns:
        response_ns[~has_response] = -1
    return Operations(
        invoke=invoke,
        response=np.where(status == INFO, NEVER, completion),
        completion=completion,
        status=status,
        process=process,
        session=session,
        node=columns.select("node", last_event),
        f=columns["f"][invoke],
        key=columns.select("key", invoke),
        argument=value_codes[invoke],
        result=value_codes[last_event],
        generation=columns.select("generation", last_event),
        log_index=columns.select("log_index", last_event),
        invoke_ns=columns.select("time", invoke),
        response_ns=response_ns,
        fs=parser.fs.values,
        keys=parser.keys.values,
        values=values,
        names=parser.names.values,
        events=events,
        error=columns.select("error", last_event),
        errors=parser.errors.values,
    )


def find_completions(process: Numbers, is_invoke: Mask, is_ignored: Mask, offset: int) -> Numbers | None:
    """Find the completion of every invocation.

    Args:
        process: Shape (events,). Each event's process; named processes are negative.
        is_invoke: Shape (events,).
        is_ignored: Shape (events,). True for events of no client, such as faults.
        offset: A number that makes every process non-negative when it is added.

    Returns:
        Shape (events,): the row of each event's completion, or -1. None unless invocations and completions alternate.
    """
    sort_key = process + offset
    if len(sort_key) and int(sort_key.max()) < 1 << 16:
        sort_key = sort_key.astype(np.uint16)  # NumPy sorts 16-bit numbers with a radix sort, which is much faster
    rows = np.argsort(sort_key, kind="stable")
    if is_ignored.any():
        rows = rows[~is_ignored[rows]]

    # Sorted by process, an event must be a completion exactly if it follows an invocation of the same process:
    #   sorted_process  0 0 0 1 1
    #   sorted_invokes  T F T T F
    #   after_invoke    F T F F T
    sorted_process = sort_key[rows]
    sorted_invokes = is_invoke[rows]
    after_invoke = np.zeros(len(rows), dtype=np.bool_)
    np.logical_and(sorted_process[1:] == sorted_process[:-1], sorted_invokes[:-1], out=after_invoke[1:])
    if bool(np.any(sorted_invokes == after_invoke)):
        return None

    completion_of = np.full(len(process), -1, dtype=np.int64)
    completions = np.flatnonzero(after_invoke)
    completion_of[rows[completions - 1]] = rows[completions]
    return completion_of


def _encode_processes(process: Numbers, parser: _BlockParser) -> NDArray[np.int32]:
    """Convert numbers of the column `process` to codes in `parser.names`."""
    rank_of_row, distinct = rank_numbers(process)
    code_by_rank = []
    for number in distinct.tolist():
        name = number if number >= 0 else parser.named_processes.values[-1 - number]
        code_by_rank.append(parser.names.code(name))
    return np.array(code_by_rank, dtype=np.int32)[rank_of_row]
