"""MongoDB's clients without servers: which errors are rejections, where operations go, and what sessions remember."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from types import SimpleNamespace
from typing import Any
from unittest.mock import MagicMock

import pytest
from bson import Timestamp
from pymongo import errors

from splitbrain.history.op import Op
from splitbrain.interfaces.product_protocol import members_at
from splitbrain.system_under_test import mongodb
from tests.support.clusters import ClusterAt

NAMES = ("n1", "n2", "n3")
CLUSTER: Any = ClusterAt({node: (node, 27017) for node in NAMES})
DEFAULTS = {option.name: option.default for option in mongodb.SYSTEM.options}
WRITE = Op(f="write", key="k", value=1)
APPEND = Op(f="txn", value=[["append", "k", 1]])


class FakeServer:
    """The driver's pool for one node, with its only session and its only collection."""

    def __init__(self, *, is_primary: bool) -> None:
        self.pool = MagicMock()
        self.pool.topology_description.server_descriptions.return_value = {"": MagicMock(is_writable=is_primary)}
        self.session = self.pool.start_session.return_value.__enter__.return_value
        self.documents = self.session.client["splitbrain"]["documents"]
        self.documents.with_options.return_value = self.documents
        self.documents.find_one.return_value = None


def start_servers(monkeypatch: pytest.MonkeyPatch, *primaries: str) -> Mapping[str, FakeServer]:
    servers = {name: FakeServer(is_primary=name in primaries) for name in NAMES}
    monkeypatch.setattr(mongodb, "open_pool", lambda node, _: servers[node.name].pool)
    return servers


def invoke(*ops: Op, **options: Any) -> Op:
    """Run operations in one client of n2, and return the last completion."""

    async def run() -> Op:
        client = mongodb.Mongodb().client(CLUSTER, "n2", {**DEFAULTS, "deadline_s": 600, **options}, 0)
        completions = [await client.invoke(op) for op in ops]
        await client.close()
        return completions[-1]

    return asyncio.run(run())


@pytest.mark.parametrize(
    ("error", "outcome"),
    [
        (errors.NotPrimaryError("not primary", {"code": 10107}), "fail"),
        (errors.ServerSelectionTimeoutError("no connection"), "fail"),
        (errors.NotPrimaryError("interrupted by a step-down", {"code": 11602}), "info"),
        (errors.WriteConcernError("no longer primary", 10107, {"code": 10107}), "info"),
        (errors.WTimeoutError("no majority", 64, {"code": 64}), "info"),
        (errors.NetworkTimeout("no answer"), "info"),
        (errors.AutoReconnect("connection closed"), "info"),
    ],
)
def test_a_write_fails_only_if_it_definitely_did_not_happen(error, outcome, monkeypatch) -> None:
    primary = start_servers(monkeypatch, "n1")["n1"]
    primary.documents.update_one.side_effect = error
    assert invoke(WRITE).type == outcome


def test_a_transaction_fails_before_its_commit_and_is_indeterminate_from_then_on(monkeypatch) -> None:
    primary = start_servers(monkeypatch, "n1")["n1"]
    primary.session.commit_transaction.side_effect = errors.NotPrimaryError("at the second try", {"code": 10107})
    assert invoke(APPEND).type == "info"
    primary.documents.update_one.side_effect = errors.NetworkTimeout("no answer")
    assert invoke(APPEND).type == "fail"
    assert primary.session.commit_transaction.call_count == 1


@pytest.mark.parametrize(
    ("primaries", "outcome", "served_by"), [(["n3"], "ok", "n3"), (["n1", "n2"], "ok", "n2"), ([], "fail", "n2")]
)
def test_a_write_goes_to_a_primary_and_its_own_node_comes_first(primaries, outcome, served_by, monkeypatch) -> None:
    start_servers(monkeypatch, *primaries)
    completion = invoke(WRITE)
    assert (completion.type, completion.node) == (outcome, served_by)


def test_a_compare_and_set_compares_the_text_on_the_server(monkeypatch) -> None:
    documents = start_servers(monkeypatch, "n1")["n1"].documents
    documents.find_one.side_effect = [{"text": "1"}, {"text": "3"}]
    documents.update_one.return_value.matched_count = 0
    completion = invoke(Op(f="cas", key="k", value=[1, 2]))
    assert documents.update_one.call_args.args[0] == {"_id": "k", "text": "1"}
    assert (completion.type, completion.value) == ("fail", [1, 2, 3])


