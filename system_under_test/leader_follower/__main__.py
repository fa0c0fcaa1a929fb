"""Run one node of the store on this machine.

    python3 -m splitbrain.system_under_test.leader_follower --node n1 --data /var/lib/splitbrain --replication quorum \\
        --peers n1=10.0.0.1:7000,n2=10.0.0.2:7000,n3=10.0.0.3:7000

`--peers` lists the whole cluster, in the same order everywhere. If the disk is damaged, the address is taken or an
option is invalid, the node prints one sentence and exits with status 1.
"""

from __future__ import annotations

import argparse
import asyncio
import dataclasses
import os
import sys
from pathlib import Path

from splitbrain.base.clock import monotonic_ns, wall_ns
from splitbrain.harness.environments.disk import RealDisk
from splitbrain.randomness.streams import Random, Streams

from .configuration import CHOICES, Configuration
from .server.server import serve
from .server.wal import CorruptLog


class RealMachine:
    """Implements `Machine` on this computer: files go into one directory, and the log goes to standard error."""

    def __init__(self, name: str, directory: Path) -> None:
        self.name = name
        directory.mkdir(parents=True, exist_ok=True)
        self.disk = RealDisk(directory)
        self.random: Random = Streams(int.from_bytes(os.urandom(8), "big")).stream(name)

    def monotonic_ns(self) -> int:
        return monotonic_ns()

    def wall_ns(self) -> int:
        return wall_ns()

    def log(self, message: str) -> None:
        print(f"{self.wall_ns() / 1e9:.3f} {self.name} {message}", file=sys.stderr, flush=True)  # noqa: T201 - the log


def parse_peers(text: str) -> dict[str, tuple[str, int]]:
    """Parse "n1=host:port,n2=…" into addresses by node, in that order. Raises ValueError for an invalid part."""
    addresses: dict[str, tuple[str, int]] = {}
    for part in text.split(","):
        node, _, address = part.partition("=")
        host, _, port = address.rpartition(":")
        is_valid_port = port.isdigit() and 0 < int(port) < 65536
        if not node or not host or not is_valid_port or node in addresses:
            raise ValueError(f"--peers has {part!r}; expected NODE=HOST:PORT, each node once")
        addresses[node] = (host, int(port))
    return addresses


def _build_parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="python3 -m splitbrain.system_under_test.leader_follower",
        description="One node of the leader-follower store.",
    )
    parser.add_argument("--node", required=True, help="this node's name")
    parser.add_argument("--peers", required=True, help="the whole cluster: NODE=HOST:PORT,...")
    parser.add_argument("--data", required=True, type=Path, help="directory for log and hard state")
    for field in dataclasses.fields(Configuration):
        if field.name in ("name", "nodes"):
            continue
        flag = "--" + field.name.replace("_", "-")
        if isinstance(field.default, bool):
            parser.add_argument(flag, choices=("true", "false"), default=str(field.default).lower())
        else:
            parser.add_argument(flag, type=type(field.default), choices=CHOICES.get(field.name), default=field.default)
    return parser


def main() -> int:
    """Run the node until it is killed or fails, and return the exit status."""
    arguments = vars(_build_parser().parse_args())
    for field in dataclasses.fields(Configuration):
        if isinstance(field.default, bool):
            arguments[field.name] = arguments[field.name] == "true"
    try:
        addresses = parse_peers(arguments["peers"])
        configuration = Configuration.from_options(arguments["node"], tuple(addresses), arguments)
        machine = RealMachine(arguments["node"], arguments["data"])
        asyncio.run(serve(machine, addresses, configuration))
    except KeyboardInterrupt:
        return 130
    except (ValueError, OSError, CorruptLog) as error:
        print(f"{arguments['node']}: {error}", file=sys.stderr, flush=True)  # noqa: T201 - an error message
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
