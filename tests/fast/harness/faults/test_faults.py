"""Faults on a fake cluster: what they do, and that none is reported as verified unless it took effect.

The fakes have switches that make them ignore commands without an error, as a broken tool on a real node would.
"""

from unittest.mock import AsyncMock

import pytest

from splitbrain.base.errors import PlanError
from splitbrain.harness.faults.catalogue import find_fault, validate_faults, validate_names
from splitbrain.harness.faults.fault import FaultContext
from splitbrain.harness.faults.nemesis import FaultNemesis
from splitbrain.harness.faults.runner import FaultRunner
from splitbrain.harness.faults.targets import ClusterView
from splitbrain.harness.products.custom_server import CustomServer
from splitbrain.history.op import NEMESIS, Op
from splitbrain.interfaces.protocols import Cluster
from splitbrain.observations.circumstances import ClusterStatus
from splitbrain.plan import Plan
from splitbrain.plan.script import PlannedFault
from splitbrain.randomness.streams import Streams
from tests.support import idle_time
from tests.support.fake_machines import FakeMachines, run_virtual
from tests.support.oracle.single_faults import SingleFaults


class FakeNet:
    def __init__(self, works=True, heals=True):
        self.partitioned = set()
        self.works = works
        self.heals = heals

    async def cut(self, links):
        self.partitioned = set(links) if self.works else set()

    async def heal(self):
        if self.heals:
            self.partitioned = set()

    async def reaches(self, source, destination):
        return (source, destination) not in self.partitioned


class FakeProcesses:
    def __init__(self, unkillable=()):
        self.states = {}
        self.unkillable = unkillable

    async def kill(self, node):
        if node not in self.unkillable:
            self.states[node] = "stopped"

    async def start(self, node):
        self.states[node] = "running"

    async def pause(self, node):
        self.states[node] = "paused"

    async def resume(self, node):
        self.states[node] = "running"

    async def state(self, node):
        return self.states.get(node, "running")


class FakeDisks:
    BYTES_LOST = 17

    def __init__(self, processes):
        self.processes = processes

    async def power_off(self, node):
        await self.processes.kill(node)
        return self.BYTES_LOST


class FakeClocks:
    def __init__(self, works=True, drift_ns=0):
        self.offsets = {}
        self.works = works
        self.drift_ns = drift_ns

    async def offset_ns(self, node):
        return self.offsets.get(node, 0) + self.drift_ns

    async def set_offset_ns(self, node, offset_ns):
        if self.works:
            self.offsets[node] = offset_ns


class FakeCluster(Cluster):
    nodes = ("n1", "n2", "n3")

    def __init__(self, net=None, processes=None, clocks=None):
        self.net = net or FakeNet()
        self.processes = processes or FakeProcesses()
        self.clocks = clocks or FakeClocks()
        self.disks = FakeDisks(self.processes)


def run_faults(cluster, *functions, leader="n2", **plan):
    """Run fault operations such as "start-kill" one after another. Returns the nemesis and their completions."""

    async def lead():
        return leader

    kinds = tuple(dict.fromkeys(f.split("-", 1)[1] for f in functions))
    nemesis = SingleFaults(Plan(nemesis=kinds, nodes=3, **plan), cluster, lead)

    async def main():
        return [await nemesis.do(f) for f in functions]

    return nemesis, idle_time.run(main())


def test_injection_and_healing_of_a_partition_are_both_verified():
    cluster = FakeCluster()
    _, (start, stop) = run_faults(cluster, "start-partition", "stop-partition", target="leader")
    assert start.type == stop.type == "ok"
    assert start.value["nodes"] == ["n2"]
    assert start.value["detail"] == "n2 | n1 n3"
    assert start.value["proven"]
    assert stop.value["proven"]
    assert start.value["fault"] == stop.value["fault"] == "partition-1"
    assert cluster.net.partitioned == set()


def test_a_partition_that_silently_does_nothing_is_not_verified():
    _, (start,) = run_faults(FakeCluster(net=FakeNet(works=False)), "start-partition", target="leader")
    assert start.value["proven"] is False
    assert "still passing" in start.value["evidence"]


def test_a_heal_that_silently_does_nothing_is_not_verified():
    _, (_, stop) = run_faults(
        FakeCluster(net=FakeNet(heals=False)), "start-partition", "stop-partition", target="leader"
    )
    assert stop.value["proven"] is False


@pytest.mark.parametrize(("kind", "state"), [("kill", "stopped"), ("pause", "paused"), ("power", "stopped")])
def test_a_process_fault_is_verified_by_the_state_of_the_process(kind, state):
    cluster = FakeCluster()
    nemesis, (start,) = run_faults(cluster, f"start-{kind}", target="n1,n3")
    assert start.value["proven"]
    assert start.value["nodes"] == ["n1", "n3"]
    assert cluster.processes.states == {"n1": state, "n3": state}
    assert [op.f for op in nemesis.healing_ops()] == [f"stop-{kind}"]
    idle_time.run(nemesis.heal())
    assert set(cluster.processes.states.values()) == {"running"}
    assert nemesis.healing_ops() == []


