"""MySQL (https://mysql.com) and MariaDB (https://mariadb.org): one primary, and semi-synchronous replicas.

    splitbrain run --system mariadb --workload set --fall-back 1s --nemesis mariadb-fail-over

A commit waits until one replica has received it. If none answers in time, the primary falls back to asynchronous
replication, and tells no client. Neither product knows which node is the primary. So a promoted node gets a row in its
table `promotion`, which is not replicated, and a node without one starts read-only.
"""

from __future__ import annotations

import asyncio
import itertools
import re
from collections.abc import Mapping, Sequence
from contextlib import ExitStack, suppress
from typing import Any

import pymysql

from splitbrain.harness import products as sb
from splitbrain.harness.base.errors import SetupError
from splitbrain.harness.products.sql import READ_OPTION
from splitbrain.system_under_test import mysql_family as family
from splitbrain.system_under_test.mysql_family import OPERATOR_S, POLL_S, Connection, StatementError, ask

FALL_BACK_MS = {"never": 2**32 - 1, "10s": 10_000, "1s": 1000}
SERIAL_NUMBERS = itertools.count(1)
"""For terms and server ids. A rebuilt node needs a new id, or it would skip the commits that it made as a primary."""
UNREPLICATED = "SET sql_log_bin = OFF"
STATUS = "SELECT @@read_only AS read_only, @@version AS version, MAX(term) AS term FROM promotion"
REPLICA_LAGS = "a replica answers from what it has applied so far"


def list_promises(fail_over: str) -> sb.PromiseTable:
    """Build the promise table of the product whose fail-over fault has this name."""
    return sb.PromiseTable(
        {
            "fall_back": tuple(FALL_BACK_MS),
            "read": ("primary", "auto", "replica"),
            "isolation": ("serializable", "repeatable-read", "read-committed"),
        },
        sb.Break("linearizability transactions", REPLICA_LAGS, read=["replica"]),
        sb.Break("read-your-writes monotonic-reads", REPLICA_LAGS, read=["auto", "replica"]),
        family.WEAK_ISOLATION,
        sb.Break(
            "durability linearizability transactions",
            "a primary that hears from no replica acknowledges alone, and these commits are lost in a fail-over",
            faults=fail_over,
            fall_back=["10s", "1s"],
        ),
        sb.Break(
            "linearizability transactions read-your-writes monotonic-reads",
            "the old primary answers until it is stopped",
            faults=fail_over,
        ),
        faults=[fail_over],
        workloads=("register", "session", "txn"),
    )


def count_commits(position: str) -> int:
    """Count the commits up to a GTID position: 57 for MariaDB's "0-1-57", and for MySQL's "uuid:1-50,other:1-7"."""
    return sum(int(last) for last in re.findall(r"(\d+)(?:,|$)", position))


