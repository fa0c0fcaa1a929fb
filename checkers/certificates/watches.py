"""Re-checks verdicts about watch streams. docs/logs-and-watches.md defines the rules.

The certificate of a valid verdict is an execution: {"writes": [[invocation, revision], …]}. The verifier replays it on
an empty store, and compares every answer and every stream with the result.

For an anomaly, the raw events must show it at the operation that it blames, the `culprit`.

Limits: the verifier gives up on an anomaly that only a search among several indeterminate writes can show.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import accumulate
from operator import attrgetter
from typing import Any, Final, NamedTuple

from splitbrain.checkers.certificates import Checks, GaveUpError
from splitbrain.checkers.certificates.events import Operation, group, json_of, operations, select
from splitbrain.harness.base.deadline import checkpoint, with_checkpoints
from splitbrain.harness.history import History
from splitbrain.harness.history.verdict import Anomaly, Verdict

Ops = Sequence[Operation]
WRITES: Final = ("put", "delete", "txn")
GONE: Final = b""
"""The state of a key that does not exist. Any other state is the JSON text of a value."""
NEEDS_SEARCH: Final = "only a search among the writes without a revision shows it"

_revision: Final = attrgetter("revision")


def verify_watch(history: History, verdict: Verdict) -> Checks:
    """Return one check for each anomaly, or one for the execution of a valid verdict."""

    def check_anomaly(anomaly: Anomaly) -> str:
        return "" if _shows(operations(history), anomaly) else f"{anomaly.name}: the events do not show it."

    if verdict.anomalies:
        return [partial(check_anomaly, anomaly) for anomaly in verdict.anomalies]
    return [lambda: _check_execution(operations(history), verdict.certificate["writes"])]


# ── reading the events ───────────────────────────────────────────────────────────────────────────────────────────────


class _Change(NamedTuple):
    """A key's new state. `previous` is JSON text, or None if it is not told. A bookmark has no key."""

    revision: Any
    key: str | None
    state: bytes
    previous: bytes | None = None


@dataclass
class _Stream:
    """A watch, and the successful calls of `events` up to the next watch of its process."""

    watch: Operation
    batches: list[Operation]

    @property
    def start(self) -> int:
        return int(self.watch.argument.get("from") or _revision_of(self.watch) + 1)

    def wants(self, key: Any) -> bool:
        asked = self.watch.argument
        return bool(key == asked["key"] if "key" in asked else str(key).startswith(asked["prefix"]))


def _list_streams(ops: Ops) -> list[_Stream]:
    streams = []
    current = {}
    for op in select(ops, "watch", "events", kinds=["ok"]):
        if op.f == "watch":
            streams.append(_Stream(op, []))
            current[op.begin.process] = streams[-1]
        else:
            current[op.begin.process].batches.append(op)
    return streams


def _revision_of(op: Operation) -> Any:
    """The revision in an answer, or None."""
    return op.version[1] if op.kind == "ok" and op.version else None


def _steps(op: Operation) -> dict[str, tuple[bytes, bool | None]]:
    """For each key of a write: the state that it leaves, and whether a delete was told that the key existed."""
    value = op.result if op.kind == "ok" and op.f != "put" else op.argument
    steps: dict[str, tuple[bytes, bool | None]] = {}
    for kind, key, *rest in value if op.f == "txn" else [[op.f, op.begin.key, value]]:
        if kind == "put":
            steps[key] = (json_of(rest[0]), None)
        elif rest and op.kind == "ok" and key not in steps:
            steps[key] = (GONE, rest[0])
        else:
            steps[key] = (GONE, None)
    return steps


def _parse(response: Any) -> list[_Change]:
    if isinstance(response, int):
        return [_Change(response, None, GONE)]
    changes = []
    for kind, key, value, revision, *rest in response:
        state = json_of(value) if kind == "put" else GONE
        changes.append(_Change(revision, key, state, json_of(rest[0]) if rest else None))
    return changes


def _changes(*ops: Operation) -> Iterator[_Change]:
    """Yield the events and bookmarks that operations got, and the changes whose revision their answers tell."""
    for op in ops:
        if op.f == "events" and op.kind == "ok":
            for response in op.result:
                yield from _parse(response)
        elif op.f in WRITES and _revision_of(op) is not None:
            for key, (state, existed) in _steps(op).items():
                if state != GONE or existed:
                    yield _Change(_revision_of(op), key, state)


class _Floors:
    """Tells the highest revision that any client had seen before an event."""

    def __init__(self, ops: Ops) -> None:
        sights = [
            (op.response, _revision_of(op)) for op in select(ops, *WRITES, "watch") if _revision_of(op) is not None
        ]
        for op in select(ops, "events", kinds=["ok"]):
            for response in op.result:
                revisions = [response] if isinstance(response, int) else [event[3] for event in response]
                sights.append((op.response, max(revisions, default=-1)))
        sights.sort()
        self._ends = [end for end, _ in sights]
        self._highest = list(accumulate((revision for _, revision in sights), max, initial=-1))

    def before(self, index: int) -> int:
        return int(self._highest[bisect_left(self._ends, index)])


