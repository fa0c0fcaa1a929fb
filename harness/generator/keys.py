"""Turns a generator for one object into a generator for many keys.

>>> from splitbrain.harness.generator.simulate import quick
>>> work = sequential_keys("xy", lambda key: [Op(f="write", value=1), Op(f="read")])
>>> [(op.f, op.key) for op in quick(work, concurrency=1) if op.type == "invoke"]
[('write', 'x'), ('read', 'x'), ('write', 'y'), ('read', 'y')]
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

import msgspec

from splitbrain.harness.base.errors import SplitbrainError
from splitbrain.harness.generator.choice import Offers, replace_at
from splitbrain.harness.generator.lift import Next, ask, tell
from splitbrain.harness.generator.protocol import BUSY, Context, Generator
from splitbrain.harness.generator.transform import map_
from splitbrain.harness.history.op import Op


def sequential_keys(keys: Sequence[Any], make: Callable[[Any], Generator]) -> Generator:
    """Run `make(key)` on all threads, for one key after another. `keys` may be a large `range`."""
    return SequentialKeys(keys, make)


def concurrent_keys(threads_per_key: int, keys: Sequence[Any], make: Callable[[Any], Generator]) -> Generator:
    """Run several keys at once, each on its own group of workers. A group that finishes takes the next key.

    Args:
        threads_per_key: The size of a group. Workers that don't fill a group stay idle.
        keys: In order; may be a large `range`.
        make: Creates the generator for a key.

    Raises:
        SplitbrainError: At the first operation, if there are too few workers for one group.
    """
    return ConcurrentKeys(threads_per_key, keys, make)


def _with_key(key: Any, generator: Generator) -> Generator:
    return map_(lambda op: msgspec.structs.replace(op, key=key), generator)


class SequentialKeys(msgspec.Struct, frozen=True):
    """See `sequential_keys`; `current` is what is left for `keys[position]`, once `begun`."""

    keys: Sequence[Any]
    make: Callable[[Any], Generator]
    position: int = 0
    current: Generator = None
    begun: bool = False

    def op(self, ctx: Context) -> Next:
        for position in range(self.position, len(self.keys)):
            if self.begun and position == self.position:
                current = self.current
            else:
                key = self.keys[position]
                current = _with_key(key, self.make(key))
            step = ask(current, ctx)
            if step is not None:
                op, rest = step
                return op, SequentialKeys(self.keys, self.make, position, rest, begun=True)
        return None

    def update(self, ctx: Context, event: Op) -> Generator:
        after = tell(self.current, ctx, event)
        if after is self.current:
            return self
        return SequentialKeys(self.keys, self.make, self.position, after, self.begun)


class ConcurrentKeys(msgspec.Struct, frozen=True):
    """See `concurrent_keys`. Group i runs `groups[i]` on `threads[i]`; `taken` counts the keys given out so far."""

    threads_per_key: int
    keys: Sequence[Any]
    make: Callable[[Any], Generator]
    groups: tuple[Generator, ...] = ()
    taken: int = 0
    threads: tuple[frozenset[int | str], ...] = ()

    def op(self, ctx: Context) -> Next:
        threads = self.threads or self._group_threads(ctx)
        groups = self.groups or (None,) * len(threads)
        taken = self.taken
        offers = Offers(len(groups))
        for index, generator in enumerate(groups):
            restricted = ctx.restrict(threads[index])
            step = ask(generator, restricted)
            # A group moves on only when its last operations have ended, or the next key's generator would receive
            # their events.
            while step is None and taken < len(self.keys) and restricted.all_free():
                key = self.keys[taken]
                taken += 1
                generator = _with_key(key, self.make(key))
                step = ask(generator, restricted)
            if step is None and taken < len(self.keys):
                step = BUSY, None
            offers.add(index, generator, step)
        op = offers.pick(ctx)
        if op is None:
            return None
        return op, msgspec.structs.replace(self, groups=tuple(offers.alternatives), taken=taken, threads=threads)

    def _group_threads(self, ctx: Context) -> tuple[frozenset[int | str], ...]:
        workers = [thread for thread in ctx.threads if isinstance(thread, int)]
        size = self.threads_per_key
        if len(workers) < size:
            raise SplitbrainError(
                f"Each key needs {size} workers, but there are {len(workers)}: raise the concurrency."
            )
        group_count = len(workers) // size
        return tuple(frozenset(workers[index * size : (index + 1) * size]) for index in range(group_count))

    def update(self, ctx: Context, event: Op) -> Generator:
        thread = ctx.thread(event.process)
        index = next((index for index, group in enumerate(self.threads) if thread in group), None)
        if index is None:
            return self
        after = tell(self.groups[index], ctx.restrict(self.threads[index]), event)
        if after is self.groups[index]:
            return self
        return msgspec.structs.replace(self, groups=replace_at(self.groups, index, after))
