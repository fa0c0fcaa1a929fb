"""Links that are slow, lossy, rate-limited, clogged, reset: on connections, handshakes and datagrams."""

import asyncio
import statistics

import pytest

from splitbrain.harness.environments.simulation.environment import SimEnvironment
from splitbrain.harness.environments.simulation.link import make_delay_sampler
from splitbrain.harness.environments.simulation.world import DelayDistribution, World
from splitbrain.interfaces.protocols import BlocksPorts, ClogsLinks, LinkShape, ShapesLinks
from splitbrain.randomness.streams import Streams
from tests.support.simulation import ProgramSystem, ask, echo, simulate

FORWARD = ("n1", "n2")
BACK = ("n2", "n1")


def in_world(world, test, program=echo, nodes=("n1", "n2", "n3"), seed=1):
    environment = SimEnvironment(seed, world)
    loop = environment.new_event_loop()

    async def main():
        async with environment.cluster(ProgramSystem(program), nodes, {}, "run") as cluster:
            await asyncio.sleep(0.1)
            return await test(cluster, loop)

    try:
        return loop.run_until_complete(main())
    finally:
        loop.close()


def send_numbers(received, every_s=0.05, size=1, to="n2"):
    """n1 sends numbers to n2, which appends (sent at, arrived at, number) to `received`."""

    async def program(machine, addresses):
        loop = asyncio.get_running_loop()

        async def serve(reader, writer):
            try:
                while line := await reader.readline():
                    sent, number = line.split()[:2]
                    received.append((float(sent), loop.time(), int(number)))
            except OSError as error:
                received.append(error)

        if machine.name == "n2":
            server = await asyncio.start_server(serve, *addresses["n2"])
            await server.serve_forever()
        await asyncio.sleep(0.05)
        if machine.name == "n1":
            number = 0
            while True:
                try:
                    reader, writer = await asyncio.open_connection(*addresses[to])
                    while not reader.at_eof() and reader.exception() is None:
                        writer.write(f"{loop.time()} {number} {'x' * size}\n".encode())
                        number += 1
                        await asyncio.sleep(every_s)
                except OSError:
                    await asyncio.sleep(every_s)
        await asyncio.sleep(10**6)

    return program


def latencies(received):
    return [arrived - sent for sent, arrived, _ in received]


def test_the_fault_interface_has_these_capabilities():
    async def test(cluster, loop):
        for capability in (ShapesLinks, ClogsLinks, BlocksPorts):
            assert isinstance(cluster.net, capability)
        return cluster.net.shapes()

    assert simulate(echo, test) == set(LinkShape.__struct_fields__)


@pytest.mark.parametrize(
    ("kind", "median", "high"), [("uniform", 10, 19), ("lognormal", 10, 107), ("heavy-tail", 8.1, 450)]
)
def test_delays_are_distributed_as_the_world_says(kind, median, high):
    draw = make_delay_sampler(DelayDistribution(kind, min_ms=1, span_ms=18), Streams(5).stream("link"))
    drawn = sorted(draw() / 1e6 for _ in range(20_000))
    assert drawn[0] >= 1
    assert drawn[-1] <= 10_001
    assert statistics.median(drawn) == pytest.approx(median, rel=0.1)
    assert drawn[int(len(drawn) * 0.999)] == pytest.approx(high, rel=0.2)


def test_single_links_can_be_of_another_type():
    received = []
    world = World(links={"n1>n2": DelayDistribution("uniform", min_ms=300, span_ms=10)})

    async def test(cluster, loop):
        await asyncio.sleep(5)

    in_world(world, test, send_numbers(received))
    assert min(latencies(received)) >= 0.3
    assert max(latencies(received)) < 0.4


def test_a_shape_adds_delay_one_way_only_and_is_healed():
    async def test(cluster, loop):
        before = await cluster.net.round_trip_ms("n1", "n2", 20)
        await cluster.net.shape({FORWARD: LinkShape(delay_ms=50, jitter_ms=20)})
        during = await cluster.net.round_trip_ms("n1", "n2", 50)
        other = await cluster.net.round_trip_ms("n1", "n3", 20)
        await cluster.net.shape({})
        after = await cluster.net.round_trip_ms("n1", "n2", 20)
        return before, during, other, after

    before, during, other, after = simulate(echo, test)
    assert max(*before, *other, *after) < 50
    assert 30 < min(during) < statistics.median(during) < max(during) < 100
    assert statistics.median(during) == pytest.approx(52, abs=8)
    assert max(during) - min(during) > 20


