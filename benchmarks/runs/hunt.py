"""Measure how many simulated runs a hunt executes per second.

    python benchmarks/runs/hunt.py
    python benchmarks/runs/hunt.py --bugs [NAME...]     how many runs it takes to find each seeded bug

The rates are only meaningful on an idle machine.
"""

import argparse
import tempfile
from pathlib import Path

from _bug_cases import CASES, SETTINGS

from splitbrain.harness.campaigns.executors import open_workers
from splitbrain.harness.campaigns.hunt.campaign import Hunt, HuntOptions
from splitbrain.harness.campaigns.runner import run_campaign
from splitbrain.system_under_test.leader_follower.bugs import BUGS

RUNS = 300
PLAN = {
    "nodes": 3,
    "concurrency": 4,
    "rate": 100.0,
    "time_limit_s": 1.0,
    "quiet_s": 0.3,
    "options": {"heartbeat_ms": 20, "election_timeout_ms": 100, "wait_ms": 300},
}
AIMING_FIELDS = ("target", "partition", "combine", "interval_s", "duration_s", "time_limit_s")
"""The fields of a bug's setting that say where and when faults are injected. The hunt must do without them."""


def run_hunt(fields, runs, jobs):
    """Hunt from seed 1 on, and return the report."""
    hunt = Hunt({**fields, "seed": 1}, HuntOptions(runs=runs))
    with open_workers(jobs, None, [hunt.swarm.plan]) as workers, tempfile.TemporaryDirectory() as store:
        run_campaign(hunt, workers, Path(store))
    return hunt.report


def hunt_seeded_bugs(names, runs, jobs):
    """Print a line for each bug. The hunt gets the workload, the options and the fault types of its setting."""
    for name in names or BUGS:
        setting = SETTINGS[CASES[name].setting].as_fields(name, seed=1)
        fields = {field: value for field, value in setting.items() if field not in AIMING_FIELDS}
        report = run_hunt(fields, runs, jobs)
        outcome = f"not in {report.runs} runs"
        if report.findings:
            finding = report.findings[0]
            outcome = f"run {finding.run_number}: {finding.anomaly}, by {finding.means}"
        print(f"{name:<26} {report.seconds:5.1f} s  {outcome}", flush=True)


def main():
    """Print the measurements."""
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--bugs", nargs="*", choices=BUGS, metavar="NAME")
    parser.add_argument("--runs", type=int, default=RUNS)
    parser.add_argument("--jobs", type=int, help="with --bugs (default: one per core)")
    arguments = parser.parse_args()
    if arguments.bugs is not None:
        hunt_seeded_bugs(arguments.bugs, arguments.runs, arguments.jobs)
        return
    for jobs in (1, 2):
        report = run_hunt(PLAN, arguments.runs, jobs)
        print(f"{jobs} jobs  {report.runs / report.seconds:6.1f} runs/s")


if __name__ == "__main__":
    main()
