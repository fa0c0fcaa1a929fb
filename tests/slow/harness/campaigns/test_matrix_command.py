"""The command `splitbrain run --matrix`, end to end on a few rows."""

import json
import signal

import msgspec
import pytest

from splitbrain.guarantees.table import GuaranteeStatus
from splitbrain.harness.campaigns.nightly import matrix as rows
from splitbrain.harness.campaigns.planned_runs import WorkerResult
from splitbrain.harness.cli import main
from splitbrain.harness.health.recorded_run import RecordedRun
from splitbrain.harness.planning.selection import select
from tests.support.campaigns import execute_runs_here, make_here

FEW = ("--runs", "1", "--time-limit", "3")
SAFE = "replication=quorum election=raft lease=off read=auto fsync=always fencing=true | none | "
LEADER_ONLY = "lease=monotonic read=lease fsync=always fencing=true | clock-skew+partition | session"
FOLLOWERS = "read=follower fsync=always fencing=true | pause+power | session"


@pytest.fixture
def matrix(tmp_path, capsys, monkeypatch):
    """Run the command in this process, and return its exit code and what it printed as JSON."""
    execute_runs_here(monkeypatch)

    def run(*words):
        capsys.readouterr()
        code = main(["run", "leader-follower", "--matrix", *FEW, *words, "--store", str(tmp_path / "store"), "--json"])
        return code, json.loads(capsys.readouterr().out)

    return run


def list_rows(nightly):
    return [(row["expect"], row["outcomes"], row["exit_code"]) for row in nightly["configurations"]]


@pytest.mark.extended
def test_a_row_may_violate_properties_that_it_does_not_guarantee(matrix) -> None:
    code, nightly = matrix("--only", FOLLOWERS, "--time-limit", "6")
    assert code == nightly["exit_code"] == 0
    assert list_rows(nightly) == [("may break", {"violation": 1}, 0)]


@pytest.mark.extended
def test_a_violated_guarantee_is_a_failure_and_its_run_is_saved(matrix, monkeypatch) -> None:
    (row,) = [cell for cell in rows.list_rows("leader-follower", "sim") if FOLLOWERS in cell.describe()]
    wish = GuaranteeStatus(True, "we wish it did")
    wished = msgspec.structs.replace(row, guarantees=row.guarantees | {"read-your-writes": wish})
    monkeypatch.setattr(rows, "choose_cells", lambda *_: [wished])
    monkeypatch.setattr(type(select({}).system.guarantees), "status", lambda *_: wish)
    code, nightly = matrix("--time-limit", "6")
    assert code == 1
    assert list_rows(nightly) == [("may break", {"violation": 1}, 1)]
    assert main(["check", nightly["results"][0]["run"], "--json"]) == 1


@pytest.mark.extended
def test_a_row_whose_sessions_stay_with_the_leader_is_decided(matrix) -> None:
    code, nightly = matrix("--only", LEADER_ONLY)
    assert code == 0
    assert list_rows(nightly) == [("holds", {"valid": 1}, 0)]


def test_a_row_without_enough_operations_is_not_decided(matrix) -> None:
    assert matrix("--only", f"{SAFE}session", "--time-limit", "0.05")[0] == 2


@pytest.mark.extended
def test_an_interrupted_matrix_is_not_reported_as_complete(monkeypatch, capsys, tmp_path):
    made = []

    def make(planned_run, store):
        made.append(planned_run)
        if len(made) == 1:
            return make_here(planned_run, store)
        signal.raise_signal(signal.SIGINT)
        return WorkerResult(outcome="untested", is_interrupted=True)

    execute_runs_here(monkeypatch, make)
    assert main(["run", "leader-follower", "--matrix", *FEW, "--store", str(tmp_path / "store")]) == 130
    printed = capsys.readouterr()
    assert printed.err.endswith("splitbrain: Interrupted.\n")
    assert "\n1 run: " in printed.out
    assert "\n1 of " in printed.out


def test_a_dry_run_of_a_matrix_runs_nothing(tmp_path, capsys) -> None:
    assert main(["run", "leader-follower", "--matrix", "--dry-run", "--store", str(tmp_path / "store")]) == 0
    out = capsys.readouterr().out
    assert f"{SAFE}session\n" in out
    assert "durability must hold" in out
    assert "durability may break: " in out
    assert not (tmp_path / "store").exists()


@pytest.mark.parametrize(
    ("words", "message"),
    [
        (["leader-folower"], "Did you mean 'leader-follower'?"),
        (["leader-follower", "--only", "no such row"], "No row of the table contains 'no such row'"),
        (["leader-follower", "--runs", "0"], "must be a whole number of at least 1"),
    ],
)
def test_bad_arguments_get_a_one_line_error(words, message, capsys) -> None:
    assert main(["run", "--matrix", *words]) == 254
    assert message in capsys.readouterr().err


def test_a_row_with_an_untested_guarantee_is_undecided(matrix, monkeypatch):
    assert matrix("--only", LEADER_ONLY)[0] == 0
    monkeypatch.setattr(RecordedRun, "may_read_replicas", True)
    monkeypatch.setattr(RecordedRun, "unread_replicas", ["n2"])
    assert matrix("--only", LEADER_ONLY)[0] == 2
