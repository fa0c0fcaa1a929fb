"""Creates a run's network, nodes and servers in `up`, and removes them in `down`, even if `up` failed."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from contextlib import AsyncExitStack, ExitStack
from dataclasses import replace
from functools import partial
from typing import IO, Any, Final

from docker import DockerClient

from splitbrain.base.errors import InfrastructureError
from splitbrain.base.undo_log import UndoLog
from splitbrain.harness.environments import ssh_connection as ssh
from splitbrain.harness.environments.clock_methods import uses_faketime
from splitbrain.harness.environments.docker.access import NodeAccess
from splitbrain.harness.environments.docker.agent_connection import AgentConnection
from splitbrain.harness.environments.docker.availability import find_architecture
from splitbrain.harness.environments.docker.clocks import DockerClocks, DockerFaketimeClocks
from splitbrain.harness.environments.docker.cluster import DockerCluster
from splitbrain.harness.environments.docker.containers import (
    NodeContainer,
    choose_data_directory,
    create_network,
    create_node,
    read_archive,
    remove_run,
    why_ended,
)
from splitbrain.harness.environments.docker.disks import DockerDisks
from splitbrain.harness.environments.docker.engine import (
    CONNECTIONS_MAX,
    ENGINE_ERRORS,
    find_concurrency_limit,
    format_error,
)
from splitbrain.harness.environments.docker.groups import DockerGroup, start_in_order
from splitbrain.harness.environments.docker.loopback import Endpoint
from splitbrain.harness.environments.docker.node import DockerNode, RunContext
from splitbrain.harness.environments.docker.owner import identify_this_process
from splitbrain.harness.environments.docker.processes import DockerProcesses
from splitbrain.harness.environments.docker.remotes import run_with_exec
from splitbrain.harness.environments.docker.threads import Threads
from splitbrain.harness.environments.linux.control import Control, Remote, ThreadedRemote
from splitbrain.harness.environments.linux.network import IptablesNet
from splitbrain.harness.environments.linux.node_image import CAPTURE, FILE_CALLS, LOG_DIRECTORY, TRACER_STATE
from splitbrain.harness.environments.linux.volume import Volume, plan_volumes, thaw_disks
from splitbrain.harness.environments.traced_files import RemoteTracedFiles
from splitbrain.interfaces.product_protocol import Image
from splitbrain.interfaces.protocols import CRASH_POINTS, Clocks
from splitbrain.interfaces.system import Deployment

START_CAPTURE: Final = 'setsid "$@" </dev/null >/dev/null 2>&1 &'
TRACER_WAIT_S: Final = 4.0
SHORT_TRACER_WAIT_S: Final = 0.5
"""How long a request to a tracer waits. It takes a thread, and an engine behind SSH has only a few."""


class Provision:
    """Creates and removes one run's containers. `needs` is as `Environment.needs`."""

    def __init__(
        self,
        client: DockerClient,
        threads: Threads,
        run_id: str,
        *,
        needs: frozenset[str] = frozenset(),
        groups: Sequence[DockerGroup] = (),
    ) -> None:
        self._groups = groups
        self._is_traced = CRASH_POINTS in needs
        self._needs_clocks = "clocks" in needs
        self._client = client
        self._threads = threads
        self._run_id = run_id
        self._control: Control | None = None
        self._containers: dict[str, str] = {}
        self._nodes: dict[str, DockerNode] = {}
        self._node_access = NodeAccess(client, threads)
        self._endpoints: dict[str, Endpoint] = {}
        self._disk_cleanup = ExitStack()
        self._supervision = AsyncExitStack()

    async def up(
        self,
        product: Deployment,
        nodes: Sequence[str],
        options: Mapping[str, Any],
        own_options: Mapping[str, Any],
        image: Image,
        upgrade_image: Image,
        node_image: str,
    ) -> DockerCluster:
        """Create the network and the nodes, connect to each, and start every server.

        Args:
            nodes: The names of the replicas.
            options: The product's options.
            own_options: The environment's options.
            image, node_image: The images of the product's containers and of ours.
            upgrade_image: The image that a rolling upgrade installs; `image` if there is none.
        """
        # Create our own containers, and connect to them.
        systems = dict.fromkeys(nodes, product) | {node: group.system for group in self._groups for node in group.nodes}
        all_nodes = list(systems)
        disks: dict[str, Volume] = {}
        if own_options.get("disk") == "loop":
            disks = await self._make_disks(all_nodes)
        containers = await self._create_nodes(all_nodes, node_image, disks)
        self._endpoints = await self._node_access.open(containers, systems)
        control = self._connect(containers, str(own_options.get("control", "ssh")))
        self._control = control

        image_names = [image.name, upgrade_image.name]
        data_directory = await self._threads.run(choose_data_directory, self._client, image_names, product.data)
        context = RunContext(
            client=self._client,
            threads=self._threads,
            run_id=self._run_id,
            control=control,
            product=product,
            image=image,
            options=options,
            data=data_directory,
            is_traced=self._is_traced,
        )
        contexts = dict.fromkeys(nodes, context)
        for group in self._groups:
            contexts |= dict.fromkeys(group.nodes, await self._adapt_context(context, group))
            image_names.append(group.image.name)
        for container in containers:
            name = container.node
            self._nodes[name] = DockerNode(contexts[name], container, disks.get(name), self._endpoints[name])

        # Clocks and the capture must be ready before the first server starts.
        clocks = await self._prepare_clocks(control, own_options, set(image_names))
        if own_options.get("capture"):
            start_capture = ["sh", "-c", START_CAPTURE, "capture", *CAPTURE]
            await control.on_nodes(all_nodes, lambda node: control.check(node, start_capture))
        net = self._make_net(control, systems)

        members = await self._supervision.enter_async_context(start_in_order(self._nodes, nodes, self._groups))
        cluster = DockerCluster(self._nodes, members, image, net, self._read_logs, self._groups)
        cluster.processes = DockerProcesses(self._nodes)
        cluster.clocks = clocks
        call_tracer = self._call_tracer if self._is_traced else None
        cluster.disks = DockerDisks(control, self._nodes, disks, self._threads, call_tracer)
        cluster.upgrade_image = upgrade_image
        if self._is_traced:
            has_spare_threads = find_concurrency_limit() == CONNECTIONS_MAX
            wait_s = TRACER_WAIT_S if has_spare_threads else SHORT_TRACER_WAIT_S
            cluster.files = RemoteTracedFiles(self._call_tracer, wait_s)
        return cluster

    async def try_node(self, node_image: str) -> bool:
        """Create one node without a product, and log in to it as a run does. Returns whether that took a tunnel."""
        containers = await self._create_nodes(["n1"], node_image, {})
        self._endpoints = await self._node_access.open(containers, {})
        self._control = self._connect(containers, "ssh")
        await self._control.check("n1", ["true"], repeatable=True)
        return bool(self._node_access.tunnels)

    async def down(self) -> None:
        """Close connections, wait for running calls, and remove everything that carries the run's label.

        Raises:
            InfrastructureError: Something is left, or a tunnel has failed, so that clients could not reach a node.
        """
        await self._supervision.aclose()
        if self._control is not None:
            self._control.close()
        await self._threads.run(thaw_disks, self._run_id)
        await self._threads.wait_for_calls()
        failed_tunnel = self._node_access.find_failure()
        await self._threads.run(self._node_access.close)
        for node in self._nodes.values():
            node.close()
        owner = identify_this_process()
        try:
            await self._threads.run(remove_run, self._client, self._run_id, owner, self._threads.pool)
        except ENGINE_ERRORS as error:
            reason = format_error(error)
            raise InfrastructureError(
                f"The resources of run {self._run_id} could not be removed: {reason}. Try `splitbrain cleanup`."
            ) from error
        finally:
            await self._threads.run(self._disk_cleanup.close)
        if failed_tunnel:
            raise InfrastructureError(failed_tunnel)

    async def _adapt_context(self, context: RunContext, group: DockerGroup) -> RunContext:
        data = await self._threads.run(choose_data_directory, self._client, [group.image.name], group.system.data)
        return replace(context, product=group.system, image=group.image, options={}, data=data)

    def _make_net(self, control: Control, systems: Mapping[str, Deployment]) -> IptablesNet:
        ports = dict.fromkeys(port for system in systems.values() for port in system.ports.values())
        net = IptablesNet(control, tuple(ports))
        for node, endpoint in self._endpoints.items():
            for port_name, number in endpoint.ports.items():
                net.renumbered[node, systems[node].ports[port_name]] = number
        return net

    async def _prepare_clocks(self, control: Control, own_options: Mapping[str, Any], images: set[str]) -> Clocks:
        architecture = await self._threads.run(find_architecture)
        if uses_faketime(own_options, architecture):
            faketime = DockerFaketimeClocks(control, self._nodes)
            if self._needs_clocks:
                await faketime.preload(images)
            return faketime
        clocks = DockerClocks(control)
        if own_options.get("clocks") == "all":
            await clocks.include_monotonic_clocks()
        return clocks

    async def _make_disks(self, nodes: Sequence[str]) -> dict[str, Volume]:
        """A disk for each node, mounted on this machine."""
        undo_log = self._disk_cleanup.enter_context(UndoLog(self._run_id))
        disks = plan_volumes(undo_log, nodes)
        for disk in disks.values():
            self._disk_cleanup.callback(disk.close)
        await asyncio.gather(*(self._threads.run(disk.make) for disk in disks.values()))
        return disks

    async def _create_nodes(self, nodes: Sequence[str], image: str, disks: Mapping[str, Volume]) -> list[NodeContainer]:
        self._key = ssh.generate_key()
        public_key = ssh.format_public_key(self._key, f"splitbrain-{self._run_id}")
        network = await self._threads.run(create_network, self._client, self._run_id)

        def make(node: str) -> NodeContainer:
            directory = str(disks[node].directory) if node in disks else ""
            return create_node(self._client, self._run_id, node, image, network, public_key, directory)

        containers = list(await asyncio.gather(*(self._threads.run(make, node) for node in nodes)))
        self._containers = {container.node: container.container for container in containers}
        return containers

    def _connect(self, containers: Sequence[NodeContainer], method: str) -> Control:
        """Connect to each node with the method that `--control` selects."""
        methods = {"ssh": self._connect_by_ssh, "exec": self._connect_by_exec}
        connect = methods[method]
        remotes = {container.node: connect(container) for container in containers}
        addresses = {container.node: container.address for container in containers}
        return Control(remotes, addresses, self._why_ended)

    def _connect_by_ssh(self, node: NodeContainer) -> Remote:
        endpoint = self._endpoints[node.node]
        address = (endpoint.host, endpoint.ssh_port)
        login = ssh.RunKey(address=address, user="root", key=self._key, host_key=node.host_key)
        return AgentConnection(node.node, login, threads=self._threads.pool)

    def _connect_by_exec(self, node: NodeContainer) -> Remote:
        run = partial(run_with_exec, self._client, node.node, node.container)
        return ThreadedRemote(node.node, run, self._threads.pool)

    async def _call_tracer(self, node: str, verb: str, request: bytes) -> str:
        assert self._control is not None
        return await self._control.check(node, [*FILE_CALLS, verb, TRACER_STATE], stdin=request, repeatable=True)

    async def _why_ended(self, node: str) -> str | None:
        try:
            return await self._threads.run(why_ended, self._client, self._containers[node])
        except ENGINE_ERRORS:
            return None  # the engine is unavailable too, so keep the connection's error

    def _read_logs(self, node: str) -> IO[bytes]:
        try:
            return read_archive(self._client, self._containers[node], LOG_DIRECTORY)
        except ENGINE_ERRORS as error:
            raise InfrastructureError(f"{format_error(error)}.") from error
