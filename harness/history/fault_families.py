"""The built-in kinds of faults, grouped by what they do. Checkers and reports read them: add a new kind here."""

from __future__ import annotations

from typing import Final

CUTTING: Final = frozenset({"partition", "reset", "port", "clog", "swizzle"})
"""Faults that keep nodes from talking to each other."""
DEGRADING: Final = frozenset(
    {"latency", "loss", "bandwidth", "packet", "packet-reorder", "packet-duplicate", "packet-corrupt"}
)
"""Faults that make a link slow or unreliable."""
NETWORK: Final = CUTTING | DEGRADING

KILLING: Final = frozenset({"kill", "stop", "power"})
"""Faults that end a server, which stays down until they are lifted."""
RESTARTING: Final = frozenset({"restart", "rolling-restart", "crash-loop"})
"""Faults that end a server and start it again while they last."""
CRASHING: Final = KILLING | RESTARTING
PAUSING: Final = frozenset({"pause", "freeze"})
SILENCING: Final = KILLING | PAUSING | {"corrupt"}
"""Faults that keep a server from answering until they are lifted. `corrupt` kills it before it damages its files."""

CLOCK: Final = frozenset({"clock", "clock-drift", "clock-freeze", "clock-strobe"})

PERMANENT_DAMAGE: Final = frozenset({"corrupt", "disk-error", "disk-lying-fsync"})
"""Faults whose damage stays: a server may exit at any time after them."""
TEMPORARY_DAMAGE: Final = frozenset({"disk-full", "disk-read-only", "disk-slow", "disk-hung", "memory", "membership"})
"""Faults during which a server may exit. It must run again once they are lifted."""
