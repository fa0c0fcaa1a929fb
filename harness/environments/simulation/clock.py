"""A host's clocks. Both drift at the same small rate; faults can also shift, speed up or freeze the wall clock.

A node's event loop uses the monotonic clock for timeouts, sleeps and leases. So two nodes that both wait 300 ms wake up
at slightly different times.

The wall clock is a piecewise linear function of virtual time: every change starts a new piece with an offset and a
rate. As with a real clock, time gained at a wrong rate remains after the rate is corrected.

    clock = WallClock(loop, drift_ppm=50.0)
    clock.set_offset_ns(-3_600_000_000_000)     # jumps an hour back
    clock.set_rate_ppm(1_000_000)               # and runs twice as fast from now on

Limitations: TCP retransmissions, handshakes, the harness and the clients use virtual time directly.
"""

from __future__ import annotations

from typing import Final, Protocol

EPOCH_NS: Final = 1_700_000_000_000_000_000
"""The harness's wall clock at the start of a simulation: 14 November 2023."""
BILLION: Final = 1_000_000_000


class VirtualTime(Protocol):
    """The part of the event loop that a clock reads."""

    virtual_ns: int


class MonotonicClock:
    """Starts at 0 with the simulation, and drifts at a constant rate.

    >>> from types import SimpleNamespace
    >>> after_a_second = SimpleNamespace(virtual_ns=1_000_000_000)
    >>> fast = MonotonicClock(after_a_second, drift_ppm=100)
    >>> fast.now_ns(), fast.virtual_ns(2_000_000_000)
    (1000100000, 1999800020)
    """

    __slots__ = ("_drift_ppb", "_time")

    def __init__(self, time: VirtualTime, drift_ppm: float) -> None:
        self._time = time
        self._drift_ppb = round(drift_ppm * 1000)

    def now_ns(self) -> int:
        now_ns = self._time.virtual_ns
        return now_ns + now_ns * self._drift_ppb // BILLION

    def reading_at(self, virtual_ns: int) -> int:
        """Convert virtual time to this clock's reading."""
        return virtual_ns + virtual_ns * self._drift_ppb // BILLION

    def virtual_ns(self, reading_ns: int) -> int:
        """The first virtual nanosecond at which this clock reads at least `reading_ns`."""
        virtual_ns = reading_ns * BILLION // (BILLION + self._drift_ppb)
        # Both conversions round down, so the estimate can be slightly off in either direction.
        while self.reading_at(virtual_ns) < reading_ns:
            virtual_ns += 1
        while virtual_ns > 0 and self.reading_at(virtual_ns - 1) >= reading_ns:
            virtual_ns -= 1
        return virtual_ns


class WallClock:
    """A wall clock that faults can shift, speed up and freeze.

    At virtual time `_since_ns` it was `_offset_ns` ahead of the harness's clock. Since then it has gained `_rate`
    nanoseconds per virtual nanosecond, so a rate of -1 stops it.
    """

    def __init__(self, time: VirtualTime, drift_ppm: float, offset_ns: int = 0) -> None:
        self._time = time
        self._drift_ppm = drift_ppm
        self._extra_ppm = 0
        self._frozen = False
        self._rate = drift_ppm / 1_000_000
        self._since_ns = time.virtual_ns
        self._offset_ns = offset_ns

    def offset_ns(self) -> int:
        """This clock minus the harness's clock."""
        return self._offset_ns + int((self._time.virtual_ns - self._since_ns) * self._rate)

    def wall_ns(self) -> int:
        """Nanoseconds since the Unix epoch."""
        now_ns = self._time.virtual_ns  # hot path: offset_ns() is inlined
        return EPOCH_NS + now_ns + self._offset_ns + int((now_ns - self._since_ns) * self._rate)

    def set_offset_ns(self, offset_ns: int) -> None:
        """Jump to an offset, discarding the accumulated drift."""
        self._since_ns = self._time.virtual_ns
        self._offset_ns = offset_ns

    def set_rate_ppm(self, ppm: int) -> None:
        """Run faster by `ppm`, in addition to the natural drift."""
        self._extra_ppm = ppm
        self._update_rate()

    def freeze(self, on: bool) -> None:
        """Stop the clock, or let it continue from its current reading."""
        self._frozen = on
        self._update_rate()

    def _update_rate(self) -> None:
        """Apply the new rate without changing the current reading."""
        self.set_offset_ns(self.offset_ns())
        if self._frozen:
            self._rate = -1.0
        else:
            self._rate = (self._drift_ppm + self._extra_ppm) / 1_000_000
