"""Starts a cluster with groups of nodes in order: the coordinators, the replicas, and then the application."""

from __future__ import annotations

from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass

from splitbrain.harness.environments.docker.node import DockerNode
from splitbrain.harness.environments.docker.product_images import ProductImages
from splitbrain.harness.environments.supervised import SupervisedCluster, start_nodes
from splitbrain.harness.products.custom_server import CustomServer, naming_group
from splitbrain.interfaces.product_protocol import Image, Members
from splitbrain.interfaces.system import Deployment
from splitbrain.plan.groups import APPLICATION, COORDINATOR, REPLICAS, Group, number_nodes


@dataclass(frozen=True)
class DockerGroup:
    """A group of the plan, with its image and the system that starts its nodes."""

    name: str
    role: str
    nodes: Sequence[str]
    image: Image
    system: CustomServer

    async def wait_ready(self, by_name: Mapping[str, DockerNode], timeout_s: float) -> None:
        """Return once every node of the group is ready. Raises `SetupError` as `System.wait_ready` does."""
        nodes = {name: by_name[name] for name in self.nodes}
        cluster = SupervisedCluster(nodes, by_name[self.nodes[0]].members, net=None, faulty_port=0)
        with naming_group(self.name):
            await self.system.wait_ready(cluster, {}, timeout_s)


def obtain_groups(
    images: ProductImages, system: Deployment, groups: Mapping[str, Group], replicas: int
) -> list[DockerGroup]:
    """Find or pull the image of each group. Blocks.

    Raises:
        InfrastructureError: An image is unavailable.
        PlanError: An image lacks a setting that the plan does not give either.
    """
    obtained = []
    for name, nodes in number_nodes(groups, replicas).items():
        assert isinstance(system, CustomServer)
        with naming_group(name):
            image = images.obtain_named(groups[name].image)
            obtained.append(DockerGroup(name, groups[name].role, nodes, image, system.groups[name].with_image(image)))
    return obtained


@asynccontextmanager
async def start_in_order(
    by_name: Mapping[str, DockerNode], replicas: Sequence[str], groups: Sequence[DockerGroup]
) -> AsyncIterator[Members]:
    """Start and supervise all nodes, as `start_nodes` does. The replicas start once the coordinators are ready."""
    nodes = {group.name: [by_name[name] for name in group.nodes] for group in groups}
    nodes[REPLICAS] = [by_name[name] for name in replicas]
    for node in by_name.values():
        node.members = Members((), groups=nodes)  # placeholders may refer to a node that starts later
    coordinators = [group for group in groups if group.role == COORDINATOR]
    async with AsyncExitStack() as supervision:

        async def start(group: DockerGroup) -> None:
            with naming_group(group.name):
                await supervision.enter_async_context(start_nodes(nodes[group.name], nodes))

        for group in coordinators:
            await start(group)
        for group in coordinators:
            await group.wait_ready(by_name, group.system.lifecycle.start.seconds)
        members = await supervision.enter_async_context(start_nodes(nodes[REPLICAS], nodes))
        for group in groups:
            if group.role == APPLICATION:
                await start(group)
        yield members
