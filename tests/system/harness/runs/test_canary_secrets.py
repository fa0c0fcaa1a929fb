"""A random canary is placed in every input. Servers, clients and commands echo it, and no file or output has it."""

import base64
import json
import os
import re
import secrets
import subprocess
import sys
from contextlib import suppress
from pathlib import Path
from urllib.parse import quote

import pytest

from splitbrain.formats.files import read_content
from splitbrain.harness.environments.docker.engine import connect
from splitbrain.harness.environments.docker.images import build_node_image
from tests.support import ROOT

pytestmark = pytest.mark.extended

SERVER = ROOT / "tests" / "support" / "echo_server.py"
SHORT = {"time_limit_s": 3, "quiet_s": 0, "concurrency": 2, "rate": 30}
REQUESTS = {"http_read": "GET /{key}", "http_write": 'PUT /{key} {"value": {value}}'}


class Canaries:
    """Generates secrets, and looks for them afterwards by a part that no encoding but Base64 changes."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.variables = {**os.environ, "XDG_STATE_HOME": str(directory / "state")}
        self._marks: dict[str, str] = {}

    def literal(self, way: str) -> str:
        self._marks[way] = f"K{secrets.token_hex(5)}7"
        return f"a+{self._marks[way]}{secrets.choice('/=!~@')}z"

    def variable(self, name: str) -> str:
        self.variables[name] = self.literal(name)
        return f"${{{name}}}"

    def run(self, plan: dict, *options: str) -> str:
        (self.directory / "plan.json").write_text(json.dumps(SHORT | plan))
        command = [sys.executable, "-m", "splitbrain", "run", "plan.json", "--store", "store", *options]
        done = subprocess.run(
            command, cwd=self.directory, env=self.variables, capture_output=True, text=True, timeout=300
        )
        return done.stdout + done.stderr

    def assert_absent(self, output: str, echoed: str) -> None:
        assert [way for way, mark in self._marks.items() if mark not in echoed] == [], output
        files = [path for name in ("store", "state") for path in (self.directory / name).rglob("*") if path.is_file()]
        texts = {str(path): read_content(path).decode(errors="replace") for path in files}
        assert any("echo ***" in text for text in texts.values()), output
        for place, text in {"output": re.sub(r"\s", "", output), **texts}.items():
            decoded = [text]
            for word in set(re.findall(r"[\w+/]{16,200}", text)):
                with suppress(ValueError):
                    decoded.append(base64.b64decode(f"{word}==").decode(errors="replace"))
            assert [way for way, mark in self._marks.items() if mark in " ".join(decoded)] == [], place


@pytest.mark.parametrize("options", [(), ("--runs", "1")], ids=["one run", "in a worker"])
def test_the_secrets_of_a_plan(tmp_path, options):
    canaries = Canaries(tmp_path)
    literal, variable = canaries.literal, canaries.variable
    variable("CANARY_INHERITED_TOKEN")
    headers = [f"{name}: {literal(name)}" for name in ("X-Api-Key", "x_auth", "X-Session-Id", "PRIVATE-TOKEN")]
    headers += [
        f"X-Anything: {variable('IN_HEADER')}",
        f"Cookie: a={literal('first cookie')}; b={variable('IN_COOKIE')}; c={literal('last cookie')}",
        f"Proxy-Authorization: Basic {base64.b64encode(('me:' + literal('Basic')).encode()).decode()}",
    ]
    query = "&".join(f"{name}={quote(literal(name), safe='')}" for name in ("apiKey", "accessToken", "pwd", "sig"))
    fields = f'"a": "{variable("IN_BODY")}", "jwt": "{literal("body")}"'
    copy = tmp_path / "echoed"
    echo = f"echo() {{ printf 'echo %s ' \"$2\" | tee -a {copy}; false; }}; echo --token"
    plan = {
        "on": "local",
        "nodes": 1,
        "faults": [{"kind": "echo", "at_s": 0.1, "duration_s": 0.1}],
        "custom_faults": {"echo": {"inject": f"{echo} {variable('IN_FAULT')}", "heal": f"{echo} '{literal('heal')}'"}},
        "options": {
            "server": f"{sys.executable} {SERVER} {{host}} {{port}} {copy} --password '{literal('server')}'",
            "client": f"http://me@example.com:{quote(literal('URL'), safe='')}@{{host}}:{{port}}",
            "http_headers": "\n".join(headers),
            "http_read": f"GET /{{key}}?{query}&other={variable('IN_QUERY')}",
            "http_write": f'PUT /{{key}} {{"value": {{value}}, {fields}}}',
        },
    }
    output = canaries.run(plan, *options)
    assert "May still be in effect: fault echo" in output  # so the undo log is still there, and is searched too
    canaries.assert_absent(output, copy.read_text())


@pytest.mark.docker
def test_the_secrets_of_a_compose_service(tmp_path):
    canaries = Canaries(tmp_path)
    names = ("CANARY_PASSWORD", "CANARY_SECRET_KEY_BASE", "CANARY_STRIPE_KEY", "CANARY_dbPass")
    environment = {name: canaries.literal(name) for name in names}
    environment["CANARY_URL"] = f"postgres://app:{quote(canaries.literal('URL'), safe='')}@db/shop"
    environment["CANARY_CONNECTION"] = f"Server=db;Password={canaries.literal('connection string')};Pooling=true"
    command = [
        "python3",
        "-c",
        SERVER.read_text(),
        "",
        "8080",
        "/dev/null",
        "--requirepass",
        canaries.literal("command"),
    ]
    file = tmp_path / "compose.yaml"
    file.touch()
    own = {"oneoff": "False", "service": "app", "project": "p", "project.config_files": str(file)}
    labels = {f"com.docker.compose.{name}": value for name, value in own.items()}
    with connect() as client:
        image = build_node_image(client, None, lambda: False)
        container = client.containers.run(
            image, entrypoint=command, environment=environment, labels=labels, detach=True
        )
        try:
            options = {**REQUESTS, "call": "app:8080", "client": "http://{host}:{port}"}
            restart = {"kind": "kill", "target": "n1", "at_s": 0.1, "duration_s": 0.1}
            output = canaries.run({"on": "compose", "faults": [restart], "options": options})
            canaries.assert_absent(output, container.logs().decode())
        finally:
            container.remove(force=True)
