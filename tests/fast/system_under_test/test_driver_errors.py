"""The table of each driver's errors: which make a write `fail`, and why. Every other error makes it `info`.

Those of Kafka's steps are in `test_kafka_product.py`, and those of HTTP in `test_http_client.py`.
"""

from __future__ import annotations

from typing import Any
from unittest.mock import AsyncMock, MagicMock, Mock

import kazoo.exceptions
import nats.errors
import nats.js.errors
import psycopg.errors
import pymongo.errors
import pymysql
import pytest
import redis
from redis._parsers import BaseParser

from splitbrain import products
from splitbrain.base import registry
from splitbrain.harness.products.key_value import KeyValueClient
from splitbrain.history.op import Op
from splitbrain.interfaces.product_protocol import members_at
from splitbrain.system_under_test import kubernetes_client, mongodb_client, mysql_family
from splitbrain.system_under_test.nats import NatsStore
from splitbrain.system_under_test.redis import RedisStore
from splitbrain.system_under_test.zookeeper import ZooKeeperStore
from tests.support import idle_time

MEMBERS = members_at({"n1": ("n1", 1)}, {"client": 1})
WRITES = [Op(f="write", key="k", value=1), Op(f="delete", key="k")]
UNKNOWN = [RuntimeError("unknown"), ConnectionResetError(), ValueError("a truncated response")]


def classify(system: str, store: Any = None) -> str:
    """Return how a write and a delete end: "info", "fail", or "fail" and the reason."""
    product = registry.load("systems", system)
    options = {option.name: option.default for option in product.options} | {"deadline_s": 600}

    async def run(op: Op) -> str:
        client = KeyValueClient(product, MEMBERS, "n1", options)
        if store is not None:
            client._connect = AsyncMock(return_value=store)
        completion = await client.invoke(op)
        await client.close()
        return f"fail {completion.reason or ''}".strip() if completion.type == "fail" else completion.type

    [outcome] = {idle_time.run(run(op)) for op in WRITES}
    return outcome


def list_cases(table: dict[str, list[Any]]) -> pytest.MarkDecorator:
    cases = [(error, outcome) for outcome, errors in table.items() for error in errors]
    return pytest.mark.parametrize(("error", "outcome"), cases)


@list_cases(
    {
        "fail aborted": ["40001", "40P01"],
        "fail": ["25006", "22001", "23505", "42501", "55P03"],
        "fail no-data": ["42P01"],
        "info": ["40003", "08006", "08007", "57014", "57P01", "57P02", "53100", "58030", "XX000", *UNKNOWN],
    }
)
def test_postgres(error: Any, outcome: str, monkeypatch: pytest.MonkeyPatch) -> None:
    raised = psycopg.errors.lookup(error)() if isinstance(error, str) else error
    connection = Mock(execute=Mock(side_effect=raised), info=Mock(host="n1", port=1))
    monkeypatch.setattr(psycopg, "connect", Mock(return_value=connection))
    assert classify("postgres") == outcome


@list_cases(
    {
        "fail aborted": [1020, 1205, 1213],
        "fail": [1047, 1062, 1290, 1406],
        "fail no-data": [1049, 1146, 1932],
        "info": [1053, 1105, 1158, 1180, 1317, 1927, 2006, 2013, 3100, 3101, *UNKNOWN],
    }
)
def test_mysql(error: Any, outcome: str, monkeypatch: pytest.MonkeyPatch) -> None:
    def execute(statement: str, _parameters: Any) -> None:
        if not statement.startswith("SELECT"):
            raise pymysql.OperationalError(error, "message") if isinstance(error, int) else error

    cursor = Mock(execute=execute, fetchone=lambda: [False])
    monkeypatch.setattr(mysql_family, "log_in", lambda *_: Mock(cursor=lambda: cursor))
    assert classify("mariadb") == outcome


