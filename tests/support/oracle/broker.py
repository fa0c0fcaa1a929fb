"""Whether a small broker of logs can have produced a history. It has no notion of anomalies.

A send appends its message at one instant between its two events, above the end of the log; an indeterminate one at any
later time, or never. A transaction appends its messages one by one, and later makes them visible atomically. Readers
get visible messages, and walk along the log. A group hands out messages up to its frontier, which reads and commits
move. The search tries every order of these steps. Nothing is shared with checkers or verifiers.

Limitations: a message whose offset no response reveals takes up no offset.
"""

from functools import cache
from itertools import combinations
from math import inf
from typing import NamedTuple

from tests.support.oracle.calls import Call, calls


def steps_of(call, *kinds):
    """Return the completed micro-operations of these types."""
    if call.f == "drain":
        steps = [["poll", call.answer]]
    elif call.f in ("send", "poll", "txn"):
        steps = call.answer
    else:
        return []
    return [step for step in steps if step[0] in kinds and len(step) > 1]


def records_of(call):
    """Return the messages that a call read, as (key, offset, value)."""
    records = []
    for _, batch in steps_of(call, "poll"):
        for key in batch:
            records += [(key, offset, value) for offset, value in batch[key]]
    return records


def messages_of(call):
    """Return the messages that a call sends, as (key, value)."""
    if call.f not in ("send", "txn"):
        return []
    return [(step[1], step[2]) for step in call.asked if step[0] == "send"]


def list_possible_offsets(message, sender, all_records):
    """Return the offset in the response to a message's send, else those at which it was read, else [None]."""
    for _, key, answer in steps_of(sender, "send"):
        if isinstance(answer, list):
            offset, value = answer
            if (key, value) == message and offset is not None:
                return [offset]
    return list({offset for key, offset, value in all_records if (key, value) == message}) or [None]


def has_execution(events, level=""):
    is_isolated = level != "read-uncommitted"
    operations = calls(events)
    records = {call: records_of(call) for call in operations}
    sent = {call: messages_of(call) for call in operations}
    senders = [call for call in operations if sent[call] and not (is_isolated and call.outcome == "fail")]
    all_records = [record for call in operations for record in records[call]]
    possible_offsets = {}
    for call in senders:
        for message in sent[call]:
            possible_offsets[message] = list_possible_offsets(message, call, all_records)

    # The events at which the broker must be in a certain state. A state is two sets of records: those that are
    # appended, and those of them that are visible.
    moments = [(call.end, call) for call in operations if records[call] or (sent[call] and call.outcome == "ok")]
    moments += [(call.begin, call) for call in operations if (call.f, call.outcome) == ("drain", "ok")]
    moments.sort(key=lambda moment: moment[0])

    def can_answer(index, call, visible):
        if index == call.begin:  # a drain will get at least what is visible now
            return all(record in records[call] for record in visible if record[0] in call.asked)
        shown = {(key, value) for key, _, value in visible}
        return visible.issuperset(records[call]) and (call.outcome != "ok" or shown.issuperset(sent[call]))

    def list_micro_ops(call, appended, visible):
        """Yield the states that one step of a sender can lead to: it appends a message, or commits."""
        places = {(key, value): offset for key, offset, value in appended}
        is_atomic = is_isolated and call.f == "txn"
        for index, (key, value) in enumerate(sent[call]):
            if any(later in places for later in sent[call][index:] if later[0] == key):
                continue  # it is appended already, or a later message to the same log is
            end = max((offset for name, offset, _ in appended if name == key and offset is not None), default=-1)
            for offset in possible_offsets[key, value]:
                if offset is None or offset > end:
                    record = {(key, offset, value)}
                    next_visible = visible if is_atomic else visible | record
                    yield appended | record, next_visible
        if is_atomic and all(message in places for message in sent[call]) and visible.issuperset(records[call]):
            own = {(key, places[key, value], value) for key, value in sent[call]}
            if visible.isdisjoint(own):
                yield appended, visible | own

    @cache
    def can_consume(visible):
        logs = {}
        for key, offset, _ in visible:
            offsets = logs.setdefault(key, [])
            if offset is not None:
                offsets.append(offset)
        shown = {(key, value) for key, _, value in visible}
        committed = {call for call in operations if call.outcome == "ok" or (is_isolated and shown & {*sent[call]})}
        return readers_walk(operations, logs) and all(
            group.can_hand_out(logs.get(group.key, [])) and group.can_commit(committed)
            for group in list_groups(operations)
        )

    @cache
    def search(passed, appended, visible):
        """Either pass the next event, or let a sender take a step first."""
        if passed == len(moments):
            return can_consume(visible)
        index, call = moments[passed]
        if can_answer(index, call, visible) and search(passed + 1, appended, visible):
            return True
        for sender in senders:
            is_running = sender.begin < index and (sender.outcome != "ok" or sender.end >= index)
            if is_running and any(search(passed, *state) for state in list_micro_ops(sender, appended, visible)):
                return True
        return False

    return search(0, frozenset(), frozenset())