# ── a valid verdict ──────────────────────────────────────────────────────────────────────────────────────────────────


def _check_execution(ops: Ops, execution: Sequence[Sequence[int]]) -> str:
    left = {op.invoke: op for op in select(ops, *WRITES)}
    floors = _Floors(ops)
    store: dict[str, bytes] = {}
    log: list[_Change] = []
    current = -1
    latest_invoke = -1
    for invoke, revision in with_checkpoints(execution):
        op = left.pop(invoke)
        if op.response < latest_invoke:
            return f"write {invoke} comes after a write that began when it had ended."
        latest_invoke = max(latest_invoke, invoke)
        length = len(log)
        for key, (state, existed) in _steps(op).items():
            before = store.get(key, GONE)
            if existed is not None and existed != (before != GONE):
                return f"write {invoke} was told otherwise whether {key} existed."
            if state != GONE or before != GONE:
                log.append(_Change(revision, key, state, b"null" if before == GONE else before))
            store[key] = state
        least = max(current, floors.before(invoke))
        if len(log) > length:
            least += 1
        if revision < least or _revision_of(op) not in (None, revision):
            return f"write {invoke} cannot have revision {revision}."
        current = revision
    if any(op.kind == "ok" for op in left.values()):
        return "an acknowledged write is missing from the execution."

    by_key = group((change.key, change) for change in log)
    for stream in _list_streams(ops):
        asked = stream.watch.argument
        if not _delivers(stream, by_key.get(asked["key"], []) if "key" in asked else log):
            return f"the stream of watch {stream.watch.invoke} differs from the execution."
    return ""


def _delivers(stream: _Stream, log: list[_Change]) -> bool:
    """Whether each response has exactly the wanted changes between the one before it and its own last revision."""
    position = stream.start - 1
    responses = [response for op in stream.batches for response in op.result if response != []]
    for response in with_checkpoints(responses):
        got = _parse(response)
        reached = got[-1].revision
        if reached < position or got != sorted(got, key=_revision):
            return False
        between = log[bisect_right(log, position, key=_revision) : bisect_right(log, reached, key=_revision)]
        due = {change[:3]: change.previous for change in between if stream.wants(change.key)}
        for event in got:
            if event.key is None:
                continue
            previous = due.pop(event[:3], None)
            if previous is None or event.previous not in (None, previous):
                return False
        if due:
            return False
        position = reached
    return True


# ── anomalies ────────────────────────────────────────────────────────────────────────────────────────────────────────


def _shows(ops: Ops, anomaly: Anomaly) -> bool:
    """Whether the events show an anomaly. Its certificate names a revision."""
    revision = anomaly.certificate["revision"]
    [culprit] = (op for op in ops if op.invoke == anomaly.culprit)
    witnesses = [op for op in ops if op.invoke in anomaly.ops]
    match anomaly.name:
        case "revision-goes-back" if culprit.f in WRITES:
            floor = _Floors(witnesses).before(culprit.invoke)
            is_change = any(_changes(culprit))
            return _revision_of(culprit) == revision and (revision < floor or (revision == floor and is_change))
        case "divergent-event" if _disagree(witnesses, revision):
            return True
        case "revision-goes-back" | "divergent-event" | "invented-event" | "partial-transaction":
            return _Knowledge(ops).lacks_writer(revision)
        case "vanished-key" | "resurrected-key" | "wrong-previous" | "missing-event":
            return _Knowledge(ops).contradicts(culprit, anomaly.key, revision)
        case "lost-event" | "resume-gap":
            if not any(change[:2] == (revision, anomaly.key) for change in _changes(*witnesses)):
                return False
    streams = [stream for stream in _list_streams(ops) if culprit in stream.batches]
    return bool(streams) and _stream_shows(streams[0], anomaly)


def _disagree(witnesses: Ops, revision: int) -> bool:
    """Whether the witnesses show two changes of one key at a revision, or two acknowledged writes."""
    here = {change[1:3] for change in _changes(*witnesses) if change.revision == revision and change.key is not None}
    owners = [op for op in select(witnesses, *WRITES) if _revision_of(op) == revision and any(_changes(op))]
    return len(owners) > 1 or len(dict(here)) < len(here)


def _stream_shows(stream: _Stream, anomaly: Anomaly) -> bool:
    """Apply the rules that concern only one stream."""
    key = anomaly.key
    revision = anomaly.certificate["revision"]
    is_wanted = revision >= stream.start and stream.wants(key)
    delivered = [change[:2] for change in _changes(*stream.batches)]
    copies = [index for index, each in enumerate(delivered) if each == (revision, key)]
    earlier = delivered[: copies[-1]] if copies else delivered
    reached = max([stream.start - 1, *(number for number, _ in earlier)])
    if anomaly.name in ("lost-event", "resume-gap"):
        return is_wanted and revision <= reached and not copies

    is_after_bookmark = any(revision <= number for number, name in earlier if name is None)
    responses = [response for op in stream.batches for response in op.result if isinstance(response, list)]
    rules = {
        "wrong-filter": not is_wanted,
        "repeated-event": len(copies) > 1,
        "bad-bookmark": revision < reached if key is None else is_after_bookmark,
        "unordered-event": revision < reached,
        "split-revision": sum(any(event[3] == revision for event in events) for events in responses) > 1,
    }
    return bool(copies) and rules[anomaly.name]


