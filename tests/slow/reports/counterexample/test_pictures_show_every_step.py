"""Both pictures of a counterexample show every numbered step, for all recorded violations."""

import json
import random
import re

import msgspec

from splitbrain.harness.cli import main
from splitbrain.harness.publishing.counterexamples import build_run_counterexample
from splitbrain.reports.counterexample import Counterexample, picture
from splitbrain.reports.html import picture as html_picture
from tests.support import ROOT
from tests.support.recorded_runs import analyze, copy_recording, read_table


def assert_shows_every_step(counterexample):
    steps = counterexample.moments
    numbers = [str(step.number) for step in steps]
    operations = counterexample.operations
    assert {each.moment for each in operations} == {step.number for step in steps if step.form == "operation"}
    for width in (40, 60, 100):
        ruler, *rows = (line.plain for line in picture.draw_counterexample(counterexample, width))
        assert max(map(len, [ruler, *rows])) <= width
        assert re.findall(r"\d", re.sub(r" [\d.,]+ (?:[nµm]?s|min)\b", "", ruler)) == numbers
        for client in {each.client for each in operations}:
            own = [each for each in operations if each.client == client]
            text = "".join(row for row in rows if row.split()[0] == client)
            assert len(re.findall("[├│]", text)) == len(own)
            assert all((each.name or each.text)[:3] in text for each in own)
        if any(step.form == "fault" for step in steps):
            assert any(glyph.unicode in row for glyph in picture.FAULT_GLYPHS.values() for row in rows)

    svg = "".join(html_picture.draw_counterexample(counterexample).parts)
    assert len(set(re.findall(r'<circle cx="([^"]+)"', svg))) == len(steps)
    for css_class in ("op", "say"):
        drawn = re.findall(rf'class="{css_class}\b[^"]*" data-n="(\d+)"', svg)
        assert sorted(map(int, drawn)) == sorted(each.moment for each in operations)


def assert_all_show_every_step(counterexamples, count_min):
    with_steps = [each for each in counterexamples if len(each.moments) > 1]
    assert len(with_steps) >= count_min
    for counterexample in with_steps:
        assert_shows_every_step(counterexample)


def check_files(paths, capsys):
    main(["check", "--json", *map(str, paths)])
    results = map(json.loads, capsys.readouterr().out.splitlines())
    return [msgspec.convert(each["counterexample"], Counterexample) for each in results if each["exit_code"] == 1]


def test_the_pictures_of_recorded_runs_show_every_step(tmp_path):
    runs = [copy_recording(name, tmp_path / name) for name, cells in read_table().items() if "violation" in cells]
    assert_all_show_every_step([build_run_counterexample(run, analyze(run)) for run in runs], 15)


def test_the_pictures_of_the_example_histories_show_every_step(capsys):
    assert_all_show_every_step(check_files(sorted((ROOT / "examples/histories").rglob("*.jsonl")), capsys), 20)


def test_the_pictures_of_random_histories_with_coarse_clocks_show_every_step(tmp_path, capsys):
    for seed in range(80):
        rng = random.Random(seed)
        tick_ns = 10**6 if seed % 10 else 0
        events = []
        pending = {}
        for index in range(30):
            process = rng.randrange(5)
            if process in pending:
                event = {**pending.pop(process), "type": "ok"}
            else:
                value = rng.choice([1, 2, "a rather long value of a register"])
                event = pending[process] = {"f": "write" if index < 8 else "read", "value": value, "type": "invoke"}
            events.append({**event, "process": process, "index": index, "time": index // 3 * tick_ns})
        (tmp_path / f"{seed}.json").write_text(json.dumps(events))
    assert_all_show_every_step(check_files(sorted(tmp_path.glob("*.json")), capsys), 40)
