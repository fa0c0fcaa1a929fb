"""Lets the user steer a running test: pause the clients, or start or stop a fault now.

Unlike other generators, the two here read mutable state: a `Steering`, which key presses in the terminal change.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Literal

from msgspec.structs import replace

from splitbrain.harness.generator.lift import ask, tell
from splitbrain.harness.generator.protocol import Context, Generator, Pending
from splitbrain.harness.history.op import NEMESIS, Op

LOOK_AGAIN_NS = 50_000_000
"""How often paused clients check whether they may go on."""


@dataclass
class Steering:
    """What the person at the terminal wants.

    Attributes:
        paused: Clients begin no operation.
        hurry: "start" if the next fault is to begin now, "stop" if the active one is to end now.
    """

    paused: bool = False
    hurry: Literal["", "start", "stop"] = ""


@dataclass(frozen=True)
class PausableClients:
    """Operations of clients, which wait while `steering.paused` is set."""

    inner: Generator
    steering: Steering

    def op(self, ctx: Context) -> tuple[Op | Pending, Generator] | None:
        if self.steering.paused:
            return Pending(ctx.time_ns + LOOK_AGAIN_NS), self
        step = ask(self.inner, ctx)
        if step is None:
            return None
        op, rest = step
        return op, PausableClients(rest, self.steering)

    def update(self, ctx: Context, event: Op) -> Generator:
        return PausableClients(tell(self.inner, ctx, event), self.steering)


@dataclass(frozen=True)
class HurriedFaults:
    """Faults that follow their schedule, except that `steering.hurry` brings the next step forward."""

    inner: Generator
    steering: Steering

    def op(self, ctx: Context) -> tuple[Op | Pending, Generator] | None:
        step = ask(self.inner, ctx)
        if step is None:
            return None
        op, rest = step
        if self.steering.hurry and isinstance(op, Op):
            if op.f.startswith(self.steering.hurry):
                op = replace(op, time=ctx.time_ns)
            elif self.steering.hurry == "stop":  # no fault is active
                self.steering.hurry = ""
        return op, HurriedFaults(rest, self.steering)

    def update(self, ctx: Context, event: Op) -> Generator:
        """Pass the event on, and clear `hurry` once the requested step has begun."""
        if event.process == NEMESIS and self.steering.hurry and event.f.startswith(self.steering.hurry):
            self.steering.hurry = ""
        return HurriedFaults(tell(self.inner, ctx, event), self.steering)
