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
        step = ask(self.generator, ctx) if self.remaining > 0 else None
        if step is None:
            return None
        op, rest = step
        return op, Limit(rest, self.remaining if isinstance(op, Pending) else self.remaining - 1)


class Repeat(Wrapper, frozen=True):
    """See `repeat`."""

    remaining: int | None

    def op(self, ctx: Context) -> Next:
        step = ask(self.generator, ctx) if self.remaining is None or self.remaining > 0 else None
        if step is None:
            return None
        op, rest = step
        if isinstance(op, Pending):
            return op, Repeat(rest, self.remaining)
        return op, self if self.remaining is None else Repeat(self.generator, self.remaining - 1)


class Cycling(Wrapper, frozen=True):
    """See `cycle`; `generator` is the rest of the current round, and `original` starts the next one."""

    original: Generator
    remaining: int | None

    def op(self, ctx: Context) -> Next:
        if self.remaining == 0:
            return None
        step = ask(self.generator, ctx)
        if step is not None:
            return step[0], Cycling(step[1], self.original, self.remaining)
        remaining = None if self.remaining is None else self.remaining - 1
        step = ask(self.original, ctx) if remaining != 0 else None
        return (step[0], Cycling(step[1], self.original, remaining)) if step is not None else None


class ProcessLimit(Wrapper, frozen=True):
    """See `process_limit`; `seen` are the client processes that its threads ran so far."""

    count: int
    seen: frozenset[int | str]

    def op(self, ctx: Context) -> Next:
        # Count the processes of all threads, busy or not: any of them could have been used.
        step = ask(self.generator, ctx)
        if step is None:
            return None
        op, rest = step
        if isinstance(op, Pending):
            return op, ProcessLimit(rest, self.count, self.seen)
        running = {ctx.process(thread) for thread in ctx.threads if isinstance(thread, int)}
        seen = self.seen if running <= self.seen else self.seen | running
        return (op, ProcessLimit(rest, self.count, seen)) if len(seen) <= self.count else None


class UntilOk(msgspec.Struct, frozen=True):
    """See `until_ok`; `active` are the processes whose operation came from here."""

    generator: Generator
    active: frozenset[int | str]
    done: bool = False

    def op(self, ctx: Context) -> Next:
        step = ask(self.generator, ctx) if not self.done else None
        if step is None:
            return None
        op, rest = step
        active = self.active if isinstance(op, Pending) or op.type != "invoke" else self.active | {op.process}
        return op, UntilOk(rest, active)

    def update(self, ctx: Context, event: Op) -> Generator:
        updated = tell(self.generator, ctx, event)
        if event.type == "invoke" or event.process not in self.active:
            return self if updated is self.generator else UntilOk(updated, self.active, self.done)
        return UntilOk(updated, self.active - {event.process}, self.done or event.type == "ok")


class ConcurrencyLimit(msgspec.Struct, frozen=True):
    """See `concurrency_limit`; `active` are the processes whose operation came from here."""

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
        active = self.active if isinstance(op, Pending) or op.type != "invoke" else self.active | {op.process}
        return op, ConcurrencyLimit(self.count, rest, active)

    def update(self, ctx: Context, event: Op) -> Generator:
        updated = tell(self.generator, ctx, event)
        ended = event.type != "invoke" and event.process in self.active
        if updated is self.generator and not ended:
            return self
        return ConcurrencyLimit(self.count, updated, self.active - {event.process} if ended else self.active)
