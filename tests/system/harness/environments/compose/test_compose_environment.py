"""Containers that the user runs with Docker Compose are as they were after a run, also if the harness was killed."""

from __future__ import annotations

import asyncio
import json
import os
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from splitbrain.base.errors import InfrastructureError, PlanError
from splitbrain.base.undo_log import list_leftovers
from splitbrain.harness.environments.compose.environment import ComposeEnvironment
from splitbrain.harness.environments.docker.engine import connect
from splitbrain.harness.environments.docker.images import build_node_image
from splitbrain.harness.faults.nemesis import FaultNemesis
from splitbrain.harness.runs.preparation import prepare_test
from splitbrain.harness.runs.provisioning import restart_servers
from splitbrain.history.op import NEMESIS, Op
from splitbrain.interfaces.system import System
from splitbrain.observations.circumstances import ClusterStatus
from splitbrain.plan import Plan
from splitbrain.plan.groups import Group
from splitbrain.plan.script import PlannedFault
from tests.support.containers import eventually
from tests.support.leftovers import remove_leftovers

pytestmark = pytest.mark.docker
RUN_ID = f"test-compose-{os.getpid()}"
SERVICES = ("a", "b")
SERVER = ["sh", "-c", "echo started; sleep 600"]


class Sleeper(System):
    """A system that does nothing."""

    name = "sleeper"
    ports = {"client": 7000}  # products declare their ports so


@pytest.fixture
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[tuple[Any, dict[str, str], dict[str, str]]]:
    """The engine, options that name a project, and its containers by service. The labels are those of Compose."""
    file = tmp_path / "docker-compose.yml"
    file.touch()
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    with connect() as client:
        image = build_node_image(client, None, lambda: False)
        containers = {}
        for service in SERVICES:
            own = {"oneoff": "False", "service": service, "project": "p", "project.config_files": str(file)}
            labels = {f"com.docker.compose.{name}": value for name, value in own.items()}
            made = client.containers.run(image, entrypoint=SERVER, labels=labels, detach=True, init=True)
            containers[service] = str(made.id)
        try:
            yield client, {"compose_file": str(file), "service": ",".join(SERVICES)}, containers
        finally:
            for container in containers.values():
                client.api.remove_container(container, force=True)


def states(client: Any, containers: dict[str, str]) -> list[str]:
    return [str(client.api.inspect_container(container)["State"]["Status"]) for container in containers.values()]


def test_containers_are_restored_after_partitions_kills_and_pauses(project: Any) -> None:
    client, options, containers = project

    async def main() -> None:
        async with ComposeEnvironment(None).cluster(Sleeper(), ("n1", "n2"), options, RUN_ID) as cluster:
            assert cluster.net is not None and cluster.processes is not None
            assert await cluster.net.reaches("n1", "n2")
            await cluster.net.cut([("n1", "n2")])
            assert not await cluster.net.reaches("n1", "n2")
            assert await cluster.net.reaches("n2", "n1")
            await cluster.processes.kill("n2")
            await cluster.processes.start("n2")
            assert not await cluster.net.reaches("n1", "n2")  # its network is new, and the partition is restored
            await cluster.processes.pause("n1")
            await cluster.processes.kill("n2")

    asyncio.run(main())
    assert states(client, containers) == ["running", "running"]
    assert not client.api.containers(all=True, filters={"label": f"splitbrain.run={RUN_ID}"})  # no helper is left


@pytest.mark.extended
@pytest.mark.parametrize("verbs", [["start", "stop"], ["start"]], ids=["nemesis", "undo log"])
def test_a_command_that_ends_its_container_is_healed_inside_it(project: Any, verbs: list[str]) -> None:
    client, options, containers = project
    fault = {"inject": "touch /{leader}; kill 1", "heal": "mv /{leader} /healed", "on": "node"}
    clients = {"server_port": 7000, "client": "redis://{host}:{port}"}
    plan = prepare_test({"on": "compose", "options": options | clients, "custom_faults": {"end": fault}}).plan

    async def find_leader() -> ClusterStatus:
        return ClusterStatus("n2")

    async def main() -> None:
        async with ComposeEnvironment(None).cluster(Sleeper(), ("n1", "n2"), options, RUN_ID) as cluster:
            nemesis = FaultNemesis(plan, [PlannedFault(kind="end", target="leader")], cluster, find_leader)
            for verb in verbs:
                completion = await nemesis.invoke(Op(process=NEMESIS, f=f"{verb}-end", value={"planned": 0}))
                assert completion.value["proven"] and "n2" in completion.value["evidence"]

    asyncio.run(main())
    assert client.containers.get(containers["b"]).exec_run(["test", "-e", "/healed"]).exit_code == 0


