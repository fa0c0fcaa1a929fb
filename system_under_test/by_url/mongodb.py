"""`--client mongodb://USER:PASSWORD@HOST:PORT,HOST:PORT/DATABASE?tls=true`, with the parameters of the driver.

Clients connect directly to each node, so the nodes must be all members of a replica set, or routers (mongos).
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from typing import Any

import pymongo
from msgspec.structs import replace
from pymongo import MongoClient
from pymongo.errors import CollectionInvalid
from pymongo.write_concern import WriteConcern

from splitbrain.harness import products as sb
from splitbrain.harness.interfaces.system import STATUS_S
from splitbrain.harness.products.client_urls import CALL_S, UrlClients
from splitbrain.harness.products.sql import READ_OPTION
from splitbrain.system_under_test.mongodb import CAUSAL_SESSIONS, READ_CONCERN, WRITE_CONCERN, Mongodb
from splitbrain.system_under_test.mongodb_client import DATABASE, MongodbStore

IGNORED_PARAMETERS = ("retrywrites", "retryreads", "directconnection", "w", "readpreference", "readconcernlevel")
"""Parameters that a URL often has, and that are ignored: a test never retries, and has options for the others."""


class MongodbByUrl(UrlClients, Mongodb):
    """MongoDB, and servers that speak its protocol."""

    known_parameters = None
    options = (WRITE_CONCERN, READ_CONCERN, CAUSAL_SESSIONS, replace(READ_OPTION, default="primary"))
    tells_roles = True
    _is_standalone = False

    def build_login(self) -> Mapping[str, Any]:
        login = {}
        if self.url.user:
            login = {"username": self.url.user, "password": self.url.password, "authsource": self.url.path or "admin"}
        parameters = {name.lower(): value for name, value in self.url.parameters.items()}
        return login | {name: value for name, value in parameters.items() if name not in IGNORED_PARAMETERS}

    def find_level(self, options: Mapping[str, Any]) -> str:
        is_snapshot = options["read_concern"] in ("linearizable", "snapshot")
        return "snapshot-isolation" if is_snapshot else "read-committed"

    def find_operations(self) -> frozenset[str]:
        """A server that is in no replica set has no transactions."""
        return self.operations - {"txn"} if self._is_standalone else self.operations

    def prepare(self, cluster: sb.Members, options: Mapping[str, Any]) -> None:
        """Create the collection."""
        with pymongo.timeout(CALL_S), suppress(CollectionInvalid):  # an earlier attempt has created it
            pool = self._find_primary(cluster)
            hello = pool.admin.command("hello")
            self._is_standalone = "setName" not in hello and hello.get("msg") != "isdbgrid"
            pool[self.url.path or DATABASE].create_collection(cluster.name, write_concern=WriteConcern(w="majority"))

    def status(self, node: sb.Node) -> sb.Status:
        with pymongo.timeout(STATUS_S):
            hello = self._client_pools.get(node).admin.command("hello")
        return sb.Status(leads=hello["isWritablePrimary"])

    def connect(self, node: sb.Node, options: Mapping[str, Any], deadline_s: float) -> MongodbStore:
        if self._is_standalone:  # it refuses the stronger read concerns, and has no need of them
            options = {**options, "read_concern": "local", "causal_sessions": "off"}
        store = super().connect(node, options, deadline_s)
        store.database = self.url.path or DATABASE
        store.collection = node.members.name
        return store

    def find_servers(self, members: sb.Members) -> sb.Members:
        return members if self.servers is None else self.members_of(self.servers)

    def remove(self, cluster: sb.Members) -> None:
        with pymongo.timeout(CALL_S):
            self._find_primary(cluster)[self.url.path or DATABASE].drop_collection(cluster.name)

    def _find_primary(self, cluster: sb.Members) -> MongoClient[Any]:
        """Return the pool of a node that takes writes. Raises OSError if there is none."""
        pools = [self._client_pools.get(node) for node in cluster.nodes]
        for pool in pools:
            if pool.admin.command("hello")["isWritablePrimary"]:
                return pool
        raise OSError("no node takes writes; the nodes must be all members of a replica set that has a primary")
