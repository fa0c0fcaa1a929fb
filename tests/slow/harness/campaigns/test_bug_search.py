"""Planted bugs are found on the simulated environment, and nothing is found where none is planted.

A few here, by the first seeds that show them; all of them, and more of the correct store, under the mark `torture`.
"""

import json

import msgspec
import pytest

from splitbrain.harness.campaigns import planted_bugs
from splitbrain.harness.campaigns.runner import run_campaign
from splitbrain.harness.cli import main
from splitbrain.harness.testing import run_plan
from splitbrain.system_under_test.leader_follower.bugs import BUGS, SETTINGS
from tests.support.campaigns import make_here, workers_here
from tests.support.torture import many

PLANTED = planted_bugs.load()
QUICK = {
    "token-ignored": "read-your-writes",
    "read-without-confirmation": "linearizability",
    "ack-before-fsync": "durability",
    "cas-outside-log": "linearizability",
    "increment-outside-log": "counter",
    "dequeue-outside-log": "total-queue",
    "lock-released-by-other": "fenced-lock",
    "lease-not-honoured": "linearizability",
    "vote-not-persisted": "linearizability",
    "old-generation-counted": "linearizability",
    "snapshot-wrong-generation": "monotonic-reads",
    "changes-overlap": "linearizability",
}


def search(bug, limit, store):
    """The row of one search from seed 1."""
    options = planted_bugs.SearchOptions(searches=1, limit=limit, correct=0, seed=1)
    rows = []
    run_campaign(planted_bugs.BugsCampaign(PLANTED, [bug], options, rows.append), workers_here(), store)
    return rows[0]


def run_correct(setting, seed):
    return make_here(planted_bugs.BugCase(name=setting, plan=PLANTED.plan(setting, "", seed)))


@pytest.mark.parametrize("bug", QUICK)
def test_a_planted_bug_is_found_by_the_expected_checker(bug, tmp_path):
    result = search(bug, 10, tmp_path)
    assert result.runs, BUGS[bug].safeguard
    assert QUICK[bug] in result.checkers, result
    assert f"--bug {bug}" in result.witness.repeat


@pytest.mark.parametrize("setting", SETTINGS)
def test_nothing_is_found_where_nothing_is_planted(setting):
    result = run_correct(setting, 1)
    assert result.outcome in _expected(setting), result


def _expected(setting):
    """Where disks misread, nodes refuse to start: then it is not proven that the fault was lifted."""
    return {"untested", "valid"} if "misread" in setting else {"valid"}


def test_runs_use_the_world_of_their_setting():
    plan = PLANTED.plan("sets, disks that misread", "", 1)
    assert run_plan(plan).digest != run_plan(msgspec.structs.replace(plan, world={})).digest


def test_the_command_searches_stores_and_says_what_it_found(tmp_path, capsys):
    words = "demo bugs --only cas-outside-log --searches 2 --limit 5 --correct 2 --jobs 1"
    assert main([*words.split(), "--store", str(tmp_path), "--json"]) == 0
    report = json.loads(capsys.readouterr().out)
    assert [bug["name"] for bug in report["bugs"]] == ["cas-outside-log"]
    assert [row["outcomes"] for row in report["correct"]] == [{"valid": 2}]
    (stored,) = tmp_path.glob("bugs/2*/bugs.json")
    assert json.loads(stored.read_text()) == report
    assert "| `cas-outside-log` |" in stored.with_name("bugs.md").read_text()


def test_the_command_lists_the_bugs_and_refuses_one_that_is_not_planted(capsys):
    assert main(["demo", "bugs", "--list"]) == 0
    assert [line for line in capsys.readouterr().out.splitlines() if not line.startswith(" ")] == list(BUGS)
    assert main(["demo", "bugs", "--only", "no-fence"]) == 254
    assert "no-fencing" in capsys.readouterr().err


@pytest.mark.torture
@pytest.mark.parametrize("bug", BUGS)
def test_every_planted_bug_is_found(bug, tmp_path):
    assert search(bug, 100, tmp_path).runs, BUGS[bug].safeguard


@many(least=2)
@pytest.mark.parametrize("setting", SETTINGS)
def test_nothing_is_found_on_many_seeds_where_nothing_is_planted(setting, seeds):
    for seed in seeds:
        result = run_correct(setting, seed)
        assert result.outcome in _expected(setting), result
