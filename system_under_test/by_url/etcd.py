"""`--client etcd://USER:PASSWORD@HOST:PORT?cacert=FILE&cert=FILE&key=FILE`. Any of these parameters turns TLS on.

Keys are prefixed in requests, and the prefix is stripped from responses. A path in the URL comes before the
run's name, for an account that may write only there. Clients never compact, since that would drop the user's history.
"""

from __future__ import annotations

from base64 import b64decode, b64encode
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing
from functools import cached_property
from ssl import SSLContext
from typing import Any

from urllib3 import HTTPConnectionPool

from splitbrain.harness import products as sb
from splitbrain.harness.clients.url_tls import (
    CA_FILE,
    CLIENT_FILE,
    ENCRYPTED,
    TlsMode,
    TlsParameter,
    make_client_context,
)
from splitbrain.harness.clients.urls import CALL_S, UrlClients
from splitbrain.interfaces.system import STATUS_S
from splitbrain.system_under_test.etcd import READ, EtcdStore, encode_range, read_own_copy, read_status, send_request
from splitbrain.system_under_test.etcd_watch import WatchableEtcd

KEY_FIELDS = ("key", "range_end")


def rename_keys(message: Any, rename: Callable[[bytes], bytes]) -> Any:
    """Return a copy of a request or a response of the gateway, in which every key is renamed."""
    if isinstance(message, list):
        return [rename_keys(part, rename) for part in message]
    if not isinstance(message, dict):
        return message
    renamed = {}
    for name, value in message.items():
        if name in KEY_FIELDS:
            renamed[name] = b64encode(rename(b64decode(value))).decode()
        else:
            renamed[name] = rename_keys(value, rename)
    return renamed


class PrefixedEtcdStore(EtcdStore):
    """A connection that logs in, and sees only the keys of the run."""

    def __init__(self, clients: EtcdByUrl, node: sb.Node, serializable: bool, timeout_s: float) -> None:
        self._prefix = f"/{clients.url.path}/" if clients.url.path else ""
        self._prefix += f"{node.members.name}/"
        self._headers: dict[str, str] = {}
        super().__init__(node, serializable=serializable, timeout_s=timeout_s)
        url = clients.url
        if url.user:
            token = send_request(self.http, "auth/authenticate", name=url.user, password=url.password)["token"]
            self._headers["Authorization"] = token
            self.http.close()
            self.http = self.open_http(node, timeout_s)

    def open_http(self, node: sb.Node, timeout_s: float) -> HTTPConnectionPool:
        return sb.open_http(node, timeout_s=timeout_s, headers=self._headers, tls=node.members.login.get("tls"))

    def encode_keys(self, request: Any) -> Any:
        return rename_keys(request, lambda key: self._prefix.encode() + key)

    def decode_keys(self, response: Any) -> Any:
        return rename_keys(response, lambda key: key.removeprefix(self._prefix.encode()))


class EtcdByUrl(UrlClients, WatchableEtcd):
    """etcd, through its JSON gateway."""

    tls_parameters = {
        "cacert": CA_FILE,
        "cert": CLIENT_FILE,
        "key": TlsParameter(ENCRYPTED, is_path=True, needs="cert"),
    }
    options = (READ,)
    operations = WatchableEtcd.operations - {"compact"}
    queries_roles = True

    def find_tls_mode(self) -> TlsMode:
        return TlsMode.VERIFY_NAME if self.url.parameters else TlsMode.OFF

    def build_login(self) -> Mapping[str, Any]:
        return {} if self.tls_mode is TlsMode.OFF else {"tls": self._tls_context}

    @cached_property
    def _tls_context(self) -> SSLContext:
        given = self.url.parameters
        return make_client_context(self.tls_mode, given.get("cacert"), given.get("cert"), given.get("key"))

    def prepare(self, cluster: sb.Members, options: Mapping[str, Any]) -> None:
        """Wait until every member can reach a quorum, and check that the account may write."""
        for node in cluster.nodes:
            with closing(self.connect(node, options, CALL_S)) as store:
                store.delete("ready")

    def status(self, node: sb.Node) -> sb.Status:
        with sb.open_http(node, timeout_s=STATUS_S, tls=node.members.login.get("tls")) as http:
            return read_status(http)

    def connect(self, node: sb.Node, options: Mapping[str, Any], timeout_s: float) -> PrefixedEtcdStore:
        return PrefixedEtcdStore(self, node, serializable=options["read"] == "serializable", timeout_s=timeout_s)

    def read_replica(self, node: sb.Node, keys: Sequence[str], options: Mapping[str, Any]) -> dict[str, str]:
        with closing(PrefixedEtcdStore(self, node, serializable=True, timeout_s=CALL_S)) as store:
            return read_own_copy(store.send_request, keys)

    def remove(self, cluster: sb.Members) -> None:
        with closing(PrefixedEtcdStore(self, cluster.nodes[0], serializable=False, timeout_s=CALL_S)) as store:
            store.send_request("kv/deleterange", **encode_range("", "\U0010ffff"))
