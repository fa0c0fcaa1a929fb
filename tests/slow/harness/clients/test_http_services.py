"""Each feature of ordinary HTTP APIs is valid on a correct service, and a violation on a broken one."""

import json
import re
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl, urlsplit

import pytest

from splitbrain.archive.store import Run
from splitbrain.formats.reader import read_history
from splitbrain.harness.cli import main
from splitbrain.harness.clients import http_trial
from splitbrain.history.functions import is_served

pytestmark = pytest.mark.extended

PAGE = 20
VALUE = {"http_write": "PUT /values/{key} {value}", "http_read": "GET /values/{key} -> value"}
LIST = {"http_append": "POST /lists/{key} {value}", "http_read": "GET /lists/{key} -> items"}


class Shop:
    """Values and lists. A subclass adds a feature, and a bug that begins after the preflight check."""

    plan = LIST
    anomaly = ""

    def __init__(self, *, is_broken):
        self.data = {}
        self.count = 0  # of the run's requests
        self._is_broken = is_broken

    @property
    def has_bug(self):
        return self._is_broken and self.count > 0

    def respond(self, request):
        if request.command == "PUT":
            self.data[request.key] = request.body
        elif request.command == "POST":
            self.data.setdefault(request.key, []).append(request.body)
        elif request.key in self.data:
            return 200, {"value": self.data[request.key], "items": self.data[request.key]}
        else:
            return 404, {"detail": f"there is no {request.key}"}
        return 200, {"rows": 1}


class Cookies(Shop):
    plan = VALUE | {"check": "read-your-writes", "keys": "1"}
    anomaly = "read-your-writes"

    def respond(self, request):
        if request.command == "PUT":
            request.extra["Set-Cookie"] = "wrote=1; Path=/; Domain=shop.example; Secure"
        elif self.has_bug or request.headers["Cookie"] != "wrote=1":
            request.key += "-on-a-stale-replica"
        return super().respond(request)


class LinkedPages(Shop):
    plan = LIST | {"keys": "1"}
    anomaly = "lost-element"

    def respond(self, request):
        status, body = super().respond(request)
        if "items" not in body:
            return status, body
        size = 3 if self.count else PAGE
        start = int(request.query.get("from", size * (int(request.query.get("page", 1)) - 1)))
        more = start + size if start + size < len(body["items"]) else None
        request.extra["Next-Page"] = f"?from={more}" if more else ""
        if more and type(self) is LinkedPages:
            request.extra["Link"] = f'<http://elsewhere.invalid{request.key}?from={more}>; rel="next"'
        return status, {"items": body["items"][start + (self.has_bug and start > 0) : start + size], "next": more}


class CursorPages(LinkedPages):
    plan = LinkedPages.plan | {
        "http_next_page": "GET /lists/{key}?from={next} -> next",
        "http_ok": "read: !(body.errors)",
    }

    def respond(self, request):
        """The second page is empty, and sometimes an error."""
        status, body = super().respond(request)
        if request.query.get("from") == "3":
            return 200, {"items": [], "next": "03"} if self.count % 7 or self.count > 100 else {"errors": ["timeout"]}
        return status, body


class NumberedPages(LinkedPages):
    plan = LinkedPages.plan | {"http_next_page": "GET /lists/{key}?page={page}"}


class HeaderPages(LinkedPages):
    plan = LinkedPages.plan | {"http_next_page": "GET {next} -> Next-Page"}


class ETags(Shop):
    plan = VALUE | {"http_cas": "PUT /values/{key} {value}\nIf-Match: {etag}", "keys": "1"}

    def respond(self, request):
        etag = request.extra["ETag"] = f'"{self.data.get(request.key)}"'
        if request.headers.get("If-Match", etag) != etag and not self._is_broken:
            return 412, {}
        return super().respond(request)


class ErrorsInBody(Shop):
    plan = LIST | {"http_ok": "append: body.rows == `1`\nread: body.value || contains(body.detail, 'there is no')"}
    anomaly = "lost-element"
    errors = (
        (200, {"errors": [{"message": "timeout"}], "value": None, "items": None, "rows": 0}),
        (200, {"errors": [{"message": "partial"}], "items": [-1]}),
        (200, {"code": 500, "items": []}),
        (200, "<h1>Maintenance</h1>"),
        (404, {"detail": "Not Found"}),
        (200, {"rows": 0, "saved": False}),
        (200, {"rows": 0, "meta": {"code": 503}}),
        (201, {"message": "the database is down"}),
        (200, {"rows": 0, "data": {"userErrors": ["timeout"]}}),
    )

    def respond(self, request):
        if 0 < self.count <= 40 and self.count % 2:
            is_silent = self.has_bug and request.command == "POST"
            return (200, {"rows": 1}) if is_silent else self.errors[self.count % len(self.errors)]
        return super().respond(request)


class Idempotency(Shop):
    plan = LIST | {"http_headers": "Idempotency-Key: {id}"}
    anomaly = "duplicate-element"

    def respond(self, request):
        key = request.headers["Idempotency-Key"]
        if key in self.data:
            return super().respond(request) if self.has_bug else self.data[key]
        self.data[key] = super().respond(request)
        return (504, {}) if self.count and request.command == "POST" else self.data[key]


