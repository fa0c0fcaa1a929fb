"""Measure the Docker environment: starting and removing a cluster, SSH commands, faults and probes.

    python benchmarks/runs/docker_environment.py [--nodes 5] [--runs 3]

Images are built before the timing starts. Each line shows the median and the worst wall time. The exit code is 255
if Docker is not available.
"""

from __future__ import annotations

import argparse
import asyncio
import os
import socket
import statistics
import sys
import time
from collections.abc import Awaitable, Callable
from functools import partial

from splitbrain.base.errors import InfrastructureError
from splitbrain.harness.environments.docker.cluster import DockerCluster
from splitbrain.harness.environments.docker.environment import DockerEnvironment
from splitbrain.harness.environments.linux.control import Control
from splitbrain.system_under_test.leader_follower.system import SYSTEM

OPTIONS = {option.name: option.default for option in SYSTEM.options}


def print_times(label: str, seconds: list[float]) -> None:
    """Print the median and the worst time in milliseconds."""
    print(f"{label:<58} {statistics.median(seconds) * 1e3:9.1f} {max(seconds) * 1e3:9.1f}")


async def time_calls(times: int, work: Callable[[], Awaitable[object]]) -> list[float]:
    """Run `work` repeatedly and return the seconds of each run."""
    seconds = []
    for _ in range(times):
        began = time.perf_counter()
        await work()
        seconds.append(time.perf_counter() - began)
    return seconds


async def measure_start_and_removal(nodes: list[str], rounds: int) -> None:
    """Time starting and removing a cluster. It counts as started when every server process runs."""
    up = []
    down = []
    for number in range(rounds):
        context = DockerEnvironment(None).cluster(SYSTEM, nodes, OPTIONS, f"benchmark-{os.getpid()}-{number}")
        began = time.perf_counter()
        await context.__aenter__()
        up.append(time.perf_counter() - began)
        began = time.perf_counter()
        await context.__aexit__(None, None, None)
        down.append(time.perf_counter() - began)
    print_times(f"cluster of {len(nodes)}: up, every server's process running", up)
    print_times(f"cluster of {len(nodes)}: down, nothing left", down)


async def measure_commands(control: Control, node: str) -> None:
    """Time `true` over SSH: on one node, on all nodes, and without TCP_NODELAY (paramiko's default)."""
    await control.check(node, ["true"])
    print_times("SSH: one command on one node", await time_calls(200, lambda: control.check(node, ["true"])))

    def run_on_all_nodes() -> Awaitable[None]:
        return control.on_nodes(control.nodes, lambda target: control.check(target, ["true"]))

    print_times(f"SSH: one command on {len(control.nodes)} nodes at once", await time_calls(50, run_on_all_nodes))
    connection = control._connections[node]._transport.sock
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 0)
    print_times(
        "SSH: one command on one node, without TCP_NODELAY", await time_calls(50, lambda: control.check(node, ["true"]))
    )
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)


async def measure_faults(cluster: DockerCluster) -> None:
    """Time partitions, probes and process faults."""
    net = cluster.net
    processes = cluster.processes
    assert net is not None
    assert processes is not None
    first, second, *_ = cluster.nodes
    isolating = []
    for other in cluster.nodes[1:]:
        isolating += [(first, other), (other, first)]

    print_times("net: a probe that gets through", await time_calls(50, lambda: net.reaches(first, second)))
    cut = []
    silent = []
    heal = []
    for _ in range(5):
        cut += await time_calls(1, lambda: net.cut(isolating))
        silent += await time_calls(1, lambda: net.reaches(first, second))
        heal += await time_calls(1, net.heal)
    print_times(f"net: isolate one node, {len(isolating)} cuts", cut)
    print_times("net: a probe that does not get through", silent)
    print_times("net: heal", heal)

    for verb, inverse in (("pause", "resume"), ("kill", "start")):
        inject = []
        undo = []
        for _ in range(10):
            inject += await time_calls(1, partial(getattr(processes, verb), first))
            undo += await time_calls(1, partial(getattr(processes, inverse), first))
        print_times(f"processes: {verb}", inject)
        print_times(f"processes: {inverse}", undo)
    print_times("processes: state", await time_calls(50, lambda: processes.state(first)))


async def measure(nodes: list[str], rounds: int) -> None:
    """Build the images, then print all measurements."""
    async with DockerEnvironment(None).cluster(SYSTEM, nodes, OPTIONS, f"benchmark-{os.getpid()}-warm"):
        pass
    print(f"{'':<58} {'median ms':>9} {'worst ms':>9}")
    await measure_start_and_removal(nodes, rounds)
    async with DockerEnvironment(None).cluster(SYSTEM, nodes, OPTIONS, f"benchmark-{os.getpid()}") as cluster:
        assert isinstance(cluster, DockerCluster)
        began = time.perf_counter()
        await SYSTEM.wait_ready(cluster, OPTIONS, 30.0)
        print_times("store: ready inverse its processes run", [time.perf_counter() - began])
        await measure_commands(cluster.net._control, nodes[0])
        await measure_faults(cluster)


def main() -> int:
    """Run the benchmark and return the exit code."""
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--nodes", type=int, default=5)
    parser.add_argument("--runs", type=int, default=3)
    arguments = parser.parse_args()
    nodes = [f"n{number + 1}" for number in range(arguments.nodes)]
    try:
        asyncio.run(measure(nodes, arguments.runs))
    except InfrastructureError as error:
        print(f"benchmarks/runs/docker_environment.py: {error}", file=sys.stderr)
        return 255
    return 0


if __name__ == "__main__":
    sys.exit(main())
