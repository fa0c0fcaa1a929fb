"""A fresh Python interpreter that serves this process over a connection, and can be killed at any time.

    child = ChildProcess("my_package.worker:serve", "an argument")      # there: serve(connection, "an argument")
    child.connection.send(task)
    ...
    child.kill()

The child is not forked, because a fork of a process with threads can deadlock. It is not started by `multiprocessing`
either, which forbids children of daemon processes, such as Dask's workers.
"""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from collections.abc import Mapping
from contextlib import suppress
from multiprocessing.connection import Pipe
from typing import IO, Final

PROGRAM: Final = """
import sys
entry, descriptor, parent, argument, *sys.path[:] = sys.argv[1:]
from multiprocessing.connection import Connection
from pkgutil import resolve_name
from splitbrain.base.workers import end_with_parent
end_with_parent(int(parent))
resolve_name(entry)(Connection(int(descriptor)), argument)
"""
"""The child's main program. Its last arguments are the parent's `sys.path`."""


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

    def is_alive(self) -> bool:
        """Whether an idle child still runs. It sends nothing, so a readable connection means that it has closed."""
        return not self.connection.poll()

    def kill(self) -> None:
        """Kill the child and its process group, and close the connection. Idempotent."""
        if self.process.returncode is None:  # after `wait`, the id may belong to another process
            with suppress(ProcessLookupError, PermissionError):
                os.killpg(self.process.pid, signal.SIGKILL)
            self.process.wait()
        self.connection.close()
