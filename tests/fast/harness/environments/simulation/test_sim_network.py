"""TCP in the simulated network, with and without partitions."""

import asyncio
import errno
import socket

import pytest

from splitbrain.harness.environments.simulation.link import SLOW_SPAN_NS
from splitbrain.harness.environments.simulation.pipe import RETRANSMISSIONS_MAX
from tests.support.simulation import ask, echo, run, simulate

BOTH_WAYS = [("n1", "n2"), ("n2", "n1")]


def calling_program(state, to="n2"):
    """A program in which n1 holds one connection to another node and records its fate in `state`. The others echo."""

    async def program(machine, addresses):
        if machine.name != "n1":
            await echo(machine, addresses)
        await asyncio.sleep(0.05)
        loop = asyncio.get_running_loop()
        reader, writer = await asyncio.open_connection(*addresses[to])
        state["writer"] = writer
        received = []
        state["received"] = received
        try:
            while line := await reader.readline():
                received.append((loop.time(), line))
            state["end"] = "eof"
        except OSError as error:
            state["end"] = error
        state["ended"] = loop.time()
        await asyncio.sleep(10**6)

    return program


def test_streams_make_a_round_trip():
    async def test(cluster, loop):
        return [await ask(cluster, node) for node in cluster.nodes]

    assert simulate(echo, test) == [b"hello\n"] * 3


def test_messages_take_time_and_arrive_in_order():
    async def test(cluster, loop):
        reader, writer = await asyncio.open_connection(*cluster.address("n1"))
        sent = []
        times = []
        lines = []
        for number in range(300):
            sent.append(loop.now_ns())
            writer.write(b"%d\n" % number)
            await asyncio.sleep(0.0003)
        for _ in range(300):
            lines.append(int(await reader.readline()))
            times.append(loop.now_ns())
        writer.transport.abort()
        return sent, times, lines

    sent, times, lines = simulate(echo, test)
    assert lines == list(range(300))
    assert times[0] - sent[0] >= 2 * 200_000
    delays_ns = [received_ns - sent_ns for received_ns, sent_ns in zip(times, sent, strict=True)]
    assert max(delays_ns) < 300e6 + 2 * SLOW_SPAN_NS


def test_writes_of_one_instant_arrive_together():
    async def main(loop):
        received = []

        class Receiver(asyncio.Protocol):
            def data_received(self, data):
                received.append(data)

        await loop.create_server(Receiver, "localhost", 5)
        transport, _ = await loop.create_connection(asyncio.Protocol, "localhost", 5)
        for piece in (b"a", bytearray(b"b"), memoryview(b"c")):
            transport.write(piece)
        transport.writelines([b"d", b"e"])
        await asyncio.sleep(1)
        transport.write(b"f")
        await asyncio.sleep(1)
        return received

    assert run(main)[0] == [b"abcde", b"f"]


def test_each_link_samples_its_delays_from_its_own_stream():
    async def measure_round_trip(cluster, loop, chatter):
        for _ in range(chatter):
            await ask(cluster, "n2")
        started = loop.now_ns()
        await ask(cluster, "n1")
        return loop.now_ns() - started

    quiet = simulate(echo, lambda cluster, loop: measure_round_trip(cluster, loop, 0))
    assert quiet == simulate(echo, lambda cluster, loop: measure_round_trip(cluster, loop, 25))
    assert quiet != simulate(echo, lambda cluster, loop: measure_round_trip(cluster, loop, 0), seed=2)


def test_a_connection_knows_both_addresses():
    async def test(cluster, loop):
        _, writer = await asyncio.open_connection(*cluster.address("n1"))
        writer.close()
        return writer.get_extra_info("peername"), writer.get_extra_info("sockname")[0]

    assert simulate(echo, test) == (("n1", 9000), "control")


def test_closed_ports_unknown_hosts_and_foreign_addresses_are_errors():
    async def test(cluster, loop):
        with pytest.raises(ConnectionRefusedError, match="n1:1"):
            await asyncio.open_connection("n1", 1)
        with pytest.raises(socket.gaierror, match="'n9' is not a host"):
            await asyncio.open_connection("n9", 1)
        with pytest.raises(OSError, match="n1:7") as caught:
            await asyncio.start_server(lambda *_: None, "n1", 7)
        return caught.value.errno

    assert simulate(echo, test) == errno.EADDRNOTAVAIL


