"""What the live panel costs for each event."""

from __future__ import annotations

import io
import time

from rich.console import Console

from splitbrain.plan import Plan
from splitbrain.reports.terminal.live import LivePanel
from tests.support.synthetic_runs import SECOND, busy_history

PLAN = Plan(seed=7, nemesis=("partition", "kill"))


class FakeClock:
    """The run's clock, which only the test moves."""

    def __init__(self) -> None:
        self.now_ns = 5 * SECOND

    def __call__(self) -> int:
        return self.now_ns


EVENT_US_MAX = 40  # about 1 µs on an idle core; the bound is for a machine that is busy with other tests


def test_an_event_has_negligible_cost() -> None:
    clock = FakeClock()
    events = list(busy_history(20_000).events)
    panel = LivePanel(
        PLAN,
        clock,
        quiet=True,
        console=Console(file=io.StringIO(), width=110, height=40, force_terminal=False, highlight=False),
    )
    began_ns = time.thread_time_ns()
    for op in events:
        panel.event(op)
    ns_per_event = (time.thread_time_ns() - began_ns) / len(events)
    assert ns_per_event < EVENT_US_MAX * 1000
