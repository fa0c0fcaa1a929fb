"""Enqueues and dequeues unique elements, to find lost and duplicated deliveries.

At the end, every queue is drained. An acknowledged element counts as lost only if no dequeue returned it and the queue
reported that it is empty.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, Final

from splitbrain.checkers.core.advisory import Extra
from splitbrain.checkers.datatypes import TotalQueue
from splitbrain.checkers.linearizability import Linearizability
from splitbrain.harness.generator import BUSY, Context, Generator, Pending, phases
from splitbrain.harness.history.op import Op
from splitbrain.harness.interfaces.protocols import Option
from splitbrain.harness.plan import Plan
from splitbrain.workloads.keys import list_keys
from splitbrain.workloads.objects import ObjectWorkload, object_options
from splitbrain.workloads.read_back import once_per_node

PATIENCE: Final = 50
"""Give up draining a queue after this many failed dequeues in a row."""


@dataclass(frozen=True, slots=True)
class Drain:
    """Generator of dequeues until every queue has said that it is empty.

    A queue that returns more elements than were enqueued has duplicated or invented some. That is enough for the
    checker, so draining stops there.

    Attributes:
        keys: The queues that are not empty yet. The first is being drained.
        enqueued: For each queue, the most elements that can have been put in.
        taken: How many elements came out of the first queue.
        failures: How many of its dequeues in a row got no answer.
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

    def update(self, ctx: Context, event: Op) -> Generator:
        """Go on with the next queue when this one is empty, gives more than it got, or never answers."""
        if event.type == "invoke" or not self.keys or event.key != self.keys[0]:
            return self
        if event.type == "ok" and event.value is not None:
            after = replace(self, failures=0, taken=self.taken + 1)
            done = after.taken > self.enqueued[event.key]
        else:
            after = replace(self, failures=self.failures + 1)
            is_empty = event.type == "ok" or event.error == "empty"
            done = is_empty or after.failures == PATIENCE
        if done:
            return Drain(keys=self.keys[1:], enqueued=self.enqueued)
        return after


class QueueWorkload(ObjectWorkload):
    """Ends by emptying the queues instead of reading them."""

    def final_reads(self, plan: Plan, events: Sequence[Op]) -> Generator:
        """Dequeue until nothing is left. Then ask every node whether it has more."""
        enqueued = Counter(op.key for op in events if op.f == "enqueue" and op.type == "invoke")
        keys = list_keys(events, ("enqueue",))
        drain = Drain(keys=tuple(keys), enqueued=enqueued)
        dequeues = [Op(f="dequeue", key=key) for key in keys]
        return phases(drain, once_per_node(plan, dequeues))


WORKLOAD = QueueWorkload(
    name="queue",
    summary="enqueues and dequeues; judged for lost, duplicated, invented or reordered elements",
    model="queue",
    change="enqueue",
    read="dequeue",
    options=object_options(
        "queue", ops_per_key=400, reads=Option("dequeues", 0.45, "share of dequeues; with fewer than half, queues grow")
    ),
    # The order of a queue is judged where that needs no search, which can take longer than the run.
    create_checkers=lambda: (TotalQueue(), Extra(Linearizability("queue", may_search=False))),
)
