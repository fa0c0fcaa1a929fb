"""SQL databases: a product that implements `open` can run the key-value, transaction and bank workloads.

    def open(self, node, options, timeout_s, writable):
        return psycopg.connect(...)       # a DB-API connection in autocommit mode

Every key is a row of one table: its value as JSON, and a number that grows with each write. An error before the commit
was sent is a definite failure. An error of the commit itself is indeterminate, unless its SQLSTATE belongs to
`Sql.rejections`.

    --read primary     reads go where writes go
    --read replica     reads go to the client's own node
    --read auto        the primary, but for the workload session, which chooses a node for each read
"""

from __future__ import annotations

import contextlib
import json
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final

from splitbrain.harness.products.key_value import (
    NUMBER,
    CorruptValueError,
    KeyValue,
    Pauses,
    Refused,
    parse_value,
    reads_own_node,
)
from splitbrain.history.functions import OPENING_BALANCE
from splitbrain.history.reasons import Reason
from splitbrain.history.scans import COMPARISONS, SCANS, WRITES
from splitbrain.interfaces.clients import LARGE_VALUE
from splitbrain.interfaces.conditions import TRANSACTIONS
from splitbrain.interfaces.product_protocol import Members, Node
from splitbrain.interfaces.protocols import Option
from splitbrain.plan import Setting

TABLE: Final = "CREATE TABLE IF NOT EXISTS splitbrain (k varchar(100) PRIMARY KEY, v text NOT NULL, n bigint NOT NULL)"
READ: Final = "SELECT v, n FROM splitbrain WHERE k = %s"
REPLACE: Final = "UPDATE splitbrain SET v = %s, n = n + 1 WHERE k = %s AND n = %s"
INSERT: Final = "INSERT INTO splitbrain (k, v, n) VALUES (%s, %s, 1)"
DELETE: Final = "DELETE FROM splitbrain WHERE k = %s"
READ_KEYS: Final = "SELECT k, v FROM splitbrain WHERE k IN ({markers})"
READ_RANGE: Final = "SELECT k, v FROM splitbrain WHERE k BETWEEN %s AND %s"
READ_NUMBERS: Final = (
    "SELECT k, v FROM splitbrain WHERE CASE"
    " WHEN substr(v, 1, 1) IN ('-', '0', '1', '2', '3', '4', '5', '6', '7', '8', '9') THEN CAST(v AS decimal) END"
)
READ_MATCHING: Final = {sign: f"{READ_NUMBERS} {sign} %s" for sign in COMPARISONS}

# SQLSTATE codes, and their classes, which are the first two characters.
DUPLICATE: Final = "23"
"""The class of violated constraints. Our table has only its primary key to violate."""
ROLLBACK: Final = "40"
READ_ONLY: Final = "25006"
NOT_A_NUMBER: Final = "22P02"
NO_TABLE: Final = ("42P01", "42S02")
UNKNOWN: Final = "40003"
"""The server does not know whether the statement happened. All other codes of class 40 are rollbacks."""

HANGING_MAX: Final = 10
"""A server gets no more writes while this many hang, as commits do without a synchronous standby. Each of them holds a
connection, and cancelling one would commit it locally."""
PREPARE_S: Final = 10.0
READ_REPLICA_S: Final = 2.0
LEVELS: Final = ("read-committed", "repeatable-read", "serializable")
SQL_HUNT_OPTIONS: Final = {"isolation": LEVELS[::-1], "read": ("auto", "replica")}
"""The option values that hunts try, the strongest guarantee first."""
READ_OPTION: Final = Option(
    name="read",
    default="auto",
    help="which node serves reads (auto: the primary, but for sessions any)",
    choices=("auto", "primary", "replica"),
)
ISOLATION_OPTION: Final = Option(
    name="isolation",
    default="read-committed",
    help="isolation level of transactions",
    choices=LEVELS,
    applies=TRANSACTIONS,
)
SQL_OPTIONS: Final = (READ_OPTION, ISOLATION_OPTION)


