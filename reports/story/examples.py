"""Chooses the example for a run's story: the simplest one that shows the worst finding.

Examples are ranked by these criteria, in order: all operations succeeded; only plain reads and writes; one client; few
operations; before the final reads; short duration. The checkers' anomalies are candidates. Since a checker reports just
one anomaly per key, registers and lists are also searched for simpler ones:

    write 5 → ok, then read → 3                3 was written once, and that was over before the write of 5 began
    append 5 → ok, then read → [3]             a list only grows, so 5 is missing

Both rules prove that the read missed the write, whatever else happened on that key. Whether the write is gone for good
is known from the checker of durability or from a node's log; only such a write is the example for a lost write.

Limits: at most ROWS_MAX operations are searched, on the keys that the verdicts name.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, Final

import numpy as np

from splitbrain.harness.base.deadline import checkpoint
from splitbrain.harness.history import History, Operations
from splitbrain.harness.history.operations import NEVER, Interner
from splitbrain.harness.history.verdict import Anomaly
from splitbrain.reports.rows import find_rows, list_dependencies
from splitbrain.reports.story.calls import ClientCall, format_call_value, read_call
from splitbrain.reports.text import format_name, format_pause, sanitize

ROWS_MAX: Final = 200_000
CALLS_MAX: Final = 5
"""The largest number of operations in an example."""
MissingSince = Callable[[ClientCall], int | None]
"""Returns the time in nanoseconds from which reads may miss a write; None to ignore the write."""
_PLAIN: Final = frozenset({"read", "write", "append", "add", "txn"})


@dataclass(frozen=True)
class AnomalyExample:
    """A few operations that show an anomaly.

    Attributes:
        calls: at most CALLS_MAX operations, by time.
        decisive: the operation that reveals the anomaly.
        summary: the anomaly from a client's point of view.
        ending: the end of the sentence about the decisive operation; "" for its plain answer.
        missed, value: the acknowledged write that the decisive operation should have seen, and its value.
        anomaly: the checker's anomaly; None if our own search found the example.
        omitted: how many of the anomaly's operations are left out.
        keys: for transactions and drains, the keys that matter; empty for all.
        endings: as `ending`, for other operations, by the index of their invocation.
        last_sight, first_sign: where a loss is narrowed down, the operations just before and after it.
        fault: for a slow recovery, the id of the fault that it followed.
    """

    calls: tuple[ClientCall, ...]
    decisive: ClientCall
    summary: str
    ending: str = ""
    missed: ClientCall | None = None
    value: str = ""
    anomaly: Anomaly | None = None
    omitted: int = 0
    keys: tuple[Any, ...] = ()
    endings: Mapping[int, str] = field(default_factory=dict)
    last_sight: ClientCall | None = None
    first_sign: ClientCall | None = None
    fault: str = ""

    def rank(self, final: int) -> tuple[Any, ...]:
        """Return a sort key, simplest first. `final` is the index of the first event of the final reads."""
        calls = self.calls
        start = min(call.index for call in calls)
        first_ns = min((call.start_ns for call in calls if call.start_ns is not None), default=0)
        return (
            any(call.status != "ok" for call in calls),
            any(call.f not in _PLAIN for call in calls),
            len({call.process for call in calls}) > 1,
            len(calls) + self.omitted,
            self.decisive.index >= final,
            (self.decisive.start_ns or 0) - first_ns,
            start,
        )


def choose_example(
    history: History, kind: str, anomalies: Sequence[Anomaly], further: Iterable[AnomalyExample] = ()
) -> AnomalyExample | None:
    """Return the simplest example in `history`, among its `anomalies` of this `kind` and the `further` examples."""
    operations = history.operations
    reported = [
        _example_from_anomaly(operations, anomaly)
        for anomaly in anomalies
        if anomaly.name == kind and kind != "two-holders"
    ]
    final = _find_final_reads(operations)
    return min(
        (example for example in (*further, *reported) if example is not None),
        key=lambda example: example.rank(final),
        default=None,
    )


def find_missed_writes(history: History, keys: Iterable[Any], missing_since: MissingSince) -> Iterator[AnomalyExample]:
    """Reads of registers that missed a finished write: the simplest one for each key.

    Args:
        history: The history that was judged.
        keys: The keys to search.
        missing_since: Selects the writes to consider, and from when.
    """
    initial = Interner.token(history.header.initial)
    final = _find_final_reads(history.operations)
    for calls in read_calls_by_key(history.operations, keys):
        examples = _missed_on_key(calls, initial, missing_since)
        if (simplest := min(examples, key=lambda example: example.rank(final), default=None)) is not None:
            yield simplest


def read_calls_by_key(operations: Operations, keys: Iterable[Any]) -> Iterator[list[ClientCall]]:
    """Yield the operations on each of these keys, up to ROWS_MAX operations in all."""
    codes = {Interner.token(key): code for code, key in enumerate(operations.keys)}
    rows_left = ROWS_MAX
    for key in dict.fromkeys(map(Interner.token, keys)):
        checkpoint()
        rows = np.flatnonzero(operations.key == codes[key]) if key in codes else ()
        rows_left -= len(rows)
        if rows_left < 0:
            return
        yield [read_call(operations, int(row)) for row in rows]


def _missed_on_key(calls: Sequence[ClientCall], initial: Any, missing_since: MissingSince) -> Iterator[AnomalyExample]:
    if any(call.f not in ("read", "write", "cas") for call in calls):
        return
    writes: dict[Any, list[ClientCall]] = {}
    for call in calls:
        if call.f != "read" and call.status != "fail":
            writes.setdefault(Interner.token(written_value(call)), []).append(call)
    done = sorted((call for call in calls if call.f != "read" and call.status == "ok"), key=lambda call: call.response)
    since = {call.index: since_ns for call in done if (since_ns := missing_since(call)) is not None}
    finished = [call for call in done if call.index in since]
    by_process: dict[Any, list[ClientCall]] = {}
    for call in finished:
        by_process.setdefault(call.process, []).append(call)
    for read in calls:
        if read.f != "read" or read.status != "ok":
            continue
        seen = Interner.token(read.result)
        writers = writes.get(seen, [])
        if len(writers) > 1 or (writers and seen == initial) or not (writers or seen == initial):
            continue  # the value has no unique source
        written_by = writers[0].response if writers else -1
        # Take the last write that ended before the read began: the reader's own, then any client's. The read missed it
        # if it began after the write of the value that was read had ended.
        for candidates in (by_process.get(read.process, []), finished):
            count = bisect_left(candidates, read.index, key=lambda call: call.response)
            if not count or candidates[count - 1].index <= written_by:
                continue
            if read.start_ns is None or read.start_ns >= since[candidates[count - 1].index]:
                yield _missed_write(candidates[count - 1], read)


def written_value(call: ClientCall) -> Any:
    """The value that a write or a cas leaves."""
    if call.f == "cas":
        return call.argument[1] if isinstance(call.argument, list | tuple) and len(call.argument) > 1 else None
    return call.argument


def _missed_write(write: ClientCall, read: ClientCall) -> AnomalyExample:
    """Describe a read that shows an older value than a write that was over before it began."""
    value = format_call_value(written_value(write))
    result = "nothing" if read.result is None else f"{format_call_value(read.result)}, an older value"
    key = "" if write.key is None else format_name(write.key, 24)
    done = _describe_acknowledgement(write, "write", value, key)
    summary = f"{done} {describe_delay(write, read)} {read.client} read{key and f' {key}'} and found {result}."
    ending = ": nothing there." if read.result is None else f": {format_call_value(read.result)}, an older value."
    return AnomalyExample((write, read), read, summary, ending, missed=write, value=value)


def _describe_acknowledgement(change: ClientCall, noun: str, value: str, key: str) -> str:
    """Return a sentence such as "p5's write of 1543 to k8 was acknowledged"."""
    return f"{change.client}'s {noun} of {value}{key and f' to {key}'} was acknowledged."


def describe_delay(first: ClientCall, then: ClientCall) -> str:
    """Return the opening of a sentence, such as "35 ms later"."""
    if first.stop_ns is None or then.start_ns is None or then.start_ns <= first.stop_ns:
        return "Later"
    return f"{format_pause(then.start_ns - first.stop_ns)} later"


def _example_from_anomaly(operations: Operations, anomaly: Anomaly) -> AnomalyExample | None:
    """The operations that a checker names, shortened to what fits a story."""
    rows = find_rows(operations, anomaly.ops)
    culprits = find_rows(operations, () if anomaly.culprit is None else (anomaly.culprit,))
    if not rows:
        return None
    decisive = read_call(operations, culprits[0] if culprits else rows[-1])
    others = [read_call(operations, row) for row in rows if row != decisive.row]
    is_missed = anomaly.name in ("lost-write", "read-your-writes") and anomaly.guarantee != "log-consistency"
    if is_missed and len(others) == 1 and others[0].f != "read":
        return replace(_missed_write(others[0], decisive), anomaly=anomaly)
    if len(others) == 1 and (missing := _missing_element(anomaly, others[0], decisive)) is not None:
        return missing
    calls = sorted([*others[-(CALLS_MAX - 1) :], decisive], key=lambda call: call.index)
    summary = sanitize(anomaly.sentence, 600)
    keys = tuple(key for key in _list_relevant_keys(anomaly) if key is not None)
    if decisive.f == "drain" and anomaly.key is not None:
        keys = (anomaly.key,)
    return AnomalyExample(tuple(calls), decisive, summary, anomaly=anomaly, omitted=len(rows) - len(calls), keys=keys)


def _list_relevant_keys(anomaly: Anomaly) -> Iterator[Any]:
    """Yield the keys whose steps a story of transactions must show."""
    yield from (key for _, _, _, key in list_dependencies(anomaly))
    if anomaly.rule in ("txn-read", "lost-commit"):
        yield anomaly.key
    elif anomaly.rule == "txn-witness":
        yield anomaly.key
        yield from (key for _, _, key, _ in anomaly.certificate.get("reads", ()))
    elif anomaly.rule == "txn-proof":
        yield from (edge[3] for edge in anomaly.certificate.get("proof", {}).get("edges", ()))
    elif anomaly.rule == "txn-cycle":
        # A forced edge ends with the path by which its reader saw the source.
        paths = [edge[5] for edge in anomaly.certificate.get("edges", ()) if len(edge) > 5]
        yield from (step[3] for path in paths for step in path)


def _missing_element(anomaly: Anomaly, writer: ClientCall, reader: ClientCall) -> AnomalyExample | None:
    """Describe a list, a set or a queue that lacks what was put in; None for any other anomaly."""
    value = format_call_value(writer.argument)
    key = "" if writer.key is None else format_name(writer.key, 24)
    summary = (
        f"{_describe_acknowledgement(writer, writer.f, value, key)} {describe_delay(writer, reader)} {reader.client}"
    )
    if anomaly.name in ("lost-element", "lost", "stale-read") and reader.f == "read" and writer.f in ("append", "add"):
        summary += f" read {key or 'it'}, and {value} was not there."
        ending = f": {value} is not there."
    elif anomaly.name == "lost-element" and reader.f == "dequeue" and writer.f == "enqueue":
        summary += f" found {key or 'the queue'} empty, and no client ever got {value}."
        ending = f" empty. No client ever got {value}."
    else:
        return None
    return AnomalyExample((writer, reader), reader, summary, ending, missed=writer, value=value, anomaly=anomaly)


def _find_final_reads(operations: Operations) -> int:
    """Return the event index at which the final reads begin: after the last invocation that is not a read."""
    read = operations.fs.index("read") if "read" in operations.fs else -1
    others = operations.invoke[operations.f != read]
    return int(others.max(initial=-1)) + 1 if read >= 0 and len(others) else int(NEVER)
