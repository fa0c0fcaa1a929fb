"""Generators that control when operations start.

The time comes only from the context. A generator stores the time that it has sampled for its next operation, so polling
it again doesn't move that operation.

    >>> from splitbrain.generator.simulate import quick
    >>> [op.time for op in quick(delay(1e-9, [Op(f="a"), Op(f="b"), Op(f="c")]), concurrency=1)[::2]]
    [0, 1, 2]
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import Final

import msgspec
from msgspec.structs import replace

from splitbrain.generator.lift import Next, Wrapper, apply_event, copy_op, next_op
from splitbrain.generator.protocol import BUSY, Context, Generator, Pending
from splitbrain.history.functions import may_write
from splitbrain.history.op import Op

SECOND_NS: Final = 1_000_000_000
RUSH_NS_MAX: Final = 200_000_000
RUSH_FACTOR: Final = 100
LAG_FACTOR: Final = 12
LAG_NS: Final = 300_000_000


def stagger(seconds: float, generator: Generator) -> Generator:
    """Start operations `seconds` apart on average, across all threads. Gaps are uniform from 0 to twice that."""
    return Stagger(generator, round(2 * seconds * SECOND_NS))


def delay(seconds: float, generator: Generator) -> Generator:
    """Start operations exactly `seconds` apart, across all threads. After a stall, they come faster to catch up."""
    return Delay(generator, round(seconds * SECOND_NS))


def rush_at_faults(generator: Generator, lags: Sequence[int] = (), calm: frozenset[int] = frozenset()) -> Generator:
    """Run up to a hundred times as fast while the nemesis injects a fault, for at most 0.2 s.

    At an ordinary rate, a cluster is idle most of the time. Many bugs need an operation that is in flight when the
    fault is injected.

    Args:
        lags: For each planned fault, how many acknowledged writes it waits for. While these come, the generator runs
            twelve times as fast.
        calm: The indexes of the planned faults whose injection gets no rush.
    """
    return Rush(generator, lags, calm)


def sleep(seconds: float) -> Generator:
    """Stay pending for `seconds` after the first call, then end."""
    return Sleep(round(seconds * SECOND_NS))


def time_limit(seconds: float, generator: Generator) -> TimeLimit:
    """End the generator `seconds` after its first call."""
    return TimeLimit(generator, round(seconds * SECOND_NS))


class Stagger(Wrapper, frozen=True):
    """See `stagger`. Gaps are below `spread_ns`; `next_ns` is the earliest time of the next operation, once polled."""

    spread_ns: int
    next_ns: int | None = None

    def op(self, ctx: Context) -> Next:
        step = next_op(self.generator, ctx)
        if step is None:
            return None
        op, rest = step
        earliest_ns = ctx.time_ns if self.next_ns is None else self.next_ns
        if isinstance(op, Pending):
            return op, Stagger(rest, self.spread_ns, earliest_ns)
        begin_ns = max(op.time or 0, earliest_ns)
        if begin_ns != op.time:
            op = copy_op(op, op.process, begin_ns)
        gap_ns = int(ctx.random.random() * self.spread_ns)
        return op, Stagger(rest, self.spread_ns, begin_ns + gap_ns)


class Delay(Wrapper, frozen=True):
    """See `delay`; `next_ns` is the time of the next operation, None before the first."""

    gap_ns: int
    next_ns: int | None = None

    def op(self, ctx: Context) -> Next:
        step = next_op(self.generator, ctx)
        if step is None:
            return None
        op, rest = step
        scheduled_ns = ctx.time_ns if self.next_ns is None else self.next_ns
        if isinstance(op, Pending):
            return op, Delay(rest, self.gap_ns, scheduled_ns)
        begin_ns = max(op.time or 0, scheduled_ns)
        return copy_op(op, op.process, begin_ns), Delay(rest, self.gap_ns, scheduled_ns + self.gap_ns)


class Rush(Wrapper, frozen=True):
    """See `rush_at_faults`. The wrapped generator has its own clock, which runs fast during a rush.

    Attributes:
        since_ns: When the latest rush began or ended.
        ahead_ns: How far the generator's clock was ahead by then.
        rush_ns: For how long it runs fast from then on.
        factor: How fast it runs for that time.
        awaited_writes: How many more writes the faults wait for.
    """

    lags: Sequence[int] = ()
    calm: frozenset[int] = frozenset()
    since_ns: int = 0
    ahead_ns: int = 0
    rush_ns: int = 0
    factor: int = RUSH_FACTOR
    awaited_writes: int = 0

    def op(self, ctx: Context) -> Next:
        step = next_op(self.generator, ctx.at(self._to_own_ns(ctx.time_ns)))
        if step is None:
            return None
        op, rest = step
        after = replace(self, generator=rest)
        if not isinstance(op, Pending):
            begin_ns = max(ctx.time_ns, self._to_real_ns(op.time or 0))
            return copy_op(op, op.process, begin_ns), after
        if op.until_ns is None or op.until_ns == BUSY.until_ns:
            return op, after
        return Pending(self._to_real_ns(op.until_ns)), after

    def update(self, ctx: Context, event: Op) -> Generator:
        own_ns = self._to_own_ns(ctx.time_ns)
        rest = apply_event(self.generator, ctx.at(own_ns), event)
        awaited = self.awaited_writes
        if event.starts:
            # The invocation of a fault begins a rush, and its completion ends it.
            begins = event.type == "invoke" and not (self.calm and event.value["planned"] in self.calm)
            rush_ns, factor = RUSH_NS_MAX if begins else 0, RUSH_FACTOR
            if event.type == "ok" and self.lags:
                awaited = max(awaited, self.lags[event.value["planned"]])
        elif awaited and event.stops and event.type == "invoke" and self.lags[event.value["planned"]]:
            awaited, rush_ns, factor = 0, 0, LAG_FACTOR  # its wait may have timed out
        elif awaited and event.type == "ok" and may_write(event):
            # Each write prolongs the rush a little, so that no requests are wasted on an outage.
            awaited -= 1
            rush_ns, factor = LAG_NS if awaited else 0, LAG_FACTOR
        else:
            return self if rest is self.generator else replace(self, generator=rest)
        return Rush(rest, self.lags, self.calm, ctx.time_ns, own_ns - ctx.time_ns, rush_ns, factor, awaited)

    def _to_own_ns(self, real_ns: int) -> int:
        rushed_ns = min(real_ns - self.since_ns, self.rush_ns)
        return real_ns + self.ahead_ns + rushed_ns * (self.factor - 1)

    def _to_real_ns(self, own_ns: int) -> int:
        """Return the earliest time at which the generator's clock has reached this time."""
        own_elapsed_ns = own_ns - (self.since_ns + self.ahead_ns)
        own_rush_ns = self.rush_ns * self.factor
        if own_elapsed_ns <= own_rush_ns:
            return self.since_ns + math.ceil(own_elapsed_ns / self.factor)
        return self.since_ns + self.rush_ns + (own_elapsed_ns - own_rush_ns)


