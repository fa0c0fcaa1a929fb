"""Tracks which client holds a lock, for the fault target "lock-holder".

    holders = Holders(home)          # `home` maps a process to the node that its client prefers
    recorder.listeners.append(holders.event)
    holders.node()                   # "n2": the node that serves the most recent lock holder

A client holds a lock from a successful `acquire` until a `release` of that key succeeds or is indeterminate. Clients
run inside the harness, so a fault targets the holder's node instead: the one that granted the lock, or else the
client's home node.

Limitations: operations are recognized by the names `acquire` and `release`.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from splitbrain.history.op import Op

LOCK_HOLDER: Final = "lock-holder"
ACQUIRE: Final = "acquire"
RELEASE: Final = "release"


class Holders:
    """Follows a history and remembers the node of each lock's holder."""

    def __init__(self, home: Callable[[int], str]) -> None:
        self._home = home
        self._nodes: dict[Any, str] = {}
        """The holder's node for each key, with the most recently granted lock last."""

    def event(self, op: Op) -> None:
        """Update the holders from the next event of the history."""
        if op.type == "invoke" or not isinstance(op.process, int):
            return
        if op.f == ACQUIRE and op.type == "ok":
            self._nodes.pop(op.key, None)
            self._nodes[op.key] = op.node or self._home(op.process)
        elif op.f == RELEASE and op.type in ("ok", "info"):
            self._nodes.pop(op.key, None)

    def node(self) -> str | None:
        """Return the node that serves the most recent lock holder, or None if no lock is held."""
        return next(reversed(self._nodes.values()), None)
