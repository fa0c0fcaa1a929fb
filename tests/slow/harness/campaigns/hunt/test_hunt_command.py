"""`splitbrain hunt` on the store: equal arguments, equal findings; failures are kept."""

import json
from pathlib import Path

import pytest

from splitbrain import run_plan
from splitbrain.archive.store import open_run
from splitbrain.harness.cli import main

SHORT = "--nodes 3 --run-time 0.8 --quiet-period 0.4 -c 3 --rate 80 --heartbeat-ms 20 --election-timeout-ms 100"
BUGGY = f"hunt {SHORT} --wait-ms 300 --bug read-without-confirmation --nemesis partition"
BUGGY += " -w register --run-time 2 --seed 1 --runs 8 --json"


def hunt(words, store, capsys):
    code = main([*words.split(), "--store", str(store)])
    return code, json.loads(capsys.readouterr().out)


def deterministic_fields(report):
    findings = []
    for finding in report["findings"]:
        findings.append((finding["anomaly"], finding["run_number"], finding["runs"], finding["sentence"]))
    return findings, report["outcomes"], report["operations"], report["rows"], report["learned"]


@pytest.mark.extended
def test_findings_are_grouped_and_kept_whatever_the_number_of_jobs(tmp_path, capsys):
    code, serial = hunt(f"{BUGGY} --keep-going --no-shrink --jobs 1", tmp_path / "1", capsys)
    assert code == 1
    assert serial["runs"] == 8
    assert serial["repeated"] == 1
    assert 0 < serial["first_finding_s"] <= serial["seconds"]
    for finding in serial["findings"]:
        run = open_run(Path(finding["run"]))
        assert finding["anomaly"] in {anomaly.name for anomaly in run_plan(run.plan()).anomalies()}
    _, parallel = hunt(f"{BUGGY} --keep-going --no-shrink --jobs 2", tmp_path / "2", capsys)
    assert deterministic_fields(parallel) == deterministic_fields(serial)


def test_a_hunt_ends_with_its_finding_on_one_screen_under_one_verdict(tmp_path, capsys, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("COLUMNS", "80")
    words = "hunt --nodes 3 --bug ack-before-fsync --seed 1 --nemesis power --no-shrink --jobs 1 --store store"
    assert main(words.split()) == 1
    before, ending = capsys.readouterr().out.split("VIOLATION ✗")
    assert "lose power" not in before
    assert "lose power" in ending
    assert " found in run " in ending
    assert sum(1 + len(line) // 81 for line in ending.splitlines()) < 24


@pytest.mark.extended
def test_a_finding_is_shrunk_to_a_plan_that_run_accepts(tmp_path, capsys):
    words = f"hunt {SHORT} --bug increment-outside-log -w counter --seed 1 --runs 20 --jobs 1 --json"
    code, report = hunt(words, tmp_path, capsys)
    finding = report["findings"][0]
    assert code == 1
    assert finding["plan"] == f"{finding['reduced']}/shrunk.toml"
    assert "Open the shrunk run" in Path(report["page"]).read_text()
    assert main(["run", finding["plan"], "--store", str(tmp_path)]) == 1


def test_a_hunt_in_which_nothing_was_tested_does_not_pass(tmp_path, capsys):
    """All nodes are down from the beginning to the end."""
    words = f"hunt {SHORT} --runs 2 --json --store {tmp_path}"
    plan = tmp_path / "plan.toml"
    plan.write_text("[[faults]]\nkind = 'kill'\nat_s = 0.001\ntarget = 'all'\n")
    assert main([*words.split(), str(plan)]) == 2
    assert json.loads(capsys.readouterr().out)["outcomes"] == {"untested": 2}


@pytest.mark.parametrize(
    ("words", "message"),
    [
        ("--runs 0", "--runs"),
        ("--time-limit soon", "such as 30, 500ms"),
        ("--executor ftp://x", "must be dask://HOST:PORT"),
        ("--shard 4/3", "must be K/N"),
        ("--nemsis kill", "--nemesis"),
    ],
)
def test_bad_arguments_get_a_one_line_error(words, message, tmp_path, capsys):
    assert main(["hunt", *words.split(), "--store", str(tmp_path)]) == 254
    error = capsys.readouterr().err
    assert message in error
    assert "Traceback" not in error
