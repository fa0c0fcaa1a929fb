"""Broken disks, wrong clocks and resource limits in the simulation."""

import asyncio
import contextlib
import errno
import math

import pytest

from splitbrain.base.errors import InfrastructureError
from splitbrain.harness.environments.simulation.environment import SimEnvironment
from splitbrain.harness.environments.simulation.world import World
from splitbrain.interfaces.protocols import (
    BreaksDisks,
    DriftsClocks,
    LimitsProcesses,
    StopsProcesses,
)
from tests.support.simulation import NO_DRIFT, ProgramSystem, ask, echo, simulate

SECOND_NS = 10**9


def in_world(world, program, test, nodes=("n1", "n2"), seed=1):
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


def syncing_server(notes, every_s=0.01):
    """A server that regularly appends and syncs, and responds to each line once it is synced.

    It adds (node, kind, time in ns, detail) to `notes` when it starts, after each sync and after each error.
    """

    async def program(machine, addresses):
        async def serve(reader, writer):
            with contextlib.suppress(OSError):
                while line := await reader.readline():
                    machine.disk.append("asked", line)
                    machine.disk.sync("asked")
                    writer.write(line)

        server = await asyncio.start_server(serve, *addresses[machine.name])
        data = machine.disk.read("log") if "log" in machine.disk.list() else b""
        notes.append((machine.name, "found", machine.monotonic_ns(), data))
        async with server:
            while True:
                await asyncio.sleep(every_s)
                try:
                    machine.disk.append("log", b"x")
                    machine.disk.sync("log")
                    notes.append((machine.name, "synced", machine.monotonic_ns(), None))
                except OSError as error:
                    notes.append((machine.name, "error", machine.monotonic_ns(), error.errno))

    return program


def find_times(notes, kind, since_ns=0, until_ns=math.inf, node="n1"):
    """Return the times of a node's notes of one kind, from `since_ns` until just before `until_ns`."""
    all_times = [at for name, note_kind, at, _ in notes if name == node and note_kind == kind]
    return [at for at in all_times if since_ns <= at < until_ns]


def test_the_fault_interfaces_have_these_capabilities():
    async def test(cluster, loop):
        assert isinstance(cluster.disks, BreaksDisks)
        assert isinstance(cluster.clocks, DriftsClocks)
        assert all(isinstance(cluster.processes, kind) for kind in (LimitsProcesses, StopsProcesses))

    simulate(echo, test)


@pytest.mark.parametrize(
    ("kind", "number", "message"),
    [
        ("full", errno.ENOSPC, "No space left"),
        ("read-only", errno.EROFS, "Read-only"),
        ("error", errno.EIO, "Input/output error"),
    ],
)
def test_a_broken_disk_responds_with_its_error_until_it_is_repaired(kind, number, message):
    notes = []

    async def test(cluster, loop):
        broken_ns = loop.now_ns()
        evidence = await cluster.disks.break_disk("n1", kind)
        await asyncio.sleep(1)
        repaired_ns = loop.now_ns()
        repair_evidence, _ = await cluster.disks.repair_disk("n1")
        await asyncio.sleep(1)
        return broken_ns, repaired_ns, evidence, repair_evidence

    broken_ns, repaired_ns, evidence, repair_evidence = simulate(syncing_server(notes), test)
    assert message in evidence
    assert "done" in repair_evidence
    errors = [(at, code) for name, what, at, code in notes if (name, what) == ("n1", "error")]
    assert {code for _, code in errors} == {number}
    assert all(broken_ns <= at < repaired_ns for at, _ in errors)
    assert not find_times(notes, "synced", broken_ns, repaired_ns)
    assert len(find_times(notes, "synced", repaired_ns)) > 90
    assert find_times(notes, "error", node="n2") == []


def test_only_the_chosen_sync_fails_and_counts_as_an_encounter():
    notes = []

    async def test(cluster, loop):
        broken_ns = loop.now_ns()
        await cluster.disks.break_disk("n1", "sync-EIO", 5)
        assert await cluster.disks.count_encounters(["n1"]) == 0
        await asyncio.sleep(1)
        assert await cluster.disks.count_encounters(["n1"]) == 1
        return broken_ns

    broken_ns = simulate(syncing_server(notes), test)
    (failed_ns,) = find_times(notes, "error")
    assert len(find_times(notes, "synced", broken_ns, failed_ns)) == 4


