"""Finding the leader of servers that do not name it, and verifying partitions by packet filters."""

import asyncio

import pytest

from splitbrain.harness.environments.linux.network import IptablesNet
from splitbrain.harness.faults.leaders import Leaders, choose_hub
from splitbrain.harness.faults.nemesis import FaultNemesis
from splitbrain.history.op import NEMESIS, Op
from splitbrain.interfaces.protocols import Cluster, Traffic
from splitbrain.observations.circumstances import ClusterStatus
from splitbrain.observations.faults import fault_windows
from splitbrain.plan import Plan
from splitbrain.plan.script import PlannedFault
from tests.support import idle_time
from tests.support.memory_nodes import MemoryNodes

NODES = ("n1", "n2", "n3")
MESH = [("n1", "n2"), ("n1", "n3"), ("n2", "n3")]


def build_cluster(nodes):
    cluster = Cluster()
    cluster.nodes = NODES
    cluster.net = IptablesNet(nodes.control())
    return cluster


async def unknown_cluster_status():
    return ClusterStatus(None, is_known=False)


def follow(*phases, writer=None):
    """The leaders that are announced while, phase by phase, these pairs talk for 1.5 s."""
    nodes = MemoryNodes(NODES)
    leaders = Leaders(build_cluster(nodes), unknown_cluster_status)
    announced = []

    async def talk():
        async with leaders.follow(lambda op: announced.append((op.value["node"], op.value["known_by"]))):
            for pairs in phases:
                for _ in range(15):
                    for sender, receiver in pairs:
                        nodes.passed[nodes.addresses[sender], receiver] += 10
                        nodes.passed[nodes.addresses[receiver], sender] += 10
                    leaders.on_event(Op(process=0, f="write", node=writer).ok())
                    await asyncio.sleep(0.1)

    idle_time.run(talk())
    return announced


def test_the_node_that_talks_to_all_others_is_the_leader():
    assert follow([MESH[0], MESH[2]], [MESH[1], MESH[2]]) == [("n2", "traffic"), ("n3", "traffic")]


def test_in_a_full_mesh_the_node_that_acknowledges_is_the_leader():
    assert follow(MESH, writer="n3") == [("n3", "answers")]


def test_where_no_node_stands_out_faults_rotate_permanently():
    assert follow(MESH, MESH, [MESH[0]]) == [(None, "turns")]


@pytest.mark.parametrize(
    ("leader", "only_writer", "expected"), [("n1", None, "n3"), ("n1", "n2", "n2"), ("n2", None, "n2")]
)
def test_of_a_pair_the_one_that_led_or_acknowledges_or_sends_more_is_the_leader(leader, only_writer, expected):
    links = {("n2", "n3"): Traffic(10, 1_000), ("n3", "n2"): Traffic(10, 3_000)}
    assert choose_hub(links, leader, only_writer) == expected


@pytest.mark.parametrize(("sent", "expected"), [(30_000, "n3"), (11_000, "n2")])
def test_much_traffic_of_a_pair_corrects_a_guess_if_it_is_clear(sent, expected):
    links = {("n2", "n3"): Traffic(100, 10_000), ("n3", "n2"): Traffic(100, sent)}
    assert choose_hub(links, "n2", None) == expected


def test_a_costly_status_is_seldom_polled_in_an_outage_and_at_once_after_the_first_write():
    polls_ns = []

    async def query_status():
        polls_ns.append(idle_time.now_ns())
        await asyncio.sleep(0.05)
        return ClusterStatus("n1")

    leaders = Leaders(build_cluster(MemoryNodes(NODES)), query_status)

    async def wait_and_write():
        async with leaders.follow(lambda _: None):
            while len(polls_ns) < 3:  # noqa: ASYNC110 - the time is virtual
                await asyncio.sleep(0.01)
            await asyncio.sleep(0.2)
            leaders.on_event(Op(process=0, f="write", node="n2").ok())
            await asyncio.sleep(0.1)

    idle_time.run(wait_and_write())
    _, first, second, after_write = polls_ns
    assert second - first >= 0.49e9
    assert after_write - second < 0.3e9


def cut_in_turn(nodes, count, length_s):
    """Isolate "the leader" several times. Returns the windows, and the longest time that an injection took."""
    faults = [PlannedFault(kind="partition", target="leader")] * count
    nemesis = FaultNemesis(Plan(nodes=3), faults, build_cluster(nodes), unknown_cluster_status)
    events = []
    times_ns = []

    async def play():
        for index in range(count):
            began_ns = idle_time.now_ns()
            events.append(await nemesis.invoke(Op(process=NEMESIS, f="start-partition", value={"planned": index})))
            times_ns.append(idle_time.now_ns() - began_ns)
            await asyncio.sleep(length_s)
            events.append(await nemesis.invoke(Op(process=NEMESIS, f="stop-partition", value={"planned": index})))

    idle_time.run(play())
    return fault_windows(events), max(times_ns) / 1e9


def test_partitions_take_every_node_in_turn_and_do_not_wait_for_a_probe():
    windows, longest_s = cut_in_turn(MemoryNodes(NODES), 3, 0.2)
    assert [window.nodes for window in windows] == [(node,) for node in NODES]
    assert all(window.injected_proven and window.healed_proven for window in windows)
    assert longest_s < 0.05


def test_a_partition_that_the_kernel_does_not_report_is_not_verified():
    nodes = MemoryNodes(NODES)
    nodes.take_rules = lambda node, text: None
    (window,), _ = cut_in_turn(nodes, 1, 0.2)
    assert not window.injected_proven


def test_a_probe_that_passes_the_rules_refutes_the_partition():
    nodes = MemoryNodes(NODES)
    nodes.send_probe = lambda source, probe, address: nodes.heard[f"n{address[-1]}"].add(probe)
    windows, _ = cut_in_turn(nodes, 2, 0.2)
    for window in windows:
        assert window.refutation.startswith("Probes passed the cut")
        assert not window.had_effect
