"""The harness's side of `docker/node_image/file_calls.py`, which traces the file calls of real servers."""

from __future__ import annotations

import json
from collections.abc import Awaitable, Callable, Mapping
from functools import cache

from splitbrain.harness.base import commands
from splitbrain.harness.plan.script import FileOperation, Trigger

AskTracer = Callable[[str, str, bytes], Awaitable[str]]
"""Runs a verb of `file_calls.py` on a node: (node, verb, input) → output."""


class TracedFiles:
    """Implements `Files` of `harness.interfaces.protocols`."""

    def __init__(self, ask: AskTracer) -> None:
        self._ask = ask

    async def watch(self, node: str, points: Mapping[int, Trigger]) -> list[int]:
        question = {}
        for number, point in points.items():
            question[number] = {
                "event": point.event,
                "file": point.glob,
                "besides": point.excluded_globs,
                "when": point.when,
                "count": point.count,
            }
        answer = await self._ask(node, "watch", json.dumps(question).encode())
        return [int(number) for number in json.loads(answer)]

    async def count(self, node: str) -> list[FileOperation]:
        answer = await self._ask(node, "count", b"")  # {"sync wal-#": 12, ...}
        operations = []
        for name, count in json.loads(answer).items():
            event, _, file = name.partition(" ")
            operations.append(FileOperation(event=event, file=file, count=count))
        return operations


@cache
def why_no_tracing() -> str:
    """Why the processes of this machine cannot be traced, as "problem; remedy"; "" if they can."""
    if commands.find_program("strace") is None:
        return "there is no 'strace' on this machine; install strace"
    trial = commands.run(["strace", "-f", "--seccomp-bpf", "-qq", "-e", "trace=fsync", "true"])
    if trial.returncode != 0 or trial.stderr:
        return "strace --seccomp-bpf does not work here; install strace 5.3 or later, and allow ptrace"
    return ""
