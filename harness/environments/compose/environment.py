"""Finds the containers of a running Docker Compose project, uses them as a cluster, and restores them.

    options = {"compose_file": "docker-compose.yml", "service": "etcd1,etcd2,etcd3"}
    async with ComposeEnvironment(None).cluster(system, ("n1", "n2", "n3"), options, run_id) as cluster:
        await cluster.net.cut([("n1", "n2")])

The same containers run afterwards, without partitions, even if the harness is killed (`undo.py`, `helper.sh`).

Limitations: without a route to the containers, clients use tunnels, and cannot follow an address that a server
advertises.
"""

from __future__ import annotations

import asyncio
import fcntl
import os
import shlex
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import ExitStack, asynccontextmanager, suppress
from pathlib import Path
from typing import Any, BinaryIO, Final

import yaml
from docker import DockerClient

from splitbrain.base import redaction
from splitbrain.base.errors import InfrastructureError, PlanError, UsageError
from splitbrain.base.undo_log import FAULT_KINDS, UndoLog, list_leftovers
from splitbrain.harness.environments.clock_methods import X86_64
from splitbrain.harness.environments.compose.clocks import ComposeClocks
from splitbrain.harness.environments.compose.containers import ComposeCluster, HelperNet, UserContainer, UserProcesses
from splitbrain.harness.environments.compose.services import (
    LABEL,
    Entry,
    ServiceSelection,
    choose_network,
    get_service_name,
)
from splitbrain.harness.environments.compose.undo import PAUSED, STOPPED, healing_if_killed
from splitbrain.harness.environments.docker.availability import find_architecture
from splitbrain.harness.environments.docker.containers import RUN_LABEL
from splitbrain.harness.environments.docker.engine import connect
from splitbrain.harness.environments.docker.images import build_node_image
from splitbrain.harness.environments.docker.loopback import enter_namespace_with_loopback
from splitbrain.harness.environments.linux.node_image import CHAIN
from splitbrain.interfaces.environment_kind import Environment
from splitbrain.interfaces.protocols import CLIENTS, Cluster, Option, list_capabilities
from splitbrain.interfaces.system import Deployment
from splitbrain.plan.groups import Group, map_nodes
from splitbrain.plan.plan import COMPOSE_FILES, Service, find_compose_file

OPTIONS: Final = (
    Option("compose_file", default=COMPOSE_FILES[0], help="compose: the file of the running project"),
    Option(
        "service",
        default="",
        help="compose: comma-separated services that form the cluster; empty: all",
        separator=",",
    ),
    Option(
        "call",
        "",
        "compose: the services that clients call, as app or app:8080; empty: all",
        is_implicit=True,
        separator=",",
    ),
    Option("hit", "", "compose: the services that faults target; empty: all", is_implicit=True, separator=","),
)
LOCK_POLL_S: Final = 0.1


