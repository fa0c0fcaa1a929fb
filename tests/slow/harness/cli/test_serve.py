"""The server of a store: its own page may mark findings, and nobody else may read or write anything."""

from __future__ import annotations

import http.client
import re
import threading
from collections.abc import Iterator
from pathlib import Path

import msgspec
import pytest

from splitbrain.harness.archive import index
from splitbrain.harness.archive.marks import read_marks
from splitbrain.harness.archive.record import Configuration, Found, Record
from splitbrain.harness.cli import main
from splitbrain.harness.cli.runs.serve import make_server


@pytest.fixture
def store(tmp_path: Path) -> Path:
    configuration = Configuration("store<b>", "register", "sim")
    findings = (Found("lost-write", "Acknowledged writes were lost", promised=True),)
    run = Record(
        run="s/1", at="2026-12-18T02:00:00+00:00", configuration=configuration, outcome="violation", findings=findings
    )
    index.add(tmp_path / "store", [run])
    (tmp_path / "secret").write_text("secret", encoding="utf-8")
    (tmp_path / "store" / "s" / "1" / "report.html").write_text("the run", encoding="utf-8")
    (tmp_path / "store" / "s" / "1" / "link.html").symlink_to(tmp_path / "secret")
    return tmp_path / "store"


@pytest.fixture
def port(store: Path) -> Iterator[int]:
    with make_server(store, store.parent / "known.toml", 0) as server:
        server.daemon_threads = False  # so that closing the server joins the request threads
        thread = threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.05})
        thread.start()
        yield server.server_port
        server.shutdown()
        thread.join()


def fetch(port: int, path: str, body: object = None, **headers: str) -> tuple[int, str]:
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=300)
    http_headers = {name.replace("_", "-"): value for name, value in headers.items()}
    connection.request("GET" if body is None else "POST", path, body and msgspec.json.encode(body), http_headers)
    response = connection.getresponse()
    text = response.read().decode()
    connection.close()
    return response.status, text


def test_it_shows_all_runs_and_marks_a_finding_for_its_own_page_only(port: int, store: Path) -> None:
    status, page = fetch(port, "/")
    assert status == 200 and "1 finding needs a look" in page and "store<b>" not in page
    mark = {"id": re.findall(r'data-id="(\w+)"', page)[0], "reason": "until 2.0"}
    assert fetch(port, "/known", mark, X_Token="guessed")[0] == 403
    token = re.findall(r'data-token="([\w-]+)"', page)[0]
    assert fetch(port, "/known", {**mark, "id": "00000000"}, X_Token=token)[0] == 400
    assert fetch(port, "/known", mark, X_Token=token)[0] == 204
    assert [stored.reason for stored in read_marks(store.parent / "known.toml")] == ["until 2.0"]
    assert "Nothing needs a look" in fetch(port, "/")[1]


def test_it_serves_files_of_the_store_and_no_others(port: int) -> None:
    assert fetch(port, "/s/1/report.html") == (200, "the run")
    assert fetch(port, "/s/1/nothing.html")[0] == 404
    for path in ("/../secret", "/%2e%2e/secret", "/s/1/link.html"):
        status, text = fetch(port, path)
        assert status == 400 and text != "secret"
    assert fetch(port, "/", Host=f"elsewhere.example:{port}")[0] == 403


def test_the_page_of_a_run_cannot_read_the_token(port: int) -> None:
    """A run may come from someone else. In a sandbox its page has an origin of its own."""
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=300)
    policies = []
    for path in ("/", "/s/1/report.html"):
        connection.request("GET", path)
        response = connection.getresponse()
        response.read()
        policies.append(response.headers["Content-Security-Policy"] or "")
    connection.close()
    assert "sandbox" not in policies[0]
    assert "sandbox" in policies[1] and "allow-same-origin" not in policies[1]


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
    assert (
        "until" not in (page := (store / "index.html").read_text(encoding="utf-8")) and "Nothing needs a look" in page
    )


def test_malformed_requests_get_an_answer(port: int) -> None:
    token = re.findall(r'data-token="([\w-]+)"', fetch(port, "/")[1])[0]
    assert fetch(port, "/%00")[0] == 400 and fetch(port, "/" + "x" * 300)[0] in (400, 404)
    assert fetch(port, "/known", b"", X_Token="é")[0] == 403
    for length in ("many", "-1", "99999"):
        assert fetch(port, "/known", b"", X_Token=token, Content_Length=length)[0] == 400


def test_a_misspelt_store_is_not_taken_for_a_clean_one(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    main(["runs", "known", "--store", str(tmp_path / "stroe")])
    assert "no findings in 0 runs" in capsys.readouterr().err
