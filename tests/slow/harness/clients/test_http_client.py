"""The HTTP client says `fail` only where nothing can have happened, and tries a plan's requests before it checks."""

from __future__ import annotations

import asyncio
import json
import threading
import time
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import pytest

from splitbrain.base import shutdown
from splitbrain.base.errors import SetupError
from splitbrain.harness.cli import main
from splitbrain.harness.clients import http_trial
from splitbrain.harness.clients.http import open_pool, send_request
from splitbrain.harness.environments.running.environment import RunningCluster
from splitbrain.harness.runs.preparation import prepare_test
from splitbrain.history.op import Op

REGISTER = {
    "http_read": "GET /{key} -> value",
    "http_write": "PUT /{key} {value}",
    "http_cas": "PATCH /{key} [{old}, {value}]",
    "http_headers": "X-Request-Id: {id}",
    "http_refused": "429",
}
COUNTER = {"http_read": "GET /{key} -> value", "http_increment": "POST /{key}"}
LIST = {"http_read": "GET /{key} -> value", "http_append": "POST /{key} {value} -> ok"}


class Store(ThreadingHTTPServer):
    """Responds to "status-N" with that status, and hangs up on "reset". Later increments may count twice."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.values: dict[str, Any] = {}
        self.ids: list[str] = []
        self.lock = threading.Lock()
        self.repeats_after = 1_000_000

    def answer(self, method: str, key: str, body: Any) -> tuple[int, Any]:
        if key.startswith("status-"):
            return int(key.removeprefix("status-")), {}
        if key == "echo":
            return 500, f"{'.' * 490}{self.ids[-1]}"
        if method == "PUT":
            self.values[key] = body
        elif method == "POST":
            self.values[key] = self.values.get(key, 0) + (2 if len(self.ids) > self.repeats_after else 1)
        elif key not in self.values:
            return 404, {}
        elif method == "DELETE":
            return 200, {"value": self.values.pop(key)}
        elif method == "PATCH":
            if self.values[key] != body[0]:
                return 412, {}
            self.values[key] = body[1]
        return 200, {"value": self.values[key]}


class Handler(BaseHTTPRequestHandler):
    server: Store

    def serve(self) -> None:
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"] or 0)) or "null")
        with self.server.lock:
            self.server.ids.append(self.headers["X-Request-Id"])
            if self.path == "/reset":
                return
            status, answer = self.server.answer(self.command, self.path[1:], body)
        try:
            self.send_response(status)
            self.end_headers()
            self.wfile.write(answer if isinstance(answer, bytes) else json.dumps(answer).encode())
            while self.path == "/endless":
                self.wfile.write(b" ")
                time.sleep(0.01)
        except ConnectionError:
            pass

    do_GET = do_PUT = do_PATCH = do_POST = do_DELETE = serve

    def log_message(self, *_: Any) -> None:
        pass


@pytest.fixture
def store(monkeypatch: pytest.MonkeyPatch) -> Iterator[Store]:
    monkeypatch.setattr(http_trial, "ROUND_PAUSE_S", 0.0)
    with Store() as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield server
        server.shutdown()


def send(store: Store, requests: dict[str, str], *ops: Op) -> list[Op]:
    """Try the requests, and then send the operations."""
    test = prepare_test({"options": {"client": f"http://127.0.0.1:{store.server_port}", **requests}, "nemesis": ()})
    cluster = RunningCluster({"n1": ("127.0.0.1", store.server_port)}, test.system.ports, key_prefix="")

    async def run() -> list[Op]:
        await test.wait_ready(cluster, 60)
        store.ids.clear()
        client = test.clients.client(cluster, "n1", {"deadline_s": 30}, 0)
        completions = [await client.invoke(op) for op in ops]
        await client.close()
        return completions

    return asyncio.run(run())


@pytest.mark.parametrize(
    ("key", "read", "write", "cas"),
    [
        ("status-500", "fail", "info", "info"),
        ("status-202", "fail", "info", "info"),
        ("status-409", "fail", "info", "info"),
        ("status-303", "fail", "info", "info"),
        ("reset", "fail", "info", "info"),
        ("status-429", "fail", "fail", "fail"),
        ("status-412", "fail", "info", "fail"),
        ("status-404", "ok", "info", "fail"),
        ("status-200", "fail", "info", "info"),
    ],
)
def test_an_indeterminate_outcome_is_info(store: Store, key: str, read: str, write: str, cas: str) -> None:
    ops = [Op(f="read", key=key), Op(f="write", key=key, value=1), Op(f="cas", key=key, value=[1, 2])]
    assert [completion.type for completion in send(store, REGISTER, *ops)] == [read, write, cas]
    assert len(store.ids) == len(set(store.ids)) == 3  # each was sent once, with its own id


def test_statuses_give_reasons(store: Store) -> None:
    ops = [Op(f="cas", key=f"status-{status}", value=[1, 2]) for status in (429, 412, 404, 500)]
    assert [op.reason for op in send(store, REGISTER, *ops)] == ["throttled", "mismatch", "mismatch", None]


def serve_lists(store: Store, monkeypatch: pytest.MonkeyPatch, *, shown: slice = slice(None), lost: int = 0) -> None:
    """Keep lists. Reads show a part, one element is lost, and three keys have odd responses."""
    odd = {"empty": b"", "half": b'{"value": [1', "declined": {"ok": False}}

    def answer(method: str, key: str, body: Any) -> tuple[int, Any]:
        elements = store.values.setdefault(key, [])
        if method == "POST" and body != lost:
            elements.append(body)
        return 200, odd.get(key, {"ok": True, "value": elements[shown]})

    monkeypatch.setattr(store, "answer", answer)
    monkeypatch.setattr(http_trial, "LONG_LIST_LENGTH", 12)
    monkeypatch.setattr(http_trial, "TRIAL_S", 30.0)
    monkeypatch.setattr(http_trial, "SETTLE_S", 0.0)
    monkeypatch.setattr(http_trial, "CATCH_UP_S", 0.0)


@pytest.mark.parametrize("place", ["", " -> value"])
def test_a_response_that_was_truncated_is_not_an_absent_key(
    store: Store, monkeypatch: pytest.MonkeyPatch, place: str
) -> None:
    serve_lists(store, monkeypatch)
    monkeypatch.setattr(http_trial.Trial, "try_requests", AsyncMock())
    requests = {"http_read": "GET /{key}" + place, "http_append": "POST /{key} {value}"}
    ops = [Op(f="read", key="empty"), Op(f="read", key="half"), Op(f="append", key="empty", value=1)]
    assert [completion.type for completion in send(store, requests, *ops)] == ["fail", "fail", "ok"]


def test_the_place_of_a_change_must_confirm_it(store: Store, monkeypatch: pytest.MonkeyPatch) -> None:
    serve_lists(store, monkeypatch)
    ops = [Op(f="append", key=key, value=1) for key in ("k", "declined", "empty")]
    assert [completion.type for completion in send(store, LIST, *ops)] == ["ok", "info", "info"]


@pytest.mark.parametrize("page", [slice(5), slice(-5, None)])
def test_a_paginated_read_causes_no_false_positive(store: Store, monkeypatch: pytest.MonkeyPatch, page: slice) -> None:
    serve_lists(store, monkeypatch, shown=page)
    with pytest.raises(SetupError, match="only 5 of 22 elements"):
        send(store, LIST)


def test_a_loss_in_the_long_list_is_left_to_the_run(store: Store, monkeypatch: pytest.MonkeyPatch) -> None:
    serve_lists(store, monkeypatch, lost=12)
    assert send(store, LIST, Op(f="read", key="k"))[0].type == "ok"


def test_the_trial_leaves_no_backlog(store: Store, monkeypatch: pytest.MonkeyPatch) -> None:
    backlog = []

    def answer(method: str, key: str, body: Any) -> tuple[int, Any]:
        done = store.values.setdefault(key, [])
        if method == "POST":
            backlog.append(body)
        elif backlog:
            done.append(backlog.pop(0))
        return 200, {"ok": True, "value": done}

    monkeypatch.setattr(store, "answer", answer)
    monkeypatch.setattr(http_trial, "POLL_S", 0.01)
    monkeypatch.setattr(http_trial, "SETTLE_S", 0.1)
    send(store, LIST)
    assert not backlog


def test_a_delete_removes_a_key_and_reports_an_absent_one(store: Store) -> None:
    store.values["k"] = 1
    ops = [Op(f="delete", key=key) for key in ("k", "k", "status-500")]
    completions = send(store, REGISTER | {"http_delete": "DELETE /{key}"}, *ops)
    assert [(op.type, op.value) for op in completions] == [("ok", None), ("ok", False), ("info", None)]
    assert "k" not in store.values


def test_null_is_not_sent_to_a_service_that_does_not_take_it_for_absent(store: Store) -> None:
    [completion] = send(store, REGISTER, Op(f="cas", key="new", value=[None, 1]))
    assert (completion.type, store.ids) == ("fail", [])


def test_one_error_in_the_trial_does_not_rule_null_out(store: Store, monkeypatch: pytest.MonkeyPatch) -> None:
    statuses = iter([200, 503, 200, 200])
    usual = store.answer

    def answer(method: str, key: str, body: Any) -> tuple[int, Any]:
        return (next(statuses), {}) if method == "PATCH" and body[0] is None else usual(method, key, body)

    monkeypatch.setattr(store, "answer", answer)
    [completion] = send(store, REGISTER, Op(f="cas", key="new", value=[None, 1]))
    assert completion.type == "ok"


@pytest.mark.parametrize(
    ("mistake", "message"),
    [
        ({"http_absent": "410"}, r"`GET /{key}` \(http_read in a plan\).*--http-absent"),
        ({"http_mismatch": "409"}, "--http-mismatch"),
        ({"http_read": "GET /{key}"}, "not a number or a string"),
        ({"http_read": "GET /{key} -> data"}, "check any field"),
        ({"http_read": "GET /other-{key} -> value"}, "the same object"),
        ({"http_cas": "PUT /{key} {value}\nIf-Match: {old}"}, "succeeded although"),
        ({"http_delete": "DELETE /other-{key}"}, "for a key that exists"),
        ({"http_delete": "GET /{key}"}, "after --http-delete"),
    ],
)
def test_an_error_in_the_plan_causes_no_false_positive(
    store: Store, monkeypatch: pytest.MonkeyPatch, mistake: dict[str, str], message: str
) -> None:
    monkeypatch.setattr(http_trial, "CATCH_UP_S", 0.0)
    with pytest.raises(SetupError, match=message):
        send(store, REGISTER | mistake)


@pytest.mark.parametrize(
    ("requests", "repeats_after", "code"), [(REGISTER, 1_000_000, 0), (COUNTER, 1_000_000, 0), (COUNTER, 30, 1)]
)
def test_a_run_checks_the_service(
    store: Store, tmp_path: Path, requests: dict[str, str], repeats_after: int, code: int
) -> None:
    store.repeats_after = repeats_after
    flags = [word for name, text in requests.items() for word in (f"--{name.replace('_', '-')}", text)]
    url = f"http://127.0.0.1:{store.server_port}"
    limits = ["--time-limit", "3", "--quiet-period", "0", "--op-timeout", "20", "--rate", "100", "--nemesis", "none"]
    assert main(["run", "--client", url, *flags, *limits, "--store", str(tmp_path)]) == code


def test_an_echoed_variable_is_hidden_before_the_response_is_truncated(
    store: Store, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("A", "hunter2-and-much-more")
    [read] = send(store, REGISTER | {"http_headers": "X-Request-Id: ${A}"}, Op(f="read", key="echo"))
    assert read.error == f'http-500: "{"." * 490}***"'


def test_a_response_that_never_ends_frees_its_thread(store: Store) -> None:
    with open_pool("127.0.0.1", store.server_port, 30) as pool, pytest.raises(TimeoutError, match="did not end"):
        send_request(pool, "GET", "/endless", None, {}, timeout_s=0.1)


def test_read_primary_follows_the_leader_command(store: Store, tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr("splitbrain.harness.clients.primaries.POLL_S", 0.01)
    leader = tmp_path / "leader"
    leader.write_text("n2")
    port = store.server_port
    options = {"client": f"http://127.0.0.1:{port},localhost:{port}", "leader_command": f"cat {leader}"}
    test = prepare_test({"options": {**options, **REGISTER, "read": "primary"}, "nemesis": ()})
    cluster = RunningCluster({"n1": ("127.0.0.1", port), "n2": ("localhost", port)}, test.system.ports, key_prefix="")

    async def run() -> None:
        await test.wait_ready(cluster, 60)
        client = test.clients.client(cluster, "n1", {"deadline_s": 30}, 0)
        read = Op(process=0, f="read", key="k", node="n1")
        assert (await client.invoke(read)).node == "n2"
        leader.write_text("n1")
        async with asyncio.timeout(30):
            while (await client.invoke(read)).node != "n1":
                pass
        await client.close()
        await test.close_clients()

    asyncio.run(run())


@pytest.mark.parametrize(("pages_before", "element"), [(1, 0), (2, 3), (3, 5)])
def test_the_pages_of_a_read_are_a_snapshot(
    store: Store, monkeypatch: pytest.MonkeyPatch, pages_before: int, element: int
) -> None:
    """During the read, one element is replaced, and the last one too. The read must show both changes or neither."""
    before = list(range(8))
    after = [100 + each if each in (element, 7) else each for each in before]

    def answer(method: str, path: str, body: Any) -> tuple[int, Any]:
        key, _, offset = path.partition("?from=")
        elements = store.values.setdefault(key, [])
        if method == "POST":
            elements.append(body)
            return 200, {"ok": True}
        if key == "changing":
            return 200, {"value": (before if len(store.ids) <= pages_before else after)[int(offset or 0) :][:2]}
        return 200, {"value": elements[int(offset or 0) :]}

    monkeypatch.setattr(store, "answer", answer)
    [read] = send(store, LIST | {"http_next_page": "GET /{key}?from={offset}"}, Op(f="read", key="changing"))
    assert read.value in (before, after)


def test_runs_share_one_leftover_prefix_for_their_preflight_checks(store: Store, tmp_path: Path) -> None:
    command = ["run", "--client", f"http://127.0.0.1:{store.server_port}", "--nemesis", "none", "--time-limit", "0.5"]
    command += ["--http-read", COUNTER["http_read"], "--http-increment", COUNTER["http_increment"]]
    main([*command, "--runs", "2", "--store", str(tmp_path)])
    prefixes = tuple(name.removeprefix("keys ").removesuffix("*") for name in shutdown.manual_undos)
    assert len(prefixes) == 3  # one per run, plus the shared one
    assert all(key.startswith(prefixes) for key in store.values)
