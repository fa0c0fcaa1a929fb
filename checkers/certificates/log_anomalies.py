"""Verifies anomalies of Kafka-like logs. `logs` has the definition (docs/reference/logs-and-watches.md).

An anomaly is about one log, and is attributed to its decisive op. Its certificate names a message, and for
some rules another: `values` is [message] or [message, other]. The anomaly's name is its rule:

    inconsistent-offsets  the two messages have the same offset
    duplicate             the message has two offsets
    invented-message      the decisive op read the message before its send began
    aborted-read       *  the decisive op read the message, although its send failed
    precommitted-read  *  the decisive op read its own message
    circular-read      *  each operation of `chain` read a message of the previous one; the last is the decisive op, and
                          the first is also the decisive op, or began after its end
    lost-write            the message was acknowledged or read. Yet the decisive op skipped it, or is a drain that began
                          after its commit and lacks it
    torn-transaction   *  the same, for a transactional message; any evidence of the commit counts
    poll-skip          +  the decisive op skipped the message
    nonmonotonic-poll  +  the decisive op read an offset at or below its position
    nonmonotonic-send  +  the decisive op's process sent the other message first, but the message has the lower offset
    offset-goes-back      the other message was committed before the decisive op began to send this one, but this one
                          has the lower offset
    group-skip            the decisive op read beyond the message, but its group had not read it, had not committed a
                          later offset, had no member that may seek, and cannot have started after it
    processed-twice       two committed transactions of one group processed `offset`, and the group did not go back

    *  only with isolation: the level read-uncommitted allows it
    +  also with the prefix "int-", for a case within one operation; that part of the claim is not verified

A reader's position is the offset that it read last, or the one before the offset that it sought. It skips the offsets
between its position and the next offset that it reads.
"""

from collections.abc import Callable, Mapping
from functools import cached_property
from itertools import pairwise
from typing import Final

from splitbrain.base.deadline import with_deadline_checks
from splitbrain.checkers.certificates import describe_rule_not_violated
from splitbrain.checkers.certificates.events import NEVER, Operation, group
from splitbrain.checkers.certificates.log_events import (
    GroupAction,
    Ops,
    ReaderMove,
    collect_group_actions,
    end_of,
    find_acknowledged_offsets,
    list_moves,
    list_reads,
    list_sends,
    may_be_rewound,
    message_of,
)
from splitbrain.verdicts.verdict import Anomaly


def check_log_anomaly(ops: Ops, anomaly: Anomaly, *, is_isolated: bool) -> str:
    """Describe why the operations do not show an anomaly, or return ""."""
    rule = anomaly.name
    if rule not in _RULES:
        return f"there is no rule {rule!r}."
    if rule in _RULES_OF_ISOLATION and not is_isolated:
        return f"read-uncommitted allows {rule}."
    if not _RULES[rule](_LogClaim(ops, anomaly, is_isolated=is_isolated)):
        return describe_rule_not_violated(anomaly.decisive_op, rule)
    return ""


def _has_read(op: Operation, message: bytes) -> bool:
    return any(read == message for read, _ in list_reads(op))


