"""MariaDB Galera Cluster (https://galeracluster.com): every node accepts writes, and all certify them in one order.

    splitbrain run galera --workload txn --nemesis none

Only the nodes of the primary component serve, which needs a majority. Galera has no leader, so `--target leader` means
the first member of that component. A node starts as its service unit would start it: it recovers the position of its
last commit first, and it is restarted if it exits.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Any, NamedTuple

from splitbrain.base.errors import RemoteError, SetupError
from splitbrain.harness import products as sb
from splitbrain.harness.products.sql import SqlStore
from splitbrain.interfaces.protocols import Cluster
from splitbrain.system_under_test import mysql_family as family

PROVIDER = "/usr/lib/galera/libgalera_smm.so"
PROVIDER_OPTIONS = {
    "gcache.size": "16M",  # recent writes, for nodes that return; the default of 128 MiB is slow to create
    # Times are in ISO 8601: PT2S is two seconds.
    "evs.keepalive_period": "PT0.5S",
    "evs.suspect_timeout": "PT2S",  # the others drop a silent node; the default of 5 s outlasts most faults
    "evs.inactive_timeout": "PT6S",  # they do so even if they do not all agree; three times the above, as by default
    "gmcast.time_wait": "PT1S",  # until a node that was dropped may connect again
    "pc.wait_prim_timeout": "PT120S",  # a starting node that finds no primary component exits after this time
}
SELF_HEALING_S = 15
"""How long the nodes get after the last fault to restore the primary component without intervention."""
RECOVERY_S = 60
"""How long InnoDB may take to recover after a kill."""
SAVED_STATE = "db/grastate.dat"
"""Galera's file with the id of the cluster. It has the last commit only after a clean shutdown."""
BOOTSTRAP_MARKER = "bootstrap"
"""A marker file in the data directory: at its next start, the node bootstraps a new primary component."""

SYNC_WAIT = sb.Option(
    name="sync_wait",
    default="off",
    help="whether a node catches up before each statement",
    choices=("on", "off"),
)
ROUTE = sb.Option(
    name="route",
    default="own",
    help="whether each client uses its own node, or all use the first",
    choices=("own", "first"),
)
GUARANTEES = sb.GuaranteeTable(
    {  # the safest value of each option comes first
        "route": ("first", "own"),
        "sync_wait": ("on", "off"),
        "isolation": ("serializable", "repeatable-read", "read-committed"),
    },
    sb.stale_reads(route=["own"], sync_wait=["off"]),
    family.MIXED_SNAPSHOTS,
    sb.AllowedViolation(
        guarantees="transactions",
        reason="nodes certify only what a transaction wrote, not what it read",
        route=["own"],
    ),
    sb.AllowedViolation(
        guarantees="transactions",
        reason="locks do not reach other nodes",
        anomalies="lost-update conflicting-updates",
        route=["own"],
    ),
    isolation=family.ISOLATION_LEVELS,
    workloads=("register", "session", "txn"),
)


class Position(NamedTuple):
    """The last commit that a node has: the id of its cluster, and the number of the commit."""

    cluster_id: str
    commit: int


NO_POSITION = Position(cluster_id="00000000-0000-0000-0000-000000000000", commit=-1)
"""A node with this position gets a full copy of another node's data."""


def format_address(node: sb.Node, port: str) -> str:
    """Format the named port of a node as "host:number"."""
    return f"{node.host}:{node.ports[port]}"


def choose_settings(node: sb.Node, cluster: sb.Members) -> dict[str, Any]:
    """Return the settings that make a server a member of the cluster."""
    provider_options = {
        **PROVIDER_OPTIONS,
        "gmcast.listen_addr": f"tcp://{format_address(node, 'peer')}",
        "ist.recv_addr": format_address(node, "catch-up"),
    }
    provider_text = ";".join(f"{name}={value}" for name, value in provider_options.items())
    peers = ",".join(format_address(peer, "peer") for peer in cluster.nodes)
    return {
        # Galera requires these two: it replicates rows, and applies them in parallel.
        "binlog_format": "ROW",
        "innodb_autoinc_lock_mode": 2,
        "innodb_log_file_size": "16M",  # the default of 96 MiB is slow to create and to copy
        "wsrep_on": "ON",
        "wsrep_provider": PROVIDER,
        "wsrep_provider_options": f'"{provider_text}"',
        "wsrep_cluster_address": f"gcomm://{peers}",
        "wsrep_cluster_name": cluster.password,  # anyone who knows the name can join, and then run any statement
        "wsrep_node_name": node.name,
        "wsrep_node_address": format_address(node, "peer"),
        "wsrep_sst_method": "rsync",  # the state snapshot transfer (SST) method; the other methods need an account
        "wsrep_sst_receive_address": format_address(node, "copy"),
    }


