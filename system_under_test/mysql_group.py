"""MySQL with Group Replication (https://dev.mysql.com/doc/refman/8.4/en/group-replication.html), and one primary.

    splitbrain run mysql-group --nemesis partition --target leader

A commit waits until a majority has agreed on its place in the log. The group expels a member that is silent for five
seconds, and elects another primary if necessary. An isolated primary commits nothing, but still serves reads.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from contextlib import suppress
from typing import Any

import pymysql

from splitbrain.base.errors import PlanError, SetupError
from splitbrain.harness import products as sb
from splitbrain.harness.products.sql import READ_OPTION
from splitbrain.interfaces.protocols import Cluster
from splitbrain.plan import Plan
from splitbrain.system_under_test import mysql_family as family

GROUP_NAME = "5b117b2a-0000-4000-8000-000000000001"
"""Any UUID will do. It is not a secret: members log in to each other."""
MEMBERS_MAX = 9
SELF_HEALING_S = 25
"""How long the group gets after the last fault to readmit its members automatically."""
JOIN_S = 90
"""How long START GROUP_REPLICATION may take. It times out after a minute."""
MEMBERS = (
    "SELECT member_id = @@server_uuid AS is_self, member_state AS state, member_role AS role, view_id"
    " FROM performance_schema.replication_group_members"
    " LEFT JOIN performance_schema.replication_group_member_stats USING (member_id)"
)
RECEIVED = (
    "SELECT CONCAT_WS(',', @@global.gtid_executed, MAX(received_transaction_set)) AS commits"
    " FROM performance_schema.replication_connection_status WHERE channel_name = 'group_replication_applier'"
)
"""All commits that a member has: those that it has applied, and those that wait in its relay log."""

CONSISTENCY = sb.Option(
    name="consistency",
    default="before-on-primary-failover",  # as in the server itself
    help="what a transaction waits for (group_replication_consistency)",
    choices=("before-and-after", "before", "after", "before-on-primary-failover", "eventual"),
)
GUARANTEES = sb.GuaranteeTable(
    {  # the safest value of each option comes first
        "consistency": ("before", "before-and-after", "after", "before-on-primary-failover", "eventual"),
        "read": ("primary", "auto", "replica"),
        "isolation": ("serializable", "repeatable-read", "read-committed"),
    },
    sb.AllowedViolation(
        guarantees="linearizability transactions read-your-writes monotonic-reads",
        reason="a member serves reads from its local state, which may lag",
        consistency=["before-on-primary-failover", "eventual"],
        read=["replica"],
    ),
    sb.AllowedViolation(
        guarantees="read-your-writes monotonic-reads",
        reason="a member serves reads from its local state, which may lag",
        consistency=["before-on-primary-failover", "eventual"],
        read=["auto"],
    ),
    sb.AllowedViolation(
        guarantees="linearizability transactions read-your-writes monotonic-reads",
        reason="an expelled member still serves reads",
        consistency=["after", "before-on-primary-failover", "eventual"],
    ),
    family.MIXED_SNAPSHOTS,
    isolation=family.ISOLATION_LEVELS,
    workloads=("register", "session", "txn"),
)


def format_address(node: sb.Node) -> str:
    """Format where clients and other members reach a node."""
    return f"{node.host}:{node.ports['client']}"


async def run_as_admin(node: sb.Node, *statements: str) -> list[dict[str, Any]]:
    """Run statements as the operator, and return their rows. A server that is starting gets time for that."""
    async with asyncio.timeout(JOIN_S):
        while True:
            with suppress(pymysql.OperationalError):
                await asyncio.to_thread(family.run_statements, node, "DO 0")  # a statement that does nothing
                break
            await asyncio.sleep(family.POLL_S)
    return await asyncio.to_thread(family.run_statements, node, *statements, timeout_s=JOIN_S)


async def bootstrap_group(bootstrap_node: sb.Node, cluster: sb.Members) -> None:
    """Bootstrap the group on one node, and let the others join, one by one. None of them may be in a group."""
    bootstrap = "SET GLOBAL group_replication_bootstrap_group"
    await run_as_admin(bootstrap_node, f"{bootstrap} = ON", "START GROUP_REPLICATION", f"{bootstrap} = OFF")
    for node in cluster.nodes:
        if node is not bootstrap_node:
            await run_as_admin(node, "START GROUP_REPLICATION")


async def find_most_advanced(cluster: sb.Members) -> sb.Node:
    """Return the node that has every other node's commits. None of them may be in a group."""
    best = cluster.nodes[0]
    best_commits = ""
    for node in cluster.nodes:
        [received] = await run_as_admin(node, RECEIVED)
        commits = received["commits"]
        [comparison] = await run_as_admin(node, f"SELECT GTID_SUBSET('{commits}', '{best_commits}') AS is_behind")
        if not comparison["is_behind"]:
            best = node
            best_commits = commits
    return best


