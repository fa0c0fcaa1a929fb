"""A service that is neither client-facing nor a target is not partitioned, and its packets count separately."""

from types import SimpleNamespace

import pytest

from splitbrain.harness.environments.linux.network import IptablesNet
from splitbrain.harness.faults.encounters import build_encounters, with_evidence
from splitbrain.harness.faults.fault import FaultContext
from splitbrain.harness.faults.partition import Partition
from splitbrain.plan import Plan
from splitbrain.plan.plan import Service
from splitbrain.plan.script import PlannedFault
from splitbrain.randomness.streams import Streams
from tests.support.fake_machines import run_virtual

SERVICES = tuple(Service(name=name, is_called=name == "app", is_hit=name == "db") for name in ("app", "db", "exporter"))
PLAN = Plan(nodes=3, services=SERVICES)
ADDRESSES = {"n1": "10.0.0.31", "n2": "10.0.0.2", "n3": "10.0.0.3"}


@pytest.mark.parametrize("shape", ["auto", "isolate", "random-halves", "one-way"])
def test_a_random_partition_targets_the_target_services(shape):
    for seed in range(20):
        context = FaultContext(
            kind="partition",
            planned=PlannedFault(kind="partition", partition=shape),
            target="random",
            plan=PLAN,
            cluster=SimpleNamespace(nodes=PLAN.node_names()),
            random=Streams(seed).stream("faults"),
        )
        assert Partition(context, net=object()).choose_targets() == ("n2",)


@pytest.mark.parametrize(
    ("source", "destination", "only_bystanders"), [("n1", "n2", False), ("n3", "n2", True), ("n2", "n3", True)]
)
def test_the_healing_says_if_the_partition_affected_only_a_bystander(source, destination, only_bystanders):
    dropped = {"packets": 5}

    async def check(node, command, **_):
        if command[0] == "iptables-save" and node == destination:
            return f"[{dropped['packets']}:0] -A SPLITBRAIN -s {ADDRESSES[source]}/32 -j DROP"
        return ""

    async def count():
        net = IptablesNet(SimpleNamespace(nodes=tuple(ADDRESSES), addresses=ADDRESSES, check=check))
        encounters = build_encounters(SimpleNamespace(net=net, processes=None), {"net"}, bystanders={"n3"})
        await encounters.start_counting(["n2"])
        dropped["packets"] += 9
        return with_evidence({}, await encounters.find_result(["n2"]))

    value = run_virtual(count())
    assert (value["reached"], value.get("only_bystanders", False)) == (True, only_bystanders)
