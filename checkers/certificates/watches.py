"""Verifies verdicts about watch streams.

Definition (docs/reference/logs-and-watches.md, after etcd's "API guarantees"). The history is valid if some execution
of a correct store explains it. In such an execution:

1. the acknowledged writes, and any of the indeterminate ones, happen one at a time in an order that respects real time;
2. a write that changes something gets a higher revision than all before it, and than all that a client had seen;
3. a stream delivers exactly the changes that it watches, from its start, in order, once, and each revision in one
   response. A bookmark says that everything up to its revision has been delivered;
4. a read of an old revision returns what its key held then, and shows that the store has reached that revision.

The certificate of a valid verdict is such an execution: {"writes": [[invocation, revision], …]}. The verifier replays
it on an empty store, and compares every response and every stream with the result.

An anomaly is attributed to one operation, the decisive op. It names a key, and its certificate names a `revision`. The
anomaly's name is its rule. These concern the decisive op's stream, and its last event with this key and revision:

    lost-event, resume-gap  the stream got past a change that it watches, and has no such event
    wrong-filter            the event is of another key, or from before the start
    repeated-event          the stream has the event twice
    bad-bookmark            the event is at or below an earlier bookmark, or is a bookmark that goes back
    unordered-event         the stream had reached a higher revision before the event
    split-revision          the revision is in two responses

These are about the whole history. Names in one row share their check, so the choice among them is not verified:

    revision-goes-back      the decisive op is a write, and a client had seen its revision, or a higher one, before it
                            began; a write that changed nothing may repeat the highest. For a stream, see the next row
    divergent-event, invented-event, partial-transaction
                            no write can have created the revision: two reports of it disagree, or no write is left that
                            fits its events
    vanished-key, resurrected-key, wrong-previous, missing-event
                            the decisive op reports a state of the key, before the revision, that no write can have left
    wrong-old-value         the same, but as of the revision

A write owns a revision if its response has that revision and shows that it changed something.

Limitations: the verifier gives up on an anomaly that only a search among several indeterminate writes can show.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import accumulate
from operator import attrgetter
from typing import Any, Final, NamedTuple

from splitbrain.base.deadline import check_deadline, with_deadline_checks
from splitbrain.checkers.certificates import Checks, GaveUpError, describe_rule_not_violated
from splitbrain.checkers.certificates.events import Operation, group, json_of, operations, select
from splitbrain.history import History
from splitbrain.verdicts.verdict import Anomaly, Verdict

Ops = Sequence[Operation]
WRITES: Final = ("put", "delete", "txn")
ABSENT: Final = b""
"""The state of a key that does not exist. Any other state is the JSON text of a value."""
NULL: Final = b"null"
"""The previous value of a key that did not exist, or that held null."""
NEEDS_SEARCH: Final = "only a search among the writes without a revision shows it"

_BY_REVISION: Final = attrgetter("revision")


def verify_watch(history: History, verdict: Verdict) -> Checks:
    """Return one check for each anomaly, or one for the execution of a valid verdict."""

    def check_anomaly(anomaly: Anomaly) -> str:
        if _is_shown(operations(history), anomaly):
            return ""
        return describe_rule_not_violated(anomaly.decisive_op, anomaly.name)

    if verdict.anomalies:
        return [partial(check_anomaly, anomaly) for anomaly in verdict.anomalies]
    return [lambda: _check_execution(operations(history), verdict.certificate["writes"])]


# ── reading the events ───────────────────────────────────────────────────────────────────────────────────────────────


class _KeyChange(NamedTuple):
    """A key's new state. `previous` is JSON text, or None if it is not reported. A bookmark has no key."""

    revision: Any
    key: str | None
    state: bytes
    previous: bytes | None = None


class _KeyWrite(NamedTuple):
    """The state that a write leaves in one key. `existed` is what the response to a delete reports, or None."""

    state: bytes
    existed: bool | None = None

    @property
    def found_nothing(self) -> bool:
        """Whether it is a delete that certainly changed nothing."""
        return self.existed is False

    @property
    def is_certain_change(self) -> bool:
        return self.state != ABSENT or bool(self.existed)


@dataclass
class _WatchStream:
    """A watch, and the successful calls of `events` up to the next watch of its process."""

    watch: Operation
    batches: list[Operation]

    @property
    def start(self) -> int:
        """The first revision that it must deliver."""
        return int(self.watch.argument.get("from") or _revision_of(self.watch) + 1)

    @property
    def responses(self) -> list[Any]:
        return [response for op in self.batches for response in op.result]

    def matches(self, key: Any) -> bool:
        request = self.watch.argument
        if "key" in request:
            return bool(key == request["key"])
        return str(key).startswith(request["prefix"])


