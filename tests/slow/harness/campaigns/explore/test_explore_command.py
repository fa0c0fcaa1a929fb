"""`splitbrain hunt` on the store: equal arguments, equal findings; failures are kept; every use of a disk is hit."""

import json
import re

import pytest

from splitbrain.harness.archive.store import open_run
from splitbrain.harness.campaigns.explore.boundaries import describe, find_boundaries, of_faults, single_faults
from splitbrain.harness.campaigns.explore.trial import HuntCase
from splitbrain.harness.cli import main
from splitbrain.harness.runs.resolve import resolve
from splitbrain.harness.testing import run_plan
from tests.support.campaigns import make_here

SHORT = "--nodes 3 --time-limit 0.8 --quiet-period 0.4 -c 3 --rate 80 --heartbeat-ms 20 --election-timeout-ms 100"
BUGGY = f"hunt {SHORT} --wait-ms 300 --bug read-without-confirmation --nemesis partition --seeds 0..7 --json"


def explore(words, store, capsys):
    code = main([*words.split(), "--store", str(store)])
    return code, json.loads(capsys.readouterr().out)


def deterministic_fields(report):
    return {name: value for name, value in report.items() if name not in ("seconds", "processor_seconds", "kept")}


def test_failures_are_found_grouped_and_kept_whatever_the_number_of_jobs(tmp_path, capsys):
    code, serial = explore(f"{BUGGY} --jobs 1", tmp_path / "1", capsys)
    assert code == 1 and serial["runs"] == 8 and serial["compared_twice"] == 1 and serial["odd"] == []
    assert sum(serial["outcomes"].values()) == 8 and serial["outcomes"]["violation"] == serial["failures"] == len(
        serial["kept"]
    )
    assert {group["guarantee"] for group in serial["groups"]} <= {"linearizability", "durability"}
    low, high = serial["failure_rate_interval"]
    assert low < serial["failures"] / 8 < high
    for kept in serial["kept"]:
        run = open_run(kept["run"] and (tmp_path / "1").joinpath(kept["run"]))
        assert run.result().outcome == "violation"
        assert run_plan(run.plan()).anomalies()
    _, parallel = explore(f"{BUGGY} --jobs 2", tmp_path / "2", capsys)
    assert deterministic_fields(parallel) == deterministic_fields(serial)


def test_single_faults_hit_every_use_of_every_disk(tmp_path, capsys):
    words = SHORT.replace("--time-limit 0.8", "--time-limit 0.06")
    plan = resolve({"nodes": 3, "time_limit_s": 0.06, "rate": 80.0, "concurrency": 3}).plan
    assert {boundary.event for boundary in find_boundaries(plan)} >= {"append", "sync", "send", "sent"}
    command = f"hunt {words} --nemesis power --single-faults --seed 3 --json --store {tmp_path}"
    code = main([*command.split(), "--seeds", "0..5"])
    captured = capsys.readouterr()
    report = json.loads(captured.out)
    assert code == 0 and report["runs"] == 6 and report["failures"] == 0
    assert {kind for kind, _, _ in report["circumstances"]} == {"power"}
    assert re.search(
        r"^\d+ uses of disks, \d+ messages, power: 6 of \d+ single faults, 0 pairs$", captured.err, re.MULTILINE
    )


def test_an_exploration_in_which_nothing_was_tested_does_not_pass(tmp_path, capsys):
    """All nodes are down from the beginning to the end."""
    words = f"hunt {SHORT} --seeds 0..1 --json --store {tmp_path}"
    plan = tmp_path / "plan.toml"
    plan.write_text("[[faults]]\nkind = 'kill'\nat_s = 0.001\ntarget = 'all'\n")
    assert main([*words.split(), str(plan)]) == 2
    assert json.loads(capsys.readouterr().out)["outcomes"] == {"untested": 2}


def test_pairs_of_faults_fill_the_remaining_runs_with_any_number_of_jobs(tmp_path, capsys):
    words = f"hunt {SHORT.replace('--time-limit 0.8', '--time-limit 0.01')} --nemesis kill --single-faults --seed 3"
    reports = []
    for jobs in ("1", "2"):
        code = main([*words.split(), "--seeds", "0..51", "--jobs", jobs, "--json", "--store", str(tmp_path / jobs)])
        captured = capsys.readouterr()
        singles, pairs = map(int, re.search(r"(\d+) of \1 single faults, (\d+) pairs", captured.err).groups())
        report = json.loads(captured.out)
        assert (
            code == 0 and singles + pairs == report["runs"] == 52 and report["templates"]["pair"]["runs"] == pairs > 0
        )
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
    for fault in single_faults(find_boundaries(plan), ("kill",), 0.2):
        kills[describe((fault,))].append(fault)

    def breaks(fault):
        return make_here(HuntCase(name="store", plan=of_faults(plan, fault))).outcome == "violation"

    assert len(kills["kill at the disk"]) > 30 and not any(map(breaks, kills["kill at the disk"]))
    assert any(map(breaks, kills["kill at a message"]))


def test_planted_bugs_are_found_by_exploring_and_the_correct_store_shows_none(tmp_path, capsys):
    words = "hunt --bugs read-without-confirmation --seeds 1..6 --json"
    code = main([*words.split(), "--store", str(tmp_path)])
    bug, control = json.loads(capsys.readouterr().out)
    assert code == 0 and (bug["bug"], control["bug"]) == ("read-without-confirmation", "")
    assert 1 <= bug["seeds"] <= 6 and bug["anomaly"] and bug["template"] and control["seeds"] is None
    assert control["runs"] == 6 and control["failures"] == 0


@pytest.mark.parametrize(
    ("words", "message"),
    [
        ("--seeds 5..2", "must be A..B"),
        ("--budget soon", "such as 30, 500ms"),
        ("--executor ftp://x", "must be dask://HOST:PORT"),
        ("--shard 4/3", "must be K/N"),
        ("--runs 3", "does not take --runs"),
        ("--on docker", "works in the simulation only"),
        ("--nemsis kill", "--nemesis"),
        ("--bugs no-fancing", "Did you mean 'no-fencing'"),
        ("--bugs no-fencing --nodes 3", "leave out '--nodes'"),
    ],
)
def test_bad_arguments_get_one_sentence(words, message, tmp_path, capsys):
    assert main(["hunt", *words.split(), "--store", str(tmp_path)]) == 254
    error = capsys.readouterr().err
    assert message in error and "Traceback" not in error
