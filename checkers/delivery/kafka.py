"""Checks Kafka-style logs: every committed message has one offset, and consumers receive them all, in order.

    send 1 → offset 0, send 2 → offset 1, read from the beginning → [[1, 2]]        1 is lost

Values are unique within a log, so each read identifies its send, and no search is needed. The checker makes these
passes:

1. Record each message's producer, consumers and offset, and the event by which it was committed.
2. Follow each producer and consumer through the logs, and report non-monotonic offsets and skips.
3. Check that reads form no cycle, and that offsets agree with real time.
4. Follow the consumer groups (`groups`).

An unread message is lost only if a reader skipped it or a drain lacks it, because a consumer may have read it and
crashed. The certificate of a valid verdict has each log, and the point at which each message was committed.

Cost: O(n log n). Source: the anomalies come from Jepsen's analyses of Redpanda 21.10 and Bufstream 0.1.
Limitations: only one circular read is reported. Retention and compaction of a log look like lost messages.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from graphlib import CycleError, TopologicalSorter
from itertools import pairwise
from operator import attrgetter, itemgetter
from typing import Any, Final

import msgspec

from splitbrain.base.deadline import check_deadline, with_deadline_checks
from splitbrain.base.errors import HistoryError
from splitbrain.base.memory import gc_paused
from splitbrain.base.words import format_count
from splitbrain.checkers.certificates.logs import verify_log
from splitbrain.checkers.core.calls import Call, iterate_calls
from splitbrain.checkers.core.json_values import Token, to_token
from splitbrain.checkers.core.protocol import Budget, CheckerInfo
from splitbrain.checkers.core.verdict_builders import build_verdict, record_anomaly
from splitbrain.checkers.core.wording import add_retry_note, format_plain, format_value
from splitbrain.checkers.delivery.groups import ConsumerCall, ConsumerGroups, GroupLog, Skip
from splitbrain.history import History, shapes
from splitbrain.history.op import FINAL_READS, process_name
from splitbrain.history.operations import FAIL, NEVER, OK
from splitbrain.verdicts.verdict import USUAL_SEVERITY, Anomaly, AnomalyKind, Verdict

_WITH_MICRO_OPS: Final = frozenset({"send", "poll", "txn"})
_offset: Final = itemgetter(0)
_committed: Final = attrgetter("committed")
ReaderPosition = tuple[int, Call | None]
"""A reader's last offset in a log (or -1), and the call that moved it there. A plain tuple: each record makes one."""

KINDS: Final = (
    AnomalyKind(
        name="torn-transaction",
        headline="Torn transaction",
        one="message of a committed transaction was lost",
        many="messages of committed transactions were lost",
        severity=78,
        cause="lost write",
    ),
    AnomalyKind(
        name="inconsistent-offsets",
        headline="Inconsistent offsets: two messages at one offset",
        one="message shares its offset",
        many="messages share their offset",
        severity=77,
        cause="lost write",
    ),
    AnomalyKind(
        name="duplicate",
        headline="Duplicate message",
        one="extra copy of a message",
        many="extra copies of messages",
        severity=76,
        cause="lost write",
    ),
    AnomalyKind(
        name="invented-message",
        headline="Unexpected message: never sent",
        one="read shows a message that was not sent",
        many="reads show a message that was not sent",
        severity=75,
    ),
    AnomalyKind(
        name="precommitted-read",
        headline="Precommitted read",
        one="read came before the commit",
        many="reads came before the commit",
        severity=74,
    ),
    AnomalyKind(
        name="circular-read",
        headline="Circular information flow (G1c)",
        one="cycle of reads",
        many="cycles of reads",
        severity=73,
    ),
    AnomalyKind(
        name="processed-twice",
        headline="Exactly-once processing violated",
        one="transaction processed messages again",
        many="transactions processed messages again",
        severity=73,
        cause="stale read",
    ),
    AnomalyKind(
        name="group-skip",
        headline="A consumer group skipped messages",
        one="poll skipped messages that its group had not consumed",
        many="polls skipped messages that their group had not consumed",
        severity=72,
        cause="lost write",
    ),
    AnomalyKind(
        name="offset-goes-back",
        headline="Non-monotonic offsets",
        one="message was stored before an older one",
        many="messages were stored before older ones",
        severity=70,
        cause="lost write",
    ),
    AnomalyKind(
        name="poll-skip",
        headline="Poll skipped messages",
        one="poll skipped messages",
        many="polls skipped messages",
        severity=72,
        cause="lost write",
    ),
    AnomalyKind(
        name="nonmonotonic-poll",
        headline="Non-monotonic poll",
        one="poll went backwards",
        many="polls went backwards",
        severity=71,
        cause="lost write",
    ),
    AnomalyKind(
        name="nonmonotonic-send",
        headline="Non-monotonic send",
        one="message overtook an earlier one",
        many="messages overtook earlier ones",
        severity=70,
        cause="lost write",
    ),
)
_WITHIN_ONE_OPERATION: Final = tuple(
    msgspec.structs.replace(kind, name=f"int-{kind.name}", severity=USUAL_SEVERITY)
    for kind in KINDS
    if kind.name in ("poll-skip", "nonmonotonic-poll", "nonmonotonic-send")
)