def test_a_kill_that_leaves_the_process_running_is_not_verified():
    _, (start,) = run_faults(FakeCluster(processes=FakeProcesses(unkillable=("n1",))), "start-kill", target="n1")
    assert start.value["proven"] is False
    assert "n1 running" in start.value["evidence"]


def test_a_power_loss_reports_the_lost_bytes():
    _, (start,) = run_faults(FakeCluster(), "start-power", target="n1")
    assert f"bytes lost: {FakeDisks.BYTES_LOST}" in start.value["evidence"]


def test_a_clock_jump_is_read_back_and_reset():
    cluster = FakeCluster()
    _, (start, again, stop) = run_faults(
        cluster, "start-clock-skew", "start-clock-skew", "stop-clock-skew", target="n1,n3"
    )
    assert start.value["nodes"] == ["n1", "n3"]
    assert start.value["proven"]
    assert stop.value["proven"]
    assert start.value["fault"] == stop.value["fault"] == "clock-skew-1"
    jumped = start.value["detail"]
    right = "n1 +0 ms, n3 +0 ms"
    others = "others: n2 +0 ms"
    assert start.value["evidence"] == f"read back: {jumped}; before: {right}; {others}"
    assert stop.value["evidence"] == f"read back: {right}; before: {jumped}; {others}"
    assert again.error == "no-target: another fault holds n1 n3"
    assert cluster.clocks.offsets == {"n1": 0, "n3": 0}


def test_clocks_differ_even_if_all_of_them_jump():
    cluster = FakeCluster(clocks=FakeClocks())
    nemesis, _ = run_faults(cluster, "start-clock-skew", target="all")
    for _ in range(30):
        assert len(set(cluster.clocks.offsets.values())) > 1
        idle_time.run(nemesis.do("stop-clock-skew"))
        idle_time.run(nemesis.do("start-clock-skew"))


def test_clocks_jump_both_ways_and_by_all_orders_of_magnitude():
    cluster = FakeCluster()
    jumps_ms = []
    nemesis, _ = run_faults(cluster, "start-clock-skew", "stop-clock-skew", target="n1")
    for _ in range(200):
        idle_time.run(nemesis.do("start-clock-skew"))
        jumps_ms.append(cluster.clocks.offsets["n1"] / 1e6)
        idle_time.run(nemesis.do("stop-clock-skew"))
    assert all(20 <= abs(jump) <= 5000 for jump in jumps_ms)
    assert 60 < sum(jump > 0 for jump in jumps_ms) < 140
    assert sum(abs(jump) < 100 for jump in jumps_ms) > 30
    assert sum(abs(jump) > 1000 for jump in jumps_ms) > 30


@pytest.mark.parametrize("clocks", [FakeClocks(works=False), FakeClocks(drift_ns=11_000_000)])
def test_a_clock_that_is_not_where_it_was_set_proves_nothing(clocks):
    _, (start,) = run_faults(FakeCluster(clocks=clocks), "start-clock-skew", target="all")
    assert start.value["proven"] is False


def test_heal_resets_all_clocks():
    cluster = FakeCluster()
    nemesis, _ = run_faults(cluster, "start-clock-skew", target="all")
    assert [op.f for op in nemesis.healing_ops()] == ["stop-clock-skew"]
    idle_time.run(nemesis.heal())
    assert set(cluster.clocks.offsets.values()) == {0}
    assert nemesis.healing_ops() == []


def test_a_fault_without_a_target_fails_and_changes_nothing():
    cluster = FakeCluster()
    _, (start,) = run_faults(cluster, "start-kill", leader=None, target="leader")
    assert start.type == "fail"
    assert start.error.startswith("no-target")
    assert cluster.processes.states == {}


def test_healing_an_inactive_fault_fails():
    _, (stop,) = run_faults(FakeCluster(), "stop-pause", target="n1")
    assert stop.type == "fail"


@pytest.mark.parametrize(
    ("plan", "message"),
    [
        (Plan(nemesis=("partitoin",)), "Did you mean 'partition'"),
        (Plan(nemesis=("power",), on="docker"), "cannot inject power, because it does not control disks"),
        (Plan(nemesis=("clock-skew",), on="docker"), "cannot inject clock-skew, because it does not control clocks"),
        (Plan(nemesis=("kill", "partition"), nodes=1), "A single node cannot be partitioned"),
        (Plan(nemesis=("kill",), target="n9"), "n9"),
        (Plan(nemesis=("partition",), partition="rign"), "shape"),
    ],
)
def test_impossible_plans_are_rejected_before_anything_starts(plan, message):
    with pytest.raises(PlanError, match=message):
        validate_names(plan)
        validate_faults(plan, frozenset({"net", "processes"}))


