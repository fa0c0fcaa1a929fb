"""Redis with Sentinel (https://redis.io).

    splitbrain run redis

Each node runs two programs, `server` and `sentinel`. A fault affects both, unless its target specifies one, as
`--target leader:server` does. A client asks the Sentinel of its own node for the primary before every command. In a
partition, there are thus clients on both sides.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Any

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from splitbrain.harness import products as sb

GROUP = "splitbrain"
"""The name under which the Sentinels know the primary and its replicas."""
STATUS_S = 1
"""How long a program may take to report its status."""
WAIT_MS = 1000
"""How long a write waits for replicas, with `--replication wait`."""
COMPARE_AND_SET = """
if (redis.call('get', KEYS[1]) or '') ~= ARGV[2] then return false end
return redis.call('set', KEYS[1], ARGV[1])
"""
"""A compare-and-set, in Lua: Redis runs a script atomically. Its arguments are the new text and the expected one."""
REJECTIONS = ("READONLY", "LOADING", "CLUSTERDOWN", "TRYAGAIN", "MASTERDOWN", "NOREPLICAS", "MISCONF", "OOM", "NOPERM")
"""The codes of the errors with which a server rejects a command before it runs it."""
CODES = {
    "ReadOnlyError": "READONLY",
    "BusyLoadingError": "LOADING",
    "ClusterDownError": "CLUSTERDOWN",
    "TryAgainError": "TRYAGAIN",
    "MasterDownError": "MASTERDOWN",
    "OutOfMemoryError": "OOM",
    "NoPermissionError": "NOPERM",
    "MovedError": "MOVED",
    "AskError": "ASK",
}
"""Where the driver has a class for a code, it takes the code out of the message. Older versions have fewer classes."""

REPLICATION = sb.Option(
    name="replication",
    default="async",
    help="wait: a write is acknowledged once a majority has it (WAIT)",
    choices=("wait", "async"),
)
FSYNC = sb.Option(
    name="fsync",
    default="everysec",
    help="when the log is synced to disk (appendfsync)",
    choices=("always", "everysec", "no"),
)
VIOLATED_BY_LOST_WRITES = "durability linearizability read-your-writes monotonic-reads"
GUARANTEES = sb.GuaranteeTable(
    {"replication": REPLICATION.choices, "fsync": FSYNC.choices},
    sb.AllowedViolation(
        guarantees=VIOLATED_BY_LOST_WRITES,
        reason="writes are acknowledged before they are on disk",
        faults="power",
        fsync=["everysec", "no"],
    ),
    sb.AllowedViolation(
        guarantees=VIOLATED_BY_LOST_WRITES,
        reason="a deposed primary keeps serving, and Sentinel may promote a replica that lacks writes, even with WAIT",
        faults="partition kill pause power",
        needs_replicas=True,
    ),
    sb.AllowedViolation(
        guarantees=VIOLATED_BY_LOST_WRITES,
        reason="while the log is being synced, writes are acknowledged before they are in the file",
        faults="kill",
        fsync=["everysec"],
    ),
)


def dial(node: sb.Node, port: str, timeout_s: float) -> Any:
    """Open one connection to the named `port` of `node`. It sends each command once, and waits `timeout_s`."""
    login: dict[str, Any] = {"password": node.members.password or None, **node.members.login}
    return redis.Redis(
        host=node.host,
        port=node.ports[port],
        **login,
        socket_timeout=timeout_s,
        socket_connect_timeout=timeout_s,
        retry=Retry(NoBackoff(), retries=0),  # a retry could write twice
        single_connection_client=True,  # WAIT covers the writes of its own connection only
        decode_responses=True,
        encoding_errors="replace",  # a damaged value must reach the history
        protocol=2,  # the version that every server speaks
    )


def find_error_code(error: Exception) -> str:
    """Return the first word of the server's error, such as "MOVED"; "" if the error is not the server's."""
    if type(error).__name__ in CODES:
        return CODES[type(error).__name__]
    return str(error).partition(" ")[0] if isinstance(error, redis.ResponseError) else ""


class RedisStore:
    """One client's connections. Redis has no versions, so a text serves as its own version.

    Attributes:
        replicas: How many replicas must acknowledge a write.
        served_by: The node that executed the last operation.
    """

    def __init__(self, node: sb.Node, replicas: int, timeout_s: float) -> None:
        self.node = node
        self.replicas = replicas
        self.timeout_s = timeout_s
        self.served_by = node.name
        self.connections: dict[tuple[str, str], Any] = {}  # by the names of node and port

    def get(self, key: str) -> tuple[str | None, str]:
        name = self.name_key(key)
        _, text = self.send(name, lambda server: server.get(name))
        return text, text or ""

    def put(self, key: str, text: str, version: str | None = None) -> bool | None:
        name = self.name_key(key)
        if version is None:
            primary, is_written = self.send(name, lambda server: server.set(name, text))
        else:
            number_of_keys = 1
            arguments = (COMPARE_AND_SET, number_of_keys, name, text, version)
            primary, is_written = self.send(name, lambda server: server.eval(*arguments))
        if not is_written:
            return None
        self.wait_for_replicas(primary)
        return True

    def delete(self, key: str) -> bool:
        name = self.name_key(key)
        primary, count = self.send(name, lambda server: server.delete(name))
        self.wait_for_replicas(primary)
        return bool(count)

    def name_key(self, key: str) -> str:
        """Return the server-side name of a key."""
        return key

    def send(self, key: str, command: Callable[[Any], Any]) -> tuple[Any, Any]:
        """Call `command` with a connection to the key's primary. Returns that connection and the response."""
        primary = self.connect_to_primary()
        try:
            return primary, command(primary)
        except redis.RedisError as error:
            raise self.classify(error) from error

    def classify(self, error: Exception) -> Exception:
        """Convert the error of a command to `Refused` if its code says that nothing happened."""
        code = find_error_code(error)
        if code == "WRONGTYPE":
            return sb.CorruptValueError("the key does not hold a string")
        if code in REJECTIONS:
            return sb.Refused(f"{code} {str(error).removeprefix(code).strip()}")
        return error

    def wait_for_replicas(self, primary: Any) -> None:
        """Raise OSError unless enough replicas acknowledge the last write on this connection."""
        if self.replicas:
            confirmed = primary.wait(self.replicas, WAIT_MS)
            if confirmed < self.replicas:
                # The primary has the write and may keep it, so this is not a rejection.
                raise OSError(f"{confirmed} of {self.replicas} replicas confirmed the write")

    def close(self) -> None:
        while self.connections:
            _, connection = self.connections.popitem()
            connection.close()

    def connect_to_primary(self) -> Any:
        """Return a connection to the server that the Sentinel reports, if that server agrees that it is the primary.

        Raises:
            Refused: There is no such server. The client's command has not been sent yet.
        """
        self.served_by = self.node.name
        try:
            group = self.connect(self.node, port="sentinel").sentinel_master(GROUP)
            primary = self.node.members.find(group["ip"], group["port"])
            if primary is None:
                raise sb.Refused(f"the Sentinel names {group['ip']}:{group['port']}, which is not a node")
            self.served_by = primary.name
            connection = self.connect(primary, port="client")
            role = connection.role()[0]
        except redis.RedisError as error:
            self.close()
            raise sb.Refused(str(error)) from error
        if role != "master":
            raise sb.Refused(f"{primary.name} is a replica")
        return connection

    def connect(self, node: sb.Node, port: str) -> Any:
        """Return the connection to the named port of a node, and open it if there is none."""
        if (node.name, port) not in self.connections:
            self.connections[node.name, port] = dial(node, port, self.timeout_s)
        return self.connections[node.name, port]


