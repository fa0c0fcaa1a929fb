"""NATS JetStream (https://nats.io), through a key-value bucket on all nodes.

    splitbrain run nats

A bucket is a stream with one subject per key. The leader is that stream's leader.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Mapping, Sequence
from typing import Any

import nats
from nats.errors import MaxPayloadError, NoRespondersError
from nats.js.errors import APIError, NoStreamResponseError, NotFoundError, ServiceUnavailableError

from splitbrain.base.errors import RemoteError
from splitbrain.harness import products as sb
from splitbrain.interfaces.protocols import Cluster
from splitbrain.system_under_test.nats_consumers import NatsClient

BUCKET = "splitbrain"
STREAM = f"KV_{BUCKET}"
REPLICAS_MAX = 5
"""JetStream allows no more for a stream."""
CREATE_TRIES = 80
RESTART_AT_TRY = 20
CREATE_PAUSE_S = 0.5
DELETE_MARKER = {"KV-Operation": "DEL"}
EXPECTED_SEQUENCE = "Nats-Expected-Last-Subject-Sequence"
# JetStream error codes.
NO_SUITABLE_PEERS = 10005
NO_STREAM = 10059
WRONG_LAST_SEQUENCE = (10071, 10164)

READ = sb.Option(
    name="read",
    default="direct",
    help="who serves reads: the leader, or any replica (direct)",
    choices=("leader", "direct"),
)
FSYNC = sb.Option(
    name="fsync",
    default="2m",
    help="how often data is synced to disk (sync_interval)",
    choices=("always", "2m"),
)
GUARANTEES = sb.GuaranteeTable(
    {"read": READ.choices, "fsync": FSYNC.choices},
    sb.AllowedViolation(
        guarantees="durability linearizability read-your-writes monotonic-reads",
        reason="writes are acknowledged before they are on disk",
        faults="power",
        fsync=["2m"],
    ),
    sb.stale_reads(read=["direct"]),
    sb.AllowedViolation(
        guarantees="linearizability read-your-writes monotonic-reads",
        reason="a leader serves reads without confirming its leadership",
        faults="partition pause nats-step-down",
    ),
)


def format_address(node: sb.Node, port: str) -> str:
    """Format the named port of a node as "host:number"."""
    return f"{node.host}:{node.ports[port]}"


async def dial(node: sb.Node) -> Any:
    """Connect to this node only."""
    return await nats.connect(
        f"nats://{format_address(node, 'client')}",
        allow_reconnect=False,  # else the driver moves to another node, and sends what it has buffered
        # The driver has no setting for fewer than two attempts to connect.
        max_reconnect_attempts=1,
        reconnect_time_wait=0,
        **node.members.login,
    )


async def try_to_create_bucket(cluster: sb.Members, replicas: int) -> None:
    """Create the bucket on this many servers, unless it exists, and write to it."""
    async with await dial(cluster.nodes[0]) as connection:
        # `direct` only allows replicas to serve reads. Each read specifies whether they may.
        bucket = await connection.jetstream().create_key_value(bucket=cluster.name, replicas=replicas, direct=True)
        await bucket.put("ready", b"true")


async def create_bucket(cluster: sb.Members) -> None:
    """Create the bucket and write to it. Retries: a new cluster rejects this until its leader knows every node."""
    replicas = min(len(cluster.nodes), REPLICAS_MAX)
    for attempt in range(1, CREATE_TRIES + 1):
        try:
            await try_to_create_bucket(cluster, replicas)
            return
        except nats.errors.Error as error:
            if attempt == CREATE_TRIES:
                raise
            # On a busy machine, a new cluster sometimes keeps rejecting it. Restarted servers announce themselves
            # again.
            if attempt == RESTART_AT_TRY and isinstance(error, APIError) and error.err_code == NO_SUITABLE_PEERS:
                for node in cluster.nodes:
                    await node.restart()
            await asyncio.sleep(CREATE_PAUSE_S)


async def sync_data(node: sb.Node) -> None:
    """Force everything in a node's data directory to disk."""
    try:
        await node.run("find", node.data, "-exec", "sync", "{}", "+", timeout_s=60)
    except RemoteError:
        # The server removed a file meanwhile. Syncing the whole file system cannot fail that way, but takes longer.
        await node.run("sync", "-f", node.data, timeout_s=60)


def find_stream(jetstream: Mapping[str, Any]) -> Any:
    """Return the details of the bucket, which is the only stream, in a report on JetStream; {} if it has none."""
    for account in jetstream.get("account_details", ()):
        for stream in account.get("stream_detail", ()):
            return stream
    return {}


