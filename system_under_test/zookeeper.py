"""Apache ZooKeeper (https://zookeeper.apache.org), with one znode per key.

    splitbrain run zookeeper

A client has a separate session with each node that it contacts, so ZooKeeper's order within a session does not span
nodes.
"""

from __future__ import annotations

import asyncio
import logging
import socket
from collections.abc import Mapping, Sequence
from contextlib import closing, suppress
from typing import Any

from kazoo.client import KazooClient
from kazoo.exceptions import BadVersionError, NodeExistsError, NoNodeError

from splitbrain.harness import products as sb

# Its threads may outlive a run, and would then print their warnings.
logging.getLogger("kazoo").addHandler(logging.NullHandler())

MAIN_CLASS = "org.apache.zookeeper.server.quorum.QuorumPeerMain"
DEBIAN_JAR = "/usr/share/java/zookeeper.jar"
MAVEN_JARS = "/opt/zookeeper/lib"
PROVIDED_JARS = (
    "io.dropwizard.metrics:metrics-core:4.1.12.1",
    "org.xerial.snappy:snappy-java:1.1.10.5",
    # Without a logger that fits the interface's version, a server is silent.
    "org.slf4j:slf4j-api:1.7.36",
    "ch.qos.logback:logback-classic:1.2.13",
    "ch.qos.logback:logback-core:1.2.13",
)
"""A server needs these, but ZooKeeper's package on Maven Central leaves them to its user."""
CLASS_PATH = (
    # Java skips the entries that do not exist. First Debian's, with a logger that writes to stderr:
    DEBIAN_JAR,
    "/usr/share/java/slf4j-simple.jar",
    f"{MAVEN_JARS}/*",
    # Then the entries for the official image, which starts in ZooKeeper's own directory:
    "lib/*",
    "/conf",
)
SMALL_JVM = (
    "-Xmx128m",
    # A JVM that lives for a minute gains nothing from a concurrent collector or the optimizing compiler.
    "-XX:+UseSerialGC",
    "-XX:TieredStopAtLevel=1",
    "-XX:-UsePerfData",  # no statistics file in /tmp
)
LOGGING = """<configuration>
  <appender name="out" class="ch.qos.logback.core.ConsoleAppender">
    <encoder><pattern>[%thread] %level %logger - %msg%n</pattern></encoder>
  </appender>
  <root level="INFO"><appender-ref ref="out"/></root>
</configuration>
"""
"""For releases that come with Logback, which would otherwise log every request."""
COMMITTED_LOG_ENTRIES = 500
"""A leader keeps this many recent transactions in memory. It sends older ones only if a snapshot is larger."""
ANY_VERSION = -1
"""As the expected version of a znode, this matches every one."""

SNAPSHOT_COUNT = sb.Option(
    name="snapshot_count",
    default=100_000,
    help="transactions between two snapshots, at most",
    minimum=2,
)
READ = sb.Option(
    name="read",
    default="local",
    help="what precedes a read: a write (quorum), sync, or nothing (local)",
    choices=("quorum", "sync", "local"),
)
GUARANTEES = sb.GuaranteeTable(
    {"read": READ.choices},
    sb.stale_reads(read=["local"]),
    sb.AllowedViolation(
        guarantees="linearizability read-your-writes monotonic-reads",
        reason="sync is not a quorum operation, so a deposed leader may still serve reads",
        faults="partition pause",
        read=["sync"],
    ),
)


