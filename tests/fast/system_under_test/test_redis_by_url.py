"""Redis by URL: which server gets a command, and which errors mean that nothing happened."""

from contextlib import nullcontext
from unittest.mock import MagicMock, call

import pytest
from redis import ConnectionError as Disconnected
from redis import ResponseError

from splitbrain.harness.clients.urls import parse_url
from splitbrain.harness.products import Refused
from splitbrain.interfaces.product_protocol import members_at
from splitbrain.system_under_test import redis
from splitbrain.system_under_test.by_url import redis as by_url

MEMBERS = members_at({"n1": ("n1", 1), "n2": ("n2", 1)}, {})
KEY = f"{MEMBERS.name}:k"


@pytest.fixture
def servers(monkeypatch):
    """n1 is a replica of n2, and n3 is no member. A read returns the server's name."""
    servers = {name: MagicMock() for name in ("n1", "n2", "n3")}
    for name, server in servers.items():
        server.__enter__.return_value = server
        server.role.return_value = ["slave", "n2", "1", "connected"] if name == "n1" else ["master"]
        server.get.side_effect = {KEY: name}.get
        server.execute_command.side_effect = ResponseError("cluster support disabled")
    for module in (redis, by_url):
        monkeypatch.setattr(module, "dial", lambda node, port, _: node.ports[port] and servers[node.host])
    return servers


def prepare(servers, *, is_sharded=False, **options):
    for name, server in servers.items() if is_sharded else ():
        replies = {"INFO": "cluster_state:ok", "NODES": f"a x:1@2 master\nb inner-{name}:1@2 myself,master"}
        server.execute_command.side_effect = lambda *words, replies=replies: replies.get(words[-1])
    clients = by_url.RedisByUrl(parse_url("redis://{host}:{port}"), {})
    clients.prepare(MEMBERS, options)
    return clients.connect(MEMBERS["n1"], {"wait_replicas": 0} | options, 1)


@pytest.mark.parametrize(("read", "reader"), [("replica", "n1"), ("primary", "n2")])
def test_only_plain_reads_may_go_to_a_replica(servers, read, reader):
    store = prepare(servers, read=read, wait_replicas=2)
    assert (store.get_latest("k"), store.served_by) == (("n2", "n2"), "n2")
    assert (store.get("k"), store.served_by) == ((reader, reader), reader)
    assert store.get("absent") == (None, "")
    servers["n2"].wait.side_effect = [2, 1]
    assert store.put("k", "1")
    with pytest.raises(OSError, match="1"):
        store.put("k", "1")


def test_a_client_stays_with_its_primary_until_that_is_gone(servers):
    store = prepare(servers)
    statuses = map(store.clients.status, MEMBERS.nodes)
    assert [(status.is_leader, status.follows or "") for status in statuses] == [(False, "n2"), (True, "")]
    store.get("k")
    servers["n1"].role.side_effect = [ResponseError(text) for text in ("NOPERM", "ERR Unknown command", "BUSY")]
    servers["n2"].role.side_effect = [["master"], Disconnected(), Disconnected()]
    assert [store.get("k")[0] for _ in range(3)] == ["n2", "n1", "n1"]
    with pytest.raises(Refused):
        store.put("k", "1")
    assert store.served_by == "n1"


@pytest.mark.parametrize("code", ["MOVED", "ASK"])
@pytest.mark.parametrize(("address", "target", "named"), [("inner-n2:1", "n2", "n2"), ("n3:1", "n3", "n1")])
def test_a_redirection_is_followed_and_only_a_move_is_remembered(servers, code, address, target, named):
    store = prepare(servers, is_sharded=True, read="replica")
    servers["n1"].get.side_effect = [ResponseError(f"{code} 7 {address}")] * 2 + ["n1"]
    assert (store.get("k")[0], store.served_by) == (target, named)
    servers["n1"].execute_command.assert_called_with("READONLY")
    assert (call("ASKING") in servers[target].execute_command.mock_calls) == (code == "ASK")
    assert store.get_latest("k")[0] == (target if code == "MOVED" else "n1")


@pytest.mark.parametrize("error", [Disconnected(), ResponseError("TRYAGAIN"), ResponseError("MOVED 7 :1")])
def test_a_sharded_write_is_resent_only_after_a_redirection(servers, error):
    store = prepare(servers, is_sharded=True)
    servers["n1"].set = MagicMock(side_effect=error)
    with pytest.raises(Disconnected if isinstance(error, Disconnected) else Refused):
        store.put("k", "1")
    assert servers["n1"].set.call_count == (by_url.REDIRECTIONS_MAX if "MOVED" in str(error) else 1)


@pytest.mark.parametrize("only_leader", [False, True])
def test_a_replica_must_be_synchronized_and_respond_unless_declared_otherwise(servers, only_leader):
    servers["n1"].role.return_value[-1] = "sync"
    with pytest.raises(OSError, match="n1"):
        prepare(servers, only_leader_answers=only_leader)
    servers["n1"].role.side_effect = Disconnected()
    with nullcontext() if only_leader else pytest.raises(Disconnected):
        prepare(servers, only_leader_answers=only_leader)


@pytest.mark.parametrize("is_sharded", [False, True])
def test_an_audit_reads_the_keys_of_the_run_from_its_own_node(servers, is_sharded):
    replies = []
    pipeline = MagicMock(get=replies.append, execute_command=replies.append, execute=lambda: replies)
    servers["n1"].pipeline.return_value = pipeline
    clients = prepare(servers, is_sharded=is_sharded).clients
    assert clients.read_replica(MEMBERS["n1"], ["k", "k2"], {}) == {"k": KEY, "k2": f"{KEY}2"}
    assert ("READONLY" in replies) == is_sharded


def test_the_cleanup_reaches_an_unnamed_shard_while_a_named_node_is_down(servers):
    store = prepare(servers, is_sharded=True)
    store.put("k", "1")
    servers["n1"].role.side_effect = servers["n1"].execute_command.side_effect = Disconnected()
    slots = [(0, 1, ("n1", 1)), (2, 3, ("inner-n2", 1)), (4, 5, ("n3", 1))]
    servers["n2"].execute_command.side_effect = ["cluster_state:ok", "b inner-n2:1@2 myself,master", slots]
    with pytest.raises(Disconnected):
        store.clients.remove(MEMBERS)
    servers["n2"].pipeline().delete.assert_any_call(KEY)
    servers["n3"].pipeline().delete.assert_any_call(KEY)
