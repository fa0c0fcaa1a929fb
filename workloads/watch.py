"""Half of the clients change keys and compact the store; the others watch, and resume their streams when they end.

Now and then a watcher opens a new stream, on one key or on all, from the present or from the past. At the end, every
watcher reads on until it has caught up.

A client fails `events` with "timeout" if its stream is merely silent. Any other error ends the stream, and
"compacted: 9" says that revisions before 9 are gone.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import reduce
from typing import Any, Final

from splitbrain.checkers.delivery.watch import WatchConsistency
from splitbrain.checkers.protocol import Checker
from splitbrain.harness.generator import BUSY, Context, Generator, Pending, any_, on_threads, stagger, time_limit
from splitbrain.harness.history import Header
from splitbrain.harness.history.op import Op
from splitbrain.harness.interfaces.protocols import Option
from splitbrain.harness.plan import Plan
from splitbrain.harness.randomness.streams import Random
from splitbrain.workloads.protocol import Workload

KEYS: Final = tuple(f"k{number}" for number in range(10))
CATCH_UP_S: Final = 30.0
NEW_STREAM_SHARE: Final = 0.02
COMPACT_EVERY: Final = 60
"""Revisions between two compactions."""
STARTS: Final = Option(
    "starts",
    "usual",
    "compactions: streams also start at a compacted deletion; edges: there, and in the future",
    ("usual", "compactions", "edges"),
)


@dataclass(frozen=True, slots=True)
class WatcherStream:
    """A watcher's stream: its key (None for all keys), and the next revision that it needs."""

    key: str | None = None
    position: int = 1
    is_open: bool = False

    def next_op(self) -> dict[str, Any]:
        """The fields of the operation that continues the stream, or resumes it."""
        return {"f": "events"} if self.is_open else _watch(self.key, self.position)


def _watch(key: str | None, start: int | None) -> dict[str, Any]:
    return {"f": "watch", "value": ({"key": key} if key else {"prefix": "k"}) | ({"from": start} if start else {})}


