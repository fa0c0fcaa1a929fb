"""`--client mysql://USER:PASSWORD@HOST:PORT/DATABASE?ssl-ca=FILE`. Without a database, a run creates its own."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import closing
from typing import Any

from splitbrain.harness import products as sb
from splitbrain.harness.products.client_urls import CALL_S
from splitbrain.system_under_test.by_url.sql import SqlByUrl
from splitbrain.system_under_test.mysql_family import MysqlClients


class MysqlByUrl(SqlByUrl, MysqlClients):
    """MySQL, MariaDB, and servers that speak their protocol."""

    ports = {"client": 3306}
    known_parameters = ("ssl-mode", "ssl-ca", "ssl-cert", "ssl-key")
    is_primary = "SELECT NOT @@global.read_only"
    levels = {
        "serializable": "serializable",
        "repeatable-read": "read-committed",  # a transaction may overwrite what another has committed since it read
        "read-committed": "read-committed",
    }

    def build_login(self) -> Mapping[str, Any]:
        parameters = self.url.parameters
        login: dict[str, Any] = {
            "user": self.url.user or "root",
            "password": self.url.password,
            "database": self.url.path or self.data_name,
        }
        mode = parameters.get("ssl-mode", "REQUIRED" if parameters else "DISABLED").upper()
        if mode not in ("DISABLED", "PREFERRED"):
            login["ssl_disabled"] = False
            login["ssl"] = {
                **{name: parameters[f"ssl-{name}"] for name in ("ca", "cert", "key") if f"ssl-{name}" in parameters},
                "verify_mode": mode.startswith("VERIFY") or "ssl-ca" in parameters,
                "check_hostname": mode == "VERIFY_IDENTITY",
            }
        return login

    def prepare(self, cluster: sb.Members, options: Mapping[str, Any]) -> None:
        if not self.url.path:
            self._execute_without_database(cluster, "CREATE DATABASE IF NOT EXISTS splitbrain")
        super().prepare(cluster, options)

    def remove(self, cluster: sb.Members) -> None:
        if self.url.path:
            super().remove(cluster)
        else:
            self._execute_without_database(cluster, "DROP DATABASE IF EXISTS splitbrain")

    def _execute_without_database(self, cluster: sb.Members, statement: str) -> None:
        """Run a statement on the primary. The run's name takes the place of "splitbrain" in it."""
        login = cluster.login
        cluster.login = {**login, "database": None}
        try:
            with closing(self.open(cluster.nodes[0], {}, CALL_S, writable=True)) as connection:
                connection.execute(statement)
        finally:
            cluster.login = login
