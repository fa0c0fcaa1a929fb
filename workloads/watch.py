"""Half of the clients change keys and compact the store; the others watch, and resume their streams when they end.

Occasionally a watcher opens a new stream, on one key or on all, from the present or from the past. At the end, every
watcher keeps reading until it has caught up.

A client fails `events` with "timeout" if its stream is merely silent. Any other error ends the stream, and
"compacted: 9" means that revisions before 9 are gone.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, Final

import msgspec

from splitbrain.checkers.core.protocol import Checker
from splitbrain.checkers.delivery.watch import WatchConsistency
from splitbrain.generator import BUSY, Context, Generator, Pending, any_, on_threads, stagger, time_limit
from splitbrain.history import Header
from splitbrain.history.op import Op
from splitbrain.interfaces.clients import LARGE_VALUE
from splitbrain.interfaces.protocols import Option
from splitbrain.plan import Plan
from splitbrain.randomness.streams import Random
from splitbrain.workloads import messages
from splitbrain.workloads.data import (
    SLOW_CONSUMERS,
    VALUE_BYTES,
    VALUE_SIZES,
    find_active_thread,
)
from splitbrain.workloads.protocol import Workload

KEYS: Final = tuple(f"k{number}" for number in range(10))
CATCH_UP_S: Final = 30.0
CATCH_UP_PAUSE_S: Final = 0.01
NEW_STREAM_PROBABILITY: Final = 0.02
"""The probability that a watcher opens a new stream instead of continuing the current one."""
SINGLE_KEY_FRACTION: Final = 0.2
"""The fraction of new streams that watch one key instead of all."""
PAST_REVISIONS: Final = 50
FUTURE_REVISIONS: Final = 100
"""How far a new stream may start before, or after, the position of the old one."""
COMPACT_EVERY: Final = 60
"""The minimum number of revisions between two compactions."""
WRITES_PER_COMPACTION_MIN: Final = 10
"""Only every tenth write may be a compaction, so that the writers don't compact concurrently."""
STARTS: Final = Option(
    "starts",
    "usual",
    "compactions: streams also start at a compacted deletion or any old revision; edges: at that deletion, or ahead",
    ("usual", "compactions", "edges"),
)
OLD_READS: Final = Option(
    "old-reads",
    0.0,
    "fraction of the writers' operations that read an old revision",
    minimum=0,
    maximum=1,
    is_implicit=True,
)


@dataclass(frozen=True, slots=True)
class WatcherStream:
    """A watcher's stream: its key (None for all keys), and the next revision that it needs."""

    key: str | None = None
    position: int = 1
    is_open: bool = False

    def next_op(self) -> Op:
        """Build the operation that continues the stream, or that resumes it if it has ended."""
        if self.is_open:
            return Op(f="events")
        return _build_watch(self.key, self.position)


def _build_watch(key: str | None, start: int | None) -> Op:
    """Build the operation that opens a stream. Without `start`, it begins at the present."""
    request: dict[str, Any] = {"key": key} if key else {"prefix": "k"}
    if start:
        request["from"] = start
    return Op(f="watch", value=request)