async def read_file(node: sb.Node, name: str) -> str | None:
    """Return the text of a file in the node's data directory; None if there is no such file."""
    try:
        return await node.run("cat", f"{node.data}/{name}", timeout_s=family.OPERATOR_S)
    except RemoteError as error:
        if error.status is None:  # a timeout says nothing about the file
            raise
        return None


async def recover_position(node: sb.Node, saved_state: str | None) -> Position:
    """Find the last commit of a node whose server is down. After a kill, only InnoDB's recovery knows it.

    Args:
        saved_state: The text of the node's `SAVED_STATE`, if it has that file.
    """
    if saved_state is None or NO_POSITION.cluster_id in saved_state:  # the data is missing, or half copied
        return NO_POSITION
    try:
        log = await node.run(*family.format_command(node, "mariadbd", "--wsrep-recover"), timeout_s=RECOVERY_S)
    except RemoteError as error:
        if error.status is None:
            raise
        return NO_POSITION  # the data is damaged
    recovered = re.search(r"Recovered position: ([0-9a-f-]+):(-?\d+)", log)
    if recovered is None:
        return NO_POSITION
    return Position(cluster_id=recovered[1], commit=int(recovered[2]))


async def bootstrap(cluster: sb.Members) -> None:
    """Follow Galera's recovery procedure: stop all servers, and bootstrap the cluster on the most advanced node."""

    async def stop(node: sb.Node) -> int:
        """Stop a node, and return the number of its last commit."""
        await node.kill()
        # With this file, the node could restore the old primary component beside the new one.
        await node.run("rm", "-f", f"{node.data}/db/gvwstate.dat", timeout_s=family.OPERATOR_S)
        saved_state = await read_file(node, SAVED_STATE)
        position = await recover_position(node, saved_state)
        return position.commit

    commits = await asyncio.gather(*(stop(node) for node in cluster.nodes))
    bootstrap_node = cluster.nodes[commits.index(max(commits))]
    await bootstrap_node.run("touch", f"{bootstrap_node.data}/{BOOTSTRAP_MARKER}", timeout_s=family.OPERATOR_S)
    await bootstrap_node.start()
    await asyncio.gather(*(node.start() for node in cluster.nodes if node is not bootstrap_node))


