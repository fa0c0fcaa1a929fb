"""Reads a history file, in our format or another tool's.

    read_history(Path("store/latest"))                      a run directory: its history.jsonl
    read_history(Path("history.jsonl"))                     ours, or any file with one JSON operation per line
    read_history(Path("history.json"))                      a JSON array of operations
    read_history(Path("history.edn"))                       Jepsen's; also its history.txt, jepsen.log or run directory
    read_history(Path("porcupine.html"))                    Porcupine's HTML visualization

The format is detected from the content, and any of them may be compressed with gzip. `fields`
says what other fields than ours mean, `normalize` normalizes the events, `foreign`
translates other tools' events, and `validate` validates them.

One malformed line rejects the whole file, because skipping events could cause false violations. The
exception is a truncated last line, which is how a killed run ends: it is dropped, and `History.truncated` says so.

A long file with one operation per line that is certain to be well-formed is read into columns: see `json_lines`
and `columnar`.

Limitations: any other file is held in memory (about 200 bytes per event).
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import nullcontext
from dataclasses import dataclass, field, replace
from itertools import islice, takewhile
from pathlib import Path
from typing import Any, Final

import msgspec

from splitbrain.base.deadline import with_deadline_checks
from splitbrain.base.errors import HistoryError
from splitbrain.base.memory import gc_paused
from splitbrain.base.output import escape_unencodable
from splitbrain.base.progress import with_progress
from splitbrain.formats import normalize
from splitbrain.formats.fields import IGNORE, NO_NAMES, HarmlessFields, Names
from splitbrain.formats.files import NAMES, read_content, size_of
from splitbrain.formats.infer_model import guess_model
from splitbrain.formats.json_lines import (
    BOM,
    EDN_WITH_STRING_KEYS,
    JsonLines,
    decode_header,
    is_json_lines,
    open_json_lines,
)
from splitbrain.formats.repeated_names import find_other_names
from splitbrain.formats.validate import (
    UNREADABLE,
    EventCheck,
    MalformedError,
    MalformedLine,
    OverlapError,
    WrittenEvent,
    check_header,
    decode_json,
    decode_plain_lines,
    describe_json_error,
    is_header,
    make_op,
    number_lines,
    parse_event,
    parse_header,
    quote_value,
)
from splitbrain.history.events import Events
from splitbrain.history.header import EDN_HEADER, Header
from splitbrain.history.history import History
from splitbrain.history.op import Op
from splitbrain.history.ties import order_by_time
from splitbrain.verdicts.fault_facts import read_facts

_JSON_ARRAY: Final = re.compile(rb'\[\s*(\{\s*["}]|\])')
"""Matches the start of an array of JSON objects, or an empty array."""
_LOG_LINE: Final = re.compile(rb"\[(?:\d{4}-\d\d-|INFO\b|WARN\b)")
"""Tells a line of a log that begins with a bracket from an EDN vector."""
_BINARY_TEST: Final = b"JEPSEN\0"
"""The first bytes of Jepsen's binary file, test.jepsen."""
_START_BYTES: Final = 4096
"""How much of a file is used to detect its format."""
_OWN_FIELDS: Final = ("version", "token", "applied")
"""Fields that mean something else, if anything, in a run directory of Jepsen: its clients add what they like."""
_TEXT_NAMES: Final = ("history.txt", "history.txt.gz", "jepsen.log", "jepsen.log.gz")
"""Where older or unfinished runs of Jepsen have their history."""
_NO_PROCESSES: Final = "No event names its process, so each operation counts as a separate session."
_NO_COMPLETIONS: Final = (
    "No line is a completion. If each is a whole operation, name its times with --names start=FIELD,end=FIELD; that"
    " may be one field, if operations took effect at that time"
)
LONG: Final = 512 << 10
"""The file size in bytes from which reading into columns pays off."""
_BLOCK_BYTES: Final = 1 << 18

