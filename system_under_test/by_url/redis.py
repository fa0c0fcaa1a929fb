"""`--client redis://USER:PASSWORD@HOST:PORT/NUMBER`, also as `valkey://`, and as `rediss://` for TLS.

The servers may be a primary with replicas, or in cluster mode. In cluster mode, a server that does not own a key
returns MOVED or ASK and does nothing, so the client may resend the command to the indicated server
(https://redis.io/docs/latest/operate/oss_and_stack/reference/cluster-spec/#redirection-and-resharding).
"""

from __future__ import annotations

import logging
import socket
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing, suppress
from typing import Any

import redis

from splitbrain.base.errors import PlanError
from splitbrain.harness import products as sb
from splitbrain.harness.clients.url_tls import (
    CA_FILE,
    CLIENT_FILE,
    ENCRYPTED,
    NAME_UNCHECKED,
    VERIFIED,
    TlsMode,
    TlsParameter,
)
from splitbrain.harness.clients.urls import CALL_S, URL_READ_OPTION, ClientUrl, UrlClients
from splitbrain.harness.products.key_value import reads_own_node
from splitbrain.interfaces.product_protocol import Address
from splitbrain.interfaces.system import STATUS_S
from splitbrain.plan import Plan, Setting
from splitbrain.system_under_test.redis import Redis, RedisStore, dial, find_error_code

REDIRECTIONS_MAX = 5
TRUE = ("true", "t", "yes", "y", "on", "1")
FALSE = ("false", "f", "no", "n", "off", "0")
WAIT_REPLICAS = sb.Option(
    name="wait_replicas",
    default=0,
    help="how many replicas must acknowledge a write (WAIT)",
    minimum=0,
)


class PrefixedRedisStore(RedisStore):
    """Uses only the run's keys, and finds the primary without a Sentinel."""

    def __init__(self, clients: RedisByUrl, node: sb.Node, options: Mapping[str, Any], timeout_s: float) -> None:
        super().__init__(node, replicas=options[WAIT_REPLICAS.name], timeout_s=timeout_s)
        self.clients = clients
        self.server = node  # the one to try first
        self.reads_replica = reads_own_node(options)

    def get(self, key: str) -> tuple[str | None, str]:
        """Read from the node that `--read` selects. In cluster mode, that must have the key's shard."""
        if not self.reads_replica:
            return self.get_latest(key)
        self.served_by = self.node.name
        try:
            text = self._connect_for_reads().get(self.name_key(key))
        except redis.RedisError as error:
            if find_error_code(error) in ("MOVED", "ASK"):
                return self.get_latest(key)
            raise self.classify(error) from error
        return text, text or ""

    def get_latest(self, key: str) -> tuple[str | None, str]:
        """Read from the primary, before an update."""
        return super().get(key)

    def _connect_for_reads(self) -> Any:
        """Updates cannot share this connection: after READONLY, a replica no longer redirects their reads."""
        name = (self.node.name, "reads")
        if name not in self.connections:
            self.connections[name] = dial(self.node, "client", self.timeout_s)
            if self.clients.announced:
                self.connections[name].execute_command("READONLY")
        return self.connections[name]

    def name_key(self, key: str) -> str:
        self.clients.used_keys.add(key)
        return f"{self.node.members.name}:{key}"

    def connect_to_primary(self) -> Any:
        """Return a connection to a server that claims to be a primary. The client stays with it as long as it does."""
        problems = []
        others = [node for node in self.node.members.nodes if node is not self.server]
        for node in [self.server, *others]:
            self.served_by = node.name
            try:
                connection = self.connect(node, port="client")
                if _is_primary(connection):
                    self.server = node
                    return connection
                problems.append(f"{node.name} is a replica")
            except redis.RedisError as error:
                self.close()
                problems.append(f"{node.name}: {error}")
        self.served_by = self.node.name
        raise sb.Refused("; ".join(problems))


def _is_primary(connection: Any) -> bool:
    try:
        return bool(connection.role()[0] == "master")
    except redis.ResponseError as error:
        if find_error_code(error) == "NOPERM" or "unknown command" in str(error).lower():
            return True  # a proxy or a managed service, which routes to the primary
        raise


def _reject_protected_mode(node: sb.Node) -> None:
    """Such a server sends its error at once and disconnects, so the driver reports only a broken connection."""
    greeting = b""
    with suppress(OSError), socket.create_connection((node.host, node.ports["client"]), STATUS_S) as connection:
        greeting = connection.recv(100)
    if greeting.startswith(b"-DENIED"):
        raise PermissionError(f"{node.name} is in protected mode: give it --protected-mode no, or a password")


def _require_synchronized(node: sb.Node, replica: Any) -> None:
    """Raise OSError if a replica has not finished its initial synchronization. Faults would test no replication."""
    match replica.role():
        case ["slave", host, port, state, *_] if state != "connected":
            raise OSError(f"the replica {node.name} has not synchronized with {host}:{port}; see its log")


