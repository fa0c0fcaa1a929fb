"""Checks Kafka-style logs: every committed message has one offset, and readers get them all, in order.

    send 1 → offset 0, send 2 → offset 1, read from the beginning → [[1, 2]]        1 is lost

The anomalies are those of Jepsen's analyses of Redpanda 21.10 and Bufstream 0.1. Here, an unread message is lost only
if a reader skipped it or a drain lacks it, because a consumer may have read it and died. `groups.py` follows consumer
groups. The certificate of a valid verdict has each log, and the moment at which each message was committed. Takes
O(n log n).

Limits: only one circular read is reported. Retention and compaction of a log look like lost messages.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Iterable
from dataclasses import dataclass, field
from graphlib import CycleError, TopologicalSorter
from itertools import pairwise
from operator import attrgetter, itemgetter
from typing import Any, Final

import msgspec

from splitbrain.checkers.certificates.logs import verify_log
from splitbrain.checkers.datatypes.calls import Call, calls_of
from splitbrain.checkers.delivery.groups import ConsumerGroups, GroupLog, Skip
from splitbrain.checkers.finding import finding, verdict_of
from splitbrain.checkers.json_values import Token, token_of
from splitbrain.checkers.protocol import Budget, CheckerInfo
from splitbrain.checkers.wording import format_count, format_plain, format_value, maybe_retried
from splitbrain.harness.base.deadline import checkpoint, with_checkpoints
from splitbrain.harness.base.errors import HistoryError
from splitbrain.harness.base.memory import gc_paused
from splitbrain.harness.history import History, shapes
from splitbrain.harness.history.op import FINAL_READS, process_name
from splitbrain.harness.history.operations import FAIL, NEVER, OK
from splitbrain.harness.history.verdict import USUAL_SEVERITY, Anomaly, AnomalyKind, Verdict

_WITH_STEPS: Final = frozenset({"send", "poll", "txn"})
_offset = itemgetter(0)
_committed = attrgetter("committed")
Positions = dict[str, tuple[int, Call | None]]
"""For each key, a reader's last offset, and the call that moved the reader there."""

KINDS: Final = (
    AnomalyKind(
        name="torn-transaction",
        headline="A part of a transaction was lost",
        one="message of a committed transaction is gone",
        many="messages of committed transactions are gone",
        severity=78,
    ),
    AnomalyKind(
        name="inconsistent-offsets",
        headline="Two messages had one offset",
        one="message shares its offset",
        many="messages share their offset",
        severity=77,
    ),
    AnomalyKind(
        name="duplicate",
        headline="A message was stored twice",
        one="extra copy of a message",
        many="extra copies of messages",
        severity=76,
    ),
    AnomalyKind(
        name="invented-message",
        headline="A message appeared that was not sent",
        one="read shows a message that was not sent",
        many="reads show a message that was not sent",
        severity=75,
    ),
    AnomalyKind(
        name="precommitted-read",
        headline="A transaction read its own uncommitted message",
        one="read came before the commit",
        many="reads came before the commit",
        severity=74,
    ),
    AnomalyKind(
        name="circular-read",
        headline="A transaction was read before its commit",
        one="cycle of reads",
        many="cycles of reads",
        severity=73,
    ),
    AnomalyKind(
        name="processed-twice",
        headline="A consumer group processed a message in two transactions",
        one="transaction processed messages again",
        many="transactions processed messages again",
        severity=73,
    ),
    AnomalyKind(
        name="group-skip",
        headline="A consumer group skipped messages",
        one="poll went past messages that its group had not got",
        many="polls went past messages that their group had not got",
        severity=72,
    ),
    AnomalyKind(
        name="offset-goes-back",
        headline="A later message got an earlier offset",
        one="message was stored before an older one",
        many="messages were stored before older ones",
        severity=70,
    ),
    AnomalyKind(
        name="poll-skip",
        headline="A consumer skipped messages",
        one="poll skipped messages",
        many="polls skipped messages",
        severity=72,
    ),
    AnomalyKind(
        name="nonmonotonic-poll",
        headline="A consumer went back in its log",
        one="poll went back",
        many="polls went back",
        severity=71,
    ),
    AnomalyKind(
        name="nonmonotonic-send",
        headline="A producer's messages were reordered",
        one="message overtook an earlier one",
        many="messages overtook earlier ones",
        severity=70,
    ),
)
_WITHIN_ONE_OPERATION: Final = tuple(
    msgspec.structs.replace(kind, name=f"int-{kind.name}", severity=USUAL_SEVERITY)
    for kind in KINDS
    if kind.name in ("poll-skip", "nonmonotonic-poll", "nonmonotonic-send")
)