def _list_streams(ops: Ops) -> list[_WatchStream]:
    streams = []
    stream_of_process = {}
    for op in select(ops, "watch", "events", kinds=["ok"]):
        if op.f == "watch":
            stream = _WatchStream(watch=op, batches=[])
            streams.append(stream)
            stream_of_process[op.begin.process] = stream
        else:
            stream_of_process[op.begin.process].batches.append(op)
    return streams


def _revision_of(op: Operation) -> Any:
    """The revision in a response, or None."""
    return op.version[1] if op.kind == "ok" and op.version else None


def _parse_write(op: Operation) -> dict[str, _KeyWrite]:
    """The effect of a put, a delete or a transaction on each of its keys."""
    value = op.result if op.kind == "ok" and op.f != "put" else op.argument
    micro_ops = value if op.f == "txn" else [[op.f, op.begin.key, value]]
    writes: dict[str, _KeyWrite] = {}
    for kind, key, *rest in micro_ops:
        if kind == "put":
            writes[key] = _KeyWrite(state=json_of(rest[0]))
        elif rest and op.kind == "ok" and key not in writes:
            # Only the first micro-op on a key says something about the state before the transaction.
            writes[key] = _KeyWrite(state=ABSENT, existed=rest[0])
        else:
            writes[key] = _KeyWrite(state=ABSENT)
    return writes


def _is_noop(op: Operation) -> bool:
    """Whether a write only deletes keys that it did not find."""
    return all(write.found_nothing for write in _parse_write(op).values())


def _parse_response(response: Any) -> list[_KeyChange]:
    """A response is a bookmark's revision, or events [kind, key, value, revision, perhaps the previous value]."""
    if isinstance(response, int):
        return [_KeyChange(revision=response, key=None, state=ABSENT)]
    changes = []
    for kind, key, value, revision, *rest in response:
        state = json_of(value) if kind == "put" else ABSENT
        previous = json_of(rest[0]) if rest else None
        changes.append(_KeyChange(revision=revision, key=key, state=state, previous=previous))
    return changes


def _find_highest_revision(response: Any) -> Any:
    """The highest revision in a response, or -1. It is faster than `_parse_response`, which encodes the values."""
    if isinstance(response, int):
        return response
    return max((revision for _, _, _, revision, *_ in response), default=-1)


def _list_changes(*ops: Operation) -> Iterator[_KeyChange]:
    """Yield the events and bookmarks that operations got, and the changes whose revision their responses give."""
    for op in ops:
        if op.f == "events" and op.kind == "ok":
            for response in op.result:
                yield from _parse_response(response)
        elif op.f in WRITES and _revision_of(op) is not None:
            for key, write in _parse_write(op).items():
                if write.is_certain_change:
                    yield _KeyChange(revision=_revision_of(op), key=key, state=write.state)


def _owns_revision(write: Operation) -> bool:
    """Whether a write's response shows that it created the revision that it reports, by changing something."""
    return any(_list_changes(write))


class _SeenRevisions:
    """The highest revision that any client had seen before an event."""

    def __init__(self, ops: Ops) -> None:
        seen = []  # (event, revision)
        for op in select(ops, *WRITES, "watch"):
            if _revision_of(op) is not None:
                seen.append((op.response, _revision_of(op)))
        for op in select(ops, "events", kinds=["ok"]):
            for response in op.result:
                seen.append((op.response, _find_highest_revision(response)))
        for op in select(ops, "read-at", kinds=["ok"]):
            seen.append((op.response, op.argument))
        seen.sort()
        self._events = [event for event, _ in seen]
        # _highest[i] is the highest revision among the first i entries of `seen`.
        self._highest = list(accumulate((revision for _, revision in seen), max, initial=-1))

    def before(self, index: int) -> int:
        return int(self._highest[bisect_left(self._events, index)])


# ── a valid verdict ──────────────────────────────────────────────────────────────────────────────────────────────────


