"""UDP in the simulated network."""

import asyncio
import errno
import itertools

import pytest

from splitbrain.interfaces.protocols import LinkShape
from tests.support.simulation import run, simulate


class Receiver(asyncio.DatagramProtocol):
    def __init__(self):
        self.received = []
        self.errors = []
        self.lost = []

    def connection_made(self, transport):
        self.transport = transport

    def datagram_received(self, data, addr):
        self.received.append((data, addr))

    def error_received(self, exc):
        self.errors.append(exc)

    def connection_lost(self, exc):
        self.lost.append(exc)


async def bind(port=0, **more):
    loop = asyncio.get_running_loop()
    return await loop.create_datagram_endpoint(Receiver, local_addr=("127.0.0.1", port), **more)


def counting_program(seen, count=400, every_s=0.0005):
    """n1 sends numbered datagrams to n2, which records them."""

    async def program(machine, addresses):
        _host, port = addresses[machine.name]
        loop = asyncio.get_running_loop()
        if machine.name == "n2":
            _, seen["protocol"] = await loop.create_datagram_endpoint(Receiver, local_addr=("0.0.0.0", port))
        await asyncio.sleep(0.2)
        if machine.name == "n1":
            transport, _ = await loop.create_datagram_endpoint(Receiver, remote_addr=addresses["n2"])
            await asyncio.sleep(0.1)
            for number in range(count):
                transport.sendto(b"%d" % number)
                await asyncio.sleep(every_s)
        await asyncio.sleep(10**6)

    return program


def received_numbers(seen):
    return [int(data) for data, _ in seen["protocol"].received]


def send_with_shape(shape, **more):
    seen = {}

    async def test(cluster, loop):
        if shape is not None:
            await cluster.net.shape({("n1", "n2"): shape})
        await asyncio.sleep(5)

    simulate(counting_program(seen, **more), test, nodes=("n1", "n2"))
    return received_numbers(seen)


def test_datagrams_make_a_round_trip():
    async def main(loop):
        sender, first = await bind(5)
        _, second = await bind(6)
        await asyncio.sleep(0)
        sender.sendto(b"hello", ("localhost", 6))
        await asyncio.sleep(1)
        [(data, source)] = second.received
        second.transport.sendto(data[::-1], source)
        await asyncio.sleep(1)
        sender.close()
        await asyncio.sleep(1)
        assert first.received == [(b"olleh", ("control", 6))]
        assert first.lost == [None]
        assert sender.is_closing()
        assert sender.get_extra_info("sockname") == ("control", 5)

    run(main)


def test_a_port_is_taken_until_it_is_closed():
    async def main(loop):
        transport, _ = await bind(5)
        with pytest.raises(OSError, match="control:5") as caught:
            await bind(5)
        transport.close()
        await bind(5)
        return caught.value.errno

    assert run(main)[0] == errno.EADDRINUSE


def test_a_connected_socket_gets_errors_and_receives_only_from_its_peer():
    async def main(loop):
        transport, protocol = await loop.create_datagram_endpoint(Receiver, remote_addr=("localhost", 6))
        await asyncio.sleep(0)
        transport.sendto(b"anybody?")
        await asyncio.sleep(1)
        stranger, _ = await bind(7)
        stranger.sendto(b"psst", transport.get_extra_info("sockname"))
        with pytest.raises(ValueError, match="Invalid address"):
            transport.sendto(b"x", ("localhost", 8))
        with pytest.raises(ValueError, match="needs an address"):
            stranger.sendto(b"x")
        transport.sendto(bytes(70_000))
        await asyncio.sleep(1)
        return [error.errno for error in protocol.errors], protocol.received

    assert run(main)[0] == ([errno.ECONNREFUSED, errno.EMSGSIZE], [])


def test_datagrams_overtake_each_other_and_none_is_lost_in_an_ordinary_world():
    received = send_with_shape(None)
    assert sorted(received) == list(range(400))
    assert received != sorted(received)


def test_loss_duplication_and_reordering_follow_the_link_shape():
    lost = 400 - len(set(send_with_shape(LinkShape(loss=0.25))))
    assert 60 < lost < 140
    doubled = send_with_shape(LinkShape(duplicate=0.25))
    assert 60 < len(doubled) - 400 < 140
    assert set(doubled) == set(range(400))
    overtaken = send_with_shape(LinkShape(reorder=0.25), every_s=0.005)
    assert sorted(overtaken) == list(range(400))
    plain = send_with_shape(None, every_s=0.005)
    assert sum(a > b for a, b in itertools.pairwise(overtaken)) > 40
    assert sum(a > b for a, b in itertools.pairwise(plain)) < 10


def test_a_partition_drops_datagrams_silently():
    seen = {}

    async def test(cluster, loop):
        await asyncio.sleep(0.3)
        await cluster.net.cut([("n1", "n2")])
        await asyncio.sleep(0.05)
        await cluster.net.heal()
        await asyncio.sleep(5)

    simulate(counting_program(seen), test, nodes=("n1", "n2"))
    missing = set(range(400)) - set(received_numbers(seen))
    assert 60 < len(missing) <= 110
    assert seen["protocol"].errors == []


def test_a_paused_process_buffers_256_datagrams_and_drops_the_rest():
    seen = {}

    async def test(cluster, loop):
        await asyncio.sleep(0.1)
        await cluster.processes.pause("n2")
        await asyncio.sleep(5)
        assert received_numbers(seen) == []
        await cluster.processes.resume("n2")
        await asyncio.sleep(1)

    simulate(counting_program(seen), test, nodes=("n1", "n2"))
    assert len(received_numbers(seen)) == 256


def test_a_killed_process_frees_its_port():
    seen = {}

    async def test(cluster, loop):
        await cluster.processes.kill("n2")
        await cluster.processes.start("n2")
        await asyncio.sleep(5)
        return await cluster.processes.state("n2")

    assert simulate(counting_program(seen), test, nodes=("n1", "n2")) == "running"
    assert sorted(received_numbers(seen)) == list(range(400))


def test_a_protocol_that_fails_on_a_datagram_gets_the_next():
    async def main(loop):
        errors = []
        loop.set_exception_handler(lambda _loop, context: errors.append(str(context["exception"])))

        class Failing(Receiver):
            def datagram_received(self, data, addr):
                super().datagram_received(data, addr)
                raise ValueError(data.decode())

        _, protocol = await loop.create_datagram_endpoint(Failing, local_addr=("", 5))
        sender, _ = await bind(6)
        for word in (b"one", b"two"):
            sender.sendto(word, ("localhost", 5))
            await asyncio.sleep(0.1)
        return errors, len(protocol.received)

    assert run(main)[0] == (["one", "two"], 2)
