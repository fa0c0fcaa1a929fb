"""The clients of `--client http://{host}:{port}`. They send the requests that the plan declares (`http_requests.py`).

A request is sent once. A change is `fail` only if no connection was made, or if the plan says that its status means a
rejection. Any other error makes it `info`. Before the first operation, each request is tried on a separate key, because
an error in the plan would otherwise look like a bug of the service.
"""

from __future__ import annotations

import asyncio
import base64
import copy
import secrets
import uuid  # noqa: TID251 - with ids from the seed, a repeated run would look like a retry of the first one
from collections.abc import Awaitable, Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from itertools import cycle
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import quote, urlsplit

from msgspec.structs import replace

from splitbrain.base import redaction, registry
from splitbrain.base.blocking_calls import call
from splitbrain.base.errors import PlanError, SetupError
from splitbrain.harness.clients.fresh_keys import record_key_prefix
from splitbrain.harness.clients.http import TRUNCATED, open_pool, send_request
from splitbrain.harness.clients.http_requests import (
    OPTIONS,
    Api,
    Request,
    ResponseShapeError,
    find_value,
    format_values,
    list_declared,
    parse_api,
)
from splitbrain.harness.clients.programs import WorkloadOperations, format_address
from splitbrain.harness.clients.url_tls import TlsMode
from splitbrain.harness.clients.urls import PERMANENT_ERROR_GRACE_S, ClientUrl, UrlClients
from splitbrain.history.op import Op
from splitbrain.history.responses import MALFORMED
from splitbrain.interfaces.protocols import Cluster
from splitbrain.plan import Plan, Setting
from splitbrain.plan.flags import format_flag
from splitbrain.verdicts.guarantees import find_covering

if TYPE_CHECKING:
    from urllib3 import HTTPConnectionPool

WORKLOADS: Final = {"write": "register", "append": "append", "increment": "counter", "add": "set"}
"""The default workload is that of the first of these operations that the plan declares."""
EMPTY: Final[Mapping[str, Any]] = {"write": None, "append": [], "increment": 0, "add": []}
"""The initial value of a key, by the operation that changes it."""
DEFAULT_PORTS: Final = {"http": 80, "https": 443}
MARGIN_S: Final = 0.1
"""The client gives up this long before the interpreter does, so that a read can still be `fail`."""
QUOTE_MAX: Final = 120
TRIAL_S: Final = 5.0
"""How long one request of the trial may take."""
CATCH_UP_S: Final = 10.0
"""How long the trial waits until a read shows a change. Reads may lag: that is for the run to check."""
POLL_S: Final = 0.2
NULL_ATTEMPTS: Final = 3
TRIAL_VALUES: Final = (41, 42, 43)
LONG_LIST_LENGTH: Final = 101
"""The trial makes a list this long, if `TRIAL_S` allows: pages rarely hold more than 100 elements."""
EXTRA_ELEMENTS: Final = 10
"""A read is paginated if it returns none of this many additional elements."""
SETTLE_S: Final = 2.0
"""How long a read may miss elements of the long list before the extra ones are sent."""


