"""Which nodes each target selects."""

import pytest

from splitbrain.base.errors import PlanError
from splitbrain.harness.faults.targets import resolve, validate
from splitbrain.randomness.streams import Streams

NODES = ("n1", "n2", "n3", "n4", "n5")


def hit(target, leader="n2", seed=0):
    return resolve(target, NODES, leader, Streams(seed).stream("faults"))


@pytest.mark.parametrize(
    ("target", "count"), [("none", 0), ("one", 1), ("minority", 2), ("minority-third", 1), ("majority", 3), ("all", 5)]
)
def test_each_group_has_the_right_size(target, count):
    assert len(hit(target)) == count


def test_roles_are_resolved_from_the_leader():
    assert hit("leader") == ("n2",)
    assert hit("followers") == ("n1", "n3", "n4", "n5")
    assert hit("leader", leader=None) == ()


def test_lists_come_in_cluster_order():
    assert hit("n4,n1") == ("n1", "n4")


def test_random_is_never_empty_and_varies():
    drawn = {hit("random", seed=seed) for seed in range(50)}
    assert () not in drawn
    assert len(drawn) > 10


def test_an_unknown_target_is_rejected_with_the_nearest_name():
    with pytest.raises(PlanError, match="Did you mean 'leader'"):
        validate("laeder", NODES)
    with pytest.raises(PlanError, match="n9"):
        validate("n1,n9", NODES)
    validate("n1,n5", NODES)
