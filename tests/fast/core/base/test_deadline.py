"""A time limit ends a computation at its checkpoints, and nowhere else."""

import threading

import pytest

from splitbrain.base import deadline
from splitbrain.base.deadline import (
    ITEMS_PER_CHECKPOINT,
    TimeIsUp,
    checkpoint,
    deadline_after,
    with_checkpoints,
)


class FakeClock:
    def __init__(self):
        self.seconds = 0

    def now_ns(self):
        return self.seconds * 10**9


@pytest.fixture
def clock(monkeypatch):
    clock = FakeClock()
    monkeypatch.setattr(deadline, "now_ns", clock.now_ns)
    return clock


def test_a_checkpoint_raises_once_the_time_is_up_and_only_inside_the_block(clock):
    with deadline_after(5):
        clock.seconds = 4
        checkpoint()
        clock.seconds = 5
        with pytest.raises(TimeIsUp):
            checkpoint()
    checkpoint()


@pytest.mark.parametrize("inner", [60, None])
def test_an_inner_limit_does_not_extend_an_outer_one(clock, inner):
    with deadline_after(1), deadline_after(inner):
        clock.seconds = 2
        with pytest.raises(TimeIsUp):
            checkpoint()


def test_work_goes_on_after_an_inner_limit(clock):
    with deadline_after(60):
        with pytest.raises(TimeIsUp), deadline_after(0):
            checkpoint()
        checkpoint()


def test_a_limit_does_not_reach_another_thread(clock):
    passed = []
    with deadline_after(0):
        thread = threading.Thread(target=lambda: passed.append(checkpoint()))
        thread.start()
        thread.join()
    assert passed == [None]


def test_a_loop_with_checkpoints_gets_every_item_until_the_time_is_up(clock):
    items = range(3 * ITEMS_PER_CHECKPOINT + 1)
    seen = []

    def work():
        for item in with_checkpoints(items):
            seen.append(item)
            clock.seconds = 2

    with deadline_after(1):
        assert list(with_checkpoints(items)) == list(items)
        with pytest.raises(TimeIsUp):
            work()
    assert len(seen) == ITEMS_PER_CHECKPOINT
