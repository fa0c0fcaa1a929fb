"""Keeps a register of another tool from being blamed, without a word, for not starting empty.

Jepsen's histories do not record the initial value, and many tests start at 0. If the run folder supports the value that
the history suggests, the history is judged with it. Otherwise the violation stands, and says what it rests on.
"""

from __future__ import annotations

import dataclasses
import shlex
from collections.abc import Callable
from pathlib import Path
from typing import Any

import msgspec

from splitbrain.harness.history import History
from splitbrain.harness.history.foreign.initial_value import find_initial_value
from splitbrain.harness.history.foreign.jepsen_folder import LOG, RESULTS, Folder, read_folder
from splitbrain.harness.history.op import canonical
from splitbrain.harness.history.reader import find_run_folder
from splitbrain.harness.history.result import Result
from splitbrain.harness.history.validate import quote_value

Judged = tuple[History, Result]


def reconsider(history: History, violation: Result, path: Path, judge: Callable[[History], Judged]) -> Judged:
    """Judge a history of registers again, if they seem not to have started empty.

    Args:
        history: Its header has no initial value.
        violation: Its result.
        path: The file or the run folder.
        judge: Judges a history with the same options.
    """
    value = find_initial_value(history.events)
    if value is None:
        return history, violation
    folder_path = find_run_folder(path)
    folder = Folder() if folder_path is None else read_folder(folder_path)
    if folder.initial is None:
        return history, violation
    header = msgspec.structs.replace(history.header, initial=value)
    other, result = judge(dataclasses.replace(history, header=header))
    if source := _find_support(folder, value):
        note = f"Registers were taken to start at {quote_value(value)}, as the first reads and {source} suggest."
        return other, msgspec.structs.replace(result, notes=(*result.notes, f"{note} --initial chooses another value."))
    if result.outcome == "violation":
        return history, violation
    reason = (
        f"This is a violation only if registers start empty, which the history does not say. None is found if they"
        f" start at {quote_value(value)}: if they do, add --initial {shlex.quote(canonical(value).decode())}."
    )
    return history, msgspec.structs.replace(violation, reason=reason)


def _find_support(folder: Folder, value: Any) -> str:
    """Name the file which supports that registers start at this value; "" if none does."""
    if folder.initial is not msgspec.UNSET:
        return LOG if folder.initial == value else ""
    # Had Knossos begun with an empty register, it would have failed at the first read, and printed that register.
    has_accepted = folder.verdict == "valid" or folder.shows_registers
    return RESULTS if has_accepted and value == 0 else ""
