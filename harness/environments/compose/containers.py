"""The user's containers as a cluster: the engine kills, pauses and starts them, and helpers inject partitions.

A helper is a container of ours that shares the network namespace of one of the user's. A restarted container has a new
namespace without any rules, and maybe a new address. So it gets a new helper, and all rules are applied again.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
from collections.abc import AsyncIterator, Mapping, Sequence, Set
from datetime import datetime
from itertools import compress
from pathlib import Path
from typing import Any, Final

import docker.errors
from docker import DockerClient

from splitbrain.archive.store import MISSING_LOG
from splitbrain.base.errors import InfrastructureError
from splitbrain.base.undo_log import Change, UndoLog
from splitbrain.harness.environments.completed_command import CompletedCommand
from splitbrain.harness.environments.compose import undo
from splitbrain.harness.environments.compose.dependency_proxy import IPTABLES
from splitbrain.harness.environments.compose.exits import LAG_S, ExitWatch
from splitbrain.harness.environments.compose.interception import ProxyProcess
from splitbrain.harness.environments.docker.access import has_route
from splitbrain.harness.environments.docker.bounded_log import BoundedLog
from splitbrain.harness.environments.docker.containers import run_labels
from splitbrain.harness.environments.docker.engine import (
    ALREADY_IN_STATE,
    ENGINE_ERRORS,
    format_error,
    why_no_host_access,
)
from splitbrain.harness.environments.docker.loopback import choose_hosts, reserve_port
from splitbrain.harness.environments.docker.remotes import run_with_exec, run_with_nsenter
from splitbrain.harness.environments.docker.threads import Threads
from splitbrain.harness.environments.docker.tunnel import Forwarding, Tunnel, open_tunnel
from splitbrain.harness.environments.linux.control import Control, ThreadedRemote
from splitbrain.harness.environments.linux.host import ContainerOnHost
from splitbrain.harness.environments.linux.network import IptablesNet
from splitbrain.harness.environments.linux.node_image import CHAIN, PROBE_PORT, RECEIVED_PROBES_DIRECTORY
from splitbrain.harness.environments.linux.rules import LinkFaults
from splitbrain.harness.faults.connections import Exchange
from splitbrain.interfaces.product_protocol import Members, members_at
from splitbrain.interfaces.protocols import Cluster, Link, LinkShape, Net, Processes, ProcessState
from splitbrain.interfaces.system import Deployment
from splitbrain.observations.servers import KILLED, Limit, Overrun, ServerExit
from splitbrain.plan.groups import REPLICAS, Group, map_nodes, number_nodes

WAIT_UNTIL_READY: Final = f"until [ -e {RECEIVED_PROBES_DIRECTORY}/../listening ]; do sleep 0.05; done"
HELPER_START_S: Final = 30
HELPER_EXIT_S: Final = 10
DISCONNECTED_S: Final = 1.0
EVERY_EXIT: Final = range(256)
"""`Plan.list_restarted_nodes` are restarted after any exit. `health/crashes.py` decides later if it was a bug."""
UNUSED_ADDRESS: Final = "127.255.255.{}"
"""Stands in for the address of a stopped container, once another container has taken that."""


class UserContainer:
    """One of the user's containers, and the helper beside it.

    Attributes:
        node: Its name in the run.
        container: Its id.
        port: Where its server listens; 0 if that is unknown.
        address: Its IP address, which may change with a restart. Of several, it is the one in `network`.
        forwarding: Where its ports are on this machine; None if there is a route to it.
        failure: Why a tunnel to it has ended early; "" if none has.
        proxy_report: What its latest connection fault has done.
        attached_s: When the run began to use it, in Unix time by the engine's clock.
    """

    def __init__(
        self, client: DockerClient, undo_log: UndoLog, image: str, node: str, container: str, port: int, network: str
    ) -> None:
        self.node = node
        self.container = container
        self.port = port
        self.network = network
        self.address = ""
        self._client = client
        self._undo_log = undo_log
        self._rules: Change | None = None
        self._image = image
        self._helper = ""
        self._started_at = ""
        self._pid = 0
        self.attached_s = datetime.fromisoformat(client.api.info()["SystemTime"]).timestamp()
        self._stdin: Any = None
        self.forwarding: Forwarding | None = None
        self.failure = ""
        self._proxy: ProxyProcess | None = None
        self.proxy_report: tuple[int, Sequence[Exchange]] = (0, ())
        self._tunnel_cleanup = contextlib.ExitStack()

    @property
    def host(self) -> str:
        """The address at which this machine reaches it."""
        return self.address if self.forwarding is None else self.forwarding.host

    def has_route(self) -> bool:
        """Whether this machine reaches the container's own address."""
        return has_route(self._client, self._helper, self.address)

    def open_tunnel(self) -> None:
        """Open a tunnel through the current helper, if there is no route. It ends with that helper."""
        if self.forwarding is not None:
            opening = open_tunnel(self._client, self.node, self._helper, self.address, self.forwarding)
            tunnel = self._tunnel_cleanup.enter_context(opening)
            self._tunnel_cleanup.callback(self._note_failure, tunnel)

    def _note_failure(self, tunnel: Tunnel) -> None:
        self.failure = self.failure or tunnel.failure

    def inspect(self) -> dict[str, Any]:
        """Return the output of `docker inspect`."""
        details: dict[str, Any] = self._client.api.inspect_container(self.container)
        return details

    def pause(self) -> None:
        """Pause the container if it is running."""
        details = self.inspect()
        if is_up(details) and not details["State"]["Paused"]:
            self._undo_log.add(undo.build_pause_entry(details))
            self._call_engine("pause")

    def resume(self) -> None:
        """Resume the container if this run paused it."""
        self._undo(undo.PAUSED, "paused", "unpause")

    def stop(self, timeout_s: int | None) -> None:
        """Send SIGTERM, and SIGKILL after the timeout. With None, send only SIGKILL."""
        details = self.inspect()
        if not details["State"]["Running"]:
            return
        if details["HostConfig"].get("AutoRemove"):
            raise InfrastructureError(f"{self.node}: its container was started with --rm, so a stop cannot be undone.")
        self._undo_log.add(undo.build_stop_entry(details, timeout_s or 0))
        if timeout_s is None:
            self._call_engine("kill")
        else:
            self._call_engine("stop", timeout=timeout_s)
        if self.inspect()["State"]["StartedAt"] != details["State"]["StartedAt"]:
            self.record_crash()  # its restart policy started it just before our signal

    def record_crash(self) -> None:
        """Record that it must be restarted. It has exited on its own, probably because of our faults or load."""
        details = self.inspect()
        if not details["State"]["Running"]:
            self._undo_log.add(undo.build_stop_entry(details))

    def start(self) -> None:
        """Start the container, unless something else stopped it."""
        self._undo(undo.STOPPED, "exited", "start")

    def _undo(self, kind: str, status: str, action: str) -> None:
        """Like `Change.undo`, but over this run's connection to the engine."""
        for change in self._undo_log.list_changes([kind]):
            if change.entry.details["container"] == self.container:
                if undo.has_reached(self._client, change.entry, status):
                    self._call_engine(action)
                change.mark_undone()

    def _call_engine(self, action: str, **arguments: Any) -> None:
        """Call the engine, as in `_call_engine("pause")`. A container that is already in that state is not an error.

        Raises:
            InfrastructureError: The engine rejected the call.
        """
        try:
            getattr(self._client.api, action)(self.container, **arguments)
        except docker.errors.APIError as error:
            if error.status_code not in ALREADY_IN_STATE:
                raise InfrastructureError(
                    f"{self.node}: the engine could not {action} it: {format_error(error)}."
                ) from error

    def find_aliases(self) -> list[str]:
        """Return the names under which other containers know this one."""
        details = self.inspect()
        service = details["Config"]["Labels"]["com.docker.compose.service"]
        return [service, details["Name"].lstrip("/"), details["Config"]["Hostname"]]

    def list_addresses(self) -> set[str]:
        """Return its IPv4 address in each network; while it is down, the one that it had."""
        networks = self.inspect()["NetworkSettings"]["Networks"].values()
        return {network["IPAddress"] for network in networks if network["IPAddress"]} or {self.address}

    def intercept(self, sources: Mapping[str, str], settings: tuple[Any, ...]) -> int | None:
        """Begin a connection fault. The proxy starts no earlier, since resetting connections is itself a fault."""
        self.proxy_report = (0, ())
        self._proxy = self._proxy or ProxyProcess(self._client, self.node, self._helper)
        reset_count: int | None = self._proxy.call({"sources": sources, "settings": settings})
        return reset_count

    def release(self) -> None:
        """End its connection fault, if it has one. If the proxy has died, the fault is unverified."""
        if self._proxy is not None:
            try:
                self.proxy_report = self._proxy.heal()
            except InfrastructureError:
                self._proxy.close()
                self._proxy = None
                if self.execute([*IPTABLES, "-F", CHAIN], b"", HELPER_EXIT_S).status != 0:
                    raise

    def end_proxy(self) -> bool:
        """End its proxy, which closes the connections through it. Returns whether it had one."""
        with contextlib.suppress(InfrastructureError, *ENGINE_ERRORS):  # the rules end with the helper
            self.release()
        proxy, self._proxy = self._proxy, None
        if proxy is not None:
            proxy.close()
        return proxy is not None

    def start_helper(self) -> bool:
        """Start a helper if the container has started since it last got one. Returns whether it did.

        A container that exits again immediately keeps its old helper, so that commands for it still succeed.
        """
        details = self.inspect()
        if not is_up(details) or details["State"]["StartedAt"] == self._started_at:
            return False
        addresses = {name: network["IPAddress"] for name, network in details["NetworkSettings"]["Networks"].items()}
        address = addresses.get(self.network) or next(filter(None, addresses.values()), "")
        if not address:
            raise InfrastructureError(
                f"{self.node}: its container has no network namespace of its own, so it cannot be partitioned."
            )
        if self._rules is None:
            self._rules = self._undo_log.add(undo.build_rules_entry(details, self._undo_log.run_id, self._image))
        try:
            self._launch_helper()
        except docker.errors.APIError:
            state = self.inspect()
            if self._helper and not (is_up(state) and state["State"]["StartedAt"] == details["State"]["StartedAt"]):
                return False
            raise
        self.address = address
        self.open_tunnel()
        self._started_at = details["State"]["StartedAt"]
        return True

    def _launch_helper(self) -> None:
        """Start `helper.sh` in the container's network namespace, in place of the old helper. Wait until it listens."""
        api = self._client.api
        config = api.create_host_config(
            network_mode=f"container:{self.container}", cap_add=["NET_ADMIN"], auto_remove=True, init=True
        )
        command = [*undo.HELPER_COMMAND, str(PROBE_PORT)]
        labels = run_labels(self._undo_log.run_id)
        created = api.create_container(
            self._image, entrypoint=command, stdin_open=True, labels=labels, host_config=config
        )
        stdin = api.attach_socket(created["Id"], params={"stdin": 1, "stream": 1})
        try:
            api.start(created["Id"])  # if this fails, the engine removes it
        except BaseException:
            _close(stdin)
            raise
        self._end_helper()
        self._helper = created["Id"]
        self._stdin = stdin
        self._pid = int(api.inspect_container(self._helper)["State"]["Pid"])
        result = self.execute(["sh", "-c", WAIT_UNTIL_READY], b"", HELPER_START_S)
        if result.status != 0:
            reason = result.errors.strip() or "is another run testing the same containers?"
            raise InfrastructureError(f"{self.node}: its helper did not start: {reason}")

    def execute(self, arguments: Sequence[str], stdin: bytes, timeout_s: float) -> CompletedCommand:
        """Run a command in the helper: with nsenter if possible, which is much faster than `docker exec`."""
        if self._pid and why_no_host_access() is None:
            helper = ContainerOnHost(node=self.node, container=self._helper, pid=self._pid)
            return run_with_nsenter(helper, arguments, stdin, timeout_s)
        return run_with_exec(self._client, self.node, self._helper, arguments, stdin, timeout_s)

    def detach(self) -> None:
        """Remove our firewall rules, and end the helper. If the helper is dead, that is left to the undo log."""
        if self._rules is not None and self._stdin is not None:
            with contextlib.suppress(InfrastructureError, *ENGINE_ERRORS):
                if self.execute(undo.HELPER_COMMAND, b"", HELPER_EXIT_S).status == 0 and is_up(self.inspect()):
                    self._rules.mark_undone()
        self._end_helper()

    def _end_helper(self) -> None:
        """Close the helper's stdin, so that it removes its rules and exits."""
        self.end_proxy()
        self._tunnel_cleanup.close()
        if self._stdin is None:
            return
        _close(self._stdin)
        self._stdin = None
        self._started_at = ""
        with contextlib.suppress(*ENGINE_ERRORS):  # it is gone already
            self._client.api.wait(self._helper, timeout=HELPER_EXIT_S)