class ComposeEnvironment(Environment):
    """Attaches to the containers of a running Compose project."""

    name = "compose"
    faults = frozenset({"net", "processes", "clocks", CLIENTS}) | list_capabilities(HelperNet, UserProcesses)
    options = OPTIONS

    def __init__(self, base_image: str | None) -> None:
        self.base_image = base_image or os.environ.get("SPLITBRAIN_BASE_IMAGE") or None

    def enter_namespace(self) -> None:
        """Enter a namespace with a loopback interface for tunnels, if this one has none."""
        enter_namespace_with_loopback()

    def explain_unusable(self, options: Mapping[str, Any]) -> str | None:
        """Reject services that are not running, that belong to several projects, or that another run is testing."""
        with connect() as client:
            entries = find_containers(client, options, self.groups)
            paused = find_containers(client, options, self.groups, status="paused")
            if other_run := _describe_other_run(client, options, self.groups):
                return other_run
        if paused:
            command = shlex.join(["docker", "unpause", *(entry["Names"][0].lstrip("/") for entry in paused)])
            return f"some containers are paused; resume them with `{command}`"
        running = {get_service_name(entry) for entry in entries}
        selection = ServiceSelection.parse(options, self.groups)
        missing = [name for name in selection.named if name not in running]
        if missing or not running:
            to_start = missing if running else []  # a service needs those that the options do not name
            command = shlex.join(["docker", "compose", "-f", str(_find_file(options)), "up", "-d", *to_start])
            what = " or ".join(missing) or "the project"
            others = f" (these run: {', '.join(sorted(running))})" if running else ""
            return f"no container of {what} runs{others}; start it with `{command}`"
        projects = sorted({entry["Labels"][f"{LABEL}.project"] for entry in entries})
        if len(projects) > 1:
            return f"the projects {' and '.join(projects)} run from this file; choose one with COMPOSE_PROJECT_NAME"
        return selection.why_roles_are_needed(entries) or None

    def count_machines(self, options: Mapping[str, Any]) -> int:
        with connect() as client:
            return len(find_containers(client, options, self.groups))

    def list_targets(self, options: Mapping[str, Any]) -> Sequence[str]:
        with connect() as client:
            projects = {entry["Labels"][f"{LABEL}.project"] for entry in _list_project(client, options)}
        return [f"the Compose project {project} of {_find_file(options).resolve()}" for project in projects]

    def register_secrets(self, options: Mapping[str, Any]) -> None:
        """This covers every service: a node may log the credentials of one that is not a node."""
        with connect() as client:
            configs = [client.api.inspect_container(entry["Id"])["Config"] for entry in _list_project(client, options)]
        for config in configs:
            redaction.add_environment(dict(text.split("=", 1) for text in config["Env"] or () if "=" in text))
            argv = [*(config["Entrypoint"] or ()), *(config["Cmd"] or ())]
            for text in [shlex.join(argv), *argv]:  # one word may be a whole script
                redaction.add_text(text)

    def list_services(self, options: Mapping[str, Any]) -> tuple[Service, ...]:
        """Raises `PlanError` if the options name a service that the project does not have."""
        selection = ServiceSelection.parse(options, self.groups)
        with connect() as client:
            _check_names(selection, _list_project(client, options), _find_file(options))
            if not selection.called and not selection.hit and not selection.groups:
                return ()
            services = tuple(map(selection.describe, find_containers(client, options, self.groups)))
        if missing := self.groups.keys() - {service.group for service in services}:
            raise InfrastructureError(f"groups.{min(missing)}: {self.explain_unusable(options)}.")
        selection.check_replicas(services)
        return services

    def find_unavailable(self, options: Mapping[str, Any]) -> Mapping[str, str]:
        selection = ServiceSelection.parse(options, self.groups)
        unavailable = {}
        if selection.called or selection.groups or len(set(selection.ports.values())) > 1:
            unavailable["ports"] = "the services have no port in common; use a partition"
        services = self.list_services(options) if selection.called and not selection.groups else ()
        if not any(service.is_targeted_dependency for service in services):
            unavailable["connections"] = "name an application with --call, and its dependencies with --hit"
        if "clocks" not in self.needs:
            unavailable["clocks"] = "clock skew patches your running processes; request it with --nemesis clock-skew"
        elif (architecture := find_architecture()) != X86_64:
            unavailable["clocks"] = f"running processes are patched only on x86-64, not {architecture}; use --on docker"
        return unavailable

    @asynccontextmanager
    async def cluster(
        self, system: Deployment, nodes: Sequence[str], options: Mapping[str, Any], run_id: str
    ) -> AsyncIterator[Cluster]:
        """Start a helper beside each container on entry; restore every container on exit.

        Raises:
            InfrastructureError: No engine, another run, or a container that cannot be used or restored.
        """
        with connect() as client, ExitStack() as reservations:
            reservations.enter_context(healing_if_killed(run_id))
            undo_log = self.undo_log or reservations.enter_context(UndoLog(run_id))
            image = await asyncio.to_thread(
                build_node_image, client, self.base_image, lambda: False, self.report_progress
            )
            # A run is known by its helpers. Until they have started, the lock keeps other runs from looking for them.
            lock = reservations.enter_context(_find_file(options).open("rb"))
            await _wait_for_lock(lock)
            entries = _claim_containers(client, [*nodes, *map_nodes(self.groups, len(nodes))], options, self.groups)
            names = {node: entry["Names"][0].lstrip("/") for node, entry in entries.items()}
            self.report_progress(", ".join(f"{node} is {name}" for node, name in names.items()), "")
            selection = ServiceSelection.parse(options, self.groups)
            network = choose_network(list(entries.values()), selection)
            usual_port = 0 if options.get("server_port") == 0 else system.port  # 0: no port was specified
            containers = {}
            for node, entry in entries.items():
                port = selection.find_port(entry, usual_port)
                containers[node] = UserContainer(client, undo_log, image, node, entry["Id"], port, network)
            uncalled = {node for node, entry in entries.items() if not selection.describe(entry).is_called}
            cluster = ComposeCluster(
                client, containers, system, undo_log, set() if self.groups else uncalled, self.groups
            )
            cluster.unlinked = {node for node in entries if network not in entries[node]["NetworkSettings"]["Networks"]}
            clocks = ComposeClocks(client, containers, cluster.threads, undo_log, image)
            cluster.clocks = clocks if "clocks" in self.needs else None
            try:
                await cluster.helpers.refresh()
                lock.close()
                await cluster.make_reachable(reservations, system)
                if cluster.clocks is not None:
                    await clocks.start_helpers()
                yield cluster
            finally:
                await cluster.helpers.end_proxies()
                await cluster.stop_watching()
                await cluster.threads.wait_for_calls()
                await asyncio.gather(*(asyncio.to_thread(container.detach) for container in containers.values()))
                await clocks.close()
                cluster.threads.close()
                await asyncio.to_thread(undo_log.undo, FAULT_KINDS)
            for container in containers.values():
                if container.failure:
                    raise InfrastructureError(container.failure)


