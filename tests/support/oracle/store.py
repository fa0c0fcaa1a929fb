"""Whether a small key-value store with watch streams can have produced a history. It knows no anomaly.

The store begins empty. A write happens at one moment between its two events; an indeterminate one at any later moment,
or never. If it changes something, it takes any revision above the current one. A stream walks along the store's log.
The search tries every moment and every revision. Nothing is shared with checkers or verifiers.
"""

from functools import cache

from tests.support.oracle.calls import calls

WRITES = ("put", "delete", "txn")


def steps_of(call):
    """[kind, key, value] or ["delete", key, whether it existed or None]."""
    value = call.answer if call.outcome == "ok" and call.f != "put" else call.asked
    steps = value if call.f == "txn" else [[call.f, call.key, value]]
    return [[*step, None][:3] for step in steps]


def apply(call, log):
    """The changes (kind, key, value, previous) that a write makes; None if its answer says otherwise."""
    state = {key: value for _, _, key, value, _ in log}
    changes = []
    for kind, key, value in steps_of(call):
        previous = state.get(key)
        if kind == "put":
            changes.append((kind, key, value, previous))
        elif value is not None and value != (previous is not None):
            return None
        elif previous is not None:
            changes.append((kind, key, None, previous))
    return changes


def deliver(asked, position, response, log):
    """Return the revision up to which a stream has sent everything after a response; None if it cannot send that."""
    events = [] if isinstance(response, int) else response
    revisions = [event[3] for event in events]
    reached = response if isinstance(response, int) else max(revisions, default=position)
    due = []
    for revision, kind, key, value, previous in log:
        if position < revision <= reached and key == asked.get("key", key) and key.startswith(asked.get("prefix", "")):
            due.append([kind, key, value, revision, previous])
    if reached < position or revisions != [change[3] for change in due]:
        return None
    is_complete = all(change in events or change[:4] in events for change in due)
    return reached if is_complete else None


def has_execution(events):
    operations = calls(events)
    writes = [call for call in operations if call.f in WRITES and call.outcome != "fail"]
    ending = sorted((call for call in operations if call.outcome == "ok"), key=lambda call: call.end)
    numbers = [call.revision or 0 for call in ending]
    for call in ending:
        if call.f == "events":
            numbers += [one if isinstance(one, int) else max([0, *(event[3] for event in one)]) for one in call.answer]
    highest = max(numbers, default=0)
    responses = [one for call in ending if call.f == "events" for one in call.answer if not isinstance(one, int)]
    delivered = {(event[3], *event[:3]) for response in responses for event in response}

    def is_hopeless(done, revision, log):
        """A short cut: the log only grows, so it cannot get a revision any more that it has passed."""
        logged = {change[:4] for change in log}
        owed = [event[0] - 1 for event in delivered - logged]
        owed += [write.revision for write in writes if write.revision is not None and write not in done]
        return min(owed, default=revision) < revision

    @cache
    def search(answered, done, revision, log, streams):
        """`streams` has (process, watch, position) for each stream. Revision 0 is the lowest that a write can get."""
        if answered == len(ending):
            return True
        if is_hopeless(done, revision, log):
            return False
        call = ending[answered]
        after = answer(call, done, revision, log, streams)
        if after and search(answered + 1, done, after[0], log, after[1]):
            return True
        for write in writes:
            if write in done or write.begin > call.end:
                continue
            changes = apply(write, log)
            if changes is None:
                continue
            least = revision + 1 if changes else revision
            if write.revision is not None:
                choices = [write.revision] if write.revision >= least else []
            elif changes:
                choices = range(least, max(least, highest + 1) + 1)  # revisions above all that were seen are alike
            else:
                choices = [revision]
            for chosen in choices:
                longer = log + tuple((chosen, *change) for change in changes)
                if search(answered, done | {write}, chosen, longer, streams):
                    return True
        return False

    return search(0, frozenset(), -1, (), frozenset())


def answer(call, done, revision, log, streams):
    """The store's revision and streams after it has given a call its answer; None if it cannot."""
    if call.f in WRITES:
        return (revision, streams) if call in done else None
    others = frozenset(stream for stream in streams if stream[0] != call.process)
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
