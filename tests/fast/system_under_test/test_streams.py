"""The consumers of NATS and the watches of etcd record exactly what their servers deliver."""

import asyncio
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from splitbrain.history.op import Op
from splitbrain.system_under_test import etcd_watch, nats_consumers
from splitbrain.system_under_test.etcd import encode


def open_client(kind, store):
    store.served_by = "n1"
    product = Mock(claims=frozenset(), abandoned=(), connect=AsyncMock(return_value=store))
    product.classify_error.return_value = None
    client = kind(product, {"n1": "own", "n2": "other"}, "n1", {"deadline_s": 60})
    return lambda f, value=None, **fields: asyncio.run(client.invoke(Op(f=f, value=value, **fields)))


class FakeJetStream:
    """A store and its connection. `faults` has, by offset, what happens at the next delivery of that message."""

    subject_prefix, stream = "bucket.", "stream"

    def __init__(self, lag):
        self.jetstream = self.connection = self
        self.close = self.unsubscribe = AsyncMock()
        self.new_inbox = lambda: "inbox"
        self.subscribe = AsyncMock(side_effect={"inbox": self}.get)
        self.log, self.consumers, self.faults, self.lag = [], [], {}, lag

    def select(self, pattern):
        return [(offset, text) for offset, (key, text) in enumerate(self.log, 1) if key.startswith(pattern[:-1])]

    async def put(self, key, text, version):
        assert key not in dict(self.log)
        self.log.append((key, text))
        return len(self.log)

    async def get_latest(self, pattern):
        return None, max(dict(self.select(pattern)), default=0)

    async def add_consumer(self, stream, config):
        assert (stream, config.deliver_policy, config.ack_policy) == (self.stream, "by_start_sequence", "none")
        assert config.opt_start_seq > 0
        rows = self.select(config.filter_subject.removeprefix(self.subject_prefix))
        self.consumers.append(enumerate([row for row in rows if row[0] >= config.opt_start_seq - self.lag], 1))
        return SimpleNamespace(name=len(self.consumers) - 1)

    async def publish(self, subject, request, reply):
        assert (reply, b'"no_wait": true' in request) == ("inbox", True)
        self.deliveries = self.consumers[int(subject.removeprefix("$JS.API.CONSUMER.MSG.NEXT.stream."))]

    async def next_msg(self, **_):
        for number, (offset, text) in self.deliveries:
            fault = self.faults.pop(offset, None)
            if fault != "lost":
                metadata = SimpleNamespace(sequence=SimpleNamespace(consumer=number, stream=offset))
                return SimpleNamespace(headers=fault and {"Status": fault}, metadata=metadata, data=text.encode())
        return SimpleNamespace(headers={"Status": "404"})


@pytest.mark.parametrize(("fault", "lag"), [("lost", 0), ("503", 2)])
def test_polls_neither_skip_nor_repeat_a_message(monkeypatch, fault, lag):
    server = FakeJetStream(lag)
    invoke = open_client(nats_consumers.NatsClient, server)
    for offset, key in enumerate("aabbb", 1):
        assert invoke("send", [["send", key, -offset]]).value == [["send", key, [offset, -offset]]]
    a, b = [[1, -1], [2, -2]], [[3, -3], [4, -4], [5, -5]]
    assert invoke("assign", {"a": None, "b": 4}).type == "ok"
    server.faults[4] = fault
    assert invoke("poll").type == "fail"
    assert invoke("poll").value == [["poll", {"a": a, "b": b[1:]}]]
    assert invoke("poll").value == [["poll", {}]]
    invoke("assign", {"a": 0, "b": None})
    assert invoke("poll").value == [["poll", {"a": a}]]

    server.lag = 0
    monkeypatch.setattr(nats_consumers, "BATCH_MAX", 1)
    invoke("assign", {"b": 0})
    assert invoke("poll").value == [["poll", {"b": b[:1]}]]
    server.faults[4] = fault
    assert invoke("poll").type == "fail"
    assert invoke("poll").value == [["poll", {"b": b[1:2]}]]
    assert invoke("drain", ["a", "b", "c"]).value == {"a": a, "b": b, "c": []}


