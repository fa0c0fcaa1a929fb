"""skeleton: what it is, in a few words.

    splitbrain run skeleton

This file tests Redis, with one primary and its replicas. Replace the Redis parts with your product's, from top to
bottom; the file stays runnable after each step. docs/how-to/writing-a-system.md in the splitbrain source explains each
part.
"""

from __future__ import annotations

import socket
from collections.abc import Mapping
from contextlib import closing
from typing import Any

from splitbrain import products as sb

READ = sb.Option(
    name="read",
    default="primary",
    help="which node serves reads",
    choices=("primary", "replica"),
)
"""A custom option. It becomes the flag --read, and is passed to `start` and `connect` as `options["read"]`."""

COMPARE_AND_SET = """
if (redis.call('get', KEYS[1]) or '') ~= ARGV[2] then return 0 end
redis.call('set', KEYS[1], ARGV[1])
return 1
"""
"""A compare-and-set, in Lua: Redis runs a script atomically. Its arguments are the new text and the expected one."""


class SkeletonConnection:
    """One connection to one node. Replace it with your product's client library, with retries disabled."""

    def __init__(self, node: sb.Node, timeout_s: float) -> None:
        self.socket = socket.create_connection((node.host, node.ports["client"]), timeout=timeout_s)
        self.stream = self.socket.makefile("rb")
        if node.members.password:
            try:
                self.send_command("AUTH", node.members.password)
            except (OSError, sb.Refused):
                self.close()
                raise

    def send_command(self, *arguments: str) -> str | None:
        """Send a command and return its response.

        Raises:
            Refused: The command did not happen and never will. After any other error, it may have happened.
        """
        # Redis's protocol (RESP): the number of arguments, then each argument prefixed with its length.
        request = f"*{len(arguments)}\r\n"
        for argument in arguments:
            request += f"${len(argument.encode())}\r\n{argument}\r\n"
        self.socket.sendall(request.encode())
        return self.read_response()

    def read_response(self) -> str | None:
        """Read one response. Its first character gives its type."""
        line = self.stream.readline().decode()
        if not line.endswith("\n"):
            raise OSError("the server closed the connection")
        kind = line[0]
        rest = line[1:].strip()
        if kind == "-":  # an error: Redis did not run the command
            raise sb.Refused(rest)
        if kind != "$":  # a simple string or an integer
            return rest
        length = int(rest)  # of the text on the next line
        if length == -1:  # there is no such key
            return None
        content = self.stream.read(length + len(b"\r\n"))
        if len(content) < length:
            raise OSError("the server closed the connection")
        return content[:length].decode()

    def close(self) -> None:
        self.stream.close()
        self.socket.close()


class SkeletonStore:
    """One client's connections. Reads go to the node `reader`, and writes to the primary.

    Attributes:
        served_by: The node that executed the last operation. The history records it.
    """

    def __init__(self, reader: sb.Node, primary: sb.Node, timeout_s: float) -> None:
        self.reader = reader
        self.primary = primary
        self.timeout_s = timeout_s
        self.served_by = reader.name
        self.connections: dict[str, SkeletonConnection] = {}

    def get(self, key: str) -> tuple[str | None, str]:
        """Return (text, version); text is None for a missing key. Redis has no versions, so the text serves as one."""
        text = self.send_command(self.reader, "GET", key)
        return text, text or ""

    def get_latest(self, key: str) -> tuple[str | None, str]:
        """Read from the primary: a compare-and-set starts with this read, because `get` may be stale."""
        text = self.send_command(self.primary, "GET", key)
        return text, text or ""

    def put(self, key: str, text: str, version: str | None = None) -> bool | None:
        """Write a value. If `version` is given and the key's version differs, write nothing and return None."""
        if version is None:
            self.send_command(self.primary, "SET", key, text)
            return True
        response = self.send_command(
            self.primary, "EVAL", COMPARE_AND_SET, "1", key, text, version
        )  # "1": the number of keys
        if response == "1":
            return True
        return None

    def close(self) -> None:
        for connection in self.connections.values():
            connection.close()

    def send_command(self, node: sb.Node, *arguments: str) -> str | None:
        """Send a command to a node, connecting first if necessary."""
        self.served_by = node.name
        if node.name not in self.connections:
            try:
                self.connections[node.name] = SkeletonConnection(node, self.timeout_s)
            except OSError as error:  # nothing was sent
                raise sb.Refused(str(error)) from error
        return self.connections[node.name].send_command(*arguments)


