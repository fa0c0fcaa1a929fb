"""Finds the final reads of a history in which none is marked.

Jepsen's text files leave out `:final?`, and some workloads never set it. A test ends like this:

    add, read, add, read …      all clients sleep, mostly for 10 s      each client reads once

An interrupted run has no such end. It gets no final reads, so that a read that merely lags is never a false positive.
Nor does one whose last fault was not healed before the sleep.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import Final

from msgspec import json
from msgspec.structs import replace

from splitbrain.formats.validate import WrittenEvent
from splitbrain.history.op import FINAL_READS, NEMESIS

SILENCE_NS: Final = 4_500_000_000
"""Just under five seconds, which is the shortest sleep that is usual."""
_INJECTING: Final = ("kill", "partition", "pause", "start-")
"""The prefixes of the nemesis functions that inject a fault. A bare `start` may also restart what was killed."""


def mark_after_silence(events: list[WrittenEvent]) -> list[WrittenEvent]:
    """Mark the reads after the last long time without a pending operation, unless another operation follows it."""
    if _has_marks(events):
        return events
    running: set[int | str] = set()
    final_rows: list[int] = []
    last_ns = None
    is_faulty = False
    for row, event in enumerate(events):
        if event.process == NEMESIS:
            is_faulty = _is_injection(event)
            if not final_rows:
                last_ns = event.time or last_ns
            continue
        if event.time is None:
            return events
        if event.f != "read" or is_faulty:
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
    return unmark_repeated(_mark(events, set(final_rows)))


def unmark_repeated(events: list[WrittenEvent]) -> list[WrittenEvent]:
    """Unmark a successful final read if the same node served another one of that key after it.

    The last read shows how far the node caught up. Where events name no node, each process stands for one.
    """
    invocations: dict[int | str, int] = {}
    latest: dict[tuple[bytes, int | str], tuple[int, int]] = {}  # by key and node: the two rows of a final read
    repeated: set[int] = set()
    for row, event in enumerate(events):
        if event.f != "read":
            continue
        if event.type == "invoke":
            invocations[event.process] = row
            continue
        start = invocations.pop(event.process, row)
        if event.type != "ok" or not (event.final or events[start].final):
            continue
        node = event.node or events[start].node or event.process
        place = (json.encode(event.key), node)
        if place in latest:
            earlier_start, earlier_end = latest[place]
            if earlier_end < start:
                repeated.update((earlier_start, earlier_end))
        latest[place] = (start, row)
    return [replace(event, final=False) if row in repeated else event for row, event in enumerate(events)]


def are_unknown(events: Sequence[WrittenEvent]) -> bool:
    """Whether neither marks nor times show the final reads."""
    return not _has_marks(events) and all(event.time is None for event in events)


def mark_without_times(events: list[WrittenEvent]) -> list[WrittenEvent]:
    """Mark the last read of each process, if every remaining process ends with a read after the last change."""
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


def _is_injection(event: WrittenEvent) -> bool:
    """Whether an event of the nemesis leaves a fault in force. Jepsen's oldest partitioner calls that `start`."""
    is_partition = event.f == "start" and any(word in str(event.value) for word in ("isolated", "Cut off"))
    return is_partition or event.f.startswith(_INJECTING)


def _has_marks(events: Sequence[WrittenEvent]) -> bool:
    return any(event.final or event.f == FINAL_READS for event in events)


def _mark(events: Sequence[WrittenEvent], rows: Collection[int]) -> list[WrittenEvent]:
    return [replace(event, final=True) if row in rows else event for row, event in enumerate(events)]
