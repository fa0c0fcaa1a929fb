"""`--stop-on-violation` on whole runs: the main phase ends, heal and final reads happen, and the verdict says where."""

import json

import pytest

from splitbrain.harness.cli import main

BUGS = {"linearizability": "cas-outside-log", "read-your-writes": "token-ignored"}


def run(tmp_path, capsys, *words, guaranteed="linearizability"):
    options = ["--bug", BUGS[guaranteed], "--check", f"{guaranteed},durability"] if guaranteed else []
    options += ["--seed", "3", "--nemesis", "none", "--stop-on-violation", "--json", "--store", str(tmp_path)]
    return main(["run", *options, *words]), json.loads(capsys.readouterr().out)


@pytest.mark.parametrize(("workload", "guarantee"), [("session", "read-your-writes"), ("register", "linearizability")])
def test_a_buggy_system_is_stopped_at_its_first_violation(tmp_path, capsys, workload, guarantee):
    code, result = run(tmp_path, capsys, "--workload", workload, guaranteed=guarantee)
    assert code == 1
    assert result["outcome"] == "violation"
    assert result["truncated"].startswith("The run was stopped ")
    assert result["truncated"].endswith(f": {guarantee} was violated.")
    assert result["duration_ns"] < 10e9
    assert "--stop-on-violation" in result["repeat"]
    answers = {}
    for verdict in result["verdicts"]:
        for part in (verdict, *verdict.get("parts", ())):
            answers[part["checker"]] = part["answer"]
    assert answers[guarantee] == "invalid"
    assert answers["durability"] == "valid"


def test_an_anomaly_that_the_settings_allow_does_not_stop_a_run(tmp_path, capsys):
    _, result = run(tmp_path, capsys, "--read", "follower", "--time-limit", "3", guaranteed="")
    assert [finding["guaranteed"] for finding in result["findings"]] == [False]
    assert result["truncated"] == ""


def test_a_system_that_satisfies_its_guarantee_runs_to_the_end(tmp_path, capsys):
    words = ["--on", "sim", "--seed", "3", "--time-limit", "3", "--nemesis", "none", "--json", "--store", str(tmp_path)]
    assert main(["run", "--stop-on-violation", *words]) == 0
    assert json.loads(capsys.readouterr().out)["truncated"] == ""


def test_a_workload_that_is_checked_afterwards_only_is_rejected(tmp_path, capsys):
    assert main(["run", "--workload", "lock", "--stop-on-violation", "--store", str(tmp_path)]) == 254
    assert "leave out --stop-on-violation" in capsys.readouterr().err


def test_a_seed_stops_at_the_same_event_every_time(tmp_path, capsys):
    _, first = run(tmp_path, capsys, "--workload", "register")
    _, second = run(tmp_path, capsys, "--workload", "register")
    assert first["truncated"] == second["truncated"]
    assert first["counts"] == second["counts"]
