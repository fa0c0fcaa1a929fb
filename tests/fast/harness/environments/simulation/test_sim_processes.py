"""Killing, pausing and restarting simulated processes, and power loss."""

import asyncio
import contextlib
import gc
import itertools

import pytest

from splitbrain.harness.environments.simulation.clock import EPOCH_NS
from splitbrain.harness.environments.simulation.world import World
from tests.support.simulation import NO_DRIFT, ask, echo, simulate


def heartbeat_server(notes, every_s=0.1):
    """A server that listens, and adds (node, "beat", seconds) to `notes` every `every_s` seconds."""

    async def program(machine, addresses):
        notes.append((machine.name, "up", machine.monotonic_ns() / 1e9))
        server = await asyncio.start_server(lambda *_: None, *addresses[machine.name])
        try:
            while True:
                await asyncio.sleep(every_s)
                notes.append((machine.name, "beat", machine.monotonic_ns() / 1e9))
        finally:
            notes.append((machine.name, "cleaned up", machine.monotonic_ns() / 1e9))
            machine.log("cleaned up")
            server.close()

    return program


def beats(notes, node="n1"):
    return [time for name, kind, time in notes if (name, kind) == (node, "beat")]


def test_nodes_start_in_quick_succession():
    notes = []

    async def test(cluster, loop):
        return sorted(time for _, kind, time in notes if kind == "up")

    times = simulate(heartbeat_server(notes), test)
    assert len(set(times)) == 3
    assert times[-1] < 0.05


def test_a_killed_process_runs_no_further_and_cleans_nothing_up():
    notes = []
    states = []

    async def test(cluster, loop):
        states.append(await cluster.processes.state("n1"))
        await cluster.processes.kill("n1")
        await cluster.processes.kill("n1")
        states.append(await cluster.processes.state("n1"))
        seen = list(notes)
        killed_s = loop.time()
        await asyncio.sleep(10)
        assert [note for note in notes if note[0] == "n1"] == [note for note in seen if note[0] == "n1"]
        await cluster.processes.resume("n1")
        await cluster.processes.pause("n1")
        states.append(await cluster.processes.state("n1"))
        with pytest.raises(ConnectionRefusedError):
            await ask(cluster, "n1")
        assert len(beats(notes, "n2")) > 90
        return killed_s

    killed_s = simulate(heartbeat_server(notes), test)
    assert states == ["running", "stopped", "stopped"]
    assert killed_s < 0.2


def test_cleanup_code_of_a_dead_process_has_no_effect(tmp_path):
    notes = []

    async def test(cluster, loop):
        await cluster.processes.kill("n1")
        await cluster.collect_logs(tmp_path)

    simulate(heartbeat_server(notes), test)
    assert "cleaned up" not in (tmp_path / "n1" / "server.log").read_text()


def test_collecting_a_dead_process_schedules_no_callbacks():
    ran = []

    async def wait(name):
        try:
            await asyncio.sleep(0.3)
        finally:
            asyncio.get_running_loop().call_soon(ran.append, name)

    async def program(machine, addresses):
        asyncio.create_task(wait(machine.name))  # noqa: RUF006 - only the timer may refer to the task
        await asyncio.sleep(100)

    async def test(cluster, loop):
        await cluster.processes.kill("n1")
        await asyncio.sleep(1)
        gc.collect()
        await asyncio.sleep(1)
        assert ran == ["n2"]

    simulate(program, test, nodes=("n1", "n2"))
    gc.collect()
    assert ran == ["n2"]


def test_a_killed_node_restarts_with_its_port_free_and_once_only():
    notes = []

    async def test(cluster, loop):
        await cluster.processes.kill("n1")
        await cluster.processes.start("n1")
        await cluster.processes.start("n1")
        await asyncio.sleep(5)
        return await cluster.processes.state("n1")

    assert simulate(heartbeat_server(notes), test) == "running"
    assert [kind for name, kind, _ in notes if name == "n1" and kind == "up"] == ["up", "up"]
    assert len(beats(notes)) < 60


