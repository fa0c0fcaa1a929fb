"""Follows consumer groups: a group gets every message, and its transactions process each at most once.

    a member reads offset 0, commits 1, and reads offset 3        the group never got 1 and 2

A group has a frontier in each log: it has got, or has committed its way past, every message below it. Between two
operations, a rebalance may move a member anywhere up to the frontier, since members may commit unrecorded what they
have read. A poll that failed moves nothing. Takes O(n log n), and compares in pairs the transactions that read one
message.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import combinations
from operator import itemgetter
from typing import Any, NamedTuple

from splitbrain.checkers.datatypes.calls import Call
from splitbrain.checkers.json_values import Token, token_of
from splitbrain.harness.base.deadline import with_checkpoints
from splitbrain.harness.history.operations import FAIL, NEVER


class Reading(NamedTuple):
    """The offsets of one log that a member's call read. `end` is the index of its completion."""

    call: Call
    end: int
    offsets: list[int]


class OffsetMove(NamedTuple):
    """A call that may have set a group's offset."""

    call: Call
    offset: int


class Skip(NamedTuple):
    """A member got an offset although its group had not got the messages before it.

    Attributes:
        first, skipped: The offset of the first skipped message, and their number.
        before: The call that had last moved the group's frontier.
        excuse: What the history cannot rule out, which would explain it; "" for nothing.
    """

    call: Call
    offset: int
    first: int
    skipped: int
    before: Call | None
    excuse: str


@dataclass
class GroupLog:
    """What one group did with one log.

    Attributes:
        name: The name of the group, or None.
        advances, rewinds: The moves that may have passed messages, and those that may have reopened some.
        blind: The first indeterminate call of a member whose answer does not tell what it read.
        processed: For each offset, the transactions that read it and would commit it.
        starts_at_beginning: Whether a member said that the group does.
        frontier: After `find_skips`, the number of messages that the group has passed.
    """

    name: Any
    key: str
    readings: list[Reading] = field(default_factory=list)
    advances: list[OffsetMove] = field(default_factory=list)
    rewinds: list[OffsetMove] = field(default_factory=list)
    blind: Call | None = None
    processed: defaultdict[int, list[Reading]] = field(default_factory=lambda: defaultdict(list))
    has_members: bool = False
    starts_at_beginning: bool = False
    frontier: int = 0

    def find_skips(self, offsets: Sequence[int]) -> Iterator[Skip]:
        """Move the frontier through time. `offsets` are those of all messages of the log, in order."""
        # A call may have had its effect as soon as it began, and must be explained when it ends.
        moments: list[tuple[int, OffsetMove | Reading]] = [(move.call.invoke, move) for move in self.advances]
        moments += [(index, reading) for reading in self.readings for index in (reading.call.invoke, reading.end)]
        origin = bisect_left(offsets, self._find_origin())
        got: dict[int, Call] = {}
        before = None
        for index, item in with_checkpoints(sorted(moments, key=itemgetter(0))):
            if isinstance(item, OffsetMove):
                passed = bisect_left(offsets, item.offset)
                if passed >= self.frontier:
                    self.frontier = passed
                    before = item.call
                continue
            if index == item.call.invoke:
                got.update(dict.fromkeys(item.offsets, item.call))
                continue
            for offset in item.offsets:
                wanted = bisect_left(offsets, offset)
                while self.frontier <= wanted:
                    if offsets[self.frontier] in got:
                        before = got[offsets[self.frontier]]
                        self.frontier += 1
                        continue
                    is_start = self.frontier < origin
                    end = min(origin, wanted) if is_start else wanted
                    count = sum(skipped not in got for skipped in offsets[self.frontier : end])
                    excuse = "the group may have begun there" if is_start else self._describe_blindness(index)
                    yield Skip(item.call, offset, offsets[self.frontier], count, before, excuse)
                    self.frontier = end

    def find_repeats(self, committed: set[int]) -> Iterator[tuple[int, Call, Call]]:
        """Yield each offset that two of the `committed` transactions processed, with these two."""
        for offset, readings in with_checkpoints(self.processed.items()):
            certain = [reading for reading in readings if reading.call.ok or reading.call.invoke in committed]
            for first, second in with_checkpoints(combinations(certain, 2)):
                if not self._is_rewound(offset, first.call.invoke, max(first.end, second.end)):
                    yield offset, first.call, second.call
                    break

    def _is_rewound(self, offset: int, start: int, end: int) -> bool:
        for move in self.rewinds:
            until = NEVER if move.call.f == "subscribe" else move.call.response
            if move.offset <= offset and move.call.invoke < end and start < until:
                return True
        return False

    def _find_origin(self) -> int:
        """The highest offset at which the group may have begun: one that no reading or commit had to come before."""
        if self.starts_at_beginning:
            return 0
        ends = [reading.end for reading in self.readings] + [move.call.response for move in self.advances]
        first_end = min(ends, default=NEVER)
        return max((reading.offsets[0] for reading in self.readings if reading.call.invoke < first_end), default=0)

    def _describe_blindness(self, index: int) -> str:
        if self.blind is None or self.blind.invoke > index:
            return ""
        return "a member whose poll got no answer may have read and committed what lies between"


