"""Generators that limit or repeat another generator.

>>> from splitbrain.harness.generator.simulate import quick
>>> [op.f for op in quick(limit(3, cycle([Op(f="a"), Op(f="b")])), concurrency=1) if op.type == "invoke"]
['a', 'b', 'a']
"""

from __future__ import annotations

import msgspec

from splitbrain.harness.generator.lift import Next, Wrapper, ask, tell
from splitbrain.harness.generator.protocol import BUSY, Context, Generator, Pending
from splitbrain.harness.history.op import Op


def limit(count: int, generator: Generator) -> Generator:
    """Emit at most `count` operations."""
    return Limit(generator, count)


def once(generator: Generator) -> Generator:
    """Emit only the first operation."""
    return Limit(generator, 1)


def repeat(generator: Generator, count: int | None = None) -> Generator:
    """Emit the generator's first operation `count` times, or forever, without advancing the generator."""
    return Repeat(generator, count)


def cycle(generator: Generator, count: int | None = None) -> Generator:
    """Run the whole generator `count` times, or forever."""
    return Cycling(generator, generator, count)


def process_limit(count: int, generator: Generator) -> Generator:
    """Stop once the threads have run more than `count` different processes."""
    return ProcessLimit(generator, count, frozenset())


def until_ok(generator: Generator) -> Generator:
    """Stop once an operation succeeds. Operations that are already running continue."""
    return UntilOk(generator, frozenset())


def concurrency_limit(count: int, generator: Generator) -> Generator:
    """Keep at most `count` operations running at a time."""
    return ConcurrencyLimit(count, generator, frozenset())


class Limit(Wrapper, frozen=True):
    """See `limit`."""

    remaining: int

    def op(self, ctx: Context) -> Next:
        if self.remaining <= 0:
            return None
        step = ask(self.generator, ctx)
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
        step = ask(self.generator, ctx)
        if step is None:
            return None
        op, rest = step
        if isinstance(op, Pending):
            return op, Repeat(rest, self.remaining)
        if self.remaining is None:
            return op, self
        return op, Repeat(self.generator, self.remaining - 1)


class Cycling(Wrapper, frozen=True):
    """See `cycle`; `generator` is the rest of the current round, and `original` starts the next one."""

    original: Generator
    remaining: int | None

    def op(self, ctx: Context) -> Next:
        remaining = self.remaining
        if remaining == 0:
            return None
        step = ask(self.generator, ctx)
        if step is None:
            # The round is over, so begin the next one.
            if remaining is not None:
                remaining -= 1
            if remaining == 0:
                return None
            step = ask(self.original, ctx)
            if step is None:
                return None
        op, rest = step
        return op, Cycling(rest, self.original, remaining)


class ProcessLimit(Wrapper, frozen=True):
    """See `process_limit`; `seen` are the client processes that its threads ran so far."""

    count: int
    seen: frozenset[int | str]

    def op(self, ctx: Context) -> Next:
        step = ask(self.generator, ctx)
        if step is None:
            return None
        op, rest = step
        if isinstance(op, Pending):
            return op, ProcessLimit(rest, self.count, self.seen)
        # Count the processes of all threads, busy or not: any of them could have been used.
        current = {ctx.process(thread) for thread in ctx.threads if isinstance(thread, int)}
        seen = self.seen | current
        if len(seen) > self.count:
            return None
        return op, ProcessLimit(rest, self.count, seen)


class UntilOk(msgspec.Struct, frozen=True):
    """See `until_ok`; `active` are the processes that are running one of its operations."""

    generator: Generator
    active: frozenset[int | str]
    done: bool = False

    def op(self, ctx: Context) -> Next:
        if self.done:
            return None
        step = ask(self.generator, ctx)
        if step is None:
            return None
        op, rest = step
        return op, UntilOk(rest, _add_if_invoked(self.active, op))

    def update(self, ctx: Context, event: Op) -> Generator:
        updated = tell(self.generator, ctx, event)
        if event.type != "invoke" and event.process in self.active:
            done = self.done or event.type == "ok"
            return UntilOk(updated, self.active - {event.process}, done)
        if updated is self.generator:
            return self
        return UntilOk(updated, self.active, self.done)


class ConcurrencyLimit(msgspec.Struct, frozen=True):
    """See `concurrency_limit`; `active` are the processes that are running one of its operations."""

    count: int
    generator: Generator
    active: frozenset[int | str]

    def op(self, ctx: Context) -> Next:
        if len(self.active) >= self.count:
            return BUSY, self
        step = ask(self.generator, ctx)
        if step is None:
            return None
        op, rest = step
        return op, ConcurrencyLimit(self.count, rest, _add_if_invoked(self.active, op))

    def update(self, ctx: Context, event: Op) -> Generator:
        updated = tell(self.generator, ctx, event)
        if event.type != "invoke" and event.process in self.active:
            return ConcurrencyLimit(self.count, updated, self.active - {event.process})
        if updated is self.generator:
            return self
        return ConcurrencyLimit(self.count, updated, self.active)


def _add_if_invoked(active: frozenset[int | str], op: Op | Pending) -> frozenset[int | str]:
    if isinstance(op, Pending) or op.type != "invoke":
        return active
    return active | {op.process}
