"""Generators that choose between others: the earliest, at random, in turn, or by the time.

Ties between equally early operations are broken at random, by weight. A pending alternative keeps its new state, such
as a timer that it has started. An alternative whose operation was not chosen keeps its old state and is asked again.

    >>> from splitbrain.harness.generator.simulate import quick
    >>> both = flip_flop([Op(f="a"), Op(f="a")], [Op(f="b")])
    >>> [op.f for op in quick(both, concurrency=1) if op.type == "invoke"]
    ['a', 'b', 'a']
"""

from __future__ import annotations

from operator import is_
from typing import Final

import msgspec

from splitbrain.harness.generator.lift import Next, ask, tell
from splitbrain.harness.generator.protocol import BUSY, PENDING, Context, Generator, Pending
from splitbrain.harness.generator.timing import SECOND_NS
from splitbrain.harness.history.op import Op

UNKNOWN_NS: Final = -1
"""Stands for `Pending.until_ns` when that is None. It is less than every time, so it wins in `min`."""


def any_(*generators: Generator) -> Generator:
    """Take each operation from the generator that has the earliest one."""
    return AnyOf(tuple(generators))


def mix(*generators: Generator) -> Generator:
    """Take each operation from a random generator, until all are exhausted."""
    return Mix(tuple(generators))


def flip_flop(*generators: Generator) -> Generator:
    """Take one operation from each generator in turn, until one is exhausted."""
    return FlipFlop(tuple(generators))


def cycle_times(*parts: float | Generator) -> Generator:
    """Switch between generators by time, until the current one is exhausted.

    `cycle_times(5, a, 10, b)` runs `a` for five seconds and `b` for ten, then resumes `a`, and so on.
    """
    periods = tuple(round(float(part) * SECOND_NS) for part in parts[::2])  # type: ignore[arg-type]  # types alternate
    return CycleTimes(tuple(parts[1::2]), periods)  # type: ignore[arg-type]


class Offers:
    """Collects the answers of several generators, and picks the earliest operation.

    Attributes:
        alternatives: The next state of each generator; None if it is exhausted.
    """

    __slots__ = ("_best", "_until_ns", "_waiting", "_weights", "alternatives")

    def __init__(self, count: int) -> None:
        self.alternatives: list[Generator] = [None] * count
        self._best: list[tuple[int, Op, Generator]] = []
        self._weights: list[int] = []
        self._waiting = False
        self._until_ns: int = BUSY.until_ns or 0

    def add(self, index: int, before: Generator, step: Next, weight: int = 1) -> None:
        """Add one generator's answer.

        Args:
            index: Its position in `alternatives`.
            before: Its state before it was asked, which is kept if its operation is not picked.
            step: Its answer.
            weight: Its relative chance of winning a tie.
        """
        if step is None:
            return
        answer, rest = step
        if isinstance(answer, Pending):
            self.alternatives[index] = rest
            self._waiting = True
            self._until_ns = min(self._until_ns, UNKNOWN_NS if answer.until_ns is None else answer.until_ns)
            return
        self.alternatives[index] = before
        time = answer.time or 0
        if self._best and time > (self._best[0][1].time or 0):
            return
        if self._best and time < (self._best[0][1].time or 0):
            self._best = []
            self._weights = []
        self._best.append((index, answer, rest))
        self._weights.append(weight)

    def pick(self, ctx: Context) -> Op | Pending | None:
        """Return the earliest operation and advance its generator. Otherwise return `Pending`, or None at the end."""
        if not self._best:
            return self._wait(self._until_ns) if self._waiting else None
        soonest_ns = self._best[0][1].time or 0
        if self._waiting and soonest_ns > ctx.time_ns:
            # The caller may discard a future operation, and the pending alternatives' new states with it. So return
            # `Pending` instead; the operation is offered again when it is due.
            return self._wait(min(self._until_ns, soonest_ns))
        index, op, rest = self._break_tie(ctx)
        self.alternatives[index] = rest
        return op

    @staticmethod
    def _wait(until_ns: int) -> Pending:
        return PENDING if until_ns == UNKNOWN_NS else Pending(until_ns)

    def _break_tie(self, ctx: Context) -> tuple[int, Op, Generator]:
        if len(self._best) == 1:
            return self._best[0]
        point = ctx.random.random() * sum(self._weights)
        for offer, weight in zip(self._best, self._weights, strict=True):
            point -= weight
            if point < 0:
                return offer
        return self._best[-1]


