"""The ssh environment, on three containers that run only sshd."""

from __future__ import annotations

import asyncio
import json
import os
import random
import shutil
import subprocess
import time
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from splitbrain.base.errors import InfrastructureError, PlanError
from splitbrain.harness.cli import main
from splitbrain.harness.environments.ssh.environment import SshEnvironment, build_ssh_settings, list_machines
from splitbrain.harness.environments.ssh.fleet import clean_machines
from splitbrain.harness.environments.supervised import NodeProcesses
from splitbrain.harness.products import Start
from splitbrain.system_under_test.leader_follower.system import SYSTEM
from tests.support.containers import engine
from tests.support.counting_system import SERVER, CountingSystem, read_greeting, wait_for_server
from tests.support.fault_evidence import assert_faults_are_proven
from tests.support.ssh_hosts import Machines, ssh_hosts

pytestmark = [pytest.mark.docker, pytest.mark.extended]
NODES = ("n1", "n2", "n3")


class Installed(CountingSystem):
    """The counting system as files and a command."""

    def start(self, node, cluster, options):
        return Start(["python3", "counting/server.py", node.name], files={"counting/server.py": SERVER})


@pytest.fixture(scope="module")
def machines(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Machines]:
    with ssh_hosts(tmp_path_factory.mktemp("access"), NODES) as made:
        yield made


def leftovers(machines: Machines, node: str) -> str:
    """What a run may leave on a machine, in one line; "" when there is nothing."""
    script = (
        "ls -d /opt/splitbrain* /var/lib/splitbrain /var/log/splitbrain /run/splitbrain 2>/dev/null;"
        "iptables -S | grep SPLITBRAIN; pgrep -f 'probe_listene[r]|server[.]py|leader_followe[r]'; true"
    )
    return " ".join(machines.shell(node, "sh", "-c", script).split())


@pytest.fixture(autouse=True)
def nothing_is_left(machines: Machines) -> Iterator[None]:
    yield
    assert {node: leftovers(machines, node) for node in NODES} == dict.fromkeys(NODES, "")


def with_cluster(machines: Machines, work: Any, system: Any = None, **changed: Any) -> Any:
    """Run work(cluster) on all three machines."""
    system = system or Installed()
    options = machines.options | changed

    async def main() -> Any:
        async with SshEnvironment().cluster(system, NODES, options, f"test-{os.getpid()}") as cluster:
            async with asyncio.timeout(240):
                await system.wait_ready(cluster, options, 60.0)
                return await work(cluster)

    return asyncio.run(main())


def test_process_faults_partitions_and_log_collection_work(machines: Machines, tmp_path: Path) -> None:
    async def work(cluster):
        net = cluster.net
        processes = cluster.processes
        await net.cut([("n1", "n2")])
        reached = [await net.reaches("n1", "n2"), await net.reaches("n2", "n1"), await net.reaches("n1", "n3")]
        await net.heal()
        reached.append(await net.reaches("n1", "n2"))
        await processes.kill("n3")
        states = [await processes.state("n3")]
        await processes.start("n3")
        await wait_for_server(cluster, "n3")
        await processes.pause("n2")
        states.append(await processes.state("n2"))
        await processes.resume("n2")
        assert not await processes.stop("n2")
        assert await processes.state("n2") == "stopped"
        await cluster.collect_logs(tmp_path)
        return reached, states, await read_greeting(cluster, "n3")

    assert with_cluster(machines, work) == ([False, True, True, True], ["stopped", "paused"], "n3 2")
    assert "start 2" in (tmp_path / "n3" / "server.log").read_text()


def test_the_store_is_installed_serves_and_is_gone_afterwards(machines: Machines) -> None:
    async def work(cluster):
        return await SYSTEM.leader(cluster)

    assert with_cluster(machines, work, SYSTEM) in NODES


def test_everything_may_go_through_sudo(machines: Machines) -> None:
    async def work(cluster):
        return await cluster.processes.state("n1")

    assert with_cluster(machines, work, sudo=True) == "running"
    assert machines.shell("n1", "cat", "/tmp/sudo").count("sudo") > 3


