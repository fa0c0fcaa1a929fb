"""Removes what a killed harness left in the engine: containers, volumes, networks and, on request, images.

    for sentence in remove_leftovers():
        ...  # "container splitbrain-20261124-093000-1f2e-n1, of the run 20261124-093000-1f2e"

Only resources with our labels whose owner is gone (`owner.py`) are removed, so this is safe during another run. A
missing engine is an error. Packet queues, captures and filter rules disappear with their containers; loop disks are
removed through the undo log (`base.undo_log`).
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Final

import docker.errors
from docker import DockerClient

from splitbrain.harness.environments.docker.containers import OWNER_LABEL, RUN_LABEL, remove_run
from splitbrain.harness.environments.docker.engine import GONE_OR_BUSY, connect
from splitbrain.harness.environments.docker.images import IMAGE_LABEL, is_our_tag
from splitbrain.harness.environments.docker.owner import is_alive
from splitbrain.harness.environments.linux.volume import thaw_disks

THREADS: Final = 16


def remove_leftovers(
    run_id: str | None = None,
    everything: bool = False,
    images: bool = False,
    on_skip: Callable[[str], None] = lambda _run: None,
) -> list[str]:
    """Remove leftovers; returns one sentence for each thing that was removed.

    Args:
        run_id: Remove only what belongs to this run.
        everything: Include runs whose harness may still be alive.
        images: Also remove the images that we built, unless a container uses them.
        on_skip: Gets the id of each run that is left alone because its harness may still be alive.

    Raises:
        InfrastructureError: The engine does not respond, or something could not be removed.
    """
    removed: list[str] = []
    with connect() as client, ThreadPoolExecutor(THREADS) as threads:
        for run, owner in sorted(_find_runs(client)):
            if run_id not in (None, run):
                continue
            if is_alive(owner) and not everything:
                on_skip(run)
            else:
                thaw_disks(run)
                resources = remove_run(client, run, owner, threads)
                removed += [f"{resource}, of the run {run}" for resource in resources]
        if images:
            removed += [f"image {tag}" for tag in _remove_images(client)]
    return removed


def _find_runs(client: DockerClient) -> set[tuple[str, str]]:
    """Run and owner of every container, network and volume that carries our labels."""
    wanted = {"label": [RUN_LABEL, OWNER_LABEL]}
    entries = [*client.api.containers(all=True, filters=wanted), *client.api.networks(filters=wanted)]
    entries += client.api.volumes(filters=wanted)["Volumes"] or ()
    return {(str(entry["Labels"][RUN_LABEL]), str(entry["Labels"][OWNER_LABEL])) for entry in entries}


def _remove_images(client: DockerClient) -> Iterator[str]:
    """Remove the newest first, so that children go before their parents. Images in use are kept."""
    images = client.images.list(filters={"label": IMAGE_LABEL})
    for image in sorted(images, key=lambda image: str(image.attrs.get("Created")), reverse=True):
        # An image that a user built from one of ours inherits the label, but not the name.
        for tag in filter(is_our_tag, image.tags):
            try:
                client.images.remove(tag)
            except docker.errors.APIError as error:
                if error.status_code not in GONE_OR_BUSY:
                    raise
            else:
                yield tag
