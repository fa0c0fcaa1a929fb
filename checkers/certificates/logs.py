"""Verifies verdicts about Kafka-like logs.

Definition (docs/reference/logs-and-watches.md, after Jepsen's analysis of Redpanda 21.10.1, 2022). The history is valid
if some execution of a correct broker explains it. In such an execution:

1. each key is a log, to which a message is appended once, after its send began, at a higher offset than all before;
2. a send is acknowledged only after its messages are committed, in the order and at the offsets of its response;
3. with isolation, a failed send commits nothing, and a transaction commits all its messages atomically, after
   those that it read. Every level but read-uncommitted has isolation;
4. a read returns only committed messages, at their offsets, and a drain returns all that were committed before it;
5. a reader gets the next message after its position: the offset that it read last, or just before the one it sought;
6. a consumer group skips a message only by a jump: it commits a later offset, or has a member that may seek;
7. the committed transactions of a group process each message once, unless the group may have gone back in between.

`log_events.GroupAction` says which operations count as a group's commits, seeks and moves back.

The certificate of a valid verdict is such an execution, and the verifier compares every response with it:

    logs      for each key, [[offset, value, commit_index], …]: each message was committed just before that event
    order     the invocations of the operations that both read and send, each after those whose messages it read

`log_anomalies` has the rules for anomalies.
"""

from bisect import bisect_right
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from itertools import combinations
from typing import Any, Final, NamedTuple

from splitbrain.base.deadline import check_deadline, with_deadline_checks
from splitbrain.checkers.certificates import Checks
from splitbrain.checkers.certificates.events import NEVER, Operation, group, operations
from splitbrain.checkers.certificates.log_anomalies import check_log_anomaly
from splitbrain.checkers.certificates.log_events import (
    GroupAction,
    Ops,
    collect_group_actions,
    end_of,
    find_acknowledged_offsets,
    list_moves,
    list_reads,
    list_sends,
    may_be_rewound,
    message_of,
)
from splitbrain.history import History
from splitbrain.verdicts.verdict import Anomaly, Verdict

_BEYOND_ALL_OFFSETS: Final = 1 << 63


def verify_log(history: History, verdict: Verdict) -> Checks:
    """Return one check for each anomaly, or one for the execution of a valid verdict."""
    is_isolated = "read-uncommitted" not in history.header.level

    def check_anomaly(anomaly: Anomaly) -> str:
        return check_log_anomaly(operations(history), anomaly, is_isolated=is_isolated)

    def check_execution() -> str:
        execution = _BrokerExecution(operations(history), verdict.certificate, is_isolated=is_isolated)
        return next(execution.list_problems(), "")

    if verdict.anomalies:
        return [partial(check_anomaly, anomaly) for anomaly in verdict.anomalies]
    return [check_execution]


class _StoredMessage(NamedTuple):
    key: str
    offset: int
    commit_index: int


class _GroupJump(NamedTuple):
    """From the event `invoke` on, a group may have skipped the offsets below `target`."""

    invoke: int
    target: int


