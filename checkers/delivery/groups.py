"""Checks consumer groups: a group receives every message, and its transactions process each at most once.

    a member reads offset 0, commits 1, and reads offset 3        the group never received 1 and 2

A group has a *frontier* in each log: every message below it was either read by a member, or passed by a commit. Between
two operations, a rebalance may move a member anywhere up to the frontier, since members may commit what they have read
without the history showing it. A poll that failed moves nothing.

Cost: O(n log n), plus a comparison for each pair of transactions that read the same message.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import combinations
from operator import itemgetter
from typing import Any, NamedTuple

from splitbrain.base.deadline import with_deadline_checks
from splitbrain.checkers.core.calls import Call
from splitbrain.checkers.core.json_values import Token, to_token
from splitbrain.history.operations import FAIL, NEVER


class ConsumerCall(NamedTuple):
    """A call that does more than send, with the index of its completion (or -1) and its completed micro-ops."""

    call: Call
    end: int
    micro_ops: Any


class MemberRead(NamedTuple):
    """The offsets of one log that a member's call read. `end` is the index of its completion."""

    call: Call
    end: int
    offsets: list[int]


class OffsetMove(NamedTuple):
    """A call that may have set a group's offset."""

    call: Call
    offset: int


class Skip(NamedTuple):
    """A member read an offset although its group had not consumed the messages before it.

    Attributes:
        last_advance: The call that had last moved the group's frontier.
        explanation: An explanation that the history cannot rule out, or "".
    """

    call: Call
    offset: int
    first_skipped: int
    skipped_count: int
    last_advance: Call | None
    explanation: str


@dataclass
class GroupLog:
    """The reads and commits of one group in one log.

    Attributes:
        advances, rewinds: The moves that may have passed messages, and those that may have rewound the group.
        indeterminate_poll: The first indeterminate call of a member whose response does not record what it read.
        processed: For each offset, the transactions that read it and would commit it.
        starts_at_beginning: Whether a member's subscription said that the group starts at offset 0.
        frontier: After `find_skips`, the number of messages that the group has passed.
    """

    name: Any
    key: str
    reads: list[MemberRead] = field(default_factory=list)
    advances: list[OffsetMove] = field(default_factory=list)
    rewinds: list[OffsetMove] = field(default_factory=list)
    indeterminate_poll: Call | None = None
    processed: defaultdict[int, list[MemberRead]] = field(default_factory=lambda: defaultdict(list))
    has_members: bool = False
    starts_at_beginning: bool = False
    frontier: int = 0

    def find_skips(self, offsets: Sequence[int]) -> Iterator[Skip]:
        """Move the frontier through time. `offsets` lists the offsets of all the log's messages, in order."""
        # A call may have had its effect as soon as it began, and must be explained when it ends.
        timeline: list[tuple[int, OffsetMove | MemberRead]] = [(move.call.invoke, move) for move in self.advances]
        for read in self.reads:
            timeline += [(read.call.invoke, read), (read.end, read)]
        timeline.sort(key=itemgetter(0))

        # Like the frontier, `origin` and `wanted` are indices into `offsets`.
        origin = bisect_left(offsets, self._find_origin())
        reader_of: dict[int, Call] = {}  # by offset, for the reads that have begun
        last_advance = None
        # Invariant: each message below the frontier was read, passed by a commit, or yielded in a skip.
        for event, entry in with_deadline_checks(timeline):
            if isinstance(entry, OffsetMove):
                passed_count = bisect_left(offsets, entry.offset)
                if passed_count >= self.frontier:
                    self.frontier = passed_count
                    last_advance = entry.call
                continue
            if event == entry.call.invoke:
                reader_of.update(dict.fromkeys(entry.offsets, entry.call))
                continue
            for offset in entry.offsets:
                wanted = bisect_left(offsets, offset)
                while self.frontier <= wanted:
                    if offsets[self.frontier] in reader_of:
                        last_advance = reader_of[offsets[self.frontier]]
                        self.frontier += 1
                        continue
                    if self.frontier < origin:
                        gap_end = min(origin, wanted)
                        explanation = "the group may have started there"
                    else:
                        gap_end = wanted
                        explanation = self._describe_indeterminate_poll(event)
                    gap = offsets[self.frontier : gap_end]
                    yield Skip(
                        call=entry.call,
                        offset=offset,
                        first_skipped=offsets[self.frontier],
                        skipped_count=sum(skipped not in reader_of for skipped in gap),
                        last_advance=last_advance,
                        explanation=explanation,
                    )
                    self.frontier = gap_end

    def find_repeats(self, committed: set[int]) -> Iterator[tuple[int, Call, Call]]:
        """Yield each offset that two of the `committed` transactions processed, with these two."""
        for offset, reads in with_deadline_checks(self.processed.items()):
            certain = [read for read in reads if read.call.ok or read.call.invoke in committed]
            for first, second in with_deadline_checks(combinations(certain, 2)):
                if not self._is_rewound(offset, first.call.invoke, max(first.end, second.end)):
                    yield offset, first.call, second.call
                    break

    def _is_rewound(self, offset: int, start: int, end: int) -> bool:
        """Whether the group may have been moved back to this offset, or before it, between two events."""
        for move in self.rewinds:
            # A member that subscribed with an explicit start offset may move the group at any later time.
            until = NEVER if move.call.f == "subscribe" else move.call.response
            if move.offset <= offset and move.call.invoke < end and start < until:
                return True
        return False

    def _find_origin(self) -> int:
        """Return the highest offset at which the group may have begun: where one of its earliest reads starts."""
        if self.starts_at_beginning:
            return 0
        ends = [read.end for read in self.reads] + [move.call.response for move in self.advances]
        first_end = min(ends, default=NEVER)
        earliest_reads = [read for read in self.reads if read.call.invoke < first_end]
        return max((read.offsets[0] for read in earliest_reads), default=0)

    def _describe_indeterminate_poll(self, event: int) -> str:
        if self.indeterminate_poll is None or self.indeterminate_poll.invoke > event:
            return ""
        return "a member whose poll got no response may have read and committed the offsets in between"


