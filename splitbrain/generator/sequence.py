"""Runs generators in sequence, with a barrier between them. A plain list runs them without one.

>>> from splitbrain.generator.simulate import perfect
>>> from splitbrain.history.op import Op
>>> [(op.type, op.f) for op in perfect(phases(Op(f="write"), Op(f="read")), concurrency=5)]
[('invoke', 'write'), ('ok', 'write'), ('invoke', 'read'), ('ok', 'read')]
"""

from __future__ import annotations

from splitbrain.generator.lift import Concat, Next, Wrapper, next_op
from splitbrain.generator.protocol import BUSY, Context, Generator


def phases(*generators: Generator) -> Generator:
    """Start each generator once all operations of the previous one have completed."""
    if not generators:
        return None
    return Concat(tuple(Synchronize(generator) for generator in generators))


class Synchronize(Wrapper, frozen=True):
    """Waits until every thread is free, then runs the generator."""

    def op(self, ctx: Context) -> Next:
        if not ctx.all_free():
            return BUSY, self
        return next_op(self.generator, ctx)  # the barrier is passed, so the wrapper is dropped
