"""skeleton: what it is, in a few words.

    splitbrain run skeleton

This file tests Redis, with one primary and its replicas. Replace the Redis parts with your product's, from top
to bottom; it runs after every step. docs/how-to/writing-a-system.md in the source of splitbrain explains each part.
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
"""An option of your own. It becomes the flag --read, and reaches `start` and `connect` as `options["read"]`."""

WRITE_IF_SAME = """
if (redis.call('get', KEYS[1]) or '') ~= ARGV[2] then return 0 end
redis.call('set', KEYS[1], ARGV[1])
return 1
"""
"""A compare-and-set, in Lua: Redis runs a script atomically. Its arguments are the new text and the expected one."""


class SkeletonConnection:
    """One connection to one node. Use your product's client library instead, and turn its retries off."""

    def __init__(self, node: sb.Node, timeout_s: float) -> None:
        self.socket = socket.create_connection((node.host, node.ports["client"]), timeout=timeout_s)
        self.answers = self.socket.makefile("rb")
        if node.members.password:
            try:
                self.ask("AUTH", node.members.password)
            except (OSError, sb.Refused):
                self.close()
                raise

    def ask(self, *words: str) -> str | None:
        """Send a command and return its answer.

        Raises:
            Refused: The command did not happen and never will. After any other error, it may have happened.
        """
        # The protocol of Redis: the number of words, and then each word after its length.
        request = f"*{len(words)}\r\n"
        for word in words:
            request += f"${len(word.encode())}\r\n{word}\r\n"
        self.socket.sendall(request.encode())
        return self.read_answer()

    def read_answer(self) -> str | None:
        """Read one answer. Its first character says what kind it is."""
        line = self.answers.readline().decode()
        if not line.endswith("\n"):
            raise OSError("the server closed the connection")
        kind = line[0]
        rest = line[1:].strip()
        if kind == "-":  # an error: Redis did not run the command
            raise sb.Refused(rest)
        if kind != "$":  # a word or a number
            return rest
        length = int(rest)  # of the text on the next line
        if length == -1:  # there is no such key
            return None
        content = self.answers.read(length + len(b"\r\n"))
        if len(content) < length:
            raise OSError("the server closed the connection")
        return content[:length].decode()

    def close(self) -> None:
        self.answers.close()
        self.socket.close()


class SkeletonStore:
    """One client's connections. Reads go to the node `reader`, and writes to the primary.

    Attributes:
        served_by: The node that carried out the last operation. The history records it.
    """

    def __init__(self, reader: sb.Node, primary: sb.Node, timeout_s: float) -> None:
        self.reader = reader
        self.primary = primary
        self.timeout_s = timeout_s
        self.served_by = reader.name
        self.connections: dict[str, SkeletonConnection] = {}

    def get(self, key: str) -> tuple[str | None, str]:
        """Return the text and its version. Redis has no versions, so the text serves as its version."""
        text = self.ask(self.reader, "GET", key)
        return text, text or ""

    def get_latest(self, key: str) -> tuple[str | None, str]:
        """Read from the primary: a compare-and-set begins with this, because `get` may be stale."""
        text = self.ask(self.primary, "GET", key)
        return text, text or ""

    def put(self, key: str, text: str, version: str | None = None) -> bool | None:
        """Write. With a version, write only if the key still has it, and otherwise return None."""
        if version is None:
            self.ask(self.primary, "SET", key, text)
            return True
        answer = self.ask(self.primary, "EVAL", WRITE_IF_SAME, "1", key, text, version)  # "1": the number of keys
        if answer == "1":
            return True
        return None

    def close(self) -> None:
        for connection in self.connections.values():
            connection.close()

    def ask(self, node: sb.Node, *words: str) -> str | None:
        """Send a command to a node, and connect first if necessary."""
        self.served_by = node.name
        if node.name not in self.connections:
            try:
                self.connections[node.name] = SkeletonConnection(node, self.timeout_s)
            except OSError as error:  # nothing was sent
                raise sb.Refused(str(error)) from error
        return self.connections[node.name].ask(*words)


class Skeleton(sb.KeyValue):
    """The system under test."""

    name = "skeleton"
    summary = "what it is, in a few words"
    version = "7.0"
    image = "redis:{version}"  # the official image, for --on docker
    data = "/data"  # where a container has its volume
    versions = {"7.0": sb.apt("redis-server")}  # how to build an image where no container registry answers
    executables = ["redis-server"]  # what must be installed for --on local and --on ssh

    # Name every port here, and take the numbers from `node.ports`: nodes that share a machine get other ones.
    ports = {"client": 6379}
    # How long it takes to replace a leader. Add `start_s`, `recover_s` and `stop_s` for the limits that you guarantee.
    lifecycle = sb.Lifecycle(elect_s=5)

    options = (READ,)
    has_versions = False  # True if `put` returns a number that orders all writes, such as a log index
    only_leader_answers = True  # else a run in which just one node answered proves nothing
    # Every guarantee is guaranteed, apart from the breaks that are listed here.
    guarantees = sb.GuaranteeTable(
        {"read": READ.choices},
        sb.stale_reads(read=["replica"]),
    )

    def start(self, node: sb.Node, cluster: sb.Members, options: Mapping[str, Any]) -> sb.Start:
        """Say how a node starts: the first one leads, and the others follow it."""
        settings = {
            "bind": node.host,
            "port": str(node.ports["client"]),
            "dir": node.data,
            # Other users of this machine can reach the server, so it demands the random password of the run.
            "requirepass": cluster.password,
            "masterauth": cluster.password,
            # Log every write, and sync the log before the write is acknowledged.
            "appendonly": "yes",
            "appendfsync": "always",
            "repl-diskless-sync-delay": "0",  # by default a full copy waits 5 s for further replicas
        }
        primary = cluster.nodes[0]
        if node is not primary:
            settings["replicaof"] = f"{primary.host} {primary.ports['client']}"
        # The settings go into a file, since every user can read a command line.
        lines = [f"{name} {value}\n" for name, value in settings.items()]
        return sb.Start(command=["redis-server", f"{node.files}/redis.conf"], files={"redis.conf": "".join(lines)})

    def status(self, node: sb.Node) -> sb.Status:
        """Say what a node reports about itself. An exception means that it does not answer."""
        with closing(SkeletonConnection(node, timeout_s=1.0)) as connection:
            info = connection.ask("INFO") or ""
        facts = {}
        for line in info.splitlines():  # such as "role:master"
            name, _, value = line.partition(":")
            facts[name] = value

        leads = facts["role"] == "master"
        missing = ""  # what keeps the node from serving; the test begins once nothing does
        if not leads and facts["master_link_status"] != "up":
            missing = "it does not follow the primary"
        return sb.Status(leads=leads, missing=missing, version=facts["redis_version"])

    def connect(self, node: sb.Node, options: Mapping[str, Any], deadline_s: float) -> SkeletonStore:
        """Return the connections of a client whose own node is `node`. It reads there with `--read replica`."""
        primary = node.members.nodes[0]
        reader = node if options["read"] == "replica" else primary
        return SkeletonStore(reader=reader, primary=primary, timeout_s=deadline_s)


SYSTEM = Skeleton()