@dataclass(frozen=True)
class LogConsistency:
    """No message of a log is lost, repeated, skipped, reordered or read before its commit."""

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
        read = sum(message.reader is not None for message in messages)
        unseen = [one for one in messages if one.reader is None and one.committed != NEVER and not one.is_lost]
        undecided = analysis.doubt if read else "no message was read."
        if unseen:
            undecided = (
                f"no client read {format_count(len(unseen), 'committed message')}, such as {unseen[0]}. End the history"
                " with a drain of every key."
            )
        counts = {"messages": len(messages), "read": read, "unseen": len(unseen)}
        summary = f"Clients read {format_count(read, 'message')}; none was lost, repeated or out of order."
        if analysis.lag:
            counts["not_yet_consumed"] = analysis.lag
            summary += f" Consumer groups had yet to get {format_count(analysis.lag, 'message')} at the end."
        certificate = {} if analysis.anomalies or undecided else analysis.build_certificate()
        return verdict_of(self.info.name, analysis.anomalies, counts, summary, undecided, **certificate)


class _LogMessage(msgspec.Struct, gc=False, eq=False):
    """What is known of one value in one log.

    Attributes:
        promised: The offset in the answer to its send.
        reader: A call that read it.
        committed: The first event by which it must have been committed.
        offset, witness: Its first known offset, and the call that shows it.
    """

    key: str
    value: Any
    writer: Call | None = None
    promised: int | None = None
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
        slots: The first message at each offset.
        conflicts: Every further pair of offset and message, with the call that shows it.
        read, unread: All pairs by offset, for the messages that some client read, and for the others.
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
        for pair in sorted([*self.slots.items(), *self.conflicts], key=_offset):
            (self.unread if pair[1].reader is None else self.read).append(pair)
        self.successors = dict(pairwise([-1, *sorted(self.slots)]))
        self.due = sorted(self.messages.values(), key=_committed)


def _answered_steps(call: Call) -> Any:
    """The steps that have an answer. A call that did not succeed may have some, too."""
    steps = [["poll", call.result]] if call.f == "drain" else call.result if call.f in _WITH_STEPS else []
    if call.status == OK:
        return steps
    return [step for step in steps if shapes.fits(shapes.LOG_ANSWERED, [step])] if isinstance(steps, list) else []


def _show_offset(message: _LogMessage) -> Call | None:
    """The call that shows best where a message is: its acknowledged send, or else a read."""
    if message.writer is not None and message.writer.ok and message.promised == message.offset:
        return message.writer
    return message.witness


