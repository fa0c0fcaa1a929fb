"""The runner keeps a large cluster busy. Time is virtual here; benchmarks/runs/busy_workers.py measures real Dask."""

from __future__ import annotations

import heapq
import random
from concurrent.futures import Executor, Future

import pytest

from splitbrain.harness.campaigns import runner
from splitbrain.harness.campaigns.hunt.campaign import Hunt, HuntOptions
from splitbrain.harness.campaigns.nightly.campaign import ConfigurationRun, Nightly, NightlyConfiguration
from splitbrain.harness.campaigns.planned_runs import WorkerResult
from splitbrain.harness.runs.preparation import prepare_test
from tests.support.campaigns import workers_here

pytestmark = pytest.mark.extended

WORKERS = 64
CASES = 960


class VirtualCluster(Executor):
    """Each run takes a log-normal time. The clock jumps to the end of the next run whenever the runner waits."""

    def __init__(self) -> None:
        self.now_s = 0.0
        self.worked_s = 0.0
        self._running: list[tuple[float, int, Future]] = []

    def submit(self, _task, planned_run, _store):
        assert len(self._running) < WORKERS
        duration_s = random.Random(planned_run.plan.seed).lognormvariate(0, 0.5)
        self.worked_s += duration_s
        future = Future()
        heapq.heappush(self._running, (self.now_s + duration_s, planned_run.plan.seed, future))
        return future

    def finish_next_run(self, *_arguments_of_wait) -> None:
        self.now_s, _, future = heapq.heappop(self._running)
        future.set_result(WorkerResult(outcome="valid", is_decided=True))


@pytest.mark.parametrize("command", ["nightly", "hunt"])
def test_at_least_50_of_64_workers_are_busy_on_average(command, tmp_path, monkeypatch):
    plan = prepare_test({"seed": 0}).plan
    if command == "nightly":
        campaign = Nightly([NightlyConfiguration(ConfigurationRun(name="sleep", plan=plan), CASES)])
    else:
        campaign = Hunt({"seed": 0, "nemesis": ()}, HuntOptions(runs=CASES))
    cluster = VirtualCluster()
    monkeypatch.setattr(runner, "wait", cluster.finish_next_run)

    result = runner.run_campaign(campaign, workers_here(executor=cluster, count=WORKERS), tmp_path)

    assert result.total.runs == CASES
    assert cluster.worked_s / cluster.now_s >= 50
