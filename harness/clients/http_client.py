"""Performs operations with the HTTP requests that the plan declares (`http_requests.py`).

A write is `fail` only if no connection was made, or if the plan says that its status means a rejection. Any other error
makes it `info`. It is retried only if it has an idempotency key, and stays `info` unless a retry succeeds.
"""

from __future__ import annotations

import asyncio
import copy
import secrets
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from http import HTTPStatus
from typing import Any, Final, NamedTuple
from urllib.parse import urljoin, urlsplit

from msgspec.structs import replace

from splitbrain.base.undo_log import MANUAL, UndoEntry
from splitbrain.harness.clients.http import TRUNCATED, Response
from splitbrain.harness.clients.http_conditions import IS_PRESENT, Fields, find_unmet
from splitbrain.harness.clients.http_requests import Request, ResponseShapeError, format_values, search
from splitbrain.harness.clients.http_service import HttpService
from splitbrain.harness.clients.http_session import HttpSession, RequestError
from splitbrain.harness.clients.primaries import Primaries
from splitbrain.history.functions import OPENING_BALANCE
from splitbrain.history.op import Op
from splitbrain.history.reasons import Reason
from splitbrain.interfaces.protocols import Cluster

EMPTY: Final[Mapping[str, Any]] = {"write": None, "append": [], "increment": 0, "add": [], "transfer": {}}
"""What a read of a new key returns, by the operation that changes it."""
LIST_CHANGES: Final = ("append", "add")
MARGIN_S: Final = 0.1
"""The client gives up this long before the interpreter does, so that a read can still be `fail`."""
ERROR_MAX: Final = 500
RETRY_PAUSES_S: Final = (0.02, 0.1)
EXCHANGES_MAX: Final = 3
"""How many of an operation's requests the history keeps."""
EMPTY_PAGES_MAX: Final = 10
"""A service that filters may return empty pages before further elements. So after this many, the read fails."""
PAGINATED: Final = Reason.CLIENT.with_message("paginated")
"""A read that gives up on the pages shows no outage of the service."""
ETAG_ATTEMPTS: Final = 3
UNWRITTEN: Final = ""
"""The key of an object that stays empty. It is read in place of those that no write has created yet."""


class _MismatchError(RequestError):
    """The service has rejected a compare-and-set."""

    def __init__(self) -> None:
        super().__init__(Reason.MISMATCH, is_definite=True)


class _Target(NamedTuple):
    """What to send, as in `HttpSession.send`."""

    request: Request
    values: Mapping[str, str]
    link: str = ""

    @property
    def cursor(self) -> str:
        """The link or the cursor with which the service has announced this page; "" if it has not."""
        return self.link or self.values.get("next", "")


