"""Creating and removing clusters: nothing is left after errors, cancellation or a killed harness."""

from __future__ import annotations

import asyncio
import os
import signal
import subprocess
import sys
import time
from contextlib import suppress
from pathlib import Path

import pytest

from splitbrain.base.errors import InfrastructureError
from splitbrain.harness import cli
from splitbrain.harness.environments.docker.environment import DockerEnvironment
from splitbrain.harness.environments.docker.leftovers import remove_leftovers
from splitbrain.harness.products import Start
from tests.support import ROOT
from tests.support.containers import NODES, Up, engine, eventually, made_by, made_for
from tests.support.counting_system import CountingSystem, read_greeting

pytestmark = [pytest.mark.docker, pytest.mark.extended]


def provision(run_id: str, *, base: str | None = None, system: CountingSystem | None = None) -> None:
    async def scenario() -> None:
        async with DockerEnvironment(base).cluster(system or CountingSystem(), ("n1",), {}, run_id):
            assert made_by(run_id) == made_for(run_id, "n1")

    asyncio.run(scenario())


def test_containers_are_labelled_private_and_have_no_more_rights_than_needed(up: Up) -> None:
    assert made_by(up.run_id) == made_for(up.run_id, *NODES)
    assert engine("network", "inspect", "--format", "{{.Internal}}", f"splitbrain-{up.run_id}").strip() == "true"
    rights = "{{.HostConfig.Privileged}} {{.HostConfig.CapAdd}} {{len .HostConfig.PortBindings}}"
    ours = engine("inspect", "--format", rights, up.container("n1")).strip().replace("CAP_", "")
    assert ours == "false [NET_ADMIN SYS_PTRACE] 0"
    assert engine("inspect", "--format", rights, f"{up.container('n1')}-server").strip() == "false [] 0"


def test_no_private_key_of_the_harness_is_in_a_container(up: Up) -> None:
    assert "PRIVATE" not in engine("inspect", up.container("n1"))
    files = engine("exec", up.container("n1"), "grep", "-rl", "PRIVATE KEY", "/root", "/etc/ssh", "/opt/splitbrain")
    assert files.split() == ["/etc/ssh/ssh_host_ed25519_key"]


def test_host_keys_differ_from_node_to_node(up: Up) -> None:
    assert len({connection.login.host_key for connection in up.control._connections.values()}) == len(NODES)


def test_nothing_is_left_after_a_cluster_was_used_or_its_user_failed() -> None:
    run_id = f"test-gone-{os.getpid()}"
    provision(run_id)
    assert made_by(run_id) == []

    async def failing() -> None:
        async with DockerEnvironment(None).cluster(CountingSystem(), ("n1", "n2"), {}, run_id):
            raise ZeroDivisionError

    with pytest.raises(ZeroDivisionError):
        asyncio.run(failing())
    assert made_by(run_id) == []


@pytest.mark.parametrize("after_s", [0.1, 0.4, 0.8])
def test_nothing_is_left_when_provisioning_is_cancelled(after_s: float) -> None:
    run_id = f"test-cancelled-{os.getpid()}-{int(after_s * 1000)}"

    async def scenario() -> None:
        async with asyncio.timeout(after_s):
            async with DockerEnvironment(None).cluster(CountingSystem(), ("n1", "n2", "n3"), {}, run_id):
                await asyncio.sleep(60)

    with pytest.raises(TimeoutError):
        asyncio.run(scenario())
    assert made_by(run_id) == []


def test_teardown_finishes_despite_cancellation() -> None:
    """The second Ctrl-C comes while containers are being removed."""
    run_id = f"test-leaving-{os.getpid()}"

    async def scenario() -> None:
        async with DockerEnvironment(None).cluster(CountingSystem(), ("n1", "n2"), {}, run_id):
            task = asyncio.current_task()
            assert task is not None
            asyncio.get_running_loop().call_later(0.05, task.cancel)

    with pytest.raises(asyncio.CancelledError):
        asyncio.run(scenario())
    assert made_by(run_id) == []


def test_a_build_that_fails_is_one_error_with_its_last_lines() -> None:
    broken = CountingSystem("ARG BASE\nFROM ${BASE}\nRUN echo this is why && exit 3\n")
    with pytest.raises(
        InfrastructureError,
        match=r"^The image splitbrain-counting could not be built on .*this is why.*code: 3\.$",
    ):
        provision(f"test-broken-{os.getpid()}", system=broken)


def test_a_build_reports_its_steps() -> None:
    progress: list[tuple[str, str]] = []
    dockerfile = f"ARG BASE\nFROM ${{BASE}}\nRUN echo as of {time.time_ns()} && exit 3\n"

    async def scenario() -> None:
        environment = DockerEnvironment(None)
        environment.report_progress = lambda step, line: progress.append((step, line))
        async with environment.cluster(CountingSystem(dockerfile), ("n1",), {}, f"test-told-{os.getpid()}"):
            pass

    with pytest.raises(InfrastructureError, match="as of"):
        asyncio.run(scenario())
    steps = list(dict.fromkeys(step for step, _ in progress if "counting" in step))
    assert [step.partition(": ")[0] for step in steps] == [
        "building splitbrain-counting",
        *(f"building splitbrain-counting, step {number}/4" for number in (1, 2, 3)),  # the fourth is its label
    ]
    assert any(line.startswith("as of") for _, line in progress)