def _check_execution(ops: Ops, execution: Sequence[Sequence[int]]) -> str:
    unplaced = {op.invoke: op for op in select(ops, *WRITES)}
    seen = _SeenRevisions(ops)
    store: dict[str, bytes] = {}
    log: list[_KeyChange] = []
    store_revision = -1
    last_invoke = -1
    for invoke, revision in with_deadline_checks(execution):
        # 1. Each write happens once, in an order that respects real time, and finds the keys that its response reports.
        op = unplaced.pop(invoke)
        if op.response < last_invoke:
            return f"write {invoke} comes after a write that began when it had ended."
        last_invoke = max(last_invoke, invoke)

        has_changed = False
        for key, write in _parse_write(op).items():
            before = store.get(key, ABSENT)
            existed = before != ABSENT
            if write.existed is not None and write.existed != existed:
                return f"write {invoke} disagrees with the execution about whether {key} existed."
            if existed or write.state != ABSENT:
                previous = before if existed else NULL
                log.append(_KeyChange(revision=revision, key=key, state=write.state, previous=previous))
                has_changed = True
            store[key] = write.state

        # 2. Revisions never go back, and a change gets a new one.
        least = max(store_revision, seen.before(invoke))
        if has_changed:
            least += 1
        if revision < least or _revision_of(op) not in (None, revision):
            return f"write {invoke} cannot have revision {revision}."
        store_revision = revision

    # 1. Only indeterminate writes are left out.
    if any(op.kind == "ok" for op in unplaced.values()):
        return "an acknowledged write is missing from the execution."

    # 3. Each stream delivers its part of the log.
    log_of_key = group((change.key, change) for change in log)
    for stream in _list_streams(ops):
        request = stream.watch.argument
        relevant = log_of_key.get(request["key"], []) if "key" in request else log
        if not _delivers(stream, relevant):
            return f"the stream of watch {stream.watch.invoke} differs from the execution."

    # 4. Each read of an old revision returns the last change up to there.
    for op in with_deadline_checks(select(ops, "read-at", kinds=["ok"])):
        changes = log_of_key.get(op.begin.key, [])
        count = bisect_right(changes, op.argument, key=_BY_REVISION)
        state = changes[count - 1].state if count else ABSENT
        if not _fits_previous(json_of(op.result), state):
            return f"read {op.invoke} differs from the execution."
    return ""


def _delivers(stream: _WatchStream, log: list[_KeyChange]) -> bool:
    """Whether each response has exactly the wanted changes after the previous response, up to its last revision."""
    position = stream.start - 1
    for response in with_deadline_checks(stream.responses):
        events = _parse_response(response)
        if not events:
            continue
        reached = events[-1].revision
        if reached < position or events != sorted(events, key=_BY_REVISION):
            return False
        start = bisect_right(log, position, key=_BY_REVISION)
        end = bisect_right(log, reached, key=_BY_REVISION)
        due = {(change.revision, change.key): change for change in log[start:end] if stream.matches(change.key)}
        for event in events:
            if event.key is None:
                continue
            change = due.pop((event.revision, event.key), None)
            if change is None or event.state != change.state or event.previous not in (None, change.previous):
                return False
        if due:
            return False
        position = reached
    return True


# ── anomalies ────────────────────────────────────────────────────────────────────────────────────────────────────────


def _is_shown(ops: Ops, anomaly: Anomaly) -> bool:
    """Whether the events show an anomaly. Its certificate names a revision."""
    revision = anomaly.certificate["revision"]
    [decisive_op] = (op for op in ops if op.invoke == anomaly.decisive_op)
    witnesses = [op for op in ops if op.invoke in anomaly.ops]
    match anomaly.name:
        case "revision-goes-back" if decisive_op.f in WRITES:
            return _has_old_revision(decisive_op, revision, witnesses)
        case "revision-goes-back" | "divergent-event" | "invented-event" | "partial-transaction":
            # If two reports of the revision disagree, no write can have made both.
            return _disagree(ops, revision) or _KnownRevisions(ops).lacks_writer(revision)
        case "vanished-key" | "resurrected-key" | "wrong-previous" | "missing-event" | "wrong-old-value":
            return _KnownRevisions(ops).contradicts(decisive_op, anomaly.key, revision)
        case "lost-event" | "resume-gap":
            changes = _list_changes(*witnesses)
            is_known = any(change.revision == revision and change.key == anomaly.key for change in changes)
            return is_known and _is_shown_by_stream(ops, decisive_op, anomaly)
    return _is_shown_by_stream(ops, decisive_op, anomaly)


def _has_old_revision(write: Operation, revision: int, witnesses: Ops) -> bool:
    """Whether a write got this revision, although the witnesses show that the store had passed it."""
    least = _SeenRevisions(witnesses).before(write.invoke)
    if _owns_revision(write):
        least += 1
    return bool(_revision_of(write) == revision and revision < least)


