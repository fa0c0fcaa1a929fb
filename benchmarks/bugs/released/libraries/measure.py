"""Hunt in each application with its plain plan, on the buggy or the fixed release of its library: see README.md."""

from __future__ import annotations

import argparse
import json
import os
import shutil
import subprocess
import sys
import tomllib
from functools import partial
from pathlib import Path
from typing import Any

HERE = Path(__file__).resolve().parent
COMPOSE = ["docker-compose"] if shutil.which("docker-compose") else ["docker", "compose"]


def hunt(name: str, version: str, options: argparse.Namespace) -> dict[str, Any]:
    """Start a new Compose project, hunt in it, and remove it. Returns the content of `hunt.json`."""
    variables = os.environ | {"VERSION": version, "COMPOSE_PROJECT_NAME": f"{name}-{os.getpid()}"}
    run = partial(subprocess.run, cwd=HERE / name, env=variables, stdout=sys.stderr, check=True)
    store = options.store.resolve() / f"{name}-{version}-{options.seed}"
    command = [sys.executable, "-m", "splitbrain", "hunt", "plan.toml", "--no-shrink", "--json", "--store", str(store)]
    command += ["--seed", str(options.seed), "--time-limit", options.time_limit]
    if not (HERE / name / "deps" / version).exists():
        run(["sh", "install.sh", version])
    try:
        run([*COMPOSE, "up", "--detach", "--build"])
        ended = run(command, stdout=subprocess.PIPE, check=False)
    finally:
        run([*COMPOSE, "down", "--timeout", "0"])
    if not ended.stdout:
        sys.exit(f"The hunt of {name} exited with {ended.returncode}.")
    return dict(json.loads(ended.stdout))


def main() -> None:
    """Print a row for each application."""
    bugs = tomllib.loads((HERE / "bugs.toml").read_text(encoding="utf-8"))
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("release", choices=["buggy", "fixed"])
    parser.add_argument("--seed", type=int, required=True)
    parser.add_argument("--only", nargs="+", choices=list(bugs), default=list(bugs))
    parser.add_argument("--time-limit", default="3m", help="of each hunt (default: 3m)")
    parser.add_argument("--store", type=Path, default=Path("store/libraries"))
    options = parser.parse_args()
    print("| library | version | result | seconds | runs (without a verdict) | faults |\n|---|---|---|---:|---:|---:|")
    for name in options.only:
        version = bugs[name][options.release]
        report = hunt(name, version, options)
        result = report["findings"][0]["counterexample_headline"] if report["findings"] else report["outcome"]
        runs = f"{report['runs']} ({report['runs'] - report['decided']})"
        print(f"| {name} | {version} | {result} | {report['seconds']:.0f} | {runs} | {report['faults']} |", flush=True)


if __name__ == "__main__":
    main()
