"""The interface between a product and the environment that runs it.

A product tells the environment how to start a node (`Start`) and reports the node's state (`Status`). In return
the product gets its nodes (`Node`), on which it can run programs, and the cluster that they form (`Members`).
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import chain
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, Protocol, Self, runtime_checkable

from splitbrain.base.errors import InfrastructureError

if TYPE_CHECKING:
    from subprocess import CompletedProcess

CONNECT_S: Final = 2.0
LOOPBACK: Final = "127.0.0.1"
OFFICIAL: Final = "official"
RECIPE: Final = "recipe"
"""The values of `--image` that say where the product's image comes from, instead of naming one."""


@dataclass(frozen=True)
class Start:
    """How to start one program of a node. Docker, local processes and SSH all execute it.

    Attributes:
        command: The program's command line. It replaces the image's entrypoint, so that all images start alike.
        files: Configuration files by name, as content or copied. They are written below `Node.files` before anything
            runs, and every program of the node sees them.
        before: Commands that run to completion first: initdb, pg_basebackup, format.
        environment: Variables of the program and of the commands before it.
        user: The user that runs these commands; "" means root. The data directory and the files belong to the user of
            the node's first program. A harness that is not root runs local processes as its own user.
        shared_memory_mib: Size of /dev/shm in a container.
        working_directory: "" means the image's own, and `Node.files` where there is no image.
        ready_port: The name of a port that must accept connections before the node's next program starts.
        restarts: Whether the program is expected to exit on its own. The harness then restarts it.
        stop_signal: The name of the signal for a graceful shutdown. The image's own is ignored.
        expected_exits: With `restarts`, the exit statuses that are expected; empty for all. Any other is a violation.
    """

    command: Sequence[str]
    files: Mapping[str, str | bytes | Path] = field(default_factory=dict)
    before: Sequence[Sequence[str]] = ()
    environment: Mapping[str, str] = field(default_factory=dict)
    user: str = ""
    shared_memory_mib: int = 64
    working_directory: str = ""
    ready_port: str = ""
    restarts: bool = False
    stop_signal: str = "SIGTERM"
    expected_exits: Collection[int] = ()


@dataclass(frozen=True)
class Status:
    """A node's self-reported status.

    Attributes:
        is_leader: Whether it believes that it is the leader.
        term: Its current leader term (generation). Of two leaders, the one with the higher term is the real one.
        not_ready_reason: Why the node is not ready, in a few words; "" if it is ready.
        version: The version of the running server.
        follows: The name of the node that it replicates; "" if unknown. With shards, this identifies the node's shard.
    """

    is_leader: bool
    term: int = 0
    not_ready_reason: str = ""
    version: str = ""
    follows: str = ""


@dataclass(frozen=True)
class Digest:
    """A summary of the data that one replica holds.

    Attributes:
        position: How far it has applied the log. Every write increases it.
        text: Equal on all correct replicas that have caught up to the same position, such as a hash or a few counts.
    """

    position: int
    text: str


@dataclass(frozen=True)
class Image:
    """A container image.

    Attributes:
        name: The name with its tag, such as "redis:7.0".
        digest: The hash of its content.
        fall_back: Why it was built from a recipe although the product has an official image; "" if it was not.
        entrypoint, command, user, stop_signal: Its ENTRYPOINT, CMD, USER and STOPSIGNAL; empty if it has none.
        ports, volumes: The TCP ports of its EXPOSE, and the absolute paths of its VOLUME, sorted.
    """

    name: str
    digest: str
    fall_back: str = ""
    entrypoint: Sequence[str] = ()
    command: Sequence[str] = ()
    user: str = ""
    stop_signal: str = ""
    ports: Sequence[int] = ()
    volumes: Sequence[str] = ()


@runtime_checkable
class AdaptsToImage(Protocol):
    """A system that takes its settings from the user's image. It may write anywhere, so its containers persist."""

    def with_image(self, image: Image) -> Self:
        """Return a copy that runs this image. Raises SetupError if the image lacks a setting that it needs."""
        ...


@runtime_checkable
class HasContainer(Protocol):
    """A `Node` whose server runs in a container."""

    async def run_in_container(self, command: Sequence[str], timeout_s: float) -> CompletedProcess[bytes]:
        """Run a command beside the server. The status is 1 if that is paused or down, and negative after a timeout."""
        ...


