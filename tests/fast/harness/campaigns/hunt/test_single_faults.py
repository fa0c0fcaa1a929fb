"""The injection points at which single faults are injected, without duplicates."""

from itertools import combinations

import pytest

from splitbrain.harness.campaigns.hunt.single_faults import (
    PointCollector,
    describe_faults,
    list_single_faults,
    pick_evenly,
    sample_pairs,
    with_overlapping_faults,
    with_reference_fault,
)
from splitbrain.plan import Plan
from splitbrain.randomness.streams import Streams

KINDS = ("kill", "partition")


class FakeCluster:
    nodes = ("n1", "n2")

    def listen(self, listener):
        self.emit = listener

    def strike(self, node, *, power): ...

    def sever(self, cuts): ...

    def observe(self, node): ...


@pytest.fixture
def points(monkeypatch):
    """n1 writes, syncs, and sends a message to n2 and to a client. Then n2 answers."""
    now_ns = [0]
    cluster = FakeCluster()
    monkeypatch.setattr("splitbrain.harness.campaigns.hunt.single_faults.now_ns", lambda: now_ns[0])
    collector = PointCollector()
    collector.on_cluster(cluster)
    cluster.emit("n1", "append", "wal")
    collector.on_phase("main")
    for at_ns, node, event, text in (
        (1, "n1", "append", "wal"),
        (1, "n1", "append done", "wal"),
        (1, "n1", "sync", "wal"),
        (1, "n1", "send", "n2"),
        (1, "n1", "sent", "n2"),
        (1, "n1", "log", "told n2"),
        (1, "n1", "send", "control"),
        (1, "n1", "sent", "control"),
        (9, "n2", "send", "n1"),
        (9, "n2", "sent", "n1"),
    ):
        now_ns[0] = at_ns
        cluster.emit(node, event, text)
    collector.on_phase("heal")
    cluster.emit("n2", "append", "wal")
    return collector.list_points()


def test_disk_calls_and_messages_of_the_main_phase_are_injection_points(points):
    rows = [(point.event, point.node, point.count, point.link) for point in points]
    assert rows == [
        ("append", "n1", 1, None),
        ("sync", "n1", 1, None),
        ("send", "n1", 1, ("n1", "n2")),
        ("sent", "n1", 1, ("n1", "n2")),
        ("send", "n1", 2, None),
        ("sent", "n1", 2, None),
        ("send", "n2", 1, ("n2", "n1")),
        ("sent", "n2", 1, ("n2", "n1")),
    ]
    assert [point.is_last for point in points] == [False] * 5 + [True, False, True]


def test_a_kill_after_a_message_is_skipped_if_the_next_effect_follows_at_once(points):
    kills = [fault.after for fault in list_single_faults(points, ("kill",), 0.1)]
    assert [(after.event, after.node, after.count) for after in kills] == [
        ("append", "n1", 1),
        ("sync", "n1", 1),
        ("send", "n1", 1),
        ("send", "n1", 2),
        ("sent", "n1", 2),
        ("send", "n2", 1),
        ("sent", "n2", 1),
    ]


def test_links_between_nodes_are_cut_both_ways_before_and_after_each_message(points):
    cuts = [(fault.after.event, fault.cuts) for fault in list_single_faults(points, ("partition",), 0.1)]
    forward = (("n1", "n2"), ("n2", "n1"))
    backward = (("n2", "n1"), ("n1", "n2"))
    assert cuts == [("send", forward), ("sent", forward), ("send", backward), ("sent", backward)]
    assert {describe_faults((fault,)) for fault in list_single_faults(points, KINDS, 0.1)} == {
        "kill at the disk",
        "kill at a message",
        "partition at a message",
    }


def test_pairs_are_drawn_each_once_and_in_order(points):
    faults = list_single_faults(points, KINDS, 0.1)
    all_pairs = list(combinations(range(len(faults)), 2))
    drawn = sample_pairs(faults, 1000, Streams(1).stream("p"))
    everything = [(faults.index(first), faults.index(second)) for first, second in drawn]
    assert sorted(everything) == all_pairs
    sample = sample_pairs(faults, 7, Streams(1).stream("p"))
    assert len(set(map(repr, sample))) == 7
    assert sample == sample_pairs(faults, 7, Streams(1).stream("p"))
    assert sample != sample_pairs(faults, 7, Streams(2).stream("p"))
    assert describe_faults(sample[0]) == "pair"
    assert sample_pairs(faults[:1], 5, Streams(1).stream("p")) == []
    assert sample_pairs(faults, 0, Streams(1).stream("p")) == []


def test_a_subset_of_the_faults_is_spread_evenly(points):
    faults = list_single_faults(points, KINDS, 0.1)
    assert pick_evenly(faults, 100) == faults
    assert pick_evenly([], 3) == []
    assert pick_evenly(faults, 2) == [faults[0], faults[len(faults) // 2]]


def test_the_counting_run_has_a_trigger_that_never_fires():
    (fault,) = with_reference_fault(Plan(nemesis=("partition",))).faults
    assert fault.after.count == 1_000_000_000
    assert with_overlapping_faults(Plan(), fault).combine is False
    assert with_overlapping_faults(Plan(), fault, fault).combine is True
