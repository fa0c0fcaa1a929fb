"""Routes the requests of `--read primary`, for a protocol that does not say which node is the primary."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Final

from splitbrain.base.errors import SplitbrainError
from splitbrain.harness.faults.leaders import FindClusterStatus
from splitbrain.history.op import CLAIMS, LEADER_SEEN, Op

POLL_S: Final = 1.0


class Primaries:
    """Follows the leader, and the other nodes that claim to be the primary."""

    def __init__(self, leader: str | None, query_status: FindClusterStatus) -> None:
        self._leader = leader
        self._claims: frozenset[str] = frozenset()
        self._query_status = query_status

    def route(self, node: str) -> str:
        """Return `node` if it claims to be the primary, and otherwise the leader, if that is known."""
        return node if node in self._claims else self._leader or node

    async def confirm_read(self, node: str, deadline_s: float) -> bool:
        """Whether the node that has just served a read did so as a primary. `deadline_s` is on the loop's clock.

        A replaced leader may have stepped down since the last poll, and a follower may serve stale reads. So it is
        asked again.
        """
        if node == self._leader:
            return True
        with suppress(SplitbrainError, TimeoutError):
            async with asyncio.timeout_at(deadline_s):
                return node in (await self._query_status()).claims
        return False

    def on_event(self, event: Op) -> None:
        """Learn from the events of `Leaders`, which polls often during a failover."""
        if event.f == CLAIMS:
            self._claims = frozenset(event.value["nodes"])
        elif event.f == LEADER_SEEN:
            self._leader = event.value["node"] or self._leader

    async def poll(self) -> None:
        """Query the nodes until this is cancelled. After the main phase, nothing else does."""
        while True:
            await asyncio.sleep(POLL_S)
            leader = self._leader
            with suppress(SplitbrainError):
                status = await self._query_status()
                if self._leader != leader:
                    continue  # an event was newer
                if leader not in status.claims:
                    self._leader = status.leader or leader
                elif newer := status.claims - self._claims - {leader}:
                    self._leader = min(newer)
                self._claims = status.claims