class Sql(KeyValue):
    """A product that speaks SQL.

    Attributes:
        rejections: Classes of SQLSTATE that mean a definite failure. 40 is a rollback, 25 a read-only server, 22 a
            value that is too long. The code `UNKNOWN` never counts as a rejection.
        begin: The statements that start a transaction at the isolation level `{level}`.
        upsert: Writes a row whether it exists or not. Parameters: key, value, value.
        append: Appends an element to a JSON list, or creates the row. Parameters: key, list with the element, element.
    """

    operations = KeyValue.operations | {"txn", "transfer", "delete", LARGE_VALUE}
    options: tuple[Option, ...] = SQL_OPTIONS
    hunt_options: Mapping[str, Sequence[Setting]] = SQL_HUNT_OPTIONS
    has_versions = False
    only_leader_answers = True
    reads_ranges = True
    rejections: Sequence[str] = ("40", "25", "22", "23", "42", "55")
    begin: Sequence[str] = ("BEGIN ISOLATION LEVEL {level}",)
    upsert: str = f"{INSERT} ON CONFLICT (k) DO UPDATE SET v = %s, n = splitbrain.n + 1"
    append: str = (
        f"{INSERT} ON CONFLICT (k) DO UPDATE"
        " SET v = rtrim(splitbrain.v, ']') || ', ' || %s || ']', n = splitbrain.n + 1"
    )

    def open(self, node: Node, options: Mapping[str, Any], timeout_s: float, writable: bool) -> Any:
        """Open a DB-API connection in autocommit mode.

        Args:
            node: The client's own node.
            timeout_s: How long a call may take.
            writable: Connect to whichever node takes writes instead.
        """
        raise NotImplementedError

    def node_of(self, connection: Any, node: Node) -> str:
        """Return the name of the node behind a writable connection that was opened for `node`."""
        raise NotImplementedError

    async def find_primary(self, nodes: Sequence[Node]) -> Node | None:
        """Find the node among these that is the leader of the newest term."""
        statuses = await self.statuses(Members(tuple(nodes)))
        leaders = [node for node in nodes if statuses[node.name].is_leader]
        return max(leaders, key=lambda node: statuses[node.name].term, default=None)

    def prepare(self, cluster: Members, options: Mapping[str, Any]) -> None:
        """Create the table."""
        with contextlib.closing(self.open(cluster.nodes[0], options, PREPARE_S, writable=True)) as connection:
            connection.execute(TABLE)

    def read_replica(self, node: Node, keys: Sequence[str], options: Mapping[str, Any]) -> dict[str, str]:
        """Read the rows over a connection to this node."""
        statement = READ_KEYS.format(markers=", ".join(["%s"] * len(keys)))
        with contextlib.closing(self.open(node, options, READ_REPLICA_S, writable=False)) as connection:
            return dict(connection.execute(statement, keys).fetchall())

    def classify_error(self, error: BaseException) -> Reason | None:
        code = _sqlstate(error)
        if code.startswith(ROLLBACK) and code != UNKNOWN:
            return Reason.ABORTED
        return Reason.NO_DATA if code in NO_TABLE else super().classify_error(error)

    def connect(self, node: Node, options: Mapping[str, Any], timeout_s: float) -> SqlStore:
        """Connections are opened when they are needed."""
        return SqlStore(self, node, options, timeout_s)