class _LogClaim:
    """An anomaly, with all operations. It has one public method for each rule in the module docstring."""

    def __init__(self, ops: Ops, anomaly: Anomaly, *, is_isolated: bool) -> None:
        self.ops = ops
        self.anomaly = anomaly
        self.key = anomaly.key
        self.is_isolated = is_isolated
        [self.decisive_op] = (op for op in ops if op.invoke == anomaly.decisive_op)
        self.same_process = [op for op in ops if op.begin.process == self.decisive_op.begin.process]

    def has_inconsistent_offsets(self) -> bool:
        shared = self._find_offsets(self._message) & self._find_offsets(self._other)
        return self._message != self._other and bool(shared)

    def is_duplicate(self) -> bool:
        return len(self._find_offsets(self._message)) > 1

    def is_invented_message(self) -> bool:
        is_unsent = self._writer is None or self._writer.invoke > end_of(self.decisive_op)
        return is_unsent and _has_read(self.decisive_op, self._message)

    def is_aborted_read(self) -> bool:
        has_failed = self._writer is not None and self._writer.kind == "fail"
        return has_failed and _has_read(self.decisive_op, self._message)

    def is_precommitted_read(self) -> bool:
        return self._writer is self.decisive_op and _has_read(self.decisive_op, self._message)

    def is_circular_read(self) -> bool:
        chain = [op for index in self.anomaly.certificate["chain"] for op in self.ops if op.invoke == index]
        if chain[-1] is not self.decisive_op or len(chain) < 2:
            return False
        if chain[0] is not self.decisive_op and chain[0].invoke < end_of(self.decisive_op):
            return False
        for writer, reader in pairwise(chain):
            if not any(_has_read(reader, message) for message in list_sends(writer)):
                return False
        return True

    def is_lost_write(self) -> bool:
        is_acknowledged = self._writer is not None and self._writer.kind == "ok"
        if not is_acknowledged and not any(_has_read(op, self._message) for op in self.ops):
            return False
        return self._is_committed_but_missed()

    def is_torn_transaction(self) -> bool:
        return self._writer is not None and self._writer.f == "txn" and self._is_committed_but_missed()

    def is_poll_skip(self) -> bool:
        offsets = self._find_offsets(self._message)
        return any(move.position < offset < move.offset for move in self._list_moves() for offset in offsets)

    def is_nonmonotonic_poll(self) -> bool:
        return any(move.offset <= move.position for move in self._list_moves())

    def is_nonmonotonic_send(self) -> bool:
        return self._are_sent_in_order(self._other, self._message) and self._has_lower_offset_than_other()

    def does_offset_go_back(self) -> bool:
        is_sent_later = (
            self._writer is self.decisive_op and self._find_proof_of_commit(self._other) < self.decisive_op.invoke
        )
        return is_sent_later and self._has_lower_offset_than_other()

    def is_group_skip(self) -> bool:
        return any(self._is_skipped_by_group(offset) for offset in self._find_offsets(self._message))

    def is_processed_twice(self) -> bool:
        offset = self.anomaly.certificate["offset"]
        actions = self._list_group_actions("process")
        processors = [action.op for action in actions if action.kind == "process" and action.offset == offset]
        committed = [op for op in processors if op.invoke in self.anomaly.ops and self._is_surely_committed(op)]
        return len(committed) == 2 and not may_be_rewound(actions, offset, *committed)

    # ── messages ──────────────────────────────────────────────────────────────────────────────────────────────────────

    @cached_property
    def _message(self) -> bytes:
        return message_of(self.key, self.anomaly.certificate["values"][0])

    @cached_property
    def _other(self) -> bytes:
        return message_of(self.key, self.anomaly.certificate["values"][-1])

    @cached_property
    def _writer(self) -> Operation | None:
        """The operation that sent the message, or tried to."""
        return next((op for op in self.ops if self._message in list_sends(op)), None)

    def _list_moves(self) -> list[ReaderMove]:
        """The decisive op's moves in this log."""
        return [move for move in list_moves(self.same_process) if move.op is self.decisive_op and move.key == self.key]

    def _is_committed_but_missed(self) -> bool:
        """Whether the decisive op skipped the committed message, or is a later drain that lacks it."""
        if self._writer is None:
            return False
        committed_by = self._find_proof_of_commit(self._message)
        if committed_by != NEVER and self.is_poll_skip():
            return True
        is_drain = (
            self.decisive_op.f == "drain" and self.decisive_op.kind == "ok" and self.key in self.decisive_op.argument
        )
        return is_drain and committed_by < self.decisive_op.invoke and not _has_read(self.decisive_op, self._message)

    def _are_sent_in_order(self, first: bytes, then: bytes) -> bool:
        """Whether the decisive op's process sent each once, in this order, in acknowledged operations or that one."""
        sent: list[bytes] = []
        for op in self.same_process:
            if op.kind == "ok" or op is self.decisive_op:
                sent += [message for message in list_sends(op) if message in (first, then)]
        return sent == [first, then]

    def _has_lower_offset_than_other(self) -> bool:
        """Whether some offset of the message is below some offset of the other message."""
        offsets = self._find_offsets(self._message)
        other_offsets = self._find_offsets(self._other)
        return bool(offsets and other_offsets) and min(offsets) < max(other_offsets)

    def _find_offsets(self, message: bytes) -> set[int]:
        """All offsets at which a message was read, and the offset that its send returned if it is committed."""
        offsets: set[int] = set()
        for op in with_deadline_checks(self.ops):
            offsets |= {offset for read, offset in list_reads(op) if read == message}
        for op in with_deadline_checks(self.ops):
            acknowledged = find_acknowledged_offsets(op).get(message)
            if acknowledged is None:
                continue
            if offsets or op.kind == "ok" or self._find_proof_of_commit(message) != NEVER:
                return offsets | {acknowledged}
        return offsets

    def _find_proof_of_commit(self, message: bytes) -> int:
        """The first event that proves a message's commit; NEVER if none does.

        That is an acknowledgement or a read of the message. With isolation, it is also what proves the commit of
        another message of its transaction, or of a transaction that read it.
        """
        writers = {sent: op for op in self.ops for sent in list_sends(op)}
        readers_of = group((read, op) for op in with_deadline_checks(self.ops) for read, _ in list_reads(op))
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

    # ── consumer groups ───────────────────────────────────────────────────────────────────────────────────────────────

    def _list_group_actions(self, kind: str) -> list[GroupAction]:
        """Return the actions of the decisive op's group in this log. That op's action of this `kind` identifies it."""
        for (_, key), actions in collect_group_actions(self.ops).items():
            if key == self.key and any(action.kind == kind and action.op is self.decisive_op for action in actions):
                return actions
        return []

    def _is_skipped_by_group(self, skipped: int) -> bool:
        """Whether the decisive op read beyond an offset that nothing had moved its group past."""
        actions = self._list_group_actions("read")
        if _may_start_after(skipped, actions):
            return False
        actions = [action for action in actions if action.op.invoke < end_of(self.decisive_op)]
        for action in actions:
            has_read = action.kind == "read" and action.offset == skipped
            has_jumped = action.kind == "commit" and action.offset > skipped
            if has_read or has_jumped or action.kind == "seek":
                return False
        return any(
            action.kind == "read" and action.op is self.decisive_op and action.offset > skipped for action in actions
        )

    def _is_surely_committed(self, txn: Operation) -> bool:
        if txn.kind == "ok":
            return True
        sent = list_sends(txn)
        return self.is_isolated and bool(sent) and self._find_proof_of_commit(sent[0]) != NEVER