class Sleep(msgspec.Struct, frozen=True):
    """See `sleep`; `end_ns` is None until it is first polled."""

    length_ns: int
    end_ns: int | None = None

    def op(self, ctx: Context) -> Next:
        end_ns = ctx.time_ns + self.length_ns if self.end_ns is None else self.end_ns
        if ctx.time_ns >= end_ns:
            return None
        return Pending(end_ns), Sleep(self.length_ns, end_ns)

    def update(self, ctx: Context, event: Op) -> Generator:
        return self


class TimeLimit(Wrapper, frozen=True):
    """See `time_limit`; `end_ns` is None until it is first polled."""

    length_ns: int
    end_ns: int | None = None

    def op(self, ctx: Context) -> Next:
        end_ns = ctx.time_ns + self.length_ns if self.end_ns is None else self.end_ns
        if ctx.time_ns >= end_ns:
            return None
        step = next_op(self.generator, ctx)
        if step is None:
            return None
        op, rest = step
        if isinstance(op, Pending):
            if op.until_ns is not None and op.until_ns > end_ns:
                op = Pending(end_ns)  # the result changes at the time limit, so the caller must poll again by then
        elif (op.time or 0) >= end_ns:
            return None
        return op, TimeLimit(rest, self.length_ns, end_ns)
