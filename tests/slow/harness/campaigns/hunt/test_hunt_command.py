"""`splitbrain hunt` on the store: equal arguments, equal findings; failures are kept; every use of a disk is hit."""

import json
import re
from pathlib import Path

import pytest

from splitbrain import run_plan
from splitbrain.archive.store import open_run
from splitbrain.harness.campaigns.hunt.rounds import Round
from splitbrain.harness.campaigns.hunt.single_faults import (
    describe_faults,
    find_injection_points,
    list_single_faults,
    with_overlapping_faults,
)
from splitbrain.harness.cli import main
from splitbrain.harness.runs.resolve import resolve
from tests.support.campaigns import make_here

SHORT = "--nodes 3 --round-time 0.8 --quiet-period 0.4 -c 3 --rate 80 --heartbeat-ms 20 --election-timeout-ms 100"
BUGGY = f"hunt {SHORT} --wait-ms 300 --bug read-without-confirmation --nemesis partition"
BUGGY += " --round-time 2 --seed 1 --rounds 8 --json"


def hunt(words, store, capsys):
    code = main([*words.split(), "--store", str(store)])
    return code, json.loads(capsys.readouterr().out)


def deterministic_fields(report):
    findings = []
    for finding in report["findings"]:
        findings.append((finding["anomaly"], finding["round"], finding["rounds"], finding["sentence"]))
    return findings, report["outcomes"], report["operations"], report["rows"], report["learned"]


def test_findings_are_grouped_and_kept_whatever_the_number_of_jobs(tmp_path, capsys):
    code, serial = hunt(f"{BUGGY} --keep-going --no-shrink --jobs 1", tmp_path / "1", capsys)
    assert code == 1
    assert serial["rounds"] == 8
    assert serial["repeated"] == 1
    assert 0 < serial["first_finding_s"] <= serial["seconds"]
    for finding in serial["findings"]:
        run = open_run(Path(finding["run"]))
        assert finding["anomaly"] in {anomaly.name for anomaly in run_plan(run.plan()).anomalies()}
    _, parallel = hunt(f"{BUGGY} --keep-going --no-shrink --jobs 2", tmp_path / "2", capsys)
    assert deterministic_fields(parallel) == deterministic_fields(serial)


def test_a_finding_is_reduced_to_a_plan_that_run_takes(tmp_path, capsys):
    words = f"hunt {SHORT} --bug increment-outside-log -w counter --seed 1 --rounds 20 --jobs 1 --json"
    code, report = hunt(words, tmp_path, capsys)
    finding = report["findings"][0]
    assert code == 1
    assert finding["plan"] == f"{finding['reduced']}/plan.json"
    assert "Open the reduced run" in Path(report["page"]).read_text()
    assert main(["run", finding["plan"], "--store", str(tmp_path)]) == 1


def test_single_faults_hit_every_use_of_every_disk(tmp_path, capsys):
    words = SHORT.replace("--round-time 0.8", "--round-time 0.5")
    plan = resolve({"nodes": 3, "time_limit_s": 0.5, "rate": 80.0, "concurrency": 3}).plan
    assert {point.event for point in find_injection_points(plan)} >= {"append", "sync", "send", "sent"}
    command = f"hunt {words} --nemesis power --single-faults --seed 3 --json --store {tmp_path}"
    code = main([*command.split(), "--rounds", "6"])
    captured = capsys.readouterr()
    report = json.loads(captured.out)
    assert code == 0
    assert report["rounds"] == 6
    assert report["findings"] == []
    assert {row["name"].split()[0] for row in report["rows"] if row["total"]["rounds"]} == {"power"}
    assert re.search(
        r"^\d+ disk accesses, \d+ messages, power: 6 of \d+ single faults, 0 pairs$", captured.err, re.MULTILINE
    )


def test_a_hunt_in_which_nothing_was_tested_does_not_pass(tmp_path, capsys):
    """All nodes are down from the beginning to the end."""
    words = f"hunt {SHORT} --rounds 2 --json --store {tmp_path}"
    plan = tmp_path / "plan.toml"
    plan.write_text("[[faults]]\nkind = 'kill'\nat_s = 0.001\ntarget = 'all'\n")
    assert main([*words.split(), str(plan)]) == 2
    assert json.loads(capsys.readouterr().out)["outcomes"] == {"untested": 2}


def test_pairs_of_faults_fill_the_remaining_runs_with_any_number_of_jobs(tmp_path, capsys):
    words = f"hunt {SHORT.replace('--round-time 0.8', '--round-time 0.01')} --nemesis kill --single-faults --seed 3"
    reports = []
    for jobs in ("1", "2"):
        code = main([*words.split(), "--rounds", "22", "--jobs", jobs, "--json", "--store", str(tmp_path / jobs)])
        captured = capsys.readouterr()
        singles, pairs = map(int, re.search(r"(\d+) of \1 single faults, (\d+) pairs", captured.err).groups())
        report = json.loads(captured.out)
        assert code == 0, "the warm-up gives even a round of 10 ms enough successes"
        assert singles + pairs == report["rounds"] == 22
        assert {row["name"]: row["drawn"] for row in report["rows"]}["pair"] == pairs > 0
        reports.append(deterministic_fields(report))
    assert reports[0] == reports[1]


def test_a_bug_that_no_crash_at_a_disk_shows_is_found_by_one_at_a_message():
    options = {"heartbeat_ms": 20, "election_timeout_ms": 100, "wait_ms": 300, "read": "session"}
    plan = resolve(
        {
            "workload": "session",
            "nodes": 3,
            "concurrency": 6,
            "rate": 120.0,
            "time_limit_s": 0.2,  # in which the sessions write often enough
            "quiet_s": 0.4,
            "seed": 1,
            "options": {**options, "bug": "divergent-tail-kept"},
        }
    ).plan
    kills = {"kill at the disk": [], "kill at a message": []}
    for fault in list_single_faults(find_injection_points(plan), ("kill",), 0.2):
        kills[describe_faults((fault,))].append(fault)

    def breaks(fault):
        return make_here(Round(name="store", plan=with_overlapping_faults(plan, fault))).outcome == "violation"

    assert len(kills["kill at the disk"]) > 30
    assert not any(map(breaks, kills["kill at the disk"]))
    assert any(map(breaks, kills["kill at a message"]))


@pytest.mark.parametrize(
    ("words", "message"),
    [
        ("--rounds 0", "--rounds"),
        ("--time-limit soon", "such as 30, 500ms"),
        ("--executor ftp://x", "must be dask://HOST:PORT"),
        ("--shard 4/3", "must be K/N"),
        ("--runs 3", "does not take --runs"),
        ("--on local --nemesis kill --single-faults", "impossible on local"),
        ("--nemsis kill", "--nemesis"),
    ],
)
def test_bad_arguments_get_one_sentence(words, message, tmp_path, capsys):
    assert main(["hunt", *words.split(), "--store", str(tmp_path)]) == 254
    error = capsys.readouterr().err
    assert message in error
    assert "Traceback" not in error
