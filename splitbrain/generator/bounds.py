"""Generators that limit or repeat another generator.

>>> from splitbrain.generator.simulate import quick
>>> [op.f for op in quick(limit(3, repeat(Op(f="a"))), concurrency=1) if op.type == "invoke"]
['a', 'a', 'a']
"""

from __future__ import annotations

import msgspec

from splitbrain.generator.lift import Next, Wrapper, apply_event, next_op
from splitbrain.generator.protocol import Context, Generator, Pending
from splitbrain.history.op import Op


def limit(count: int, generator: Generator) -> Generator:
    """Emit at most `count` operations."""
    return Limit(generator, count)


def repeat(generator: Generator, count: int | None = None) -> Generator:
    """Emit the generator's first operation `count` times, or forever, without advancing the generator."""
    return Repeat(generator, count)


def until_ok(generator: Generator) -> Generator:
    """Stop once an operation succeeds. Operations in flight continue."""
    return UntilOk(generator, frozenset())


class Limit(Wrapper, frozen=True):
    """See `limit`."""

    remaining: int

    def op(self, ctx: Context) -> Next:
        if self.remaining <= 0:
            return None
        step = next_op(self.generator, ctx)
        if step is None:
            return None
        op, rest = step
        if isinstance(op, Pending):
            return op, Limit(rest, self.remaining)
        return op, Limit(rest, self.remaining - 1)


class Repeat(Wrapper, frozen=True):
    """See `repeat`; `remaining` is None for "forever"."""

    remaining: int | None

    def op(self, ctx: Context) -> Next:
        if self.remaining is not None and self.remaining <= 0:
            return None
        step = next_op(self.generator, ctx)
        if step is None:
            return None
        op, rest = step
        if isinstance(op, Pending):
            return op, Repeat(rest, self.remaining)
        if self.remaining is None:
            return op, self
        return op, Repeat(self.generator, self.remaining - 1)


class UntilOk(msgspec.Struct, frozen=True):
    """See `until_ok`; `active` are the processes that are running one of its operations."""

    generator: Generator
    active: frozenset[int | str]
    done: bool = False

    def op(self, ctx: Context) -> Next:
        if self.done:
            return None
        step = next_op(self.generator, ctx)
        if step is None:
            return None
        op, rest = step
        return op, UntilOk(rest, _add_if_invoked(self.active, op))

    def update(self, ctx: Context, event: Op) -> Generator:
        updated = apply_event(self.generator, ctx, event)
        if event.type != "invoke" and event.process in self.active:
            done = self.done or event.type == "ok"
            return UntilOk(updated, self.active - {event.process}, done)
        if updated is self.generator:
            return self
        return UntilOk(updated, self.active, self.done)


def _add_if_invoked(active: frozenset[int | str], op: Op | Pending) -> frozenset[int | str]:
    if isinstance(op, Pending) or op.type != "invoke":
        return active
    return active | {op.process}
