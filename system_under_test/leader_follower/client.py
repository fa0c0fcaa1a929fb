"""The harness's client. Each process has one, which is also its session.

By default, it never retries a request that may have arrived. It maps responses to outcomes like this:

    response                                     write, cas, …                     read
    ok                                           ok                                ok
    mismatch: the cas found another value        fail, with that value             -
    failed: "empty", "held", …                   fail                              -
    refused: the node did nothing                fail                              fail
    no connection: nothing was sent              fail                              fail
    indeterminate, or malformed                  info                              fail: it has no effect anyway
    connection lost after sending                info                              fail
    none for longer than a node may wait         info, at the harness's deadline   fail

If a rejection includes a leader hint, the client follows it, at most twice. This is safe because a rejected request had
no effect. After two hints, or a hint from an outdated generation, it moves on to the next node. With fencing, every
write carries the newest generation that the client has seen (`fencing.py`).

With `--exactly-once true`, the client retries an indeterminate write. The write carries a session and a sequence
number, so nodes apply it once and repeat the original response (`sessions.py`). The client keeps trying until a node
accepts the retry or the time is up. A rejected retry says nothing about the first attempt, so the write may still end
as `info`.

The session's token is the largest (generation, index) that any response showed: what it wrote, what it read, and how
far the responding node had applied the log. With `--read session` every read carries it.

`--read auto` is `--read leader`, unless the workload moves a session to a follower. The client then uses the leader's
response as a read index, and the follower responds once it has applied the log that far. Such a follower read is
linearizable (Raft thesis, 6.4).

A request goes to the node that the operation specifies. Otherwise it goes to the last known leader if it needs one, or
else to the client's home node. With `--forward true`, writes go to the home node too. If that node is unreachable,
silent or knows no leader, the client uses the next node from then on.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from typing import Any

from msgspec import structs

from splitbrain.history.op import Op
from splitbrain.interfaces.protocols import Cluster

from .connection import ClientConnection, ConnectionLost, Unreachable
from .core.commands import ARGUMENTS
from .core.fencing import FENCED
from .core.messages import NO_VERSION, Version
from .core.reads import LEADER_MODES
from .core.sessions import EXPIRED

REDIRECTS_MAX = 2
CONNECT_TIMEOUT_S = 1.0
READ_SLACK_S = 0.5
"""How much longer than a node's longest wait a read may take."""
RETRY_PAUSE_S = 0.05
REDIRECT_ERRORS = ("not-leader", FENCED)
"""Rejections after which the request may go to the leader instead."""
RETURNS_VALUE = ("read", "increment", "txn", "dequeue", "acquire", "open")
"""Operations that complete with a value of the store, not with their argument."""