def _disagree(ops: Ops, revision: int) -> bool:
    """Whether the operations show two changes of one key at a revision, or two acknowledged writes."""
    states: dict[str, bytes] = {}
    for change in _list_changes(*ops):
        if change.revision != revision or change.key is None:
            continue
        if states.setdefault(change.key, change.state) != change.state:
            return True
    owners = [op for op in select(ops, *WRITES) if _revision_of(op) == revision and _owns_revision(op)]
    return len(owners) > 1


def _is_shown_by_stream(ops: Ops, decisive_op: Operation, anomaly: Anomaly) -> bool:
    stream = next((stream for stream in _list_streams(ops) if decisive_op in stream.batches), None)
    if stream is None:
        return False
    claim = _StreamClaim(stream, anomaly.key, anomaly.certificate["revision"])
    return _STREAM_RULES[anomaly.name](claim)


class _StreamClaim:
    """A stream, and its last event with a key and a revision. It has one method for each rule about a stream.

    Attributes:
        copy_count: How often the stream has that event.
        earlier: The events and bookmarks before it; all of them if the stream lacks the event.
        reached: The revision that the stream had reached with these.
    """

    def __init__(self, stream: _WatchStream, key: str | None, revision: int) -> None:
        self.stream = stream
        self.key = key
        self.revision = revision
        self.matches_watch = revision >= stream.start and stream.matches(key)
        delivered = list(_list_changes(*stream.batches))
        copies = [index for index, event in enumerate(delivered) if event.revision == revision and event.key == key]
        self.copy_count = len(copies)
        self.earlier = delivered[: copies[-1]] if copies else delivered
        self.reached: int = max([stream.start - 1, *(event.revision for event in self.earlier)])

    def is_lost(self) -> bool:
        return self.copy_count == 0 and self.matches_watch and self.revision <= self.reached

    def is_outside_watch(self) -> bool:
        return self.copy_count > 0 and not self.matches_watch

    def is_repeated(self) -> bool:
        return self.copy_count > 1

    def violates_bookmark(self) -> bool:
        if self.key is None:  # the event is itself a bookmark
            return self.is_unordered()
        bookmarks = [event.revision for event in self.earlier if event.key is None]
        return self.copy_count > 0 and any(self.revision <= bookmark for bookmark in bookmarks)

    def is_unordered(self) -> bool:
        return self.copy_count > 0 and self.revision < self.reached

    def is_split(self) -> bool:
        responses_with_revision = 0
        for response in self.stream.responses:
            if any(event.key is not None and event.revision == self.revision for event in _parse_response(response)):
                responses_with_revision += 1
        return self.copy_count > 0 and responses_with_revision > 1


_STREAM_RULES: Final[Mapping[str, Callable[[_StreamClaim], bool]]] = {
    "lost-event": _StreamClaim.is_lost,
    "resume-gap": _StreamClaim.is_lost,
    "wrong-filter": _StreamClaim.is_outside_watch,
    "repeated-event": _StreamClaim.is_repeated,
    "bad-bookmark": _StreamClaim.violates_bookmark,
    "unordered-event": _StreamClaim.is_unordered,
    "split-revision": _StreamClaim.is_split,
}


