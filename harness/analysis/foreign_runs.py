"""Infers what another tool's history does not specify: its isolation level, and its registers' initial value.

The run directory of Jepsen or Maelstrom records much of that. It also has a verdict, which is compared with ours.
"""

from __future__ import annotations

import dataclasses
import shlex
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import msgspec

from splitbrain.base.errors import UsageError
from splitbrain.base.output import escape_line
from splitbrain.formats.foreign.initial_value import list_first_values
from splitbrain.formats.foreign.jepsen_directory import LOG, RESULTS, Directory, read_directory
from splitbrain.formats.reader import find_run_directory
from splitbrain.formats.validate import quote_value
from splitbrain.harness.analysis.suites import is_transactional
from splitbrain.history import History
from splitbrain.history.op import encode_canonical
from splitbrain.verdicts.anomalies import list_anomalies
from splitbrain.verdicts.result import Result

_OUR_OUTCOMES = {"valid": "valid", "invalid": "violation"}
"""Maps the other tool's verdicts to our outcomes."""


def apply_directory(history: History, directory: Directory, path: Path, *, has_initial: bool = False) -> list[History]:
    """Put what the directory says into the header. Returns one history for each isolation level that must be checked.

    Args:
        has_initial: Whether an option has given the initial state, which may be null.

    Raises:
        UsageError: We know none of the directory's levels. Checking a stronger one could cause a false positive.
    """
    if not has_initial:
        history = _choose_start(history, directory)
    header = history.header
    if directory.verdict:  # the run was not interrupted, so its last reads are its final ones
        header = msgspec.structs.replace(header, final_reads="")
    levels = [header.level]
    if header.model == "kafka" and not header.level and directory.reads_uncommitted:
        levels = ["read-uncommitted"]
    elif is_transactional(header.model) and not header.level and directory.levels:
        levels = [*directory.choose_levels()]
    if not levels:
        raise UsageError(
            f"{path / LOG} asks for {', '.join(directory.levels)}, which splitbrain cannot check: use --check LEVEL."
        )
    histories = []
    for level in levels:
        header_with_level = msgspec.structs.replace(header, level=level)
        histories.append(history.with_header(header_with_level))
    return histories


def with_notes(result: Result, histories: Sequence[History], directory: Directory) -> Result:
    """Add notes about the directory's own verdict, and about where the isolation levels of `histories` come from."""
    notes = []
    if directory.verdict:
        notes.append(_describe_verdict(result, directory))
    if is_transactional(histories[0].header.model):
        checked_levels = " and ".join(str(history.header.level) for history in histories)
        request = f"{LOG} asks for {', '.join(directory.levels)}"
        if directory.levels == (checked_levels,):
            notes.append(f"{request}, so that was checked.")
        elif directory.levels:
            notes.append(f"{request}; {checked_levels} was checked.")
        elif not checked_levels:
            notes.append(f"No {LOG} names an isolation level, so the strongest was checked. --check chooses another.")
    return msgspec.structs.replace(result, notes=(*notes, *result.notes))


def _describe_verdict(result: Result, directory: Directory) -> str:
    sentence = f"{RESULTS} says {directory.verdict}"
    if directory.failed_parts:
        sentence += f" (in {escape_line(', '.join(directory.failed_parts))})"
    if _OUR_OUTCOMES.get(directory.verdict) == result.outcome:
        return f"{sentence}, which agrees."
    return f"{sentence}; our verdict is {result.outcome}."


# ── the initial value of registers ────────────────────────────────────────────────────────────────────────────────────


def _choose_start(history: History, directory: Directory) -> History:
    """Put into the header how registers start, if the directory says that they do not start empty.

    Jepsen's histories do not record that, and many tests start at 0. The log may print the value, which counts if the
    first reads show it: Knossos also accepts null there. Otherwise the first values are unknown, if their own checker
    accepted reads of values that were never written.
    """
    header = history.header
    if not header.is_initial_unspecified() or directory.initial is None:
        return history
    if list_first_values(history) == [directory.initial]:
        header = msgspec.structs.replace(header, initial=directory.initial)
        note = f"Registers were taken to start at {quote_value(directory.initial)}, as {LOG} says."
    elif _has_accepted_first_values(history, directory):
        header = msgspec.structs.replace(header, initial_unknown=True)
        note = f"The first value of each key was taken as unknown, since {RESULTS} accepts one that nobody wrote."
    else:
        return history
    return dataclasses.replace(history, header=header, notes=(*history.notes, f"{note} --initial gives another."))


def _has_accepted_first_values(history: History, directory: Directory) -> bool:
    values = _list_unexplained(history)
    # Had Knossos begun with an empty register, it would have failed at the first read of 0, and printed that register.
    return bool(values) if directory.verdict == "valid" else directory.shows_registers and values == [0]


def _list_unexplained(history: History) -> list[Any]:
    return [value for value in list_first_values(history) if value not in (None, "")]


def explain_empty_start(history: History, violation: Result, path: Path, check: Callable[[History], Result]) -> Result:
    """State in the reason of a violation if it, or one of its anomalies, rests on the assumption that keys start empty.

    Args:
        history: A history whose initial state is unspecified.
        violation: Its result.
        path: The history file or the run directory.
        check: Checks a history with the same options as before.
    """
    values = _list_unexplained(history)
    directory_path = find_run_directory(path)
    if not values or (directory_path is not None and read_directory(directory_path).initial is None):
        return violation
    if len(values) == 1 and (history.header.model != "kv" or type(values[0]) in (str, int, float)):
        header = msgspec.structs.replace(history.header, initial=values[0])
        start, option = f"at {quote_value(values[0])}", shlex.quote(encode_canonical(values[0]).decode())
    else:
        header = msgspec.structs.replace(history.header, initial_unknown=True)
        start, option = "with values of their own", "unknown"
    assumption = "Keys are assumed to start empty, which the history does not say."
    try:
        other = check(history.with_header(header))
    except UsageError:  # the checkers need a known start
        return msgspec.structs.replace(violation, reason=f"{assumption} If they do not, record the earlier writes.")
    if other.outcome != "violation":
        finding = "This is a violation only if keys start empty, which the history does not say. None is found"
    elif _identify_anomalies(violation) - _identify_anomalies(other):
        finding = f"{assumption} There is still a violation, but with other anomalies,"
    else:
        return violation
    reason = f"{finding} if they start {start}: if they do, add --initial {option}."
    return msgspec.structs.replace(violation, reason=reason)


def _identify_anomalies(result: Result) -> set[tuple[str, int | None]]:
    return {(numbered.anomaly.name, numbered.anomaly.decisive_op) for numbered in list_anomalies(result)}
