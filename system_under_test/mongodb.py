"""MongoDB (https://mongodb.com): one replica set, which elects its primary.

    splitbrain run mongodb --write-concern 1 --read-concern local --nemesis partition --target leader

With write concern 1, an isolated primary acknowledges writes until it steps down. When it returns, it rolls
them back, and saves the documents in its directory `rollback`. A run keeps that directory.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Mapping, Sequence
from typing import Any

import pymongo
from pymongo import MongoClient

from splitbrain.base.errors import PlanError
from splitbrain.harness import products as sb
from splitbrain.harness.products.key_value import KeyValueClient
from splitbrain.harness.products.sql import READ_OPTION
from splitbrain.interfaces.protocols import Cluster
from splitbrain.plan import Plan
from splitbrain.system_under_test.mongodb_client import (
    COLLECTION,
    DATABASE,
    MongodbSession,
    MongodbStore,
    read_texts,
)

REPLICA_SET = "splitbrain"
OPERATOR = "__system"
"""The account with which members log in to each other. Its password is the content of the key file."""
CLIENT = "client"
ACCOUNT_DATABASES = {OPERATOR: "local", CLIENT: DATABASE}
OPERATOR_S = 60
"""How long one step of the setup may take."""
STATUS_S = 1
READ_REPLICA_S = 2
VOTERS_MAX = 7
HEARTBEAT_MS = 500
"""The interval between members' heartbeats."""
ELECTION_TIMEOUT_MS = 2000
"""After this silence a secondary calls an election, and a primary steps down. The default of 10 s outlasts faults."""
PARAMETERS = {
    "diagnosticDataCollectionEnabled": "false",  # it takes samples of all metrics every second
    "shutdownTimeoutMillisForSignaledShutdown": 100,  # by default, a server waits 15 s after SIGTERM
    "transactionLifetimeLimitSeconds": 5,  # an abandoned transaction blocks its keys this long; the default is 60
}

WRITE_CONCERN = sb.Option(
    name="write_concern",
    default="majority",
    help="how many members must store a write before it is acknowledged",
    choices=("majority", "1"),
)
READ_CONCERN = sb.Option(
    name="read_concern",
    default="linearizable",
    help="what reads may see; in place of linearizable, secondaries use majority and transactions snapshot",
    choices=("linearizable", "snapshot", "majority", "local"),
)
CAUSAL_SESSIONS = sb.Option(
    name="causal_sessions",
    default="on",
    help="whether a read waits until its node has all that the client has written or seen",
    choices=("on", "off"),
)
SECONDARY_LAGS = "a secondary serves reads from its local state, which may lag"
# The manual has the guarantees of sessions in "Causal Consistency and Read and Write Concerns".
GUARANTEES = sb.GuaranteeTable(
    {  # the safest value of each option comes first
        "write_concern": WRITE_CONCERN.choices,
        "read_concern": READ_CONCERN.choices,
        "causal_sessions": CAUSAL_SESSIONS.choices,
        "read": ("primary", "auto", "replica"),
    },
    sb.AllowedViolation(
        guarantees="durability linearizability read-your-writes transactions",
        reason="a primary acknowledges writes that only it has, and rolls them back if it is replaced",
        write_concern=["1"],
    ),
    sb.AllowedViolation(
        guarantees="linearizability read-your-writes monotonic-reads",
        reason="a read may show writes that are rolled back later, or come from a deposed primary",
        read_concern=["local"],
    ),
    sb.AllowedViolation(
        guarantees="linearizability",
        reason="a deposed primary serves reads until it steps down",
        read_concern=["snapshot", "majority"],
    ),
    sb.AllowedViolation(guarantees="linearizability", reason=SECONDARY_LAGS, read=["replica"]),
    sb.AllowedViolation(
        guarantees="read-your-writes monotonic-reads",
        reason=SECONDARY_LAGS,
        causal_sessions=["off"],
        read=["auto", "replica"],
    ),
    sb.AllowedViolation(
        guarantees="read-your-writes monotonic-reads",
        reason="a client may reach a deposed primary",
        causal_sessions=["off"],
        read_concern=["snapshot", "majority"],
    ),
    sb.AllowedViolation(
        guarantees="transactions",
        reason="only read concern snapshot gives a transaction a single snapshot",
        read_concern=["majority", "local"],
    ),
    isolation="snapshot-isolation",
    workloads=("register", "session", "txn"),
)


