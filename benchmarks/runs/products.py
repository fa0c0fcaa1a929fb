"""Run the plain command of each product once, and print its verdict, its time and the memory of its containers.

    python benchmarks/runs/products.py [PRODUCT...] [--store DIRECTORY]

Without names, it runs every product. The time is the wall time of the whole command, so a first run includes building
the images. The memory is the largest sum over the run's containers, without the cache of files that they no longer use.
It is sampled, so a short peak may be missed. The exit code is 1 if a product got no verdict.
"""

from __future__ import annotations

import argparse
import json
import subprocess
import sys
import tempfile
import time
from contextlib import suppress

import docker.errors
from docker import DockerClient

from splitbrain.base import registry
from splitbrain.harness.environments.docker.containers import OWNER_LABEL
from splitbrain.harness.environments.docker.engine import connect

NOT_PRODUCTS = ("leader-follower", "custom")
VERDICTS = ("valid", "violation")
SAMPLE_S = 3.0
MIB = 1 << 20


def measure_memory(client: DockerClient, pid: int) -> int:
    """Return the bytes that the containers of a process use now, counted as `docker stats` does."""
    total = 0
    for container in client.api.containers(filters={"label": OWNER_LABEL}):
        if f"/{pid}/" not in container["Labels"][OWNER_LABEL]:
            continue
        with suppress(docker.errors.DockerException, ValueError):  # a fault may have removed it meanwhile
            memory = client.api.stats(container["Id"], stream=False, one_shot=True)["memory_stats"]
            details = memory.get("stats", {})
            unused_cache = details.get("total_inactive_file", details.get("inactive_file", 0))
            total += memory.get("usage", 0) - unused_cache
    return total


def run_product(client: DockerClient, product: str, store: str) -> bool:
    """Run one product, and print its line. Returns whether it got a verdict."""
    command = [sys.executable, "-m", "splitbrain", "run", product, "--json", "--store", store]
    began_s = time.perf_counter()
    peak = 0
    with tempfile.TemporaryFile() as output, subprocess.Popen(command, stdout=output) as process:
        while process.poll() is None:
            peak = max(peak, measure_memory(client, process.pid))
            with suppress(subprocess.TimeoutExpired):
                process.wait(SAMPLE_S)
        output.seek(0)
        printed = output.read()
    seconds = time.perf_counter() - began_s
    result = json.loads(printed or "{}")
    outcome = result.get("outcome", f"exit {process.returncode}")
    faults = len(result.get("faults", ()))
    print(f"{product:<16} {outcome:<14} {faults:>6} {seconds:>7.0f} {peak / MIB:>6.0f}", flush=True)
    if outcome not in VERDICTS and result.get("reason"):
        print(f"    {result['reason']}", flush=True)
    return outcome in VERDICTS


def main() -> int:
    """Run the products that the command line names, or all."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("products", nargs="*", metavar="PRODUCT")
    parser.add_argument("--store", default="store", help="where the runs are kept (default: store)")
    options = parser.parse_args()
    products = options.products or [name for name in registry.names("systems") if name not in NOT_PRODUCTS]
    print(f"{'product':<16} {'verdict':<14} {'faults':>6} {'seconds':>7} {'MiB':>6}", flush=True)
    with connect() as client:
        have_verdicts = [run_product(client, product, options.store) for product in products]
    return 0 if all(have_verdicts) else 1


if __name__ == "__main__":
    sys.exit(main())
