"""MySQL (https://mysql.com) and MariaDB (https://mariadb.org): one primary, and semi-synchronous replicas.

    splitbrain run mariadb --workload set --fall-back 1s --nemesis mariadb-failover

A commit waits until one replica has received it. If none responds in time, the primary silently falls back to
asynchronous replication. Neither product knows which node is the primary. So a promoted node gets a row in its table
`promotion`, which is not replicated, and a node without one starts read-only.
"""

from __future__ import annotations

import asyncio
import itertools
import re
from collections.abc import Mapping, Sequence
from typing import Any

from splitbrain.base.errors import SetupError
from splitbrain.harness import products as sb
from splitbrain.harness.products.sql import READ_OPTION
from splitbrain.system_under_test import mysql_family as family
from splitbrain.system_under_test.mysql_family import OPERATOR_S, POLL_S, UNREPLICATED, run_statements

FALL_BACK_MS = {
    "never": 2**32 - 1,  # the most that the servers accept: 49 days
    "10s": 10_000,  # the servers' default
    "1s": 1000,
}
FALL_BACK = sb.Option(
    name="fall_back",
    default="10s",
    help="when a commit stops waiting for a replica",
    choices=tuple(FALL_BACK_MS),
)
SERIAL_NUMBERS = itertools.count(1)
"""For terms and server ids. A rebuilt node needs a new id, or it would skip the commits that it made as a primary."""
CREATE_PROMOTION = "CREATE TABLE splitbrain.promotion (term int PRIMARY KEY)"
STATUS = "SELECT @@read_only AS read_only, @@version AS version, MAX(term) AS term FROM promotion"
REPLICA_LAGS = "a replica serves reads from its local state, which may lag"


def list_guarantees(failover: str) -> sb.GuaranteeTable:
    """Build the guarantee table of the product whose failover fault has this name."""
    return sb.GuaranteeTable(
        {  # the safest value of each option comes first
            "fall_back": FALL_BACK.choices,
            "read": ("primary", "auto", "replica"),
            "isolation": ("serializable", "repeatable-read", "read-committed"),
        },
        sb.AllowedViolation(guarantees="linearizability transactions", reason=REPLICA_LAGS, read=["replica"]),
        sb.AllowedViolation(
            guarantees="read-your-writes monotonic-reads", reason=REPLICA_LAGS, read=["auto", "replica"]
        ),
        family.MIXED_SNAPSHOTS,
        sb.AllowedViolation(
            guarantees="durability linearizability transactions",
            reason="if no replica responds, the primary acknowledges unreplicated commits, which a failover loses",
            faults=failover,
            fall_back=["10s", "1s"],
        ),
        sb.AllowedViolation(
            guarantees="linearizability transactions read-your-writes monotonic-reads",
            reason="the old primary serves reads until it is stopped",
            faults=failover,
        ),
        isolation=family.ISOLATION_LEVELS,
        faults=[failover],
        workloads=("register", "session", "txn"),
    )


def count_commits(position: str) -> int:
    """Count the commits up to a GTID position: 57 for MariaDB's "0-1-57", and for MySQL's "uuid:1-50,other:1-7"."""
    # In both notations, each part between commas ends with its number of commits.
    counts = re.findall(r"(\d+)(?:,|$)", position)
    return sum(int(count) for count in counts)


async def run_failover_step(node: sb.Node, *statements: str) -> list[dict[str, Any]]:
    """Run one step of a failover on a node, and return its rows."""
    # One second more, so that a statement that waits for `OPERATOR_S` itself can still respond.
    return await asyncio.to_thread(run_statements, node, *statements, timeout_s=OPERATOR_S + 1)


