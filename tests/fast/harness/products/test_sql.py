"""The base class of SQL products, tested on SQLite."""

from __future__ import annotations

import asyncio
import sqlite3
from collections.abc import Mapping
from pathlib import Path
from types import MappingProxyType
from typing import Any

import pytest

from splitbrain.harness.products import Refused, Sql
from splitbrain.harness.products.sql import SqlStore
from splitbrain.history.op import Op
from tests.support.clusters import ClusterAt

OPTIONS: Mapping[str, Any] = MappingProxyType({"read": "primary", "isolation": "serializable", "deadline_s": 120.0})
CLUSTER: Any = ClusterAt({"n1": ("n1", 1), "n2": ("n2", 1)})


class FakeConnection:
    """SQLite with the placeholders and errors of other drivers."""

    def __init__(self, file: Path) -> None:
        self.sqlite = sqlite3.connect(file, isolation_level=None, check_same_thread=False, timeout=10)
        self.statements: list[str] = []
        self.failures: dict[str, Exception] = {}  # by verb: the error of the next such statement

    def execute(self, statement: str, parameters: tuple[Any, ...] = ()) -> Any:
        self.statements.append(statement)
        verb = statement.split()[0]
        if verb in self.failures:
            raise self.failures.pop(verb)
        if verb == "BEGIN":
            statement = "BEGIN IMMEDIATE"
        try:
            return self.sqlite.execute(statement.replace("%s", "?"), parameters)
        except sqlite3.IntegrityError as error:
            raise make_driver_error("23505") from error  # unique violation

    def close(self) -> None:
        self.sqlite.close()


def make_driver_error(code: str | None) -> Exception:
    """An error with the SQLSTATE `code`. Without a code, the connection was lost."""
    message = "the server said no" if code else "connection lost"
    error = RuntimeError(message)
    error.sqlstate = code  # type: ignore[attr-defined]  # as drivers do
    return error


class Sqlite(Sql):
    name = "sqlite"
    ports = MappingProxyType({"client": 1})

    def __init__(self, file: Path) -> None:
        self.file = file
        self.opened: list[tuple[str, bool]] = []  # node, and whether the connection is writable
        self.connections: list[FakeConnection] = []

    def open(self, node: Any, options: Mapping[str, Any], timeout_s: float, writable: bool) -> FakeConnection:
        self.opened.append((node.name, writable))
        self.connections.append(FakeConnection(self.file))
        return self.connections[-1]

    def node_of(self, connection: Any, node: Any) -> str:
        return "n1"


@pytest.fixture
def product(tmp_path: Path) -> Sqlite:
    product = Sqlite(tmp_path / "db")
    product.prepare(product.members_of(CLUSTER), OPTIONS)
    product.opened.clear()
    return product


def invoke_all(product: Sqlite, *ops: Op, home: str = "n2", **options: Any) -> list[Op]:
    async def run() -> list[Op]:
        client = product.client(CLUSTER, home, {**OPTIONS, **options}, 0)
        try:
            return [await client.invoke(op) for op in ops]
        finally:
            await client.close()

    return asyncio.run(run())


def test_every_operation_works_on_rows(product: Sqlite) -> None:
    steps = [
        ["r", "t", None],
        ["append", "t", 1],
        ["append", "t", 2],
        ["r", "t", None],
        ["w", "u", 3],
        ["r", "u", None],
    ]
    answers = invoke_all(
        product,
        Op(f="read", key="a"),
        Op(f="write", key="a", value=1),
        Op(f="cas", key="a", value=[1, 2]),
        Op(f="cas", key="a", value=[1, 3]),
        Op(f="append", key="b", value=7),
        Op(f="append", key="b", value=8),
        Op(f="read", key="b"),
        Op(f="txn", value=steps),
    )
    assert [(op.type, op.value) for op in answers[:7]] == [
        ("ok", None),
        ("ok", 1),
        ("ok", [1, 2]),
        ("fail", [1, 3, 2]),
        ("ok", 7),
        ("ok", 8),
        ("ok", [7, 8]),
    ]
    assert [value for f, _, value in answers[7].value if f == "r"] == [None, [1, 2], 3]
    assert {(op.node, op.version) for op in answers} == {("n1", None)}  # the primary, whichever node was requested


@pytest.mark.parametrize(
    ("read", "chosen", "hops", "replica"),
    [
        ("primary", "n2", True, False),
        ("replica", None, False, True),
        ("auto", None, True, False),
        ("auto", "n2", True, True),
        ("auto", "n2", False, False),  # a final read: a standby that lags would look like a violation
    ],
)
def test_reads_are_routed_by_the_option(
    product: Sqlite, read: str, chosen: str | None, hops: bool, replica: bool
) -> None:
    (answer,) = invoke_all(product, Op(f="read", key="a", node=chosen), read=read, hops=hops)
    assert product.opened == [("n2", not replica)]
    expected_node = "n2" if replica else "n1"
    assert answer.node == expected_node


