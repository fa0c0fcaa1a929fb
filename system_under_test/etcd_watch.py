"""etcd for clients that watch keys.

    splitbrain run etcd-watch --workload watch

A stream is one request to the JSON gateway of the client's own node, which returns one response per line. Members
send a bookmark to an idle stream twice a second instead of every ten minutes. docs/reference/logs-and-watches.md
describes the operations.
"""

from __future__ import annotations

import dataclasses
import json
import re
from collections.abc import Mapping
from typing import Any

from splitbrain.harness import products as sb
from splitbrain.harness.products.key_value import parse_or_describe
from splitbrain.harness.products.watching import SILENCE_S, WatchingClient
from splitbrain.history.op import Op
from splitbrain.interfaces.protocols import Cluster
from splitbrain.system_under_test.etcd import Etcd, decode, encode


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
    return parse_or_describe(decode(pair["value"])) if "value" in pair else None


def parse_version(response: Mapping[str, Any]) -> tuple[int, int]:
    """Return the revision of a response as a version of the history. Revisions need no generation to be ordered."""
    return 0, int(response["header"]["revision"])


def encode_put(key: str, value: Any) -> dict[str, str]:
    """Build the request that stores a value as JSON."""
    return {"key": encode(key), "value": encode(json.dumps(value))}


def encode_watch(watch: Mapping[str, Any]) -> dict[str, Any]:
    """Build the request for the value of a `watch` operation: a `key` or a `prefix`, and perhaps `from`."""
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


class EtcdWatchingClient(WatchingClient):
    """Sends the operations of the `watch` model to the gateway."""

    _watched_store: Any = None

    def parse_response(self, line: Any) -> list[Any] | int:
        """Translate a response into its events. One without events is a bookmark, and becomes its revision."""
        if "result" not in line:  # an error, such as that the member shuts down
            raise sb.Refused("closed")
        result = line["result"]
        if result.get("canceled") and "compact_revision" in result:
            raise sb.Refused(f"compacted: {result['compact_revision']}")
        if result.get("canceled"):
            raise sb.Refused("closed")
        if not result.get("events"):
            return int(result["header"]["revision"])
        events = result["events"]
        if self._watched_store is not None:
            events = self._watched_store.decode_keys(events)
        return [parse_event(event) for event in events]

    async def _watch(self, op: Op, store: Any) -> Op:
        """Open a stream. Its first response confirms that, and looks like a bookmark at the member's revision."""
        http = store.open_http(self._members[op.node or self._home], SILENCE_S)
        self._watched_store = store
        stream = sb.JsonStream(http, "POST", "/v3/watch", store.encode_keys(encode_watch(op.value)))
        await self._follow(stream)
        revision = self.parse_response(await stream.read())
        if not isinstance(revision, int):
            raise sb.Refused("the stream began without a confirmation")
        return op.ok(version=(0, revision))

    async def _read_at(self, op: Op, store: Any) -> Op:
        response = await self._call(lambda: store.send_request("kv/range", key=encode(op.key), revision=op.value))
        [pair] = response.get("kvs", [{}])
        return op.ok(value=parse_value(pair))

    async def _put(self, op: Op, store: Any) -> Op:
        response = await self._send_write(store, "kv/put", **encode_put(op.key, op.value))
        return op.ok(version=parse_version(response))

    async def _delete(self, op: Op, store: Any) -> Op:
        response = await self._send_write(store, "kv/deleterange", key=encode(op.key))
        has_existed = "deleted" in response  # the gateway omits a count of zero
        return op.ok(value=has_existed, version=parse_version(response))

    async def _txn(self, op: Op, store: Any) -> Op:
        """Run ["put", key, value] and ["delete", key] as one revision. A delete records whether the key existed."""
        first_kind = op.value[0][0]
        if first_kind not in ("put", "delete"):  # a transaction of the txn workload
            return await super()._txn(op, store)

        requests = []
        for micro_op in op.value:
            if micro_op[0] == "put":
                requests.append({"request_put": encode_put(key=micro_op[1], value=micro_op[2])})
            else:
                requests.append({"request_delete_range": {"key": encode(micro_op[1])}})
        response = await self._send_write(store, "kv/txn", success=requests)

        results = []
        for micro_op, result in zip(op.value, response["responses"], strict=True):
            if micro_op[0] == "put":
                results.append(micro_op)
            else:
                has_existed = "deleted" in result["response_delete_range"]
                results.append([*micro_op, has_existed])
        return op.ok(value=results, version=parse_version(response))

    async def _compact(self, op: Op, store: Any) -> Op:
        await self._send_write(store, "kv/compaction", revision=op.value)
        return op.ok()

    async def _send_write(self, store: Any, path: str, **body: Any) -> Any:
        """Send a request that changes something. From here on, an error leaves the operation indeterminate."""
        self._is_writing = True
        return await self._call(lambda: store.send_request(path, **body))


class WatchableEtcd(Etcd):
    """etcd with a client that can watch. This is the `etcd` system, so its hunts also try the watch workload."""

    operations = Etcd.operations | {"put", "compact", "read-at", "watch", "events"}

    async def start(self, node: sb.Node, cluster: sb.Members, options: Mapping[str, Any]) -> sb.Start:  # type: ignore[override]  # `System.start` may be a coroutine
        start = super().start(node, cluster, options)
        if "starts" not in options:  # an option of the watch workload
            return start
        # A bookmark guarantees that all earlier events were sent. By default a short run would see none.
        flag = "watch-progress-notify-interval"
        # Query the program itself: what is installed, or in the user's image, need not be `self.version`.
        if re.search(r"etcd Version: 3\.[45]\.", await node.run("etcd", "--version", timeout_s=60)):
            flag = f"experimental-{flag}"
        return dataclasses.replace(start, command=[*start.command, f"--{flag}=500ms"])

    def client(self, cluster: Cluster, home: str, options: Mapping[str, Any], seed: int) -> WatchingClient:
        return EtcdWatchingClient(self, self.members_of(cluster), home, options)


class EtcdWatch(WatchableEtcd):
    """The same, with watch as its default workload."""

    name = "etcd-watch"
    summary = "etcd, with watch streams and frequent bookmarks"
    defaults = {"workload": "watch"}


ETCD = WatchableEtcd()
SYSTEM = EtcdWatch()