KEY = {"key": encode("k")}
PAIR = KEY | {"value": encode("5")}
HEADER = {"header": {"revision": "9"}}
TXN = {"success": [{"request_put": PAIR}, *[{"request_delete_range": KEY}] * 2]}
TXN_RESPONSE = {"responses": [{}, {"response_delete_range": {"deleted": "1"}}, {"response_delete_range": {}}]}
PUT, DELETE = ["put", "k", 5], ["delete", "k"]
REQUESTS = [
    ("put", 5, "kv/put", PAIR, {}, 5),
    ("delete", None, "kv/deleterange", KEY, {"deleted": "1"}, True),
    ("delete", None, "kv/deleterange", KEY, {}, False),
    ("txn", [PUT, DELETE, DELETE], "kv/txn", TXN, TXN_RESPONSE, [PUT, [*DELETE, True], [*DELETE, False]]),
    ("compact", 3, "kv/compaction", {"revision": 3}, {}, 3),
    ("read-at", 3, "kv/range", KEY | {"revision": 3}, {"kvs": [PAIR]}, 5),
    ("read-at", 3, "kv/range", KEY | {"revision": 3}, {}, None),
]


@pytest.mark.parametrize(("f", "value", "path", "body", "response", "result"), REQUESTS)
def test_a_request_to_etcd_gives_its_result_and_a_lost_write_is_indeterminate(f, value, path, body, response, result):
    store = Mock(send_request=Mock(side_effect=[HEADER | response, TimeoutError()]))
    invoke = open_client(etcd_watch.EtcdWatchingClient, store)
    done = invoke(f, value, key="k")
    store.send_request.assert_called_once_with(path, **body)
    assert (done.type, done.value, done.version) == ("ok", result, None if "revision" in body else (0, 9))
    assert invoke(f, value, key="k").type == ("fail" if f == "read-at" else "info")


PREFIX = {"key": encode("abc"), "range_end": encode("abd"), "start_revision": 0}
WATCHES = [
    ({"key": "k", "from": 4}, KEY | {"start_revision": 4}, {"error": {}}, "closed"),
    ({"prefix": "abc"}, PREFIX, {"result": {"canceled": True}}, "closed"),
    ({"prefix": "abc"}, PREFIX, {"result": {"canceled": True, "compact_revision": "7"}}, "compacted: 7"),
]


@pytest.mark.parametrize(("watch", "body", "last_line", "error"), WATCHES)
def test_a_watch_delivers_events_and_bookmarks_until_it_ends(monkeypatch, watch, body, last_line, error):
    events = [
        {"kv": PAIR | {"mod_revision": "4", "version": "1"}},
        {"kv": PAIR | {"mod_revision": "6", "version": "2"}},
        {"type": "DELETE", "kv": KEY | {"mod_revision": "7"}, "prev_kv": PAIR},
    ]
    lines = [{"result": HEADER}, {"result": HEADER | {"events": ["encoded"]}}, {"result": HEADER}, last_line]
    stream = Mock(wait_for_status=AsyncMock(return_value=200), read=AsyncMock(side_effect=lines))
    monkeypatch.setattr(etcd_watch.sb, "JsonStream", Mock(return_value=stream))
    store = Mock(
        open_http=lambda node, _: node, encode_keys=lambda body: [body], decode_keys=lambda got: got and events
    )
    invoke = open_client(etcd_watch.EtcdWatchingClient, store)
    assert invoke("watch", watch, node="n2").version == (0, 9)
    request = {"create_request": body | {"prev_kv": True, "progress_notify": True}}
    etcd_watch.sb.JsonStream.assert_called_once_with("other", "POST", "/v3/watch", [request])
    assert invoke("events").value == [[[*PUT, 4, None], [*PUT, 6], [*DELETE, None, 7, 5]], 9]
    assert invoke("events").error == error