@dataclass(frozen=True)
class LogConsistency:
    """Checks that no message of a log is lost, duplicated, skipped, reordered or read before its commit."""

    info = CheckerInfo(
        name="log-consistency",
        kinds=(*KINDS, *_WITHIN_ONE_OPERATION),
        polls_budget=True,
        models=("kafka",),
        cost="O(n log n)",
        source="the analyses of Redpanda and Bufstream by Jepsen",
    )
    verify = staticmethod(verify_log)

    @gc_paused()
    def check(self, history: History, budget: Budget) -> Verdict:
        analysis = _LogAnalysis(history)
        analysis.run()
        messages = [message for log in analysis.logs.values() for message in log.messages.values()]
        unread = [message for message in messages if message.reader is None]
        read_count = len(messages) - len(unread)
        unseen = [message for message in unread if message.committed != NEVER and not message.is_lost]
        if unseen:
            why_inconclusive = (
                f"no client read {format_count(len(unseen), 'committed message')}, such as {unseen[0]}. "
                "End the history with a drain of every key."
            )
        elif not read_count:
            why_inconclusive = "no message was read."
        else:
            why_inconclusive = analysis.why_inconclusive

        counts = {"messages": len(messages), "read": read_count, "unseen": len(unseen)}
        summary = f"Clients read {format_count(read_count, 'message')}; none was lost, duplicated or reordered."
        if analysis.lag:
            counts["not_yet_consumed"] = analysis.lag
            summary += f" Consumer groups lagged by {format_count(analysis.lag, 'message')} at the end."
        certificate = {} if analysis.anomalies or why_inconclusive else analysis.build_certificate()
        return build_verdict(self.info.name, analysis.anomalies, counts, summary, why_inconclusive, **certificate)


class _LogMessage(msgspec.Struct, gc=False, eq=False):
    """A message: one value in one log.

    Attributes:
        acknowledged_offset: The offset in the response to its send.
        reader: A call that read it.
        committed: The first event by which it must have been committed.
        offset, witness: Its first known offset, and the call that shows it.
        is_duplicate, is_lost, is_misplaced: Whether that was reported, so that later passes don't report it again.
    """

    key: str
    value: Any
    writer: Call | None = None
    acknowledged_offset: int | None = None
    reader: Call | None = None
    committed: int = NEVER
    offset: int | None = None
    witness: Call | None = None
    is_duplicate: bool = False
    is_lost: bool = False
    is_misplaced: bool = False

    def __str__(self) -> str:
        return f"message {format_value(self.value)} of log {format_plain(self.key)}"


