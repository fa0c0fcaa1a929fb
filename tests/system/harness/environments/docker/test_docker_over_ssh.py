"""An engine behind SSH: DOCKER_HOST=ssh://..., to an sshd in a container that was lent the engine's socket."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import paramiko
import pytest

from splitbrain.harness.environments.docker.engine import connect
from splitbrain.harness.environments.docker.images import build_node_image
from tests.support.containers import engine, made_by
from tests.support.fault_evidence import assert_faults_are_proven
from tests.support.ssh_hosts import read_host_key

ENGINE_SOCKET = Path("/var/run/docker.sock")
pytestmark = [pytest.mark.docker, pytest.mark.socket, pytest.mark.extended]
SPLITBRAIN = (sys.executable, "-c", "import sys; from splitbrain.harness.cli import main; sys.exit(main())")
DIAL = """#!/usr/bin/env python3
import os, socket, sys, threading
assert sys.argv[1:] == ["system", "dial-stdio"], sys.argv
far = socket.socket(socket.AF_UNIX)
far.connect("/run/engine.sock")
def up():
    while data := os.read(0, 65536):
        far.sendall(data)
    far.shutdown(socket.SHUT_WR)
threading.Thread(target=up, daemon=True).start()
while data := far.recv(65536):
    os.write(1, data)
"""
"""Emulates `docker system dial-stdio`, which connects stdin and stdout to the engine's socket."""
BOOT = """
mkdir -p /root/.ssh /run/sshd && chmod 700 /root/.ssh && printf '%s\\n' "$1" >/root/.ssh/authorized_keys
printf '%s' "$2" >/usr/bin/docker && chmod 755 /usr/bin/docker
ssh-keygen -q -t ed25519 -N '' -f /etc/ssh/ssh_host_ed25519_key </dev/null
exec /usr/sbin/sshd -D -e -o UsePAM=no -o UseDNS=no -o MaxStartups=200 -o "MaxSessions=$3"
"""


@pytest.fixture(params=[100])
def remote_env(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[dict[str, str]]:
    """Environment variables for an engine behind SSH. The parameter is sshd's MaxSessions."""
    key = paramiko.ECDSAKey.generate()
    (tmp_path / ".ssh").mkdir(mode=0o700)
    key.write_private_key_file(str(tmp_path / ".ssh" / "id_ecdsa"))
    with connect() as client:
        image = build_node_image(client, None, lambda: False)
    name = f"sshd-test-{os.getpid()}-engine"
    engine("network", "create", "--internal", name)
    try:
        mount = ["--volume", f"{ENGINE_SOCKET.resolve()}:/run/engine.sock", "--entrypoint", "sh"]
        arguments = [f"{key.get_name()} {key.get_base64()}", DIAL, str(request.param)]
        engine(
            "run", "--detach", "--name", name, "--network", name, "--init", *mount, image, "-c", BOOT, "sh", *arguments
        )
        template = "{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}"
        address = engine("inspect", "--format", template, name).strip()
        (tmp_path / ".ssh" / "known_hosts").write_text(f"{address} {read_host_key(name)}")
        yield {**os.environ, "HOME": str(tmp_path), "DOCKER_HOST": f"ssh://root@{address}", "SSH_AUTH_SOCK": ""}
    finally:
        subprocess.run(["docker", "rm", "--force", name], capture_output=True, timeout=60)
        subprocess.run(["docker", "network", "rm", name], capture_output=True, timeout=60)


def splitbrain(remote_env: dict[str, str], *words: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run([*SPLITBRAIN, *words], env=remote_env, capture_output=True, text=True, timeout=180)


def test_a_run_goes_through_ssh_to_the_engine_and_leaves_nothing(remote_env: dict[str, str], tmp_path: Path) -> None:
    short = (
        "--nodes",
        "3",
        "--time-limit",
        "5",
        "--interval",
        "0.5",
        "--fault-duration",
        "0.7",
        "--quiet-period",
        "1.5",
    )
    # The leader is spared: on a slow machine, elections would leave so short a run too few successes.
    faults = ("--nemesis", "partition,kill,pause", "--target", "follower-1", "--partition", "isolate")
    words = ("--on", "docker", *faults, *short, "--seed", "1", "--json")
    done = splitbrain(remote_env, "run", *words, "--store", str(tmp_path / "store"))
    assert done.stdout, done.stderr
    result = json.loads(done.stdout)
    assert (done.returncode, result["outcome"]) == (0, "valid"), (result["reason"], result["verdicts"])
    assert_faults_are_proven(result)
    assert made_by(Path(result["run"]).resolve().name) == []


@pytest.mark.parametrize("remote_env", [2], indirect=True)
def test_too_few_ssh_sessions_are_reported_with_the_remedy(remote_env: dict[str, str], tmp_path: Path) -> None:
    words = ("--on", "docker", "--nemesis", "none", "--nodes", "3", "--time-limit", "1", "--seed", "1", "--json")
    done = splitbrain(remote_env, "run", *words, "--store", str(tmp_path / "store"))
    assert done.returncode == 255
    assert "set MaxSessions 100 in its sshd_config" in (
        json.loads(done.stdout)["reason"] if done.stdout else done.stderr
    )
    assert "Traceback" not in done.stderr


def test_an_engine_with_an_unknown_host_key_is_rejected(remote_env: dict[str, str], tmp_path: Path) -> None:
    (tmp_path / ".ssh" / "known_hosts").write_text("")
    done = splitbrain(remote_env, "run", "--on", "docker", "--nemesis", "none", "--nodes", "1", "--time-limit", "1")
    assert done.returncode == 255
    assert len(done.stderr.strip().splitlines()) == 1, done.stderr
    assert "does not respond" in done.stderr
