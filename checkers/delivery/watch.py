"""Checks etcd-style watch streams: a stream delivers every requested change exactly once, in revision order.

    put a → revision 2, put a → 3, put a → 4, a stream delivers 2 and 4        the event of 3 is lost

The guarantees are those of etcd's documentation. The true changes are taken from the answers to writes and from all
streams together, so no access to disks is needed. Takes O(n log n) for each stream.

Limits: the store begins empty, and every change comes from a write of the history, not from an expired lease. Each
kind of anomaly is reported at most once for each stream.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import defaultdict
from dataclasses import dataclass, field
from functools import cache
from itertools import filterfalse
from operator import attrgetter
from typing import Any, Final

import msgspec

from splitbrain.checkers.certificates.delivery import verify_watch
from splitbrain.checkers.datatypes.calls import Call, calls_of
from splitbrain.checkers.finding import finding, verdict_of
from splitbrain.checkers.json_values import Token, token_of
from splitbrain.checkers.protocol import Budget, CheckerInfo
from splitbrain.checkers.wording import format_count, format_plain, format_value
from splitbrain.harness.base.deadline import checkpoint
from splitbrain.harness.base.errors import HistoryError
from splitbrain.harness.base.memory import gc_paused
from splitbrain.harness.history import History
from splitbrain.harness.history.op import FINAL_READS, process_name
from splitbrain.harness.history.operations import FAIL, NEVER
from splitbrain.harness.history.verdict import Anomaly, AnomalyKind, Verdict

_revision: Final = attrgetter("revision")

KINDS: Final = (
    AnomalyKind(
        name="divergent-event",
        headline="Clients disagree about a revision",
        one="conflict about a revision",
        many="conflicts about revisions",
        severity=69,
    ),
    AnomalyKind(
        name="lost-event",
        headline="A watch stream lost events",
        one="stream lost events",
        many="streams lost events",
        severity=68,
    ),
    AnomalyKind(
        name="resume-gap",
        headline="A watch stream lost its first events",
        one="stream lost its first events",
        many="streams lost their first events",
        severity=67,
    ),
    AnomalyKind(
        name="invented-event",
        headline="A watch stream delivered a change that never happened",
        one="stream delivered a change that never happened",
        many="streams delivered a change that never happened",
        severity=66,
    ),
    AnomalyKind(
        name="repeated-event",
        headline="A watch stream repeated events",
        one="stream repeated events",
        many="streams repeated events",
        severity=65,
    ),
    AnomalyKind(
        name="unordered-event",
        headline="A watch stream reordered events",
        one="stream reordered events",
        many="streams reordered events",
        severity=64,
    ),
    AnomalyKind(
        name="split-revision",
        headline="A watch stream split a revision",
        one="stream split a revision",
        many="streams split a revision",
        severity=63,
    ),
    AnomalyKind(
        name="wrong-filter",
        headline="A watch stream delivered events that were not asked for",
        one="stream delivered events that were not asked for",
        many="streams delivered events that were not asked for",
        severity=62,
    ),
    AnomalyKind(
        name="bad-bookmark",
        headline="A watch stream delivered a wrong bookmark",
        one="stream delivered a wrong bookmark",
        many="streams delivered a wrong bookmark",
        severity=61,
    ),
    AnomalyKind(
        name="wrong-previous",
        headline="A watch stream delivered a wrong previous value",
        one="stream delivered a wrong previous value",
        many="streams delivered a wrong previous value",
        severity=60,
    ),
)


@dataclass(frozen=True)
class WatchConsistency:
    """Watch streams deliver every change once, in order, and nothing else."""

    info = CheckerInfo(
        name="watch-consistency",
        kinds=KINDS,
        polls_budget=True,
        cost="O(n log n) per stream",
        source="the watch guarantees of etcd",
    )
    verify = staticmethod(verify_watch)

    @gc_paused()
    def check(self, history: History, budget: Budget) -> Verdict:
        analysis = _Analysis(history)
        analysis.run()
        events, streams = sum(len(stream.seen) for stream in analysis.streams), len(analysis.streams)
        counts = {"streams": streams, "events": events, "changes": len(analysis.known)}
        summary = (
            f"{format_count(streams, 'stream')} delivered {format_count(events, 'event')}; none was lost, repeated or"
            " out of order."
        )
        undecided = analysis.describe_lag() or ("" if events else "no stream delivered an event.")
        return verdict_of(self.info.name, [*analysis.anomalies.values()], counts, summary, undecided)


class _Change(msgspec.Struct, gc=False, eq=False):
    """A change of a key.

    Attributes:
        call: The call that revealed it: a write, or a call of `events`.
        token: The token of `value`.
        previous: For a known change, the token of the key's previous value, as a stream last reported it.
    """

    kind: str
    key: str
    value: Any
    revision: int
    call: Call
    token: Token = None
    previous: Token = msgspec.UNSET

    def __str__(self) -> str:
        what = f"the put of {format_value(self.value)} to" if self.kind == "put" else "the deletion of"
        return f"{what} {format_plain(self.key)} at revision {self.revision}"


@dataclass
class _Stream:
    """One stream.

    Attributes:
        batches: Its successful calls of `events`.
        seen: The call that delivered each change, in order of arrival. The changes are those of `_Analysis.known`.
        progress: The highest revision of an event or bookmark after each batch.
    """

    watch: Call
    start: int
    batches: list[Call] = field(default_factory=list)
    seen: dict[_Change, Call] = field(default_factory=dict)
    progress: list[int] = field(default_factory=list)

    @property
    def reached(self) -> int:
        return max([self.start - 1, *self.progress[-1:]])

    def wants(self, key: str) -> bool:
        asked = self.watch.argument
        return bool(key == asked["key"] if "key" in asked else key.startswith(asked["prefix"]))


class _Analysis:
    """The passes over one history."""

    def __init__(self, history: History) -> None:
        self.anomalies: dict[tuple[str, int], Anomaly] = {}
        self.streams: list[_Stream] = []
        self.known: dict[tuple[int, str], _Change] = {}
        self._history = history
        self._final = next((op.index for op in history.fault_events if op.f == FINAL_READS), NEVER)
        self._final_streams: dict[Any, _Stream | None] = {}
        self._puts: dict[tuple[str, Token], Call] = {}
        self._deletes: dict[str, int] = {}  # by key, the first invocation that may have deleted it
        self._unplaced_deletes: dict[str, int] = {}  # the same, for deletes whose revision is unknown
        self._revisions: dict[int, _Change] = {}  # by the invocation of a write, the change that gives its revision
        self._owners: dict[int, tuple[Call, _Change]] = {}  # by revision, its write and one of its changes
        self._ordered: defaultdict[str | None, list[_Change]] = defaultdict(list)  # by key; None has them all
        self._previous: dict[Token, tuple[_Stream, _Change, Any]] = {}  # each claim about a previous value, once

    def run(self) -> None:
        self._read_calls()
        for stream in self.streams:
            checkpoint()
            self._walk(stream)
        for change in sorted(self.known.values(), key=_revision):
            self._ordered[None].append(change)
            self._ordered[change.key].append(change)
        for stream in self.streams:
            self._check_complete(stream)
        self._check_previous()

    def describe_lag(self) -> str:
        """Name a client that watched during the final reads of a run and did not catch up; "" if there is none."""
        for process, stream in self._final_streams.items():
            if stream is None:
                return f"{process_name(process)} could not open a stream after the faults had ended."
            for change in self._missing(stream, stream.reached + 1, NEVER):
                if change.call.response < self._final:
                    return f"the stream of {process_name(process)} had not reached {change} when the run ended."
        return ""

    def _report(self, name: str, stream: _Stream | None, change: _Change, sentence: str, other: Call | None) -> None:
        """Note an anomaly whose culprit is the call of `change`. Its process is the subject of the sentence."""
        call, first = change.call, stream.watch if stream else change.call
        if (name, first.invoke) not in self.anomalies:
            sentence = f"{process_name(call.process)} {sentence}."
            anomaly = finding(name, "watch-consistency", [first, other], call, sentence, revision=change.revision)
            key = None if change.kind == "bookmark" else change.key
            self.anomalies[name, first.invoke] = msgspec.structs.replace(anomaly, key=key)

    # ── which changes there were ─────────────────────────────────────────────────────────────────────────────────────

    def _read_calls(self) -> None:
        current: dict[Any, _Stream] = {}
        for call, revision in zip(calls_of(self._history), self._history.operations.log_index.tolist(), strict=True):
            if call.f in ("put", "delete", "txn") and call.status != FAIL:
                self._note_write(call, revision if call.ok else -1)
            if call.f not in ("watch", "events"):
                continue
            if call.indeterminate:  # the client may have dropped events
                current.pop(call.process, None)
            elif call.ok and call.f == "watch":
                if not (start := call.argument.get("from") or revision + 1):
                    raise HistoryError(f'the watch of event {call.response} needs "from" in its value, or a version.')
                current[call.process] = _Stream(call, start)
                self.streams.append(current[call.process])
            elif call.ok:
                if call.process not in current:
                    raise HistoryError(f"event {call.response} delivers events to a process that has no open watch.")
                current[call.process].batches.append(call)
            if call.invoke > self._final:
                self._final_streams[call.process] = current.get(call.process)

    def _note_write(self, call: Call, revision: int) -> None:
        """Note a write that did not fail; `revision` is -1 if it is unknown."""
        if call.f == "txn":
            steps = {step[1]: step for step in (call.result if call.ok else call.argument)}
        elif isinstance(call.key, str):
            steps = {call.key: [call.f, call.key, call.argument if call.f == "put" else call.result]}
        else:
            raise HistoryError(f"the {call.f} of event {call.invoke} needs a string as its key.")
        for kind, key, *rest in steps.values():
            value = rest[0] if kind == "put" else None
            token = token_of(value)
            if kind == "put":
                if self._puts.setdefault((key, token), call) is not call:
                    raise HistoryError(f"{format_value(value)} is put to {key} twice; the values of a key must differ.")
            elif call.ok and rest == [False]:
                continue
            else:
                self._deletes.setdefault(key, call.invoke)
                if revision < 0 or rest != [True]:
                    self._unplaced_deletes.setdefault(key, call.invoke)
                    continue
            if revision >= 0:
                self._learn(None, _Change(kind, key, value, revision, call, token), call)

    def _learn(self, stream: _Stream | None, change: _Change, writer: Call | None) -> None:
        """Add a known change. A key changes once in a revision, and writes and revisions correspond one to one."""
        other = self.known.setdefault((change.revision, change.key), change)
        differs = other.kind != change.kind or other.token != change.token
        if not differs and writer is not None:
            owner, other = self._owners.setdefault(change.revision, (writer, change))
            if owner is writer:
                other = self._revisions.setdefault(writer.invoke, change)
            differs = owner is not writer or other.revision != change.revision
        if differs:
            sentence = f"saw {change}, but {process_name(other.call.process)} saw {other}"
            self._report("divergent-event", stream, change, sentence, other.call)

    def _check_origin(self, stream: _Stream, change: _Change) -> None:
        """Check that a write explains an event."""
        key, end = change.key, change.call.response
        writer = self._puts.get((key, change.token)) if change.kind == "put" else None
        self._learn(stream, change, writer)
        begun = self._deletes.get(key, NEVER) if change.kind == "delete" else writer.invoke if writer else NEVER
        if begun > end:
            self._report("invented-event", stream, change, f"got {change}, but no such write had happened", writer)
        elif not writer and key not in self._unplaced_deletes and self.known[change.revision, key].call.f == "events":
            sentence = f"got {change}, but every deletion of that key was acknowledged with another revision"
            self._report("divergent-event", stream, change, sentence, None)

    # ── what each stream delivered ───────────────────────────────────────────────────────────────────────────────────

    def _walk(self, stream: _Stream) -> None:
        """Check each response against the earlier ones. A response is a list of events, or a bookmark's revision."""
        newest = bookmark = _Change("bookmark", "", None, -NEVER, stream.watch)
        wants = cache(stream.wants)
        for call in stream.batches:
            for response in call.result:
                if isinstance(response, int):
                    mark, ahead = _Change("bookmark", "", None, response, call), max(newest, bookmark, key=_revision)
                    if response < (least := max(ahead.revision, stream.start - 1)):
                        sentence = f"got a bookmark at revision {response}, but its stream was already at {least}"
                        self._report("bad-bookmark", stream, mark, sentence, ahead.call)
                    bookmark = max(bookmark, mark, key=_revision)
                    continue
                earlier = newest  # of the responses before this one
                for event in response:
                    kind, key, revision = event[0], event[1], event[3]
                    value = event[2] if kind == "put" else None
                    change = _Change(kind, key, value, revision, call, token_of(value))
                    known, problem = self.known.setdefault((revision, key), change), None
                    if revision < stream.start or not wants(key):
                        problem = "wrong-filter", "which it had not asked for", call
                    elif known in stream.seen:
                        problem = "repeated-event", "which it had got before", stream.seen[known]
                    elif revision <= bookmark.revision:
                        problem = "bad-bookmark", f"after a bookmark at revision {bookmark.revision}", bookmark.call
                    elif revision < newest.revision:
                        problem = "unordered-event", f"after revision {newest.revision}", newest.call
                    elif revision == earlier.revision:
                        problem = "split-revision", "but a part of that revision came in another response", earlier.call
                    if problem:
                        self._report(problem[0], stream, change, f"got {change}, {problem[1]}", problem[2])
                    stream.seen[known] = call
                    if revision > newest.revision:
                        newest = change
                    # Most events only repeat what an acknowledged write and another stream have said.
                    is_same = known.kind == kind and known.token == change.token
                    if not is_same or known.call.f == "events" or known.call.invoke > call.response:
                        self._check_origin(stream, change)
                    if len(event) > 4 and (previous := token_of(event[4])) != known.previous:
                        known.previous = previous
                        self._previous.setdefault((known, previous), (stream, change, event[4]))
            stream.progress.append(max(newest.revision, bookmark.revision))

    def _missing(self, stream: _Stream, first: int, last: int) -> list[_Change]:
        """The known changes from revision `first` to `last` that a stream asked for and did not deliver."""
        changes = self._ordered[stream.watch.argument.get("key")]
        within = changes[bisect_left(changes, first, key=_revision) : bisect_right(changes, last, key=_revision)]
        return [change for change in filterfalse(stream.seen.__contains__, within) if stream.wants(change.key)]

    def _check_complete(self, stream: _Stream) -> None:
        """Report missing changes. Those before the first event of a resumed stream are a gap; the others are lost."""
        resumed = next(iter(stream.seen)).revision if stream.seen and stream.watch.argument.get("from") else 0
        missing = self._missing(stream, stream.start, stream.reached)
        gap = bisect_left(missing, resumed, key=_revision)
        for name, changes in (("resume-gap", missing[:gap]), ("lost-event", missing[gap:])):
            if changes:
                change, batch = changes[0], bisect_left(stream.progress, changes[0].revision)
                sentence = f"watched from revision {stream.start} and reached {stream.progress[batch]} without {change}"
                if len(changes) > 1:
                    sentence += f". Its stream lacks {format_count(len(changes), 'change')} in all"
                missed = msgspec.structs.replace(change, call=stream.batches[batch])
                self._report(name, stream, missed, sentence, change.call)

    def _check_previous(self) -> None:
        revisions = {key: [*map(_revision, changes)] for key, changes in self._ordered.items()}
        for stream, change, previous in self._previous.values():
            place = bisect_left(revisions[change.key], change.revision)
            before = self._ordered[change.key][place - 1] if place else None
            if token_of(previous) == (before.token if before else None):
                continue
            # A write whose revision is unknown may have come between the two.
            writer = self._puts.get((change.key, token_of(previous)))
            placed = self._revisions.get(writer.invoke) if writer else None
            known = self.known.get((placed.revision, change.key)) if placed else None
            is_unplaced = writer is not None and not (known and known.token == token_of(previous))
            if not is_unplaced and not (previous is None and change.key in self._unplaced_deletes):
                truth = f"the change before it was {before}" if before else "the key did not exist"
                sentence = f"got {change} with the previous value {format_value(previous)}, but {truth}"
                self._report("wrong-previous", stream, change, sentence, before.call if before else None)
