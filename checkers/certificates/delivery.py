"""Re-checks the anomalies of logs and watch streams: the raw events must show each at the operation that it blames.

That operation is the `culprit`; `own` holds all operations of its process. docs/logs-and-watches.md defines the rules.

Limits: a valid verdict has no certificate. A wrong previous value is compared only with the change that it names.
"""

from collections.abc import Callable, Iterator, Sequence
from functools import partial
from itertools import pairwise
from typing import Any

from msgspec.structs import replace

from splitbrain.checkers.certificates import Checks, GaveUpError
from splitbrain.checkers.certificates.events import NEVER, Operation, json_of, operations, select
from splitbrain.checkers.certificates.registers import verify_registers
from splitbrain.harness.history import Header, History
from splitbrain.harness.history.verdict import Anomaly, Verdict

Ops = Sequence[Operation]


def _verify(shows: Callable[[Ops, Ops, Operation, Anomaly], object], history: History, verdict: Verdict) -> Checks:
    """Return one check per anomaly."""

    def check(anomaly: Anomaly | None) -> str:
        if anomaly is None:
            raise GaveUpError("only anomalies have certificates")
        ops = operations(history)
        [culprit] = (op for op in ops if op.invoke == anomaly.culprit)
        own = [op for op in ops if op.begin.process == culprit.begin.process]
        return "" if shows(ops, own, culprit, anomaly) else f"{anomaly.name}: the events do not show it."

    return [partial(check, anomaly) for anomaly in verdict.anomalies or (None,)]


def _steps(value: Any, *words: str) -> list[Any]:
    """Select the steps that begin with one of `words` and have arguments, such as ["send", key, value]."""
    return [step for step in value or () if isinstance(step, list) and len(step) > 1 and step[0] in words]


# ── logs: a message is the JSON text of [key, value] ─────────────────────────────────────────────────────────────────


def _answer(op: Operation) -> Any:
    """The steps of an operation's answer. A drain counts as one poll."""
    return [["poll", op.result]] if op.f == "drain" else op.result


def _reads(op: Operation) -> list[tuple[bytes, int]]:
    """The messages that an operation read, with their offsets."""
    polls = [logs for _, logs in _steps(_answer(op), "poll") if isinstance(logs, dict)]
    return [(json_of([key, value]), offset) for logs in polls for key in logs for offset, value in logs[key]]


def _sends(op: Operation) -> list[bytes]:
    return [json_of([key, value]) for _, key, value in _steps(op.argument, "send")]


def _reads_from(reader: Operation, writer: Operation) -> bool:
    return not dict(_reads(reader)).keys().isdisjoint(_sends(writer))


def _offsets(ops: Ops, wanted: bytes) -> set[int]:
    """All offsets at which a message was read or acknowledged. An answered send is ["send", key, [offset, value]]."""
    offsets = {offset for op in ops for message, offset in _reads(op) if message == wanted}
    for _, key, record in (step for op in ops for step in _steps(op.result, "send")):
        if isinstance(record, list) and json_of([key, *record[1:]]) == wanted and record[0] is not None:
            offsets.add(record[0])
    return offsets


def _commit_index(ops: Ops, writer: Operation) -> int:
    """The event that proves a commit: the acknowledgement, or else the first read of any of the writer's messages."""
    if writer.kind == "ok":
        return writer.response
    return min((op.end.index for op in ops if op.end and _reads_from(op, writer)), default=NEVER)


def _moves(own: Ops, culprit: Operation, key: str) -> Iterator[tuple[int, int]]:
    """Yield (previous offset, offset) for each record of `key` that the culprit polled from a known position.

    -1 is the beginning of the log. A rebalance, a subscription or a failed poll makes the position unknown (None).
    """
    position = -1 if culprit.f == "drain" else None
    is_subscribed = False
    for op in [culprit] if culprit.f == "drain" else [op for op in own if op.f != "drain"]:
        if op.f in ("assign", "subscribe") and op.kind != "fail":
            is_subscribed = op.f == "subscribe"
            if is_subscribed or key not in op.argument:
                position = None
            elif op.argument[key] == 0:
                position = -1
        for word, logs in _steps(_answer(op), "poll", "rebalance"):
            if word == "poll" and logs:
                for offset, _ in logs.get(key, ()):
                    if op is culprit and position is not None:
                        yield position, offset
                    position = offset
            elif logs and key in logs:
                position = None
        if is_subscribed or (op.kind != "ok" and ["poll"] in list(op.argument or ())):
            position = None


