"""The anomalies of logs and watch streams by brute force: the definitions, tried on all pairs, and all orders.

Each function returns the names of all anomalies, or {"unknown"}. Nothing is shared with checkers or verifiers.
"""

from dataclasses import dataclass
from itertools import combinations, product
from math import inf
from typing import Any


@dataclass(eq=False)
class Call:
    process: int
    f: str
    key: Any
    asked: Any
    begin: int
    end: float = inf
    outcome: str = "info"
    answer: Any = None
    revision: int | None = None


def calls(events):
    operations = []
    for op in events:
        if op.type == "invoke":
            operations.append(Call(op.process, op.f, op.key, op.value, op.index))
        else:
            call = [call for call in operations if call.process == op.process][-1]
            call.end, call.outcome, call.answer = op.index, op.type, op.value
            call.revision = op.version and op.version[1]
    return operations


def records_read(call):
    """What a call read, in order, as (key, offset, value); a rebalance has the offset None."""
    steps = [["poll", call.answer]] if call.f == "drain" else call.answer if call.f in ("poll", "txn") else []
    for step in steps:
        if step[0] == "rebalance":
            yield from ((key, None, None) for key in step[1])
        elif step[0] == "poll" and isinstance(step[-1], dict):
            yield from ((key, *record) for key, records in step[1].items() for record in records)


def position_before(ops, call, key):
    """Look back from a call for what decides its position in a log."""
    if call.f == "drain":
        return -1
    own = [op for op in ops if op.process == call.process and op.begin < call.begin and op.f != "drain"]
    modes = [op.f for op in own if op.f in ("assign", "subscribe") and op.outcome == "ok"]
    if not own or modes[-1:] == ["subscribe"]:
        return None
    last = own[-1]
    if last.f == "assign" and last.outcome == "ok" and last.asked.get(key, "absent") is not None:
        return -1 if key in last.asked else None
    if last.f in ("poll", "txn") and ["poll"] in last.asked and last.outcome != "ok":
        return None
    offsets = [offset for name, offset, _ in records_read(last) if name == key]
    return offsets[-1] if offsets else position_before(ops, last, key)


def moves(ops):
    """(prefix of the anomaly's name, key, position, next offset)."""
    for call in ops:
        read = [*records_read(call)]
        for place, (key, offset, _) in enumerate(read):
            inside = [at for name, at, _ in read[:place] if name == key]
            position = inside[-1] if inside else position_before(ops, call, key)
            if None not in (position, offset):
                yield "int-" * bool(inside), key, position, offset


def has_order(ops, edges):
    """Whether some order of the calls respects the edges and real time."""
    left = [*ops]
    while left:
        over = min((op.end for op in left if op.outcome != "info"), default=inf)
        blocked = {reader for writer, reader in edges if writer in left}
        rest = [op for op in left if op in blocked or op.begin > over]
        if rest == left:
            return False
        left = rest
    return True


def kafka(events, level=""):
    ops, names, isolated = calls(events), set(), level != "read-uncommitted"
    senders = [op for op in ops if op.f in ("send", "txn")]
    writers = {(step[1], step[2]): op for op in senders for step in op.asked if step[0] == "send"}
    reads = [(op, (key, value), offset) for op in ops for key, offset, value in records_read(op) if offset is not None]
    was_read, proper = {message for _, message, _ in reads}, []
    for op, message, _ in reads:
        writer = writers.get(message)
        if not writer or writer.begin > op.end:
            names.add("invented-message")
        elif writer.outcome != "fail" and writer is not op:
            proper.append((writer, op, message))
        elif isolated:
            names.add("aborted-read" if writer.outcome == "fail" else "precommitted-read")
    if isolated and not has_order(ops, [(writer, op) for writer, op, _ in proper]):
        names.add("circular-read")
    committed = {}
    for message, writer in writers.items():
        ends = [op.end for by, op, one in proper if one == message or (by is writer and by.f == "txn" and isolated)]
        if writer.outcome == "ok" or ends:
            committed[message] = writer.end if writer.outcome == "ok" else min(ends)
    answers = [step[1:] for op in senders for step in op.answer if step[0] == "send" and isinstance(step[2], list)]
    places = {((key, value), at) for key, (at, value) in answers if at is not None and (key, value) in committed}
    places |= {(message, offset) for _, message, offset in reads}
    for (one, here), (other, there) in combinations(places, 2):
        if one == other or (one[0], here) == (other[0], there):
            names.add("duplicate" if one == other else "inconsistent-offsets")
    offsets = {message: [at for one, at in places if one == message] for message in writers}
    for one, other in combinations([message for message in writers if len(offsets[message]) == 1], 2):
        first, then = writers[one], writers[other]
        is_reversed = one[0] == other[0] and first.process == then.process and offsets[other] < offsets[one]
        if is_reversed and (first is then or first.outcome == "ok"):
            names.add("int-" * (first is then) + "nonmonotonic-send")
    lost = set()
    for prefix, key, position, offset in moves(ops):
        passed = {message for message, at in places if message[0] == key and position < at < offset}
        lost |= passed - was_read
        if offset <= position or passed & was_read:
            names.add(prefix + ("poll-skip" if passed else "nonmonotonic-poll"))
    for op, message in product([op for op in ops if (op.f, op.outcome) == ("drain", "ok")], committed):
        if message[0] in op.asked and committed[message] < op.begin and all(one[:2] != (op, message) for one in reads):
            lost.add(message)
    names |= {"lost-write" if writers[one].outcome == "ok" or one in was_read else "torn-transaction" for one in lost}
    return names or ({"unknown"} if not reads or committed.keys() - was_read else set())


