"""An etcd cluster that was started by hand is tested with a fault from commands, which is healed however a run ends."""

import asyncio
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

from splitbrain.base.undo_log import UndoLog
from splitbrain.harness.clients.urls import find_url_clients
from splitbrain.harness.products import open_http
from splitbrain.history.op import Op
from splitbrain.system_under_test.etcd import encode, encode_range, send_request
from tests.support import ROOT
from tests.support.clusters import ClusterAt
from tests.support.leftovers import remove_leftovers

pytestmark = [pytest.mark.etcd, pytest.mark.extended]

SPLITBRAIN = (sys.executable, "-c", "import sys; from splitbrain.harness.cli import main; sys.exit(main())")
NODES = ("n1", "n2", "n3")
LIMIT_S = 180
EXAMPLE = ROOT / "examples" / "custom-faults.toml"
PATIENT = ("--rate", "50", "--op-timeout", "5", "--quiet-period", "1")
BOTH_KINDS = """
[[faults]]
kind = "lost-response"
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
    """Three servers, and the directory that has their process ids."""

    def __init__(self, directory: Path, stack: ExitStack) -> None:
        self.directory = directory
        self.variables = {**os.environ, "XDG_STATE_HOME": str(directory / "state")}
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
            server = stack.enter_context(subprocess.Popen(command, cwd=directory, stderr=subprocess.DEVNULL))
            stack.callback(server.kill)
            (directory / f"{node}.pid").write_text(str(server.pid))
            self.pids.append(server.pid)

    def start_run(self, faults: str, time_limit_s: int) -> subprocess.Popen[str]:
        (self.directory / "plan.toml").write_text(EXAMPLE.read_text() + faults)
        command = [*SPLITBRAIN, "run", "plan.toml", "--json", "--store", "store", "--time-limit", str(time_limit_s)]
        command += ["--addresses", self.addresses, *PATIENT]
        return subprocess.Popen(command, cwd=self.directory, env=self.variables, stdout=subprocess.PIPE, text=True)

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


def test_it_is_valid_under_a_fault_from_commands_and_lost_responses(cluster):
    with cluster.start_run(BOTH_KINDS, time_limit_s=6) as run:
        output, _ = run.communicate(timeout=LIMIT_S)
    result = json.loads(output)
    assert result["outcome"] == "valid", result["reason"]
    assert [(fault["kind"], fault["proven"]) for fault in result["faults"]] == [
        ("lost-response", True),
        ("suspend", True),
    ]
    assert not cluster.is_suspended()


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM], ids=["Ctrl-C", "SIGTERM"])
def test_the_fault_is_healed_after_a_signal(cluster, number):
    cluster.end_run_during_the_fault(number)
    assert not cluster.is_suspended()


def test_the_next_run_heals_the_fault_after_kill_9(cluster):
    cluster.end_run_during_the_fault(signal.SIGKILL)
    assert cluster.is_suspended()
    with cluster.start_run('[[faults]]\nkind = "client-delay"\n', time_limit_s=1) as run:
        run.communicate(timeout=LIMIT_S)
    assert not cluster.is_suspended()


def test_a_campaign_ends_when_a_fault_cannot_be_healed(cluster, tmp_path):
    plan = '[custom_faults.mark]\ninject = "echo >>injected"\nheal = "false"\n[[faults]]\nkind = "mark"\n'
    (tmp_path / "plan.toml").write_text(plan)
    command = [*SPLITBRAIN, "run", "etcd", "plan.toml", "--on", "running", "--addresses", cluster.addresses]
    command += ["--runs", "3", "--time-limit", "1", "--store", "store"]
    variables = {**os.environ, "XDG_STATE_HOME": str(tmp_path)}
    done = subprocess.run(command, cwd=tmp_path, env=variables, capture_output=True, text=True, timeout=LIMIT_S)
    assert done.returncode == 255, done.stderr
    assert "May still be in effect: fault mark" in done.stderr
    assert "Left in place: keys " in done.stderr
    assert (tmp_path / "injected").read_text() == "\n"
    assert len(list(tmp_path.glob("store/etcd*/2*"))) == 1


def test_cleanup_heals_the_fault_after_kill_9(cluster):
    cluster.end_run_during_the_fault(signal.SIGKILL)
    assert cluster.is_suspended()
    command = [*SPLITBRAIN, "cleanup", "--on", "running"]
    output = subprocess.check_output(command, cwd="/", env=cluster.variables, text=True, timeout=LIMIT_S)
    assert "fault suspend, of the run" in output
    assert not cluster.is_suspended()


@pytest.mark.parametrize("remover", ["the run", "cleanup", "the next run"])
def test_the_keys_of_a_run_are_removed_and_no_others(cluster, remover, tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    ports = [int(address.rpartition(":")[2]) for address in cluster.addresses.split(",")]
    servers = ClusterAt({node: ("127.0.0.1", port) for node, port in zip(NODES, ports, strict=True)})
    clients = find_url_clients({"client": "etcd://{host}:{port}/shop"})
    options = {"read": "linearizable", "deadline_s": LIMIT_S}
    foreign_key = encode("/shop/theirs")

    async def run():
        await clients.begin_run(servers, options, asyncio.get_running_loop().time() + LIMIT_S)
        client = clients.client(servers, "n1", options, 0)
        assert (await client.invoke(Op(f="write", key="k", value=1))).type == "ok"
        await client.close()
        with open_http(clients.members_of(servers)["n1"], timeout_s=LIMIT_S) as http:

            def list_keys():
                return [
                    entry["key"] for entry in send_request(http, "kv/range", **encode_range("/shop/", "/shop0"))["kvs"]
                ]

            send_request(http, "kv/put", key=foreign_key)
            assert len(list_keys()) == 2
            if remover != "the run":
                [file] = tmp_path.glob("*/*.jsonl")
                file.with_name("killed-00.jsonl").write_bytes(file.read_bytes())  # nobody holds the lock of a copy
            if remover == "cleanup":
                await asyncio.to_thread(remove_leftovers)
            elif remover == "the next run":
                await clients.begin_run(servers, options, asyncio.get_running_loop().time() + LIMIT_S)
            else:
                await clients.close_clients()
            assert list_keys() == [foreign_key]

    with UndoLog("keys", ["etcd"]) as servers.undo_log:
        asyncio.run(run())