class Node(Protocol):
    """One node, as a product sees it.

    Attributes:
        name: "n1", "n2", ...
        host: The address on which its programs listen, and at which other nodes and clients reach them.
        ports: Port numbers by name; "client" is always there. Where nodes share a host, their ports differ.
        data: The directory where the server keeps its data.
        files: The directory that holds the files of `Start.files`.
        has_data: Whether an earlier start left something in `data`.
        members: The cluster that it belongs to.
    """

    name: str
    host: str
    ports: Mapping[str, int]
    data: str
    files: str
    has_data: bool
    members: Members

    async def run(self, *command: str, timeout_s: float = 10.0) -> str:
        """Run a command on the node, with the files, user and environment of its first program; return the output.

        Raises:
            RemoteError: The program failed. The message quotes its last lines.
        """
        ...

    async def restart(self, *, wipe: bool = False) -> None:
        """Kill all programs and start them again. `wipe` empties the data directory in between."""
        ...

    async def kill(self) -> None:
        """Kill all programs. They stay down until `start`."""
        ...

    async def start(self) -> None:
        """Start the programs that are not running."""
        ...


@dataclass
class Members:
    """The nodes that form a cluster, in order.

    Attributes:
        formed: Whether the cluster has served before. A node without data then joins instead of bootstrapping a
            cluster.
        password: Random, and new in every run; "" for an externally managed cluster. A server that can run
            code or read files for a client must require it. Pass it in files or variables: any user sees a command
            line.
        behind: If these nodes have the addresses of a proxy: the same nodes at their own addresses.
        name: The name of the table, topic or bucket that clients use.
        login: Arguments for the product's driver that replace its own, from the URL in `--client`.
        wiped: The nodes whose data the plan's `membership` has wiped at some time.
        groups: The nodes of each group of the plan, and the replicas, by the name that placeholders use.
    """

    nodes: tuple[Node, ...]
    formed: bool = False
    password: str = field(default="", repr=False)
    behind: Members | None = field(default=None, repr=False)
    name: str = "splitbrain"
    login: Mapping[str, Any] = field(default_factory=dict, repr=False)
    wiped: set[str] = field(default_factory=set, repr=False)
    groups: Mapping[str, Sequence[Node]] = field(default_factory=dict, repr=False)

    def __getitem__(self, name: str) -> Node:
        return next(node for node in chain(self.nodes, *self.groups.values()) if node.name == name)

    def find(self, host: str, port: int) -> Node | None:
        """Return the node that has this address. The host alone is ambiguous: nodes may share one.

        A redirected client must connect to the returned node, so that it goes through any proxy.
        """
        for node in self.nodes:
            if node.host == host and port in node.ports.values():
                return node
        real_node = self.behind.find(host, port) if self.behind else None
        return self[real_node.name] if real_node else None


@dataclass
class Address:
    """A `Node` of which only the address is known. Running a command on it, or starting or killing it, raises."""

    name: str
    host: str
    ports: Mapping[str, int]
    data: str = ""
    files: str = ""
    has_data: bool = True
    members: Members = field(default_factory=lambda: Members(()), repr=False)

    async def run(self, *command: str, timeout_s: float = 10.0) -> str:
        raise self._rejection(f"run {command[0]} on a node")

    async def restart(self, *, wipe: bool = False) -> None:
        raise self._rejection("restart a node for a product")

    async def kill(self) -> None:
        raise self._rejection("kill a node for a product")

    async def start(self) -> None:
        raise self._rejection("start a node for a product")

    def _rejection(self, action: str) -> InfrastructureError:
        return InfrastructureError(f"{self.name}: this environment cannot {action}; use --on docker.")


async def is_listening(host: str, port: int) -> bool:
    """Whether a TCP connection from this machine is accepted."""
    import asyncio  # here, since it would slow the start of `splitbrain check`

    try:
        async with asyncio.timeout(CONNECT_S):
            _, writer = await asyncio.open_connection(host, port)
    except OSError:
        return False
    writer.close()
    return True


def members_at(addresses: Mapping[str, tuple[str, int]], ports: Mapping[str, int]) -> Members:
    """Build the members of a cluster from each node's host and client port, and the product's other ports."""
    members = Members(())
    nodes = []
    for name, (host, port) in addresses.items():
        nodes.append(Address(name=name, host=host, ports={**ports, "client": port}, members=members))
    members.nodes = tuple(nodes)
    return members