class Drivers:
    """The driver's connection pools for one account, one for each node.

    Clients share them, as the threads of an application do. Each pool has threads that watch its node.
    """

    def __init__(self, account: str) -> None:
        self._account = account
        self._pools: dict[tuple[str, int], MongoClient[Any]] = {}
        self._lock = threading.Lock()

    def get(self, node: sb.Node) -> MongoClient[Any]:
        """Return the pool for `node`, and open it if necessary."""
        key = (node.host, node.ports["client"])
        with self._lock:
            if key not in self._pools:
                self._pools[key] = open_pool(node, self._account)
            return self._pools[key]

    def discard(self, pool: MongoClient[Any]) -> None:
        """Close one pool. A later call of `get` opens a new one."""
        with self._lock:
            self._pools = {key: other for key, other in self._pools.items() if other is not pool}
        with pymongo.timeout(STATUS_S):  # it tries to end its sessions, also on a node that is down
            pool.close()

    def close(self) -> None:
        """Close all pools."""
        with self._lock:
            pools = list(self._pools.values())
        for pool in pools:
            self.discard(pool)


def open_pool(node: sb.Node, account: str) -> MongoClient[Any]:
    """Return a pool that talks only to `node`, logs in as `account`, and retries nothing."""
    login: dict[str, Any] = dict(node.members.login)
    if node.members.password:  # a cluster that somebody else has started has none
        login = {
            "username": account,
            "password": node.members.password,
            "authSource": ACCOUNT_DATABASES[account],
            "authMechanism": "SCRAM-SHA-256",
        }
    return MongoClient(
        host=node.host,
        port=node.ports["client"],
        directConnection=True,
        retryReads=False,
        retryWrites=False,
        heartbeatFrequencyMS=1000,  # how soon it finds a node that has returned; the server allows no less
        minPoolSize=1,  # logs in ahead of time, which can take longer than a status request may
        connectTimeoutMS=ELECTION_TIMEOUT_MS,  # after this silence, clients no longer consider a node the primary
        **login,
    )


