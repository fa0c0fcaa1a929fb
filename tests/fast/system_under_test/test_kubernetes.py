"""What the client of Kubernetes sends, and how it interprets the responses of an API server."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from typing import Any, NamedTuple
from unittest.mock import AsyncMock
from urllib.parse import parse_qsl

import pytest

from splitbrain.harness import products
from splitbrain.harness.products import Refused, Status
from splitbrain.history.op import Op
from splitbrain.interfaces.product_protocol import members_at
from splitbrain.system_under_test import kubernetes, kubernetes_client
from splitbrain.system_under_test.kubernetes import SYSTEM

CLUSTER: Any = SimpleNamespace(members=members_at({f"n{n}": (f"10.0.0.{n}", 6443) for n in (1, 2, 3)}, SYSTEM.ports))
NOT_FOUND = (404, {"message": "not found"})
CONFLICT = (409, {"message": "conflict"})


def config_map(version: int, text: str = "1") -> dict[str, Any]:
    return {"metadata": {"resourceVersion": str(version)}, "data": {"key": "k", "text": text}}


def listing(version: int, *items: dict[str, Any]) -> dict[str, Any]:
    return {"metadata": {"resourceVersion": str(version)}, "items": list(items)}


class ApiRequest(NamedTuple):
    method: str
    path: str
    body: Any


class FakeApiServer:
    """Returns or raises its responses in order, and records each request."""

    def __init__(self) -> None:
        self.answers: list[Any] = []
        self.requests: list[ApiRequest] = []

    def request_json(self, http: Any, method: str, path: str, body: Any = None) -> Any:
        assert http.host.startswith("10.0.0.")
        self.requests.append(ApiRequest(method=method, path=path, body=body))
        answer = self.answers.pop(0)
        if isinstance(answer, Exception):
            raise answer
        return answer

    def invoke(self, *ops: Op, read: str = "get") -> list[Op]:
        async def run() -> list[Op]:
            client = SYSTEM.client(CLUSTER, "n1", {"read": read, "deadline_s": 600}, 0)
            completions = [await client.invoke(op) for op in ops]
            await client.close()
            return completions

        return asyncio.run(run())


@pytest.fixture
def api(monkeypatch: pytest.MonkeyPatch) -> FakeApiServer:
    server = FakeApiServer()
    monkeypatch.setattr(products, "request_json", server.request_json)
    monkeypatch.setattr(kubernetes_client, "NETWORK_POLL_S", 0)
    return server


def test_not_older_carries_the_newest_version_to_the_next_api_server(api: FakeApiServer) -> None:
    api.answers = [(200, config_map(9)), (200, listing(10, config_map(7))), (200, listing(12))]
    reads = [Op(f="read", key="k", node=node) for node in ("n2", "n3")]
    _, *answers = api.invoke(Op(f="write", key="k", value=1), *reads, read="not-older")
    assert [answer.applied for answer in answers] == [(1, 10), (1, 12)]
    for request in api.requests[1:]:
        assert request.path.endswith("&resourceVersion=9&resourceVersionMatch=NotOlderThan")


def test_compare_and_set_names_the_version_of_a_fresh_read_and_starts_over_after_a_conflict(api: FakeApiServer) -> None:
    api.answers = [(200, config_map(7)), CONFLICT, (200, config_map(8, "5"))]
    [completion] = api.invoke(Op(f="cas", key="k", value=[1, 2]), read="any")
    assert (completion.type, completion.value) == ("fail", [1, 2, 5])
    assert "resourceVersion" not in api.requests[0].path
    assert api.requests[1].body["metadata"]["resourceVersion"] == "7"


def test_a_write_creates_a_missing_key_and_replaces_one_that_another_client_has_just_created(
    api: FakeApiServer,
) -> None:
    api.answers = [NOT_FOUND, CONFLICT, (200, config_map(4))]
    [completion] = api.invoke(Op(f="write", key="k", value=1))
    assert [request.method for request in api.requests] == ["PUT", "POST", "PUT"]
    assert (completion.type, completion.version) == ("ok", (1, 4))


@pytest.mark.parametrize("f", ["write", "put", "delete", "generate"])
@pytest.mark.parametrize(
    ("answer", "outcome"),
    [
        ((429, "too many requests"), "fail"),
        (ConnectionRefusedError(), "fail"),
        ((500, {"message": "etcdserver: request timed out"}), "info"),
        ((504, {"message": "timeout"}), "info"),
        (ConnectionResetError(), "info"),
    ],
)
def test_a_change_fails_only_if_it_cannot_have_happened(api: FakeApiServer, f: str, answer: Any, outcome: str) -> None:
    api.answers = [answer]
    assert api.invoke(Op(f=f, key="k", value=1))[0].type == outcome


def test_an_existing_node_is_polled_until_it_has_a_network(api: FakeApiServer) -> None:
    assigned = (200, {"spec": {"podCIDR": "10.0.3.0/24"}})
    api.answers = [CONFLICT, NOT_FOUND, ConnectionRefusedError(), (200, {"spec": {}}), assigned]
    [completion] = api.invoke(Op(f="generate", key="node-1"))
    assert (completion.type, completion.value) == ("ok", "10.0.3.0/24")


def test_events_bookmarks_and_410_are_translated() -> None:
    parse = SYSTEM.client(CLUSTER, "n1", {}, 0).parse_response
    assert parse({"type": "MODIFIED", "object": config_map(5)}) == [["put", "k", 1, 5]]
    assert parse({"type": "DELETED", "object": config_map(6)}) == [["delete", "k", None, 6]]
    without_data = {"metadata": {"name": "x", "resourceVersion": "7"}}
    assert parse({"type": "MODIFIED", "object": without_data})[0][:2] == ["put", "x"]
    assert parse({"type": "BOOKMARK", "object": {"metadata": {"resourceVersion": "8"}}}) == 8
    with pytest.raises(Refused, match=r"^compacted: 41$"):
        parse({"type": "ERROR", "object": {"code": 410, "message": "too old resource version: 3 (40)"}})
    with pytest.raises(Refused, match=r"^closed$"):
        parse({"type": "ERROR", "object": {"code": 500, "message": "shutting down"}})


def test_both_leaders_are_found_although_programs_are_down_and_caches_are_stale(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    statuses = {"n1": Status(is_leader=True, term=2), "n2": Status(is_leader=True, term=3)}
    leases = {"n1": (0, "n1"), "n3": (1, "n3")}
    monkeypatch.setattr(kubernetes, "fetch_etcd_status", lambda node: statuses[node.name])
    monkeypatch.setattr(kubernetes, "read_lease", lambda node: leases[node.name])
    cluster_status = asyncio.run(SYSTEM.cluster_status(CLUSTER))
    assert cluster_status.leader == "n2"
    assert cluster_status.claimants == {"n1"}
    assert cluster_status.lease_holder == "n3"


@pytest.mark.parametrize(
    ("answers", "is_stalled"),
    [
        ([(201, {}), (200, {"spec": {}})], True),
        ([ConnectionRefusedError()], True),
        ([CONFLICT, (200, {"spec": {"podCIDR": "10.0.0.0/24"}})], False),
    ],
)
def test_only_a_new_pod_network_shows_that_a_manager_works(
    api: FakeApiServer, answers: list[Any], *, is_stalled: bool
) -> None:
    api.answers = list(answers)
    cluster: Any = SimpleNamespace(members=members_at({"n1": ("10.0.0.1", 6443)}, SYSTEM.ports))
    assert bool(asyncio.run(SYSTEM.find_stalled(cluster))) == is_stalled


ONE_KEY = {"fieldSelector": "metadata.name=key-6b"}


def parse_query(path: str) -> dict[str, str]:
    resource, _, query = path.partition("?")
    assert resource == "/api/v1/namespaces/default/configmaps"
    return dict(parse_qsl(query))


@pytest.mark.parametrize(
    ("first", "answers"),
    [
        (Op(f="write", key="k", value=1), [NOT_FOUND, (201, config_map(9))]),
        (Op(f="cas", key="k", value=[2, 3]), [(200, config_map(9))]),
        (Op(f="put", key="k", value=1), [(200, config_map(9))]),
    ],
)
@pytest.mark.parametrize(
    ("read", "op", "query"),
    [
        ("list", Op(f="read", key="k"), {}),
        ("any", Op(f="read", key="k"), {"resourceVersion": "0"}),
        ("not-older", Op(f="read", key="k"), {"resourceVersion": "9", "resourceVersionMatch": "NotOlderThan"}),
        ("get", Op(f="read-at", key="k", value=5), {"resourceVersion": "5", "resourceVersionMatch": "Exact"}),
    ],
)
def test_each_read_asks_for_its_version(
    api: FakeApiServer, first: Op, answers: Any, read: str, op: Op, query: Any
) -> None:
    api.answers = [*answers, (200, listing(10, config_map(4, "7"))), (200, listing(10))]
    seen, present, absent = api.invoke(first, op, op, read=read)
    assert (seen.version[1], present.value, absent.value, absent.type) == (9, 7, None, "ok")
    assert (api.requests[-1].method, parse_query(api.requests[-1].path)) == ("GET", ONE_KEY | query)


@pytest.mark.parametrize(
    ("watch", "query", "version"),
    [
        ({"key": "k", "from": 5}, ONE_KEY | {"resourceVersion": "4"}, None),
        ({"prefix": "k", "from": 1}, {"resourceVersion": "1"}, None),
        ({"prefix": "k"}, {"resourceVersion": "10"}, (0, 10)),
    ],
)
def test_a_watch_begins_at_its_revision(api: FakeApiServer, watch: Any, query: Any, version: Any, monkeypatch) -> None:
    follow = AsyncMock()
    monkeypatch.setattr(kubernetes_client.KubernetesClient, "_follow", follow)
    monkeypatch.setattr(products, "JsonStream", lambda http, method, path: (http.host, method, parse_query(path)))
    api.answers = [(200, listing(10))]
    [completion] = api.invoke(Op(f="watch", value=watch, node="n2"))
    assert (completion.type, completion.version) == ("ok", version)
    streaming = {"watch": "true", "allowWatchBookmarks": "true", "timeoutSeconds": "6"}
    follow.assert_called_once_with(("10.0.0.2", "GET", streaming | query))
