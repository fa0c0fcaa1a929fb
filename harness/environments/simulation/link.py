"""A one-way link between two hosts: its delays and its faults.

    plain      everything arrives after its delay; this is the fast path
    cut        messages are dropped silently
    reset      messages get a reset
    clogged    messages are held, and arrive in a burst when the clog is healed
    shaped     extra delay, limited bandwidth or loss

TCP hides loss and corruption: the segment is retransmitted after 0.2 s, 0.4 s, ..., and later segments wait for it.
Only datagrams are really lost, duplicated or reordered.

Limitations: bandwidth counts only the payload, and the queue of a limited link is unbounded.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Callable
from statistics import NormalDist
from typing import Final, Literal

from splitbrain.harness.environments.simulation.world import DelayDistribution, World
from splitbrain.interfaces.protocols import LinkShape
from splitbrain.randomness.streams import Random, Streams

MILLISECOND_NS: Final = 1_000_000
SLOW_FRACTION: Final = 0.01
"""The fraction of messages that are delayed by a queue on the way, for up to SLOW_SPAN_NS."""
SLOW_SPAN_NS: Final = 20_000_000
LOOPBACK_MIN_NS: Final = 20_000
LOOPBACK_SPAN_NS: Final = 40_000
DELAY_MAX_NS: Final = 10_000_000_000
RETRANSMIT_MIN_NS: Final = 200_000_000
LOSSES_MAX: Final = 8
"""Maximum number of consecutive losses of one segment; more would kill the connection."""
REORDER_DELAY_MAX_NS: Final = 50_000_000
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
        delay_ns: Samples the delay of the next message.
        cut, reset, clogged, shape: The link's faults; see the module docstring.
        ports: The blocked ports of the destination, and for each whether it responds with a reset.
        stalled: Whether a process on the source host is blocked, so that its sends must be held.
        encounters: The number of messages that ran into a fault of this link.
        dropped: The number of TCP segments that the current partition has dropped.
    """

    __slots__ = (
        "_busy_until_ns",
        "_fault_random",
        "_held",
        "_is_endpoint_down",
        "_world",
        "clogged",
        "cut",
        "delay_ns",
        "dropped",
        "encounters",
        "plain",
        "ports",
        "reset",
        "shape",
        "stalled",
    )  # fmt: skip

    def __init__(self, source: str, destination: str, world: World, streams: Streams) -> None:
        name = f"network/{source}>{destination}"
        self.delay_ns = make_delay_sampler(_find_distribution(world, source, destination), streams.stream(name))
        self._fault_random = streams.stream(f"{name}/trouble")
        self._world = world
        self._held: deque[Callable[[], object]] = deque()
        self._busy_until_ns = 0
        self._is_endpoint_down = False
        self.cut = False
        self.reset = False
        self.clogged = False
        self.stalled = False
        self.shape = PLAIN_SHAPE
        self.ports: dict[int, bool] = {}
        self.encounters = 0
        self.dropped = 0
        self.plain = True
        self.refresh(is_endpoint_down=False)

    def refresh(self, *, is_endpoint_down: bool) -> None:
        """Recompute `plain`, and release held messages. An endpoint is down if it is powered off or frozen."""
        self._is_endpoint_down = is_endpoint_down
        world = self._world
        is_unreliable = world.loss or world.duplicate or world.reorder
        has_fault = self.cut or self.reset or self.clogged or self.ports or self.shape is not PLAIN_SHAPE
        self.plain = not (is_unreliable or has_fault or is_endpoint_down or self.stalled)
        if not self.cut:
            self.dropped = 0
        if not self.clogged:
            while self._held:
                release = self._held.popleft()
                release()

    def passage(self, port: int) -> Passage:
        """The outcome of sending a message to this port of the destination now."""
        if self.plain:
            return "open"
        if self.cut or self.reset or self.clogged or port in self.ports or self.shape is not PLAIN_SHAPE:
            self.encounters += 1
        if self._is_endpoint_down or self.cut:
            return "silent"
        if port in self.ports:
            return "reset" if self.ports[port] else "silent"
        return "reset" if self.reset else "open"

    def transmit(self, now_ns: int, size: int, launch: Callable[[int], object]) -> None:
        """Transmit a TCP segment of `size` bytes.

        Args:
            now_ns: The virtual time of sending.
            launch: Called with the arrival time in nanoseconds, either now or when a clog is healed.
        """
        if self.clogged:
            self._held.append(lambda: launch(0))  # 0: as soon as possible, but in order
            return
        departure_ns = self._reserve_bandwidth(now_ns, size)
        launch(departure_ns + self._sample_transit_ns() + self._sample_retransmissions_ns())

    def transmit_datagram(self, now_ns: int, size: int, launch: Callable[[int], object]) -> None:
        """Like `transmit`, but `launch` is not called for a lost datagram, and twice for a duplicated one."""
        if self.clogged:
            self._held.append(lambda: launch(0))
            return
        shape = self.shape
        world = self._world
        stream = self._fault_random
        departure_ns = self._reserve_bandwidth(now_ns, size)
        if _any_happens(stream, world.loss, shape.loss, shape.corrupt):
            return
        late_ns = 0
        if _any_happens(stream, world.reorder, shape.reorder):
            late_ns = 1 + stream.randrange(REORDER_DELAY_MAX_NS)
        launch(departure_ns + self._sample_transit_ns() + late_ns)
        if _any_happens(stream, world.duplicate, shape.duplicate):
            launch(departure_ns + self._sample_transit_ns())

    def _sample_transit_ns(self) -> int:
        shape = self.shape
        extra_ms = shape.delay_ms
        if shape.jitter_ms:
            # Uniform from delay - jitter to delay + jitter.
            span_ns = int(2 * shape.jitter_ms * MILLISECOND_NS) + 1
            extra_ms -= shape.jitter_ms
            extra_ms += self._fault_random.randrange(span_ns) / MILLISECOND_NS
        return max(0, self.delay_ns() + int(extra_ms * MILLISECOND_NS))

    def _reserve_bandwidth(self, now_ns: int, size: int) -> int:
        """Queue a message behind the earlier ones, and return the time at which its last bit is sent."""
        if not self.shape.rate_kbit:
            return now_ns
        sending_ns = int(size * 8 * MILLISECOND_NS / self.shape.rate_kbit)  # 1 kbit/s is 1 bit per millisecond
        self._busy_until_ns = max(now_ns, self._busy_until_ns) + sending_ns
        return self._busy_until_ns

    def _sample_retransmissions_ns(self) -> int:
        late_ns = 0
        timeout_ns = RETRANSMIT_MIN_NS
        for _ in range(LOSSES_MAX):
            if not _any_happens(self._fault_random, self._world.loss, self.shape.loss, self.shape.corrupt):
                break
            late_ns += timeout_ns
            timeout_ns *= 2
        return late_ns


