"""Shared by MySQL, MariaDB and Galera: the driver, the dialect, the accounts and the basic settings."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from contextlib import closing, suppress
from ssl import SSLContext
from typing import Any

import pymysql
from pymysql.cursors import DictCursor

from splitbrain.harness import products as sb
from splitbrain.harness.clients.url_tls import TlsMode, make_client_context
from splitbrain.harness.products.sql import INSERT, LEVELS, NO_TABLE
from splitbrain.interfaces.conditions import TRANSACTIONS

OPERATOR_S = 30
"""How long an operator waits for one step, as in a failover."""
POLL_S = 0.2
CRASH_LOG = r"got signal \d+"
UNREPLICATED = "SET sql_log_bin = OFF"
"""Keeps the statements that follow in this session from the replicas."""

MYSQL_VERSIONS = {
    "8.4.2": sb.conda("mysql-server=8.4.2", "bin/mysqld", "lib/*.so*", "lib/plugin", "share/mysql", user="mysql"),
}
"""One image serves both `mysql` and `mysql-group`. Debian has no MySQL."""
MYSQL_OLDEST = "8.0.30"
"""The first version with all our settings; the newest of them is innodb_redo_log_capacity."""
MYSQL_UPGRADES = sb.Upgrades(reach="same-minor", jumps={"8.0": "8.4"}, version_command=("mysqld", "--version"))
"""The server converts its files when it starts: https://dev.mysql.com/doc/refman/8.4/en/upgrade-paths.html"""
MYSQL_INSTALL = ("mysqld", "--initialize-insecure")  # root gets no password, and can only log in locally
MYSQL_SETTINGS = {
    # Global transaction ids let a replica find its place in the log of a new primary.
    "gtid_mode": "ON",
    "enforce_gtid_consistency": "ON",
    "relay_log_recovery": "ON",  # after a crash, a replica fetches again what it had not applied
    "innodb_redo_log_capacity": "16M",  # the default of 100 MiB is slow to create
    "secure_file_priv": "NULL",  # no import and export of files; their default directory may not exist
    "loose_mysqlx": "OFF",  # the X protocol would listen on another port
}
MARIADB_VERSIONS = {"10.11": sb.apt("mariadb-server", "galera-4", "rsync")}
"""One image serves both `mariadb` and `galera`. Galera copies a node's data with rsync."""
MARIADB_INSTALL = (
    "mariadb-install-db",
    "--skip-test-db",  # it comes with anonymous accounts, which would match before ours
    "--skip-name-resolve",
)
ISOLATION = sb.Option(
    name="isolation",
    default="repeatable-read",  # as in the servers themselves
    help="isolation level of transactions",
    choices=LEVELS,
    applies=TRANSACTIONS,
)
ISOLATION_LEVELS = {
    "serializable": "strict-serializable",
    # A transaction may overwrite what another has committed since it read.
    "repeatable-read": "monotonic-read-committed",
    "read-committed": "monotonic-read-committed",
}
"""The level that each value of --isolation guarantees."""
MIXED_SNAPSHOTS = sb.AllowedViolation(
    guarantees="transactions",
    reason="a transaction reads from its snapshot, but sees the newest version of the rows that it has changed",
    anomalies="non-monotonic-read",
    isolation=["repeatable-read"],
)
SETTINGS = {
    # These two paths are relative to the data. The defaults are shared by all servers of a machine.
    "socket": "server.sock",
    "pid_file": "server.pid",
    "skip_name_resolve": "ON",  # the nodes have no reverse DNS, and each connection would wait for it
    "max_connections": 1000,  # abandoned connections pile up during a pause
    "max_connect_errors": 1_000_000,  # else a server bans the clients that gave up while it was paused
    # These two keep a server small, so that a machine can run several.
    "performance_schema": "OFF",
    "innodb_buffer_pool_size": "32M",
    "innodb_lock_wait_timeout": 1,  # seconds; a statement should be rejected before its client gives up
    "innodb_use_native_aio": "OFF",  # containers often forbid it, and all servers of a machine share its limit
}
REJECTIONS = {
    1020: "40001",  # the row has changed since the transaction's snapshot
    1047: "55000",  # a Galera node outside the primary component takes no statements
    1049: "42S02",  # the database does not exist
    1062: "23505",  # duplicate key
    1146: "42S02",  # the table does not exist
    1205: "40001",  # the wait for a lock timed out
    1213: "40001",  # deadlock, or a conflict in Galera's certification
    1290: "25006",  # the server is read-only
    1406: "22001",  # the value is too long
    1932: "42S02",  # the storage engine has lost the table
}
"""The standard SQLSTATE of each error number that says: nothing happened. The servers send HY000 for many of them."""


class StatementError(Exception):
    """A driver error, with the `sqlstate` by which the `Sql` family classifies it; "" leaves that open."""

    def __init__(self, error: pymysql.Error) -> None:
        super().__init__(" ".join(str(argument) for argument in error.args))
        self.sqlstate = ""
        if error.args:
            error_number = error.args[0]
            self.sqlstate = REJECTIONS.get(error_number, "")


def create_accounts(password: str) -> list[str]:
    """Return the statements that create the database and its two accounts, unless they exist."""
    return [
        "CREATE DATABASE IF NOT EXISTS splitbrain COLLATE utf8mb4_bin",  # keys compare by their bytes
        f"CREATE USER IF NOT EXISTS operator IDENTIFIED BY '{password}'",
        f"CREATE USER IF NOT EXISTS client IDENTIFIED BY '{password}'",
        "GRANT ALL ON *.* TO operator",
        "GRANT ALL ON splitbrain.* TO client",  # with global privileges, clients could write to read-only replicas
    ]


