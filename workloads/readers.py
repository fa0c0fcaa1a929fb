"""Readers: clients that stay with one node and read what the others have written.

Mostly a reader reads the latest acknowledged write. A node that is partitioned, deposed or just restarted misses that
one first. Sometimes it reads an old write-once key, which a bad snapshot or recovery may have dropped.

Whenever a fault is healed, recent writes are also read back from every node, as fast as it responds. Later writes and
snapshots would repair the damage. A workload without readers lends its idle workers for that.

    writes   w1 w2 w3 w4 │ w5 … w90 │ w91 …
    fault                ├──────────┤
    reader of each node             └ w4 w3 w2, a sample of w1 … w90, and a few older, deleted and unacknowledged ones

A write that is acknowledged late is read back immediately: it probably spanned a leader change. While clients burst
around a fault, the generator's clock runs fast (`rush_at_faults`), so the writes in that period count as late too.

A node that does not respond is read at the usual rate. Its read-back waits until it responds: a follower that serves no
reads is checked once it becomes the leader.
"""

from __future__ import annotations

import heapq
import math
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from splitbrain.generator import BUSY, Context, Generator, Pending
from splitbrain.generator.lift import Next, apply_event, next_op
from splitbrain.history.op import NEMESIS, Op
from splitbrain.interfaces.environment_kind import environment_traits
from splitbrain.plan import Plan

OLD_KEY_FRACTION: Final = 0.2
"""The fraction of a reader's paced reads that read a random write-once key."""
LAST_WRITES: Final = 3
"""How many of the last writes before a fault are read back. If the end of a log is lost, these are."""
RECENT_WRITES: Final = 12
OLD_WRITES: Final = 5
"""How many of the writes since the last read-back, and how many of those before it, are read back."""
DELETES: Final = 3
DELETED_MAX: Final = 64
"""How many of the latest deleted keys each reader reads back, and from how many it chooses."""
UNACKNOWLEDGED_WRITES: Final = 4
"""How many of the writes that failed are read back, and as many of the indeterminate ones. The slowest come first."""
FULL_RATE: Final = 200
SHARE_MIN: Final = 0.25
LATE_NS: Final = 200_000_000
"""A write that takes this long is read back immediately."""
REACTION_NS: Final = 10_000
"""How long a worker takes to react to another's event. An exact plan has only times, so it cannot order a tie."""
BACKLOG_MAX: Final = 60
REMEMBERED_MAX: Final = 256
"""The maximum number of keys in each list of `WrittenKeys`."""

Keys = tuple[Any, ...]


class WrittenKeys(msgspec.Struct, frozen=True):
    """The keys that clients have written, for the readers.

    Attributes:
        latest: The key of the latest write; None before the first.
        recent: The write-once keys since the last read-back.
        old: The write-once keys before that.
        before_faults: Of the recent ones, the last before each fault.
        deleted: The latest write-once keys that were deleted.
        unacknowledged: By "fail" and "info", (latency, key) of the slowest such writes since the last read-back.
    """

    latest: Any = None
    recent: Keys = ()
    old: Keys = ()
    before_faults: Keys = ()
    deleted: Keys = ()
    unacknowledged: Mapping[str, Sequence[tuple[int, Any]]] = {}