@pytest.mark.parametrize("fault", ["kill", "power_off"])
def test_peers_notice_a_kill_but_not_a_power_loss(fault):
    async def test(cluster, loop):
        reader, writer = await asyncio.open_connection(*cluster.address("n1"))
        writer.write(b"hello\n")
        assert await reader.readline() == b"hello\n"
        fault_s = loop.time()
        if fault == "kill":
            await cluster.processes.kill("n1")
        else:
            await cluster.disks.power_off("n1")
        received = "silence"
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(5):
                received = await reader.read()
        assert loop.time() - fault_s < 0.1 or received == "silence"
        reachable = [await cluster.net.reaches("n2", "n1"), await cluster.net.reaches("n1", "n2")]
        with contextlib.suppress(OSError):
            writer.write(b"are you there?\n")
            await cluster.processes.start("n1")
            await asyncio.sleep(10)
            await writer.drain()
            raise AssertionError("the old connection still works")
        assert await ask(cluster, "n1") == b"hello\n"
        return received, reachable

    received, reachable = simulate(echo, test)
    if fault == "kill":
        assert received == b""
        assert reachable == [True, True]
    else:
        assert received == "silence"
        assert reachable == [False, False]


def test_connecting_to_a_powered_off_machine_times_out():
    async def test(cluster, loop):
        await cluster.disks.power_off("n1")
        with pytest.raises(TimeoutError):
            await ask(cluster, "n1", timeout_s=30)
        await cluster.processes.start("n1")
        return await ask(cluster, "n1")

    assert simulate(echo, test) == b"hello\n"


def test_a_process_that_dies_with_unread_data_resets_the_connection():
    async def test(cluster, loop):
        reader, writer = await asyncio.open_connection(*cluster.address("n1"))
        await cluster.processes.pause("n1")
        writer.write(b"never read\n")
        await asyncio.sleep(1)
        await cluster.processes.kill("n1")
        with pytest.raises(ConnectionResetError):
            await reader.read()

    simulate(echo, test)


def test_the_timers_of_a_paused_process_fire_when_it_resumes():
    notes = []

    async def test(cluster, loop):
        await cluster.processes.pause("n1")
        await cluster.processes.pause("n1")
        assert await cluster.processes.state("n1") == "paused"
        before = len(beats(notes))
        await asyncio.sleep(10)
        assert len(beats(notes)) == before
        assert len(beats(notes, "n2")) > 90
        resumed_s = loop.time()
        await cluster.processes.resume("n1")
        await cluster.processes.resume("n1")
        assert await cluster.processes.state("n1") == "running"
        await asyncio.sleep(1)
        return before, resumed_s

    before, resumed_s = simulate(heartbeat_server(notes), test, world=NO_DRIFT)
    assert beats(notes)[before] == resumed_s
    assert len(beats(notes)) - before == pytest.approx(11, abs=1)


def test_a_paused_process_responds_late_on_connections_that_stay_open():
    async def test(cluster, loop):
        reader, writer = await asyncio.open_connection(*cluster.address("n1"))
        await cluster.processes.pause("n1")
        for line in (b"one\n", b"two\n"):
            writer.write(line)
            await asyncio.sleep(1)
        resumed_s = loop.time()
        await cluster.processes.resume("n1")
        lines = [await reader.readline(), await reader.readline()]
        writer.close()
        return lines, loop.time() - resumed_s

    lines, late_s = simulate(echo, test)
    assert lines == [b"one\n", b"two\n"]
    assert late_s < 0.05


def test_a_kernel_accepts_connections_for_a_paused_process():
    async def test(cluster, loop):
        await cluster.processes.pause("n1")
        with pytest.raises(TimeoutError):
            await ask(cluster, "n1")
        asking = asyncio.create_task(ask(cluster, "n1", timeout_s=10))
        await asyncio.sleep(2)
        await cluster.processes.resume("n1")
        return await asking

    assert simulate(echo, test) == b"hello\n"