class _OptionalTlsConnection(pymysql.Connection):
    """Uses unverified TLS if the server offers it. PyMySQL would spend 30 ms per connection on loading unused CAs."""

    def _create_ssl_ctx(self, _settings: object) -> SSLContext:
        return make_client_context(TlsMode.UNVERIFIED, None, None, None)


def log_in(node: sb.Node, user: str, timeout_s: float) -> Any:
    """Connect to a `node` as `user`. No call waits longer than `timeout_s`, and none is retried."""
    login: dict[str, Any] = {
        "user": user,
        "password": node.members.password,
        "database": "splitbrain",
        "ssl_disabled": True,  # a handshake would slow down every status request
        **node.members.login,
    }
    connect = pymysql.connect if login["ssl_disabled"] or "ssl" in login else _OptionalTlsConnection
    return connect(
        host=node.host,
        port=node.ports["client"],
        **login,
        autocommit=True,
        connect_timeout=timeout_s,
        read_timeout=timeout_s,
        write_timeout=timeout_s,
    )


def run_statements(node: sb.Node, *statements: str, timeout_s: float = 1.0) -> list[dict[str, Any]]:
    """Run `statements` on a `node` as the operator, each within `timeout_s`, and return the rows of all."""
    rows: list[dict[str, Any]] = []
    with closing(log_in(node, "operator", timeout_s)) as connection:
        cursor = connection.cursor(DictCursor)
        for statement in statements:
            cursor.execute(statement)
            rows += cursor.fetchall()
    return rows


def format_files(node: sb.Node, settings: Mapping[str, Any], statements: Sequence[str]) -> dict[str, str]:
    """Build the files of a `node`: its `settings`, and the `statements` that it runs before it accepts clients."""
    all_settings = {
        **SETTINGS,
        "bind_address": node.host,
        "port": node.ports["client"],
        "datadir": f"{node.data}/db",
        "tmpdir": node.data,  # a server that starts deletes all temporary tables there, even other servers'
        **settings,
    }
    lines = [f"{name} = {value}\n" for name, value in all_settings.items()]
    return {
        "my.cnf": "[mysqld]\n" + "".join(lines),
        "start.sql": "".join(f"{statement};\n" for statement in statements),
    }


def format_command(node: sb.Node, program: str, *arguments: str) -> list[str]:
    """Build a command line on which `program` reads only the settings of the `node`, and takes further `arguments`."""
    return [program, f"--defaults-file={node.files}/my.cnf", *arguments]  # this flag must come first


def drop_version_suffix(version: str) -> str:
    """Return the number in a server's version: "10.11.6" for "10.11.6-MariaDB-log"."""
    number, _, _ = version.partition("-")
    return number


class MysqlConnection:
    """A client's connection, in the shape that the `Sql` family expects."""

    def __init__(self, node: sb.Node, timeout_s: float) -> None:
        self.node = node
        try:
            self._driver = log_in(node, "client", timeout_s)
        except pymysql.Error as error:
            raise StatementError(error) from error

    def execute(self, statement: str, parameters: Sequence[Any] | None = None) -> Any:
        """Run a statement, and return its cursor."""
        cursor = self._driver.cursor()
        try:
            cursor.execute(statement, parameters)
        except pymysql.Error as error:
            raise StatementError(error) from error
        return cursor

    def close(self) -> None:
        self._driver.close()


def connect_if_primary(node: sb.Node, timeout_s: float) -> MysqlConnection | None:
    """Return a client's connection to a node; None if the node is read-only. Raises if it rejects the connection."""
    connection = MysqlConnection(node, timeout_s)
    with suppress(StatementError):
        [is_read_only] = connection.execute("SELECT @@read_only").fetchone()
        if not is_read_only:
            return connection
    connection.close()
    return None


class MysqlClients(sb.Sql):
    """A product whose clients speak MySQL's dialect."""

    value_bytes_max = 65_000  # a TEXT column holds 65,535 bytes
    # The `Sql` family explains these three. Its own are in PostgreSQL's dialect.
    begin = ("SET TRANSACTION ISOLATION LEVEL {level}", "START TRANSACTION")
    upsert = f"{INSERT} ON DUPLICATE KEY UPDATE v = %s, n = n + 1"
    append = f"{INSERT} ON DUPLICATE KEY UPDATE v = CONCAT(TRIM(TRAILING ']' FROM v), ', ', %s, ']'), n = n + 1"

    def open(self, node: sb.Node, options: Mapping[str, Any], timeout_s: float, writable: bool) -> MysqlConnection:
        """Connect. Clients try their own node first, so that some of them stay with an isolated primary."""
        if not writable:
            return MysqlConnection(node, timeout_s)
        others = [other for other in node.members.nodes if other is not node]
        errors = {}
        for candidate in [node, *others]:
            try:
                connection = connect_if_primary(candidate, timeout_s)
            except StatementError as error:
                errors[candidate.name] = error
                continue
            if connection is not None:
                return connection
        if not errors:
            raise OSError("no node accepts writes")
        name, first = next(iter(errors.items()))
        if name == node.name and first.sqlstate in NO_TABLE:
            raise first
        raise OSError(f"no node accepts writes; {name}: {first}")

    def node_of(self, connection: MysqlConnection, node: sb.Node) -> str:
        return connection.node.name

    async def wait_for_primary(self, nodes: Sequence[sb.Node]) -> sb.Node | None:
        """Poll for the primary, which may be starting or too busy to respond. Returns None if there is none."""
        with suppress(TimeoutError):
            async with asyncio.timeout(OPERATOR_S):
                while True:
                    primary = await self.find_primary(nodes)
                    if primary is not None:
                        return primary
                    await asyncio.sleep(POLL_S)
        return None
