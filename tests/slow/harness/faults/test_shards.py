"""Several leaders, or none: who they are, which one a fault targets, and when none is guessed."""

import asyncio
import random

import pytest

from splitbrain.generator.context import ThreadContext
from splitbrain.harness.environments.linux.network import IptablesNet
from splitbrain.harness.faults.leaders import Leaders
from splitbrain.harness.faults.nemesis import FaultNemesis
from splitbrain.harness.faults.schedule.script import FaultScript, FaultState
from splitbrain.harness.faults.shards import Shards
from splitbrain.history.op import LEADER_SEEN, NEMESIS, Op
from splitbrain.interfaces.lifecycle import Lifecycle
from splitbrain.interfaces.protocols import Cluster
from splitbrain.observations.circumstances import ClusterStatus
from splitbrain.observations.faults import fault_windows
from splitbrain.observations.profile import learn_profile
from splitbrain.plan import Plan
from splitbrain.plan.script import PlannedFault
from tests.support import idle_time
from tests.support.memory_nodes import MemoryNodes

NODES = ("n1", "n2", "n3", "n4", "n5", "n6")
CALM = {"n1": "n1", "n2": "n2", "n3": "n3", "n4": "n3", "n5": "n1", "n6": "n2"}


def yes_or_no(answers):
    return {node: leader if leader == node else "" for node, leader in answers.items()}


@pytest.mark.parametrize("form", [dict, yes_or_no])
@pytest.mark.parametrize("seed", range(20))
def test_the_leader_of_each_shard_is_followed_through_partitions_and_kills(seed, form):
    draw = random.Random(seed)
    truth = dict(CALM)
    shards = Shards()
    shards.update(form(truth))
    expected = dict(shards.leaders)
    for _ in range(12):
        shard = draw.choice(sorted(expected))
        old = expected[shard]
        [new] = [node for node in NODES if truth[node] == old and node != old]
        truth[new] = expected[shard] = new
        is_killed = draw.random() < 0.5
        shards.update(form({node: truth[node] for node in NODES if not (is_killed and node == old)}), targeted={old})
        shards.update(form(truth))  # it is back, and still believes that it is the leader
        assert shards.leaders == expected
        truth[old] = new
        shards.update(form(truth))
        assert {each.number: each.leader for each in shards.describe()} == expected


def test_a_successor_whose_predecessor_is_unclear_is_linked_to_no_shard():
    shards = Shards()
    shards.update(yes_or_no(CALM))
    shards.update({"n3": "n3", "n4": "", "n5": "n5", "n6": ""}, targeted={"n1", "n2"})
    newest = shards.describe()[-1]
    assert (newest.leader, newest.old_leader, newest.number) == ("n5", None, 4)


def build_cluster():
    nodes = MemoryNodes(NODES)
    cluster = Cluster()
    cluster.nodes = NODES
    cluster.net = IptablesNet(nodes.control())
    return nodes, cluster


def cut(answers, faults):
    """Inject and heal these partitions, in a cluster whose nodes always give the same responses."""
    _, cluster = build_cluster()

    async def ask():
        return ClusterStatus.from_reported_leaders(answers, len(NODES))

    nemesis = FaultNemesis(Plan(nodes=6), faults, cluster, Leaders(cluster, ask).cluster_status)

    async def play():
        events = []
        for index in range(len(faults)):
            for f in ("start-partition", "stop-partition"):
                events.append(await nemesis.invoke(Op(process=NEMESIS, f=f, value={"planned": index})))
        return events

    return fault_windows(idle_time.run(play()))


def test_scenarios_target_each_leader_in_turn_and_stay_in_their_shard():
    faults = []
    for number in range(3):
        for target in ("follower-1", "leader", "followers"):
            faults.append(PlannedFault(kind="partition", target=target, scenario=f"e#{number}", draw=number))
    windows = cut(CALM, faults)
    pairs = {(*follower.nodes, *leader.nodes) for follower, leader in zip(windows[::3], windows[1::3], strict=True)}
    assert pairs == {("n5", "n1"), ("n6", "n2"), ("n4", "n3")}
    assert {window.nodes for window in windows[2::3]} == {("n4", "n5", "n6")}


def test_the_first_shard_depends_on_the_seed():
    faults = [PlannedFault(kind="partition", target="leader", draw=draw) for draw in range(20)]
    assert {cut(CALM, [fault])[0].nodes for fault in faults} == {("n1",), ("n2",), ("n3",)}


def test_where_every_node_leads_faults_rotate_and_name_no_role():
    windows = cut({node: node for node in NODES}, [PlannedFault(kind="partition", target="leader")] * 6)
    assert [(window.nodes, window.roles) for window in windows] == [((node,), ()) for node in NODES]


