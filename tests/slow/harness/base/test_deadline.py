"""`call_within` interrupts a computation at its deadline, on any thread, and never after it has returned.

These tests start a process, open a socket or take long; the others are in tests/fast.
"""

import time

import pytest

from splitbrain.harness.base.deadline import TimeIsUp, call_within


@pytest.mark.real_time
def test_sleeping_counts_against_a_wall_clock_deadline():
    with pytest.raises(TimeIsUp):
        call_within(0.05, lambda: [time.sleep(0.1) for _ in range(100)])