@pytest.mark.parametrize(
    ("base", "message"),
    [
        (
            "localhost:1/no-such-image:7",
            "^The base image localhost:1/no-such-image:7 is not on this machine and cannot",
        ),
        ("Not A Name", "^'Not A Name' is not a valid image name"),
    ],
)
def test_an_unavailable_base_image_is_reported(base: str, message: str) -> None:
    with pytest.raises(InfrastructureError, match=message):
        provision(f"test-base-{os.getpid()}", base=base)


def test_the_default_base_image_can_be_named_in_the_environment(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("SPLITBRAIN_BASE_IMAGE", "localhost:1/from-the-environment")
    with pytest.raises(InfrastructureError, match="localhost:1/from-the-environment"):
        provision(f"test-environment-{os.getpid()}")


KILLED = """
import asyncio, os, sys
from tests.support.counting_system import CountingSystem
from splitbrain.harness.environments.docker.environment import DockerEnvironment
from splitbrain.harness.environments.docker.availability import why_no_loop_disks
from splitbrain.interfaces.protocols import LinkShape

async def scenario():
    loop = why_no_loop_disks({"disk": "loop"}) is None
    options = {"disk": "loop" if loop else "image", "capture": True}
    async with DockerEnvironment(None).cluster(CountingSystem(), ("n1", "n2"), options, sys.argv[1]) as cluster:
        await cluster.net.shape({("n1", "n2"): LinkShape(delay_ms=500)})
        if loop:
            await cluster.disks.break_disk("n1", "hung")
        await cluster.processes.limit_cpu("n2", 0.5)
        await cluster.processes.pause("n2")
        print("up", flush=True)
        await asyncio.sleep(60)

asyncio.run(scenario())
"""


@pytest.mark.real_time  # it must also run alone because `cleanup` removes the leftovers of other tests
def test_cleanup_removes_only_the_leftovers_of_a_killed_harness_even_with_active_faults(
    up: Up, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    run_id = f"test-killed-{os.getpid()}"
    monkeypatch.setenv("PYTHONPATH", str(ROOT))
    with subprocess.Popen([sys.executable, "-c", KILLED, run_id], stdout=subprocess.PIPE) as harness:
        assert harness.stdout is not None
        assert harness.stdout.readline() == b"up\n"
        assert remove_leftovers(run_id) == []  # its harness is alive
        harness.send_signal(signal.SIGKILL)
        harness.wait(timeout=20)
    assert len(made_by(run_id)) >= len(made_for(run_id, "n1", "n2")) - 2  # with disks of their own, no volumes
    assert remove_leftovers("another-run") == []
    began = time.monotonic()
    assert cli.main(["cleanup"]) == 0
    assert time.monotonic() - began < 10.0
    printed = capsys.readouterr().out
    for name in (
        f"container splitbrain-{run_id}-n1",
        f"container splitbrain-{run_id}-n2",
        f"container splitbrain-{run_id}-n2-server",
        f"network splitbrain-{run_id}",
    ):
        assert f"{name}, of the run {run_id}\n" in printed
    assert made_by(run_id) == []
    assert list(Path("/var/tmp").glob(f"splitbrain-{run_id}-*")) == []
    for device in Path("/sys/block").glob("loop*"):
        with suppress(OSError):  # unused, or another run has just detached it
            assert run_id not in (device / "loop" / "backing_file").read_text()
    assert made_by(up.run_id) == made_for(up.run_id, *NODES)
    assert up.do(read_greeting(up.cluster, "n1")) is not None


def test_removing_everything_includes_live_runs() -> None:
    run_id = f"test-alive-{os.getpid()}"

    async def scenario() -> list[str]:
        async with DockerEnvironment(None).cluster(CountingSystem(), ("n1",), {}, run_id):
            return remove_leftovers(run_id, everything=True)

    assert len(asyncio.run(scenario())) == len(made_for(run_id, "n1"))
    assert made_by(run_id) == []


def test_a_server_is_resumed_though_programs_were_just_entering_its_container(up: Up) -> None:
    node = up.cluster.members["n1"]
    processes = up.processes

    async def run_programs() -> None:
        while not over.is_set():
            with suppress(InfrastructureError):  # refused, while it is paused
                await node.run("true")

    over = asyncio.Event()

    async def scenario() -> None:
        running = [asyncio.create_task(run_programs()) for _ in range(3)]
        for _ in range(12):
            await processes.pause("n1")
            await processes.resume("n1")
            await asyncio.sleep(0.05)
        over.set()
        await asyncio.gather(*running)

    up.do(scenario())
    assert up.do(read_greeting(up.cluster, "n1")) is not None


SAVING_SERVER = """
import os, signal, time
def save(*_):
    if os.fork() == 0:
        time.sleep(0.5)
        print("saved", flush=True)
    os._exit(0)
signal.signal(signal.SIGTERM, save)
print("ready", flush=True)
time.sleep(600)
"""


class BehindShell(CountingSystem):
    """On SIGTERM, it leaves the saving to a child."""

    def start(self, node, cluster, options):
        return Start(["sh", "-c", 'python3 -c "$1"; exit $?', "server", SAVING_SERVER])


def test_a_stop_reaches_the_server_behind_a_shell_and_waits_for_all_its_processes() -> None:
    run_id = f"test-stop-{os.getpid()}"
    server = f"splitbrain-{run_id}-n1-server"

    async def scenario() -> None:
        async with DockerEnvironment(None).cluster(BehindShell(), ("n1",), {}, run_id) as cluster:
            assert eventually(lambda: "ready" in engine("logs", server))
            assert not await cluster.processes.stop("n1")
            assert engine("logs", server).split() == ["ready", "saved"]

    asyncio.run(scenario())
