"""A time limit ends a computation at its deadline checks, and nowhere else."""

import threading

import pytest

from splitbrain.base import deadline
from splitbrain.base.deadline import (
    ITEMS_PER_CHECK,
    DeadlineExceeded,
    check_deadline,
    deadline_after,
    with_deadline_checks,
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


def test_a_deadline_check_raises_once_the_time_is_up_and_only_inside_the_block(clock):
    with deadline_after(5):
        clock.seconds = 4
        check_deadline()
        clock.seconds = 5
        with pytest.raises(DeadlineExceeded):
            check_deadline()
    check_deadline()


@pytest.mark.parametrize("inner", [60, None])
def test_an_inner_limit_does_not_extend_an_outer_one(clock, inner):
    with deadline_after(1), deadline_after(inner):
        clock.seconds = 2
        with pytest.raises(DeadlineExceeded):
            check_deadline()


def test_work_continues_after_an_inner_limit(clock):
    with deadline_after(60):
        with pytest.raises(DeadlineExceeded), deadline_after(0):
            check_deadline()
        check_deadline()


def test_a_limit_does_not_reach_another_thread(clock):
    passed = []
    with deadline_after(0):
        thread = threading.Thread(target=lambda: passed.append(check_deadline()))
        thread.start()
        thread.join()
    assert passed == [None]


def test_a_loop_with_deadline_checks_gets_every_item_until_the_time_is_up(clock):
    items = range(3 * ITEMS_PER_CHECK + 1)
    seen = []

    def work():
        for item in with_deadline_checks(items):
            seen.append(item)
            clock.seconds = 2

    with deadline_after(1):
        assert list(with_deadline_checks(items)) == list(items)
        with pytest.raises(DeadlineExceeded):
            work()
    assert len(seen) == ITEMS_PER_CHECK