class ZooKeeperStore:
    """A session with one node. A key's version is its znode's plus one, so that 0 can mean that there is none."""

    def __init__(self, session: Any, read: str, timeout_s: float) -> None:
        self.session = session
        self.read = read
        self.timeout_s = timeout_s

    def get(self, key: str) -> tuple[str | None, int]:
        """Read in the mode that `--read` selects."""
        if self.read == "quorum":
            return self.get_latest(key)
        if self.read == "sync":
            self.wait(self.session.sync_async("/"))
        return self.get_local(key)

    def get_latest(self, key: str) -> tuple[str | None, int]:
        """Write to the root first. That needs a majority, and the node responds only when it has caught up."""
        self.wait(self.session.set_async("/", b""))
        return self.get_local(key)

    def get_local(self, key: str) -> tuple[str | None, int]:
        """Read what the node has, which may be stale."""
        try:
            content, stat = self.wait(self.session.get_async(f"/{key}"))
        except NoNodeError:
            return None, 0
        return decode(content), stat.version + 1

    def put(self, key: str, text: str, version: int | None = None) -> int | None:
        if version is None:
            return self.overwrite(key, text)
        if version == 0:
            return self.create(key, text)
        return self.update(key, text, znode_version=version - 1)

    def delete(self, key: str) -> bool:
        """Delete the key's znode, and return whether there was one."""
        try:
            self.wait(self.session.delete_async(f"/{key}"))
        except NoNodeError:
            return False
        return True

    def overwrite(self, key: str, text: str) -> int:
        """Write whether the znode exists or not. ZooKeeper has no single request for that."""
        while True:
            version = self.update(key, text, znode_version=ANY_VERSION)
            if version is None:
                version = self.create(key, text)
            if version is not None:
                return version
            # Another client created the znode between the two requests. Neither has written, so start over.

    def create(self, key: str, text: str) -> int | None:
        """Create the key's znode, and return its version; None if it exists."""
        try:
            self.wait(self.session.create_async(f"/{key}", text.encode()))
        except NodeExistsError:
            return None
        return 1

    def update(self, key: str, text: str, znode_version: int) -> int | None:
        """Write to the key's znode, and return the new version; None unless it exists and has `znode_version`."""
        try:
            stat = self.wait(self.session.set_async(f"/{key}", text.encode(), znode_version))
        except (BadVersionError, NoNodeError):
            return None
        return int(stat.version) + 1

    def wait(self, request: Any) -> Any:
        """Return the response to a request. Only the driver's asynchronous calls can have a timeout."""
        return request.get(timeout=self.timeout_s)

    def close(self) -> None:
        self.session.stop()
        self.session.close()


def decode(content: bytes | None) -> str:
    """Decode the content of a znode, even if it is corrupt."""
    return (content or b"").decode(errors="replace")


def parse_status(response: str) -> sb.Status:
    """Read the response to the srvr command, which has lines such as "Mode: leader"."""
    facts = {}
    for line in response.splitlines():
        name, _, value = line.partition(": ")
        facts[name] = value
    if "Mode" not in facts:
        return sb.Status(is_leader=False, not_ready_reason="it is not part of a quorum")
    version, _, _build = facts["Zookeeper version"].partition("-")
    return sb.Status(
        is_leader=facts["Mode"] in ("leader", "standalone"),
        term=int(facts["Zxid"], 16) >> 32,  # the upper half of a transaction's id is the leader's generation
        version=version,
    )


def configure(node: sb.Node, cluster: sb.Members, snapshot_count: int) -> str:
    """Write zoo.cfg. The servers are numbered from 1, in the order of the nodes."""
    settings = {
        "dataDir": node.data,
        "clientPortAddress": node.host,
        "clientPort": node.ports["client"],
        "tickTime": 500,  # milliseconds; the usual 2000 would outlast short faults
        "initLimit": 20,  # ticks for a follower to catch up with a new leader
        "syncLimit": 6,  # ticks of silence after which leader and follower disconnect
        "maxClientCnxns": 0,  # no limit per address: all clients come from one
        "preAllocSize": 1024,  # KiB by which the log grows; by default, each new log takes 64 MiB
        "snapCount": snapshot_count,
        "autopurge.purgeInterval": 1,  # hours; a server also deletes its old snapshots and logs whenever it starts
        "admin.enableServer": "false",  # it would listen on port 8080 of every interface
    }
    for number, peer in enumerate(cluster.nodes, start=1):
        settings[f"server.{number}"] = f"{peer.host}:{peer.ports['peer']}:{peer.ports['election']}"
    return "".join(f"{name}={value}\n" for name, value in settings.items())


