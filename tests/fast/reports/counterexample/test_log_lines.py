"""Every line of a log reaches the report, with or without a timestamp."""

from datetime import UTC, datetime

from splitbrain.reports.counterexample.logs import UNTIMED, Origin, index_logs, read_lines

ORIGIN = Origin(clock_ns=0, wall_ns=int(datetime(2026, 12, 30, 13, tzinfo=UTC).timestamp()) * 10**9)


def read(tmp_path, text, origin=ORIGIN):
    (tmp_path / "n1").mkdir()
    (tmp_path / "n1/server.log").write_text(text)
    return [(line.time_ns / 1e9, line.kind) for line in read_lines(index_logs(tmp_path, origin), [], about_ns=0)]


def test_a_line_without_a_time_gets_that_of_the_line_before(tmp_path):
    text = "banner\n1:M 30 Dec 2026 13:00:02.500 # failed\n  at main\n"
    assert read(tmp_path, text) == [(0, UNTIMED), (2.5, ""), (2.5, "")]


def test_the_log_of_a_machine_with_an_unknown_clock_is_shown_without_times(tmp_path):
    assert read(tmp_path, "2026-12-30 13:00:02 up\n", origin=None) == [(0, UNTIMED)]