class _KnownRevisions:
    """The evidence about each revision in the whole history.

    Attributes:
        changes: Revision → key → state, for the changes that a stream or a response shows.
        states: The same, and the keys that the revision's owner deleted without saying whether it found them.
        owners: Revision → the write whose response shows that it made it.
        spans: Each stream, with the revisions that it has got past.
    """

    def __init__(self, ops: Ops) -> None:
        self.writes = select(ops, *WRITES)
        self.seen = _SeenRevisions(ops)
        self.changes: dict[int, dict[str, bytes]] = {}
        for change in _list_changes(*ops):
            if change.key is not None:
                self.changes.setdefault(change.revision, {})[change.key] = change.state
        self.owners = {_revision_of(op): op for op in self.writes if _owns_revision(op)}
        self.states = {revision: dict(changes) for revision, changes in self.changes.items()}
        for revision, op in self.owners.items():
            for key, write in _parse_write(op).items():
                if not write.found_nothing:
                    self.states[revision].setdefault(key, write.state)
        self.spans = []
        for stream in _list_streams(ops):
            reached = max((change.revision for change in _list_changes(*stream.batches)), default=-1)
            self.spans.append((stream, range(stream.start, reached + 1)))

    def lacks_writer(self, revision: int) -> bool:
        """Whether no write is left for a revision that has an event."""
        if revision not in self.changes:
            return False
        candidates = {op for op in self.writes if self._may_get(op, revision)}
        if not candidates:
            return True
        # Each write makes one revision. Count the revisions that only these writes can have made.
        without_own_revision = [op for op in self.writes if self.owners.get(_revision_of(op)) is not op]
        needed = 0
        for other in self.changes.keys() - self.owners.keys():
            check_deadline()
            if candidates.issuperset(op for op in without_own_revision if self._may_get(op, other)):
                needed += 1
        if needed > len(candidates):
            return True
        if all(self._lacks_delete_event(op, revision) for op in candidates):
            return True
        self._give_up_unless_all_is_known()
        return False

    def contradicts(self, decisive_op: Operation, key: str, revision: int) -> bool:
        """Whether the decisive op reports a state of a key, before a revision, that no write can have left."""
        claims: list[Callable[[bytes], bool]] = []  # each says whether a state fits what the decisive op reports
        for change in _list_changes(decisive_op):
            if change.revision != revision or change.key != key:
                continue
            if change.state == ABSENT:
                claims.append(_exists)
            if change.previous is not None:
                claims.append(partial(_fits_previous, change.previous))
        if decisive_op.f in WRITES and _revision_of(decisive_op) == revision:
            write = _parse_write(decisive_op).get(key)
            if write is not None and write.found_nothing:
                if _is_noop(decisive_op):
                    revision += 1  # it changed nothing, so it came after the write that made its revision
                    claims.append(_is_absent)
                elif _owns_revision(decisive_op):
                    claims.append(_is_absent)
        if (
            decisive_op.f == "read-at"
            and decisive_op.kind == "ok"
            and (decisive_op.begin.key, decisive_op.argument) == (key, revision)
        ):
            revision += 1  # it saw the write that made its revision
            claims.append(partial(_fits_previous, json_of(decisive_op.result)))
        if any(not self._may_have_state(key, revision, fits) for fits in claims):
            return True
        self._give_up_unless_all_is_known()
        return False

    def _is_watched(self, key: str, revision: int) -> bool:
        """Whether some stream would have shown a change of the key at this revision."""
        return any(revision in span and stream.matches(key) for stream, span in self.spans)

    def _may_get(self, op: Operation, revision: int) -> bool:
        """Whether nothing that is known rules out that a write got a revision."""
        if _revision_of(op) not in (None, revision) or self.owners.get(revision, op) is not op:
            return False
        if revision <= self.seen.before(op.invoke):
            return False
        writes = _parse_write(op)
        known = self.changes.get(revision, {})
        # It must make every change that is known,
        for key, state in known.items():
            if key not in writes or writes[key].found_nothing or writes[key].state != state:
                return False
        # and none that a stream would have shown.
        for key, write in writes.items():
            if key not in known and write.is_certain_change and self._is_watched(key, revision):
                return False
        return True

    def _lacks_delete_event(self, op: Operation, revision: int) -> bool:
        """Whether a write at this revision would delete a key that must exist, although a stream shows no deletion."""
        for key, write in _parse_write(op).items():
            is_silent = write.state == ABSENT and key not in self.changes[revision] and self._is_watched(key, revision)
            if is_silent and not self._may_have_state(key, revision, _is_absent):
                return True
        return False

    def _may_have_state(self, key: str, revision: int, fits: Callable[[bytes], bool]) -> bool:
        """Whether, just before a revision, a key may have had a state that fits."""
        known = (earlier for earlier, states in self.states.items() if earlier < revision and key in states)
        last = max(known, default=-1)
        last_state = self.states[last][key] if last >= 0 else ABSENT
        if fits(last_state):
            return True
        # Or a write left such a state since then, and no stream was there to show it.
        for op in self.writes:
            write = _parse_write(op).get(key)
            if write is None or write.found_nothing or not fits(write.state):
                continue
            for between in with_deadline_checks(range(last + 1, revision)):
                if self._may_get(op, between) and not self._is_watched(key, between):
                    return True
        return False

    def _give_up_unless_all_is_known(self) -> None:
        """No simple rule confirms the anomaly. That refutes it only if every write has its revision."""
        for op in self.writes:
            if _revision_of(op) is None or not (_is_noop(op) or _owns_revision(op)):
                raise GaveUpError(NEEDS_SEARCH)


def _exists(state: bytes) -> bool:
    return state != ABSENT


def _is_absent(state: bytes) -> bool:
    return state == ABSENT


def _fits_previous(previous: bytes, state: bytes) -> bool:
    return state == previous or (state == ABSENT and previous == NULL)