def format_address(node: sb.Node) -> str:
    """Format the address of a node's server as the configuration files expect it."""
    return f"{node.host} {node.ports['client']}"


def configure_server(node: sb.Node, cluster: sb.Members, fsync: str) -> str:
    """Write redis.conf for a new cluster, in which the first node is the primary."""
    lines = [
        f"bind {node.host}",
        f"port {node.ports['client']}",
        f"requirepass {cluster.password}",  # a client can run scripts and write files
        f"masterauth {cluster.password}",
        "appendonly yes",  # log every write; by default Redis only takes a snapshot now and then
        f"appendfsync {fsync}",
        "repl-diskless-sync-delay 0",  # by default a full sync waits 5 s for more replicas
    ]
    primary = cluster.nodes[0]
    if node is not primary:
        lines.append(f"replicaof {format_address(primary)}")
    return "\n".join(lines)


def configure_sentinel(node: sb.Node, cluster: sb.Members) -> str:
    """Write sentinel.conf for a new cluster, in which the first node is the primary."""
    primary, *replicas = cluster.nodes
    majority = len(cluster.nodes) // 2 + 1
    lines = [
        f"bind {node.host}",
        f"port {node.ports['sentinel']}",
        f"requirepass {cluster.password}",  # the Sentinels also use it to log in to each other
        f"sentinel monitor {GROUP} {format_address(primary)} {majority}",  # this many must agree that it is down
        f"sentinel auth-pass {GROUP} {cluster.password}",
        # With the defaults of 30 s and 3 min, no fault of a test would last long enough to cause a failover.
        f"sentinel down-after-milliseconds {GROUP} 2000",
        f"sentinel failover-timeout {GROUP} 3000",
    ]
    # Sentinel would discover the replicas automatically, but polls only every ten seconds.
    for replica in replicas:
        lines.append(f"sentinel known-replica {GROUP} {format_address(replica)}")
    return "\n".join(lines)


