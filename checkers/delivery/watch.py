"""Checks etcd-style watch streams: the writes form a possible store, and a stream delivers its changes once, in order.

    put a → revision 2, put a → 3, put a → 4, a stream delivers 2 and 4        the event of 3 is lost

The guarantees are those of etcd's documentation. The true changes are taken from the answers to writes and from all
streams together, so no access to disks is needed. This module compares each stream with them, in O(n log n). If all
agree, `store.py` searches for an execution of the writes, which is the certificate of a valid verdict.

Limits: the store begins empty, and every change comes from a write of the history, not from an expired lease. Each
kind of anomaly is reported at most once for each stream, and the search reports one anomaly.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Iterable
from dataclasses import dataclass, field
from functools import cache
from itertools import filterfalse
from operator import attrgetter, itemgetter
from typing import Any, Final, NamedTuple

import msgspec

from splitbrain.checkers.certificates.watches import verify_watch
from splitbrain.checkers.datatypes.calls import Call, calls_of
from splitbrain.checkers.delivery.store import (
    ABSENT,
    AT,
    IDLE,
    PRESENT,
    Change,
    DeadEnd,
    Fact,
    KeyEffect,
    StoreSearch,
    Version,
    Write,
)
from splitbrain.checkers.finding import finding, verdict_of
from splitbrain.checkers.json_values import Token, token_of
from splitbrain.checkers.protocol import Budget, CheckerInfo
from splitbrain.checkers.wording import format_count, format_plain, format_value
from splitbrain.harness.base.deadline import checkpoint, with_checkpoints
from splitbrain.harness.base.errors import HistoryError
from splitbrain.harness.base.memory import gc_paused
from splitbrain.harness.history import History
from splitbrain.harness.history.op import FINAL_READS, process_name
from splitbrain.harness.history.operations import FAIL, NEVER
from splitbrain.harness.history.verdict import Anomaly, AnomalyKind, Verdict

RIVALS_MAX: Final = 3
"""How many of the indeterminate writes that have a share in an anomaly are shown."""

_revision: Final = attrgetter("revision")

KINDS: Final = (
    AnomalyKind(
        name="vanished-key",
        headline="A key vanished that nobody had deleted",
        one="key vanished",
        many="keys vanished",
        severity=73,
    ),
    AnomalyKind(
        name="resurrected-key",
        headline="A delete found a key that should not have existed",
        one="deletion found a key that could not have existed",
        many="deletions found a key that could not have existed",
        severity=72,
    ),
    AnomalyKind(
        name="revision-goes-back",
        headline="The store's revision went back",
        one="write got a revision that the store had passed",
        many="writes got a revision that the store had passed",
        severity=71,
    ),
    AnomalyKind(
        name="missing-event",
        headline="A write happened, but a watch stream lacks its event",
        one="event is missing",
        many="events are missing",
        severity=68,
    ),
    AnomalyKind(
        name="partial-transaction",
        headline="A watch stream delivered only a part of a transaction",
        one="transaction was delivered in part",
        many="transactions were delivered in part",
        severity=70,
    ),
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
    """The writes form a possible store, and watch streams deliver its changes once, in order, and nothing else."""

    info = CheckerInfo(
        name="watch-consistency",
        kinds=KINDS,
        polls_budget=True,
        models=("watch",),
        cost="O(n log n) per stream; search among writes without a revision",
        source="the watch guarantees of etcd",
    )
    verify = staticmethod(verify_watch)

    @gc_paused()
    def check(self, history: History, budget: Budget) -> Verdict:
        analysis = _WatchAnalysis(history)
        analysis.run()
        streams = len(analysis.streams)
        events = sum(len(stream.seen) for stream in analysis.streams)
        counts = {"streams": streams, "events": events, "changes": sum(map(len, analysis.known.values()))}
        summary = (
            f"{format_count(streams, 'stream')} delivered {format_count(events, 'event')}; none was lost, repeated or"
            " out of order, and one order of the writes explains them all."
        )
        undecided = analysis.describe_lag() or ("" if events else "no stream delivered an event.")
        anomalies = [*analysis.anomalies.values()]
        return verdict_of(self.info.name, anomalies, counts, summary, undecided, writes=analysis.execution)


class _Sight(NamedTuple):
    """A call that showed that the store had reached a revision."""

    revision: int
    call: Call


@dataclass
class _StreamState:
    """One stream.

    Attributes:
        batches: Its successful calls of `events`.
        seen: The call that delivered each change, in order of arrival. The changes are those of `_WatchAnalysis.known`.
        progress: The highest revision of an event or bookmark after each batch.
    """

    watch: Call
    start: int
    batches: list[Call] = field(default_factory=list)
    seen: dict[Change, Call] = field(default_factory=dict)
    progress: list[int] = field(default_factory=list)

    @property
    def reached(self) -> int:
        return max([self.start - 1, *self.progress[-1:]])

    def wants(self, key: str) -> bool:
        asked = self.watch.argument
        return bool(key == asked["key"] if "key" in asked else key.startswith(asked["prefix"]))

    def find_batch(self, revision: int) -> Call:
        """The call with which it reached a revision."""
        return self.batches[bisect_left(self.progress, revision)]


def _list_steps(call: Call) -> list[Any]:
    """The steps of a write, such as ["put", key, value], with the answers to its deletes if it succeeded."""
    if call.f == "txn":
        return list(call.result if call.ok else call.argument)
    if not isinstance(call.key, str):
        raise HistoryError(f"the {call.f} of event {call.invoke} needs a string as its key.")
    return [[call.f, call.key, call.argument if call.f == "put" else call.result]]


class _WatchAnalysis:
    """The passes over one history.

    Attributes:
        known: The changes in the answers to writes and in streams, by revision and key.
        execution: The certificate, if there is no anomaly.
    """

    def __init__(self, history: History) -> None:
        self.anomalies: dict[tuple[str, int], Anomaly] = {}
        self.streams: list[_StreamState] = []
        self.known: defaultdict[int, dict[str, Change]] = defaultdict(dict)
        self.execution: list[list[int]] = []
        self._history = history
        self._final = _find_final_phase(history)
        self._final_streams: dict[Any, _StreamState | None] = {}
        self._writes: list[Write] = []
        self._failed: list[Call] = []
        self._owners: dict[int, Write] = {}  # by revision, the write that was acknowledged with it
        self._sights: list[_Sight] = []  # after `_check_real_time`: by completion, each higher than all before
        self._facts: dict[tuple[Change, Token], Fact] = {}  # what events tell of the state before them, once each
        self._ordered: defaultdict[str | None, list[Change]] = defaultdict(list)  # by key; None has them all
        self._watchers: dict[str, list[tuple[int, _StreamState]]] = {}

    def run(self) -> None:
        self._read_calls()
        for stream in self.streams:
            self._walk(stream)
        for revision in sorted(self.known):
            for change in self.known[revision].values():
                self._ordered[None].append(change)
                self._ordered[change.key].append(change)
        for stream in self.streams:
            checkpoint()
            self._check_complete(stream)
        self._check_real_time()
        if not self.anomalies:
            self._search()

    def describe_lag(self) -> str:
        """Name a client that watched during the final reads of a run and did not catch up; "" if there is none."""
        for process, stream in self._final_streams.items():
            if stream is None:
                return f"{process_name(process)} could not open a stream after the faults had ended."
            for change in self._missing(stream, stream.reached + 1, NEVER):
                if change.call.response <= self._final:
                    return f"the stream of {process_name(process)} had not reached {change} when the run ended."
        return ""

    def _report(
        self,
        name: str,
        culprit: Call,
        sentence: str,
        *,
        key: str | None,
        revision: int,
        others: Iterable[Call | None] = (),
        stream: _StreamState | None = None,
    ) -> None:
        """Note an anomaly, once for each stream or write. The culprit's process is the subject of the sentence."""
        first = stream.watch if stream else culprit
        if (name, first.invoke) not in self.anomalies:
            sentence = f"{process_name(culprit.process)} {sentence}."
            anomaly = finding(name, "watch-consistency", [first, *others], culprit, sentence, revision=revision)
            self.anomalies[name, first.invoke] = msgspec.structs.replace(anomaly, key=key)

    def _report_change(
        self,
        name: str,
        change: Change,
        sentence: str,
        others: Iterable[Call | None],
        stream: _StreamState | None = None,
    ) -> None:
        self._report(
            name, change.call, sentence, key=change.key, revision=change.revision, others=others, stream=stream
        )

    # ── which changes there were ─────────────────────────────────────────────────────────────────────────────────────

    def _read_calls(self) -> None:
        current: dict[Any, _StreamState] = {}
        for call, revision in zip(calls_of(self._history), self._history.operations.log_index.tolist(), strict=True):
            has_revision = call.ok and revision >= 0
            if has_revision and call.f in ("put", "delete", "txn", "watch"):
                self._sights.append(_Sight(revision, call))
            if call.f in ("put", "delete", "txn"):
                self._note_write(call, revision if has_revision else None)
            if call.f not in ("watch", "events"):
                continue
            if call.indeterminate:  # the client may have dropped events
                current.pop(call.process, None)
            elif call.ok and call.f == "watch":
                if not (start := call.argument.get("from") or revision + 1):
                    raise HistoryError(f'the watch of event {call.response} needs "from" in its value, or a version.')
                current[call.process] = _StreamState(call, start)
                self.streams.append(current[call.process])
            elif call.ok:
                if call.process not in current:
                    raise HistoryError(f"event {call.response} delivers events to a process that has no open watch.")
                current[call.process].batches.append(call)
            if call.invoke > self._final:
                self._final_streams[call.process] = current.get(call.process)

    def _note_write(self, call: Call, revision: int | None) -> None:
        if call.status == FAIL:
            self._failed.append(call)
            return
        steps: dict[str, KeyEffect] = {}
        values = {}
        for kind, key, *rest in _list_steps(call):
            if kind == "put":
                steps[key] = KeyEffect(token_of(rest[0]))
                values[key] = rest[0]
            elif call.ok and rest and key not in steps:
                steps[key] = KeyEffect(ABSENT, existed=rest[0])
            else:  # no answer, or one about an earlier step of this transaction
                steps[key] = KeyEffect(ABSENT)
        write = Write(call, steps, revision)
        self._writes.append(write)
        if revision is None:
            return

        changes = [Change(key, values.get(key), step.state, revision, call) for key, step in steps.items()]
        changes = [change for change in changes if steps[change.key].is_change]
        if changes:
            write.position = (revision, AT)
            if self._owners.setdefault(revision, write) is not write:
                self._report_divergence(changes[0], next(iter(self.known[revision].values())))
            for change in changes:
                self.known[revision].setdefault(change.key, change)
        elif all(step.existed is False for step in steps.values()):
            write.position = (revision, IDLE)
            write.is_idle = True

    def _learn(self, stream: _StreamState, change: Change) -> Change:
        """Compare an event with what is known of its revision, and return the known change."""
        changes = self.known[change.revision]
        known = changes.get(change.key)
        if known is not None:
            if known.state != change.state:
                self._report_divergence(change, known, stream)
            return known
        owner = self._owners.get(change.revision)
        if owner is not None and (change.state is not ABSENT or owner.steps.get(change.key) != KeyEffect(ABSENT)):
            self._report_divergence(change, next(iter(changes.values())), stream)
        changes[change.key] = change
        return change

    def _report_divergence(self, change: Change, other: Change, stream: _StreamState | None = None) -> None:
        sentence = f"saw {change}, but {process_name(other.call.process)} saw {other}"
        self._report_change("divergent-event", change, sentence, [other.call], stream)

    def _check_real_time(self) -> None:
        """Give each write its floor, and check that its revision is not below it."""
        by_completion = sorted(self._sights, key=attrgetter("call.response"))
        self._sights = []
        for sight in by_completion:
            if not self._sights or sight.revision > self._sights[-1].revision:
                self._sights.append(sight)
        ends = [sight.call.response for sight in self._sights]
        for write in with_checkpoints(self._writes):
            earlier = bisect_left(ends, write.call.invoke)
            if not earlier:
                continue
            write.floor = self._sights[earlier - 1].revision
            if write.revision is None or write.revision > write.floor:
                continue
            if write.revision < write.floor or write.is_change:
                self._report_going_back(write, write.revision, write.call, f"got revision {write.revision} for a write")

    def _report_going_back(self, write: Write, revision: int, culprit: Call, did: str) -> None:
        sight = self._sights[bisect_left(self._sights, write.floor, key=_revision)]
        sentence = f"{did} that began after {process_name(sight.call.process)} had already seen revision {write.floor}"
        others = [write.call, sight.call]
        self._report("revision-goes-back", culprit, sentence, key=None, revision=revision, others=others)

    # ── what each stream delivered ───────────────────────────────────────────────────────────────────────────────────

    def _walk(self, stream: _StreamState) -> None:
        """Check each response against the earlier ones. A response is a list of events, or a bookmark's revision."""
        newest = _Sight(-NEVER, stream.watch)  # of the events
        bookmark = newest
        wants = cache(stream.wants)
        for call in with_checkpoints(stream.batches):
            for response in call.result:
                if isinstance(response, int):
                    self._check_bookmark(stream, _Sight(response, call), max(newest, bookmark, key=_revision))
                    bookmark = max(bookmark, _Sight(response, call), key=_revision)
                    continue
                earlier = newest  # of the responses before this one
                for event in response:
                    change = _parse_event(event, call)
                    revision = change.revision
                    known = self._learn(stream, change)
                    problem = None
                    if revision < stream.start or not wants(change.key):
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
                        self._report_change(problem[0], change, f"got {change}, {problem[1]}", [problem[2]], stream)
                    stream.seen[known] = call
                    if revision > newest.revision:
                        newest = _Sight(revision, call)
                    if change.state is ABSENT and known is change:  # an acknowledged delete says so itself
                        self._facts[known, PRESENT] = Fact(change.key, (revision, AT), PRESENT, change)
                    if len(event) > 4 and (known, previous := token_of(event[4])) not in self._facts:
                        self._facts[known, previous] = Fact(change.key, (revision, AT), previous, change, event[4])
            stream.progress.append(max(newest.revision, bookmark.revision))
            self._sights.append(_Sight(stream.progress[-1], call))

    def _check_bookmark(self, stream: _StreamState, bookmark: _Sight, ahead: _Sight) -> None:
        least = max(ahead.revision, stream.start - 1)
        if bookmark.revision < least:
            sentence = f"got a bookmark at revision {bookmark.revision}, but its stream was already at {least}"
            self._report(
                "bad-bookmark",
                bookmark.call,
                sentence,
                key=None,
                revision=bookmark.revision,
                others=[ahead.call],
                stream=stream,
            )

    def _missing(self, stream: _StreamState, first: int, last: int) -> list[Change]:
        """The known changes from revision `first` to `last` that a stream asked for and did not deliver."""
        changes = self._ordered[stream.watch.argument.get("key")]
        within = changes[bisect_left(changes, first, key=_revision) : bisect_right(changes, last, key=_revision)]
        return [change for change in filterfalse(stream.seen.__contains__, within) if stream.wants(change.key)]

    def _check_complete(self, stream: _StreamState) -> None:
        """Report missing changes. Those before the first event of a resumed stream are a gap; the others are lost."""
        resumed = next(iter(stream.seen)).revision if stream.seen and stream.watch.argument.get("from") else 0
        missing = self._missing(stream, stream.start, stream.reached)
        gap = bisect_left(missing, resumed, key=_revision)
        for name, changes in (("resume-gap", missing[:gap]), ("lost-event", missing[gap:])):
            if not changes:
                continue
            change = changes[0]
            reached = stream.progress[bisect_left(stream.progress, change.revision)]
            sentence = f"watched from revision {stream.start} and reached {reached} without {change}"
            if len(changes) > 1:
                sentence += f". Its stream lacks {format_count(len(changes), 'change')} in all"
            missed = msgspec.structs.replace(change, call=stream.find_batch(change.revision))
            self._report_change(name, missed, sentence, [change.call], stream)

    def _find_watcher(self, key: str, revision: int) -> _StreamState | None:
        """A stream that would have delivered a change of this key at this revision."""
        if key not in self._watchers:
            streams = sorted((stream for stream in self.streams if stream.wants(key)), key=attrgetter("start"))
            # With each start goes the stream that gets furthest among those that have started by then.
            self._watchers[key] = []
            for stream in streams:
                earlier = [furthest for _, furthest in self._watchers[key][-1:]]
                self._watchers[key].append((stream.start, max([*earlier, stream], key=attrgetter("reached"))))
        started = bisect_right(self._watchers[key], revision, key=itemgetter(0))
        if not started:
            return None
        _, stream = self._watchers[key][started - 1]
        return stream if revision <= stream.reached else None

    # ── whether the writes form a store ──────────────────────────────────────────────────────────────────────────────

    def _search(self) -> None:
        store = StoreSearch(
            writes=self._writes,
            known=self.known,
            facts=self._facts.values(),
            is_watched=lambda key, revision: self._find_watcher(key, revision) is not None,
            edges=[edge for stream in self.streams for edge in (stream.start - 1, stream.reached)],
        )
        dead_end = store.search()
        if dead_end is None:
            self.execution = store.list_execution()
        elif isinstance(dead_end.goal, Fact):
            self._report_fact(dead_end.goal, dead_end)
        elif isinstance(dead_end.goal, Write):
            self._report_write(dead_end.goal, dead_end)
        else:
            self._report_revision(dead_end.goal, dead_end, store)

    def _report_revision(self, revision: int, dead_end: DeadEnd, store: StoreSearch) -> None:
        """Say why no write can have got the revision of an event."""
        changes = self.known[revision]
        change = next(iter(changes.values()))
        makers = [write for write in store.list_makers(change) if write.call.invoke < change.call.response]
        if dead_end.rivals:
            sentence = f"got {change}, but each write that can have made it is needed at another revision"
            self._report_change("invented-event", change, sentence, _list_rivals(dead_end))
            return
        for write in makers:
            key = store.find_misfit(write, revision)
            if key is not None and key not in changes:
                self._report_partial(write, key, change)
                return
            if key is not None:
                other = changes[key]
                sentence = f"saw {change} and {process_name(other.call.process)} saw {other}, but no write made both"
                self._report_change("divergent-event", change, sentence, [other.call, write.call])
                return
            if write.floor >= revision:
                self._report_going_back(write, revision, change.call, f"got {change}, from a write")
                return

        alike = [write.call for write in self._writes if _does(write.call, change)]
        begun = [call for call in alike if call.invoke < change.call.response]
        if begun:
            sentence = f"got {change}, but the answer to every such write rules out that revision"
            self._report_change("divergent-event", change, sentence, begun[-1:])
            return
        failed = [call for call in self._failed if _does(call, change)]
        sentence = f"got {change}, but no such write had happened"
        self._report_change("invented-event", change, sentence, (failed + alike)[:1])

    def _report_partial(self, write: Write, key: str, change: Change, before: Call | None = None) -> None:
        """Report that a transaction made `change`, but that a stream lacks what it did to `key`."""
        stream = self._find_watcher(key, change.revision)
        assert stream is not None
        what = "deletion of" if write.steps[key].state is ABSENT else "put to"
        sentence = (
            f"never got the {what} {format_plain(key)} of {process_name(write.call.process)}'s transaction, although"
            f" {change} shows that the transaction happened"
        )
        self._report(
            "partial-transaction",
            stream.find_batch(change.revision),
            sentence,
            key=key,
            revision=change.revision,
            others=[write.call, change.call, before],
            stream=stream,
        )

    def _report_write(self, write: Write, dead_end: DeadEnd) -> None:
        """Report an acknowledged write that has no place."""
        sentence = "had a write acknowledged, but the streams and the other writes leave no revision for it"
        key = next(iter(write.steps), None)
        others = _list_rivals(dead_end)
        self._report("missing-event", write.call, sentence, key=key, revision=write.floor, others=others)

    def _report_fact(self, fact: Fact, dead_end: DeadEnd) -> None:
        """Report a state of a key that no write can have left."""
        assert dead_end.before is not None
        source = fact.source
        revision = fact.position[0]
        before = dead_end.before.source
        before_call = before.call if before else None
        others = [before_call, *_list_rivals(dead_end)]
        truth = _describe_version(dead_end.before)
        key = format_plain(fact.key)
        stream = None
        if fact.state is PRESENT:
            name = "resurrected-key"
            did = f"got {source}" if isinstance(source, Change) else f"deleted {key} and was told that it existed"
            sentence = f"{did}, but {truth}, and no put can have come in between"
        elif isinstance(source, Change):
            name = "wrong-previous"
            sentence = f"got {source} with the previous value {format_value(fact.value)}, but {truth}"
            hidden = self._find_hidden_write(fact)
            stream = self._find_watcher(fact.key, dead_end.before.position[0] + 1)
            if hidden and stream and stream.reached >= revision > dead_end.before.position[0] + 1:
                name = "missing-event"
                sentence += f". So the write of {process_name(hidden.process)} came in between, but it has no event"
                others.append(hidden)
            else:
                stream = None
        elif source.steps[fact.key].existed is None and fact.position[1] == AT:
            self._report_partial(source, fact.key, next(iter(self.known[revision].values())), before_call)
            return
        else:
            name = "vanished-key"
            sentence = f"tried to delete {key} and found no such key, but {truth}, and no deletion can have followed"
        self._report(name, source.call, sentence, key=fact.key, revision=revision, others=others, stream=stream)

    def _find_hidden_write(self, fact: Fact) -> Call | None:
        """A write without a revision that would explain a previous value, if only it had an event."""
        shown = {change.state for change in self._ordered[fact.key]}
        for write in self._writes:
            step = write.steps.get(fact.key)
            if step is None or step.state in shown or write.revision is not None:
                continue
            if write.floor < fact.position[0] - 1 and fact.allows(step.state):
                return write.call
        return None


def _parse_event(event: list[Any], call: Call) -> Change:
    if event[0] == "put":
        return Change(event[1], event[2], token_of(event[2]), event[3], call)
    return Change(event[1], None, ABSENT, event[3], call)


def _does(call: Call, change: Change) -> bool:
    """Whether a write asks for this change."""
    for kind, key, *rest in _list_steps(call):
        state = token_of(rest[0]) if kind == "put" else ABSENT
        if key == change.key and state == change.state:
            return True
    return False


def _list_rivals(dead_end: DeadEnd) -> list[Call]:
    return [write.call for write in dead_end.rivals[-RIVALS_MAX:]]


def _describe_version(version: Version) -> str:
    if version.source is None:
        return "the key had never been put"
    if isinstance(version.source, Change):
        return f"the change before it was {version.source}"
    did = "deleted" if version.state is ABSENT else "put"
    return f"{process_name(version.source.call.process)} had {did} it"


def _find_final_phase(history: History) -> int:
    """The index after which streams must catch up: that of FINAL_READS, or before the first call marked final."""
    for op in history.events:
        if op.f == FINAL_READS:
            return op.index
        if op.final and op.type == "invoke":
            return op.index - 1
    return NEVER