class Galera(family.MysqlClients):
    """MariaDB with the Galera library on every node."""

    name = "galera"
    summary = "a multi-primary MariaDB cluster"
    version = "10.11"
    image = "mariadb:{version}"
    upgrades = sb.Upgrades(reach="same-minor", lacks="mariadb-upgrade", version_command=("mariadbd", "--version"))
    versions = family.MARIADB_VERSIONS
    executables = ["mariadbd", "mariadb-install-db", "rsync", PROVIDER]

    # A node that returns receives the writes that it missed on "catch-up" (IST), or all data on "copy" (SST).
    ports = {"client": 3306, "peer": 4567, "catch-up": 4568, "copy": 4444}
    internal_ports = ("peer", "catch-up", "copy")
    lifecycle = sb.Lifecycle(
        start_s=180, elect_s=10, recover_s=120, are_estimates=True, may_lose_majority=False, crash_log=family.CRASH_LOG
    )
    # Once a majority has died, nothing serves until all nodes are back. Frequent faults would never allow that.
    defaults = {"target": "one", "interval_s": 7.0}
    events = {
        "up": "Synchronized with group",
        "non-primary": "Received NON-PRIMARY",
    }

    options = (family.ISOLATION, SYNC_WAIT, ROUTE)
    hunt_options = {
        "isolation": sb.Sql.hunt_options["isolation"],
        "sync_wait": SYNC_WAIT.choices,
        "route": ("first", "own"),
    }
    guarantees = GUARANTEES

    async def start(self, node: sb.Node, cluster: sb.Members, options: Mapping[str, Any]) -> sb.Start:
        """Start a server. The first node bootstraps a new cluster, and the others copy its data."""
        first = cluster.nodes[0]
        before = [["mkdir", "-p", f"{node.data}/db"]]
        position = NO_POSITION
        is_bootstrap_node = False
        if node.has_data:
            saved_state = await read_file(node, SAVED_STATE)
            position = await recover_position(node, saved_state)
            is_bootstrap_node = await read_file(node, BOOTSTRAP_MARKER) is not None
            if is_bootstrap_node:
                before.append(["rm", f"{node.data}/{BOOTSTRAP_MARKER}"])
            if is_bootstrap_node and saved_state is not None:
                # Galera lets only the node that left last bootstrap a cluster. `bootstrap` has compared their commits.
                allow = "s/^safe_to_bootstrap: 0/safe_to_bootstrap: 1/"
                before.append(["sed", "-i", allow, f"{node.data}/{SAVED_STATE}"])
        elif not cluster.formed and node is first:
            is_bootstrap_node = True
            before.append(family.format_command(node, *family.MARIADB_INSTALL))
        elif not cluster.formed:
            await self.wait_for_primary(
                [first]
            )  # nodes that meet before the bootstrap node is up are slow to merge with it

        arguments = [
            f"--init-file={node.files}/start.sql",
            f"--wsrep-start-position={position.cluster_id}:{position.commit}",
        ]
        if is_bootstrap_node:
            arguments.append("--wsrep-new-cluster")
        # Each node creates its own accounts, without replicating them.
        statements = ["SET wsrep_on = OFF", *family.create_accounts(cluster.password)]
        return sb.Start(
            command=family.format_command(node, "mariadbd", *arguments),
            files=family.format_files(node, choose_settings(node, cluster), statements),
            before=before,
            user="mysql",  # the server refuses to run as root
            working_directory=node.data,
            restarts=True,  # a server exits on purpose when a state transfer is interrupted
        )

    def status(self, node: sb.Node) -> sb.Status:
        rows = family.run_statements(node, "SHOW STATUS LIKE 'wsrep%'", "SHOW VARIABLES LIKE 'version'")
        state = {}
        for row in rows:
            name = row["Variable_name"].removeprefix("wsrep_")
            state[name] = row["Value"]
        version = family.drop_version_suffix(state["version"])
        if state["cluster_status"] != "Primary":
            return sb.Status(is_leader=False, not_ready_reason="it is outside the primary component", version=version)

        not_ready_reason = ""
        if state["local_state_comment"] != "Synced":
            not_ready_reason = f"its state is {state['local_state_comment']}"
        elif int(state["cluster_size"]) < len(node.members.nodes):
            not_ready_reason = "not every node has joined it"
        return sb.Status(
            is_leader=state["local_index"] == "0",
            term=int(state["cluster_conf_id"]),  # grows with every change of the component's members
            not_ready_reason=not_ready_reason,
            version=version,
        )

    def connect(self, node: sb.Node, options: Mapping[str, Any], timeout_s: float) -> SqlStore:
        """Connect so that reads go where writes go: there are no replicas."""
        return super().connect(node, {**options, "read": "primary"}, timeout_s)

    def read_replica(self, node: sb.Node, keys: Sequence[str], options: Mapping[str, Any]) -> dict[str, str]:
        """Read at this node, wherever clients are routed."""
        return super().read_replica(node, keys, {**options, "route": "own"})

    def open(
        self, node: sb.Node, options: Mapping[str, Any], timeout_s: float, writable: bool
    ) -> family.MysqlConnection:
        server = node if options["route"] == "own" else node.members.nodes[0]
        connection = family.MysqlConnection(server, timeout_s)
        if options["sync_wait"] == "on":
            connection.execute("SET wsrep_sync_wait = 7")  # a bit each for reads, updates and inserts
        return connection

    async def wait_ready(self, cluster: Cluster, options: Mapping[str, Any], timeout_s: float) -> None:
        """Wait as usual, but bootstrap the cluster again if the faults have left it without a primary component."""
        members = self.members_of(cluster)
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + timeout_s
        # Each iteration lets the cluster recover on its own, as long as there would still be time for a bootstrap
        # afterwards.
        while members.formed and deadline_s - loop.time() > 2 * SELF_HEALING_S:
            with suppress(SetupError):
                await super().wait_ready(cluster, options, timeout_s=SELF_HEALING_S)
                return
            await self.check_servers(cluster)
            if not await self.has_primary_component(members):
                await bootstrap(members)
                break
        await super().wait_ready(cluster, options, timeout_s=round(deadline_s - loop.time()))

    async def has_primary_component(self, members: sb.Members) -> bool:
        """Whether any node is in a primary component. Only such nodes report a term."""
        statuses = await self.statuses(members)
        return any(status.term > 0 for status in statuses.values())


SYSTEM = Galera()
