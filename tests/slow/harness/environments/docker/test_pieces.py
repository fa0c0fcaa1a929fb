"""The parts of the docker environment that need no engine: archives, names, owners, probes, and errors as sentences.

These tests start a process, open a socket or take long; the others are in tests/fast.
"""

from __future__ import annotations

import subprocess
import sys
import time

from splitbrain.harness.environments.docker import owner


def test_a_process_is_alive_as_long_as_it_runs() -> None:
    module = "splitbrain.harness.environments.docker.owner"
    ask = f"from {module} import identify_this_process; print(identify_this_process(), flush=True); input()"
    with subprocess.Popen([sys.executable, "-c", ask], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as other:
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
