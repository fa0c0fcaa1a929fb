"""Generators that assign work to particular threads.

>>> from splitbrain.generator.simulate import quick
>>> events = quick([nemesis(Op(f="kill")), clients(Op(f="read"))], concurrency=1)
>>> [(op.process, op.f) for op in events if op.type == "invoke"]
[('nemesis', 'kill'), (0, 'read')]
"""

from __future__ import annotations

import msgspec

from splitbrain.generator.lift import Next, apply_event, next_op
from splitbrain.generator.protocol import Allowed, Context, Generator
from splitbrain.history.op import NEMESIS, Op

Thread = int | str


def on_threads(allowed: Allowed, generator: Generator) -> Generator:
    """Restrict a generator to some threads. It sees only those threads and their events."""
    return OnThreads(allowed, generator)


def clients(generator: Generator) -> Generator:
    """Restrict a generator to the client workers."""
    return OnThreads(_is_client, generator)


def nemesis(generator: Generator) -> Generator:
    """Restrict a generator to the nemesis."""
    return OnThreads(_is_nemesis, generator)


def _is_client(thread: Thread) -> bool:
    return isinstance(thread, int)


def _is_nemesis(thread: Thread) -> bool:
    return thread == NEMESIS


class OnThreads(msgspec.Struct, frozen=True):
    """See `on_threads`."""

    allowed: Allowed
    generator: Generator

    def op(self, ctx: Context) -> Next:
        step = next_op(self.generator, ctx.restrict(self.allowed))
        if step is None:
            return None
        op, rest = step
        return op, OnThreads(self.allowed, rest)

    def update(self, ctx: Context, event: Op) -> Generator:
        restricted = ctx.restrict(self.allowed)
        if not restricted.has(ctx.thread(event.process)):
            return self
        after = apply_event(self.generator, restricted, event)
        if after is self.generator:
            return self
        return OnThreads(self.allowed, after)
