"""Products configured for stale reads: only reads are stale, and changes continue as before."""

from __future__ import annotations

import asyncio
import http.server
import json
import socketserver
import threading
from base64 import b64encode
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from typing import Any

import pytest

from splitbrain.harness.products import KeyValue
from splitbrain.history.op import Op
from splitbrain.system_under_test.etcd import SYSTEM as ETCD
from splitbrain.system_under_test.skeleton import SYSTEM as SKELETON
from tests.support.clusters import ClusterAt

pytestmark = pytest.mark.real_time


class FakeRedis(socketserver.StreamRequestHandler):
    """Responds as Redis does: a replica has old data, and rejects writes."""

    replica = False
    texts: dict[str, str]

    def handle(self) -> None:
        # A command is "*COUNT\r\n", and then "$LENGTH\r\nWORD\r\n" for each word.
        while line := self.rfile.readline():
            count = int(line.removeprefix(b"*"))
            words = [self.read_word() for _ in range(count)]
            self.wfile.write(self.answer(*words).encode())

    def read_word(self) -> str:
        length = int(self.rfile.readline().removeprefix(b"$"))
        return self.rfile.read(length + 2).removesuffix(b"\r\n").decode()

    def answer(self, command: str, *words: str) -> str:
        if command == "GET":
            text = self.texts.get(words[0])
            if text is None:
                return "$-1\r\n"
            return f"${len(text)}\r\n{text}\r\n"
        if self.replica:
            return "-READONLY You can't write against a read only replica.\r\n"
        if command == "SET":
            self.texts[words[0]] = words[1]
            return "+OK\r\n"
        # The only other command evaluates the script for compare-and-set.
        _script, _count, key, text, version = words
        if self.texts.get(key, "") != version:
            return ":0\r\n"
        self.texts[key] = text
        return ":1\r\n"


class FakeEtcdFollower(http.server.BaseHTTPRequestHandler):
    """A node that lags: its own data says 1, and a linearizable read 2."""

    def do_POST(self) -> None:
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        text = b"1" if body.get("serializable") else b"2"
        row = {"value": b64encode(text).decode(), "mod_revision": text.decode()}
        answer = json.dumps({"kvs": [row], "succeeded": True, "header": {"revision": "3"}}).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(answer)))
        self.end_headers()
        self.wfile.write(answer)

    def log_message(self, *_: object) -> None:
        """Suppress the request log."""


@contextmanager
def serving(*handlers: Any) -> Iterator[Any]:
    """A cluster with one server for each handler: n1, n2, ..."""
    with ExitStack() as stack:
        addresses = {}
        for number, handler in enumerate(handlers, 1):
            server = stack.enter_context(socketserver.ThreadingTCPServer(("127.0.0.1", 0), handler))
            thread = threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.01})
            thread.start()
            stack.callback(thread.join)
            stack.callback(server.shutdown)
            addresses[f"n{number}"] = server.server_address
        yield ClusterAt(addresses)


def invoke_all(product: KeyValue, cluster: Any, home: str, read: str, *ops: Op) -> list[Op]:
    async def run() -> list[Op]:
        client = product.client(cluster, home, {"read": read, "deadline_s": 120}, 0)
        try:
            return [await client.invoke(op) for op in ops]
        finally:
            await client.close()

    return asyncio.run(run())


def test_a_new_product_that_reads_from_a_replica_writes_to_the_primary() -> None:
    primary = type("Primary", (FakeRedis,), {"texts": {}})
    replica = type("Replica", (FakeRedis,), {"texts": {}, "replica": True})
    write = Op(f="write", key="a", value=1)
    change = Op(f="cas", key="a", value=[1, 2])
    read = Op(f="read", key="a")
    with serving(primary, replica) as cluster:
        answers = invoke_all(SKELETON, cluster, "n2", "replica", write, change, read)
    assert [(op.type, op.node) for op in answers] == [("ok", "n1"), ("ok", "n1"), ("ok", "n2")]
    assert (primary.texts, answers[2].value) == ({"a": "2"}, None)


def test_a_compare_and_set_of_etcd_does_not_fail_on_a_stale_read() -> None:
    with serving(FakeEtcdFollower) as cluster:
        read, change = invoke_all(
            ETCD, cluster, "n1", "serializable", Op(f="read", key="a"), Op(f="cas", key="a", value=[2, 3])
        )
    assert (read.value, change.type) == (1, "ok")