class _BrokerExecution:
    """Compares the events with the execution in a certificate.

    Attributes:
        offsets, commit_indices: The offsets and the commit times of each key's messages, ascending.
        stored: The messages that the certificate has in a log. `check_log` fills it.
    """

    def __init__(self, ops: Ops, certificate: Mapping[str, Any], *, is_isolated: bool) -> None:
        self.ops = ops
        self.is_isolated = is_isolated
        self.logs: Mapping[str, Sequence[Any]] = certificate["logs"]
        self.ranks = {invoke: rank for rank, invoke in enumerate(certificate["order"])}
        self.sent = {op: list_sends(op) for op in with_deadline_checks(ops)}
        self.writers = {message: op for op, messages in self.sent.items() for message in messages}
        self.offsets: dict[str, list[int]] = {}
        self.commit_indices: dict[str, list[int]] = {}
        for key, log in self.logs.items():
            self.offsets[key] = [offset for offset, _, _ in log]
            self.commit_indices[key] = sorted(commit_index for _, _, commit_index in log)
        self.stored: dict[bytes, _StoredMessage] = {}

    def list_problems(self) -> Iterator[str]:
        for key in self.logs:
            yield from self.check_log(key)
        for op in with_deadline_checks(self.ops):
            yield from self.check_sends(op)
            yield from self.check_isolated_sends(op)
            yield from self.check_reads(op)
        yield from self.check_next_messages()
        for (_, key), actions in collect_group_actions(self.ops).items():
            yield from self.check_group_progress(key, actions)
            yield from self.check_processing(key, actions)

    def list_stored_by(self, op: Operation) -> list[_StoredMessage]:
        return [self.stored[message] for message in self.sent[op] if message in self.stored]

    def check_log(self, key: str) -> Iterator[str]:
        """Clause 1. A message is appended after its own send and all earlier sends began, and committed after that."""
        appended_after = -1
        previous_offset = -1
        for offset, value, commit_index in with_deadline_checks(self.logs[key]):
            message = message_of(key, value)
            appended_after = max(appended_after, self.writers[message].invoke)
            if offset <= previous_offset or commit_index <= appended_after or message in self.stored:
                yield f"offset {offset} of {key} cannot have been appended and committed as the certificate says."
            previous_offset = offset
            self.stored[message] = _StoredMessage(key=key, offset=offset, commit_index=commit_index)

    def check_sends(self, op: Operation) -> Iterator[str]:
        """Clause 2."""
        stored = self.list_stored_by(op)
        are_all_stored = len(stored) == len(self.sent[op])
        if op.kind == "ok" and (not are_all_stored or any(message.commit_index > op.response for message in stored)):
            yield f"operation {op.invoke} was acknowledged before its messages were committed."
        if not stored:
            return
        for message, offset in find_acknowledged_offsets(op).items():
            if message in self.stored and self.stored[message].offset != offset:
                claimed = self.stored[message].offset
                yield f"operation {op.invoke} was acknowledged with offset {offset}, but the certificate has {claimed}."
        for offsets in group((message.key, message.offset) for message in stored).values():
            if offsets != sorted(offsets):
                yield f"the messages of operation {op.invoke} are out of order."

    def check_isolated_sends(self, op: Operation) -> Iterator[str]:
        """Clause 3."""
        stored = self.list_stored_by(op)
        if not self.is_isolated or not stored:
            return
        if op.kind == "fail":
            yield f"operation {op.invoke} failed, but its messages are in a log."
        if op.f != "txn":
            return
        commit_indices = {message.commit_index for message in stored}
        if len(stored) != len(self.sent[op]) or len(commit_indices) > 1:
            yield f"transaction {op.invoke} is not committed atomically."
        for message, _ in with_deadline_checks(list_reads(op)):
            # `ranks` orders commits at the same event. A writer without a rank read nothing, or fails this check.
            writer_rank = self.ranks.get(self.writers[message].invoke, -1)
            if self.stored[message].commit_index > stored[0].commit_index or writer_rank >= self.ranks[op.invoke]:
                yield f"transaction {op.invoke} is committed before a message that it read."

    def check_reads(self, op: Operation) -> Iterator[str]:
        """Clause 4."""
        end = end_of(op)
        received = set()
        for message, offset in with_deadline_checks(list_reads(op)):
            stored = self.stored[message]
            received.add(stored)
            if stored.offset != offset or stored.commit_index > end:
                yield f"operation {op.invoke} read a message that was not at offset {offset} then."
        if op.f == "drain" and op.kind == "ok":
            for key in op.argument:
                due_count = bisect_right(self.commit_indices.get(key, ()), op.invoke)
                received_count = sum(stored.key == key and stored.commit_index <= op.invoke for stored in received)
                if received_count != due_count:
                    yield f"drain {op.invoke} lacks a message of {key}."

    def check_next_messages(self) -> Iterator[str]:
        """Clause 5."""
        for move in list_moves(self.ops):
            offsets = self.offsets[move.key]
            following = bisect_right(offsets, move.position)
            if following == len(offsets) or offsets[following] != move.offset:
                yield f"operation {move.op.invoke} did not get the next message of {move.key}."

    def check_group_progress(self, key: str, actions: Sequence[GroupAction]) -> Iterator[str]:
        """Clause 6. A group reads a message only after it has passed all earlier ones, by reads or by a jump.

        Example: a log has the offsets 0, 1 and 2. A read of 0 begins at event 10, 1 is never read, and a commit of
        offset 2 begins at event 30. The group can have passed 0 at event 10, and 1 at event 30. So a read of 2 must end
        after event 30.
        """
        readers_of = group((action.offset, action.op) for action in actions if action.kind == "read")
        jumps = [
            _GroupJump(invoke=action.op.invoke, target=action.offset) for action in actions if action.kind == "commit"
        ]
        jumps += [
            _GroupJump(invoke=action.op.invoke, target=_BEYOND_ALL_OFFSETS)
            for action in actions
            if action.kind == "seek"
        ]
        jumps.sort(reverse=True)  # the earliest is last

        # Invariant: `passed` is the earliest event at which the group can have passed all messages before `offset`.
        passed = -1
        for offset in with_deadline_checks(self.offsets.get(key, ())):
            readers = readers_of.get(offset, ())
            if any(end_of(op) < passed for op in readers):
                yield f"a group read offset {offset} of {key} before it had passed the message before."
            # The group passes this message by reading it, after the earlier ones,
            first_read = min((op.invoke for op in readers), default=NEVER)
            passed = max(passed, first_read)
            # or by the first jump beyond it. That passes the earlier ones too, so it does not wait for their reads.
            while jumps and jumps[-1].target <= offset:
                jumps.pop()
            if jumps:
                passed = min(passed, jumps[-1].invoke)

    def check_processing(self, key: str, actions: Sequence[GroupAction]) -> Iterator[str]:
        """Clause 7."""
        processed = [action for action in actions if action.kind == "process" and self.is_committed(action.op)]
        rewinds = [action for action in actions if action.kind in ("rewind", "seek")]
        for offset, transactions in group((action.offset, action.op) for action in processed).items():
            for first, second in combinations(transactions, 2):
                check_deadline()
                if not may_be_rewound(rewinds, offset, first, second):
                    yield f"transactions {first.invoke} and {second.invoke} both processed offset {offset} of {key}."

    def is_committed(self, op: Operation) -> bool:
        return op.kind == "ok" or (self.is_isolated and bool(self.list_stored_by(op)))
