"""Sends the requests of one HTTP session, over its own connections and with its own cookies."""

from __future__ import annotations

import asyncio
import base64
import re
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from http.cookiejar import Cookie, CookieJar, DefaultCookiePolicy
from typing import TYPE_CHECKING, Any, Final, cast
from urllib.parse import quote, urlsplit
from urllib.request import Request as CookieRequest

from splitbrain.base import passwords, redaction
from splitbrain.base.blocking_calls import call
from splitbrain.base.errors import PlanError
from splitbrain.harness.clients.http import Response, open_pool, send_request
from splitbrain.harness.clients.http_requests import Request
from splitbrain.harness.clients.programs import format_address
from splitbrain.harness.clients.url_tls import TlsMode
from splitbrain.harness.clients.urls import ClientUrl, UrlClients
from splitbrain.history.reasons import Reason
from splitbrain.interfaces.protocols import Cluster

if TYPE_CHECKING:
    from urllib3 import HTTPConnectionPool

QUOTE_MAX: Final = 120
REDACTED_MAX: Final = 4096
"""This much of a text is searched for secrets before it is shortened, so that no secret is cut in two."""
CREDENTIAL_HINT: Final = re.compile("pass|pwd|token|secret|key|auth|cred|bearer|session|cookie|@", re.IGNORECASE)
SECRET_COOKIE_LENGTH: Final = 12
COOKIE_ORIGIN: Final = "https://service.test"
"""All nodes share their cookies, as they do behind a load balancer that terminates TLS."""


class RequestError(Exception):
    """A request did not succeed. The message is the error of its operation.

    Attributes:
        is_definite: Whether it certainly had no effect.
        unmet: As in `Op`.
    """

    def __init__(self, error: str, *, is_definite: bool = False, unmet: dict[str, Any] | None = None) -> None:
        super().__init__(error)
        self.is_definite = is_definite
        self.unmet = unmet


class _AnyDomain(DefaultCookiePolicy):
    """Clients use the nodes' addresses, and not the domain that the service has in production."""

    def set_ok_domain(self, *_: Any) -> bool:
        return True

    return_ok_domain = domain_return_ok = set_ok_domain  # type: ignore[assignment]  # it takes any arguments


class HttpSession:
    """Sends one request at a time. Redirects are not followed.

    Attributes:
        exchanges: Each request with its response, shortened and without secrets. The caller clears it.
    """

    def __init__(self, clients: UrlClients, cluster: Cluster, timeout_s: float) -> None:
        self.exchanges: list[str] = []
        self._clients = clients
        self._cluster = cluster
        self._timeout_s = timeout_s
        self._cookies = CookieJar(_AnyDomain())
        self._sent_cookies: list[Cookie] = []  # a response may echo one that it replaces
        self._pools: dict[tuple[str, int, str | None], HTTPConnectionPool] = {}
        self._thread = ThreadPoolExecutor(1, thread_name_prefix="http-client")

    async def send(
        self, node: str, request: Request, values: Mapping[str, str], deadline_s: float, link: str = ""
    ) -> Response:
        """Return the response, whatever its status. Raises `RequestError` if none comes.

        Args:
            values: The text of each placeholder.
            deadline_s: On the event loop's clock.
            link: A path that the service has given, to use instead of the request's.
        """
        path, body, headers = request.fill_in(values)
        path = link or quote(f"/{self._clients.url.path}".rstrip("/")) + path
        sent = self.quote(f"{request.method} {link}" if link else request.describe(values))
        try:
            async with asyncio.timeout_at(deadline_s):
                response = await self._send(node, request.method, path, body, headers)
        except ConnectionRefusedError:
            raise RequestError("unreachable: the connection was refused", is_definite=True) from None
        except OSError as error:
            self.close()  # the thread may still wait for its response
            self._thread = ThreadPoolExecutor(1, thread_name_prefix="http-client")
            is_timeout = isinstance(error, TimeoutError)
            self.exchanges.append(f"{sent} → {'timeout' if is_timeout else 'connection lost'}")
            raise RequestError(Reason.TIMEOUT if is_timeout else f"{type(error).__name__}: {error}") from None
        self.exchanges.append(f"{sent} → {response.status} {self.quote(response.text)}".rstrip())
        return response

    def quote(self, text: str, limit: int = QUOTE_MAX) -> str:
        """Shorten a text to one line without secrets. A response may echo the request's credentials."""
        text = redaction.redact(text[:REDACTED_MAX])
        for cookie in (*self._cookies, *self._sent_cookies):
            if cookie.value and len(cookie.value) >= SECRET_COOKIE_LENGTH:
                text = text.replace(cookie.value, passwords.MASK)
        text = " ".join(text.split())[: 2 * limit]
        if CREDENTIAL_HINT.search(text):  # the full search takes longer than a request
            text = passwords.mask(text)
        return text if len(text) <= limit else f"{text[:limit]}…"

    def close(self) -> None:
        """Close the connections, once the request that is in progress has ended."""
        for pool in self._pools.values():
            self._thread.submit(pool.close)
        self._pools = {}
        self._thread.shutdown(wait=False)

    async def _send(self, node: str, method: str, path: str, body: bytes | None, headers: dict[str, str]) -> Response:
        headers = self._build_headers(node) | headers
        cookie_request = CookieRequest(COOKIE_ORIGIN + path)  # noqa: S310 - it is never opened
        self._sent_cookies = list(self._cookies)
        self._cookies.add_cookie_header(cookie_request)
        if cookies := cookie_request.get_header("Cookie"):
            headers["Cookie"] = "; ".join(filter(None, [headers.get("Cookie"), cookies]))
        pool = self._find_pool(node, headers["Host"])
        send = partial(send_request, pool, method, path, body, headers, self._timeout_s)
        response: Response = await call(send, threads=self._thread)
        self._cookies.extract_cookies(cast(Any, response), cookie_request)
        return response

    def _build_headers(self, node: str) -> dict[str, str]:
        """Return the headers that follow from the URL. Host names the node, also if a proxy stands in between."""
        clients = self._clients
        server = clients.members_of(clients.servers or self._cluster)[node]  # after the run, the cluster has no proxy
        headers = {
            "Host": format_address(server.host, server.ports["client"]).removesuffix(f":{clients.ports['client']}")
        }
        if clients.url.user:
            headers["Authorization"] = f"Basic {encode_login(clients.url)}"
        return headers

    def _find_pool(self, node: str, host_header: str) -> HTTPConnectionPool:
        member = self._clients.members_of(self._cluster)[node]  # a restarted container may have a new address
        certified_name = None
        if self._clients.tls_mode is TlsMode.VERIFY_NAME:
            certified_name = urlsplit(f"//{host_header}").hostname
            if not certified_name:
                raise PlanError("With https://, a Host header must name the host of the server's certificate.")
        key = (member.host, member.ports["client"], certified_name)
        if key not in self._pools:
            self._pools[key] = open_pool(member.host, member.ports["client"], self._timeout_s, certified_name)
        return self._pools[key]


def encode_login(url: ClientUrl) -> str:
    """Return the credentials of basic authentication; "" if the URL has none."""
    return base64.b64encode(f"{url.user}:{url.password}".encode()).decode() if url.user else ""