class ConsumerGroups:
    """Sorts the calls of consumers by group and log.

    Attributes:
        logs: By the token of the group's name, and the log's key.
    """

    def __init__(self, consumer_calls: Iterable[ConsumerCall]) -> None:
        self.logs: dict[tuple[Token, str], GroupLog] = {}
        subscriptions: dict[Any, Call] = {}  # by process
        for call, end, micro_ops in with_deadline_checks(consumer_calls):
            if call.status == FAIL:
                continue
            if call.f == "assign":
                subscriptions.pop(call.process, None)
            elif call.f == "subscribe" and call.ok:
                subscriptions[call.process] = call
                self._note_subscription(call)
            elif call.f in ("poll", "txn", "commit"):
                self._note_call(call, end, micro_ops, subscriptions.get(call.process))

    def _get_log(self, group: Any, key: str) -> GroupLog:
        if (to_token(group), key) not in self.logs:
            self.logs[to_token(group), key] = GroupLog(group, key)
        return self.logs[to_token(group), key]

    def _note_subscription(self, call: Call) -> None:
        """Record a subscription. Its argument is a list of keys, or maps each key to the offset to start from."""
        for key in call.argument:
            log = self._get_log(call.key, key)
            log.has_members = True
            if not isinstance(call.argument, dict):
                continue
            if call.argument[key] == 0:
                log.starts_at_beginning = True
            else:  # from now on, this member may move the group anywhere
                log.advances.append(OffsetMove(call, NEVER))
                log.rewinds.append(OffsetMove(call, 0))

    def _note_call(self, call: Call, end: int, micro_ops: Any, subscription: Call | None) -> None:
        """Record a poll, a commit or a transaction. `subscription` is None unless its process is in a group."""
        offsets_read: defaultdict[str, list[int]] = defaultdict(list)
        polls = [micro_op[1] for micro_op in micro_ops if micro_op[0] == "poll"]
        for records_by_key in polls:
            for key, records in records_by_key.items():
                offsets_read[key] += [offset for offset, _ in records]

        commits = list_commits(call, micro_ops)
        group = call.key
        if group is None and subscription:
            group = subscription.key
        for key, offset in (commits or {}).items():
            log = self._get_log(group, key)
            if not offsets_read[key]:
                log.rewinds.append(OffsetMove(call, offset))
            # A member's reads advance the group anyway, and its commit must not mask a skip.
            if subscription is None or not offsets_read[key] or offset > max(offsets_read[key]) + 1:
                log.advances.append(OffsetMove(call, offset))

        # A transaction processes the offsets below its committed ones. If it specifies none, it commits all.
        is_processing = call.f == "txn" and (subscription is not None or commits is not None)
        for key, offsets in offsets_read.items():
            read = MemberRead(call, end, offsets)
            if subscription and offsets:
                self._get_log(subscription.key, key).reads.append(read)
            if is_processing:
                limit = NEVER if commits is None else commits.get(key, 0)
                processed = self._get_log(group, key).processed
                for offset in {offset for offset in offsets if offset < limit}:
                    processed[offset].append(read)

        if subscription and call.indeterminate and call.f != "commit":
            requested_count = sum(micro_op[0] == "poll" for micro_op in call.argument)
            if len(polls) < requested_count:
                for key in subscription.argument:
                    log = self._get_log(subscription.key, key)
                    log.indeterminate_poll = log.indeterminate_poll or call


def list_commits(call: Call, response_micro_ops: Any) -> dict[str, int] | None:
    """Return the offsets that a call commits, by key; None if it specifies none."""
    if call.f == "commit":
        return dict(call.argument)
    commits: dict[str, int] = {}
    for micro_op in (*call.argument, *response_micro_ops):
        if micro_op[0] == "commit" and len(micro_op) > 1 and micro_op[1]:
            commits.update(micro_op[1])
    return commits or None
