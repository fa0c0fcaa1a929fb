"""The server of a store: its own page may mark findings, and nobody else may read or write anything."""

from __future__ import annotations

import http.client
import re
import socket
import threading
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import msgspec
import pytest

from splitbrain.harness.archive import index
from splitbrain.harness.archive.marks import read_marks
from splitbrain.harness.archive.record import Record, RecordedAnomaly, RunConfiguration
from splitbrain.harness.cli import main
from splitbrain.harness.cli.runs.serve import StoreServer, make_server


@pytest.fixture
def store(tmp_path: Path) -> Path:
    configuration = RunConfiguration("store<b>", "register", "sim")
    findings = (RecordedAnomaly("lost-write", "Acknowledged writes were lost", promised=True),)
    run = Record(
        run="s/1", at="2026-12-18T02:00:00+00:00", configuration=configuration, outcome="violation", findings=findings
    )
    index.add(tmp_path / "store", [run])
    (tmp_path / "secret").write_text("secret", encoding="utf-8")
    (tmp_path / "store" / "s" / "1" / "report.html").write_text("the run", encoding="utf-8")
    (tmp_path / "store" / "s" / "1" / "link.html").symlink_to(tmp_path / "secret")
    return tmp_path / "store"


@pytest.fixture
def server(store: Path) -> Iterator[StoreServer]:
    with make_server(store, store.parent / "known.toml", 0) as server:
        server.daemon_threads = False  # so that closing the server joins the request threads
        thread = threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.05})
        thread.start()
        yield server
        server.shutdown()
        thread.join()


def ask(server: StoreServer, path: str, body: object = None, **headers: str) -> tuple[http.client.HTTPResponse, str]:
    """Send a GET, or a POST if there is a body, and follow redirects. Returns the response and its text."""
    connection = http.client.HTTPConnection("127.0.0.1", server.server_port, timeout=300)
    http_headers = {name.replace("_", "-"): value for name, value in headers.items()}
    method = "GET" if body is None else "POST"
    content = msgspec.json.encode(body) if body else body
    connection.request(method, path, content, http_headers)
    response = connection.getresponse()
    text = response.read().decode()
    connection.close()
    if response.status == http.client.SEE_OTHER:
        return ask(server, response.headers["Location"])
    return response, text


def fetch(server: StoreServer, path: str, body: object = None, **headers: str) -> tuple[int, str]:
    response, text = ask(server, f"/{server.token}{path}", body, **headers)
    return response.status, text


def test_it_shows_all_runs_and_marks_a_finding_for_its_own_page_only(server: StoreServer, store: Path) -> None:
    status, page = fetch(server, "/")
    assert status == 200
    assert "1 finding needs a look" in page
    assert "store<b>" not in page
    mark = {"id": re.findall(r'data-id="(\w+)"', page)[0], "reason": "until 2.0"}
    assert fetch(server, "/known", mark, X_Token="guessed")[0] == 403
    token = re.findall(r'data-token="([\w-]+)"', page)[0]
    assert fetch(server, "/known", {**mark, "id": "00000000"}, X_Token=token)[0] == 400
    assert fetch(server, "/known", mark, X_Token=token)[0] == 204
    assert [stored.reason for stored in read_marks(store.parent / "known.toml")] == ["until 2.0"]
    assert "Nothing needs a look" in fetch(server, "/")[1]


def test_it_serves_files_of_the_store_and_no_others(server: StoreServer) -> None:
    assert fetch(server, "/s/1/report.html") == (200, "the run")
    assert fetch(server, "/s/1/nothing.html")[0] == 404
    for path in ("/../secret", "/%2e%2e/secret", "/s/1/link.html"):
        status, text = fetch(server, path)
        assert status == 400
        assert text != "secret"
    assert fetch(server, "/", Host=f"elsewhere.example:{server.server_port}")[0] == 403


def test_the_page_of_a_run_cannot_read_the_token(server: StoreServer) -> None:
    """A run may come from someone else. In a sandbox its page has an origin of its own."""
    responses = [ask(server, f"/{server.token}{path}")[0] for path in ("/", "/s/1/report.html", "/nothing")]
    policies = [response.headers["Content-Security-Policy"] for response in responses]
    assert all("frame-ancestors 'none'" in policy for policy in policies)
    assert "sandbox" not in policies[0]
    assert "sandbox" in policies[1]
    assert "allow-same-origin" not in policies[1]