@dataclass
class _KeyLog:
    """The log of one key.

    Attributes:
        messages: By the token of their value.
        slots: The first message seen at each offset.
        conflicts: Every further pair of offset and message, with the call that shows it.
        read, unread: All pairs, sorted by offset: those whose message some client read, and the others.
        successors: For -1 and each offset with a message, the next such offset.
        due: The messages that no drain has missed so far, by the time of their commit.
    """

    messages: dict[Token, _LogMessage] = field(default_factory=dict)
    slots: dict[int, _LogMessage] = field(default_factory=dict)
    conflicts: dict[tuple[int, _LogMessage], Call] = field(default_factory=dict)
    read: list[tuple[int, _LogMessage]] = field(default_factory=list)
    unread: list[tuple[int, _LogMessage]] = field(default_factory=list)
    successors: dict[int, int] = field(default_factory=dict)
    due: list[_LogMessage] = field(default_factory=list)

    def sort(self) -> None:
        """Fill in the last four attributes, once all offsets are known."""
        for pair in sorted([*self.slots.items(), *self.conflicts], key=_offset):
            _, message = pair
            if message.reader is None:
                self.unread.append(pair)
            else:
                self.read.append(pair)
        self.successors = dict(pairwise([-1, *sorted(self.slots)]))
        self.due = sorted(self.messages.values(), key=_committed)


def _list_completed_micro_ops(call: Call) -> Any:
    """Return the micro-ops that have a response. A call that did not succeed may have some, too.

    They are ["send", key, [offset, value]], ["poll", {key: [[offset, value], …]}], ["commit", …] and ["rebalance", …].
    """
    if call.f in _WITH_MICRO_OPS:
        micro_ops = call.result
    elif call.f == "drain":
        micro_ops = [["poll", call.result]]
    else:
        return []
    if call.status == OK:
        return micro_ops
    if not isinstance(micro_ops, list):
        return []
    return [micro_op for micro_op in micro_ops if shapes.fits(shapes.LOG_RESPONSE, [micro_op])]


def _find_offset_witness(message: _LogMessage) -> Call | None:
    """Return the best witness of a message's offset: its acknowledged send, or else a read."""
    if message.writer is not None and message.writer.ok and message.acknowledged_offset == message.offset:
        return message.writer
    return message.witness


