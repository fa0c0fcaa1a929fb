"""Finds the final reads of a history in which none is marked.

Jepsen's text files leave out `:final?`, and some workloads never set it. A test ends like this:

    add, read, add, read …      all clients sleep, mostly for 10 s      each client reads once

A run that was cut off has no such end. It gets no final reads, so that a read that merely lags is never blamed.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import Final

from msgspec.structs import replace

from splitbrain.harness.history.op import FINAL_READS
from splitbrain.harness.history.validate import Event

SILENCE_NS: Final = 4_500_000_000
"""Just under five seconds, which is the shortest sleep that is usual."""


def mark_after_silence(events: list[Event]) -> list[Event]:
    """Mark the reads after the last long time without a running operation, unless another operation follows it."""
    if _has_marks(events):
        return events
    running: set[int | str] = set()
    final_rows: list[int] = []
    last_ns = None
    for row, event in enumerate(events):
        if not event.is_client():
            continue
        if event.time is None:
            return events
        if event.f != "read":
            final_rows = []
        elif not running and last_ns is not None and event.time - last_ns >= SILENCE_NS:
            final_rows = [row]
        elif final_rows:
            final_rows.append(row)
        if event.type == "invoke":
            running.add(event.process)
        else:
            running.discard(event.process)
        last_ns = event.time
    return _mark(events, set(final_rows))


def mark_without_times(events: list[Event]) -> list[Event]:
    """In a history without times, mark the last read of each process, if all that are left end with such a read."""
    if _has_marks(events) or any(event.time is not None for event in events):
        return events
    last_invocations: dict[int | str, int] = {}
    last_change = -1
    for row, event in enumerate(events):
        if not event.is_client():
            continue
        if event.f != "read":
            last_change = row
        if event.type == "invoke":
            last_invocations[event.process] = row
        elif event.type == "info" and last_invocations.get(event.process, row) <= last_change:
            last_invocations.pop(event.process, None)  # the process was replaced before the end
    if any(row <= last_change for row in last_invocations.values()):
        return events
    return _mark(events, set(last_invocations.values()))


def _has_marks(events: Sequence[Event]) -> bool:
    return any(event.final or event.f == FINAL_READS for event in events)


def _mark(events: Sequence[Event], rows: Collection[int]) -> list[Event]:
    return [replace(event, final=True) if row in rows else event for row, event in enumerate(events)]
