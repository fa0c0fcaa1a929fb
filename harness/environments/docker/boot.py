"""Gives a node's containers a new boot id after a power loss, like `server.set_boot_id`.

The engine refuses to mount anything over /proc. So the container's command waits until this machine has done that from
outside. It needs root on the engine's machine, as a power loss does anyway.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from splitbrain.harness.environments.linux.host import ContainerOnHost, run_on_host
from splitbrain.harness.environments.linux.node_image import TOOLS_DIRECTORY
from splitbrain.harness.environments.server import BOOT_ID, DOMAIN_NAME

BUSYBOX: Final = f"{TOOLS_DIRECTORY}/busybox"
WAIT_FOR_BOOT: Final = f"""
until read -r current <{BOOT_ID} && [ "$current" = "$({BUSYBOX} cat {DOMAIN_NAME})" ]; do {BUSYBOX} usleep 10000; done
name=$1
shift
case $name in */*) exec "$name" "$@" ;; esac
IFS=:
for directory in $PATH; do [ -x "$directory/$name" ] && exec -a "$name" "$directory/$name" "$@"; done
exec "$name" "$@"
"""
"""It searches the PATH itself, because busybox would prefer its own commands to those of the image."""


def wait_for_boot(command: Sequence[str]) -> list[str]:
    """Return a command line that becomes `command` after `set_boot_id`, at every start of its container."""
    return [BUSYBOX, "sh", "-c", WAIT_FOR_BOOT, "boot", *command]


def set_boot_id(container: ContainerOnHost, boot_id: str) -> None:
    """Give a running container a boot id. Blocks, and raises InfrastructureError if it fails."""
    nsenter = ["nsenter", "--target", str(container.pid)]
    run_on_host(container.node, [*nsenter, "--uts", "sh", "-c", f'echo "$1" >{DOMAIN_NAME}', "boot", boot_id])
    run_on_host(container.node, [*nsenter, "--mount", "--pid", BUSYBOX, "mount", "-o", "bind", DOMAIN_NAME, BOOT_ID])
