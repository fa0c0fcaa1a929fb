"""Shared by `postgresql://` and `mysql://`: a separate table for each run, and safe defaults."""

from __future__ import annotations

import re
from collections.abc import Mapping
from contextlib import closing
from typing import Any

from msgspec.structs import replace

from splitbrain.harness import products as sb
from splitbrain.harness.clients.urls import CALL_S, URL_READ_OPTION, UrlClients
from splitbrain.harness.products.sql import ISOLATION_OPTION
from splitbrain.interfaces.system import STATUS_S

TABLE_NAME = re.compile(r"\bsplitbrain\b")


class PerRunTable:
    """A connection on which the statements of the `Sql` family use another table."""

    def __init__(self, connection: Any, table: str) -> None:
        self._connection = connection
        self._table = table

    def execute(self, statement: str, *parameters: Any) -> Any:
        """Run a statement, and return its cursor."""
        return self._connection.execute(TABLE_NAME.sub(self._table, statement), *parameters)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._connection, name)


class SqlByUrl(UrlClients, sb.Sql):
    """A subclass also inherits from the clients of a dialect.

    Attributes:
        levels: The level by which each value of `--isolation` is checked.
        is_primary: A query that returns whether the server accepts writes.
    """

    options = (URL_READ_OPTION, replace(ISOLATION_OPTION, default="serializable"))
    queries_roles = True
    levels: Mapping[str, str]
    is_primary: str

    def status(self, node: sb.Node) -> sb.Status:
        with closing(self.open(node, {}, STATUS_S, writable=False)) as connection:
            [is_primary] = connection.execute(self.is_primary).fetchone()
        return sb.Status(is_leader=bool(is_primary))

    def open(self, node: sb.Node, options: Mapping[str, Any], timeout_s: float, writable: bool) -> Any:
        return PerRunTable(super().open(node, options, timeout_s, writable), node.members.name)

    def remove(self, cluster: sb.Members) -> None:
        with closing(self.open(cluster.nodes[0], {}, CALL_S, writable=True)) as connection:
            connection.execute("DROP TABLE IF EXISTS splitbrain")

    def find_level(self, options: Mapping[str, Any]) -> str:
        return self.levels[options["isolation"]]