def test_a_port_is_taken_until_its_server_is_closed():
    async def main(loop):
        first = await asyncio.start_server(lambda *_: None, "localhost", 0)
        host, port = first.sockets[0].getsockname()
        with pytest.raises(OSError, match="control:") as caught:
            await asyncio.start_server(lambda *_: None, host, port)
        async with first:
            assert first.is_serving()
        await first.wait_closed()
        assert not first.is_serving()
        assert first.sockets == ()
        second = await asyncio.start_server(lambda *_: None, "", port)
        second.close()
        return caught.value.errno

    assert run(main)[0] == errno.EADDRINUSE


def test_names_resolve_to_themselves():
    async def main(loop):
        [(family, kind, _, _, address)] = await loop.getaddrinfo("control", 80)
        return family, kind, address, await loop.getnameinfo(address)

    assert run(main)[0] == (socket.AF_INET, socket.SOCK_STREAM, ("control", 80), ("control", "80"))


def test_a_connection_can_be_half_closed():
    async def main(loop):
        async def count(reader, writer):
            writer.write(b"%d" % len(await reader.read()))
            writer.close()
            await writer.wait_closed()

        await asyncio.start_server(count, "localhost", 5)
        reader, writer = await asyncio.open_connection("localhost", 5)
        writer.write(b"four")
        writer.write_eof()
        with pytest.raises(RuntimeError, match="after write_eof"):
            writer.write(b"more")
        answer = await reader.read()
        assert reader.at_eof()
        writer.close()
        await writer.wait_closed()
        return answer

    assert run(main)[0] == b"4"


def test_writing_to_a_closed_end_causes_a_reset():
    async def main(loop):
        async def hang_up(reader, writer):
            writer.close()

        await asyncio.start_server(hang_up, "localhost", 5)
        reader, writer = await asyncio.open_connection("localhost", 5)
        assert await reader.read() == b""
        writer.write(b"anybody?")
        await asyncio.sleep(1)
        with pytest.raises(ConnectionResetError):
            await writer.drain()
        writer.write(b"dropped in silence")

    run(main)


def test_abort_resets_the_other_end():
    async def main(loop):
        ended = loop.create_future()

        async def serve(reader, writer):
            with pytest.raises(ConnectionResetError):
                await reader.read()
            ended.set_result(loop.time())

        await asyncio.start_server(serve, "localhost", 5)
        _, writer = await asyncio.open_connection("localhost", 5)
        writer.transport.abort()
        assert writer.is_closing()
        return await ended

    assert run(main)[0] < 0.1


def test_a_slow_reader_applies_backpressure_and_receives_everything():
    async def main(loop):
        received = loop.create_future()
        may_read = asyncio.Event()

        async def read_late(reader, writer):
            await may_read.wait()
            received.set_result(len(await reader.read()))
            writer.close()

        await asyncio.start_server(read_late, "localhost", 5)
        _, writer = await asyncio.open_connection("localhost", 5)
        total = 0
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(10):
                while True:
                    writer.write(bytes(32 * 1024))
                    total += 32 * 1024
                    await writer.drain()
        assert writer.transport.get_write_buffer_size() > 64 * 1024
        assert total < 2**20
        may_read.set()
        await writer.drain()
        assert writer.transport.get_write_buffer_size() == 0
        writer.close()
        return await received == total

    assert run(main)[0]


def test_write_buffer_limits_are_those_that_were_set():
    async def main(loop):
        await loop.create_server(asyncio.Protocol, "localhost", 5)
        transport, _ = await loop.create_connection(asyncio.Protocol, "localhost", 5)
        transport.set_write_buffer_limits(high=1000)
        assert transport.get_write_buffer_limits() == (250, 1000)
        transport.set_write_buffer_limits(low=10)
        assert transport.get_write_buffer_limits() == (10, 40)
        with pytest.raises(ValueError, match="must be >= low"):
            transport.set_write_buffer_limits(high=1, low=2)
        assert transport.can_write_eof()
        assert transport.is_reading()
        transport.close()
        assert not transport.is_reading()

    run(main)