class _LogAnalysis:
    """The passes over one history.

    Attributes:
        doubt: Why it is unknown whether a group skipped messages; "" if it is known.
        lag: How many messages the groups had not reached at the end.
    """

    def __init__(self, history: History) -> None:
        self.anomalies: list[Anomaly] = []
        self.logs: defaultdict[str, _KeyLog] = defaultdict(_KeyLog)
        self.doubt = ""
        self.lag = 0
        self._history = history
        self._is_isolated = "read-uncommitted" not in history.header.level
        self._senders: list[tuple[Call, list[_LogMessage]]] = []
        self._consumers: list[tuple[Call, int, Any]] = []  # each with its completion and its answered steps
        self._relays: set[int] = set()  # invocations of the calls that both send and poll
        self._sources: dict[int, tuple[Call, dict[int, Call]]] = {}  # readers, each with the writers that it read
        self._inputs: dict[int, list[_LogMessage]] = {}  # by invocation, what each transaction among the relays read
        self._ending: dict[int, Call] = {}  # the consumers that have an answer, by completion
        self._failed_polls: dict[Any, Call] = {}  # the latest of each process
        self._order: list[int] = []  # the relays, each after those that it read from

    def run(self) -> None:
        for call, end in zip(calls_of(self._history), self._history.operations.completion.tolist(), strict=True):
            steps = _answered_steps(call)
            sent = self._note_sends(call, steps) if call.f in _WITH_STEPS else 0
            if not sent or sent != len(call.argument) or sent < len(steps):
                self._consumers.append((call, end, steps))
                if steps:
                    self._ending[end] = call
                if sent:
                    self._relays.add(call.invoke)
        for call, end, steps in with_checkpoints(self._consumers):
            self._note_reads(call, end, steps)
        self._spread_commits()
        self._check_sends()
        for log in self.logs.values():
            checkpoint()
            log.sort()
        self._follow_readers()
        self._check_cycles()
        for log in self.logs.values():
            self._check_real_time(log)
        self._follow_groups()

    def build_certificate(self) -> dict[str, Any]:
        """Each log as [offset, value, the event before which it was committed], and the order of the relays."""
        logs = {
            key: [[offset, message.value, message.committed] for offset, message in log.read]
            for key, log in self.logs.items()
        }
        return {"logs": logs, "order": self._order}

    def _report(self, name: str, ops: list[Call | None], sentence: str, *messages: _LogMessage, **more: Any) -> None:
        """Note an anomaly. The last of `ops` is the culprit, and its process is the subject of the sentence."""
        culprit = ops[-1]
        assert culprit is not None
        sentence = f"{process_name(culprit.process)} {sentence}"
        values = [message.value for message in messages]
        anomaly = finding(name, "log-consistency", ops, culprit, sentence, values=values, **more)
        self.anomalies.append(msgspec.structs.replace(anomaly, key=messages[0].key if messages else None))

    # ── who sent and read what, and at which offset ──────────────────────────────────────────────────────────────────

    def _note_sends(self, call: Call, answered: Any) -> int:
        """Note the messages of a call, and return their number."""
        sent = []
        for step in call.argument:
            if step[0] == "send":
                message = _LogMessage(step[1], step[2], call, None, None, call.response if call.status == OK else NEVER)
                if self.logs[step[1]].messages.setdefault(token_of(step[2]), message) is not message:
                    raise HistoryError(f"{message} is sent twice; the values of one log must differ.")
                sent.append(message)
        for step in answered:
            if step[0] == "send":
                known = self.logs[step[1]].messages.get(token_of(step[2][1]))
                if known is not None and known.writer is call:
                    known.promised = step[2][0]
                elif call.status == OK:
                    raise HistoryError(f"event {call.response} acknowledges {format_value(step)}, which it never sent.")
        if sent:
            self._senders.append((call, sent))
        return len(sent)

    def _note_reads(self, call: Call, end: int, steps: Any) -> None:
        writers: dict[int, Call] = {}
        inputs = []
        for key, records in (batch for step in steps if step[0] == "poll" for batch in step[1].items()):
            messages = self.logs[key].messages
            for offset, value in records:
                message = messages.get(token_of(value)) or messages.setdefault(token_of(value), _LogMessage(key, value))
                message.reader, writer = message.reader or call, message.writer
                if offset != message.offset:
                    self._place(message, offset, call)
                if writer is None or writer.invoke > end:
                    self._report(
                        "invented-message", [writer, call], f"read {message}, which was not sent yet.", message
                    )
                elif self._is_isolated and writer.status == FAIL:
                    self._report("aborted-read", [writer, call], f"read {message}, whose send failed.", message)
                elif self._is_isolated and writer is call:
                    self._report("precommitted-read", [call], f"read its own {message} before the commit.", message)
                else:
                    writers[writer.invoke] = writer
                    inputs.append(message)
                    message.committed = min(message.committed, end)
        if self._is_isolated and call.f == "txn" and call.invoke in self._relays:
            self._inputs[call.invoke] = inputs
        if self._is_isolated and (call.invoke in self._relays or not self._relays.isdisjoint(writers)):
            self._sources[call.invoke] = call, writers

    def _place(self, message: _LogMessage, offset: int, call: Call) -> None:
        """Note that a call shows a message at an offset other than its first known one."""
        log = self.logs[message.key]
        other = log.slots.setdefault(offset, message)
        if message.offset is None:
            message.offset = offset
            message.witness = call
            if other is message:
                return
        if (offset, message) in log.conflicts:
            return
        log.conflicts[offset, message] = call
        saw = f"saw {message} at offset {offset}"
        if other is not message:
            ops = [log.conflicts.get((offset, other), other.witness), call]
            sentence = f"{saw}, which is also the offset of message {format_value(other.value)}."
            self._report("inconsistent-offsets", ops, sentence, message, other)
        if offset != message.offset:
            message.is_duplicate = True
            sentence = f"{saw}, but it is also at offset {message.offset}."
            self._report("duplicate", [message.writer, message.witness, call], sentence, message)
            self.anomalies[-1] = maybe_retried(self.anomalies[-1])

    def _spread_commits(self) -> None:
        """When a message is committed, so are the others of its transaction, and all that the transaction read."""
        if not self._is_isolated:
            return
        pending = {call.invoke: sent for call, sent in self._senders if call.f == "txn"}
        # The earliest commits go first, so that each transaction is visited once.
        for committed, first in sorted((min(map(_committed, sent)), invoke) for invoke, sent in pending.items()):
            checkpoint()
            stack = [first]
            while stack:
                invoke = stack.pop()
                if invoke not in pending:
                    continue
                for message in pending.pop(invoke):
                    message.committed = committed
                for message in self._inputs.get(invoke, ()):
                    if committed < message.committed and message.writer is not None:
                        message.committed = committed
                        stack.append(message.writer.invoke)

    def _check_real_time(self, log: _KeyLog) -> None:
        """Check that no message lies before one that was committed before its own send began."""
        oldest = None  # of the messages at higher offsets, the first to be committed
        for offset in with_checkpoints(sorted(log.slots, reverse=True)):
            message = log.slots[offset]
            writer = message.writer
            if writer is None or message.is_duplicate or message.committed < writer.invoke:
                continue  # another anomaly
            if oldest is not None and oldest.committed < writer.invoke and not message.is_misplaced:
                sentence = (
                    f"sent {message}, which got offset {offset}. But message {format_value(oldest.value)} was at offset"
                    f" {oldest.offset} before that send began, and a log only grows at its end."
                )
                ops = [oldest.writer, self._ending.get(oldest.committed), _show_offset(message), writer]
                self._report("offset-goes-back", ops, sentence, message, oldest)
            if oldest is None or message.committed < oldest.committed:
                oldest = message

    def _check_sends(self) -> None:
        """Place the committed messages, and check that the offsets of each producer grow."""
        acknowledged: defaultdict[Any, dict[str, tuple[int, _LogMessage]]] = defaultdict(dict)
        for call, sent in with_checkpoints(self._senders):
            own: dict[str, tuple[int, _LogMessage]] = {}
            earlier = acknowledged[call.process]
            for message in sent:
                if message.promised is not None and message.promised != message.offset and message.committed != NEVER:
                    self._place(message, message.promised, call)
                if message.offset is None or message.is_duplicate:
                    continue
                for name, highest in (("int-nonmonotonic-send", own), ("nonmonotonic-send", earlier)):
                    offset, before = highest.get(message.key) or (-1, message)
                    if message.offset < offset:
                        sentence = (
                            f"sent {before} and then message {format_value(message.value)}, but they got the offsets"
                            f" {offset} and {message.offset}."
                        )
                        self._report(name, [before.writer, call], sentence, message, before)
                        message.is_misplaced = True
                    elif highest is own:
                        own[message.key] = message.offset, message
            for key, pair in own.items():
                if call.status == OK and pair[0] >= earlier.get(key, pair)[0]:
                    earlier[key] = pair

    # ── what readers missed ──────────────────────────────────────────────────────────────────────────────────────────

    def _follow_readers(self) -> None:
        """Track each consumer's position in each log, and forget it whenever it may have moved unobserved."""
        positions: defaultdict[Any, Positions] = defaultdict(dict)
        subscribed = set()
        for call, _, steps in with_checkpoints(self._consumers):
            own = positions[call.process]
            if call.process in subscribed:  # the group may have moved its keys away and back
                own.clear()
            if call.f == "drain":
                self._advance(call, steps, dict.fromkeys(call.argument, (-1, None)))
                for key in call.argument if call.ok else ():
                    self._check_drain(call, key)
            elif call.f == "subscribe" and call.status != FAIL:
                subscribed.add(call.process)
            elif call.f == "assign" and call.ok:
                subscribed.discard(call.process)
                own |= {key: (start - 1, call) for key, start in call.argument.items() if start is not None}
                positions[call.process] = {key: own[key] for key in call.argument if key in own}
            elif call.f in _WITH_STEPS and call.status == FAIL:
                self._advance(call, steps, dict(own))  # it did not happen, so only a rebalance moves the reader
                self._advance(call, [step for step in steps if step[0] == "rebalance"], own)
                if any(step[0] == "poll" for step in call.argument):
                    self._failed_polls[call.process] = call
            elif call.f in _WITH_STEPS or (call.f == "assign" and call.indeterminate):
                self._advance(call, steps, own)
                if call.indeterminate:
                    own.clear()

    def _advance(self, call: Call, steps: Any, positions: Positions) -> None:
        for step in steps:
            if step[0] == "rebalance":
                for key in step[1]:
                    positions.pop(key, None)
            elif step[0] == "poll":
                for key, records in step[1].items():
                    log = self.logs[key]
                    for record in records:
                        position = positions.get(key)
                        if position is not None and record[0] != log.successors.get(position[0]):
                            self._check_jump(call, log, position, record)
                        positions[key] = record[0], call

    def _check_jump(self, call: Call, log: _KeyLog, position: tuple[int, Call | None], record: list[Any]) -> None:
        """Judge a reader that did not get the next message."""
        (last, before), (offset, value) = position, record
        prefix = "int-" if before is call else ""
        went = f"went from {f'offset {last}' if last >= 0 else 'the beginning'} to offset {offset}"
        was = f"had already reached offset {last}"
        if before is not None and before.f == "assign" and last >= 0:
            was = f"had asked for offset {last + 1}"
            went = f"asked for offset {last + 1}, went on at offset {offset}"
        if offset <= last:
            message = log.messages[token_of(value)]
            sentence = f"read {message} at offset {offset}, although it {was}."
            self._report(f"{prefix}nonmonotonic-poll", [before, call], sentence, message)
            return
        first = bisect_right(log.read, last, key=_offset)
        skipped, message = log.read[first]  # at the latest, this is the record itself
        if skipped < offset:
            sentence = f"{went} and skipped {message}, which is at offset {skipped}."
            failed = self._failed_polls.get(call.process)
            if failed and before and before.invoke < failed.invoke:
                sentence += " The operation that failed in between did not happen, so it does not excuse that."
            else:
                failed = None
            self._report(f"{prefix}poll-skip", [before, failed, _show_offset(message), call], sentence, message)
        passed = slice(bisect_right(log.unread, last, key=_offset), bisect_left(log.unread, offset, key=_offset))
        self._lose((message for _, message in log.unread[passed]), [before, call], went)
        del log.unread[passed]

    def _check_drain(self, call: Call, key: str) -> None:
        log = self.logs[key]
        got = {log.messages[token_of(value)] for _, value in call.result.get(key, ())}
        due = log.due[: bisect_left(log.due, call.invoke, key=_committed)]
        if not got.issuperset(due):
            self._lose((message for message in due if message not in got), [call], "read the whole log", call.invoke)
            log.due[: len(due)] = [message for message in due if message in got]

    def _lose(
        self, messages: Iterable[_LogMessage], ops: list[Call | None], did: str, acknowledged_by: int = NEVER
    ) -> None:
        """Report each message as lost, once.

        `did` says what the reader did, such as "read the whole log". An acknowledgement after the event
        `acknowledged_by` proves nothing against that reader.
        """
        for message in messages:
            if message.is_lost or message.writer is None:
                continue
            message.is_lost = True
            name = "lost-write"
            why = "its send was acknowledged"
            proof = None
            if not message.writer.ok or message.writer.response > acknowledged_by:
                proof = self._ending.get(message.committed)
                why = "it was read"
                if message.reader is None:
                    name = "torn-transaction"
                    why = "another message of its transaction was read"
            self._report(
                name, [message.writer, proof, *ops], f"{did} and never got {message}, although {why}.", message
            )

    # ── consumer groups ──────────────────────────────────────────────────────────────────────────────────────────────

    def _follow_groups(self) -> None:
        blamed = {(anomaly.culprit, anomaly.key) for anomaly in self.anomalies}
        committed = set()
        if self._is_isolated:
            committed = {call.invoke for call, sent in self._senders if sent[0].committed != NEVER}
        shares = ConsumerGroups(self._consumers).shares.values()
        is_run = any(op.f == FINAL_READS for op in self._history.fault_events)
        if is_run and any(share.has_members for share in shares) and not any(share.readings for share in shares):
            self.doubt = "no member of a consumer group got a message."
        for share in shares:
            log = self.logs[share.key]
            for skip in share.find_skips(sorted(log.slots)):
                if (skip.call.invoke, share.key) not in blamed:
                    self._report_skip(share, skip)
            if share.has_members:
                self.lag += len(log.slots) - share.frontier
            for offset, first, second in share.find_repeats(committed):
                if (second.invoke, share.key) in blamed:
                    continue
                blamed.add((second.invoke, share.key))
                message = log.slots[offset]
                sentence = (
                    f"committed a transaction that processed {message}, at offset {offset}. But a transaction of"
                    f" {process_name(first.process)} in the same group had processed it too, and was committed as well."
                )
                self._report("processed-twice", [first, second], sentence, message, offset=offset)

    def _report_skip(self, share: GroupLog, skip: Skip) -> None:
        message = self.logs[share.key].slots[skip.first]
        group = "its consumer group" if share.name is None else f"its consumer group {format_plain(share.name)}"
        sentence = (
            f"got offset {skip.offset} of log {format_plain(share.key)}, although no member of {group} had got"
            f" {format_count(skip.skipped, 'message')} before it, from offset {skip.first} on"
        )
        if skip.excuse:
            self.doubt = self.doubt or f"{process_name(skip.call.process)} {sentence}; {skip.excuse}."
            return
        ops = [skip.before, _show_offset(message), skip.call]
        self._report("group-skip", ops, f"{sentence}. No commit had moved the group there.", message)

    # ── circular reads ───────────────────────────────────────────────────────────────────────────────────────────────

    def _check_cycles(self) -> None:
        """Find a cycle of reads and real time.

        Real time is an interval order, so a shortest cycle has at most one edge of it. It is a cycle of reads alone, or
        a chain of reads whose first writer began after its last reader had completed.
        """
        graph = {index: self._relays.intersection(writers) for index, (_, writers) in self._sources.items()}
        try:
            order = [*TopologicalSorter(graph).static_order()]
        except CycleError as error:
            self._report_chain([self._sources[index][0] for index in error.args[1]], "None can have committed first.")
            return
        self._order = order
        ends = {call.invoke: end for end, call in self._ending.items()}
        latest: dict[int, int] = {}  # the last invocation among a call and all that it depends on
        through: dict[int, Call] = {}
        for index in order:
            call, writers = self._sources[index]
            latest[index] = index
            for source, writer in writers.items():
                if latest.get(source, source) > latest[index]:
                    latest[index], through[index] = latest.get(source, source), writer
            if latest[index] > ends.get(index, NEVER):
                chain = [call]
                while chain[-1].invoke in through:
                    chain.append(through[chain[-1].invoke])
                self._report_chain(chain[::-1], "But the last of them began after the first had completed.")
                return

    def _report_chain(self, chain: list[Call], conclusion: str) -> None:
        """Report a chain in which each call read a message of the previous one."""
        reads = ", which ".join(f"read a message of {process_name(call.process)}" for call in chain[-2::-1])
        self._report("circular-read", [*chain], f"{reads}. {conclusion}", chain=[call.invoke for call in chain])