def test_a_node_that_another_fault_holds_is_not_touched():
    """Paused and then killed, it could be neither resumed nor shown to run again."""
    cluster = FakeCluster()
    _, (pause, kill, unpause) = run_faults(cluster, "start-pause", "start-kill", "stop-pause", target="n1,n2")
    assert pause.value["nodes"] == ["n1", "n2"]
    assert (kill.type, kill.error) == ("fail", "no-target: another fault holds n1 n2")
    assert unpause.value["proven"]


def test_a_paused_node_can_be_partitioned_but_not_killed():
    cluster = FakeCluster()
    _, (_, kill) = run_faults(cluster, "start-pause", "start-kill", target="all", leader=None)
    assert kill.type == "fail"
    _, (_, cut) = run_faults(cluster, "start-pause", "start-partition", target="n1")
    assert cut.value["proven"]


def test_links_of_a_machine_without_power_prove_nothing():
    class NetWithoutN1(FakeNet):
        """n1 has no power: nothing arrives there, partitioned or not."""

        async def reaches(self, source, destination):
            return "n1" not in (source, destination) and await super().reaches(source, destination)

    async def main(offline_nodes):
        cluster = FakeCluster(NetWithoutN1())
        planned = PlannedFault(kind="partition", partition="isolate")
        context = FaultContext("partition", planned, "n2", Plan(nodes=3), cluster, Streams(1).stream("faults"))
        runner = FaultRunner("partition-1", find_fault("partition"), context)
        view = ClusterView(offline=frozenset(offline_nodes))
        op = Op(process=NEMESIS, f="any")
        return await runner.inject(op, view), await runner.heal(op, view)

    cut, heal = idle_time.run(main({"n1"}))
    assert cut.value["proven"]
    assert heal.value["proven"]
    assert heal.value["evidence"] == "2 links probed, all pass again"
    _, heal = idle_time.run(main(()))
    assert not heal.value["proven"]
    cut, _ = idle_time.run(main({"n1", "n3"}))
    assert cut.type == "fail"
    assert cut.error.split(":")[0] == "no-target"


def test_a_partition_is_not_healed_while_its_links_cannot_be_probed():
    cluster = FakeCluster()
    operations = ("start-partition", "start-power", "stop-partition", "start-partition", "stop-power", "stop-partition")
    _, (_, _, early, again, _, late) = run_faults(cluster, *operations, target="n2")
    assert (early.type, early.error) == ("fail", "not-now: every cut link has an end without power")
    assert (again.type, again.error) == ("fail", "in-force: partition-1 is not healed yet")
    assert late.value["proven"]
    assert cluster.net.partitioned == set()


def test_power_comes_back_before_links_are_probed():
    nemesis, _ = run_faults(FakeCluster(), "start-partition", "start-power", target="n2")
    assert [op.f for op in nemesis.healing_ops()] == ["stop-power", "stop-partition"]


def test_an_injection_records_the_nodes_their_roles_and_the_phase():
    _, (kill, healed, again) = run_faults(FakeCluster(), "start-kill", "stop-kill", "start-kill", target="n1,n2")
    assert kill.value["nodes"] == ["n1", "n2"]
    assert kill.value["roles"] == ["follower", "leader"]
    assert kill.value["phase"] == "steady"
    assert "roles" not in healed.value
    assert again.value["phase"] == "recovering"
    _, (without_leader,) = run_faults(FakeCluster(), "start-pause", target="n1", leader=None)
    assert (without_leader.value["roles"], without_leader.value["phase"]) == (["follower"], "electing")


def test_without_a_leader_command_an_injection_names_no_role_and_no_phase():
    cluster = FakeCluster()
    plan = Plan(nemesis=("kill",), nodes=3, target="n1")
    nemesis = FaultNemesis(plan, [PlannedFault(kind="kill")], cluster, lambda: CustomServer().cluster_status(cluster))
    kill = idle_time.run(nemesis.invoke(Op(process=NEMESIS, f="start-kill", value={"planned": 0})))
    assert kill.value["proven"]
    assert not {"roles", "phase"} & set(kill.value)


@pytest.mark.parametrize(("target", "skewed"), [("leader", ["n2"]), ("followers", ["n1", "n3"])])
@pytest.mark.parametrize("successor", [None, "n1"])
def test_the_skew_of_a_failover_keeps_its_targets_after_the_leader_steps_down(successor, target, skewed):
    faults = [
        PlannedFault(kind="partition", target="leader", until="served", scenario="1"),
        PlannedFault(kind="clock-skew", target=target, offset_ms=3000, scenario="1"),
    ]
    query_status = AsyncMock(side_effect=[ClusterStatus("n2"), ClusterStatus(successor)])
    nemesis = FaultNemesis(Plan(nodes=3), faults, FakeMachines(), query_status)

    async def inject_both():
        await nemesis.invoke(Op(process=NEMESIS, f="start-partition", value={"planned": 0}))
        return await nemesis.invoke(Op(process=NEMESIS, f="start-clock-skew", value={"planned": 1}))

    skew = run_virtual(inject_both())
    assert skew.type == "ok", skew.error
    assert skew.value["nodes"] == skewed
