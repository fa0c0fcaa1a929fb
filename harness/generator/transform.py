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
from splitbrain.harness.generator.lift import Next, Wrapper, ask, tell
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
    return FMap(dict(names), {new: old for old, new in names.items()}, generator)


def on_update(react: Callable[[Generator, Context, Op], Generator], generator: Generator) -> Generator:
    """Handle events with a pure function: `react(generator, ctx, event)` returns the next generator."""
    return OnUpdate(react, generator)


def ignore_updates(generator: Generator) -> Generator:
    """Keep events from a generator that doesn't need them, to save time."""
    return IgnoreUpdates(generator)


def trace(label: str, write_line: Callable[[str], None], generator: Generator) -> Generator:
    """Log every answer and event of a generator, for debugging.

    Args:
        label: Begins each line.
        write_line: Receives the lines; for example `print`.
        generator: The generator to trace.
    """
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
        answer, rest = step
        return answer if isinstance(answer, Pending) else self.change(answer), Map(rest, self.change)


class Filter(Wrapper, frozen=True):
    """See `filter_`."""

    keep: Callable[[Op], bool]

    def op(self, ctx: Context) -> Next:
        step = ask(self.generator, ctx)
        while step is not None and isinstance(step[0], Op) and not self.keep(step[0]):
            step = ask(step[1], ctx)
        return None if step is None else (step[0], Filter(step[1], self.keep))


class FMap(msgspec.Struct, frozen=True):
    """See `f_map`."""

    names: dict[str, str]
    back: dict[str, str]
    generator: Generator

    def op(self, ctx: Context) -> Next:
        step = ask(self.generator, ctx)
        if step is None:
            return None
        answer, rest = step
        renamed = answer if isinstance(answer, Pending) else _rename(answer, self.names)
        return renamed, FMap(self.names, self.back, rest)

    def update(self, ctx: Context, event: Op) -> Generator:
        after = tell(self.generator, ctx, _rename(event, self.back))
        return self if after is self.generator else FMap(self.names, self.back, after)


def _rename(op: Op, names: Mapping[str, str]) -> Op:
    return msgspec.structs.replace(op, f=names[op.f]) if op.f in names else op


class OnUpdate(msgspec.Struct, frozen=True):
    """See `on_update`."""

    react: Callable[[Generator, Context, Op], Generator]
    generator: Generator

    def op(self, ctx: Context) -> Next:
        step = ask(self.generator, ctx)
        return None if step is None else (step[0], OnUpdate(self.react, step[1]))

    def update(self, ctx: Context, event: Op) -> Generator:
        after = self.react(self.generator, ctx, event)
        return self if after is self.generator else OnUpdate(self.react, after)


class IgnoreUpdates(msgspec.Struct, frozen=True):
    """See `ignore_updates`."""

    generator: Generator

    def op(self, ctx: Context) -> Next:
        step = ask(self.generator, ctx)
        return None if step is None else (step[0], IgnoreUpdates(step[1]))

    def update(self, ctx: Context, event: Op) -> Generator:
        return self


class Tracing(msgspec.Struct, frozen=True):
    """See `trace`."""

    label: str
    write_line: Callable[[str], None]
    generator: Generator

    def op(self, ctx: Context) -> Next:
        step = ask(self.generator, ctx)
        answer = "exhausted" if step is None else step[0]
        self.write_line(f"{self.label} at {ctx.time_ns} ns, free {ctx.free}: {answer}")
        return None if step is None else (step[0], Tracing(self.label, self.write_line, step[1]))

    def update(self, ctx: Context, event: Op) -> Generator:
        self.write_line(f"{self.label} at {ctx.time_ns} ns hears {event}")
        return Tracing(self.label, self.write_line, tell(self.generator, ctx, event))


class Validate(Wrapper, frozen=True):
    """See `validate`."""

    def op(self, ctx: Context) -> Next:
        step = ask(self.generator, ctx)
        if step is None:
            return None
        problem = _find_problem(step[0], ctx) if isinstance(step[0], Op) else ""
        if problem:
            raise SplitbrainError(f"A generator emitted {step[0]}, but {problem}.")
        return step[0], Validate(step[1])


def _find_problem(op: Op, ctx: Context) -> str:
    if op.time is None or op.time < ctx.time_ns:
        return f"it is {ctx.time_ns} ns now, and nothing can begin in the past"
    if op.type != "invoke":
        return "" if op.type == "info" else "only invocations can be emitted, and `info` events that are only recorded"
    if op.process == -1:
        return "it has no process"
    thread = ctx.thread(op.process)
    if not ctx.has(thread):
        return f"the threads are {ctx.threads}"
    if ctx.process(thread) != op.process:
        return f"that thread runs the process {ctx.process(thread)} now"
    return "" if ctx.is_free(thread) else "that process is busy"
