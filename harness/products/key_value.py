"""Key-value stores: `get` and `put` suffice for the workloads register, append, set, session, counter and ids.

    def connect(self, node, options, timeout_s):
        return Store(...)       # get(key) → (text, version), put(key, text, version=None) → new version, close()

`put` with a version writes only if the key still has it, and returns None otherwise. Compare-and-set, appends, adds and
increments are built from these two. A store with `commit(versions, texts)`, which writes several keys if none of the
given ones has changed, can also run the workload txn; the product then adds "txn" to its operations. Additional methods
are optional: `get_latest`, which updates read from if `get` may be stale; `transact`, which runs the micro-operations
of a transaction; `increment(key, number)`, which returns the new number; `delete(key)`, which returns whether the key
existed, and for which the product adds "delete" to its operations; and the attribute `served_by`, if a node other than
the contacted one executes an operation.

This module classifies errors. `Refused` and a refused connection mean that the operation did not happen. Any
other error leaves a write indeterminate, and fails a read. A store that parses texts itself uses `parse_value`, so
that a corrupt one is reported.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from typing import Any, Final, NamedTuple, Protocol

import msgspec

from splitbrain.base.blocking_calls import call
from splitbrain.base.clock import sleep_s
from splitbrain.base.words import shorten_message
from splitbrain.history.functions import may_write
from splitbrain.history.op import CLAIMS, Op, Version
from splitbrain.history.reasons import DAMAGED, Reason
from splitbrain.history.scans import SCANS, WRITES, select_rows
from splitbrain.interfaces.clients import SLOW_REQUEST
from splitbrain.interfaces.product_protocol import Members
from splitbrain.interfaces.protocols import Cluster
from splitbrain.interfaces.system import System

MARGIN_S: Final = 0.1
"""The client gives up this long before the interpreter does, so that it can still distinguish `fail` from `info`."""
RECONNECT_PAUSE_S: Final = 0.05
"""The minimum time between two attempts to connect to a node that is down. Each costs more than a request."""
ERROR_MAX: Final = 200
SLOW_EVERY: Final = 8
"""A client pauses at every nth opportunity."""
NUMBER: Final = int | float
ALL_KEYS: Final = ("\0", "\U0010ffff")
"""The range that a predicate has to scan."""


class Refused(Exception):  # noqa: N818 (it is a result, not a failure)
    """Raised by a `Store` for a definite failure (`fail`): the operation did not happen and never will."""


class CorruptValueError(Refused):
    """An operation read a value that no client can have written, and stopped before it changed anything."""


class Pauses:
    """Decides how long a client pauses between two steps of an operation, so that other clients can interleave."""

    def __init__(self, options: Mapping[str, Any], timeout_s: float) -> None:
        self._pause_s = min(options.get("slow_request_ms", 0) / 1000, timeout_s / 2)
        self._calls = 0

    def take_s(self) -> float:
        """Return the length of the next pause, in seconds. Most are 0."""
        self._calls += 1
        return self._pause_s if self._calls % SLOW_EVERY == 0 else 0.0

    def wait(self) -> None:
        """Block for the next pause."""
        if pause_s := self.take_s():
            sleep_s(pause_s)


class Store(Protocol):
    """A connection to one node. Its methods may be plain functions or coroutines."""

    def get(self, key: str) -> Any:
        """Return (text, version) of the key; (None, 0) if it does not exist."""

    def put(self, key: str, text: str, version: int | None = None) -> Any:
        """Write `text` to `key`, and return the new version; None if the key no longer has the given `version`."""

    def close(self) -> Any:
        """Close the connection."""


class KeyValue(System):
    """A product that stores strings by key.

    Attributes:
        has_versions: Whether a version names one write of the whole history. If not, versions are not recorded.
        reads_ranges: Whether it runs the workload ranges. Its store then has `scan(first, last)`, which returns text
            and version by key. Its `commit` takes any number of additional arguments (first, last, version), and writes
            only if no key in such a range has a higher version. So versions must grow across all keys. It deletes a
            key whose text is None.
        claims: The nodes that claimed to be leaders when they were last asked.
        abandoned: The calls that clients have given up on. Each has its server, and is done once it has returned.
    """

    operations = frozenset({"read", "write", "cas", "append", "add", "remove", "contains", "increment", SLOW_REQUEST})
    follows_node = True
    compares_by_reading = True
    keeps_sessions = True
    has_versions: bool = True
    claims: frozenset[str] = frozenset()
    abandoned: Sequence[tuple[str, Future[Any]]] = ()

    def connect(self, node: Any, options: Mapping[str, Any], timeout_s: float) -> Any:
        """Connect to `node` with the run's `options`, and return a `Store`. Calls should end within `timeout_s`.

        This may be a coroutine or a plain function. If it raises, the operation that needed the connection fails.
        """
        raise NotImplementedError

    def classify_error(self, error: BaseException) -> Reason | None:
        """Return the reason for a driver's exception, from its class or its code; None if no reason fits."""
        return Reason.TIMEOUT if isinstance(error.__context__, TimeoutError) else None

    def on_event(self, event: Op) -> None:
        """Follow the claims. Forget abandoned calls when a fault ends, or when their server acknowledges a write."""
        if event.f == CLAIMS:
            self.claims = frozenset(event.value["nodes"])
        elif event.stops:
            self.abandoned = ()
        elif self.abandoned and event.type == "ok" and may_write(event):
            self.abandoned = [(node, closed) for node, closed in self.abandoned if node != event.node]

    def count_hanging(self, node: str) -> int:
        """Count the abandoned calls that still hold a connection to a node."""
        return sum(server == node and not closed.done() for server, closed in self.abandoned)

    def client(self, cluster: Cluster, home: str, options: Mapping[str, Any], seed: int) -> KeyValueClient:
        return KeyValueClient(self, self.members_of(cluster), home, options)