class HttpByUrl(UrlClients):
    """The clients of http:// and https://. `check_plan` reads the requests.

    Attributes:
        api: The requests of the plan.
        change: The operation that changes the keys of the plan's workload, such as "append".
        accepts_null: Whether a compare-and-set from null creates a key. The trial finds that out.
        trial_prefix: How the keys of the trial begin.
    """

    options = OPTIONS
    follows_node = True
    isolates_runs = False
    may_take_large_values = True
    api: Api
    change = ""
    accepts_null = True
    _has_cas = False

    def __init__(self, url: ClientUrl, options: Mapping[str, Setting]) -> None:
        super().__init__(url, options)
        redaction.add(_encode_login(url))
        self.trial_prefix = f"trial-{secrets.token_hex(3)}"
        self.ports = {"client": DEFAULT_PORTS[url.scheme]}
        self.why_no_proxy = ""
        declared = [f for f in WORKLOADS if f in list_declared(options)]
        if declared == ["increment"] and not (options.get("http_read") or options.get("http_read_counter")):
            self.defaults = {"workload": "ids"}
        elif declared:
            self.defaults = {"workload": WORKLOADS[declared[0]]}

    def find_tls_mode(self) -> TlsMode:
        return TlsMode.VERIFY_NAME if self.url.scheme == "https" else TlsMode.OFF

    def keeps_name_behind_proxy(self) -> bool:
        return True

    def check_plan(self, plan: Plan) -> None:
        """Raise `PlanError` if a request is malformed, or the workload needs one that is not in the plan."""
        workload: WorkloadOperations = registry.load("workloads", plan.workload)
        self.api = parse_api(plan.options)
        self.change = _find_change(self.api, plan, workload)
        self.operations = frozenset({"read", *self.api.changes} if self.api.reads else self.api.changes)
        self._has_cas = "cas" in self.operations & workload.operations

    def client(self, cluster: Cluster, home: str, options: Mapping[str, Any], seed: int) -> HttpClient:
        return HttpClient(self, cluster, home, options["deadline_s"], options.get("change", self.change))

    async def begin_run(self, cluster: Cluster, options: Mapping[str, Any], deadline_s: float) -> None:
        """Wait until the service serves reads, and try each request."""
        self.servers = cluster
        record_key_prefix(cluster, self.trial_prefix, has_own_client=True)
        await Trial(self, cluster, deadline_s).run(tries_changes=True, tries_cas=self._has_cas)

    async def wait_until_served(self, cluster: Cluster, deadline_s: float) -> None:
        """An application opens its port long before its database is back."""
        await Trial(self, cluster, deadline_s).run()

    def build_headers(self, cluster: Cluster, node: str) -> dict[str, str]:
        """Return the headers that follow from the URL. Host names the node, also if a proxy stands in between."""
        server = self.members_of(self.servers or cluster)[node]  # after the run, `cluster` has no proxy
        headers = {"Host": format_address(server.host, server.ports["client"]).removesuffix(f":{self.port}")}
        if self.url.user:
            headers["Authorization"] = f"Basic {_encode_login(self.url)}"
        return headers


class HttpClient:
    """A `Client` that sends each operation as one request, to the node that it names or else to its own.

    Args:
        change: The operation whose keys it reads, such as "append".
    """

    def __init__(self, service: HttpByUrl, cluster: Cluster, home: str, timeout_s: float, change: str) -> None:
        self._service = service
        self._change = change
        self._api = service.api
        self._cluster = cluster
        self._home = home
        self._timeout_s = max(timeout_s - MARGIN_S, timeout_s / 2)
        self._pools: dict[tuple[str, int, str | None], HTTPConnectionPool] = {}
        self._thread = ThreadPoolExecutor(1, thread_name_prefix="http-client")

    async def invoke(self, op: Op) -> Op:
        node = op.node or self._home
        is_read = op.f == "read"
        if op.f == "cas" and op.value[0] is None and not self._service.accepts_null:
            return op.fail("unsupported: the service does not take null for an absent key", node=node)
        request = self._api.reads[self._change] if is_read else self._api.changes[op.f]
        try:
            async with asyncio.timeout(self._timeout_s):
                status, response = await self._send(request, op, node)
        except ConnectionRefusedError:
            return op.fail("unreachable: the connection was refused", node=node)
        except OSError as error:
            await self.close()  # the thread may still wait for its response
            self._thread = ThreadPoolExecutor(1, thread_name_prefix="http-client")
            reason = "timeout" if isinstance(error, TimeoutError) else f"{type(error).__name__}: {error}"
            return op.fail(reason, node=node) if is_read else op.info(reason, node=node)
        try:
            return self._complete(op, request, status, response, node)
        except ResponseShapeError as error:
            flag = format_flag(request.option)
            return op.info(f"{MALFORMED}{flag} got {_quote(repr(response))}, but {error}", node=node)

    async def close(self) -> None:
        """Close the connections, once the request that is in progress has ended."""
        for pool in self._pools.values():
            self._thread.submit(pool.close)
        self._pools = {}
        self._thread.shutdown(wait=False)

    async def _send(self, request: Request, op: Op, node: str) -> tuple[int, Any]:
        path, body, headers = request.fill_in(format_values(op.f, op.key, op.value, str(uuid.uuid4())))
        url = self._service.url
        path = quote(f"/{url.path}".rstrip("/")) + path
        headers = self._service.build_headers(self._cluster, node) | headers
        member = self._service.members_of(self._cluster)[node]  # a restarted container may have a new address
        certified_name = None
        if self._service.tls_mode is TlsMode.VERIFY_NAME:
            certified_name = urlsplit(f"//{headers['Host']}").hostname
            if not certified_name:
                raise PlanError("With https://, a Host header must name the host of the server's certificate.")
        key = (member.host, member.ports["client"], certified_name)
        if key not in self._pools:
            self._pools[key] = open_pool(member.host, member.ports["client"], self._timeout_s, certified_name)
        send = partial(send_request, self._pools[key], request.method, path, body, headers, self._timeout_s)
        reply: tuple[int, Any] = await call(send, threads=self._thread)
        return reply

    def _complete(self, op: Op, request: Request, status: int, response: Any, node: str) -> Op:
        api = self._api
        if response is TRUNCATED and status in api.done and (op.f == "read" or request.place):
            reason = "cut-off: the answer has no Content-Length, and ended before its value"
            return op.fail(reason, node=node) if op.f == "read" else op.info(reason, node=node)
        if op.f == "read":
            if status in api.absent:
                return op.ok(copy.copy(EMPTY[self._change]), node=node)
            if status in api.done:
                return op.ok(self._read_value(response, request), node=node)
            return op.fail(_format_error(status, response), node=node)
        if op.f == "cas" and status in api.mismatch:
            return op.fail("mismatch", node=node)
        if op.f == "delete" and status in api.absent:
            return op.ok(value=False, node=node)
        if status in api.refused or (op.f == "cas" and status in api.absent):
            return op.fail(_format_error(status, response), node=node)
        if status not in api.done:
            return op.info(_format_error(status, response), node=node)
        if op.f == "increment":
            number = _require(int, "a whole number", find_value(response, request.place)) if request.place else None
            return replace(op.ok(node=node), value=number)
        if request.place and not _require(bool, "true or false", find_value(response, request.place)):
            if op.f == "cas":
                return op.fail("mismatch", node=node)
            return op.info(f"unconfirmed: {_quote(str(response))}", node=node)
        return op.ok(node=node)

    def _read_value(self, response: Any, request: Request) -> Any:
        value = find_value(response, request.place)
        empty = EMPTY[self._change]
        if value is None:
            return copy.copy(empty)
        if isinstance(empty, list):
            return _require(list, "a list", value)
        if isinstance(value, dict | list):
            raise ResponseShapeError("that is not a single value: specify the field, as in `-> data.value`")
        return value if empty is None else _require(int, "a whole number", value)


