"""A cluster of containers, and what the Docker engine says about it."""

from __future__ import annotations

import asyncio
import subprocess
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import TypeVar

from splitbrain.harness.environments.docker.cluster import DockerCluster
from splitbrain.harness.environments.linux.control import Control
from splitbrain.interfaces.protocols import Net, Processes

T = TypeVar("T")
NODES = ("n1", "n2", "n3")
OPTIONS = {"greeting": "two words; $(and) 'signs'"}


@dataclass
class Up:
    """A cluster that is up, and the event loop that it lives on."""

    runner: asyncio.Runner
    cluster: DockerCluster
    run_id: str

    def do(self, work: Awaitable[T], within_s: float = 120.0) -> T:
        async def bounded() -> T:
            async with asyncio.timeout(within_s):
                return await work

        return self.runner.run(bounded())

    @property
    def net(self) -> Net:
        assert self.cluster.net is not None
        return self.cluster.net

    @property
    def processes(self) -> Processes:
        assert self.cluster.processes is not None
        return self.cluster.processes

    @property
    def control(self) -> Control:
        return self.cluster.net._control

    def container(self, node: str) -> str:
        return f"splitbrain-{self.run_id}-{node}"


def eventually(holds: Callable[[], bool]) -> bool:
    """Poll until the condition holds; False on timeout. A server that does not respond is retried."""
    deadline_s = time.monotonic() + 90
    while time.monotonic() < deadline_s:
        with suppress(OSError, LookupError):
            if holds():
                return True
        time.sleep(0.05)
    return False


def engine(*words: str) -> str:
    """Run the docker command and return its output, as a check that is independent of the SDK."""
    done = subprocess.run(["docker", *words], capture_output=True, text=True, timeout=60)
    assert done.returncode == 0, done.stderr
    return done.stdout


def made_by(run_id: str) -> list[str]:
    """The containers, volumes and networks that carry the run's label."""
    label = f"label=splitbrain.run={run_id}"
    listings = {
        "container": engine("ps", "--all", "--filter", label, "--format", "{{.Names}}"),
        "network": engine("network", "ls", "--filter", label, "--format", "{{.Name}}"),
        "volume": engine("volume", "ls", "--filter", label, "--format", "{{.Name}}"),
    }
    return [f"{kind} {name}" for kind, names in listings.items() for name in sorted(names.split())]


def made_for(run_id: str, *nodes: str) -> list[str]:
    """The resources that a run with these nodes creates."""
    containers = [f"container splitbrain-{run_id}-{node}{part}" for node in nodes for part in ("", "-server")]
    volumes = [f"volume splitbrain-{run_id}-{node}{part}" for node in nodes for part in ("", "-tools")]
    return [*containers, f"network splitbrain-{run_id}", *volumes]
