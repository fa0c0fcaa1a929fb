"""Three small stores in three languages have a bug each. Commands alone find it, and find nothing once it is fixed."""

from __future__ import annotations

import gzip
import json
import os
import shutil
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

import pytest

from splitbrain.harness.environments.docker.engine import connect
from splitbrain.harness.environments.docker.images import build_node_image
from tests.support import ROOT
from tests.support.ssh_hosts import ssh_hosts
from tests.support.torture import gate_or_torture

pytestmark = pytest.mark.extended

EXAMPLES = ROOT / "examples" / "any-language"
SPLITBRAIN = (sys.executable, "-c", "import sys; from splitbrain.harness.cli import main; sys.exit(main())")
STORES = {
    "javascript": ("node store.mjs", "node client.mjs", ("--nemesis", "partition", "--target", "n1")),
    "go": ("./store", "./client", ("--nemesis", "kill", "--target", "n1")),
    "python": (
        f"{sys.executable} store.py",
        f"{sys.executable} client.py",
        ("--nemesis", "partition", "--target", "n1"),
    ),
}


@pytest.mark.parametrize("language", gate_or_torture(STORES, ["go", "python"]))
@pytest.mark.parametrize("fixed", ["", "1"], ids=["with its bug", "fixed"])
def test_the_bug_of_a_store_is_found_by_a_command(language: str, fixed: str, tmp_path: Path) -> None:
    directory = tmp_path / "examples"
    shutil.copytree(EXAMPLES, directory)
    if language == "go":
        for name in ("store", "client"):
            subprocess.run(["go", "build", "-o", name, f"{name}.go"], cwd=directory, check=True, timeout=300)
    server, client, faults = STORES[language]
    assert check(directory, server, client, *faults, fixed=fixed) == ("valid" if fixed else "invalid")


@pytest.mark.docker
@pytest.mark.parametrize("environment", ["docker", "ssh"])
def test_a_server_and_its_files_are_brought_to_containers_and_machines(environment: str, tmp_path: Path) -> None:
    shutil.copytree(EXAMPLES, tmp_path / "examples")
    options = ["--on", environment, "--server-files", "store.py", "--nemesis", "partition", "--target", "n1"]
    with ExitStack() as stack:
        if environment == "ssh":
            options += stack.enter_context(ssh_hosts(tmp_path, ("n1", "n2", "n3"))).flags()
        else:
            options += ["--image", build_node_image(stack.enter_context(connect()), None, lambda: False)]
        assert check(tmp_path / "examples", "python3 store.py", "python3 client.py", *options) == "invalid"


@pytest.mark.user_namespaces
def test_a_user_without_root_and_without_sbin_on_the_path_can_partition_the_network(tmp_path: Path) -> None:
    as_user = ["unshare", "--user", "--map-user=1000", "--map-group=1000", "env", "PATH=/usr/bin:/bin"]
    server, client, faults = STORES["python"]
    words = ["run", "--server", f"{server} {{node}} {{port}} {{peers}} {{data}}", "--client", client, *faults]
    words += ["--time-limit", "3", "--interval", "0.5", "--rate", "10", "-c", "2"]
    words += ["--seed", "1", "--store", str(tmp_path)]
    done = subprocess.run([*as_user, *SPLITBRAIN, *words], cwd=EXAMPLES, capture_output=True, text=True, timeout=300)
    assert done.returncode in (0, 1, 2), done.stdout + done.stderr
    assert b"the packet filters block" in gzip.decompress((tmp_path / "latest/history.jsonl.gz").read_bytes())


def check(directory: Path, server: str, client: str, *options: str, fixed: str = "") -> str:
    """Run a test in a directory, and return what it says about linearizability."""
    load = ("--time-limit", "12", "--rate", "60", "--concurrency", "5", "--json", "--store", "runs")
    words = ["run", "--server", f"{server} {{node}} {{port}} {{peers}} {{data}}", "--client", client, *options, *load]
    environment = {**os.environ, "SPLITBRAIN_SEED": "1", "FIXED": fixed}
    command = [*SPLITBRAIN, *words]
    done = subprocess.run(command, cwd=directory, env=environment, capture_output=True, text=True, timeout=300)
    assert done.stdout, done.stderr[-2000:]
    answers = {verdict["checker"]: verdict["answer"] for verdict in json.loads(done.stdout)["verdicts"]}
    return str(answers["linearizability"])
