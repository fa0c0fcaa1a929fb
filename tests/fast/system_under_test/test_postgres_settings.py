"""How the nodes of PostgreSQL and Patroni start, and when they are ready."""

from __future__ import annotations

import asyncio
from typing import Any
from unittest.mock import AsyncMock, MagicMock

import pytest

from splitbrain.harness import products
from splitbrain.harness.environments.running.environment import RunningCluster
from splitbrain.interfaces.product_protocol import Address, Members
from splitbrain.system_under_test import patroni, postgres


def unreachable(*_: Any) -> None:
    raise OSError


@pytest.mark.parametrize("nodes", [3, 5])
def test_a_commit_with_remote_apply_waits_for_every_standby(nodes: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(postgres, "run_query", unreachable)
    names = [f"n{number}" for number in range(nodes)]
    cluster = Members(tuple(Address(name, name, {"client": 1}, has_data=False) for name in names))
    options = {"replication": "remote-apply", "synchronous_commit": "on"}
    start = asyncio.run(postgres.SYSTEM.start(cluster.nodes[0], cluster, options))
    assert f"synchronous_standby_names=ANY {nodes - 1} (*)" in start.command


@pytest.mark.parametrize("replication", ["quorum", "remote-apply"])
def test_a_single_node_waits_for_no_standby(replication: str) -> None:
    cluster = Members((Address("n1", "n1", {"client": 1}, has_data=False),))
    options = {"replication": replication, "synchronous_commit": "on"}
    assert "synchronous_standby_names" not in postgres.choose_settings(cluster.nodes[0], cluster, options)


@pytest.mark.parametrize(
    ("found", "before"), [("", []), ("/data/db/postmaster.pid\n", [["rm", "/data/db/postmaster.pid"]])]
)
def test_an_empty_lock_file_is_deleted_before_a_start(
    found: str, before: list[list[str]], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(Address, "run", AsyncMock(return_value=found))
    cluster = Members((Address("n1", "n1", {"client": 1}, data="/data"),))
    options = {"replication": "async", "synchronous_commit": "on"}
    start = asyncio.run(postgres.SYSTEM.start(cluster.nodes[0], cluster, options))
    assert list(map(list, start.before)) == before


def test_a_cluster_that_already_runs_gets_its_table_once_at_its_own_port(monkeypatch: pytest.MonkeyPatch) -> None:
    status = (False, "17.0", "leads", "1")
    monkeypatch.setattr(postgres, "run_query", lambda _, query: status if query == postgres.STATUS else (True,))
    connect = MagicMock()
    monkeypatch.setattr("psycopg.connect", connect)
    monkeypatch.setenv("PGUSER", "shop")
    cluster = RunningCluster({"n1": ("db", 5433)}, postgres.SYSTEM.ports, "run-")
    for _ in range(2):
        asyncio.run(postgres.SYSTEM.wait_ready(cluster, {}, 30))
    [call] = connect.call_args_list
    assert "host=db port=5433" in call.args[0]
    assert "user=" not in call.args[0]
    assert "client_encoding=utf8" in call.args[0]
    assert "CREATE TABLE IF NOT EXISTS" in connect.return_value.execute.call_args_list[0].args[0]


@pytest.mark.parametrize(
    ("is_synchronous", "role", "is_ready"),
    [(False, "replica", True), (True, "replica", False), (True, "sync_standby", True)],
)
def test_patroni_is_ready_once_it_can_fail_over(
    is_synchronous: bool, role: str, is_ready: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    answers = {
        "/patroni": {"role": "master", "state": "running", "patroni": {"version": "3.0.2"}},
        "/config": {"synchronous_mode": is_synchronous},
        "/cluster": {"members": [{"role": "leader"}, {"role": role}]},
    }
    monkeypatch.setattr(products, "request_json", lambda _http, _method, path: (200, answers[path]))
    status = patroni.SYSTEM.status(Address("n1", "db", patroni.SYSTEM.ports))
    assert (status.not_ready_reason == "") == is_ready
