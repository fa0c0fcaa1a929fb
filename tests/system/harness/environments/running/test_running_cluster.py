"""An etcd cluster that was started by hand is tested with a fault from commands, which is lifted however a run ends."""

import json
import os
import signal
import socket
import subprocess
import sys
import time
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.support import ROOT

pytestmark = pytest.mark.etcd

SPLITBRAIN = (sys.executable, "-c", "import sys; from splitbrain.harness.cli import main; sys.exit(main())")
NODES = ("n1", "n2", "n3")
LIMIT_S = 180
EXAMPLE = ROOT / "examples" / "own-faults.toml"
PATIENT = ("--rate", "50", "--op-timeout", "5", "--quiet-period", "1")
BOTH_KINDS = """
[[faults]]
kind = "lost-answer"
target = "all"
at_s = 0.5
duration_s = 2

[[faults]]
kind = "suspend"
target = "follower-1"
at_s = 3
duration_s = 1
"""
LASTING = """
[[faults]]
kind = "suspend"
target = "follower-1"
at_s = 0.5
"""


class HandMadeCluster:
    """Three servers, and the folder that has their process ids."""

    def __init__(self, folder: Path, stack: ExitStack) -> None:
        self.folder = folder
        self.variables = {**os.environ, "XDG_STATE_HOME": str(folder / "state")}
        client_ports = {node: reserve_port(stack) for node in NODES}
        peer_urls = {node: f"http://127.0.0.1:{reserve_port(stack)}" for node in NODES}
        self.addresses = ",".join(f"127.0.0.1:{port}" for port in client_ports.values())
        self.pids = []
        for node in NODES:
            url = f"http://127.0.0.1:{client_ports[node]}"
            command = [
                *("etcd", "--name", node, "--listen-client-urls", url, "--advertise-client-urls", url),
                *("--listen-peer-urls", peer_urls[node], "--initial-advertise-peer-urls", peer_urls[node]),
                *("--initial-cluster", ",".join(f"{name}={peer}" for name, peer in peer_urls.items())),
            ]
            server = stack.enter_context(subprocess.Popen(command, cwd=folder, stderr=subprocess.DEVNULL))
            stack.callback(server.kill)
            (folder / f"{node}.pid").write_text(str(server.pid))
            self.pids.append(server.pid)

    def start_run(self, faults: str, time_limit_s: int) -> subprocess.Popen[str]:
        (self.folder / "plan.toml").write_text(EXAMPLE.read_text() + faults)
        command = [*SPLITBRAIN, "run", "plan.toml", "--json", "--store", "store", "--time-limit", str(time_limit_s)]
        command += ["--addresses", self.addresses, *PATIENT]
        return subprocess.Popen(command, cwd=self.folder, env=self.variables, stdout=subprocess.PIPE, text=True)

    def is_suspended(self) -> bool:
        return any("(stopped)" in Path(f"/proc/{pid}/status").read_text() for pid in self.pids)

    def end_run_during_the_fault(self, number: signal.Signals) -> None:
        with self.start_run(LASTING, time_limit_s=LIMIT_S) as run:
            try:
                while not self.is_suspended():
                    assert run.poll() is None
                    time.sleep(0.05)
                run.send_signal(number)
                run.communicate(timeout=LIMIT_S)
            finally:
                run.kill()


def reserve_port(stack: ExitStack) -> int:
    """Return a port that nobody else is given, and on which etcd can listen."""
    reservation = stack.enter_context(socket.socket())
    reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    reservation.bind(("127.0.0.1", 0))
    return reservation.getsockname()[1]


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with ExitStack() as stack:
        yield HandMadeCluster(tmp_path_factory.mktemp("etcd"), stack)


def test_it_is_valid_under_a_fault_from_commands_and_lost_answers(cluster):
    with cluster.start_run(BOTH_KINDS, time_limit_s=6) as run:
        output, _ = run.communicate(timeout=LIMIT_S)
    result = json.loads(output)
    assert result["outcome"] == "valid", result["reason"]
    assert [(fault["kind"], fault["proven"]) for fault in result["faults"]] == [
        ("lost-answer", True),
        ("suspend", True),
    ]
    assert not cluster.is_suspended()


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM], ids=["Ctrl-C", "SIGTERM"])
def test_the_fault_is_lifted_after_a_signal(cluster, number):
    cluster.end_run_during_the_fault(number)
    assert not cluster.is_suspended()


def test_cleanup_lifts_the_fault_after_kill_9(cluster):
    cluster.end_run_during_the_fault(signal.SIGKILL)
    assert cluster.is_suspended()
    command = [*SPLITBRAIN, "cleanup", "--on", "running"]
    output = subprocess.check_output(command, cwd="/", env=cluster.variables, text=True, timeout=LIMIT_S)
    assert "fault suspend, of the run" in output
    assert not cluster.is_suspended()
