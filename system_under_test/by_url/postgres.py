"""`--client postgresql://USER:PASSWORD@HOST:PORT/DATABASE?sslmode=require`, with any parameter of libpq."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from splitbrain.harness import products as sb
from splitbrain.harness.interfaces.protocols import Cluster
from splitbrain.system_under_test.by_url.sql import SqlByUrl
from splitbrain.system_under_test.postgres import PostgresClients


class PostgresByUrl(SqlByUrl, PostgresClients):
    """PostgreSQL, and servers that speak its protocol."""

    ports = {"client": 5432}
    known_parameters = None
    is_primary = "SELECT NOT pg_is_in_recovery()"
    levels = {
        "serializable": "serializable",
        "repeatable-read": "snapshot-isolation",
        "read-committed": "read-committed",
    }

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
