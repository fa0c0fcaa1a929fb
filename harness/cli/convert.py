"""`splitbrain convert`: convert a history to JSON lines or to Jepsen's EDN."""

from __future__ import annotations

import contextlib
import os
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from splitbrain.harness.base.errors import HistoryError, StoreError, UsageError
from splitbrain.harness.interfaces.arguments import Parser

FORMATS: Final = ("jsonl", "edn")


def build_parser() -> Parser:
    """The parser of `splitbrain convert`."""
    parser = Parser(prog="splitbrain convert", description="Convert a history to JSON lines or EDN.", epilog=_EXAMPLES)
    parser.add_argument("source", type=Path, help="any history that `splitbrain check` reads, or a run directory")
    parser.add_argument("target", type=Path, help="the file to write; its extension selects the format: .jsonl or .edn")
    parser.add_argument("--format", choices=FORMATS, help="output format (default: from the target's extension)")
    return parser


def main(argv: Sequence[str]) -> int:
    """Convert; returns 0."""
    given = build_parser().parse_args(argv)
    form = given.format or given.target.suffix.removeprefix(".")
    if form not in FORMATS:
        raise UsageError(
            f"{given.target}: which form? Its ending is {form!r}; give --format, one of {', '.join(FORMATS)}."
        )
    events = _convert(given.source, given.target, form)
    sys.stdout.write(f"{given.target}: {events:,} events\n")
    return 0


def _convert(source: Path, target: Path, form: str) -> int:
    """Write the target atomically, and return the number of events."""
    from splitbrain.harness.history.reader import read_history
    from splitbrain.harness.history.writer import write_edn, write_jsonl

    file = Path(os.path.realpath(target))  # write through a link instead of replacing it
    if os.path.lexists(file) and not file.is_file():
        raise UsageError(f"{target}: is not a regular file, so it cannot be replaced; name another target.")
    history = read_history(source)
    write = write_edn if form == "edn" else write_jsonl
    temporary = file.with_name(f"{file.name}.{os.getpid()}.part")
    try:
        with temporary.open("wb") as stream:
            write(history, stream)
        temporary.replace(file)
    except RecursionError as error:
        raise HistoryError(f"{source}: a value in it is nested too deeply to be converted.") from error
    except OSError as error:
        raise StoreError(f"{target}: the history cannot be written: {error.strerror}.") from error
    finally:
        with contextlib.suppress(OSError):
            temporary.unlink(missing_ok=True)
    return len(history.events)


_EXAMPLES: Final = """examples:
  splitbrain convert store/latest history.edn
  splitbrain convert etcd_002.log etcd_002.jsonl
"""