ColumnReader = Callable[[JsonLines, Header], History | None]
"""Reads events into columns, or returns None if they need another reader."""


@dataclass
class _ParsedFile:
    """A parsed file, before its events are sorted and validated.

    Attributes:
        find_line: Maps an event's position in the file to its line number.
        broken: The line and the error at which parsing stopped, if it did.
        truncated: See `History.truncated`.
        lines: The line number of every event, if reports are to name them.
        notes: See `History.notes`.
    """

    events: list[WrittenEvent]
    find_line: Callable[[int], int]
    header: Header = field(default_factory=Header)
    broken: MalformedLine | None = None
    truncated: str = ""
    lines: Sequence[int] = ()
    notes: tuple[str, ...] = ()


class _LineError(Exception):
    """A line is malformed. `read_history` adds the file's name and raises a `HistoryError`."""

    def __init__(self, line: int, problem: object) -> None:
        super().__init__(str(problem))
        self.line = line


@gc_paused()
def read_history(
    path: Path,
    changes: Mapping[str, Any] | None = None,
    preferred: Sequence[str] = (),
    names: Names = NO_NAMES,
    bytes_max: int = 0,
    column_reader: ColumnReader | None = None,
) -> History:
    """Read a history file or a run directory; see the module docstring for the formats.

    Args:
        path: A history file, or the directory of a splitbrain or Jepsen run.
        changes: Header fields to override.
        preferred: Models to choose from, if the operations leave the model open.
        names: The file's names for our fields and functions.
        bytes_max: As for `read_content`.
        column_reader: Is tried first on a long file.

    Raises:
        HistoryError: The file is unreadable or malformed. The message names the file and the line.
    """
    is_directory = find_run_directory(path) is not None
    path = find_history_file(path)
    changes = changes or {}
    ignored_fields = _OWN_FIELDS if is_directory else ()
    try:
        file = None
        with open_json_lines(path) if size_of(path) >= LONG else nullcontext() as lines:
            if lines and names == NO_NAMES:
                history = _read_columns(lines, changes, preferred, ignored_fields, column_reader)
                if history is not None:
                    return history
            if lines and lines.edn_lines:
                file = _read_translated_edn(lines, names, ignored_fields)
        file = file or _parse(path, read_content(path, bytes_max).removeprefix(BOM), names, ignored_fields)
        ignored = [name for name, role in names.fields.items() if role == IGNORE]
        return _build_history(file, override_header(path, file.header, changes), preferred, ignored)
    except FileNotFoundError as error:
        raise HistoryError(f"{path}: no such file.") from error
    except OSError as error:
        raise HistoryError(f"{path}: the history cannot be read: {error.strerror}.") from error
    except _LineError as error:
        if is_directory and path.is_symlink():  # an untrusted link may point to a secret, which must not be quoted
            raise HistoryError(
                f"{path} is a link to a file that is not a valid history from line {error.line} on."
            ) from error
        raise reject_line(path, error.line, error) from error
    except MalformedError as error:
        raise HistoryError(f"{path}: {error}.") from error


def reject_line(path: Path, line: int, problem: object) -> HistoryError:
    """Build the error for a malformed line. If the problem names no option that fixes it, it points to the format."""
    advice = "" if " --" in str(problem) else " See docs/reference/histories.md."
    return HistoryError(f"{path}, line {line}: {problem}.{advice}")


def override_header(path: Path, header: Header, changes: Mapping[str, Any]) -> Header:
    """Override fields of the header of the file `path`, and validate the result.

    The history of a run also gets the facts of its faults, from the file beside it.

    Raises:
        HistoryError: The resulting header is invalid.
    """
    if path.name in NAMES and not header.fault_kinds:
        header = msgspec.structs.replace(header, fault_kinds=read_facts(path.parent))
    header = msgspec.structs.replace(header, **changes)
    try:
        check_header(header)
    except MalformedError as error:
        raise HistoryError(f"{path}: {error}.") from error
    return header