class ConsumerGroups:
    """Sorts the calls of consumers, which come with their completions and answered steps, by group and log."""

    def __init__(self, consumers: Iterable[tuple[Call, int, Any]]) -> None:
        self.shares: dict[tuple[Token, str], GroupLog] = {}
        subscriptions: dict[Any, Call] = {}
        for call, end, steps in with_checkpoints(consumers):
            if call.status == FAIL:
                continue
            if call.f == "assign":
                subscriptions.pop(call.process, None)
            elif call.f == "subscribe" and call.ok:
                subscriptions[call.process] = call
                self._note_subscription(call)
            elif call.f in ("poll", "txn", "commit"):
                self._note_call(call, end, steps, subscriptions.get(call.process))

    def _find_share(self, name: Any, key: str) -> GroupLog:
        if (token_of(name), key) not in self.shares:
            self.shares[token_of(name), key] = GroupLog(name, key)
        return self.shares[token_of(name), key]

    def _note_subscription(self, call: Call) -> None:
        for key in call.argument:
            share = self._find_share(call.key, key)
            share.has_members = True
            if not isinstance(call.argument, dict):
                continue
            if call.argument[key] == 0:
                share.starts_at_beginning = True
            else:  # from now on, this member may move the group anywhere
                share.advances.append(OffsetMove(call, NEVER))
                share.rewinds.append(OffsetMove(call, 0))

    def _note_call(self, call: Call, end: int, steps: Any, subscription: Call | None) -> None:
        read: defaultdict[str, list[int]] = defaultdict(list)
        polls = [step[1] for step in steps if step[0] == "poll"]
        for batch in polls:
            for key, records in batch.items():
                read[key] += [offset for offset, _ in records]

        commits = list_commits(call, steps)
        name = subscription.key if subscription and call.key is None else call.key
        for key, offset in (commits or {}).items():
            share = self._find_share(name, key)
            if not read[key]:
                share.rewinds.append(OffsetMove(call, offset))
            # What a member read moves the group anyway, and its commit must not excuse how it got there.
            if subscription is None or not read[key] or offset > max(read[key]) + 1:
                share.advances.append(OffsetMove(call, offset))

        for key, offsets in read.items():
            reading = Reading(call, end, offsets)
            if subscription and offsets:
                self._find_share(subscription.key, key).readings.append(reading)
            if call.f != "txn" or (subscription is None and commits is None):
                continue
            limit = NEVER if commits is None else commits.get(key, 0)
            processed = self._find_share(name, key).processed
            for offset in {offset for offset in offsets if offset < limit}:
                processed[offset].append(reading)

        if subscription and call.indeterminate and call.f != "commit":
            is_answered = len(polls) >= sum(step[0] == "poll" for step in call.argument)
            for key in () if is_answered else subscription.argument:
                share = self._find_share(subscription.key, key)
                share.blind = share.blind or call


def list_commits(call: Call, steps: Any) -> dict[str, int] | None:
    """The offsets that a call commits; None if it names none."""
    if call.f == "commit":
        return dict(call.argument)
    named = [step[1] for step in [*call.argument, *steps] if step[0] == "commit" and len(step) > 1 and step[1]]
    if not named:
        return None
    return {key: offset for offsets in named for key, offset in offsets.items()}