def test_findings_are_listed_and_marked_on_the_command_line(store: Path, capsys: pytest.CaptureFixture[str]) -> None:
    files = ["--store", str(store), "--known", str(store.parent / "known.toml")]
    assert main(["runs", "known", *files]) == 0
    name, state = capsys.readouterr().out.split()[:2]
    assert state == "new"
    assert main(["runs", "known", "00000000", "why", *files]) == main(["runs", "known", name, *files]) == 254
    assert main(["runs", "known", name, "until 2.0", *files]) == 0
    capsys.readouterr()
    main(["runs", "known", *files])
    assert capsys.readouterr().out.split()[:2] == [name, "known"]
    assert main(["runs", "index", *files]) == 0
    page = (store / "index.html").read_text(encoding="utf-8")
    assert "until" not in page
    assert "Nothing needs a look" in page


def test_malformed_requests_get_an_answer(server: StoreServer) -> None:
    token = re.findall(r'data-token="([\w-]+)"', fetch(server, "/")[1])[0]
    assert fetch(server, "/%00")[0] == 400
    assert fetch(server, "/" + "x" * 300)[0] in (400, 404)
    assert fetch(server, "/known", b"", X_Token="é")[0] == 403
    for length in ("many", "-1", "99999"):
        assert fetch(server, "/known", b"", X_Token=token, Content_Length=length)[0] == 400


def test_a_misspelt_store_is_not_taken_for_a_clean_one(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    main(["runs", "known", "--store", str(tmp_path / "stroe")])
    assert "no findings in 0 runs" in capsys.readouterr().err


def test_nothing_is_answered_without_the_token_and_that_of_a_run_opens_only_this_run(server: StoreServer) -> None:
    run_token = server.derive_token("run s/1")
    assert ask(server, f"/{run_token}/s/1/report.html")[1] == "the run"
    for prefix in ("", "/guessed", f"/{run_token}"):
        for path in ("/", "/index.jsonl", "/compare?a=s/1&b=s/1", "/s/2/report.html"):
            assert ask(server, prefix + path)[0].status == 403
        assert ask(server, f"{prefix}/known", b"", X_Token=server.derive_token("mark"))[0].status == 403
    assert ask(server, "/s/1/report.html")[0].status == 403
    assert ask(server, f"/{run_token}/s/1/../../index.jsonl")[0].status == 400


def test_a_comparison_follows_no_link(server: StoreServer, store: Path) -> None:
    (store.parent / "plan.json").write_text("{}")
    (store / "s" / "2").symlink_to(store.parent)
    status, text = fetch(server, "/compare?a=s/2&b=s/2")
    assert status == 400
    assert "is a symbolic link" in text


def test_the_name_of_a_folder_becomes_no_script(server: StoreServer, store: Path) -> None:
    [run] = index.read(store)
    index.add(store, [msgspec.structs.replace(run, run="javascript:alert(1)/1")])
    page = fetch(server, "/")[1]
    assert "javascript:" not in page
    assert 'href="javascript%3Aalert%281%29/1/report.html"' in page


def test_no_foreign_script_runs_under_the_main_token(server: StoreServer, store: Path) -> None:
    for folder in ("mailed", "nights"):
        (store / folder).mkdir(exist_ok=True)
        (store / folder / "r.html").write_text("<script>steal()</script>")
    connection = http.client.HTTPConnection("127.0.0.1", server.server_port)
    with closing(connection):
        connection.request("GET", f"/{server.token}/mailed/r.html")
        location = connection.getresponse().headers["Location"]
    assert server.token not in location
    assert ask(server, location)[1] == "<script>steal()</script>"
    response, _ = ask(server, f"/{server.token}/nights/r.html")
    assert "script-src 'sha256-" in response.headers["Content-Security-Policy"]


def test_an_idle_connection_is_closed(server: StoreServer, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(server.RequestHandlerClass, "timeout", server.RequestHandlerClass.timeout / 200)
    with socket.create_connection(("127.0.0.1", server.server_port), timeout=30) as idle:
        assert idle.recv(1) == b""
