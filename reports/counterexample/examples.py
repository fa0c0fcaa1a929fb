"""Chooses the example for a run's counterexample: the earliest instance of the worst finding.

The checkers' anomalies are candidates. A checker reports just one anomaly per key, so registers are also searched for
an earlier or shorter example of the same type:

    write 5 → ok, then read → 3                3 was written once, and that was over before the write of 5 began

This proves that the read missed the write, whatever else happened on that key. Whether the write is permanently lost
is known from the checker of durability or from a node's log; only such a write is the example for a lost write.

Limitations: at most ROWS_MAX operations are searched, on the keys that the verdicts name.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, Final, NamedTuple

import msgspec

from splitbrain.history import History, Operations
from splitbrain.history.op import AUDITING, LEADER_SEEN, OBSERVATIONS, Op
from splitbrain.history.operations import Interner
from splitbrain.observations.faults import fault_windows
from splitbrain.reports.counterexample.calls import ClientCall, format_call_value, read_call
from splitbrain.reports.rows import find_rows, list_dependencies
from splitbrain.reports.text import SENTENCE_LIMIT, format_name, format_pause, sanitize
from splitbrain.verdicts.verdict import Anomaly, AnomalyKind

ROWS_MAX: Final = 200_000
CALLS_MAX: Final = 5
"""The largest number of operations in an example."""
MissingSince = Callable[[ClientCall], int | None]
"""Returns the time in nanoseconds from which reads may miss a write; None to ignore the write."""
_ONLY_OBSERVED: Final = OBSERVATIONS | {AUDITING, LEADER_SEEN}


class AuditStep(NamedTuple):
    """When an audit found that replicas differ, and the sentence that says so."""

    time_ns: int
    text: str


@dataclass(frozen=True, kw_only=True)
class AnomalyExample:
    """A few operations that show an anomaly.

    Attributes:
        calls: At most CALLS_MAX operations, by time.
        decisive: The operation that reveals the anomaly.
        summary: The anomaly from a client's point of view.
        ending: The end of the sentence about the decisive operation; "" for its plain outcome.
        missed: The acknowledged write that the decisive operation should have seen.
        value: The value of that write, formatted.
        anomaly: The checker's anomaly; None if our own search found the example.
        omitted: How many of the anomaly's operations are left out.
        keys: For transactions and drains, the keys that matter; empty for all.
        endings: As `ending`, for other operations, by the index of their invocation.
        last_seen, first_missing: If a loss is narrowed down, the operations just before and just after it.
        fault: For a slow recovery, the id of the fault that it followed.
        sources: Further changes whose values its reads returned. They are steps, but not part of the witness.
        is_loss: Whether `missed` is known to be permanently lost.
        audit: If no client saw the anomaly, the audit that did. `decisive` is then only the last change of the key.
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
    last_seen: ClientCall | None = None
    first_missing: ClientCall | None = None
    fault: str = ""
    sources: tuple[ClientCall, ...] = ()
    is_loss: bool = False
    audit: AuditStep | None = None

    @property
    def shown_calls(self) -> tuple[ClientCall, ...]:
        """The operations that are steps of the counterexample, by time."""
        return sort_calls([*self.calls, *self.sources])

    def is_decisive(self, call: ClientCall) -> bool:
        """Whether a client saw the anomaly in this operation."""
        return call is self.decisive and self.audit is None

    def ends_before(self, index: int) -> bool:
        """Whether its operations had all begun before this event, and those with a response had received it."""
        events = [call.index if call.is_indeterminate else call.response for call in self.calls]
        return max([*events, *(self.anomaly.ops if self.anomaly else ())]) < index


def find_audit_example(operations: Operations, anomaly: Anomaly) -> AnomalyExample | None:
    """Return the last change of a key on which replicas differ; None for digests, or if that change failed."""
    index = anomaly.certificate.get("changed_by")
    if not isinstance(index, int) or anomaly.proven_ns is None:
        return None
    calls = tuple(read_call(operations, row) for row in find_rows(operations, [index]))
    if not calls or calls[0].status == "fail":
        return None
    difference = sanitize(str(anomaly.certificate.get("difference")), SENTENCE_LIMIT)
    audit = AuditStep(anomaly.proven_ns, f"In an audit, {difference}.")
    summary = sanitize(anomaly.sentence, SENTENCE_LIMIT)
    return AnomalyExample(calls=calls, decisive=calls[0], summary=summary, anomaly=anomaly, audit=audit)


def choose_example(
    history: History, kind: AnomalyKind, anomalies: Sequence[Anomaly], further: Iterable[AnomalyExample] = ()
) -> AnomalyExample | None:
    """Return the earliest example among the `anomalies` of this `kind` and the `further` examples."""
    examples = list(further)
    for anomaly in anomalies:
        if anomaly.name == kind.name and (example := example_from_anomaly(history.operations, anomaly, kind)):
            examples.append(example)
    return min(examples, key=_order_by_damage, default=None)


