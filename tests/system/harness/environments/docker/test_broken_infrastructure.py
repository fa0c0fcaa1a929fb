"""Infrastructure that fails during a run is named and cleaned up, and never reported as a violation."""

from __future__ import annotations

import json
import os
import re
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import pytest

from splitbrain.formats.reader import read_history
from tests.support.containers import engine, made_by

pytestmark = pytest.mark.extended

SPLITBRAIN = [sys.executable, "-c", "import sys; from splitbrain.harness.cli import main; sys.exit(main())"]
SHORT = ["--nodes", "3", "--time-limit", "10", "--quiet-period", "0.3"]
"""A test must break the infrastructure before the time limit, and a busy engine takes seconds for one command."""
PACE = ["--interval", "0.4", "--fault-duration", "0.4"]
BEGIN_S = 120
END_S = 240


class BackgroundRun:
    """A run in a subprocess."""

    def __init__(self, store: Path, *words: str, **environment: str) -> None:
        self.store = store
        pace = [] if "none" in words else PACE
        self.process = subprocess.Popen(
            [*SPLITBRAIN, "run", *SHORT, *pace, "--seed", "3", "--json", "--store", str(store), *words],
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
            env=os.environ | environment,
        )

    def wait_for_history(self) -> str:
        """The run's id, once some operations are in its history."""
        deadline_s = time.monotonic() + BEGIN_S
        while time.monotonic() < deadline_s:
            for history in self.store.glob("*/2*/history.jsonl"):
                if history.stat().st_size > 10_000:
                    return history.parent.name
            assert self.process.poll() is None, self.process.communicate()
            time.sleep(0.05)
        raise AssertionError("the run recorded nothing")

    def end(self) -> tuple[int, dict[str, Any], str]:
        """Wait for the run, and return its exit code, result and stderr."""
        stdout, stderr = self.process.communicate(timeout=END_S)
        return self.process.returncode, json.loads(stdout) if stdout else {}, stderr


@contextmanager
def relay(path: Path, target: str = "/var/run/docker.sock") -> Iterator[threading.Event]:
    """A proxy for the engine's socket, which shuts down when the event is set."""
    gone = threading.Event()
    pairs = []
    forwarders = []

    def forward(source: socket.socket, sink: socket.socket) -> None:
        try:
            while data := source.recv(65536):
                sink.sendall(data)
        except OSError:
            pass
        for end in (source, sink):
            with suppress(OSError):
                end.shutdown(socket.SHUT_RDWR)

    def serve() -> None:
        while not gone.is_set():
            try:
                near = listener.accept()[0]
            except OSError:
                continue
            far = socket.socket(socket.AF_UNIX)
            far.connect(target)
            pairs.extend((near, far))
            for ends in ((near, far), (far, near)):
                forwarders.append(threading.Thread(target=forward, args=ends, daemon=True))
                forwarders[-1].start()
        listener.close()
        for end in pairs:
            with suppress(OSError):
                end.shutdown(socket.SHUT_RDWR)

    listener = socket.socket(socket.AF_UNIX)
    listener.bind(str(path))
    listener.listen(50)
    listener.settimeout(0.05)
    thread = threading.Thread(target=serve)
    thread.start()
    try:
        yield gone
    finally:
        gone.set()
        thread.join()
        for forwarder in forwarders:
            forwarder.join()
        for end in pairs:
            end.close()


@pytest.mark.docker
@pytest.mark.parametrize("nemesis", ["none", "kill"])
def test_a_container_that_is_removed_externally_is_reported_and_the_others_are_cleaned(
    tmp_path: Path, nemesis: str
) -> None:
    run = BackgroundRun(
        tmp_path, "--on", "docker", "--nemesis", nemesis, *([] if nemesis == "none" else ["--target", "one"])
    )
    run_id = run.wait_for_history()
    engine("rm", "--force", f"splitbrain-{run_id}-n2")
    code, result, _ = run.end()
    assert (code, result["outcome"]) == (255, "infrastructure")
    assert "n2: its container is no longer running (somebody removed it)" in result["reason"]
    assert made_by(run_id) == []


BLOCK_SSH = ["iptables", "-I", "INPUT", "-p", "tcp", "--dport", "22", "-j", "REJECT", "--reject-with", "tcp-reset"]


@pytest.mark.docker
def test_a_node_whose_ssh_is_blocked_permanently_is_reported_and_everything_is_cleaned(tmp_path: Path) -> None:
    run = BackgroundRun(tmp_path, "--on", "docker", "--nemesis", "kill", "--target", "n2")
    run_id = run.wait_for_history()
    engine("exec", f"splitbrain-{run_id}-n2", *BLOCK_SSH)
    code, result, _ = run.end()
    assert (code, result["outcome"]) == (255, "infrastructure")
    assert re.search(r"\bn2\b.*(connect|SSH)", result["reason"]), result["reason"]
    assert made_by(run_id) == []


@pytest.mark.docker
def test_an_engine_that_is_restarted_and_stops_all_containers_is_reported_and_everything_is_cleaned(
    tmp_path: Path,
) -> None:
    """As its daemon does: it stops responding for a while, its containers exit, and then it responds again."""
    path = tmp_path / "engine.sock"
    with relay(path) as gone:
        run = BackgroundRun(tmp_path / "s", "--on", "docker", "--nemesis", "pause", DOCKER_HOST=f"unix://{path}")
        run_id = run.wait_for_history()
        nodes = [f"splitbrain-{run_id}-n{number}" for number in (1, 2, 3)]
        gone.set()
        engine("kill", *nodes)
    path.unlink()
    with relay(path):
        code, result, _ = run.end()
    assert (code, result["outcome"]) == (255, "infrastructure")
    assert re.search(r"\bn[123]\b", result["reason"]), result["reason"]
    assert made_by(run_id) == []


@pytest.mark.docker
def test_an_engine_that_goes_away_is_reported_and_cleanup_removes_its_leftovers(tmp_path: Path) -> None:
    path = tmp_path / "engine.sock"
    with relay(path) as gone:
        run = BackgroundRun(tmp_path / "s", "--on", "docker", "--nemesis", "kill", DOCKER_HOST=f"unix://{path}")
        run_id = run.wait_for_history()
        gone.set()
        code, result, _ = run.end()
    assert (code, result["outcome"]) == (255, "infrastructure")
    assert "could not be removed" in result["reason"]
    assert "splitbrain cleanup" in result["reason"]
    assert made_by(run_id) != []
    subprocess.run([*SPLITBRAIN, "cleanup", "--on", "docker", "--run", run_id], check=True, timeout=60)
    assert made_by(run_id) == []


@pytest.mark.volume
@pytest.mark.parametrize("environment", ["sim", "local", pytest.param("docker", marks=pytest.mark.docker)])
def test_a_full_disk_ends_the_run_with_an_error_message_and_keeps_the_recorded_history(
    tmp_path: Path, environment: str
) -> None:
    store = tmp_path / "small disk"
    store.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=96k", "tmpfs", str(store)], check=True)
    try:
        code, _, stderr = BackgroundRun(store, "--on", environment, "--rate", "400").end()
        assert code == 255
        assert "No space left on device" in stderr.splitlines()[-1]
        assert "Traceback" not in stderr
        [history] = store.glob("*/2*/history.jsonl*")
        assert len(read_history(history).events) > 100
        assert (history.parent / "plan.json").stat().st_size > 0
        assert environment != "docker" or made_by(history.parent.name) == []
    finally:
        subprocess.run(["umount", str(store)], check=True)