class ShardedStore(PrefixedRedisStore):
    """Follows the redirections of cluster mode, and remembers which server owns a key."""

    def __init__(self, clients: RedisByUrl, node: sb.Node, options: Mapping[str, Any], timeout_s: float) -> None:
        super().__init__(clients, node, options, timeout_s)
        self.owners: dict[str, sb.Node] = {}

    def send(self, key: str, command: Callable[[Any], Any]) -> tuple[Any, Any]:
        node = self.owners.pop(key, self.node)  # after an error, the client tries its own node again
        is_asking = False
        for _ in range(REDIRECTIONS_MAX):
            connection = self._reach(node, is_asking=is_asking)
            try:
                response = command(connection)
            except redis.RedisError as error:
                code = find_error_code(error)
                if code not in ("MOVED", "ASK"):
                    raise self.classify(error) from error
                is_asking = code == "ASK"
                node = self._find_node(address=str(error).split()[-1], sender=node)
                continue
            if not is_asking:  # a slot that is being migrated still belongs to the old server
                self.owners[key] = node
            return connection, response
        raise sb.Refused(f"the servers redirected the command {REDIRECTIONS_MAX} times")

    def _reach(self, node: sb.Node, *, is_asking: bool) -> Any:
        """Return a connection that is ready for the command. Raises Refused, since that has not been sent yet."""
        is_member = any(member is node for member in self.node.members.nodes)
        self.served_by = node.name if is_member else self.node.name
        try:
            connection = self.connect(node, port="client")
            if is_asking:
                connection.execute_command("ASKING")
        except redis.RedisError as error:
            self.close()
            raise sb.Refused(str(error)) from error
        return connection

    def _find_node(self, address: str, sender: sb.Node) -> sb.Node:
        """Return the target of a redirection. It need not be one of the run's nodes."""
        members = self.node.members
        if address in self.clients.announced:
            return members[self.clients.announced[address]]
        host, _, port = address.rpartition(":")
        return Address(name=address, host=host or sender.host, ports={"client": int(port)}, members=members)