class StoreClient:
    """Implements `splitbrain.interfaces.protocols.Client`."""

    def __init__(self, cluster: Cluster, home: str, options: Mapping[str, Any]) -> None:
        self._cluster = cluster
        self._home = home
        self._first_node = home
        """The node to contact while the leader is unknown."""
        read = str(options.get("read", "auto"))
        self._read_mode = "leader" if read == "auto" else read
        self._uses_read_index = read == "auto" and bool(options.get("hops"))
        self._forward = bool(options.get("forward", False))
        self._exactly_once = bool(options.get("exactly_once", False))
        self._wait_s = int(options.get("wait_ms", 1000)) / 1000
        self._bugs = frozenset(str(options.get("bug", "")).split(","))
        self._fences = bool(options.get("fencing", True)) and not self._has_bug("no-fencing")
        self._connections: dict[str, ClientConnection] = {}
        self._leader: str | None = None
        self._session: int | None = None
        self._sequence_number = 0
        self._generation = 0
        """The newest generation that any response has shown."""
        self.token: Version = NO_VERSION

    async def invoke(self, op: Op) -> Op:
        if op.f == "contains":
            return await self._check_contains(op)
        try:
            request = self._build_request(op)
        except ValueError as error:
            return op.fail(f"bad-request: {error}")
        now_s = asyncio.get_running_loop().time()
        if op.f == "read":
            # Give up before the harness's deadline, which would make the read indeterminate and end the session.
            return await self._read(op, request, deadline=now_s + self._wait_s + READ_SLACK_S)
        if self._exactly_once:
            return await self._request_exactly_once(op, request, now_s)
        return await self._request_with_redirects(op, request, deadline=None)

    async def close(self) -> None:
        """Drop every connection."""
        for connection in self._connections.values():
            connection.close()
        self._connections.clear()

    # ── sending requests ─────────────────────────────────────────────────────────────────────────────────────────────

    async def _read(self, op: Op, request: dict[str, Any], deadline: float) -> Op:
        read = await self._request_with_redirects(op, request, deadline)
        if not self._uses_read_index or read.type != "ok" or op.node is None or op.node == read.node:
            return read
        follower_request = {**request, "mode": "session", "token": read.applied}
        follower_read = self._complete(op, await self._request(op.node, op, follower_request, deadline))
        self._leader = read.node  # `_complete` assumes that the responder is the leader
        return follower_read

    async def _check_contains(self, op: Op) -> Op:
        """Read the whole set, so that the read mode applies, and look for the element in it."""
        read = await self.invoke(structs.replace(op, f="read"))
        if read.type != "ok":
            return structs.replace(read, f=op.f, value=op.value)
        is_member = isinstance(read.value, list) and op.value in read.value
        return structs.replace(read, f=op.f, value=is_member)

    def _build_request(self, op: Op) -> dict[str, Any]:
        request = {"f": op.f, "key": op.key}
        if op.f == "read":
            if self._read_mode == "session":
                request["token"] = self.token
            request["mode"] = self._read_mode
        elif op.f in ARGUMENTS and op.f != "open":
            request["value"] = op.value
        else:
            raise ValueError(f"this store has no operation {op.f!r}")
        return request

    async def _request_with_redirects(self, op: Op, request: dict[str, Any], deadline: float | None) -> Op:
        """Send a request, following hints to the leader."""
        node = op.node or self._choose_node(op)
        redirects = 0
        while True:
            response = await self._request(node, op, request, deadline)
            hint = self._take_leader_hint(response, node)
            if hint is None:
                return self._complete(op, response)
            if redirects == REDIRECTS_MAX and not self._has_bug("stale-hints"):
                self._leader = None
                self._rotate_first_node(self._first_node)
                return self._complete(op, response)
            node = hint
            redirects += 1

    def _has_bug(self, name: str) -> bool:
        """Whether a seeded bug is active. Some bugs have a part in the client."""
        return name in self._bugs

    async def _request_exactly_once(self, op: Op, request: dict[str, Any], now_s: float) -> Op:
        """Send a request as part of a session, and retry it if its outcome is indeterminate."""
        first_deadline = now_s + self._wait_s
        retry_deadline = now_s + 2 * self._wait_s
        if self._session is None:
            opened = await self._request_with_redirects(Op(process=op.process, f="open"), {"f": "open"}, first_deadline)
            if opened.type != "ok":
                return op.fail(f"no-session: {opened.error}")
            self._session = opened.value
            self._sequence_number = 0
        self._sequence_number += 1
        request = {**request, "session": [self._session, self._sequence_number]}
        response = await self._request_with_redirects(op, request, first_deadline)
        if response.type == "info":
            return await self._retry(op, request, response, retry_deadline)
        return response

    async def _retry(self, op: Op, request: dict[str, Any], first_attempt: Op, deadline: float) -> Op:
        """Repeat a request while nodes reject it. If they all do, return the outcome of the first attempt."""
        for_any_node = structs.replace(op, node=None)
        while asyncio.get_running_loop().time() < deadline:
            response = await self._request_with_redirects(for_any_node, request, deadline)
            is_decided = response.version is not None  # only an applied entry has a version
            if is_decided or response.type == "info":
                return response
            await asyncio.sleep(RETRY_PAUSE_S)
        return first_attempt

    def _needs_leader(self, op: Op) -> bool:
        return op.f != "read" or self._read_mode in LEADER_MODES

    def _choose_node(self, op: Op) -> str:
        if not self._needs_leader(op):
            return self._home
        if self._forward and op.f != "read":
            return self._first_node
        return self._leader or self._first_node

    async def _request(self, node: str, op: Op, request: dict[str, Any], deadline: float | None) -> dict[str, Any] | Op:
        """Return the node's response, or the completed operation if no response came."""
        try:
            connection = self._connections.get(node)
            if connection is None or not connection.is_open():
                async with asyncio.timeout_at(deadline):
                    connection = await self._connect(node)
            if self._fences and op.f != "read" and self._generation:
                request = {**request, "generation": self._generation}
            return await connection.send_request(request, deadline)
        except Unreachable:
            self._give_up(node)
            return op.fail(f"unreachable: {node}")
        except ConnectionLost:
            self._give_up(node)
            return _complete_indeterminate(op, f"connection-lost: {node}", node=None)
        except TimeoutError:
            self._give_up(node)
            return _complete_indeterminate(op, f"timeout: {node}", node=None)
        except ValueError as error:
            return op.fail(f"bad-request: {error}")

    async def _connect(self, node: str) -> ClientConnection:
        self._disconnect(node)
        connection = await ClientConnection.open(self._cluster.address(node), CONNECT_TIMEOUT_S)
        self._connections[node] = connection
        return connection

    def _give_up(self, node: str) -> None:
        """Drop the connection to an unreachable or silent node, and try another node next time."""
        self._disconnect(node)
        self._rotate_first_node(node)

    def _rotate_first_node(self, node: str) -> None:
        """If this is the first node to contact when looking for the leader, use the next one from now on."""
        if node == self._first_node:
            nodes = self._cluster.nodes
            self._first_node = nodes[(nodes.index(node) + 1) % len(nodes)]

    def _disconnect(self, node: str) -> None:
        if self._leader == node:
            self._leader = None
        connection = self._connections.pop(node, None)
        if connection is not None:
            connection.close()

    # ── reading responses ─────────────────────────────────────────────────────────────────────────────────────────────

    def _take_leader_hint(self, response: dict[str, Any] | Op, contacted_node: str) -> str | None:
        """If the response redirects the request, remember the hinted leader, and return it."""
        if (
            isinstance(response, Op)
            or response.get("status") != "refused"
            or response.get("error") not in REDIRECT_ERRORS
        ):
            return None
        leader = response.get("leader")
        generation = response.get("generation")
        if type(generation) is not int:
            generation = 0
        is_outdated = self._fences and generation < self._generation
        self._generation = max(self._generation, generation)
        if leader in self._cluster.nodes and leader != contacted_node and not is_outdated:
            self._leader = leader
        else:
            self._leader = None
            self._rotate_first_node(contacted_node)
        return self._leader

    def _complete(self, op: Op, response: dict[str, Any] | Op) -> Op:
        if isinstance(response, Op):
            return response
        node = response.get("node")
        status = response.get("status")
        error = str(response.get("error"))
        if status in ("ok", "mismatch", "failed"):
            try:
                return self._complete_decided(op, response, str(node))
            except (TypeError, ValueError):
                return _complete_indeterminate(op, "bad-answer", node)
        if status == "refused":
            if response.get("leader"):
                error += f": {response['leader']}"
            return op.fail(error, node=node)
        if error == EXPIRED:
            self._session = None
        if status == "indeterminate":
            return _complete_indeterminate(op, error, node)
        return _complete_indeterminate(op, "bad-answer", node)

    def _complete_decided(self, op: Op, response: dict[str, Any], node: str) -> Op:
        version = _parse_version(response.get("version"))
        applied = _parse_version(response.get("applied"))
        sent_token = self.token if op.f == "read" and self._read_mode == "session" else None
        self.token = max(self.token, version, applied)
        token_generation, _ = self.token
        self._generation = max(self._generation, token_generation)
        if self._needs_leader(op):
            self._leader = node
        if response["status"] == "mismatch":
            return op.fail("mismatch", value=[*op.value, response.get("value")], version=version, node=node)
        if response["status"] == "failed":
            return op.fail(str(response.get("error")), version=version, node=node)
        if op.f == "read":
            read = op.ok(value=response.get("value"), version=version, node=node)
            return structs.replace(read, token=sent_token, applied=applied)
        if op.f in RETURNS_VALUE:
            return op.ok(value=response.get("value"), version=version, node=node)
        return op.ok(version=version, node=node)


def _complete_indeterminate(op: Op, error: str, node: str | None) -> Op:
    """Complete as indeterminate; a read fails instead, because it had no effect anyway."""
    if op.f == "read":
        return op.fail(error, node=node)
    return op.info(error, node=node)


def _parse_version(value: Any) -> Version:
    generation, index = value
    return (int(generation), int(index))
