"""Re-checks verdicts about Kafka-like logs.

Definition (docs/reference/logs-and-watches.md, after Jepsen's analysis of Redpanda 21.10.1, 2022). The history is valid
if some execution of a correct broker explains it. In such an execution:

1. each key is a log, to which a message is appended once, after its send began, at a higher offset than all before;
2. a send is acknowledged only after its messages are committed; with isolation, a transaction commits all its messages
   at once and after those that it read, and a failed send commits none;
3. a reader gets the next committed message after its position, and a drain gets all that were committed before it;
4. a consumer group passes no message that it neither read nor committed its way past, and its committed transactions
   process each message once, unless the group went back in between.

The certificate of a valid verdict is such an execution, and the verifier compares every answer with it:

    logs      for each key, [[offset, value, moment], …]: the message was committed just before the event `moment`
    order     the invocations of the operations that both read and send, each after those whose messages it read

For an anomaly, the raw events must show it at the operation that it blames, the `culprit`.
"""

from bisect import bisect_right
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from itertools import combinations, pairwise
from typing import Any, NamedTuple

from splitbrain.checkers.certificates import Checks
from splitbrain.checkers.certificates.events import NEVER, Operation, group, operations
from splitbrain.checkers.certificates.log_events import (
    GroupAct,
    Ops,
    collect_group_acts,
    end_of,
    find_promised_offsets,
    list_moves,
    list_reads,
    list_sends,
    message_of,
)
from splitbrain.harness.base.deadline import checkpoint, with_checkpoints
from splitbrain.harness.history import History
from splitbrain.harness.history.verdict import Anomaly, Verdict


def verify_log(history: History, verdict: Verdict) -> Checks:
    """Return one check for each anomaly, or one for the execution of a valid verdict."""
    is_isolated = "read-uncommitted" not in history.header.level

    def check_anomaly(anomaly: Anomaly) -> str:
        if _LogClaim(operations(history), anomaly, is_isolated=is_isolated).is_shown():
            return ""
        return f"{anomaly.name}: the events do not show it."

    def check_execution() -> str:
        execution = _BrokerExecution(operations(history), verdict.certificate, is_isolated=is_isolated)
        return next(execution.list_problems(), "")

    if verdict.anomalies:
        return [partial(check_anomaly, anomaly) for anomaly in verdict.anomalies]
    return [check_execution]


def _may_be_rewound(acts: Sequence[GroupAct], offset: int, first: Operation, second: Operation) -> bool:
    """Whether the group may have gone back to an offset while or between two transactions ran."""
    start = min(first.invoke, second.invoke)
    end = max(end_of(first), end_of(second))
    for act in acts:
        is_rewind = act.kind == "rewind" and act.offset <= offset and start < act.op.response
        if (is_rewind or act.kind == "roam") and act.op.invoke < end:
            return True
    return False


# ── a valid verdict ──────────────────────────────────────────────────────────────────────────────────────────────────


class _StoredMessage(NamedTuple):
    key: str
    offset: int
    moment: int


