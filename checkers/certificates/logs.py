"""Re-checks verdicts about logs. docs/logs-and-watches.md defines the rules.

The certificate of a valid verdict is an execution:

    logs      for each key, [[offset, value, moment], …]: the message was committed just before the event `moment`
    order     the invocations of the operations that both read and send, each after those whose messages it read

The verifier compares every answer with it. For an anomaly, the raw events must show it at the operation that it blames,
the `culprit`. A message is the JSON text of [key, value].
"""

from bisect import bisect_right
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from itertools import combinations, pairwise
from operator import itemgetter
from typing import Any, NamedTuple

from msgspec.structs import replace

from splitbrain.checkers.certificates import Checks
from splitbrain.checkers.certificates.events import NEVER, Operation, group, json_of, operations
from splitbrain.checkers.certificates.registers import verify_registers
from splitbrain.harness.base.deadline import checkpoint, with_checkpoints
from splitbrain.harness.history import Header, History
from splitbrain.harness.history.verdict import Anomaly, Verdict

Ops = Sequence[Operation]


def verify_log(history: History, verdict: Verdict) -> Checks:
    """Return one check for each anomaly, or one for the execution of a valid verdict."""
    is_isolated = "read-uncommitted" not in history.header.level

    def check_anomaly(anomaly: Anomaly) -> str:
        is_shown = _shows(operations(history), anomaly, is_isolated=is_isolated)
        return "" if is_shown else f"{anomaly.name}: the events do not show it."

    def check_execution() -> str:
        execution = _Execution(operations(history), verdict.certificate, is_isolated=is_isolated)
        return next(execution.list_problems(), "")

    return [partial(check_anomaly, anomaly) for anomaly in verdict.anomalies] or [check_execution]


# ── reading the events ───────────────────────────────────────────────────────────────────────────────────────────────


def _steps(value: Any, *words: str) -> list[Any]:
    """Select the steps that begin with one of `words` and have arguments, such as ["send", key, value]."""
    steps = [step for step in value or () if isinstance(step, list) and len(step) > 1]
    return [step for step in steps if step[0] in words and step[1] is not None]


def _answer(op: Operation) -> Any:
    """The steps of an operation's answer. A drain counts as one poll."""
    if op.f == "drain":
        return [["poll", op.result]] if isinstance(op.result, dict) else []
    return op.result if op.f in ("send", "poll", "txn") and isinstance(op.result, list) else []


def _records(op: Operation) -> list[tuple[str, int, Any]]:
    """(key, offset, value) of all that an operation read."""
    polls = [logs for _, logs in _steps(_answer(op), "poll")]
    return [(key, offset, value) for logs in polls for key in logs for offset, value in logs[key]]


def _reads(op: Operation) -> list[tuple[bytes, int]]:
    """The messages that an operation read, with their offsets."""
    return [(json_of([key, value]), offset) for key, offset, value in _records(op)]


def _sends(op: Operation) -> list[bytes]:
    steps = _steps(op.argument, "send") if op.f in ("send", "poll", "txn") else []
    return [json_of([key, value]) for _, key, value in steps]


def _promises(op: Operation) -> dict[bytes, int]:
    """The offsets in the answers to an operation's sends, which are ["send", key, [offset, value]]."""
    if op.kind != "ok" and op.result == op.argument:
        return {}
    answers = [(key, *record) for _, key, record in _steps(_answer(op), "send") if isinstance(record, list)]
    return {json_of([key, value]): offset for key, offset, value in answers if offset is not None}


def _commits(op: Operation) -> dict[str, int]:
    """The offsets that an operation commits for its group."""
    if op.f == "commit":
        return dict(op.argument)
    steps = _steps([*op.argument, *_answer(op)], "commit") if op.f == "txn" else []
    return {key: offset for _, offsets in steps for key, offset in offsets.items()}


def _end(op: Operation) -> int:
    return op.end.index if op.end else NEVER


