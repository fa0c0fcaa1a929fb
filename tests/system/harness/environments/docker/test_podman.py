"""The main job on rootful Podman, through its Docker socket."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from splitbrain.archive.store import Run, find_runs
from splitbrain.base import registry
from splitbrain.harness import cli
from splitbrain.harness.environments.docker.containers import remove_run, run_labels
from splitbrain.harness.environments.docker.engine import connect
from splitbrain.harness.environments.docker.images import build_node_image, find_base
from splitbrain.harness.environments.docker.owner import identify_this_process
from splitbrain.harness.environments.docker.product_images import ProductImages
from splitbrain.interfaces.progress import ignore_progress
from tests.support.containers import eventually, made_by

pytestmark = [pytest.mark.podman, pytest.mark.docker, pytest.mark.extended]

MAIN_JOB = [
    *(sys.executable, "-m", "splitbrain", "run", "--on", "docker", "--seed", "1", "--nodes", "3"),
    *("--nemesis", "partition,clock-skew", "--check", "linearizability,read-your-writes,monotonic-reads"),
]
CONFIG = '[containers]\ndefault_ulimits = ["nofile=4096:4096", "nproc=4096:4096"]\n'
"""By default Podman raises these limits, which needs CAP_SYS_RESOURCE. Not every CI machine has it."""


def copy_images(archive: Path) -> None:
    """Copy the main job's images from Docker, where other tests need them too."""
    with connect() as client:
        base = find_base(client, None, lambda: False)
        node = build_node_image(client, base, lambda: False)
        images = ProductImages(client, base, lambda: False, ignore_progress)
        store = images.obtain(registry.load("systems", "leader-follower"))
    subprocess.run(["docker", "save", "--output", archive, base, node, store.name], check=True)
    subprocess.run(["podman", "load", "--quiet", "--input", archive], check=True)
    archive.unlink()


@pytest.fixture(scope="module", autouse=True)
def podman(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    """Start Podman's API service. It gets its own network namespace, so that it shares no firewall with Docker."""
    directory = tmp_path_factory.mktemp("podman")
    copy_images(directory / "images.tar")
    config = directory / "containers.conf"
    config.write_text(CONFIG)
    socket = directory / "api.sock"
    command = ["unshare", "--net", "podman", "system", "service", "--time", "0", f"unix://{socket}"]
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("CONTAINERS_CONF", str(config))
        patch.setenv("DOCKER_HOST", f"unix://{socket}")
        with subprocess.Popen(command) as service:
            try:
                assert eventually(socket.exists)
                yield
            finally:
                service.terminate()


def test_the_main_job_is_valid_and_leaves_nothing_behind(tmp_path: Path) -> None:
    command = [*MAIN_JOB, "--time-limit", "20", "--target", "followers", "--store", tmp_path]
    done = subprocess.run(command, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr
    [directory] = find_runs(tmp_path)
    assert len({fault.kind for fault in Run(directory).result().faults if fault.proven}) == 2
    assert made_by(directory.name) == []


def test_cleanup_removes_a_killed_run(tmp_path: Path) -> None:
    with subprocess.Popen([*MAIN_JOB, "--time-limit", "600", "--store", tmp_path]) as harness:
        has_started = eventually(lambda: '"ok"' in (find_runs(tmp_path)[0] / "history.jsonl").read_text())
        harness.kill()
    [directory] = find_runs(tmp_path)
    leftovers = made_by(directory.name)
    assert cli.main(["cleanup", "--run", directory.name]) == 0
    assert has_started
    assert leftovers
    assert made_by(directory.name) == []


def test_teardown_keeps_the_volumes_of_another_run_of_the_same_process() -> None:
    run_ids = [f"test-{name}-{os.getpid()}" for name in ("first", "second")]
    with connect() as client, ThreadPoolExecutor() as threads:
        for run_id in run_ids:
            client.api.create_volume(run_id, labels=run_labels(run_id))
        for run_id in run_ids:
            assert remove_run(client, run_id, identify_this_process(), threads) == [f"volume {run_id}"]


def test_doctor_names_podman_and_the_architecture_as_uname_does(capsys: pytest.CaptureFixture[str]) -> None:
    assert cli.main(["doctor", "docker"]) == 0
    words = capsys.readouterr().out.split()
    assert "Podman" in words
    assert os.uname().machine in words
