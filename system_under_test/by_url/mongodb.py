"""`--client mongodb://USER:PASSWORD@HOST:PORT,HOST:PORT/DATABASE?tls=true`, with the parameters of the driver.

Clients connect directly to each node, so the nodes must be all members of a replica set, or routers (mongos).
"""

from __future__ import annotations

import dataclasses
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Any

import pymongo
from pymongo import MongoClient
from pymongo.errors import CollectionInvalid
from pymongo.write_concern import WriteConcern

from splitbrain.harness import products as sb
from splitbrain.harness.clients.url_tls import (
    CA_FILE,
    CLIENT_FILE,
    ENCRYPTED,
    NAME_UNCHECKED,
    VERIFIED,
    TlsMode,
    TlsParameter,
)
from splitbrain.harness.clients.urls import CALL_S, URL_READ_OPTION, ClientUrl, UrlClients
from splitbrain.interfaces.system import STATUS_S
from splitbrain.plan import Setting
from splitbrain.system_under_test.mongodb import CAUSAL_SESSIONS, READ_CONCERN, WRITE_CONCERN, Mongodb
from splitbrain.system_under_test.mongodb_client import DATABASE, MongodbStore, read_texts

IGNORED_PARAMETERS = ("retrywrites", "retryreads", "directconnection", "w", "readpreference", "readconcernlevel")
"""Parameters that a URL often has, and that are ignored: a test never retries, and flags set the others."""


class MongodbByUrl(UrlClients, Mongodb):
    """MongoDB, and servers that speak its protocol."""

    known_parameters = None
    tls_parameters = {
        **dict.fromkeys(("tls", "ssl"), TlsParameter(choices={"true": ENCRYPTED, "false": {TlsMode.OFF}})),
        **dict.fromkeys(("tlscafile", "tlscrlfile"), CA_FILE),
        "tlscertificatekeyfile": CLIENT_FILE,
        "tlscertificatekeyfilepassword": TlsParameter(ENCRYPTED, needs="tlscertificatekeyfile"),
        "tlsinsecure": TlsParameter(choices={"true": {TlsMode.UNVERIFIED}, "false": {TlsMode.VERIFY_NAME}}),
        "tlsallowinvalidcertificates": TlsParameter(choices={"true": {TlsMode.UNVERIFIED}, "false": VERIFIED}),
        "tlsallowinvalidhostnames": TlsParameter(choices={"true": NAME_UNCHECKED, "false": {TlsMode.VERIFY_NAME}}),
        "tlsdisableocspendpointcheck": TlsParameter(choices={"true": ENCRYPTED, "false": VERIFIED}),
    }
    options = (WRITE_CONCERN, READ_CONCERN, CAUSAL_SESSIONS, URL_READ_OPTION)
    queries_roles = True
    _is_standalone = False

    def __init__(self, url: ClientUrl, options: Mapping[str, Setting]) -> None:
        parameters = {name.lower(): value for name, value in url.parameters.items()}
        super().__init__(dataclasses.replace(url, parameters=parameters), options)

    def find_tls_mode(self) -> TlsMode:
        """Any TLS parameter turns TLS on, unless `tls` or `ssl` is false."""
        given = self.url.parameters
        if "false" in (given.get("tls"), given.get("ssl")) or given.keys().isdisjoint(self.tls_parameters):
            return TlsMode.OFF
        if "true" in (given.get("tlsinsecure"), given.get("tlsallowinvalidcertificates")):
            return TlsMode.UNVERIFIED
        return TlsMode.VERIFY_CA if given.get("tlsallowinvalidhostnames") == "true" else TlsMode.VERIFY_NAME

    def check_login(self) -> None:
        MongoClient(**{**self.build_login(), "connect": False}).close()

    def build_login(self) -> Mapping[str, Any]:
        login = {}
        if self.url.user:
            login = {"username": self.url.user, "password": self.url.password, "authsource": self.url.path or "admin"}
        if self.tls_mode in ENCRYPTED:
            login["tls"] = "true"
        return login | {name: value for name, value in self.url.parameters.items() if name not in IGNORED_PARAMETERS}

    def find_level(self, options: Mapping[str, Any]) -> str:
        is_snapshot = options["read_concern"] in ("linearizable", "snapshot")
        return "snapshot-isolation" if is_snapshot else "read-committed"

    def find_declared_operations(self) -> frozenset[str]:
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
        return sb.Status(is_leader=hello["isWritablePrimary"])

    def connect(self, node: sb.Node, options: Mapping[str, Any], timeout_s: float) -> MongodbStore:
        if self._is_standalone:  # it rejects the stronger read concerns, and does not need them
            options = {**options, "read_concern": "local", "causal_sessions": "off"}
        store = super().connect(node, options, timeout_s)
        store.database = self.url.path or DATABASE
        store.collection = node.members.name
        return store

    def read_replica(self, node: sb.Node, keys: Sequence[str], options: Mapping[str, Any]) -> dict[str, str]:
        documents = self._client_pools.get(node)[self.url.path or DATABASE][node.members.name]
        with pymongo.timeout(CALL_S):
            return read_texts(documents, keys)

    def find_servers(self, members: sb.Members) -> sb.Members:
        return members if self.servers is None else self.members_of(self.servers)

    def remove(self, cluster: sb.Members) -> None:
        with pymongo.timeout(CALL_S):
            self._find_primary(cluster)[self.url.path or DATABASE].drop_collection(cluster.name)

    def _find_primary(self, cluster: sb.Members) -> MongoClient[Any]:
        """Return the pool of a node that accepts writes. Raises OSError if there is none."""
        pools = [self._client_pools.get(node) for node in cluster.nodes]
        for pool in pools:
            if pool.admin.command("hello")["isWritablePrimary"]:
                return pool
        raise OSError("no node accepts writes; the nodes must be all members of a replica set that has a primary")