@dataclass(frozen=True, slots=True)
class WatchOps:
    """Generator of writes and watches.

    Attributes:
        workers: The number of clients.
        starts: The value of `STARTS`.
        streams: By worker, for those that watch.
        left_out: The operations that the system lacks.
        latest: By key, the highest revision that any client has seen.
        compactable, compacted: The revision of the next compaction, and of the last.
        writes: How many there were; makes the values differ.
        is_final: Whether only the watchers go on, until they have caught up.
    """

    workers: int
    starts: str
    streams: Mapping[Any, WatcherStream]
    left_out: frozenset[str] = frozenset()
    latest: Mapping[str, int] = field(default_factory=dict)
    compactable: int = 0
    compacted: int = 0
    writes: int = 0
    is_final: bool = False

    def op(self, ctx: Context) -> tuple[Op | Pending, Generator] | None:
        threads = [worker for worker in self.streams if self._lags(worker)] if self.is_final else ctx.threads
        if not threads:
            return None
        thread = next((thread for thread in ctx.free if thread in threads), None)
        if thread is None:
            return BUSY, self
        stream = self.streams.get(thread)
        after = self
        if stream is None:
            fields = self._write(ctx.random)
            after = replace(self, writes=self.writes + 1)
        elif stream.is_open and not self.is_final and ctx.random.random() < NEW_STREAM_SHARE:
            starts = [None, max(1, stream.position - ctx.random.randrange(50))]
            if self.starts != "usual":
                starts += [self.compacted, stream.position + 100 if self.starts == "edges" else self.compacted]
            fields = _watch(ctx.random.choice(KEYS) if ctx.random.random() < 0.2 else None, ctx.random.choice(starts))
        else:
            fields = stream.next_op()
        return Op(process=ctx.process(thread), time=ctx.time_ns, **fields), after

    def update(self, ctx: Context, event: Op) -> Generator:
        return self.after(event)

    def after(self, event: Op) -> WatchOps:
        """The state after an event of the history."""
        if event.type == "invoke" or not isinstance(event.process, int):
            return self
        if (worker := event.process % self.workers) in self.streams:
            return self._after_watching(worker, event)
        if event.type == "ok" and event.f == "compact":
            return replace(self, compacted=event.value)
        if event.type != "ok" or event.version is None or event.value is False:
            return self
        keys = [step[1] for step in event.value if step[-1] is not False] if event.f == "txn" else [event.key]
        state = self._having_seen([(key, event.version[1]) for key in keys])
        is_compactable = event.f == ("put" if self.starts == "usual" else "delete")
        return replace(state, compactable=event.version[1]) if is_compactable else state

    def _after_watching(self, worker: int, event: Op) -> WatchOps:
        stream = self.streams[worker]
        changes = []
        word, _, detail = (event.error or "").partition(": ")
        if event.type == "ok" and event.f == "watch":
            start = event.value.get("from") or (event.version or (0, 0))[1] + 1
            stream = WatcherStream(event.value.get("key"), start, is_open=True)
        elif event.type == "ok":
            changes = [(one[1], one[3]) for response in event.value if isinstance(response, list) for one in response]
            revisions = [*(at for _, at in changes), *(one for one in event.value if isinstance(one, int))]
            stream = replace(stream, position=max(stream.position, max(revisions, default=0) + 1))
        elif word == "compacted" and detail.isdecimal():
            stream = WatcherStream(stream.key, int(detail))
        elif (event.f, event.type, word) != ("events", "fail", "timeout"):
            stream = replace(stream, is_open=False)
        return replace(self._having_seen(changes), streams={**self.streams, worker: stream})

    def _having_seen(self, changes: Sequence[tuple[str, int]]) -> WatchOps:
        return replace(self, latest=dict(sorted([*self.latest.items(), *changes])))

    def _lags(self, worker: int) -> bool:
        stream = self.streams[worker]
        wanted = (revision for key, revision in self.latest.items() if stream.key in (None, key))
        return not stream.is_open or max(wanted, default=0) >= stream.position

    def _write(self, random: Random) -> dict[str, Any]:
        may_compact = self.writes % 10 == 0 and "compact" not in self.left_out
        if may_compact and self.compactable > self.compacted + COMPACT_EVERY:
            return {"f": "compact", "value": self.compactable}
        first, second, third = random.sample(KEYS, 3)
        put: dict[str, Any] = {"f": "put", "key": first, "value": self.writes}
        steps = [["put", first, self.writes], ["delete", second], ["put", third, self.writes]]
        if "delete" in self.left_out:
            del steps[1]
        writes = [put, put, {"f": "delete", "key": first}, {"f": "txn", "value": steps}]
        return random.choice([write for write in writes if write["f"] not in self.left_out])


@dataclass(frozen=True)
class WatchWorkload(Workload):
    """Writes and watch streams on ten keys."""

    name: str = "watch"
    summary: str = "writes, and streams that watch them; judged for events that are lost, repeated or reordered"
    operations: frozenset[str] = frozenset({"put", "delete", "txn", "compact", "watch", "events"})
    optional_operations: frozenset[str] = frozenset({"delete", "txn", "compact"})
    options: tuple[Option, ...] = (STARTS,)

    def header(self, plan: Plan) -> Header:
        return Header(splitbrain=1, model="watch", workload=self.name, plan=plan.digest())

    def generator(self, plan: Plan) -> WatchOps:
        streams = dict.fromkeys(range(plan.concurrency // 2), WatcherStream())
        return WatchOps(plan.concurrency, str(plan.options["starts"]), streams, self.left_out)

    def final_reads(self, plan: Plan, events: Sequence[Op]) -> Generator:
        """Let the watchers catch up, and put a key at every node: its revision shows whether that node is behind."""
        writer = frozenset({plan.concurrency - 1})
        puts = [Op(f="put", key=KEYS[0], value=f"final {node}", node=node) for node in plan.node_names()]
        state = replace(reduce(WatchOps.after, events, self.generator(plan)), is_final=True)
        return any_(on_threads(writer, puts), time_limit(CATCH_UP_S, stagger(0.01, state)))

    def checkers(self, plan: Plan) -> Sequence[Checker]:
        return (WatchConsistency(),)


WORKLOAD = WatchWorkload()
