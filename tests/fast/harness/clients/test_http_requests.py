"""A plan's HTTP requests are parsed as documented, and an invalid one is rejected before anything starts."""

from __future__ import annotations

from typing import Any

import pytest

from splitbrain.base.errors import PlanError
from splitbrain.harness.clients.http_requests import format_values, parse_api
from splitbrain.harness.runs.preparation import prepare_test

READ = {"http_read": "GET /items/{key}"}
WRITE = {"http_write": "PUT /items/{key} {value}"}
INCREMENT = {"http_increment": "POST /items/{key} -> n"}


def plan_with(options: dict[str, str], **fields: Any) -> dict[str, Any]:
    return {"options": {"client": "http://127.0.0.1:8080", **options}, "nemesis": (), **fields}


def test_a_request_is_filled_in(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TOKEN", "secret")
    cas = 'PATCH /a/{key}?was={old} {"new": {"value": "{value}"}} -> done\nif-match: {old}'
    api = parse_api({**READ, **WRITE, "http_cas": cas, "http_headers": "X-Key: ${TOKEN} {id}"})
    request = api.changes["cas"]
    assert (request.method, request.place) == ("PATCH", "done")
    assert request.fill_in(format_values("cas", [1, 2], {"key": "k/1"}) | {"id": "abc"}) == (
        "/a/k%2F1?was=1",
        b'{"new": {"value": "2"}}',
        {"X-Key": "secret abc", "If-Match": "1", "Content-Type": "application/json"},
    )


@pytest.mark.parametrize(
    ("answer", "place", "value"),
    [
        ("3", "", 3),
        ({"rows": [{"v": 3.0}]}, "rows.0.v", 3),
        ({"rows": []}, "rows.0.v?", None),
        ([{"v": "1"}, {"v": "3.5"}], "*.v", [1, "3.5"]),
        ([{"v": "sku-1", "s": "done"}, {"v": "sku-2"}], "[?s == 'done'].v", [1]),
        ({"line-items": 3}, "line-items", 3),
        ({}, "length(rows)", None),
    ],
)
def test_the_value_is_found(answer: Any, place: str, value: Any) -> None:
    read = 'POST /{key} {"sql": "a -> b"}' + (place and f" -> {place}")
    api = parse_api({"http_read": read, "http_write": "PUT /{key}/sku-{value}"})
    assert api.reads["write"].body == '{"sql": "a -> b"}'
    assert repr(api.decode(api.reads["write"].find_field(answer))) == repr(value)


@pytest.mark.parametrize(
    ("rest", "is_idempotent"),
    [
        ("\nIdempotency-Key: {id}", True),
        (' {"idempotency_key": "{id}"}', True),
        ("?token={idempotency_key}", True),
        ("\nX-Request-Id: {id}", False),
        (' {"jsonrpc": "2.0", "id": "{id}"}', False),
    ],
)
def test_only_an_idempotency_key_allows_a_retry(rest: str, is_idempotent: bool) -> None:
    api = parse_api({**READ, "http_write": "PUT /{key}/{value}" + rest})
    assert api.changes["write"].is_idempotent == is_idempotent


@pytest.mark.parametrize(
    ("options", "workload"),
    [
        (READ | WRITE | INCREMENT, "register"),
        (READ | {"http_append": "POST /items/{key} {value}"}, "append"),
        (READ | {"http_add": "PUT /items/{key}/{value}"}, "set"),
        (READ | INCREMENT, "counter"),
        (INCREMENT, "ids"),
    ],
)
def test_the_workload_follows_from_the_requests(options: dict[str, str], workload: str) -> None:
    assert prepare_test(plan_with(options)).plan.workload == workload


@pytest.mark.parametrize(
    ("options", "workload", "message"),
    [
        (READ, "register", "Specify how to update a key"),
        (WRITE, "register", "Specify how to read"),
        (READ | WRITE, "append", "needs --http-append"),
        (READ | WRITE, "txn", "needs a client program"),
        (READ | {"http_increment": "POST /{key}"}, "ids", "needs the result"),
        (READ | {"http_write": "/items/{key}"}, "register", "a method and a path"),
        (READ | {"http_write": "PUT /items {value}"}, "register", r"must contain \{key\}"),
        (READ | {"http_write": "PUT /{key} {vaule}"}, "register", "Did you mean 'value'"),
        (WRITE | {"http_read": "GET /{key} -> a[?"}, "register", "not a JMESPath expression"),
        (READ | {"http_add": "PUT /{key}/{value}"}, "jobs", "needs --redelivery-time"),
        (READ | WRITE | {"http_ok": "add: body.ok"}, "register", "one line per request"),
        (READ | WRITE | {"http_absent": "4xx"}, "register", "takes comma-separated statuses"),
        (READ | WRITE | {"http_headers": "Key: ${NO_SUCH_VARIABLE}"}, "register", "no variable"),
    ],
)
def test_an_error_is_rejected(options: dict[str, str], workload: str, message: str) -> None:
    with pytest.raises(PlanError, match=message):
        prepare_test(plan_with(options, workload=workload))


def test_a_variable_with_a_line_break_is_rejected_and_not_shown(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("A", "hunter2\r")
    with pytest.raises(PlanError, match="variable A has a line break") as rejection:
        parse_api({**READ, **WRITE, "http_headers": "X-Login: ${A}"})
    assert "hunter2" not in str(rejection.value)


@pytest.mark.parametrize("guarantee", ["eventual", "durability"])
def test_a_list_whose_reads_may_lag_is_rejected_with_advice_that_works(guarantee: str) -> None:
    request = "POST /items/{key} {value}"
    with pytest.raises(PlanError, match="as --http-add, with --check eventual"):
        prepare_test(plan_with(READ | {"http_append": request}, check=(guarantee,)))
    test = prepare_test(plan_with(READ | {"http_add": request}, check=("eventual",)))
    assert [checker.info.name for checker in test.checkers] == ["eventual"]


def test_a_variable_is_percent_encoded_in_a_query(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("BASE", "api/v1")
    monkeypatch.setenv("TOKEN", "a+b&c")
    api = parse_api({**WRITE, "http_read": "GET /${BASE}?key={key}&token=${TOKEN}"})
    assert api.reads["write"].fill_in({"key": "k 1"})[0] == "/api/v1?key=k%201&token=a%2Bb%26c"
