"""A one-way link between two hosts: its delays and its faults.

    plain      everything arrives after its delay; this is the fast path
    cut        messages are dropped silently
    reset      messages are answered with a reset
    clogged    messages are held, and arrive in a burst when the clog is lifted
    shaped     extra delay, limited bandwidth or loss

TCP hides loss and corruption: the segment is retransmitted after 0.2 s, 0.4 s, ..., and later segments wait for it.
Only datagrams are really lost, duplicated or reordered.

Limits: bandwidth counts only the payload, and the queue of a limited link is unbounded.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from statistics import NormalDist
from typing import Final, Literal

from splitbrain.harness.environments.simulation.world import DelayDistribution, World
from splitbrain.harness.interfaces.protocols import LinkShape
from splitbrain.harness.randomness.streams import Random, Streams

MILLISECOND_NS: Final = 1_000_000
SLOW_SHARE: Final = 0.01
"""One message in a hundred meets a queue somewhere, and takes up to SLOW_SPAN_NS longer."""
SLOW_SPAN_NS: Final = 20_000_000
LOOPBACK_MIN_NS: Final = 20_000
LOOPBACK_SPAN_NS: Final = 40_000
DELAY_MAX_NS: Final = 10_000_000_000
RETRANSMIT_MIN_NS: Final = 200_000_000
LOSSES_MAX: Final = 8
"""Maximum number of consecutive losses of one segment; more would kill the connection."""
OVERTAKEN_NS: Final = 50_000_000
"""Maximum extra delay of a reordered datagram."""
LOGNORMAL_SIGMA: Final = 0.8
PARETO_INDEX: Final = 1.5
NORMAL: Final = NormalDist()

Passage = Literal["open", "silent", "reset"]
PLAIN_SHAPE: Final = LinkShape()


class Link:
    """The state of one direction between two hosts.

    Attributes:
        plain: Whether the fast path applies: nothing but the delay affects a message.
        delay_ns: Draws the delay of the next message.
        met: The number of messages that ran into a fault of this link.
        dropped: The number of TCP segments that the cut in force has dropped.
    """

    __slots__ = (
        "_dark", "_free_ns", "_held", "_losses", "_world", "clogged", "cut", "delay_ns", "dropped", "met", "plain",
        "ports", "reset", "shape", "stalled",
    )  # fmt: skip

    def __init__(self, source: str, destination: str, world: World, streams: Streams) -> None:
        name = f"network/{source}>{destination}"
        self.delay_ns = delays(_delay_of(world, source, destination), streams.stream(name))
        self._losses = streams.stream(f"{name}/trouble")
        self._world = world
        self._held: deque[Callable[[], object]] = deque()
        self._free_ns = 0
        self._dark = False
        self.cut = False
        self.reset = False
        self.clogged = False
        self.stalled = False
        self.shape = PLAIN_SHAPE
        self.ports: dict[int, bool] = {}
        self.met = 0
        self.dropped = 0
        self.plain = True
        self.settle(dark=False)

    def settle(self, *, dark: bool) -> None:
        """Recompute `plain`, and release held messages. `dark` means that one end is powered off or frozen."""
        self._dark = dark
        world = self._world
        quiet = self.shape is PLAIN_SHAPE and not (world.loss or world.duplicate or world.reorder)
        self.plain = quiet and not (dark or self.cut or self.reset or self.clogged or self.ports or self.stalled)
        if not self.cut:
            self.dropped = 0
        if not self.clogged:
            while self._held:
                self._held.popleft()()

    def passage(self, port: int) -> Passage:
        """What happens to a message that is sent to this port of the destination now."""
        if self.plain:
            return "open"
        if self.cut or self.reset or self.clogged or port in self.ports or self.shape is not PLAIN_SHAPE:
            self.met += 1
        if self._dark or self.cut:
            return "silent"
        if port in self.ports:
            return "reset" if self.ports[port] else "silent"
        return "reset" if self.reset else "open"

    def carry(self, now_ns: int, size: int, launch: Callable[[int], object]) -> None:
        """Transmit a TCP segment.

        Args:
            now_ns: The virtual time of sending.
            size: Bytes.
            launch: Called with the arrival time in nanoseconds, either now or when a clog is lifted.
        """
        if self.clogged:
            self._held.append(lambda: launch(0))  # 0: as soon as possible, but in order
        else:
            launch(self._leaves_ns(now_ns, size) + self._travel_ns() + self._retransmissions_ns())

    def carry_datagram(self, now_ns: int, size: int, launch: Callable[[int], object]) -> None:
        """Like `carry` for `size` bytes at `now_ns`, but `launch` is called never, once or twice."""
        if self.clogged:
            self._held.append(lambda: launch(0))
            return
        shape = self.shape
        world = self._world
        stream = self._losses
        leaves_ns = self._leaves_ns(now_ns, size)
        if _any_happens(stream, world.loss, shape.loss, shape.corrupt):
            return
        late_ns = 0
        if _any_happens(stream, world.reorder, shape.reorder):
            late_ns = 1 + stream.randrange(OVERTAKEN_NS)
        launch(leaves_ns + self._travel_ns() + late_ns)
        if _any_happens(stream, world.duplicate, shape.duplicate):
            launch(leaves_ns + self._travel_ns())

    def _travel_ns(self) -> int:
        shape = self.shape
        extra_ms = shape.delay_ms
        if shape.jitter_ms:
            span = int(2 * shape.jitter_ms * MILLISECOND_NS) + 1
            extra_ms -= shape.jitter_ms
            extra_ms += self._losses.randrange(span) / MILLISECOND_NS
        return max(0, self.delay_ns() + int(extra_ms * MILLISECOND_NS))

    def _leaves_ns(self, now_ns: int, size: int) -> int:
        """The time at which the message's last bit is sent, given the bandwidth limit."""
        if not self.shape.rate_kbit:
            return now_ns
        self._free_ns = max(now_ns, self._free_ns) + int(size * 8 * MILLISECOND_NS / self.shape.rate_kbit)
        return self._free_ns

    def _retransmissions_ns(self) -> int:
        late_ns = 0
        timeout_ns = RETRANSMIT_MIN_NS
        for _ in range(LOSSES_MAX):
            if not _any_happens(self._losses, self._world.loss, self.shape.loss, self.shape.corrupt):
                break
            late_ns = late_ns + timeout_ns
            timeout_ns = 2 * timeout_ns
        return late_ns


