"""Checkers give the same verdicts on a Dask cluster as locally. The cluster is one thread of this process."""

import gc
import warnings
from collections.abc import Iterator
from typing import Any

import pytest

from splitbrain.checkers.core.compose import check_all, run_checker
from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.linearizability import Linearizability
from splitbrain.checkers.sessions import MonotonicReads, ReadYourWrites
from tests.support.long_histories import check_json, without_measures, write_registers
from tests.support.synthetic_histories import Script


@pytest.fixture(scope="module")
def cluster() -> Iterator[Any]:
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")  # warnings from Dask's own dependencies
        from distributed import Client

        with Client(
            processes=False,
            protocol="tcp://",
            host="127.0.0.1",
            n_workers=1,
            threads_per_worker=1,
            memory_limit=0,  # otherwise the worker pauses if earlier tests have made this process large
            dashboard_address=None,
            # Even without a dashboard both serve HTTP, the scheduler on a fixed port.
            scheduler_kwargs={"dashboard_address": "127.0.0.1:0"},
            worker_dashboard_address="127.0.0.1:0",
            dashboard=False,
        ) as client:
            yield client
        del client
        warnings.simplefilter("ignore")  # pytest resets the filters for each test
        gc.collect()  # anything that Dask left open must not warn during a later test


def make_history():
    """Two keys; the read of the second misses a write of its own session."""
    counterexample = Script()
    counterexample.write(2, 7, (1, 7), key="j")
    counterexample.read(2, 7, (1, 7), key="j")
    for number in (1, 2, 3):
        counterexample.write(1, number, (1, number))
    counterexample.read(1, 2, (1, 2))
    return counterexample.history()


def test_several_checkers_run_on_its_workers(cluster):
    history = make_history()
    checkers = [ReadYourWrites(), MonotonicReads(), Linearizability("register")]
    executor = cluster.get_executor()
    verdicts = [executor.submit(run_checker, history, checker, Budget(60)).result() for checker in checkers]
    assert verdicts == check_all(history, checkers, Budget(60))
    assert [verdict.answer for verdict in verdicts] == ["invalid", "valid", "invalid"]


@pytest.mark.extended
@pytest.mark.parametrize("broken", [(), {7, 3000}])
@pytest.mark.parametrize("options", [(), ("--memory", "40")])
def test_check_shares_the_keys_among_its_workers(cluster, options, broken, tmp_path, capsys):
    path = write_registers(tmp_path / "history.jsonl", keys=4000, broken=broken)
    cluster.get_task_stream()  # begins to record
    tasks_before = len(cluster.get_task_stream())
    divided = check_json(capsys, path, "--executor", cluster.scheduler.address.replace("tcp://", "dask://"), *options)
    assert len(cluster.get_task_stream()) > tasks_before + 1
    assert divided["outcome"] == ("violation" if broken else "valid")
    assert without_measures(divided) == without_measures(check_json(capsys, path))