_RULES: Final[Mapping[str, Callable[[_LogClaim], bool]]] = {
    "inconsistent-offsets": _LogClaim.has_inconsistent_offsets,
    "duplicate": _LogClaim.is_duplicate,
    "invented-message": _LogClaim.is_invented_message,
    "aborted-read": _LogClaim.is_aborted_read,
    "precommitted-read": _LogClaim.is_precommitted_read,
    "circular-read": _LogClaim.is_circular_read,
    "lost-write": _LogClaim.is_lost_write,
    "torn-transaction": _LogClaim.is_torn_transaction,
    "poll-skip": _LogClaim.is_poll_skip,
    "int-poll-skip": _LogClaim.is_poll_skip,
    "nonmonotonic-poll": _LogClaim.is_nonmonotonic_poll,
    "int-nonmonotonic-poll": _LogClaim.is_nonmonotonic_poll,
    "nonmonotonic-send": _LogClaim.is_nonmonotonic_send,
    "int-nonmonotonic-send": _LogClaim.is_nonmonotonic_send,
    "offset-goes-back": _LogClaim.does_offset_go_back,
    "group-skip": _LogClaim.is_group_skip,
    "processed-twice": _LogClaim.is_processed_twice,
}
_RULES_OF_ISOLATION: Final = ("aborted-read", "precommitted-read", "circular-read", "torn-transaction")


def _may_start_after(offset: int, actions: list[GroupAction]) -> bool:
    """Whether a group has no start offset, and a poll that may have been its first read only later offsets."""
    if any(action.kind == "start" for action in actions):
        return False
    reads = [action for action in actions if action.kind == "read"]
    ends = [end_of(read.op) for read in reads]
    ends += [action.op.response for action in actions if action.kind == "commit"]
    first_end = min(ends, default=0)
    first_polls = group((read.op.invoke, read.offset) for read in reads if read.op.invoke < first_end)
    return any(min(offsets) > offset for offsets in first_polls.values())
