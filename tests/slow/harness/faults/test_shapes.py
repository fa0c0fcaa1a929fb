"""Shapes of partitions: which links each one blocks, and which nodes still reach a majority."""

from itertools import permutations, product

import pytest
from hypothesis import given
from hypothesis import strategies as st

from splitbrain.harness.faults.shapes import SHAPES, sample_shape
from splitbrain.randomness.streams import Streams

NODES = ("n1", "n2", "n3", "n4", "n5")


def make_random(seed=0):
    return Streams(seed).stream("faults")


def heard_by(node, nodes, links):
    return {node} | {other for other in nodes if (other, node) not in links}


@given(st.integers(3, 9), st.integers(0, 1000), st.sampled_from([s for s in SHAPES if s != "auto"]))
def test_every_shape_blocks_links_between_different_nodes_of_the_cluster(count, seed, kind):
    nodes = tuple(f"n{i}" for i in range(count))
    shape = sample_shape(kind, nodes, (), make_random(seed))
    assert shape.links
    assert len(set(shape.links)) == len(shape.links)
    for source, destination in shape.links:
        assert source != destination
        assert source in nodes
        assert destination in nodes


@given(st.integers(3, 9), st.integers(0, 1000))
def test_in_a_ring_of_majorities_every_node_sees_a_different_majority(count, seed):
    nodes = tuple(f"n{i}" for i in range(count))
    links = set(sample_shape("majorities-ring", nodes, (), make_random(seed)).links)
    views = [frozenset(heard_by(node, nodes, links)) for node in nodes]
    assert all(len(view) > count // 2 for view in views)
    assert len(set(views)) == count


def test_isolating_the_target_node_leaves_the_others_together():
    shape = sample_shape("isolate", NODES, ("n3",), make_random())
    assert shape.detail == "n3 | n1 n2 n4 n5"
    assert heard_by("n3", NODES, shape.links) == {"n3"}
    assert heard_by("n1", NODES, shape.links) == {"n1", "n2", "n4", "n5"}


def test_isolating_all_nodes_leaves_each_alone():
    shape = sample_shape("isolate", NODES, NODES, make_random())
    assert (shape.nodes, shape.detail) == (NODES, "n1 | n2 | n3 | n4 | n5")
    assert all(heard_by(node, NODES, shape.links) == {node} for node in NODES)


def test_halves_put_the_target_node_on_the_smaller_side():
    for seed in range(20):
        shape = sample_shape("random-halves", NODES, ("n5",), make_random(seed))
        assert "n5" in shape.nodes
        assert len(shape.nodes) == 2


def test_a_bridge_connects_two_sides_that_cannot_reach_each_other():
    shape = sample_shape("bridge", NODES, ("n2",), make_random(3))
    assert heard_by("n2", NODES, shape.links) == set(NODES)
    others = [node for node in NODES if node != "n2"]
    assert all(len(heard_by(node, NODES, shape.links)) == 3 for node in others)


def test_one_way_blocks_only_one_direction_and_samples_both():
    details = set()
    for seed in range(20):
        shape = sample_shape("one-way", NODES, ("n1",), make_random(seed))
        details.add(shape.detail)
        reversed_cuts = {(destination, source) for source, destination in shape.links}
        assert reversed_cuts.isdisjoint(shape.links)
    assert details == {"n1 cannot receive", "n1 cannot send"}


@pytest.mark.parametrize("seed", range(6))
def test_of_three_or_more_blocks_none_sees_another(seed):
    shape = sample_shape("blocks", NODES, ("n2",), make_random(seed))
    blocks = [set(block.split()) for block in shape.detail.split(" | ")]
    assert 3 <= len(blocks) <= 5
    assert sorted(node for block in blocks for node in block) == sorted(NODES)
    assert max(map(len, blocks)) - min(map(len, blocks)) <= 1
    assert "n2" in shape.nodes
    links_between_blocks = set()
    for block, other_block in permutations(blocks, 2):
        links_between_blocks.update(product(block, other_block))
    assert set(shape.links) == links_between_blocks


@pytest.mark.parametrize(
    "kind", ["isolate", "halves", "random-halves", "blocks", "bridge", "one-way", "majorities-ring"]
)
def test_the_same_seed_samples_the_same_shape(kind):
    assert sample_shape(kind, NODES, (), make_random(9)) == sample_shape(kind, NODES, (), make_random(9))
