"""The supervisor of a server, tested with a server whose processes leave its group and session."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from splitbrain.harness.environments import server

pytestmark = pytest.mark.real_time

FORKING_SERVER = """
import os, sys, time
def beat(name):
    while True:
        with open(f"{sys.argv[1]}/{name}", "a") as file:
            file.write("x")
        time.sleep(0.005)
if os.fork() == 0:
    os.setsid()
    if os.fork() == 0:
        beat("orphan")
    os._exit(0)
if os.fork() == 0:
    os.setpgid(0, 0)
    beat("child")
with open(f"{sys.argv[1]}/pid", "w") as file:
    file.write(str(os.getpid()))
beat("first")
"""
"""Three processes that beat: in the first session, in a process group, and without a parent in its own session."""
NAMES = ("first", "child", "orphan")


def eventually(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + 120
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.005)


def size(directory: Path, name: str) -> int:
    file = directory / name
    return file.stat().st_size if file.exists() else 0


def sizes(directory: Path) -> list[int]:
    return [size(directory, name) for name in NAMES]


def attend(*command: str) -> subprocess.Popen[bytes]:
    words = [sys.executable, "-I", "-S", server.__file__, "attend", str(os.getpid())]
    process = subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    assert process.stdin is not None
    with process.stdin:
        process.stdin.write(
            server.ServerCommand(command, environment={}, user="", directory="/", search_path=[]).to_json()
        )
    return process


@pytest.fixture
def supervisor(tmp_path: Path) -> Iterator[subprocess.Popen[bytes]]:
    with attend(sys.executable, "-c", FORKING_SERVER, str(tmp_path)) as process:
        try:
            eventually(lambda: all(sizes(tmp_path)) and len(server.find_descendants(process.pid)) == len(NAMES))
            yield process
        finally:
            server.signal_all(process.pid, signal.SIGKILL)


def test_pause_and_resume_reach_every_process(supervisor: subprocess.Popen[bytes], tmp_path: Path) -> None:
    assert server.read_state(supervisor.pid) == "running"
    server.signal_all(supervisor.pid, signal.SIGSTOP)
    assert server.read_state(supervisor.pid) == "paused"
    before = sizes(tmp_path)
    time.sleep(0.1)
    assert sizes(tmp_path) == before
    server.signal_all(supervisor.pid, signal.SIGCONT)
    for name, beats in zip(NAMES, before, strict=True):
        eventually(lambda name=name, beats=beats: size(tmp_path, name) > beats)


def test_a_server_is_running_if_any_of_its_processes_is(supervisor: subprocess.Popen[bytes]) -> None:
    server.signal_all(supervisor.pid, signal.SIGSTOP)
    os.kill(next(iter(server.find_descendants(supervisor.pid))), signal.SIGCONT)
    eventually(lambda: server.read_state(supervisor.pid) == "running")


@pytest.mark.parametrize("paused", [False, True])
def test_a_kill_leaves_no_process(paused: bool, supervisor: subprocess.Popen[bytes]) -> None:
    processes = server.find_descendants(supervisor.pid)
    assert len(processes) == len(NAMES)
    assert all(server.is_descendant(pid, supervisor.pid) for pid in processes)
    assert not server.is_descendant(os.getpid(), supervisor.pid)
    if paused:
        server.signal_all(supervisor.pid, signal.SIGSTOP)
    server.signal_all(supervisor.pid, signal.SIGKILL)
    assert server.read_state(supervisor.pid) == "stopped"
    for status in map(server.read_stat, processes):
        assert not status or status.state in server.ENDED_STATES
    assert supervisor.wait(120) == 128 + signal.SIGKILL


def test_all_processes_are_killed_when_the_first_one_exits(supervisor: subprocess.Popen[bytes], tmp_path: Path) -> None:
    os.kill(int((tmp_path / "pid").read_text()), signal.SIGKILL)
    assert supervisor.wait(120) == 128 + signal.SIGKILL
    assert supervisor.stdout is not None
    assert supervisor.stdout.read() == b"splitbrain: The server's first process ended, so the 2 others are killed.\n"


def test_a_server_logs_in_utc_whatever_the_zone_of_its_machine(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TZ", "EST5")
    with attend("date", "+%z") as process:
        process.wait(120)
        assert process.stdout is not None
        assert b"+0000" in process.stdout.read()


def test_a_command_that_does_not_exist_is_reported() -> None:
    with attend("/nonexistent/server") as process:
        assert process.wait(120) != 0
        assert process.stdout is not None
        assert b"/nonexistent/server" in process.stdout.read()


def test_the_newest_of_several_installed_versions_is_found_first(tmp_path: Path) -> None:
    for version in ("9.6", "17", "15"):
        (tmp_path / version / "bin").mkdir(parents=True)
        (tmp_path / version / "bin" / "serve").touch(mode=0o755)
    search_path = [f"{tmp_path}/15/bin", f"{tmp_path}/*/bin"]
    directories = server.extend_path("/usr/bin", search_path).split(":")
    assert directories[:5] == [*(f"{tmp_path}/{version}/bin" for version in ("15", "17", "15", "9.6")), "/usr/bin"]
    assert server.find_missing(["serve", f"{tmp_path}/*/bin/serve"], search_path) == ""
    assert server.find_missing(["sh", "serve"], []) == "serve"
    assert server.find_missing([f"{tmp_path}/*.jar"], search_path) == f"{tmp_path}/*.jar"


SAVING_SERVER = """
import os, pathlib, signal, sys, time
def save(*_):
    signal.signal(signal.SIGTERM, signal.SIG_DFL)  # a second signal would end it
    if "in-a-child" in sys.argv and os.fork():
        os._exit(3)
    time.sleep(0.3)
    print("saving", flush=True)
    pathlib.Path(sys.argv[1], "saved").touch()
    os._exit(3)
signal.signal(signal.SIGTERM, save)
pathlib.Path(sys.argv[1], "ready").touch()
time.sleep(600)
"""


@pytest.mark.parametrize(
    ("script", "status"),
    [
        ("{server}; exit $?", 3),
        ("sh -c '{server}; exit $?'; exit $?", 3),
        ("setsid {server}; exit $?", 3),
        ("{server} | cat", 0),
        ("exec {server} in-a-child", 3),
        ("sleep 600 & {server}; exit $?", 3),
    ],
)
def test_a_stop_reaches_the_server_behind_a_shell_and_waits_for_it(script: str, status: int, tmp_path: Path) -> None:
    (tmp_path / "server.py").write_text(SAVING_SERVER)
    with attend("sh", "-c", script.format(server=f"{sys.executable} -S {tmp_path}/server.py {tmp_path}")) as supervisor:
        try:
            eventually((tmp_path / "ready").exists)
            supervisor.terminate()
            assert supervisor.wait(120) == status
        finally:
            server.signal_all(supervisor.pid, signal.SIGKILL)
    assert (tmp_path / "saved").exists()


def test_a_stop_ends_every_process_of_a_server_that_handles_no_signal(supervisor: subprocess.Popen[bytes]) -> None:
    supervisor.terminate()
    assert supervisor.wait(120) == 128 + signal.SIGTERM
