"""Hunt each product with this splitbrain and with another, and compare how many faults they inject per minute.

    python benchmarks/runs/fault_rate.py --against ../old/.venv/bin/splitbrain
    python benchmarks/runs/fault_rate.py nats --against ../old/.venv/bin/splitbrain --time-limit 3m --options="--jobs 1"

The hunts run one after another, with the same seed, and continue after a finding. A short one first builds the images.
Only faults that took effect count. Operations are shown too, because faults on starved clusters would test less.

The exit code is 1 unless every hunt of this splitbrain injects twice the faults of the other, and four of five of its
runs reach a verdict. The rates are only meaningful on an idle machine.
"""

from __future__ import annotations

import argparse
import json
import os
import shlex
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import Any

PRODUCTS = ("etcd", "zookeeper", "nats")
THIS = (sys.executable, "-m", "splitbrain")
FACTOR_MIN = 2.0
DECIDED_SHARE_MIN = 0.8
HEADER = "| product | splitbrain | seconds | faults | a minute | operations | runs with a verdict | load before |"


def hunt(command: Sequence[str], product: str, options: Sequence[str]) -> dict[str, Any]:
    """Hunt in a temporary store, and return the content of `hunt.json`."""
    with tempfile.TemporaryDirectory() as store:
        words = [*command, "hunt", product, "--keep-going", "--no-shrink", "--json", "--store", store, *options]
        # The store is also the working directory, so that neither command imports the other's code.
        ended = subprocess.run(words, cwd=store, capture_output=True, text=True, check=False)
    if not ended.stdout:
        sys.exit(f"{shlex.join(words)} exited with {ended.returncode}:\n{ended.stderr}")
    report: dict[str, Any] = json.loads(ended.stdout)
    return report


def measure(label: str, command: Sequence[str], product: str, arguments: argparse.Namespace) -> dict[str, Any]:
    """Run one measured hunt, print its row, and return its report with the key "faults_a_minute" added."""
    options = ["--seed", str(arguments.seed), *shlex.split(arguments.options)]
    if not arguments.no_warm_up:
        hunt(command, product, [*options, "--runs", "1", "--run-time", "1s"])
    load, _, _ = os.getloadavg()
    report = hunt(command, product, [*options, "--time-limit", arguments.time_limit])
    report["faults_a_minute"] = 60 * report["faults"] / report["seconds"]
    cells = [
        product,
        label,
        f"{report['seconds']:.0f}",
        str(report["faults"]),
        f"{report['faults_a_minute']:.1f}",
        f"{report['operations']:,}",
        f"{report['decided']} of {report['runs']}",
        f"{load:.1f}",
    ]
    print(f"| {' | '.join(cells)} |", flush=True)
    return report


def main() -> int:
    """Print the table, and a line for each product."""
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("products", nargs="*", default=PRODUCTS, metavar="PRODUCT")
    parser.add_argument("--against", required=True, type=Path, metavar="FILE", help="the other splitbrain program")
    parser.add_argument("--time-limit", default="10m", metavar="TIME", help="of each hunt (default: 10m)")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--options", default="", help="further options of both hunts")
    parser.add_argument("--no-warm-up", action="store_true", help="the images exist")
    arguments = parser.parse_args()

    print(HEADER)
    print("|---|---|---:|---:|---:|---:|---:|---:|")
    summaries = []
    is_met = True
    for product in arguments.products:
        other = measure("other", [str(arguments.against.absolute())], product, arguments)
        this = measure("this", THIS, product, arguments)
        factor = this["faults_a_minute"] / other["faults_a_minute"] if other["faults"] else float("nan")
        has_enough_verdicts = this["decided"] >= DECIDED_SHARE_MIN * this["runs"]
        is_met = is_met and factor >= FACTOR_MIN and has_enough_verdicts
        parts = sorted(this["time_use"].items(), key=lambda item: item[1], reverse=True)
        time_use = ", ".join(f"{part} {part_s:.0f} s" for part, part_s in parts)
        summaries.append(f"{product}: {factor:.1f} times the faults. Its runs took: {time_use}.")
        summaries += [f"  finding: {finding['sentence']}" for finding in this["findings"]]
        summaries += [f"  no verdict: {problem['reason']}" for problem in this["problems"]]
    print("", *summaries, sep="\n")
    return 0 if is_met else 1


if __name__ == "__main__":
    sys.exit(main())
