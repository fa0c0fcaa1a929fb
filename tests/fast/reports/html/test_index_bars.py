"""The bars of nightly runs in the index of a store."""

from msgspec.structs import replace

from splitbrain.archive.record import Record, RecordedAnomaly, RunConfiguration
from splitbrain.reports.html.index_page import CELL_HEIGHT, _measure_bar


def test_a_bar_shows_the_share_of_failures_among_the_runs_with_a_verdict():
    configuration = RunConfiguration("store", "register", "sim")
    valid = Record(run="1", at="2026-12-18T02:00:00+00:00", configuration=configuration, outcome="valid")
    failed = replace(valid, outcome="violation", findings=(RecordedAnomaly("lost-write", "Lost write"),))
    untested = replace(valid, outcome="untested", decided=0)
    assert _measure_bar("new", [valid, failed, untested, untested]) == round(CELL_HEIGHT / 2)
