"""Enqueues and dequeues unique elements, to find lost and duplicated deliveries.

At the end, every queue is drained. An acknowledged element counts as lost only if no dequeue returned it and the queue
reported that it is empty. A queue that guarantees at-least-once may hold an element back for a consumer that is gone,
so the drain is repeated while elements are missing.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, Final

from splitbrain.checkers.core.advisory import Advisory
from splitbrain.checkers.datatypes.total_queue import DRAINED_AFTER_NS, ExactlyOnce
from splitbrain.checkers.linearizability import Linearizability
from splitbrain.generator import BUSY, Context, Generator, Pending, phases
from splitbrain.history.op import Op, encode_canonical
from splitbrain.history.reasons import Reason
from splitbrain.interfaces.protocols import Option
from splitbrain.plan import Plan
from splitbrain.verdicts.hierarchy import AT_LEAST_ONCE
from splitbrain.workloads import messages
from splitbrain.workloads.keys import list_keys
from splitbrain.workloads.objects import ObjectWorkload, object_options
from splitbrain.workloads.read_back import once_per_node

FAILED_DEQUEUES_MAX: Final = 50
"""Give up draining a queue after this many failed dequeues in a row."""
REDELIVERY_NS: Final = 35 * 10**9
"""How long missing elements are waited for. SQS and NATS deliver an element again after 30 s by default."""
PAUSE_NS: Final = 10**9
"""The longest pause between two drains of the queues with missing elements."""
PAUSE_MIN_NS: Final = 10**6
BACKOFF_FRACTION: Final = 0.25
"""Between these two, a pause is this fraction of the time since a missing element was last dequeued."""
DELIVERIES_MAX: Final = 10
"""A drain of a queue that may deliver again ends after this many deliveries for each element."""


@dataclass(frozen=True, slots=True)
class Drain:
    """Generator of dequeues until every queue has reported that it is empty.

    A queue that returns more elements than were enqueued has returned duplicate or unexpected ones. That is enough for
    the checker, so draining stops there.

    Attributes:
        keys: The queues that are not empty yet. The first is being drained.
        enqueued: For each queue, the maximum number of elements that can have been enqueued.
        taken: How many elements were dequeued from the first queue.
        failures: How many of its dequeues in a row got no response.
    """

    keys: tuple[Any, ...]
    enqueued: Mapping[Any, int]
    taken: int = 0
    failures: int = 0

    def op(self, ctx: Context) -> tuple[Op | Pending, Generator] | None:
        if not self.keys:
            return None
        thread = ctx.free_thread()
        if thread is None:
            return BUSY, self
        return Op(process=ctx.process(thread), time=ctx.time_ns, f="dequeue", key=self.keys[0]), self

    def update(self, ctx: Context, event: Op) -> Drain:
        """Move to the next queue when this one is empty, returns more than was enqueued, or never responds."""
        if event.type == "invoke" or not self.keys or event.key != self.keys[0]:
            return self
        if event.type == "ok" and event.value is not None:
            after = replace(self, failures=0, taken=self.taken + 1)
            done = after.taken > self.enqueued[event.key]
        else:
            after = replace(self, failures=self.failures + 1)
            is_empty = event.type == "ok" or event.reason is Reason.EMPTY
            done = is_empty or after.failures == FAILED_DEQUEUES_MAX
        if done:
            return Drain(keys=self.keys[1:], enqueued=self.enqueued)
        return after


@dataclass(frozen=True, slots=True)
class RetryingDrain:
    """Generator of drains, until every acknowledged element has been dequeued or `REDELIVERY_NS` have passed.

    A queue may look empty although it is not, as with the short polling of SQS. So the drains follow each other
    quickly as long as they yield something, and continue for `DRAINED_AFTER_NS` after that.

    Attributes:
        drain: The current one.
        missing: The acknowledged elements that have not been dequeued, each as (queue, JSON of the element).
        due_ns: When the current drain begins.
        end_ns: No drain begins after this, unless elements are still arriving; None before the first.
        progress_ns: When a missing element was last dequeued, or else the first drain began.
    """

    drain: Drain
    missing: frozenset[tuple[Any, bytes]]
    due_ns: int = 0
    end_ns: int | None = None
    progress_ns: int = 0

    def op(self, ctx: Context) -> tuple[Op | Pending, Generator] | None:
        if self.end_ns is None:
            return replace(self, end_ns=ctx.time_ns + REDELIVERY_NS, progress_ns=ctx.time_ns).op(ctx)
        if ctx.time_ns < self.due_ns:
            return Pending(self.due_ns), self
        step = self.drain.op(ctx)
        if step is not None:
            return step[0], self
        if not ctx.all_free():
            return BUSY, self
        waited_ns = ctx.time_ns - self.progress_ns
        if not self.missing or (ctx.time_ns >= self.end_ns and waited_ns >= DRAINED_AFTER_NS):
            return None
        incomplete = {key for key, _ in self.missing}
        retry = Drain(keys=tuple(key for key in self.drain.enqueued if key in incomplete), enqueued=self.drain.enqueued)
        pause_ns = min(PAUSE_NS, max(PAUSE_MIN_NS, int(BACKOFF_FRACTION * waited_ns)))
        return replace(self, drain=retry, due_ns=ctx.time_ns + pause_ns).op(ctx)

    def update(self, ctx: Context, event: Op) -> Generator:
        missing = self.missing
        if event.type == "ok" and event.value is not None:
            missing -= {(event.key, encode_canonical(event.value))}
        progress_ns = ctx.time_ns if len(missing) < len(self.missing) else self.progress_ns
        return replace(self, drain=self.drain.update(ctx, event), missing=missing, progress_ns=progress_ns)


def _find_missing(events: Sequence[Op]) -> frozenset[tuple[Any, bytes]]:
    """Find the acknowledged elements that no dequeue returned, as in `RetryingDrain`."""
    sent = {}  # the latest element of each process
    acknowledged = set()
    received = set()
    for op in events:
        if op.f == "enqueue" and op.type == "invoke":
            sent[op.process] = (op.key, encode_canonical(op.value))
        elif op.f == "enqueue" and op.type == "ok":
            acknowledged.add(sent[op.process])
        elif op.f == "dequeue" and op.type == "ok":
            received.add((op.key, encode_canonical(op.value)))
    return frozenset(acknowledged - received)


class QueueWorkload(ObjectWorkload):
    """Ends by emptying the queues instead of reading them."""

    @property
    def allows_further_writes(self) -> bool:
        return True

    def final_reads(self, plan: Plan, events: Sequence[Op]) -> Generator:
        """Dequeue until nothing is left. Then try every node for more."""
        enqueued = Counter(op.key for op in events if op.f == "enqueue" and op.type == "invoke")
        keys = list_keys(events, ("enqueue",))
        drain: Generator = Drain(keys=tuple(keys), enqueued=enqueued)
        if AT_LEAST_ONCE in plan.check:
            deliveries_max = {key: DELIVERIES_MAX * count for key, count in enqueued.items()}
            drain = RetryingDrain(Drain(keys=tuple(keys), enqueued=deliveries_max), _find_missing(events))
        dequeues = [Op(f="dequeue", key=key) for key in keys]
        return phases(drain, once_per_node(plan, dequeues))


WORKLOAD = QueueWorkload(
    name="queue",
    summary="enqueues and dequeues; checked for lost, duplicated, unexpected or reordered elements",
    model="queue",
    examples=messages.QUEUE,
    change="enqueue",
    read="dequeue",
    options=object_options(
        "queue",
        ops_per_key=400,
        reads=Option("dequeues", 0.45, "fraction of dequeues; with fewer than half, queues grow"),
    ),
    # The order of a queue is checked where that needs no search, which can take longer than the run.
    create_checkers=lambda: (ExactlyOnce(), Advisory(Linearizability("queue", may_search=False))),
)