class Redis(sb.KeyValue):
    """A primary and its replicas, with a Sentinel beside each."""

    name = "redis"
    summary = "Redis whose primary is chosen by Sentinel"
    version = "7.0.15"
    image = "redis:{version}"
    data = "/data"
    versions = {"7.0.15": sb.apt("redis-server")}
    programs = ("server", "sentinel")
    upgrades = sb.Upgrades(version_command=("redis-server", "--version"))
    executables = ["redis-server"]

    ports = {"client": 6379, "sentinel": 26379}
    # After a pause, a Sentinel enters TILT mode and does nothing for 30 s.
    lifecycle = sb.Lifecycle(
        start_s=60,
        elect_s=8,
        recover_s=75,
        are_estimates=True,
        crash_log="REDIS BUG REPORT START",
    )
    events = {
        "elected": "MASTER MODE enabled",
        "deposed": "Before turning into a replica",
    }

    options = (REPLICATION, FSYNC)
    client_options = (REPLICATION.name,)
    hunt_options = {"replication": REPLICATION.choices, "fsync": FSYNC.choices}
    operations = sb.KeyValue.operations | {"delete", sb.LARGE_VALUE}
    has_versions = False
    only_leader_answers = True
    applies_in_order = True
    guarantees = GUARANTEES

    def release_recipe(self, version: str) -> sb.Recipe | None:
        return sb.conda(f"redis-server=={version}", "bin/redis-server", "lib/*.so*")

    def start(self, node: sb.Node, cluster: sb.Members, options: Mapping[str, Any]) -> dict[str, sb.Start]:
        files = {
            "redis.conf": configure_server(node, cluster, fsync=options["fsync"]),
            "sentinel.conf": configure_sentinel(node, cluster),
        }
        # Both programs record a failover in their configuration files. So they get copies in the data directory, once,
        # and these are synced, so that a power loss does not lose them.
        before = []
        if not node.has_data:
            originals = [f"{node.files}/{name}" for name in files]
            copies = [f"{node.data}/{name}" for name in files]
            before.append(["cp", *originals, node.data])
            before.append(["sync", *copies, node.data])
        server = sb.Start(
            command=["redis-server", f"{node.data}/redis.conf"],
            files=files,
            before=before,
            working_directory=node.data,  # Redis keeps its log and its snapshots there
        )
        sentinel = sb.Start(
            command=["redis-server", f"{node.data}/sentinel.conf", "--sentinel"],
            working_directory=node.data,
        )
        return {"server": server, "sentinel": sentinel}

    def status(self, node: sb.Node) -> sb.Status:
        """Report the server's status, and whether its Sentinel agrees."""
        with dial(node, "client", STATUS_S) as server, dial(node, "sentinel", STATUS_S) as sentinel:
            info = server.info()
            group = sentinel.sentinel_master(GROUP)
        is_primary = info["role"] == "master"
        version = info["redis_version"]

        # A replica reports the primary that it follows. A primary lacks these fields, so its own address is used.
        known_host = info.get("master_host", node.host)
        known_port = info.get("master_port", node.ports["client"])
        if (group["ip"], group["port"]) != (known_host, known_port):
            # Term 0 ranks a deposed primary below its successor.
            return sb.Status(
                is_leader=is_primary, term=0, not_ready_reason="its Sentinel names another primary", version=version
            )

        not_ready_reason = ""
        if not is_primary and info["master_link_status"] != "up":
            not_ready_reason = "it does not follow the primary"
        elif group["flags"] != "master":
            not_ready_reason = f"its Sentinel flags the primary as {group['flags']}"
        elif group["num-other-sentinels"] < len(node.members.nodes) - 1:
            not_ready_reason = "its Sentinel does not know all others"
        return sb.Status(
            is_leader=is_primary, term=group["config-epoch"], not_ready_reason=not_ready_reason, version=version
        )

    def connect(self, node: sb.Node, options: Mapping[str, Any], timeout_s: float) -> RedisStore:
        replicas = 0
        if options["replication"] == "wait":
            replicas = len(node.members.nodes) // 2  # with the primary, these are a majority
        return RedisStore(node, replicas=replicas, timeout_s=timeout_s)

    def read_replica(self, node: sb.Node, keys: Sequence[str], options: Mapping[str, Any]) -> dict[str, Any]:
        with dial(node, "client", STATUS_S) as server:
            return dict(zip(keys, server.mget(keys), strict=True))

    def rewrite_log(self, cluster: sb.Members, node: sb.Node) -> str:
        """Make a server replace its log with a shorter one. It does that in the background."""
        with dial(node, "client", STATUS_S) as server:
            server.bgrewriteaof()
        return "the rewrite has begun"


SYSTEM = Redis()
REWRITE_LOG = sb.product_fault(
    product="redis",
    summary="servers rewrite their append-only file",
    inject=Redis.rewrite_log,
    is_maintenance=True,
    real_event="The append-only file has doubled, or an operator runs `BGREWRITEAOF`.",
)
