"""Control over SSH: arguments, deadlines, lost connections, wrong keys, and nodes that died."""

from __future__ import annotations

import asyncio
import os
import time
from dataclasses import replace
from pathlib import Path

import pytest

from splitbrain.base.errors import InfrastructureError, RemoteError
from splitbrain.harness.environments import ssh_connection as ssh
from splitbrain.harness.environments.docker.environment import DockerEnvironment
from tests.support.containers import Up, engine, made_by
from tests.support.counting_system import CountingSystem

pytestmark = [pytest.mark.docker, pytest.mark.extended]

NASTY = "a  b;$(touch /tmp/pwned) `id` 'quoted' \"twice\" \\ * ~ # é\n-n"


def test_arguments_arrive_as_they_are(up: Up) -> None:
    assert up.do(up.control.check("n1", ["printf", "%s|%s", NASTY, ""])) == f"{NASTY}|"
    assert up.do(up.control.check("n1", ["cat"], stdin=NASTY.encode())) == NASTY
    assert up.do(up.control.run("n1", ["test", "-e", "/tmp/pwned"])).status == 1


def test_a_failed_command_reports_node_command_status_and_stderr(up: Up) -> None:
    with pytest.raises(RemoteError, match=r"^n2: `ls /nowhere` exited with status 2: .*No such file") as caught:
        up.do(up.control.check("n2", ["ls", "/nowhere"]))
    assert (caught.value.node, caught.value.status) == ("n2", 2)


def test_a_command_past_its_deadline_is_an_error_and_the_next_one_works(up: Up) -> None:
    connection = up.control._connections["n1"]
    began = time.monotonic()
    with pytest.raises(RemoteError, match="no response before the deadline"):
        up.do(connection.run(["sleep", "20"], timeout_s=2.0))  # opening the channel must fit in, too
    assert time.monotonic() - began < 10.0
    assert up.do(connection.check(["echo", "on"])) == "on\n"


def test_a_lost_connection_is_reopened(up: Up) -> None:
    async def losing() -> None:
        waiting = asyncio.create_task(up.control.run("n1", ["sh", "-c", "touch /tmp/started; sleep 20"]))
        await up.control.check("n1", ["sh", "-c", "until [ -e /tmp/started ]; do sleep 0.02; done"])
        up.control._connections["n1"].drop()
        await waiting

    with pytest.raises(RemoteError, match="the SSH connection was lost during the command"):
        up.do(losing())
    assert up.do(up.control.check("n1", ["echo", "again"])) == "again\n"


def test_a_node_restarted_externally_is_reached_again(up: Up) -> None:
    """sshd's children end, so the connection is lost without a clean close on our side."""
    engine("exec", up.container("n2"), "pkill", "-f", "sshd: root")
    # The command may be sent before the loss is noticed, and then only a repeatable one is retried.
    assert up.do(up.control.check("n2", ["echo", "here"], repeatable=True)) == "here\n"


def test_a_killed_agent_fails_its_commands_and_is_replaced(up: Up) -> None:
    with pytest.raises(RemoteError, match="lost during the command"):
        up.do(up.control.run("n1", ["sh", "-c", "kill -KILL $PPID"]))
    assert up.do(up.control.run("n1", ["no-such-program"])).status == 127


def test_large_output_is_read_to_its_end_and_kept_up_to_a_bound(up: Up) -> None:
    done = up.do(up.control.run("n1", ["sh", "-c", "yes | head -c 20000000; echo over >&2"]))
    assert (done.status, done.errors, len(done.output)) == (0, "over\n", ssh.OUTPUT_BYTES_MAX)


def test_many_commands_concurrently_share_the_connection(up: Up) -> None:
    async def all_at_once() -> list[str]:
        return await asyncio.gather(*(up.control.check("n3", ["echo", str(number)]) for number in range(40)))

    assert up.do(all_at_once()) == [f"{number}\n" for number in range(40)]
    assert engine("exec", up.container("n3"), "pgrep", "-fc", "sshd: root@").strip() == "1"


