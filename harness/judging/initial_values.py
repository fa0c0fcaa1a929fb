"""Reconsiders a violation in another tool's registers, which may not have started empty.

Jepsen's histories do not record the initial value, and many tests start at 0. The first reads suggest a value. If the
run folder confirms it, the history is judged with that value. Otherwise the violation stands, and its reason says which
assumption it rests on.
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
from splitbrain.harness.history.op import encode_canonical
from splitbrain.harness.history.reader import find_run_folder
from splitbrain.harness.history.validate import quote_value
from splitbrain.harness.verdicts.result import Result

Judged = tuple[History, Result]


def rejudge_if_not_empty(history: History, violation: Result, path: Path, judge: Callable[[History], Judged]) -> Judged:
    """Judge a history of registers again, if they seem not to have started empty.

    Args:
        history: A history whose header has no initial value.
        violation: Its result.
        path: The history file or the run folder.
        judge: Judges a history with the same options as before.
    """
    value = find_initial_value(history.events)
    if value is None:
        return history, violation
    folder_path = find_run_folder(path)
    folder = Folder() if folder_path is None else read_folder(folder_path)
    if folder.initial is None:  # the folder says that they start empty
        return history, violation

    header = msgspec.structs.replace(history.header, initial=value)
    new_history, new_result = judge(dataclasses.replace(history, header=header))
    source = _find_confirming_file(folder, value)
    if source:
        note = (
            f"Registers were taken to start at {quote_value(value)}, as the first reads and {source} suggest."
            " --initial chooses another value."
        )
        return new_history, msgspec.structs.replace(new_result, notes=(*new_result.notes, note))
    if new_result.outcome == "violation":  # the initial value makes no difference
        return history, violation
    reason = (
        f"This is a violation only if registers start empty, which the history does not say. None is found if they"
        f" start at {quote_value(value)}: if they do, add --initial {shlex.quote(encode_canonical(value).decode())}."
    )
    return history, msgspec.structs.replace(violation, reason=reason)


def _find_confirming_file(folder: Folder, value: Any) -> str:
    """Return the name of the file which confirms that registers start at this value; "" if none does."""
    if folder.initial is not msgspec.UNSET:
        return LOG if folder.initial == value else ""
    # Had Knossos begun with an empty register, it would have failed at the first read, and printed that register.
    accepted_first_read = folder.verdict == "valid" or folder.shows_registers
    if accepted_first_read and value == 0:
        return RESULTS
    return ""
