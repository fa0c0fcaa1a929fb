"""Applies what a run folder of Jepsen or Maelstrom says, and words it for the reports."""

from __future__ import annotations

from pathlib import Path

import msgspec

from splitbrain.harness.base.errors import UsageError
from splitbrain.harness.base.output import one_line
from splitbrain.harness.history import History
from splitbrain.harness.history.foreign.jepsen_folder import LOG, RESULTS, Folder
from splitbrain.harness.history.result import Result
from splitbrain.harness.runs.suites import TRANSACTIONS

_AGREEING = {"valid": "valid", "invalid": "violation"}


def with_asked_level(history: History, folder: Folder, path: Path) -> History:
    """Give a history of transactions the level that the folder asks for, unless it has one.

    Raises:
        UsageError: We know none of the levels. A stronger one could blame a correct system.
    """
    if history.header.model not in TRANSACTIONS or history.header.level or not folder.levels:
        return history
    level = folder.choose_level()
    if not level:
        raise UsageError(f"{path / LOG} asks for {', '.join(folder.levels)}, which is no level of ours: give --level.")
    header = msgspec.structs.replace(history.header, level=level)
    return History(header, history.events, history.truncated, history.unknown)


def with_notes(result: Result, history: History, folder: Folder) -> Result:
    """Add the folder's own verdict, and where the isolation level comes from."""
    notes = []
    if folder.verdict:
        notes.append(_describe_verdict(result, folder))
    level = history.header.level
    if history.header.model in TRANSACTIONS and folder.levels:
        asked = f"{LOG} asks for {', '.join(folder.levels)}"
        notes.append(f"{asked}, so that was judged." if (level,) == folder.levels else f"{asked}; {level} was judged.")
    elif history.header.model in TRANSACTIONS and not level:
        notes.append(f"No {LOG} names an isolation level, so the strongest was judged. --level chooses another.")
    return msgspec.structs.replace(result, notes=tuple(notes))


def _describe_verdict(result: Result, folder: Folder) -> str:
    sentence = f"{RESULTS} says {folder.verdict}"
    if folder.failed_parts:
        sentence += f" (in {one_line(', '.join(folder.failed_parts))})"
    if _AGREEING.get(folder.verdict) == result.outcome:
        return f"{sentence}, which agrees."
    return f"{sentence}; our verdict is {result.outcome}."