def test_loss_shows_on_a_connection_as_waiting_and_nothing_is_missing():
    received = []

    async def test(cluster, loop):
        await cluster.net.shape({FORWARD: LinkShape(loss=0.2, corrupt=0.1)})
        lost = (await cluster.net.round_trip_ms("n1", "n2", 200)).count(None)
        await asyncio.sleep(30)
        await cluster.net.shape({})
        await asyncio.sleep(5)
        return lost

    lost = simulate(send_numbers(received), test)
    assert 30 < lost < 90
    assert [number for _, _, number in received] == list(range(len(received)))
    assert sum(seconds > 0.2 for seconds in latencies(received)) > 50
    assert max(latencies(received)) > 0.55


def test_a_rate_limited_link_takes_time_for_each_byte():
    received = []

    async def test(cluster, loop):
        await asyncio.sleep(1)
        await cluster.net.shape({FORWARD: LinkShape(rate_kbit=80)})  # 10 kB/s for 18 kB/s
        await asyncio.sleep(10)

    simulate(send_numbers(received, size=900), test)
    after = [(arrived, number) for sent, arrived, number in received if sent > 1.2]
    first_s, first_number = after[0]
    last_s, last_number = after[-1]
    message_bytes = 970  # roughly: the padding, the time, the number and the headers
    bytes_per_s = (last_number - first_number) * message_bytes / (last_s - first_s)
    assert bytes_per_s == pytest.approx(10_000, rel=0.1)
    assert latencies(received)[-1] > 2


def test_a_clog_holds_all_and_releases_it_in_a_burst():
    received = []

    async def test(cluster, loop):
        await asyncio.sleep(1)
        await cluster.net.clog([FORWARD])
        clogged_s = loop.time()
        await asyncio.sleep(3)
        during = [number for _, arrived, number in received if arrived > clogged_s + 0.03]
        released_s = loop.time()
        await cluster.net.clog([])
        await asyncio.sleep(1)
        return during, clogged_s, released_s

    during, clogged_s, released_s = simulate(send_numbers(received), test)
    assert during == []
    burst = [arrived for sent, arrived, _ in received if clogged_s + 0.03 < sent < released_s]
    assert len(burst) > 50
    assert max(burst) - released_s < 0.01
    assert [number for _, _, number in received] == list(range(len(received)))
    assert latencies(received)[-1] < 0.03


def test_another_clog_releases_the_first():
    async def test(cluster, loop):
        await cluster.net.clog([FORWARD, BACK])
        assert not await cluster.net.reaches(*FORWARD)
        await cluster.net.clog([BACK])
        return await cluster.net.reaches(*FORWARD), await cluster.net.reaches(*BACK)

    assert simulate(echo, test) == (True, False)


def test_a_reset_ends_the_sender_immediately_and_leaves_the_other_side_half_open():
    received = []

    async def test(cluster, loop):
        await asyncio.sleep(1)
        await cluster.net.resets([FORWARD])
        seen = len(received)
        tried = [await cluster.net.connects(*way, 9000) for way in (FORWARD, BACK, ("n3", "n2"))]
        await asyncio.sleep(5)
        assert len(received) == seen  # n2 notices nothing: no error, no end, no line
        await cluster.net.resets([])
        await asyncio.sleep(1)
        return seen, tried

    seen, tried = simulate(send_numbers(received), test)
    assert tried == ["refused", "silent", "open"]  # the response of n1 is dropped
    numbers = [number for _, _, number in received]
    assert len(numbers) > seen
    assert numbers[seen] > seen  # data on the reset connection is lost


def test_one_port_can_be_blocked_alone():
    async def program(machine, addresses):
        host, port = addresses[machine.name]
        other = await asyncio.start_server(lambda *_: None, host, port + 1)
        async with other:
            await echo(machine, addresses)

    async def test(cluster, loop):
        async def probe_ports():
            return [await cluster.net.connects("n1", "n2", port) for port in (9000, 9001, 9002)]

        seen = [await probe_ports()]
        await cluster.net.cut_port([FORWARD], 9000)
        seen.append(await probe_ports())
        await cluster.net.cut_port([FORWARD], 9001, reset=True)
        seen.append(await probe_ports())
        await cluster.net.cut_port([], 0)
        seen.append(await probe_ports())
        return seen

    assert simulate(program, test) == [
        ["open", "open", "refused"],
        ["silent", "open", "refused"],
        ["open", "refused", "refused"],
        ["open", "open", "refused"],
    ]


def test_a_blocked_port_silences_existing_connections():
    received = []

    async def test(cluster, loop):
        await asyncio.sleep(1)
        await cluster.net.cut_port([FORWARD], 9000)
        cut = loop.time()
        await asyncio.sleep(3)
        assert max(arrived for _, arrived, _ in received) < cut + 0.03
        await cluster.net.cut_port([], 9000)
        await asyncio.sleep(10)

    simulate(send_numbers(received), test)
    assert [number for _, _, number in received] == list(range(len(received)))
    assert len(received) > 200


def test_a_lossy_world_is_lossy_everywhere():
    async def test(cluster, loop):
        lost = (await cluster.net.round_trip_ms("n1", "n3", 300)).count(None)
        return lost, await ask(cluster, "n2", timeout_s=10)

    lost, answer = in_world(World(loss=0.1), test)
    assert 25 < lost < 100
    assert answer == b"hello\n"


