"""Exact partitions: roles as endpoints, and several partitions that are active together."""

from __future__ import annotations

from typing import Any

import pytest

from splitbrain.base.errors import PlanError
from splitbrain.harness.faults.nemesis import FaultNemesis
from splitbrain.harness.faults.targets import ClusterView, resolve, resolve_links, validate, validate_end
from splitbrain.history.op import NEMESIS, Op
from splitbrain.observations.circumstances import ClusterStatus
from splitbrain.plan import Plan
from splitbrain.plan.script import PlannedFault
from splitbrain.randomness.streams import Streams
from tests.support.fake_machines import NODES, FakeMachines, run_virtual


def run_steps(machines: FakeMachines, faults: list[PlannedFault], *steps: str, leader: str | None = "n2") -> list[Op]:
    """The completions of steps like "start 0"."""

    async def cluster_status() -> ClusterStatus:
        return ClusterStatus(leader)

    kinds = tuple({fault.kind for fault in faults})
    nemesis = FaultNemesis(Plan(nemesis=kinds, nodes=3), faults, machines, cluster_status)  # type: ignore[arg-type]  # fakes suffice

    async def main() -> list[Op]:
        completions = []
        for step in steps:
            verb, place = step.split()
            f = f"{verb}-{faults[int(place)].kind}"
            completions.append(await nemesis.invoke(Op(process=NEMESIS, f=f, value={"planned": int(place)})))
        return completions

    return run_virtual(main())  # type: ignore[no-any-return]  # any result


def cut_fault(kind: str, *links: tuple[str, str]) -> PlannedFault:
    return PlannedFault(kind=kind, links=links)


def test_an_endpoint_of_a_partition_may_be_a_role() -> None:
    machines = FakeMachines()
    (start,) = run_steps(machines, [cut_fault("partition", ("leader", "follower-2"), ("n1", "leader"))], "start 0")
    assert machines.partitioned == {("n2", "n3"), ("n1", "n2")}
    assert start.value["detail"] == "n2→n3, n1→n2"


def test_a_vacant_role_is_not_a_target() -> None:
    for role, leader in (("leader", None), ("follower-1", None), ("old-leader", "n2"), ("lock-holder", "n2")):
        (start,) = run_steps(FakeMachines(), [cut_fault("partition", (role, "n1"))], "start 0", leader=leader)
        assert (start.type, start.error) == ("fail", f"no-target: the cluster has no {role if leader else 'leader'}")


def test_exact_partitions_of_different_types_are_active_together_on_different_links() -> None:
    faults = [cut_fault("reset", ("n1", "n2")), cut_fault("partition", ("n2", "n3"), ("n3", "n2"))]
    machines = FakeMachines()
    completions = run_steps(machines, faults, "start 0", "start 1")
    assert [op.value["proven"] for op in completions] == [True, True]
    assert (machines.reset, machines.partitioned) == ({("n1", "n2")}, {("n2", "n3"), ("n3", "n2")})

    machines = FakeMachines()
    completions = run_steps(machines, faults, "start 0", "start 1", "stop 0", "stop 1")
    assert [op.value["proven"] for op in completions] == [True] * 4
    assert (machines.reset, machines.partitioned) == (set(), set())


@pytest.mark.parametrize(
    "second",
    [
        cut_fault("partition", ("n2", "n1")),
        cut_fault("partition", ("n2", "n3"), ("n1", "n2")),
        PlannedFault(kind="partition", target="n3"),
        PlannedFault(kind="clog", target="n3"),
    ],
)
def test_a_fault_on_a_link_that_is_already_partitioned_waits(second: PlannedFault) -> None:
    completions = run_steps(FakeMachines(), [cut_fault("reset", ("n1", "n2")), second], "start 0", "start 1")
    assert completions[1].error == "in-force: reset-1 is not healed yet"


def test_exact_partitions_wait_for_links_that_are_clogged() -> None:
    faults = [PlannedFault(kind="clog", target="n1"), cut_fault("partition", ("n2", "n3"))]
    assert run_steps(FakeMachines(), faults, "start 0", "start 1")[1].error == "in-force: clog-1 is not healed yet"


def resolve_target(target: str, leader: str | None, nodes: tuple[str, ...] = NODES) -> Any:
    return resolve(target, nodes, leader, Streams(0).stream("x"))


def test_followers_are_numbered_in_cluster_order() -> None:
    assert resolve_target("follower-1", leader="n1") == ("n2",)
    assert resolve_target("follower-1", leader="n2") == ("n1",)
    assert resolve_target("follower-1", leader="n3") == ("n1",)
    assert resolve_target("follower-1", leader=None) == ()
    assert resolve_target("follower-2", leader="n1") == ("n3",)
    assert resolve_target("follower-2", leader="n2") == ("n3",)
    assert resolve_target("follower-2", leader="n3") == ("n2",)
    assert resolve_target("follower-1", "a", ("a", "b", "follower-1")) == ("follower-1",)
    assert resolve_links([("follower-1", "n2")], NODES, ClusterView("n1")) == (("n2", "n2"),)


def test_impossible_endpoints_and_followers_are_rejected() -> None:
    for name in ("leader", "lock-holder", "follower-2", "n3"):
        validate_end(name, NODES)
    for name in ("followers", "all", "follower-3", "follower-0", "n4", "n1,n2"):
        with pytest.raises(PlanError, match="is not a node"):
            validate_end(name, NODES)
    validate("follower-2", NODES)
    with pytest.raises(PlanError, match="no node or group 'follower-3'"):
        validate("follower-3", NODES)