def test_a_paused_process_can_be_killed():
    notes = []

    async def test(cluster, loop):
        await cluster.processes.pause("n1")
        before = len(beats(notes))
        await asyncio.sleep(1)
        await cluster.processes.kill("n1")
        await cluster.processes.resume("n1")
        assert await cluster.processes.state("n1") == "stopped"
        await asyncio.sleep(1)
        return len(beats(notes)) - before

    assert simulate(heartbeat_server(notes), test) == 0


@pytest.mark.parametrize("how", ["returns", "raises"])
def test_a_server_that_exits_is_stopped_with_all_its_tasks(how, tmp_path):
    notes = []

    async def program(machine, addresses):
        async def straggler():
            while True:
                await asyncio.sleep(0.1)
                notes.append(machine.name)

        machine.straggler = asyncio.create_task(straggler())
        await asyncio.start_server(lambda *_: None, *addresses[machine.name])
        await asyncio.sleep(1)
        if how == "raises":
            raise RuntimeError("the log is damaged")

    async def test(cluster, loop):
        await asyncio.sleep(2)
        seen = len(notes)
        await asyncio.sleep(2)
        assert len(notes) == seen
        with pytest.raises(ConnectionRefusedError):
            await ask(cluster, "n1")
        await cluster.collect_logs(tmp_path)
        return await cluster.processes.state("n1")

    assert simulate(program, test, nodes=("n1",)) == "stopped"
    if how == "raises":
        message = "the server ended: RuntimeError: the log is damaged"
    else:
        message = "the server exited on its own"
    assert message in (tmp_path / "n1" / "server.log").read_text()


def test_logs_are_collected_per_node_with_virtual_times_and_the_state(tmp_path):
    async def program(machine, addresses):
        machine.log(f"hello from {machine.name}")
        asyncio.get_running_loop().call_soon(lambda: 1 / 0)
        await asyncio.sleep(100)

    async def test(cluster, loop):
        await cluster.processes.kill("n2")
        await cluster.collect_logs(tmp_path)

    simulate(program, test)
    assert sorted(path.name for path in tmp_path.iterdir()) == ["n1", "n2", "n3"]
    lines = (tmp_path / "n1" / "server.log").read_text().splitlines()
    assert [line.partition(" ")[2] for line in lines[:2]] == ["started", "hello from n1"]
    assert "ZeroDivisionError: division by zero" in lines[2]
    assert lines[-1].endswith("now running")
    assert float(lines[0].split()[0]) < 0.05
    assert (tmp_path / "n2" / "server.log").read_text().endswith("now stopped\n")


# ── disks and power ──────────────────────────────────────────────────────────────────────────────────────────────────


def appending_server(contents_by_node, sync):
    """A server that keeps appending the bytes 0, 1, 2, … to a file, and records the file's content at each start."""

    async def program(machine, addresses):
        content = machine.disk.read("log") if "log" in machine.disk.list() else b""
        contents_by_node.setdefault(machine.name, []).append(content)
        number = len(content)
        while True:
            await asyncio.sleep(0.01)
            machine.disk.append("log", bytes([number % 256]))
            if sync:
                machine.disk.sync("log")
            number += 1

    return program


def counting_bytes(length):
    return bytes(number % 256 for number in range(length))


@pytest.mark.parametrize("sync", [True, False])
def test_a_kill_loses_no_written_data(sync):
    contents_by_node = {}

    async def test(cluster, loop):
        for _ in range(20):
            await asyncio.sleep(0.5)
            await cluster.processes.kill("n1")
            await cluster.processes.start("n1")
            await asyncio.sleep(0.01)

    simulate(appending_server(contents_by_node, sync), test)
    sizes = [len(content) for content in contents_by_node["n1"]]
    assert sizes == sorted(sizes)
    assert len(sizes) == 21
    assert sizes[-1] > 20 * 40
    for content in contents_by_node["n1"]:
        assert content == counting_bytes(len(content))


