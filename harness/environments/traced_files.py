"""The harness's side of `linux/node_image/file_calls.py`, which traces the file system calls of real servers."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Awaitable, Callable, Mapping
from functools import cache
from typing import Final

from splitbrain.base import commands
from splitbrain.plan.script import FileOperation, Trigger

CallTracer = Callable[[str, str, bytes], Awaitable[str]]
"""Runs a verb of `file_calls.py` on a node: (node, verb, input) → output."""
WATCH_S: Final = 0.03
"""How long `RemoteTracedFiles.watch` waits for a thread, before its caller may change the crash points."""


class TracedFiles:
    """Implements `Files` of `splitbrain.interfaces.protocols`."""

    def __init__(self, call_tracer: CallTracer) -> None:
        self._call = call_tracer

    async def watch(self, node: str, points: Mapping[int, Trigger]) -> list[int]:
        request = {}
        for number, point in points.items():
            request[number] = {
                "event": point.event,
                "file": point.glob,
                "only_new": point.only_new,
                "besides": point.excluded_globs,
                "when": point.when,
                "count": point.count,
            }
        response = await self._call(node, "watch", json.dumps(request).encode())
        return [int(number) for number in json.loads(response)]

    async def count(self, node: str) -> list[FileOperation]:
        response = await self._call(node, "count", b"")  # {"sync wal-#": 12, ...}
        operations = []
        for name, count in json.loads(response).items():
            event, _, file = name.partition(" ")
            operations.append(FileOperation(event=event, file=file, count=count))
        return operations


class RemoteTracedFiles(TracedFiles):
    """For nodes on which each request starts a program. To poll them would take more CPU time than the servers.

    So a node is sent its crash points only when they change, and one request waits there until a thread is held.

    Args:
        wait_s: How long that request waits before it is resent.
    """

    def __init__(self, call_tracer: CallTracer, wait_s: float) -> None:
        super().__init__(call_tracer)
        self._wait_s = wait_s
        self._armed: dict[str, Mapping[int, Trigger]] = {}
        self._waiting: dict[str, asyncio.Future[str]] = {}

    async def watch(self, node: str, points: Mapping[int, Trigger]) -> list[int]:
        waiting = self._waiting.get(node)
        if self._armed.get(node) != points:
            self._armed.pop(node, None)  # if the request fails, they are not known
            held = await super().watch(node, points)
            self._armed[node] = dict(points)
            if waiting is not None and (held or waiting.done() or not points):
                self._waiting.pop(node).cancel()  # its response is out of date
            return held
        if waiting is None:
            waiting = asyncio.ensure_future(self._call(node, "wait", str(self._wait_s).encode()))
            # Retrieve any exception, so that asyncio does not log it if nobody calls again.
            waiting.add_done_callback(lambda done: done.cancelled() or done.exception())
            self._waiting[node] = waiting
        await asyncio.wait([waiting], timeout=WATCH_S)
        if not waiting.done():
            return []
        del self._waiting[node]
        if waiting.exception() is not None:
            del self._armed[node]  # the node may have lost them
        return [number for number in map(int, json.loads(waiting.result())) if number in points]


@cache
def why_no_tracing() -> str:
    """Why the processes of this machine cannot be traced, as "problem; remedy"; "" if they can."""
    if commands.find_program("strace") is None:
        return "there is no 'strace' on this machine; install strace"
    trial = commands.run(["strace", "-f", "--seccomp-bpf", "-qq", "-e", "trace=fsync", "true"])
    if trial.returncode != 0 or trial.stderr:
        return "strace --seccomp-bpf does not work here; install strace 5.3 or later, and allow ptrace"
    return ""
