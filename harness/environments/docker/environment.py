"""The `docker` environment: products run in containers on a private network; the engine and the kernel inject faults.

    async with DockerEnvironment(None).cluster(product, ("n1", "n2", "n3"), options, run_id) as cluster:
        await cluster.net.cut([("n1", "n2")])

The engine's SDK and paramiko block, so their calls run on threads. A call that has begun cannot be cancelled. On exit
we therefore wait for the running calls, and then remove everything that carries the run's label.
"""

from __future__ import annotations

import asyncio
import os
import secrets
from collections.abc import AsyncIterator, Callable, Coroutine, Mapping, Sequence
from contextlib import ExitStack, asynccontextmanager, closing
from typing import Any, Final

from docker import DockerClient

from splitbrain.base.errors import InfrastructureError, PlanError
from splitbrain.harness.environments.clock_methods import uses_faketime
from splitbrain.harness.environments.docker.availability import (
    OPTIONS,
    find_architecture,
    find_unsupported_faults,
    why_no_loop_disks,
)
from splitbrain.harness.environments.docker.clocks import DockerClocks
from splitbrain.harness.environments.docker.disks import DockerDisks
from splitbrain.harness.environments.docker.engine import connect
from splitbrain.harness.environments.docker.groups import obtain_groups
from splitbrain.harness.environments.docker.images import build_node_image
from splitbrain.harness.environments.docker.loopback import enter_namespace_with_loopback
from splitbrain.harness.environments.docker.processes import DockerProcesses
from splitbrain.harness.environments.docker.product_images import ProductImages, describe_image, why_no_image
from splitbrain.harness.environments.docker.provision import Provision
from splitbrain.harness.environments.docker.threads import Threads
from splitbrain.harness.environments.linux.network import IptablesNet
from splitbrain.harness.environments.linux.traced_disks import ONE_TRACER
from splitbrain.interfaces.environment_kind import Environment
from splitbrain.interfaces.options import unprefix_options
from splitbrain.interfaces.product_protocol import OFFICIAL, RECIPE, AdaptsToImage, Image
from splitbrain.interfaces.protocols import CLIENTS, CRASH_POINTS, TRACER, Cluster, list_capabilities
from splitbrain.interfaces.system import Deployment
from splitbrain.plan import Setting

PREFLIGHT_S: Final = 10.0


class DockerEnvironment(Environment):
    """Runs each node in containers on a private network.

    Args:
        base_image: The base of all built images. Defaults to SPLITBRAIN_BASE_IMAGE, then to Debian.
    """

    name = "docker"
    faults = frozenset({"net", "processes", "clocks", "disks", CRASH_POINTS, CLIENTS}) | list_capabilities(
        IptablesNet, DockerProcesses, DockerClocks, DockerDisks
    )
    options = OPTIONS

    def __init__(self, base_image: str | None) -> None:
        self.base_image = base_image or os.environ.get("SPLITBRAIN_BASE_IMAGE") or None

    def preflight(self, system: Deployment) -> None:
        """Raise InfrastructureError if no engine responds."""
        with connect(PREFLIGHT_S):
            pass

    def preloads_clocks(self, options: Mapping[str, Any]) -> bool:
        return uses_faketime(unprefix_options(options, self.name), find_architecture())

    def choose_options_for_faults(self) -> Mapping[str, Setting]:
        """Give each node a loop disk for disk faults, if this machine supports that."""
        options = {"disk": "loop"}
        return options if why_no_loop_disks(options) is None else {}

    def enter_namespace(self) -> None:
        """Enter a namespace with a loopback interface for tunnels, if this one has none."""
        enter_namespace_with_loopback()

    def explain_unusable(self, options: Mapping[str, Any]) -> str | None:
        docker_options = unprefix_options(options, self.name)
        if docker_options.get("disk") == "loop" and (reason := why_no_loop_disks(docker_options)):
            return f"--disk loop: {reason}"
        return None

    def check_options(self, system: Deployment, options: Mapping[str, Any]) -> None:
        """Raise PlanError if an image is misspelled, or the product has no such image."""
        for product, chosen in _choose_images(system, unprefix_options(options, self.name)):
            if reason := why_no_image(product, chosen):
                raise PlanError(f"{reason}.")

    def describe_source(self, system: Deployment, options: Mapping[str, Any]) -> list[str]:
        """Name the image, and the image of a rolling upgrade."""
        choices = _choose_images(system, unprefix_options(options, self.name))
        labels = ("image", "next image")
        lines = []
        for label, (product, chosen) in zip(labels, choices, strict=False):
            lines.append(f"{label}: {describe_image(product, chosen)}")
        return lines + [f"image of {name}: {group.image}" for name, group in self.groups.items()]

    def find_unavailable(self, options: Mapping[str, Any]) -> Mapping[str, str]:
        reasons = dict(find_unsupported_faults(unprefix_options(options, self.name), self.system))
        if CRASH_POINTS in self.needs:
            reasons[TRACER] = ONE_TRACER
        return reasons

    @asynccontextmanager
    async def cluster(
        self, system: Deployment, nodes: Sequence[str], options: Mapping[str, Any], run_id: str
    ) -> AsyncIterator[Cluster]:
        """Get the images and start the nodes on entry; remove everything on exit.

        Raises:
            PlanError: The system has no port of the name that `--port` gives.
            InfrastructureError: The engine or an image is unavailable, or a container did not start.
        """
        docker_options = unprefix_options(options, self.name)
        threads = Threads()
        with ExitStack() as stack:
            stack.callback(threads.close)
            async with _with_cleanup(threads.wait_for_calls):
                client = await threads.run(stack.enter_context, connect())
                images = ProductImages(client, self.base_image, threads.is_shutting_down, self.report_progress)
                image = await threads.run(images.obtain, system, str(docker_options.get("image", "")))
                groups = await threads.run(obtain_groups, images, system, self.groups, len(nodes))
                node_image = await threads.run(
                    build_node_image, client, self.base_image, threads.is_shutting_down, self.report_progress
                )
                upgrade_image = await threads.run(_find_upgrade_image, images, system, docker_options, image)
                if isinstance(system, AdaptsToImage):
                    system = system.with_image(image)
                faulty_port = system.find_faulty_port(str(docker_options.get("port", "")))
                provision = Provision(client, threads, run_id, needs=self.needs, groups=groups)
                async with _with_cleanup(provision.down):
                    cluster = await provision.up(
                        system, nodes, options, docker_options, image, upgrade_image, node_image
                    )
                    cluster.faulty_port = faulty_port
                    yield cluster