def _parse(path: Path, raw: bytes, names: Names, ignored_fields: Sequence[str]) -> _ParsedFile:
    """Detect the format and parse. `ignored_fields` names fields to leave out of EDN that has no header."""
    start = raw.lstrip()[:_START_BYTES]
    if not start:
        raise HistoryError(f"{path}: the file is empty; expected a history.")
    if start.startswith(_BINARY_TEST):
        raise HistoryError(f"{path}: Jepsen's binary format is not read; expected its history.edn or history.txt.")
    if EDN_WITH_STRING_KEYS.match(start):
        return _read_edn(path, raw, names, ignored_fields)
    if _JSON_ARRAY.match(start):
        return _read_array(raw, names)
    if is_json_lines(start):
        return _read_lines(path, raw, names)
    if start[:1] in b"[({#;" and not _LOG_LINE.match(start):
        return _read_edn(path, raw, names, ignored_fields)
    if names != NO_NAMES:
        raise HistoryError(f"{path}: --names applies to the fields of JSON and EDN, and this is neither: omit it.")
    if start.lower().startswith((b"<!doctype html", b"<html")):
        return _read_page(raw)
    return _read_text(path, raw)


# ── long files ───────────────────────────────────────────────────────────────────────────────────────────────────────


def _read_columns(
    lines: JsonLines,
    changes: Mapping[str, Any],
    preferred: Sequence[str],
    ignored_fields: Sequence[str],
    column_reader: ColumnReader | None,
) -> History | None:
    """Read a history into columns, or return None if it needs the plain reader."""
    if lines.edn_lines and ignored_fields:
        quoted = [f'"{name}"'.encode() for name in ignored_fields]
        if any(name in block for block in lines.read_blocks(_BLOCK_BYTES) for name in quoted):
            return None
    header = override_header(lines.path, lines.header or Header(), changes)
    history = column_reader(lines, header) if column_reader else None
    if history is None:
        from splitbrain.formats.columnar import read_columns

        history = read_columns(lines, header, preferred)
    if history is None:
        return None
    fault_events, header = translate_faults(history.fault_events, history.header)
    assert isinstance(history.events, Events)
    history.events.override(fault_events)
    return history.with_header(header).with_columns(history.operations, fault_events)


def translate_faults(fault_events: Sequence[Op], header: Header) -> tuple[list[Op], Header]:
    """Return the events of another tool's nemesis in our form, and the header with the facts of their faults."""
    if header.splitbrain or not fault_events:
        return list(fault_events), header
    from splitbrain.formats.foreign.adapters import adapt_faults

    events, header = adapt_faults([WrittenEvent(*msgspec.structs.astuple(op)) for op in fault_events], header)
    return [make_op(event, event.index) for event in events], header


def _read_translated_edn(lines: JsonLines, names: Names, ignored_fields: Sequence[str]) -> _ParsedFile | None:
    """Parse the translation of an EDN file. Returns None if a map has a key twice."""
    operations = []
    for block in lines.read_blocks(_BLOCK_BYTES):
        if find_other_names(block) is None:
            return None
        operations += msgspec.json.Decoder().decode_lines(block)
    return _read_edn_operations(operations, lines.edn_lines, lines.header, names, ignored_fields)


# ── run directories ───────────────────────────────────────────────────────────────────────────────────────────────────


def find_run_directory(path: Path) -> Path | None:
    """Return `path` if it is a directory, and its parent if it is the history of a run of Jepsen; else None."""
    if path.is_dir():
        return path
    is_history = path.name in (*NAMES, *_TEXT_NAMES)
    if is_history and any(path.with_name(name).is_file() for name in ("jepsen.log", "results.edn")):
        return path.parent
    return None


def find_history_file(path: Path) -> Path:
    """Find the history file in a splitbrain or Jepsen run directory. Any other path is returned unchanged."""
    if not path.is_dir():
        return path
    files = list_histories(path)
    if not files:
        raise HistoryError(_describe_directory(path))
    # Jepsen writes its files at the end, so a run that was killed then may leave an empty one.
    return next((file for file in files if file.stat().st_size), files[0])


