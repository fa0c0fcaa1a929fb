"""Stand-ins for the user's machines: containers that run only sshd."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import paramiko

from splitbrain.harness.environments.docker.engine import connect
from splitbrain.harness.environments.docker.images import build_node_image
from tests.support.containers import engine

BOOT = """
rm -rf /opt/splitbrain /var/lib/splitbrain /var/log/splitbrain /run/splitbrain
mkdir -p /root/.ssh /run/sshd && chmod 700 /root/.ssh && printf '%s\\n' "$1" >/root/.ssh/authorized_keys
printf '#!/bin/sh\\n[ "$1 $2" = "-n --" ] || exit 9\\nshift 2\\necho sudo >>/tmp/sudo\\n' >/usr/local/bin/sudo
printf 'exec "$@"\\n' >>/usr/local/bin/sudo
chmod 755 /usr/local/bin/sudo
ssh-keygen -q -t ed25519 -N '' -f /etc/ssh/ssh_host_ed25519_key </dev/null
exec /usr/sbin/sshd -D -e -o UsePAM=no -o UseDNS=no -o MaxSessions=200 -o MaxStartups=200
"""


@dataclass(frozen=True)
class Machines:
    """The container and address of each node, and the options for logging in."""

    names: dict[str, str]
    addresses: dict[str, str]
    options: dict[str, Any]

    def flags(self) -> list[str]:
        """The options as command-line arguments."""
        words = []
        for name, value in self.options.items():
            words += [f"--{name.replace('_', '-')}", value]
        return words

    def shell(self, node: str, *words: str) -> str:
        return engine("exec", self.names[node], *words)


@contextmanager
def ssh_hosts(directory: Path, nodes: Sequence[str]) -> Iterator[Machines]:
    """Run one sshd container per node. The key and known_hosts are written to `directory`."""
    key = paramiko.ECDSAKey.generate()
    key.write_private_key_file(str(directory / "key"))
    with connect() as client:
        image = build_node_image(client, None, lambda: False)
    network = f"sshd-test-{os.getpid()}-{len(nodes)}"
    names = {node: f"{network}-{node}" for node in nodes}
    engine("network", "create", "--internal", network)
    try:
        for name in names.values():
            words = ["run", "--detach", "--name", name, "--network", network, "--cap-add", "NET_ADMIN", "--init"]
            engine(*words, "--entrypoint", "sh", image, "-c", BOOT, "sh", f"{key.get_name()} {key.get_base64()}")
        template = "{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}"
        addresses = {node: engine("inspect", "--format", template, name).strip() for node, name in names.items()}
        known_hosts = directory / "known_hosts"
        known_hosts.write_text("".join(f"{addresses[node]} {read_host_key(name)}" for node, name in names.items()))
        options = {
            "machines": ",".join(f"root@{address}" for address in addresses.values()),
            "ssh_key": str(directory / "key"),
            "known_hosts": str(known_hosts),
        }
        yield Machines(names=names, addresses=addresses, options=options)
    finally:
        subprocess.run(["docker", "rm", "--force", *names.values()], capture_output=True, timeout=60)
        subprocess.run(["docker", "network", "rm", network], capture_output=True, timeout=60)


def read_host_key(container: str) -> str:
    """Wait until sshd listens, and return its public key."""
    script = "until ss -ltn | grep -q ':22 '; do sleep 0.05; done; cat /etc/ssh/ssh_host_ed25519_key.pub"
    return engine("exec", container, "sh", "-c", script)
