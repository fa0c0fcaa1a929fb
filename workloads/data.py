"""Options that several workloads share: large values, requests that take long, and consumers that fall behind."""

from __future__ import annotations

from collections.abc import Collection
from typing import Final

from splitbrain.generator import BUSY, Context, Pending
from splitbrain.interfaces.clients import VALUE_BYTES_MAX
from splitbrain.interfaces.protocols import Option
from splitbrain.workloads.padding import BULK_VALUE_BYTES

VALUE_BYTES: Final = Option(
    name="value-bytes",
    default=0,
    help="pad values to sizes up to this, or to the system's limit; 0: plain numbers",
    minimum=0,
    maximum=VALUE_BYTES_MAX,
    is_implicit=True,
)
VALUE_SIZES: Final = (0, VALUE_BYTES_MAX, BULK_VALUE_BYTES)
"""The values that hunts try. With the last, most values are large."""
SLOW_MS: Final = Option(
    name="slow_request_ms",
    default=0,
    help="some updates and transactions pause this long between their steps, but at most for half their timeout",
    minimum=0,
    is_implicit=True,
)
SLOW_TIMES_MS: Final = (0, 20, 60, 1000)
"""The values that hunts try. Short pauses let other requests in between, and long ones span a fault."""
SLOW_CONSUMERS: Final = Option(
    name="slow-consumers",
    default=0,
    help="how many consumers read only during one second in four",
    minimum=0,
    is_implicit=True,
)
CYCLE_NS: Final = 4_000_000_000
ACTIVE_NS: Final = 1_000_000_000
"""A slow consumer reads for this long at the beginning of each cycle."""


def find_active_thread(ctx: Context, slow: Collection[int]) -> int | str | Pending:
    """Find a free thread that is not one of the `slow` consumers in its pause; else return when to poll again."""
    into_cycle_ns = ctx.time_ns % CYCLE_NS
    for thread in ctx.free:
        if thread not in slow or into_cycle_ns < ACTIVE_NS:
            return thread
    if ctx.free_thread() is None:
        return BUSY
    return Pending(ctx.time_ns - into_cycle_ns + CYCLE_NS)
