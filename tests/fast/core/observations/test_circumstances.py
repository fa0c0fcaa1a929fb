"""Which nodes a fault affected, in which role, and in which phase of the cluster."""

from __future__ import annotations

from typing import Any

import pytest

from splitbrain.history.op import NEMESIS, Op
from splitbrain.observations.circumstances import (
    PHASES,
    RECOVERING_S,
    ROLES,
    ClusterStatus,
    count_hits,
    list_circumstances,
)
from splitbrain.observations.faults import fault_windows


def hit(number: int, **fields: Any) -> list[Op]:
    value = {"fault": f"kill-{number}", "kind": "kill", "nodes": ["n1", "n2", "n3"], "proven": True, **fields}
    return [
        Op(index=2 * number, time=0, process=NEMESIS, type="invoke", f="start-kill"),
        Op(index=2 * number + 1, time=0, process=NEMESIS, type="ok", f="start-kill", value=value),
    ]


def test_a_replaced_leader_is_an_old_leader_whether_it_knows_it_or_not() -> None:
    cluster_status = ClusterStatus("n2", claimants=frozenset({"n1"}))
    assert [cluster_status.role(node, led_before="n3") for node in ("n1", "n2", "n3", "n4")] == [
        "old-leader",
        "leader",
        "old-leader",
        "follower",
    ]


@pytest.mark.parametrize(
    ("cluster_status", "healed_s_ago", "phase"),
    [
        (ClusterStatus(None, catching_up=frozenset({"n2"})), 0.1, "electing"),
        (ClusterStatus("n1", catching_up=frozenset({"n2"})), 0.1, "catching up"),
        (ClusterStatus("n1"), RECOVERING_S / 2, "recovering"),
        (ClusterStatus("n1"), RECOVERING_S, "steady"),
        (ClusterStatus("n1"), None, "steady"),
    ],
)
def test_the_first_matching_phase_wins(cluster_status: ClusterStatus, healed_s_ago: float | None, phase: str) -> None:
    assert cluster_status.phase(healed_s_ago) == phase


def test_a_fault_counts_once_for_each_role_and_only_with_proof() -> None:
    events = [
        *hit(0, roles=["leader", "follower", "follower"], phase="steady"),
        *hit(1, roles=["follower", "follower", "follower"], phase="steady"),
        *hit(2, roles=["leader", "leader", "leader"], phase="steady", proven=False),
        *hit(3),
        *hit(4, roles=7, phase=["electing"]),
    ]
    counts = count_hits(fault_windows(events))
    assert counts == {("kill", "leader", "steady"): 1, ("kill", "follower", "steady"): 2}
    missing = [circumstance for circumstance in list_circumstances(["kill"]) if circumstance not in counts]
    assert len(missing) == len(ROLES) * len(PHASES) - 1 - 2  # one combination is impossible, and two were covered
    assert ("kill", "leader", "electing") not in list_circumstances(["kill"])
    assert ("kill", "old-leader", "electing") in missing