class HttpClient:
    """A `Client` that sends each operation to the node that it names, or else to its own.

    Args:
        change: The operation whose keys it reads, such as "append".
        primaries: With `--read primary`, it chooses the node instead.

    Attributes:
        is_learning: Whether it sends trial requests, to which no derived condition applies.
        samples: The last operation's responses that need a derived condition, each with the name of its request.
    """

    def __init__(
        self,
        service: HttpService,
        cluster: Cluster,
        home: str,
        timeout_s: float,
        change: str,
        primaries: Primaries | None = None,
    ) -> None:
        self.is_learning = change != service.change  # only the run's own requests have been learned
        self.samples: list[tuple[str, Fields]] = []
        self._cluster = service.clients.servers or cluster
        self._status: int | None = None
        self._service = service
        self._change = change
        self._primaries = primaries
        self._api = service.api
        self._home = self._node = home
        self._timeout_s = max(timeout_s - MARGIN_S, timeout_s / 2)
        self._deadline_s = 0.0
        self.session = HttpSession(service.clients, cluster, self._timeout_s)

    async def invoke(self, op: Op) -> Op:
        self._node = op.node or self._home
        if self._primaries is not None:
            self._node = self._primaries.route(self._node)
        self._deadline_s = _now_s() + self._timeout_s
        self.samples = []
        self._status = None
        exchanges = self.session.exchanges = []
        try:
            completion = op.ok(await self._perform(op))
            primaries = self._primaries
            if op.f == "read" and primaries and not await primaries.confirm_read(self._node, self._deadline_s):
                completion = op.fail(f"{self._node} may no longer be a primary")
        except RequestError as error:
            completion = op.fail(str(error)) if error.is_definite or op.f == "read" else op.info(str(error))
            completion = replace(completion, unmet=error.unmet)
        except ResponseShapeError as error:
            completion = op.info(Reason.MALFORMED.with_message(f"{error}: {exchanges[-1]}"))
        exchange = "; then ".join(exchanges[-EXCHANGES_MAX:]) or None
        return replace(completion, node=self._node, http_exchange=exchange, exchange_status=self._status)

    async def close(self) -> None:
        self.session.close()

    aclose = close  # for `contextlib.aclosing`

    async def _perform(self, op: Op) -> Any:
        """Return the value of a successful operation."""
        if op.f == "cas" and op.value[0] is None and not self._service.accepts_null:
            raise RequestError(Reason.UNSUPPORTED.with_message("the service does not take null"), is_definite=True)
        with _before_write():
            names = await self._find_names(op.key, may_create=op.f != "read" or self.is_learning)
        if op.f == "cas" and self._api.compares_etags:
            return await self._write_with_etag(op, names)
        values = format_values(op.f, op.value, names)
        if op.f != "read":
            return await self._write_with_retries(op, values)
        if self._change == "transfer":
            return await self._read_balances(values, names)
        if self._change in LIST_CHANGES:
            return await self._read_list(values)
        return await self._read_value(op.key, values)

    # ── creating objects ─────────────────────────────────────────────────────────────────────────────────────────────

    async def _find_names(self, key: str, *, may_create: bool) -> Mapping[str, str]:
        """Return the service's name for the "key", and for each account of a bank."""
        create = self._api.create
        if create is None:
            return self._service.choose_names(key)
        if key not in self._service.created:
            if not may_create:
                return self._service.created[UNWRITTEN]
            # Each attempt has its own names, since an earlier or a concurrent one may have created some objects.
            names = self._service.choose_names(f"{key}-{secrets.token_hex(2)}")
            for name in self._service.accounts if create.uses("account") else ["key"]:
                values = format_values("create", None, names) | {"account": names[name]}
                response = await self._send(_Target(create, values | {"balance": str(OPENING_BALANCE)}))
                self._require_status(create, response, needs_body=bool(create.place))
                new_id = create.find_field(response.body) if create.place else None
                if new_id is not None:
                    await self._record_object(create, str(new_id))
                self._require_condition(create, response, new_id)
                if create.place:
                    names[name] = str(_require_id(new_id))
            self._service.created.setdefault(key, names)
        return self._service.created[key]

    async def _record_object(self, create: Request, new_id: str) -> None:
        undo_log = self._cluster.undo_log
        if undo_log is not None and self._cluster.outlives_run:
            remedy = f"delete these results of {create.option} from {' and '.join(undo_log.targets)}"
            await asyncio.to_thread(undo_log.add, UndoEntry(MANUAL, f"ID {self.session.quote(new_id)}", remedy))

    # ── writes ───────────────────────────────────────────────────────────────────────────────────────────────────────

    async def _write_with_retries(self, op: Op, values: Mapping[str, str]) -> Any:
        request = self._api.changes[op.f]
        if not request.is_idempotent or self.is_learning:
            return await self._write(op, values)
        try:
            return await self._write(op, values, time_share=0.5)
        except RequestError as error:
            for pause_s in RETRY_PAUSES_S:
                if error.is_definite or _now_s() + pause_s >= self._deadline_s:
                    break
                await asyncio.sleep(pause_s)
                with suppress(RequestError, ResponseShapeError):  # a rejection says nothing about the first attempt
                    result = await self._write(op, values)
                    if result is not False:  # a delete that finds nothing may follow its own first attempt
                        return result
            raise

    async def _write(self, op: Op, values: Mapping[str, str], time_share: float = 1.0) -> Any:
        api = self._api
        request = api.changes[op.f]
        response = await self._send(_Target(request, values), time_share)
        if op.f == "cas" and response.status in api.mismatch:
            raise _MismatchError
        if response.status in api.absent and (op.f == "delete" or (op.f == "cas" and op.value[0] is not None)):
            self._require_condition(request, response)
            if op.f == "cas":
                raise _MismatchError
            return False
        self._require_status(request, response, needs_body=bool(request.place or request.ok))
        if not request.place:
            self._require_condition(request, response)
            return None if op.f == "increment" else op.value

        result = request.find_field(response.body)
        if op.f == "increment":
            self._require_condition(request, response, result)
            is_id = self._service.issues_ids
            return _require_id(result) if is_id else _require(int, "an integer", api.decode(result))
        if result is not None and not isinstance(result, int):
            raise ResponseShapeError(f"`{request.place}` is neither true, false nor a number of rows")
        if result is not None and result > 0:
            self._require_condition(request, response, value=True)
            return op.value
        if op.f == "cas" and result == 0:
            self._require_condition(request, response, value=False)
            raise _MismatchError
        raise RequestError(Reason.UNEXPECTED.with_message(self._describe(response)))

    async def _write_with_etag(self, op: Op, names: Mapping[str, str]) -> Any:
        """Only a read shows a mismatch. A stale ETag does not, since the key may hold the old value again."""
        etags = self._service.etags
        version = (op.key, str(op.value[0]))
        for _ in range(ETAG_ATTEMPTS):
            values = format_values(op.f, op.value, names)
            with _before_write():
                if version not in etags and await self._read_value(op.key, values) != op.value[0]:
                    raise _MismatchError
            values["etag"] = etags[version]
            await asyncio.sleep(min(self._service.edit_s, self._timeout_s / 4))
            with suppress(_MismatchError):
                return await self._write_with_retries(op, values)
            etags.pop(version, None)
        raise RequestError("conflict: the service rejects the ETags that it returns", is_definite=True)

    # ── reads ────────────────────────────────────────────────────────────────────────────────────────────────────────

    async def _read(self, target: _Target) -> tuple[Any, Response]:
        """Return the value in one response, and that response."""
        read = self._api.reads[self._change]  # its expression and its condition apply to every page
        response = await self._send(target)
        value = None
        if response.status not in self._api.absent:
            self._require_status(read, response, needs_body=True)
            value = read.find_field(response.body)
        self._require_condition(read, response, value)
        return copy.copy(EMPTY[self._change]) if value is None else self._api.decode(value), response

    async def _read_value(self, key: str, values: Mapping[str, str]) -> Any:
        value, response = await self._read(_Target(self._api.reads[self._change], values))
        if self._change == "increment":
            return _require(int, "an integer", value)
        if isinstance(value, dict | list):
            raise ResponseShapeError("the value is not a number or a string")
        if self._api.compares_etags and value is not None:
            if "ETag" not in response.headers:
                raise ResponseShapeError("the response has no ETag header")
            self._service.etags[key, str(value)] = response.headers["ETag"]
        return value

    async def _read_balances(self, values: Mapping[str, str], names: Mapping[str, str]) -> dict[str, Any]:
        rows, _ = await self._read(_Target(self._api.reads[self._change], values))
        try:
            balances = {str(name): self._api.decode(balance) for name, balance in dict(rows).items()}
        except (TypeError, ValueError):
            raise ResponseShapeError("expected an object of balances, or [account, balance] pairs") from None
        unused = None if self._api.create else OPENING_BALANCE
        return {account: balances.get(names[account], unused) for account in self._service.accounts}

    async def _read_list(self, values: Mapping[str, str]) -> list[Any]:
        """Read all pages. They are a snapshot only if the earlier ones are unchanged after the last one was read."""
        while True:
            pages = await self._read_pages(values)
            for target, elements in pages[:-1]:
                again, _ = await self._read(target)
                if again != elements:
                    break
            else:
                return [element for _, elements in pages for element in elements]

    async def _read_pages(self, values: Mapping[str, str]) -> list[tuple[_Target, list[Any]]]:
        """Return each page with its elements, up to the last one that has any."""
        read = self._api.reads[self._change]
        pages: list[tuple[_Target, list[Any]]] = []
        target: _Target | None = _Target(read, values)
        offset = empty_count = 0
        while target is not None:
            if empty_count == EMPTY_PAGES_MAX:
                raise RequestError(f"{PAGINATED}: {empty_count} empty pages in a row, each with a new cursor")
            elements, response = await self._read(target)
            if target.cursor and response.status in self._api.absent:
                raise RequestError(f"{PAGINATED}: the next page got {self._describe(response)}")
            if _require(list, "a list", elements) and pages and elements == pages[0][1]:
                raise RequestError(f"{PAGINATED}: the next page repeats the first")
            pages.append((target, elements))
            row_count = read.count_rows(response.body)
            offset += row_count
            empty_count = 0 if row_count else empty_count + 1
            position = {"page": str(len(pages) + 1), "page_index": str(len(pages)), "offset": str(offset)}
            following = self._find_next_page(response, {**values, **position})
            if following is not None and not row_count and following.cursor == target.cursor:
                break
            target = following
        while pages and not pages[-1][1]:
            pages.pop()
        return pages

    def _find_next_page(self, response: Response, values: Mapping[str, str]) -> _Target | None:
        request = self._api.next_page
        if request is None:
            link = response.next_link
            return _Target(self._api.reads[self._change], values, _resolve_link(response, link)) if link else None
        if not request.place:
            return _Target(request, values)
        cursor = request.find_field(response.body) or response.headers.get(request.place)
        if not cursor:
            return None
        if request.path == "{next}":
            return _Target(request, {**values, "next": ""}, _resolve_link(response, str(cursor)))
        return _Target(request, {**values, "next": str(cursor)})

    # ── one request ──────────────────────────────────────────────────────────────────────────────────────────────────

    async def _send(self, target: _Target, time_share: float = 1.0) -> Response:
        deadline_s = _now_s() + time_share * (self._deadline_s - _now_s())
        self._status = None
        response = await self.session.send(self._node, target.request, target.values, deadline_s, target.link)
        self._status = response.status
        return response

    def _require_status(self, request: Request, response: Response, *, needs_body: bool) -> None:
        is_refused = response.status in self._api.refused
        if is_refused or response.status not in self._api.done:
            error = self._describe(response)
            if response.status == HTTPStatus.TOO_MANY_REQUESTS:
                error = Reason.THROTTLED.with_message(error)
            elif response.status == HTTPStatus.REQUEST_ENTITY_TOO_LARGE:
                error = Reason.TOO_LARGE.with_message(error)
            elif is_refused and request.name == "transfer" and response.status // 100 == 4:
                error = Reason.INSUFFICIENT.with_message(error)
            raise RequestError(error, is_definite=is_refused)
        if needs_body and response.body is TRUNCATED:
            self._status = None  # as after a reset
            raise RequestError("cut-off: the response has no Content-Length, and ended before its value")

    def _require_condition(self, request: Request, response: Response, value: Any = None) -> None:
        """Apply the request's condition in the plan, or else the derived one."""
        body = None if response.body is TRUNCATED else response.body
        fields = {"status": response.status, "content_type": response.content_type, "body": body}
        is_read = request in self._api.reads.values()
        if request.place or is_read:
            fields["value"] = value
        if request.ok:
            if not search(request.ok, fields):
                raise RequestError(Reason.UNEXPECTED.with_message(f"--http-ok rejects {self._describe(response)}"))
            return
        if value is True and not is_read:  # the plan has confirmed the write, unless this is a gateway's page
            del fields["status"], fields["body"]
        if self.is_learning:
            self.samples.append((request.name, fields))
        elif clauses := find_unmet(self._service.conditions.get(request.name, ()), fields):
            unmet = {
                "request": request.name,
                "clauses": clauses,
                "is_read": is_read,
                "only_lacks_fields": all(each.endswith(IS_PRESENT) or search(each, fields) is None for each in clauses),
            }
            # A guess says nothing about the service, and probes ignore this reason.
            raise RequestError(Reason.MALFORMED.with_message(self._describe(response)), unmet=unmet)

    def _describe(self, response: Response) -> str:
        text = self.session.quote(response.text, ERROR_MAX)
        return f"http-{response.status}: {text}" if text else f"http-{response.status}"


@contextmanager
def _before_write() -> Iterator[None]:
    """Make errors definite, because the operation's own request has not been sent."""
    try:
        yield
    except RequestError as error:
        error.is_definite = True
        raise


def _now_s() -> float:
    return asyncio.get_running_loop().time()


def _resolve_link(response: Response, link: str) -> str:
    """Return the path and the query of a link. Its host is ignored, so credentials go only to the plan's nodes."""
    parts = urlsplit(urljoin(response.path, link))
    return f"{parts.path}?{parts.query}".removesuffix("?")


def _require(kind: type, description: str, value: Any) -> Any:
    if type(value) is not kind:
        raise ResponseShapeError(f"the value is not {description}")
    return value


def _require_id(value: Any) -> int | str:
    if type(value) is int:
        return value if value.bit_length() < 64 else str(value)
    if not isinstance(value, str) or not value:
        raise ResponseShapeError("the ID is not an integer or a string")
    return value
