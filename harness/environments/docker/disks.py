"""Disk faults on Docker: those of `traced_disks.py`, and disks that are full, read-only, slow or hung.

Power loss and failing disks need `--disk loop` (`volume.py`). The evidence for a failing disk is a test write as the
server's user and within its container's limits; an unexpected result raises an error.

Limitations: file damage is permanent, and the server sees it at its next start.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, Final

from splitbrain.base.errors import InfrastructureError, RemoteError
from splitbrain.harness.environments.docker.node import DockerNode
from splitbrain.harness.environments.docker.remotes import run_with_nsenter
from splitbrain.harness.environments.docker.threads import Threads
from splitbrain.harness.environments.linux.control import Control
from splitbrain.harness.environments.linux.node_image import DISK_TOOL, SYNC_FAULTS
from splitbrain.harness.environments.linux.traced_disks import TRACED_FAULTS, Result, TracedDisks
from splitbrain.harness.environments.linux.volume import Volume
from splitbrain.harness.environments.traced_files import CallTracer
from splitbrain.interfaces.protocols import DiskRepair

LOOP_DISK_FAULTS: Final = ("full", "read-only", "slow", "hung")
SLOW_BYTES_PER_S: Final = 20_480
"""At this rate, a block of 4 KiB takes a fifth of a second."""
PROBES: Final = 5
SLOWER_MS: Final = 50
"""Minimum slowdown of a test write that verifies throttling; well below the time for one block."""
EXPECTED_RESULTS: Final = {"full": "No space left on device", "read-only": "Read-only file system", "hung": "hangs"}
"""The expected result of a test write, by fault."""
PROBE_MS: Final = 1500
PROBE_S: Final = 10.0
KILLED: Final = -9


class DockerDisks(TracedDisks):
    """Also implements `FindsUsedFiles` of `splitbrain.interfaces.protocols`.

    Args:
        volumes: The loop disks, by node; empty without `--disk loop`.
        call_tracer: Reaches the crash-point tracer; None if the servers run without it.
    """

    def __init__(
        self,
        control: Control,
        nodes: Mapping[str, DockerNode],
        volumes: Mapping[str, Volume],
        threads: Threads,
        call_tracer: CallTracer | None,
    ) -> None:
        super().__init__(nodes, volumes, call_tracer)
        self._control = control
        self._nodes = nodes
        self._threads = threads

    async def break_disk(self, node: str, kind: str, nth: int = 1) -> str:
        if kind not in LOOP_DISK_FAULTS or not self._volumes:
            return await super().break_disk(node, kind, nth)
        await self.repair_disk(node)
        self._active_faults[node] = kind
        if kind == "slow":
            return await self._slow_down(node)
        volume = self._get_volume(node)
        await self._threads.run(volume.stop_watcher)
        before = await self._probe(node)
        actions = {"full": volume.fill, "hung": volume.freeze, "read-only": volume.make_read_only}
        await self._threads.run(actions[kind])
        probe = await self._probe(node)
        if probe["answer"] != EXPECTED_RESULTS[kind]:
            raise InfrastructureError(f"{node}: its disk should be {kind}, but {describe_probe(probe)}.")
        return f"{describe_probe(probe)}; before, {describe_probe(before)}"

    async def repair_disk(self, node: str) -> DiskRepair:
        if self._active_faults.get(node) in TRACED_FAULTS:
            return await super().repair_disk(node)
        kind = self._active_faults.pop(node, None)
        was_killed = kind is not None and await self._repair_volume(node, kind)
        probe = await self._probe(node)
        if probe["answer"] != "written":
            raise InfrastructureError(f"{node}: its disk should have recovered, but {describe_probe(probe)}.")
        if kind is not None:
            self._get_volume(node).resume_watcher()
        return DiskRepair(describe_probe(probe), killed_server=was_killed)

    async def used_files(self, node: str) -> list[str]:
        server = self._nodes[node]
        pids = await server.list_processes()
        command = [*DISK_TOOL, "used", server.directory, str(server.first_launch_ns), *map(str, pids)]
        output = await self._control.check(node, command, repeatable=True)
        return list(json.loads(output)["files"])

    async def _trace(self, node: str, verb: str) -> str:
        pids = await self._nodes[node].list_processes()
        return await self._run_sync_faults(node, verb, self._nodes[node].data, *map(str, pids))

    async def _run_sync_faults(self, node: str, *arguments: str) -> str:
        is_repeatable = arguments[0] in ("count", "off")
        return (await self._control.check(node, [*SYNC_FAULTS, *arguments], repeatable=is_repeatable)).strip()

    async def _run_disk_tool(self, node: str, verb: str, *arguments: str) -> str:
        return await self._control.check(node, [*DISK_TOOL, verb, self._nodes[node].directory, *arguments])

    async def _run_blocking(self, function: Callable[[], Result]) -> Result:
        return await self._threads.run(function)

    async def _repair_volume(self, node: str, kind: str) -> bool:
        """Returns whether the server had to be killed."""
        volume = self._get_volume(node)
        if kind == "full":
            await self._threads.run(volume.empty)
        elif kind == "hung":
            await self._threads.run(volume.thaw)
        elif kind == "slow":
            await self._throttle(node, 0)
        elif kind == "read-only":
            is_writable = await self._threads.run(volume.make_writable)
            if not is_writable:
                return await self._remount(node, volume)
        return False

    async def _slow_down(self, node: str) -> str:
        """Throttle the server, and compare test writes.

        Uses the median of several writes: a busy machine has slow writes anyway, and an unthrottled kernel thread
        occasionally performs a throttled one.
        """
        before = await self._median_probe(node)
        await self._throttle(node, SLOW_BYTES_PER_S)
        during = await self._median_probe(node)
        if during["answer"] != "written" or during["ms"] < before["ms"] + SLOWER_MS:
            raise InfrastructureError(
                f"{node}: its disk should be slow, but {describe_probe(during)}; before, {describe_probe(before)}."
            )
        return f"{describe_probe(during)}; before, {describe_probe(before)}"

    async def _throttle(self, node: str, bytes_per_s: int) -> None:
        for server in await self._nodes[node].find_programs_on_host():  # the limit disappears with the container
            await self._threads.run(self._get_volume(node).throttle, server, bytes_per_s)

    async def _median_probe(self, node: str) -> dict[str, Any]:
        probes = [await self._probe(node) for _ in range(PROBES)]
        return sorted(probes, key=lambda probe: float(probe["ms"]))[PROBES // 2]

    async def _remount(self, node: str, volume: Volume) -> bool:
        """Remount a disk that an error left read-only. Returns whether a server ran, and had to be killed for that."""
        state = await self._nodes[node].state()
        await self._nodes[node].kill()
        await self._threads.run(volume.unmount)
        await self._threads.run(volume.mount)
        if state != "stopped":
            await self._nodes[node].start()
        return state != "stopped"

    async def _probe(self, node: str) -> dict[str, Any]:
        """Try a write, and return its result and duration: {"answer": "written", "ms": 0.7}."""
        command = [*DISK_TOOL, "probe", self._nodes[node].directory, str(PROBE_MS)]
        if not self._volumes:
            probe: dict[str, Any] = json.loads(await self._control.check(node, command, repeatable=True))
            return probe

        # Write as the server's user, and within the control group of its container, which holds the bandwidth limit.
        user, _, group = self._nodes[node].owner.partition(":")
        as_server = ["setpriv", "--reuid", user, "--regid", group, "--clear-groups", *command]
        run_probe = partial(run_with_nsenter, self._nodes[node].helper_on_host, as_server, b"", PROBE_S)
        programs = await self._nodes[node].find_programs_on_host()
        server = programs[0] if programs else None
        result = await self._threads.run(partial(run_probe, limits_of=server))
        if result.status == KILLED:  # the server crashed, and the engine killed its whole control group
            result = await self._threads.run(run_probe)
        if result.status != 0:
            raise RemoteError(node, "disk_tool.py probe", result.status, result.errors)
        return dict(json.loads(result.output))


def describe_probe(probe: Mapping[str, Any]) -> str:
    """Format the result of a test write as evidence."""
    if probe["answer"] == "hangs":
        return "a test write: hangs"
    return f"a test write: {probe['answer']} in {probe['ms']:.0f} ms"
