"""How the harness supervises the programs of a node, on a node that exists only in memory."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from types import SimpleNamespace

import pytest

from splitbrain.base.errors import InfrastructureError, SetupError
from splitbrain.harness.environments.supervised import (
    QUICK_EXITS_MAX,
    ProgramExit,
    SupervisedCluster,
    SupervisedNode,
    start_nodes,
)
from splitbrain.harness.products import Lifecycle, Start, System
from splitbrain.harness.runs.provisioning import reporting_host_failure


class TwoPrograms(System):
    programs = ("store", "helper")

    async def start(self, node, cluster, options):
        return {"helper": Start(["help"], before=[["format"]], restarts=True), "store": Start(["store"])}


class FakeNode(SupervisedNode):
    """Records what it runs. The programs in `failing` exit as soon as they have started."""

    watch_s = 0

    def __init__(self, system, failing=(), name="n1"):
        super().__init__(system, {}, name=name, host="", ports={}, data="", files="")
        self.failing = failing
        self.ran = []
        self.states = dict.fromkeys(system.programs, "stopped")

    async def _find_data(self):
        return False

    async def _wipe(self): ...

    async def _prepare(self, files, starts): ...

    async def _write_to_log(self, program, line): ...

    async def _run_to_completion(self, program, start, command, timeout_s):
        self.ran.append(command[0])

    async def _launch(self, program, start):
        self.ran.append(start.command[0])
        self.states[program] = "stopped" if program in self.failing else "running"

    async def _signal(self, program, action):
        if self.states[program] != "stopped":
            self.states[program] = {"pause": "paused", "resume": "running"}.get(action, "stopped")

    async def _read_state(self, program):
        return self.states[program]

    async def _find_exit(self, program):
        if self.states[program] == "stopped":
            return ProgramExit(code=2, log="bad flag\n")
        return None


async def let_supervisor_run() -> None:
    for _ in range(100):
        await asyncio.sleep(0)


def supervise(node: FakeNode, work: Callable) -> None:
    async def main():
        async with start_nodes([node]):
            await work()

    asyncio.run(main())


def test_programs_start_in_the_declared_order_each_after_its_own_commands():
    node = FakeNode(TwoPrograms())
    supervise(node, let_supervisor_run)
    assert node.ran == ["store", "format", "help"]


def test_a_program_that_keeps_exiting_is_abandoned():
    node = FakeNode(TwoPrograms(), failing={"helper"})

    async def work():
        assert await node.exited() is None
        await let_supervisor_run()
        assert await node.exited() == "n1: the program helper exited with code 2: bad flag"
        assert await node.state("helper") == "stopped"

    supervise(node, work)
    assert node.ran == ["store", *["format", "help"] * QUICK_EXITS_MAX]


@pytest.mark.parametrize(("expected_exits", "is_normal"), [((), True), ((1, 2), True), ((1,), False)])
def test_only_an_expected_exit_is_normal(expected_exits, is_normal):
    class WithExpectedExits(TwoPrograms):
        async def start(self, node, cluster, options):
            return {"helper": Start(["help"], restarts=True, expected_exits=expected_exits), "store": Start(["store"])}

    node = FakeNode(WithExpectedExits(), failing={"helper"})
    supervise(node, let_supervisor_run)
    assert {program_exit.is_normal for program_exit in node.exits} == {is_normal}


def test_a_program_is_not_restarted_while_a_fault_holds_it():
    node = FakeNode(TwoPrograms())

    async def work():
        await node.kill("helper")
        await let_supervisor_run()
        assert node.states == {"store": "running", "helper": "stopped"}
        await node.start("helper")
        assert node.ran == ["store", "format", "help", "format", "help"]

    supervise(node, work)


def test_a_pause_also_holds_a_program_that_exits_just_before_the_signal():
    class RacingNode(FakeNode):
        async def _signal(self, program, action):
            if program == "helper" and self.ran.count("help") == 1:
                self.states["helper"] = "stopped"
            await super()._signal(program, action)

    node = RacingNode(TwoPrograms())

    async def work():
        await node.pause("helper")
        assert await node.state("helper") == "paused"

    supervise(node, work)


def test_a_pause_also_holds_a_program_that_was_about_to_be_restarted():
    node = FakeNode(TwoPrograms())

    async def work():
        node.states["helper"] = "stopped"
        await node.pause()
        await let_supervisor_run()
        assert node.states == {"store": "paused", "helper": "paused"}

    supervise(node, work)


def test_an_unexpected_exit_is_logged_once_and_the_program_stays_down(caplog):
    node = FakeNode(TwoPrograms())

    async def work():
        node.members.formed = True
        node.states["store"] = "stopped"
        await let_supervisor_run()
        assert await node.state() == "partly running"

    supervise(node, work)
    assert caplog.messages == ["n1: the program store exited with code 2: bad flag"]


def test_a_start_for_other_programs_than_the_declared_ones_is_rejected():
    class Forgetful(TwoPrograms):
        async def start(self, node, cluster, options):
            return Start(["store"])

    with pytest.raises(SetupError, match=r"^Forgetful\.start must return a Start for each name .*: store, helper\.$"):
        supervise(FakeNode(Forgetful()), let_supervisor_run)


def test_nodes_do_not_wait_for_a_bootstrap_node_that_has_exited(monkeypatch):
    class Founded(System):
        async def start(self, node, cluster, options):
            if node is not cluster.nodes[0]:
                await asyncio.Event().wait()
            return Start(["found"])

    async def main():
        async with start_nodes([FakeNode(Founded(), failing={"server"}), FakeNode(Founded(), name="n2")]):
            pass

    monkeypatch.setattr("splitbrain.harness.environments.supervised.STARTING_POLL_S", 0.001)
    with pytest.raises(SetupError, match=r"^n1: the server exited with code 2: bad flag$"):
        asyncio.run(main())


@pytest.mark.parametrize("is_full", [False, True])
def test_a_full_disk_of_the_host_exempts_an_exit_and_fails_the_run(is_full, tmp_path, monkeypatch):
    usage = SimpleNamespace(total=1 << 30, free=1 << 29)
    monkeypatch.setattr("shutil.disk_usage", lambda _directory: usage)
    node = FakeNode(TwoPrograms())
    node.host_directories = [tmp_path]

    async def exit_and_restart():
        if is_full:
            usage.free = 0
        node.states["store"] = "stopped"
        await node.notice_exits()
        usage.free = 1 << 29  # what was lost stays lost
        with suppress(InfrastructureError):
            await node.start()

    supervise(node, exit_and_restart)
    assert [program_exit.has_bad_disk for program_exit in node.exits] == [is_full]
    expected_state = "stopped" if is_full else "running"
    assert node.states["store"] == expected_state

    cluster = SupervisedCluster({"n1": node}, node.members, None, 0)
    expected_error = InfrastructureError if is_full else FileNotFoundError
    with pytest.raises(expected_error), reporting_host_failure(cluster):
        raise FileNotFoundError


def make_system(**lifecycle):
    return type("Living", (TwoPrograms,), {"lifecycle": Lifecycle(**lifecycle)})()


def test_a_normal_exit_counts_from_the_first_start_and_before_it_is_noticed():
    node = FakeNode(make_system(normal_exits=(2,)))

    async def work():
        node.states["store"] = "stopped"
        assert await node.state() == "running"
        await let_supervisor_run()
        assert node.states["store"] == "running"

    supervise(node, work)
    assert [program_exit.is_normal for program_exit in node.exits] == [True]


@pytest.mark.parametrize(("code", "is_crash"), [(0, False), (1, False), (143, False), (134, True), (139, True)])
def test_only_a_crash_during_a_stop_is_recorded(code, is_crash):
    class Ending(FakeNode):
        async def _find_exit(self, program):
            return ProgramExit(code=code, log="") if self.states[program] == "stopped" else None

    node = Ending(TwoPrograms())
    supervise(node, lambda: node.stop("store"))
    assert [program_exit.was_stopping for program_exit in node.exits] == [True] * is_crash
    assert node.slow_stops == []


def test_a_program_that_does_not_stop_is_killed_at_the_limit():
    class Deaf(FakeNode):
        async def _signal(self, program, action):
            if action != "stop":
                await super()._signal(program, action)

    node = Deaf(make_system(stop_s=0.01))

    async def work():
        assert await node.stop("store")

    supervise(node, work)
    [overrun] = node.slow_stops
    assert overrun.detail == "n1: the program store had not exited 0.01 s after the stop signal, and was killed."
