"""The cluster status that faults see, derived from the status of each node."""

from __future__ import annotations

from typing import Any

import pytest

from splitbrain.observations.circumstances import ClusterStatus
from splitbrain.system_under_test.leader_follower import system
from tests.support import idle_time

UP_TO_DATE = {"lag_ms": 0, "heard_ms": 10}


def status(role: str, generation: int, joining: str | None = None, **followers: Any) -> dict[str, Any]:
    return {"role": role, "generation": generation, "followers": followers, "joining": joining}


@pytest.mark.parametrize(
    ("statuses", "expected"),
    [
        ({"n1": None, "n2": status("follower", 3)}, ClusterStatus(None)),
        ({"n1": status("leader", 3, n2=UP_TO_DATE), "n2": status("follower", 3)}, ClusterStatus("n1")),
        (
            {"n1": status("leader", 3, n2=UP_TO_DATE), "n2": status("leader", 4, n1=UP_TO_DATE)},
            ClusterStatus("n2", claimants=frozenset({"n1"})),
        ),
        (
            {"n1": status("leader", 3, n2={"lag_ms": 900, "heard_ms": 20}, n3={"lag_ms": 900, "heard_ms": 900})},
            ClusterStatus("n1", catching_up=frozenset({"n2"})),
        ),
        ({"n1": status("leader", 3, joining="n4")}, ClusterStatus("n1", catching_up=frozenset({"n4"}))),
    ],
)
def test_the_cluster_status_follows_from_the_statuses(
    statuses: dict[str, Any], expected: ClusterStatus, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def fetch_statuses(_cluster: object) -> dict[str, Any]:
        return statuses

    monkeypatch.setattr(system, "_fetch_statuses", fetch_statuses)
    cluster: Any = None
    assert idle_time.run(system.SYSTEM.cluster_status(cluster)) == expected
    assert idle_time.run(system.SYSTEM.leader(cluster)) == expected.leader
