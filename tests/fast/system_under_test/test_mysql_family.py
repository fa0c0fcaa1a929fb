"""The MySQL family without servers: which errors are rejections, where clients write, and who takes over."""

from __future__ import annotations

import asyncio
from typing import Any
from unittest.mock import MagicMock

import pymysql
import pytest

from splitbrain.base.errors import RemoteError
from splitbrain.harness.products import Refused
from splitbrain.history.op import Op
from splitbrain.interfaces.product_protocol import Members, members_at
from splitbrain.system_under_test import galera, mysql, mysql_family
from tests.support.clusters import ClusterAt

NAMES = ("n1", "n2", "n3")
CLUSTER: Any = ClusterAt({node: (node, 3306) for node in NAMES})
OPTIONS = {"read": "primary", "isolation": "serializable", "route": "own", "sync_wait": "off", "deadline_s": 60}
WRITE = Op(f="write", key="k", value=1)


def make_members() -> Members:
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
def test_a_write_fails_only_if_it_definitely_did_not_happen(op, verb, number, outcome, monkeypatch) -> None:
    def execute(statement: str, _: Any) -> None:
        if statement.startswith(verb):
            raise pymysql.OperationalError(number, "no")

    connect = MagicMock()
    monkeypatch.setattr("pymysql.connect", connect)
    connect.return_value.cursor.return_value.execute = execute
    completion = invoke(galera.SYSTEM, op)
    assert completion.type == outcome
    assert str(number) in str(completion.error)


@pytest.mark.parametrize(
    ("primaries", "outcome", "served_by"), [(["n3"], "ok", "n3"), (["n3", "n2"], "ok", "n2"), ([], "fail", "n2")]
)
def test_a_client_skips_dead_and_read_only_nodes(primaries, outcome, served_by, monkeypatch) -> None:
    def connect(host: str, **_: Any) -> Any:
        if host == "n1":
            raise pymysql.OperationalError(2003, "cannot connect")
        connection = MagicMock()
        connection.cursor.return_value.fetchone.return_value = (host not in primaries,)  # is it read-only?
        return connection

    monkeypatch.setattr("pymysql.connect", connect)
    completion = invoke(mysql.MARIADB, WRITE)
    assert (completion.type, completion.node) == (outcome, served_by)


def test_a_client_leaves_a_primary_that_has_become_read_only(monkeypatch) -> None:
    primaries = ["n2"]

    def connect(host: str, **_: Any) -> Any:
        def execute(statement: str, _: Any) -> None:
            if statement.startswith("INSERT") and host not in primaries:
                raise pymysql.OperationalError(1290, "read-only")

        connection = MagicMock()
        connection.cursor.return_value.execute = execute
        connection.cursor.return_value.fetchone.return_value = (host not in primaries,)  # is it read-only?
        return connection

    monkeypatch.setattr("pymysql.connect", connect)
    store = mysql.MYSQL.connect(make_members()["n2"], OPTIONS, 60)
    store.put("k", "1")
    primaries[0] = "n3"
    with pytest.raises(Refused):
        store.put("k", "2")
    store.put("k", "3")
    assert store.served_by == "n3"


@pytest.mark.parametrize(
    ("product", "behind", "ahead"),
    [(mysql.MARIADB, "0-7-9", "0-1-10"), (mysql.MYSQL, "3e-11:1-50", "3e-11:1-50,\n4f-22:1"), (mysql.MYSQL, "", "a:1")],
)
def test_a_failover_promotes_the_most_advanced_replica(product, behind, ahead, monkeypatch) -> None:
    sent: dict[str, list[str]] = {"n2": [], "n3": []}

    def run_statements(node: Any, *statements: str, **_: Any) -> list[dict[str, Any]]:
        sent[node.name] += statements
        position = ahead if node.name == "n3" else behind
        row = {product.received: position, "code": 0, "position": position}
        return [row for statement in statements if statement.startswith(("SELECT", "SHOW"))]

    monkeypatch.setattr(mysql, "run_statements", run_statements)
    cluster = make_members()
    assert asyncio.run(product.failover(cluster, cluster["n1"])).startswith("n3 was promoted")
    assert product.follow.format(host="n3", port=3306, password=cluster.password) in sent["n2"]
    assert "RESET REPLICA ALL" in sent["n3"]