class _ScannedRange(NamedTuple):
    """A range of keys that a transaction has read, and the highest version that it found there."""

    first: str
    last: str
    version: int


class KeyValueClient:
    """A `Client` that builds each operation from the calls of a `Store`. The method `_cas` runs `cas`, and so on."""

    def __init__(self, product: KeyValue, members: Members, home: str, options: Mapping[str, Any]) -> None:
        self._product = product
        self._members = members
        self._home = home
        self._options = options
        self._timeout_s = float(options.get("deadline_s", 2.0)) - MARGIN_S
        self._pauses = Pauses(options, self._timeout_s)
        self._switches_nodes = bool(options.get("hops"))
        self._stores: dict[tuple[str, bool], Any] = {}  # by the arguments of `_connect`
        self._claims = product.claims  # as of the last operation
        self._busy_store: Any = None  # that of the latest operation
        self._connect_after_s: dict[str, float] = {}  # by each node that was not reached, on the loop's clock
        self._threads = self._make_thread()
        self._is_writing = False  # whether a write may be on its way, so that an error makes it indeterminate

    async def invoke(self, op: Op) -> Op:
        """Run one operation on the node that it names, or else on the client's own node."""
        node = op.node or self._home
        store = None
        self._is_writing = False
        self._follow_claims()
        try:
            async with asyncio.timeout(self._timeout_s):
                store = await self._connect(node, is_node_chosen=op.node is not None and self._switches_nodes)
                self._busy_store = store
                perform = getattr(self, "_" + op.f.replace("-", "_"))
                completion: Op = await perform(op, store)
            return msgspec.structs.replace(completion, node=getattr(store, "served_by", node))
        except (Refused, ConnectionRefusedError) as error:
            return op.fail(self._describe(error), node=getattr(store, "served_by", node))
        except Exception as error:  # whatever a client library raises
            self._drop_connections()
            served_by = getattr(store, "served_by", node)
            if self._is_writing:
                return op.info(self._describe(error), node=served_by)
            return op.fail(self._describe(error), node=served_by)

    def _describe(self, error: Exception) -> str:
        if isinstance(error, TimeoutError):
            return Reason.TIMEOUT
        message = shorten_message(f"{type(error).__name__}: {error}", ERROR_MAX)
        cause = error.__cause__ if isinstance(error, Refused) else None
        for raised in (error, cause):
            if isinstance(raised, CorruptValueError):
                return Reason.CORRUPT.with_message(raised)
        reason = self._product.classify_error(cause or error)
        return reason.with_message(message) if reason else message

    async def close(self) -> None:
        """Close every connection, without waiting for it."""
        self._drop_connections()
        self._threads.shutdown(wait=False)

    # ── operations ───────────────────────────────────────────────────────────────────────────────────────────────────

    async def _read(self, op: Op, store: Any) -> Op:
        if op.f == "read" and isinstance(op.value, list):  # the accounts of a bank
            return op.ok(value=await self._call(store.read_balances, str(op.key), op.value))
        text, version = await self._call(store.get, str(op.key))
        return op.ok(value=parse_or_describe(text), version=self._version(version))

    async def _write(self, op: Op, store: Store) -> Op:
        version = await self._save(store, op.key, op.value)
        return op.ok(version=self._version(version))

    async def _delete(self, op: Op, store: Any) -> Op:
        self._is_writing = True
        existed = await self._call(store.delete, str(op.key))
        return op.ok(value=existed)

    async def _cas(self, op: Op, store: Store) -> Op:
        old, new = op.value
        while True:  # again if another client writes between the read and the write
            current, version = await self._load_latest(store, op.key)
            if current != old:
                return op.fail("mismatch", value=[old, new, current], version=self._version(version))
            await self._pause()
            new_version = await self._save(store, op.key, new, version)
            if new_version is not None:
                return op.ok(version=self._version(new_version))

    async def _append(self, op: Op, store: Store) -> Op:
        _, version = await self._update(store, op.key, list, lambda elements: [*(elements or []), op.value])
        return op.ok(version=version)

    _add = _append

    async def _remove(self, op: Op, store: Store) -> Op:
        def remove(elements: Any) -> list[Any]:
            return [element for element in elements or () if element != op.value]

        _, version = await self._update(store, op.key, list, remove)
        return op.ok(version=version)

    async def _contains(self, op: Op, store: Store) -> Op:
        text, version = await self._call(store.get, str(op.key))
        elements = parse_value(op.key, text, list)
        return op.ok(value=op.value in (elements or ()), version=self._version(version))

    async def _increment(self, op: Op, store: Any) -> Op:
        if hasattr(store, "increment"):
            self._is_writing = True
            return op.ok(value=await self._call(store.increment, str(op.key), op.value))
        number, _ = await self._update(store, op.key, NUMBER, lambda number: (number or 0) + op.value)
        return op.ok(value=number)

    async def _transfer(self, op: Op, store: Any) -> Op:
        self._is_writing = True
        was_transferred = await self._call(
            store.transfer, str(op.key), op.value["from"], op.value["to"], op.value["amount"]
        )
        return op.ok() if was_transferred else op.fail("insufficient")

    async def _txn(self, op: Op, store: Any) -> Op:
        """Read every key, work on the copies, and commit if none of them has changed meanwhile."""
        if hasattr(store, "transact"):
            self._is_writing = any(f in WRITES for f, _, _ in op.value)
            return op.ok(value=await self._call(store.transact, op.value))
        while True:
            rows, ranges = await self._load_rows(store, op.value)
            # A deleted key leaves no version in its range, so the scanned rows are compared one by one as well.
            versions = {key: version for key, (_, version) in rows.items()}
            lists = {str(key) for f, key, _ in op.value if f == "append"}
            values = {key: parse_value(key, text, list if key in lists else object) for key, (text, _) in rows.items()}
            micro_ops, changed_keys = run_micro_ops(op.value, values)
            texts: dict[str, str | None] = {}
            for key in changed_keys:
                is_deleted = values[key] is None and hasattr(store, "scan")
                texts[key] = None if is_deleted else json.dumps(values[key])
            await self._pause()
            self._is_writing = bool(texts)
            if await self._call(store.commit, versions, texts, *ranges) is not None:
                return op.ok(value=micro_ops)
            self._is_writing = False

    # ── reading and writing ──────────────────────────────────────────────────────────────────────────────────────────

    async def _load_rows(self, store: Any, micro_ops: list[Any]) -> tuple[dict[str, Any], list[_ScannedRange]]:
        """Read all keys of a transaction. Returns (text, version) by key, and the ranges that were scanned."""
        rows = {}
        for f, key, _ in micro_ops:
            if f not in SCANS:
                rows[str(key)] = await self._call(store.get, str(key))
        ranges = []
        for f, query, _ in micro_ops:
            if f in SCANS:
                first, last = query if f == "rr" else ALL_KEYS
                scanned = await self._call(store.scan, first, last)
                newest = max((version for _, version in scanned.values()), default=0)
                ranges.append(_ScannedRange(first=first, last=last, version=newest))
                rows |= scanned
        return rows, ranges

    async def _load_latest(self, store: Store, key: Any, expected: Any = object) -> tuple[Any, int]:
        """Read the value and the version that an update builds on."""
        get_latest = getattr(store, "get_latest", store.get)
        text, version = await self._call(get_latest, str(key))
        return parse_value(key, text, expected), version

    async def _update(
        self, store: Store, key: Any, expected: Any, change: Callable[[Any], Any]
    ) -> tuple[Any, Version | None]:
        """Read a value of the `expected` type, apply `change`, and write back. Start over after a concurrent write."""
        while True:
            old_value, version = await self._load_latest(store, key, expected)
            new_value = change(old_value)
            await self._pause()
            new_version = await self._save(store, key, new_value, version)
            if new_version is not None:
                return new_value, self._version(new_version)

    async def _save(self, store: Store, key: Any, value: Any, version: int | None = None) -> Any:
        """Write a value. While this runs, the operation is indeterminate."""
        self._is_writing = True
        written = await self._call(store.put, str(key), json.dumps(value), version)
        self._is_writing = False
        return written

    async def _pause(self) -> None:
        if pause_s := self._pauses.take_s():
            await asyncio.sleep(pause_s)

    def _version(self, number: int) -> Version | None:
        """Convert a store's version to (generation, index). Versions span leaders, so the generation is fixed."""
        return (1, number) if self._product.has_versions else None

    # ── connections ──────────────────────────────────────────────────────────────────────────────────────────────────

    def _follow_claims(self) -> None:
        """Reconnect to a node that has begun to claim leadership, if its store may send operations elsewhere.

        Stores try their own node first. So in a split brain, both primaries have clients.
        """
        promoted = self._product.claims - self._claims
        self._claims = self._product.claims
        for (node, is_node_chosen), store in list(self._stores.items()):
            if node in promoted and hasattr(store, "served_by"):
                _close_store(self._stores.pop((node, is_node_chosen)), self._threads)

    async def _connect(self, node: str, *, is_node_chosen: bool) -> Any:
        """Return a cached connection to a node. `is_node_chosen` means that a session switches to this node."""
        if (node, is_node_chosen) not in self._stores:
            options = {**self._options, "node_chosen": is_node_chosen}
            connect = self._product.connect
            loop = asyncio.get_running_loop()
            if node in self._connect_after_s:
                await asyncio.sleep(self._connect_after_s[node] - loop.time())
            self._connect_after_s[node] = loop.time() + RECONNECT_PAUSE_S
            store = await self._call(connect, self._members[node], options, self._timeout_s)
            del self._connect_after_s[node]
            self._stores[node, is_node_chosen] = store
        return self._stores[node, is_node_chosen]

    async def _call(self, function: Any, *arguments: Any) -> Any:
        return await call(function, *arguments, threads=self._threads)

    def _make_thread(self) -> ThreadPoolExecutor:
        """Create the one thread on which the plain functions of the stores run."""
        return ThreadPoolExecutor(1, thread_name_prefix=f"{self._product.name}-client")

    def _drop_connections(self) -> None:
        """Close all connections. One may still wait for a response; its thread closes it when that has come."""
        busy_thread = self._threads
        self._threads = self._make_thread()
        for (node, _), store in self._stores.items():
            if store is not self._busy_store:
                _close_store(store, self._threads)
            elif closed := _close_store(store, busy_thread):
                hanging = [(server, other) for server, other in self._product.abandoned if not other.done()]
                self._product.abandoned = [*hanging, (getattr(store, "served_by", node), closed)]
        self._stores = {}
        busy_thread.shutdown(wait=False)


