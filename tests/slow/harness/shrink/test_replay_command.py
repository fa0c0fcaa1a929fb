"""`splitbrain replay` gives the same bytes in another process, or reports the difference."""

import json
import subprocess
import sys

import pytest

from splitbrain.archive.store import open_run
from splitbrain.formats.files import read_content
from splitbrain.harness.cli import main

RUN = (
    "run --seed 6 --nodes 3 --time-limit 1 --quiet-period 0.3 --nemesis kill --interval 0.3 --fault-duration 0.2 --json"
)


@pytest.fixture
def run(tmp_path):
    main([*RUN.split(), "--store", str(tmp_path)])
    return open_run(tmp_path / "latest")


def test_a_run_is_the_same_in_another_process(run):
    command = [sys.executable, "-c", "import sys; from splitbrain.harness.cli import main; sys.exit(main())"]
    done = subprocess.run([*command, "replay", str(run.path), "--json"], capture_output=True, timeout=300, check=True)
    report = json.loads(done.stdout)
    assert report["same"]
    assert report["first_difference"] == ""
    assert all(pair["stored"] == pair["again"] != "" for pair in report["digests"].values())


def test_a_replay_that_differs_names_the_first_different_line(run, capsys):
    lines = read_content(run.history_path).splitlines(keepends=True)
    lines[5] = lines[5].replace(b'"f":"', b'"f":"x')
    run.history_path.write_bytes(b"".join(lines))
    assert main(["replay", str(run.path)]) == 255
    output = capsys.readouterr().out
    assert "NOT the same run" in output
    assert "line 6: stored" in output
    assert "≠ history" in output
    assert "= verdict" in output


def test_the_trace_is_written_as_text_and_for_perfetto(run, tmp_path, capsys):
    assert main(["replay", str(run.path), "--trace", "text", str(tmp_path / "t.txt")]) == 0
    text = (tmp_path / "t.txt").read_text()
    assert "p0 reads" in text
    assert "The log of n1:" in text
    assert " is killed." in text
    sent = [line for line in text.splitlines() if " send " in line and "#" in line]
    assert len(sent) > 200
    assert any("append?" in line and " deliver " in line for line in text.splitlines())
    assert any("disk     sync log-" in line for line in text.splitlines())
    assert main(["replay", str(run.path), "--trace", "chrome", str(tmp_path / "t.json")]) == 0
    trace = json.loads((tmp_path / "t.json").read_text())["traceEvents"]
    begun = [event["id"] for event in trace if event["ph"] == "b" and event["cat"] == "operation"]
    ended = [event["id"] for event in trace if event["ph"] == "e" and event["cat"] == "operation"]
    assert sorted(begun) == sorted(ended)
    assert len(begun) > 50
    assert all({"ph", "pid", "tid", "name"} <= event.keys() for event in trace)
    assert all(event["ts"] >= 0 for event in trace if event["ph"] != "M")
    begins = [event["id"] for event in trace if event["ph"] == "s"]  # the two ends of a message's arrow
    ends = [event["id"] for event in trace if event["ph"] == "f"]
    assert len(begins) == len(set(begins)) > 200
    assert set(begins) == set(ends)
    assert len([event for event in trace if event["ph"] == "X" and event["cat"] == "send"]) == len(sent)
    assert any(event["ph"] == "i" and "leader of generation" in event["name"] for event in trace)
    assert main(["replay", str(run.path), "--trace", "video", "x"]) == 254
    assert "text or chrome" in capsys.readouterr().err
