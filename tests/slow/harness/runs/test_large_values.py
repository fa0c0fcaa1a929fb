"""A service gets the large values that it takes. One that rejects them, cuts them or crashes is not reported."""

import subprocess
import sys
from pathlib import Path

import pytest

from splitbrain.harness.runs import large_values
from splitbrain.harness.runs.execute import execute
from splitbrain.harness.runs.monitors.try_large_values import TryLargeValues
from splitbrain.harness.runs.preparation import prepare_test

SERVER = """
import http.server, json, os, sys
host, port, limit, reaction, sizes = sys.argv[1:]
values = {}
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self, status=200):
        self.send_response(status)
        self.end_headers()
        self.wfile.write(json.dumps(values.get(self.path)).encode())
    def do_PUT(self):
        value = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        if isinstance(value, str) and len(value) > int(limit):
            if reaction == "crash":
                print("panic: not a number", flush=True)
                os._exit(2)
            if reaction == "reject":
                return self.do_GET(413)
            value = value[:int(limit)]
        if len(self.path.rpartition("k")[2]) != 10:  # not a key of the trial
            print(len(str(value)), file=open(sizes, "a"))
        values[self.path] = value if self.command == "PUT" else [*values.get(self.path, []), value]
        self.do_GET()
    do_POST = do_PUT
server = http.server.HTTPServer((host, int(port)), Handler)
print(server.server_port, flush=True)
server.serve_forever()
"""
PROGRAM = """
import json, sys, urllib.request
for op in map(json.loads, sys.stdin):
    response = {"id": op["id"], "type": "ok", "operations": ["read", "write"]}
    if op["f"] == "open":
        url = f"http://{op['addresses'][op['node']]}/"
    elif op["f"] == "read":
        response["value"] = json.load(urllib.request.urlopen(url + op["key"]))
    elif op["f"] == "write":
        body = json.dumps(op["value"]).encode()
        urllib.request.urlopen(urllib.request.Request(url + op["key"], body, method="PUT")).read()
    print(json.dumps(response), flush=True)
"""
HTTP = {"client": "http://{host}:{port}", "http_read": "GET /{key}"}
WRITE = HTTP | {"http_write": "PUT /{key} {value}"}
CRASHING_PROGRAM = {"check_client": False}  # it crashes at a rejection
PLAN = {"nodes": 1, "nemesis": (), "time_limit_s": 1.5, "quiet_s": 0, "concurrency": 1, "op_timeout_s": 30, "seed": 1}


@pytest.fixture(autouse=True)
def programs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(large_values, "REQUEST_S", 30)
    monkeypatch.setattr(large_values, "TRIAL_S", 60)
    (tmp_path / "server.py").write_text(SERVER)
    (tmp_path / "client.py").write_text(PROGRAM)


def run(directory, options, behavior=""):
    """Execute a run as a hunt does. Returns the size limit that it found."""
    options = {"client": f"{sys.executable} -IS {directory}/client.py"} | options
    if behavior:
        options["server"] = f"{sys.executable} -IS {directory}/server.py {{host}} {{port}} {behavior} {directory}/sizes"
    test = prepare_test(PLAN | {"options": options})
    result = execute(test, directory / f"run-{directory.name}", extra_monitors=[TryLargeValues]).result
    assert result.outcome in ("valid", "untested"), result.reason  # a busy machine sends too few operations
    assert result.counts.ok
    assert not result.counts.info
    return test.clients.find_value_bytes_max() if "large-value" in test.clients.find_operations() else 0


@pytest.mark.extended
@pytest.mark.parametrize(
    ("options", "behavior", "size"),
    [
        (WRITE, "1000000 reject", 1_000_000),
        (WRITE, "0 crash", 0),
        (WRITE, "5000 crash", 0),
        (CRASHING_PROGRAM, "5000 reject", 4000),
    ],
)
def test_a_run_without_large_values_finds_out_whether_they_work(tmp_path, options, behavior, size):
    assert run(tmp_path, options, behavior) == size


@pytest.mark.extended
@pytest.mark.parametrize(
    ("options", "behavior", "size"),
    [
        (HTTP | {"http_write": 'PUT /{key} "{value}"'}, "5000 cut", 4000),
        (HTTP | {"http_append": "POST /{key} {value}"}, "1000000 reject", 16_000),
        (WRITE, "0 reject", 3),
        (CRASHING_PROGRAM, "1024 reject", 1000),
    ],
)
def test_a_run_sends_the_sizes_that_the_service_takes(tmp_path, options, behavior, size):
    run(tmp_path, options | {"value-bytes": 16_000}, behavior)
    assert size / 4 <= max(map(int, (tmp_path / "sizes").read_text().split())) <= size


def test_a_running_service_gets_only_the_size_that_the_user_asks_for(tmp_path):
    command = [sys.executable, tmp_path / "server.py", "127.0.0.1", "0", "500", "crash", tmp_path / "sizes"]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as server:
        try:
            options = WRITE | {"client": f"http://127.0.0.1:{int(server.stdout.readline())}"}
            assert run(tmp_path / "first", options) == 0
            assert run(tmp_path / "second", options | {"value-bytes": 500}) == 500
            assert server.poll() is None
        finally:
            server.kill()
