"""Finds the first difference between two runs that should be identical.

    print(describe_difference(first.recording(), second.recording()) or "equal")

Limitations: nondeterminism goes unnoticed if it gives the same result twice. Runs in separate processes with other
values of PYTHONHASHSEED reveal more.
"""

from __future__ import annotations

from itertools import zip_longest

from splitbrain.interfaces.recording import RecordedEvent, Recording


def describe_difference(first: Recording, second: Recording) -> str:
    """Describe the first event at which two runs differ; "" if they are equal."""
    for index, (first_event, second_event) in enumerate(zip_longest(first.events, second.events)):
        if first_event != second_event:
            return (
                f"At event {index} the two runs diverge;"
                f" first run: {_describe(first_event)}; second run: {_describe(second_event)}"
            )
    return ""


def _describe(event: RecordedEvent | None) -> str:
    if event is None:
        return "the end"
    peer = f"  {event.peer}" if event.peer else ""
    size = f"  {event.size} bytes" if event.size else ""
    return f"{event.time_ns / 1e9:.6f} s  {event.node:<8}{event.kind:<8} {event.what}{peer}{size}"
