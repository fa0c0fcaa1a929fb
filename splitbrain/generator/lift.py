"""Lets plain data, such as `[Op(f="write", value=1), Op(f="read")]`, serve as a generator.

`lift` turns every form of `protocol.Generator` into a `Step`. Combinators call their children through `next_op` and
`apply_event`, which accept all forms.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, Final, TypeAlias, cast

import msgspec

from splitbrain.base.errors import SplitbrainError
from splitbrain.generator.protocol import BUSY, Context, Generator, Pending, Step
from splitbrain.history.op import Op

Next: TypeAlias = tuple[Op | Pending, Generator] | None
"""The return type of `Step.op`."""

ANY_PROCESS: Final = -1
"""The default of `Op.process`. In a template, it lets any free thread take the operation."""
_REPR_MAX: Final = 60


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
        f"Expected a generator (an Op, a function of the context, a sequence, or None), but {_short_repr(generator)} "
        "was found."
    )


def next_op(generator: Generator, ctx: Context) -> Next:
    """Call `op` on any form of generator. This is the hottest path of a run, so the common forms bypass `lift`."""
    if type(generator) is Op:
        return emit(generator, ctx)
    op_method = getattr(generator, "op", None)
    if op_method is not None:
        return op_method(ctx)  # type: ignore[no-any-return]  # `getattr` returns Any
    lifted = lift(generator)
    if lifted is None:
        return None
    return lifted.op(ctx)


def apply_event(generator: Generator, ctx: Context, event: Op) -> Generator:
    """Call `update` on any form of generator, with the context after the event.

    Returns:
        The same object if nothing changed, so that callers can skip copying themselves.
    """
    if generator is None or type(generator) is Op:
        return generator  # a template ignores events
    update_method = getattr(generator, "update", None)
    if update_method is not None:
        return update_method(ctx, event)  # type: ignore[no-any-return]
    lifted = lift(generator)
    if lifted is None:
        return generator
    updated = lifted.update(ctx, event)
    return generator if updated is lifted else updated


def emit(template: Op, ctx: Context) -> Next:
    """Fill in a template's process and time. It is pending while its process, or else every thread, is busy."""
    process = template.process
    if template.type == "invoke":
        if process == ANY_PROCESS:
            thread = ctx.free_thread()
            if thread is None:
                return BUSY, template
            process = ctx.process(thread)
        elif ctx.process(ctx.thread(process)) != process:
            return None  # that process is retired, so the operation can never start
        elif not ctx.is_free(ctx.thread(process)):
            return BUSY, template
    time_ns = max(template.time or 0, ctx.time_ns)
    return copy_op(template, process, time_ns), None


def copy_op(op: Op, process: int | str, time_ns: int) -> Op:
    """Copy an operation with another process and time."""
    return Op(op.index, time_ns, process, op.type, op.f, op.key, op.value, op.node, op.session, op.version, op.error)


def _short_repr(value: Any) -> str:
    text = repr(value)
    if len(text) <= _REPR_MAX:
        return text
    return text[: _REPR_MAX - len("...")] + "..."


class Wrapper(msgspec.Struct, frozen=True):
    """The base of combinators that wrap one generator and pass every event to it."""

    generator: Generator

    def op(self, ctx: Context) -> Next:
        raise NotImplementedError

    def update(self, ctx: Context, event: Op) -> Generator:
        after = apply_event(self.generator, ctx, event)
        if after is self.generator:
            return self
        return msgspec.structs.replace(self, generator=after)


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
        step = next_op(self.current, ctx)
        if step is None:
            step = next_op(self.function(ctx), ctx)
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
    """Runs generators in sequence, without waiting for operations in flight in between.

    Attributes:
        position: The index of the generator whose turn it is.
        current: What is left of that generator, once `has_begun` is set.
    """

    generators: Sequence[Generator]
    position: int = 0
    current: Generator = None
    has_begun: bool = False

    def op(self, ctx: Context) -> Next:
        position = self.position
        step = next_op(self._get_current(), ctx)
        while step is None:
            position += 1
            if position >= len(self.generators):
                return None
            step = next_op(self.generators[position], ctx)

        op, rest = step
        if rest is not None:
            return op, Concat(self.generators, position, rest, has_begun=True)
        if position + 1 < len(self.generators):
            return op, Concat(self.generators, position + 1)
        return op, None

    def update(self, ctx: Context, event: Op) -> Generator:
        current = self._get_current()
        updated = apply_event(current, ctx, event)
        if updated is current:
            return self
        return Concat(self.generators, self.position, updated, has_begun=True)

    def _get_current(self) -> Generator:
        return self.current if self.has_begun else self.generators[self.position]
