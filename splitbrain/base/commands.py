"""Runs programs on the local machine, such as `ip`, `iptables-restore` and `losetup`.

Arguments are lists, never shell text. Every command has a timeout, and errors quote the command and its output.
"""

from __future__ import annotations

import shutil
import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

from splitbrain.base.errors import InfrastructureError

TIMEOUT_S: Final = 10.0
OUTPUT_MAX: Final = 400
"""How many characters of a failed command's output the error message quotes."""
SEARCH_PATH: Final = "/usr/sbin:/usr/bin:/sbin:/bin"
"""The directories of system programs, which are often missing from a user's PATH."""


def find_program(program: str) -> str | None:
    """Return the path of a program, or None if it is not installed."""
    return shutil.which(program) or shutil.which(program, path=SEARCH_PATH)


def run(
    arguments: Sequence[str],
    *,
    stdin: bytes = b"",
    timeout_s: float = TIMEOUT_S,
    environment: Mapping[str, str] | None = None,
    directory: Path | None = None,
) -> subprocess.CompletedProcess[bytes]:
    """Run a command to completion, without checking its exit status.

    Args:
        environment: Its environment variables; None inherits them from this process.
        directory: Its working directory; None inherits it from this process.

    Raises:
        InfrastructureError: There is no such program, or it timed out.
    """
    program = find_program(arguments[0])
    if program is None:
        raise InfrastructureError(f"the program {arguments[0]} is not installed on this machine; install it.")
    try:
        return subprocess.run(  # noqa: S603 - a list of arguments, not shell text
            [program, *arguments[1:]],
            input=stdin,
            capture_output=True,
            timeout=timeout_s,
            env=environment,
            cwd=directory,
            check=False,
        )
    except subprocess.TimeoutExpired as error:
        raise InfrastructureError(f"`{' '.join(arguments)}` timed out after {timeout_s:g} s.") from error
    except OSError as error:
        raise InfrastructureError(f"the program {arguments[0]} cannot be started: {error.strerror}.") from error


def check(
    arguments: Sequence[str],
    *,
    stdin: bytes = b"",
    timeout_s: float = TIMEOUT_S,
    environment: Mapping[str, str] | None = None,
    directory: Path | None = None,
) -> str:
    """Run a command that must succeed, and return its output. It takes the same arguments as `run`.

    Raises:
        InfrastructureError: As for `run`, or the exit status is not 0. The message quotes the end of the output.
    """
    result = run(arguments, stdin=stdin, timeout_s=timeout_s, environment=environment, directory=directory)
    if result.returncode == 0:
        return result.stdout.decode(errors="replace")
    message = f"`{' '.join(arguments)}` exited with status {result.returncode}"
    output = (result.stderr or result.stdout).decode(errors="replace")
    output_in_one_line = " ".join(output.split())
    if output_in_one_line:
        message += f": {output_in_one_line[-OUTPUT_MAX:]}"
    raise InfrastructureError(f"{message}.")


def start_watchdog(script: str, *arguments: str) -> subprocess.Popen[bytes]:
    """Start a shell that runs a constant script when this process dies, even by SIGKILL.

    The shell waits for the end of its stdin. `cancel_watchdog` sends a line instead, and the script does not run.
    """
    words = ["sh", "-c", f"read -r line && exit; {script}", "watchdog", *arguments]
    return subprocess.Popen(  # noqa: S603 - the script is a constant
        words, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, start_new_session=True
    )


def cancel_watchdog(watchdog: subprocess.Popen[bytes]) -> None:
    """Stop a watchdog without running its script."""
    watchdog.communicate(b"\n")