def test_only_the_named_servers_are_restarted_between_runs(project: Any) -> None:
    client, options, containers = project

    def list_starts() -> list[str]:
        return [client.api.inspect_container(container)["State"]["StartedAt"] for container in containers.values()]

    before = list_starts()
    test = prepare_test(
        {"on": "compose", "options": {**options, "server_port": 7000, "client": "redis://{host}:{port}"}}
    )
    restart_servers(test, ["n2"], RUN_ID)
    assert [new != old for new, old in zip(list_starts(), before, strict=True)] == [False, True]
    assert states(client, containers) == ["running", "running"]
    assert not any(change.run_id == RUN_ID for change in list_leftovers())


ECHO = """
import socketserver
class Echo(socketserver.StreamRequestHandler):
    def handle(self):
        self.wfile.writelines(self.rfile)
socketserver.TCPServer.request_queue_size = 100
socketserver.ThreadingTCPServer(("", 7000), Echo).serve_forever()
"""
WAITING_CLIENT = """
import os, select, socket, sys, time
idle, *others = [socket.create_connection((sys.argv[1], 7000)) for _ in range(30)]
for each in others:
    each.send(b"lost")
time.sleep(1)
silent = set(others) - set(select.select(others, [], [], 0)[0])
open("/ready", "w").close()
while not os.path.exists("/healed"):
    time.sleep(0.1)
assert silent and not select.select(silent, [], [], 0.5)[0]
idle.send(b"\\n")
assert idle.recv(1)
kept_alive = silent.pop()
kept_alive.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
kept_alive.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, 1)
assert select.select([kept_alive], [], [], 10)[0]
"""


def test_a_heal_closes_no_connection_and_a_keepalive_ends_a_silent_one(project: Any) -> None:
    client, options, containers = project
    server, application = map(client.containers.get, containers.values())
    server.exec_run(["python3", "-c", ECHO], detach=True)
    [network] = server.attrs["NetworkSettings"]["Networks"].values()

    async def main() -> None:
        async with ComposeEnvironment(None).cluster(Sleeper(), ("n1", "n2"), options, RUN_ID) as cluster:
            while await cluster.net.intercept("n1", ["n2"], ("drop request", 1.0, 0.0, 0)) is None:
                pass  # it does not listen yet
            command = ["python3", "-c", WAITING_CLIENT, network["IPAddress"]]
            waiting = asyncio.create_task(asyncio.to_thread(application.exec_run, command))
            while not waiting.done() and application.exec_run("test -e /ready").exit_code:  # noqa: ASYNC110 - it polls a container
                await asyncio.sleep(0.1)
            await cluster.net.release("n1")
            assert await cluster.net.intercept("n1", ["n2"], ("delay", 1.0, 0.0, 0)) == 0
            application.exec_run(["touch", "/healed"])
            assert not (await waiting).output.decode()

    asyncio.run(main())


HARNESS = """
import asyncio, json, sys, time
from splitbrain.harness.environments.compose.environment import ComposeEnvironment
from splitbrain.interfaces.system import System

async def main():
    system = System()
    system.ports = {"client": 7000}
    async with ComposeEnvironment(None).cluster(system, ("n1", "n2"), json.loads(sys.argv[1]), sys.argv[2]) as cluster:
        await cluster.net.cut([("n2", "n1")])
        while await cluster.net.intercept("n1", ["n2"], ("reset", 1.0, 0.0, 0)) is None:
            pass  # it does not listen yet
        await cluster.processes.pause("n1")
        await cluster.processes.kill("n2")
        print("injected", flush=True)
        time.sleep(600)

asyncio.run(main())
"""


