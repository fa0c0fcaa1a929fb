"""`--client zookeeper://USER:PASSWORD@HOST:PORT/PATH`. A run works below a new znode in PATH. The login is a digest."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from contextlib import closing
from typing import Any

from msgspec.structs import replace

from splitbrain.harness import products as sb
from splitbrain.harness.clients.urls import CALL_S, UrlClients
from splitbrain.system_under_test.zookeeper import READ, ZooKeeper, ZooKeeperStore


class ZooKeeperByUrl(UrlClients, ZooKeeper):
    """A ZooKeeper ensemble."""

    options = (replace(READ, default="quorum"),)
    queries_roles = True

    def build_login(self) -> Mapping[str, Any]:
        if not self.url.user:
            return {}
        return {"auth_data": [("digest", f"{self.url.user}:{self.url.password}")]}

    async def prepare(self, cluster: sb.Members, options: Mapping[str, Any]) -> None:
        await asyncio.to_thread(self._create_root, cluster, options)

    def _create_root(self, cluster: sb.Members, options: Mapping[str, Any]) -> None:
        """Create the run's znode, and wait until every node has it."""
        for node in cluster.nodes:
            with closing(super().connect(node, options, CALL_S)) as store:
                store.wait(store.session.ensure_path_async(self._find_root(cluster)))

    def connect(self, node: sb.Node, options: Mapping[str, Any], timeout_s: float) -> ZooKeeperStore:
        store = super().connect(node, options, timeout_s)
        store.session.chroot = self._find_root(node.members)
        return store

    def remove(self, cluster: sb.Members) -> None:
        with closing(super().connect(cluster.nodes[0], {"read": "quorum"}, CALL_S)) as store:
            store.wait(store.session.sync_async("/"))
            store.session.delete(self._find_root(cluster), recursive=True)

    def _find_root(self, cluster: sb.Members) -> str:
        return "/" + f"{self.url.path.rstrip('/')}/{cluster.name}".lstrip("/")