def _list_moves(ops: Ops) -> Iterator[tuple[Operation, str, int, int]]:
    """Yield (operation, key, position, offset) for each record that was read from a known position.

    A position is the offset just before the one that the reader wants next.
    """
    positions: dict[Any, dict[str, int]] = {}
    for op, subscription in _with_subscriptions(ops):
        kept = positions.setdefault(op.begin.process, {})
        if subscription:
            kept.clear()
        if op.f == "assign" and op.kind == "ok":
            sought = {key: start - 1 for key, start in op.argument.items() if start is not None}
            positions[op.begin.process] = {key: kept[key] for key in op.argument if key in kept} | sought
        moving = kept
        if op.f == "drain":
            moving = dict.fromkeys(op.argument, -1)
        elif op.kind == "fail":
            moving = dict(kept)
        for word, logs in _steps(_answer(op), "poll", "rebalance"):
            for key in logs:
                if word == "rebalance":
                    kept.pop(key, None)
                    moving.pop(key, None)
                    continue
                for offset, _ in logs[key]:
                    if key in moving:
                        yield op, key, moving[key], offset
                    moving[key] = offset
        if op.kind == "info":
            kept.clear()


def _with_subscriptions(ops: Ops) -> Iterator[tuple[Operation, Operation | None]]:
    """Yield each operation with the subscription that its process had when it began."""
    subscriptions: dict[Any, Operation | None] = {}
    for op in with_checkpoints(ops):
        yield op, subscriptions.get(op.begin.process)
        if op.f in ("subscribe", "assign") and op.kind == "ok":
            subscriptions[op.begin.process] = op if op.f == "subscribe" else None


def _name_group(op: Operation, subscription: Operation | None) -> Any:
    """The group for which an operation commits, or whose offsets it asks for."""
    return subscription.begin.key if subscription and op.begin.key is None else op.begin.key


class _Act(NamedTuple):
    """What an operation did for a group in one log.

    Attributes:
        kind: "read", by a member; "process", for a message that a transaction would commit; "commit", which may pass
            messages; "rewind", which may reopen some; "roam", for a member that may do both at any time.
    """

    kind: str
    op: Operation
    offset: int = 0


def _list_acts(ops: Ops) -> Iterator[tuple[tuple[bytes, str], _Act]]:
    """Yield ((group, key), act) for the operations that did not fail."""
    for op, subscription in _with_subscriptions(ops):
        if op.kind == "fail" or op.f == "drain":
            continue
        if op.f == "subscribe" and op.kind == "ok" and isinstance(op.argument, dict):
            yield from (((op.key, key), _Act("roam", op)) for key, start in op.argument.items() if start is None)
        read = group((key, offset) for key, offset, _ in _records(op))
        name = json_of(_name_group(op, subscription))
        commits = _commits(op)
        for key, offset in commits.items():
            if key not in read:
                yield (name, key), _Act("rewind", op, offset)
            if not subscription or key not in read or offset > max(read[key]) + 1:
                yield (name, key), _Act("commit", op, offset)
        for key, offsets in read.items():
            for offset in set(offsets):
                if subscription:
                    yield (subscription.key, key), _Act("read", op, offset)
                if op.f == "txn" and (offset < commits.get(key, 0) or (subscription and not commits)):
                    yield (name, key), _Act("process", op, offset)


def _is_rewound(acts: Sequence[_Act], offset: int, first: Operation, second: Operation) -> bool:
    """Whether the group may have gone back to an offset while or between two transactions ran."""
    start = min(first.invoke, second.invoke)
    end = max(_end(first), _end(second))
    for act in acts:
        is_rewind = act.kind == "rewind" and act.offset <= offset and start < act.op.response
        if (is_rewind or act.kind == "roam") and act.op.invoke < end:
            return True
    return False


# ── a valid verdict ──────────────────────────────────────────────────────────────────────────────────────────────────


class _Entry(NamedTuple):
    key: str
    offset: int
    moment: int