def list_histories(directory: Path) -> list[Path]:
    """List the files of a run directory that may hold its history, the preferred one first."""
    return [directory / name for name in (*NAMES, *_TEXT_NAMES) if (directory / name).is_file()]


def _describe_directory(path: Path) -> str:
    """Describe what a directory without a history has instead."""
    try:
        inside = [*path.glob("*/"), *path.glob("*/*/")]
        runs = [directory for directory in inside if not directory.is_symlink() and list_histories(directory)]
    except OSError:
        runs = []
    if runs:
        newest = max(runs, key=lambda run: run.name)  # runs are named by their time
        return f"{path} is a directory of runs, not a run: specify one, such as {newest}."
    if (path / "test.jepsen").exists() or (path / "test.fressian").exists():
        return f"{path} has the run only in Jepsen's binary format, which is not read; expected its history.edn."
    return (
        f"{path} is a directory without a history: neither history.jsonl nor history.edn is in it, nor history.txt or"
        " jepsen.log."
    )


# ── formats ──────────────────────────────────────────────────────────────────────────────────────────────────────────


def _read_lines(path: Path, raw: bytes, names: Names) -> _ParsedFile:
    """Parse one JSON object per line; the first may be a header."""
    whole, is_truncated = drop_truncated_line(raw)

    # `body` is the text of the events. It begins in line `body_line`, after any blank lines and the header.
    body = whole.lstrip()
    body_line = whole.count(b"\n", 0, len(whole) - len(body)) + 1
    first_line, _, rest = body.partition(b"\n")
    header = _parse_header_line(body_line, first_line) if first_line else None
    if header is not None:
        body = rest
        body_line += 1

    other_fields = HarmlessFields()
    events = decode_plain_lines(body) if names == NO_NAMES and other_fields.accept(body) else None
    if events is None:
        file = _read_json_objects(number_lines(body, body_line), names)
    else:
        file = _ParsedFile(
            events=events,
            find_line=lambda position: find_event_line(body.split(b"\n"), body_line, position),
            notes=other_fields.notes,
        )
    truncated = ""
    if is_truncated:
        if not file.events and header is None:
            raise _LineError(1, "the file has no complete operation; expected a history")
        truncated = describe_truncation(path, whole.count(b"\n") + 1, len(file.events))
    return replace(file, header=header or file.header, truncated=truncated)


def _read_array(raw: bytes, names: Names) -> _ParsedFile:
    """Parse a JSON array of operations; the first element may be a header."""
    elements = _split_array(raw)
    header = _parse_header_line(*elements[0]) if elements else None
    if header is not None:
        del elements[0]
    file = _read_json_objects(elements, names)
    return replace(file, header=header or file.header)


def _read_page(raw: bytes) -> _ParsedFile:
    """Parse Porcupine's HTML visualization."""
    from splitbrain.formats.foreign.porcupine import read_page

    records, line = read_page(raw.decode("utf-8", errors="replace"))
    return replace(_read_objects(records, [line] * len(records), NO_NAMES), lines=())


def _read_json_objects(texts: Sequence[tuple[int, bytes]], names: Names) -> _ParsedFile:
    """Parse (line number, JSON text) pairs, up to the first malformed one."""
    objects = []
    broken = None
    for line, text in with_progress("parsing JSON", texts):
        try:
            objects.append(decode_json(text))
        except MalformedError as error:
            broken = MalformedLine(line, error)
            break
    file = _read_objects(objects, [line for line, _ in texts], names)
    return replace(file, broken=file.broken or broken, lines=())


