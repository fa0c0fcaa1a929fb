"""Runs a shell command that the user wrote, and that may leave a background process, such as a server that it restarts.

    with ShellCommand("kubectl apply -f chaos.yaml") as command:
        status = command.process.wait(30.0)

The command has its own session, so Ctrl-C does not reach it. Its output goes to an anonymous temporary file, because a
pipe would stay open as long as any program that it has started.
"""

from __future__ import annotations

import os
import signal
import subprocess
import tempfile
from contextlib import suppress
from typing import Final, Self

from splitbrain.base import commands, redaction
from splitbrain.base.errors import InfrastructureError

QUOTE_MAX: Final = 200
"""How many characters of the output a message quotes."""
TAIL_BYTES: Final = 64 * 1024
CANNOT_RUN_STATUSES: Final = (126, 127)
"""The exit statuses of a shell that cannot find or execute a program."""
KILL_SESSION: Final = """
session=$1
kill -s KILL -- "-$session"
for file in /proc/[0-9]*/stat; do
    read -r line <"$file" || continue
    set -- ${line##*) }
    [ "$4" != "$session" ] || kill -s KILL -- "-$3"
done
"""
"""A script that kills every process group of the session $1. Some programs, such as `timeout`, start a new group."""


class ShellCommand:
    """A command that runs during a `with` block. If it has not ended by then, its session is killed.

    Args:
        directory: Its working directory; None for that of this process.

    Raises:
        InfrastructureError: On entry, if no shell can be started there.
    """

    def __init__(self, text: str, directory: str | None = None) -> None:
        self._text = text
        self._directory = directory

    def __enter__(self) -> Self:
        self._output = tempfile.TemporaryFile()
        try:
            self.process = subprocess.Popen(  # noqa: S603 - the command is the user's own
                ["/bin/sh", "-c", self._text],
                stdin=subprocess.DEVNULL,
                stdout=self._output,
                stderr=subprocess.STDOUT,
                cwd=self._directory,
                start_new_session=True,
            )
        except OSError as error:
            self._output.close()
            raise InfrastructureError(f"A command cannot be started: {error.filename}: {error.strerror}.") from error
        return self

    def __exit__(self, *_error: object) -> None:
        if self.process.poll() is None:
            with suppress(ProcessLookupError):
                os.killpg(self.process.pid, signal.SIGKILL)
            with suppress(InfrastructureError):
                commands.run(["/bin/sh", "-c", KILL_SESSION, "kill", str(self.process.pid)])
            self.process.wait()
        self._output.close()

    def read_output(self) -> str:
        """Return the end of what it has printed."""
        size = os.fstat(self._output.fileno()).st_size
        return os.pread(self._output.fileno(), TAIL_BYTES, max(0, size - TAIL_BYTES)).decode(errors="replace")


def describe_ending(status: int | None, output: str) -> str:
    """Describe how a command ended, as in "exited with status 1: no such pod". Passwords are masked."""
    ending = "did not end in time" if status is None else f"exited with status {status}"
    last_line = redaction.redact(redaction.redact_command(output.strip().rpartition("\n")[2]))
    return f"{ending}: {last_line[-QUOTE_MAX:]}" if last_line else ending
