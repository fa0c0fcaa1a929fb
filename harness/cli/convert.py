"""`splitbrain check --convert-to FILE`: convert a history to JSON lines or to Jepsen's EDN."""

from __future__ import annotations

import contextlib
import os
from pathlib import Path
from typing import Final

from splitbrain.harness.base.errors import HistoryError, StoreError, UsageError

FORMATS: Final = ("jsonl", "edn")


def convert(source: Path, target: Path, form: str | None) -> int:
    """Write the target atomically, and return the number of events.

    Args:
        source: A history file, or a run directory.
        target: The file to write.
        form: One of `FORMATS`; None to take it from the target's extension.
    """
    from splitbrain.harness.history.reader import read_history
    from splitbrain.harness.history.writer import write_edn, write_jsonl

    form = form or target.suffix.removeprefix(".")
    if form not in FORMATS:
        raise UsageError(f"{target}: which form? Its ending is {form!r}; give --format, one of {', '.join(FORMATS)}.")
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