def is_up(details: Mapping[str, Any]) -> bool:
    """The engine also calls a container running while its restart policy waits to start it."""
    return bool(details["State"]["Running"] and not details["State"]["Restarting"])


def _close(stdin: Any) -> None:
    getattr(stdin, "_sock", stdin).close()
    stdin.close()


class HelperNet(IptablesNet):
    """Injects partitions through the helpers, and reapplies them to containers that have restarted.

    It also implements `InterceptsConnections`. A proxy ends if its dependency restarts.
    """

    def __init__(
        self, containers: Mapping[str, UserContainer], threads: Threads, members: Members, backend_nodes: Set[str]
    ) -> None:
        remotes = {node: ThreadedRemote(node, containers[node].execute, threads.pool) for node in containers}
        super().__init__(Control(remotes, addresses=dict.fromkeys(containers, "")))  # `refresh` finds the addresses
        self._containers = containers
        self._threads = threads
        self._members = members
        self._backend_nodes = backend_nodes
        self._lock = asyncio.Lock()
        self._lock_holder: asyncio.Task[Any] | None = None

    @contextlib.asynccontextmanager
    async def _exclusively(self) -> AsyncIterator[None]:
        """Keep other tasks from changing helpers or rules. A container may restart during a change."""
        if self._lock_holder is asyncio.current_task():
            yield
            return
        async with self._lock:
            self._lock_holder = asyncio.current_task()
            try:
                yield
            finally:
                self._lock_holder = None

    async def refresh(self) -> bool:
        """Replace the helpers of restarted containers, and reapply all faults. Returns whether any had restarted.

        Raises:
            InfrastructureError: A helper cannot be started.
        """
        async with self._exclusively():
            return await self._refresh()

    async def heal_all(self) -> None:
        """Remove the faults of every type."""
        self._shapes = {}
        self._clogged = frozenset()
        await self._apply_faults(LinkFaults())
        for node in self._backend_nodes:
            await self.release(node)

    async def intercept(self, node: str, sources: Sequence[str], settings: tuple[Any, ...]) -> int | None:
        await self.refresh()
        container = self._containers[node]
        replicas = {other for other in self._backend_nodes if 0 < self._containers[other].port == container.port}
        addresses: dict[str, str] = {}
        for source in sources or self._containers.keys() - {node, *replicas}:
            addresses |= dict.fromkeys(await self._threads.run(self._containers[source].list_addresses), source)
        async with self._exclusively():
            return await self._threads.run(container.intercept, addresses, settings)

    async def release(self, node: str) -> tuple[int, Sequence[Exchange]]:
        container = self._containers[node]
        async with self._exclusively():
            await self._threads.run(container.release)
        return container.proxy_report

    async def end_proxies(self) -> None:
        """A service may exit when its connections close, so this waits until that would have been noticed."""
        async with self._exclusively():
            await self._threads.wait_for_calls()
            had_proxy = [await self._threads.run(container.end_proxy) for container in self._containers.values()]
        if any(had_proxy):
            await asyncio.sleep(DISCONNECTED_S)

    async def _refresh(self) -> bool:
        containers = list(self._containers.values())
        are_new = await asyncio.gather(*(self._threads.run(container.start_helper) for container in containers))
        if not any(are_new):
            return False
        restarted = list(compress(containers, are_new))
        new_addresses = {container.address for container in restarted}
        for number, container in enumerate(containers, start=1):
            if container in restarted:
                self._members[container.node].host = container.host
                self._control.addresses[container.node] = container.address
            elif container.address in new_addresses:
                # A restarted container has taken the address of this stopped one, whose rules must not affect it.
                self._control.addresses[container.node] = UNUSED_ADDRESS.format(number)
        self._addresses = {}
        await self._apply_queue_faults(self._shapes, self._clogged)
        return True

    async def _apply_faults(self, faults: LinkFaults) -> None:
        async with self._exclusively():
            self._faults = faults
            if not await self._refresh():  # a refresh applies the faults itself
                await super()._apply_faults(faults)

    async def _apply_queue_faults(self, shapes: dict[Link, LinkShape], clogged: frozenset[Link]) -> None:
        async with self._exclusively():
            await super()._apply_queue_faults(shapes, clogged)


