"""Keys that a person presses while a test runs on a terminal."""

from __future__ import annotations

import contextlib
import json
import os
import pty
import re
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from splitbrain.formats.files import read_content

pytestmark = pytest.mark.extended

COMMAND = (sys.executable, "-c", "import sys; from splitbrain.harness.cli import main; sys.exit(main())")
PLAN = ("--on", "local", "--nemesis", "none", "--time-limit", "300")


def events(store: Path) -> list[dict]:
    histories = [path for path in store.glob("*/*/history.jsonl*") if "latest" not in path.parts]
    lines = read_content(histories[0]).decode().split("\n") if histories else []
    return [json.loads(line) for line in lines[1:-1]]  # without the header and an unfinished line


@pytest.fixture
def terminal(tmp_path: Path) -> Iterator[tuple[subprocess.Popen[bytes], int, list[bytes]]]:
    """A run on a pseudo-terminal: its process, the descriptor to type into, and its output so far."""
    ours, theirs = pty.openpty()
    command = [*COMMAND, "run", *PLAN, "--seed", "1", "--store", str(tmp_path)]
    run = subprocess.Popen(command, stdin=theirs, stdout=theirs, stderr=theirs, cwd=tmp_path, start_new_session=True)
    os.close(theirs)
    shown: list[bytes] = []

    def read_screen() -> None:
        with contextlib.suppress(OSError):  # the program has ended
            while chunk := os.read(ours, 4096):
                shown.append(chunk)

    reader = threading.Thread(target=read_screen, daemon=True)
    reader.start()
    yield run, ours, shown
    run.terminate()
    run.wait()
    reader.join()
    os.close(ours)


def test_keys_show_the_pending_operations_and_end_the_run(terminal, tmp_path: Path) -> None:
    run, ours, shown = terminal

    def wait_for(condition, what: str) -> None:
        deadline = time.monotonic() + 60
        while not condition():
            assert run.poll() is None and time.monotonic() < deadline, f"no {what}: {b''.join(shown).decode()}"
            time.sleep(0.1)

    def has(f: str) -> bool:
        return any(event["f"] == f and event.get("type") == "ok" for event in events(tmp_path))

    wait_for(lambda: has("read"), "operation")
    wait_for(lambda: b"keys    s open operations" in b"".join(shown), "list of keys")

    os.write(ours, b"s")
    wait_for(lambda: re.search(rb"\d+ under way", b"".join(shown)), "answer to s")
    os.write(ours, b"xq")  # two keys that arrive together are both read
    run.wait(120)
    assert any(event["f"] == "final-reads" for event in events(tmp_path)), "q ends the main phase only"