def _any_happens(stream: Random, *probabilities: float) -> bool:
    """Sample whether any of several independent events happens. Uses no randomness if none is possible."""
    none_happens = 1.0
    for probability in probabilities:
        none_happens *= 1 - probability
    return none_happens < 1 and stream.random() < 1 - none_happens


def _find_distribution(world: World, source: str, destination: str) -> DelayDistribution | None:
    """The link's delay settings; None for loopback."""
    if source == destination:
        return None
    return world.links.get(f"{source}>{destination}", world.delay)


def make_delay_sampler(delay: DelayDistribution | None, random: Random) -> Callable[[], int]:
    """Return a function that samples delays in nanoseconds. A `delay` of None stands for the loopback link."""
    uniform = random.random
    if delay is None:
        return lambda: LOOPBACK_MIN_NS + int(uniform() * LOOPBACK_SPAN_NS)
    min_ns = int(delay.min_ms * MILLISECOND_NS)
    span_ns = int(delay.span_ms * MILLISECOND_NS)

    def sample_uniform() -> int:
        sample = uniform()
        delay_ns = min_ns + int(sample * span_ns)
        if sample < SLOW_FRACTION:
            return delay_ns + int(uniform() * SLOW_SPAN_NS)
        return delay_ns

    def sample_lognormal() -> int:
        normal = NORMAL.inv_cdf(max(uniform(), 1e-12))  # inv_cdf rejects 0
        extra_ns = int(span_ns / 2 * math.exp(LOGNORMAL_SIGMA * normal))
        return min_ns + min(DELAY_MAX_NS - 1, extra_ns)

    def sample_heavy_tail() -> int:
        extra_ns = int(span_ns / 4 * (1 - uniform()) ** (-1 / PARETO_INDEX))
        return min_ns + min(DELAY_MAX_NS - 1, extra_ns)

    samplers = {"uniform": sample_uniform, "lognormal": sample_lognormal, "heavy-tail": sample_heavy_tail}
    return samplers[delay.kind]