class Bank(Shop):
    plan = {
        "http_create": 'PUT /accounts {"name": "{account}", "balance": {balance}} -> id',
        "http_transfer": 'POST /transfers ["{from}", "{to}", {amount}]',
        "http_read": "GET /accounts?bank={key} -> [*].[id, balance]",
        "http_refused": "422",
    }
    anomaly = "wrong-total"

    def respond(self, request):
        if request.command == "GET":
            return 200, [{"id": name, "balance": balance} for name, balance in self.data.items()]
        if request.command == "PUT":
            name = f"acct_{len(self.data)}"
            self.data[name] = request.body["balance"]
            return 201, {"id": name}
        source, destination, amount = request.body
        if self.data[source] < amount:
            return 422, {"error": "insufficient funds"}
        self.data[source] -= amount
        self.data[destination] += 0 if self.has_bug else amount
        return 200, {}


class MixedUpResponses(Shop):
    anomaly = "other-keys-value"

    def respond(self, request):
        if self.has_bug and request.command == "GET":
            request.key = request.key.replace("-k1", "-k0")
        return super().respond(request)


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    lock = threading.Lock()

    def serve(self):
        url = urlsplit(self.path)
        self.key, self.query, self.extra = url.path, dict(parse_qsl(url.query)), {}
        self.body = json.loads(self.rfile.read(int(self.headers["Content-Length"] or 0)) or "null")
        with self.lock:
            self.server.shop.count += "-" in self.path and "trial" not in self.path
            status, body = self.server.shop.respond(self)
            data = (body if isinstance(body, str) else json.dumps(body)).encode()
        self.send_response(status)
        for name, value in {"Content-Length": len(data), **self.extra}.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(data)

    do_GET = do_PUT = do_POST = serve

    def log_message(self, *_):
        pass


class Server(ThreadingHTTPServer):
    request_queue_size = 64

    def handle_error(self, *_):
        """An impatient client has hung up."""


def run(shop, plan, store):
    with Server(("127.0.0.1", 0), Handler) as server:
        server.shop = shop
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        flags = [word for name, text in plan.items() for word in (f"--{name.replace('_', '-')}", text)]
        flags += ["--time-limit", "2", "--quiet-period", "0", "--op-timeout", "20", "--rate", "80", "--nemesis", "none"]
        url = f"http://127.0.0.1:{server.server_port}"
        try:
            return main(["run", "--client", url, *flags, "--seed", "1", "--store", str(store)])
        finally:
            server.shutdown()


def read_events(store):
    return read_history(Run((store / "latest").resolve()).history_path).events


SHOPS = [Cookies, LinkedPages, CursorPages, NumberedPages, HeaderPages, ETags, ErrorsInBody, Idempotency, Bank]


@pytest.mark.real_time
@pytest.mark.parametrize("shop", SHOPS)
def test_a_correct_service_is_valid(shop, tmp_path):
    assert run(shop(is_broken=False), shop.plan, tmp_path) == 0
    rejected = [op for op in read_events(tmp_path) if op.f in ("cas", "transfer") and op.exchange_status in (412, 422)]
    assert all(map(is_served, rejected))


def test_created_objects_are_listed_and_reads_create_none(tmp_path, capsys):
    bank = Bank(is_broken=False)
    assert run(bank, bank.plan, tmp_path) == 0
    assert set(re.findall(r"ID (acct_\d+)", capsys.readouterr().err)) == set(bank.data)
    assert not any("PUT" in (op.http_exchange or "") for op in read_events(tmp_path) if op.f == "read")


@pytest.mark.parametrize("shop", [*SHOPS, MixedUpResponses])
def test_a_broken_service_is_a_violation_with_its_requests(shop, tmp_path):
    assert run(shop(is_broken=True), shop.plan, tmp_path) == 1
    counterexample = json.loads((tmp_path / "latest" / "counterexample.json").read_text())
    names = [group["name"] for group in counterexample["groups"]]
    assert shop.anomaly in (*names, "")
    assert ("lost-element" in names) == (shop.anomaly == "lost-element")
    assert any(" → 200 " in line for line in counterexample["exchanges"])


@pytest.mark.parametrize(
    ("mistake", "advice"),
    [
        ({}, "--http-next-page"),
        ({"http_next_page": "GET /lists/{key}?from={next} -> next && sum([next, `5`])"}, "--http-next-page"),
        (CursorPages.plan | {"http_read": "GET /lists/{key} -> next && reverse(items) || items"}, "--http-add"),
    ],
)
def test_pages_that_are_undeclared_skipped_or_out_of_order_are_rejected(tmp_path, capsys, monkeypatch, mistake, advice):
    monkeypatch.setattr(http_trial, "CATCH_UP_S", 0.0)
    monkeypatch.setattr(http_trial, "TRIAL_S", 60.0)
    assert run(CursorPages(is_broken=False), LIST | mistake, tmp_path) == 255
    assert advice in capsys.readouterr().out


def test_a_read_fails_if_too_many_empty_pages_hide_the_rest_of_its_list(tmp_path):
    class FilteredPages(CursorPages):
        has_given_up = False

        def respond(self, request):
            cursor = request.query.get("from", "")
            if cursor.lstrip("0") == "3" and not self.has_given_up:
                self.has_given_up = len(cursor) == 10
                return 200, {"items": [], "next": f"0{cursor}"}
            return super().respond(request)

    assert run(FilteredPages(is_broken=False), FilteredPages.plan, tmp_path) in (0, 2)
    assert {op.reason for op in read_events(tmp_path) if "empty pages" in (op.error or "")} == {"client"}
