"""Measure `splitbrain shrink` on recorded findings: see README.md beside this file.

    python benchmarks/bugs/measure.py hunt --only log-not-synced,term-not-saved
    python benchmarks/bugs/shrinking.py store/bugs/*/ --fix ' --mistake [a-z-]+' ''

Each argument is a store with a hunt. Its first finding is shrunk in a copy. The resulting plan then runs four times
with fresh seeds, and once on the correct system. The exit code is 1 if that run is a violation.
"""

from __future__ import annotations

import argparse
import json
import re
import shutil
import subprocess
import sys
import tempfile
import time
import tomllib
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

SPLITBRAIN = str(Path(sys.executable).with_name("splitbrain"))
FRESH_RUNS = 4
COLUMNS = ("finding", "faults", "remaining faults", "trials", "seconds", "fresh runs that fail", "correct system")


def call(*words: str | Path) -> dict:
    """Run a command of splitbrain, and return its JSON."""
    done = subprocess.run([SPLITBRAIN, *map(str, words), "--json"], capture_output=True, text=True, check=False)
    if not done.stdout.startswith("{"):
        sys.exit(f"splitbrain {words[0]} failed: {done.stderr}")
    return json.loads(done.stdout)


def copy_finding(store: Path, directory: Path) -> Path:
    """Copy the run of the latest hunt's first finding, since `shrink` rewrites its reports."""
    hunt = store / "hunt" / "latest"
    findings = json.loads((hunt / "hunt.json").read_text())["findings"]
    if not findings:
        sys.exit(f"{hunt} has no finding.")
    family, name = Path(findings[0]["run"]).parts[-2:]
    return Path(shutil.copytree(hunt / "runs" / family / name, directory / "finding"))


def describe_fault(fault: dict) -> str:
    """Such as "kill all at rename"."""
    trigger = f" at {fault['after']['event']}" if "after" in fault else ""
    return f"{fault['kind']} {fault.get('target', 'random')}{trigger}"


def measure(store: Path, directory: Path, options: argparse.Namespace) -> list[str]:
    """Shrink one finding, run the result, and return the cells under COLUMNS."""
    finding = copy_finding(store, directory)
    before = len(json.loads((finding / "verdict.json").read_text())["faults"])
    began_s = time.monotonic()
    shrunk = call("shrink", finding / "plan.json", "--time-limit", options.time_limit, "--store", directory)
    cost = [str(shrunk["trials"]), f"{time.monotonic() - began_s:.0f}"]
    if shrunk["plan_file"] is None:
        return [str(store), str(before), "not reproduced", *cost, "", ""]

    plan = Path(shrunk["plan_file"])
    faults = tomllib.loads(plan.read_text())["faults"]
    fixed_text = plan.read_text()
    for pattern, replacement in options.fix:
        fixed_text = re.sub(pattern, replacement, fixed_text)
    if fixed_text == plan.read_text():
        sys.exit(f"No --fix matches {plan}.")
    fixed = directory / "fixed.toml"
    fixed.write_text(fixed_text)
    with ThreadPoolExecutor(2) as pool:
        plans = [fixed, *[plan] * FRESH_RUNS]
        control, *outcomes = pool.map(lambda each: call("run", each, "--store", directory)["outcome"], plans)
    remaining = ", ".join(map(describe_fault, faults)) or "none"
    failed = f"{outcomes.count('violation')} of {FRESH_RUNS}"
    return [str(store), f"{before} → {len(faults)}", remaining, *cost, failed, control]


def main() -> int:
    """Print each row as soon as it is known."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("stores", nargs="*", type=Path, metavar="STORE")
    parser.add_argument(
        "--fix",
        nargs=2,
        action="append",
        default=[],
        metavar=("REGEX", "TEXT"),
        help="a replacement that turns a plan into one for the correct system",
    )
    parser.add_argument("--time-limit", default="5m", help="of each shrink (default: 5m)")
    parser.add_argument("--keep", type=Path, metavar="DIRECTORY", help="keep the plans and runs here")
    options = parser.parse_args()
    if not options.stores:
        print("Nothing was measured: name the stores of some findings.")
        return 0
    print(f"| {' | '.join(COLUMNS)} |\n{'|---' * len(COLUMNS)}|", flush=True)
    is_accused = False
    with tempfile.TemporaryDirectory() as scratch:
        for number, store in enumerate(options.stores, 1):
            cells = measure(store, (options.keep or Path(scratch)) / str(number), options)
            is_accused |= cells[-1] == "violation"
            print(f"| {' | '.join(cells)} |", flush=True)
    return int(is_accused)


if __name__ == "__main__":
    sys.exit(main())
