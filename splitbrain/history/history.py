"""A history in memory: header and events, in the recorder's order."""

from __future__ import annotations

from collections.abc import Sequence
from copy import copy
from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import Self

import numpy as np

from splitbrain.history.events import Events, shift_times
from splitbrain.history.header import Header
from splitbrain.history.op import NEMESIS, Op
from splitbrain.history.operations import Operations, pair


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

    def with_columns(self, operations: Operations, fault_events: Sequence[Op]) -> Self:
        """Return the history with these two properties filled in. Computing them would decode every event."""
        history = copy(self)
        history.__dict__.update(operations=operations, fault_events=fault_events)
        return history

    def with_header(self, header: Header) -> History:
        """Return the same events under another header. Unlike `replace`, this keeps the cached properties."""
        history = copy(self)
        history.__dict__["header"] = header
        return history

    def with_relative_times(self) -> History:
        """Return the history with times that count from its first event, wherever its clock starts.

        The history of a run is unchanged: its times count from the start of the run, as those of its logs do.
        """
        if self.header.plan:
            return self
        rows = self.operations
        fault_times = np.array([op.time for op in self.fault_events if op.time is not None], np.int64)
        known = (times[times != -1] for times in (rows.invoke_ns, rows.response_ns, fault_times))
        origin_ns = min((int(times.min()) for times in known if len(times)), default=0)
        if origin_ns <= 0:
            return self
        events = self.events
        events = events.with_origin(origin_ns) if isinstance(events, Events) else shift_times(events, origin_ns)
        operations = replace(
            rows,
            events=events,
            invoke_ns=np.maximum(rows.invoke_ns - origin_ns, -1),
            response_ns=np.maximum(rows.response_ns - origin_ns, -1),
        )
        return replace(self, events=events).with_columns(operations, shift_times(self.fault_events, origin_ns))
