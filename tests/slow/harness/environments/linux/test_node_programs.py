"""The programs that run on nodes: what they decide, without a kernel.

These tests start a process, open a socket or take long; the others are in tests/fast.
"""

from __future__ import annotations

import json
import mmap
import os
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from splitbrain.base.errors import InfrastructureError
from splitbrain.harness.environments.docker.disks import describe_probe
from splitbrain.harness.environments.linux.host import run_on_host
from splitbrain.harness.environments.linux.node_image import connect, disk_tool


def probe_disk(directory: Path, wait_ms: int) -> str:
    words = [sys.executable, disk_tool.__file__, "probe", str(directory), str(wait_ms)]
    done = subprocess.run(words, capture_output=True, text=True, timeout=300, check=True)
    return str(json.loads(done.stdout)["answer"])


def test_a_disk_is_probed_and_nothing_is_left(tmp_path: Path) -> None:
    assert probe_disk(tmp_path, 120_000) == "written"
    assert probe_disk(tmp_path / "nowhere", 120_000) == "No such file or directory"
    assert list(tmp_path.iterdir()) == []


def test_a_write_that_never_returns_is_reported_as_hanging(tmp_path: Path) -> None:
    os.mkfifo(tmp_path / disk_tool.PROBE)  # opening it waits for a reader
    assert probe_disk(tmp_path, 30) == "hangs"
    with (tmp_path / disk_tool.PROBE).open("rb"):
        pass
    assert describe_probe({"answer": "hangs", "ms": 30.0}) == "a test write: hangs"


def test_connections_are_distinguished_by_their_responses() -> None:
    with socket.create_server(("127.0.0.1", 0)) as server, socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))  # taken, and nobody listens
        open_port = server.getsockname()[1]
        closed_port = closed.getsockname()[1]
        assert connect.connect([("127.0.0.1", closed_port), ("127.0.0.1", open_port)], 5.0) == ["refused", "open"]
        assert connect.connect([], 5.0) == []


def test_a_program_that_fails_or_is_missing_is_reported_with_its_last_output() -> None:
    with pytest.raises(InfrastructureError, match=r"^n1: `ls /nowhere` exited with status 2: .*No such file"):
        run_on_host("n1", ["ls", "/nowhere"])
    with pytest.raises(InfrastructureError, match="n1: the program no-such-program is not installed on this machine"):
        run_on_host("n1", ["no-such-program"])
    assert run_on_host("n1", ["printf", "said"]) == "said"


def test_only_open_mapped_and_written_files_count_as_used(tmp_path: Path) -> None:
    for name in ("from-image", "open", "mapped", "written"):
        (tmp_path / name).write_text("data")
        modified_ns = 200 if name == "written" else 50
        os.utime(tmp_path / name, ns=(0, modified_ns))
    (tmp_path / "empty").touch()
    with (tmp_path / "mapped").open("rb") as file:
        mapped = mmap.mmap(file.fileno(), 0, prot=mmap.PROT_READ)
    with mapped, (tmp_path / "open").open():
        assert disk_tool.find_used(tmp_path, 100, [os.getpid()]) == ["mapped", "open", "written"]
