"""Recording a simulated run, and finding the first difference between two runs."""

import asyncio
import itertools
import re

import pytest

from splitbrain.harness.environments.simulation.compare import describe_difference
from splitbrain.harness.environments.simulation.environment import SimEnvironment
from splitbrain.history.op import Op
from splitbrain.interfaces.recording import Recording
from tests.support.simulation import ProgramSystem, ask, echo


def play(environment, program=echo, extra=None):
    """A short run with a few faults."""
    loop = environment.new_event_loop()

    async def main():
        async with environment.cluster(ProgramSystem(program), ("n1", "n2"), {}, "run") as cluster:
            await asyncio.sleep(0.1)
            await ask(cluster, "n1")
            environment.note(Op(process=1, type="ok", f="read", key="x", value=5))
            await cluster.net.cut([("n1", "n2")])
            await cluster.clocks.set_offset_ns("n2", 5)
            await cluster.processes.kill("n2")
            if extra is not None:
                await extra(cluster)

    loop.run_until_complete(main())
    loop.close()
    return environment


async def run_with_cut(environment, program, seconds):
    async with environment.cluster(ProgramSystem(program), ("n1", "n2"), {}, "run") as cluster:
        await asyncio.sleep(0.1)
        await cluster.net.cut([("n1", "n2")])
        await asyncio.sleep(seconds)


async def storing_program(machine, addresses):
    machine.disk.append("log", b"12345")
    machine.disk.sync("log")
    machine.log("hello")
    await echo(machine, addresses)


def test_a_recording_lists_events_in_order():
    events = play(SimEnvironment(1, record=True), storing_program).recording().events
    assert all(before.time_ns <= after.time_ns for before, after in itertools.pairwise(events))
    assert {event.kind for event in events} == {
        "task", "timer", "send", "deliver", "disk", "process", "log", "clock", "net", "client",
    }  # fmt: skip
    rows = {event[1:6] for event in events}  # node, kind, what, peer and size
    assert ("n1", "disk", "append log", "", 5) in rows
    assert ("n1", "deliver", "data", "control", 6) in rows
    assert ("control", "send", "data", "n1", 6) in rows
    assert ("control", "net", "cut: n1>n2", "", 0) in rows
    assert ("n2", "process", "killed", "", 0) in rows
    assert ("n2", "clock", "offset 5 ns", "", 0) in rows
    assert ("control", "client", "1 ok read x 5", "", 0) in rows
    assert ("n1", "log", "hello", "", 0) in rows


def test_a_delivery_has_the_number_of_its_send_and_a_preview_of_the_data():
    events = play(SimEnvironment(1, record=True), storing_program).recording().events
    sent = {event.message: event for event in events if event.kind == "send"}
    arrived = [event for event in events if event.kind == "deliver"]
    assert arrived
    for delivery in arrived:
        send = sent[delivery.message]
        assert send.what == delivery.what
        assert send.node == delivery.peer
        assert send.peer == delivery.node
    assert {event.content for event in arrived if event.what == "data"} == {"hello·"}


def test_data_sent_into_a_partition_is_recorded_as_dropped():
    async def program(machine, addresses):
        if machine.name == "n2":
            await echo(machine, addresses)
        await asyncio.sleep(0.05)
        _, writer = await asyncio.open_connection(*addresses["n2"])
        while True:
            writer.write(b"x")
            await asyncio.sleep(0.1)

    environment = SimEnvironment(1, record=True)
    loop = environment.new_event_loop()
    loop.run_until_complete(run_with_cut(environment, program, 1))
    loop.close()
    events = environment.recording().events
    assert any(event[1:6] == ("n1", "drop", "data", "n2", 1) for event in events)


def test_recording_does_not_change_the_run():
    assert play(SimEnvironment(1)).digest() == play(SimEnvironment(1, record=True)).digest()
    assert play(SimEnvironment(1)).digest() != play(SimEnvironment(2)).digest()


def test_an_environment_that_does_not_record_reports_it():
    with pytest.raises(ValueError, match="does not record"):
        play(SimEnvironment(1)).recording()
    with pytest.raises(ValueError, match="no loop yet"):
        SimEnvironment(1).streams()


def test_the_digest_covers_client_responses():
    def digest(value):
        async def extra(cluster):
            environment.note(Op(process=1, type="ok", f="read", key="x", value=value))

        environment = SimEnvironment(1)
        return play(environment, extra=extra).digest()

    assert digest(1) == digest(1) != digest(2)


def test_the_digest_covers_synced_data():
    def digest(data):
        async def program(machine, addresses):
            machine.disk.append("log", data)
            machine.disk.sync("log")
            await echo(machine, addresses)

        return play(SimEnvironment(1), program).digest()

    assert digest(b"a") == digest(b"a") != digest(b"b")


def test_a_recording_is_bounded_and_reports_omitted_events():
    recording = Recording(limit=2)
    for number in range(5):
        recording.add(number, "n1", "log", "x")
    assert len(recording.events) == 2
    assert recording.left_out == 3


# ── comparing two runs ───────────────────────────────────────────────────────────────────────────────────────────────


def play_twice(*program):
    """The first difference between two runs with one seed, and whether their digests are equal."""
    first = SimEnvironment(1, record=True)
    second = SimEnvironment(1, record=True)
    play(first, *program)
    play(second, *program)
    return describe_difference(first.recording(), second.recording()), first.digest() == second.digest()


def test_equal_runs_have_no_difference():
    assert play_twice() == ("", True)


def leaking_program(source):
    """A program whose behaviour depends on state outside the simulation."""

    async def program(machine, addresses):
        await asyncio.sleep(0.01)
        for _ in range(next(source)):
            await asyncio.sleep(0.001)
        await echo(machine, addresses)

    return program


def test_the_first_difference_is_found_and_described():
    source = itertools.chain([3, 3, 3, 5], itertools.repeat(3))
    difference, _ = play_twice(leaking_program(source))
    match = re.fullmatch(r"At event (\d+) the two runs diverge; first run: (0\..*); second run: (.*)", difference)
    index, first, second = match.groups()
    assert int(index) > 10
    assert first != second


def test_a_difference_that_no_event_shows_is_found_by_the_digest():
    source = itertools.chain([b"a", b"a", b"a", b"b"], itertools.repeat(b"a"))

    async def program(machine, addresses):
        machine.disk.append("log", next(source))
        machine.disk.sync("log")
        await echo(machine, addresses)

    assert play_twice(program) == ("", False)


def test_a_run_that_ends_early_differs_where_it_ends():
    long = Recording()
    short = Recording()
    for number in range(5):
        long.add(number, "n1", "log", f"line {number}")
    for number in range(3):
        short.add(number, "n1", "log", f"line {number}")
    difference = describe_difference(long, short)
    assert difference.startswith("At event 3 ")
    assert difference.endswith("line 3; second run: the end")