def test_a_slow_disk_delays_the_process_and_its_responses():
    notes = []

    async def test(cluster, loop):
        asked_s = loop.time()
        await ask(cluster, "n1", timeout_s=5)
        quick_s = loop.time() - asked_s

        evidence = await cluster.disks.break_disk("n1", "slow")
        broken_ns = loop.now_ns()
        asked_s = loop.time()
        await ask(cluster, "n1", timeout_s=5)
        slow_s = loop.time() - asked_s
        await asyncio.sleep(5)

        repaired_ns = loop.now_ns()
        await cluster.disks.repair_disk("n1")
        await asyncio.sleep(1)
        return quick_s, slow_s, evidence, broken_ns, repaired_ns

    quick_s, slow_s, evidence, broken_ns, repaired_ns = simulate(syncing_server(notes), test)
    assert quick_s < 0.05
    assert 0.2 <= slow_s < 1
    assert "100 ms" in evidence
    broken_for_s = (repaired_ns - broken_ns) / SECOND_NS
    rate = len(find_times(notes, "synced", broken_ns, repaired_ns)) / broken_for_s
    assert rate == pytest.approx(5, abs=1)  # two calls of 0.1 s for each
    assert len(find_times(notes, "synced", repaired_ns)) > 90


def test_a_hung_disk_holds_the_process_until_it_is_repaired_and_nothing_is_lost():
    notes = []

    async def test(cluster, loop):
        hung_ns = loop.now_ns()
        assert "no response" in await cluster.disks.break_disk("n1", "hung")
        asking = asyncio.create_task(ask(cluster, "n1", timeout_s=60))
        await asyncio.sleep(10)
        assert not asking.done()
        assert await cluster.processes.state("n1") == "running"
        repaired_ns = loop.now_ns()
        await cluster.disks.repair_disk("n1")
        assert await asking == b"hello\n"
        return hung_ns, repaired_ns, loop.now_ns()

    hung_ns, repaired_ns, answered_ns = simulate(syncing_server(notes), test)
    assert len(find_times(notes, "synced", hung_ns, repaired_ns)) <= 1
    assert answered_ns - repaired_ns < SECOND_NS // 10


@pytest.mark.parametrize("end", ["kill", "power_off"])
def test_a_process_on_a_hung_disk_can_be_ended(end):
    notes = []

    async def test(cluster, loop):
        await cluster.disks.break_disk("n1", "hung")
        await asyncio.sleep(1)
        if end == "kill":
            await cluster.processes.kill("n1")
        else:
            await cluster.disks.power_off("n1")
        assert await cluster.processes.state("n1") == "stopped"
        await cluster.disks.repair_disk("n1")
        await cluster.processes.start("n1")
        restarted_ns = loop.now_ns()
        await asyncio.sleep(1)
        return restarted_ns

    restarted_ns = simulate(syncing_server(notes), test)
    assert len(find_times(notes, "synced", restarted_ns)) > 90


def test_a_power_loss_exposes_a_lying_sync():
    def lost(kind):
        notes = []

        async def test(cluster, loop):
            if kind is not None:
                assert "lost on power loss" in await cluster.disks.break_disk("n1", kind)
            await asyncio.sleep(1)
            return await cluster.disks.power_off("n1")

        return max(simulate(syncing_server(notes), test, seed=seed) for seed in range(6))

    assert lost(None) <= 1
    assert lost("lying-fsync") > 50


def test_unsupported_disk_faults_and_memory_limits_are_rejected():
    async def test(cluster, loop):
        with pytest.raises(InfrastructureError, match="disk fault 'melted'; choose from full"):
            await cluster.disks.break_disk("n1", "melted")
        with pytest.raises(InfrastructureError, match="corruption type 'melt'"):
            await cluster.disks.corrupt("n1", "*", "melt", 1, 1)
        with pytest.raises(InfrastructureError, match="does not track it"):
            await cluster.processes.limit_memory("n1", 5)
        await cluster.processes.limit_memory("n1", 0)

    simulate(echo, test)