class UserProcesses:
    """Implements `Processes` and `StopsProcesses` of `splitbrain.interfaces.protocols` on whole containers.

    Attributes:
        stopped: The nodes that were killed or stopped, and not restarted.
        slow_stops: Every stop that took longer than `stop_limit`, and ended with a kill.
    """

    def __init__(
        self,
        containers: Mapping[str, UserContainer],
        threads: Threads,
        net: HelperNet,
        watch: ExitWatch,
        stop_limit: Limit,
    ) -> None:
        self._watch = watch
        self._stop_limit = stop_limit
        self.slow_stops: list[Overrun] = []
        self._containers = containers
        self._threads = threads
        self._net = net
        self.stopped: set[str] = set()

    async def kill(self, node: str) -> None:
        """Send SIGKILL. The engine then ignores the container's restart policy."""
        await self._expect_exit(node)
        await self._threads.run(self._containers[node].stop, None)
        self.stopped.add(node)

    async def stop(self, node: str) -> bool:
        """Send SIGTERM, and SIGKILL after the stop timeout."""
        was_up = await self.state(node) != "stopped"
        await self._expect_exit(node)
        deadline_s = asyncio.get_running_loop().time() + self._stop_limit.seconds
        await self._threads.run(self._containers[node].stop, math.ceil(self._stop_limit.seconds))
        self.stopped.add(node)
        state = await self._inspect_state(node)
        was_killed = was_up and bool(state["ExitCode"] == KILLED)
        if was_killed:
            self.slow_stops.append(Overrun.of_stop(self._stop_limit, node, at_s=deadline_s))
        return was_killed

    async def start(self, node: str) -> None:
        """Restart the same container, and reapply its partitions."""
        await self._threads.run(self._containers[node].start)
        await self._net.refresh()
        self.stopped.discard(node)

    async def pause(self, node: str) -> None:
        await self._threads.run(self._containers[node].pause)

    async def resume(self, node: str) -> None:
        await self._threads.run(self._containers[node].resume)

    async def state(self, node: str) -> ProcessState:
        state = await self._inspect_state(node)
        if state["Paused"]:
            return "paused"
        return "running" if state["Running"] else "stopped"

    async def _inspect_state(self, node: str) -> Mapping[str, Any]:
        details = await self._threads.run(self._containers[node].inspect)
        return dict(details["State"])

    async def _expect_exit(self, node: str) -> None:
        if await self.state(node) != "stopped":
            self._watch.expect(node)


