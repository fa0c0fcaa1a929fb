"""`examples/service` runs as documented, with a fault on the connections to its database."""

import json
import os
import shutil
import subprocess
import sys
from functools import partial
from pathlib import Path

import pytest

from splitbrain.harness.environments.docker.engine import connect
from splitbrain.harness.environments.docker.images import LOCAL_BASE

pytestmark = [pytest.mark.docker, pytest.mark.extended]
EXAMPLE = Path(__file__).parents[5] / "examples" / "service"
COMPOSE = ["docker-compose"] if shutil.which("docker-compose") else ["docker", "compose"]
FAULTS = ["--target", "db", "--interval", "1", "--fault-duration", "3"]


@pytest.mark.parametrize(
    ("nemesis", "mistake", "code"),
    [("lost-response", "", 0), ("lost-response", "retry", 1), ("truncated-response,held-response", "", 0)],
)
def test_only_a_retry_without_its_key_duplicates_an_item(tmp_path, nemesis, mistake, code):
    variables = {"MISTAKE": mistake, "COMPOSE_PROJECT_NAME": f"example-{os.getpid()}"}
    with connect() as client:
        variables["BASE"] = LOCAL_BASE if client.images.list(LOCAL_BASE) else ""
    run = partial(subprocess.run, cwd=EXAMPLE, env=os.environ | variables, timeout=600, check=True)
    command = [sys.executable, "-m", "splitbrain", "run", "plan.toml", *FAULTS, "--time-limit", "15", "--seed", "1"]
    try:
        run([*COMPOSE, "up", "--detach", "--build"])
        assert run([*command, "--nemesis", nemesis, "--store", str(tmp_path)], check=False).returncode == code
    finally:
        run([*COMPOSE, "down", "--timeout", "0"])

    faults = json.loads((tmp_path / "latest" / "verdict.json").read_text())["faults"]
    proven = {fault["kind"] for fault in faults if fault["nodes"] == ["n2"] and fault["proven"]}
    assert proven == set(nemesis.split(","))
    if mistake:
        counterexample = json.loads((tmp_path / "latest" / "counterexample.json").read_text())
        assert counterexample["groups"][0]["name"] == "duplicate-element"
        assert "app → db" in counterexample["disturbed"][0]


@pytest.mark.x86_64
def test_the_sentinel_example_has_a_split_brain(tmp_path):
    variables = {"COMPOSE_PROJECT_NAME": f"sentinel-{os.getpid()}"}
    with connect() as client:
        variables["BASE"] = LOCAL_BASE if client.images.list(LOCAL_BASE) else ""
    run = partial(subprocess.run, cwd=EXAMPLE.with_name("sentinel"), env=os.environ | variables, timeout=600)
    command = [sys.executable, "-m", "splitbrain", "run", "plan.toml", "--rate", "50", "--store", str(tmp_path)]
    try:
        run([*COMPOSE, "up", "--detach", "--build"], check=True)
        assert "Split brain" in run(command, capture_output=True, text=True).stdout
    finally:
        run([*COMPOSE, "down", "--volumes", "--rmi", "local", "--timeout", "0"])
