"""Whether a small broker of logs can have produced a history. It knows no anomaly.

A send appends its message at one moment between its two events, above the end of the log; an indeterminate one at any
later moment, or never. A transaction appends its messages one by one, and later makes them visible at once. Readers get
visible messages, and walk along the log. A group hands out messages up to its frontier, which reads and commits move.
The search tries every order of these steps. Nothing is shared with checkers or verifiers.

Limits: a message whose offset no answer tells takes up no offset.
"""

from functools import cache
from itertools import combinations
from math import inf

from tests.support.oracle.calls import calls


def steps_of(call, *words):
    """The answered steps of these kinds."""
    steps = call.answer if call.f in ("send", "poll", "txn") else []
    if call.f == "drain":
        steps = [["poll", call.answer]]
    return [step for step in steps if step[0] in words and len(step) > 1]


def records_of(call):
    """(key, offset, value) of all that a call read."""
    return [(key, *record) for _, batch in steps_of(call, "poll") for key in batch for record in batch[key]]


def messages_of(call):
    return [(step[1], step[2]) for step in call.asked if step[0] == "send"] if call.f in ("send", "txn") else []


def promises_of(call):
    answers = [(key, *answer) for _, key, answer in steps_of(call, "send") if isinstance(answer, list)]
    return {(key, value): offset for key, offset, value in answers if offset is not None}


def has_execution(events, level=""):
    is_isolated = level != "read-uncommitted"
    operations = calls(events)
    records = {call: records_of(call) for call in operations}
    sent = {call: messages_of(call) for call in operations}
    senders = [call for call in operations if sent[call] and not (is_isolated and call.outcome == "fail")]
    choices = {}
    for call in senders:
        for message in sent[call]:
            read_at = {offset for some in records.values() for key, offset, value in some if (key, value) == message}
            promised = promises_of(call).get(message)
            choices[message] = [promised] if promised is not None else [*read_at] or [None]
    moments = [(call.end, call) for call in operations if records[call] or (sent[call] and call.outcome == "ok")]
    moments += [(call.begin, call) for call in operations if (call.f, call.outcome) == ("drain", "ok")]
    moments.sort(key=lambda moment: moment[0])

    def can_answer(index, call, visible):
        if index == call.begin:  # a drain will get at least what is visible now
            return all(record in records[call] for record in visible if record[0] in call.asked)
        shown = {(key, value) for key, _, value in visible}
        return visible.issuperset(records[call]) and (call.outcome != "ok" or shown.issuperset(sent[call]))

    def list_steps(call, appended, visible):
        """The states that one step of a sender can lead to."""
        places = {(key, value): offset for key, offset, value in appended}
        is_atomic = is_isolated and call.f == "txn"
        for index, (key, value) in enumerate(sent[call]):
            if any(later in places for later in sent[call][index:] if later[0] == key):
                continue
            end = max((offset for name, offset, _ in appended if name == key and offset is not None), default=-1)
            for offset in choices[key, value]:
                if offset is None or offset > end:
                    record = {(key, offset, value)}
                    yield appended | record, visible if is_atomic else visible | record
        if is_atomic and all(message in places for message in sent[call]) and visible.issuperset(records[call]):
            own = {(key, places[key, value], value) for key, value in sent[call]}
            if visible.isdisjoint(own):
                yield appended, visible | own

    @cache
    def can_consume(visible):
        logs = {}
        for key, offset, _ in visible:
            logs.setdefault(key, []).extend([] if offset is None else [offset])
        shown = {(key, value) for key, _, value in visible}
        committed = {call for call in operations if call.outcome == "ok" or (is_isolated and shown & {*sent[call]})}
        return readers_walk(operations, logs) and all(
            group.can_hand_out(logs.get(group.key, [])) and group.can_commit(committed)
            for group in list_groups(operations)
        )

    @cache
    def search(passed, appended, visible):
        if passed == len(moments):
            return can_consume(visible)
        index, call = moments[passed]
        if can_answer(index, call, visible) and search(passed + 1, appended, visible):
            return True
        for sender in senders:
            is_running = sender.begin < index and (sender.outcome != "ok" or sender.end >= index)
            if is_running and any(search(passed, *state) for state in list_steps(sender, appended, visible)):
                return True
        return False

    return search(0, frozenset(), frozenset())