class MysqlGroup(family.MysqlClients):
    """A group with one member on each node."""

    name = "mysql-group"
    summary = "MySQL with Group Replication, which elects its primary"
    version = "8.4.2"
    image = "mysql:{version}"
    versions = family.MYSQL_VERSIONS
    oldest_version = family.MYSQL_OLDEST
    upgrades = family.MYSQL_UPGRADES
    executables = ["mysqld"]

    ports = {"client": 3306}
    lifecycle = sb.Lifecycle(
        start_s=300, elect_s=10, recover_s=180, are_estimates=True, may_lose_majority=False, crash_log=family.CRASH_LOG
    )
    # Once a majority has left, the group serves nothing until an operator intervenes. So faults target one node, and
    # are rare.
    defaults = {"target": "leader", "interval_s": 20.0, "duration_s": 12.0, "time_limit_s": 90.0}
    events = {
        "up": "ready for connections",
        "elected": "This server is working as primary member",
        "deposed": "Member was expelled from the group",
    }

    options = (READ_OPTION, family.ISOLATION, CONSISTENCY)
    hunt_options = {**sb.Sql.hunt_options, "consistency": CONSISTENCY.choices}
    guarantees = GUARANTEES

    def __init__(self) -> None:
        self._staying_out: set[str] = set()  # the nodes that must not join a group at their next start

    def check_plan(self, plan: Plan) -> None:
        if plan.nodes > MEMBERS_MAX:
            raise PlanError(f"A group has at most {MEMBERS_MAX} members, not {plan.nodes}: lower --nodes.")

    def start(self, node: sb.Node, cluster: sb.Members, options: Mapping[str, Any]) -> sb.Start:
        """Start read-only. A member that returns rejoins the group automatically; a new one waits for the operator."""
        joins = node.has_data and cluster.formed and node.name not in self._staying_out
        self._staying_out.discard(node.name)
        group = {
            "group_name": GROUP_NAME,
            # Members then talk through the client port, and log in. The default, XCom, accepts anyone who can reach it.
            "communication_stack": "MYSQL",
            "local_address": format_address(node),
            "group_seeds": ",".join(format_address(member) for member in cluster.nodes),
            "recovery_get_public_key": "ON",  # to encrypt the password, since there is no TLS
            "recovery_reconnect_interval": 1,  # seconds until a member that catches up tries again; the default is 60
            "start_on_boot": "ON" if joins else "OFF",
            "member_expel_timeout": 0,  # seconds after the five of suspicion; the default of 5 outlasts most faults
            "exit_state_action": "READ_ONLY",  # the default blocks clients until an operator intervenes
            "message_cache_size": "128M",  # the least that is allowed
        }
        settings = {
            **family.MYSQL_SETTINGS,
            "server_id": cluster.nodes.index(node) + 1,
            "report_host": node.host,
            # By default the logs are named after the host, whose name may change with a restart.
            "log_bin": "binlog",
            "relay_log": "relay",
            "performance_schema": "ON",  # the only place where a member reports on its group
            "plugin_load": "group_replication.so",
            # "loose": MySQL has not loaded the plugin yet when it creates the data directory.
            **{f"loose_group_replication_{name}": value for name, value in group.items()},
        }
        statements = [
            family.UNREPLICATED,  # a member with commits of its own may not join
            *family.create_accounts(cluster.password),
            f"CHANGE REPLICATION SOURCE TO SOURCE_USER = 'operator', SOURCE_PASSWORD = '{cluster.password}'"
            " FOR CHANNEL 'group_replication_recovery'",
        ]
        before = []
        arguments = ["--read-only"]
        if not node.has_data:
            before.append(family.format_command(node, *family.MYSQL_INSTALL))
            arguments.append(f"--init-file={node.files}/start.sql")
        return sb.Start(
            command=family.format_command(node, "mysqld", *arguments),
            files=family.format_files(node, settings, statements),
            before=before,
            user="mysql",  # the server refuses to run as root
        )

    async def form(self, cluster: sb.Members, options: Mapping[str, Any]) -> None:
        await bootstrap_group(cluster.nodes[0], cluster)

    def status(self, node: sb.Node) -> sb.Status:
        """Report the number of the member's view as its term. A node outside the majority has term 0."""
        server, *members = family.run_statements(node, "SELECT @@read_only AS read_only, @@version AS version", MEMBERS)
        version = family.drop_version_suffix(server["version"])
        own = next((member for member in members if member["is_self"]), None)
        if own is None or own["state"] not in ("ONLINE", "RECOVERING"):
            return sb.Status(is_leader=False, not_ready_reason="it is in no group", version=version)

        is_primary = own["role"] == "PRIMARY" and not server["read_only"]
        reachable = [member for member in members if member["state"] != "UNREACHABLE"]
        if 2 * len(reachable) <= len(members):
            return sb.Status(
                is_leader=is_primary, not_ready_reason="it reaches no majority of its group", version=version
            )

        online = [member for member in members if member["state"] == "ONLINE"]
        not_ready_reason = ""
        if len(online) < len(node.members.nodes):
            not_ready_reason = f"it sees only {len(online)} of the members online"
        _, _, view_number = (own["view_id"] or "").rpartition(":")  # such as "17982674581234567:3"
        return sb.Status(
            is_leader=is_primary, term=int(view_number or 1), not_ready_reason=not_ready_reason, version=version
        )

    def open(
        self, node: sb.Node, options: Mapping[str, Any], timeout_s: float, writable: bool
    ) -> family.MysqlConnection:
        connection = super().open(node, options, timeout_s, writable)
        level = options["consistency"].replace("-", "_")
        try:
            connection.execute("SET group_replication_consistency = %s", [level])
        except family.StatementError:
            connection.close()
            raise
        return connection

    async def wait_ready(self, cluster: Cluster, options: Mapping[str, Any], timeout_s: float) -> None:
        """Wait as usual, but step in as an operator if the group does not recover on its own after the faults."""
        members = self.members_of(cluster)
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + timeout_s
        # Each iteration lets the group recover on its own, as long as there would still be time for a repair
        # afterwards.
        while members.formed and deadline_s - loop.time() > 2 * SELF_HEALING_S:
            with suppress(SetupError):
                await super().wait_ready(cluster, options, timeout_s=SELF_HEALING_S)
                return
            await self.check_servers(cluster)
            with suppress(
                pymysql.Error, TimeoutError
            ):  # the next iteration retries, or the wait reports what is missing
                async with asyncio.timeout_at(deadline_s):
                    await self.repair(members)
        remaining_s = round(deadline_s - loop.time())
        await super().wait_ready(cluster, options, timeout_s=max(remaining_s, 1))

    async def repair(self, cluster: sb.Members) -> None:
        """Bring back the nodes that are outside the group. If no majority is left, bootstrap the group again.

        Nodes are restarted, because STOP GROUP_REPLICATION hangs in a minority, and is rejected during a join.
        """
        statuses = await self.statuses(cluster)
        outside = [node for node in cluster.nodes if statuses[node.name].term == 0]
        self._staying_out.update(node.name for node in outside)
        await asyncio.gather(*(node.restart() for node in outside))
        if len(outside) == len(cluster.nodes):
            bootstrap_node = await find_most_advanced(cluster)
            await bootstrap_group(bootstrap_node, cluster)
            return
        for node in outside:
            await run_as_admin(node, "START GROUP_REPLICATION")


SYSTEM = MysqlGroup()