class WithReaders(msgspec.Struct, frozen=True):
    """Paces a workload's operations, and adds the readers' operations. Build it with `with_readers`.

    Attributes:
        work: The generator of the other workers.
        writers: These workers.
        readers: By reader, its node. If there are none, `work` must pace itself.
        nodes: The nodes to read back from.
        is_write_once: Whether no later write can cover the loss of a write to a key.
        spread_ns: Twice the mean time between two operations.
        read_back_share: The fraction of `RECENT_WRITES` and `OLD_WRITES` that is read back. `LATE_NS` is divided by it.
        next_ns: When the next operation is due. The read-back does not wait for that.
        begun_ns: By worker, when its latest write to a write-once key began.
        deleting: The workers for which that write is a delete.
        backlogs: By node, the keys that are still to be read back, the most urgent first.
        reading_back: The nodes that have a backlog, and have responded since the last fault was healed.
        lent: By each writer that is reading back, the node.
        last_event: If there are no readers, the time and the thread of the latest event other than an invocation.
    """

    work: Generator
    writers: frozenset[int | str]
    readers: Mapping[int, str]
    nodes: tuple[str, ...]
    is_write_once: Callable[[Any], bool]
    spread_ns: int
    read_back_share: float
    next_ns: int = 0
    written: WrittenKeys = WrittenKeys()
    begun_ns: Mapping[int | str, int] = {}
    deleting: frozenset[int | str] = frozenset()
    backlogs: Mapping[str, Keys] = {}
    reading_back: frozenset[str] = frozenset()
    lent: Mapping[int | str, str] = {}
    last_event: tuple[int, int | str] = (-1, NEMESIS)

    def op(self, ctx: Context) -> Next:
        if not self.readers:
            return self._avoid_tie(ctx, self._work_or_read_back(ctx))
        for reader, node in self.readers.items():
            if node in self.reading_back and ctx.is_free(reader):
                return _build_read(ctx, reader, node, self.backlogs[node][0]), self
        if ctx.time_ns < self.next_ns:
            return Pending(self.next_ns), self
        for thread in ctx.free:
            if thread in self.writers:
                return self._next_work_op(ctx)
            if isinstance(thread, int) and self.written.latest is not None:  # a reader, not the nemesis
                read = _build_read(ctx, thread, self.readers[thread], self._choose_key(ctx))
                return read, self._schedule_next(ctx, self.work)
        return BUSY, self

    def update(self, ctx: Context, event: Op) -> Generator:
        after = self._follow(ctx, event)
        if self.readers or event.type == "invoke":
            return after
        return replace(after, last_event=(max(ctx.time_ns, event.time or 0), ctx.thread(event.process)))

    def _avoid_tie(self, ctx: Context, step: Next) -> Next:
        if step is None or isinstance(step[0], Pending):
            return step
        event_ns, thread = self.last_event
        is_tie = (step[0].time or 0) <= event_ns and ctx.thread(step[0].process) != thread
        return (Pending(event_ns + REACTION_NS), self) if is_tie else step

    def _follow(self, ctx: Context, event: Op) -> WithReaders:
        if event.process == NEMESIS:
            return replace(self, work=apply_event(self.work, ctx, event))._note_fault(ctx, event)
        thread = ctx.thread(event.process)
        if isinstance(thread, int) and thread in self.readers:
            return self._note_read(self.readers[thread], event)
        if thread in self.lent:
            if event.type == "invoke":
                return self
            lent = {other: node for other, node in self.lent.items() if other != thread}
            return replace(self, lent=lent)._note_read(self.lent[thread], event)
        work = apply_event(self.work, ctx.restrict(self.writers), event)
        after = self if work is self.work else replace(self, work=work)
        if event.f == "read":
            return after if self.readers or event.node is None else after._note_read(event.node, event)
        return after._note_write(thread, event, ctx.time_ns)

    def _work_or_read_back(self, ctx: Context) -> Next:
        """Return the workload's next operation if it is due. Otherwise lend an idle worker, one for each node."""
        ctx = ctx.restrict(self.writers)
        step = next_op(self.work, ctx)
        if step is None:
            return None
        op, work = step
        is_due = isinstance(op, Op) and (op.time or 0) <= ctx.time_ns
        node = min(self.reading_back.difference(self.lent.values()), default=None)
        thread = ctx.free_thread()
        if is_due or node is None or thread is None:
            return op, replace(self, work=work)
        return _build_read(ctx, thread, node, self.backlogs[node][0]), replace(self, lent={**self.lent, thread: node})

    def _next_work_op(self, ctx: Context) -> Next:
        step = next_op(self.work, ctx.restrict(self.writers))
        if step is None:
            return None
        op, work = step
        if isinstance(op, Pending):
            return op, replace(self, work=work)
        return op, self._schedule_next(ctx, work)

    def _schedule_next(self, ctx: Context, work: Generator) -> WithReaders:
        gap_ns = int(ctx.random.random() * self.spread_ns)
        return replace(self, work=work, next_ns=ctx.time_ns + gap_ns)

    def _choose_key(self, ctx: Context) -> Any:
        candidates = self.written.old or self.written.recent
        if candidates and ctx.random.random() < OLD_KEY_FRACTION:
            return candidates[ctx.random.randrange(len(candidates))]
        return self.written.latest

    def _note_write(self, worker: int | str, event: Op, now_ns: int) -> WithReaders:
        is_write_once = self.is_write_once(event.key)
        if event.type == "invoke" and is_write_once:
            deleting = self.deleting | {worker} if event.value is None else self.deleting - {worker}
            return replace(self, begun_ns={**self.begun_ns, worker: now_ns}, deleting=deleting)
        if event.type != "ok":
            return self._note_unacknowledged(event, now_ns - self.begun_ns[worker]) if is_write_once else self
        written = replace(self.written, latest=event.key)
        if not is_write_once:
            return replace(self, written=written)
        written = replace(written, recent=_downsample((*written.recent, event.key)))
        if worker in self.deleting:
            written = replace(written, deleted=(*written.deleted, event.key)[-DELETED_MAX:])
        if now_ns - self.begun_ns[worker] < LATE_NS / self.read_back_share:
            return replace(self, written=written)
        return replace(self, written=written, backlogs=self._put_first((event.key,)))

    def _note_unacknowledged(self, write: Op, latency_ns: int) -> WithReaders:
        """A write that fails slowly may have been replicated. A quick failure was usually rejected on arrival."""
        by_type = self.written.unacknowledged
        slowest = heapq.nlargest(UNACKNOWLEDGED_WRITES, [*by_type.get(write.type, ()), (latency_ns, write.key)])
        return replace(self, written=replace(self.written, unacknowledged={**by_type, write.type: slowest}))

    def _put_first(self, keys: Keys) -> dict[str, Keys]:
        """Return the backlogs with these keys in front."""
        backlogs = {}
        for node in self.nodes:
            backlog = keys + self.backlogs.get(node, ())
            without_repeats = dict.fromkeys(backlog)
            backlogs[node] = tuple(without_repeats)[:BACKLOG_MAX]
        return backlogs

    def _note_read(self, node: str, event: Op) -> WithReaders:
        backlog = self.backlogs.get(node)
        if event.type == "invoke" or not backlog:
            return self
        if event.type != "ok":
            return replace(self, reading_back=self.reading_back - {node})
        backlog = tuple(key for key in backlog if key != event.key)
        if backlog:
            reading_back = self.reading_back | {node}
        else:
            reading_back = self.reading_back - {node}
        return replace(self, backlogs={**self.backlogs, node: backlog}, reading_back=reading_back)

    def _note_fault(self, ctx: Context, event: Op) -> WithReaders:
        written = self.written
        if event.type in ("invoke", "fail"):
            return self
        if event.starts:
            before_faults = _downsample(written.before_faults + written.recent[-LAST_WRITES:])
            return replace(self, written=replace(written, before_faults=before_faults))
        if not event.stops:
            return self

        # A fault was healed, so a read-back begins.
        recent, old = (math.ceil(count * self.read_back_share) for count in (RECENT_WRITES, OLD_WRITES))
        keys = [*reversed(written.before_faults), *_sample_evenly(written.recent, recent)]
        for _ in range(min(old, len(written.old))):
            keys.append(written.old[ctx.random.randrange(len(written.old))])
        keys += [key for slowest in written.unacknowledged.values() for _, key in slowest]
        backlogs = self._put_first(tuple(keys))
        for node in self.nodes if written.deleted else ():
            backlogs[node] += tuple(ctx.random.choice(written.deleted) for _ in range(DELETES))
        written = replace(
            written, recent=(), before_faults=(), unacknowledged={}, old=_downsample(written.old + written.recent)
        )
        return replace(self, written=written, backlogs=backlogs, reading_back=frozenset())