@pytest.mark.parametrize("causal_sessions", ["on", "off"])
def test_a_session_carries_its_cluster_time_to_the_next_node_even_after_an_error(causal_sessions, monkeypatch) -> None:
    servers = start_servers(monkeypatch, "n1")
    servers["n1"].session.operation_time = Timestamp(7, 1)
    servers["n2"].documents.find_one.side_effect = errors.AutoReconnect("connection closed")
    reads = [Op(f="read", key="k", node=node) for node in ("n2", "n3")]
    assert invoke(WRITE, *reads, hops=True, causal_sessions=causal_sessions).node == "n3"
    servers["n3"].session.advance_operation_time.assert_called_with(Timestamp(7, 1))
    servers["n3"].pool.start_session.assert_called_once_with(causal_consistency=causal_sessions == "on")
    assert servers["n3"].documents.with_options.call_args.kwargs["read_concern"].level == "majority"


@pytest.mark.parametrize("op", [WRITE, APPEND])
def test_a_connection_from_before_the_member_served_is_not_used_forever(op, monkeypatch) -> None:
    stale = start_servers(monkeypatch, "n1")["n1"]
    error = errors.ConfigurationError("Sessions are not supported by this MongoDB deployment")
    stale.documents.update_one.side_effect = error
    assert invoke(op).type == "fail"

    pools = {"n1": [FakeServer(is_primary=True).pool, stale.pool]}
    pools |= {name: [FakeServer(is_primary=False).pool] for name in ("n2", "n3")}
    monkeypatch.setattr(mongodb, "open_pool", lambda node, _: pools[node.name].pop())
    assert invoke(op, op).type == "ok"


def test_behind_a_proxy_the_servers_report_the_primary_and_clients_share_no_pool(monkeypatch) -> None:
    opened = []

    def open_pool(node, _account):
        opened.append(node.host)
        return FakeServer(is_primary=node.host == "n1").pool  # a fault prevents the proxy from responding

    monkeypatch.setattr(mongodb, "open_pool", open_pool)
    system = mongodb.Mongodb()
    proxied = members_at({name: (f"proxy-{name}", 1) for name in NAMES}, {})
    proxied.behind = system.members_of(CLUSTER)
    cluster: Any = SimpleNamespace(members=proxied)

    async def write() -> str:
        client = system.client(cluster, "n2", {**DEFAULTS, "deadline_s": 600}, 0)
        completion = await client.invoke(WRITE)
        await client.close()
        return completion.type

    assert [asyncio.run(write()), asyncio.run(write())] == ["ok", "ok"]
    assert opened == [*NAMES, "proxy-n1", "proxy-n1"]


@pytest.mark.parametrize("concern", ["linearizable", "snapshot", "majority", "local"])
@pytest.mark.parametrize(("read", "node"), [("primary", "n1"), ("replica", "n2")])
def test_a_read_has_the_strongest_concern_that_its_node_offers(concern, read, node, monkeypatch) -> None:
    server = start_servers(monkeypatch, "n1")[node]
    server.documents.find_one.return_value = {"text": "7"}
    completion = invoke(Op(f="read", key="k"), read=read, read_concern=concern)
    level = "majority" if (concern, read) == ("linearizable", "replica") else concern
    assert (completion.value, completion.node) == (7, node)
    assert server.documents.with_options.call_args.kwargs["read_concern"].level == level
    server.pool.start_session.assert_called_with(causal_consistency=level != "linearizable")
    server.documents.find_one.assert_called_once_with({"_id": "k"}, session=server.session)


@pytest.mark.parametrize("concern", ["majority", 1])
@pytest.mark.parametrize(("op", "text"), [(WRITE, "1"), (APPEND, "[7, 1]")])
def test_a_write_has_its_concern_and_belongs_to_its_session(op, text, concern, monkeypatch) -> None:
    server = start_servers(monkeypatch, "n1")["n1"]
    server.documents.find_one.return_value = {"text": "[7]"}
    assert invoke(op, write_concern=str(concern)).value == op.value
    update = {"$set": {"text": text}, "$inc": {"writes": 1}}
    server.documents.update_one.assert_called_once_with({"_id": "k"}, update, upsert=True, session=server.session)
    settings = (server.session.start_transaction if op is APPEND else server.documents.with_options).call_args.kwargs
    assert settings["write_concern"].document == {"w": concern}
    if op is APPEND:
        assert settings["read_concern"].level == "snapshot"
        server.documents.find_one.assert_called_once_with({"_id": "k"}, session=server.session)


@pytest.mark.parametrize("document", [{"_id": "k"}, {"text": 7}, {"text": "[1,"}, {"text": "7"}])
def test_a_transaction_reports_a_corrupt_document(document, monkeypatch) -> None:
    server = start_servers(monkeypatch, "n1")["n1"]
    server.documents.find_one.return_value = document
    assert invoke(APPEND).reason == "corrupt-value"
    server.session.commit_transaction.assert_not_called()
