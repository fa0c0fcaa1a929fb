"""Which completion follows from the responses of an HTTP service or a client program."""

import asyncio
from unittest.mock import AsyncMock, MagicMock, Mock

import pytest

from splitbrain.base.errors import SetupError
from splitbrain.harness.clients import http_client
from splitbrain.harness.clients.http import TRUNCATED, Response
from splitbrain.harness.clients.http_conditions import derive_conditions, find_unmet
from splitbrain.harness.clients.http_requests import parse_api
from splitbrain.harness.clients.http_service import HttpService
from splitbrain.harness.clients.program import NoResponseError, ProgramResponse
from splitbrain.harness.clients.programs import ProgramClient
from splitbrain.history.op import Op

API = {"http_read": "GET /{key}", "http_write": "PUT /{key} {value}", "http_refused": "400"}
WRITE, READ = Op(f="write", key="k", value=1), Op(f="read", key="k")
CAS, DELETE = Op(f="cas", key="k", value=[1, 2]), Op(f="delete", key="k")
RETRIED = {"http_headers": "Idempotency-Key: {id}", "http_delete": "DELETE /{key}"}
COUNTED = {"http_cas": "PUT /{key}/{old} {value} -> @"}
ETAG = {"http_cas": "PUT /{key} {value}\nIf-Match: {etag}"}
CREATED = {"http_create": "POST / -> @"}
REFUSED, LOST = ConnectionRefusedError(), ConnectionResetError()
EXCHANGES = [  # a response is an exception, a status, or the body of a success in a list
    *[({}, WRITE, [response], "fail") for response in (REFUSED, 400)],
    *[({}, WRITE, [response], "info") for response in (LOST, TimeoutError(), 404, 412, 500)],
    *[({}, READ, [response], "fail") for response in (LOST, 500, [TRUNCATED])],
    ({}, WRITE, [[TRUNCATED]], "ok"),
    ({}, READ, [404], "ok"),
    ({}, READ, [[{}]], "info"),
    ({"http_ok": "write: body"}, WRITE, [[False]], "info"),
    ({"http_ok": "read: value"}, READ, [[1]], "ok"),
    ({"http_ok": "read: body"}, READ, [404], "fail"),
    (RETRIED, WRITE, [400], "fail"),
    (RETRIED, WRITE, [LOST, 400, REFUSED], "info"),
    (RETRIED, WRITE, [LOST, 500, 200], "ok"),
    (RETRIED, DELETE, [404], "ok"),
    (RETRIED, DELETE, [LOST, 404, 404], "info"),
    (RETRIED | COUNTED, CAS, [LOST, 412, [0]], "info"),
    *[(COUNTED, CAS, [response], "mismatch") for response in (404, 412, [0], [False])],
    *[(COUNTED, CAS, [[body]], "info") for body in (None, -1, "1", TRUNCATED)],
    (COUNTED, CAS, [[1]], "ok"),
    (COUNTED, Op(f="cas", key="k", value=[None, 2]), [404], "info"),
    *[(COUNTED | {"http_ok": "cas: `false`"}, CAS, [response], "info") for response in (404, [0], [1])],
    (ETAG, CAS, [LOST], "fail"),
    (ETAG, CAS, [[1], LOST], "info"),
    (ETAG, CAS, [[1], 412, [2]], "mismatch"),
    (ETAG, CAS, [[1], 412, [1], 200], "ok"),
    (ETAG, CAS, [[1], 412] * http_client.ETAG_ATTEMPTS, "fail"),
    (CREATED, WRITE, [500], "fail"),
    (CREATED, WRITE, [[7], 500], "info"),
    (CREATED, WRITE, [[7], 200], "ok"),
]


def make_response(short):
    if isinstance(short, Exception):
        return short
    status, body = (short, None) if isinstance(short, int) else (200, *short)
    return Response("/", status, {"ETag": "tag"}, "", body)


def exchange(options, op, responses, primaries=None):
    clients = Mock(servers=None, url=Mock(path=""))
    service = HttpService(clients, parse_api(API | options), "write", False, (), 0)
    service.edit_s = 0
    client = http_client.HttpClient(service, Mock(undo_log=None), "n1", 600, "write", primaries)
    send = client.session._send = AsyncMock(side_effect=map(make_response, responses))
    done = asyncio.run(client.invoke(op))
    assert [sent.args[0] for sent in send.call_args_list] == [done.node] * len(responses)
    assert len({sent.args[-1].get("Idempotency-Key") for sent in send.call_args_list}) == 1
    return done


