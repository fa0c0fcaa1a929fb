"""A history in memory: header and events, in the recorder's order."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from functools import cached_property
from typing import Final

from msgspec.structs import replace

from splitbrain.history.header import Header
from splitbrain.history.op import NEMESIS, Op
from splitbrain.history.operations import Operations, pair

SINCE_1970_NS: Final = 10**18
"""No run lasts 31 years, so a time above this counts from 1970."""
SHIFTED_EVENTS_MAX: Final = 500_000
"""Longer histories keep their times: shifting turns columns into one object per event."""


@dataclass(frozen=True)
class History:
    """Events in one total order.

    Attributes:
        header: The model, and how to interpret the operations.
        events: Every event, including fault events. `events[i].index == i`.
        truncated: A sentence if the file is truncated in the middle of a line, else "".
        unknown: The indexes of the write invocations whose value was not recorded. It is null in `events`.
        lines: For Jepsen's formats, the line of the file in which each event begins; else empty.
        notes: Sentences for the report on how the file was read, such as which of its fields were ignored.
    """

    header: Header
    events: Sequence[Op] = field(repr=False)
    truncated: str = ""
    unknown: tuple[int, ...] = ()
    lines: Sequence[int] = field(default=(), repr=False, compare=False)
    notes: tuple[str, ...] = field(default=(), compare=False)

    @cached_property
    def operations(self) -> Operations:
        """Client operations, paired, in columns."""
        return pair(self.events)

    def returns_state(self, row: int) -> bool:
        """Whether the failed compare-and-set in this row of `operations` may return the state; see `Header`."""
        return self.header.returns_state(self.events[int(self.operations.completion[row])].error)

    @cached_property
    def fault_events(self) -> Sequence[Op]:
        """The events of the nemesis."""
        return [op for op in self.events if op.process == NEMESIS]

    @cached_property
    def last_ns(self) -> int:
        """The time of the latest event; 0 if events have no times."""
        last_invoke_ns = int(self.operations.invoke_ns.max(initial=0))
        last_response_ns = int(self.operations.response_ns.max(initial=0))
        fault_times = [op.time for op in self.fault_events if op.time is not None]
        return max(last_invoke_ns, last_response_ns, *fault_times)

    def with_relative_times(self) -> History:
        """If times count from 1970, return a copy in which they count from the earliest event."""
        if len(self.events) > SHIFTED_EVENTS_MAX or self.last_ns < SINCE_1970_NS:
            return self
        start_ns = min(op.time for op in self.events if op.time is not None)
        if start_ns < SINCE_1970_NS:  # the times come from different clocks
            return self
        events = []
        for op in self.events:
            if op.time is not None:
                op = replace(op, time=op.time - start_ns)
            events.append(op)
        return History(self.header, events, self.truncated, self.unknown, self.lines, self.notes)