class SemiSynchronous(family.MysqlClients):
    """A primary with semi-synchronous replicas. The attributes hold what MySQL and MariaDB spell differently.

    Attributes:
        server, install: The server's program, and the command that creates its data folder.
        settings: Further settings of the server.
        semi_sync: The prefix of the primary's settings for semi-synchronous replication.
        follow: The statement that points a replica at `{host}`.
        threads, received: Columns of SHOW REPLICA STATUS: whether the threads run, and the GTID position received.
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

    ports, patience = {"client": 3306}, sb.Patience(start_s=120, elect_s=10, recover_s=60)
    defaults = {"interval_s": 6.0}  # nothing replaces a killed primary, which takes seconds to recover
    events = {"up": "ready for connections", "fell-back": "Timeout waiting for reply of binlog"}
    options = (
        READ_OPTION,
        family.ISOLATION,
        sb.Option("fall_back", "10s", "when a commit stops waiting for a replica", tuple(FALL_BACK_MS)),
    )

    async def start(self, node: sb.Node, cluster: sb.Members, options: Mapping[str, Any]) -> sb.Start:
        statements, before = [UNREPLICATED], []
        if not node.has_data:
            before = [family.format_command(node, *self.install)]
            statements += [*family.ACCOUNTS, "CREATE TABLE splitbrain.promotion (term int PRIMARY KEY)"]
            primary = await self.wait_for_primary(cluster.nodes) if cluster.formed else cluster.nodes[0]
            if primary is None:
                raise SetupError(f"{node.name} has no data, and there is no primary to copy it from.")
            statements += [self._record_promotion()] if primary is node else self._follow(primary)
        settings = {
            "server_id": next(SERIAL_NUMBERS),
            "log_bin": "binlog",
            "relay_log": "relay",
            "sync_binlog": 1,
            # "loose": MySQL has not loaded the plug-in yet when it creates the data folder.
            f"loose_{self.semi_sync}_timeout": FALL_BACK_MS[options["fall_back"]],
            f"loose_{self.semi_sync}_wait_point": "AFTER_SYNC",  # nobody sees a commit while it waits
            **self.settings,
        }
        command = family.format_command(node, self.server, "--read-only", f"--init-file={node.files}/start.sql")
        files = family.format_files(node, settings, statements + self._assume_role())
        return sb.Start(command, files, before, user="mysql")

    def status(self, node: sb.Node) -> sb.Status:
        server, *sources = ask(node, STATUS, "SHOW REPLICA STATUS")
        leads, missing = not server["read_only"], ""
        if not leads and not (sources and all(sources[0][thread] == "Yes" for thread in self.threads)):
            errors = [source["Last_SQL_Error"] or source["Last_IO_Error"] for source in sources]
            missing = ": ".join(["it does not follow a primary", *filter(None, errors)])
        return sb.Status(leads, server["term"] or 0, missing, server["version"].split("-")[0])

    def open(self, node: sb.Node, options: Mapping[str, Any], deadline_s: float, writable: bool) -> Connection:
        """Clients try their own node first, so that some of them stay with a primary that is cut off."""
        if not writable:
            return Connection(node, deadline_s)
        for candidate in sorted(node.members.nodes, key=lambda other: other is not node):
            with suppress(pymysql.Error, StatementError), ExitStack() as cleanup:
                connection = Connection(candidate, deadline_s)
                cleanup.callback(connection.close)
                if not connection.execute("SELECT @@read_only").fetchone()[0]:
                    cleanup.pop_all()
                    return connection
        raise OSError("no node takes writes")

    async def fail_over(self, cluster: sb.Members, node: sb.Node) -> str:
        """Fail over as an operator would: promote the most advanced replica, and point the others at it."""
        replicas = [each for each in cluster.nodes if each is not node]
        commits = await asyncio.gather(*(self._drain(replica) for replica in replicas))
        chosen = replicas.pop(commits.index(max(commits)))
        promotion = [UNREPLICATED, self._record_promotion(), *self._assume_role()]
        await operate(chosen, "STOP REPLICA", "RESET REPLICA ALL", *promotion)
        for replica in replicas:
            await operate(replica, "STOP REPLICA", *self._follow(chosen))
        return f"{chosen.name} was promoted with {max(commits)} commits"

    async def rejoin(self, cluster: sb.Members, node: sb.Node) -> str:
        """Rebuild the old primary from the new one's binary log, since it may have commits that no other node has."""
        others = [each for each in cluster.nodes if each is not node]
        if await self.wait_for_primary(others) is None:
            await asyncio.gather(*(operate(other, "START REPLICA") for other in others))
            return "it is still the primary"
        await node.restart(wipe=True)
        async with asyncio.timeout(OPERATOR_S):
            while (await self.statuses(cluster))[node.name].missing:  # noqa: ASYNC110 (polls the server)
                await asyncio.sleep(POLL_S)
        return "rebuilt as a replica"

    async def _drain(self, replica: sb.Node) -> int:
        """Let a replica apply all that it has acknowledged, and return how many commits it has then."""
        [source] = await operate(replica, "STOP REPLICA IO_THREAD", "SHOW REPLICA STATUS")
        wait = f"SELECT {self.wait_for}('{source[self.received]}', {OPERATOR_S}) AS code"
        waited, applied = await operate(replica, wait, f"SELECT @@global.{self.applied} AS position")
        if waited["code"] != 0:
            raise TimeoutError(f"{replica.name} did not apply its relay log within {OPERATOR_S} s")
        return count_commits(applied["position"])

    def _follow(self, primary: sb.Node) -> list[str]:
        return [self.follow.format(host=primary.host), "START REPLICA"]

    def _record_promotion(self) -> str:
        return f"INSERT INTO splitbrain.promotion VALUES ({next(SERIAL_NUMBERS)})"  # noqa: S608 (a number of our own)

    def _assume_role(self) -> list[str]:
        return [
            "SET @leads = EXISTS (SELECT * FROM splitbrain.promotion)",
            f"SET GLOBAL {self.semi_sync}_enabled = @leads",
            "SET GLOBAL read_only = NOT @leads",
        ]


