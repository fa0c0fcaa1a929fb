"""`--client mysql://USER:PASSWORD@HOST:PORT/DATABASE?ssl-ca=FILE`. Without a database, a run creates its own."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import closing
from functools import cached_property
from ssl import SSLContext
from typing import Any

import pymysql

from splitbrain.harness import products as sb
from splitbrain.harness.clients.url_tls import (
    ANY_MODE,
    CA_FILE,
    CLIENT_FILE,
    ENCRYPTED,
    TlsMode,
    TlsParameter,
    make_client_context,
)
from splitbrain.harness.clients.urls import CALL_S
from splitbrain.system_under_test.by_url.sql import SqlByUrl
from splitbrain.system_under_test.mysql_family import MysqlClients

SSL_MODES = {
    "disabled": TlsMode.OFF,
    "preferred": TlsMode.OPTIONAL,
    "required": TlsMode.UNVERIFIED,
    "verify_ca": TlsMode.VERIFY_CA,
    "verify_identity": TlsMode.VERIFY_NAME,
}


class MysqlByUrl(SqlByUrl, MysqlClients):
    """MySQL, MariaDB, and servers that speak their protocol."""

    ports = {"client": 3306}
    tls_parameters = {
        "ssl-mode": TlsParameter(choices=dict.fromkeys(SSL_MODES, ANY_MODE)),
        "ssl-ca": CA_FILE,
        "ssl-cert": CLIENT_FILE,
        "ssl-key": TlsParameter(ENCRYPTED, is_path=True, needs="ssl-cert"),
    }
    is_primary = "SELECT NOT @@global.read_only"
    levels = {
        "serializable": "serializable",
        "repeatable-read": "read-committed",  # a transaction may overwrite what another has committed since it read
        "read-committed": "read-committed",
    }

    def find_tls_mode(self) -> TlsMode:
        given = self.url.parameters
        mode = SSL_MODES[given.get("ssl-mode", "required" if given else "preferred")]
        return TlsMode.VERIFY_CA if mode is TlsMode.UNVERIFIED and "ssl-ca" in given else mode

    def build_login(self) -> Mapping[str, Any]:
        login: dict[str, Any] = {
            "user": self.url.user or "root",
            "password": self.url.password,
            "database": self.url.path or self.data_name,
            "ssl_disabled": self.tls_mode is TlsMode.OFF,
        }
        if self.tls_mode in ENCRYPTED:
            login["ssl"] = self._tls_context  # the driver's own context verifies no host name without a CA file
        return login

    def check_login(self) -> None:
        if self.tls_mode in ENCRYPTED and pymysql.VERSION < (1, 2):
            raise ValueError("TLS needs PyMySQL 1.2 or later, since earlier versions fall back to plaintext")
        super().check_login()

    @cached_property
    def _tls_context(self) -> SSLContext:
        given = self.url.parameters
        return make_client_context(self.tls_mode, given.get("ssl-ca"), given.get("ssl-cert"), given.get("ssl-key"))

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
