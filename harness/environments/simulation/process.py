"""Simulated operating system processes.

Every callback runs in a context that identifies its process. The harness, the clients and the nemesis belong to no
process, and run on the host `CONTROL`. Each start of a server creates a new `Process`.

    running ──pause──▶ paused ──resume──▶ running ──kill──▶ dead
       └─ free ◀─▶ blocked: waits in a system call, for example on a hung disk

The loop holds the callbacks of a paused or blocked process, and runs them in order when it continues. So it does with
the messages that it sent after it blocked. The callbacks of a dead process are dropped: as after a SIGKILL, its
`finally` blocks have no effect.
"""

from __future__ import annotations

from collections.abc import Callable
from contextvars import ContextVar
from typing import Final, Literal, Protocol

from splitbrain.harness.environments.simulation.clock import MonotonicClock
from splitbrain.randomness.streams import Random

CONTROL: Final = "control"
"""The host of everything that is not a node."""

When = Literal["before", "after"]
EffectHook = Callable[[str, When, str], None]
"""Called with an effect's name ("append", "sync", "send", ...), "before" or "after", and its path or peer."""


class Killed(BaseException):
    """Unwinds a process that was killed in the middle of a callback. Its cleanup code has no effect."""


class Socket(Protocol):
    """A connection, listener or datagram socket, which is closed when its process dies."""

    def owner_died(self, quietly: bool) -> None:
        """Close it; `quietly` if the whole machine is gone, so that no peer gets a reset."""


class Process:
    """A server from its start to its death.

    Attributes:
        number: Identifies the process in the trace.
        free: Whether its callbacks may run: it is running and not blocked.
        blocked, blocked_until_ns: Whether it waits in a system call, and until when if that is known.
        throttled: Whether it is blocked because it used up its CPU quota.
        outbox: Sends that wait until it is free.
        sockets: Its open sockets, by sequence number.
        log: Writes one log line. Uncaught errors go there.
        wall_ns, monotonic: The host's clocks.
        effect_hook: Called with each of its effects, or None.
    """

    __slots__ = (
        "blocked", "blocked_until_ns", "effect_hook", "free", "host", "log", "monotonic", "number", "outbox",
        "random", "sockets", "state", "throttled", "wall_ns",
    )  # fmt: skip

    def __init__(
        self,
        host: str,
        number: int,
        log: Callable[[str], None],
        wall_ns: Callable[[], int],
        random: Random,
        monotonic: MonotonicClock,
    ) -> None:
        self.host = host
        self.number = number
        self.state: Literal["running", "paused", "dead"] = "running"
        self.free = True
        self.blocked = False
        self.blocked_until_ns = 0
        self.outbox: list[Callable[[], None]] = []
        self.sockets: dict[int, Socket] = {}
        self.log = log
        self.wall_ns = wall_ns
        self.monotonic = monotonic
        self.random = random
        self.throttled = False
        self.effect_hook: EffectHook | None = None

    def report_effect(self, what: str, when: When, target: str) -> None:
        """Pass a disk call or a send to the `EffectHook`, if there is one."""
        if self.effect_hook is not None and self.state != "dead":
            self.effect_hook(what, when, target)

    def pause(self) -> None:
        """SIGSTOP."""
        if self.state == "running":
            self.state = "paused"
            self.free = False

    def block(self) -> None:
        """Block as if in a system call."""
        if self.state != "dead":
            self.blocked = True
            self.free = False

    def end(self, quietly: bool) -> None:
        """Kill the process, and close its sockets in the order in which they were opened."""
        self.state = "dead"
        self.free = False
        self.outbox.clear()
        for socket in list(self.sockets.values()):
            socket.owner_died(quietly)
        self.sockets.clear()


CURRENT: Final[ContextVar[Process | None]] = ContextVar("splitbrain_process", default=None)
"""The process that the running code belongs to; None for harness and clients."""


def current_host() -> str:
    """The name of the host that the running code is on."""
    process = CURRENT.get()
    return CONTROL if process is None else process.host