@pytest.mark.parametrize(("options", "op", "responses", "outcome"), EXCHANGES)
def test_an_http_write_fails_only_if_no_attempt_can_have_taken_effect(monkeypatch, options, op, responses, outcome):
    monkeypatch.setattr(http_client, "RETRY_PAUSES_S", (0, 0))
    done = exchange(options, op, responses)
    assert ("mismatch" if (done.type, done.error) == ("fail", "mismatch") else done.type) == outcome


@pytest.mark.parametrize(("op", "primary", "outcome"), [(READ, "n2", "ok"), (READ, "n1", "fail"), (WRITE, "n1", "ok")])
def test_only_a_read_fails_if_its_node_is_no_longer_a_primary(op, primary, outcome):
    primaries = Mock(route={"n1": "n2"}.get, confirm_read=AsyncMock(side_effect=lambda node, _: node == primary))
    done = exchange({}, op, [200], primaries)
    assert (done.type, done.node) == (outcome, "n2")


def ask_program(op, response, problem="", **options):
    program = Mock(opened_with={"addresses": {"n1": "old:1" if problem == "moved" else "host:1"}})
    program.send_request = AsyncMock(side_effect=[response])
    program.exited.done.return_value = problem == "exited"
    opening = AsyncMock(side_effect=[SetupError("no") if problem == "closed" else program])
    pool = MagicMock(open=lambda request: asyncio.create_task(opening(request)), op_timeout_s=600)
    cluster = Mock(client_facing_nodes=["n1"], address={"n1": ("host", 1)}.get)
    done = asyncio.run(ProgramClient(pool, cluster, "n1", {"deadline_s": 600} | options).invoke(op))
    sent = [] if problem else [{"f": op.f, "key": op.key, "value": op.value, "node": op.node}]
    assert [request.kwargs for request in program.send_request.call_args_list] == sent
    return done, opening.call_args.args[0]["node"], pool.has_named_a_node is True


@pytest.mark.parametrize("problem", ["", "moved", "exited", "closed"])
def test_an_operation_without_a_response_fails_only_if_the_program_never_got_it(problem):
    done, *_ = ask_program(WRITE, NoResponseError("timeout"), problem)
    assert (done.type, done.node) == ("fail" if problem else "info", "n1")


@pytest.mark.parametrize(
    ("f", "hops", "home"), [("write", False, "n2"), ("write", True, "n1"), ("acquire", False, "n1")]
)
def test_a_program_is_opened_at_another_node_unless_its_session_must_last(f, hops, home):
    assert ask_program(Op(f=f, value=1, node="n2"), ProgramResponse("ok", 1), hops=hops)[1:] == (home, False)


@pytest.mark.parametrize("kind", ["ok", "fail", "info"])
def test_a_completion_has_the_fields_of_the_response_but_the_argument_of_a_write(kind):
    fields = {"type": kind, "version": (1, 2), "token": (3, 4), "applied": (5, 6), "node": "n3"}
    done, _, has_named = ask_program(WRITE, ProgramResponse(value="OK", error="held", **fields))
    assert done == Op(f="write", key="k", value=1, error=None if kind == "ok" else "held", **fields)
    assert has_named == (kind == "ok")


@pytest.mark.parametrize("f", ["txn", "increment", "acquire", "contains", "read-at"])
def test_an_argument_is_never_taken_for_the_result(f):
    op = Op(f=f, value=1)
    assert ask_program(op, ProgramResponse("ok"))[0].type == "info"
    assert ask_program(op, ProgramResponse("ok", None))[0] == op.ok(None, node="n1")
    assert ask_program(op, ProgramResponse("fail", None, "held"))[0] == op.fail("held", node="n1")


@pytest.mark.parametrize("value", [True, False, None, 1, "true"])
def test_a_derived_clause_is_met_only_if_it_is_true(value):
    assert find_unmet([["a", "b"]], {"a": True, "b": value}) == ([] if value is True else ["b"])


def test_a_condition_that_was_derived_from_nan_accepts_it():
    response = {"status": 200, "body": {"load": float("nan")}}
    conditions = derive_conditions([[("read", response)]] * 2, quote=str)
    assert find_unmet(conditions["read"], response) == []
