"""The Kubernetes client: a key is a ConfigMap, and its version is the resourceVersion.

It speaks to the API directly. Client libraries retry, and hide which of the reads in `READ` they use.
"""

from __future__ import annotations

import asyncio
import re
import secrets
from collections.abc import Mapping
from contextlib import suppress
from http import HTTPStatus
from threading import Lock
from typing import Any
from urllib.parse import urlencode

from msgspec.structs import replace
from urllib3 import HTTPConnectionPool

from splitbrain.harness import products as sb
from splitbrain.harness.products.key_value import parse_or_describe
from splitbrain.harness.products.watching import SILENCE_S, WatchingClient
from splitbrain.history.op import Op

READ = sb.Option(
    name="read",
    default="get",
    help="a GET, a consistent LIST, a LIST that is not older than what the client saw, or one at resourceVersion=0",
    choices=("get", "list", "not-older", "any"),
)
NAMESPACE = "/api/v1/namespaces/default"
CONFIG_MAPS = f"{NAMESPACE}/configmaps"
NODES = "/api/v1/nodes"
REJECTIONS = (400, 401, 403, 404, 405, 409, 410, 413, 415, 422, 429)
"""The statuses that come before or instead of a write. After any other error, etcd may still commit."""
NETWORK_POLL_S = 0.3
STREAM_S = 6
"""The server ends a stream after this time, and sends a bookmark two seconds before. Else it sends one per minute."""
TOO_OLD = re.compile(r"too old resource version: \d+ \((\d+)\)")
"""The message of "410 Gone". The last number is the oldest resourceVersion that a watch can still start after."""


def open_api(node: sb.Node, timeout_s: float) -> HTTPConnectionPool:
    """Prepare connections to a node's API server, with the run's certificate and token."""
    headers = {"Authorization": f"Bearer {node.members.password}"}
    return sb.open_http(node, timeout_s, headers=headers, tls=sb.make_tls_context(node.members))


def send_request(
    api: HTTPConnectionPool, method: str, path: str, body: Any = None, *, unless: tuple[int, ...] = ()
) -> Any:
    """Send one request. Return the response, or None if its status code is in `unless`.

    Raises:
        Refused: The request did not happen and never will.
        OSError: The request may have happened.
    """
    status, response = sb.request_json(api, method, path, body)
    if status < HTTPStatus.MULTIPLE_CHOICES:
        return response
    if status in unless:
        return None
    message = response.get("message") if isinstance(response, dict) else response
    if status in REJECTIONS:
        raise sb.Refused(f"{status} {message}")
    raise OSError(f"{status} {message}")


def encode_name(key: str) -> str:
    """Return the name of a key's ConfigMap. Names must be lower-case DNS names."""
    return f"key-{key.encode().hex()}"


def select_key(key: str) -> dict[str, str]:
    """Return the query that narrows a LIST or a watch to one key."""
    return {"fieldSelector": f"metadata.name={encode_name(key)}"}


def parse_revision(resource: Mapping[str, Any]) -> int:
    """Return the resourceVersion, which is an etcd revision."""
    return int(resource["metadata"]["resourceVersion"])


class ApiSession:
    """The state that a client retains when it switches to another API server.

    Attributes:
        newest: The highest resourceVersion that it has read or written.
    """

    def __init__(self) -> None:
        self.newest = 0
        self._lock = Lock()  # an abandoned request may still complete, on its own thread

    def note(self, resource: Mapping[str, Any]) -> int:
        """Remember the version of a resource, and return it."""
        version = parse_revision(resource)
        with self._lock:
            self.newest = max(self.newest, version)
        return version


class ConfigMapStore:
    """One client's connection to one API server. `read` is a value of `READ`.

    Attributes:
        listed_at: The resourceVersion of the last LIST, up to which the API server knew all changes; None before one.
    """

    listed_at: int | None = None

    def __init__(self, api: HTTPConnectionPool, read: str, session: ApiSession) -> None:
        self.api = api
        self.read = read
        self.session = session

    def get(self, key: str) -> tuple[str | None, int]:
        """Read in the mode that `--read` selects."""
        if self.read == "get":
            return self.get_latest(key)
        query = select_key(key)
        if self.read == "any":  # the API server serves from its cache, however old
            query["resourceVersion"] = "0"
        elif self.read == "not-older":  # it waits until its cache has that version
            query["resourceVersion"] = str(self.session.newest)
            query["resourceVersionMatch"] = "NotOlderThan"
        response = send_request(self.api, "GET", f"{CONFIG_MAPS}?{urlencode(query)}")
        self.listed_at = parse_revision(response)
        config_map = response["items"][0] if response["items"] else None
        return self._parse(config_map)

    def get_latest(self, key: str) -> tuple[str | None, int]:
        """Do a quorum read in etcd."""
        path = f"{CONFIG_MAPS}/{encode_name(key)}"
        return self._parse(send_request(self.api, "GET", path, unless=(HTTPStatus.NOT_FOUND,)))

    def put(self, key: str, text: str, version: int | None = None) -> int | None:
        """Write, and return the new version; None if `version` is given and does not match the key's."""
        if version == 0:
            return self._create(key, text)
        if version is not None:
            return self._update(key, text, version)
        # No request both creates and replaces. Each of the two fails without effect where the other one is needed.
        while True:
            written = self._update(key, text, version=None) or self._create(key, text)
            if written is not None:
                return written

    def delete(self, key: str) -> bool:
        """Delete, and return whether the key existed. The response does not include the revision of the deletion."""
        path = f"{CONFIG_MAPS}/{encode_name(key)}"
        return send_request(self.api, "DELETE", path, unless=(HTTPStatus.NOT_FOUND,)) is not None

    def close(self) -> None:
        self.api.close()

    def _create(self, key: str, text: str) -> int | None:
        created = send_request(
            self.api, "POST", CONFIG_MAPS, _build_config_map(key, text), unless=(HTTPStatus.CONFLICT,)
        )
        return None if created is None else self.session.note(created)

    def _update(self, key: str, text: str, version: int | None) -> int | None:
        config_map = _build_config_map(key, text)
        if version is not None:
            config_map["metadata"]["resourceVersion"] = str(version)
        path = f"{CONFIG_MAPS}/{encode_name(key)}"
        updated = send_request(self.api, "PUT", path, config_map, unless=(HTTPStatus.NOT_FOUND, HTTPStatus.CONFLICT))
        return None if updated is None else self.session.note(updated)

    def _parse(self, config_map: Mapping[str, Any] | None) -> tuple[str | None, int]:
        if config_map is None:
            return None, 0
        return _get_text(config_map), self.session.note(config_map)