def test_machines_are_reached_through_a_jump_host(machines: Machines) -> None:
    async def work(cluster):
        return await cluster.processes.state("n2")

    jump = f"root@{machines.addresses['n3']}"
    assert with_cluster(machines, work, jump=jump) == "running"


def test_a_dead_machine_is_reported_and_the_others_are_cleaned(
    machines: Machines, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("splitbrain.harness.environments.ssh_connection.BACKOFF_S", (0.0, 0.05))
    engine("pause", machines.names["n2"])
    monkeypatch.setattr("splitbrain.harness.environments.ssh_connection.CONNECT_S", 2.0)
    try:
        with pytest.raises(InfrastructureError, match=rf"n2: .*cannot connect to {machines.addresses['n2']}:22"):
            with_cluster(machines, None)
    finally:
        engine("unpause", machines.names["n2"])


def test_a_machine_in_use_is_rejected_and_can_be_cleaned(machines: Machines) -> None:
    machines.shell("n1", "sh", "-c", "mkdir -p /opt/splitbrain && echo earlier-run >/opt/splitbrain/run")
    machines.shell("n1", "mkdir", "/opt/splitbrain.77")  # of one that was killed while it prepared the machine
    with pytest.raises(InfrastructureError, match=r"n1 \(.*\): in use by the run earlier-run"):
        with_cluster(machines, None)
    options = machines.options
    assert len(clean_machines(list_machines(options), build_ssh_settings(options))) == len(NODES)


def test_another_users_directory_is_not_touched(machines: Machines) -> None:
    machines.shell("n1", "mkdir", "/opt/splitbrain")
    try:
        with pytest.raises(InfrastructureError, match="that is none of ours"):
            with_cluster(machines, None)
    finally:
        machines.shell("n1", "rmdir", "/opt/splitbrain")


def test_connections_that_are_dropped_at_random_do_no_harm(machines: Machines) -> None:
    """sshd's sessions are killed again and again: idempotent commands are retried.

    Each round has one disconnect. Without that limit, chance would sometimes interrupt all attempts of one command.
    """
    rng = random.Random(7)
    cut: list[bool] = []

    def cut_connection(node: str) -> None:
        time.sleep(rng.uniform(0.0, 0.15))
        words = ["docker", "exec", machines.names[node], "pkill", "-KILL", "-f", "sshd: root"]
        cut.append(subprocess.run(words, capture_output=True, timeout=60).returncode == 0)

    async def work(cluster):
        for number in range(15):
            node = NODES[number % 3]
            cutting = asyncio.create_task(asyncio.to_thread(cut_connection, node))
            await cluster.processes.pause(node)
            assert await cluster.processes.state(node) == "paused"
            await cluster.processes.resume(node)
            await cluster.net.cut([("n1", "n2")] if number % 2 else [])
            await cutting
        await cluster.net.heal()
        return [await cluster.processes.state(node) for node in NODES]

    assert with_cluster(machines, work) == ["running"] * 3
    assert sum(cut) >= 5


def test_too_few_machines_or_a_system_that_is_not_installed_are_rejected(machines: Machines) -> None:
    with pytest.raises(PlanError, match="1 machines for 3 nodes"):
        with_cluster(replace(machines, options=machines.options | {"machines": "root@10.0.0.1"}), None)
    absent = Installed()
    absent.executables = ("python3", "no-such-server")
    with pytest.raises(
        InfrastructureError,
        match=r"^counting needs `no-such-server`, [^`]* on n1 [^`]*$",
    ):
        with_cluster(machines, None, absent)


def test_the_command_runs_a_test_over_ssh(
    machines: Machines, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    # There is time for a second kill: the first finds no follower if the partition before it has caused an election.
    short = [
        "--time-limit",
        "8",
        "--quiet-period",
        "0.3",
        "--interval",
        "0.5",
        "--fault-duration",
        "0.5",
        "--seed",
        "2",
    ]
    # The leader is spared: on a slow machine, elections would leave so short a run too few successes.
    faults = ["--nemesis", "kill,partition", "--target", "follower-1", "--partition", "isolate"]
    output = ["--json", "--store", str(tmp_path / "run s")]
    code = main(["run", "--on", "ssh", *machines.flags(), *short, *faults, *output])
    result = json.loads(capsys.readouterr().out)
    assert code == 0, result
    assert result["plan"]["nodes"] == 3
    assert_faults_are_proven(result)
    assert {path.name for path in (Path(result["run"]) / "nodes").iterdir()} == set(NODES)


@pytest.mark.etcd
def test_a_product_runs_on_machines_that_have_it_installed(
    machines: Machines, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    for name in machines.names.values():
        for program in ("etcd", "etcdctl"):
            engine("cp", "--follow-link", str(shutil.which(program)), f"{name}:/usr/local/sbin/{program}")
    short = [
        "--time-limit",
        "3",
        "--quiet-period",
        "0.3",
        "--interval",
        "0.5",
        "--fault-duration",
        "0.5",
        "--seed",
        "2",
    ]
    faults = ["--nemesis", "kill", "--target", "follower-1", "--json", "--store", str(tmp_path)]
    code = main(["run", "etcd", "--on", "ssh", *machines.flags(), *short, *faults])
    result = json.loads(capsys.readouterr().out)
    assert code == 0, result
    version = json.loads((Path(result["run"]) / "product.json").read_text())["version"]
    assert f"etcd Version: {version}\n" in machines.shell("n1", "etcd", "--version")


def test_doctor_looks_at_each_machine_and_cleanup_removes_the_leftovers_of_a_killed_harness(
    machines: Machines, capsys: pytest.CaptureFixture[str]
) -> None:
    address = machines.addresses["n1"]
    machines.shell("n1", "sh", "-c", "mkdir -p /opt/splitbrain && echo '2 $(touch /tmp/no)' >/opt/splitbrain/run")
    assert main(["doctor", "ssh", "--json", *machines.flags()]) == 255
    findings = {finding["capability"]: finding for finding in json.loads(capsys.readouterr().out)}
    assert findings[address]["detail"] == "it is in use by the run 2 $(touch /tmp/no)"
    assert findings[machines.addresses["n2"]]["available"]
    assert findings["partition"]["available"]
    assert main(["cleanup", "--on", "ssh", *machines.flags()]) == 0
    assert capsys.readouterr().out.splitlines() == [f"{one} is clean" for one in machines.addresses.values()]


def test_a_machine_that_cannot_be_reached_any_more_is_reported_and_cleaned_once_it_is_back(
    machines: Machines, tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("splitbrain.harness.environments.ssh_connection.BACKOFF_S", (0.0, 0.05))
    # The open connection goes silent. New ones are refused, so that only one command waits for its deadline.
    to_sshd = ["INPUT", "-p", "tcp", "--dport", "22"]
    rules = [[*to_sshd, "-j", "REJECT"], [*to_sshd, "--syn", "-j", "REJECT", "--reject-with", "tcp-reset"]]
    kill = NodeProcesses.kill
    inserted = []

    async def cut_before_first_kill(processes: NodeProcesses, node: str) -> None:
        while rules:
            inserted.append(rules.pop(0))
            machines.shell("n2", "iptables", "-I", *inserted[-1])
        await kill(processes, node)

    monkeypatch.setattr(NodeProcesses, "kill", cut_before_first_kill)
    words = ["--time-limit", "3", "--quiet-period", "0.3", "--nemesis", "kill", "--target", "n2", "--interval", "0.5"]
    try:
        code = main(
            ["run", "--on", "ssh", *machines.flags(), *words, "--json", "--store", str(tmp_path), "--seed", "1"]
        )
    finally:
        for rule in inserted:
            machines.shell("n2", "iptables", "-D", *rule)
    result = json.loads(capsys.readouterr().out)
    assert (code, result["outcome"]) == (255, "infrastructure")
    assert "n2" in result["reason"]
    assert (leftovers(machines, "n1"), leftovers(machines, "n3")) == ("", "")
    assert main(["cleanup", "--on", "ssh", *machines.flags()]) == 0
