"""`--client postgresql://USER:PASSWORD@HOST:PORT/DATABASE?sslmode=require`, with any libpq parameter."""

from __future__ import annotations

import os
from collections.abc import Mapping
from typing import Any

from psycopg import pq

from splitbrain.base.errors import PlanError
from splitbrain.harness import products as sb
from splitbrain.harness.clients.url_tls import ANY_MODE, CA_FILE, ENCRYPTED, VERIFIED, TlsMode, TlsParameter
from splitbrain.interfaces.protocols import Cluster
from splitbrain.system_under_test.by_url.sql import SqlByUrl
from splitbrain.system_under_test.postgres import PostgresClients

SSL_MODES = {
    "disable": TlsMode.OFF,
    "allow": TlsMode.OPTIONAL,
    "prefer": TlsMode.OPTIONAL,
    "require": TlsMode.UNVERIFIED,
    "verify-ca": TlsMode.VERIFY_CA,
    "verify-full": TlsMode.VERIFY_NAME,
}
NOT_OFF = ANY_MODE - {TlsMode.OFF}
TLS_VERSION = TlsParameter(choices=dict.fromkeys(("tlsv1", "tlsv1.1", "tlsv1.2", "tlsv1.3"), NOT_OFF))


class PostgresByUrl(SqlByUrl, PostgresClients):
    """PostgreSQL, and servers that speak its protocol."""

    ports = {"client": 5432}
    known_parameters = tuple(option.keyword.decode() for option in pq.Conninfo.parse(b""))
    target_variables = ("PGDATABASE", "PGUSER", "PGOPTIONS", "PGSERVICE", "PGHOSTADDR")
    tls_parameters = {
        "sslmode": TlsParameter(choices=dict.fromkeys(SSL_MODES, ANY_MODE)),
        "sslrootcert": TlsParameter(VERIFIED, choices={"system": {TlsMode.VERIFY_NAME}}, is_path=True),
        **dict.fromkeys(("sslcrl", "sslcrldir"), CA_FILE),
        **dict.fromkeys(("sslcert", "sslkey"), TlsParameter(NOT_OFF, is_path=True)),
        **dict.fromkeys(("sslpassword", "sslkeylogfile"), TlsParameter(NOT_OFF)),
        **dict.fromkeys(("sslsni", "sslcompression"), TlsParameter(choices={"0": ANY_MODE, "1": NOT_OFF})),
        **dict.fromkeys(("ssl_min_protocol_version", "ssl_max_protocol_version"), TLS_VERSION),
        "sslcertmode": TlsParameter(choices={"disable": ANY_MODE, "allow": ANY_MODE, "require": NOT_OFF}),
        "sslnegotiation": TlsParameter(choices={"postgres": ANY_MODE, "direct": ENCRYPTED}),
        "channel_binding": TlsParameter(choices={"disable": ANY_MODE, "prefer": ANY_MODE, "require": NOT_OFF}),
    }
    is_primary = "SELECT NOT pg_is_in_recovery()"
    levels = {
        "serializable": "serializable",
        "repeatable-read": "snapshot-isolation",
        "read-committed": "read-committed",
    }

    def find_tls_mode(self) -> TlsMode:
        given = self.url.parameters
        ca = given.get("sslrootcert") or os.environ.get("PGSSLROOTCERT")
        name = given.get("sslmode") or os.environ.get("PGSSLMODE") or ("verify-full" if ca == "system" else "prefer")
        if name not in SSL_MODES:
            raise PlanError(f"PGSSLMODE must be one of {', '.join(SSL_MODES)}.")
        return TlsMode.VERIFY_CA if name == "require" and ca else SSL_MODES[name]

    def keeps_name_behind_proxy(self) -> bool:
        return (self.url.is_fixed and len(self.url.hosts) == 1) or super().keeps_name_behind_proxy()

    def build_login(self) -> Mapping[str, Any]:
        login = {"user": self.url.user, "password": self.url.password, "dbname": self.url.path, **self.url.parameters}
        return {name: value for name, value in login.items() if value}

    def members_of(self, cluster: Cluster) -> sb.Members:
        """Behind a proxy, a single server keeps its name: TLS checks it, and some managed services route by it."""
        members = super().members_of(cluster)
        [(name, _), *_] = self.url.hosts
        if self.url.is_fixed and len(members.nodes) == 1 and members.nodes[0].host != name:
            members.login = {**members.login, "host": name, "hostaddr": members.nodes[0].host}
        return members

    def node_of(self, connection: Any, node: sb.Node) -> str:
        return node.name if len(node.members.nodes) == 1 else super().node_of(connection, node)
