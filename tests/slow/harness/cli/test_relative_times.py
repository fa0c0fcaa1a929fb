"""Reports count from the first event, wherever a history's clock starts."""

import json

import pytest

from splitbrain.formats.reader import LONG, read_history
from splitbrain.harness.cli import main
from splitbrain.history import Header, History
from splitbrain.history.op import Op

NOW_NS = 1_700_000_000 * 10**9


@pytest.mark.parametrize("start_s", [1_700_000_000, 500_000, 5, 0])
def test_a_history_lasts_from_its_first_event_to_its_last(start_s, tmp_path, capsys):
    events = [
        {"time": time_s * 10**9, "process": 0, "type": kind, "f": "write", "value": 1}
        for time_s, kind in ((start_s, "invoke"), (start_s + 2, "ok"))
    ]
    path = tmp_path / "history.json"
    page = tmp_path / "page.html"
    path.write_text(json.dumps(events))
    assert main(["check", str(path), "--html", str(page)]) == 0
    assert ", 2.0 s" in capsys.readouterr().out
    assert " in 2.0 s" in page.read_text()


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


def test_a_run_keeps_the_times_that_its_logs_refer_to():
    history = History(Header(splitbrain=1, plan="digest"), [Op(0, 7, process=0, f="read")])
    assert history.with_relative_times().last_ns == 7


@pytest.mark.parametrize("options", [[], ["--memory", "1"]])
def test_a_long_history_counts_from_its_first_event_too(options, tmp_path, capsys):
    calls = [("write", number // 100, number) for number in range(3000)] + [("read", 29, 2998)]
    events = [
        {"f": f, "key": key, "value": value, "type": kind} for f, key, value in calls for kind in ("invoke", "ok")
    ]
    path = tmp_path / "history.jsonl"
    lines = [json.dumps({"index": i, "time": 10**14 + i, "process": 0, **event}) for i, event in enumerate(events)]
    path.write_text("\n".join(lines) + "\n")
    assert path.stat().st_size >= LONG
    assert main(["check", str(path), "--json", *options]) == 1
    result = json.loads(capsys.readouterr().out)
    assert result["duration_ns"] == 6001
    assert [step["time_ns"] for step in result["counterexample"]["moments"]] == [5996, 5998, 6000]
    assert read_history(path).with_relative_times().events[-1].time == 6001
