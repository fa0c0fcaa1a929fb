"""Detects when one of the user's containers exits on its own.

Polling would miss the exit status of a container that its restart policy restarts, so this follows the engine's
events.
"""

from __future__ import annotations

import asyncio
import contextlib
import threading
from collections import Counter
from collections.abc import Callable, Collection, Mapping
from typing import Any, Final

from docker import DockerClient

from splitbrain.harness.environments.docker.engine import ENGINE_ERRORS, format_error
from splitbrain.observations.exit_reasons import SEARCHED_LINES, find_exit_reason
from splitbrain.observations.servers import CRASHED, KILLED, ServerExit, quote_log

LAG_S: Final = 0.5
"""How long the event may take to arrive after the engine reports a container as stopped."""
STOP_SIGNALS: Final = ("2", "3", "9", "15")
"""The signals with which `docker stop` and `docker kill` end a container, as events name them."""


class ExitWatch:
    """Follows containers on a thread, until `close`.

    Args:
        nodes: The name of each node, by the id of its container.
        normal_exits: By node, the exit statuses that are normal.
        on_crash: Called on the event loop when a container exits, unless the harness or the user has stopped it.
        on_return: Called there, too, when a container that exited on its own runs again.

    Attributes:
        exits: Every exit that was not announced with `expect`, and every crash during a stop.
    """

    def __init__(
        self,
        client: DockerClient,
        nodes: Mapping[str, str],
        normal_exits: Mapping[str, Collection[int]],
        on_crash: Callable[[ServerExit], None],
        on_return: Callable[[], None],
    ) -> None:
        self.exits: list[ServerExit] = []
        self._client = client
        self._nodes = nodes
        self._normal_exits = normal_exits
        self._on_crash = on_crash
        self._signalled: set[str] = set()
        self._out_of_memory: set[str] = set()
        self._on_return = on_return
        self._is_closed = False
        self._loop = asyncio.get_running_loop()
        self._expected = Counter[str]()
        self._started_s = dict.fromkeys(nodes.values(), self._loop.time())
        wanted = {"container": list(nodes), "event": ["start", "kill", "oom", "die"]}
        self._events = client.api.events(filters=wanted, decode=True)
        self._thread = threading.Thread(target=self._follow, name="compose-exits", daemon=True)
        self._thread.start()

    def expect(self, node: str) -> None:
        """Record that the harness is about to stop this running container."""
        self._expected[node] += 1

    def close(self) -> None:
        self._is_closed = True
        with contextlib.suppress(*ENGINE_ERRORS):
            self._events.close()
        self._thread.join(LAG_S)

    def _follow(self) -> None:
        with contextlib.suppress(*ENGINE_ERRORS, RuntimeError):  # the stream or the event loop was closed
            for event in self._events:
                is_exit = event["Action"] == "die"
                log = self._read_log(event) if is_exit else ""
                self._loop.call_soon_threadsafe(self._handle_event, event, log)

    def _read_log(self, event: Mapping[str, Any]) -> str:
        try:
            log: bytes = self._client.api.logs(event["Actor"]["ID"], tail=SEARCHED_LINES, until=event["timeNano"] / 1e9)
        except ENGINE_ERRORS as error:
            return f"its log cannot be read: {format_error(error)}"
        return log.decode(errors="replace")

    def _handle_event(self, event: Mapping[str, Any], log: str) -> None:
        if self._is_closed:
            return
        node = self._nodes[event["Actor"]["ID"]]
        now_s = self._loop.time()
        if event["Action"] == "kill":
            if event["Actor"]["Attributes"].get("signal") in STOP_SIGNALS:
                self._signalled.add(node)
            return
        if event["Action"] == "oom":
            self._out_of_memory.add(node)
            return
        if event["Action"] == "start":
            self._out_of_memory.discard(node)
            self._signalled.discard(node)
            self._started_s[node] = now_s
            for server_exit in self.exits:
                if server_exit.node == node and server_exit.back_s is None:
                    server_exit.back_s = now_s
                    self._on_return()
            return
        code = int(event["Actor"]["Attributes"]["exitCode"])
        was_stopping = self._expected[node] > 0
        if was_stopping:
            self._expected[node] -= 1
        if was_stopping and code not in CRASHED:
            return
        server_exit = ServerExit(
            node=node,
            code=code,
            last_lines=quote_log(log),
            reason=find_exit_reason(log, code),
            is_normal=code in self._normal_exits[node],
            out_of_memory=code == KILLED and node in self._out_of_memory,
            was_stopping=was_stopping,
            started_s=self._started_s[node],
            noticed_s=now_s,
        )
        self.exits.append(server_exit)
        if not was_stopping and node not in self._signalled:
            self._on_crash(server_exit)
