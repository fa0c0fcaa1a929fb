"""Measure how often one run of the README's command catches a failover bug in the leader-follower store.

    python benchmarks/runs/detection.py --seeds 10
    python benchmarks/runs/detection.py --seeds 3 --on docker --jobs 1

The exit code is 1 unless it catches 90 % overall and each bug half the time, and every correct store is valid.
"""

from __future__ import annotations

import argparse
import subprocess
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor

from splitbrain.harness.cli.demo import JOB

LEASE = "--lease monotonic --read lease --lease-ms 1000"
BUGS = (
    "no-fencing",
    "minority-quorum",
    "no-up-to-date-check",
    "divergent-tail-kept",
    "read-without-confirmation",
    "doubt-told-as-rejection",
)
LEASE_BUGS = ("lease-too-long", "lease-not-honoured", "lease-on-wall-clock")
CORRECT = {"correct": "", "correct-lease": LEASE}
STORES = {
    "async": "--replication async --read leader",
    **{bug: f"--bug {bug}" for bug in BUGS},
    **{bug: f"--bug {bug} {LEASE}" for bug in LEASE_BUGS},
    **CORRECT,
}


def run(name: str, seed: int, on: str) -> int:
    """Run the command on one store, and return its exit code."""
    options = f"{JOB} {STORES[name]} --seed {seed} --on {on}".split()
    with tempfile.TemporaryDirectory() as store:
        command = [sys.executable, "-m", "splitbrain", "run", *options, "--store", store]
        return subprocess.run(command, cwd=store, capture_output=True, check=False).returncode


def main() -> int:
    """Print a row for each store, and the overall rate."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", nargs="+", choices=STORES, default=list(STORES), metavar="STORE")
    parser.add_argument("--seeds", type=int, default=3)
    parser.add_argument("--first-seed", type=int, default=1)
    parser.add_argument("--on", choices=("sim", "docker"), default="sim")
    parser.add_argument("--jobs", type=int, default=2)
    arguments = parser.parse_args()
    seeds = range(arguments.first_seed, arguments.first_seed + arguments.seeds)

    broken_codes = []
    has_passed = True
    print("| store | violation | valid | other |\n|---|---|---|---|")
    with ThreadPoolExecutor(arguments.jobs) as pool:
        runs = {name: [pool.submit(run, name, seed, arguments.on) for seed in seeds] for name in arguments.only}
        for name, futures in runs.items():
            codes = [future.result() for future in futures]
            violations = codes.count(1)
            valid = codes.count(0)
            print(f"| {name} | {violations} | {valid} | {len(codes) - violations - valid} |", flush=True)
            if name in CORRECT:
                has_passed &= valid == len(codes)
            else:
                has_passed &= 2 * violations >= len(codes)
                broken_codes += codes
    caught = broken_codes.count(1)
    print(f"\n{caught} of {len(broken_codes)} runs of a broken store were violations.")
    return 0 if has_passed and caught >= 0.9 * len(broken_codes) else 1


if __name__ == "__main__":
    sys.exit(main())