def _read_objects(objects: Sequence[Any], lines: Sequence[int], names: Names) -> _ParsedFile:
    """Turn the decoded objects of a file into events, up to the first malformed one. `lines` has the line of each."""
    records = list(takewhile(lambda fields: isinstance(fields, dict), objects))
    other_fields = HarmlessFields()
    header = Header()
    has_plain_times = {type(fields.get("time")) for fields in records}.isdisjoint((float, str))
    if names == NO_NAMES and has_plain_times and other_fields.accept_objects(records):
        notes = other_fields.notes
    else:
        from splitbrain.formats.foreign.records import RecordError, translate

        try:
            translation = translate(records, names)
        except RecordError as error:
            raise _LineError(lines[error.row], error) from error
        objects = [*translation.events, *objects[len(records) :]]
        lines = [*(lines[row] for row in translation.rows), *lines[len(records) :]]
        notes = translation.notes
        if translation.has_mismatches:
            header = Header(fail_cas="mismatch")

    events: list[WrittenEvent] = []
    broken = None
    for position, fields in enumerate(with_progress("converting events", objects)):
        try:
            events.append(parse_event(fields))
        except MalformedError as error:
            broken = MalformedLine(lines[position], error)
            break
    return _ParsedFile(
        events=events, find_line=lines.__getitem__, header=header, broken=broken, lines=lines, notes=notes
    )


def _split_array(raw: bytes) -> list[tuple[int, bytes]]:
    """Return the line number and the text of each element of a JSON array."""
    try:
        items = msgspec.json.decode(raw, type=list[msgspec.Raw])
    except UNREADABLE as error:
        position = re.search(r"\(byte (\d+)\)", str(error))
        offset = int(position[1]) if position else len(raw)
        line = raw.count(b"\n", 0, offset) + 1
        raise _LineError(line, f"this is not a complete JSON array: {describe_json_error(error)}") from error
    elements: list[tuple[int, bytes]] = []
    end = 0  # of the previous element
    line = 1
    for item in with_deadline_checks(items):
        text = bytes(item)
        start = raw.index(text, end)
        line += raw.count(b"\n", end, start)
        elements.append((line, text))
        end = start + len(text)
        line += text.count(b"\n")
    return elements


def drop_truncated_line(raw: bytes) -> tuple[bytes, bool]:
    """Drop a last line that has no line feed and is not JSON. Returns the rest, and whether a line was dropped."""
    end = raw.rfind(b"\n") + 1
    last_line = raw[end:]
    if not last_line.strip():
        return raw, False
    try:
        msgspec.json.decode(last_line)
    except RecursionError:  # it is nested too deeply, which the validation reports
        return raw, False
    except UNREADABLE:
        return raw[:end], True
    return raw, False


def find_event_line(lines: Iterable[bytes], first: int, position: int) -> int:
    """Return the line number of an event, skipping blank lines.

    Args:
        lines: The lines of the file after its header.
        first: The number of the first of them.
        position: Which event to find, from 0.
    """
    event_lines = (number for number, text in enumerate(lines, first) if text.strip())
    return next(islice(event_lines, position, None))


def describe_truncation(path: Path, line: int, count: int) -> str:
    """Format `History.truncated` for the file `path` that ends inside `line`, after `count` complete events."""
    return f"{escape_unencodable(path.name)} is truncated in line {line}; events kept: the {count} before it."


def _parse_header_line(line: int, text: bytes) -> Header | None:
    """Parse the first line of a file as its header. Returns None if the line is an event."""
    try:
        return decode_header(text)
    except MalformedError as error:
        raise _LineError(line, error) from error


