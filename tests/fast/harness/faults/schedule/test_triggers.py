"""Triggers: what counts towards them, and what is rejected because it would never come."""

import pytest

from splitbrain.base.errors import PlanError
from splitbrain.harness.faults.phases import NodePhases
from splitbrain.harness.faults.schedule.triggers import TriggerWatch, check_triggers
from splitbrain.history.op import Op
from splitbrain.plan.script import PlannedFault, Trigger

EVENTS = {"elected": "^leader of"}


class FakeCluster:
    nodes = ("n1", "n2", "n3")

    def __init__(self):
        self.struck = []
        self.severed = []

    def listen(self, listener):
        self.listener = listener

    def crash_now(self, node, *, power):
        self.struck.append((node, power))

    def block_links_now(self, links):
        self.severed.append(tuple(links))

    def observe(self, node):
        return {}


def start_watch(*faults, leader=None, phases=None):
    announced = []
    cluster = FakeCluster()
    watch = TriggerWatch(faults, EVENTS, announced.append, lambda: 5, leader, phases)
    watch.begin(cluster)
    return watch, cluster, announced


def test_a_trigger_fires_on_the_nth_acknowledgement_of_the_leader():
    fault = PlannedFault(kind="kill", after=Trigger("acknowledged", "leader", count=2))
    watch, _, announced = start_watch(fault, leader="n1")
    for node in ("n1", "n2", "n2"):
        watch.on_history_event(Op(process=0, type="ok", f="write", node=node))
    watch.on_history_event(Op(process=0, type="info", f="write", node="n1"))
    assert announced == []
    watch.on_history_event(Op(process=0, type="ok", f="write", node="n1"))
    assert [(op.time, op.value) for op in announced] == [(5, {"planned": 0, "node": "n1"})]


def test_an_election_changes_which_node_counts_as_leader():
    fault = PlannedFault(kind="kill", after=Trigger("sync", "leader"), target="there")
    _, cluster, announced = start_watch(fault, leader="n1")
    cluster.listener("n2", "log", "leader of generation 4")
    cluster.listener("n1", "sync", "wal")
    assert not announced
    cluster.listener("n2", "sync", "wal")
    assert announced
    assert cluster.struck == [("n2", False)]


def test_only_kills_and_power_fire_within_an_event_of_the_disk():
    pause = PlannedFault(kind="pause", after=Trigger("sync"))
    late = PlannedFault(kind="power", after=Trigger("sync", delay_s=0.1))
    _, cluster, announced = start_watch(pause, late)
    cluster.listener("n1", "sync", "wal")
    assert len(announced) == 2
    assert cluster.struck == []


def test_without_node_events_a_polled_leader_change_counts_as_an_election():
    fault = PlannedFault(kind="kill", after=Trigger("elected"))
    announced = []
    watch = TriggerWatch([fault], {}, announced.append, lambda: 0, "n1")
    watch.begin(object())
    assert watch.wants_polling()
    watch.note_leader("n1")
    watch.note_leader(None)
    assert announced == []
    watch.note_leader("n3")
    assert len(announced) == 1


def test_a_trigger_on_an_unreported_event_is_rejected():
    faults = [PlannedFault(kind="kill", after=Trigger("append"))]
    check_triggers(faults, EVENTS, observed=True)
    with pytest.raises(PlanError, match="'append', which is not reported here"):
        check_triggers(faults, EVENTS, observed=False)


def test_kills_and_exact_partitions_take_effect_directly_at_a_message():
    kill = PlannedFault(kind="kill", after=Trigger("send", "n1", count=2), target="there")
    cut = PlannedFault(kind="partition", after=Trigger("sent", "n1"), links=(("n1", "n2"), ("n2", "n1")))
    phases = NodePhases()
    _, cluster, announced = start_watch(kill, cut, phases=phases)
    for event in ("send", "sent", "send"):
        cluster.listener("n1", event, "n2")
    assert cluster.severed == [(("n1", "n2"), ("n2", "n1"))]
    assert cluster.struck == [("n1", False)]
    assert phases.direct_injections == {1: "n1", 0: "n1"}
    assert len(announced) == 2


def test_partitions_of_roles_and_shapes_are_left_to_the_nemesis():
    roles = PlannedFault(kind="partition", after=Trigger("send"), links=(("leader", "n2"),))
    shape = PlannedFault(kind="partition", after=Trigger("send"), partition="isolate", target="there")
    phases = NodePhases()
    _, cluster, announced = start_watch(roles, shape, phases=phases)
    cluster.listener("n1", "send", "n2")
    assert len(announced) == 2
    assert not cluster.severed
    assert not phases.direct_injections


def test_no_trigger_fires_after_the_main_phase():
    watch, cluster, announced = start_watch(PlannedFault(kind="kill", after=Trigger("sync"), target="there"))
    watch.end()
    cluster.listener("n1", "sync", "wal")
    assert announced == cluster.struck == []


@pytest.mark.parametrize("is_healed", [False, True])
def test_a_trigger_blocks_no_links_while_its_partition_must_wait_for_another(is_healed):
    exact = PlannedFault(kind="partition", links=(("n1", "n2"),), after=Trigger("send"))
    watch, cluster, announced = start_watch(PlannedFault(kind="partition"), exact)
    watch.on_history_event(Op(process="nemesis", f="start-partition", value={"planned": 0}))
    if is_healed:
        watch.on_history_event(Op(process="nemesis", type="ok", f="stop-partition", value={"planned": 0}))
    cluster.listener("n1", "send", "n2")
    assert announced
    assert bool(cluster.severed) == is_healed
