"""Describes operations on logs and watch streams.

>>> describe_log_micro_op(["poll", {"a": [[0, "x"], [2, "y"]]}])
'reads offsets 0, 2 of a'
>>> describe_operation("events", None, [[["put", "a", 1, 2]], 5])
'gets revision 2 and bookmark 5'
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Any, Final

from splitbrain.history import shapes
from splitbrain.reports.text import format_name, format_value

PARTS_MAX: Final = 3
"""How many logs or changes a sentence names."""
MICRO_OPS_MAX: Final = 5
"""How many sends and polls of one operation a sentence names."""
NUMBERS_MAX: Final = 6
"""Of a longer list of offsets or revisions, a sentence names only both ends."""


def describe_operation(f: str, argument: Any, result: Any, keys: Collection[Any] = ()) -> str:
    """Describe an operation, without a subject; "" for an operation of another model.

    Args:
        argument, result: The values of the invocation and of the completion.
        keys: The logs of a drain to mention; empty for all.
    """
    if f in ("send", "poll", "txn") and shapes.fits(shapes.LOG_REQUEST, argument):
        return _describe_log_micro_ops(argument, result)
    if f == "txn" and shapes.fits(shapes.CHANGES, argument):
        return _join([describe_log_micro_op(micro_op) for micro_op in argument])
    if f == "drain" and shapes.fits(shapes.Messages, result):
        shown = {key: records for key, records in result.items() if key in keys} or result
        return f"reads to the end: {_format_batches(shown) or 'nothing'}"
    if f == "assign" and isinstance(argument, dict):
        logs = [_name_log(key) + _describe_start(start) for key, start in argument.items()]
        return f"is assigned {_join(logs) or 'nothing'}"
    if f == "commit" and isinstance(argument, dict):
        return describe_log_micro_op(["commit", argument])
    if f == "committed" and isinstance(result, dict):
        return f"fetches its group's committed offsets: {_format_positions(result)}"
    if f == "watch" and shapes.fits(shapes.WatchFilter, argument):
        return _describe_watch(argument)
    if f == "events" and shapes.fits(shapes.RESPONSES, result):
        return _describe_watch_responses(result)
    return ""


def _describe_log_micro_ops(argument: Any, result: Any) -> str:
    micro_ops = result
    if not shapes.fits(shapes.LOG_RESPONSE, result):
        micro_ops = [_as_completed(micro_op) for micro_op in argument]
    if len(micro_ops) > PARTS_MAX:  # rebalances must not crowd out what it sent and read
        micro_ops = [micro_op for micro_op in micro_ops if micro_op[0] != "rebalance"] or micro_ops
    return _join([describe_log_micro_op(micro_op) for micro_op in micro_ops], MICRO_OPS_MAX)


def _as_completed(micro_op: list[Any]) -> list[Any]:
    """Give an uncompleted micro-operation the shape of a completed one, without an offset or content."""
    match micro_op:
        case ["send", key, value, *_]:
            return ["send", key, [None, value]]
    return micro_op[:1]


def _describe_watch(request: dict[str, Any]) -> str:
    pattern = f"{request['prefix']}*" if request.get("prefix") else request.get("key")
    keys = "all keys" if pattern is None else format_name(pattern, 24)
    if request.get("from"):
        return f"watches {keys} from revision {request['from']}"
    return f"watches {keys}"


def _describe_watch_responses(responses: list[Any]) -> str:
    """Describe responses, each of which is a list of events or a bookmark."""
    revisions = []
    bookmarks = []
    for response in responses:
        if isinstance(response, list):
            revisions += [revision for _f, _key, _value, revision, *_ in response]
        elif isinstance(response, int):
            bookmarks.append(response)
    parts = []
    if revisions:
        parts.append(_format_numbers("revision", revisions))
    if bookmarks:
        parts.append(_format_numbers("bookmark", bookmarks))
    return f"gets {_join(parts) or 'nothing'}"


def describe_revision(f: str, result: Any, revision: int) -> str:
    """End the sentence about a write that was acknowledged with a revision; "" for other operations."""
    if f == "delete" and result is False:
        return f", but finds no such key at revision {revision}."
    if f in ("put", "delete") or (f == "txn" and shapes.fits(shapes.CHANGES, result)):
        return f", and gets revision {revision}."
    return ""


def describe_log_micro_op(micro_op: list[Any]) -> str:
    """Describe one completed micro-operation."""
    match micro_op:
        case ["send", key, [offset, value]]:
            place = "" if offset is None else f" at offset {offset}"
            return f"sends {format_value(value, 30)} to {_name_log(key)}{place}"
        case ["poll", batches]:
            return f"reads {_format_batches(batches) or 'nothing'}"
        case ["poll"]:
            return "polls"
        case ["commit", offsets]:
            return f"commits {_format_positions(offsets)}"
        case ["commit"]:
            return "commits what it read"
        case ["put", key, value]:
            return f"writes {format_value(value, 30)} to {format_name(key, 24)}"
        case ["delete", key, *_]:
            return f"deletes {format_name(key, 24)}"
    return "is rebalanced"


def _name_log(key: Any) -> str:
    """A log with a numeric name is called "log 7", to distinguish it from an offset."""
    name = format_name(key, 24)
    return f"log {name}" if name.isdigit() else name


def _describe_start(start: int | None) -> str:
    if start is None:
        return ""
    return f" from offset {start}" if start else " from the beginning"


def _format_positions(offsets: dict[str, int | None]) -> str:
    parts = []
    for key, offset in offsets.items():
        where = "no offset" if offset is None else f"offset {offset}"
        parts.append(f"{where} of {_name_log(key)}")
    return _join(parts) or "no offset"


def _format_batches(batches: shapes.Messages) -> str:
    parts = []
    for key, records in batches.items():
        if records:
            offsets = [offset for offset, _ in records]
            parts.append(f"{_format_numbers('offset', offsets)} of {_name_log(key)}")
    return _join(parts)


def _format_numbers(noun: str, numbers: list[int]) -> str:
    """Return "offset 3", or "offsets 0, 1, …, 8, 9"."""
    if len(numbers) == 1:
        return f"{noun} {numbers[0]}"
    words = [str(number) for number in numbers]
    if len(words) > NUMBERS_MAX:
        words = [*words[:2], "…", *words[-2:]]
    return f"{noun}s {', '.join(words)}"


def _join(parts: list[str], limit: int = PARTS_MAX) -> str:
    if len(parts) > limit:
        parts = [*parts[: limit - 1], f"{len(parts) - limit + 1} more"]
    return " and ".join(parts)