def readers_walk(operations, logs):
    """Whether each reader gets the next message. A reader without a position may begin anywhere."""
    positions = {}  # by process and key, the lowest offset that it has not read
    members = set()
    for call in operations:
        # `kept` is where the reader stays if the call does not move it, and `moved` is where the call takes it.
        kept = {} if call.process in members else positions.get(call.process, {})
        if call.f == "subscribe" and call.outcome == "ok":
            members.add(call.process)
        if call.f == "assign" and call.outcome == "ok":
            members.discard(call.process)
            kept = {key: kept.get(key) if start is None else start for key, start in call.asked.items()}
        moved = dict.fromkeys(call.asked, 0) if call.f == "drain" else dict(kept)
        for kind, batch in steps_of(call, "poll", "rebalance"):
            if kind == "rebalance":
                kept = kept | dict.fromkeys(batch)
                moved |= dict.fromkeys(batch)
                continue
            for key, records in batch.items():
                for offset, _ in records:
                    if moved.get(key) is not None and offset != find_next_offset(logs[key], moved[key]):
                        return False
                    moved[key] = offset + 1
        stays = call.f == "drain" or call.outcome == "fail"
        positions[call.process] = kept if stays else moved
    return True


def find_next_offset(log, position):
    return min((offset for offset in log if offset >= position), default=None)


class Request(NamedTuple):
    """A call's constraint on its group: a "read" of an offset, the "first" read of a call, or a "move" to an offset."""

    call: Call
    kind: str
    offset: float


class Group:
    """One group in one log."""

    def __init__(self, key):
        self.key = key
        self.requests = []
        self.start = None  # a new group may begin anywhere, unless a member says otherwise
        self.rewinds = []  # (from, until, offset)
        self.claims = []  # (transaction, the offsets that it would commit)

    def can_hand_out(self, log):
        """Whether some order of the requests lets no read pass a message at or above the frontier."""

        @cache
        def search(frontier, left):
            # An indeterminate move need not happen.
            owed_ends = [call.end for call, kind, _ in left if kind != "move" or call.outcome == "ok"]
            if not owed_ends:
                return True
            for request in left:
                call, kind, offset = request
                if call.begin > min(owed_ends):
                    continue
                may_jump = kind == "move" or (kind == "first" and frontier is None)
                if not may_jump and any((frontier or 0) <= skipped < offset for skipped in log):
                    continue
                reached = offset if kind == "move" else offset + 1
                if search(max(frontier or 0, reached), left - {request}):
                    return True
            return False

        return search(self.start, frozenset(self.requests))

    def can_commit(self, committed):
        """A group rejects a transaction that overlaps another, unless it was rewound meanwhile."""
        claims = [(call, offsets) for call, offsets in self.claims if call in committed]
        for (first, first_offsets), (second, second_offsets) in combinations(claims, 2):
            end = max(first.end, second.end)
            rewound_to = [offset for since, until, offset in self.rewinds if since < end and first.begin < until]
            if any(offset < min(rewound_to, default=inf) for offset in first_offsets & second_offsets):
                return False
        return True


def list_groups(operations):
    groups = {}
    subscriptions = {}  # by process

    def get_group(name, key):
        return groups.setdefault((name, key), Group(key))

    for call in operations:
        if call.outcome == "fail" or call.f == "drain":
            continue
        if call.f == "assign":
            subscriptions.pop(call.process, None)
        elif call.f == "subscribe":
            subscriptions[call.process] = call
        if call.f == "subscribe" and isinstance(call.asked, dict):
            for key, start in call.asked.items():
                group = get_group(call.key, key)
                if start == 0:
                    group.start = 0
                else:  # this member may move the group anywhere
                    group.requests.append(Request(call, "move", inf))
                    group.rewinds.append((call.begin, inf, 0))

        subscription = subscriptions.get(call.process)
        name = subscription.key if subscription and call.key is None else call.key
        offsets_read = {}
        for key, offset, _ in records_of(call):
            offsets_read.setdefault(key, []).append(offset)
        commits = dict(call.asked) if call.f == "commit" else {}
        for _, offsets in steps_of(call, "commit"):
            commits |= offsets

        if call.f == "txn" and (subscription or commits):
            for key, offsets in offsets_read.items():
                limit = commits.get(key, 0) if commits else inf
                get_group(name, key).claims.append((call, {offset for offset in offsets if offset < limit}))
        for key, offset in commits.items():
            group = get_group(name, key)
            if key not in offsets_read:
                until = call.end if call.outcome == "ok" else inf
                group.rewinds.append((call.begin, until, offset))
            if not subscription or key not in offsets_read or offset > max(offsets_read[key]) + 1:
                group.requests.append(Request(call, "move", offset))

        if not subscription:
            continue
        if call.outcome == "info" and call.f in ("poll", "txn") and ["poll"] in call.answer:
            for key in subscription.asked:  # it may have read anything
                get_group(subscription.key, key).requests.append(Request(call, "move", inf))
        for key, (first, *others) in offsets_read.items():
            group = get_group(subscription.key, key)
            group.requests.append(Request(call, "first", first))
            group.requests += [Request(call, "read", offset) for offset in others]
    return groups.values()