class SemiSynchronous(family.MysqlClients):
    """A primary with semi-synchronous replicas. The attributes hold what MySQL and MariaDB spell differently.

    Attributes:
        server: The server's program.
        install: The command that creates its data directory.
        settings: Additional server settings.
        semi_sync: The prefix of the primary's settings for semi-synchronous replication.
        follow: The statement that points a replica at `{host}` and `{port}`, with `{password}`.
        threads: The columns of SHOW REPLICA STATUS that say whether the replica receives and applies.
        received: The column of SHOW REPLICA STATUS with the GTID position that it has received.
        wait_for: The function that waits until a GTID position is applied, and returns 0 if it is.
        applied: The variable that holds the applied GTID position.
    """

    server: str
    install: Sequence[str]
    settings: Mapping[str, Any]
    semi_sync: str
    follow: str
    threads: Sequence[str]
    received: str
    wait_for: str
    applied: str

    ports = {"client": 3306}
    lifecycle = sb.Lifecycle(
        start_s=300, elect_s=10, recover_s=60, elects=False, are_estimates=True, crash_log=family.CRASH_LOG
    )
    defaults = {"interval_s": 6.0}  # nothing replaces a killed primary, which takes seconds to recover
    events = {
        "up": "ready for connections",
        "fell-back": "Timeout waiting for reply of binlog",
    }
    options = (READ_OPTION, family.ISOLATION, FALL_BACK)
    hunt_options = {**sb.Sql.hunt_options, "fall_back": FALL_BACK.choices}

    async def start(self, node: sb.Node, cluster: sb.Members, options: Mapping[str, Any]) -> sb.Start:
        """Start read-only. Before the server accepts clients, it runs start.sql, which gives it its role."""
        before = []
        statements = [UNREPLICATED]
        if not node.has_data:
            before.append(family.format_command(node, *self.install))
            statements += await self._set_up_new_node(node, cluster)
        statements += self._assume_role(cluster)

        settings = {
            "server_id": next(SERIAL_NUMBERS),
            # By default the logs are named after the host, whose name may change with a restart.
            "log_bin": "binlog",
            "relay_log": "relay",
            "sync_binlog": 1,  # sync the log at every commit
            # "loose": MySQL has not loaded the plugin yet when it creates the data directory.
            f"loose_{self.semi_sync}_timeout": FALL_BACK_MS[options["fall_back"]],
            f"loose_{self.semi_sync}_wait_point": "AFTER_SYNC",  # nobody sees a commit while it waits
            **self.settings,
        }
        return sb.Start(
            command=family.format_command(node, self.server, "--read-only", f"--init-file={node.files}/start.sql"),
            files=family.format_files(node, settings, statements),
            before=before,
            user="mysql",  # the server refuses to run as root
        )

    def status(self, node: sb.Node) -> sb.Status:
        server, *sources = run_statements(node, STATUS, "SHOW REPLICA STATUS")
        is_primary = not server["read_only"]
        return sb.Status(
            is_leader=is_primary,
            term=server["term"] or 0,
            not_ready_reason="" if is_primary else self._describe_broken_replication(sources),
            version=family.drop_version_suffix(server["version"]),
        )

    async def failover(self, cluster: sb.Members, node: sb.Node) -> str:
        """Fail over as an operator would: promote the most advanced replica, and point the others at it."""
        replicas = [other for other in cluster.nodes if other is not node]
        commits = await asyncio.gather(*(self._drain(replica) for replica in replicas))
        most_commits = max(commits)
        successor = replicas[commits.index(most_commits)]

        stop_following = ["STOP REPLICA", "RESET REPLICA ALL"]
        promote = [UNREPLICATED, self._record_promotion(), *self._assume_role(cluster)]
        await run_failover_step(successor, *stop_following, *promote)
        for replica in replicas:
            if replica is not successor:
                await run_failover_step(replica, "STOP REPLICA", *self._follow(successor))
        return f"{successor.name} was promoted with {most_commits} commits"

    async def rejoin(self, cluster: sb.Members, node: sb.Node) -> str:
        """Rebuild the old primary from the new one's binary log, since it may have commits that no other node has."""
        others = [other for other in cluster.nodes if other is not node]
        if await self.wait_for_primary(others) is None:  # the failover has failed
            await asyncio.gather(*(run_failover_step(other, "START REPLICA") for other in others))
            return "it is still the primary"
        await node.restart(wipe=True)
        async with asyncio.timeout(OPERATOR_S):
            while True:
                statuses = await self.statuses(cluster)
                if not statuses[node.name].not_ready_reason:
                    return "rebuilt as a replica"
                await asyncio.sleep(POLL_S)

    async def _set_up_new_node(self, node: sb.Node, cluster: sb.Members) -> list[str]:
        """Return the statements for a node without data. The first node of a new cluster becomes the primary."""
        primary: sb.Node | None = cluster.nodes[0]
        if cluster.formed:
            primary = await self.wait_for_primary(cluster.nodes)
        if primary is None:
            raise SetupError(f"{node.name} has no data, and there is no primary to copy it from.")
        accounts = family.create_accounts(cluster.password)
        if primary is node:
            return [*accounts, CREATE_PROMOTION, self._record_promotion()]
        return [*accounts, CREATE_PROMOTION, *self._follow(primary)]

    async def _drain(self, replica: sb.Node) -> int:
        """Let a replica apply all that it has acknowledged, and return how many commits it has then."""
        [source] = await run_failover_step(replica, "STOP REPLICA IO_THREAD", "SHOW REPLICA STATUS")
        waited, applied = await run_failover_step(
            replica,
            f"SELECT {self.wait_for}('{source[self.received]}', {OPERATOR_S}) AS code",
            f"SELECT @@global.{self.applied} AS position",
        )
        if waited["code"] != 0:
            raise TimeoutError(f"{replica.name} did not apply its relay log within {OPERATOR_S} s")
        return count_commits(applied["position"])

    def _describe_broken_replication(self, sources: Sequence[Mapping[str, Any]]) -> str:
        """Return why a replica does not replicate, given its rows of SHOW REPLICA STATUS; "" if it does."""
        problem = "it does not follow a primary"
        if not sources:
            return problem
        source = sources[0]  # a replica has only one
        if all(source[thread] == "Yes" for thread in self.threads):
            return ""
        error = source["Last_SQL_Error"] or source["Last_IO_Error"]
        if error:
            return f"{problem}: {error}"
        return problem

    def _follow(self, primary: sb.Node) -> list[str]:
        """Return the statements that make a server replicate from `primary`."""
        follow = self.follow.format(host=primary.host, port=primary.ports["client"], password=primary.members.password)
        return [follow, "START REPLICA"]

    def _record_promotion(self) -> str:
        """Return the statement that marks a server as the primary, with a term above all earlier ones."""
        return f"INSERT INTO splitbrain.promotion VALUES ({next(SERIAL_NUMBERS)})"  # noqa: S608 (a number of our own)

    def _assume_role(self, cluster: sb.Members) -> list[str]:
        """Return the statements that make a server accept writes, and wait for replicas, if it was ever promoted."""
        has_replicas = len(cluster.nodes) > 1
        return [
            "SET @leads = EXISTS (SELECT * FROM splitbrain.promotion)",
            f"SET GLOBAL {self.semi_sync}_enabled = @leads AND {has_replicas}",
            "SET GLOBAL read_only = NOT @leads",
        ]


