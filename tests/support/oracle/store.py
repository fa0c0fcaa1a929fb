"""Whether a small key-value store with watch streams can have produced a history. It has no notion of anomalies.

The store begins empty. A write happens at one instant between its two events; an indeterminate one at any later time,
or never. If it changes something, it takes any revision above the current one. A stream walks along the store's log.
The search tries every instant and every revision. Nothing is shared with checkers or verifiers.
"""

from functools import cache
from typing import Any, NamedTuple

from tests.support.oracle.calls import calls

WRITES = ("put", "delete", "txn")


class LogEntry(NamedTuple):
    """A change in the store's log. The value of a deletion is None."""

    revision: int
    kind: str
    key: str
    value: Any
    previous: Any


def list_micro_ops(call):
    """Return the micro-operations of a write as ["put", key, value], or ["delete", key, whether it existed or None]."""
    value = call.answer if call.outcome == "ok" and call.f != "put" else call.asked
    steps = value if call.f == "txn" else [[call.f, call.key, value]]
    return [step if len(step) == 3 else [*step, None] for step in steps]


def list_changes(call, log):
    """Return the changes (kind, key, value, previous) that a write makes; None if its response says otherwise."""
    state = {entry.key: entry.value for entry in log}
    changes = []
    for kind, key, value in list_micro_ops(call):
        previous = state.get(key)
        exists = previous is not None
        if kind == "put":
            changes.append((kind, key, value, previous))
        elif value is not None and value != exists:
            return None
        elif exists:
            changes.append((kind, key, None, previous))
    return changes


def list_events(response):
    """Return the events [kind, key, value, revision, perhaps the previous value] of a response. A bookmark has none."""
    return [] if isinstance(response, int) else response


def list_revisions(response):
    return [response] if isinstance(response, int) else [event[3] for event in response]


def is_watched(request, key):
    return key == request.get("key", key) and key.startswith(request.get("prefix", ""))


def deliver(request, position, response, log):
    """Return the revision up to which a stream has sent everything after a response; None if it cannot send that."""
    events = list_events(response)
    reached = max(list_revisions(response), default=position)
    due = [entry for entry in log if position < entry.revision <= reached and is_watched(request, entry.key)]
    if reached < position or list_revisions(events) != [entry.revision for entry in due]:
        return None
    for entry in due:
        event = [entry.kind, entry.key, entry.value, entry.revision]
        if event not in events and [*event, entry.previous] not in events:
            return None
    return reached


def has_execution(events):
    operations = calls(events)
    writes = [call for call in operations if call.f in WRITES and call.outcome != "fail"]
    acknowledged = sorted((call for call in operations if call.outcome == "ok"), key=lambda call: call.end)
    responses = [response for call in acknowledged if call.f == "events" for response in call.answer]
    revisions_seen = [call.revision or 0 for call in acknowledged]
    revisions_seen += [call.asked for call in acknowledged if call.f == "read-at"]
    delivered = set()
    for response in responses:
        revisions_seen += list_revisions(response)
        delivered.update((revision, kind, key, value) for kind, key, value, revision, *_ in list_events(response))
    highest = max(revisions_seen, default=0)

    def is_hopeless(applied, revision, log):
        """A shortcut: the log only grows, so it cannot get a revision any more that it has passed."""
        logged = {(entry.revision, entry.kind, entry.key, entry.value) for entry in log}
        if any(needed <= revision for needed, *_ in delivered - logged):
            return True
        return any(write.revision < revision for write in writes if write.revision is not None and write not in applied)

    def list_next_revisions(write, changes, revision):
        least = revision + 1 if changes else revision
        if write.revision is not None:
            return [write.revision] if write.revision >= least else []
        if changes:
            return range(least, max(least, highest + 1) + 1)  # revisions above all that were seen are alike
        return [revision]

    @cache
    def search(answered_count, applied, revision, log, streams):
        """Either give the next response, or apply a write first. `streams` has (process, watch, position) for each."""
        if answered_count == len(acknowledged):
            return True
        if is_hopeless(applied, revision, log):
            return False
        call = acknowledged[answered_count]
        after_answer = answer(call, applied, revision, log, streams)
        if after_answer is not None:
            next_revision, next_streams = after_answer
            if search(answered_count + 1, applied, next_revision, log, next_streams):
                return True
        for write in writes:
            if write in applied or write.begin > call.end:
                continue
            changes = list_changes(write, log)
            if changes is None:
                continue
            for next_revision in list_next_revisions(write, changes, revision):
                longer_log = log + tuple(LogEntry(next_revision, *change) for change in changes)
                if search(answered_count, applied | {write}, next_revision, longer_log, streams):
                    return True
        return False

    # The store begins at -1, so that 0 is the lowest revision that a write can get.
    return search(0, frozenset(), -1, (), frozenset())


def answer(call, applied, revision, log, streams):
    """Return the store's revision and streams after it has given a call its response; None if it cannot."""
    if call.f in WRITES:
        return (revision, streams) if call in applied else None
    if call.f == "read-at":
        state = {entry.key: entry.value for entry in log if entry.revision <= call.asked}
        return (max(revision, call.asked), streams) if state.get(call.key) == call.answer else None
    others = frozenset((process, *rest) for process, *rest in streams if process != call.process)
    if call.f == "watch":  # its member may lag, but cannot be ahead
        position = call.asked["from"] - 1 if "from" in call.asked else call.revision
        return max(revision, call.revision), others | {(call.process, call, position)}
    [(_, watch, position)] = streams - others
    for response in call.answer:
        position = deliver(watch.asked, position, response, log)
        if position is None:
            return None
        if isinstance(response, int):
            revision = max(revision, response)
    return revision, others | {(call.process, watch, position)}
