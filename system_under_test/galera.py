"""MariaDB Galera Cluster (https://galeracluster.com): every node takes writes, and all certify them in one order.

    splitbrain run --system galera --workload txn --nemesis none

Only the nodes of the primary component serve, which needs a majority. Galera has no leader, so `--target leader` means
the first member of that component. galera.sh runs the server of a node.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

from splitbrain.harness import products as sb
from splitbrain.harness.base.errors import SetupError
from splitbrain.harness.interfaces.protocols import Cluster
from splitbrain.harness.products.sql import SqlStore
from splitbrain.system_under_test import mysql_family as family

SCRIPT = Path(__file__).with_suffix(".sh")
PROVIDER_OPTIONS = (
    "gcache.size=16M",
    "evs.keepalive_period=PT0.5S",
    "evs.suspect_timeout=PT2S",  # the default of 5 s outlasts most faults
    "evs.inactive_timeout=PT6S",
    "gmcast.time_wait=PT1S",
    "pc.wait_prim_timeout=PT120S",
)
SELF_HEALING_S = 15
"""How long the nodes get after the last fault to restore the primary component by themselves."""
PROMISES = sb.PromiseTable(
    {
        "route": ("first", "own"),
        "sync_wait": ("on", "off"),
        "isolation": ("serializable", "repeatable-read", "read-committed"),
    },
    sb.stale_reads(route=["own"], sync_wait=["off"]),
    family.WEAK_ISOLATION,
    sb.Break("transactions", "nodes certify only what a transaction wrote, not what it read", route=["own"]),
    workloads=("register", "session", "txn"),
)


class Galera(family.MysqlClients):
    summary = "MariaDB in a cluster where every node takes writes"
    name, version, image, versions = "galera", "10.11", "mariadb:{version}", family.MARIADB_VERSIONS
    promises = PROMISES
    ports, patience = {"client": 3306, "peer": 4567}, sb.Patience(start_s=180, elect_s=10, recover_s=120)
    # Once a majority has died, nothing serves until all nodes are back. Frequent faults would never allow that.
    defaults = {"target": "one", "interval_s": 7.0}
    events = {"up": "Synchronized with group", "non-primary": "Received NON-PRIMARY"}
    options = (
        family.ISOLATION,
        sb.Option("sync_wait", "off", "whether a node catches up before each statement", ("on", "off")),
        sb.Option("route", "own", "whether each client uses its own node, or all use the first", ("own", "first")),
    )

    async def start(self, node: sb.Node, cluster: sb.Members, options: Mapping[str, Any]) -> sb.Start:
        """The first node founds the cluster, and the others copy its data."""
        settings = {
            "binlog_format": "ROW",
            "innodb_autoinc_lock_mode": 2,
            "innodb_log_file_size": "16M",
            "wsrep_on": "ON",
            "wsrep_provider": "/usr/lib/galera/libgalera_smm.so",
            "wsrep_provider_options": f'"{";".join(PROVIDER_OPTIONS)}"',
            "wsrep_cluster_address": f"gcomm://{','.join(each.host for each in cluster.nodes)}",
            "wsrep_node_name": node.name,
            "wsrep_node_address": node.host,
            "wsrep_sst_method": "rsync",
        }
        before = []
        if node is cluster.nodes[0] and not cluster.formed and not node.has_data:
            before = [family.format_command(node, *family.MARIADB_INSTALL), ["touch", f"{node.data}/bootstrap"]]
        elif not cluster.formed:  # nodes that meet before the founder is up are slow to merge with it
            await self.wait_for_primary(cluster.nodes[:1])
        files = family.format_files(node, settings, ["SET wsrep_on = OFF", *family.ACCOUNTS])
        return sb.Start(call_script(node, "serve"), {**files, SCRIPT.name: SCRIPT}, before, user="mysql")

    def status(self, node: sb.Node) -> sb.Status:
        rows = family.ask(node, "SHOW STATUS LIKE 'wsrep%'", "SHOW VARIABLES LIKE 'version'")
        state = {row["Variable_name"].removeprefix("wsrep_"): row["Value"] for row in rows}
        version, missing = state["version"].split("-")[0], ""
        if state["cluster_status"] != "Primary":
            return sb.Status(leads=False, missing="it is outside the primary component", version=version)
        if state["local_state_comment"] != "Synced":
            missing = f"its state is {state['local_state_comment']}"
        elif int(state["cluster_size"]) < len(node.members.nodes):
            missing = "not every node has joined it"
        return sb.Status(state["local_index"] == "0", int(state["cluster_conf_id"]), missing, version)

    def connect(self, node: sb.Node, options: Mapping[str, Any], deadline_s: float) -> SqlStore:
        """Reads go where writes go."""
        return super().connect(node, {**options, "read": "primary"}, deadline_s)

    def open(self, node: sb.Node, options: Mapping[str, Any], deadline_s: float, writable: bool) -> family.Connection:
        connection = family.Connection(node if options["route"] == "own" else node.members.nodes[0], deadline_s)
        if options["sync_wait"] == "on":
            connection.execute("SET wsrep_sync_wait = 7")  # a bit each for reads, updates and inserts
        return connection

    async def wait_ready(self, cluster: Cluster, options: Mapping[str, Any], timeout_s: float) -> None:
        """Bootstrap the cluster again if the faults have left it without a primary component."""
        members, loop = self.members_of(cluster), asyncio.get_running_loop()
        deadline_s = loop.time() + timeout_s
        while members.formed and deadline_s - loop.time() > 2 * SELF_HEALING_S:
            with suppress(SetupError):
                return await super().wait_ready(cluster, options, SELF_HEALING_S)
            await self.check_servers(cluster)
            if not any(status.term for status in (await self.statuses(members)).values()):
                await bootstrap(members)
                break
        return await super().wait_ready(cluster, options, round(deadline_s - loop.time()))


def call_script(node: sb.Node, action: str) -> list[str]:
    """Build the command line of an action of galera.sh."""
    return ["sh", f"{node.files}/{SCRIPT.name}", action, node.data]


async def bootstrap(cluster: sb.Members) -> None:
    """Recover as Galera's manual says: stop all servers, and found the cluster again on the most advanced node."""

    async def hold(node: sb.Node) -> int:
        await node.run("touch", f"{node.data}/hold")
        await node.restart()
        position = await node.run(*call_script(node, "position"), timeout_s=60)
        return int(position.rpartition(":")[2])

    commits = await asyncio.gather(*map(hold, cluster.nodes))
    founder = cluster.nodes[commits.index(max(commits))]
    await founder.run("touch", f"{founder.data}/bootstrap")
    for node in cluster.nodes:  # with gvwstate.dat, the others could restore the old component beside the new one
        await node.run("rm", "-f", f"{node.data}/db/gvwstate.dat", f"{node.data}/hold")


SYSTEM = Galera()
