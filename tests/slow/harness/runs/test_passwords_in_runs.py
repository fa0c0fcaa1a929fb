"""No file of a store holds a password of the plan, even if the user's programs print it."""

from __future__ import annotations

import socket
import sys
from pathlib import Path

import pytest

from splitbrain.formats.files import read_content
from splitbrain.harness.cli import main

pytestmark = pytest.mark.extended

CLIENT = """
import json, sys
print("logging in with", sys.argv[2], file=sys.stderr, flush=True)
if sys.argv[3] == "dies":
    sys.exit(1)
for line in sys.stdin:
    is_write = json.loads(line).get("f") == "write"
    answer = {"type": "fail", "error": "refused " + sys.argv[2]} if is_write else {"type": "ok", "value": None}
    print(json.dumps(answer), flush=True)
"""


@pytest.mark.parametrize("mode", ["answers", "dies"])
def test_a_password_reaches_no_file_and_no_output(mode, tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    Path("client.py").write_text(CLIENT)
    with socket.create_server(("127.0.0.1", 0)) as server:
        words = ["run", "--on", "running", "--addresses", f"127.0.0.1:{server.getsockname()[1]}", "--store", "job"]
        words += ["--client", f"{sys.executable} -S client.py --password hunter2 {mode}", "-c", "1"]
        words += ["--ready-command", "true db://app:hunter3@{host}"]
        main([*words, "--nemesis", "none", "--time-limit", "0.3", "--quiet-period", "0"])
    main(["runs", "summary", "job", "--store", "store"])
    files = [path for store in ("job", "store") for path in Path(store).rglob("*") if path.is_file()]
    assert [path for path in files if b"hunter" in read_content(path)] == []
    assert any(b"logging in with ***" in read_content(path) for path in files)
    assert "hunter" not in "".join(capsys.readouterr())