@list_cases({"fail": [1045, 2003], "fail no-data": [1049]})
def test_mysql_login(error: int, outcome: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(mysql_family, "log_in", Mock(side_effect=pymysql.OperationalError(error, "message")))
    assert classify("mariadb") == outcome


@list_cases(
    {
        "fail": [
            "READONLY",
            "LOADING",
            "CLUSTERDOWN",
            "TRYAGAIN",
            "MASTERDOWN",
            "NOREPLICAS",
            "MISCONF",
            "OOM",
            "NOPERM",
        ],
        "fail corrupt-value": ["WRONGTYPE"],
        "info": ["ERR", "UNBLOCKED", "BUSY", redis.TimeoutError(), redis.ConnectionError("OOM killed"), *UNKNOWN],
    }
)
def test_redis(error: Any, outcome: str) -> None:
    fail = Mock(side_effect=BaseParser.parse_error(f"{error} message") if isinstance(error, str) else error)
    store = RedisStore(MEMBERS["n1"], replicas=0, timeout_s=1)
    store.connect_to_primary = lambda: Mock(set=fail, delete=fail)
    assert classify("redis", store) == outcome


@list_cases(
    {
        "fail": ["no leader", "request is too large", ConnectionRefusedError()],
        "info": [
            "request timed out",
            "request timed out, possibly due to previous leader failure",
            "leader changed",
            "server stopped",
            "mvcc: database space exceeded",
            *UNKNOWN,
        ],
    }
)
def test_etcd(error: Any, outcome: str, monkeypatch: pytest.MonkeyPatch) -> None:
    response = (503, {"message": f"etcdserver: {error}"}) if isinstance(error, str) else error
    monkeypatch.setattr(products, "request_json", Mock(side_effect=[response] * len(WRITES)))
    assert classify("etcd") == outcome


@list_cases({"fail": [400, 401, 403, 413, 422, 429], "info": [300, 307, 408, 499, 500, 502, 503, 504, *UNKNOWN]})
def test_kubernetes(error: Any, outcome: str, monkeypatch: pytest.MonkeyPatch) -> None:
    response = (error, "message") if isinstance(error, int) else error
    monkeypatch.setattr(products, "request_json", Mock(side_effect=[response] * len(WRITES)))
    store = kubernetes_client.ConfigMapStore(Mock(), "get", kubernetes_client.ApiSession())
    assert classify("kubernetes", store) == outcome


@list_cases(
    {
        "fail": [pymongo.errors.NotPrimaryError("", {"code": 10107}), pymongo.errors.ServerSelectionTimeoutError()],
        "info": [
            *(pymongo.errors.NotPrimaryError("", {"code": code}) for code in (91, 189, 11600, 11602)),
            pymongo.errors.WriteConcernError("", 10107, {"code": 10107}),
            pymongo.errors.ExecutionTimeout(""),
            pymongo.errors.OperationFailure("", 8),
            *UNKNOWN,
        ],
    }
)
def test_mongodb(error: Exception, outcome: str) -> None:
    options = {"session": MagicMock(), "write_concern": "1", "read_concern": "local", "causal_sessions": "off"}
    store = mongodb_client.MongodbStore(Mock(), None, MEMBERS, MEMBERS["n1"], options, 600)
    documents = Mock(update_one=Mock(side_effect=error), delete_one=Mock(side_effect=error))
    store._find_primary = lambda: "n1"
    store._get_collection = lambda _: Mock(with_options=lambda **_: documents)
    assert classify("mongodb", store) == outcome


@list_cases(
    {
        "fail": [nats.js.errors.NoStreamResponseError()],
        "fail too-large": [nats.errors.MaxPayloadError()],
        "info": [
            nats.errors.TimeoutError(),
            nats.errors.ConnectionClosedError(),
            *(nats.js.errors.APIError(503, err_code=code) for code in (10008, 10071, 10077)),
            *UNKNOWN,
        ],
    }
)
def test_nats(error: Exception, outcome: str) -> None:
    connection = Mock(jetstream=lambda **_: Mock(publish=AsyncMock(side_effect=error)))
    assert classify("nats", NatsStore(connection, direct=False, timeout_s=1)) == outcome


@list_cases(
    {
        "info": [
            kazoo.exceptions.ConnectionLoss(),
            kazoo.exceptions.SessionExpiredError(),
            kazoo.exceptions.OperationTimeoutError(),
            *UNKNOWN,
        ]
    }
)
def test_zookeeper(error: Exception, outcome: str) -> None:
    request = Mock(return_value=Mock(get=Mock(side_effect=error)))
    assert classify("zookeeper", ZooKeeperStore(Mock(set_async=request, delete_async=request), "local", 1)) == outcome