def _close_store(store: Any, thread: ThreadPoolExecutor) -> Future[Any] | None:
    """Begin to close a store. If that happens on `thread`, return its future."""
    if not asyncio.iscoroutinefunction(store.close):
        return thread.submit(store.close)
    closing = asyncio.ensure_future(store.close())
    # Retrieve any exception, so that asyncio does not log it.
    closing.add_done_callback(lambda done: done.cancelled() or done.exception())
    return None


def reads_own_node(options: Mapping[str, Any]) -> bool:
    """Whether `--read` sends the reads of a `Store` to the node that it connects to, instead of the primary."""
    mode = options.get("read")
    return mode in ("replica", "follower") or (mode == "auto" and bool(options.get("node_chosen")))


def run_micro_ops(micro_ops: list[Any], values: dict[str, Any]) -> tuple[list[Any], set[str]]:
    """Run the micro-operations of a transaction on copies of the values.

    Args:
        micro_ops: As [f, key, argument]: "r" reads, "rr" and "rp" scan, "append" appends, "w" writes.
        values: By key; changed in place.

    Returns:
        The micro-operations with their read results, and the keys that were written.
    """
    results = []
    changed = set()
    for f, key, argument in micro_ops:
        name = str(key)
        if f in SCANS:
            results.append([f, key, select_rows((f, key), values)])
            continue
        if f not in WRITES:
            results.append([f, key, values[name]])
            continue
        if f == "append":
            values[name] = [*(values[name] or []), argument]
        else:
            values[name] = argument
        changed.add(name)
        results.append([f, key, argument])
    return results, changed


def _decode(text: str | None) -> Any:
    return None if text is None else json.loads(text, parse_constant=int)  # `int` rejects NaN and Infinity


def parse_value(key: Any, text: str | None, expected: Any = object) -> Any:
    """Parse the stored text of a key. A missing key has the value None.

    Raises:
        CorruptValueError: The text is not JSON, or its value is neither null nor of the `expected` type.
    """
    with suppress(ValueError):
        value = _decode(text)
        if value is None or expected is object or (isinstance(value, expected) and not isinstance(value, bool)):
            return value
    raise CorruptValueError(f"{key} holds {text!r:.60}")


def parse_or_describe(text: str | None) -> Any:
    """Parse a read's text. Corrupt text becomes a value that was never written, which checkers report."""
    try:
        return _decode(text)
    except ValueError:
        return f"{DAMAGED}{text!r:.24}"