def _order_by_damage(example: AnomalyExample) -> tuple[int, int, int]:
    """Sort by the event that completes an example. Of those that end together, the shortest and oldest comes first."""
    last_event = max(call.index if call.is_indeterminate else call.response for call in example.calls)
    return last_event, len(example.calls) + example.omitted, example.calls[0].index


def find_first_fault(history: History, kind: AnomalyKind) -> Op | None:
    """Return the event before which an anomaly of this kind needs no fault; None if the history cannot show that.

    Any action of the nemesis counts, even an upgrade, a failed injection, or one that we do not know. A loss is proven
    only at the end: until a fault, some node may have had the write.
    """
    is_loss = kind.witness == "lost change" or kind.cause == "missing at the end"
    if is_loss or history.header.order == "session" or not fault_windows(history.fault_events):
        return None
    return next(op for op in history.fault_events if op.f not in _ONLY_OBSERVED)


# ── helpers of all searches ──────────────────────────────────────────────────────────────────────────────────────────


def read_calls_by_key(operations: Operations, keys: Iterable[Any]) -> Iterator[list[ClientCall]]:
    """Yield the operations on each of these keys, up to ROWS_MAX operations in all."""
    for rows in operations.find_rows_by_key(keys, ROWS_MAX):
        yield [read_call(operations, row) for row in rows]


def sort_calls(calls: Iterable[ClientCall]) -> tuple[ClientCall, ...]:
    """Put operations into the order of their invocations."""
    return tuple(sorted(calls, key=lambda call: call.index))


def written_value(call: ClientCall) -> Any:
    """Return the value that a write or a cas leaves; None for a malformed cas."""
    if call.f != "cas":
        return call.argument
    if isinstance(call.argument, list | tuple) and len(call.argument) > 1:
        return call.argument[1]
    return None


def describe_delay(first: ClientCall, then: ClientCall) -> str:
    """Return the opening of a sentence about the second operation, such as "35 ms later"."""
    if first.stop_ns is None or then.start_ns is None or then.start_ns <= first.stop_ns:
        return "Later"
    return f"{format_pause(then.start_ns - first.stop_ns)} later"


# ── reads of registers that missed a write ───────────────────────────────────────────────────────────────────────────


def find_missed_writes(history: History, keys: Iterable[Any], missing_since: MissingSince) -> Iterator[AnomalyExample]:
    """For each of these registers, yield the first read that missed an acknowledged write, if there is one."""
    initial = Interner.token(history.header.initial)
    for calls in read_calls_by_key(history.operations, keys):
        earliest = min(_search_register(calls, initial, missing_since), key=_order_by_damage, default=None)
        if earliest is not None:
            yield earliest


def _search_register(
    calls: Sequence[ClientCall], initial: Any, missing_since: MissingSince
) -> Iterator[AnomalyExample]:
    """Yield an example for each read among the operations of one register that missed an acknowledged write."""
    if any(call.f not in ("read", "write", "cas") for call in calls):
        return
    writes = [call for call in calls if call.f != "read" and call.status != "fail"]
    writes_by_value: dict[Any, list[ClientCall]] = {}
    for write in writes:
        writes_by_value.setdefault(Interner.token(written_value(write)), []).append(write)

    # Collect the acknowledged writes that the caller is interested in, in the order of their responses.
    missing_since_ns: dict[int, int] = {}
    finished = []
    finished_by_process: dict[Any, list[ClientCall]] = {}
    for write in sorted(writes, key=lambda call: call.response):
        if write.status == "ok" and (since_ns := missing_since(write)) is not None:
            missing_since_ns[write.index] = since_ns
            finished.append(write)
            finished_by_process.setdefault(write.process, []).append(write)

    for read in calls:
        if read.f != "read" or read.status != "ok":
            continue
        value = Interner.token(read.result)
        writers = writes_by_value.get(value, [])
        if value == initial and not writers:
            value_written_by = -1  # before the first event
        elif value != initial and len(writers) == 1:
            value_written_by = writers[0].response
        else:
            continue  # the value has no unique source
        # Take the last write that ended before the read began: the reader's own, then any client's. The read missed it
        # if it began after the write of the value that was read had ended.
        for candidates in (finished_by_process.get(read.process, []), finished):
            ended_count = bisect_left(candidates, read.index, key=lambda call: call.response)
            if ended_count == 0:
                continue
            write = candidates[ended_count - 1]
            is_late_enough = read.start_ns is None or read.start_ns >= missing_since_ns[write.index]
            if write.index > value_written_by and is_late_enough:
                yield _describe_missed_write(write, read)


def _describe_missed_write(write: ClientCall, read: ClientCall) -> AnomalyExample:
    """Describe a read that shows an older value than a write that was over before it began."""
    value = format_call_value(written_value(write))
    if read.result is None:
        result = "nothing"
        ending = ": not found."
    else:
        result = f"{format_call_value(read.result)}, an older value"
        ending = f": {result}."
    key = _name_key(write)
    action = f"read {key}" if key else "read"
    acknowledgement = _describe_acknowledgement(write, "write", value)
    summary = f"{acknowledgement} {describe_delay(write, read)} {read.client} {action} and found {result}."
    return AnomalyExample(calls=(write, read), decisive=read, summary=summary, ending=ending, missed=write, value=value)


