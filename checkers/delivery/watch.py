"""Checks etcd-style watches: the writes have a valid execution, and streams deliver its changes once, in order.

    put a → revision 2, put a → 3, put a → 4, a stream delivers 2 and 4        the event of 3 is lost

The guarantees come from etcd's documentation. The actual changes are inferred from the responses to writes and from all
streams together, so no access to disks is needed. This module compares each stream with them. If all agree, `store`
searches for an execution of the writes, which is the certificate of a valid verdict.

Cost: O(n log n) for each stream, plus that search.

Limitations: the store begins empty, and every change comes from a write of the history, not from an expired lease. Each
type of anomaly is reported at most once for each stream, and the search reports one anomaly.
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

from splitbrain.base.deadline import check_deadline, with_deadline_checks
from splitbrain.base.errors import HistoryError
from splitbrain.base.memory import gc_paused
from splitbrain.base.words import format_count
from splitbrain.checkers.certificates.watches import verify_watch
from splitbrain.checkers.core.calls import Call, iterate_calls
from splitbrain.checkers.core.json_values import Token, to_token
from splitbrain.checkers.core.protocol import Budget, CheckerInfo
from splitbrain.checkers.core.verdict_builders import build_verdict, record_anomaly
from splitbrain.checkers.core.wording import format_plain, format_value
from splitbrain.checkers.delivery.store import (
    ABSENT,
    AT,
    NOOP,
    PRESENT,
    Change,
    DeadEnd,
    Fact,
    KeyEffect,
    KeyVersion,
    StoreSearch,
    Write,
)
from splitbrain.history import History
from splitbrain.history.op import FINAL_READS, process_name
from splitbrain.history.operations import FAIL, NEVER
from splitbrain.verdicts.verdict import Anomaly, AnomalyKind, Verdict

CONFLICTS_SHOWN_MAX: Final = 3
"""How many of the floating writes that contribute to an anomaly are shown."""
_WRITES: Final = ("put", "delete", "txn")
_PREVIOUS_VALUE: Final = 4
"""Where an event has the previous value of its key, if it has one."""

_revision: Final = attrgetter("revision")

KINDS: Final = (
    AnomalyKind(
        name="vanished-key",
        headline="Lost key",
        one="key vanished",
        many="keys vanished",
        severity=73,
        cause="lost write",
    ),
    AnomalyKind(
        name="resurrected-key",
        headline="Resurrected key",
        one="deletion found a key that could not have existed",
        many="deletions found a key that could not have existed",
        severity=72,
        cause="lost write",
    ),
    AnomalyKind(
        name="revision-goes-back",
        headline="Non-monotonic revisions",
        one="write got a revision that the store had passed",
        many="writes got a revision that the store had passed",
        severity=71,
        cause="lost write",
    ),
    AnomalyKind(
        name="missing-event",
        headline="Missing watch event",
        one="event is missing",
        many="events are missing",
        severity=68,
        cause="lost write",
    ),
    AnomalyKind(
        name="partial-transaction",
        headline="A watch stream delivered only a part of a transaction",
        one="transaction was delivered in part",
        many="transactions were delivered in part",
        severity=70,
        cause="lost write",
    ),
    AnomalyKind(
        name="divergent-event",
        headline="Divergent events at one revision",
        one="conflict about a revision",
        many="conflicts about revisions",
        severity=69,
        cause="lost write",
    ),
    AnomalyKind(
        name="lost-event",
        headline="A watch stream lost events",
        one="stream lost events",
        many="streams lost events",
        severity=68,
        cause="lost write",
    ),
    AnomalyKind(
        name="resume-gap",
        headline="A watch stream lost its first events",
        one="stream lost its first events",
        many="streams lost their first events",
        severity=67,
        cause="lost write",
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
        cause="lost write",
    ),
    AnomalyKind(
        name="unordered-event",
        headline="A watch stream reordered events",
        one="stream reordered events",
        many="streams reordered events",
        severity=64,
        cause="lost write",
    ),
    AnomalyKind(
        name="split-revision",
        headline="A watch stream split a revision",
        one="stream split a revision",
        many="streams split a revision",
        severity=63,
        cause="lost write",
    ),
    AnomalyKind(
        name="wrong-filter",
        headline="A watch stream delivered events outside its filter",
        one="stream delivered unrequested events",
        many="streams delivered unrequested events",
        severity=62,
    ),
    AnomalyKind(
        name="bad-bookmark",
        headline="A watch stream delivered a wrong bookmark",
        one="stream delivered a wrong bookmark",
        many="streams delivered a wrong bookmark",
        severity=61,
        cause="stale read",
    ),
    AnomalyKind(
        name="wrong-previous",
        headline="A watch stream delivered a wrong previous value",
        one="stream delivered a wrong previous value",
        many="streams delivered a wrong previous value",
        severity=60,
        cause="lost write",
    ),
    AnomalyKind(
        name="wrong-old-value",
        headline="Wrong value at a past revision",
        one="read of an old revision is wrong",
        many="reads of old revisions are wrong",
        severity=60,
        cause="lost write",
    ),
)


@dataclass(frozen=True)
class WatchConsistency:
    """Checks that the writes have a valid execution, and that streams deliver exactly its changes, in order."""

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
        stream_count = len(analysis.streams)
        event_count = sum(len(stream.delivered) for stream in analysis.streams)
        counts = {"streams": stream_count, "events": event_count, "changes": sum(map(len, analysis.known.values()))}
        summary = (
            f"{format_count(stream_count, 'stream')} delivered {format_count(event_count, 'event')}; "
            "none was lost, duplicated or reordered, and one order of the writes explains them all."
        )
        if analysis.historical_reads:
            summary += f" It also explains {format_count(len(analysis.historical_reads), 'historical read')}."
        why_inconclusive = analysis.describe_lag()
        if not why_inconclusive and not event_count:
            why_inconclusive = "no stream delivered an event."
        anomalies = list(analysis.anomalies.values())
        return build_verdict(self.info.name, anomalies, counts, summary, why_inconclusive, writes=analysis.execution)


class _RevisionSeen(NamedTuple):
    """A call that showed that the store had reached a revision."""

    revision: int
    call: Call


@dataclass
class _StreamState:
    """The filter and the delivered events of one stream.

    Attributes:
        watch: The call that opened it.
        start: The first revision that it should deliver.
        batches: Its successful calls of `events`.
        delivered: The call that delivered each change, in order of arrival. The changes are in `known`.
        progress: The highest revision of an event or bookmark after each batch.
    """

    watch: Call
    start: int
    batches: list[Call] = field(default_factory=list)
    delivered: dict[Change, Call] = field(default_factory=dict)
    progress: list[int] = field(default_factory=list)

    @property
    def reached(self) -> int:
        """The revision up to which it must be complete."""
        if not self.progress:
            return self.start - 1
        return max(self.start - 1, self.progress[-1])

    def matches(self, key: str) -> bool:
        request = self.watch.argument
        if "key" in request:
            return bool(key == request["key"])
        return key.startswith(request["prefix"])

    def find_batch(self, revision: int) -> Call:
        """Return the call with which it reached a revision."""
        return self.batches[bisect_left(self.progress, revision)]


def _list_micro_ops(call: Call) -> list[Any]:
    """Return the micro-ops of a write: ["put", key, value], ["delete", key], or ["delete", key, whether it existed]."""
    if call.f == "txn":
        return list(call.result if call.ok else call.argument)
    if not isinstance(call.key, str):
        raise HistoryError(f"the {call.f} of event {call.invoke} needs a string as its key.")
    if call.f == "put":
        return [["put", call.key, call.argument]]
    return [["delete", call.key, call.result]]


class _WatchAnalysis:
    """The passes over one history.

    Attributes:
        anomalies: By name, and by the invocation of the stream or write that they are about.
        known: The changes in the responses to writes and in streams, by revision and key.
        historical_reads: The results of reads at past revisions.
        execution: The certificate, if there is no anomaly.
    """

    def __init__(self, history: History) -> None:
        self.anomalies: dict[tuple[str, int], Anomaly] = {}
        self.streams: list[_StreamState] = []
        self.known: defaultdict[int, dict[str, Change]] = defaultdict(dict)
        self.execution: list[list[int]] = []
        self._history = history
        self._final_phase = _find_final_phase(history)
        self._final_streams: dict[Any, _StreamState | None] = {}  # by process, if it watches in that phase
        self._writes: list[Write] = []
        self._failed_writes: list[Call] = []
        self._write_at: dict[int, Write] = {}  # by revision, the write that was acknowledged with it
        self._revisions_seen: list[_RevisionSeen] = []
        self._records: list[_RevisionSeen] = []  # each new highest revision, by completion
        self._facts: dict[tuple[Change, Token], Fact] = {}  # the distinct previous states that events report
        self.historical_reads: list[Fact] = []
        self._changes_by_key: defaultdict[str | None, list[Change]] = defaultdict(list)  # in order; None has them all
        self._watchers_by_key: dict[str, list[tuple[int, _StreamState]]] = {}  # a cache of `_list_watchers`

    def run(self) -> None:
        self._read_calls()
        for stream in self.streams:
            self._check_order(stream)
        for revision in sorted(self.known):
            for change in self.known[revision].values():
                self._changes_by_key[None].append(change)
                self._changes_by_key[change.key].append(change)
        for stream in self.streams:
            check_deadline()
            self._check_complete(stream)
        self._check_real_time()
        if not self.anomalies:
            self._search()

    def describe_lag(self) -> str:
        """Identify a client that watched during the final reads of a run and did not catch up; "" if there is none."""
        for process, stream in self._final_streams.items():
            if stream is None:
                return f"{process_name(process)} could not open a stream after the faults had ended."
            for change in self._list_missing(stream, stream.reached + 1, NEVER):
                if change.call.response <= self._final_phase:
                    return f"the stream of {process_name(process)} had not reached {change} when the run ended."
        return ""

    def _get_any_change(self, revision: int) -> Change:
        return next(iter(self.known[revision].values()))

    def _report(
        self,
        name: str,
        decisive_op: Call,
        sentence: str,
        *,
        key: str | None,
        revision: int,
        others: Iterable[Call | None] = (),
        stream: _StreamState | None = None,
    ) -> None:
        """Record an anomaly once per stream or write. The decisive op's process is the subject of the sentence."""
        origin = stream.watch if stream else decisive_op
        if (name, origin.invoke) not in self.anomalies:
            sentence = f"{process_name(decisive_op.process)} {sentence}."
            anomaly = record_anomaly(
                name, "watch-consistency", [origin, *others], decisive_op, sentence, revision=revision
            )
            self.anomalies[name, origin.invoke] = msgspec.structs.replace(anomaly, key=key)

    def _report_change(
        self,
        name: str,
        change: Change,
        sentence: str,
        others: Iterable[Call | None],
        stream: _StreamState | None = None,
    ) -> None:
        """Record an anomaly whose decisive operation is the call that revealed a change."""
        self._report(
            name, change.call, sentence, key=change.key, revision=change.revision, others=others, stream=stream
        )

    # ── collecting the changes ─────────────────────────────────────────────────────────────────────────────────────

    def _read_calls(self) -> None:
        open_streams: dict[Any, _StreamState] = {}  # by process
        for call, log_index in zip(
            iterate_calls(self._history), self._history.operations.log_index.tolist(), strict=True
        ):
            revision = log_index if call.ok and log_index >= 0 else None
            if revision is not None and (call.f in _WRITES or call.f == "watch"):
                self._revisions_seen.append(_RevisionSeen(revision, call))
            if call.f in _WRITES:
                self._note_write(call, revision)
            elif call.f == "read-at" and call.ok:
                self._note_historical_read(call)
            elif call.f in ("watch", "events"):
                self._note_stream_call(call, revision, open_streams)
                if call.invoke > self._final_phase:
                    self._final_streams[call.process] = open_streams.get(call.process)

    def _note_historical_read(self, call: Call) -> None:
        """Record that the store had reached the revision, and what the key held once that revision was made."""
        if not isinstance(call.key, str):
            raise HistoryError(f"the read-at of event {call.invoke} needs a string as its key.")
        revision = call.argument
        state = to_token(call.result)
        source = Change(call.key, call.result, state, revision, call)
        self.historical_reads.append(Fact(call.key, (revision, NOOP), state, source, call.result))
        self._revisions_seen.append(_RevisionSeen(revision, call))

    def _note_stream_call(self, call: Call, revision: int | None, open_streams: dict[Any, _StreamState]) -> None:
        if call.indeterminate:  # the client may have dropped events
            open_streams.pop(call.process, None)
        elif call.ok and call.f == "watch":
            start = call.argument.get("from")
            if not start:
                if revision is None:
                    raise HistoryError(f'the watch of event {call.response} needs "from" in its value, or a version.')
                start = revision + 1
            stream = _StreamState(watch=call, start=start)
            open_streams[call.process] = stream
            self.streams.append(stream)
        elif call.ok:
            if call.process not in open_streams:
                raise HistoryError(f"event {call.response} delivers events to a process that has no open watch.")
            open_streams[call.process].batches.append(call)

    def _note_write(self, call: Call, revision: int | None) -> None:
        """Record a write. If its response determines its position, fix it there."""
        if call.status == FAIL:
            self._failed_writes.append(call)
            return
        effects: dict[str, KeyEffect] = {}
        values = {}
        for kind, key, *rest in _list_micro_ops(call):
            if kind == "put":
                effects[key] = KeyEffect(to_token(rest[0]))
                values[key] = rest[0]
            elif call.ok and rest and key not in effects:
                effects[key] = KeyEffect(ABSENT, existed=rest[0])
            else:  # no response, or one about an earlier micro-op of this transaction
                effects[key] = KeyEffect(ABSENT)
        write = Write(call, effects, revision)
        self._writes.append(write)
        if revision is None:
            return

        changes = []
        for key, effect in effects.items():
            if effect.is_change:
                changes.append(Change(key, values.get(key), effect.state, revision, call))
        if changes:
            write.position = (revision, AT)
            if self._write_at.setdefault(revision, write) is not write:
                self._report_divergence(changes[0], self._get_any_change(revision))
            for change in changes:
                self.known[revision].setdefault(change.key, change)
        elif write.found_nothing:
            write.position = (revision, NOOP)
            write.is_noop = True

    def _learn(self, stream: _StreamState, change: Change) -> Change:
        """Compare an event with what is known of its revision, and return the known change."""
        changes = self.known[change.revision]
        known = changes.get(change.key)
        if known is not None:
            if known.state != change.state:
                self._report_divergence(change, known, stream)
            return known
        # The response to this revision's write reports all its changes, except for deletes that have no response.
        write = self._write_at.get(change.revision)
        if write is not None:
            is_unreported_delete = change.state is ABSENT and write.effects.get(change.key) == KeyEffect(ABSENT)
            if not is_unreported_delete:
                self._report_divergence(change, self._get_any_change(change.revision), stream)
        changes[change.key] = change
        return change

    def _report_divergence(self, change: Change, other: Change, stream: _StreamState | None = None) -> None:
        sentence = f"saw {change}, but {process_name(other.call.process)} saw {other}"
        self._report_change("divergent-event", change, sentence, [other.call], stream)

    def _check_real_time(self) -> None:
        """Give each write its floor, and check that its revision is not below it."""
        for seen in sorted(self._revisions_seen, key=attrgetter("call.response")):
            if not self._records or seen.revision > self._records[-1].revision:
                self._records.append(seen)
        self._revisions_seen.clear()  # it is as long as the history, and the search needs the memory
        record_ends = [record.call.response for record in self._records]
        for write in with_deadline_checks(self._writes):
            earlier_count = bisect_left(record_ends, write.call.invoke)
            if not earlier_count:
                continue
            write.floor = self._records[earlier_count - 1].revision
            if write.revision is None or write.revision > write.floor:
                continue
            if write.revision < write.floor or write.is_change:  # only a no-op write may stay at the floor
                self._report_going_back(write, write.revision, write.call, f"got revision {write.revision} for a write")

    def _report_going_back(self, write: Write, revision: int, decisive_op: Call, opening: str) -> None:
        earlier_call = self._records[bisect_left(self._records, write.floor, key=_revision)].call
        earlier_process = process_name(earlier_call.process)
        sentence = f"{opening} that began after {earlier_process} had already seen revision {write.floor}"
        others = [write.call, earlier_call]
        self._report("revision-goes-back", decisive_op, sentence, key=None, revision=revision, others=others)

    # ── what each stream delivered ───────────────────────────────────────────────────────────────────────────────────

    def _check_order(self, stream: _StreamState) -> None:
        """Check each response against the earlier ones. A response is a list of events, or a bookmark's revision."""
        # The highest revision so far among the events, and among the bookmarks.
        newest = _RevisionSeen(-NEVER, stream.watch)
        bookmark = newest
        matches = cache(stream.matches)

        def report(name: str, change: Change, problem: str, other: Call) -> None:
            self._report_change(name, change, f"got {change}, {problem}", [other], stream)

        for call in with_deadline_checks(stream.batches):
            for response in call.result:
                if isinstance(response, int):
                    new_bookmark = _RevisionSeen(response, call)
                    self._check_bookmark(stream, new_bookmark, furthest=max(newest, bookmark, key=_revision))
                    bookmark = max(bookmark, new_bookmark, key=_revision)
                    continue
                before_response = newest
                for event in response:
                    change = _parse_event(event, call)
                    revision = change.revision
                    known = self._learn(stream, change)
                    if revision < stream.start or not matches(change.key):
                        report("wrong-filter", change, "which it was not watching", call)
                    elif known in stream.delivered:
                        report("repeated-event", change, "which it had already received", stream.delivered[known])
                    elif revision <= bookmark.revision:
                        problem = f"after a bookmark at revision {bookmark.revision}"
                        report("bad-bookmark", change, problem, bookmark.call)
                    elif revision < newest.revision:
                        report("unordered-event", change, f"after revision {newest.revision}", newest.call)
                    elif revision == before_response.revision:
                        problem = "but a part of that revision came in another response"
                        report("split-revision", change, problem, before_response.call)
                    stream.delivered[known] = call
                    if revision > newest.revision:
                        newest = _RevisionSeen(revision, call)

                    # A deletion shows that its key existed. If the change was known before, that is noted already.
                    if change.state is ABSENT and known is change:
                        self._facts[known, PRESENT] = Fact(change.key, (revision, AT), PRESENT, change)
                    if len(event) > _PREVIOUS_VALUE:
                        previous = event[_PREVIOUS_VALUE]
                        state = to_token(previous)
                        if (known, state) not in self._facts:
                            self._facts[known, state] = Fact(change.key, (revision, AT), state, change, previous)
            stream.progress.append(max(newest.revision, bookmark.revision))
            self._revisions_seen.append(_RevisionSeen(stream.progress[-1], call))

    def _check_bookmark(self, stream: _StreamState, bookmark: _RevisionSeen, furthest: _RevisionSeen) -> None:
        """Check that a bookmark is not behind the furthest event or bookmark so far, or behind the stream's start."""
        reached = max(furthest.revision, stream.start - 1)
        if bookmark.revision < reached:
            sentence = f"got a bookmark at revision {bookmark.revision}, but its stream was already at {reached}"
            self._report(
                "bad-bookmark",
                bookmark.call,
                sentence,
                key=None,
                revision=bookmark.revision,
                others=[furthest.call],
                stream=stream,
            )

    def _list_missing(self, stream: _StreamState, first: int, last: int) -> list[Change]:
        """Return the known changes from revision `first` to `last` that a stream watches and did not deliver."""
        changes = self._changes_by_key[stream.watch.argument.get("key")]  # all of them, if it watches a prefix
        start = bisect_left(changes, first, key=_revision)
        stop = bisect_right(changes, last, key=_revision)
        undelivered = filterfalse(stream.delivered.__contains__, changes[start:stop])
        return [change for change in undelivered if stream.matches(change.key)]

    def _check_complete(self, stream: _StreamState) -> None:
        """Report missing changes. Those before the first event of a resumed stream are a gap; the others are lost."""
        resumed_at = 0
        if stream.delivered and stream.watch.argument.get("from"):
            resumed_at = next(iter(stream.delivered)).revision
        missing = self._list_missing(stream, stream.start, stream.reached)
        gap_length = bisect_left(missing, resumed_at, key=_revision)
        self._report_missing("resume-gap", stream, missing[:gap_length])
        self._report_missing("lost-event", stream, missing[gap_length:])

    def _report_missing(self, name: str, stream: _StreamState, changes: list[Change]) -> None:
        if not changes:
            return
        first = changes[0]
        reached = stream.progress[bisect_left(stream.progress, first.revision)]
        sentence = f"watched from revision {stream.start} and reached {reached} without {first}"
        if len(changes) > 1:
            sentence += f". Its stream lacks {format_count(len(changes), 'change')} in all"
        decisive_op = stream.find_batch(first.revision)
        self._report(
            name, decisive_op, sentence, key=first.key, revision=first.revision, others=[first.call], stream=stream
        )

    def _find_watcher(self, key: str, revision: int) -> _StreamState | None:
        """Find a stream that would have delivered a change of this key at this revision."""
        if key not in self._watchers_by_key:
            self._watchers_by_key[key] = self._list_watchers(key)
        watchers = self._watchers_by_key[key]
        started_count = bisect_right(watchers, revision, key=itemgetter(0))
        if not started_count:
            return None
        _, stream = watchers[started_count - 1]
        return stream if revision <= stream.reached else None

    def _list_watchers(self, key: str) -> list[tuple[int, _StreamState]]:
        """Return the starts of a key's streams in order, each with the furthest-reaching stream started by then."""
        streams = [stream for stream in self.streams if stream.matches(key)]
        watchers = []
        furthest = None
        for stream in sorted(streams, key=attrgetter("start")):
            if furthest is None or stream.reached > furthest.reached:
                furthest = stream
            watchers.append((stream.start, furthest))
        return watchers

    # ── whether the writes have a valid execution ─────────────────────────────────────────────────────────────────────

    def _search(self) -> None:
        bounds = [bound for stream in self.streams for bound in (stream.start - 1, stream.reached)]
        bounds += [fact.position[0] for fact in self.historical_reads]
        store = StoreSearch(
            writes=self._writes,
            known=self.known,
            facts=[*self._facts.values(), *self.historical_reads],
            is_watched=lambda key, revision: self._find_watcher(key, revision) is not None,
            bounds=bounds,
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
        """Describe why no write can have received the revision of an event."""
        changes = self.known[revision]
        change = self._get_any_change(revision)
        if dead_end.conflicts:
            sentence = f"got {change}, but each write that can have made it is needed at another revision"
            self._report_change("invented-event", change, sentence, _list_conflicts(dead_end))
            return

        # A floating write could have made the change, but something else about it does not fit.
        for write in store.list_candidates(change):
            if write.call.invoke >= change.call.response:
                continue
            key = store.find_incompatibility(write, revision)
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

        # Otherwise every write that requests the change has another revision, began too late, or failed.
        matching = [write.call for write in self._writes if _requests_change(write.call, change)]
        begun = [call for call in matching if call.invoke < change.call.response]
        if begun:
            sentence = f"got {change}, but the response to every such write rules out that revision"
            self._report_change("divergent-event", change, sentence, begun[-1:])
            return
        failed = [call for call in self._failed_writes if _requests_change(call, change)]
        sentence = f"got {change}, but no such write had happened"
        self._report_change("invented-event", change, sentence, (failed + matching)[:1])

    def _report_partial(self, write: Write, key: str, change: Change, previous_call: Call | None = None) -> None:
        """Report that a transaction made `change`, but that a stream lacks what it did to `key`."""
        stream = self._find_watcher(key, change.revision)
        assert stream is not None
        action = "deletion of" if write.effects[key].state is ABSENT else "put to"
        sentence = (
            f"never got the {action} {format_plain(key)} of {process_name(write.call.process)}'s transaction, although"
            f" {change} shows that the transaction happened"
        )
        self._report(
            "partial-transaction",
            stream.find_batch(change.revision),
            sentence,
            key=key,
            revision=change.revision,
            others=[write.call, change.call, previous_call],
            stream=stream,
        )

    def _report_write(self, write: Write, dead_end: DeadEnd) -> None:
        """Report an acknowledged write that fits no revision."""
        sentence = "had a write acknowledged, but the streams and the other writes leave no revision for it"
        key = next(iter(write.effects), None)
        others = _list_conflicts(dead_end)
        self._report("missing-event", write.call, sentence, key=key, revision=write.floor, others=others)

    def _report_fact(self, fact: Fact, dead_end: DeadEnd) -> None:
        """Report a state of a key that no write can have left."""
        version = dead_end.before
        assert version is not None
        source = fact.source
        revision, rank = fact.position
        previous_call = version.source.call if version.source else None
        others = [previous_call, *_list_conflicts(dead_end)]
        actual_state = _describe_version(version)
        key = format_plain(fact.key)
        stream = None
        if fact.state is PRESENT:
            name = "resurrected-key"
            action = f"got {source}" if isinstance(source, Change) else f"deleted {key} and was told that it existed"
            sentence = f"{action}, but {actual_state}, and no put can have come in between"
        elif source.call.f == "read-at":
            name = "wrong-old-value"
            sentence = f"read {key} as of revision {revision} and got {format_value(fact.value)}, but {actual_state}"
        elif isinstance(source, Change):
            name = "wrong-previous"
            sentence = f"got {source} with the previous value {format_value(fact.value)}, but {actual_state}"
            hidden = self._find_hidden_write(fact)
            if hidden:
                stream = self._find_watcher_between(version, fact)
            if hidden and stream:
                name = "missing-event"
                sentence += f". So the write of {process_name(hidden.process)} came in between, but it has no event"
                others.append(hidden)
        elif source.effects[fact.key].existed is None and rank == AT:
            # The key existed, so the transaction deleted it, and that should have an event.
            self._report_partial(source, fact.key, self._get_any_change(revision), previous_call)
            return
        else:
            name = "vanished-key"
            sentence = (
                f"tried to delete {key} and found no such key, but {actual_state}, and no deletion can have followed"
            )
        self._report(name, source.call, sentence, key=fact.key, revision=revision, others=others, stream=stream)

    def _find_watcher_between(self, version: KeyVersion, fact: Fact) -> _StreamState | None:
        """Find a stream that covers all revisions between a version and a fact, if there are any such revisions."""
        version_revision, _ = version.position
        fact_revision, _ = fact.position
        stream = self._find_watcher(fact.key, version_revision + 1)
        if stream and version_revision + 1 < fact_revision <= stream.reached:
            return stream
        return None

    def _find_hidden_write(self, fact: Fact) -> Call | None:
        """Find a write without a revision that would explain a previous value, if only it had an event."""
        revision, _ = fact.position
        states_with_event = {change.state for change in self._changes_by_key[fact.key]}
        for write in self._writes:
            effect = write.effects.get(fact.key)
            if effect is None or effect.state in states_with_event or write.revision is not None:
                continue
            if write.floor < revision - 1 and fact.allows(effect.state):
                return write.call
        return None


def _parse_event(event: list[Any], call: Call) -> Change:
    """Parse ["put" or "delete", key, value, revision]. The previous value may follow."""
    key = event[1]
    revision = event[3]
    if event[0] == "put":
        value = event[2]
        return Change(key, value, to_token(value), revision, call)
    return Change(key, None, ABSENT, revision, call)


def _requests_change(call: Call, change: Change) -> bool:
    """Whether a write requests this change."""
    for kind, key, *rest in _list_micro_ops(call):
        state = to_token(rest[0]) if kind == "put" else ABSENT
        if key == change.key and state == change.state:
            return True
    return False


def _list_conflicts(dead_end: DeadEnd) -> list[Call]:
    return [write.call for write in dead_end.conflicts[-CONFLICTS_SHOWN_MAX:]]


def _describe_version(version: KeyVersion) -> str:
    if version.source is None:
        return "the key had never been put"
    if isinstance(version.source, Change):
        return f"the change before it was {version.source}"
    verb = "deleted" if version.state is ABSENT else "put"
    return f"{process_name(version.source.call.process)} had {verb} it"


def _find_final_phase(history: History) -> int:
    """Return the event after which streams must catch up: FINAL_READS, or the one before the first final call."""
    for op in history.events:
        if op.f == FINAL_READS:
            return op.index
        if op.final and op.type == "invoke":
            return op.index - 1
    return NEVER
