"""The viewer's timeline of clients."""

import numpy as np

from splitbrain.history import Header, History
from splitbrain.history.op import Op
from splitbrain.reports.counterexample import CounterexampleSources, build_counterexample
from splitbrain.reports.counterexample.picture import Axis
from splitbrain.reports.viewer.loaded import LoadedRun
from splitbrain.reports.viewer.timeline import draw_clients
from tests.support.synthetic_runs import MS, result_of


def test_exactly_the_operations_that_overlap_the_window_are_drawn():
    spans_ms = [(0, 10), (20, 50), (30, 90), (55, 70), (80, 100)]
    moments = [(start, process, "invoke") for process, (start, _) in enumerate(spans_ms)]
    moments += [(stop, process, "ok") for process, (_, stop) in enumerate(spans_ms)]
    events = [
        Op(index=index, time=time_ms * MS, process=process, type=step, f="read")
        for index, (time_ms, process, step) in enumerate(sorted(moments))
    ]
    history = History(Header(model="register"), events)
    result = result_of(history, [])
    run = LoadedRun(result, build_counterexample(result, CounterexampleSources(history)), history, [])
    axis = Axis(times=(40 * MS, 60 * MS), columns=(0, 20))
    *lines, _legend = draw_clients(run, axis, np.arange(5), selected=2, limit=5)
    assert [line.plain.split() for line in lines] == [["p1", "─" * 11], ["p2", "█" * 21], ["p3", "─" * 6]]