async def operate(node: sb.Node, *statements: str) -> list[dict[str, Any]]:
    """Run one step of a fail-over on a node, and return its rows."""
    return await asyncio.to_thread(ask, node, *statements, timeout_s=OPERATOR_S + 1)


class Mysql(SemiSynchronous):
    summary = "a relational database, with one primary and semi-synchronous replicas"
    name, version, image = "mysql", "8.4", "mysql:{version}"
    promises = list_promises("mysql-fail-over")
    server, install = "mysqld", ("mysqld", "--initialize-insecure")
    settings = {
        "plugin_load": '"semisync_source.so;semisync_replica.so"',
        "loose_rpl_semi_sync_replica_enabled": "ON",
        "gtid_mode": "ON",
        "enforce_gtid_consistency": "ON",
        "relay_log_recovery": "ON",
        "replica_net_timeout": 3,
        "innodb_redo_log_capacity": "16M",
        "secure_file_priv": "NULL",
        "loose_mysqlx": "OFF",
    }
    semi_sync = "rpl_semi_sync_source"
    follow = (
        "CHANGE REPLICATION SOURCE TO SOURCE_HOST = '{host}', SOURCE_USER = 'operator', SOURCE_AUTO_POSITION = 1,"
        " SOURCE_CONNECT_RETRY = 1, SOURCE_RETRY_COUNT = 86400"
    )
    threads, received = ("Replica_IO_Running", "Replica_SQL_Running"), "Retrieved_Gtid_Set"
    wait_for, applied = "WAIT_FOR_EXECUTED_GTID_SET", "gtid_executed"


class Mariadb(SemiSynchronous):
    summary = "a fork of MySQL, with one primary and semi-synchronous replicas"
    name, version, image, versions = "mariadb", "10.11", "mariadb:{version}", family.MARIADB_VERSIONS
    promises = list_promises("mariadb-fail-over")
    server, install = "mariadbd", family.MARIADB_INSTALL
    settings = {
        "rpl_semi_sync_slave_enabled": "ON",
        "rpl_semi_sync_slave_kill_conn_timeout": 1,  # STOP REPLICA waits this long for a primary that is cut off
        "binlog_format": "ROW",
        "gtid_strict_mode": "ON",
        "log_slave_updates": "ON",
        "slave_net_timeout": 3,
        "innodb_log_file_size": "16M",
    }
    semi_sync = "rpl_semi_sync_master"
    follow = (
        "CHANGE MASTER TO MASTER_HOST = '{host}', MASTER_USER = 'operator', MASTER_USE_GTID = slave_pos,"
        " MASTER_CONNECT_RETRY = 1"
    )
    threads, received = ("Slave_IO_Running", "Slave_SQL_Running"), "Gtid_IO_Pos"
    wait_for, applied = "MASTER_GTID_WAIT", "gtid_slave_pos"


MYSQL, MARIADB = Mysql(), Mariadb()
MYSQL_FAIL_OVER = sb.fail_over_fault("mysql", Mysql.fail_over, Mysql.rejoin)
MARIADB_FAIL_OVER = sb.fail_over_fault("mariadb", Mariadb.fail_over, Mariadb.rejoin)
