"""A bug in a client program is reported before the run. A server's quirks are never mistaken for one."""

from __future__ import annotations

import json
import socketserver
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import pytest

from splitbrain.base import registry
from splitbrain.formats.files import read_content
from splitbrain.harness.cli import main
from splitbrain.harness.clients.program_check import ClientCheck
from splitbrain.workloads.starters import format_starter

CLIENT = """
import json, socket, sys
habit = sys.argv[1]

def call(op, address):
    host, port = address.split(":")
    with socket.create_connection((host, int(port)), op["timeout_ms"] / 1000) as connection:
        lines = connection.makefile()
        if habit == "logs-in":
            try:
                connection.sendall(b'{"f": "hello"}\\n')
                json.loads(lines.readline())
            except (OSError, ValueError):
                return {"type": "fail", "error": "login"}
        connection.sendall(json.dumps(op).encode() + b"\\n")
        return json.loads(lines.readline())

for op in map(json.loads, sys.stdin):
    answer = {"type": "ok", "operations": ["read", "write", "cas"]}
    if op["f"] == "open":
        address = op["addresses"][op["node"]]
    elif op["f"] != "setup":
        if habit == "null-is-a-text" and op["f"] == "cas":
            op["value"][0] = op["value"][0] or "null"
        if habit == "reads-another-key" and op["f"] == "read":
            op["key"] += "/"
        try:
            answer = call(op, address)
        except (OSError, ValueError) as error:
            is_failed = habit == "errors-fail" or (habit == "timeouts-fail" and isinstance(error, TimeoutError))
            answer = {"type": "fail" if is_failed else "info", "error": "lost"}
            if habit == "retries":
                answer = call(op, address)
        if habit == "texts" and op["f"] == "read" and answer.get("value"):
            answer["value"] = str(answer["value"])
        if habit == "absent-fails" and op["f"] == "read" and answer == {"type": "ok", "value": None}:
            answer = {"type": "fail", "error": "not-found"}
        if habit == "writes-fail" and op["f"] == "write":
            answer = {"type": "fail", "error": "http 204"}
    print(json.dumps({"id": op["id"], **answer}), flush=True)
"""


class Registers:
    """A store that speaks the client protocol. It may drop every other write, or show a write only at a later read."""

    def __init__(self, habit: str) -> None:
        self.habit = habit
        self.values: dict[str, Any] = {}
        self.unread: set[str] = set()
        self.write_count = 0
        self.lock = threading.Lock()

    def answer(self, op: dict[str, Any]) -> dict[str, Any]:
        key = op.get("key", "")
        if op["f"] == "read":
            is_stale = self.habit == "lags" and key in self.unread
            self.unread.discard(key)
            return {"type": "ok", "value": None if is_stale else self.values.get(key)}
        if op["f"] == "cas":
            if self.values.get(key) != op["value"][0]:
                return {"type": "fail", "error": "mismatch"}
            self.values[key] = op["value"][1]
        if op["f"] == "write":
            self.write_count += 1
            self.unread.add(key)
            if self.habit != "drops-all" and (self.habit != "drops-most" or self.write_count % 4 == 0):
                self.values[key] = op["value"]
        return {"type": "ok"}


@contextmanager
def serving(habit: str) -> Iterator[int]:
    store = Registers(habit)

    class Handler(socketserver.StreamRequestHandler):
        def handle(self) -> None:
            for line in self.rfile:
                with store.lock:
                    answer = store.answer(json.loads(line))
                self.wfile.write(json.dumps(answer).encode() + b"\n")

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Handler) as server:
        server.daemon_threads = True
        server.handle_error = lambda *_: None  # the check resets connections
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        try:
            yield server.server_address[1]
        finally:
            server.shutdown()


@pytest.fixture
def run(tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch):
    """Runs a client with a quirk against a server with one. Returns the exit code and the output."""
    monkeypatch.setattr("splitbrain.harness.clients.program_check.LAG_S", 0.5)
    monkeypatch.setattr("splitbrain.harness.clients.program_check.REQUEST_TIMEOUT_S", 60)
    (tmp_path / "client.py").write_text(CLIENT)

    def run(client: str, server: str = "plain", *more: str) -> tuple[int, str]:
        with serving(server) as port:
            words = ["run", "--on", "running", "--addresses", f"127.0.0.1:{port}", "--nemesis", "none", "-c", "1"]
            words += ["--client", f"{sys.executable} -I -S {tmp_path / 'client.py'} {client}", "--seed", "1"]
            words += ["--time-limit", "1", "--quiet-period", "0", "--op-timeout", "30", "--store", str(tmp_path)]
            code = main([*words, *more])
        output = capsys.readouterr()
        return code, " ".join((output.out + output.err).split())

    return run