def _build_members(
    containers: Mapping[str, UserContainer], groups: Mapping[str, Sequence[str]], ports: Mapping[str, int]
) -> Members:
    """Return the replicas, with the nodes of the other groups. `HelperNet.refresh` fills in their hosts."""
    members = {}
    for name, nodes in groups.items():
        members[name] = members_at({node: ("", containers[node].port) for node in nodes}, ports)
    for group in members.values():
        group.groups = {name: each.nodes for name, each in members.items()}
    return members[REPLICAS]


class ComposeCluster(Cluster):
    """Containers that the user has started."""

    def __init__(
        self,
        client: DockerClient,
        containers: Mapping[str, UserContainer],
        system: Deployment,
        undo_log: UndoLog,
        backend_nodes: Set[str],
        groups: Mapping[str, Group],
    ) -> None:
        ports, lifecycle = system.ports, system.lifecycle
        self.nodes = tuple(containers)[: len(containers) - sum(group.nodes for group in groups.values())]
        node_groups = map_nodes(groups, len(self.nodes))
        self.group_roles = {node: group.role for node, group in node_groups.items()}
        self.backend_nodes = backend_nodes
        self.undo_log = undo_log
        self.key_prefix = f"{undo_log.run_id}-"
        names = {REPLICAS: self.nodes, **number_nodes(groups, len(self.nodes))}
        self.members: Members = _build_members(containers, names, ports)
        self.aliases = {node: container.find_aliases() for node, container in containers.items()}
        self.faulty_port = ports.get("peer", containers[self.nodes[0]].port)
        self.threads = Threads()
        self.helpers = HelperNet(containers, self.threads, self.members, backend_nodes)
        nodes_by_id = {container.container: node for node, container in containers.items()}
        normal_exits = dict.fromkeys(self.nodes, EVERY_EXIT if backend_nodes else lifecycle.normal_exits)
        normal_exits |= {node: EVERY_EXIT if group.is_restarted else range(0) for node, group in node_groups.items()}
        self.watch = ExitWatch(client, nodes_by_id, normal_exits, self._handle_crash, self._rejoin)
        self._restarts: list[asyncio.Task[Any]] = []
        processes = UserProcesses(containers, self.threads, self.helpers, self.watch, lifecycle.stop)
        self._slow_stops = processes.slow_stops
        self.offline = processes.stopped
        self.net: Net | None = self.helpers
        self.processes: Processes | None = processes
        self._client = client
        self._containers = containers

    async def make_reachable(self, reservations: contextlib.ExitStack, system: Deployment) -> None:
        """Open tunnels if there is no route. The servers keep their own addresses, and know nothing of ours."""
        containers = self._containers
        if await self.threads.run(containers[self.nodes[0]].has_route):
            return
        for node, host in choose_hosts(self.all_nodes).items():
            member = self.members[node]
            numbers = {port: reserve_port(reservations, host, port) for port in set(member.ports.values()) if port}
            is_replica = node in self.nodes and not self.backend_nodes
            needed = system.list_needed_ports(is_called=is_replica or node in self.client_facing_nodes)
            forwarded = {port: numbers[port] for name, port in member.ports.items() if port and name in needed}
            member.host = host
            member.ports = {name: numbers.get(port, 0) for name, port in member.ports.items()}
            self.aliases = {**self.aliases, node: [*self.aliases[node], containers[node].address]}
            containers[node].forwarding = Forwarding(host=host, ports=forwarded).with_same_numbers(system.extra_ports)
        await asyncio.gather(*(self.threads.run(container.open_tunnel) for container in containers.values()))

    def address(self, node: str) -> tuple[str, int]:
        return self._containers[node].host, self.members[node].ports["client"]

    def describe_location(self, node: str) -> Mapping[str, str]:
        container = self._containers[node]
        return undo.build_location(container.container, "" if container.forwarding else container.network)

    def list_exits(self) -> list[ServerExit]:
        return self.watch.exits

    def list_slow_stops(self) -> list[Overrun]:
        return self._slow_stops

    async def notice_exits(self, node: str) -> None:
        await asyncio.sleep(LAG_S)

    async def stop_watching(self) -> None:
        """Restart no more containers, and wait for those that are starting."""
        await asyncio.to_thread(self.watch.close)
        await asyncio.gather(*self._restarts, return_exceptions=True)  # a failure shows as a stopped server

    async def undo_faults(self) -> None:
        assert self.undo_log is not None
        await self.threads.wait_for_calls()
        await self.threads.run(self.undo_log.undo, [undo.PAUSED, undo.STOPPED])
        await self.helpers.heal_all()

    def _handle_crash(self, server_exit: ServerExit) -> None:
        async def handle(node: str) -> None:
            assert self.processes is not None
            await self.threads.run(self._containers[node].record_crash)
            if server_exit.is_normal and node not in self.offline:
                await self.processes.start(node)

        self._restarts.append(asyncio.create_task(handle(server_exit.node)))

    def _rejoin(self) -> None:
        """Start a helper for a container that its restart policy has restarted, and reapply its partitions."""
        self._restarts.append(asyncio.create_task(self.helpers.refresh()))

    async def collect_logs(self, directory: Path) -> None:
        """Write what each container logged during the run to `directory/<node>/server.log`."""
        await asyncio.gather(
            *(self.threads.run(self._collect, self._containers[node], directory) for node in self.all_nodes)
        )

    def _collect(self, container: UserContainer, directory: Path) -> None:
        node_directory = directory / container.node
        node_directory.mkdir(parents=True, exist_ok=True)
        try:
            pieces = self._client.api.logs(container.container, stream=True, follow=False, since=container.attached_s)
            with contextlib.closing(BoundedLog()) as log:
                for piece in pieces:
                    log.append(piece)
                log.write_to(node_directory / "server.log")
        except ENGINE_ERRORS as error:
            (node_directory / MISSING_LOG).write_text(
                f"The log could not be read: {format_error(error)}\n", encoding="utf-8"
            )