def writes_of(ops):
    """Yield (call, key, value or None for a deletion, revision or None) for each possible change."""
    for op in ops:
        single = [[op.f, op.key, op.answer]] if op.f in ("put", "delete") else []
        for kind, key, *rest in [] if op.outcome == "fail" else op.answer if op.f == "txn" else single:
            if kind == "put":
                yield op, key, rest[0], op.revision
            elif rest != [False]:
                yield op, key, None, op.revision if rest == [True] else None


def stream_anomalies(watch, responses, known):
    start = watch.asked.get("from", watch.revision + 1)
    events, marks = [], []

    def wants(key, revision):
        return (
            revision >= start and key == watch.asked.get("key", key) and key.startswith(watch.asked.get("prefix", ""))
        )

    for number, response in enumerate(responses):
        if isinstance(response, int):
            if any(response < at for at in [start - 1, *marks, *(at for _, at, _ in events)]):
                yield "bad-bookmark"
            marks.append(response)
            continue
        for _, key, _, revision, *_ in response:
            rules = {
                "wrong-filter": not wants(key, revision),
                "repeated-event": any(event[:2] == (key, revision) for event in events),
                "bad-bookmark": any(revision <= mark for mark in marks),
                "unordered-event": any(revision < at for _, at, _ in events),
                "split-revision": any(revision == at and part != number for _, at, part in events),
            }
            yield from [name for name, applies in rules.items() if applies][:1]
            events.append((key, revision, number))
    for key, _, revision in known:
        is_reached = any(revision <= at for at in [*marks, *(at for _, at, _ in events)])
        if wants(key, revision) and is_reached and all(event[:2] != (key, revision) for event in events):
            yield "resume-gap" if "from" in watch.asked and events and revision < events[0][1] else "lost-event"


def watch(events):
    ops, names, streams, delivered = calls(events), set(), {}, []
    for op in ops:
        if (op.f, op.outcome) == ("watch", "ok"):
            streams[op] = []
        elif (op.f, op.outcome) == ("events", "ok"):
            streams[[one for one in streams if one.process == op.process][-1]] += op.answer
            delivered += [(op, *event[1:]) for part in op.answer if isinstance(part, list) for event in part]
    writes = [*writes_of(ops)]
    known = {change[1:4] for change in writes + delivered if change[3] is not None}
    for opened, responses in streams.items():
        names.update(stream_anomalies(opened, responses, known))
    placed = {(op, revision) for op, _, _, revision in writes if revision is not None}
    for op, key, value, revision, *previous in delivered:
        makers = [write for write in writes if write[1:3] == (key, value)]
        placed |= {(write[0], revision) for write in makers if value is not None}
        if all(write[0].begin > op.end for write in makers):
            names.add("invented-event")
        elif all(write[3] not in (None, revision) for write in makers):
            names.add("divergent-event")
        older = [change for change in known if change[0] == key and change[2] < revision]
        possible = [max(older, key=lambda change: change[2])[1] if older else None]
        for _, name, left, at in writes:
            if name == key and at is None and (left is None or all(change[:2] != (key, left) for change in known)):
                possible.append(left)
        if previous and previous[0] not in possible:
            names.add("wrong-previous")
    differ = any(one[::2] == other[::2] for one, other in combinations(known, 2))
    if differ or any(one[0] is other[0] or one[1] == other[1] for one, other in combinations(placed, 2)):
        names.add("divergent-event")
    return names or (set() if delivered else {"unknown"})