@pytest.mark.parametrize(
    ("habit", "sentence"),
    [
        ("null-is-a-text", 'A cas from null means "if the key is absent". On a new key'),
        ("texts", 'with {"type": "ok", "value": "41"}, instead of {"type": "ok", "value": 41}.'),
        ("reads-another-key", 'with {"type": "ok", "value": null}, even 0.5 s later'),
        ("absent-fails", "A key that was never written reads as null."),
        ("writes-fail", '"error": "http 204"} for {"f": "write", "key": "k1", "value": 41}, which took effect.'),
        ("errors-fail", '"error": "lost"} for {"f": "write", "key": "k1", "value": 41}, which took effect.'),
        pytest.param("timeouts-fail", "which took effect.", marks=pytest.mark.real_time),
        ("retries", "it retried, and the write was applied twice."),
    ],
)
def test_a_faulty_program_gets_a_one_line_error_and_no_verdict(run, habit: str, sentence: str) -> None:
    code, output = run(habit)
    assert code == 254
    assert sentence in output
    assert "(2)" not in output
    assert "VIOLATION" not in output


def test_a_check_that_runs_out_of_time_keeps_its_findings(run, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ClientCheck, "_drop_responses", AsyncMock(side_effect=TimeoutError))
    code, output = run("null-is-a-text")
    assert code == 254
    assert "A cas from null means" in output


@pytest.mark.real_time
def test_a_correct_program_is_valid_and_the_client_check_is_not_in_its_history(run, tmp_path: Path) -> None:
    assert run("logs-in")[0] == 0
    events = [json.loads(line) for line in read_content(tmp_path / "latest" / "history.jsonl.gz").splitlines()]
    assert all(len(event.get("key") or "") < 10 for event in events)


@pytest.mark.real_time
@pytest.mark.parametrize(
    ("server", "more"),
    [("lags", []), ("drops-most", []), ("drops-all", ["--check-client", "false"])],
    ids=["lags", "drops-most", "unchecked"],
)
def test_a_broken_server_is_checked_and_its_client_is_not_flagged(run, server: str, more: list[str]) -> None:
    code, output = run("right", server, *more)
    assert code == 1, output


@pytest.mark.parametrize("workload", registry.names("workloads"))
def test_the_starter_of_each_workload_runs_and_offers_its_operations(workload: str) -> None:
    request = {"id": 1, "f": "open", "node": "n1", "addresses": {}}
    command = [sys.executable, "-I", "-S", "-c", format_starter(workload)]
    answer = json.loads(subprocess.run(command, input=json.dumps(request), capture_output=True, text=True).stdout)
    declared = registry.load("workloads", workload)
    assert set(answer["operations"]) == declared.operations
    assert declared.operations <= {f for example in declared.examples for f in example.operations}


def test_a_run_names_the_functions_of_a_starter_that_are_not_written(run, tmp_path: Path) -> None:
    (tmp_path / "client.py").write_text(format_starter("register"))
    code, output = run("")
    assert code == 254
    assert all(f"do_{f} is not written yet" in output for f in ("read", "write", "cas"))


def test_a_hunt_ends_at_a_faulty_program(tmp_path: Path, capfd: pytest.CaptureFixture[str]) -> None:
    (tmp_path / "client.py").write_text(format_starter("register"))
    with serving("plain") as port:
        words = [
            "hunt",
            "--on",
            "running",
            "--addresses",
            f"127.0.0.1:{port}",
            "-c",
            "1",
            "--jobs",
            "1",
            "--runs",
            "2",
        ]
        code = main([*words, "--client", f"{sys.executable} {tmp_path / 'client.py'}", "--store", str(tmp_path)])
    assert code == 254
    assert "do_read is not written yet" in " ".join(capfd.readouterr().err.split())


@pytest.mark.extended
@pytest.mark.parametrize(
    ("suffix", "command"), [(".mjs", ["node"]), pytest.param(".go", ["go", "run"], marks=pytest.mark.go)]
)
def test_a_starter_in_another_language_runs(suffix: str, command: list[str], tmp_path: Path) -> None:
    program = tmp_path / f"client{suffix}"
    program.write_text(format_starter("register", suffix))
    request = json.dumps({"id": 1, "f": "open", "node": "n1", "addresses": {}})
    response = json.loads(subprocess.check_output([*command, program], input=request, text=True, timeout=300))
    assert {"read", "write", "cas"} <= set(response["operations"])