class _BrokerExecution:
    """Compares the events with the execution in a certificate.

    Attributes:
        offsets, moments: For each key, those of its messages, ascending.
        stored: The messages that the certificate has in a log. `check_log` fills it.
    """

    def __init__(self, ops: Ops, certificate: Mapping[str, Any], *, is_isolated: bool) -> None:
        self.ops = ops
        self.is_isolated = is_isolated
        self.logs: Mapping[str, Sequence[Any]] = certificate["logs"]
        self.ranks = {invoke: rank for rank, invoke in enumerate(certificate["order"])}
        self.sent = {op: list_sends(op) for op in with_checkpoints(ops)}
        self.writers = {message: op for op, messages in self.sent.items() for message in messages}
        self.offsets: dict[str, list[int]] = {}
        self.moments: dict[str, list[int]] = {}
        for key, log in self.logs.items():
            self.offsets[key] = [offset for offset, _, _ in log]
            self.moments[key] = sorted(moment for _, _, moment in log)
        self.stored: dict[bytes, _StoredMessage] = {}

    def list_problems(self) -> Iterator[str]:
        for key in self.logs:
            yield from self.check_log(key)
        for op in with_checkpoints(self.ops):
            yield from self.check_sends(op)
            yield from self.check_reads(op)
        for move in list_moves(self.ops):
            offsets = self.offsets[move.key]
            following = bisect_right(offsets, move.position)
            if following == len(offsets) or offsets[following] != move.offset:
                yield f"operation {move.op.invoke} did not get the next message of {move.key}."
        for (_, key), acts in collect_group_acts(self.ops).items():
            yield from self.check_group_progress(key, acts)
            yield from self.check_processing(key, acts)

    def list_stored_by(self, op: Operation) -> list[_StoredMessage]:
        return [self.stored[message] for message in self.sent[op] if message in self.stored]

    def check_log(self, key: str) -> Iterator[str]:
        """A message is appended after its send began and after those before it, and is committed after that."""
        appended_after = -1
        previous_offset = -1
        for offset, value, moment in with_checkpoints(self.logs[key]):
            message = message_of(key, value)
            appended_after = max(appended_after, self.writers[message].invoke)
            if offset <= previous_offset or moment <= appended_after or message in self.stored:
                yield f"offset {offset} of {key} cannot have been appended and committed as the certificate says."
            previous_offset = offset
            self.stored[message] = _StoredMessage(key=key, offset=offset, moment=moment)

    def check_sends(self, op: Operation) -> Iterator[str]:
        stored = self.list_stored_by(op)
        is_whole = len(stored) == len(self.sent[op])
        moments = {message.moment for message in stored}
        if op.kind == "ok" and (not is_whole or any(moment > op.response for moment in moments)):
            yield f"operation {op.invoke} was acknowledged before its messages were committed."
        if not stored:
            return
        if self.is_isolated and op.kind == "fail":
            yield f"operation {op.invoke} failed, but its messages are in a log."
        if self.is_isolated and op.f == "txn" and (not is_whole or len(moments) > 1):
            yield f"transaction {op.invoke} is not committed at once."
        for message, offset in find_promised_offsets(op).items():
            if message in self.stored and self.stored[message].offset != offset:
                yield f"operation {op.invoke} was told another offset."
        for offsets in group((message.key, message.offset) for message in stored).values():
            if offsets != sorted(offsets):
                yield f"the messages of operation {op.invoke} are out of order."

    def check_reads(self, op: Operation) -> Iterator[str]:
        own = self.list_stored_by(op)
        commits_after_reading = self.is_isolated and op.f == "txn" and bool(own)
        deadline = end_of(op)
        if commits_after_reading:
            deadline = min(deadline, own[0].moment)
        received = set()
        for message, offset in with_checkpoints(list_reads(op)):
            stored = self.stored[message]
            received.add(stored)
            if stored.offset != offset or stored.moment > deadline:
                yield f"operation {op.invoke} read a message that was not at offset {offset} then."
            # A writer without a rank read nothing, or else it fails this check itself.
            if commits_after_reading and self.ranks.get(self.writers[message].invoke, -1) >= self.ranks[op.invoke]:
                yield f"transaction {op.invoke} is committed before a message that it read."
        if op.f == "drain" and op.kind == "ok":
            for key in op.argument:
                due_count = bisect_right(self.moments.get(key, ()), op.invoke)
                received_count = sum(stored.key == key and stored.moment <= op.invoke for stored in received)
                if received_count != due_count:
                    yield f"drain {op.invoke} lacks a message of {key}."

    def check_group_progress(self, key: str, acts: Sequence[GroupAct]) -> Iterator[str]:
        """A group reads a message only after it has passed the one before, by reading it or by a jump."""
        readers_of = group((act.offset, act.op) for act in acts if act.kind == "read")
        # Each jump is (invocation, target), and passes the offsets below its target. The earliest is last.
        jumps = [(act.op.invoke, act.offset) for act in acts if act.kind == "commit"]
        jumps += [(act.op.invoke, NEVER) for act in acts if act.kind == "roam"]
        jumps.sort(reverse=True)
        # Invariant: `passed` is the earliest event at which the group can have passed all messages before `offset`.
        passed = -1
        for offset in with_checkpoints(self.offsets.get(key, ())):
            readers = readers_of.get(offset, ())
            if any(end_of(op) < passed for op in readers):
                yield f"a group read offset {offset} of {key} before it had passed the message before."
            first_read = min((op.invoke for op in readers), default=NEVER)
            passed = max(passed, first_read)
            while jumps:
                invoke, target = jumps[-1]
                if target > offset:
                    passed = min(passed, invoke)
                    break
                jumps.pop()

    def check_processing(self, key: str, acts: Sequence[GroupAct]) -> Iterator[str]:
        processed = [act for act in acts if act.kind == "process" and self.is_committed(act.op)]
        rewinds = [act for act in acts if act.kind in ("rewind", "roam")]
        for offset, transactions in group((act.offset, act.op) for act in processed).items():
            for first, second in combinations(transactions, 2):
                checkpoint()
                if not _may_be_rewound(rewinds, offset, first, second):
                    yield f"transactions {first.invoke} and {second.invoke} both processed offset {offset} of {key}."

    def is_committed(self, op: Operation) -> bool:
        return op.kind == "ok" or (self.is_isolated and bool(self.list_stored_by(op)))