class SqlStore:
    """Implements `harness.products.key_value.Store`.

    Attributes:
        served_by: The node that executed the last operation.
    """

    def __init__(self, product: Sql, node: Node, options: Mapping[str, Any], timeout_s: float) -> None:
        self._product = product
        self._node = node
        self._options = options
        self._timeout_s = timeout_s
        self._connections: dict[bool, Any] = {}  # by whether they are writable
        self._pauses = Pauses(options, timeout_s)
        self.served_by = node.name
        self._reads_replica = reads_own_node(options)

    def get(self, key: str) -> tuple[str | None, int]:
        """Read from the node that `--read` selects."""
        return self._read(key, writable=not self._reads_replica)

    def get_latest(self, key: str) -> tuple[str | None, int]:
        """Read from the primary, before an update."""
        return self._read(key, writable=True)

    def put(self, key: str, text: str, version: int | None = None) -> int | None:
        """Write; with a version, only if the row still has it."""
        if version is None:
            self._execute(self._product.upsert, (key, text, text))
            return 0
        if version:
            cursor = self._execute(REPLACE, (text, key, version))
            return version + 1 if cursor.rowcount else None
        # Version 0 means that there was no row.
        try:
            self._execute(INSERT, (key, text))
        except Refused as rejection:
            if _sqlstate(rejection.__cause__).startswith(DUPLICATE):  # another client inserted it first
                return None
            raise
        return 1

    def delete(self, key: str) -> bool:
        """Delete the row, and return whether there was one."""
        return bool(self._execute(DELETE, (key,)).rowcount)

    def transact(self, micro_ops: Sequence[Any]) -> list[Any]:
        """Run one transaction at the chosen isolation level. A read-only one follows `--read`."""
        results = []
        with self._transaction(is_read_only=not any(f in WRITES for f, _, _ in micro_ops)) as connection:
            for f, key, argument in micro_ops:
                results.append([f, key, self._run_micro_op(connection, f, key, argument)])
                self._pauses.wait()
        return results

    def read_balances(self, bank: str, accounts: Sequence[str]) -> dict[str, Any]:
        """Read the accounts one by one in a transaction, so that only its isolation makes them agree."""
        with self._transaction(is_read_only=True) as connection:
            return {account: self._read_balance(connection, bank, account) for account in accounts}

    def transfer(self, bank: str, source: str, destination: str, amount: int) -> bool:
        """Read both balances and write them back, as an application would. Returns False if the source lacks funds."""
        with self._transaction(is_read_only=False) as connection:
            balances = {
                source: self._read_balance(connection, bank, source) - amount,
                destination: self._read_balance(connection, bank, destination) + amount,
            }
            if balances[source] < 0:
                return False
            for account in sorted(balances):  # in one order, so that two transfers do not deadlock
                self._run_micro_op(connection, "w", f"{bank}:{account}", balances[account])
        return True

    def _read_balance(self, connection: Any, bank: str, account: str) -> Any:
        balance = _read_value(connection, f"{bank}:{account}", NUMBER)
        return OPENING_BALANCE if balance is None else balance

    @contextlib.contextmanager
    def _transaction(self, *, is_read_only: bool) -> Iterator[Any]:
        """Yield a connection inside a transaction, and commit it after the block."""
        on_replica = self._reads_replica and is_read_only
        connection = self._connect(writable=not on_replica)
        if not is_read_only:
            self._limit_hanging_writes()
        if on_replica:
            level = "REPEATABLE READ"
        else:
            level = str(self._options["isolation"]).replace("-", " ").upper()
        try:
            for statement in self._product.begin:
                connection.execute(statement.format(level=level))  # one of LEVELS
            yield connection
        except Exception as error:  # without a commit nothing happened, whatever state the server is in
            self._abort(connection, error)
            raise Refused(describe(error)) from error
        self._commit(connection)

    def close(self) -> None:
        """Close both connections."""
        for connection in self._connections.values():
            with contextlib.suppress(Exception):
                connection.close()
        self._connections = {}

    def _run_micro_op(self, connection: Any, f: str, key: Any, argument: Any) -> Any:
        """Run one micro-operation of a transaction, and return the value to record for it."""
        if f in SCANS:
            return {name: parse_value(name, text) for name, text in _scan(connection, f, key)}
        if f == "r":
            return _read_value(connection, str(key))
        text = json.dumps(argument)
        if f == "append":
            connection.execute(self._product.append, (str(key), f"[{text}]", text))
        elif argument is None:
            connection.execute(DELETE, (str(key),))
        else:
            connection.execute(self._product.upsert, (str(key), text, text))
        return argument

    def _abort(self, connection: Any, error: Exception) -> None:
        """Roll back after a conflict, which is routine. After other errors, reconnect: the primary may have moved."""
        if _sqlstate(error).startswith(ROLLBACK):
            with contextlib.suppress(Exception):
                connection.execute("ROLLBACK")
                return
        self.close()

    def _read(self, key: str, *, writable: bool) -> tuple[str | None, int]:
        row = self._connect(writable=writable).execute(READ, (key,)).fetchone()
        if not row:
            return None, 0
        text, version = row
        return text, int(version)

    def _execute(self, statement: str, parameters: Sequence[Any]) -> Any:
        connection = self._connect(writable=True)
        self._limit_hanging_writes()
        try:
            return connection.execute(statement, parameters)
        except Exception as error:
            if _sqlstate(error) == READ_ONLY:  # the primary has moved
                self.close()
            raise self._classify(error) from error

    def _limit_hanging_writes(self) -> None:
        if self._product.count_hanging(self.served_by) >= HANGING_MAX:
            raise Refused(f"not sent, because {HANGING_MAX} earlier requests to {self.served_by} still hang")

    def _commit(self, connection: Any) -> None:
        try:
            connection.execute("COMMIT")
        except Exception as error:
            self._abort(connection, error)  # a rejection may leave the transaction open, for a later commit to include
            raise self._classify(error) from error

    def _classify(self, error: Exception) -> Exception:
        """Convert the error to `Refused` if its SQLSTATE says that nothing happened."""
        code = _sqlstate(error)
        if code[:2] in self._product.rejections and code != UNKNOWN:
            return Refused(describe(error))
        return error

    def _connect(self, *, writable: bool) -> Any:
        if writable not in self._connections:
            try:
                opened = self._product.open(self._node, self._options, self._timeout_s, writable)
            except Exception as error:  # nothing was sent
                raise Refused(describe(error)) from error
            self._connections[writable] = opened
        connection = self._connections[writable]
        if writable:
            self.served_by = self._product.node_of(connection, self._node)
        else:
            self.served_by = self._node.name
        return connection


def _read_value(connection: Any, key: str, expected: Any = object) -> Any:
    row = connection.execute(READ, (key,)).fetchone()
    return parse_value(key, row[0], expected) if row else None


def _scan(connection: Any, f: str, query: Sequence[Any]) -> Any:
    """Return the rows (key, text) of a range, [first, last], or of a predicate, such as [">", 100]."""
    if f == "rr":
        return connection.execute(READ_RANGE, query).fetchall()
    try:
        return connection.execute(READ_MATCHING[query[0]], query[1:]).fetchall()
    except Exception as error:
        if _sqlstate(error) == NOT_A_NUMBER:  # a text starts like a number but does not parse
            raise CorruptValueError(describe(error)) from error
        raise


def _sqlstate(error: BaseException | None) -> str:
    return str(getattr(error, "sqlstate", "") or "")


def describe(error: Exception) -> str:
    """Format the type and the first line of a driver's error."""
    lines = str(error).strip().splitlines()
    first_line = lines[0] if lines else ""
    return f"{type(error).__name__}: {first_line}"
