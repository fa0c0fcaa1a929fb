"""etcd for clients that watch keys.

    splitbrain run etcd-watch --workload watch

A stream is one request to the JSON gateway of the client's own node, which answers with one response per line. Members
send a bookmark to an idle stream twice a second instead of every ten minutes. docs/logs-and-watches.md describes the
operations.
"""

from __future__ import annotations

import asyncio
import dataclasses
import json
from collections.abc import Mapping
from typing import Any

from splitbrain.harness import products as sb
from splitbrain.harness.history.op import Op
from splitbrain.harness.interfaces.protocols import Cluster
from splitbrain.harness.products.key_value import KeyValueClient
from splitbrain.system_under_test.etcd import Etcd, ask, decode, encode

RESPONSES_MAX = 200
"""The most responses that one operation takes from a stream."""
NEXT_RESPONSE_S = 0.001
"""How long an operation that has a response waits for another."""
LINE_BYTES_MAX = 16 * 1024 * 1024
"""A stream that catches up gets many events in one line, more than asyncio's default of 64 KiB."""


def parse_response(result: Mapping[str, Any]) -> list[Any] | int:
    """Translate a response into its events. One without events is a bookmark, and becomes its revision."""
    events = result.get("events")
    if not events:
        return int(result["header"]["revision"])
    return [parse_event(event) for event in events]


def parse_event(event: Mapping[str, Any]) -> list[Any]:
    """Translate an event into [kind, key, value, revision], followed by the previous value if that is known."""
    pair = event["kv"]
    kind = event.get("type", "PUT").lower()  # the gateway omits the default
    parsed = [kind, decode(pair["key"]), parse_value(pair), int(pair["mod_revision"])]
    if "prev_kv" in event:
        parsed.append(parse_value(event["prev_kv"]))
    elif pair.get("version") == "1":
        # After a compaction etcd may omit the previous value, so only version 1 proves that the key is new.
        parsed.append(None)
    return parsed


def parse_value(pair: Mapping[str, Any]) -> Any:
    """Return the value of a key-value pair; None if it has none, as after a delete."""
    text = decode(pair.get("value", ""))
    return json.loads(text or "null")


def parse_version(answer: Mapping[str, Any]) -> tuple[int, int]:
    """Return the revision of an answer as a version of the history. Revisions need no generation to be ordered."""
    return 0, int(answer["header"]["revision"])


def encode_put(key: str, value: Any) -> dict[str, str]:
    """Build the request that stores a value as JSON."""
    return {"key": encode(key), "value": encode(json.dumps(value))}


def encode_watch(watch: Mapping[str, Any]) -> dict[str, Any]:
    """Build the request for the value of an operation `watch`: a `key` or a `prefix`, and perhaps `from`."""
    request = {
        "key": encode(watch.get("key") or watch["prefix"]),
        "start_revision": watch.get("from", 0),  # 0 means: from now on
        "prev_kv": True,  # events carry the previous value
        "progress_notify": True,  # an idle stream gets bookmarks
    }
    prefix = watch.get("prefix")
    if prefix:
        # The keys that begin with "ab" are those from "ab" up to "ac", which is excluded.
        next_character = chr(ord(prefix[-1]) + 1)
        request["range_end"] = encode(prefix[:-1] + next_character)
    return {"create_request": request}


