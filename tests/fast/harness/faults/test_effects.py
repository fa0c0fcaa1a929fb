"""All general faults on fake machines: what they do, and that none is verified without evidence."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock, MagicMock

import pytest

from splitbrain.base.errors import PlanError
from splitbrain.harness.faults.catalogue import find_fault, general_faults, system_faults, validate_faults
from splitbrain.harness.faults.clock import DriftSample
from splitbrain.harness.faults.disk import nodes_to_damage
from splitbrain.harness.faults.fault import Evidence, FaultKind, NotNow, cancel_repeating_faults
from splitbrain.harness.faults.links import is_undisturbed, links_of, matches_shape
from splitbrain.harness.faults.membership import Membership
from splitbrain.harness.faults.nemesis import healing_order
from splitbrain.harness.faults.runner import FaultRunner
from splitbrain.harness.faults.schedule.scenarios import CONNECTION_KINDS
from splitbrain.harness.faults.targets import ClusterView, resolve
from splitbrain.history.op import NEMESIS, Op
from splitbrain.interfaces.protocols import DiskRepair, LinkShape
from splitbrain.interfaces.system import System
from splitbrain.observations.faults import fault_windows
from splitbrain.plan import Plan
from splitbrain.randomness.streams import Streams
from splitbrain.system_under_test.leader_follower.system import SYSTEM
from tests.support.fake_machines import NODES, FakeMachines, run_virtual
from tests.support.oracle.single_faults import SingleFaults


class FakeStore:
    """A system whose members are a list. With an `answer`, it refuses to remove a node and gives that reason."""

    def __init__(self, answer: str | None = None) -> None:
        self.current = list(NODES)
        self.answer = answer

    async def members(self, cluster: Any) -> tuple[str, ...]:
        return tuple(self.current)

    async def remove_node(self, cluster: Any, node: str) -> str | None:
        if self.answer is None:
            self.current.remove(node)
        return self.answer

    async def add_node(self, cluster: Any, node: str) -> str | None:
        self.current.append(node)
        return None


def run_faults(
    machines: FakeMachines, *functions: str, leaders: tuple[str | None, ...] = ("n2",), wait_s: float = 3.0, **plan: Any
) -> Any:
    """Run these fault operations, waiting after each. Returns their completions and the pending stop operations.

    `leaders` has the successive results of the leader query. The last one is repeated.
    """
    next_leaders = list(leaders)

    async def lead() -> str | None:
        if len(next_leaders) > 1:
            return next_leaders.pop(0)
        return next_leaders[0]

    kinds = tuple(dict.fromkeys(f.split("-", 1)[1] for f in functions))
    nemesis = SingleFaults(Plan(nemesis=kinds, nodes=3, **{"target": "n2"} | plan), machines, lead)

    async def main() -> list[Op]:
        completions = []
        for f in functions:
            completions.append(await nemesis.do(f))
            await asyncio.sleep(wait_s)
        return completions

    return run_virtual(main()), [op.f for op in nemesis.healing_ops()]


# If all nodes are on one side, no link is blocked.
IMPOSSIBLE = {("partition", "all"), ("reset", "all"), ("port", "all")}
ALL_KINDS = [
    (kind, target)
    for kind in sorted(general_faults().keys() - {"membership", "switchover", *CONNECTION_KINDS.split()})
    for target in ("n2", "all", "n1,n3")
    if (kind, target) not in IMPOSSIBLE
]


@pytest.mark.parametrize(("kind", "target"), ALL_KINDS)
def test_injection_and_healing_of_a_fault_are_both_verified(kind: str, target: str) -> None:
    harmed = nodes_to_damage(NODES, 0)[0] if kind == "corrupt" else target
    (start, stop), to_heal = run_faults(FakeMachines(), f"start-{kind}", f"stop-{kind}", target=harmed)
    assert start.type == stop.type == "ok"
    assert (start.value["proven"], stop.value["proven"]) == (True, True), (start.value, stop.value)
    assert start.value["fault"] == stop.value["fault"] == f"{kind}-1"
    assert to_heal == []


# The method of `FakeMachines` that each fault relies on.
METHOD_OF_FAULT = {
    "packet": "shape",
    "latency": "shape",
    "loss": "shape",
    "bandwidth": "shape",
    "packet-reorder": "shape",
    "packet-duplicate": "shape",
    "packet-corrupt": "shape",
    "clog": "clog",
    "swizzle": "clog",
    "reset": "resets",
    "port": "cut_port",
    "kill": "kill",
    "stop": "kill",
    "restart": "kill",
    "rolling-restart": "kill",
    "crash-loop": "kill",
    "cpu": "limit_cpu",
    "memory": "limit_memory",
    "freeze": "freeze",
    "disk-full": "break_disk",
    "disk-failed-write": "break_disk",
    "disk-failed-sync": "break_disk",
    "clock-drift": "set_rate_ppm",
    "clock-freeze": "set_rate_ppm",
    "clock-strobe": "set_offset_ns",
}


@pytest.mark.parametrize("kind", METHOD_OF_FAULT)
def test_a_fault_that_silently_does_nothing_is_not_verified(kind: str) -> None:
    (start,), to_heal = run_faults(FakeMachines(METHOD_OF_FAULT[kind]), f"start-{kind}")
    assert start.type == "ok"
    assert start.value["proven"] is False
    assert to_heal == [f"stop-{kind}"]


@pytest.mark.parametrize(("kind", "limit"), [("cpu", "cpu_share"), ("memory", "memory_mib")])
def test_the_evidence_names_a_limit_that_is_still_active(kind: str, limit: str) -> None:
    machines = FakeMachines(METHOD_OF_FAULT[kind])
    machines.limited["n2"][limit] = 1
    (_, stop), _ = run_faults(machines, f"start-{kind}", f"stop-{kind}")
    assert stop.value["proven"] is False
    assert stop.value["evidence"].endswith("; the limit is still in force on n2")


def test_a_fault_that_could_not_be_healed_stays_active() -> None:
    machines = FakeMachines("repair_disk")
    (_, stop), to_heal = run_faults(machines, "start-disk-hung", "stop-disk-hung")
    assert (stop.type, stop.error) == ("info", "not-healed: n2: its disk should have recovered.")
    assert to_heal == ["stop-disk-hung"]


@pytest.mark.parametrize("kind", ["clog", "swizzle", "latency"])
@pytest.mark.parametrize(("counts", "had_effect"), [([0, 5], True), ([0, 0], False), ([9, 0], False)])
def test_a_link_fault_without_probes_needs_a_count_of_packets(kind: str, counts: list[int], had_effect: bool) -> None:
    class CountingMachines(FakeMachines):
        read_blocked_links = count_traffic = AsyncMock()
        count_encounters = AsyncMock(side_effect=counts)
        encounter = no_encounter = "packets"

    nemesis = SingleFaults(Plan(nemesis=(kind,), nodes=3, target="n2"), CountingMachines())

    async def inject_and_heal() -> list[Op]:
        return [await nemesis.do(f"{verb}-{kind}", scenario="burst#1") for verb in ("start", "stop")]

    (window,) = fault_windows(run_virtual(inject_and_heal()))
    assert window.had_effect == had_effect


@pytest.mark.parametrize("reaches_crash_point", [True, False])
def test_a_resumed_server_must_run_unless_it_has_reached_a_crash_point(reaches_crash_point: bool) -> None:
    class CrashingMachines(FakeMachines):
        async def resume(self, node: str) -> None:
            await self.kill(node)
            if reaches_crash_point:
                nemesis.phases.direct_injections[1] = node

    nemesis = SingleFaults(Plan(nemesis=("pause",), nodes=3, target="n2"), CrashingMachines())

    async def pause_and_resume() -> Op:
        await nemesis.do("start-pause")
        return await nemesis.do("stop-pause")

    assert run_virtual(pause_and_resume()).value["proven"] == reaches_crash_point


def test_no_fault_is_injected_or_healed_while_a_node_is_frozen() -> None:
    machines = FakeMachines()
    (_, _, cut, heal, thaw, late), to_heal = run_faults(
        machines, "start-latency", "start-freeze", "start-kill", "stop-latency", "stop-freeze", "stop-latency"
    )
    assert cut.error == heal.error == "not-now: n2 is frozen, so no fault can be changed"
    assert cut.type == "fail"
    assert heal.type == "fail"
    assert thaw.value["proven"]
    assert late.value["proven"]
    assert to_heal == []


def test_a_freeze_is_healed_first_and_link_faults_late() -> None:
    _, to_heal = run_faults(FakeMachines(), "start-latency", "start-power", "start-freeze", target="n2")
    assert to_heal == ["stop-power", "stop-latency"]  # the node that has no power is not frozen
    _, to_heal = run_faults(FakeMachines(), "start-latency", "start-freeze", target="n2")
    assert to_heal == ["stop-freeze", "stop-latency"]
    order = ["clock-skew", "membership", "latency", "partition", "kill", "freeze"]
    order.sort(key=lambda kind: healing_order(find_fault(kind)))
    assert order == [
        "freeze",
        "kill",
        "partition",
        "clock-skew",
        "latency",
        "membership",
    ]


def test_a_crash_loop_fires_until_it_is_healed_and_a_rolling_restart_takes_turns() -> None:
    machines = FakeMachines()
    (_, stop), _ = run_faults(machines, "start-crash-loop", "stop-crash-loop", wait_s=10.0)
    assert 6 <= machines.kills <= 60
    assert f"restarts: n2 {machines.kills}" in stop.value["evidence"]
    machines = FakeMachines()
    (_, stop), _ = run_faults(machines, "start-rolling-restart", "stop-rolling-restart", wait_s=10.0, target="all")
    restarts = stop.value["evidence"].rpartition("restarts: ")[2]  # such as "n1 3, n2 3, n3 2"
    counts = [int(entry.split()[1]) for entry in restarts.split(", ")]
    assert max(counts) - min(counts) <= 1
    assert sum(counts) == machines.kills


def test_servers_that_did_not_survive_a_broken_disk_are_started() -> None:
    machines = FakeMachines()
    (_, stop), _ = run_faults(machines, "start-disk-full", "stop-disk-full")
    assert "server was stopped" in stop.value["evidence"]
    assert machines.states["n2"] == "running"


def is_clogged(node: str, links: Any) -> bool:
    return all((node, other) in links for other in NODES if other != node)


def test_nodes_are_clogged_one_after_another_and_released_in_another_order() -> None:
    class WatchedMachines(FakeMachines):
        def __init__(self) -> None:
            super().__init__()
            self.clogged_by_step: list[frozenset[str]] = []

        async def clog(self, links: Any) -> None:
            await super().clog(links)
            self.clogged_by_step.append(frozenset(node for node in NODES if is_clogged(node, links)))

    machines = WatchedMachines()
    (start, stop), _ = run_faults(machines, "start-swizzle", "stop-swizzle", target="n1,n2")
    assert start.value["proven"] is True
    assert stop.value["proven"] is True
    assert [len(step & {"n1", "n2"}) for step in machines.clogged_by_step] == [1, 2, 1, 0]
    assert machines.clogged_by_step[0] < machines.clogged_by_step[1]
    assert sorted(start.value["detail"].split(", ")) == ["n1", "n2"]
    assert stop.value["evidence"].startswith("released n")
    assert machines.clogged == set()


def test_corruption_never_affects_more_than_a_minority_of_a_run() -> None:
    machines = FakeMachines()
    run_faults(machines, *["start-corrupt", "stop-corrupt"] * 20, target="random", seed=4)
    assert machines.damaged
    assert set(machines.damaged) == set(nodes_to_damage(NODES, 4))
    for count in (5, 6):
        nodes = tuple(f"n{number}" for number in range(count))
        assert len(nodes_to_damage(nodes, 1)) == 2

    (harmed,) = set(nodes_to_damage(NODES, 4))
    intact = next(node for node in NODES if node != harmed)
    (start, _), _ = run_faults(machines, "start-corrupt", "stop-corrupt", seed=4, target=intact)
    assert (start.type, start.error) == ("fail", f"no-target: this fault may only hit {harmed}")
    (start, _), _ = run_faults(machines, "start-corrupt", "stop-corrupt", seed=4, target="all")
    assert start.value["nodes"] == [harmed]


def test_a_server_that_rejects_its_damaged_files_does_not_invalidate_the_fault() -> None:
    class RejectingMachines(FakeMachines):
        async def start(self, node: str) -> None:
            await super().start(node)
            if node in self.damaged:
                self.states[node] = "stopped"

    (start, stop), _ = run_faults(RejectingMachines(), "start-corrupt", "stop-corrupt", target="all", seed=4)
    assert start.value["proven"] is True
    assert stop.value["proven"] is True
    assert "stopped; the damage stays" in stop.value["evidence"]


def test_a_clock_that_drifts_with_all_others_is_not_verified() -> None:
    class MachinesWithOneClock(FakeMachines):
        async def set_rate_ppm(self, node: str, ppm: int) -> None:
            for other in NODES:
                await super().set_rate_ppm(other, ppm)

    (start,), _ = run_faults(MachinesWithOneClock(), "start-clock-drift")
    assert start.value["proven"] is False
    assert "all other clocks moved alike" in start.value["evidence"]


def test_members_are_removed_and_added_again() -> None:
    store = FakeStore()
    fault = Membership(FakeMachines(), store, rejoin_s=10)
    gone = run_virtual(fault.inject(["n3"]))
    assert gone.proven is True
    assert gone.text == "members: n1 n2"
    assert store.current == ["n1", "n2"]
    back = run_virtual(fault.heal(["n3"]))
    assert (back.proven, back.text) == (True, "members: n1 n2 n3")
    with pytest.raises(NotNow, match="n1: busy; members: n1 n2 n3"):
        run_virtual(Membership(FakeMachines(), FakeStore("n1: busy"), rejoin_s=10).inject(["n3"]))


def test_the_old_leader_is_the_leader_at_the_time_of_an_earlier_fault() -> None:
    machines = FakeMachines()
    functions = ("start-kill", "stop-kill") * 3
    completions, _ = run_faults(machines, *functions, target="old-leader", leaders=("n1", "n3", "n3", None))
    assert [op.error or op.value["nodes"] for op in completions[::2]] == [
        "no-target: the cluster has no old-leader",
        ["n1"],
        ["n1"],
    ]
    assert resolve("old-leader", NODES, "n1", Streams(0).stream("x"), {"old-leader": "n2"}) == ("n2",)


@pytest.mark.parametrize(
    ("shape", "round_trips_ms", "is_proven"),  # None is a lost probe
    [
        (LinkShape(delay_ms=20), [40.0] * 9, True),
        (LinkShape(delay_ms=20), [1.0] * 9, False),
        (LinkShape(loss=0.2), [0.1] * 8 + [None], True),
        (LinkShape(loss=0.2), [0.1] * 9, False),
        (LinkShape(loss=0.2, delay_ms=20), [0.1] * 8 + [None], False),
        (LinkShape(rate_kbit=64), [21.0] * 9, True),
        (LinkShape(rate_kbit=64), [1.0] * 9, False),
        (LinkShape(delay_ms=20, jitter_ms=10), [25.0] * 9, True),
        (LinkShape(delay_ms=20, reorder=0.5), [0.1] * 6 + [40.0] * 3, True),
        (LinkShape(delay_ms=260, reorder=0.43), [0.8] * 3 + [None] * 6, True),
        (LinkShape(delay_ms=260, reorder=0.43), [0.8] * 9, False),
        (LinkShape(delay_ms=20), [None] * 9, True),
        (LinkShape(corrupt=1.0), [None] * 9, True),
    ],
)
def test_a_link_shape_is_verified_only_if_round_trips_show_it(
    shape: LinkShape, round_trips_ms: Any, is_proven: bool
) -> None:
    assert matches_shape(shape, [0.1] * 9, round_trips_ms) is is_proven


def test_a_link_is_healthy_without_loss_or_delay() -> None:
    assert is_undisturbed([0.1] * 3, [0.2] * 3)
    assert not is_undisturbed([0.1] * 3, [20.0] * 3)
    assert not is_undisturbed([0.1] * 3, [0.1, None, 0.1])
    assert links_of(["n1", "n2"], NODES)[:4] == [("n1", "n2"), ("n2", "n1"), ("n1", "n3"), ("n3", "n1")]


@pytest.mark.parametrize(
    ("kind", "offered", "lacking", "message"),
    [
        ("disk-full", {"disks", "processes"}, {}, "The docker environment cannot inject disk-full"),
        (
            "membership",
            set(),
            {},
            "leader-follower does not support membership changes, which the fault membership needs",
        ),
        (
            "clock-skew",
            {"clocks"},
            {"clocks": "no compiler; get one"},
            "The docker environment cannot inject clock-skew: no compiler; get one",
        ),
        ("disk-full", {"disks", "processes", "disk-failures"}, {"disk full": "no loop"}, "inject disk-full: no loop"),
        ("power", {"disks", "processes"}, {"power off": "no loop"}, "inject power: no loop"),
        ("packet", set(), {}, "cannot inject packet, because it does not control net"),
    ],
)
def test_an_unsupported_fault_is_rejected_with_the_reason(
    kind: str, offered: set[str], lacking: Any, message: str
) -> None:
    with pytest.raises(PlanError, match=message):
        validate_faults(Plan(nemesis=(kind,), on="docker"), frozenset(offered), lacking)


def test_the_store_supports_membership_changes() -> None:
    assert "membership" in system_faults(SYSTEM)
    plain = System()
    plain.name = "plain"
    assert system_faults(plain) == {"system plain"}


def test_a_registered_nemesis_must_be_a_fault(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("splitbrain.base.registry.load", lambda group, name: 7)
    with pytest.raises(PlanError, match="registered as 7"):
        find_fault("kill")


def test_faults_that_change_the_same_link_setting_exclude_each_other() -> None:
    completions, to_heal = run_faults(
        FakeMachines(), "start-latency", "start-loss", "start-clog", "stop-clog", "stop-latency", "start-loss"
    )
    assert [op.error for op in completions] == [None, "in-force: latency-1 is not healed yet", None, None, None, None]
    assert to_heal == ["stop-loss"]
    completions, to_heal = run_faults(FakeMachines(), "start-partition", "start-clog", "start-reset", "start-port")
    assert [op.error for op in completions] == [None, *["in-force: partition-1 is not healed yet"] * 3]


def test_latency_is_neither_injected_nor_healed_on_partitioned_links() -> None:
    completions, to_heal = run_faults(
        FakeMachines(), "start-partition", "start-latency", "stop-partition", "start-latency"
    )
    assert completions[1].error == "no-target: nothing passes between n2 n1 n3 now"
    assert completions[3].type == "ok"
    assert to_heal == ["stop-latency"]
    functions = ("start-latency", "start-partition", "stop-latency", "stop-partition", "stop-latency")
    completions, to_heal = run_faults(FakeMachines(), *functions)
    assert (completions[2].type, completions[2].error) == ("fail", "not-now: nothing passes between n2 n1 n3 now")
    assert completions[4].value["proven"]
    _, to_heal = run_faults(FakeMachines(), "start-latency", "start-partition")
    assert to_heal == ["stop-partition", "stop-latency"]


def test_a_partition_is_seen_to_be_healed_although_the_links_lose_packets() -> None:
    class LossyMachines(FakeMachines):
        """Only every third probe of a link arrives."""

        def __init__(self) -> None:
            super().__init__()
            self.probes: dict[Any, int] = {}

        async def reaches(self, source: str, destination: str) -> bool:
            self.probes[source, destination] = self.probes.get((source, destination), 0) + 1
            is_third = self.probes[source, destination] % 3 == 0
            return is_third and await super().reaches(source, destination)

    (_, stop), _ = run_faults(LossyMachines(), "start-partition", "stop-partition")
    assert stop.value["proven"]


def test_faults_on_the_same_clock_exclude_each_other() -> None:
    completions, _ = run_faults(
        FakeMachines(), "start-clock-drift", "start-clock-skew", "start-clock-strobe", target="n1,n2"
    )
    assert [op.type for op in completions] == ["ok", "fail", "fail"]
    assert completions[1].error == "no-target: another fault holds n1 n2"
    assert completions[2].error == "no-target: another fault holds n1 n2"


@pytest.mark.parametrize(
    ("sample", "fits"),
    [
        (DriftSample(0, 60_000_000, 300.0, 340.0), True),
        (DriftSample(0, 60_000_000, 200.0, 560.0), True),
        (DriftSample(0, 20_000_000, 300.0, 340.0), False),
        (DriftSample(0, 120_000_000, 300.0, 340.0), False),
        (DriftSample(0, 5_000_000, 20.0, 40.0), False),
    ],
)
def test_the_tolerance_of_a_drift_sample_depends_on_how_long_the_readings_took(sample: DriftSample, fits: bool) -> None:
    assert sample.fits(200_000) is fits


@pytest.mark.parametrize("kind", ["crash-loop", "clock-strobe"])
def test_a_repeating_fault_ends_with_the_run_even_if_it_is_not_healed(kind: str) -> None:
    machines = FakeMachines()

    async def leader() -> None:
        return None

    async def main() -> tuple[Any, Any]:
        nemesis = SingleFaults(Plan(nemesis=(kind,), nodes=3, target="n2"), machines, leader)
        await nemesis.do(f"start-{kind}")
        await asyncio.sleep(5)
        await cancel_repeating_faults()
        before = (machines.kills, dict(machines.offsets))
        await asyncio.sleep(5)
        after = (machines.kills, dict(machines.offsets))
        return before, after

    before, after = run_virtual(main())
    assert before == after


class StubbornMachines(FakeMachines):
    """The server on n2 does not exit on request."""

    async def stop(self, node: str) -> bool:
        await self.kill(node)
        return node == "n2"


def test_a_stop_that_ended_in_a_kill_says_so() -> None:
    (start,), _ = run_faults(StubbornMachines(), "start-stop", target="n1,n2")
    assert start.value["detail"] == start.value["evidence"] == "n1 stopped, n2 did not exit when asked, and was killed"


class MachinesWithFiles(FakeMachines):
    files: tuple[str, ...] = ()

    async def used_files(self, node: str) -> tuple[str, ...]:
        return self.files

    async def corrupt(self, node: str, path: str, kind: str, amount: int, seed: int) -> str:
        return path


@pytest.mark.parametrize("kind", ["power", "disk-full", "corrupt"])
def test_a_disk_fault_is_verified_only_where_the_server_uses_a_file(kind: str) -> None:
    (start,), _ = run_faults(MachinesWithFiles(), f"start-{kind}", target="all")
    assert not start.value["proven"]
    assert "file in its data directory" in start.value["evidence"]
    machines = MachinesWithFiles()
    machines.files = ("wal/log",)
    (start,), _ = run_faults(machines, f"start-{kind}", target="all")
    assert start.value["proven"]
    if kind == "corrupt":
        assert start.value["detail"].endswith(" wal/log")
        assert start.value["evidence"].endswith("the server had this file open, or had written it")


def test_every_fault_type_says_which_real_event_it_stands_for() -> None:
    assert [name for name, kind in general_faults().items() if not kind.real_event or not kind.differs] == []


def test_a_kill_that_healing_a_disk_needed_is_in_the_history() -> None:
    machines = FakeMachines()
    machines.repair_disk = AsyncMock(return_value=DiskRepair("written", killed_server=True))
    (start, stop), _ = run_faults(machines, "start-disk-read-only", "stop-disk-read-only")
    (window,) = fault_windows([Op(process=NEMESIS, f=start.f), start, Op(process=NEMESIS, f=stop.f), stop])
    assert window.killed_to_heal == ("n2",)


@pytest.mark.parametrize(("records_changes", "entries"), [(True, 0), (False, 1)])
def test_a_fault_gets_an_entry_in_the_undo_log_unless_it_adds_its_own(records_changes: bool, entries: int) -> None:
    fault = SimpleNamespace(inject=AsyncMock(return_value=Evidence("louder", proven=True)))
    kind = FaultKind("louder", needs=set(), make=lambda _: fault, records_changes=records_changes)
    context = MagicMock(choose_nodes=lambda _: ("n1",))
    asyncio.run(FaultRunner("louder-1", kind, context).inject(Op(f="start-louder"), ClusterView()))
    assert context.cluster.undo_log.add.call_count == entries


def test_of_the_general_faults_only_membership_needs_a_manual_repair() -> None:
    assert [name for name, kind in general_faults().items() if not kind.records_changes] == ["membership"]