# ── anomalies ────────────────────────────────────────────────────────────────────────────────────────────────────────


def _has_read(op: Operation, message: bytes) -> bool:
    return any(read == message for read, _ in list_reads(op))


class _LogClaim:
    """An anomaly, with all operations. docs/reference/logs-and-watches.md has a sentence for each rule."""

    def __init__(self, ops: Ops, anomaly: Anomaly, *, is_isolated: bool) -> None:
        self.ops = ops
        self.anomaly = anomaly
        self.key = anomaly.key
        self.is_isolated = is_isolated
        [self.culprit] = (op for op in ops if op.invoke == anomaly.culprit)
        self.same_process = [op for op in ops if op.begin.process == self.culprit.begin.process]

    def is_shown(self) -> bool:
        certificate = self.anomaly.certificate
        if self.anomaly.name == "circular-read":
            return self._is_cycle(certificate["chain"])
        if self.anomaly.name == "processed-twice":
            return self._is_processed_twice(certificate["offset"])

        # The certificate names a message, and for some rules another.
        message = message_of(self.key, certificate["values"][0])
        other = message_of(self.key, certificate["values"][-1])
        offsets = self._find_offsets(message)
        writer = next((op for op in self.ops if message in list_sends(op)), None)
        is_read = _has_read(self.culprit, message)
        moves = [move for move in list_moves(self.same_process) if move.op is self.culprit and move.key == self.key]
        is_passed_over = any(move.position < offset < move.offset for move in moves for offset in offsets)

        match self.anomaly.name.removeprefix("int-"):
            case "inconsistent-offsets":
                return message != other and not offsets.isdisjoint(self._find_offsets(other))
            case "duplicate":
                return len(offsets) > 1
            case "invented-message":
                return is_read and (writer is None or writer.invoke > end_of(self.culprit))
            case "aborted-read":
                return is_read and writer is not None and writer.kind == "fail"
            case "precommitted-read":
                return is_read and writer is self.culprit
            case "lost-write" | "torn-transaction" if writer is not None:
                committed_by = self._find_proof_of_commit(message)
                if is_passed_over and committed_by != NEVER:
                    return True
                return self._is_drain_of_key() and not is_read and committed_by < self.culprit.invoke
            case "poll-skip":
                return is_passed_over
            case "group-skip":
                return any(self._is_skipped_by_group(offset) for offset in offsets)
            case "nonmonotonic-poll":
                return any(move.offset <= move.position for move in moves)
            case "nonmonotonic-send":
                return self._are_sent_in_order(other, message) and self._is_below(offsets, other)
            case "offset-goes-back":
                is_sent_later = writer is self.culprit and self._find_proof_of_commit(other) < self.culprit.invoke
                return is_sent_later and self._is_below(offsets, other)
        return False

    def _is_drain_of_key(self) -> bool:
        return self.culprit.f == "drain" and self.culprit.kind == "ok" and self.key in self.culprit.argument

    def _are_sent_in_order(self, first: bytes, then: bytes) -> bool:
        """Whether the culprit's process sent each once, in this order, in acknowledged operations or in the culprit."""
        sent: list[bytes] = []
        for op in self.same_process:
            if op.kind == "ok" or op is self.culprit:
                sent += [message for message in list_sends(op) if message in (first, then)]
        return sent == [first, then]

    def _is_below(self, offsets: set[int], other: bytes) -> bool:
        """Whether one of the offsets is below one of the other message."""
        other_offsets = self._find_offsets(other)
        return bool(offsets and other_offsets) and min(offsets) < max(other_offsets)

    def _find_offsets(self, message: bytes) -> set[int]:
        """All offsets at which a message was read, and the one that its send was told, if it is surely committed."""
        offsets: set[int] = set()
        for op in with_checkpoints(self.ops):
            offsets |= {offset for read, offset in list_reads(op) if read == message}
        for op in with_checkpoints(self.ops):
            promised = find_promised_offsets(op).get(message)
            if promised is None:
                continue
            if offsets or op.kind == "ok" or self._find_proof_of_commit(message) != NEVER:
                return offsets | {promised}
        return offsets

    def _find_proof_of_commit(self, message: bytes) -> int:
        """The first event that proves a message's commit; NEVER if none does.

        That is an acknowledgement or a read of the message. With isolation, it is also what proves the commit of
        another message of its transaction, or of a transaction that read it.
        """
        writers = {sent: op for op in self.ops for sent in list_sends(op)}
        readers_of = group((read, op) for op in with_checkpoints(self.ops) for read, _ in list_reads(op))
        first = NEVER
        queue = [message]  # the messages whose commit implies that of `message`; it grows during the loop
        queued = {message}
        for current in queue:
            writer = writers[current]
            readers = readers_of.get(current, [])
            if writer.kind == "ok":
                first = min(first, writer.response)
            for reader in readers:
                first = min(first, end_of(reader))
            for op in (writer, *readers):
                if self.is_isolated and op.f == "txn" and op.invoke < first:
                    queue += [sent for sent in list_sends(op) if sent not in queued]
                    queued.update(list_sends(op))
        return first

    def _is_cycle(self, indices: Sequence[int]) -> bool:
        """Whether each operation read from the one before, and the first is the last or began after its end."""
        chain = [op for index in indices for op in self.ops if op.invoke == index]
        if chain[-1] is not self.culprit or len(chain) < 2:
            return False
        if chain[0] is not self.culprit and chain[0].invoke < end_of(self.culprit):
            return False
        for writer, reader in pairwise(chain):
            if not any(_has_read(reader, message) for message in list_sends(writer)):
                return False
        return True

    def _list_acts_of_group(self, kind: str) -> list[GroupAct]:
        """The acts in the anomaly's log of the group for which the culprit has an act of this kind."""
        for (_, key), acts in collect_group_acts(self.ops).items():
            if key == self.key and any(act.kind == kind and act.op is self.culprit for act in acts):
                return acts
        return []

    def _is_skipped_by_group(self, skipped: int) -> bool:
        """Whether the culprit read beyond an offset that nothing had moved its group past."""
        acts = [act for act in self._list_acts_of_group("read") if act.op.invoke < end_of(self.culprit)]
        for act in acts:
            has_read = act.kind == "read" and act.offset == skipped
            has_jumped = act.kind == "commit" and act.offset > skipped
            if has_read or has_jumped or act.kind == "roam":
                return False
        return any(act.kind == "read" and act.op is self.culprit and act.offset > skipped for act in acts)

    def _is_processed_twice(self, offset: int) -> bool:
        """Whether the two transactions of the anomaly were committed, and processed one offset for one group."""
        acts = self._list_acts_of_group("process")
        processors = [act.op for act in acts if act.kind == "process" and act.offset == offset]
        committed = [op for op in processors if op.invoke in self.anomaly.ops and self._is_surely_committed(op)]
        return len(committed) == 2 and not _may_be_rewound(acts, offset, *committed)

    def _is_surely_committed(self, txn: Operation) -> bool:
        if txn.kind == "ok":
            return True
        sent = list_sends(txn)
        return self.is_isolated and bool(sent) and self._find_proof_of_commit(sent[0]) != NEVER
