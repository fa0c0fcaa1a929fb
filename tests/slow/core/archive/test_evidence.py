"""If any part of a passing nightly run is removed, the summary fails and names that part."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from splitbrain.archive.merging import merge_nightly
from splitbrain.harness.cli import main
from tests.support.campaigns import execute_runs_here, make_here

NIGHTLY = """
runs = 2
[plan]
seed = 1
nodes = 3
time_limit_s = 1
quiet_s = 0.2
nemesis = []
options = { keys = 1 }
[[configurations]]
[[configurations]]
options = { replication = "sync" }
"""
SINGLE = ["run", "--nodes", "3", "--time-limit", "1", "--quiet-period", "0.2", "--nemesis", "none", "--seed", "1"]
JOBS = ["jobs/1", "jobs/2", "jobs/seeds", "jobs/single"]
EVIDENCE = {"manifest.json", "record.jsonl", "plan.json", "verdict.json", "history.jsonl.gz"}


def cut(path):
    path.write_bytes(path.read_bytes()[: path.stat().st_size // 2])


def replace_by_link(path):
    path.rename("elsewhere")
    path.symlink_to(Path("elsewhere").resolve())


DAMAGES = {
    "removed": Path.unlink,
    "emptied": lambda path: path.write_bytes(b""),
    "cut": cut,
    "overwritten": lambda path: path.write_bytes(b"\xff" * 99),
    "linked": replace_by_link,
}


@pytest.fixture(autouse=True)
def directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("nightly.toml").write_text(NIGHTLY)
    execute_runs_here(monkeypatch)


def run_shard(number):
    return main(["nightly", "nightly.toml", "--shard", f"{number}/2", "--store", f"jobs/{number}"])


def summarize(capsys, *words):
    capsys.readouterr()
    code = main(["runs", "summary", *words, "--store", "store"])
    return code, capsys.readouterr().out


@pytest.mark.extended
def test_no_piece_of_evidence_can_be_removed_or_damaged_unnoticed(capsys):
    assert run_shard(1) == run_shard(2) == 0
    assert main([*SINGLE, "--runs", "2", "--store", "jobs/seeds"]) == main([*SINGLE, "--store", "jobs/single"]) == 0
    for _ in range(2):
        assert summarize(capsys, *JOBS, "--keep", "1")[0] == 0
    shutil.copytree("jobs", "clean", symlinks=True)

    def find_problems(path, damage):
        shutil.rmtree("store")
        damage(path)
        problems = merge_nightly(Path("store"), [Path(job) for job in JOBS]).problems
        job = Path(*path.parts[:2])
        shutil.rmtree(job, ignore_errors=True)
        shutil.copytree(Path("clean", job.name), job, symlinks=True)
        return " ".join(problem.subject for problem in problems)

    directories = sorted(Path("jobs").glob("*/*/2*/"))
    assert len(directories) == 7 + 3, "seven runs and three manifests"
    for directory in directories:
        is_manifest = directory.parent.name == "manifests"
        named = str(directory.parent.parent) if is_manifest else str(directory)
        for path in sorted(directory.iterdir()):
            if path.name in EVIDENCE:
                for name, damage in DAMAGES.items():
                    assert named in find_problems(path, damage), f"{path} was {name}"
            elif path.is_file() and "single" in path.parts:
                assert not find_problems(path, Path.unlink), f"{path} is no evidence"
        if directory.parts[1:3] != ("seeds", "manifests"):  # without a manifest, they are two single runs
            assert str(directory.parent.parent) in find_problems(directory, shutil.rmtree), f"{directory} was removed"
    for job in JOBS:
        assert f"job {job}" in find_problems(Path(job), shutil.rmtree)


def test_every_form_names_a_missing_shard_and_the_late_shard_completes_the_nightly(capsys):
    run_shard(1)
    code, printed = summarize(capsys, "jobs/1", "--annotate", "github")
    assert code == 2
    assert printed.startswith("INCOMPLETE ?  shard 2/2 is missing")
    assert "::error title=splitbrain (missing)::shard 2/2" in printed
    for suffix in ("html", "md", "xml"):
        assert "2 is missing" in Path(f"store/nights/latest.{suffix}").read_text()
    run_shard(2)
    code, printed = summarize(capsys, "jobs/1", "jobs/2")
    assert code == 0
    assert "2 configurations" in printed
    assert "4 runs of " in printed


@pytest.mark.extended
@pytest.mark.parametrize("made", [0, 1])
def test_a_killed_job_names_the_runs_that_it_planned_until_it_is_run_again(made, monkeypatch, capsys):
    class Killed(BaseException):
        pass

    def make(planned_run, store):
        if planned_run.plan.options["replication"] == "sync" or not made:
            raise Killed
        return make_here(planned_run, store)

    run_shard(2)
    execute_runs_here(monkeypatch, make)
    assert run_shard(1) == 255
    code, printed = summarize(capsys, "jobs/1", "jobs/2")
    assert code == 2
    assert "job jobs/1 (shard 1/2) is unfinished" in printed
    assert f"No result for {2 - made} of 2 planned runs" in printed
    assert "replication sync, none, seed 1" in printed
    execute_runs_here(monkeypatch)
    run_shard(1)
    assert summarize(capsys, "jobs/1", "jobs/2")[0] == 0


def test_a_nightly_without_a_checked_run_gets_its_own_html_report(capsys):
    Path("jobs/1/s/20261201T010500-000000").mkdir(parents=True)
    code, printed = summarize(capsys, "jobs/1")
    assert code == 2
    assert "20261201T010500-000000 is unfinished" in printed