@dataclass(frozen=True, slots=True)
class WatchOps:
    """Generator of writes and watches.

    Attributes:
        workers: The number of clients.
        starts: The value of `STARTS`.
        streams: The stream of each worker that watches.
        slow: The watchers that pause.
        old_reads: The fraction of the writers' operations that read an old revision.
        omitted_operations: The operations that the system does not support.
        latest: By key, the highest revision that any client has seen.
        compactable, compacted: The revision of the next compaction, and of the last.
        writes: How many writes were sent. It is also the next value, so that all differ.
        is_final: Whether only the watchers continue, until they have caught up.
    """

    workers: int
    starts: str
    streams: Mapping[Any, WatcherStream]
    slow: range = range(0)
    old_reads: float = 0.0
    omitted_operations: frozenset[str] = frozenset()
    latest: Mapping[str, int] = field(default_factory=dict)
    compactable: int = 0
    compacted: int = 0
    writes: int = 0
    is_final: bool = False

    def op(self, ctx: Context) -> tuple[Op | Pending, Generator] | None:
        if self.is_final:
            behind = [worker for worker in self.streams if self._is_behind(worker)]
            if not behind:
                return None
            thread = next((thread for thread in ctx.free if thread in behind), BUSY)
        else:
            thread = find_active_thread(ctx, self.slow)
        if isinstance(thread, Pending):
            return thread, self

        if thread in self.streams:
            op = self._choose_watcher_op(self.streams[thread], ctx.random)
            after = self
        elif self.old_reads and self.latest and ctx.random.random() < self.old_reads:
            op = Op(f="read-at", key=ctx.random.choice(KEYS), value=self._choose_old_revision(ctx.random))
            after = self
        else:
            op = self._choose_write(ctx.random)
            after = replace(self, writes=self.writes + 1)
        return msgspec.structs.replace(op, process=ctx.process(thread), time=ctx.time_ns), after

    def _choose_watcher_op(self, stream: WatcherStream, random: Random) -> Op:
        opens_new_stream = stream.is_open and not self.is_final and random.random() < NEW_STREAM_PROBABILITY
        if not opens_new_stream:
            return stream.next_op()

        past = max(1, stream.position - random.randrange(PAST_REVISIONS))
        starts = [None, past]
        if self.starts == "compactions":
            starts += [self.compacted, self.compacted, self._choose_old_revision(random)]
        elif self.starts == "edges":
            starts += [self.compacted, stream.position + FUTURE_REVISIONS]
        key = random.choice(KEYS) if random.random() < SINGLE_KEY_FRACTION else None
        return _build_watch(key, random.choice(starts))

    def _choose_old_revision(self, random: Random) -> int:
        """Choose a revision at or next to the last compaction, one since then, or any that there has been."""
        newest = max(self.latest.values(), default=1)
        near_compaction = self.compacted + random.randint(-1, 1)
        since_compaction = random.randint(min(self.compacted, newest), newest)
        revision = random.choice([near_compaction, since_compaction, since_compaction, random.randint(1, newest)])
        return min(newest, max(1, revision))

    def _choose_write(self, random: Random) -> Op:
        may_compact = self.writes % WRITES_PER_COMPACTION_MIN == 0 and "compact" not in self.omitted_operations
        if may_compact and self.compactable > self.compacted + COMPACT_EVERY:
            return Op(f="compact", value=self.compactable)
        first, second, third = random.sample(KEYS, 3)
        micro_ops = [["put", first, self.writes], ["delete", second], ["put", third, self.writes]]
        if "delete" in self.omitted_operations:
            del micro_ops[1]
        put = Op(f="put", key=first, value=self.writes)
        candidates = [put, put, Op(f="delete", key=first), Op(f="txn", value=micro_ops)]
        return random.choice([op for op in candidates if op.f not in self.omitted_operations])

    def _is_behind(self, worker: int) -> bool:
        """Whether a watcher has yet to receive a revision that some client has seen."""
        stream = self.streams[worker]
        if not stream.is_open:
            return True
        watched_revisions = [revision for key, revision in self.latest.items() if stream.key in (None, key)]
        return max(watched_revisions, default=0) >= stream.position

    def update(self, ctx: Context, event: Op) -> Generator:
        return self.after(event)

    def after(self, event: Op) -> WatchOps:
        """Return the state after an event of the history."""
        if event.type == "invoke" or not isinstance(event.process, int):
            return self
        worker = event.process % self.workers
        if worker in self.streams:
            return self._after_watching(worker, event)
        if event.type == "ok" and event.f != "read-at":
            return self._after_write(event)
        return self

    def _after_write(self, event: Op) -> WatchOps:
        if event.f == "compact":
            return replace(self, compacted=event.value)
        if event.version is None or event.value is False:  # a delete returns false if it changed nothing
            return self
        _, revision = event.version
        keys = [event.key]
        if event.f == "txn":
            keys = [micro_op[1] for micro_op in event.value if micro_op[-1] is not False]
        after = self._with_changes([(key, revision) for key in keys])
        compact_at = "put" if self.starts == "usual" else "delete"
        if event.f == compact_at:
            return replace(after, compactable=revision)
        return after

    def _after_watching(self, worker: int, event: Op) -> WatchOps:
        stream = self.streams[worker]
        changes: list[tuple[str, int]] = []
        error_code, _, error_detail = (event.error or "").partition(": ")
        was_silent = event.f == "events" and event.type == "fail" and error_code == "timeout"
        if event.type == "ok" and event.f == "watch":
            _, present = event.version or (0, 0)
            start = event.value.get("from") or present + 1
            stream = WatcherStream(key=event.value.get("key"), position=start, is_open=True)
        elif event.type == "ok":
            changes, last_revision = _parse_responses(event.value)
            stream = replace(stream, position=max(stream.position, last_revision + 1))
        elif error_code == "compacted" and error_detail.isdecimal():
            stream = WatcherStream(key=stream.key, position=int(error_detail))
        elif not was_silent:
            stream = replace(stream, is_open=False)
        return replace(self._with_changes(changes), streams={**self.streams, worker: stream})

    def _with_changes(self, changes: Sequence[tuple[str, int]]) -> WatchOps:
        # The pairs are sorted, so the highest revision of each key comes last and stays in the dict.
        latest = dict(sorted([*self.latest.items(), *changes]))
        return replace(self, latest=latest)