def _get_text(config_map: Mapping[str, Any]) -> str:
    """Return the stored text; "" if a corrupt ConfigMap has none."""
    return str(config_map.get("data", {}).get("text", ""))


def _build_config_map(key: str, text: str) -> dict[str, Any]:
    # Without the nonce, writing the same value again would be skipped, and get no new version.
    data = {"key": key, "text": text, "nonce": secrets.token_hex(8)}
    return {"metadata": {"name": encode_name(key)}, "data": data}


class KubernetesClient(WatchingClient):
    """Adds the operations of the workloads `watch` and `pod-networks`."""

    def parse_response(self, line: Any) -> list[Any] | int:
        """Translate an event of a watch. Each comes alone, and has no previous value."""
        resource = line["object"]
        if line["type"] == "ERROR":
            too_old = TOO_OLD.search(resource.get("message", ""))
            if too_old is None:
                raise sb.Refused("closed")
            oldest_revision = int(too_old[1]) + 1
            raise sb.Refused(f"compacted: {oldest_revision}")
        revision = parse_revision(resource)
        if line["type"] == "BOOKMARK":
            return revision
        key = resource.get("data", {}).get("key") or resource["metadata"]["name"]  # a corrupt one may have no data
        if line["type"] == "DELETED":
            return [["delete", key, None, revision]]
        return [["put", key, parse_or_describe(_get_text(resource)), revision]]

    async def _read(self, op: Op, store: Any) -> Op:
        """Also record the API server's revision. That distinguishes a lagging cache from a lost write."""
        completion = await super()._read(op, store)
        if store.listed_at is None:
            return completion
        return replace(completion, applied=self._version(store.listed_at))

    async def _watch(self, op: Op, store: Any) -> Op:
        """Watch one ConfigMap or all. There are no prefixes, but all keys of the workload have the same one."""
        if op.value.get("from"):
            # A watch starts after its resourceVersion. With 0, it would start anywhere and invent events for the past.
            after = max(1, op.value["from"] - 1)
        else:
            listing = await self._call(send_request, store.api, "GET", f"{CONFIG_MAPS}?limit=1")
            after = parse_revision(listing)
        query = {"watch": "true", "allowWatchBookmarks": "true", "timeoutSeconds": STREAM_S, "resourceVersion": after}
        if "key" in op.value:
            query |= select_key(op.value["key"])
        api = open_api(self._members[op.node or self._home], timeout_s=SILENCE_S)
        await self._follow(sb.JsonStream(api, "GET", f"{CONFIG_MAPS}?{urlencode(query)}"))
        if op.value.get("from"):
            return op.ok()
        return op.ok(version=(0, after))

    async def _read_at(self, op: Op, store: Any) -> Op:
        query = select_key(op.key) | {"resourceVersion": str(op.value), "resourceVersionMatch": "Exact"}
        listing = await self._call(send_request, store.api, "GET", f"{CONFIG_MAPS}?{urlencode(query)}")
        if not listing["items"]:
            return op.ok(value=None)
        return op.ok(value=parse_or_describe(_get_text(listing["items"][0])))

    async def _put(self, op: Op, store: Any) -> Op:
        revision = await self._save(store, op.key, op.value)
        return op.ok(version=(0, revision))

    async def _delete(self, op: Op, store: Any) -> Op:
        self._is_writing = True
        has_existed = await self._call(store.delete, op.key)
        return op.ok(value=has_existed)

    async def _generate(self, op: Op, store: Any) -> Op:
        """Create the key's Node unless it exists, and wait until a manager has given it a pod network."""
        self._is_writing = True
        node = {"metadata": {"name": op.key}}
        await self._call(lambda: send_request(store.api, "POST", NODES, node, unless=(HTTPStatus.CONFLICT,)))
        path = f"{NODES}/{op.key}?resourceVersion=0"  # the cache will do, since a pod network never changes
        while True:
            await asyncio.sleep(NETWORK_POLL_S)
            with suppress(sb.Refused, ConnectionRefusedError):  # the Node exists, so the operation must not fail
                stored_node = await self._call(send_request, store.api, "GET", path)
                if "podCIDR" in stored_node["spec"]:
                    return op.ok(value=stored_node["spec"]["podCIDR"])
