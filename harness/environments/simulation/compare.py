"""Finds the first difference between two runs that should be identical.

    print(compare(first.recording(), second.recording()) or "equal")

Limitations: nondeterminism goes unnoticed if it gives the same result twice. Runs in separate processes with other
values of PYTHONHASHSEED reveal more.
"""

from __future__ import annotations

from dataclasses import dataclass
from itertools import zip_longest
from typing import Final

from splitbrain.interfaces.recording import RecordedEvent, Recording

COMMON_SHOWN: Final = 5


@dataclass(frozen=True)
class Difference:
    """The point where two runs diverge.

    Attributes:
        index: The number of events that they have in common.
        first, second: The next event of each run; None if the run had ended.
        before: The last common events.
    """

    index: int
    first: RecordedEvent | None
    second: RecordedEvent | None
    before: tuple[RecordedEvent, ...]

    def __str__(self) -> str:
        lines = [
            f"At event {self.index} the two runs diverge:",
            f"  first run   {_describe(self.first)}",
            f"  second run  {_describe(self.second)}",
        ]
        if self.before:
            lines.append("last common events")
            lines.extend(f"  {_describe(event)}" for event in self.before)
        return "\n".join(lines)


def compare(first: Recording, second: Recording) -> Difference | None:
    """The first difference between two runs, step by step; None if they are equal."""
    first_events = first.events
    for index, (first_event, second_event) in enumerate(zip_longest(first_events, second.events)):
        if first_event != second_event:
            common = first_events[max(0, index - COMMON_SHOWN) : index]
            return Difference(index=index, first=first_event, second=second_event, before=common)
    return None


def _describe(event: RecordedEvent | None) -> str:
    if event is None:
        return "the end"
    peer = f"  {event.peer}" if event.peer else ""
    size = f"  {event.size} bytes" if event.size else ""
    return f"{event.time_ns / 1e9:.6f} s  {event.node:<8}{event.kind:<8} {event.what}{peer}{size}"
