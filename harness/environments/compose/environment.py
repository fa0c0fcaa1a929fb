"""Finds the containers of a running Docker Compose project, uses them as a cluster, and restores them.

    options = {"compose_file": "docker-compose.yml", "service": "etcd1,etcd2,etcd3"}
    async with ComposeEnvironment(None).cluster(system, ("n1", "n2", "n3"), options, run_id) as cluster:
        await cluster.net.cut([("n1", "n2")])

The same containers run afterwards, without cuts, also if the harness is killed (`guard.py`, `helper.sh`).

Limits: without a route to the containers, clients use tunnels, and cannot follow an address that a server names.
"""

from __future__ import annotations

import asyncio
import os
import shlex
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import ExitStack, asynccontextmanager
from pathlib import Path
from typing import Any, Final

from docker import DockerClient

from splitbrain.harness.base.errors import InfrastructureError, UsageError
from splitbrain.harness.environments.compose.containers import (
    ComposeCluster,
    HelperNet,
    UserContainer,
    UserProcesses,
)
from splitbrain.harness.environments.compose.guard import end_guard, start_guard
from splitbrain.harness.environments.compose.services import (
    LABEL,
    Entry,
    ServiceSelection,
    choose_network,
    get_service_name,
)
from splitbrain.harness.environments.docker.containers import RUN_LABEL
from splitbrain.harness.environments.docker.engine import connect
from splitbrain.harness.environments.docker.images import build_node_image
from splitbrain.harness.environments.docker.loopback import enter_namespace_with_loopback
from splitbrain.harness.interfaces.environment_kind import Environment
from splitbrain.harness.interfaces.protocols import CLIENTS, Cluster, Option, list_capabilities
from splitbrain.harness.interfaces.system import System
from splitbrain.harness.plan.plan import COMPOSE_FILES, Service, find_compose_file

OPTIONS: Final = (
    Option("compose_file", default=COMPOSE_FILES[0], help="compose: the file of the running project"),
    Option("service", default="", help="compose: the services that form the cluster, with commas; empty: all"),
    Option("call", "", "compose: the services that clients call, as app or app:8080; empty: all", is_implicit=True),
    Option("hit", "", "compose: the services that faults aim at; empty: all", is_implicit=True),
)