def _is_cycle(chain: Ops, culprit: Operation) -> bool:
    """Whether each operation read from the one before, and the first is the last or began after the last had ended."""
    is_closed = chain[-1] is culprit and (chain[0] is culprit or culprit.response < chain[0].invoke)
    return len(chain) > 1 and is_closed and all(_reads_from(reader, writer) for writer, reader in pairwise(chain))


def _log_shows(ops: Ops, own: Ops, culprit: Operation, anomaly: Anomaly) -> object:
    """Whether the events show an anomaly of a log. Its certificate names a message, and for some rules another."""
    if anomaly.name == "circular-read":
        return _is_cycle([op for index in anomaly.certificate["chain"] for op in ops if op.invoke == index], culprit)
    message, other = (json_of([anomaly.key, anomaly.certificate["values"][index]]) for index in (0, -1))
    offsets = _offsets(ops, message)
    writer = next((op for op in ops if message in _sends(op)), None)
    has_read = message in dict(_reads(culprit))
    moves = list(_moves(own, culprit, anomaly.key))
    has_passed_over = any(before < offset < after for before, after in moves for offset in offsets)

    match anomaly.name.removeprefix("int-"):
        case "inconsistent-offsets":
            return message != other and offsets & _offsets(ops, other)
        case "duplicate":
            return len(offsets) > 1
        case "invented-message":
            return has_read and culprit.end and (writer is None or writer.invoke > culprit.end.index)
        case "aborted-read":
            return has_read and writer and writer.kind == "fail"
        case "precommitted-read":
            return has_read and writer is culprit
        case "lost-write" | "torn-transaction" if writer:
            commit = _commit_index(ops, writer)
            has_drained = culprit.f == "drain" and culprit.kind == "ok" and anomaly.key in culprit.argument
            return (has_passed_over and commit < NEVER) or (has_drained and not has_read and commit < culprit.invoke)
        case "poll-skip":
            return has_passed_over
        case "nonmonotonic-poll":
            return any(after <= before for before, after in moves)
        case "nonmonotonic-send":
            sent = [each for op in own if op.kind == "ok" or op is culprit for each in _sends(op)]
            is_sent_later = [each for each in sent if each in (message, other)] == [other, message]
            return is_sent_later and any(offset < earlier for earlier in _offsets(ops, other) for offset in offsets)
    return False


def verify_offsets(history: History, verdict: Verdict) -> Checks:
    """Check committed offsets as registers, one for each group and log.

    Certificates number the events of these registers: an event about two logs counts as two. An anomaly's certificate
    holds the fields of the register's anomaly.
    """
    ops = select(operations(history), "commit", "committed", kinds=["ok", "fail", "info"])
    owners = {event.index: op for op in ops for event in (op.begin, op.end) if event}
    parts = [(history.events[at], op, *log) for at, op in sorted(owners.items()) for log in enumerate(op.argument)]
    events = []
    for index, (event, op, nth, log) in enumerate(parts):
        f, offsets = ("write", op.argument) if op.f == "commit" else ("read", op.result if op.kind == "ok" else {})
        key = log if op.begin.key is None else [op.begin.key, log]
        events.append(replace(event, index=index, process=f"{op.invoke}/{nth}", f=f, key=key, value=offsets.get(log)))
    anomalies = tuple(replace(anomaly, **anomaly.certificate) for anomaly in verdict.anomalies)
    return verify_registers(History(Header(), events), replace(verdict, anomalies=anomalies))


verify_log = partial(_verify, _log_shows)