def _choose_images(system: Deployment, options: Mapping[str, Any]) -> list[tuple[Deployment, str]]:
    """Pair each version of the product with its value of `--image`: the first version, and the upgrade's if any."""
    image = str(options.get("image", ""))
    upgrade_version = str(options.get("upgrade_to", ""))
    upgrade_image = str(options.get("upgrade_image", ""))
    if not upgrade_version and not upgrade_image:
        return [(system, image)]
    if not upgrade_image and image in (OFFICIAL, RECIPE):
        upgrade_image = image
    upgraded_system = system.at(upgrade_version) if upgrade_version else system
    return [(system, image), (upgraded_system, upgrade_image)]


def _find_upgrade_image(images: ProductImages, system: Deployment, options: Mapping[str, Any], first: Image) -> Image:
    """The image that a rolling upgrade installs; `first` if the options specify no other.

    Raises:
        InfrastructureError: It is unavailable, or the upgrade would change nothing.
    """
    choices = _choose_images(system, options)
    if len(choices) == 1:
        return first
    upgraded_system, chosen = choices[1]
    second = images.obtain(upgraded_system, chosen)
    if second.digest == first.digest and not options.get("upgrade_server"):
        raise InfrastructureError(f"{first.name} and {second.name} are the same image, so there is nothing to upgrade.")
    return second


async def try_connection(client: DockerClient, node_image: str) -> bool:
    """Start a node without a product, log in to it, and remove it. Returns whether that took a tunnel.

    Raises:
        InfrastructureError: The node did not start, or cannot be reached.
    """
    with closing(Threads()) as threads:
        provision = Provision(client, threads, f"doctor-{secrets.token_hex(4)}")
        async with _with_cleanup(provision.down):
            return await provision.try_node(node_image)


@asynccontextmanager
async def _with_cleanup(undo: Callable[[], Coroutine[Any, Any, None]]) -> AsyncIterator[None]:
    """Run `undo` on exit. If both the block and `undo` fail, raise the first error with a note about the second."""
    try:
        yield
    except BaseException as error:
        try:
            await _run_shielded(undo())
        except InfrastructureError as cleanup_error:
            error.add_note(str(cleanup_error))
        raise
    await _run_shielded(undo())


async def _run_shielded(work: Coroutine[Any, Any, None]) -> None:
    """Finish `work` before passing on a cancellation, so that no cluster is left half removed."""
    task = asyncio.ensure_future(work)
    cancelled: asyncio.CancelledError | None = None
    while not task.done():
        try:
            await asyncio.wait([task])
        except asyncio.CancelledError as error:
            cancelled = error
    task.result()
    if cancelled is not None:
        raise cancelled