def test_closing_after_the_run_does_no_harm():
    async def main(loop):
        await loop.create_server(asyncio.Protocol, "localhost", 5)
        first, _ = await loop.create_connection(asyncio.Protocol, "localhost", 5)
        second, _ = await loop.create_connection(asyncio.Protocol, "localhost", 5)
        return first, second

    (first, second), _ = run(main)
    first.close()
    second.abort()
    assert first.is_closing()
    assert second.is_closing()


def test_a_protocol_that_fails_loses_its_connection_and_nothing_else():
    async def test(cluster, loop):
        errors = []
        loop.set_exception_handler(lambda _loop, context: errors.append(context["exception"]))

        class Failing(asyncio.Protocol):
            def data_received(self, data):
                raise ValueError("no")

        transport, _ = await loop.create_connection(Failing, *cluster.address("n1"))
        transport.write(b"hello\n")
        await asyncio.sleep(1)
        assert transport.is_closing()
        assert await ask(cluster, "n1") == b"hello\n"
        return [str(error) for error in errors]

    assert simulate(echo, test) == ["no"]


# ── cuts ─────────────────────────────────────────────────────────────────────────────────────────────────────────────


def test_probes_see_each_direction_of_a_partition_and_the_healing():
    async def test(cluster, loop):
        async def probe_links():
            return [await cluster.net.reaches(*link) for link in [("n1", "n2"), ("n2", "n1"), ("n1", "n3")]]

        seen = [await probe_links()]
        await cluster.net.cut([("n1", "n2")])
        seen.append(await probe_links())
        await cluster.net.cut([("n2", "n1"), ("n1", "n3")])
        seen.append(await probe_links())
        await cluster.net.heal()
        await cluster.net.heal()
        return [*seen, await probe_links()]

    all_pass = [True, True, True]
    assert simulate(echo, test) == [all_pass, [False, True, True], [True, False, False], all_pass]


def test_a_partition_of_an_unknown_node_is_rejected():
    async def test(cluster, loop):
        for host in ("n9", "control"):
            with pytest.raises(ValueError, match=f"'{host}' is not a node"):
                await cluster.net.cut([("n1", host)])

    simulate(echo, test)


def test_clients_reach_every_node_through_any_partition():
    async def test(cluster, loop):
        await cluster.net.cut([(a, b) for a in cluster.nodes for b in cluster.nodes if a != b])
        return [await ask(cluster, node) for node in cluster.nodes]

    assert simulate(echo, test) == [b"hello\n"] * 3


def test_data_sent_into_a_partition_arrives_after_it_heals():
    state = {}

    async def test(cluster, loop):
        await cluster.net.cut(BOTH_WAYS)
        state["writer"].write(b"one\n")
        await asyncio.sleep(0.5)
        state["writer"].write(b"two\n")
        await asyncio.sleep(9.5)
        assert state["received"] == []
        healed_s = loop.time()
        await cluster.net.heal()
        state["writer"].write(b"three\n")
        await asyncio.sleep(60)
        times, lines = zip(*state["received"], strict=True)
        assert lines == (b"one\n", b"two\n", b"three\n")
        # Timeouts at 0.2, 0.6, 1.4, 3.0, 6.2 and 12.6 s after the first write: the last is the first after the heal.
        assert times[0] - healed_s == pytest.approx(2.6, abs=0.1)
        state["writer"].write(b"four\n")
        sent = loop.time()
        await asyncio.sleep(1)
        last_received_s, _ = state["received"][-1]
        return last_received_s - sent

    assert simulate(calling_program(state), test) < 0.1


@pytest.mark.parametrize("cut", BOTH_WAYS)
def test_a_connection_needs_both_directions(cut):
    """If only the return path is blocked, the first data arrives. Then the sender stalls without acknowledgements."""
    received = []

    async def program(machine, addresses):
        async def serve(reader, writer):
            while line := await reader.readline():
                received.append((asyncio.get_running_loop().time(), line))

        if machine.name == "n2":
            server = await asyncio.start_server(serve, *addresses["n2"])
            await server.serve_forever()
        await asyncio.sleep(0.05)
        if machine.name == "n1":
            _, writer = await asyncio.open_connection(*addresses["n2"])
            for number in range(100):
                await asyncio.sleep(0.1)
                writer.write(b"%d\n" % number)
        await asyncio.sleep(10**6)

    async def test(cluster, loop):
        await asyncio.sleep(1)
        await cluster.net.cut([cut])
        cut_s = loop.time()
        await asyncio.sleep(5)
        during = [time - cut_s for time, _ in received if time > cut_s + 0.03]
        await cluster.net.heal()
        await asyncio.sleep(20)
        return during

    during = simulate(program, test)
    if cut == ("n1", "n2"):
        assert during == []
    else:
        assert 1 <= len(during) <= 4
        assert max(during) < 0.4
    assert [line for _, line in received] == [b"%d\n" % number for number in range(100)]


