"""`--client nats://USER:PASSWORD@HOST:PORT`, or with `?token=TOKEN` or `?creds=FILE`. The servers need JetStream."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from typing import Any

from msgspec.structs import replace
from nats.js.errors import NotFoundError

from splitbrain.harness import products as sb
from splitbrain.harness.clients.url_tls import TlsMode
from splitbrain.harness.clients.urls import CALL_S, UrlClients
from splitbrain.system_under_test.nats import READ, REPLICAS_MAX, Nats, dial, try_to_create_bucket

REPLICAS = sb.Option(
    name="replicas",
    default=0,
    help="how many servers store the bucket; 0: one for each node",
    minimum=0,
    maximum=REPLICAS_MAX,
)


class NatsByUrl(UrlClients, Nats):
    """A JetStream key-value bucket."""

    known_parameters = ("token", "creds")
    options = (replace(READ, default="default", choices=("default", *READ.choices)), REPLICAS)
    session_read = "direct"

    def find_tls_mode(self) -> TlsMode:
        """The driver uses TLS if the server requires it, and then verifies the certificate and the host name."""
        return TlsMode.OPTIONAL

    def build_login(self) -> Mapping[str, Any]:
        login = {
            "user": self.url.user,
            "password": self.url.password,
            "token": self.url.parameters.get("token"),
            "user_credentials": self.url.parameters.get("creds"),
        }
        return {name: value for name, value in login.items() if value} | {"error_cb": _ignore}

    async def prepare(self, cluster: sb.Members, options: Mapping[str, Any]) -> None:
        """Create the bucket."""
        await try_to_create_bucket(cluster, options[REPLICAS.name] or min(len(cluster.nodes), REPLICAS_MAX))

    async def remove(self, cluster: sb.Members) -> None:
        async with await dial(cluster.nodes[0]) as connection:
            with suppress(NotFoundError):
                await connection.jetstream(timeout=CALL_S).delete_key_value(cluster.name)


async def _ignore(_error: Exception) -> None:
    """The driver would log each error with its traceback. The call that failed raises it as well."""