def _any_happens(stream: Random, *shares: float) -> bool:
    none_happens = 1.0
    for probability in shares:
        none_happens *= 1 - probability
    return none_happens < 1 and stream.random() < 1 - none_happens


def _delay_of(world: World, source: str, destination: str) -> DelayDistribution | None:
    """The link's delay settings; None for loopback."""
    if source == destination:
        return None
    return world.links.get(f"{source}>{destination}", world.delay)


def delays(delay: DelayDistribution | None, random: Random) -> Callable[[], int]:
    """A function that draws delays in nanoseconds."""
    extra_ns: Callable[[Random], int]
    if delay is None:
        shortest_ns = LOOPBACK_MIN_NS
        extra_ns = _loopback
    else:
        shortest_ns = int(delay.min_ms * MILLISECOND_NS)
        extra_ns = {"uniform": _uniform, "lognormal": _lognormal, "heavy-tail": _heavy_tail}[delay.kind](
            int(delay.span_ms * MILLISECOND_NS)
        )
    if delay is not None and delay.kind == "uniform":
        return _inlined_uniform(shortest_ns, int(delay.span_ms * MILLISECOND_NS), random.random)
    return lambda: shortest_ns + extra_ns(random)


def _loopback(random: Random) -> int:
    return int(random.random() * LOOPBACK_SPAN_NS)


def _uniform(span_ns: int) -> Callable[[Random], int]:
    def extra_ns(random: Random) -> int:
        share = random.random()
        usual = int(share * span_ns)
        return usual + int(random.random() * SLOW_SPAN_NS) if share < SLOW_SHARE else usual

    return extra_ns


def _inlined_uniform(shortest_ns: int, span_ns: int, draw: Callable[[], float]) -> Callable[[], int]:
    """Draws the same values as `_uniform` with fewer calls. Most messages get their delay here."""

    def delay_ns() -> int:
        share = draw()
        usual_ns = shortest_ns + int(share * span_ns)
        return usual_ns if share >= SLOW_SHARE else usual_ns + int(draw() * SLOW_SPAN_NS)

    return delay_ns


def _lognormal(span_ns: int) -> Callable[[Random], int]:
    def extra_ns(random: Random) -> int:
        normal = NORMAL.inv_cdf(max(random.random(), 1e-12))
        return min(DELAY_MAX_NS - 1, int(span_ns / 2 * 2.718281828459045 ** (LOGNORMAL_SIGMA * normal)))

    return extra_ns


def _heavy_tail(span_ns: int) -> Callable[[Random], int]:
    def extra_ns(random: Random) -> int:
        return min(DELAY_MAX_NS - 1, int(span_ns / 4 * (1 - random.random()) ** (-1 / PARETO_INDEX)))

    return extra_ns
