"""Score hunts on one half of the validation set, without revealing the bugs of the unseen half: see README.md."""

from __future__ import annotations

import argparse
import json
import os
import shlex
import subprocess
import sys
import tempfile
import tomllib
from pathlib import Path
from typing import Any

HERE = Path(__file__).resolve().parent
STORE = HERE.parents[2] / "build" / "bugs" / "validation"


def hunt(bug: str, seed: int, options: argparse.Namespace) -> dict[str, Any]:
    """Hunt in a temporary store, and return the content of `hunt.json`."""
    command = [str(options.splitbrain.absolute()), "hunt", str(HERE / "plan.toml"), *shlex.split(options.options)]
    command += ["--time-limit", f"{options.seconds}s", "--seed", str(seed), "--no-shrink", "--json"]
    variables = os.environ | {"STORE": str(STORE), "BUG": bug}
    with tempfile.TemporaryDirectory() as store:
        command += ["--store", store]
        ended = subprocess.run(command, cwd=store, env=variables, capture_output=True, text=True, check=False)
    if not ended.stdout:
        sys.exit(f"{shlex.join(command)} exited with {ended.returncode}:\n{ended.stderr}")
    report: dict[str, Any] = json.loads(ended.stdout)
    return report


def main() -> None:
    """Print a row for each bug, and the score. A finding after the time limit is a miss."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("half", choices=["seen", "unseen"])
    parser.add_argument("--seed", type=int, required=True, help="of the first hunt; each further one adds 1,000")
    parser.add_argument("--seconds", type=int, default=300, help="the time limit of each hunt (default: 300)")
    parser.add_argument("--splitbrain", type=Path, default=Path(sys.executable).with_name("splitbrain"))
    parser.add_argument("--options", default="--http-delete 'DELETE /kv/{key}'", help="further options of each hunt")
    options = parser.parse_args()
    subprocess.run(["go", "build", "-o", str(STORE), "."], cwd=HERE / "store", check=True)

    entries = tomllib.loads((HERE / "bugs.toml").read_text(encoding="utf-8"))
    bugs = [name for name, entry in entries.items() if entry["half"] == options.half]
    print("| bug | first finding | seconds | runs | faults |\n|---|---|---:|---:|---:|")
    found = 0
    for index, bug in enumerate(bugs):
        report = hunt(bug, options.seed + 1000 * index, options)
        found_s = report["first_finding_s"]
        found += found_s is not None and found_s <= options.seconds
        name = bug if options.half == "seen" else index + 1
        result = f"none ({report['outcome']})" if found_s is None else f"{found_s:.0f} s"
        print(f"| {name} | {result} | {report['seconds']:.0f} | {report['runs']} | {report['faults']} |", flush=True)
    print(f"\nHunts found {found} of {len(bugs)} bugs within {options.seconds} s.")


if __name__ == "__main__":
    main()
