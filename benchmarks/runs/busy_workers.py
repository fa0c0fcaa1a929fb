"""Measure how many workers of a Dask cluster a campaign keeps busy.

    python benchmarks/runs/busy_workers.py [--workers 64] [--cases 960] [--seconds 3]

The cluster is local: each worker has one thread, and all live in this process and listen on loopback. A run sleeps
instead of executing, as if another machine did the work. Its time is log-normal, so one in a hundred takes three times
the median. "Busy" is the time that all runs slept, divided by the time of the whole campaign, from the first run that
is sent to the last result.

The scheduler, the workers and the runner share one core here. With much shorter runs, that core is what is measured.
"""

import argparse
import logging
import random
import sys
import tempfile
import time
from dataclasses import replace
from functools import partial
from pathlib import Path

import dask
from distributed import LocalCluster

from splitbrain.harness.campaigns.executors import open_workers
from splitbrain.harness.campaigns.hunt.campaign import Hunt, HuntOptions
from splitbrain.harness.campaigns.nightly.campaign import ConfigurationRun, Nightly, NightlyConfiguration
from splitbrain.harness.campaigns.planned_runs import WorkerResult
from splitbrain.harness.campaigns.runner import run_campaign
from splitbrain.harness.runs.preparation import prepare_test

SIGMA = 0.5
BUSY_SHARE_MIN = 50 / 64
LESS_MONITORING = {
    "distributed.worker.profile.enabled": False,
    "distributed.worker.memory.monitor-interval": "10s",
    "distributed.admin.tick.interval": "1s",
    "distributed.admin.system-monitor.interval": "10s",
    "distributed.admin.system-monitor.gil.enabled": False,
}
"""By default, 64 idle workers in one process use most of a core to watch themselves."""


def draw_duration_s(median_s, seed):
    """Return how long the run with this seed sleeps."""
    return median_s * random.Random(seed).lognormvariate(0, SIGMA)


def sleep(median_s, case, _store):
    """Sleep in place of a run."""
    seed = case.plan.seed
    time.sleep(draw_duration_s(median_s, seed))
    return WorkerResult(outcome="valid", is_decided=True)


def measure(campaign, address, median_s, store):
    """Run a campaign whose seeds count from 0. Return its seconds, and how many workers were busy on average."""
    with open_workers(None, address, []) as workers:
        began_s = time.perf_counter()
        result = run_campaign(campaign, replace(workers, make=partial(sleep, median_s)), store)
        seconds = time.perf_counter() - began_s
    assert result.finish() == 0
    assert result.total.runs == campaign.size
    slept_s = sum(draw_duration_s(median_s, seed) for seed in range(campaign.size))
    return seconds, slept_s / seconds


def main():
    """Print the measurements. Return 1 if fewer than 50 of 64 workers were busy."""
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--workers", type=int, default=64)
    parser.add_argument("--cases", type=int, default=960)
    parser.add_argument("--seconds", type=float, default=3.0, help="the median time of a case")
    options = parser.parse_args()
    plan = prepare_test({"seed": 0, "nemesis": ("partition", "kill", "pause")}).plan
    dask.config.set(LESS_MONITORING)
    cluster = LocalCluster(
        n_workers=options.workers,
        threads_per_worker=1,
        processes=False,
        protocol="tcp://",
        host="127.0.0.1",
        dashboard_address=None,
        scheduler_kwargs={"dashboard_address": "127.0.0.1:0"},  # its health checks listen even without a dashboard
        worker_dashboard_address=None,
        memory_limit=None,
        silence_logs=logging.ERROR,
    )
    exit_code = 0
    with cluster, tempfile.TemporaryDirectory() as directory:
        store = Path(directory)
        address = cluster.scheduler_address.replace("tcp://", "dask://")
        campaigns = {
            "nightly": Nightly([NightlyConfiguration(ConfigurationRun(name="sleep", plan=plan), options.cases)]),
            "hunt": Hunt({"seed": 0}, HuntOptions(runs=options.cases)),
        }
        for name, campaign in campaigns.items():
            seconds, busy = measure(campaign, address, options.seconds, store)
            print(f"{name:<8} {options.cases} cases in {seconds:.1f} s: {busy:.1f} of {options.workers} workers busy")
            if busy < BUSY_SHARE_MIN * options.workers:
                exit_code = 1
    return exit_code


if __name__ == "__main__":
    sys.exit(main())