class _Execution:
    """Compares the events with the execution in a certificate."""

    def __init__(self, ops: Ops, certificate: Mapping[str, Any], *, is_isolated: bool) -> None:
        self.ops = ops
        self.is_isolated = is_isolated
        self.logs: Mapping[str, Sequence[Any]] = certificate["logs"]
        self.ranks = {invoke: rank for rank, invoke in enumerate(certificate["order"])}
        self.sent = {op: _sends(op) for op in with_checkpoints(ops)}
        self.writers = {message: op for op, messages in self.sent.items() for message in messages}
        self.offsets = {key: [offset for offset, _, _ in log] for key, log in self.logs.items()}
        self.moments = {key: sorted(moment for _, _, moment in log) for key, log in self.logs.items()}
        self.entries: dict[bytes, _Entry] = {}

    def list_problems(self) -> Iterator[str]:
        for key in self.logs:
            yield from self.check_log(key)
        for op in with_checkpoints(self.ops):
            yield from self.check_sends(op)
            yield from self.check_reads(op)
        for op, key, position, offset in _list_moves(self.ops):
            index = bisect_right(self.offsets[key], position)
            if self.offsets[key][index : index + 1] != [offset]:
                yield f"operation {op.invoke} did not get the next message of {key}."
        for (_, key), acts in group(_list_acts(self.ops)).items():
            yield from self.check_frontier(key, acts)
            yield from self.check_processing(key, acts)

    def check_log(self, key: str) -> Iterator[str]:
        """A message is appended after its send began and after those before it, and is committed after that."""
        appended = -1
        last = -1
        for offset, value, moment in with_checkpoints(self.logs[key]):
            message = json_of([key, value])
            appended = max(appended, self.writers[message].invoke)
            if offset <= last or moment <= appended or message in self.entries:
                yield f"offset {offset} of {key} cannot have been appended and committed as the certificate says."
            last = offset
            self.entries[message] = _Entry(key, offset, moment)

    def check_sends(self, op: Operation) -> Iterator[str]:
        stored = [self.entries[message] for message in self.sent[op] if message in self.entries]
        is_whole = len(stored) == len(self.sent[op])
        if op.kind == "ok" and not (is_whole and all(entry.moment <= op.response for entry in stored)):
            yield f"operation {op.invoke} was acknowledged before its messages were committed."
        if not stored:
            return
        if self.is_isolated and op.kind == "fail":
            yield f"operation {op.invoke} failed, but its messages are in a log."
        if self.is_isolated and op.f == "txn" and not (is_whole and len({entry.moment for entry in stored}) == 1):
            yield f"transaction {op.invoke} is not committed at once."
        for message, offset in _promises(op).items():
            if message in self.entries and self.entries[message].offset != offset:
                yield f"operation {op.invoke} was told another offset."
        for offsets in group((entry.key, entry.offset) for entry in stored).values():
            if offsets != sorted(offsets):
                yield f"the messages of operation {op.invoke} are out of order."

    def check_reads(self, op: Operation) -> Iterator[str]:
        own = [self.entries[message] for message in self.sent[op] if message in self.entries]
        is_relay = self.is_isolated and op.f == "txn" and bool(own)
        deadline = min(_end(op), own[0].moment) if is_relay else _end(op)
        got = set()
        for message, offset in with_checkpoints(_reads(op)):
            entry = self.entries[message]
            got.add(entry)
            if entry.offset != offset or entry.moment > deadline:
                yield f"operation {op.invoke} read a message that was not at offset {offset} then."
            # A writer without a rank read nothing, or else it fails this check itself.
            if is_relay and self.ranks.get(self.writers[message].invoke, -1) >= self.ranks[op.invoke]:
                yield f"transaction {op.invoke} is committed before a message that it read."
        for key in op.argument if (op.f, op.kind) == ("drain", "ok") else ():
            due = bisect_right(self.moments.get(key, ()), op.invoke)
            if sum(entry.key == key and entry.moment <= op.invoke for entry in got) != due:
                yield f"drain {op.invoke} lacks a message of {key}."

    def check_frontier(self, key: str, acts: Sequence[_Act]) -> Iterator[str]:
        """Find the earliest event at which the group can have passed each message; no later one is read before it."""
        reads = group((act.offset, act.op) for act in acts if act.kind == "read")
        jumps = [(act.op.invoke, act.offset) for act in acts if act.kind == "commit"]
        jumps += [(act.op.invoke, NEVER) for act in acts if act.kind == "roam"]
        jumps.sort(reverse=True)
        passed = -1
        for offset in with_checkpoints(self.offsets.get(key, ())):
            readers = reads.get(offset, ())
            if any(_end(op) < passed for op in readers):
                yield f"a group read offset {offset} of {key} before it had passed the message before."
            passed = max(passed, min((op.invoke for op in readers), default=NEVER))
            while jumps and jumps[-1][1] <= offset:
                jumps.pop()
            if jumps:
                passed = min(passed, jumps[-1][0])

    def check_processing(self, key: str, acts: Sequence[_Act]) -> Iterator[str]:
        reads = [act for act in acts if act.kind == "process" and self.is_committed(act.op)]
        others = [act for act in acts if act.kind in ("rewind", "roam")]
        for offset, transactions in group((act.offset, act.op) for act in reads).items():
            for first, second in combinations(transactions, 2):
                checkpoint()
                if not _is_rewound(others, offset, first, second):
                    yield f"transactions {first.invoke} and {second.invoke} both processed offset {offset} of {key}."

    def is_committed(self, op: Operation) -> bool:
        return op.kind == "ok" or (self.is_isolated and any(message in self.entries for message in self.sent[op]))


