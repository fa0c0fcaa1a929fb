"""A fast test stays in this process: it fails if it starts a process or binds a socket.

Such tests need tools, free ports and real time, so they belong in tests/slow. The one exception is `git`, which every
stored run calls to get its commit: here it is simply not installed.

A fast test also cannot see the machine that it runs on (support/bare_host.py).
"""

from __future__ import annotations

import multiprocessing.process
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import urllib3  # noqa: F401 - it binds a socket when it is first imported, to see whether IPv6 works

from tests.support.bare_host import HOST, HOST_EVENTS

STARTS_A_PROCESS = {"subprocess.Popen", "os.fork", "os.forkpty", "os.posix_spawn", "os.system", "os.exec"}
"""Python's audit events."""
HARMLESS_MARKS = {"parametrize", "usefixtures", "filterwarnings", "torture"}


class Guard:
    """Rejects processes and sockets while a fast test runs.

    It also records what it rejected, because the code under test may catch the exception.
    """

    def __init__(self) -> None:
        self.is_active = False
        self.refused: list[str] = []

    def audit(self, event: str, arguments: tuple[Any, ...]) -> None:
        if not self.is_active:
            return
        if event == "subprocess.Popen" and Path(arguments[0]).name == "git":
            raise FileNotFoundError(2, "No such file or directory", "git")
        if event in STARTS_A_PROCESS:
            self.reject(f"starts a process ({event} {arguments[:2]})")
        if event == "socket.bind":
            self.reject(f"binds a socket to {arguments[1]}")

    def reject(self, what: str) -> None:
        self.refused.append(what)
        raise PermissionError(f"a fast test {what}")

    def watch(self) -> Iterator[None]:
        """Guard one phase of a test."""
        self.refused.clear()
        self.is_active = True
        try:
            with pytest.MonkeyPatch.context() as patch:
                # A spawned process raises no audit event.
                patch.setattr(multiprocessing.process.BaseProcess, "start", lambda _: self.reject("starts a process"))
                return (yield)
        finally:
            self.is_active = False
            if self.refused:
                pytest.fail(f"This test {self.refused[0]}; move it to tests/slow.")


GUARD = Guard()


def audit(event: str, arguments: tuple[Any, ...]) -> None:
    """Python calls this even for `id()`, so there is only one hook, and it does little."""
    if event in HOST_EVENTS:
        HOST.audit(event, arguments)
    elif event in STARTS_A_PROCESS or event == "socket.bind":
        GUARD.audit(event, arguments)


sys.addaudithook(audit)


@pytest.fixture(scope="module", autouse=True)
def _always_on_a_bare_host(bare_host: None) -> None:
    pass


@pytest.fixture(autouse=True)
def needs_nothing(request: pytest.FixtureRequest) -> None:
    """Reject the marks that require real time, or for something that a machine may lack."""
    for mark in request.node.iter_markers():
        if mark.name not in HARMLESS_MARKS:
            pytest.fail(f"This test has the mark {mark.name}; move it to tests/slow or tests/system.")


@pytest.hookimpl(wrapper=True)
def pytest_runtest_setup() -> Iterator[None]:
    return (yield from GUARD.watch())


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call() -> Iterator[None]:
    return (yield from GUARD.watch())


@pytest.hookimpl(wrapper=True)
def pytest_runtest_teardown() -> Iterator[None]:
    return (yield from GUARD.watch())
