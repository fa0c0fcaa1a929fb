"""Generators that change, drop or watch what another emits.

>>> from splitbrain.harness.generator.simulate import quick
>>> renamed = f_map({"start": "start-partition"}, Op(f="start"))
>>> quick(renamed, concurrency=1)[0].f
'start-partition'
"""

from __future__ import annotations

from collections.abc import Callable, Mapping

import msgspec

from splitbrain.harness.base.errors import SplitbrainError
from splitbrain.harness.generator.lift import ANY_PROCESS, Next, Wrapper, ask, tell
from splitbrain.harness.generator.protocol import Context, Generator, Pending
from splitbrain.harness.history.op import Op


def map_(change: Callable[[Op], Op], generator: Generator) -> Generator:
    """Apply a pure function to every operation."""
    return Map(generator, change)


def filter_(keep: Callable[[Op], bool], generator: Generator) -> Generator:
    """Keep only the operations that a pure predicate accepts."""
    return Filter(generator, keep)


def f_map(names: Mapping[str, str], generator: Generator) -> Generator:
    """Rename the `f` of operations. The generator receives their events under the original names."""
    original_names = {new: old for old, new in names.items()}
    return FMap(names=dict(names), original_names=original_names, generator=generator)


def on_update(react: Callable[[Generator, Context, Op], Generator], generator: Generator) -> Generator:
    """Handle events with a pure function: `react(generator, ctx, event)` returns the next generator."""
    return OnUpdate(react, generator)


def ignore_updates(generator: Generator) -> Generator:
    """Keep events from a generator that doesn't need them, to save time."""
    return IgnoreUpdates(generator)


def trace(label: str, write_line: Callable[[str], None], generator: Generator) -> Generator:
    """Log every answer and event of a generator, for debugging. Lines begin with `label`, and go to `write_line`."""
    return Tracing(label, write_line, generator)


def validate(generator: Generator) -> Generator:
    """Raise a `SplitbrainError` if the generator emits an operation that cannot be started."""
    return Validate(generator)


class Map(Wrapper, frozen=True):
    """See `map_`."""

    change: Callable[[Op], Op]

    def op(self, ctx: Context) -> Next:
        step = ask(self.generator, ctx)
        if step is None:
            return None
        op, rest = step
        if not isinstance(op, Pending):
            op = self.change(op)
        return op, Map(rest, self.change)


class Filter(Wrapper, frozen=True):
    """See `filter_`."""

    keep: Callable[[Op], bool]

    def op(self, ctx: Context) -> Next:
        rest = self.generator
        while True:
            step = ask(rest, ctx)
            if step is None:
                return None
            op, rest = step
            if isinstance(op, Pending) or self.keep(op):
                return op, Filter(rest, self.keep)


class FMap(msgspec.Struct, frozen=True):
    """See `f_map`; `original_names` is the inverse of `names`."""

    names: dict[str, str]
    original_names: dict[str, str]
    generator: Generator

    def op(self, ctx: Context) -> Next:
        step = ask(self.generator, ctx)
        if step is None:
            return None
        op, rest = step
        if not isinstance(op, Pending):
            op = _rename(op, self.names)
        return op, FMap(self.names, self.original_names, rest)

    def update(self, ctx: Context, event: Op) -> Generator:
        after = tell(self.generator, ctx, _rename(event, self.original_names))
        if after is self.generator:
            return self
        return FMap(self.names, self.original_names, after)


def _rename(op: Op, names: Mapping[str, str]) -> Op:
    if op.f not in names:
        return op
    return msgspec.structs.replace(op, f=names[op.f])


class OnUpdate(msgspec.Struct, frozen=True):
    """See `on_update`."""

    react: Callable[[Generator, Context, Op], Generator]
    generator: Generator

    def op(self, ctx: Context) -> Next:
        step = ask(self.generator, ctx)
        if step is None:
            return None
        op, rest = step
        return op, OnUpdate(self.react, rest)

    def update(self, ctx: Context, event: Op) -> Generator:
        after = self.react(self.generator, ctx, event)
        if after is self.generator:
            return self
        return OnUpdate(self.react, after)


class IgnoreUpdates(msgspec.Struct, frozen=True):
    """See `ignore_updates`."""

    generator: Generator

    def op(self, ctx: Context) -> Next:
        step = ask(self.generator, ctx)
        if step is None:
            return None
        op, rest = step
        return op, IgnoreUpdates(rest)

    def update(self, ctx: Context, event: Op) -> Generator:
        return self


class Tracing(msgspec.Struct, frozen=True):
    """See `trace`."""

    label: str
    write_line: Callable[[str], None]
    generator: Generator

    def op(self, ctx: Context) -> Next:
        step = ask(self.generator, ctx)
        prefix = f"{self.label} at {ctx.time_ns} ns, free {ctx.free}"
        if step is None:
            self.write_line(f"{prefix}: exhausted")
            return None
        op, rest = step
        self.write_line(f"{prefix}: {op}")
        return op, Tracing(self.label, self.write_line, rest)

    def update(self, ctx: Context, event: Op) -> Generator:
        self.write_line(f"{self.label} at {ctx.time_ns} ns hears {event}")
        return Tracing(self.label, self.write_line, tell(self.generator, ctx, event))


class Validate(Wrapper, frozen=True):
    """See `validate`."""

    def op(self, ctx: Context) -> Next:
        step = ask(self.generator, ctx)
        if step is None:
            return None
        op, rest = step
        if isinstance(op, Op):
            problem = _find_problem(op, ctx)
            if problem:
                raise SplitbrainError(f"A generator emitted {op}, but {problem}.")
        return op, Validate(rest)


def _find_problem(op: Op, ctx: Context) -> str:
    if op.time is None or op.time < ctx.time_ns:
        return f"it is {ctx.time_ns} ns now, and nothing can begin in the past"
    if op.type == "info":
        return ""
    if op.type != "invoke":
        return "only invocations can be emitted, and `info` events that are only recorded"
    if op.process == ANY_PROCESS:
        return "it has no process"
    thread = ctx.thread(op.process)
    if not ctx.has(thread):
        return f"the threads are {ctx.threads}"
    if ctx.process(thread) != op.process:
        return f"that thread runs the process {ctx.process(thread)} now"
    if not ctx.is_free(thread):
        return "that process is busy"
    return ""
