"""Disk faults: power loss, failing disks, a failing or ignored fsync, and damaged files.

Power loss and failing disks need `--disk loop` (`volume.py`). The evidence for a failing disk is a test write as the
server's user and within its container's limits; an unexpected result raises an error. fsync faults trace the server's
processes (`node_image/sync_faults.py`), and their evidence is a call of the server itself.

Limits: file damage is permanent, and the server sees it at its next start.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Mapping, Sequence
from functools import partial
from typing import Any, Final

from splitbrain.harness.base.errors import InfrastructureError, RemoteError
from splitbrain.harness.environments.docker.control import Control
from splitbrain.harness.environments.docker.node import DockerNode
from splitbrain.harness.environments.docker.node_image import DISK_TOOL, SYNC_FAULTS
from splitbrain.harness.environments.docker.remotes import run_with_nsenter
from splitbrain.harness.environments.docker.threads import Threads
from splitbrain.harness.environments.docker.volume import Volume
from splitbrain.harness.history.servers import KILLED_TO_LIFT

LOOP_BREAKAGES: Final = ("full", "read-only", "slow", "hung")
SYNC_BREAKAGES: Final = {"lying-fsync": "lying", "error": "error"}
SLOW_BYTES_PER_S: Final = 20_480
"""At this rate, a block of 4 KiB takes a fifth of a second."""
PROBES: Final = 5
SLOWER_MS: Final = 50
"""Minimum slowdown of a test write that proves throttling; well below the time for one block."""
EXPECTED_ANSWERS: Final = {"full": "No space left on device", "read-only": "Read-only file system", "hung": "hangs"}
"""The expected result of a test write, by fault."""
PROBE_MS: Final = 1500
PROBE_S: Final = 10.0
KILLED: Final = -9


class DockerDisks:
    """Implements `Disks`, `BreaksDisks` and `FindsUsedFiles` of `harness.interfaces.protocols`.

    Args:
        control: Runs commands on the nodes.
        nodes: The nodes, by name.
        volumes: The loop disks, by node; empty without `--disk loop`.
        threads: Runs blocking calls.
    """

    encounter = "{} times the servers called fsync meanwhile"
    no_encounter = "no server called fsync meanwhile"

    def __init__(
        self, control: Control, nodes: Mapping[str, DockerNode], volumes: Mapping[str, Volume], threads: Threads
    ) -> None:
        self._control = control
        self._nodes = nodes
        self._volumes = volumes
        self._threads = threads
        self._broken: dict[str, str] = {}

    async def power_off(self, node: str) -> int:
        """Kill the server, and drop what it had not synced; returns the bytes lost."""
        if node in self._broken:  # else a test write would sync what is about to be lost
            await self.mend_disk(node)
        await self._nodes[node].power_off()
        return await self._threads.run(self._get_volume(node).lose_power)

    def breakages(self) -> frozenset[str]:
        if self._volumes:
            return frozenset([*LOOP_BREAKAGES, *SYNC_BREAKAGES])
        return frozenset(SYNC_BREAKAGES)

    async def break_disk(self, node: str, kind: str) -> str:
        if kind not in self.breakages():
            raise InfrastructureError(f"{node}: its disk cannot be made {kind} here.")
        await self.mend_disk(node)
        self._broken[node] = kind
        if kind in SYNC_BREAKAGES:
            pids = await self._nodes[node].list_processes()
            evidence = await self._control.check(node, [*SYNC_FAULTS, SYNC_BREAKAGES[kind], *map(str, pids)])
            return evidence.strip()
        if kind == "slow":
            return await self._slow_down(node)
        volume = self._get_volume(node)
        before = await self._probe(node)
        actions = {"full": volume.fill, "hung": volume.freeze, "read-only": volume.make_read_only}
        await self._threads.run(actions[kind])
        probe = await self._probe(node)
        if probe["answer"] != EXPECTED_ANSWERS[kind]:
            raise InfrastructureError(f"{node}: its disk should be {kind}, but {describe_probe(probe)}.")
        return f"{describe_probe(probe)}; before, {describe_probe(before)}"

    async def mend_disk(self, node: str) -> str:
        kind = self._broken.pop(node, None)
        if kind in SYNC_BREAKAGES:
            changed = await self._control.check(node, [*SYNC_FAULTS, "off"], repeatable=True)
            return f"{changed.strip()} calls of the server were changed"
        was_killed = kind is not None and await self._mend_volume(node, kind)
        probe = await self._probe(node)
        if probe["answer"] != "written":
            raise InfrastructureError(f"{node}: its disk should be well again, but {describe_probe(probe)}.")
        return f"{KILLED_TO_LIFT}; {describe_probe(probe)}" if was_killed else describe_probe(probe)

    async def count_encounters(self, nodes: Sequence[str]) -> int | None:
        """The number of intercepted fsync calls on these nodes; None if no fsync fault is active."""
        if not any(self._broken.get(node) in SYNC_BREAKAGES for node in nodes):
            return None
        queries = (self._control.check(node, [*SYNC_FAULTS, "count"], repeatable=True) for node in nodes)
        return sum(map(int, await asyncio.gather(*queries)))

    async def used_files(self, node: str) -> list[str]:
        server = self._nodes[node]
        pids = await server.list_processes()
        command = [*DISK_TOOL, "used", server.folder, str(server.first_launch_ns), *map(str, pids)]
        output = await self._control.check(node, command, repeatable=True)
        return list(json.loads(output)["files"])

    async def corrupt(self, node: str, path: str, kind: str, amount: int, seed: int) -> str:
        assert kind in ("truncate", "bitflip"), kind
        command = [*DISK_TOOL, kind, self._nodes[node].folder, path, str(amount), str(seed)]
        damage = json.loads(await self._control.check(node, command))
        if not damage:
            raise InfrastructureError(f"{node}: no file in its data folder matches {path!r}, so none was damaged.")
        offsets = ", ".join(map(str, damage["places"]))
        if kind == "truncate":
            return f"{damage['file']}: cut to {offsets} of {damage['size']} bytes"
        return f"{damage['file']}: one bit turned at byte {offsets}"

    async def _mend_volume(self, node: str, kind: str) -> bool:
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
        command = [*DISK_TOOL, "probe", self._nodes[node].folder, str(PROBE_MS)]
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

    def _get_volume(self, node: str) -> Volume:
        if node not in self._volumes:
            raise InfrastructureError(f"{node}: it has no disk of its own that could be broken; use --disk loop.")
        return self._volumes[node]


def describe_probe(probe: Mapping[str, Any]) -> str:
    """Format the result of a test write as evidence."""
    if probe["answer"] == "hangs":
        return "a test write: hangs"
    return f"a test write: {probe['answer']} in {probe['ms']:.0f} ms"
