"""A listener can crash a node before or after each effect. A dead process has no further effects."""

import asyncio
import contextlib

import pytest

from splitbrain.harness.environments.simulation.environment import SimEnvironment
from splitbrain.harness.environments.simulation.world import World
from splitbrain.interfaces.protocols import ObservesNodes
from tests.support.simulation import ProgramSystem, ask, simulate

STEPS = ("append", "append done", "sync", "sync done", "rename", "rename done", "send", "sent")


def storing_server(marks):
    """A server that writes, syncs, renames and responds for each line. Its `finally` block tries to do harm."""

    async def program(machine, addresses):
        disk = machine.disk
        marks.append(("found", tuple((name, disk.read(name)) for name in disk.list())))

        async def serve(reader, writer):
            try:
                while line := await reader.readline():
                    disk.append("aside", line)
                    disk.sync("aside")
                    disk.rename("aside", "state")
                    writer.write(line)
            except OSError:
                pass
            finally:
                with contextlib.suppress(Exception):
                    machine.log("last words")
                with contextlib.suppress(Exception):
                    disk.write("harm", b"done")
                with contextlib.suppress(Exception):
                    writer.write(b"harm\n")
                asyncio.get_running_loop().call_soon(marks.append, ("harm", None))

        server = await asyncio.start_server(serve, *addresses[machine.name])
        await server.serve_forever()

    return program


def get_files_at_last_start(marks):
    listings = [files for kind, files in marks if kind == "found"]
    return dict(listings[-1])


def crash_at(step, marks, power=False):
    """Send one request, crash n1 at `step`, and restart it. Returns the events that the listener saw."""

    async def test(cluster, loop):
        assert isinstance(cluster, ObservesNodes)
        events = []

        def listener(node, event, text):
            events.append((node, event))
            if event == step:
                cluster.crash_now("n1", power=power)

        cluster.listen(listener)
        with contextlib.suppress(OSError):
            reader, writer = await asyncio.open_connection(*cluster.address("n1"))
            writer.write(b"hello\n")
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(2):
                    marks.append(("answered", await reader.readline()))
            writer.transport.abort()
        assert await cluster.processes.state("n1") == "stopped"
        if power:
            await cluster.disks.power_off("n1")
        await cluster.processes.start("n1")
        await asyncio.sleep(1)
        return events

    return simulate(storing_server(marks), test, nodes=("n1",))


@pytest.mark.parametrize("step", STEPS)
def test_a_kill_can_occur_before_or_after_each_effect(step):
    marks = []
    events = [event for _, event in crash_at(step, marks) if event != "log"]
    assert events == list(STEPS[: STEPS.index(step) + 1])

    files = get_files_at_last_start(marks)
    if "rename done" in events:
        assert files == {"state": b"hello\n"}
    elif "append done" in events:
        assert files == {"aside": b"hello\n"}
    else:
        assert files == {}

    answers = [answer for kind, answer in marks if kind == "answered"]
    expected_answer = b"hello\n" if step == "sent" else b""
    assert answers == [expected_answer]
    assert ("harm", None) not in marks


def test_a_power_loss_between_append_and_sync_may_lose_the_append():
    survivors = set()
    for seed in range(30):
        marks = []

        async def test(cluster, loop, marks=marks):
            def cut_power_before_sync(node, event, text):
                if event == "sync":
                    cluster.crash_now(node, power=True)

            cluster.listen(cut_power_before_sync)
            with pytest.raises(TimeoutError):
                await ask(cluster, "n1")
            await cluster.disks.power_off("n1")
            await cluster.processes.start("n1")
            await asyncio.sleep(0.1)
            return get_files_at_last_start(marks)

        left = simulate(storing_server(marks), test, nodes=("n1",), seed=seed)
        survivors.add(left.get("aside"))
    assert {None, b""} & survivors
    assert b"hello\n" in survivors


def test_nothing_after_an_await_runs_in_a_dead_process_not_even_a_finally():
    ran = []

    async def wait(awaitable):
        try:
            await awaitable
        finally:
            ran.append("finally")

    async def program(machine, addresses):
        queue = asyncio.Queue()
        async with asyncio.TaskGroup() as group:
            group.create_task(wait(queue.get()))
            group.create_task(wait(asyncio.sleep(0.5)))
            group.create_task(wait(asyncio.Event().wait()))

    async def test(cluster, loop):
        await cluster.processes.kill("n1")
        await asyncio.sleep(5)
        return list(ran)

    assert simulate(program, test, nodes=("n1",)) == []


