"""The parts of the docker environment that need no engine: archives, names, owners, probes, and error messages.

These tests start a process, open a socket or take long; the others are in tests/fast.
"""

from __future__ import annotations

import subprocess
import sys
import time
from pathlib import Path

import pytest

from splitbrain.harness.environments.docker import owner

PRINT_OWNER = """
import pathlib, sys
from splitbrain.harness.environments.docker import owner
owner.PROC = pathlib.Path(sys.argv[1])
print(owner.identify_this_process(), flush=True)
input()
"""


def test_a_reused_process_id_is_another_process() -> None:
    assert not owner.is_alive(owner.identify_this_process() + "0")


@pytest.mark.parametrize("proc", ["/proc", "/nonexistent"])
def test_a_process_is_alive_as_long_as_it_runs(proc: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(owner, "PROC", Path(proc))
    command = [sys.executable, "-c", PRINT_OWNER, proc]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as other:
        assert other.stdout is not None
        named = other.stdout.readline().decode().strip()
        assert named != owner.identify_this_process()
        assert owner.is_alive(named)
        other.kill()
        deadline = time.monotonic() + 20.0
        while owner.is_alive(named) and time.monotonic() < deadline:
            time.sleep(0.01)
        assert not owner.is_alive(named)  # though nobody has collected it yet
    assert not owner.is_alive(named)
    assert owner.is_alive(owner.identify_this_process())
