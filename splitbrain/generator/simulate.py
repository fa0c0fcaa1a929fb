"""Runs a generator without a cluster or a clock, to test what it emits.

    >>> from splitbrain.generator import clients, limit, repeat
    >>> history = perfect(clients(limit(3, repeat(Op(f="read")))), concurrency=2)
    >>> [(op.process, op.type, op.time) for op in history[:3]]
    [(0, 'invoke', 0), (1, 'invoke', 0), (0, 'ok', 10)]

Limitations: a generator that stays pending for `IDLE_POLLS_MAX` polls in a row counts as stuck.
"""

from __future__ import annotations

import heapq
from collections.abc import Callable
from typing import Final

import msgspec

from splitbrain.base.errors import SplitbrainError
from splitbrain.generator.context import ThreadContext
from splitbrain.generator.lift import apply_event, copy_op, next_op
from splitbrain.generator.protocol import BUSY, Generator, Pending
from splitbrain.history.op import NEMESIS, Op
from splitbrain.randomness.streams import Streams

Complete = Callable[[Op], tuple[Op, int]]
"""Maps an invocation to its completion and its latency in nanoseconds."""

LATENCY_NS: Final = 10
POLL_NS: Final = 1_000_000
IDLE_POLLS_MAX: Final = 100_000


def simulate(
    generator: Generator, complete: Complete, concurrency: int = 2, seed: int = 0, max_events: int = 1_000_000
) -> list[Op]:
    """Run a generator and return the history.

    Args:
        complete: Decides how and when each operation completes.
        seed: The seed of the generator's random choices.
        max_events: The history is truncated after this many events.

    Raises:
        SplitbrainError: The generator is stuck.
    """
    return _DryRun(generator, complete, concurrency, seed).run(max_events)


def quick(generator: Generator, concurrency: int = 2, seed: int = 0) -> list[Op]:
    """Like `simulate`, but every operation succeeds immediately."""
    return simulate(generator, lambda op: (op.ok(), 0), concurrency, seed)


def perfect(generator: Generator, concurrency: int = 2, seed: int = 0) -> list[Op]:
    """Like `simulate`, but every operation succeeds after `LATENCY_NS`."""
    return simulate(generator, lambda op: (op.ok(), LATENCY_NS), concurrency, seed)


class _DryRun:
    """The loop of the interpreter, with a heap of completions in place of workers."""

    def __init__(self, generator: Generator, complete: Complete, concurrency: int, seed: int) -> None:
        self.generator = generator
        self.complete = complete
        self.ctx = ThreadContext.start(concurrency, Streams(seed).stream("generator"))
        self.running: list[tuple[int, int, Op]] = []  # a heap of (time of completion, index of invocation, completion)
        self.history: list[Op] = []
        self.idle_polls = 0

    def run(self, max_events: int) -> list[Op]:
        """Run until the generator is exhausted and all operations have completed."""
        while len(self.history) < max_events:
            step = next_op(self.generator, self.ctx)
            if step is None:
                if not self.running:
                    break
                self._complete_next()
                continue
            op, rest = step
            due_ns = self._find_due_ns(op)
            if isinstance(op, Pending):
                self.generator = rest
            is_completion_first = bool(self.running) and self.running[0][0] <= due_ns
            if is_completion_first:
                self._complete_next()
            elif isinstance(op, Pending):
                self._wait(due_ns)
            else:
                self._begin(op, rest)
        return self.history[:max_events]

    def _find_due_ns(self, op: Op | Pending) -> int:
        if isinstance(op, Op):
            # An operation that could begin now goes before a completion at the same time.
            return (op.time or 0) - 1
        if op.until_ns is None:
            return self.ctx.time_ns + POLL_NS
        return op.until_ns

    def _wait(self, until_ns: int) -> None:
        self.idle_polls += 1
        if until_ns == BUSY.until_ns or self.idle_polls > IDLE_POLLS_MAX:
            raise SplitbrainError("The generator is stuck: it waits for an event, but no operation is running.")
        self.ctx = self.ctx.at(max(until_ns, self.ctx.time_ns))

    def _begin(self, op: Op, rest: Generator) -> None:
        self.idle_polls = 0
        now_ns = max(op.time or 0, self.ctx.time_ns)
        op = self._record(copy_op(op, op.process, now_ns))
        if op.type != "invoke":  # such as a log message, which is only recorded
            self.ctx = self.ctx.at(now_ns)
            self.generator = rest
            return
        self.ctx = self.ctx.busy(self.ctx.thread(op.process), now_ns)
        self.generator = apply_event(rest, self.ctx, op)
        completion, latency_ns = self.complete(op)
        heapq.heappush(self.running, (now_ns + latency_ns, op.index, completion))

    def _complete_next(self) -> None:
        time_ns, _, completion = heapq.heappop(self.running)
        now_ns = max(time_ns, self.ctx.time_ns)
        op = self._record(copy_op(completion, completion.process, now_ns))
        thread = self.ctx.thread(op.process)
        self.ctx = self.ctx.freed(thread, now_ns)
        self.generator = apply_event(self.generator, self.ctx, op)
        if op.type == "info" and op.process != NEMESIS and isinstance(thread, int):
            self.ctx = self.ctx.retired(thread)

    def _record(self, op: Op) -> Op:
        recorded = msgspec.structs.replace(op, index=len(self.history))
        self.history.append(recorded)
        return recorded
