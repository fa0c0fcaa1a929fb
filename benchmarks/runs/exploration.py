"""Measure how many runs per second `hunt` checks, and how long it takes to shrink a failure.

    python benchmarks/runs/exploration.py

The rates by wall time are only meaningful on an idle machine.
"""

import tempfile
import time
from pathlib import Path

from splitbrain.harness.campaigns.executors import open_workers
from splitbrain.harness.campaigns.explore.campaign import Hunt, HuntOptions
from splitbrain.harness.campaigns.runner import run_campaign
from splitbrain.harness.runs.resolve import resolve
from splitbrain.harness.shrink.candidates import choose_anomalies
from splitbrain.harness.shrink.shrinker import shrink_run
from splitbrain.harness.testing import run_plan

KINDS = ("partition", "kill", "pause", "power")
RUNS = 300
PLAN = {
    "nodes": 3,
    "concurrency": 4,
    "rate": 100.0,
    "time_limit_s": 1.0,
    "quiet_s": 0.3,
    "options": {"heartbeat_ms": 20, "election_timeout_ms": 100, "wait_ms": 300},
}


def time_exploring(jobs):
    """Explore RUNS seeds in `jobs` processes. Return the wall seconds and the processor seconds."""
    plan = resolve({**PLAN, "nemesis": KINDS}).plan
    with open_workers(jobs, None, [plan]) as workers, tempfile.TemporaryDirectory() as store:
        # The first hunt starts the worker processes.
        run_campaign(Hunt(plan, HuntOptions(seeds=range(jobs), keeps_runs=False)), workers, Path(store))
        hunt = Hunt(plan, HuntOptions(seeds=range(RUNS), keeps_runs=False))
        began = time.perf_counter()
        run_campaign(hunt, workers, Path(store))
        return time.perf_counter() - began, hunt.processor_ns / 1e9


def time_shrinking():
    """Shrink the first failure of a planted bug. Return the result and the processor seconds."""
    options = {**PLAN["options"], "bug": "no-fencing"}
    data = {**PLAN, "options": options, "nemesis": ("partition",), "target": "leader", "time_limit_s": 6.0}
    data |= {"interval_s": 0.2, "duration_s": 0.35}
    for seed in range(1, 100):
        judged = run_plan({**data, "seed": seed})
        if judged.anomalies():
            break
    began = time.process_time()
    found, _ = shrink_run(judged, choose_anomalies(judged.result), 60)
    return found, time.process_time() - began


def main():
    """Print the measurements."""
    for jobs in (1, 2):
        real_s, processor_s = time_exploring(jobs)
        print(f"{jobs} jobs  {RUNS / processor_s:6.1f} runs per processor second  {RUNS / real_s:6.1f} runs/s")
    found, seconds = time_shrinking()
    before, after = found.before, found.after
    print(
        f"shrunk  {before.operations} operations, {before.faults} faults → {after.operations}, {after.faults}"
        f" in {found.runs} runs and {seconds:.1f} processor seconds"
    )


if __name__ == "__main__":
    main()