def _parse_responses(responses: Sequence[Any]) -> tuple[list[tuple[str, int]], int]:
    """Return (key, revision) of each change that `events` returned, and the highest revision of all, or 0.

    A response is a list of changes [f, key, value, revision], or a bookmark, which is only a revision.
    """
    changes = []
    revisions = []
    for response in responses:
        if isinstance(response, list):
            changes += [(change[1], change[3]) for change in response]
        elif isinstance(response, int):
            revisions.append(response)
    revisions += [revision for _, revision in changes]
    return changes, max(revisions, default=0)


@dataclass(frozen=True)
class WatchWorkload(Workload):
    """Writes and watch streams on ten keys."""

    name: str = "watch"
    examples = messages.WATCH
    summary: str = "writes, and streams that watch them; checked for lost, duplicated or reordered events"
    operations: frozenset[str] = frozenset({"put", "delete", "txn", "compact", "watch", "events"})
    optional_operations: frozenset[str] = frozenset({"delete", "txn", "compact"})
    options: tuple[Option, ...] = (STARTS, OLD_READS, VALUE_BYTES, SLOW_CONSUMERS)
    operation_by_option = {OLD_READS.name: "read-at", VALUE_BYTES.name: LARGE_VALUE}
    hunt_options = {
        STARTS.name: STARTS.choices,
        OLD_READS.name: (0.0, 0.3),
        VALUE_BYTES.name: VALUE_SIZES,
        SLOW_CONSUMERS.name: (0, 2),
    }

    def header(self, plan: Plan) -> Header:
        return Header(splitbrain=1, model="watch", workload=self.name, plan=plan.digest())

    def generator(self, plan: Plan) -> WatchOps:
        watchers = range(plan.concurrency // 2)
        return WatchOps(
            workers=plan.concurrency,
            starts=str(plan.options["starts"]),
            streams=dict.fromkeys(watchers, WatcherStream()),
            slow=watchers[: int(plan.options.get(SLOW_CONSUMERS.name, 0))],
            old_reads=0.0 if "read-at" in self.omitted_operations else float(plan.options.get(OLD_READS.name, 0.0)),
            omitted_operations=self.omitted_operations,
        )

    def final_reads(self, plan: Plan, events: Sequence[Op]) -> Generator:
        """Let the watchers catch up, and put a key at every node: its revision shows whether that node is behind."""
        writer = frozenset({plan.concurrency - 1})
        puts = [Op(f="put", key=KEYS[0], value=f"final {node}", node=node) for node in plan.client_facing_nodes()]
        state = self.generator(plan)
        for event in events:
            state = state.after(event)
        catch_up = stagger(CATCH_UP_PAUSE_S, replace(state, is_final=True))
        return any_(on_threads(writer, puts), time_limit(CATCH_UP_S, catch_up))

    def checkers(self, plan: Plan) -> Sequence[Checker]:
        return (WatchConsistency(),)


WORKLOAD = WatchWorkload()
