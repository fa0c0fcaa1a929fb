"""Reports count from the first event if a history's times count from 1970."""

import json

import pytest

from splitbrain.harness.cli import main
from splitbrain.history import Header, History
from splitbrain.history.op import Op

NOW_NS = 1_700_000_000 * 10**9


@pytest.mark.parametrize(("start_s", "length"), [(1_700_000_000, "2.0 s"), (5, "7.0 s")])
def test_only_times_since_1970_are_shifted(start_s, length, tmp_path, capsys):
    events = [
        {"time": time_s * 10**9, "process": 0, "type": kind, "f": "write", "value": 1}
        for time_s, kind in ((start_s, "invoke"), (start_s + 2, "ok"))
    ]
    path = tmp_path / "history.json"
    page = tmp_path / "page.html"
    path.write_text(json.dumps(events))
    assert main(["check", str(path), "--html", str(page)]) == 0
    assert length in capsys.readouterr().out
    assert f" in {length}" in page.read_text()


@pytest.mark.parametrize(
    ("times", "expected"),
    [
        ([NOW_NS, NOW_NS + 5, None], [0, 5, None]),
        ([-5 * NOW_NS, NOW_NS], [-5 * NOW_NS, NOW_NS]),  # their difference does not fit in 64 bits
    ],
)
def test_missing_times_are_skipped_and_mixed_clocks_are_kept(times, expected):
    events = [Op(index, time, process=index, f="read") for index, time in enumerate(times)]
    assert [op.time for op in History(Header(), events).with_relative_times().events] == expected