def _read_edn(path: Path, raw: bytes, names: Names, ignored_fields: Sequence[str]) -> _ParsedFile:
    """Parse Jepsen's history.edn: one vector of maps, or one map per line."""
    from splitbrain.formats.foreign.edn import EdnError, read_edn

    text = raw.decode("utf-8", errors="replace")

    def line_at(offset: int) -> int:
        return text.count("\n", 0, offset) + 1

    try:
        edn = read_edn(text)
    except EdnError as error:
        raise _LineError(line_at(error.offset), f"this is not EDN: {error.problem}") from error
    operations = edn.operations()

    # The header is a comment in the first line, or the first map.
    header = None
    if raw.startswith(EDN_HEADER):
        first_line, _, _ = raw.partition(b"\n")
        header = _parse_header_line(1, first_line.removeprefix(EDN_HEADER))
    elif operations and is_header(operations[0]):
        try:
            header = parse_header(operations[0])
        except MalformedError as error:
            raise _LineError(line_at(edn.start(operations[0])), error) from error
        operations = operations[1:]

    file = _read_edn_operations(
        operations, _find_lines(text, map(edn.start, operations)), header, names, ignored_fields
    )
    if edn.truncated_at is None:
        return file
    return replace(file, truncated=describe_truncation(path, line_at(edn.truncated_at), len(file.events)))


def _read_edn_operations(
    operations: list[Any], lines: Sequence[int], header: Header | None, names: Names, ignored_fields: Sequence[str]
) -> _ParsedFile:
    if header is None:
        present = [name for name in ignored_fields if any(isinstance(op, dict) and name in op for op in operations)]
        names = names._replace(fields=dict.fromkeys(present, IGNORE) | dict(names.fields))
    file = _read_objects(operations, lines, names)
    return replace(file, header=header or file.header)


def _find_lines(text: str, offsets: Iterable[int]) -> list[int]:
    """Turn ascending offsets in a text into line numbers."""
    lines = []
    line = 1
    previous = 0
    for offset in offsets:
        line += text.count("\n", previous, offset)
        previous = max(previous, offset)  # anything but a map has the offset 0
        lines.append(line)
    return lines


def _read_text(path: Path, raw: bytes) -> _ParsedFile:
    """Parse Jepsen's history.txt or jepsen.log. Any other text is rejected here."""
    from splitbrain.formats.foreign.jepsen_text import TextError, is_log, is_table, read_text

    text = raw.decode("utf-8", errors="replace")
    if not is_table(text) and not is_log(text):
        start = raw.lstrip()
        raise _LineError(
            raw.count(b"\n", 0, len(raw) - len(start)) + 1,
            f"found {quote_value(start[:_START_BYTES])}; expected a history: one JSON operation per line,"
            " a JSON array of operations, or Jepsen's history.edn, history.txt or jepsen.log",
        )
    try:
        parsed = read_text(text)
    except TextError as error:
        raise _LineError(error.line, error) from error
    if not parsed.events:
        last_line = text.rstrip().count("\n") + 1
        raise _LineError(last_line, "this Jepsen log ends before any operation, so there is nothing to check")
    header = Header(fail_cas="mismatch") if parsed.is_porcupines else Header()
    truncated = (
        "" if parsed.truncated_line is None else describe_truncation(path, parsed.truncated_line, len(parsed.events))
    )
    return _ParsedFile(
        events=parsed.events,
        find_line=parsed.lines.__getitem__,
        header=header,
        truncated=truncated,
        lines=parsed.lines,
    )


# ── from events to a history ─────────────────────────────────────────────────────────────────────────────────────────


