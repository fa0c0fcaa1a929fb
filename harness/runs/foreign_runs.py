"""Applies what a run folder of Jepsen or Maelstrom says, and words it for the reports."""

from __future__ import annotations

import dataclasses
from collections.abc import Sequence
from pathlib import Path

import msgspec

from splitbrain.harness.base.errors import UsageError
from splitbrain.harness.base.output import one_line
from splitbrain.harness.history import History
from splitbrain.harness.history.foreign.jepsen_folder import LOG, RESULTS, Folder
from splitbrain.harness.history.result import Result
from splitbrain.harness.runs.suites import TRANSACTIONS

_AGREEING = {"valid": "valid", "invalid": "violation"}


def apply_folder(history: History, folder: Folder, path: Path) -> list[History]:
    """Put what the folder says into the header. Returns one history for each isolation level that must be judged.

    Raises:
        UsageError: We know none of the levels. A stronger one could blame a correct system.
    """
    header = history.header
    if folder.verdict:  # the run was not cut off, so its last reads are its final ones
        header = msgspec.structs.replace(header, final_reads="")
    levels = [header.level]
    if header.model == "kafka" and not header.level and folder.reads_uncommitted:
        levels = ["read-uncommitted"]
    elif header.model in TRANSACTIONS and not header.level and folder.levels:
        levels = [*folder.choose_levels()]
    if not levels:
        raise UsageError(
            f"{path / LOG} asks for {', '.join(folder.levels)}, which splitbrain cannot check: give --level."
        )
    return [dataclasses.replace(history, header=msgspec.structs.replace(header, level=level)) for level in levels]


def with_notes(result: Result, histories: Sequence[History], folder: Folder) -> Result:
    """Add the folder's own verdict, and where the isolation levels of the judged `histories` come from."""
    notes = []
    if folder.verdict:
        notes.append(_describe_verdict(result, folder))
    history = histories[0]
    level = " and ".join(str(each.header.level) for each in histories)
    if history.header.model in TRANSACTIONS and folder.levels:
        asked = f"{LOG} asks for {', '.join(folder.levels)}"
        notes.append(f"{asked}, so that was judged." if (level,) == folder.levels else f"{asked}; {level} was judged.")
    elif history.header.model in TRANSACTIONS and not level:
        notes.append(f"No {LOG} names an isolation level, so the strongest was judged. --level chooses another.")
    return msgspec.structs.replace(result, notes=(*notes, *result.notes))


def _describe_verdict(result: Result, folder: Folder) -> str:
    sentence = f"{RESULTS} says {folder.verdict}"
    if folder.failed_parts:
        sentence += f" (in {one_line(', '.join(folder.failed_parts))})"
    if _AGREEING.get(folder.verdict) == result.outcome:
        return f"{sentence}, which agrees."
    return f"{sentence}; our verdict is {result.outcome}."