def test_a_listener_does_not_change_the_run():
    def answers(has_listener):
        async def test(cluster, loop):
            if has_listener:
                cluster.listen(lambda *_: None)
            replies = [await ask(cluster, "n1", b"%d\n" % number) for number in range(5)]
            return replies, loop.trace.digest()

        return simulate(storing_server([]), test, nodes=("n1",))

    assert answers(has_listener=True) == answers(has_listener=False)


def test_a_listener_gets_log_lines_and_can_kill_at_one():
    async def program(machine, addresses):
        for number in range(100):
            await asyncio.sleep(0.1)
            machine.log(f"step {number}")

    async def test(cluster, loop):
        lines = []

        def listener(node, event, text):
            lines.append(text)
            if text == "step 5":
                cluster.crash_now(node, power=False)

        cluster.listen(listener)
        await asyncio.sleep(3)
        return lines, await cluster.processes.state("n1")

    lines, state = simulate(program, test, nodes=("n1",))
    assert lines[-3:] == ["step 4", "step 5", "killed"]
    assert state == "stopped"


# ── in recovery ──────────────────────────────────────────────────────────────────────────────────────────────────────


def recovering_server(lives):
    """A server whose start reads and rewrites its disk in many steps."""

    async def program(machine, addresses):
        life = {"steps": 0}
        lives.append(life)
        disk = machine.disk
        for number in range(6):
            disk.append("journal", b"%d" % number)
            disk.sync("journal")
            life["steps"] += 1
        life["up"] = machine.monotonic_ns()
        await asyncio.sleep(10**6)

    return program


def test_recovery_crashes_affect_starting_servers_which_then_restart():
    environment = SimEnvironment(1, World(recovery_crashes=0.5))
    loop = environment.new_event_loop()
    lives = []

    async def main():
        async with environment.cluster(ProgramSystem(recovering_server(lives)), ("n1",), {}, "run") as cluster:
            for _ in range(20):
                await asyncio.sleep(1)
                await cluster.processes.kill("n1")
                await cluster.processes.start("n1")
            await asyncio.sleep(1)
            return await cluster.processes.state("n1")

    assert loop.run_until_complete(main()) == "running"
    loop.close()
    crashed = [life for life in lives if "up" not in life]
    assert len(lives) == 21 + len(crashed)  # the first start, 20 restarts, and one more after each crash
    assert 5 < len(crashed) < 60
    assert len({life["steps"] for life in crashed}) >= 3


def test_a_powered_off_node_is_not_restarted_after_a_recovery_crash():
    environment = SimEnvironment(1, World(recovery_crashes=1.0))
    loop = environment.new_event_loop()

    async def main():
        async with environment.cluster(ProgramSystem(recovering_server([])), ("n1",), {}, "run") as cluster:
            while await cluster.processes.state("n1") != "stopped":  # noqa: ASYNC110 - the moment after the crash
                await asyncio.sleep(0.001)
            await cluster.disks.power_off("n1")
            await asyncio.sleep(10)
            return await cluster.processes.state("n1")

    assert loop.run_until_complete(main()) == "stopped"
    loop.close()


@pytest.mark.parametrize(("event", "expected"), [("send", [b"1\n"]), ("sent", [b"1\n", b"2\n"])])
def test_a_partition_before_a_message_holds_it_back_and_a_partition_after_it_lets_it_through(event, expected):
    arrived = []

    async def program(machine, addresses):
        async def receive(reader, writer):
            while line := await reader.readline():
                arrived.append(line)

        server = await asyncio.start_server(receive, *addresses[machine.name])
        if machine.name == "n1":
            await asyncio.sleep(0.2)
            _, writer = await asyncio.open_connection(*addresses["n2"])
            for number in (b"1\n", b"2\n", b"3\n"):
                writer.write(number)
                await asyncio.sleep(0.03)
        await server.serve_forever()

    async def test(cluster, loop):
        messages = []

        def listener(node, name, text):
            if name == event and text == "n2":
                messages.append(name)
                if len(messages) == 2:
                    cluster.block_links_now([("n1", "n2"), ("n2", "n1")])

        cluster.listen(listener)
        await asyncio.sleep(1)
        assert len(messages) == 3
        assert not await cluster.net.reaches("n2", "n1")
        before = list(arrived)
        await cluster.net.heal()
        await asyncio.sleep(5)
        return before

    assert simulate(program, test, nodes=("n1", "n2")) == expected
    assert arrived == [b"1\n", b"2\n", b"3\n"]
