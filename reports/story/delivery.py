"""Puts operations on logs and watch streams into words.

>>> describe_step(["poll", {"a": [[0, "x"], [2, "y"]]}])
'reads offsets 0, 2 of a'
>>> describe_operation("events", None, [[["put", "a", 1, 2]], 5])
'gets revision 2 and bookmark 5'
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Any, Final

from splitbrain.harness.history import shapes
from splitbrain.reports.text import format_name, format_value

PARTS_MAX: Final = 3
STEPS_MAX: Final = 5
"""How many logs, and how many steps of a transaction, a sentence names."""


def describe_operation(f: str, argument: Any, result: Any, keys: Collection[Any] = ()) -> str:
    """Say what a client did, without a subject; "" for an operation of another model.

    Args:
        f: The function.
        argument: The value of the invocation.
        result: The value of the completion.
        keys: The logs of a drain to mention; empty for all.
    """
    if f in ("send", "poll", "txn") and shapes.fits(shapes.LOG_ASKED, argument):
        if not shapes.fits(shapes.LOG_ANSWERED, result):
            result = [[*step[:2], [None, step[2]]] if step[0] == "send" else step[:1] for step in argument]
        if len(result) > PARTS_MAX:  # what it sent and read must not be crowded out
            result = [step for step in result if step[0] != "rebalance"] or result
        return _joined([*map(describe_step, result)], STEPS_MAX)
    if f == "txn" and shapes.fits(shapes.CHANGES, argument):
        return _joined([*map(describe_step, argument)])
    if f == "drain" and shapes.fits(shapes.Messages, result):
        shown = {key: records for key, records in result.items() if key in keys} or result
        return f"reads to the end: {_batches(shown) or 'nothing'}"
    if f == "assign" and isinstance(argument, dict):
        logs = [_name_log(key) + _describe_start(start) for key, start in argument.items()]
        return f"is assigned {_joined(logs) or 'nothing'}"
    if f == "commit" and isinstance(argument, dict):
        return describe_step(["commit", argument])
    if f == "committed" and isinstance(result, dict):
        return f"asks where its group goes on: {_positions(result)}"
    if f == "watch" and shapes.fits(shapes.WatchFilter, argument):
        keys = f"{argument['prefix']}*" if argument.get("prefix") else argument.get("key")
        start = f" from revision {argument['from']}" if argument.get("from") else ""
        return f"watches {'all keys' if keys is None else format_name(keys, 24)}{start}"
    if f == "events" and shapes.fits(shapes.RESPONSES, result):
        revisions = [event[3] for response in result if isinstance(response, list) for event in response]
        bookmarks = [response for response in result if isinstance(response, int)]
        parts = [_numbers(noun, some) for noun, some in (("revision", revisions), ("bookmark", bookmarks)) if some]
        return f"gets {_joined(parts) or 'nothing'}"
    return ""


def describe_revision(f: str, result: Any, revision: int) -> str:
    """End the sentence about a write that was acknowledged with a revision; "" for other operations."""
    if f == "delete" and result is False:
        return f", but finds no such key at revision {revision}."
    if f in ("put", "delete") or (f == "txn" and shapes.fits(shapes.CHANGES, result)):
        return f", and gets revision {revision}."
    return ""


def describe_step(step: list[Any]) -> str:
    """Say what one answered step did."""
    match step:
        case ["send", key, [offset, value]]:
            return f"sends {format_value(value, 30)} to {_name_log(key)}" + f" at offset {offset}" * (
                offset is not None
            )
        case ["poll", batches]:
            return f"reads {_batches(batches) or 'nothing'}"
        case ["poll"]:
            return "polls"
        case ["commit", offsets]:
            return f"commits {_positions(offsets)}"
        case ["commit"]:
            return "commits what it read"
        case ["put", key, value]:
            return f"writes {format_value(value, 30)} to {format_name(key, 24)}"
        case ["delete", key, *_]:
            return f"deletes {format_name(key, 24)}"
    return "is rebalanced"


def _name_log(key: Any) -> str:
    """A log whose name is a number is called "log 7", so that nobody takes it for an offset."""
    name = format_name(key, 24)
    return f"log {name}" if name.isdigit() else name


def _describe_start(start: int | None) -> str:
    if start is None:
        return ""
    return f" from offset {start}" if start else " from the beginning"


def _positions(offsets: dict[str, int | None]) -> str:
    parts = []
    for key, offset in offsets.items():
        where = "no offset" if offset is None else f"offset {offset}"
        parts.append(f"{where} of {_name_log(key)}")
    return _joined(parts) or "no offset"


def _batches(batches: shapes.Messages) -> str:
    offsets = {key: [offset for offset, _ in records] for key, records in batches.items() if records}
    return _joined([f"{_numbers('offset', some)} of {_name_log(key)}" for key, some in offsets.items()])


def _numbers(noun: str, numbers: list[int]) -> str:
    shown = numbers if len(numbers) <= 6 else [*numbers[:2], "…", *numbers[-2:]]
    return f"{noun}{'s' * (len(numbers) > 1)} {', '.join(map(str, shown))}"


def _joined(parts: list[str], most: int = PARTS_MAX) -> str:
    if len(parts) > most:
        parts = [*parts[: most - 1], f"{len(parts) - most + 1} more"]
    return " and ".join(parts)