class _LogAnalysis:
    """The passes over one history. A *relay* is a call that both sends and consumes.

    Attributes:
        why_inconclusive: Why it is unknown whether a group skipped messages; "" if it is known.
        lag: How many messages the groups had not reached at the end.
    """

    def __init__(self, history: History) -> None:
        self.anomalies: list[Anomaly] = []
        self.logs: defaultdict[str, _KeyLog] = defaultdict(_KeyLog)
        self.why_inconclusive = ""
        self.lag = 0
        self._history = history
        self._is_isolated = "read-uncommitted" not in history.header.level
        self._senders: list[tuple[Call, list[_LogMessage]]] = []
        self._consumer_calls: list[ConsumerCall] = []
        self._completed_at: dict[int, Call] = {}  # the consumer calls that have a response, by completion
        self._last_failed_poll: dict[Any, Call] = {}  # by process

        # These name a call by its invocation.
        self._relays: set[int] = set()
        self._relay_inputs: dict[int, list[_LogMessage]] = {}  # the messages that each relay transaction read
        self._reads_from: dict[int, tuple[Call, dict[int, Call]]] = {}  # relays and their readers, with their writers
        self._relay_order: list[int] = []  # the same calls, each after the relays that it read from

    def run(self) -> None:
        self._note_calls()
        for call, end, micro_ops in with_deadline_checks(self._consumer_calls):
            self._note_reads(call, end, micro_ops)
        self._propagate_commits()
        self._check_sends()
        for log in self.logs.values():
            check_deadline()
            log.sort()
        self._follow_readers()
        self._check_cycles()
        for log in self.logs.values():
            self._check_real_time(log)
        self._follow_groups()

    def build_certificate(self) -> dict[str, Any]:
        """Return each log as [offset, value, the event before which it was committed], and the order of the relays."""
        logs = {
            key: [[offset, message.value, message.committed] for offset, message in log.read]
            for key, log in self.logs.items()
        }
        return {"logs": logs, "order": self._relay_order}

    def _report(self, name: str, ops: list[Call | None], sentence: str, *messages: _LogMessage, **proof: Any) -> None:
        """Record an anomaly. The last of `ops` is the decisive op, and its process is the subject of the sentence."""
        decisive_op = ops[-1]
        assert decisive_op is not None
        sentence = f"{process_name(decisive_op.process)} {sentence}"
        values = [message.value for message in messages]
        key = messages[0].key if messages else None
        anomaly = record_anomaly(name, "log-consistency", ops, decisive_op, sentence, values=values, **proof)
        self.anomalies.append(msgspec.structs.replace(anomaly, key=key))

    # ── who sent and read what, and at which offset ──────────────────────────────────────────────────────────────────

    def _note_calls(self) -> None:
        """Record all sends, and collect the calls that do anything else."""
        for call, end in zip(iterate_calls(self._history), self._history.operations.completion.tolist(), strict=True):
            micro_ops = _list_completed_micro_ops(call)
            sent_count = self._note_sends(call, micro_ops) if call.f in _WITH_MICRO_OPS else 0
            only_sends = sent_count > 0 and sent_count == len(call.argument) and sent_count >= len(micro_ops)
            if only_sends:
                continue
            self._consumer_calls.append(ConsumerCall(call, end, micro_ops))
            if micro_ops:
                self._completed_at[end] = call
            if sent_count:
                self._relays.add(call.invoke)

    def _note_sends(self, call: Call, response_micro_ops: Any) -> int:
        """Record the messages of a call, and return their number."""
        committed = call.response if call.status == OK else NEVER
        sent = []
        for micro_op in call.argument:
            if micro_op[0] != "send":
                continue
            key = micro_op[1]
            message = _LogMessage(key, micro_op[2], writer=call, committed=committed)
            if self.logs[key].messages.setdefault(to_token(message.value), message) is not message:
                raise HistoryError(f"{message} is sent twice; values must be unique within a log.")
            sent.append(message)
        for micro_op in response_micro_ops:
            if micro_op[0] != "send":
                continue
            offset, value = micro_op[2]
            known = self.logs[micro_op[1]].messages.get(to_token(value))
            if known is not None and known.writer is call:
                known.acknowledged_offset = offset
            elif call.status == OK:
                raise HistoryError(f"event {call.response} acknowledges {format_value(micro_op)}, which it never sent.")
        if sent:
            self._senders.append((call, sent))
        return len(sent)

    def _note_reads(self, call: Call, end: int, micro_ops: Any) -> None:
        """Record the messages that a call read, and report those that it must not have seen."""
        writers: dict[int, Call] = {}
        inputs = []
        for key, records in _walk_polled(micro_ops):
            messages = self.logs[key].messages
            for offset, value in records:
                message = messages.get(to_token(value))
                if message is None:  # it was never sent
                    message = _LogMessage(key, value)
                    messages[to_token(value)] = message
                message.reader = message.reader or call
                if offset != message.offset:
                    self._place(message, offset, call)

                writer = message.writer
                if writer is None or writer.invoke > end:
                    sentence = f"read {message}, which was not sent yet."
                    self._report("invented-message", [writer, call], sentence, message)
                elif self._is_isolated and writer.status == FAIL:
                    self._report("aborted-read", [writer, call], f"read {message}, whose send failed.", message)
                elif self._is_isolated and writer is call:
                    self._report("precommitted-read", [call], f"read its own {message} before the commit.", message)
                else:
                    writers[writer.invoke] = writer
                    inputs.append(message)
                    message.committed = min(message.committed, end)

        if not self._is_isolated:
            return
        is_relay = call.invoke in self._relays
        if is_relay and call.f == "txn":
            self._relay_inputs[call.invoke] = inputs
        if is_relay or not self._relays.isdisjoint(writers):
            self._reads_from[call.invoke] = (call, writers)

    def _place(self, message: _LogMessage, offset: int, call: Call) -> None:
        """Record that a call shows a message at an offset at which it was not first seen, or not yet."""
        log = self.logs[message.key]
        occupant = log.slots.setdefault(offset, message)
        if message.offset is None:
            message.offset = offset
            message.witness = call
            if occupant is message:
                return
        if (offset, message) in log.conflicts:
            return
        log.conflicts[offset, message] = call
        opening = f"saw {message} at offset {offset}"
        if occupant is not message:
            occupant_witness = log.conflicts.get((offset, occupant), occupant.witness)
            sentence = f"{opening}, which is also the offset of message {format_value(occupant.value)}."
            self._report("inconsistent-offsets", [occupant_witness, call], sentence, message, occupant)
        if offset != message.offset:
            message.is_duplicate = True
            sentence = f"{opening}, but it is also at offset {message.offset}."
            self._report("duplicate", [message.writer, message.witness, call], sentence, message)
            self.anomalies[-1] = add_retry_note(self.anomalies[-1])

    def _propagate_commits(self) -> None:
        """When a message is committed, so are the others of its transaction, and all that the transaction read."""
        if not self._is_isolated:
            return
        pending = {call.invoke: sent for call, sent in self._senders if call.f == "txn"}
        earliest_commits = [(min(map(_committed, sent)), invoke) for invoke, sent in pending.items()]
        # Invariant: the earliest commits go first, so a transaction that has left `pending` has its final commit time.
        for committed, first_invoke in sorted(earliest_commits):
            check_deadline()
            stack = [first_invoke]
            while stack:
                invoke = stack.pop()
                if invoke not in pending:
                    continue
                for message in pending.pop(invoke):
                    message.committed = committed
                for message in self._relay_inputs.get(invoke, ()):
                    if committed < message.committed and message.writer is not None:
                        message.committed = committed
                        stack.append(message.writer.invoke)

    # ── the order of sends ───────────────────────────────────────────────────────────────────────────────────────────

    def _check_sends(self) -> None:
        """Place the committed messages, and check that the offsets of each producer grow."""
        # For each process and key, the acknowledged message with the highest offset, as (offset, message).
        highest_by_process: defaultdict[Any, dict[str, tuple[int, _LogMessage]]] = defaultdict(dict)
        for call, sent in with_deadline_checks(self._senders):
            highest_before = highest_by_process[call.process]
            highest_in_call: dict[str, tuple[int, _LogMessage]] = {}
            for message in sent:
                acknowledged = message.acknowledged_offset
                if acknowledged is not None and acknowledged != message.offset and message.committed != NEVER:
                    self._place(message, acknowledged, call)
                if message.offset is None or message.is_duplicate:
                    continue
                offset, earlier = highest_in_call.get(message.key) or (-1, message)
                if message.offset < offset:
                    self._report_reordered_send("int-nonmonotonic-send", message, earlier)
                else:
                    highest_in_call[message.key] = (message.offset, message)
                offset, earlier = highest_before.get(message.key) or (-1, message)
                if message.offset < offset:
                    self._report_reordered_send("nonmonotonic-send", message, earlier)
            if call.status != OK:
                continue
            for key, (offset, message) in highest_in_call.items():
                if key not in highest_before or offset >= _offset(highest_before[key]):
                    highest_before[key] = (offset, message)

    def _report_reordered_send(self, name: str, message: _LogMessage, earlier: _LogMessage) -> None:
        sentence = (
            f"sent {earlier} and then message {format_value(message.value)}, "
            f"but they got the offsets {earlier.offset} and {message.offset}."
        )
        self._report(name, [earlier.writer, message.writer], sentence, message, earlier)
        message.is_misplaced = True

    def _check_real_time(self, log: _KeyLog) -> None:
        """Check that no message lies before one that was committed before its own send began."""
        oldest = None
        # Invariant: of the messages at higher offsets, `oldest` was the first to be committed.
        for offset in with_deadline_checks(sorted(log.slots, reverse=True)):
            message = log.slots[offset]
            writer = message.writer
            if writer is None or message.is_duplicate or message.committed < writer.invoke:
                continue  # that is another anomaly
            if oldest is not None and oldest.committed < writer.invoke and not message.is_misplaced:
                sentence = (
                    f"sent {message}, which got offset {offset}. But message {format_value(oldest.value)} was at offset"
                    f" {oldest.offset} before that send began, and a log only grows at its end."
                )
                ops = [oldest.writer, self._completed_at.get(oldest.committed), _find_offset_witness(message), writer]
                self._report("offset-goes-back", ops, sentence, message, oldest)
            if oldest is None or message.committed < oldest.committed:
                oldest = message

    # ── what readers missed ──────────────────────────────────────────────────────────────────────────────────────────

    def _follow_readers(self) -> None:
        """Track each consumer's position in each log, and forget it whenever it may have moved unobserved."""
        positions_by_process: defaultdict[Any, dict[str, ReaderPosition]] = defaultdict(dict)
        subscribed = set()
        for call, _, micro_ops in with_deadline_checks(self._consumer_calls):
            positions = positions_by_process[call.process]
            if call.process in subscribed:  # the group may have moved its keys away and back
                positions.clear()
            if call.f == "drain":
                self._follow_drain(call, micro_ops)
            elif call.f == "subscribe" and call.status != FAIL:
                subscribed.add(call.process)
            elif call.f == "assign" and call.ok:
                # The argument maps each key to the offset to start from, or to null to continue. Other keys are
                # dropped.
                subscribed.discard(call.process)
                positions |= {key: (start - 1, call) for key, start in call.argument.items() if start is not None}
                positions_by_process[call.process] = {key: positions[key] for key in call.argument if key in positions}
            elif call.f in _WITH_MICRO_OPS and call.status == FAIL:
                # Its responses are checked on a copy. It did not happen, so only a rebalance moves the reader.
                self._advance(call, micro_ops, dict(positions))
                self._advance(call, [micro_op for micro_op in micro_ops if micro_op[0] == "rebalance"], positions)
                if any(micro_op[0] == "poll" for micro_op in call.argument):
                    self._last_failed_poll[call.process] = call
            elif call.f in _WITH_MICRO_OPS or (call.f == "assign" and call.indeterminate):
                self._advance(call, micro_ops, positions)
                if call.indeterminate:
                    positions.clear()

    def _advance(self, call: Call, micro_ops: Any, positions: dict[str, ReaderPosition]) -> None:
        """Move a reader through the records that it polled, and check each jump."""
        for micro_op in micro_ops:
            if micro_op[0] == "rebalance":
                for key in micro_op[1]:
                    positions.pop(key, None)
            elif micro_op[0] == "poll":
                for key, records in micro_op[1].items():
                    log = self.logs[key]
                    for offset, value in records:
                        position = positions.get(key)
                        if position is not None and offset != log.successors.get(position[0]):
                            self._check_jump(call, log, position, offset, value)
                        positions[key] = (offset, call)

    def _check_jump(self, call: Call, log: _KeyLog, position: ReaderPosition, offset: int, value: Any) -> None:
        """Check a reader that got this offset and value instead of the next message."""
        last_offset, previous = position
        prefix = "int-" if previous is call else ""  # Jepsen's mark for an anomaly within one operation
        start = f"had already reached offset {last_offset}"
        if last_offset < 0:
            jump = f"went from the beginning to offset {offset}"
        elif previous is not None and previous.f == "assign":
            start = f"had requested offset {last_offset + 1}"
            jump = f"requested offset {last_offset + 1}, resumed at offset {offset}"
        else:
            jump = f"went from offset {last_offset} to offset {offset}"

        if offset <= last_offset:
            message = log.messages[to_token(value)]
            sentence = f"read {message} at offset {offset}, although it {start}."
            self._report(f"{prefix}nonmonotonic-poll", [previous, call], sentence, message)
            return

        # If some client read a message in between, this reader skipped it. There is a next one: at the latest, its own.
        next_offset, message = log.read[bisect_right(log.read, last_offset, key=_offset)]
        if next_offset < offset:
            sentence = f"{jump} and skipped {message}, which is at offset {next_offset}."
            ops = [previous, _find_offset_witness(message)]
            failed = self._last_failed_poll.get(call.process)
            if failed and previous and previous.invoke < failed.invoke:
                sentence += " The operation that failed in between had no effect, so it does not explain the gap."
                ops.append(failed)
            self._report(f"{prefix}poll-skip", [*ops, call], sentence, message)

        # The unread messages in between are lost.
        first = bisect_right(log.unread, last_offset, key=_offset)
        stop = bisect_left(log.unread, offset, key=_offset)
        self._report_lost((message for _, message in log.unread[first:stop]), [previous, call], jump)
        del log.unread[first:stop]

    def _follow_drain(self, call: Call, micro_ops: Any) -> None:
        """Check that a drain has no gaps from the beginning on, and all that was committed before it began."""
        self._advance(call, micro_ops, dict.fromkeys(call.argument, (-1, None)))
        if not call.ok:
            return
        for key in call.argument:
            log = self.logs[key]
            drained = {log.messages[to_token(value)] for _, value in call.result.get(key, ())}
            due = log.due[: bisect_left(log.due, call.invoke, key=_committed)]
            if not drained.issuperset(due):
                missing = [message for message in due if message not in drained]
                self._report_lost(missing, [call], "read the whole log", acknowledged_by=call.invoke)
                log.due[: len(due)] = [message for message in due if message in drained]

    def _report_lost(
        self, messages: Iterable[_LogMessage], ops: list[Call | None], action: str, acknowledged_by: int = NEVER
    ) -> None:
        """Report each message as lost, once.

        Args:
            action: The reader's action, such as "read the whole log".
            acknowledged_by: An acknowledgement after this event proves nothing against that reader.
        """
        for message in messages:
            if message.is_lost or message.writer is None:
                continue
            message.is_lost = True
            name = "lost-write"
            commit_witness = self._completed_at.get(message.committed)
            if message.writer.ok and message.writer.response <= acknowledged_by:
                reason = "its send was acknowledged"
                commit_witness = None
            elif message.reader is not None:
                reason = "it was read"
            else:
                name = "torn-transaction"
                reason = "another message of its transaction was read"
            sentence = f"{action} and never received {message}, although {reason}."
            self._report(name, [message.writer, commit_witness, *ops], sentence, message)

    # ── consumer groups ──────────────────────────────────────────────────────────────────────────────────────────────

    def _follow_groups(self) -> None:
        # Report a call at most once for each log.
        reported = {(anomaly.decisive_op, anomaly.key) for anomaly in self.anomalies}
        committed = set()
        if self._is_isolated:
            committed = {call.invoke for call, sent in self._senders if sent[0].committed != NEVER}
        group_logs = ConsumerGroups(self._consumer_calls).logs.values()
        has_final_reads = any(op.f == FINAL_READS for op in self._history.fault_events)
        has_members = any(group_log.has_members for group_log in group_logs)
        if has_final_reads and has_members and not any(group_log.reads for group_log in group_logs):
            self.why_inconclusive = "no consumer group member received a message."

        for group_log in group_logs:
            key = group_log.key
            log = self.logs[key]
            for skip in group_log.find_skips(sorted(log.slots)):
                if (skip.call.invoke, key) not in reported:
                    self._report_skip(group_log, skip)
            if group_log.has_members:
                self.lag += len(log.slots) - group_log.frontier
            for offset, first, second in group_log.find_repeats(committed):
                if (second.invoke, key) in reported:
                    continue
                reported.add((second.invoke, key))
                message = log.slots[offset]
                sentence = (
                    f"committed a transaction that processed {message}, at offset {offset}. But a transaction of"
                    f" {process_name(first.process)} in the same group had processed it too, and was committed as well."
                )
                self._report("processed-twice", [first, second], sentence, message, offset=offset)

    def _report_skip(self, group_log: GroupLog, skip: Skip) -> None:
        """Report a skip. If it may have a valid explanation, only make the verdict inconclusive."""
        message = self.logs[group_log.key].slots[skip.first_skipped]
        group = "its consumer group"
        if group_log.name is not None:
            group += f" {format_plain(group_log.name)}"
        sentence = (
            f"got offset {skip.offset} of log {format_plain(group_log.key)}, although no member of {group} had received"
            f" {format_count(skip.skipped_count, 'message')} before it, from offset {skip.first_skipped} on"
        )
        if skip.explanation:
            self.why_inconclusive = (
                self.why_inconclusive or f"{process_name(skip.call.process)} {sentence}; {skip.explanation}."
            )
            return
        ops = [skip.last_advance, _find_offset_witness(message), skip.call]
        self._report("group-skip", ops, f"{sentence}. No commit had moved the group there.", message)

    # ── circular reads ───────────────────────────────────────────────────────────────────────────────────────────────

    def _check_cycles(self) -> None:
        """Find a cycle of reads and real time.

        Real time is an interval order, so a shortest cycle has at most one edge of it. It is a cycle of reads alone, or
        a chain of reads whose first writer began after its last reader had completed.
        """
        predecessors = {invoke: self._relays.intersection(writers) for invoke, (_, writers) in self._reads_from.items()}
        try:
            self._relay_order = list(TopologicalSorter(predecessors).static_order())
        except CycleError as error:
            _, cycle = error.args
            calls = [call for call, _ in map(self._reads_from.__getitem__, cycle)]
            self._report_chain(calls, "None can have committed first.")
            return

        completion_of = {call.invoke: end for end, call in self._completed_at.items()}
        latest_start: dict[int, int] = {}  # the last invocation among a call and all that it depends on
        toward_latest: dict[int, Call] = {}  # the writer through which the call depends on that invocation
        # Invariant: the order is topological, so both are final for the relays that a call read from.
        for invoke in self._relay_order:
            call, writers = self._reads_from[invoke]
            latest_start[invoke] = invoke
            for writer in writers.values():
                start = latest_start.get(writer.invoke, writer.invoke)
                if start > latest_start[invoke]:
                    latest_start[invoke] = start
                    toward_latest[invoke] = writer
            if latest_start[invoke] > completion_of.get(invoke, NEVER):
                chain = [call]
                while chain[-1].invoke in toward_latest:
                    chain.append(toward_latest[chain[-1].invoke])
                self._report_chain(chain[::-1], "But the last of them began after the first had completed.")
                return

    def _report_chain(self, chain: list[Call], conclusion: str) -> None:
        """Report a chain in which each call read a message of the previous one. The sentence starts from the last."""
        reads = ", which ".join(f"read a message of {process_name(call.process)}" for call in reversed(chain[:-1]))
        self._report("circular-read", [*chain], f"{reads}. {conclusion}", chain=[call.invoke for call in chain])


def _walk_polled(micro_ops: Any) -> Iterator[tuple[str, list[Any]]]:
    """Yield each key that a poll among these micro-ops returned, with its records [offset, value]."""
    for micro_op in micro_ops:
        if micro_op[0] == "poll":
            yield from micro_op[1].items()
