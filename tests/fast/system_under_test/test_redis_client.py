"""Redis: which responses make a write succeed, fail or stay indeterminate, and when a node counts as healthy."""

from __future__ import annotations

import asyncio
from unittest.mock import MagicMock

import pytest
from redis import exceptions

from splitbrain.harness.products.key_value import KeyValueClient
from splitbrain.history.op import Op
from splitbrain.interfaces.product_protocol import members_at
from splitbrain.system_under_test import redis

MEMBERS = members_at({f"n{number}": (f"host{number}", 6379) for number in (1, 2, 3)}, redis.SYSTEM.ports)
GROUP = {"ip": "host2", "port": 6379, "flags": "master", "num-other-sentinels": 2, "config-epoch": 4}


@pytest.fixture
def server(monkeypatch) -> MagicMock:
    """Stands in for every connection to a cluster whose primary is n2."""
    connection = MagicMock()
    connection.__enter__.return_value = connection
    connection.sentinel_master.return_value = GROUP
    connection.role.return_value = ["master"]
    connection.wait.return_value = 1
    monkeypatch.setattr(redis, "dial", lambda *_: connection)
    return connection


def write(replication: str) -> Op:
    client = KeyValueClient(redis.SYSTEM, MEMBERS, "n1", {"replication": replication, "deadline_s": 600})
    return asyncio.run(client.invoke(Op(f="write", key="k", value=1)))


@pytest.mark.parametrize(
    ("command", "answer", "outcome"),
    [
        ("wait", 1, "ok"),
        ("sentinel_master", exceptions.TimeoutError(), "fail"),
        ("role", ["slave"], "fail"),
        ("set", exceptions.ReadOnlyError(), "fail"),
        ("set", exceptions.ConnectionError(), "info"),
        ("wait", 0, "info"),
        ("wait", exceptions.BusyLoadingError(), "info"),
    ],
)
def test_a_write_fails_only_if_the_primary_did_not_apply_it(server, command, answer, outcome) -> None:
    getattr(server, command).side_effect = [answer]
    assert write("wait").type == outcome


def test_an_asynchronous_write_is_acknowledged_by_the_primary_alone(server) -> None:
    server.wait.return_value = 0
    completion = write("async")
    assert (completion.type, completion.node) == ("ok", "n2")


def test_a_replaced_primary_is_unhealthy_and_older_than_its_successor(server) -> None:
    server.info.return_value = {"role": "master", "redis_version": "7.0.15"}
    old = redis.SYSTEM.status(MEMBERS["n1"])
    new = redis.SYSTEM.status(MEMBERS["n2"])
    assert (old.not_ready_reason, new.not_ready_reason) == ("its Sentinel names another primary", "")
    assert old.term < new.term


def test_nodes_that_share_a_host_are_distinguished_by_their_ports(server) -> None:
    members = members_at({"n1": ("host2", 6378), "n2": ("host2", 6379)}, redis.SYSTEM.ports)
    store = redis.RedisStore(members["n1"], replicas=0, timeout_s=600)
    store.get("k")
    assert store.served_by == "n2"
    server.info.return_value = {"role": "master", "redis_version": "7.0.15"}
    assert redis.SYSTEM.status(members["n1"]).not_ready_reason == "its Sentinel names another primary"