def test_a_link_to_an_unknown_node_is_rejected():
    async def test(cluster, loop):
        for command in (cluster.net.clog([("n1", "n9")]), cluster.net.shape({("n1", "control"): LinkShape(loss=1)})):
            with pytest.raises(ValueError, match="is not a node"):
                await command

    simulate(echo, test)


SLOW = LinkShape(delay_ms=300)


def probe_links(cluster):
    return asyncio.gather(cluster.net.reaches(*FORWARD), cluster.net.reaches(*BACK), cluster.net.reaches("n1", "n3"))


async def measure_median_trip_ms(cluster, way=FORWARD):
    return statistics.median([trip for trip in await cluster.net.round_trip_ms(*way, 9) if trip is not None])


def test_a_partition_is_healed_while_its_links_are_shaped_and_the_shape_stays():
    async def test(cluster, loop):
        await cluster.net.cut([FORWARD, BACK])
        await cluster.net.shape({FORWARD: SLOW, BACK: LinkShape(loss=0.3)})
        assert await probe_links(cluster) == [False, False, True]
        await cluster.net.heal()
        assert await probe_links(cluster) == [True, True, True]  # slow is not silent
        assert await measure_median_trip_ms(cluster) >= 300
        await cluster.net.shape({})
        assert await measure_median_trip_ms(cluster) < 50
        return [loop.network.link(*way).plain for way in (FORWARD, BACK)]

    assert simulate(echo, test) == [True, True]


def test_a_shape_is_healed_while_its_links_are_partitioned_and_the_partition_stays():
    async def test(cluster, loop):
        await cluster.net.shape({FORWARD: SLOW})
        await cluster.net.cut([FORWARD])
        await cluster.net.shape({})
        assert await probe_links(cluster) == [False, True, True]
        await cluster.net.heal()
        assert await probe_links(cluster) == [True, True, True]
        return await measure_median_trip_ms(cluster)

    assert simulate(echo, test) < 50


def test_a_connection_over_a_shaped_link_loses_nothing_to_a_partition_that_comes_and_goes():
    received = []

    async def test(cluster, loop):
        await cluster.net.shape({FORWARD: LinkShape(delay_ms=40, loss=0.2, rate_kbit=200)})
        for _ in range(3):
            await asyncio.sleep(1)
            await cluster.net.cut([FORWARD, BACK])
            await asyncio.sleep(1)
            await cluster.net.heal()
        await cluster.net.shape({})
        await asyncio.sleep(10)

    simulate(send_numbers(received), test)
    numbers = [number for _, _, number in received]
    assert numbers == list(range(len(numbers)))
    assert len(numbers) > 250
    assert max(latencies(received)) > 1
    assert latencies(received)[-1] < 0.1


def test_a_partitioned_and_clogged_link_stays_blocked_until_both_are_healed():
    async def test(cluster, loop):
        await cluster.net.clog([FORWARD])
        await cluster.net.cut([FORWARD])
        await cluster.net.clog([])
        first = await cluster.net.reaches(*FORWARD)
        await cluster.net.clog([FORWARD])
        await cluster.net.heal()
        second = await cluster.net.reaches(*FORWARD)
        await cluster.net.clog([])
        return first, second, await cluster.net.reaches(*FORWARD)

    assert simulate(echo, test) == (False, False, True)


def test_a_connection_to_a_machine_that_crashed_is_half_open_until_it_is_back_and_resets_it():
    answers = []

    async def program(machine, addresses):
        if machine.name != "n1":
            await echo(machine, addresses)
        await asyncio.sleep(0.05)
        loop = asyncio.get_running_loop()
        reader, writer = await asyncio.open_connection(*addresses["n2"])
        try:
            for number in range(40):
                writer.write(b"%d\n" % number)
                answers.append((loop.now_ns() / 1e9, (await reader.readline()).decode().strip()))
                await asyncio.sleep(0.1)
        except OSError as error:
            answers.append((loop.now_ns() / 1e9, type(error).__name__))
        await asyncio.sleep(10**6)

    async def test(cluster, loop):
        await asyncio.sleep(0.5)
        await cluster.disks.power_off("n2")
        off_s = loop.time()
        await asyncio.sleep(2)
        before = len(answers)
        await cluster.processes.start("n2")
        back_s = loop.time()
        await asyncio.sleep(5)
        return off_s, back_s, before

    off_s, back_s, before = simulate(program, test)
    assert before > 3
    assert all(at < off_s + 0.1 for at, _ in answers[:before])  # n1 notices nothing
    assert [answer for _, answer in answers[before:]] == ["ConnectionResetError"]
    assert back_s < answers[before][0] < back_s + 2.5  # at the next retransmission
