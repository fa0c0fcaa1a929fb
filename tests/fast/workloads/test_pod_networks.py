"""New Nodes come in bursts, and at the end the network of each is known."""

from collections import Counter

from splitbrain.generator import limit
from splitbrain.generator.simulate import quick
from splitbrain.history.op import Op
from splitbrain.plan import Plan
from splitbrain.workloads.pod_networks import WORKLOAD

PLAN = Plan(nodes=2, concurrency=4, rate=2)


def test_nodes_with_different_names_come_in_bursts_at_the_plans_rate():
    asked = [op for op in quick(limit(12, WORKLOAD.paced(PLAN)), concurrency=4) if op.type == "invoke"]
    assert Counter(op.time / 1e9 for op in asked) == {0: 4, 2: 4, 4: 4}
    assert len({op.key for op in asked}) == 12


def test_only_nodes_with_an_unknown_network_are_requested_again():
    first, second, third = (Op(process=0, f="generate", key=f"node-{number}") for number in (1, 2, 3))
    events = [first, first.ok(value="10.0.0.0/24"), second, second.info("timeout"), third, third.fail("refused")]
    asked = [op.key for op in quick(WORKLOAD.final_reads(PLAN, events)) if op.type == "invoke"]
    assert asked == ["node-2", "last-n1", "last-n2"]
