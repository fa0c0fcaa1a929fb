"""The command `splitbrain run --matrix`, end to end on small tables."""

import json
import signal

import pytest

from splitbrain.harness.campaigns.cases import CaseResult
from splitbrain.harness.cli import main
from splitbrain.harness.promises import Promise
from splitbrain.system_under_test.leader_follower.promises import StorePromises
from tests.support.campaigns import make_cases_here, make_here

FEW = ("--rows", "named", "--runs", "1", "--jobs", "1", "--time-limit", "4")


@pytest.fixture
def matrix(tmp_path, capsys):
    """Run the command, and return its exit code and the table that it printed as JSON."""

    def run(*words):
        capsys.readouterr()
        code = main(["run", "leader-follower", "--matrix", *FEW, *words, "--store", str(tmp_path / "store"), "--json"])
        return code, json.loads(capsys.readouterr().out)

    return run


def list_states(table):
    """The state of each guarantee, by the name of the row."""
    by_row = {}
    for row in table["rows"]:
        name = row["cell"]["name"]
        by_row[name] = {observation["guarantee"]: observation["state"] for observation in row["observations"]}
    return by_row


def test_promised_guarantees_hold_and_the_others_break(matrix, tmp_path) -> None:
    code, table = matrix("--only", "reads | ")
    assert code == 0
    assert table["exit_code"] == 0
    assert list_states(table) == {
        "follower reads": {"durability": "held", "read-your-writes": "seen", "monotonic-reads": "seen"},
        "session reads": {"durability": "held", "read-your-writes": "held", "monotonic-reads": "held"},
    }
    assert [statement["shown"] for statement in table["statements"]] == [True, True]
    (folder,) = [path for path in (tmp_path / "store" / "matrix-leader-follower").iterdir() if not path.is_symlink()]
    assert sorted(path.name for path in folder.iterdir()) == ["matrix.html", "matrix.json", "record.jsonl"]
    assert json.loads((folder / "matrix.json").read_text())["rows"] == table["rows"]


def test_a_run_of_the_table_is_repeated_by_its_command(matrix, capsys, tmp_path) -> None:
    _, table = matrix("--only", "async with the leader cut off")
    observations = table["rows"][0]["observations"]
    observation = next(candidate for candidate in observations if candidate["state"] == "seen")
    words = observation["repeat"].split()[1:]
    assert main([*words, "--store", str(tmp_path / "again"), "--json"]) == 1
    again = json.loads(capsys.readouterr().out)
    sentences = [anomaly["sentence"] for verdict in again["verdicts"] for anomaly in verdict.get("anomalies", ())]
    assert observation["sentence"] in sentences


def test_a_promise_that_is_not_kept_is_a_failure_and_its_run_is_kept(matrix, monkeypatch) -> None:
    monkeypatch.setattr(StorePromises, "promise", lambda *_: Promise(True, "we wish it did"))
    code, table = matrix("--only", "follower reads")
    assert code == 1
    assert list_states(table)["follower reads"]["read-your-writes"] == "broken"
    (kept,) = [run["kept"] for run in table["rows"][0]["runs"]]
    assert main(["check", kept, "--json"]) == 1


def test_the_table_is_the_same_over_several_processes(matrix) -> None:
    serial = matrix("--only", "quorum at rest", "--runs", "2")[1]
    parallel = matrix("--only", "quorum at rest", "--runs", "2", "--jobs", "2")[1]
    assert serial["rows"] == parallel["rows"]


def test_an_interrupted_table_has_the_rows_that_ran_and_is_not_reported_as_complete(monkeypatch, capsys, tmp_path):
    made = []

    def make(case, store):
        made.append(case)
        if len(made) == 1:
            return make_here(case, store)
        signal.raise_signal(signal.SIGINT)
        return CaseResult(outcome="untested", is_interrupted=True)

    make_cases_here(monkeypatch, make)
    assert main(["run", "leader-follower", "--matrix", *FEW, "--store", str(tmp_path / "store")]) == 130
    assert capsys.readouterr().err.endswith("splitbrain: Interrupted.\n")
    (stored,) = tmp_path.glob("store/*/2*/matrix.json")
    assert [len(row["runs"]) for row in json.loads(stored.read_text())["rows"]] == [1]


def test_the_shards_of_a_table_share_out_its_rows(matrix) -> None:
    def names(*words):
        return [row["cell"]["name"] for row in matrix("--dry", *words)[1]["rows"]]

    shards = [names("--shard", f"{number}/3") for number in (1, 2, 3)]
    assert all(shards)
    assert sorted(name for shard in shards for name in shard) == sorted(names())


def test_a_dry_table_runs_nothing(tmp_path, capsys) -> None:
    assert main(["run", "leader-follower", "--matrix", "--dry", "--store", str(tmp_path / "store")]) == 0
    out = capsys.readouterr().out
    assert "quorum with the leader cut off" in out
    assert "must hold" in out
    assert not (tmp_path / "store").exists()


@pytest.mark.parametrize(
    ("words", "message"),
    [
        (["leader-folower"], "Did you mean 'leader-follower'?"),
        (["leader-follower", "--only", "no such row"], "No row of the table contains 'no such row'"),
        (["leader-follower", "--runs", "0"], "must be a whole number of at least 1"),
        (["leader-follower", "--rows", "nmed"], "Did you mean 'named'?"),
    ],
)
def test_bad_arguments_get_one_sentence(words, message, capsys) -> None:
    assert main(["run", "--matrix", *words]) == 254
    assert message in capsys.readouterr().err
