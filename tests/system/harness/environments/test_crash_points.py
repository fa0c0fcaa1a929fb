"""A real server is held exactly at a crash point, as a plain process and in a container."""

from __future__ import annotations

import asyncio
import os
import sys
from collections.abc import Iterator

import pytest

from splitbrain.harness.environments.docker.environment import DockerEnvironment
from splitbrain.harness.environments.local.environment import LocalEnvironment
from splitbrain.harness.products import Start
from splitbrain.interfaces.protocols import CRASH_POINTS
from splitbrain.plan.script import Trigger
from tests.support.containers import OPTIONS, Up
from tests.support.counting_system import CountingSystem

pytestmark = pytest.mark.strace

SERVER = """
import os, socketserver, sys
host, port, data = sys.argv[1:]
class Save(socketserver.BaseRequestHandler):
    def handle(self):
        request = self.request.recv(1)
        if request == b"?":
            self.request.sendall(b"alive")
        elif request:
            os.chdir(data)
            with open("old-7", "w") as file:
                file.write("old")
            with open(f"{data}/snap.tmp", "w") as file:
                print("new", end="", file=file, flush=True)
                os.fsync(file)
            os.rename("snap.tmp", "snap-12")
            os.unlink("old-7", dir_fd=os.open(data, os.O_RDONLY))
            os.truncate("snap-12", 1)
            open("/dev/null", "w").close()
            self.request.sendall(b"saved")
socketserver.ThreadingTCPServer.allow_reuse_address = True
socketserver.ThreadingTCPServer((host, int(port)), Save).serve_forever()
"""
SHOW = 'cd "$1" && for file in *; do [ ! -f "$file" ] || echo "$file=$(cat "$file")"; done'


FORK = "import os\nif os.fork(): os.wait(); os._exit(1)\n"
"""Makes the server a child of the main process, as the workers of PostgreSQL are."""


class Saving(CountingSystem):
    """Saves a snapshot on request, each time on a new thread."""

    def __init__(self, python: str) -> None:
        super().__init__()
        self._python = python

    def start(self, node, cluster, options):
        return Start([self._python, "-I", "-S", "-c", FORK + SERVER, node.host, str(node.ports["client"]), node.data])


@pytest.fixture(scope="module", params=["local", pytest.param("docker", marks=pytest.mark.docker)])
def up(request: pytest.FixtureRequest) -> Iterator[Up]:
    if request.param == "local":
        environment = LocalEnvironment()
        environment.no_net = "not asked for"
    else:
        environment = DockerEnvironment(None)
    environment.needs = frozenset({CRASH_POINTS})
    system = Saving(sys.executable if request.param == "local" else "python3")
    run_id = f"test-crash-{os.getpid()}"
    with asyncio.Runner() as runner:
        context = environment.cluster(system, ("n1",), OPTIONS, run_id)
        cluster = runner.run(context.__aenter__())
        try:
            yield Up(runner, cluster, run_id)
        finally:
            runner.run(context.__aexit__(None, None, None))


async def ask_to_save(cluster, request: bytes = b".") -> bytes:
    """The server's response; nothing if it dies first."""
    while True:
        try:
            reader, writer = await asyncio.open_connection(*cluster.address("n1"))
            break
        except OSError:
            await asyncio.sleep(0.02)
    try:
        writer.write(request)
        return await reader.read()
    except ConnectionResetError:
        return b""
    finally:
        writer.close()


async def hold_at(cluster, number: int, point: Trigger) -> asyncio.Task[bytes]:
    await cluster.files.watch("n1", {number: point})
    saving = asyncio.create_task(ask_to_save(cluster))
    while not await cluster.files.watch("n1", {number: point}):  # noqa: ASYNC110 (polls another process)
        await asyncio.sleep(0.01)
    return saving


async def read_files(cluster, *, wipe: bool = False) -> str:
    node = cluster.by_name["n1"]
    return " ".join((await node.run("sh", "-c", f"{SHOW}; rm -f *" if wipe else SHOW, "show", node.data)).split())


POINTS = [
    (Trigger("create", file="snap.tmp", when="after"), "old-7=old snap.tmp="),
    (Trigger("create", when="after", besides=("old-#",)), "old-7=old snap.tmp="),
    (Trigger("create", file="snap.tmp", when="next-sync"), "old-7=old snap.tmp=new"),
    (Trigger("sync"), "old-7=old snap.tmp=new"),
    (Trigger("rename", file="snap-#", when="after"), "old-7=old snap-12=new"),
    (Trigger("remove", file="old-*", when="after"), "snap-12=new"),
]


def test_a_server_is_held_at_each_type_of_call_until_it_is_released(up: Up) -> None:
    async def hold_and_release(number: int, point: Trigger) -> str:
        saving = await hold_at(up.cluster, number, point)
        files = await read_files(up.cluster)
        assert not saving.done()
        await up.cluster.files.watch("n1", {})
        assert await saving == b"saved"
        assert await read_files(up.cluster, wipe=True) == "snap-12=n"
        return files

    for number, (point, files) in enumerate(POINTS):
        assert up.do(hold_and_release(number, point)) == files, point.describe()


def test_other_threads_respond_while_one_is_held(up: Up) -> None:
    async def main() -> None:
        cluster = up.cluster
        await ask_to_save(cluster, b"?")
        reader, writer = await asyncio.open_connection(*cluster.address("n1"))
        await ask_to_save(cluster, b"?")  # by now the connection before it has its thread
        saving = await hold_at(cluster, 9, Trigger("sync"))
        writer.write(b"?")
        assert await asyncio.wait_for(reader.read(5), 20) == b"alive"
        assert not saving.done()
        writer.close()
        await cluster.files.watch("n1", {})
        assert await saving == b"saved"
        await read_files(cluster, wipe=True)

    up.do(main())


def test_calls_of_all_threads_count_and_a_kill_before_a_call_prevents_it(up: Up) -> None:
    cluster = up.cluster
    second_rename = Trigger("rename", count=2)

    async def main() -> None:
        await cluster.files.watch("n1", {10: second_rename})
        assert await ask_to_save(cluster) == b"saved"
        await read_files(cluster, wipe=True)
        saving = await hold_at(cluster, 10, second_rename)
        await cluster.processes.kill("n1")
        assert await saving == b""
        assert await cluster.processes.state("n1") == "stopped"
        await cluster.files.watch("n1", {})
        await cluster.files.count("n1")
        await cluster.processes.start("n1")
        assert await read_files(cluster, wipe=True) == "old-7=old snap.tmp=new"

        assert await ask_to_save(cluster) == b"saved"
        await read_files(cluster, wipe=True)
        assert {(each.event, each.file, each.count) for each in await cluster.files.count("n1")} == {
            ("create", "old-#", 1),
            ("create", "snap.tmp", 1),
            ("sync", "snap.tmp", 1),
            ("rename", "snap-#", 1),
            ("remove", "old-#", 1),
            ("truncate", "snap-#", 1),
        }

    up.do(main())
