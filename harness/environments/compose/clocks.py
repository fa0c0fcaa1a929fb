"""Clock skew in the user's containers, by the method that Docker runs use (`node_image/process_clocks.py`).

Limitations: a container that restarts has the right time again. A process that was skewed keeps our clock functions,
with an offset of zero, until it exits. A container with Compose's `pid:` is never skewed.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Mapping

from docker import DockerClient

from splitbrain.base.undo_log import Change, UndoLog
from splitbrain.harness.environments.compose import undo
from splitbrain.harness.environments.compose.clock_helper import ClockHelper
from splitbrain.harness.environments.compose.containers import UserContainer, is_up
from splitbrain.harness.environments.docker.threads import Threads


class ComposeClocks:
    """Implements `Clocks` of `splitbrain.interfaces.protocols`."""

    def __init__(
        self,
        client: DockerClient,
        containers: Mapping[str, UserContainer],
        threads: Threads,
        undo_log: UndoLog,
        image: str,
    ) -> None:
        self._clocks = {node: _Clock(client, container, undo_log, image) for node, container in containers.items()}
        self._threads = threads

    async def start_helpers(self) -> None:
        """Start all helpers now, so that the first fault need not wait for them."""
        await asyncio.gather(*map(self.offset_ns, self._clocks))

    async def offset_ns(self, node: str) -> int:
        return await self._threads.run(self._clocks[node].read_offset_ns)

    async def set_offset_ns(self, node: str, offset_ns: int) -> None:
        await self._threads.run(self._clocks[node].set_offset_ns, offset_ns)

    async def close(self) -> None:
        """End the helpers."""
        await asyncio.gather(*(asyncio.to_thread(clock.close) for clock in self._clocks.values()))


class _Clock:
    """The clock of one container. Its methods block."""

    def __init__(self, client: DockerClient, container: UserContainer, undo_log: UndoLog, image: str) -> None:
        self._client = client
        self._container = container
        self._undo_log = undo_log
        self._image = image
        self._helper: ClockHelper | None = None
        self._started_at = ""
        self._skew: Change | None = None
        self._lock = threading.Lock()

    def read_offset_ns(self) -> int:
        with self._lock:
            helper = self._find_helper()
            return 0 if helper is None else helper.read_offset_ns()

    def set_offset_ns(self, offset_ns: int) -> None:
        with self._lock:
            helper = self._find_helper()
            if helper is None:
                return
            if offset_ns and self._skew is None:
                entry = undo.build_clock_entry(self._container.inspect(), self._undo_log.run_id, self._image)
                self._skew = self._undo_log.add(entry)
            if self._skew is not None:
                helper.set_offset_ns(offset_ns)
            if not offset_ns:
                self._mark_undone()

    def close(self) -> None:
        if self._helper is not None:
            self._helper.close()
            self._helper = None

    def _find_helper(self) -> ClockHelper | None:
        """Return the helper, or a new one if the container has restarted; None if it cannot have one now."""
        details = self._container.inspect()
        state = details["State"]
        if details["HostConfig"]["PidMode"] not in ("", "private"):
            return None  # the skew would reach other containers, or the whole machine
        if not is_up(details) or state["StartedAt"] != self._started_at:
            self.close()
            self._mark_undone()
        if is_up(details) and self._helper is None:
            self._helper = ClockHelper(self._client, details["Id"], self._image, self._undo_log.run_id)
            self._started_at = state["StartedAt"]
        return self._helper

    def _mark_undone(self) -> None:
        if self._skew is not None:
            self._skew.mark_undone()
            self._skew = None
