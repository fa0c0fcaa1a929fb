"""The faults between clients and servers work on real connections, and their evidence is accurate."""

import asyncio
import socket
from collections import Counter
from contextlib import asynccontextmanager, closing, suppress
from unittest.mock import MagicMock

import pytest

from splitbrain.harness.campaigns.hunt.swarm import Swarm
from splitbrain.harness.environments.running.environment import RunningCluster
from splitbrain.harness.faults.catalogue import find_fault
from splitbrain.harness.faults.client_proxy import ClientProxy
from splitbrain.harness.faults.connections import Disturber, Settings
from splitbrain.harness.faults.fault import FaultContext
from splitbrain.harness.runs.preparation import prepare_test
from splitbrain.history.op import Op
from splitbrain.interfaces.product_protocol import LOOPBACK, is_listening
from splitbrain.plan import Plan
from splitbrain.plan.script import PlannedFault
from splitbrain.randomness.streams import Streams

LIMIT_S = 60


class EchoServer:
    """Sends every line back, and remembers it."""

    def __init__(self, port):
        self.port = port
        self.lines = asyncio.Queue()

    async def start(self):
        self.server = await asyncio.start_server(self.serve, LOOPBACK, self.port)

    async def serve(self, reader, writer):
        with closing(writer), suppress(OSError, asyncio.CancelledError):
            while line := await reader.readline():
                self.lines.put_nowait(line)
                writer.write(line)


@asynccontextmanager
async def proxied_server():
    with socket.socket() as reservation:
        reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        reservation.bind((LOOPBACK, 0))
        echo = EchoServer(reservation.getsockname()[1])
        await echo.start()
        cluster = RunningCluster({"n1": (LOOPBACK, echo.port)}, {}, key_prefix="")
        try:
            async with asyncio.timeout(LIMIT_S), ClientProxy.open(cluster, cluster.members):
                yield echo, cluster
        finally:
            echo.server.close()


def make_fault(kind, cluster, seed=0):
    plan = Plan(nodes=1, op_timeout_s=1e6)  # a delay then lasts until it is healed
    random = Streams(seed).stream("faults")
    return find_fault(kind).make(FaultContext(kind, PlannedFault(kind=kind), "all", plan, cluster, random))


async def ask(address, line):
    """Send a line over a new connection, and return the response; b"" if the connection ends without one."""
    reader, writer = await asyncio.open_connection(*address)
    with closing(writer), suppress(ConnectionResetError):
        writer.write(line)
        return await reader.readline()
    return b""


async def wait_until(condition):
    while not await condition():  # noqa: ASYNC110 - nothing announces it
        await asyncio.sleep(0.01)


@pytest.mark.parametrize("seed", range(8))  # some losses reset the connection, and some leave it silent
@pytest.mark.parametrize(
    ("kind", "is_received", "is_answered", "evidence"),
    [
        ("lost-request", False, False, "requests lost: 1"),
        ("lost-response", True, False, "responses lost: 1"),
        ("client-reset", False, False, "connections reset: 1"),
        ("client-delay", True, True, "requests and responses delayed: 1"),
    ],
)
def test_a_fault_affects_the_first_message_and_none_after_it_is_healed(kind, is_received, is_answered, evidence, seed):
    async def main():
        async with proxied_server() as (echo, cluster):
            address = cluster.for_clients().address("n1")
            fault = make_fault(kind, cluster, seed)
            await fault.inject(["n1"])
            asking = asyncio.create_task(ask(address, b"first\n"))

            async def has_hit():
                return fault.count > 0

            await wait_until(has_hit)
            assert echo.lines.qsize() == (kind == "lost-response")
            healed = await fault.heal(["n1"])
            assert (healed.text, healed.figures) == (evidence, {"reached": True})
            assert await asking == (b"first\n" if is_answered else b"")
            assert await ask(address, b"second\n") == b"second\n"
            assert echo.lines.qsize() == 1 + is_received

    asyncio.run(main())


def disturb_all(cluster, action):
    disturber = Disturber(Settings(action, share=1.0, delay_s_max=0, seed=1, key_prefix="run-"), Counter())
    cluster.proxy.disturbances.append(disturber.on_message)
    return disturber


def test_a_truncated_response_is_a_prefix_and_its_record_has_no_data():
    async def main():
        async with proxied_server() as (_, cluster):
            disturber = disturb_all(cluster, "truncate")
            return await ask(cluster.for_clients().address("n1"), line), disturber.exchanges

    line = b"select hunter2 from run-k7\n"
    response, [exchange] = asyncio.run(main())
    assert response and line[:-1].startswith(response)
    assert exchange.key == "k7"
    assert exchange.text.startswith(f"the response to SELECT was truncated after {len(response)} of {len(line)} bytes")
    assert "hunter2" not in str(exchange)


def test_a_held_response_arrives_when_the_client_sends_again():
    async def main():
        async with proxied_server() as (_, cluster):
            disturber = disturb_all(cluster, "hold")
            reader, writer = await asyncio.open_connection(*cluster.for_clients().address("n1"))
            with closing(writer):
                writer.write(b"first\n")
                reading = asyncio.create_task(reader.readline())
                await wait_until(lambda: asyncio.sleep(0.05, disturber.count))
                assert not reading.done()
                writer.write(b"second\n")
                assert await reading == b"first\n"

    asyncio.run(main())


def test_a_rare_request_is_disturbed_almost_as_often_as_a_frequent_one():
    async def main():
        disturber = Disturber(Settings("drop request", share=0.0, delay_s_max=0, seed=1), Counter())
        for request in [b"select"] * 1000 + [b"commit"] * 10:
            await disturber.on_message(MagicMock(node="n1", is_broken=False, request=request), "request", request)
        return Counter(exchange.text.split()[0] for exchange in disturber.exchanges)

    counts = asyncio.run(main())
    assert 0 < counts["SELECT"] <= 15 * counts["COMMIT"]