def test_files_are_damaged_permanently():
    notes = []

    async def test(cluster, loop):
        await asyncio.sleep(1)
        await cluster.processes.kill("n1")
        evidence = await cluster.disks.corrupt("n1", "lo?", "bitflip", 3, 7)
        with pytest.raises(InfrastructureError, match=r"n1 has no non-empty file that matches 'nothing\*'"):
            await cluster.disks.corrupt("n1", "nothing*", "truncate", 3, 7)
        await cluster.processes.start("n1")
        await asyncio.sleep(0.01)
        return evidence

    evidence = simulate(syncing_server(notes), test)
    assert evidence.startswith("log: flipped a bit in byte ")
    data = [content for name, what, _, content in notes if (name, what) == ("n1", "found")][-1]
    assert 1 <= sum((byte ^ ord("x")).bit_count() for byte in data) <= 3


# ── random disk faults of a world ────────────────────────────────────────────────────────────────────────────────────


def test_a_world_of_failing_writes_fails_some_of_them_and_continues():
    notes = []

    async def test(cluster, loop):
        await asyncio.sleep(10)

    in_world(World(failed_writes=0.05), syncing_server(notes), test)
    for node in ("n1", "n2"):
        assert 50 < len(find_times(notes, "error", node=node)) < 150
        assert len(find_times(notes, "synced", node=node)) > 800


def test_a_world_of_lying_syncs_sometimes_loses_data():
    async def test(cluster, loop):
        await asyncio.sleep(1)
        return await cluster.disks.power_off("n1")

    lost = [in_world(World(lying_syncs=0.5), syncing_server([]), test, seed=seed) for seed in range(20)]
    assert 0 in lost
    assert max(lost) > 1


def test_bad_disks_may_be_those_of_some_nodes_only():
    nodes = tuple(f"n{number}" for number in range(1, 21))
    notes = []

    async def test(cluster, loop):
        await asyncio.sleep(5)

    in_world(World(failed_writes=0.1, bad_disks=0.3), syncing_server(notes), test, nodes)
    bad = [node for node in nodes if find_times(notes, "error", node=node)]
    assert 2 <= len(bad) <= 12


def test_a_read_may_flip_a_bit_and_the_next_one_not():
    reads = []

    async def program(machine, addresses):
        machine.disk.append("log", b"abc")
        for _ in range(200):
            reads.append(machine.disk.read("log"))
        await asyncio.sleep(100)

    async def test(cluster, loop):
        await asyncio.sleep(1)

    in_world(World(flipped_reads=0.1), program, test, ("n1",))
    wrong = [read for read in reads if read != b"abc"]
    assert 8 < len(wrong) < 40
    for read in wrong:
        flipped_bits = sum((a ^ b).bit_count() for a, b in zip(read, b"abc", strict=True))
        assert flipped_bits == 1


# ── clocks ───────────────────────────────────────────────────────────────────────────────────────────────────────────


def test_a_wall_clock_runs_fast_slow_and_not_at_all_and_keeps_its_offset():
    async def test(cluster, loop):
        clocks = cluster.clocks
        gains_s = []

        async def measure_gain_s():
            before = await clocks.offset_ns("n1")
            await asyncio.sleep(10)
            return (await clocks.offset_ns("n1") - before) / SECOND_NS

        gains_s.append(await measure_gain_s())
        await clocks.set_rate_ppm("n1", 1_000_000)
        gains_s.append(await measure_gain_s())
        await clocks.set_rate_ppm("n1", -500_000)
        gains_s.append(await measure_gain_s())
        await clocks.freeze_clock("n1", True)
        await clocks.freeze_clock("n1", True)
        gains_s.append(await measure_gain_s())
        await clocks.set_rate_ppm("n1", 0)
        await clocks.freeze_clock("n1", False)
        gains_s.append(await measure_gain_s())
        kept = await clocks.offset_ns("n1") / SECOND_NS
        await clocks.set_offset_ns("n1", -3 * SECOND_NS)
        return gains_s, kept, await clocks.offset_ns("n1"), cluster._hosts["n1"].monotonic.now_ns() - loop.now_ns()

    gains_s, kept, offset, monotonic = simulate(echo, test, world=NO_DRIFT)
    assert gains_s == pytest.approx([0, 10, -5, -10, 0], abs=0.01)
    assert kept == pytest.approx(-5, abs=0.01)
    assert offset == -3 * SECOND_NS
    assert monotonic == 0


