"""Real worker processes, on this machine and on a Dask cluster: they hang, die and are interrupted."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
import threading
import time
from contextlib import ExitStack

import pytest

from splitbrain.archive import index
from splitbrain.archive.store import Run
from splitbrain.formats.files import digest_of
from splitbrain.harness.campaigns.executors import open_workers
from splitbrain.harness.campaigns.runner import ATTEMPTS, run_campaign
from splitbrain.harness.cli import main
from splitbrain.plan import Plan
from tests.support import ROOT
from tests.support.campaigns import Listed, Probe, is_running

pytestmark = pytest.mark.real_time  # a client has ten seconds to connect to Dask

PATIENCE_S = 120
SHORT = "--nodes 3 --time-limit 0.8 --quiet-period 0.4 -c 3 --rate 80 --heartbeat-ms 20 --election-timeout-ms 100"
BUGGY = f"{SHORT} --wait-ms 300 --bug read-without-confirmation --nemesis partition"


@pytest.fixture(scope="module")
def dask(tmp_path_factory):
    """A scheduler and two workers on loopback, in a directory of their own. A worker that dies is started again."""
    directory = tmp_path_factory.mktemp("dask")
    scheduler_file = directory / "scheduler.json"
    common = ["--no-dashboard", "--dashboard-address", "127.0.0.1:0", "--scheduler-file", str(scheduler_file)]
    scheduler = ["distributed.cli.dask_scheduler", "--host", "127.0.0.1", "--port", "0", *common]
    worker = ["distributed.cli.dask_worker", "--host", "127.0.0.1", "--nworkers", "2", "--nthreads", "1", *common]
    worker += ["--local-directory", str(directory)]
    environment = {**os.environ, "PYTHONPATH": str(ROOT), "TMPDIR": str(directory), "XDG_STATE_HOME": str(directory)}
    with (directory / "dask.log").open("wb") as log, ExitStack() as stack:
        for words in (scheduler, worker):
            command = [sys.executable, "-m", *words]
            process = subprocess.Popen(command, stdout=log, stderr=log, cwd=directory, env=environment)
            stack.callback(process.wait)
            stack.callback(process.terminate)
            while not (scheduler_file.exists() and scheduler_file.read_text().endswith("}")):
                assert process.poll() is None, (directory / "dask.log").read_text()
                time.sleep(0.05)
        yield json.loads(scheduler_file.read_text())["address"].replace("tcp://", "dask://")
    assert not (directory / "store").exists(), "a worker wrote to the client's store"


@pytest.fixture(params=["local", "dask"])
def address(request):
    return request.getfixturevalue("dask") if request.param == "dask" else None


def make_probes(directory, **acts):
    return {name: Probe(name=name, log=directory / f"{name}.log", act=act) for name, act in acts.items()}


def run_probes(planned_runs, address, store, jobs=2):
    campaign = Listed(planned_runs.values())
    with open_workers(jobs, address, []) as workers:
        result = run_campaign(campaign, workers, store)
    for planned_run in planned_runs.values():
        assert not any(is_running(pid) for pid in planned_run.attempts())
    return result, campaign.by_name()


@pytest.mark.extended
def test_a_worker_that_dies_or_hangs_loses_no_run_and_that_run_is_reported(address, tmp_path):
    planned_runs = make_probes(tmp_path, unlucky="die once", deadly="die", stuck="hang", buggy="raise", good="")
    result, results = run_probes(planned_runs, address, tmp_path / "store")
    attempts = {name: len(planned_run.attempts()) for name, planned_run in planned_runs.items()}
    assert attempts == {"unlucky": 2, "deadly": ATTEMPTS, "stuck": 1, "buggy": 1, "good": 1}
    assert results["unlucky"].outcome == results["good"].outcome == "valid"
    assert "lost in each of 3 attempts. Its worker was killed by signal 9" in results["deadly"].reason
    assert "hung for 0 s in the phase 'analyze', so its worker was killed" in results["stuck"].reason
    assert "ZeroDivisionError: on purpose" in results["buggy"].reason
    assert result.finish() == 255
    records = index.read(tmp_path / "store")
    assert {record.reason for record in records} == {results[name].reason for name in ("deadly", "stuck", "buggy")}
    assert {Run(tmp_path / "store" / record.run).result().outcome for record in records} == {"harness"}


def test_a_dask_worker_that_dies_loses_no_run(dask, tmp_path):
    planned_runs = make_probes(tmp_path, first="", killer="kill the parent once", **{f"other{n}": "" for n in range(6)})
    result, results = run_probes(planned_runs, dask, tmp_path / "store", jobs=None)
    assert len(planned_runs["killer"].attempts()) == 2
    assert sorted(results) == sorted(planned_runs)
    assert result.total.outcomes == {"valid": len(planned_runs)}


@pytest.mark.extended
def test_ctrl_c_keeps_finished_runs_and_leaves_no_process(address, tmp_path):
    planned_runs = make_probes(tmp_path, quick="", slow="sleep", never="")

    def press_ctrl_c():
        deadline = time.monotonic() + PATIENCE_S
        while not planned_runs["slow"].attempts() and time.monotonic() < deadline:
            time.sleep(0.05)
        os.kill(os.getpid(), signal.SIGINT)

    user = threading.Thread(target=press_ctrl_c)
    user.start()
    result, results = run_probes(planned_runs, address, tmp_path / "store", jobs=1)
    user.join()
    assert result.is_interrupted
    assert list(results) == ["quick"]
    assert len(planned_runs["slow"].attempts()) == 1
    assert planned_runs["never"].attempts() == []


@pytest.mark.extended
def test_simulated_runs_share_a_process_and_each_real_run_gets_a_fresh_one(tmp_path):
    places = {"sim1": "sim", "real1": "local", "real2": "local", "sim2": "sim"}
    planned_runs = {name: Probe(name=name, log=tmp_path / name, plan=Plan(on=on)) for name, on in places.items()}
    _, results = run_probes(planned_runs, None, tmp_path / "store", jobs=1)
    assert results["sim1"].facts == results["sim2"].facts
    assert len({result.facts for result in results.values()}) == 3


@pytest.mark.torture
def test_a_client_that_never_awaits_is_reported_as_a_hang(tmp_path, capsys):
    (tmp_path / "stuck.py").write_text(
        "import asyncio, time\n"
        "from splitbrain.system_under_test.leader_follower.system import LeaderFollower\n"
        "class Stuck(LeaderFollower):\n"
        "    def client(self, cluster, home, options, seed):\n"
        "        while True: pass\n"
    )
    words = ["run", str(tmp_path / "stuck.py"), *SHORT.split(), "--runs", "1", "--store", str(tmp_path / "store")]
    assert main(words) == 255
    assert "so its worker was killed. A server or client may never await." in capsys.readouterr().out


@pytest.mark.extended
def test_runs_on_dask_are_copied_into_the_store_and_equal_local_ones(dask, tmp_path, capsys, monkeypatch):
    monkeypatch.chdir(tmp_path)

    def run(*words):
        code = main(["run", *BUGGY.split(), "--runs", "3", "--seed", "1", "--json", *words])
        results = json.loads(capsys.readouterr().out)["results"]
        runs = [Run(tmp_path / result["run"]) for result in results]
        for stored in runs:
            assert f"splitbrain replay {stored.path.relative_to(tmp_path)}" in stored.report_path.read_text()
            assert (stored.path / "nodes" / "n1" / "server.log").stat().st_size
        return code, [(stored.result(), digest_of(stored.history_path)) for stored in runs]

    code, runs = run("--executor", dask, "--store", "store")
    assert len(runs) == len(index.read(tmp_path / "store")) == 3
    assert (code, runs) == run("--jobs", "1", "--store", "local")


@pytest.mark.extended
def test_a_hunt_on_dask_finds_and_saves_the_same_runs_as_one_process(dask, tmp_path, capsys):
    def hunt(*words):
        words = [*BUGGY.replace("--time-limit 0.8", "--run-time 2 -w register").split(), *words]
        words += ["--seed", "1", "--runs", "8", "--keep-going", "--no-shrink", "--json", "--store", str(tmp_path)]
        assert main(["hunt", *words]) == 1
        report = json.loads(capsys.readouterr().out)
        kept = [digest_of(Run(tmp_path / finding["run"]).history_path) for finding in report["findings"]]
        return kept, report["outcomes"], report["operations"], report["rows"]

    assert hunt("--executor", dask) == hunt("--jobs", "1")


@pytest.mark.extended
def test_an_unreachable_dask_cluster_is_a_usage_error(tmp_path):
    words = ["hunt", "--runs", "1", "--executor", "dask://127.0.0.1:9", "--store", str(tmp_path / "store")]
    done = subprocess.run([sys.executable, "-m", "splitbrain", *words], capture_output=True, text=True)
    assert done.returncode == 254
    assert "no Dask scheduler responds at 127.0.0.1:9" in done.stderr
    assert not (tmp_path / "store").exists()
