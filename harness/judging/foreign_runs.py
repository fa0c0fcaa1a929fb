"""Fills in what the history of another tool leaves open: its isolation level, and the initial value of its registers.

The run folder of Jepsen or Maelstrom says much of that. It also has a verdict, which is compared with ours.
"""

from __future__ import annotations

import dataclasses
import shlex
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import msgspec

from splitbrain.harness.base.errors import UsageError
from splitbrain.harness.base.output import escape_line
from splitbrain.harness.history import History
from splitbrain.harness.history.foreign.initial_value import find_initial_value
from splitbrain.harness.history.foreign.jepsen_folder import LOG, RESULTS, Folder, read_folder
from splitbrain.harness.history.op import encode_canonical
from splitbrain.harness.history.reader import find_run_folder
from splitbrain.harness.history.validate import quote_value
from splitbrain.harness.judging.suites import is_transactional
from splitbrain.harness.verdicts.result import Result

Judged = tuple[History, Result]

_OUR_OUTCOMES = {"valid": "valid", "invalid": "violation"}
"""Our word for each verdict of a folder."""


def apply_folder(history: History, folder: Folder, path: Path) -> list[History]:
    """Put what the folder says into the header. Returns one history for each isolation level that must be judged.

    Raises:
        UsageError: We know none of the folder's levels. Judging by a stronger one could blame a correct system.
    """
    header = history.header
    if folder.verdict:  # the run was not cut off, so its last reads are its final ones
        header = msgspec.structs.replace(header, final_reads="")
    levels = [header.level]
    if header.model == "kafka" and not header.level and folder.reads_uncommitted:
        levels = ["read-uncommitted"]
    elif is_transactional(header.model) and not header.level and folder.levels:
        levels = [*folder.choose_levels()]
    if not levels:
        raise UsageError(
            f"{path / LOG} asks for {', '.join(folder.levels)}, which splitbrain cannot check: give --level."
        )
    histories = []
    for level in levels:
        header_with_level = msgspec.structs.replace(header, level=level)
        histories.append(dataclasses.replace(history, header=header_with_level))
    return histories


def with_notes(result: Result, histories: Sequence[History], folder: Folder) -> Result:
    """Add notes about the folder's own verdict, and about where the isolation levels of `histories` come from."""
    notes = []
    if folder.verdict:
        notes.append(_describe_verdict(result, folder))
    if is_transactional(histories[0].header.model):
        judged_levels = " and ".join(str(history.header.level) for history in histories)
        request = f"{LOG} asks for {', '.join(folder.levels)}"
        if folder.levels == (judged_levels,):
            notes.append(f"{request}, so that was judged.")
        elif folder.levels:
            notes.append(f"{request}; {judged_levels} was judged.")
        elif not judged_levels:
            notes.append(f"No {LOG} names an isolation level, so the strongest was judged. --level chooses another.")
    return msgspec.structs.replace(result, notes=(*notes, *result.notes))


def _describe_verdict(result: Result, folder: Folder) -> str:
    sentence = f"{RESULTS} says {folder.verdict}"
    if folder.failed_parts:
        sentence += f" (in {escape_line(', '.join(folder.failed_parts))})"
    if _OUR_OUTCOMES.get(folder.verdict) == result.outcome:
        return f"{sentence}, which agrees."
    return f"{sentence}; our verdict is {result.outcome}."


# ── the initial value of registers ────────────────────────────────────────────────────────────────────────────────────


def rejudge_if_not_empty(history: History, violation: Result, path: Path, judge: Callable[[History], Judged]) -> Judged:
    """Judge a history of registers again, if they seem not to have started empty.

    Jepsen's histories do not record the initial value, and many tests start at 0. The first reads suggest a value. If
    the run folder confirms it, the history is judged with that value. Otherwise the violation stands, and its reason
    says which assumption it rests on.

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