def find_leader(node: sb.Node, jetstream: Mapping[str, Any]) -> str | None:
    """Return the name of the leader that a node knows, given its report on JetStream."""
    if len(node.members.nodes) == 1:  # a single server runs no Raft
        return node.name
    if not node.members.formed:  # there is no stream yet, only the Raft group that manages all streams
        group = jetstream["meta_cluster"]
    else:
        group = find_stream(jetstream).get("cluster", {})
        if not group.get("replicas"):  # a server that is still starting reports itself, and no other replica
            return None
    leader: str | None = group.get("leader")
    return leader


class NatsStore:
    """A connection to one node. A key's version is the sequence number of its last message.

    Attributes:
        direct: Whether any replica may serve a read, instead of the leader alone.
    """

    def __init__(self, connection: Any, direct: bool, timeout_s: float, bucket: str = BUCKET) -> None:
        # JetStream derives these two from the name of the bucket.
        self.stream = f"KV_{bucket}"
        self.subject_prefix = f"$KV.{bucket}."
        self.connection = connection
        self.jetstream = connection.jetstream(timeout=timeout_s)
        self.direct = direct

    async def get(self, key: str) -> tuple[str | None, int]:
        """Read in the mode that `--read` selects."""
        return await self.read(key, direct=self.direct)

    async def get_latest(self, key: str) -> tuple[str | None, int]:
        """Read from the leader, before an update."""
        return await self.read(key, direct=False)

    async def read(self, key: str, direct: bool) -> tuple[str | None, int]:
        """Return the last message on the key's subject, and its sequence number."""
        try:
            message = await self.jetstream.get_msg(self.stream, subject=self.subject_prefix + key, direct=direct)
        except NotFoundError as error:
            if error.err_code == NO_STREAM:  # says nothing about the key
                raise
            return None, 0
        except (NoRespondersError, ServiceUnavailableError):
            # Nobody serves direct reads of a stream that is gone. Only its API says that it does not exist.
            await self.jetstream.stream_info(self.stream)
            raise
        if DELETE_MARKER.items() <= (message.headers or {}).items():
            return None, message.seq
        return (message.data or b"").decode(errors="replace"), message.seq

    async def put(self, key: str, text: str, version: int | None = None) -> int | None:
        headers = None
        if version is not None:
            headers = {EXPECTED_SEQUENCE: str(version)}
        return await self.publish(key, text, headers)

    async def delete(self, key: str) -> bool:
        """Write the bucket's delete marker for a key."""
        await self.publish(key, "", dict(DELETE_MARKER))
        return True

    async def publish(self, key: str, text: str, headers: dict[str, str] | None) -> int | None:
        """Send a message, and return its sequence number; None if the headers expect another last one."""
        try:
            acknowledgement = await self.jetstream.publish(self.subject_prefix + key, text.encode(), headers=headers)
        except MaxPayloadError as error:
            raise sb.Refused("the value is too large") from error
        except NoStreamResponseError as error:  # the node had nobody to deliver the message to
            raise sb.Refused("the stream has no leader") from error
        except APIError as error:
            if EXPECTED_SEQUENCE in (headers or ()) and error.err_code in WRONG_LAST_SEQUENCE:
                return None
            raise
        return int(acknowledgement.seq)

    async def close(self) -> None:
        await self.connection.close()