class FakeGaleraNode:
    """A node whose data directory is a dict. Its server recovers up to `last_commit`; None for damaged data."""

    host = "db"
    data = "/data"
    files = "/files"
    ports = galera.SYSTEM.ports
    has_data = False  # as at its first start: this is measured only when a node starts

    def __init__(self, name: str, last_commit: int | None, cluster_id: str = "af-8e") -> None:
        self.name = name
        self.last_commit = last_commit
        self.is_running = True
        self.contents = {"/data/db/grastate.dat": f"uuid: {cluster_id}\n", "/data/db/gvwstate.dat": ""}
        self.members = Members(())
        self.started: Any = None

    async def run(self, program: str, *arguments: str, timeout_s: float = 10.0) -> str:
        assert not self.is_running, "a second server must not open the data of a running one"
        path = arguments[-1]
        if program == "touch":
            self.contents[path] = ""
        elif program == "rm":
            self.contents.pop(path, None)
        elif program == "cat" and path in self.contents:
            return self.contents[path]
        elif program == "mariadbd" and self.last_commit is not None:
            return f"[Note] WSREP: Recovered position: af-8e:{self.last_commit},0-1-7\n"
        else:
            raise RemoteError(self.name, program, 1)
        return ""

    async def kill(self) -> None:
        self.is_running = False

    async def start(self) -> None:
        self.has_data = True
        self.started = await galera.SYSTEM.start(self, self.members, {})
        for command in self.started.before:
            if command[0] == "rm":
                await self.run(*command)
        self.is_running = True


def galera_cluster(*nodes: Any) -> Members:
    cluster = Members(nodes, formed=True)
    for node in nodes:
        node.members = cluster
    return cluster


def restart(node: FakeGaleraNode) -> list[str]:
    """Kill and start a node, and return its command line."""
    asyncio.run(node.kill())
    asyncio.run(node.start())
    return list(node.started.command)


def test_galera_is_bootstrapped_once_from_its_most_advanced_node() -> None:
    nodes = [
        FakeGaleraNode("n1", last_commit=9),
        FakeGaleraNode("n2", last_commit=10),
        FakeGaleraNode("n3", last_commit=None),
    ]
    asyncio.run(galera.bootstrap(galera_cluster(*nodes)))
    assert ["--wsrep-new-cluster" in node.started.command for node in nodes] == [False, True, False]
    assert not any("/data/db/gvwstate.dat" in node.contents for node in nodes)
    assert "--wsrep-new-cluster" not in restart(nodes[1]), "a second cluster would diverge from the first"


@pytest.mark.parametrize(
    ("last_commit", "cluster_id", "position"),
    [
        (57, "af-8e", "af-8e:57"),
        (None, "af-8e", f"{galera.NO_POSITION.cluster_id}:-1"),
        (57, galera.NO_POSITION.cluster_id, f"{galera.NO_POSITION.cluster_id}:-1"),
    ],
    ids=["intact", "damaged", "half-copied"],
)
def test_a_galera_node_resumes_from_its_last_commit_only_if_its_data_is_intact(last_commit, cluster_id, position):
    node = FakeGaleraNode("n1", last_commit, cluster_id)
    galera_cluster(node)
    assert f"--wsrep-start-position={position}" in restart(node)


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
    monkeypatch.setattr(mysql_family, "run_statements", lambda *_: rows)
    status = galera.SYSTEM.status(make_members()["n1"])
    assert status.is_leader == leads
    assert (not status.not_ready_reason) == is_ready
