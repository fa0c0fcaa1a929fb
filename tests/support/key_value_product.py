"""A key-value product in memory."""

from __future__ import annotations

import threading
from collections.abc import Mapping
from types import MappingProxyType
from typing import Any

from splitbrain.harness.products import KeyValue
from splitbrain.history.op import Op
from tests.support import idle_time
from tests.support.clusters import ClusterAt

NODES = ("n1", "n2")


class Table:
    """State shared by the stores of a test: versioned texts, and the pending failures of each method."""

    def __init__(self) -> None:
        self.texts: dict[str, tuple[str | None, int]] = {}
        self.lock = threading.Lock()
        self.failures: dict[str, list[Any]] = {"get": [], "put": [], "commit": [], "connect": []}
        self.connections = 0

    def inject_failure(self, method: str) -> None:
        if self.failures[method]:
            failure = self.failures[method].pop(0)
            if isinstance(failure, Exception):
                raise failure
            failure()


class Store:
    """Plain functions, which run on threads."""

    def __init__(self, table: Table) -> None:
        self.table = table

    def get(self, key: str) -> tuple[str | None, int]:
        self.table.inject_failure("get")
        return self.table.texts.get(key, (None, 0))

    def put(self, key: str, text: str, version: int | None = None) -> int | None:
        self.table.inject_failure("put")
        return self.commit({} if version is None else {key: version}, {key: text})

    def commit(self, versions: Mapping[str, int], texts: Mapping[str, str]) -> int | None:
        self.table.inject_failure("commit")
        with self.table.lock:
            if any(self.table.texts.get(key, (None, 0))[1] != version for key, version in versions.items()):
                return None
            new = 1 + max((version for _, version in self.table.texts.values()), default=0)
            self.table.texts |= {key: (text, new) for key, text in texts.items()}
            return new

    def close(self) -> None:
        self.table.connections -= 1


class FakeProduct(KeyValue):
    name = "memory"
    ports = MappingProxyType({"client": 1})

    def __init__(self, table: Table, kind: type[Store] = Store) -> None:
        self.table = table
        self.kind = kind

    def connect(self, node: Any, options: Mapping[str, Any], timeout_s: float) -> Store:
        self.table.inject_failure("connect")
        self.table.connections += 1
        return self.kind(self.table)


CLUSTER: Any = ClusterAt({node: (f"host-of-{node}", 1) for node in NODES})


def invoke_all(table: Table, *ops: Op, kind: type[Store] = Store, timeout_s: float = 120.0) -> list[Op]:
    """Run the operations in order on one client, and return the completions."""

    async def run() -> list[Op]:
        client = FakeProduct(table, kind).client(CLUSTER, "n1", {"deadline_s": timeout_s}, 0)
        try:
            return [await client.invoke(op) for op in ops]
        finally:
            await client.close()

    return idle_time.run(run())
