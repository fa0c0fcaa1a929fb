"""Generators that assign work to particular threads.

>>> from splitbrain.harness.generator.simulate import quick
>>> events = quick(clients(each_thread(Op(f="hello"))), concurrency=2)
>>> sorted((op.process, op.f) for op in events if op.type == "invoke")
[(0, 'hello'), (1, 'hello')]
"""

from __future__ import annotations

import msgspec

from splitbrain.harness.base.errors import SplitbrainError
from splitbrain.harness.generator.choice import Offers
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
    """`reserve(2, a, 3, b, c)`: the first two workers do `a`, the next three `b`, all the others `c`.

    Raises:
        SplitbrainError: when no generator for the others is given.
    """
    if len(parts) % 2 == 0:
        raise SplitbrainError("`reserve` takes pairs of a number and a generator, then one generator for the others.")
    groups: list[Allowed] = []
    first = 0
    for count in parts[:-1:2]:
        assert isinstance(count, int), count
        groups.append(frozenset(range(first, first + count)))
        first += count
    groups.append(_Others(first))
    return Reserve(tuple(groups), (*parts[1:-1:2], parts[-1]))  # type: ignore[arg-type]  # types alternate


def _is_client(thread: Thread) -> bool:
    return isinstance(thread, int)


def _is_nemesis(thread: Thread) -> bool:
    return thread == NEMESIS


class _Others(msgspec.Struct, frozen=True):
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
        return None if step is None else (step[0], OnThreads(self.allowed, step[1]))

    def update(self, ctx: Context, event: Op) -> Generator:
        restricted = ctx.restrict(self.allowed)
        if not restricted.has(ctx.thread(event.process)):
            return self
        generator = self.generator
        after = tell(generator, restricted, event)
        return self if after is generator else OnThreads(self.allowed, after)


class EachThread(msgspec.Struct, frozen=True):
    """See `each_thread`; `begun` holds the state of each copy that has been used."""

    original: Generator
    begun: dict[Thread, Generator]

    def op(self, ctx: Context) -> Next:
        threads = ctx.threads
        free = [thread for thread in threads if ctx.is_free(thread)]
        offers = Offers(len(free))
        for index, thread in enumerate(free):
            before = self.begun.get(thread, self.original)
            offers.add(index, before, ask(before, ctx.restrict(frozenset((thread,)))))
        chosen = offers.pick(ctx)
        begun = {**self.begun, **dict(zip(free, offers.alternatives, strict=True))}
        if chosen is not None:
            return chosen, EachThread(self.original, begun)
        if any(begun.get(thread, self.original) is not None for thread in threads):
            return BUSY, EachThread(self.original, begun)
        return None

    def update(self, ctx: Context, event: Op) -> Generator:
        thread = ctx.thread(event.process)
        before = self.begun.get(thread, self.original)
        after = tell(before, ctx.restrict(frozenset((thread,))), event)
        return self if after is before else EachThread(self.original, {**self.begun, thread: after})


class EachProcess(msgspec.Struct, frozen=True):
    """See `each_process`; `begun` holds each thread's process and the state of its copy."""

    original: Generator
    begun: dict[Thread, tuple[int | str, Generator]]

    def op(self, ctx: Context) -> Next:
        threads = ctx.threads
        free = [thread for thread in threads if ctx.is_free(thread)]
        offers = Offers(len(free))
        for index, thread in enumerate(free):
            before = self._copy_for(thread, ctx.process(thread))
            offers.add(index, before, ask(before, ctx.restrict(frozenset((thread,)))))
        chosen = offers.pick(ctx)
        moved = zip(free, offers.alternatives, strict=True)
        after = EachProcess(self.original, {**self.begun, **{t: (ctx.process(t), copy) for t, copy in moved}})
        if chosen is not None:
            return chosen, after
        # A running operation may still end `info`; then the next process starts from the beginning.
        busy = len(free) < len(threads)
        return (BUSY, after) if busy else None

    def _copy_for(self, thread: Thread, process: int | str) -> Generator:
        owner, copy = self.begun.get(thread, (None, None))
        return copy if owner == process else self.original

    def update(self, ctx: Context, event: Op) -> Generator:
        thread = ctx.thread(event.process)
        before = self._copy_for(thread, event.process)
        after = tell(before, ctx.restrict(frozenset((thread,))), event)
        return self if after is before else EachProcess(self.original, {**self.begun, thread: (event.process, after)})


class Reserve(msgspec.Struct, frozen=True):
    """See `reserve`."""

    groups: tuple[Allowed, ...]
    generators: tuple[Generator, ...]

    def op(self, ctx: Context) -> Next:
        # Ties are weighted by the size of the group.
        offers = Offers(len(self.groups))
        for index, (group, generator) in enumerate(zip(self.groups, self.generators, strict=True)):
            restricted = ctx.restrict(group)
            offers.add(index, generator, ask(generator, restricted), weight=len(restricted.threads))
        chosen = offers.pick(ctx)
        return None if chosen is None else (chosen, Reserve(self.groups, tuple(offers.alternatives)))

    def update(self, ctx: Context, event: Op) -> Generator:
        thread = ctx.thread(event.process)
        for index, group in enumerate(self.groups):
            restricted = ctx.restrict(group)
            if restricted.has(thread):
                before = self.generators[index]
                after = tell(before, restricted, event)
                if after is before:
                    return self
                return Reserve(self.groups, (*self.generators[:index], after, *self.generators[index + 1 :]))
        return self
