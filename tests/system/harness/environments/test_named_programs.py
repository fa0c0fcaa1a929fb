"""Every environment executes the same `Start`, supervises several programs, and targets faults at one of them.

The tests of one environment share a node, and each leaves it with both programs running.
"""

from __future__ import annotations

import asyncio
import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

from splitbrain.base.errors import RemoteError
from splitbrain.harness.environments.docker.environment import DockerEnvironment
from splitbrain.harness.environments.local.environment import LocalEnvironment
from splitbrain.harness.environments.local.namespaces import UNSHARE
from splitbrain.harness.environments.ssh.environment import SshEnvironment
from splitbrain.harness.products import Node
from splitbrain.plan import Plan
from tests.support import ROOT
from tests.support.containers import Up, eventually
from tests.support.oracle.single_faults import SingleFaults
from tests.support.ssh_hosts import ssh_hosts
from tests.support.two_programs import TwoPrograms, ask, count_starts

pytestmark = pytest.mark.extended

SYSTEM = TwoPrograms()
ENVIRONMENTS = [
    pytest.param("docker", marks=pytest.mark.docker),
    pytest.param("ssh", marks=pytest.mark.docker),
    pytest.param("local", marks=pytest.mark.namespaces),
    "loopback",
]


@pytest.fixture(scope="module", params=ENVIRONMENTS)
def up(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Up]:
    run_id = f"test-programs-{os.getpid()}"
    with ExitStack() as stack:
        environment: Any = LocalEnvironment()
        options = {}
        if request.param == "docker":
            environment = DockerEnvironment(None)
        elif request.param == "ssh":
            environment = SshEnvironment()
            options = stack.enter_context(ssh_hosts(tmp_path_factory.mktemp("access"), ["n1"])).options
        elif request.param == "loopback":
            environment.no_net = "not asked for"
        runner = stack.enter_context(asyncio.Runner())
        context = environment.cluster(SYSTEM, ["n1"], options, run_id)
        cluster = runner.run(context.__aenter__())
        stack.callback(lambda: runner.run(context.__aexit__(None, None, None)))
        yield Up(runner, cluster, run_id)


@pytest.fixture
def node(up: Up) -> Node:
    up.do(SYSTEM.wait_ready(up.cluster, {}, 60.0))
    return up.cluster.members["n1"]


def wait_until(up: Up, holds: Any) -> bool:
    """Poll while the event loop runs, on which the harness watches the programs."""
    return up.do(asyncio.to_thread(eventually, holds))


def test_programs_and_commands_are_started_as_declared(up: Up, node: Node) -> None:
    store = ask(node, "store")
    assert store["uid"] != 0
    assert (store["greeting"], store["directory"]) == ("hello", node.data)
    assert ask(node, "helper")["greeting"] is None
    assert up.do(node.run("printenv", "GREETING")) == "hello\n"
    with pytest.raises(RemoteError, match=r"^n1: `ls /nonexistent` exited with status 2: .*No such file"):
        up.do(node.run("ls", "/nonexistent"))
    assert up.do(SYSTEM.identity(up.cluster))["version"] == "1.2"
    up.do(SYSTEM.wait_ready(up.cluster, {}, 60.0))
    assert ask(node, "store")["sizes"]["formed"] == 1, "the cluster is formed once"


@pytest.mark.parametrize(("kind", "state", "starts"), [("kill", "stopped", 1), ("pause", "paused", 0)])
def test_a_fault_affects_only_the_program_that_it_names(up: Up, node: Node, kind: str, state: str, starts: int) -> None:
    before = count_starts(node, "helper")
    faults = SingleFaults(Plan(nodes=1, target="n1:helper"), up.cluster)
    fault = up.do(faults.do(f"start-{kind}")).value
    assert (fault["proven"], fault["detail"], fault["evidence"]) == (True, "helper on n1", f"helper: n1 {state}")
    with pytest.raises((ConnectionError, TimeoutError)):
        ask(node, "helper", timeout_s=0.3)
    assert ask(node, "store")["sizes"]["helper.starts"] == before
    assert up.do(up.processes.state("n1")) == "partly running"
    assert up.do(faults.do(f"stop-{kind}")).value["proven"]
    assert wait_until(up, lambda: count_starts(node, "helper") == before + starts)


def test_a_fault_without_a_name_affects_all_programs(up: Up, node: Node) -> None:
    faults = SingleFaults(Plan(nodes=1, target="n1"), up.cluster)
    assert up.do(faults.do("start-kill")).value["evidence"] == "n1 stopped"
    for program in SYSTEM.programs:
        with pytest.raises(ConnectionRefusedError):
            ask(node, program)
    assert "helper.starts" in up.do(node.run("ls", node.data, f"{node.files}/code"))
    assert up.do(faults.do("stop-kill")).value["evidence"] == "n1 running"


def test_only_a_program_that_is_expected_to_exit_is_restarted(up: Up, node: Node, tmp_path: Path) -> None:
    before = count_starts(node, "helper")
    ask(node, "helper", "exit")
    assert wait_until(up, lambda: count_starts(node, "helper") == before + 1)
    assert up.do(up.cluster.exited("n1")) is None

    ask(node, "store", "exit")
    while (reason := up.do(up.cluster.exited("n1"))) is None:
        up.do(asyncio.sleep(0.05))
    assert reason.startswith("n1: the program store exited with code 3: ")
    assert reason.endswith("store is up / store was told to exit")
    up.do(node.start())
    up.do(SYSTEM.wait_ready(up.cluster, {}, 60.0))
    assert count_starts(node, "helper") == before + 1

    up.do(up.cluster.collect_logs(tmp_path))
    for program in SYSTEM.programs:
        log = (tmp_path / "n1" / f"{program}.log").read_text()
        assert f"{program} was told to exit\nsplitbrain: the program {program} exited with code 3\n{program} is" in log


@pytest.mark.parametrize("up", ENVIRONMENTS[:1], indirect=True)
@pytest.mark.parametrize(("kind", "target"), [("memory", "n1"), ("cpu", "n1:helper")])
def test_a_limit_is_divided_among_the_programs_that_it_affects(up: Up, node: Node, kind: str, target: str) -> None:
    faults = SingleFaults(Plan(nodes=1, target=target), up.cluster)
    fault = up.do(faults.do(f"start-{kind}")).value
    assert fault["proven"], fault
    of_store = up.do(up.processes.only("store").limits("n1"))
    assert bool(of_store["cpu_share"] or of_store["memory_mib"]) == (target == "n1")
    assert up.do(faults.do(f"stop-{kind}")).value["proven"]


AS_LONE_ROOT = """
import asyncio
from splitbrain.harness.environments.local.environment import LocalEnvironment
from tests.support.two_programs import TwoPrograms, ask
async def main():
    environment = LocalEnvironment()
    environment.no_net = "not asked for"
    async with environment.cluster(TwoPrograms(), ["n1"], {}, "test-lone-root") as cluster:
        await TwoPrograms().wait_ready(cluster, {}, 60.0)
        print(ask(cluster.members["n1"], "store")["uid"])
asyncio.run(main())
"""


@pytest.mark.user_namespaces
def test_a_program_with_a_user_is_not_root_in_the_namespace_of_an_ordinary_user(tmp_path: Path) -> None:
    command = [*UNSHARE[:3], sys.executable, "-c", AS_LONE_ROOT]
    environment = {**os.environ, "XDG_STATE_HOME": str(tmp_path)}
    result = subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True, timeout=120)
    assert (result.stdout, result.stderr) == ("65534\n", "")