async def _wait_for_lock(file: BinaryIO) -> None:
    """Lock a file until it is closed."""
    while True:
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            await asyncio.sleep(LOCK_POLL_S)
        except OSError:
            return  # some network file systems have no locks
        else:
            return


def _claim_containers(
    client: DockerClient, nodes: Sequence[str], options: Mapping[str, Any], groups: Mapping[str, Group]
) -> dict[str, Entry]:
    """Return the container of each node. Raises `InfrastructureError` if they have changed since the plan was made."""
    entries = find_containers(client, options, groups)
    reason = _describe_other_run(client, options, groups)
    if not reason and len(entries) != len(nodes):
        reason = f"{len(nodes)} containers ran a moment ago, and now {len(entries)} do; see `docker compose ps --all`"
    if reason:
        raise InfrastructureError(f"Cannot start the compose environment: {reason}.")
    return dict(zip(nodes, entries, strict=True))


def _describe_other_run(client: DockerClient, options: Mapping[str, Any], groups: Mapping[str, Group]) -> str:
    """Report which run has helpers beside the chosen containers, even if it has stopped these; "" if none has."""
    entries = ServiceSelection.parse(options, groups).select(_list_project(client, options))
    networks = {f"container:{entry['Id']}" for entry in entries}
    for helper in client.api.containers(filters={"label": RUN_LABEL}):
        is_remover = helper["Command"].endswith(CHAIN)  # see `undo.HELPER_COMMAND`
        if helper["HostConfig"]["NetworkMode"] in networks and not is_remover:
            return f"the run {helper['Labels'][RUN_LABEL]} is testing these containers; wait until it ends"
    return ""


def _check_names(selection: ServiceSelection, project: Sequence[Entry], file: Path) -> None:
    """Raise `PlanError` for a service that has no container, and is not in the file."""
    if not project:
        return  # it may be in a file that this one includes, and only the containers would tell
    known = {get_service_name(entry) for entry in project}
    if known.issuperset(selection.named):
        return
    with suppress(OSError, ValueError, yaml.YAMLError, TypeError, KeyError):  # Compose validates the file
        known.update(yaml.load(file.read_bytes(), yaml.BaseLoader)["services"])  # noqa: S506 (it builds only texts)
    for name in selection.named:
        if name not in known:
            raise PlanError(f"{file} has no service {name!r}. Its services are: {', '.join(sorted(known))}.")


def find_containers(
    client: DockerClient, options: Mapping[str, Any], groups: Mapping[str, Group], status: str = "running"
) -> list[Entry]:
    """The containers of the chosen services that have this status, in the order of the nodes.

    One that a killed run has left paused or stopped counts as running, because the next run restores it first.

    Raises:
        UsageError: The file does not exist.
    """
    leftovers = [change.entry for change in list_leftovers() if change.entry.kind in (PAUSED, STOPPED)]
    restored = {leftover.details["container"]: "running" for leftover in leftovers}
    entries = [entry for entry in _list_project(client, options) if restored.get(entry["Id"], entry["State"]) == status]
    return ServiceSelection.parse(options, groups).select(entries)


def _list_project(client: DockerClient, options: Mapping[str, Any]) -> list[Entry]:
    """List all containers that were created from the file, whatever their service and their status."""
    file = _find_file(options).resolve()

    def is_of_file(labels: Mapping[str, str]) -> bool:
        directory = Path(labels.get(f"{LABEL}.project.working_dir", ""))
        config_files = labels.get(f"{LABEL}.project.config_files", "").split(",")
        # Compose 1 records a path as it was typed: relative to the user's directory, not to the project's.
        if not Path(config_files[0]).is_absolute():
            config_files.append(Path(config_files[0]).name)
        return file in [(directory / name).resolve() for name in config_files]

    project = os.environ.get("COMPOSE_PROJECT_NAME")
    project_label = f"{LABEL}.project={project}" if project else f"{LABEL}.project"
    entries = client.api.containers(all=True, filters={"label": [f"{LABEL}.oneoff=False", project_label]})
    return [entry for entry in entries if is_of_file(entry["Labels"])]


def _find_file(options: Mapping[str, Any]) -> Path:
    named = Path(options["compose_file"])
    if file := find_compose_file(named):
        return file
    raise UsageError(f"There is no {named}; specify the file with --compose-file.")
