"""Generators that assign work to particular threads.

>>> from splitbrain.harness.generator.simulate import quick
>>> events = quick(clients(each_thread(Op(f="hello"))), concurrency=2)
>>> sorted((op.process, op.f) for op in events if op.type == "invoke")
[(0, 'hello'), (1, 'hello')]
"""

from __future__ import annotations

import msgspec

from splitbrain.harness.base.errors import SplitbrainError
from splitbrain.harness.generator.choice import Offers, replace_at
from splitbrain.harness.generator.lift import Next, ask, tell
from splitbrain.harness.generator.protocol import BUSY, Allowed, Context, Generator
from splitbrain.harness.history.op import NEMESIS, Op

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


def each_thread(generator: Generator) -> Generator:
    """Run an independent copy of the generator on each thread."""
    return EachThread(generator, {})


def each_process(generator: Generator) -> Generator:
    """Run an independent copy of the generator for each process, including those that replace retired ones."""
    return EachProcess(generator, {})


def reserve(*parts: int | Generator) -> Generator:
    """Divide the threads among generators.

    With `reserve(2, a, 3, b, c)`, the first two workers run `a`, the next three run `b`, and all other threads run `c`.

    Raises:
        SplitbrainError: The generator for the other threads is missing.
    """
    if len(parts) % 2 == 0:
        raise SplitbrainError("`reserve` takes pairs of a number and a generator, then one generator for the others.")
    groups: list[Allowed] = []
    first = 0
    for count in parts[:-1:2]:
        assert isinstance(count, int), count
        groups.append(frozenset(range(first, first + count)))
        first += count
    groups.append(_OtherThreads(first))
    generators = (*parts[1:-1:2], parts[-1])
    return Reserve(tuple(groups), generators)  # type: ignore[arg-type]  # types alternate


def _is_client(thread: Thread) -> bool:
    return isinstance(thread, int)


def _is_nemesis(thread: Thread) -> bool:
    return thread == NEMESIS


class _OtherThreads(msgspec.Struct, frozen=True):
    """Selects the nemesis and the workers from `first` on. It is hashable, so its mask is cached."""

    first: int

    def __call__(self, thread: Thread) -> bool:
        return not isinstance(thread, int) or thread >= self.first


class OnThreads(msgspec.Struct, frozen=True):
    """See `on_threads`."""

    allowed: Allowed
    generator: Generator

    def op(self, ctx: Context) -> Next:
        step = ask(self.generator, ctx.restrict(self.allowed))
        if step is None:
            return None
        op, rest = step
        return op, OnThreads(self.allowed, rest)

    def update(self, ctx: Context, event: Op) -> Generator:
        restricted = ctx.restrict(self.allowed)
        if not restricted.has(ctx.thread(event.process)):
            return self
        after = tell(self.generator, restricted, event)
        if after is self.generator:
            return self
        return OnThreads(self.allowed, after)


def _restrict_to(ctx: Context, thread: Thread) -> Context:
    return ctx.restrict(frozenset((thread,)))


class EachThread(msgspec.Struct, frozen=True):
    """See `each_thread`; `copies` holds the state of each copy that has been used."""

    original: Generator
    copies: dict[Thread, Generator]

    def op(self, ctx: Context) -> Next:
        threads = ctx.threads
        free = [thread for thread in threads if ctx.is_free(thread)]
        offers = Offers(len(free))
        for index, thread in enumerate(free):
            copy = self.copies.get(thread, self.original)
            offers.add(index, copy, ask(copy, _restrict_to(ctx, thread)))
        op = offers.pick(ctx)

        copies = dict(self.copies)
        copies.update(zip(free, offers.alternatives, strict=True))
        if op is not None:
            return op, EachThread(self.original, copies)
        # The copies of the free threads are exhausted, but a busy thread's copy may have more.
        if any(copies.get(thread, self.original) is not None for thread in threads):
            return BUSY, EachThread(self.original, copies)
        return None

    def update(self, ctx: Context, event: Op) -> Generator:
        thread = ctx.thread(event.process)
        before = self.copies.get(thread, self.original)
        after = tell(before, _restrict_to(ctx, thread), event)
        if after is before:
            return self
        return EachThread(self.original, {**self.copies, thread: after})


class EachProcess(msgspec.Struct, frozen=True):
    """See `each_process`; `copies` holds each thread's process and the state of its copy."""

    original: Generator
    copies: dict[Thread, tuple[int | str, Generator]]

    def op(self, ctx: Context) -> Next:
        threads = ctx.threads
        free = [thread for thread in threads if ctx.is_free(thread)]
        offers = Offers(len(free))
        for index, thread in enumerate(free):
            copy = self._get_copy(thread, ctx.process(thread))
            offers.add(index, copy, ask(copy, _restrict_to(ctx, thread)))
        op = offers.pick(ctx)

        copies = dict(self.copies)
        for thread, copy in zip(free, offers.alternatives, strict=True):
            copies[thread] = (ctx.process(thread), copy)
        if op is not None:
            return op, EachProcess(self.original, copies)
        # A running operation may still end `info`; then the next process starts from the beginning.
        if len(free) < len(threads):
            return BUSY, EachProcess(self.original, copies)
        return None

    def update(self, ctx: Context, event: Op) -> Generator:
        thread = ctx.thread(event.process)
        before = self._get_copy(thread, event.process)
        after = tell(before, _restrict_to(ctx, thread), event)
        if after is before:
            return self
        return EachProcess(self.original, {**self.copies, thread: (event.process, after)})

    def _get_copy(self, thread: Thread, process: int | str) -> Generator:
        owner, copy = self.copies.get(thread, (None, None))
        return copy if owner == process else self.original


class Reserve(msgspec.Struct, frozen=True):
    """See `reserve`; `generators[i]` runs on the threads `groups[i]`."""

    groups: tuple[Allowed, ...]
    generators: tuple[Generator, ...]

    def op(self, ctx: Context) -> Next:
        # Ties are weighted by the size of the group.
        offers = Offers(len(self.groups))
        for index, (group, generator) in enumerate(zip(self.groups, self.generators, strict=True)):
            restricted = ctx.restrict(group)
            offers.add(index, generator, ask(generator, restricted), weight=len(restricted.threads))
        op = offers.pick(ctx)
        if op is None:
            return None
        return op, Reserve(self.groups, tuple(offers.alternatives))

    def update(self, ctx: Context, event: Op) -> Generator:
        thread = ctx.thread(event.process)
        for index, group in enumerate(self.groups):
            restricted = ctx.restrict(group)
            if restricted.has(thread):
                before = self.generators[index]
                after = tell(before, restricted, event)
                if after is before:
                    return self
                return Reserve(self.groups, replace_at(self.generators, index, after))
        return self