def _describe_acknowledgement(change: ClientCall, noun: str, value: str) -> str:
    """Return a sentence such as "p5's write of 1543 to k8 was acknowledged"."""
    key = _name_key(change)
    if key and change.f == "write" and change.argument is None:
        return f"{change.client}'s deletion of {key} was acknowledged."
    target = f" to {key}" if key else ""
    return f"{change.client}'s {noun} of {value}{target} was acknowledged."


def _name_key(call: ClientCall) -> str:
    return "" if call.key is None else format_name(call.key, 24)


# ── the anomalies of the checkers ────────────────────────────────────────────────────────────────────────────────────


def example_from_anomaly(operations: Operations, anomaly: Anomaly, kind: AnomalyKind) -> AnomalyExample | None:
    """Return the operations that a checker names, shortened to what fits a counterexample; None if it names none."""
    rows = find_rows(operations, anomaly.ops)
    if not rows:
        return None
    decisive_rows = [] if anomaly.decisive_op is None else find_rows(operations, [anomaly.decisive_op])
    decisive_row = decisive_rows[0] if decisive_rows else rows[-1]
    decisive = read_call(operations, decisive_row)
    others = [read_call(operations, row) for row in rows if row != decisive_row]
    if anomaly.name in ("duplicate-element", "duplicate-elements"):
        # If the certificate names no element, the first other operation is the one that appended it.
        appended = others[0].argument if others else None
        decisive = msgspec.structs.replace(decisive, duplicate=anomaly.certificate.get("element", appended))

    if len(others) == 1:  # a change and the read that missed it get our own, shorter words
        is_own_write = anomaly.guarantee == "read-your-writes" and others[0].f in ("write", "put", "cas")
        is_missed_write = kind.is_lost_write or is_own_write
        if is_missed_write and anomaly.guarantee != "log-consistency" and others[0].f != "read":
            return replace(_describe_missed_write(others[0], decisive), anomaly=anomaly)
        if example := _describe_missing_element(anomaly, kind, others[0], decisive):
            return example

    calls = sort_calls([*others[-(CALLS_MAX - 1) :], decisive])
    keys = tuple(key for key in _list_relevant_keys(anomaly) if key is not None)
    if decisive.f == "drain" and anomaly.key is not None:
        keys = (anomaly.key,)
    return AnomalyExample(
        calls=calls,
        decisive=decisive,
        summary=sanitize(anomaly.sentence, SENTENCE_LIMIT),
        anomaly=anomaly,
        omitted=len(rows) - len(calls),
        keys=keys,
    )


def _list_relevant_keys(anomaly: Anomaly) -> Iterator[Any]:
    """Yield the keys whose micro-operations a counterexample of transactions must show."""
    for dependency in list_dependencies(anomaly):
        yield dependency.key
    certificate = anomaly.certificate
    if anomaly.rule in ("txn-read", "lost-commit"):
        yield anomaly.key
    elif anomaly.rule == "txn-witness":
        yield anomaly.key
        for _, _, key, _ in certificate.get("reads", ()):
            yield key
    elif anomaly.rule == "txn-proof":
        for _source, _target, _kind, key, *_ in certificate.get("proof", {}).get("edges", ()):
            yield key
    elif anomaly.rule == "txn-cycle":
        # A forced edge is [source, target, kind, key, reader, the edges by which the reader saw the source].
        paths = [edge[5] for edge in certificate.get("edges", ()) if len(edge) > 5]
        for path in paths:
            for _source, _target, _kind, key, *_ in path:
                yield key


def _describe_missing_element(
    anomaly: Anomaly, kind: AnomalyKind, writer: ClientCall, reader: ClientCall
) -> AnomalyExample | None:
    """Describe a list, a set or a queue with a missing element; None for any other anomaly."""
    value = format_call_value(writer.argument)
    key = _name_key(writer)
    if kind.witness != "other" and reader.f == "read" and writer.f in ("append", "add"):
        observation = f"read {key or 'it'}, and {value} was not there."
        ending = f": {value} is not there."
    elif kind.witness == "lost change" and reader.f == "dequeue" and writer.f == "enqueue":
        observation = f"found {key or 'the queue'} empty, and no client ever got {value}."
        ending = f" empty. No client ever got {value}."
    else:
        return None
    acknowledgement = _describe_acknowledgement(writer, writer.f, value)
    return AnomalyExample(
        calls=(writer, reader),
        decisive=reader,
        summary=f"{acknowledgement} {describe_delay(writer, reader)} {reader.client} {observation}",
        ending=ending,
        missed=writer,
        value=value,
        anomaly=anomaly,
    )