def test_wrong_client_keys_and_host_keys_are_rejected(up: Up, monkeypatch: pytest.MonkeyPatch) -> None:
    """Only the run's key can log in, and only the node's host key is trusted."""
    honest = up.control._connections["n1"]

    def connection(**changed: object) -> ssh.SshConnection:
        return ssh.SshConnection("n1", replace(honest.login, **changed), threads=honest._threads)

    monkeypatch.setattr(ssh, "BACKOFF_S", (0.0, 0.01))
    stranger = connection(key=ssh.generate_key())
    with pytest.raises(RemoteError, match=r"cannot connect to .*Authentication failed"):
        up.do(stranger.run(["true"]))
    other = up.control._connections["n2"]
    with pytest.raises(InfrastructureError, match="an SSH host key that is not the node"):
        up.do(connection(host_key=other.login.host_key).run(["true"]))


def test_a_dead_container_is_reported_and_its_logs_are_kept(tmp_path: Path) -> None:
    run_id = f"test-dead-{os.getpid()}"

    async def scenario() -> None:
        async with DockerEnvironment(None).cluster(CountingSystem(), ("n1", "n2"), {}, run_id) as cluster:
            assert cluster.processes is not None
            assert cluster.net is not None
            await CountingSystem().wait_ready(cluster, {}, 60.0)
            engine("kill", f"splitbrain-{run_id}-n2")
            with pytest.raises(InfrastructureError, match=r"^n2: its container is no longer running \(exit code 137"):
                await cluster.processes.state("n2")
            with pytest.raises(InfrastructureError, match=r"^n2: its container is no longer running"):
                await cluster.net.heal()
            engine("rm", "--force", f"splitbrain-{run_id}-n1")
            with pytest.raises(InfrastructureError, match=r"^n1: .*somebody removed it"):
                await cluster.processes.state("n1")
            await cluster.collect_logs(tmp_path)

    asyncio.run(scenario())
    assert "start 1" in (tmp_path / "n2" / "server.log").read_text()
    assert "n1 could not be read" in (tmp_path / "n1" / "missing.txt").read_text()
    assert made_by(run_id) == []


def test_nodes_are_reached_by_exec_instead_of_ssh() -> None:
    run_id = f"test-exec-{os.getpid()}"

    async def scenario() -> None:
        options = {"control": "exec"}
        async with DockerEnvironment(None).cluster(CountingSystem(), ("n1", "n2"), options, run_id) as cluster:
            await CountingSystem().wait_ready(cluster, {}, 60.0)
            control = cluster.net._control
            processes = cluster.processes
            net = cluster.net
            assert await control.check("n1", ["printf", "%s|%s", NASTY, ""]) == f"{NASTY}|"
            assert await control.check("n1", ["cat"], stdin=NASTY.encode() * 5_000) == NASTY * 5_000
            done = await control.run("n2", ["sh", "-c", "echo out; echo err >&2; exit 3"])
            assert (done.status, done.output, done.errors) == (3, "out\n", "err\n")
            assert (await control.run("n1", ["no-such-program"])).status in (126, 127)
            with pytest.raises(RemoteError, match="no response before the deadline"):
                await control._connections["n1"].run(["sleep", "5"], timeout_s=0.3)
            await net.cut([("n1", "n2")])
            assert [await net.reaches("n1", "n2"), await net.reaches("n2", "n1")] == [False, True]
            await processes.pause("n1")
            assert await processes.state("n1") == "paused"
            await processes.kill("n1")
            engine("rm", "--force", f"splitbrain-{run_id}-n2")
            with pytest.raises(InfrastructureError, match=r"^n2: .*somebody removed it"):
                await processes.state("n2")

    asyncio.run(scenario())
    assert made_by(run_id) == []
