"""A level of consistency is guaranteed only as far as the guarantees that it implies are."""

from __future__ import annotations

import pytest

from splitbrain.harness.planning.plan_guarantees import guarantees_of
from splitbrain.plan import Plan
from splitbrain.system_under_test.leader_follower.system import SYSTEM as STORE
from splitbrain.system_under_test.postgres import SYSTEM as POSTGRES


@pytest.mark.parametrize("level", ["linearizability", "sequential", "causal-convergent", "causal", "pram"])
@pytest.mark.parametrize(
    ("system", "workload", "changed", "option"),
    [
        (STORE, "session", {"replication": "async", "read": "follower"}, "--read follower"),
        (STORE, "session", {}, None),
        (POSTGRES, "session", {}, "--read auto"),
        (POSTGRES, "session", {"read": "primary"}, None),
        (POSTGRES, "register", {}, None),  # all its reads go to the primary
    ],
)
def test_a_level_is_not_guaranteed_if_a_guarantee_that_it_implies_is_not(
    system, workload, changed, option, level
) -> None:
    """`option` is the one that gives the guarantee up, or None if the level is guaranteed."""
    guarantees = guarantees_of(Plan(workload=workload, options=changed), system)
    reason = guarantees.explain_guarantee(frozenset(), level)
    assert reason is not None
    assert reason.guaranteed == (option is None)
    assert reason.option == (option or "")


def test_a_guarantee_that_no_level_implies_stays_as_the_system_says() -> None:
    guarantees = guarantees_of(Plan(workload="txn"), POSTGRES)
    assert set(POSTGRES.guarantees.guarantees) < set(guarantees.guarantees)
    assert "unique-ids" not in guarantees.guarantees