class Mongodb(sb.KeyValue):
    """A replica set with one member on each node."""

    name = "mongodb"
    summary = "a document store whose replica set elects a primary"
    version = "8.3.7"
    image = "mongo:{version}"
    data = "/data/db"
    versions = {"8.3.7": sb.conda("mongodb=8.3.7", "bin/mongod", "lib/*.so*")}
    # The feature compatibility version stays the old one, as in the manual until every member is replaced.
    upgrades = sb.Upgrades(
        reach="same-major", jumps={"6.0": "7.0", "7.0": "8.0"}, version_command=("mongod", "--version")
    )
    executables = ["mongod"]

    ports = {"client": 27017}
    lifecycle = sb.Lifecycle(
        start_s=120,
        elect_s=6,
        recover_s=30,
        are_estimates=True,
        crash_log=r'"s":"F"',  # the severity "fatal"
    )
    events = {
        "up": '"Waiting for connections"',
        "elected": r'"Election succeeded, assuming primary role","attr":\{"term":(?P<generation>\d+)',
        "deposed": '"oldState":"PRIMARY"',
        "dropped": '"Rollback complete"',
    }
    saved_directories = ("rollback",)

    options: tuple[sb.Option, ...] = (WRITE_CONCERN, READ_CONCERN, CAUSAL_SESSIONS, READ_OPTION)
    applies_in_order = True
    guarantees = GUARANTEES
    operations = sb.KeyValue.operations | {"txn", "delete", sb.LARGE_VALUE}
    hunt_options = {option.name: option.choices for option in options}
    has_versions = False
    only_leader_answers = True

    def __init__(self) -> None:
        self._admin_pools = Drivers(OPERATOR)
        self._client_pools = Drivers(CLIENT)

    def check_plan(self, plan: Plan) -> None:
        if plan.nodes > VOTERS_MAX:
            raise PlanError(f"A replica set has at most {VOTERS_MAX} voting members, not {plan.nodes}: lower --nodes.")

    def release_recipe(self, version: str) -> sb.Recipe | None:
        return sb.conda(f"mongodb={version}", "bin/mongod", "lib/*.so*")

    def start(self, node: sb.Node, cluster: sb.Members, options: Mapping[str, Any]) -> sb.Start:
        """Start a member. An empty member copies the others' data, once they have found it."""
        key_file = f"{node.data}/key"
        command = [
            "mongod",
            f"--replSet={REPLICA_SET}",
            f"--bind_ip={node.host}",
            f"--port={node.ports['client']}",
            f"--dbpath={node.data}",
            f"--keyFile={key_file}",  # with it, the server requires authentication
            "--nounixsocket",  # all servers of a machine would put theirs in /tmp
            "--quiet",  # no log lines about each connection
            # These three keep a server small, so that a machine can run several.
            "--wiredTigerCacheSizeGB=0.25",
            "--wiredTigerEngineConfigString=log=(file_max=10MB)",
            "--oplogSize=64",
        ]
        command += [f"--setParameter={name}={value}" for name, value in PARAMETERS.items()]
        return sb.Start(
            command=command,
            files={"key": cluster.password},
            # The server rejects a key that others can read. Only changes in the data directory outlast this command.
            before=[["install", "-m", "600", f"{node.files}/key", key_file]],
        )

    def form(self, cluster: sb.Members, options: Mapping[str, Any]) -> None:
        """Initiate the replica set on the first node, which configures the others."""
        members = []
        for number, node in enumerate(cluster.nodes):
            members.append({"_id": number, "host": f"{node.host}:{node.ports['client']}"})
        configuration = {
            "_id": REPLICA_SET,
            "members": members,
            "settings": {"electionTimeoutMillis": ELECTION_TIMEOUT_MS, "heartbeatIntervalMillis": HEARTBEAT_MS},
        }
        with pymongo.timeout(OPERATOR_S):
            self._admin_pools.get(cluster.nodes[0]).admin.command("replSetInitiate", configuration)

    def prepare(self, cluster: sb.Members, options: Mapping[str, Any]) -> None:
        """Create the clients' account and their collection on every node, and log in."""
        all_members = {"w": len(cluster.nodes)}
        with pymongo.timeout(OPERATOR_S):
            database = self._wait_for_primary(cluster)[DATABASE]
            database.command("create", COLLECTION, writeConcern=all_members)
            if cluster.password:
                database.command(
                    "createUser", CLIENT, pwd=cluster.password, roles=["readWrite"], writeConcern=all_members
                )
            for node in cluster.nodes:
                self._client_pools.get(node).admin.command("ping")

    def status(self, node: sb.Node) -> sb.Status:
        pool = self._admin_pools.get(node)
        with pymongo.timeout(STATUS_S):
            replica_set = pool.admin.command("replSetGetStatus")
            # A primary that has won its election catches up before it accepts writes.
            is_primary = pool.admin.command("hello")["isWritablePrimary"]
            version = pool.server_info()["version"]
        reasons = []
        for member in replica_set["members"]:
            if member["stateStr"] not in ("PRIMARY", "SECONDARY"):
                reasons.append(f"it sees {member['name']} as {member['stateStr']}")
        return sb.Status(
            is_leader=is_primary, term=replica_set["term"], not_ready_reason=", ".join(reasons), version=version
        )

    def client(self, cluster: Cluster, home: str, options: Mapping[str, Any], seed: int) -> KeyValueClient:
        """Give each client a session, which goes with it from node to node."""
        return super().client(cluster, home, {**options, "session": MongodbSession()}, seed)

    def connect(self, node: sb.Node, options: Mapping[str, Any], timeout_s: float) -> MongodbStore:
        """Behind a proxy, each client has its own pools.

        After one broken connection, the driver stops a whole pool until it has heard from the node again. With shared
        pools, no operation would succeed during a fault between clients and servers.
        """
        servers = self.find_servers(node.members)
        for server in servers.nodes:
            self._client_pools.get(server)  # it begins to watch its node
        home = servers[node.name]
        is_proxied = (home.host, home.ports["client"]) != (node.host, node.ports["client"])
        own_pools = Drivers(CLIENT) if is_proxied else None
        return MongodbStore(self._client_pools, own_pools, servers, node, options, timeout_s)

    def find_servers(self, members: sb.Members) -> sb.Members:
        """Return the members at their own addresses, if these are a proxy's."""
        return members.behind or members

    def read_replica(self, node: sb.Node, keys: Sequence[str], options: Mapping[str, Any]) -> dict[str, str]:
        documents = self._client_pools.get(node)[DATABASE][COLLECTION]
        with pymongo.timeout(READ_REPLICA_S):
            return read_texts(documents, keys)

    async def close_clients(self) -> None:
        await asyncio.to_thread(self._client_pools.close)
        await asyncio.to_thread(self._admin_pools.close)

    def _wait_for_primary(self, cluster: sb.Members) -> MongoClient[Any]:
        """Return the operator's pool for the node that accepts writes. The caller sets a time limit."""
        while True:
            for node in cluster.nodes:
                pool = self._admin_pools.get(node)
                if pool.admin.command("hello")["isWritablePrimary"]:
                    return pool


SYSTEM = Mongodb()