def test_a_connection_that_has_lost_a_request_delivers_no_later_one():
    async def main():
        async with proxied_server() as (echo, cluster):
            for seed in range(12):
                fault = make_fault("lost-request", cluster, seed)
                await fault.inject(["n1"])
                _, writer = await asyncio.open_connection(*cluster.for_clients().address("n1"))
                with closing(writer), suppress(OSError):
                    for _ in range(3):
                        writer.write(b"line\n")
                        await writer.drain()
                        await asyncio.sleep(0.01)

                async def has_hit(fault=fault):
                    return fault.count > 0

                await wait_until(has_hit)
                await fault.heal(["n1"])
            assert echo.lines.empty()

    asyncio.run(main())


@pytest.mark.parametrize(("successes", "reason"), [(0, "no client exchanged a message"), (50, "bypass the proxy")])
def test_a_fault_that_no_client_passes_has_not_reached_them_and_says_why(successes, reason):
    async def main():
        async with proxied_server() as (_, cluster):
            fault = make_fault("lost-response", cluster)
            await fault.inject(["n1"])
            for _ in range(successes):
                assert await ask(cluster.address("n1"), b"direct\n")
                cluster.proxy.on_event(Op(process=0, type="ok", f="read"))
            return await fault.heal(["n1"])

    healed = asyncio.run(main())
    assert healed.figures == {"reached": False}
    assert reason in healed.text


def test_the_proxy_rejects_connections_while_its_server_is_down():
    async def main():
        async with proxied_server() as (echo, cluster):
            address = cluster.for_clients().address("n1")

            async def is_rejected():
                return not await is_listening(*address)

            echo.server.close()
            await wait_until(is_rejected)
            await echo.start()
            await wait_until(lambda: is_listening(*address))
            assert await ask(address, b"back\n") == b"back\n"

    asyncio.run(main())


def test_the_proxy_listens_only_for_needed_ports_of_client_facing_nodes_and_only_while_it_is_open(monkeypatch):
    start_server = MagicMock(wraps=asyncio.start_server)
    monkeypatch.setattr(asyncio, "start_server", start_server)
    cluster = RunningCluster({"n1": ("app", 1), "n2": ("db", 1)}, {"client": 1, "peer": 2}, key_prefix="")
    cluster.backend_nodes = {"n2"}

    async def main():
        async with ClientProxy.open(cluster, cluster.members, {"client"}) as proxy:
            address = proxy.cluster.address("n1")
            assert [call.args[1:] for call in start_server.call_args_list] == [(LOOPBACK, address[1])]
            assert proxy.cluster.address("n2") == ("db", 1)
        with pytest.raises(ConnectionRefusedError):
            await asyncio.open_connection(*address)

    asyncio.run(main())


def test_a_random_target_is_not_a_node_that_clients_have_left():
    async def main():
        async with proxied_server() as (echo, _):
            cluster = RunningCluster(dict.fromkeys(("n1", "n2"), (LOOPBACK, echo.port)), {}, key_prefix="")
            async with ClientProxy.open(cluster, cluster.members) as proxy:
                await ask(proxy.cluster.address("n1"), b"are you the primary?\n")
                reader, writer = await asyncio.open_connection(*proxy.cluster.address("n2"))
                with closing(writer):
                    writer.write(b"write\n")
                    await reader.readline()
                    while len(proxy.connections) > 1:  # noqa: ASYNC110 - the proxy has no event for this
                        await asyncio.sleep(0.01)
                    assert proxy.client_facing_nodes == {"n2"}

    asyncio.run(main())


def test_an_address_that_a_server_names_leads_to_the_proxy():
    async def main():
        async with proxied_server() as (echo, cluster):
            node = cluster.for_clients().members.find(LOOPBACK, echo.port)
            assert (node.host, node.ports["client"]) == cluster.for_clients().address("n1") != cluster.address("n1")

    asyncio.run(main())


def test_only_a_plan_with_these_faults_needs_a_proxy_and_running_has_them_by_default():
    running = {"system": "etcd", "on": "running", "options": {"addresses": "127.0.0.1:1"}}
    assert "lost-response" in prepare_test(running).plan.nemesis
    assert prepare_test(running).build_environment().needs == {"clients"}
    assert prepare_test({**running, "nemesis": []}).build_environment().needs == set()


@pytest.mark.parametrize(("mode", "has_them"), [("disable", True), ("verify-full", False)])
def test_a_hunt_leaves_them_out_if_clients_check_the_name_of_the_server(mode, has_them):
    custom_faults = {"nothing": {"inject": "true", "heal": "true"}}
    options = {"client": f"postgresql://127.0.0.1:1/db?sslmode={mode}"}
    swarm = Swarm({"options": options, "custom_faults": custom_faults})
    assert ("lost-response" in swarm.subject.scenarios) == has_them


@pytest.mark.parametrize(("target", "count"), [("n1", 1), ("n1,n2", 2), ("minority-third", 1), ("leader", 3)])
def test_in_a_service_only_a_target_behind_the_application_stands_for_all_client_facing_nodes(target, count):
    context = MagicMock(target=target, random=Streams(0).stream("faults"))
    context.plan.is_application = True
    context.plan.calls_replicas = False
    context.planned.links = None
    context.cluster.client_facing_nodes = ("n1", "n2", "n3")
    context.cluster.proxy = MagicMock(ClientProxy, client_facing_nodes=set())
    assert len(find_fault("lost-response").make(context).choose_targets()) == count