# ── anomalies ────────────────────────────────────────────────────────────────────────────────────────────────────────


def _reads_from(reader: Operation, writer: Operation) -> bool:
    return not dict(_reads(reader)).keys().isdisjoint(_sends(writer))


def _offsets(ops: Ops, wanted: bytes, *, is_isolated: bool) -> set[int]:
    """All offsets at which a message was read, and the one that its send was told, if it is known to be committed."""
    read = {offset for op in with_checkpoints(ops) for message, offset in _reads(op) if message == wanted}
    for op in with_checkpoints(ops):
        promised = _promises(op).get(wanted)
        if promised is None:
            continue
        if read or op.kind == "ok" or _commit_index(ops, wanted, is_isolated=is_isolated) < NEVER:
            return read | {promised}
    return read


def _commit_index(ops: Ops, message: bytes, *, is_isolated: bool) -> int:
    """The first event that proves a message's commit; NEVER if none does.

    That is an acknowledgement or a read of the message. With isolation, it is also what proves the commit of another
    message of its transaction, or of a transaction that read it.
    """
    writers = {sent: op for op in ops for sent in _sends(op)}
    readers = group((read, op) for op in with_checkpoints(ops) for read, _ in _reads(op))
    first = NEVER
    proofs = [message]
    seen = {message}
    for proof in proofs:
        writer = writers[proof]
        if writer.kind == "ok":
            first = min(first, writer.response)
        first = min([first, *map(_end, readers.get(proof, ()))])
        for op in [writer, *readers.get(proof, ())]:
            if is_isolated and op.f == "txn" and op.invoke < first:
                proofs += [sent for sent in _sends(op) if sent not in seen]
                seen.update(_sends(op))
    return first


def _is_cycle(chain: Ops, culprit: Operation) -> bool:
    """Whether each operation read from the one before, and the first is the last or began after the last had ended."""
    is_closed = chain[-1] is culprit and (chain[0] is culprit or _end(culprit) < chain[0].invoke)
    return len(chain) > 1 and is_closed and all(_reads_from(reader, writer) for writer, reader in pairwise(chain))


def _list_group_acts(ops: Ops, op: Operation, kind: str, key: str) -> list[_Act]:
    """The acts in a log of the group for which an operation has an act of this kind."""
    for (_, log), acts in group(_list_acts(ops)).items():
        if log == key and any(act.kind == kind and act.op is op for act in acts):
            return acts
    return []


def _shows_group_skip(ops: Ops, culprit: Operation, key: str, skipped: int) -> bool:
    """Whether the culprit read beyond an offset that nothing had moved its group past."""
    acts = [act for act in _list_group_acts(ops, culprit, "read", key) if act.op.invoke < _end(culprit)]
    for act in acts:
        if act.kind == "roam" or (act.kind, act.offset) == ("read", skipped):
            return False
        if act.kind == "commit" and act.offset > skipped:
            return False
    return any(act.kind == "read" and act.op is culprit and act.offset > skipped for act in acts)


def _shows_repeat(ops: Ops, culprit: Operation, anomaly: Anomaly, *, is_isolated: bool) -> bool:
    """Whether the two transactions of the anomaly were committed, and processed one offset for one group."""
    offset = anomaly.certificate["offset"]
    acts = _list_group_acts(ops, culprit, "process", anomaly.key)
    reads = [act for act in acts if act.kind == "process" and act.offset == offset]
    committed = []
    for op in (act.op for act in reads if act.op.invoke in anomaly.ops):
        proofs = _sends(op)[:1] if is_isolated else []
        if op.kind == "ok" or any(_commit_index(ops, sent, is_isolated=True) < NEVER for sent in proofs):
            committed.append(op)
    return len(committed) == 2 and not _is_rewound(acts, offset, *committed)


