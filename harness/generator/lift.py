"""Lets plain data, such as `[Op(f="write", value=1), Op(f="read")]`, serve as a generator.

`lift` turns every form of `protocol.Generator` into a `Step`. Combinators call their children through `ask` and `tell`,
which accept all forms.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, TypeAlias, cast

import msgspec

from splitbrain.harness.base.errors import SplitbrainError
from splitbrain.harness.generator.protocol import BUSY, Context, Generator, Pending, Step
from splitbrain.harness.history.op import Op

Next: TypeAlias = tuple[Op | Pending, Generator] | None
"""What `Step.op` answers."""


def lift(generator: Generator) -> Step | None:
    """Convert any form of generator to a `Step`; None stays None.

    Raises:
        SplitbrainError: The value is not a generator.
    """
    if generator is None or hasattr(generator, "op"):
        return cast("Step | None", generator)
    if isinstance(generator, Op):
        return Template(generator)
    if callable(generator):
        return FunctionCalls(generator)
    if isinstance(generator, Sequence) and not isinstance(generator, str | bytes):
        return Concat(generator) if generator else None
    raise SplitbrainError(
        f"A generator was wanted (an Op, a function of the context, a sequence, or None), but {_short_repr(generator)} "
        "was found."
    )


def ask(generator: Generator, ctx: Context) -> Next:
    """Call `op` on any form of generator."""
    if type(generator) is Op:
        return emit(generator, ctx)
    op = getattr(generator, "op", None)  # avoids `lift`, since this is the hottest path of a run
    if op is None:
        current = lift(generator)
        return None if current is None else current.op(ctx)
    return op(ctx)  # type: ignore[no-any-return]  # `getattr` returns Any


def tell(generator: Generator, ctx: Context, event: Op) -> Generator:
    """Call `update` on any form of generator. Returns the same object if nothing changed.

    Args:
        generator: The generator to update.
        ctx: The context after the event.
        event: An invocation or completion.
    """
    if generator is None or type(generator) is Op:
        return generator  # a template ignores events
    update = getattr(generator, "update", None)
    if update is not None:
        return update(ctx, event)  # type: ignore[no-any-return]
    current = lift(generator)
    after = None if current is None else current.update(ctx, event)
    return generator if after is current else after


def emit(template: Op, ctx: Context) -> Next:
    """Fill in a template's process and time. It is pending while its process, or else every thread, is busy."""
    process = template.process
    if template.type == "invoke":
        if process == -1:
            thread = ctx.free_thread()
            if thread is None:
                return BUSY, template
            process = ctx.process(thread)
        elif ctx.process(ctx.thread(process)) != process:
            return None  # that process is retired, so the operation can never start
        elif not ctx.is_free(ctx.thread(process)):
            return BUSY, template
    return at(template, process, max(template.time or 0, ctx.time_ns)), None


def at(op: Op, process: int | str, time_ns: int) -> Op:
    """Copy `op` with another `process` and `time_ns`."""
    return Op(op.index, time_ns, process, op.type, op.f, op.key, op.value, op.node, op.session, op.version, op.error)


def _short_repr(value: Any) -> str:
    text = repr(value)
    return text if len(text) <= 60 else text[:57] + "..."


class Wrapper(msgspec.Struct, frozen=True):
    """The base of combinators that wrap one generator and pass every event to it."""

    generator: Generator

    def op(self, ctx: Context) -> Next:
        raise NotImplementedError

    def update(self, ctx: Context, event: Op) -> Generator:
        after = tell(self.generator, ctx, event)
        return self if after is self.generator else msgspec.structs.replace(self, generator=after)


class Template(msgspec.Struct, frozen=True):
    """Emits one operation, once; see `emit`."""

    template: Op

    def op(self, ctx: Context) -> Next:
        return emit(self.template, ctx)

    def update(self, ctx: Context, event: Op) -> Generator:
        return self


class FunctionCalls(msgspec.Struct, frozen=True):
    """A function of the context, called again each time what it returned is exhausted, until it returns None."""

    function: Callable[[Context], Generator]
    current: Step | None = None

    def op(self, ctx: Context) -> Next:
        step = ask(self.current, ctx)
        if step is None:
            fresh = lift(self.function(ctx))
            step = fresh.op(ctx) if fresh is not None else None
            if step is None:
                return None  # an empty generator counts as None, or this would loop forever
        op, rest = step
        return op, FunctionCalls(self.function, lift(rest))

    def update(self, ctx: Context, event: Op) -> Generator:
        if self.current is None:
            return self
        updated = self.current.update(ctx, event)
        return self if updated is self.current else FunctionCalls(self.function, lift(updated))


class Concat(msgspec.Struct, frozen=True):
    """Runs generators in sequence, without waiting for running operations in between."""

    generators: Sequence[Generator]
    position: int = 0
    current: Generator = None
    """The rest of `generators[position]`; only valid if `touched` is set."""
    touched: bool = False

    def op(self, ctx: Context) -> Next:
        position = self.position
        current = self._head()
        while True:
            step = current.op(ctx) if current is not None else None
            if step is not None:
                return step[0], self._rest(position, step[1])
            position += 1
            if position >= len(self.generators):
                return None
            current = lift(self.generators[position])

    def _head(self) -> Step | None:
        return lift(self.current if self.touched else self.generators[self.position])

    def _rest(self, position: int, rest: Generator) -> Generator:
        if rest is not None:
            return Concat(self.generators, position, rest, True)
        return Concat(self.generators, position + 1) if position + 1 < len(self.generators) else None

    def update(self, ctx: Context, event: Op) -> Generator:
        head = self._head()
        updated = head.update(ctx, event) if head is not None else None
        return self if updated is head else Concat(self.generators, self.position, updated, True)
