"""Runs a test command on the engine's kernel, which may not be this machine's, in a short-lived container of our image.

Limitations: nothing is tried until a run has built that image, because building it takes minutes.
"""

from __future__ import annotations

import secrets
from collections.abc import Sequence

from docker import DockerClient

from splitbrain.base.errors import InfrastructureError
from splitbrain.harness.environments.docker.containers import run_labels
from splitbrain.harness.environments.docker.engine import TIMEOUT_S, connect
from splitbrain.harness.environments.docker.images import NODE_IMAGE


def find_node_image(client: DockerClient) -> str | None:
    """The id of our newest image for nodes, whatever its base; None if there is none."""
    images = client.api.images(name=NODE_IMAGE)
    if not images:
        return None
    newest = max(images, key=lambda image: image["Created"])
    return str(newest["Id"])


def command_fails_on_engine(command: Sequence[str]) -> bool:
    """Whether a command fails in a private network namespace, which it may change. False if it cannot be tried."""
    try:
        with connect() as client:
            image = find_node_image(client)
            return image is not None and _run(client, image, command) != 0
    except InfrastructureError:
        return False


def _run(client: DockerClient, image: str, command: Sequence[str]) -> int:
    api = client.api
    container = api.create_container(
        image,
        entrypoint=list(command),
        labels=run_labels(f"trial-{secrets.token_hex(4)}"),
        host_config=api.create_host_config(network_mode="none", cap_add=["NET_ADMIN"]),
    )
    try:
        api.start(container)
        return int(api.wait(container, timeout=TIMEOUT_S)["StatusCode"])
    finally:
        api.remove_container(container, force=True, v=True)