@pytest.mark.parametrize("kills_all", [False, True], ids=["by the watchdog", "by cleanup"])
def test_containers_are_restored_after_the_harness_is_killed(project: Any, kills_all: bool) -> None:
    client, options, containers = project

    def read_rules() -> bytes:
        image = client.api.inspect_container(containers["a"])["Image"]
        network = f"container:{containers['a']}"
        return client.containers.run(
            image, entrypoint=["iptables-save"], network_mode=network, cap_add=["NET_ADMIN"], remove=True
        )

    listen = "import socket, time; server = socket.create_server(('', 7000)); time.sleep(600)"
    client.containers.get(containers["a"]).exec_run(["python3", "-c", listen], detach=True)
    with subprocess.Popen([sys.executable, "-c", HARNESS, json.dumps(options), RUN_ID], stdout=-1) as harness:
        try:
            assert harness.stdout is not None and harness.stdout.readline()
            if kills_all:
                subprocess.run(["pkill", "-KILL", "-P", str(harness.pid)], check=True)
                for helper in client.api.containers(filters={"label": f"splitbrain.run={RUN_ID}"}):
                    client.api.kill(helper)
        finally:
            harness.kill()
    if kills_all:
        assert states(client, containers) == ["paused", "exited"]
        assert b"-j DROP" in read_rules()
        assert b"-j REDIRECT" in read_rules()
        assert ComposeEnvironment(None).explain_unusable(options) is None  # the next run would restore them
        remove_leftovers(RUN_ID)
    assert eventually(lambda: not any(change.run_id == RUN_ID for change in list_leftovers()))
    assert states(client, containers) == ["running", "running"]
    assert b"SPLITBRAIN" not in read_rules()


def test_a_paused_container_is_reported_with_its_remedy(project: Any) -> None:
    client, options, containers = project
    client.api.pause(containers[SERVICES[0]])
    assert "resume them with `docker unpause " in str(ComposeEnvironment(None).explain_unusable(options))


def test_a_mistyped_service_is_an_error_in_the_plan_and_one_that_does_not_run_is_not(project: Any) -> None:
    _, options, _ = project
    Path(options["compose_file"]).write_text("services: {a: {}, b: {}, idle: {}}")
    environment = ComposeEnvironment(None)
    for option in ("service", "call", "hit"):
        with pytest.raises(PlanError, match=r"has no service 'bb'\. Its services are: a, b, idle\."):
            environment.list_services({**options, option: "bb"})
    assert environment.list_services({**options, "hit": "idle"})
    assert "no container of idle runs" in str(environment.explain_unusable({**options, "hit": "idle"}))


def test_of_two_runs_that_start_together_one_must_wait(project: Any) -> None:
    _, options, _ = project
    rejections = []

    async def run(run_id: str, is_over: asyncio.Event) -> None:
        try:
            async with ComposeEnvironment(None).cluster(Sleeper(), ("n1", "n2"), options, run_id):
                await asyncio.wait_for(is_over.wait(), 60)
        except InfrastructureError as error:
            rejections.append(str(error))
            is_over.set()

    async def main() -> None:
        is_over = asyncio.Event()
        await asyncio.gather(run(f"{RUN_ID}-1", is_over), run(f"{RUN_ID}-2", is_over))

    asyncio.run(main())
    [rejection] = rejections
    assert rejection.endswith("is testing these containers; wait until it ends.")


def test_all_containers_restart_concurrently(project: Any, tmp_path: Path) -> None:
    client, options, containers = project
    environment = ComposeEnvironment(None)
    for container in containers.values():
        while not client.api.logs(container):
            asyncio.run(asyncio.sleep(0.1))

    async def no_leader() -> ClusterStatus:
        return ClusterStatus(None)

    async def main() -> None:
        cluster: Any
        async with environment.cluster(Sleeper(), ("n1", "n2"), options, RUN_ID) as cluster:
            assert f"the run {RUN_ID} is testing these containers" in str(environment.explain_unusable(options))
            await cluster.collect_logs(tmp_path)
            assert (tmp_path / "n1" / "server.log").read_text() == ""  # a crash of last week is not a finding
            faults = [PlannedFault(kind="kill", target="all"), PlannedFault(kind="partition", target="n1")]
            nemesis = FaultNemesis(Plan(nodes=2), faults, cluster, no_leader)
            steps = [("start-kill", 0), ("start-partition", 1), ("stop-kill", 0), ("start-partition", 1)]
            done = [await nemesis.invoke(Op(process=NEMESIS, f=f, value={"planned": index})) for f, index in steps]
            assert [op.type for op in done] == [
                "ok",
                "fail",
                "ok",
                "ok",
            ]  # a dead container's silence does not verify a partition
            assert done[-1].value["proven"]
            assert len(client.api.containers(filters={"label": f"splitbrain.run={RUN_ID}"})) == 2
            await cluster.collect_logs(tmp_path)
            assert (tmp_path / "n1" / "server.log").read_text() == "started\n"

    assert environment.explain_unusable(options) is None
    asyncio.run(main())


