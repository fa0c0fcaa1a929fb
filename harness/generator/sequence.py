"""Runs generators in sequence, with or without a barrier between them.

>>> from splitbrain.harness.generator.simulate import perfect
>>> from splitbrain.harness.history.op import Op
>>> [(op.type, op.f) for op in perfect(phases(Op(f="write"), Op(f="read")), concurrency=5)]
[('invoke', 'write'), ('ok', 'write'), ('invoke', 'read'), ('ok', 'read')]
"""

from __future__ import annotations

from splitbrain.harness.generator.lift import Concat, Next, Wrapper, ask
from splitbrain.harness.generator.protocol import BUSY, Context, Generator


def concat(*generators: Generator) -> Generator:
    """Start each generator once the previous one is exhausted, even if its operations are still running."""
    return Concat(generators) if generators else None


def synchronize(generator: Generator) -> Generator:
    """Wait until every thread is free, then run the generator."""
    return Synchronize(generator)


def phases(*generators: Generator) -> Generator:
    """Start each generator once all operations of the previous one have completed."""
    return concat(*(synchronize(generator) for generator in generators))


def then(first: Generator, second: Generator) -> Generator:
    """Run `first`, wait until its operations have completed, then run `second`."""
    return concat(first, synchronize(second))


class Synchronize(Wrapper, frozen=True):
    """See `synchronize`."""

    def op(self, ctx: Context) -> Next:
        if not ctx.all_free():
            return BUSY, self
        return ask(self.generator, ctx)  # the barrier is passed, so the wrapper is dropped
