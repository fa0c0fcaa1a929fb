"""Finds the log line that explains why a server exited, and reduces it to a signature that is stable across runs.

Two exits are the same finding if these signatures are equal.

    12:00:01 n2 panic: tocommit(812) is out of range [lastIndex(790)]       panic: tocommit is out of range lastIndex
"""

from __future__ import annotations

import json
import re
from typing import Final

from splitbrain.observations.log_notes import EXIT_NOTE

SEARCHED_LINES: Final = 200
"""How many lines at the end of a log are searched. A stack trace may follow the line that matters."""
FATAL_LINES: Final = 20
"""A fatal line is the reason only if it is among this many last lines, not counting stack traces."""
ERROR_LINES: Final = 4
"""A line that merely reports an error is the reason only if it is among this many last lines."""
REASON_MAX: Final = 270
SIGNATURE_MAX: Final = 100
FIRST_SIGNAL_STATUS: Final = 129

_FATAL: Final = re.compile(
    r"(?i:(?<!=)\b(?:panic|panicked at|fatal|assertion|unrecoverable)\b)|\[FTL\]|Sanitizer: |^Exception in thread"
)
_EXCEPTION: Final = re.compile(r"^(?:Caused by: )?[\w.$]+(?:Error|Exception)\b")
_ERROR: Final = re.compile(r"\berror\b|\[ERR\]", re.IGNORECASE)
_LEVEL: Final = re.compile(r"\b(?:FATAL|SEVERE|ERROR|WARN|WARNING|INFO|DEBUG)\b")
_HARMLESS_LEVELS: Final = ("WARN", "WARNING", "INFO", "DEBUG")
_STACK_FRAME: Final = re.compile(r"\s|[\w./*()\[\]{}-]+\(.*\)$|goroutine \d|created by |note: run with")
_VARYING_WORD: Final = re.compile(
    r"\d|/|^(?:Mon|Tue|Wed|Thu|Fri|Sat|Sun|Jan|Feb|Mar|Apr|May|Jun|Jul|Aug|Sep|Oct|Nov|Dec)$"
)
_SEPARATORS: Final = re.compile(r"""[\s()\[\]{}<>=,;"'`]+""")


def find_exit_reason(log: str, code: int) -> str:
    """Return the line that explains why a program exited with this status; "" if none does.

    >>> find_exit_reason("ready\\npanic: no log\\n\\ngoroutine 1 [running]:\\nmain.main()\\n\\t/main.go:7\\n", 2)
    'panic: no log'
    >>> find_exit_reason("ready\\nthe log has a gap\\n", 1), find_exit_reason("ready\\n", 139)
    ('the log has a gap', '')
    """
    lines: list[str] = []
    for line in log.splitlines()[-SEARCHED_LINES:]:
        if EXIT_NOTE.match(line):
            lines = []  # what came before belongs to an earlier exit
        elif not is_stack_frame(line):
            lines.append(line.strip())
    lines = _drop_handled_exceptions(lines)[-FATAL_LINES:]
    if not lines:
        return ""

    fatal = [place for place, line in enumerate(lines) if _FATAL.search(line) or _EXCEPTION.match(line)]
    errors = [line for line in lines[-ERROR_LINES:] if _ERROR.search(line)]
    if fatal:
        reason = lines[fatal[-1]]
        if reason.endswith(":"):  # the message is on the next line
            reason = " ".join(lines[fatal[-1] : fatal[-1] + 2])
    elif errors:
        reason = errors[-1]
    elif code < FIRST_SIGNAL_STATUS:
        reason = lines[-1]
    else:
        return ""  # a signal can arrive after any line
    return _extract_message(reason)[:REASON_MAX]


def _drop_handled_exceptions(lines: list[str]) -> list[str]:
    """Drop each exception that is logged below a warning, if a more severe line remains."""
    kept = []
    is_handled = False
    for line in lines:
        if not _EXCEPTION.match(line):
            level = _LEVEL.search(line)
            is_handled = level is not None and level[0] in _HARMLESS_LEVELS
        elif is_handled:
            continue
        kept.append(line)
    has_fatal_line = any(_FATAL.search(line) or _EXCEPTION.match(line) for line in kept[-FATAL_LINES:])
    return kept if has_fatal_line else lines


def is_stack_frame(line: str) -> bool:
    """Whether a line is empty or part of a stack trace."""
    return not line or bool(_STACK_FRAME.match(line))


def make_signature(line: str) -> str:
    """Drop from a line of a log the words that differ between runs: times, numbers, ids, names of nodes, and paths.

    >>> make_signature("12:00:01 n2 panic: tocommit(812) is out of range [lastIndex(790)]")
    'panic: tocommit is out of range lastIndex'
    """
    words = _SEPARATORS.split(_extract_message(line))
    kept = [word for word in words if any(map(str.isalpha, word)) and not _VARYING_WORD.search(word)]
    return " ".join(kept)[:SIGNATURE_MAX].rstrip()


def _extract_message(line: str) -> str:
    """Return the message and the error of a line in JSON, and any other line as it is."""
    try:
        fields = json.loads(line)
    except (ValueError, RecursionError):
        return line
    if not isinstance(fields, dict):
        return line
    texts = [str(fields[name]) for name in ("msg", "message", "error", "err") if name in fields]
    return ": ".join(texts) or line