class Stream:
    """The HTTP connection of one watch stream."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader = reader
        self._writer = writer
        self._error = ""  # why the stream has ended

    async def create(self, watch: Mapping[str, Any]) -> int:
        """Send the request, and return the member's revision."""
        body = json.dumps(encode_watch(watch))
        # With HTTP/1.0 the answer is not chunked.
        self._writer.write(f"POST /v3/watch HTTP/1.0\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode())
        await self._reader.readuntil(b"\r\n\r\n")  # skip the headers
        confirmation = await self._read()
        return int(confirmation["header"]["revision"])

    async def take(self, op: Op, wait_s: float) -> Op:
        """Wait for a response, and return it with those that follow at once.

        The completion names no node: a response may have waited here since before its node was killed.
        """
        responses: list[Any] = []
        try:
            while not self._error and len(responses) < RESPONSES_MAX:
                async with asyncio.timeout(NEXT_RESPONSE_S if responses else wait_s):
                    result = await self._read()
                responses.append(parse_response(result))
        except TimeoutError:
            pass
        except sb.Refused as error:
            self._error = str(error)
        except (OSError, EOFError):
            self._error = "closed"
        if responses:  # if the stream has ended too, the next operation reports that
            return op.ok(responses)
        return op.fail(self._error or "timeout")

    def close(self) -> None:
        self._writer.close()

    async def _read(self) -> Any:
        """Read one response. Raises `Refused` if the member has ended the stream."""
        response = json.loads(await self._reader.readuntil(b"\n"))
        if "result" not in response:  # an error, such as that the member shuts down
            raise sb.Refused("closed")
        result = response["result"]
        if not result.get("canceled"):
            return result
        if "compact_revision" in result:
            raise sb.Refused(f"compacted: {result['compact_revision']}")
        raise sb.Refused("closed")


class WatchingClient(KeyValueClient):
    """Adds the operations of the model `watch`. The base class calls the method `_put` for `put`, and so on."""

    _stream: Stream | None = None

    async def invoke(self, op: Op) -> Op:
        if op.f != "events":
            return await super().invoke(op)
        if self._stream is None:
            return op.fail("closed")
        return await self._stream.take(op, wait_s=self._deadline_s / 2)

    async def close(self) -> None:
        self._close_stream()
        await super().close()

    async def _watch(self, op: Op, store: Any) -> Op:
        """Replace the client's stream with a new one."""
        self._close_stream()
        node = self._members[op.node or self._home]
        reader, writer = await asyncio.open_connection(node.host, node.ports["client"], limit=LINE_BYTES_MAX)
        stream = Stream(reader, writer)
        try:
            revision = await stream.create(op.value)
        except BaseException:  # also the cancellation at the deadline
            stream.close()
            raise
        self._stream = stream
        return op.ok(version=(0, revision))

    async def _put(self, op: Op, store: Any) -> Op:
        answer = await self._send_write(store, "kv/put", **encode_put(op.key, op.value))
        return op.ok(version=parse_version(answer))

    async def _delete(self, op: Op, store: Any) -> Op:
        answer = await self._send_write(store, "kv/deleterange", key=encode(op.key))
        has_existed = "deleted" in answer  # the gateway omits a count of zero
        return op.ok(value=has_existed, version=parse_version(answer))

    async def _txn(self, op: Op, store: Any) -> Op:
        """Run steps ["put", key, value] and ["delete", key] as one revision. A delete gains whether the key existed."""
        first_kind = op.value[0][0]
        if first_kind not in ("put", "delete"):  # a transaction of the workload txn
            return await super()._txn(op, store)

        requests = []
        for step in op.value:
            if step[0] == "put":
                requests.append({"request_put": encode_put(key=step[1], value=step[2])})
            else:
                requests.append({"request_delete_range": {"key": encode(step[1])}})
        answer = await self._send_write(store, "kv/txn", success=requests)

        results = []
        for step, response in zip(op.value, answer["responses"], strict=True):
            if step[0] == "put":
                results.append(step)
            else:
                has_existed = "deleted" in response["response_delete_range"]
                results.append([*step, has_existed])
        return op.ok(value=results, version=parse_version(answer))

    async def _compact(self, op: Op, store: Any) -> Op:
        await self._send_write(store, "kv/compaction", revision=op.value)
        return op.ok()

    async def _send_write(self, store: Any, path: str, **body: Any) -> Any:
        """Send a request that changes something. From here on, an error leaves the operation indeterminate."""
        self._is_writing = True
        return await self._call(lambda: ask(store.http, path, **body))

    def _close_stream(self) -> None:
        if self._stream is not None:
            self._stream.close()
            self._stream = None


class EtcdWatch(Etcd):
    """etcd with a client that can watch."""

    name = "etcd-watch"
    summary = "etcd, with watch streams and frequent bookmarks"
    defaults = {"workload": "watch"}
    operations = Etcd.operations | {"put", "delete", "compact", "watch", "events"}

    def start(self, node: sb.Node, cluster: sb.Members, options: Mapping[str, Any]) -> sb.Start:
        # A bookmark promises that all earlier events were sent. By default a short run would see none.
        flag = "watch-progress-notify-interval"
        if self.version.startswith(("3.4.", "3.5.")):
            flag = f"experimental-{flag}"
        start = super().start(node, cluster, options)
        return dataclasses.replace(start, command=[*start.command, f"--{flag}=500ms"])

    def client(self, cluster: Cluster, home: str, options: Mapping[str, Any], seed: int) -> WatchingClient:
        return WatchingClient(self, self.members_of(cluster), home, options)


SYSTEM = EtcdWatch()