class Nats(sb.KeyValue):
    """A cluster of NATS servers with JetStream."""

    name = "nats"
    summary = "a NATS JetStream key-value bucket, replicated with Raft"
    version = "2.10.27"
    image = "nats:{version}-alpine"
    upgrades = sb.Upgrades(reach="next-minor", version_command=("nats-server", "--version"))
    data = "/data"
    versions = {"2.10.27": sb.apt("nats-server", suite="trixie")}
    executables = ["nats-server"]
    uses_libc_clock = False  # it is written in Go, so libfaketime cannot shift its clock

    ports = {"client": 4222, "peer": 6222, "monitor": 8222}
    # JetStream calls an election after four to nine seconds of silence.
    lifecycle = sb.Lifecycle(start_s=90, elect_s=10, recover_s=60, are_estimates=True)
    events = {"elected": "JetStream cluster new stream leader"}

    options: tuple[sb.Option, ...] = (READ, FSYNC)
    hunt_options = {"read": READ.choices, "fsync": FSYNC.choices}
    operations = sb.KeyValue.operations | {"delete", "send", "assign", "poll", "drain", sb.LARGE_VALUE}
    value_bytes_max = 750_000  # a message may have 1 MiB, and the leader returns it in Base64
    applies_in_order = True
    guarantees = GUARANTEES

    def release_recipe(self, version: str) -> sb.Recipe | None:
        return sb.go_module(f"github.com/nats-io/nats-server/v2@v{version}", "nats-server")

    def start(self, node: sb.Node, cluster: sb.Members, options: Mapping[str, Any]) -> sb.Start:
        """Start a server. Its configuration format accepts JSON."""
        settings = {
            "server_name": node.name,  # `status` finds the leader by this name
            "listen": format_address(node, "client"),
            "http": format_address(node, "monitor"),
            "jetstream": {"store_dir": node.data, "sync_interval": options["fsync"]},
        }
        if len(cluster.nodes) > 1:  # with this section, a single server would wait for a second one
            settings["cluster"] = {
                "name": "splitbrain",
                "listen": format_address(node, "peer"),
                "routes": [f"nats://{format_address(peer, 'peer')}" for peer in cluster.nodes],
            }
        return sb.Start(
            command=["nats-server", "--config", f"{node.files}/nats.conf"],
            files={"nats.conf": json.dumps(settings, indent=2)},
        )

    def status(self, node: sb.Node) -> sb.Status:
        """Query the server's monitoring port."""
        http = sb.open_http(node, timeout_s=1, port="monitor")
        _, health = sb.request_json(http, "GET", "/healthz")
        _, jetstream = sb.request_json(http, "GET", "/jsz?streams=true")
        _, server = sb.request_json(http, "GET", "/varz")
        return sb.Status(
            is_leader=find_leader(node, jetstream) == node.name,
            # An isolated leader keeps claiming leadership for a long time. The report has no term, but a successor has
            # more writes.
            term=find_stream(jetstream).get("state", {}).get("last_seq", 0),
            not_ready_reason=health.get("error", ""),
            version=server["version"],
        )

    def digest_replica(self, node: sb.Node) -> sb.Digest:
        """Count what a server has stored. Only the leader's keys can be read: any replica may serve a direct read."""
        with sb.open_http(node, timeout_s=1, port="monitor") as http:
            _, jetstream = sb.request_json(http, "GET", "/jsz?streams=true")
        stream = find_stream(jetstream)
        if not stream:
            if len(node.members.nodes) > REPLICAS_MAX:
                raise LookupError(f"{node.name} need not have a replica")
            return sb.Digest(position=0, text="no stream")
        state = stream["state"]
        counts = f"{state.get('num_subjects', 0)} keys in {state['messages']} messages of {state['bytes']} bytes"
        return sb.Digest(position=state["last_seq"], text=counts)

    async def make_leader(self, node: sb.Node) -> bool:
        """Ask another leader to step down. Before NATS 2.11, its successor cannot be chosen."""
        async with await dial(node) as connection:
            stream = await connection.jetstream().stream_info(STREAM)
            if stream.cluster.leader and stream.cluster.leader != node.name:
                await connection.request(f"$JS.API.STREAM.LEADER.STEPDOWN.{STREAM}")
            return bool(stream.cluster.leader == node.name)

    async def read_replica(self, node: sb.Node, keys: Sequence[str], options: Mapping[str, Any]) -> dict[str, Any]:
        """Read from the leader, which `make_leader` has made this node."""
        async with await dial(node) as connection:
            store = NatsStore(connection, direct=False, timeout_s=2)
            results = await asyncio.gather(*map(store.get_latest, keys))
            stream = await store.jetstream.stream_info(STREAM)
        if stream.cluster.leader != node.name:
            raise LookupError(f"{node.name} is not the leader")
        return {key: text for key, (text, _) in zip(keys, results, strict=True)}

    async def prepare(self, cluster: sb.Members, options: Mapping[str, Any]) -> None:
        """Create the bucket and sync its files. A power loss should affect writes, not the creation of the bucket."""
        await create_bucket(cluster)
        await asyncio.gather(*(sync_data(node) for node in cluster.nodes))

    def classify_error(self, error: BaseException) -> sb.Reason | None:
        if isinstance(error, APIError) and error.err_code == NO_STREAM:
            return sb.Reason.NO_DATA
        return sb.Reason.TOO_LARGE if isinstance(error, MaxPayloadError) else super().classify_error(error)

    async def connect(self, node: sb.Node, options: Mapping[str, Any], timeout_s: float) -> NatsStore:
        connection = await dial(node)
        return NatsStore(connection, direct=options["read"] == "direct", timeout_s=timeout_s, bucket=node.members.name)

    async def step_down(self, cluster: sb.Members, node: sb.Node) -> str:
        """Ask the stream's leader to hand over to another replica.

        Raises:
            OSError: JetStream rejected the request.
        """
        async with await dial(node) as connection:
            reply = await connection.request(f"$JS.API.STREAM.LEADER.STEPDOWN.{STREAM}", timeout=5)
        response = json.loads(reply.data)
        if not response.get("success"):
            raise OSError(str(response.get("error")))
        return "stepped down"

    def client(self, cluster: Cluster, home: str, options: Mapping[str, Any], seed: int) -> NatsClient:
        return NatsClient(self, self.members_of(cluster), home, options)


SYSTEM = Nats()
STEP_DOWN = sb.product_fault(
    product="nats",
    summary="the stream's leader steps down",
    inject=Nats.step_down,
    target="leader",
    effect="fails over",
    is_maintenance=True,
    real_event="An operator runs `nats stream cluster step-down`.",
)