def open_store(product: Sqlite) -> tuple[SqlStore, FakeConnection]:
    store = product.connect(product.members_of(CLUSTER)["n1"], OPTIONS, 5.0)
    store.get("a")
    return store, product.connections[-1]


def test_a_rejected_statement_fails_and_a_lost_commit_is_indeterminate(product: Sqlite) -> None:
    transfer = [["append", "t", 1]]
    for verb, code, expected_error in (
        ("INSERT", None, Refused),
        ("COMMIT", "40001", Refused),  # serialization failure
        ("COMMIT", "40003", RuntimeError),  # statement completion unknown
        ("COMMIT", "57P01", RuntimeError),  # administrator shutdown
        ("COMMIT", None, RuntimeError),
    ):
        store, connection = open_store(product)
        connection.failures[verb] = make_driver_error(code)
        with pytest.raises(expected_error):
            store.transact(transfer)
        store.close()
    store, connection = open_store(product)
    for code, expected_error in (("57P01", RuntimeError), ("40003", RuntimeError), ("25006", Refused)):
        connection.failures["INSERT"] = make_driver_error(code)
        with pytest.raises(expected_error):
            store.put("new", "1", 0)
    assert store.put("new", "1", 0) == 1
    assert product.connections[-1] is not connection  # a read-only server is no longer the primary
    assert store.put("new", "2", 0) is None  # another transaction won
    assert store.put("new", "2", 7) is None
    assert store.put("new", "2", 1) == 2
    store.close()


def test_scans_see_inserts_and_deletes_and_compare_numbers(product: Sqlite) -> None:
    writes = [["w", "a", 10], ["w", "b", 2], ["w", "c", 9], ["w", "d", -1], ["append", "e", 1], ["w", "b", None]]
    scans = [["rr", ["a", "c"], None], ["rp", ["<=", 9], None]]
    (answer,) = invoke_all(product, Op(f="txn", value=[*writes, *scans]))
    assert [rows for _, _, rows in answer.value[-2:]] == [{"a": 10, "c": 9}, {"c": 9, "d": -1}]


def test_a_conflict_is_rolled_back_on_the_same_connection(product: Sqlite) -> None:
    store, connection = open_store(product)
    connection.failures["SELECT"] = make_driver_error("40P01")  # deadlock
    with pytest.raises(Refused):
        store.transact([["w", "a", 1], ["r", "b", None]])
    assert store.transact([["r", "a", None]]) == [["r", "a", None]]
    assert len(product.opened) == 1
    store.close()


@pytest.mark.parametrize("code", ["40001", "55000"])
def test_a_rejected_commit_leaves_no_transaction_open(product: Sqlite, code: str) -> None:
    store, connection = open_store(product)
    connection.failures["COMMIT"] = make_driver_error(code)
    with pytest.raises(Refused):
        store.transact([["append", "t", 1]])
    assert store.get("t") == (None, 0)
    store.close()


def test_a_transfer_moves_money_unless_it_would_overdraw(product: Sqlite) -> None:
    transfer = Op(f="transfer", key="bank", value={"from": "a2", "to": "a1", "amount": 60})
    first, second, read = invoke_all(product, transfer, transfer, Op(f="read", key="bank", value=["a1", "a2", "a3"]))
    assert (first.type, second.type, second.error) == ("ok", "fail", "insufficient")
    assert read.value == {"a1": 160, "a2": 40, "a3": 100}


def test_a_transfer_may_empty_an_account(product: Sqlite) -> None:
    read = Op(f="read", key="bank", value=["a1", "a2"])
    [before] = invoke_all(product, read)
    transfer = Op(f="transfer", key="bank", value={"from": "a2", "to": "a1", "amount": before.value["a2"]})
    _, after = invoke_all(product, transfer, read)
    assert after.value == {"a1": sum(before.value.values()), "a2": 0}


@pytest.mark.parametrize("isolation", ["read-committed", "repeatable-read", "serializable"])
@pytest.mark.parametrize("read", ["primary", "replica"])
@pytest.mark.parametrize(
    ("op", "is_read_only"),
    [
        (Op(f="txn", value=[["r", "a", None], ["rr", ["a", "b"], None]]), True),
        (Op(f="read", key="bank", value=["a", "b"]), True),
        (Op(f="txn", value=[["r", "a", None], ["w", "a", 1]]), False),
        (Op(f="transfer", key="bank", value={"from": "a", "to": "b", "amount": 1}), False),
    ],
)
def test_a_transaction_has_the_chosen_level_unless_a_replica_serves_it(
    product: Sqlite, op: Op, is_read_only: bool, read: str, isolation: str
) -> None:
    [completion] = invoke_all(product, op, read=read, isolation=isolation)
    level, node = ("repeatable-read", "n2") if is_read_only and read == "replica" else (isolation, "n1")
    begin, *_, end = product.connections[-1].statements
    assert (begin, end) == (f"BEGIN ISOLATION LEVEL {level.upper().replace('-', ' ')}", "COMMIT")
    assert (completion.type, completion.node) == ("ok", node)
