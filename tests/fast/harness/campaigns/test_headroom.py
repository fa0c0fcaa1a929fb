"""Real runs execute concurrently while the machine has idle cores and free memory, and only then."""

import pytest

from splitbrain.base.load import Load
from splitbrain.harness.campaigns import headroom
from splitbrain.harness.campaigns.headroom import Headroom, JobRange

PLENTY = 16 << 30


def count_jobs(monkeypatch, busy_shares, *, available_bytes=PLENTY, starting=0, do_runs_end=True):
    """Return the number of jobs after each ten seconds, in which the cores had these utilizations."""
    now_s = 0
    load = Load(idle_ticks=0, all_ticks=0, available_bytes=available_bytes)
    monkeypatch.setattr(headroom.clock, "monotonic_ns", lambda: now_s * 10**9)
    monkeypatch.setattr(headroom, "read_load", lambda: load)
    room = Headroom(JobRange(minimum=1, maximum=3))
    running = 1
    counts = []
    for share in busy_shares:
        now_s += 10
        load = Load(load.idle_ticks + round(1000 * (1 - share)), load.all_ticks + 1000, available_bytes)
        counts.append(room.count_jobs(running, starting))
        running = counts[-1] if do_runs_end else max(running, counts[-1])
        assert room.count_jobs(running, starting) == counts[-1], "asking twice changes nothing"
    return counts


@pytest.mark.parametrize(
    ("busy_shares", "expected"),
    [
        pytest.param([0.1, 0.2, 0.3, 0.3], [2, 3, 3, 3], id="an idle machine"),
        pytest.param([1.0, 1.0], [1, 1], id="a busy machine"),
        pytest.param([0.4, 0.95, 0.95], [2, 2, 2], id="two fit"),
        pytest.param([0.1, 0.1, 1.0, 1.0, 1.0], [2, 3, 3, 2, 1], id="other work begins"),
        pytest.param([0.1, 1.0, 0.95, 1.0], [2, 2, 2, 2], id="runs start and end"),
    ],
)
def test_the_number_of_runs_follows_the_load(busy_shares, expected, monkeypatch):
    assert count_jobs(monkeypatch, busy_shares) == expected


def test_overload_drops_only_one_run_until_that_has_ended(monkeypatch):
    assert count_jobs(monkeypatch, [0.1, 0.1, 1.0, 1.0, 1.0], do_runs_end=False) == [2, 3, 3, 2, 2]


def test_no_further_run_begins_without_memory_or_while_another_is_starting(monkeypatch):
    assert count_jobs(monkeypatch, [0.1, 0.1], available_bytes=2 << 30) == [1, 1]
    assert count_jobs(monkeypatch, [0.1, 0.1], starting=1) == [1, 1]