class RedisByUrl(UrlClients, sb.KeyValue):
    """Redis, Valkey, and servers that speak their protocol.

    Attributes:
        announced: In cluster mode, the name of each node by the address under which the servers know it.
        used_keys: The keys of the run. Removing them by name spares the servers a scan of the user's keys.
    """

    ports = {"client": 6379}
    tls_parameters = {
        "ssl_ca_certs": CA_FILE,
        "ssl_cert_reqs": TlsParameter(
            choices={"none": {TlsMode.UNVERIFIED}, "optional": VERIFIED, "required": VERIFIED}
        ),
        "ssl_check_hostname": TlsParameter(
            choices={word: {TlsMode.VERIFY_NAME} if word in TRUE else NAME_UNCHECKED for word in TRUE + FALSE}
        ),
        "ssl_certfile": CLIENT_FILE,
        "ssl_keyfile": TlsParameter(ENCRYPTED, is_path=True, needs="ssl_certfile"),
    }
    options = (URL_READ_OPTION, WAIT_REPLICAS)
    operations = Redis.operations
    has_versions = False
    only_leader_answers = True
    queries_roles = True

    def __init__(self, url: ClientUrl, options: Mapping[str, Setting]) -> None:
        super().__init__(url, options)
        self.announced: dict[str, str] = {}
        self.used_keys: set[str] = set()

    def check_plan(self, plan: Plan) -> None:
        if self.url.path and not self.url.path.isdecimal():
            raise PlanError(f"--client: the database of {self.url.scheme}:// is a number, not {self.url.path!r}.")

    def find_tls_mode(self) -> TlsMode:
        given = self.url.parameters
        if self.url.scheme not in ("rediss", "valkeys"):
            return TlsMode.OFF
        if given.get("ssl_cert_reqs") == "none":
            return TlsMode.UNVERIFIED
        return TlsMode.VERIFY_CA if given.get("ssl_check_hostname") in FALSE else TlsMode.VERIFY_NAME

    def build_login(self) -> Mapping[str, Any]:
        return {
            "username": self.url.user or None,
            "password": self.url.password or None,
            "db": int(self.url.path or 0),
            **self.url.parameters,
            "ssl": self.tls_mode in ENCRYPTED,
            "ssl_check_hostname": self.tls_mode is TlsMode.VERIFY_NAME,
        }

    def prepare(self, cluster: sb.Members, options: Mapping[str, Any]) -> None:
        """Find out whether the servers are in cluster mode, and check that they accept a write and replicate."""
        # With this declaration, followers need not listen.
        tolerated = [redis.ConnectionError] if options.get("only_leader_answers") else []
        with suppress(*tolerated):
            try:
                self.announced = _fetch_announced_addresses(cluster.nodes)
            except redis.ConnectionError:
                _reject_protected_mode(cluster.nodes[0])
                raise
        self.used_keys = set()
        with closing(self.connect(cluster.nodes[0], {WAIT_REPLICAS.name: 0}, CALL_S)) as store:
            store.put("ready", "true")
        primaries = set()
        for node in cluster.nodes:
            with suppress(*tolerated), dial(node, "client", CALL_S) as server:
                if _is_primary(server):
                    primaries.add((node.host, node.ports["client"]))
                else:
                    _require_synchronized(node, server)
        if len(primaries) > 1 and not self.announced:
            logging.getLogger("set up").warning("%d nodes are primaries. Is --replicaof missing?", len(primaries))

    def status(self, node: sb.Node) -> sb.Status:
        with dial(node, "client", STATUS_S) as server:
            role, *details = server.role()
        if role != "slave":
            return sb.Status(is_leader=role == "master")
        host, port, *_ = details
        primary = node.members.find(host, int(port))
        name = self.announced.get(f"{host}:{port}", "") if primary is None else primary.name
        return sb.Status(is_leader=False, follows=name)

    def connect(self, node: sb.Node, options: Mapping[str, Any], timeout_s: float) -> PrefixedRedisStore:
        store = ShardedStore if self.announced else PrefixedRedisStore
        return store(self, node, options, timeout_s)

    def read_replica(self, node: sb.Node, keys: Sequence[str], options: Mapping[str, Any]) -> dict[str, str | None]:
        with dial(node, "client", STATUS_S) as server:
            reads = server.pipeline(transaction=False)  # in cluster mode, MGET takes only the keys of one slot
            if self.announced:
                reads.execute_command("READONLY")
            for key in keys:
                reads.get(f"{node.members.name}:{key}")
            return dict(zip(keys, reads.execute()[-len(keys) :], strict=True))

    def remove(self, cluster: sb.Members) -> None:
        """Delete the run's keys on every reachable primary, and then raise the first error, if there was one."""
        errors = self._delete_on_each(cluster.nodes)
        reachable = [node for node in cluster.nodes if node.name not in errors]
        errors |= self._delete_on_each(_list_unnamed_shards(reachable))
        if errors:
            raise next(iter(errors.values()))

    def _delete_on_each(self, nodes: Sequence[sb.Node]) -> dict[str, redis.RedisError]:
        errors = {}
        for node in nodes:
            try:
                self._delete_keys(node)
            except redis.RedisError as error:
                errors[node.name] = error
        return errors

    def _delete_keys(self, node: sb.Node) -> None:
        prefix = f"{node.members.name}:"
        with dial(node, "client", CALL_S) as server:
            if not _is_primary(server):
                return
            keys = [prefix + key for key in list(self.used_keys)]
            deletions = server.pipeline(transaction=False)
            for key in keys or server.scan_iter(match=f"{prefix}*", count=10_000):  # after a killed run
                deletions.delete(key)
            for reply in deletions.execute(raise_on_error=False):
                if isinstance(reply, redis.RedisError) and find_error_code(reply) != "MOVED":
                    raise reply


def _list_unnamed_shards(nodes: Sequence[sb.Node]) -> list[sb.Node]:
    """In cluster mode, return the primaries that are not among these nodes."""
    named = _fetch_announced_addresses(nodes)
    if not named:
        return []
    with dial(nodes[0], "client", CALL_S) as server:
        server.response_callbacks.clear()
        primaries = {(host, port) for _, _, (host, port, *_), *_ in server.execute_command("CLUSTER", "SLOTS")}
    unnamed = [(host, port) for host, port in primaries if f"{host}:{port}" not in named]
    return [Address(name=host, host=host, ports={"client": port}, members=nodes[0].members) for host, port in unnamed]


def _fetch_announced_addresses(nodes: Sequence[sb.Node]) -> dict[str, str]:
    return {address: node.name for node in nodes if (address := _fetch_announced_address(node))}


def _fetch_announced_address(node: sb.Node) -> str:
    """Return the address that redirections use for a server; "" if it is not in cluster mode.

    Raises:
        OSError: It is in cluster mode, and does not serve yet.
    """
    with dial(node, "client", CALL_S) as server, suppress(redis.ResponseError):
        server.response_callbacks.clear()  # the driver would parse these responses, differently in each version
        if "cluster_state:ok" not in server.execute_command("CLUSTER", "INFO"):
            raise OSError(f"{node.name} reports that the cluster is down")
        for line in server.execute_command("CLUSTER", "NODES").splitlines():
            _id, address, flags, *_ = line.split()  # the address is like 10.0.0.1:6379@16379
            if "myself" in flags:
                return str(address.partition("@")[0])
    return ""
