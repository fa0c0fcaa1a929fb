"""Executes a list of client operations. Each starts at its planned time, or as soon as its worker is free.

>>> from splitbrain.generator.simulate import quick
>>> script = ClientScript.of([PlannedOp(at_s=0.5, f="read"), PlannedOp(at_s=0.2, f="write", value=1)], workers=1)
>>> [(op.f, op.time) for op in quick(script, concurrency=1) if op.type == "invoke"]
[('write', 200000000), ('read', 500000000)]
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

import msgspec

from splitbrain.generator import BUSY, Context, Generator, Pending
from splitbrain.generator.timing import SECOND_NS
from splitbrain.history.op import Op
from splitbrain.plan.script import PlannedOp


class _QueuedOp(NamedTuple):
    """A listed operation. These sort by time, and then by their position in the list."""

    at_ns: int  # since the phase began
    position: int
    planned: PlannedOp


class ClientScript(msgspec.Struct, frozen=True):
    """Emits listed operations, each on its own worker. Build it with `of`.

    Attributes:
        queues: For each worker, its operations in order.
        cursors: For each worker, the index of its next operation in its queue.
        start_ns: The time from which `at_s` counts. None is the time at which the first operation that is taken was
            asked for. Beside a generator that stays pending, a future operation is never taken, so it must be given.
    """

    queues: tuple[tuple[_QueuedOp, ...], ...]
    cursors: tuple[int, ...]
    start_ns: int | None = None

    @classmethod
    def of(cls, ops: Sequence[PlannedOp], workers: int, start_ns: int | None = None) -> ClientScript:
        """Build the script, leaving out the operations of workers that do not exist."""
        queues: list[list[_QueuedOp]] = [[] for _ in range(workers)]
        for position, op in enumerate(ops):
            if op.worker < workers:
                queues[op.worker].append(_QueuedOp(at_ns=round(op.at_s * SECOND_NS), position=position, planned=op))
        return cls(queues=tuple(tuple(sorted(queue)) for queue in queues), cursors=(0,) * workers, start_ns=start_ns)

    def op(self, ctx: Context) -> tuple[Op | Pending, Generator] | None:
        """Emit the earliest operation of any free worker."""
        start_ns = ctx.time_ns if self.start_ns is None else self.start_ns
        is_exhausted = True
        candidates = []
        for worker, queue in enumerate(self.queues):
            cursor = self.cursors[worker]
            if cursor < len(queue):
                is_exhausted = False
                if ctx.is_free(worker):
                    candidates.append((queue[cursor], worker))
        if is_exhausted:
            return None
        if not candidates:
            return BUSY, ClientScript(self.queues, self.cursors, start_ns)

        earliest, worker = min(candidates)
        planned = earliest.planned
        op = Op(
            process=ctx.process(worker),
            time=max(start_ns + earliest.at_ns, ctx.time_ns),
            f=planned.f,
            key=planned.key,
            value=planned.value,
            node=planned.node,
        )
        cursors = list(self.cursors)
        cursors[worker] += 1
        return op, ClientScript(self.queues, tuple(cursors), start_ns)

    def update(self, ctx: Context, event: Op) -> Generator:
        return self


def build_main_script(ops: Sequence[PlannedOp], workers: int) -> Generator:
    """Return the generator of the listed operations of the main phase. Their times count from the history's start."""
    return ClientScript.of([op for op in ops if op.phase == "main"], workers, start_ns=0)


def build_final_script(ops: Sequence[PlannedOp], workers: int) -> Generator:
    """Return the generator of the listed operations of the final phase."""
    return ClientScript.of([op for op in ops if op.phase == "final"], workers)