def with_readers(
    plan: Plan, work: Generator, readers: Mapping[int, str], is_write_once: Callable[[Any], bool]
) -> Generator:
    """Run `work` on the other workers. Together they run at the plan's rate, apart from the read-back.

    Without `readers`, `work` must pace itself. The result must receive the events of the nemesis, too.
    """
    return WithReaders(
        work=work,
        writers=frozenset(range(plan.concurrency)).difference(readers),
        readers=readers,
        nodes=tuple(readers.values()) or plan.client_facing_nodes(),
        is_write_once=is_write_once,
        spread_ns=round(2e9 / plan.rate),
        read_back_share=find_read_back_share(plan),
    )


def find_read_back_share(plan: Plan) -> float:
    """Return the fraction of the usual unpaced reads. At a low rate, they would be most of a real cluster's load."""
    return 1.0 if environment_traits(plan.on).is_simulated else min(1.0, max(SHARE_MIN, plan.rate / FULL_RATE))


def _build_read(ctx: Context, thread: int | str, node: str, key: Any) -> Op:
    return Op(process=ctx.process(thread), time=ctx.time_ns, f="read", key=key, node=node)


def _downsample(keys: Keys) -> Keys:
    """Bound the memory: of too many keys, drop every other one from the older half."""
    while len(keys) > REMEMBERED_MAX:
        half = len(keys) // 2
        keys = keys[:half:2] + keys[half:]
    return keys


def _sample_evenly(keys: Sequence[Any], count: int) -> Sequence[Any]:
    """Pick at most `count` keys at even distances, beginning with the last.

    >>> _sample_evenly("abcdefg", 3)
    'gda'
    """
    step = max(1, math.ceil(len(keys) / count))
    return keys[::-step]