class Skeleton(sb.KeyValue):
    """The system under test."""

    name = "skeleton"
    summary = "what it is, in a few words"
    version = "7.0"
    image = "redis:{version}"  # the official image, for --on docker
    data = "/data"  # where the data volume is mounted in a container
    versions = {"7.0": sb.apt("redis-server")}  # how to build an image where no container registry is reachable
    executables = ["redis-server"]  # what must be installed for --on local and --on ssh

    # Declare every port here, but read the numbers from `node.ports`: nodes that share a machine get different ones.
    ports = {"client": 6379}
    # How long a failover takes. Add `start_s`, `recover_s` and `stop_s` if your system guarantees such time limits.
    lifecycle = sb.Lifecycle(elect_s=5)

    options = (READ,)
    has_versions = False  # True if `put` returns a number that orders all writes, such as a log index
    only_leader_answers = True  # if False, a run in which only one node responded is untested
    # The system is expected to provide every guarantee, except as listed here.
    guarantees = sb.GuaranteeTable(
        {"read": READ.choices},
        sb.stale_reads(read=["replica"]),
    )

    def start(self, node: sb.Node, cluster: sb.Members, options: Mapping[str, Any]) -> sb.Start:
        """Return the node's command and files. The first node is the primary, and the others replicate from it."""
        settings = {
            "bind": node.host,
            "port": str(node.ports["client"]),
            "dir": node.data,
            # Other users of this machine can reach the server, so require the run's random password.
            "requirepass": cluster.password,
            "masterauth": cluster.password,
            # Log every write, and sync the log before the write is acknowledged.
            "appendonly": "yes",
            "appendfsync": "always",
            "repl-diskless-sync-delay": "0",  # by default a full sync waits 5 s for more replicas
        }
        primary = cluster.nodes[0]
        if node is not primary:
            settings["replicaof"] = f"{primary.host} {primary.ports['client']}"
        # The settings go into a file, since every user can read a command line.
        lines = [f"{name} {value}\n" for name, value in settings.items()]
        return sb.Start(command=["redis-server", f"{node.files}/redis.conf"], files={"redis.conf": "".join(lines)})

    def status(self, node: sb.Node) -> sb.Status:
        """Return the node's role and readiness. An exception means that the node is not responding."""
        with closing(SkeletonConnection(node, timeout_s=1.0)) as connection:
            info = connection.send_command("INFO") or ""
        fields = {}
        for line in info.splitlines():  # such as "role:master"
            name, _, value = line.partition(":")
            fields[name] = value

        is_primary = fields["role"] == "master"
        not_ready_reason = ""  # why the node is not ready; the test starts once this is empty on all nodes
        if not is_primary and fields["master_link_status"] != "up":
            not_ready_reason = "it does not follow the primary"
        return sb.Status(is_leader=is_primary, not_ready_reason=not_ready_reason, version=fields["redis_version"])

    def connect(self, node: sb.Node, options: Mapping[str, Any], timeout_s: float) -> SkeletonStore:
        """Create the store for a client that is assigned to `node`. With `--read replica`, it reads from that node."""
        primary = node.members.nodes[0]
        reader = node if options["read"] == "replica" else primary
        return SkeletonStore(reader=reader, primary=primary, timeout_s=timeout_s)


SYSTEM = Skeleton()
