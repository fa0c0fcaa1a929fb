"""Applies the settings in a run folder of Jepsen or Maelstrom to its history, and compares its verdict with ours."""

from __future__ import annotations

import dataclasses
from collections.abc import Sequence
from pathlib import Path

import msgspec

from splitbrain.harness.base.errors import UsageError
from splitbrain.harness.base.output import escape_line
from splitbrain.harness.history import History
from splitbrain.harness.history.foreign.jepsen_folder import LOG, RESULTS, Folder
from splitbrain.harness.judging.suites import TRANSACTIONS
from splitbrain.harness.verdicts.result import Result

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
    elif header.model in TRANSACTIONS and not header.level and folder.levels:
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
    if histories[0].header.model in TRANSACTIONS:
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