def test_a_fault_waits_for_the_successor_in_its_own_shard():
    fault = PlannedFault(kind="kill", target="leader", until="elected", duration_s=0.0, scenario="e#1")
    script = FaultScript.of([fault], Lifecycle(), time_limit_s=60)
    context = ThreadContext.start(1, random.Random(0))

    def see(script, time_ns, *leaders):
        value = {"node": leaders[-1], "known_by": "status", "leaders": dict.fromkeys(leaders, 1)}
        return script.update(context, Op(process=NEMESIS, type="info", f=LEADER_SEEN, time=time_ns, value=value))

    script = see(script, 1, "n1", "n2")
    script = script._with_state(0, FaultState(stage="starting"))
    targeted = {"planned": 0, "nodes": ["n1"], "roles": ["leader"]}
    script = script.update(context, Op(process=NEMESIS, type="ok", f="start-kill", time=2, value=targeted))
    assert see(see(script, 3, "n1", "n6"), 4, "n6", "n5").states[0].elected_ns == 4


def infer(links, writes):
    """Return what is announced for servers that cannot be queried. `links` and `writes` are functions of the step."""
    nodes, cluster = build_cluster()
    announced = []

    async def ask():
        return ClusterStatus(None, is_known=False)

    async def talk():
        leaders = Leaders(cluster, ask)
        async with leaders.follow(lambda op: announced.append(op.value["node"])):
            for step in range(40):
                for sender, receiver in links(step):
                    nodes.passed[nodes.addresses[sender], receiver] += 20
                for process, key, node in writes(step):
                    leaders.on_event(Op(process=process, f="write", key=key, node=node).ok())
                await asyncio.sleep(0.1)

    idle_time.run(talk())
    return announced


def star(hub):
    return [(hub, node) for node in NODES if node != hub]


def test_the_busiest_shard_is_not_mistaken_for_the_leader():
    assert infer(lambda _: [("n3", "n4")], lambda _: []) == [None]
    assert infer(lambda _: star("n3"), lambda _: []) == ["n3"]


def test_a_guess_is_retracted_if_each_key_has_its_own_node():
    assert infer(lambda _: star("n3"), lambda step: [(step, f"k{step % 2}", NODES[step % 2])]) == ["n3", None]
    assert infer(lambda _: star("n3"), lambda step: [(step, f"k{step % 3}", NODES[step % 2])]) == ["n3"]


def test_a_node_that_only_coordinates_some_requests_is_not_a_leader():
    def write(step):
        return [(step, "k", NODES[step % 6])]

    assert infer(lambda step: star(NODES[step % 6]), write) == [None]
    announced = infer(lambda step: star(NODES[0 if step < 8 else step % 6]), write)
    assert (announced[0], announced[-1]) == ("n1", None)
    assert infer(lambda step: star(NODES[step // 14]), write) == ["n1", "n2", "n3"]


def test_a_guess_that_is_retracted_leaves_no_roles():
    targeted = Op(process=NEMESIS, type="ok", f="start-kill", value={"nodes": ["n3"], "roles": ["leader"]})
    retraction = Op(process=NEMESIS, type="info", f=LEADER_SEEN, value={"node": None, "known_by": "turns"})
    assert [window.roles for window in (*fault_windows([targeted]), *fault_windows([targeted, retraction]))] == [
        ("leader",),
        (),
    ]


def test_a_hunt_counts_each_shard_whose_leader_was_targeted_once():
    def learn(*affected_nodes):
        events = []
        for leaders, node in zip(({"n1": 1, "n2": 2}, {"n5": 1, "n2": 2}), affected_nodes, strict=True):
            seen = {"node": "n2", "known_by": "status", "leaders": leaders}
            targeted = {"fault": node, "nodes": [node], "proven": True}
            events.append(Op(index=len(events), process=NEMESIS, type="info", f=LEADER_SEEN, value=seen))
            events.append(Op(index=len(events), process=NEMESIS, type="ok", f="start-kill", value=targeted))
        return learn_profile(events)

    assert "the leaders of 1 of 2 shards" in learn("n1", "n5").merge(learn("n6", "n1")).describe()
    assert "the leaders of 2 of 2 shards" in learn("n1", "n5").merge(learn("n6", "n2")).describe()


def test_a_leader_that_is_slow_to_respond_at_first_has_its_own_shard():
    shards = Shards()
    shards.update({node: leader for node, leader in CALM.items() if node != "n2"})
    shards.update(CALM)
    assert sorted(shards.leaders.values()) == ["n1", "n2", "n3"]
