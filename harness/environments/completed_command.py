"""The result of a command on a node. It is apart from `ssh_connection.py`, because paramiko is slow to import."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

OUTPUT_BYTES_MAX: Final = 4 << 20


@dataclass(frozen=True)
class CompletedCommand:
    """A finished command: its exit status, stdout and stderr."""

    status: int
    output: str
    errors: str


def shorten(command: str, max_length: int = 120) -> str:
    """Truncate a command for an error message; a server's command line can fill a screen."""
    if len(command) <= max_length:
        return command
    return command[: max_length - 1] + "…"
