"""A fresh Python interpreter that serves this process over a connection, and can be killed at any time.

    child = ChildProcess("my_package.worker:serve", "an argument")      # there: serve(connection, "an argument")
    child.send(task)
    result = child.receive(timeout_s=60)
    child.kill()

Checkers, pools and campaigns all use it. Only Linux kills the children of a harness that was killed.

The child is not forked, because a fork of a process with threads can deadlock. It is not started by `multiprocessing`
either, which forbids children of daemon processes, such as Dask's workers.
"""

from __future__ import annotations

import ctypes
import os
import signal
import subprocess
import sys
from collections.abc import Mapping
from contextlib import suppress
from multiprocessing.connection import Pipe
from typing import IO, Any, Final, TypeVar

PROGRAM: Final = """
import sys
entry, descriptor, parent, argument, *sys.path[:] = sys.argv[1:]
from multiprocessing.connection import Connection
from pkgutil import resolve_name
from splitbrain.base.child_process import end_with_parent
end_with_parent(int(parent))
resolve_name(entry)(Connection(int(descriptor)), argument)
"""
"""The child's main program. Its last arguments are the parent's `sys.path`."""
EXIT_S: Final = 5.0
"""Python closes the connection just before it exits. It gets this long to print the reason."""
_PR_SET_PDEATHSIG: Final = 1
_LIBC: Final = ctypes.CDLL(None)

Child = TypeVar("Child", bound="ChildProcess")


class ProcessError(Exception):
    """A child process returned no result. The message gives the reason, as a clause."""


class ChildProcess:
    """A process that exits with the thread that started it.

    Args:
        entry: The function that it runs, as "module:name". It gets its end of the connection, and `argument`.
        log: Receives its standard output and standard error; None shares ours.
        environment: Its environment variables; None inherits ours.
    """

    def __init__(
        self,
        entry: str,
        argument: str = "",
        *,
        log: IO[bytes] | None = None,
        environment: Mapping[str, str] | None = None,
    ) -> None:
        self.connection, other_end = Pipe()
        arguments = [entry, str(other_end.fileno()), str(os.getpid()), argument, *map(str, sys.path)]
        with other_end:
            try:
                self.process = subprocess.Popen(  # noqa: S603 - this interpreter, and a constant program
                    [sys.executable, "-P", "-u", "-c", PROGRAM, *arguments],
                    stdin=subprocess.DEVNULL,
                    stdout=log,
                    stderr=log,
                    pass_fds=[other_end.fileno()],
                    env=environment,
                    start_new_session=True,  # Ctrl-C reaches only the parent, which decides what to stop
                )
            except BaseException:
                self.connection.close()
                raise

    def send(self, message: object) -> None:
        """Send a message. If the child has died, `receive` reports that."""
        with suppress(ConnectionError):
            self.connection.send(message)

    def receive(self, timeout_s: float) -> Any:
        """Return the next message; None if none arrives in time. Raises `ProcessError` if the child has died."""
        try:
            return self.connection.recv() if self.connection.poll(timeout_s) else None
        except (EOFError, OSError):
            raise ProcessError(f"its process {self.describe_exit()}") from None

    def describe_exit(self) -> str:
        """Say how a child that has closed its connection ended."""
        try:
            status = self.process.wait(EXIT_S)
        except subprocess.TimeoutExpired:
            return "closed its connection"
        with suppress(ProcessLookupError, PermissionError):
            os.killpg(self.process.pid, signal.SIGKILL)  # its children; while one exists, the id is not reused
        return f"was killed by signal {-status}" if status < 0 else f"exited with status {status}"

    def is_reusable(self) -> bool:
        """Whether an idle child still runs. It sends nothing, so a readable connection means that it has closed."""
        return not self.connection.poll()

    def kill(self) -> None:
        """Kill the child and its process group, and close the connection. Idempotent."""
        if self.process.returncode is None:  # after `wait`, the id may belong to another process
            with suppress(ProcessLookupError, PermissionError):
                os.killpg(self.process.pid, signal.SIGKILL)
            self.process.wait()
        self.connection.close()


def take_idle(idle: list[Child]) -> Child | None:
    """Remove and return a reusable child, if the list has one. Any thread may call it."""
    while True:
        try:
            child = idle.pop()
        except IndexError:
            return None
        if child.is_reusable():
            return child
        child.kill()


def end_with_parent(parent: int) -> None:
    """Ask Linux to kill this process when the thread that started it exits.

    So start such processes only from a thread that outlives their work.

    Args:
        parent: The parent's process id. If the parent is gone already, this process exits immediately.
    """
    if sys.platform == "linux":
        _LIBC.prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)
        if os.getppid() != parent:
            os._exit(1)