def test_a_frozen_clock_is_held_for_the_server_and_can_jump():
    walls = []

    async def program(machine, addresses):
        while True:
            walls.append(machine.wall_ns())
            await asyncio.sleep(0.5)

    async def test(cluster, loop):
        await cluster.clocks.freeze_clock("n1", True)
        walls.clear()
        await asyncio.sleep(5)
        still = set(walls)
        await cluster.clocks.set_offset_ns("n1", 0)
        walls.clear()
        await asyncio.sleep(5)
        return still, set(walls)

    still, jumped = simulate(program, test, nodes=("n1",))
    assert len(still) == len(jumped) == 1
    assert min(jumped) - min(still) == pytest.approx(5 * SECOND_NS, abs=10**8)


def test_a_world_can_begin_with_clocks_that_are_off():
    async def test(cluster, loop):
        return [await cluster.clocks.offset_ns(node) for node in cluster.nodes]

    offsets = in_world(World(offset_ms=5000), echo, test, ("n1", "n2", "n3"))
    assert max(map(abs, offsets)) <= 5.1 * SECOND_NS
    assert len({offset // 10**7 for offset in offsets}) == 3


# ── limits ───────────────────────────────────────────────────────────────────────────────────────────────────────────


def test_a_frozen_machine_responds_to_nothing_until_it_resumes():
    notes = []

    async def test(cluster, loop):
        frozen_ns = loop.now_ns()
        await cluster.processes.freeze("n1")
        await cluster.processes.resume("n1")  # has no effect on a frozen machine
        assert not await cluster.net.reaches("n2", "n1")
        assert (await cluster.processes.limits("n1"))["frozen"] == 1
        with pytest.raises(TimeoutError):
            await ask(cluster, "n1", timeout_s=5)
        thawed_ns = loop.now_ns()
        await cluster.processes.thaw("n1")
        await cluster.processes.thaw("n1")
        assert await ask(cluster, "n1") == b"hello\n"
        return frozen_ns, thawed_ns

    frozen_ns, thawed_ns = simulate(syncing_server(notes), test, world=NO_DRIFT)
    assert not find_times(notes, "synced", frozen_ns + 1, thawed_ns)
    assert find_times(notes, "synced", thawed_ns)[0] == thawed_ns  # its timers fire late


def test_a_cpu_limit_slows_the_process_in_proportion():
    beats = []

    async def program(machine, addresses):
        server = await asyncio.start_server(lambda *_: None, *addresses[machine.name])
        while server:
            await asyncio.sleep(0.001)
            beats.append(machine.monotonic_ns())

    async def test(cluster, loop):
        counts = []
        for share in (0, 0.2, 0.5, 1):
            await cluster.processes.limit_cpu("n1", share)
            count_before = len(beats)
            await asyncio.sleep(10)
            counts.append(len(beats) - count_before)
        limits = await cluster.processes.limits("n1")
        await cluster.processes.limit_cpu("n1", 0.1)
        await asyncio.sleep(1)
        await cluster.processes.kill("n1")
        await cluster.processes.start("n1")
        await asyncio.sleep(1)
        return counts, limits

    counts, limits = simulate(program, test, nodes=("n1",))
    unlimited_count = counts[0]
    assert [count / unlimited_count for count in counts] == pytest.approx([1, 0.2, 0.5, 1], abs=0.03)
    assert limits["throttled_ms"] == pytest.approx(8000 + 5000, rel=0.05)
    assert limits["cpu_share"] == 0


def test_a_server_that_is_stopped_is_gone():
    async def test(cluster, loop):
        await cluster.processes.stop("n1")
        await cluster.processes.stop("n1")
        return await cluster.processes.state("n1")

    assert simulate(echo, test) == "stopped"