class ComposeEnvironment(Environment):
    """Also implements `Tunable`, `Counted` and `HasServices` of `harness.interfaces.protocols`."""

    name = "compose"
    faults = frozenset({"net", "processes", CLIENTS}) | list_capabilities(HelperNet, UserProcesses)
    options = OPTIONS

    def __init__(self, base_image: str | None) -> None:
        self.base_image = base_image or os.environ.get("SPLITBRAIN_BASE_IMAGE") or None

    def enter_namespace(self) -> None:
        """Get a loopback for tunnels, if there is none."""
        enter_namespace_with_loopback()

    def refused(self, options: Mapping[str, Any]) -> str | None:
        """Refuse services that do not run, that belong to several projects, or that another run is testing."""
        with connect() as client:
            entries = find_containers(client, options)
            paused = find_containers(client, options, status="paused")
            helpers = client.api.containers(filters={"label": RUN_LABEL})
        networks = {f"container:{entry['Id']}" for entry in [*entries, *paused]}
        for helper in helpers:
            if helper["HostConfig"]["NetworkMode"] in networks:
                return f"the run {helper['Labels'][RUN_LABEL]} is testing these containers; wait until it ends"
        if paused:
            command = shlex.join(["docker", "unpause", *(entry["Names"][0].lstrip("/") for entry in paused)])
            return f"some containers are paused, perhaps by a run that was killed; resume them with `{command}`"
        running = {get_service_name(entry) for entry in entries}
        selection = ServiceSelection.parse(options)
        missing = [name for name in selection.named if name not in running]
        if missing or not running:
            to_start = missing if running else []  # a service needs those that the options do not name
            command = shlex.join(["docker", "compose", "-f", str(_find_file(options)), "up", "-d", *to_start])
            what = " or ".join(missing) or "the project"
            others = f" (these run: {', '.join(sorted(running))})" if running else ""
            or_else = "correct the name, or " if running else ""
            return f"no container of {what} runs{others}; {or_else}start it with `{command}`"
        projects = sorted({entry["Labels"][f"{LABEL}.project"] for entry in entries})
        if len(projects) > 1:
            return f"the projects {' and '.join(projects)} run from this file; choose one with COMPOSE_PROJECT_NAME"
        return selection.why_roles_are_needed(entries) or None

    def count(self, options: Mapping[str, Any]) -> int:
        with connect() as client:
            return len(find_containers(client, options))

    def list_services(self, options: Mapping[str, Any]) -> tuple[Service, ...]:
        selection = ServiceSelection.parse(options)
        if not selection.called and not selection.hit:
            return ()
        with connect() as client:
            return tuple(selection.describe(entry) for entry in find_containers(client, options))

    def lacking(self, options: Mapping[str, Any]) -> Mapping[str, str]:
        selection = ServiceSelection.parse(options)
        if selection.called or len(set(selection.ports.values())) > 1:
            return {"ports": "the services have no port in common; use a partition"}
        return {}

    @asynccontextmanager
    async def cluster(
        self, system: System, nodes: Sequence[str], options: Mapping[str, Any], run_id: str
    ) -> AsyncIterator[Cluster]:
        """Start a helper beside each container on entry; restore every container on exit.

        Raises:
            InfrastructureError: No engine, or a container that cannot be used or restored.
        """
        with connect() as client, ExitStack() as reservations:
            image = await asyncio.to_thread(build_node_image, client, self.base_image, lambda: False, self.tell)
            entries = dict(zip(nodes, find_containers(client, options), strict=True))
            names = {node: entry["Names"][0].lstrip("/") for node, entry in entries.items()}
            self.tell(", ".join(f"{node} is {name}" for node, name in names.items()), "")
            selection = ServiceSelection.parse(options)
            network = choose_network(list(entries.values()), selection)
            usual_port = 0 if options.get("server_port") == 0 else system.port  # 0: nobody has named the port
            containers = {}
            for node, entry in entries.items():
                port = selection.find_port(entry, usual_port)
                containers[node] = UserContainer(client, run_id, image, node, entry["Id"], port, network)
            uncalled = {node for node, entry in entries.items() if not selection.describe(entry).is_called}
            cluster = ComposeCluster(client, containers, system.ports, run_id, system.lifecycle, uncalled)
            cluster.unlinked = {node for node in nodes if network not in entries[node]["NetworkSettings"]["Networks"]}
            guard = start_guard([entry["Id"] for entry in entries.values()])
            try:
                await cluster.helpers.refresh()
                await cluster.make_reachable(reservations)
                yield cluster
            finally:
                await cluster.stop_watching()
                await cluster.threads.wait_for_calls()
                await asyncio.gather(*(asyncio.to_thread(container.end_helper) for container in containers.values()))
                cluster.threads.close()
                await asyncio.to_thread(end_guard, guard)
            for container in containers.values():
                if container.failure:
                    raise InfrastructureError(container.failure)


def find_containers(client: DockerClient, options: Mapping[str, Any], status: str = "running") -> list[Entry]:
    """The containers of the chosen services that have this status, in the order of the nodes.

    Raises:
        UsageError: The file does not exist.
    """
    file = _find_file(options).resolve()

    def is_of_file(labels: Mapping[str, str]) -> bool:
        folder = Path(labels.get(f"{LABEL}.project.working_dir", ""))
        config_files = labels.get(f"{LABEL}.project.config_files", "").split(",")
        return file in [(folder / name).resolve() for name in config_files]

    project = os.environ.get("COMPOSE_PROJECT_NAME")
    project_label = f"{LABEL}.project={project}" if project else f"{LABEL}.project"
    running = client.api.containers(filters={"label": [f"{LABEL}.oneoff=False", project_label], "status": status})
    return ServiceSelection.parse(options).select([entry for entry in running if is_of_file(entry["Labels"])])


def _find_file(options: Mapping[str, Any]) -> Path:
    named = Path(options["compose_file"])
    if file := find_compose_file(named):
        return file
    raise UsageError(f"There is no {named}; name the file with --compose-file.")