class Mysql(SemiSynchronous):
    """MySQL, which has semi-synchronous replication as plugins."""

    name = "mysql"
    summary = "a relational database, with one primary and semi-synchronous replicas"
    version = "8.4.2"
    image = "mysql:{version}"
    versions = family.MYSQL_VERSIONS
    oldest_version = family.MYSQL_OLDEST
    upgrades = family.MYSQL_UPGRADES
    executables = ["mysqld"]
    guarantees = list_guarantees(failover="mysql-failover")

    server = "mysqld"
    install = family.MYSQL_INSTALL
    settings = {
        "plugin_load": '"semisync_source.so;semisync_replica.so"',
        "loose_rpl_semi_sync_replica_enabled": "ON",  # a replica acknowledges what it receives
        "replica_net_timeout": 3,  # seconds of silence until a replica reconnects; the default is 60
        **family.MYSQL_SETTINGS,
    }
    semi_sync = "rpl_semi_sync_source"
    # A replica that loses its primary tries again every second, for a day.
    follow = (
        "CHANGE REPLICATION SOURCE TO SOURCE_HOST = '{host}', SOURCE_PORT = {port}, SOURCE_USER = 'operator',"
        " SOURCE_PASSWORD = '{password}', GET_SOURCE_PUBLIC_KEY = 1,"
        " SOURCE_AUTO_POSITION = 1, SOURCE_CONNECT_RETRY = 1, SOURCE_RETRY_COUNT = 86400"
    )
    threads = ("Replica_IO_Running", "Replica_SQL_Running")
    received = "Retrieved_Gtid_Set"
    wait_for = "WAIT_FOR_EXECUTED_GTID_SET"
    applied = "gtid_executed"


class Mariadb(SemiSynchronous):
    """MariaDB, which has semi-synchronous replication and global transaction ids built in."""

    name = "mariadb"
    summary = "a fork of MySQL, with one primary and semi-synchronous replicas"
    version = "10.11"
    image = "mariadb:{version}"
    upgrades = sb.Upgrades(reach="same-minor", lacks="mariadb-upgrade", version_command=("mariadbd", "--version"))
    versions = family.MARIADB_VERSIONS
    executables = ["mariadbd", "mariadb-install-db"]
    guarantees = list_guarantees(failover="mariadb-failover")

    server = "mariadbd"
    install = family.MARIADB_INSTALL
    settings = {
        "rpl_semi_sync_slave_enabled": "ON",  # a replica acknowledges what it receives
        "rpl_semi_sync_slave_kill_conn_timeout": 1,  # STOP REPLICA waits this long for an isolated primary
        "binlog_format": "ROW",  # replicas get the changed rows, instead of running the statements again
        "gtid_strict_mode": "ON",  # a replica whose log has diverged stops with an error
        "log_slave_updates": "ON",  # a replica logs what it applies, so that it can serve others once it is promoted
        "slave_net_timeout": 3,  # seconds of silence until a replica reconnects; the default is 60
        "innodb_log_file_size": "16M",  # the default of 96 MiB is slow to create
    }
    semi_sync = "rpl_semi_sync_master"
    # A replica that loses its primary tries again every second.
    follow = (
        "CHANGE MASTER TO MASTER_HOST = '{host}', MASTER_PORT = {port}, MASTER_USER = 'operator',"
        " MASTER_PASSWORD = '{password}', MASTER_USE_GTID = slave_pos, MASTER_CONNECT_RETRY = 1"
    )
    threads = ("Slave_IO_Running", "Slave_SQL_Running")
    received = "Gtid_IO_Pos"
    wait_for = "MASTER_GTID_WAIT"
    applied = "gtid_slave_pos"


MYSQL = Mysql()
MARIADB = Mariadb()
MYSQL_FAILOVER = sb.failover_fault(product="mysql", promote=Mysql.failover, rejoin=Mysql.rejoin)
MARIADB_FAILOVER = sb.failover_fault(product="mariadb", promote=Mariadb.failover, rejoin=Mariadb.rejoin)
