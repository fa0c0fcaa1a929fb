"""A store works after a copy that follows or drops its links, as CI artifacts do."""

import json
import shutil

import pytest

from splitbrain.archive import index
from splitbrain.archive.store import create_run, find_runs, latest_run, open_run, resolve_latest
from splitbrain.harness.cli import main


@pytest.fixture
def job(tmp_path, capsys):
    store = tmp_path / "job"
    assert main(["run", "--time-limit=1", "--rate=50", "--nodes=3", "--seed=1", "--store", str(store)]) == 0
    capsys.readouterr()
    return store


@pytest.mark.parametrize("dropped", [(), ("latest",)])
def test_commands_see_one_run_in_a_copy(job, dropped, tmp_path, capsys):
    store = shutil.copytree(job, tmp_path / "artifact", ignore=shutil.ignore_patterns(*dropped))
    [run] = find_runs(store)
    assert latest_run(store) == run
    for path in (store, store / "latest", run.parent / "latest"):
        assert main(["check", str(path), "--json"]) == 0
        assert json.loads(capsys.readouterr().out)["run"] == str(run)
    assert main(["show", str(store / "latest")]) == 0
    assert main(["replay", str(store / "latest" / "plan.json")]) == 0
    assert main(["runs", "summary", str(store), "--store", str(tmp_path / "merged")]) == 0
    assert len(index.read(store, verify=True)) == 1

    new = create_run(store, open_run(run).plan())
    assert (store / "latest").resolve() == (run.parent / "latest").resolve() == new.path


def test_the_only_copy_of_a_run_is_neither_replaced_nor_taken_for_another(job, tmp_path):
    copy = shutil.copytree(job / "latest", tmp_path / "artifact" / "latest")
    assert latest_run(copy.parent) == copy
    new = create_run(copy.parent, open_run(copy).plan())
    assert (copy / "verdict.json").is_file()
    assert resolve_latest(copy) == copy
    assert latest_run(copy.parent) == new.path
    assert not (new.path / ".latest").is_symlink()


def test_a_file_that_only_the_copy_has_is_kept(job, tmp_path):
    store = shutil.copytree(job, tmp_path / "artifact")
    (store / "latest" / "notes.txt").write_text("mine")
    [run] = find_runs(store)
    new = create_run(store, open_run(run).plan())
    assert (store / "latest").resolve() == new.path
    assert [path.read_text() for path in run.rglob("notes.txt")] == ["mine"]
