"""`splitbrain check` applies --memory and --jobs to every kind of input. No process is started."""

import json
from concurrent.futures import ThreadPoolExecutor

import pytest

from splitbrain.checkers.core import separate_process
from splitbrain.checkers.core.compose import check_in_process
from splitbrain.harness.analysis import by_key
from splitbrain.harness.campaigns import executors
from splitbrain.harness.cli import main


@pytest.fixture
def memory_limits(monkeypatch):
    """The MiB of each check that would have run in a separate process."""
    limits = []

    def fake_check_isolated(history, checker, budget):
        limits.append(budget.mebibytes)
        return check_in_process(history, checker, budget)

    def fake_call_isolated(function, budget, _times):
        limits.append(budget.mebibytes)
        return function(budget)

    monkeypatch.setattr(separate_process, "check_isolated", fake_check_isolated)
    monkeypatch.setattr(by_key, "call_isolated", fake_call_isolated)
    return limits


@pytest.fixture
def pool_sizes(monkeypatch):
    """The size of each pool of processes that would have been started."""
    sizes = []

    def fake_open_pool(count):
        sizes.append(count)
        return ThreadPoolExecutor(1)

    monkeypatch.setattr(executors, "open_pool", fake_open_pool)
    return sizes


@pytest.fixture
def stored_run(tmp_path):
    assert main(["run", "--time-limit", "1", "--seed", "1", "--nemesis", "none", "--store", str(tmp_path)]) == 0
    return str(tmp_path / "latest")


def write_history(directory, key_count):
    """Write a file with one write for each key, and return its path."""
    events = [{"splitbrain": 1, "model": "register"}]
    for key in range(key_count):
        events += [{"process": 0, "type": kind, "f": "write", "key": key, "value": 1} for kind in ("invoke", "ok")]
    path = directory / "history.jsonl"
    path.write_text("".join(json.dumps(event) + "\n" for event in events))
    return str(path)


@pytest.mark.parametrize("key_count", [1, 3])
def test_every_job_has_the_memory_limit(tmp_path, memory_limits, pool_sizes, key_count):
    assert main(["check", write_history(tmp_path, key_count), "--jobs", "2", "--memory", "70"]) == 0
    assert pool_sizes == [2]
    assert memory_limits == [70] * key_count


def test_a_stored_run_is_checked_with_the_memory_limit(stored_run, memory_limits):
    assert main(["check", stored_run, "--memory", "70"]) == 0
    assert set(memory_limits) == {70}


def test_a_stored_run_is_divided_among_the_jobs(stored_run, pool_sizes, memory_limits):
    assert main(["check", stored_run, "--jobs", "3", "--memory", "70"]) == 0
    assert pool_sizes == [3]
    assert len(memory_limits) > 3
