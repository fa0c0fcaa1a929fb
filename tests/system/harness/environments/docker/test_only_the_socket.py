"""A cluster works for a user who has nothing of the engine but its socket: no route, no shared files, no root.

The test runs this file again as a program, in network and mount namespaces of its own.
"""

from __future__ import annotations

import asyncio
import os
import socket
import subprocess
import sys
from collections.abc import Mapping
from typing import Any

import pytest

from splitbrain.harness.environments.docker import access
from splitbrain.harness.environments.docker.cluster import DockerCluster
from splitbrain.harness.environments.docker.engine import connect
from splitbrain.harness.environments.docker.environment import DockerEnvironment
from splitbrain.harness.environments.docker.loopback import SHARED_HOST
from splitbrain.harness.environments.linux.node_image import CONNECT
from splitbrain.harness.products import Members, Node, Start
from tests.support import ROOT
from tests.support.containers import made_by
from tests.support.counting_system import SERVER, CountingSystem, read_greeting, wait_for_server

pytestmark = [pytest.mark.docker, pytest.mark.socket, pytest.mark.namespaces, pytest.mark.extended]
ISOLATE = """
set -e
ip link set lo up
mount -t tmpfs none "$1"
shift
exec setpriv --reuid 65534 --regid 65534 --groups "$(stat -L -c %g /var/run/docker.sock)" \
    --inh-caps +dac_read_search --ambient-caps +dac_read_search "$@"
"""
"""Hides the engine's files, and becomes nobody. Nobody may still read, since Python may be in root's home."""
PORT = CountingSystem.ports["client"]


@pytest.mark.parametrize("hosts", ["own", pytest.param("shared", marks=pytest.mark.torture)])
def test_clients_peers_and_faults_work_with_only_the_socket(hosts: str) -> None:
    run_id = f"test-socket-{os.getpid()}"
    with connect() as client:
        engine_files = client.api.info()["DockerRootDir"]
    program = [sys.executable, "-P", "-B", __file__, run_id, hosts]
    command = ["unshare", "--net", "--mount", "sh", "-c", ISOLATE, "isolate", engine_files, *program]
    environment = os.environ | {"PYTHONPATH": str(ROOT), "HOME": "/nonexistent"}
    done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=550)
    assert done.returncode == 0, done.stderr
    assert made_by(run_id) == []


class OnGivenPort(CountingSystem):
    def start(self, node: Node, cluster: Members, options: Mapping[str, Any]) -> Start:
        server = SERVER.decode().replace(f'"", {PORT}', f"{node.host!r}, {node.ports['client']}")
        return Start(["python3", "-c", server, node.name])


async def connect_as_peer(cluster: DockerCluster, wait_s: int) -> str:
    """The outcome of a connection from n1 to the address that clients use for n2."""
    host, port = cluster.address("n2")
    return (await cluster.net._control.check("n1", [*CONNECT, str(wait_s), host, str(port)])).strip()


async def wait_until_refused(address: tuple[str, int]) -> None:
    while True:
        try:
            socket.create_connection(address).close()
        except ConnectionRefusedError:
            return
        except ConnectionResetError:
            pass
        await asyncio.sleep(0.05)


async def use_cluster(run_id: str) -> None:
    async with DockerEnvironment(None).cluster(OnGivenPort(), ("n1", "n2"), {}, run_id) as cluster:
        async with asyncio.timeout(240):
            for node in cluster.nodes:
                assert cluster.address(node)[0].startswith("127.")
                await wait_for_server(cluster, node)
                assert node in await read_greeting(cluster, node)
            assert await connect_as_peer(cluster, 8) == "open"

            await cluster.net.cut([("n1", "n2")])
            assert await connect_as_peer(cluster, 1) == "silent"
            assert await cluster.net.count_encounters(cluster.nodes) > 0
            assert await read_greeting(cluster, "n2")  # clients are never partitioned
            await cluster.net.heal()
            await cluster.net.cut_port([("n1", "n2")], PORT, reset=True)
            assert await connect_as_peer(cluster, 8) == "refused"
            await cluster.net.cut_port((), PORT)

            await cluster.processes.kill("n2")
            await wait_until_refused(cluster.address("n2"))
            assert await connect_as_peer(cluster, 8) == "refused"
            await cluster.processes.start("n2")
            await wait_for_server(cluster, "n2")
            assert await connect_as_peer(cluster, 8) == "open"


if __name__ == "__main__":
    if sys.argv[2] == "shared":  # as where loopback has only one address
        access.loopback.choose_hosts = lambda nodes: dict.fromkeys(nodes, SHARED_HOST)
    asyncio.run(use_cluster(sys.argv[1]))