def _format_error(status: int, response: Any) -> str:
    return f"http-{status}" if response in (None, TRUNCATED) else f"http-{status}: {_quote(str(response))}"


def _quote(response: str) -> str:
    """Shorten a response for an error. It may echo the request's credentials."""
    return redaction.redact(response)[:QUOTE_MAX]


def _encode_login(url: ClientUrl) -> str:
    return base64.b64encode(f"{url.user}:{url.password}".encode()).decode() if url.user else ""


def _require(kind: type, description: str, value: Any) -> Any:
    if type(value) is not kind:
        raise ResponseShapeError(f"that is not {description}: specify the field, as in `-> data.value`")
    return value


class Trial:
    """Tries the requests of a run's workload, before any fault.

    Args:
        deadline_s: When the service must serve, on the event loop's clock.
    """

    def __init__(self, service: HttpByUrl, cluster: Cluster, deadline_s: float) -> None:
        self._service = service
        self._client = HttpClient(service, cluster, cluster.client_facing_nodes[0], TRIAL_S, service.change)
        self._nodes = cycle(cluster.client_facing_nodes)
        self._node = next(self._nodes)
        self._deadline_s = deadline_s

    async def run(self, *, tries_changes: bool = False, tries_cas: bool = False) -> None:
        """Wait until the service serves reads. Then try the changes, if requested.

        Raises:
            SetupError: It does not serve in time, or a response is not what the plan says.
        """
        change = self._service.change
        try:
            if change in self._service.api.reads:
                await self._repeat(self._try_absent)
            if tries_changes:
                await self._repeat(self._try_change)
            if tries_changes and isinstance(EMPTY[change], list):
                await self._repeat(self._try_long_list)
            if tries_cas:
                await self._repeat(self._try_cas)
            if tries_changes and change == "write" and "delete" in self._service.api.changes:
                await self._repeat(partial(self._try_delete, tries_cas=tries_cas))
        finally:
            await self._client.close()

    async def _repeat(self, attempt: Callable[[str], Awaitable[None]]) -> None:
        """Retry until an attempt is served, each with a new key, and at the next node: some may be followers."""
        while True:
            try:
                return await attempt(self._service.trial_prefix + secrets.token_hex(3))
            except _NotServedError as error:
                if asyncio.get_running_loop().time() >= self._deadline_s:
                    raise SetupError(f"The service did not serve in time: {error}.") from error
            self._node = next(self._nodes)
            await asyncio.sleep(POLL_S)

    async def _try_absent(self, key: str) -> None:
        read = await self._require_success(
            "read", key, advice="If that means an absent key, list the status in --http-absent."
        )
        if read.value != EMPTY[self._service.change]:
            raise SetupError(f"{self._name('read')} returned {read.value!r:.{QUOTE_MAX}} for a key that nobody wrote.")

    async def _try_change(self, key: str) -> None:
        f = self._service.change
        first, second, _ = TRIAL_VALUES
        arguments = (1, 1) if f == "increment" else (first, second)
        advice = "Check the request. If that means success, list the status in --http-done."
        results = [(await self._require_success(f, key, argument, advice=advice)).value for argument in arguments]
        if f not in self._service.api.reads:
            return  # ids need not begin at 1
        if f == "increment" and results not in ([1, 2], [None, None]):
            raise SetupError(
                f"{self._name(f)} returned {results[0]} and {results[1]} for a new key, not 1 and 2."
                " If it does not return the new number, leave out the `->`."
            )
        expected = {"write": second, "increment": 2}.get(f, [first, second])
        await self._wait_for(key, expected, after=f)

    async def _try_long_list(self, key: str) -> None:
        """Reject a read that stops growing. Errors and single losses are for the run to check."""
        count = await self._insert(key, range(1, LONG_LIST_LENGTH + 1))
        read_count = await self._wait_for_length(key, count, SETTLE_S)
        if not 0 < read_count < count:
            return
        extra_count = await self._insert(key, range(LONG_LIST_LENGTH + 1, LONG_LIST_LENGTH + 1 + EXTRA_ELEMENTS))
        if extra_count == EXTRA_ELEMENTS and await self._wait_for_length(key, read_count + 1, CATCH_UP_S) == read_count:
            raise SetupError(
                f"{self._name('read')} returned only {read_count} of {count + extra_count} elements,"
                " and there was no fault yet."
                " If the response is paginated, request all elements, as in `?limit=1000`."
            )

    async def _insert(self, key: str, elements: range) -> int:
        """Send elements until one is not acknowledged, or the time is over. Return how many were acknowledged."""
        loop = asyncio.get_running_loop()
        end_s = loop.time() + min(TRIAL_S, (self._deadline_s - loop.time()) / 2)
        for count, element in enumerate(elements):
            op = Op(f=self._service.change, key=key, value=element, node=self._node)
            if loop.time() >= end_s or (await self._client.invoke(op)).type != "ok":
                return count
        return len(elements)

    async def _wait_for_length(self, key: str, length: int, timeout_s: float) -> int:
        """Read until a list has this length, or the wait times out. Return its last length; 0 if no read succeeded."""
        loop = asyncio.get_running_loop()
        end_s = loop.time() + timeout_s
        read_count = 0
        while True:
            read = await self._client.invoke(Op(f="read", key=key, node=self._node))
            if read.type == "ok":
                read_count = len(read.value)
            if read_count >= length or loop.time() >= end_s:
                return read_count
            await asyncio.sleep(POLL_S)

    async def _try_cas(self, key: str) -> None:
        first, second, third = TRIAL_VALUES
        await self._require_success("write", key, first)
        await self._wait_for(key, first, after="write")
        await self._require_success("cas", key, [first, second], advice="The key held {old}, so check the request.")
        await self._wait_for(key, second, after="cas")
        advice = "If that means that the key held another value, list the status in --http-mismatch."
        wrong = await self._require_success("cas", key, [third, first], advice=advice, may_mismatch=True)
        if wrong.type == "ok":
            raise SetupError(
                f"{self._name('cas')} succeeded although the key did not hold {{old}}."
                " If the response reports whether it wrote, specify that field, as in `-> succeeded`."
            )
        self._service.accepts_null = await self._creates_from_null(key)

    async def _try_delete(self, key: str, *, tries_cas: bool) -> None:
        """Delete a key twice: a service that only marks it as deleted may not let a write or a cas create it again."""
        advice = "Check the request. If that means success, list the status in --http-done."
        for value in TRIAL_VALUES[:2]:
            await self._require_success("write", key, value, advice="A write must create a deleted key again.")
            await self._wait_for(key, value, after="write")
            deletion = await self._require_success("delete", key, advice=advice)
            if deletion.value is False:
                raise SetupError(f"{self._name('delete')} got a status of --http-absent for a key that exists.")
            await self._wait_for(key, None, after="delete")
        if tries_cas and self._service.accepts_null:
            creation = await self._client.invoke(Op(f="cas", key=key, value=[None, TRIAL_VALUES[2]], node=self._node))
            self._service.accepts_null = creation.type == "ok"

    async def _creates_from_null(self, key: str) -> bool:
        """Try a few times, because an error may be transient rather than a rejection of null."""
        for attempt in range(NULL_ATTEMPTS):
            op = Op(f="cas", key=f"{key}-new{attempt}", value=[None, TRIAL_VALUES[0]], node=self._node)
            creation = await self._client.invoke(op)
            if creation.type == "ok" or creation.error == "mismatch":
                return creation.type == "ok"
            await asyncio.sleep(POLL_S)
        return False

    async def _wait_for(self, key: str, expected: Any, *, after: str) -> None:
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + CATCH_UP_S
        while True:
            value = (await self._require_success("read", key)).value
            is_unordered = after == "add"
            if (sorted(value, key=str) if is_unordered else value) == expected:
                return
            if loop.time() >= deadline_s:
                raise SetupError(
                    f"{CATCH_UP_S:g} s after {self._name(after)}, {self._name('read')} returned"
                    f" {value!r:.{QUOTE_MAX}}, not {expected!r}. There was no fault yet, so check that both requests"
                    " mean the same object, and do what their names say (docs/reference/http.md)."
                )
            await asyncio.sleep(POLL_S)

    async def _require_success(
        self, f: str, key: str, value: Any = None, *, advice: str = "", may_mismatch: bool = False
    ) -> Op:
        """Send a request and return its successful completion. Raises `SetupError` for a permanent error."""
        completion = await self._client.invoke(Op(f=f, key=key, value=value, node=self._node))
        error = completion.error or ""
        if completion.type == "ok" or (may_mismatch and error == "mismatch"):
            return completion
        if error.startswith(MALFORMED):
            raise SetupError(f"{error.removeprefix(MALFORMED)}.")
        is_rejection = any(error.startswith(f"http-{status}") for status in self._service.api.refused)
        is_permanent = error.startswith(("http-2", "http-3", "http-4", "mismatch")) and not error.startswith("http-429")
        request = self._find_request(f)
        sent = f"`{request.method} {request.path}` ({request.option} in a plan)"
        response = f"{self._name(f)} got `{error}` from {self._node}, for {sent}"
        if error.startswith("SSLCertVerificationError"):  # a service that is starting may still have a placeholder
            self._deadline_s = min(self._deadline_s, asyncio.get_running_loop().time() + PERMANENT_ERROR_GRACE_S)
        if is_permanent and not is_rejection:
            raise SetupError(f"{response}. {advice} If it means that nothing was done, list it in --http-refused.")
        raise _NotServedError(response)

    def _name(self, f: str) -> str:
        return format_flag(self._find_request(f).option)

    def _find_request(self, f: str) -> Request:
        api = self._service.api
        return api.reads[self._service.change] if f == "read" else api.changes[f]


class _NotServedError(Exception):
    """The service may still be starting, or this node may be a follower."""


def _find_change(api: Api, plan: Plan, workload: WorkloadOperations) -> str:
    """Return the operation that changes the workload's keys. Raises `PlanError` if a request is missing."""
    needed = workload.find_needed(plan)
    change = next((f for f in WORKLOADS if f in needed), None)
    if change is None or needed - {"read", "cas", change}:
        raise PlanError(f"The {plan.workload} workload cannot be declared as HTTP requests; it needs a client program.")
    if change not in api.changes:
        raise PlanError(f"The {plan.workload} workload needs --http-{change}.")
    if change == "append" and plan.check and not find_covering(["append-only"], plan.check):
        raise PlanError(
            "A list is checked only if linearizability is guaranteed. If reads may lag, check it as a set, which also"
            " finds lost writes: declare the same request as --http-add, with --check eventual."
        )
    if "read" in needed and change not in api.reads:
        raise PlanError(f"The {plan.workload} workload needs --http-read.")
    if "read" not in needed and not api.changes[change].place:
        raise PlanError(
            f"The {plan.workload} workload needs the result of --http-{change}: specify the field, as in `-> id`."
        )
    return change
