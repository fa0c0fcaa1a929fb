"""A server and a client written without splitbrain run unchanged in the simulation, and behave as on real sockets."""

import asyncio
import socket
import subprocess
import sys
from types import SimpleNamespace

import pytest

from splitbrain.harness.environments.simulation.environment import SimEnvironment
from splitbrain.harness.environments.simulation.world import World
from splitbrain.interfaces.protocols import LinkShape
from tests.support import ROOT, idle_time

DIRECTORY = ROOT / "examples" / "foreign"


@pytest.fixture
def foreign(monkeypatch):
    """The three programs as modules."""
    monkeypatch.syspath_prepend(str(DIRECTORY))
    import in_simulation
    import resp_client
    import resp_server

    return in_simulation, resp_client, resp_server


async def conversation(client_type, address):
    """Use every command of the server, and return the replies."""
    first, second = [await client_type.connect(*address) for _ in range(2)]
    replies = [await first.call("PING"), await first.call("ECHO", b"a\r\nb"), await first.call("GET", "none")]
    replies += [await first.call("SET", "k", "v"), await second.call("GET", "k"), await second.call("DEL", "k", "none")]
    replies.append(await first.call("SET", "short", "v", "PX", "80"))
    replies.append(await second.call("GET", "short"))
    await asyncio.sleep(0.2)
    replies.append(await second.call("GET", "short"))
    answers = await asyncio.gather(*(client.pipeline([("INCR", "n")] * 20) for client in (first, second)))
    replies.append(sorted(answer for part in answers for answer in part))
    replies.append(
        [str(answer) for answer in await first.pipeline([("SET", "w", "x"), ("INCR", "w"), ("WHAT",), ("PING",)])]
    )
    replies += [
        await second.call("SUBSCRIBE", "news"),
        await first.call("PUBLISH", "news", "hello"),
        await second.read(),
    ]
    replies += [await first.call("SAVE"), await first.call("PUBLISH", "nobody", "hello")]
    await second.close()
    await asyncio.sleep(0.1)
    replies.append(await first.call("PUBLISH", "news", "gone"))
    await first.close()
    return replies


def simulated(foreign, world=None, seed=1, prepare=None):
    """Return the replies and the digest of a simulated conversation."""
    in_simulation, resp_client, _ = foreign
    environment = SimEnvironment(seed, world)
    loop = environment.new_event_loop()

    async def main():
        async with environment.cluster(in_simulation.Resp(), ("n1", "n2"), {}, "run") as cluster:
            await asyncio.sleep(0.1)
            if prepare is not None:
                await prepare(cluster)
            return await conversation(resp_client.RespClient, cluster.address("n1"))

    replies = loop.run_until_complete(main())
    loop.close()
    return replies, environment.digest()


def test_replies_are_the_same_as_on_a_real_socket(foreign, monkeypatch):
    _, resp_client, resp_server = foreign
    expected = simulated(foreign)[0]
    monkeypatch.setattr(resp_server, "time", SimpleNamespace(monotonic=lambda: idle_time.now_ns() / 1e9))

    async def main(address):
        server = asyncio.ensure_future(resp_server.main(*address))
        await asyncio.sleep(0.1)
        try:
            return await conversation(resp_client.RespClient, address)
        finally:
            server.cancel()
            await asyncio.wait([server])

    # While this socket is bound, the kernel assigns the port to no other test. The server can still listen on it.
    with socket.socket() as reserved:
        reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        reserved.bind(("127.0.0.1", 0))
        assert idle_time.run(main(reserved.getsockname())) == expected


@pytest.mark.parametrize("scheduler", ["fifo", "random", "pct"])
def test_replies_are_the_same_under_every_scheduler_and_runs_are_repeatable(scheduler, foreign):
    world = World(scheduler=scheduler)
    expected = simulated(foreign)[0]
    for seed in range(5):
        replies, digest = simulated(foreign, world, seed)
        assert replies == expected
        assert simulated(foreign, world, seed) == (replies, digest)


def test_replies_are_the_same_over_a_slow_and_lossy_link(foreign):
    async def prepare(cluster):
        await cluster.net.shape({("n1", "n2"): LinkShape(delay_ms=5, loss=0.1)})

    assert simulated(foreign, World(loss=0.02), 3, prepare)[0][:6] == simulated(foreign)[0][:6]


@pytest.mark.extended
def test_the_example_prints_the_same_in_every_process(foreign):
    in_simulation, _, _ = foreign
    lines, digest = in_simulation.run(4)
    words = [sys.executable, "-W", "error", str(DIRECTORY / "in_simulation.py"), "4"]
    done = subprocess.run(words, capture_output=True, text=True, timeout=300, check=True)
    assert done.stdout.splitlines() == [*lines, f"digest {digest}"]
    assert done.stderr == ""
    assert "after the restart the count is None" in lines[-1]
