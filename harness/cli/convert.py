"""`splitbrain check --convert-to FILE`: convert a history to JSON lines or to Jepsen's EDN."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Final

from splitbrain.archive.store import reject_planted_link
from splitbrain.base.errors import HistoryError, StoreError, UsageError
from splitbrain.base.output import warn
from splitbrain.formats.fields import Names, parse_names
from splitbrain.formats.reader import find_run_directory, read_history
from splitbrain.formats.writer import write_edn, write_jsonl

if TYPE_CHECKING:
    from splitbrain.history import History

FORMATS: Final = ("jsonl", "edn")


def convert(source: Path, target: Path, names: Sequence[str] = ()) -> int:
    """Write the target atomically, and return the number of events.

    Args:
        source: A history file, or a run directory.
        target: The file to write. Its extension is one of `FORMATS`.
        names: The value of `--names`.

    Raises:
        UsageError: The format is unknown, or the target is not a regular file.
        HistoryError: The source cannot be read or converted.
        StoreError: The target cannot be written.
    """
    file_format = target.suffix.removeprefix(".")
    if file_format not in FORMATS:
        raise UsageError(f"{target}: unknown output format. Use the extension .jsonl or .edn.")
    reject_planted_link(target)
    file = Path(os.path.realpath(target))  # write through a link instead of replacing it
    if os.path.lexists(file) and not file.is_file():
        raise UsageError(f"{target}: is not a regular file, so it cannot be replaced; choose another path.")
    history = _read(source, parse_names(names))
    for note in history.notes:
        warn(note)
    write = write_edn if file_format == "edn" else write_jsonl
    temporary = file.with_name(f"{file.name}.{os.getpid()}.part")
    try:
        with temporary.open("xb") as stream:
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


def _read(source: Path, names: Names) -> History:
    """Read a history. For a run directory of Jepsen, the test's settings go into the header."""
    from splitbrain.formats.foreign.jepsen_directory import read_directory
    from splitbrain.harness.analysis.foreign_runs import apply_directory

    path = find_run_directory(source)
    if path is None:
        return read_history(source, names=names)
    directory = read_directory(path)
    histories = apply_directory(read_history(source, preferred=directory.models, names=names), directory, path)
    if len(histories) > 1:
        raise UsageError(
            f"{path} specifies several isolation levels, but a file has only one: copy the history elsewhere,"
            " convert that, and check it with each --check."
        )
    return histories[0]