class _Knowledge:
    """What the whole history tells about each revision, and which writes have none."""

    def __init__(self, ops: Ops) -> None:
        self.writes = select(ops, *WRITES)
        self.floors = _Floors(ops)
        self.known: dict[int, dict[str, bytes]] = {}
        for change in _changes(*ops):
            if change.key is not None:
                self.known.setdefault(change.revision, {})[change.key] = change.state
        self.owners = {_revision_of(op): op for op in self.writes if any(_changes(op))}
        # A delete of an acknowledged transaction leaves its key absent, whether or not it found it.
        self.states = {revision: dict(changes) for revision, changes in self.known.items()}
        for revision, op in self.owners.items():
            for key, (state, existed) in _steps(op).items():
                if existed is not False:
                    self.states[revision].setdefault(key, state)
        self.spans = []
        for stream in _list_streams(ops):
            reached = max(map(_revision, _changes(*stream.batches)), default=-1)
            self.spans.append((stream, range(stream.start, reached + 1)))

    def is_watched(self, key: str, revision: int) -> bool:
        return any(revision in span and stream.wants(key) for stream, span in self.spans)

    def may_get(self, op: Operation, revision: int) -> bool:
        """Whether nothing that is known rules out that a write got a revision."""
        if _revision_of(op) not in (None, revision) or self.owners.get(revision, op) is not op:
            return False
        if revision <= self.floors.before(op.invoke):
            return False
        steps = _steps(op)
        made = {key: state for key, (state, existed) in steps.items() if existed is not False}
        known = self.known.get(revision, {})
        silent = [key for key in made if key not in known and (made[key] != GONE or steps[key][1])]
        return known.items() <= made.items() and not any(self.is_watched(key, revision) for key in silent)

    def lacks_writer(self, revision: int) -> bool:
        """Whether no write is left for a revision that has an event."""
        if revision not in self.known:
            return False
        writers = {op for op in self.writes if self.may_get(op, revision)}
        if not writers:
            return True
        # Count the revisions that only these writes can have got.
        floating = [op for op in self.writes if self.owners.get(_revision_of(op)) is not op]
        needed = 0
        for other in self.known.keys() - self.owners.keys():
            checkpoint()
            if writers.issuperset(op for op in floating if self.may_get(op, other)):
                needed += 1
        if needed > len(writers):
            return True
        for op in writers:
            if not any(self.contradicts_state(key, revision, [GONE]) for key in self.list_silent_deletes(op, revision)):
                return self.give_up()
        return True

    def list_silent_deletes(self, op: Operation, revision: int) -> list[str]:
        """The keys that a write at this revision must have found absent, since a stream has no event of them."""
        deleted = [key for key, (state, _) in _steps(op).items() if state == GONE]
        return [key for key in deleted if key not in self.known[revision] and self.is_watched(key, revision)]

    def contradicts(self, culprit: Operation, key: str, revision: int) -> bool:
        """Whether the culprit tells a state of a key, before a revision, that no write can have left."""
        claims: list[list[bytes] | None] = []
        for change in _changes(culprit):
            if change[:2] == (revision, key) and change.state == GONE:
                claims.append(None)
            if change[:2] == (revision, key) and change.previous is not None:
                claims.append([change.previous, GONE] if change.previous == b"null" else [change.previous])
        if culprit.f in WRITES and _revision_of(culprit) == revision and _steps(culprit).get(key) == (GONE, False):
            if all(existed is False for _, existed in _steps(culprit).values()):
                revision += 1  # it changed nothing, so it came after the write that got its revision
                claims.append([GONE])
            elif any(_changes(culprit)):
                claims.append([GONE])
        return any(self.contradicts_state(key, revision, states) for states in claims) or self.give_up()

    def contradicts_state(self, key: str, revision: int, states: list[bytes] | None) -> bool:
        """Whether a key cannot have had one of these states before a revision. None stands for every value."""

        def fits(state: bytes) -> bool:
            return state != GONE if states is None else state in states

        last = max((number for number in self.states if number < revision and key in self.states[number]), default=-1)
        if fits(self.states[last][key] if last >= 0 else GONE):
            return False
        for op in self.writes:
            step = _steps(op).get(key)
            if step is None or not fits(step[0]):
                continue
            for number in with_checkpoints(range(last + 1, revision)):
                if self.may_get(op, number) and step[1] is not False and not self.is_watched(key, number):
                    return False
        return True

    def give_up(self) -> bool:
        """No simple rule confirms the anomaly. That refutes it only if every write has its revision."""
        for op in self.writes:
            is_idle = all(existed is False for _, existed in _steps(op).values())
            if _revision_of(op) is None or not (is_idle or any(_changes(op))):
                raise GaveUpError(NEEDS_SEARCH)
        return False