def _shows(ops: Ops, anomaly: Anomaly, *, is_isolated: bool) -> object:
    """Whether the events show an anomaly. Its certificate names a message, and for some rules another."""
    [culprit] = (op for op in ops if op.invoke == anomaly.culprit)
    if anomaly.name == "circular-read":
        return _is_cycle([op for index in anomaly.certificate["chain"] for op in ops if op.invoke == index], culprit)
    if anomaly.name == "processed-twice":
        return _shows_repeat(ops, culprit, anomaly, is_isolated=is_isolated)

    own = [op for op in ops if op.begin.process == culprit.begin.process]
    message, other = (json_of([anomaly.key, anomaly.certificate["values"][index]]) for index in (0, -1))
    offsets = _offsets(ops, message, is_isolated=is_isolated)
    others = offsets if other == message else _offsets(ops, other, is_isolated=is_isolated)
    writer = next((op for op in ops if message in _sends(op)), None)
    has_read = message in dict(_reads(culprit))
    moves = [move[2:] for move in _list_moves(own) if move[:2] == (culprit, anomaly.key)]
    has_passed_over = any(before < offset < after for before, after in moves for offset in offsets)

    match anomaly.name.removeprefix("int-"):
        case "inconsistent-offsets":
            return message != other and offsets & others
        case "duplicate":
            return len(offsets) > 1
        case "invented-message":
            return has_read and (writer is None or writer.invoke > _end(culprit))
        case "aborted-read":
            return has_read and writer and writer.kind == "fail"
        case "precommitted-read":
            return has_read and writer is culprit
        case "lost-write" | "torn-transaction" if writer:
            commit = _commit_index(ops, message, is_isolated=is_isolated)
            has_drained = culprit.f == "drain" and culprit.kind == "ok" and anomaly.key in culprit.argument
            return (has_passed_over and commit < NEVER) or (has_drained and not has_read and commit < culprit.invoke)
        case "poll-skip":
            return has_passed_over
        case "group-skip":
            return any(_shows_group_skip(ops, culprit, anomaly.key, offset) for offset in offsets)
        case "nonmonotonic-poll":
            return any(after <= before for before, after in moves)
        case "nonmonotonic-send":
            sent = [each for op in own if op.kind == "ok" or op is culprit for each in _sends(op)]
            is_sent_later = [each for each in sent if each in (message, other)] == [other, message]
            return is_sent_later and any(offset < earlier for earlier in others for offset in offsets)
        case "offset-goes-back":
            is_sent_later = writer is culprit and _commit_index(ops, other, is_isolated=is_isolated) < culprit.invoke
            return is_sent_later and any(offset < earlier for earlier in others for offset in offsets)
    return False


# ── committed offsets ────────────────────────────────────────────────────────────────────────────────────────────────


def verify_offsets(history: History, verdict: Verdict) -> Checks:
    """Check committed offsets as registers, one for each group and log.

    Certificates number the events of these registers: an event about two logs counts as two, in the order of their
    keys. An anomaly's certificate holds the fields of the register's anomaly.
    """
    named = [(op, _name_group(op, subscription)) for op, subscription in _with_subscriptions(operations(history))]
    parts = []
    for op, name in named:
        f = "write"
        offsets: Mapping[str, Any] = _commits(op)
        if (op.f, op.kind) == ("committed", "ok"):
            f = "read"
            offsets = {log: op.result.get(log) for log in op.argument}
        for event in filter(None, (op.begin, op.end)):
            for log in sorted(offsets):
                key = log if name is None else [name, log]
                value = None if f == "read" and event is op.begin else offsets[log]
                parts.append((event.index, replace(event, process=f"{op.invoke}/{log}", f=f, key=key, value=value)))
    events = [replace(event, index=index) for index, (_, event) in enumerate(sorted(parts, key=itemgetter(0)))]
    anomalies = tuple(replace(anomaly, **anomaly.certificate) for anomaly in verdict.anomalies)
    return verify_registers(History(Header(), events), replace(verdict, anomalies=anomalies))