def cut_power_repeatedly(sync, cuts=25):
    """Power off n1 repeatedly. Returns the reported losses, and the file's content at each start."""
    contents_by_node = {}
    lost = []

    async def test(cluster, loop):
        for _ in range(cuts):
            await asyncio.sleep(0.5)
            lost.append(await cluster.disks.power_off("n1"))
            assert await cluster.processes.state("n1") == "stopped"
            await cluster.processes.start("n1")
            await asyncio.sleep(0.01)

    simulate(appending_server(contents_by_node, sync), test)
    return lost, contents_by_node["n1"]


def test_a_power_loss_loses_unsynced_data():
    lost, contents = cut_power_repeatedly(sync=False)
    assert sum(lost) > 100
    assert any(len(later) < len(earlier) + 30 for earlier, later in itertools.pairwise(contents))
    for content in contents:
        # A torn append leaves a prefix of its data, or zeros.
        assert content in (counting_bytes(len(content)), content.rstrip(b"\0").ljust(len(content), b"\0"))


def test_a_power_loss_keeps_synced_data_but_can_occur_between_write_and_sync():
    lost, contents = cut_power_repeatedly(sync=True)
    sizes = [len(content) for content in contents]
    assert sizes == sorted(sizes)
    assert set(lost) == {0, 1}  # one: the byte that was written at the power loss, and not yet synced


def test_a_killed_process_cannot_catch_the_kill():
    effects = []

    async def program(machine, addresses):
        while True:
            await asyncio.sleep(0.005)
            try:
                machine.disk.append("log", b"x")
            except Exception:
                effects.append("caught")
            finally:
                machine.log("in finally")
                with contextlib.suppress(OSError):
                    asyncio.get_running_loop().call_soon(effects.append, "scheduled")

    async def test(cluster, loop):
        for _ in range(20):
            await cluster.processes.kill("n1")
            assert await cluster.processes.state("n1") == "stopped"
            effects.clear()
            await asyncio.sleep(1)
            assert effects == []
            await cluster.processes.start("n1")
            await asyncio.sleep(0.1)

    simulate(program, test, nodes=("n1",))


def test_power_off_of_a_stopped_node_loses_its_unsynced_data():
    contents_by_node = {}

    async def test(cluster, loop):
        await asyncio.sleep(1)
        await cluster.processes.kill("n1")
        first_loss = await cluster.disks.power_off("n1")
        second_loss = await cluster.disks.power_off("n1")
        return first_loss + second_loss

    lost = [simulate(appending_server(contents_by_node, sync=False), test, seed=seed) for seed in range(8)]
    assert max(lost) > 50


# ── clocks, time and chance ──────────────────────────────────────────────────────────────────────────────────────────


def test_wall_clocks_drift_a_little_and_can_be_set():
    async def program(machine, addresses):
        async def send_time(reader, writer):
            await reader.readline()
            writer.write(b"%d\n" % machine.wall_ns())
            writer.close()

        server = await asyncio.start_server(send_time, *addresses[machine.name])
        await server.serve_forever()

    async def test(cluster, loop):
        await asyncio.sleep(1000)
        drift = [await cluster.clocks.offset_ns(node) for node in cluster.nodes]
        drift_ns_max = World().drift_ppm * 1001 * 1000  # a ppm is 1,000 ns a second, and under 1,001 s have passed
        assert all(0 < abs(offset) <= drift_ns_max for offset in drift)
        assert len(set(drift)) == 3
        await cluster.clocks.set_offset_ns("n1", -60 * 10**9)
        assert await cluster.clocks.offset_ns("n1") == -60 * 10**9
        assert await cluster.clocks.offset_ns("n2") == drift[1]
        return int(await ask(cluster, "n1")) - (EPOCH_NS + loop.now_ns())

    assert simulate(program, test) == pytest.approx(-60 * 10**9, abs=10**8)