class _Choice(msgspec.Struct, frozen=True):
    """A generator that passes every event to all of its alternatives."""

    generators: tuple[Generator, ...]

    def update(self, ctx: Context, event: Op) -> Generator:
        after = tuple(tell(generator, ctx, event) for generator in self.generators)
        unchanged = all(map(is_, after, self.generators))
        return self if unchanged else msgspec.structs.replace(self, generators=after)

    def op(self, ctx: Context) -> Next:
        raise NotImplementedError


class AnyOf(_Choice, frozen=True):
    """See `any_`."""

    def op(self, ctx: Context) -> Next:
        offers = Offers(len(self.generators))
        for index, generator in enumerate(self.generators):
            offers.add(index, generator, ask(generator, ctx))
        chosen = offers.pick(ctx)
        remaining = tuple(generator for generator in offers.alternatives if generator is not None)
        return None if chosen is None else (chosen, AnyOf(remaining))


class Mix(_Choice, frozen=True):
    """See `mix`; `chosen` is the index of a generator that was drawn but is still pending."""

    chosen: int | None = None

    def op(self, ctx: Context) -> Next:
        generators = self.generators
        chosen = self.chosen
        while generators:
            index = ctx.random.randrange(len(generators)) if chosen is None else chosen
            step = ask(generators[index], ctx)
            if step is not None:
                after = (*generators[:index], step[1], *generators[index + 1 :])
                return step[0], Mix(after, index if isinstance(step[0], Pending) else None)
            generators = generators[:index] + generators[index + 1 :]
            chosen = None
        return None


class FlipFlop(_Choice, frozen=True):
    """See `flip_flop`; `turn` is the index of the next generator."""

    turn: int = 0

    def op(self, ctx: Context) -> Next:
        turn = self.turn
        step = ask(self.generators[turn], ctx)
        if step is None:
            return None
        following = turn if isinstance(step[0], Pending) else (turn + 1) % len(self.generators)
        return step[0], FlipFlop((*self.generators[:turn], step[1], *self.generators[turn + 1 :]), following)


class CycleTimes(_Choice, frozen=True):
    """See `cycle_times`; `began_ns` is when it was first asked."""

    periods_ns: tuple[int, ...]
    began_ns: int | None = None

    def op(self, ctx: Context) -> Next:
        # An operation that would begin after the current period waits for its generator's next period.
        began_ns = ctx.time_ns if self.began_ns is None else self.began_ns
        index, ends_ns = self._current_period(ctx.time_ns - began_ns)
        ends_ns += began_ns
        step = ask(self.generators[index], ctx)
        if step is None:
            return None
        answer, rest = step
        if isinstance(answer, Op) and (answer.time or 0) >= ends_ns:
            return Pending(ends_ns), CycleTimes(self.generators, self.periods_ns, began_ns)
        after = (*self.generators[:index], rest, *self.generators[index + 1 :])
        if isinstance(answer, Pending) and answer.until_ns is not None:
            answer = Pending(min(answer.until_ns, ends_ns))
        return answer, CycleTimes(after, self.periods_ns, began_ns)

    def _current_period(self, elapsed_ns: int) -> tuple[int, int]:
        """Return the index of the current generator, and the end of its period."""
        rounds, within_ns = divmod(elapsed_ns, sum(self.periods_ns))
        ends_ns = 0
        for index, period_ns in enumerate(self.periods_ns):
            ends_ns += period_ns
            if within_ns < ends_ns:
                return index, rounds * sum(self.periods_ns) + ends_ns
        raise AssertionError("a remainder is less than the sum")
