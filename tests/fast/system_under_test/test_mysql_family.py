"""The MySQL family without servers: which errors are refusals, where clients write, and who takes over."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock, MagicMock

import pymysql
import pytest

from splitbrain.harness.history.op import Op
from splitbrain.harness.interfaces.product_protocol import Members, members_at
from splitbrain.system_under_test import galera, mysql, mysql_family

NAMES = ("n1", "n2", "n3")
CLUSTER: Any = SimpleNamespace(nodes=NAMES, address=lambda node: (node, 3306))
OPTIONS = {"read": "primary", "isolation": "serializable", "route": "own", "sync_wait": "off", "deadline_s": 60}
WRITE = Op(f="write", key="k", value=1)


def members() -> Members:
    return members_at({name: (name, 3306) for name in NAMES}, {})


def invoke(product: Any, op: Op) -> Op:
    async def run() -> Op:
        client = product.client(CLUSTER, "n2", OPTIONS, 0)
        completion: Op = await client.invoke(op)
        await client.close()
        return completion

    return asyncio.run(run())


@pytest.mark.parametrize(("op", "verb"), [(WRITE, "INSERT"), (Op(f="txn", value=[["append", "k", 1]]), "COMMIT")])
@pytest.mark.parametrize(
    ("number", "outcome"),
    [(1213, "fail"), (1290, "fail"), (1047, "fail"), (1180, "info"), (1317, "info"), (2013, "info")],
    ids=["deadlock", "read-only", "not-primary", "error-during-commit", "interrupted", "connection-lost"],
)
def test_a_write_fails_only_if_it_surely_did_not_happen(op, verb, number, outcome, monkeypatch) -> None:
    def execute(statement: str, _: Any) -> None:
        if statement.startswith(verb):
            raise pymysql.OperationalError(number, "no")

    monkeypatch.setattr("pymysql.connect", connect := MagicMock())
    connect.return_value.cursor.return_value.execute = execute
    completion = invoke(galera.SYSTEM, op)
    assert completion.type == outcome and str(number) in str(completion.error)


@pytest.mark.parametrize(
    ("primaries", "outcome", "served_by"), [(["n3"], "ok", "n3"), (["n3", "n2"], "ok", "n2"), ([], "fail", "n2")]
)
def test_a_client_passes_over_dead_and_read_only_nodes(primaries, outcome, served_by, monkeypatch) -> None:
    def connect(host: str, **_: Any) -> Any:
        if host == "n1":
            raise pymysql.OperationalError(2003, "cannot connect")
        connection = MagicMock()
        connection.cursor.return_value.fetchone.return_value = (host not in primaries,)
        return connection

    monkeypatch.setattr("pymysql.connect", connect)
    completion = invoke(mysql.MARIADB, WRITE)
    assert (completion.type, completion.node) == (outcome, served_by)


@pytest.mark.parametrize(
    ("product", "behind", "ahead"),
    [(mysql.MARIADB, "0-7-9", "0-1-10"), (mysql.MYSQL, "3e-11:1-50", "3e-11:1-50,\n4f-22:1"), (mysql.MYSQL, "", "a:1")],
)
def test_a_fail_over_promotes_the_most_advanced_replica(product, behind, ahead, monkeypatch) -> None:
    sent: dict[str, list[str]] = {"n2": [], "n3": []}

    def ask(node: Any, *statements: str, **_: Any) -> list[dict[str, Any]]:
        sent[node.name] += statements
        position = ahead if node.name == "n3" else behind
        row = {product.received: position, "code": 0, "position": position}
        return [row for statement in statements if statement.startswith(("SELECT", "SHOW"))]

    monkeypatch.setattr(mysql, "ask", ask)
    cluster = members()
    assert asyncio.run(product.fail_over(cluster, cluster["n1"])).startswith("n3 was promoted")
    assert product.follow.format(host="n3", port=3306) in sent["n2"] and "RESET REPLICA ALL" in sent["n3"]


def test_galera_is_bootstrapped_from_its_most_advanced_node() -> None:
    nodes = tuple(AsyncMock(data="/data", run=AsyncMock(return_value=f"af-8e:{last}\n")) for last in (9, 10, -1))
    asyncio.run(galera.bootstrap(Members(nodes)))
    bootstrapped = [any("/data/bootstrap" in call.args for call in node.run.call_args_list) for node in nodes]
    assert bootstrapped == [False, True, False]


@pytest.mark.parametrize(
    ("changed", "leads", "is_ready"),
    [
        ({}, True, True),
        ({"local_index": "1"}, False, True),
        ({"cluster_size": "2"}, True, False),
        ({"local_state_comment": "Joined"}, True, False),
        ({"cluster_status": "non-Primary"}, False, False),
    ],
)
def test_a_galera_node_is_ready_when_it_is_synced_with_all_others(changed, leads, is_ready, monkeypatch) -> None:
    state = {"cluster_status": "Primary", "cluster_size": "3", "cluster_conf_id": "2", "version": "10.11"}
    state |= {"local_state_comment": "Synced", "local_index": "0", **changed}
    rows = [{"Variable_name": f"wsrep_{name}", "Value": value} for name, value in state.items()]
    monkeypatch.setattr(mysql_family, "ask", lambda *_: rows)
    status = galera.SYSTEM.status(members()["n1"])
    assert (status.leads, not status.missing) == (leads, is_ready)
