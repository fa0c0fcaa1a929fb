"""Readers: clients that stay with one node and read what the others have written.

Mostly a reader reads the latest acknowledged write. A node that is partitioned, deposed or just restarted misses that
one first. Sometimes it reads an old write-once key, which a bad snapshot or recovery may have dropped.

Whenever a fault is healed, every reader also reads back recent writes, as fast as its node responds. Later writes and
snapshots would repair the damage:

    writes   w1 w2 w3 w4 │ w5 … w90 │ w91 …
    fault                ├──────────┤
    reader of each node             └ w4 w3 w2, a sample of w1 … w90, and a few older and deleted ones

A write that is acknowledged late is read back immediately: it probably spanned a leader change. While clients burst
around a fault, the generator's clock runs fast (`rush_at_faults`), so the writes in that period count as late too.

A node that does not respond is read at the usual rate. Its read-back waits until it responds: a follower that serves no
reads is checked once it becomes the leader.
"""

from __future__ import annotations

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
FULL_RATE: Final = 200
SHARE_MIN: Final = 0.25
LATE_NS: Final = 200_000_000
"""A write that takes this long is read back immediately."""
BACKLOG_MAX: Final = 60
REMEMBERED_MAX: Final = 256
"""The maximum number of keys in each list of `WrittenKeys`."""

Keys = tuple[Any, ...]


class WrittenKeys(msgspec.Struct, frozen=True):
    """The keys of acknowledged writes, for the readers.

    Attributes:
        latest: The key of the latest write; None before the first.
        recent: The write-once keys since the last read-back.
        old: The write-once keys before that.
        before_faults: Of the recent ones, the last before each fault.
        deleted: The latest write-once keys that were deleted.
    """

    latest: Any = None
    recent: Keys = ()
    old: Keys = ()
    before_faults: Keys = ()
    deleted: Keys = ()


class WithReaders(msgspec.Struct, frozen=True):
    """Paces a workload's operations, and adds the readers' operations. Build it with `with_readers`.

    Attributes:
        work: The generator of the other workers.
        writers: These workers.
        nodes: By reader, its node.
        is_write_once: Whether no later write can cover the loss of a write to a key.
        spread_ns: Twice the mean time between two operations.
        read_back_share: The fraction of `RECENT_WRITES` and `OLD_WRITES` that is read back. `LATE_NS` is divided by it.
        next_ns: When the next operation is due. The read-back does not wait for that.
        begun_ns: By worker, when its latest write to a write-once key began.
        deleting: The workers for which that write is a delete.
        backlogs: By reader, the keys that it still has to read back, the most urgent first.
        reading_back: The readers that have a backlog, and whose node has responded since the last fault was healed.
    """

    work: Generator
    writers: frozenset[int | str]
    nodes: Mapping[int, str]
    is_write_once: Callable[[Any], bool]
    spread_ns: int
    read_back_share: float
    next_ns: int = 0
    written: WrittenKeys = WrittenKeys()
    begun_ns: Mapping[int | str, int] = {}
    deleting: frozenset[int | str] = frozenset()
    backlogs: Mapping[int, Keys] = {}
    reading_back: frozenset[int] = frozenset()

    def op(self, ctx: Context) -> Next:
        for reader in sorted(self.reading_back):
            if ctx.is_free(reader):
                return self._build_read(ctx, reader, self.backlogs[reader][0]), self
        if ctx.time_ns < self.next_ns:
            return Pending(self.next_ns), self
        for thread in ctx.free:
            if thread in self.writers:
                return self._next_work_op(ctx)
            if isinstance(thread, int) and self.written.latest is not None:  # a reader, not the nemesis
                read = self._build_read(ctx, thread, self._choose_key(ctx))
                return read, self._schedule_next(ctx, self.work)
        return BUSY, self

    def update(self, ctx: Context, event: Op) -> Generator:
        if event.process == NEMESIS:
            return self._note_fault(ctx, event)
        thread = ctx.thread(event.process)
        if isinstance(thread, int) and thread in self.nodes:
            return self._note_read(thread, event)
        work = apply_event(self.work, ctx.restrict(self.writers), event)
        after = self if work is self.work else replace(self, work=work)
        if event.f == "read":
            return after
        return after._note_write(thread, event, ctx.time_ns)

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

    def _build_read(self, ctx: Context, reader: int, key: Any) -> Op:
        return Op(process=ctx.process(reader), time=ctx.time_ns, f="read", key=key, node=self.nodes[reader])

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
            return self
        written = replace(self.written, latest=event.key)
        if not is_write_once:
            return replace(self, written=written)
        written = replace(written, recent=_downsample((*written.recent, event.key)))
        if worker in self.deleting:
            written = replace(written, deleted=(*written.deleted, event.key)[-DELETED_MAX:])
        if now_ns - self.begun_ns[worker] < LATE_NS / self.read_back_share:
            return replace(self, written=written)
        return replace(self, written=written, backlogs=self._put_first((event.key,)))

    def _put_first(self, keys: Keys) -> dict[int, Keys]:
        """Return the backlogs with these keys in front."""
        backlogs = {}
        for reader in self.nodes:
            backlog = keys + self.backlogs.get(reader, ())
            without_repeats = dict.fromkeys(backlog)
            backlogs[reader] = tuple(without_repeats)[:BACKLOG_MAX]
        return backlogs

    def _note_read(self, reader: int, event: Op) -> WithReaders:
        backlog = self.backlogs.get(reader)
        if event.type == "invoke" or not backlog:
            return self
        if event.type != "ok":
            return replace(self, reading_back=self.reading_back - {reader})
        backlog = tuple(key for key in backlog if key != event.key)
        if backlog:
            reading_back = self.reading_back | {reader}
        else:
            reading_back = self.reading_back - {reader}
        return replace(self, backlogs={**self.backlogs, reader: backlog}, reading_back=reading_back)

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
        backlogs = self._put_first(tuple(keys))
        for reader in self.nodes if written.deleted else ():
            backlogs[reader] += tuple(ctx.random.choice(written.deleted) for _ in range(DELETES))
        written = replace(written, recent=(), before_faults=(), old=_downsample(written.old + written.recent))
        return replace(self, written=written, backlogs=backlogs, reading_back=frozenset())


def with_readers(
    plan: Plan, work: Generator, readers: Mapping[int, str], is_write_once: Callable[[Any], bool]
) -> Generator:
    """Run `work` on the other workers. Together they run at the plan's rate, apart from the read-back.

    The result must receive the events of the nemesis, too.
    """
    return WithReaders(
        work=work,
        writers=frozenset(range(plan.concurrency)).difference(readers),
        nodes=readers,
        is_write_once=is_write_once,
        spread_ns=round(2e9 / plan.rate),
        read_back_share=find_read_back_share(plan),
    )


def find_read_back_share(plan: Plan) -> float:
    """Return the fraction of the usual unpaced reads. At a low rate, they would be most of a real cluster's load."""
    return 1.0 if environment_traits(plan.on).is_simulated else min(1.0, max(SHARE_MIN, plan.rate / FULL_RATE))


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