def test_faults_affect_the_service_behind_the_one_that_clients_call(project: Any) -> None:
    _, options, _ = project
    options = {**options, "call": "b:8080", "hit": "a:5432"}
    environment = ComposeEnvironment(None)
    plan = Plan(nodes=2, services=environment.list_services(options))

    async def unknown_leader() -> ClusterStatus:
        return ClusterStatus(None, is_known=False)

    async def main() -> None:
        cluster: Any
        async with environment.cluster(Sleeper(), ("n1", "n2"), options, RUN_ID) as cluster:
            assert (cluster.client_facing_nodes, cluster.aliases["n1"][0]) == (("n1",), "b")
            faults = [PlannedFault(kind="partition", target="leader"), PlannedFault(kind="pause", target="all")]
            nemesis = FaultNemesis(plan, faults, cluster, unknown_leader)
            for index, fault in enumerate(faults):
                done = await nemesis.invoke(Op(process=NEMESIS, f=f"start-{fault.kind}", value={"planned": index}))
                assert done.value["nodes"] == ["n2"]
            assert not await cluster.net.reaches("n1", "n2")

    asyncio.run(main())


def test_only_an_exit_that_the_harness_did_not_request_is_listed(project: Any) -> None:
    client, options, containers = project

    async def main() -> Any:
        async with ComposeEnvironment(None).cluster(Sleeper(), ("n1", "n2"), options, RUN_ID) as cluster:
            assert cluster.processes is not None
            await cluster.processes.kill("n1")
            client.api.kill(containers["b"])
            async with asyncio.timeout(60):
                while not cluster.list_exits():
                    await cluster.notice_exits("n2")
            return cluster.list_exits()

    [ending] = asyncio.run(main())
    assert (ending.node, ending.code, ending.last_lines) == ("n2", 137, "started")
    assert states(client, containers) == ["running", "exited"]  # what the user has stopped is not ours to start


@pytest.mark.x86_64
@pytest.mark.parametrize("kills_helper", [False, pytest.param(True, marks=pytest.mark.extended)])
def test_clock_skew_reaches_process_1_and_ends_with_the_run(project: Any, kills_helper: bool) -> None:
    client, options, containers = project
    template = client.api.inspect_container(containers["a"])
    labels = template["Config"]["Labels"] | {"com.docker.compose.service": "clock"}
    script = "import time\nwhile True: print(time.time()); time.sleep(0.05)"
    clock = client.containers.run(template["Image"], entrypoint=["python3", "-uc", script], labels=labels, detach=True)
    containers["clock"] = clock.id

    def shows_offset(offset_s: float) -> bool:
        return eventually(lambda: abs(float(clock.logs(tail=1) or 0) - time.time() - offset_s) < 2)

    async def main() -> None:
        environment = ComposeEnvironment(None)
        environment.needs = frozenset({"clocks"})
        environment.groups = {"clock": Group(role="coordinator")}
        async with environment.cluster(Sleeper(), ("n1",), options | {"service": "a"}, RUN_ID) as cluster:
            assert cluster.clocks is not None and cluster.processes is not None
            assert (cluster.nodes, cluster.all_nodes) == (("n1",), ("n1", "n2"))
            await cluster.processes.kill("n2")
            await cluster.processes.start("n2")
            await cluster.clocks.set_offset_ns("n2", 3600 * 10**9)
            assert await cluster.clocks.offset_ns("n2") == pytest.approx(3600e9, abs=1e9)
            assert await cluster.clocks.offset_ns("n1") == 0
            for helper in client.api.containers(filters={"label": f"splitbrain.run={RUN_ID}"}):
                if kills_helper and helper["Command"].endswith("serve"):
                    client.api.kill(helper)
            assert shows_offset(3600)

    asyncio.run(main())
    assert shows_offset(0)
    assert not any(change.run_id == RUN_ID for change in list_leftovers())