def _build_history(file: _ParsedFile, header: Header, preferred: Sequence[str], ignored: Sequence[str]) -> History:
    """Normalize and validate the events of a file, without the operations that have an `ignored` name.

    Raises:
        _LineError: The history is malformed.
    """
    try:
        events, has_ties = normalize.sort_events(file.events, header)
        is_reordered = bool(file.broken) and any(event.index != position for position, event in enumerate(events))
        notes = file.notes
        if ignored or not header.splitbrain:
            from splitbrain.formats.foreign.client_notes import remove_notes

            events, skipped = remove_notes(events, header.model, ignored)
            notes += skipped
        events = normalize.name_processes_by_session(normalize.name_transactions(events))
        lacks_processes = normalize.lacks_processes(events)
        if lacks_processes:
            events = normalize.add_processes(events)
        events, header = _interpret(events, header, preferred)
        if not any(event.type == "invoke" and event.is_client() for event in events):
            normalize.reject_ambiguous_pairs(events)
        count_before = len(events)
        events, is_unordered = normalize.add_invocations(events)
        has_new_invocations = len(events) > count_before
        if (has_new_invocations or lacks_processes) and not is_unordered and normalize.is_ordered_by_time(file.events):
            events, has_ties = order_by_time(events)
    except normalize.ArrangementError as error:
        if file.broken:
            raise _LineError(*file.broken) from error
        raise _LineError(file.find_line(error.index), error) from error

    # Parsing stops at a malformed line. An error in an earlier line is reported first, unless the events were
    # rearranged: then that error may be due to the unread rest.
    if file.broken and (is_reordered or len(events) > len(file.events)):
        raise _LineError(*file.broken)

    if is_unordered:
        header = msgspec.structs.replace(header, order="session", level=header.level or "serializable")
    elif has_ties and not header.order:
        header = msgspec.structs.replace(header, order="time")
    check_header(header)  # again, since the model may be known only now
    ops, unknown_writes = _validate(file, events, header)
    if file.broken:
        raise _LineError(*file.broken)

    lines = []
    if file.lines:
        lines = [file.lines[event.index] for event in events]
    if lacks_processes:
        notes += (_NO_PROCESSES,)
    truncated = file.truncated or header.truncated
    return History(header, ops, truncated=truncated, unknown=unknown_writes, lines=lines, notes=notes)


def _interpret(
    events: list[WrittenEvent], header: Header, preferred: Sequence[str]
) -> tuple[list[WrittenEvent], Header]:
    """Translate the events into our form, split off their keys, and guess their model if the header has none."""
    if header.splitbrain:
        events = normalize.split_keys(events)
        return events, msgspec.structs.replace(header, model=header.model or guess_model(events).model)
    from splitbrain.formats.foreign.adapters import adapt

    return adapt(events, header, preferred)


def _validate(file: _ParsedFile, events: list[WrittenEvent], header: Header) -> tuple[list[Op], tuple[int, ...]]:
    """Validate the events. Returns them, and the indexes of the writes whose value was not recorded."""
    check = EventCheck(header, lambda index: f"line {file.find_line(index)}")
    ops: list[Op] = []
    valueless_writes: dict[int | str, int] = {}  # by process, the position of a pending write without a value
    unknown_writes: list[int] = []
    invocations: dict[int | str, int] = {}  # by process, the position of the latest
    for position, written in enumerate(with_progress("validating events", events)):
        try:
            event = check.take(written)
        except MalformedError as error:
            if isinstance(error, OverlapError):
                separated = normalize.separate_overlaps(events)
                if separated is not None:
                    return _validate(file, separated, header)
                if all(other.type == "invoke" for other in events if other.is_client()):
                    raise _LineError(file.find_line(written.index), f"{error}. {_NO_COMPLETIONS}") from error
            raise _LineError(file.find_line(written.index), error) from error
        # A write that is invoked without a value takes the value of its completion, if that has one.
        if event.f == "write" and event.type == "invoke" and event.value is msgspec.UNSET:
            valueless_writes[event.process] = position
        elif event.process in valueless_writes:
            invocation = valueless_writes.pop(event.process)
            if event.value not in (None, msgspec.UNSET):
                ops[invocation] = msgspec.structs.replace(ops[invocation], value=event.value)
            elif event.type != "fail":
                unknown_writes.append(invocation)
        if event.type == "invoke":
            invocations[event.process] = position
        elif event.session is not None and event.is_client() and ops[invocations[event.process]].session is None:
            invocation = invocations[event.process]  # only the response names the session
            ops[invocation] = msgspec.structs.replace(ops[invocation], session=event.session)
        ops.append(make_op(event, position))
    unknown_writes += valueless_writes.values()
    return ops, tuple(sorted(unknown_writes))
