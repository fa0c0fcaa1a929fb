"""Makes runs for a thread of a Dask worker, in a process beside it.

A run is limited by a signal, which only the main thread of a process receives, but a Dask worker gives its tasks to
other threads. So each of these threads starts a process, which is kept for the next tasks and ends with the worker.
(`multiprocessing` cannot start it: Dask's own processes are daemons, which may have no children.)
"""

from __future__ import annotations

import os
import subprocess
import sys
import tempfile
import threading
from contextlib import suppress
from multiprocessing.connection import Connection, Pipe
from typing import Final

import msgspec

from splitbrain.harness.base.errors import InfrastructureError
from splitbrain.harness.campaigns.explore.trial import Task, explore_some
from splitbrain.harness.randomness import set_order

PROGRAM: Final = "import sys; from splitbrain.harness.campaigns.dask_worker import serve; serve(int(sys.argv[1]))"
_thread = threading.local()


class Child:
    """A process that makes runs."""

    def __init__(self) -> None:
        self._log = tempfile.TemporaryFile()  # noqa: SIM115 - it lives as long as the process
        self._connection, other = Pipe()
        self._process = subprocess.Popen(  # noqa: S603 - a constant program
            [sys.executable, "-c", PROGRAM, str(other.fileno())],
            stdout=self._log,
            stderr=self._log,
            pass_fds=[other.fileno()],
            env={**os.environ, set_order.VARIABLE: "0"},  # the same hash seed as the command line uses
        )
        other.close()

    def ask(self, data: bytes) -> bytes:
        """Send a request and wait for its answer.

        Raises:
            InfrastructureError: The process ended; with the last line that it printed.
        """
        with suppress(OSError):  # the log says why it ended
            self._connection.send_bytes(data)
        try:
            return self._connection.recv_bytes()
        except (EOFError, OSError):
            self._process.wait()
            self._log.seek(0)
            lines = self._log.read().decode(errors="replace").strip().splitlines()
            reason = lines[-1] if lines else f"its process ended with {self._process.returncode}"
            raise InfrastructureError(f"A worker's run failed: {reason}") from None

    def close(self) -> None:
        """Close the connection and wait for the process to exit."""
        self._connection.close()
        self._log.close()
        self._process.wait()


def explore_encoded(data: bytes) -> bytes:
    """`explore_some` on bytes, since Dask doesn't know our types.

    Raises:
        InfrastructureError: The process that makes the runs ended; the next call starts another one.
    """
    child: Child | None = getattr(_thread, "child", None)
    if child is None:
        child = _thread.child = Child()
    try:
        return child.ask(data)
    except InfrastructureError:
        _thread.child = None
        child.close()
        raise


def serve(descriptor: int) -> None:
    """Answer tasks with findings, until the other end is closed."""
    with Connection(descriptor) as connection, suppress(EOFError):
        while True:
            tasks = msgspec.msgpack.decode(connection.recv_bytes(), type=list[Task])
            connection.send_bytes(msgspec.msgpack.encode(explore_some(tasks)))