class ZooKeeper(sb.KeyValue):
    """A ZooKeeper ensemble, in which every server votes."""

    name = "zookeeper"
    summary = "a coordination service based on the Zab protocol"
    version = "3.8.0"
    image = "zookeeper:{version}"
    upgrades = sb.Upgrades(reach="next-minor")
    data = "/data"
    versions = {"3.8.0": sb.apt("libzookeeper-java", "default-jre-headless")}
    executables = ["java", DEBIAN_JAR]

    ports = {"client": 2181, "peer": 2888, "election": 3888}
    internal_ports = ("peer", "election")
    lifecycle = sb.Lifecycle(
        start_s=120,
        elect_s=8,
        recover_s=90,
        are_estimates=True,
        crash_log="Severe unrecoverable error|java.lang.OutOfMemoryError",
        # A follower logs this if its leader dies while it forwards a write. It then joins the election as usual.
        harmless_log="Severe unrecoverable error, from thread : FollowerRequestProcessor",
    )
    events = {
        "elected": "LEADING - LEADER ELECTION TOOK",
        "deposed": r"Shutdown called\. For the reason",
        "restored": "Getting a snapshot from leader",
    }

    options: tuple[sb.Option, ...] = (READ, SNAPSHOT_COUNT)
    hunt_options = {"read": READ.choices, "snapshot_count": (100, 100_000)}
    operations = sb.KeyValue.operations | {"delete", sb.LARGE_VALUE}
    value_bytes_max = 250_000  # it allows 1 MiB, but keeps all values and many copies of them in our small heap
    has_versions = False  # each znode counts its own versions, so they do not order writes to different keys
    applies_in_order = True
    guarantees = GUARANTEES

    def release_recipe(self, version: str) -> sb.Recipe | None:
        return sb.maven(f"org.apache.zookeeper:zookeeper:{version}", *PROVIDED_JARS, directory=MAVEN_JARS)

    def start(self, node: sb.Node, cluster: sb.Members, options: Mapping[str, Any]) -> sb.Start:
        number = cluster.nodes.index(node) + 1
        files = {
            "zoo.cfg": configure(node, cluster, options["snapshot_count"]),
            "logback.xml": LOGGING,
            "myid": f"{number}\n",
            # ZooKeeper looks up the name of every address. With this file, Java does not wait for a name server.
            "hosts": "".join(f"{peer.host} {peer.name}\n" for peer in cluster.nodes),
        }
        # A server reads its number from the data directory. Sync it, so that a power loss does not lose it.
        before = []
        if not node.has_data:
            before.append(["cp", f"{node.files}/myid", node.data])
            before.append(["sync", f"{node.data}/myid", node.data])
        class_path = self.custom_build.class_path if self.custom_build else CLASS_PATH
        java = ["java", *SMALL_JVM, f"-Djdk.net.hosts.file={node.files}/hosts", "-cp", ":".join(class_path)]
        java.append(f"-Dlogback.configurationFile={node.files}/logback.xml")
        return sb.Start(command=[*java, MAIN_CLASS, f"{node.files}/zoo.cfg"], files=files, before=before)

    async def prepare(self, cluster: sb.Members, options: Mapping[str, Any]) -> None:
        """Sync the first snapshot, as the kernel soon would. ZooKeeper does not, and cannot start if it is lost."""
        ours = [node for node in cluster.nodes if node.data]
        await asyncio.gather(*(node.run("sync", "-f", node.data) for node in ours))

    def find_snapshot_lag(self, options: Mapping[str, Any]) -> int:
        return COMMITTED_LOG_ENTRIES + 1

    def status(self, node: sb.Node) -> sb.Status:
        with socket.create_connection((node.host, node.ports["client"]), timeout=1) as connection:
            connection.sendall(b"srvr")  # the only four-letter command that is allowed by default
            with connection.makefile(encoding="utf-8") as response:
                return parse_status(response.read())

    def connect(self, node: sb.Node, options: Mapping[str, Any], timeout_s: float) -> ZooKeeperStore:
        address = f"{node.host}:{node.ports['client']}"
        session = KazooClient(address, **node.members.login)  # it reconnects, but never repeats a request
        session.start(timeout=timeout_s / 2)  # a session that came after the deadline would never be closed
        return ZooKeeperStore(session, read=options["read"], timeout_s=timeout_s)

    def classify_error(self, error: BaseException) -> sb.Reason | None:
        """The store handles the missing znode of a key, so any other is the root of the run."""
        return sb.Reason.NO_DATA if isinstance(error, NoNodeError) else super().classify_error(error)

    def read_replica(self, node: sb.Node, keys: Sequence[str], options: Mapping[str, Any]) -> dict[str, str]:
        """A server serves reads from its own copy."""
        texts = {}
        with closing(self.connect(node, options, timeout_s=2)) as store:
            requests = {key: store.session.get_async(f"/{key}") for key in keys}
            for key, request in requests.items():
                with suppress(NoNodeError):
                    content, stat = store.wait(request)
                    texts[key] = f"version {stat.version}: {decode(content)}"
        return texts


SYSTEM = ZooKeeper()
