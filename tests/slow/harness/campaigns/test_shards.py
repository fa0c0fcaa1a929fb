"""The shards of a nightly run, merged with `splitbrain runs summary`, equal the whole nightly run."""

from __future__ import annotations

import re
import shutil
from pathlib import Path

import msgspec
import pytest

from splitbrain.archive import index
from splitbrain.archive.store import Run
from splitbrain.formats.files import digest_of
from splitbrain.harness.cli import main
from tests.support.campaigns import execute_runs_here

NIGHTLY = """
runs = 3
faults = [["partition"], ["kill"]]
[plan]
seed = 1
nodes = 3
concurrency = 3
rate = 80
time_limit_s = 0.8
quiet_s = 0.4
target = "leader"
options = { heartbeat_ms = 20, election_timeout_ms = 100, wait_ms = 300 }
[[configurations]]
[[configurations]]
workload = "session"
[[configurations]]
concurrency = 4
nodes = 4
options = { bug = "no-fencing" }
"""
"""18 runs, so two of twenty shards are empty."""


@pytest.fixture(autouse=True)
def nightly(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("nightly.toml").write_text(NIGHTLY)
    execute_runs_here(monkeypatch)


def runs_of(store):
    """What a store knows of each run, without its name and time."""
    runs = []
    for record in index.read(Path(store)):
        history = digest_of(Run(Path(store, record.run)).history_path)
        runs.append((msgspec.structs.replace(record, run="", at="", file="", nightly="").to_line(), history))
    return sorted(runs)


def findings(output):
    """The summary without the paths of runs and reports, which depend on the store."""
    return re.sub(r"\b(whole|merged)/\S+", "PATH", output).splitlines()


@pytest.mark.extended
def test_twenty_shards_equal_the_whole_nightly_and_a_missing_one_is_noticed(capsys):
    assert main(["nightly", "nightly.toml", "--store", "whole"]) == 1
    whole = capsys.readouterr().out
    jobs = [f"jobs/{number}" for number in range(1, 21)]
    codes = [main(["nightly", "nightly.toml", "--shard", f"{n}/20", "--store", job]) for n, job in enumerate(jobs, 1)]
    assert codes[18:] == [0, 0]
    assert capsys.readouterr().err.count("has nothing to run") == 2

    assert main(["runs", "summary", *jobs, "--store", "merged"]) == 1
    merged = capsys.readouterr()
    assert merged.err == ""
    assert findings(merged.out) == findings(whole)
    assert len(runs_of("whole")) == 18
    assert runs_of("merged") == runs_of("whole")

    shutil.rmtree("merged")
    valid = [job for job, code in zip(jobs, codes, strict=True) if code == 0]
    assert main(["runs", "summary", *valid, "--store", "merged"]) == 2
    assert f"shard {codes.index(1) + 1}/20" in capsys.readouterr().out


def test_shards_that_share_a_store_share_a_nightly_until_one_is_repeated():
    def nightlies_after(*numbers):
        for number in numbers:
            main(["nightly", "nightly.toml", "--shard", f"{number}/18", "--store", "store"])
        return len({record.nightly for record in index.read(Path("store"))})

    assert nightlies_after(1, 2) == 1
    assert nightlies_after(1, 2) == 2