def readers_walk(operations, logs):
    """Whether each reader gets the next message. A reader without a position may begin anywhere."""
    positions = {}
    members = set()
    for call in operations:
        kept = {} if call.process in members else positions.get(call.process, {})
        if call.f == "subscribe" and call.outcome == "ok":
            members.add(call.process)
        if call.f == "assign" and call.outcome == "ok":
            members.discard(call.process)
            kept = {key: kept.get(key) if start is None else start for key, start in call.asked.items()}
        moved = dict.fromkeys(call.asked, 0) if call.f == "drain" else dict(kept)
        for word, batch in steps_of(call, "poll", "rebalance"):
            if word == "rebalance":
                kept = kept | dict.fromkeys(batch)
                moved |= dict.fromkeys(batch)
                continue
            for key, offset in [(log, record[0]) for log in batch for record in batch[log]]:
                wanted = moved.get(key)
                if wanted is not None and offset != min((at for at in logs[key] if at >= wanted), default=None):
                    return False
                moved[key] = offset + 1
        positions[call.process] = kept if call.f == "drain" or call.outcome == "fail" else moved
    return True


class Group:
    """One group in one log. A request is (call, kind, offset): a "read", the "first" read of a call, or a "move"."""

    def __init__(self, key):
        self.key = key
        self.requests = []
        self.start = None  # a new group may begin anywhere, unless a member says otherwise
        self.rewinds = []  # (from, until, offset)
        self.claims = []  # (transaction, the offsets that it would commit)

    def can_hand_out(self, log):
        @cache
        def search(frontier, left):
            owed = [call.end for call, kind, _ in left if kind != "move" or call.outcome == "ok"]
            if not owed:
                return True
            for request in left:
                call, kind, offset = request
                if call.begin > min(owed):
                    continue
                is_free = kind == "move" or (kind == "first" and frontier is None)
                if not is_free and any((frontier or 0) <= at < offset for at in log):
                    continue
                reached = offset if kind == "move" else offset + 1
                if search(max(frontier or 0, reached), left - {request}):
                    return True
            return False

        return search(self.start, frozenset(self.requests))

    def can_commit(self, committed):
        """A group refuses a transaction that overlaps another, unless it was rewound meanwhile."""
        claims = [claim for claim in self.claims if claim[0] in committed]
        for (first, one), (second, other) in combinations(claims, 2):
            end = max(first.end, second.end)
            rewound = [offset for since, until, offset in self.rewinds if since < end and first.begin < until]
            if any(offset < min(rewound, default=inf) for offset in one & other):
                return False
        return True


def list_groups(operations):
    groups = {}
    joined = {}

    def find(name, key):
        return groups.setdefault((name, key), Group(key))

    for call in operations:
        if call.outcome == "fail" or call.f == "drain":
            continue
        if call.f in ("subscribe", "assign"):
            joined[call.process] = call if call.f == "subscribe" else None
        if call.f == "subscribe" and isinstance(call.asked, dict):
            for key, start in call.asked.items():
                if start == 0:
                    find(call.key, key).start = 0
                else:
                    find(call.key, key).requests.append((call, "move", inf))
                    find(call.key, key).rewinds.append((call.begin, inf, 0))
        member = joined.get(call.process)
        read = {}
        for key, offset, _ in records_of(call):
            read.setdefault(key, []).append(offset)
        commits = call.asked if call.f == "commit" else dict(*(step[1] for step in steps_of(call, "commit")))
        name = member.key if member and call.key is None else call.key
        for key, offsets in read.items() if call.f == "txn" and (member or commits) else ():
            find(name, key).claims.append((call, {at for at in offsets if not commits or at < commits.get(key, 0)}))
        for key, offset in commits.items():
            group = find(name, key)
            if key not in read:
                group.rewinds.append((call.begin, call.end if call.outcome == "ok" else inf, offset))
            if not member or key not in read or offset > max(read[key]) + 1:
                group.requests.append((call, "move", offset))
        if not member:
            continue
        if call.outcome == "info" and call.f in ("poll", "txn") and ["poll"] in call.answer:
            for key in member.asked:  # it may have read anything
                find(member.key, key).requests.append((call, "move", inf))
        for key, offsets in read.items():
            group = find(member.key, key)
            group.requests += [(call, "first", offsets[0]), *((call, "read", offset) for offset in offsets[1:])]
    return groups.values()
