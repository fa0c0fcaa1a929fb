"""etcd for clients that watch keys: `splitbrain run --system etcd-watch --workload watch`

A stream is one request to the JSON gateway of the client's own node, which answers with one response per line. Members
send a bookmark to an idle stream twice a second instead of every ten minutes.
"""

from __future__ import annotations

import asyncio
import dataclasses
import json
from base64 import b64decode
from collections.abc import Mapping
from typing import Any

from splitbrain.harness import products as sb
from splitbrain.harness.history.op import Op
from splitbrain.harness.interfaces.protocols import Cluster
from splitbrain.harness.products.key_value import KeyValueClient
from splitbrain.system_under_test.etcd import Etcd, ask, encode

RESPONSES_MAX = 200
LINE_BYTES_MAX = 16 << 20


def parse_event(event: Mapping[str, Any]) -> list[Any]:
    """Translate an event. After a compaction etcd may omit the previous value, so only version 1 proves a new key."""
    pair, kind = event["kv"], event.get("type", "PUT").lower()
    previous = [_value(event["prev_kv"])] if "prev_kv" in event else [None] * (pair.get("version") == "1")
    return [kind, b64decode(pair["key"]).decode(), _value(pair), int(pair["mod_revision"]), *previous]


def _value(pair: Mapping[str, Any]) -> Any:
    return json.loads(b64decode(pair.get("value", "")) or "null")


class Stream:
    """The HTTP connection of one watch stream."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader, self._writer, self._error = reader, writer, ""
        self.close = writer.close

    async def create(self, asked: Mapping[str, Any]) -> int:
        """Send the request, and return the member's revision."""
        request = {"prev_kv": True, "progress_notify": True, "start_revision": asked.get("from", 0)}
        request["key"] = encode(asked.get("key") or asked["prefix"])
        if prefix := asked.get("prefix"):
            request["range_end"] = encode(prefix[:-1] + chr(ord(prefix[-1]) + 1))
        body = json.dumps({"create_request": request})
        # With HTTP/1.0 the answer is not chunked.
        self._writer.write(f"POST /v3/watch HTTP/1.0\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode())
        await self._reader.readuntil(b"\r\n\r\n")
        return int((await self._read())["header"]["revision"])

    async def take(self, op: Op, wait_s: float) -> Op:
        """Wait for a response, and return it with those that follow at once.

        The completion names no node: a response may have waited here since before its node was killed.
        """
        responses: list[Any] = []
        try:
            while not self._error and len(responses) < RESPONSES_MAX:
                async with asyncio.timeout(0.001 if responses else wait_s):
                    result = await self._read()
                responses.append([*map(parse_event, result.get("events", ()))] or int(result["header"]["revision"]))
        except TimeoutError:
            pass
        except sb.Refused as error:
            self._error = str(error)
        except (OSError, EOFError):
            self._error = "closed"
        return op.ok(responses) if responses else op.fail(self._error or "timeout")

    async def _read(self) -> Any:
        result = json.loads(await self._reader.readuntil(b"\n")).get("result", {"canceled": True})
        if result.get("canceled"):
            raise sb.Refused(f"compacted: {result['compact_revision']}" if "compact_revision" in result else "closed")
        return result


class WatchingClient(KeyValueClient):
    """Adds the operations of the model `watch`."""

    _stream: Stream | None = None

    async def invoke(self, op: Op) -> Op:
        if op.f != "events":
            return await super().invoke(op)
        return await self._stream.take(op, self._deadline_s / 2) if self._stream else op.fail("closed")

    async def close(self) -> None:
        if self._stream:
            self._stream.close()
        await super().close()

    async def _watch(self, op: Op, store: Any) -> Op:
        if self._stream:
            self._stream.close()
        node, self._stream = self._members[op.node or self._home], None
        stream = Stream(*await asyncio.open_connection(node.host, node.ports["client"], limit=LINE_BYTES_MAX))
        try:
            revision = await stream.create(op.value)
        except BaseException:
            stream.close()
            raise
        self._stream = stream
        return op.ok(version=(0, revision))

    async def _put(self, op: Op, store: Any) -> Op:
        answer = await self._ask(store, "kv/put", **_request(op.key, op.value))
        return op.ok(version=_version(answer))

    async def _delete(self, op: Op, store: Any) -> Op:
        answer = await self._ask(store, "kv/deleterange", **_request(op.key))
        return op.ok("deleted" in answer, _version(answer))

    async def _txn(self, op: Op, store: Any) -> Op:
        names = {"put": "request_put", "delete": "request_delete_range"}
        if op.value[0][0] not in names:
            return await super()._txn(op, store)
        answer = await self._ask(store, "kv/txn", success=[{names[f]: _request(*rest)} for f, *rest in op.value])
        steps = [
            step if step[0] == "put" else [*step, "deleted" in response["response_delete_range"]]
            for step, response in zip(op.value, answer["responses"], strict=True)
        ]
        return op.ok(steps, _version(answer))

    async def _compact(self, op: Op, store: Any) -> Op:
        await self._ask(store, "kv/compaction", revision=op.value)
        return op.ok()

    async def _ask(self, store: Any, path: str, **body: Any) -> Any:
        self._is_writing = True
        return await self._call(lambda: ask(store.http, path, **body))


def _request(key: str, *value: Any) -> dict[str, str]:
    return {"key": encode(key)} | ({"value": encode(json.dumps(value[0]))} if value else {})


def _version(answer: Mapping[str, Any]) -> tuple[int, int]:
    return 0, int(answer["header"]["revision"])


class EtcdWatch(Etcd):
    """etcd with a client that can watch."""

    summary = "etcd, with watch streams and frequent bookmarks"
    name = "etcd-watch"
    defaults = {"workload": "watch"}
    operations = Etcd.operations | {"put", "delete", "compact", "watch", "events"}

    def start(self, node: sb.Node, cluster: sb.Members, options: Mapping[str, Any]) -> sb.Start:
        start = super().start(node, cluster, options)
        prefix = "experimental-" if self.version.startswith(("3.4.", "3.5.")) else ""
        return dataclasses.replace(start, command=[*start.command, f"--{prefix}watch-progress-notify-interval=500ms"])

    def client(self, cluster: Cluster, home: str, options: Mapping[str, Any], seed: int) -> WatchingClient:
        return WatchingClient(self, self.members_of(cluster), home, options)


SYSTEM = EtcdWatch()
