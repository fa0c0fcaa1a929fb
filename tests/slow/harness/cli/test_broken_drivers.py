"""An installed driver that fails to import affects only its own products."""

import os
import subprocess
import sys

import pytest

from splitbrain.base import registry

pytestmark = pytest.mark.extended

BROKEN = {
    "confluent_kafka": "raise OSError('librdkafka.so: cannot open shared object file')",
    "kazoo": "raise RuntimeError('wrong version')",
    "nats": "raise SystemExit(1)",
    "psycopg": "raise ImportError('no pq wrapper available')",
    "pymongo": "import what_the_driver_needs",
    "pymysql": "this is not Python at all",
    "redis": "",
}
PROGRAM = """
from splitbrain.harness.cli import main

for command in (
    "list",
    "list faults",
    "list etcd",
    "doctor sim",
    "--completion bash",
    "run etcd --help-all",
    "run --dry-run",
    "run --matrix --dry-run",
    "hunt --runs 1 --run-time 4 --rate 50 --seed 1 --jobs 1",
    "nightly nightly.toml --jobs 1",
    "demo anomalies --list",
):
    assert main(command.split()) == 0, command
assert main(["run", "postgres"]) == 254
"""


def test_commands_work_while_every_driver_is_broken_in_another_way(tmp_path):
    for driver in registry.DRIVERS:
        (tmp_path / f"{driver}.py").write_text(BROKEN[driver])
    (tmp_path / "nightly.toml").write_text("seed = 1\ntime_limit_s = 1\nnemesis = []\n")
    environment = {**os.environ, "PYTHONPATH": str(tmp_path), "SPLITBRAIN_STORE": str(tmp_path / "store")}
    done = subprocess.run(
        [sys.executable, "-c", PROGRAM], cwd=tmp_path, env=environment, capture_output=True, text=True, timeout=300
    )
    assert done.returncode == 0, done.stderr
    assert "'postgres' needs the driver psycopg, which is installed but broken: ImportError: no pq" in done.stderr