def test_a_long_partition_kills_the_connection():
    state = {}

    async def test(cluster, loop):
        await cluster.net.cut(BOTH_WAYS)
        state["writer"].write(b"one\n")
        cut = loop.time()
        await asyncio.sleep(2000)
        return state["ended"] - cut

    # The timeout begins at 0.2 s and doubles for ten attempts. After that it stays at 120 s.
    expected_s = 0.2 * (2**10 - 1) + 120 * (RETRANSMISSIONS_MAX + 1 - 10)
    assert simulate(calling_program(state), test) == pytest.approx(expected_s, rel=0.01)
    assert state["end"].errno == errno.ETIMEDOUT


def test_an_idle_connection_survives_a_partition():
    state = {}

    async def test(cluster, loop):
        await cluster.net.cut(BOTH_WAYS)
        await asyncio.sleep(3000)
        await cluster.net.heal()
        state["writer"].write(b"still there\n")
        await asyncio.sleep(1)
        return [line for _, line in state["received"]]

    assert simulate(calling_program(state), test) == [b"still there\n"]


@pytest.mark.parametrize("cut", BOTH_WAYS)
def test_connecting_into_a_partition_is_retried_and_times_out(cut):
    outcome = []

    async def program(machine, addresses):
        if machine.name == "n2":
            await echo(machine, addresses)
        await asyncio.sleep(0.2)
        loop = asyncio.get_running_loop()
        for _ in range(2):
            started = loop.time()
            try:
                _, writer = await asyncio.open_connection(*addresses["n2"])
                outcome.append((None, loop.time() - started))
                writer.close()
            except OSError as error:
                outcome.append((error.errno, loop.time() - started))
        await asyncio.sleep(10**6)

    async def test(cluster, loop):
        await cluster.net.cut([cut])
        await asyncio.sleep(129)
        await cluster.net.heal()
        await asyncio.sleep(100)

    simulate(program, test, nodes=("n1", "n2"))
    (first_error, first_s), (second_error, second_s) = outcome
    assert first_error == errno.ETIMEDOUT
    assert first_s == pytest.approx(127, abs=1)
    assert second_error is None
    assert second_s == pytest.approx(3, abs=0.5)  # the attempts after 0 and 1 s were lost, the one after 3 s was not


def test_a_reset_on_a_partitioned_link_is_lost_and_noticed_later():
    state = {}

    async def test(cluster, loop):
        state["writer"].write(b"one\n")
        await asyncio.sleep(0.1)
        await cluster.net.cut(BOTH_WAYS)
        await cluster.processes.kill("n2")
        await cluster.processes.start("n2")
        await asyncio.sleep(30)
        assert "end" not in state
        await cluster.net.heal()
        state["writer"].write(b"who are you?\n")
        await asyncio.sleep(120)
        return state["end"]

    end = simulate(calling_program(state), test)
    assert end == "eof" or isinstance(end, ConnectionResetError)


def test_a_listener_of_a_paused_process_fills_up():
    async def test(cluster, loop):
        await cluster.processes.pause("n1")
        connected_count = 0
        count_at_timeout = None
        for _ in range(150):
            try:
                async with asyncio.timeout(0.5):
                    _, writer = await asyncio.open_connection(*cluster.address("n1"))
                connected_count += 1
                writer.transport.abort()
            except TimeoutError:
                count_at_timeout = connected_count
                break
        await cluster.processes.resume("n1")
        await asyncio.sleep(1)
        return count_at_timeout, await ask(cluster, "n1")

    assert simulate(echo, test) == (100, b"hello\n")
