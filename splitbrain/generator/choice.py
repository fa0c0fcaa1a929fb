"""Generators that choose between others: the earliest, or one at random.

Ties between equally early operations are broken at random. A pending alternative keeps its new state, such
as a timer that it has started. An alternative whose operation was not chosen keeps its old state and is polled again.

    >>> from splitbrain.generator.simulate import quick
    >>> both = any_(Op(f="later", time=50), Op(f="now"))
    >>> [op.f for op in quick(both, concurrency=1) if op.type == "invoke"]
    ['now', 'later']
"""

from __future__ import annotations

from operator import is_
from typing import Final

import msgspec

from splitbrain.generator.lift import Next, apply_event, next_op
from splitbrain.generator.protocol import BUSY, PENDING, Context, Generator, Pending
from splitbrain.history.op import Op

UNKNOWN_NS: Final = -1
"""Stands for `Pending.until_ns` when that is None. It is less than every time, so it wins in `min`."""


def any_(*generators: Generator) -> Generator:
    """Take each operation from the generator that has the earliest one."""
    return AnyOf(tuple(generators))


def mix(*generators: Generator) -> Generator:
    """Take each operation from a random generator, until all are exhausted."""
    return Mix(tuple(generators))


class Offers:
    """Collects the results of `op` from several generators, and picks the earliest operation.

    Attributes:
        alternatives: The next state of each generator; None if it is exhausted.
    """

    __slots__ = ("_earliest", "_earliest_ns", "_is_any_pending", "_until_ns", "alternatives")

    def __init__(self, count: int) -> None:
        self.alternatives: list[Generator] = [None] * count
        # The operations that are tied for the earliest time: (index, operation, the generator after it).
        self._earliest: list[tuple[int, Op, Generator]] = []
        self._earliest_ns = 0
        self._is_any_pending = False
        self._until_ns: int = BUSY.until_ns or 0  # when the first pending generator must be polled again

    def add(self, index: int, before: Generator, step: Next) -> None:
        """Add the result of one generator's `op`.

        Args:
            index: Its position in `alternatives`.
            before: Its state before the call, which is kept if its operation is not picked.
            step: The result.
        """
        if step is None:
            return
        op, rest = step
        if isinstance(op, Pending):
            self.alternatives[index] = rest
            self._is_any_pending = True
            until_ns = UNKNOWN_NS if op.until_ns is None else op.until_ns
            self._until_ns = min(self._until_ns, until_ns)
            return

        self.alternatives[index] = before
        time_ns = op.time or 0
        if not self._earliest or time_ns < self._earliest_ns:
            self._earliest = [(index, op, rest)]
            self._earliest_ns = time_ns
        elif time_ns == self._earliest_ns:
            self._earliest.append((index, op, rest))

    def pick(self, ctx: Context) -> Op | Pending | None:
        """Return the earliest operation and advance its generator. Otherwise return `Pending`, or None at the end."""
        if not self._earliest:
            return _wait_until(self._until_ns) if self._is_any_pending else None
        if self._is_any_pending and self._earliest_ns > ctx.time_ns:
            # The caller may discard a future operation, and the pending alternatives' new states with it. So return
            # `Pending` instead; the operation is offered again when it is due.
            return _wait_until(min(self._until_ns, self._earliest_ns))
        winner = 0
        if len(self._earliest) > 1:
            winner = int(ctx.random.random() * len(self._earliest))
        index, op, rest = self._earliest[winner]
        self.alternatives[index] = rest
        return op


def _wait_until(until_ns: int) -> Pending:
    return PENDING if until_ns == UNKNOWN_NS else Pending(until_ns)


def _replace_at(generators: tuple[Generator, ...], index: int, generator: Generator) -> tuple[Generator, ...]:
    """Copy a tuple of generators, with another one at `index`."""
    return (*generators[:index], generator, *generators[index + 1 :])


class _Choice(msgspec.Struct, frozen=True):
    """A generator that passes every event to all of its alternatives."""

    generators: tuple[Generator, ...]

    def update(self, ctx: Context, event: Op) -> Generator:
        updated = tuple(apply_event(generator, ctx, event) for generator in self.generators)
        if all(map(is_, updated, self.generators)):
            return self
        return msgspec.structs.replace(self, generators=updated)

    def op(self, ctx: Context) -> Next:
        raise NotImplementedError


class AnyOf(_Choice, frozen=True):
    """See `any_`."""

    def op(self, ctx: Context) -> Next:
        offers = Offers(len(self.generators))
        for index, generator in enumerate(self.generators):
            offers.add(index, generator, next_op(generator, ctx))
        op = offers.pick(ctx)
        if op is None:
            return None
        remaining = tuple(generator for generator in offers.alternatives if generator is not None)
        return op, AnyOf(remaining)


class Mix(_Choice, frozen=True):
    """See `mix`; `chosen` is the index of a generator that was chosen but is still pending."""

    chosen: int | None = None

    def op(self, ctx: Context) -> Next:
        generators = self.generators
        index = self.chosen
        while generators:
            if index is None:
                index = ctx.random.randrange(len(generators))
            step = next_op(generators[index], ctx)
            if step is not None:
                op, rest = step
                chosen = index if isinstance(op, Pending) else None
                return op, Mix(_replace_at(generators, index, rest), chosen)
            # That one is exhausted: drop it and choose another.
            generators = generators[:index] + generators[index + 1 :]
            index = None
        return None
