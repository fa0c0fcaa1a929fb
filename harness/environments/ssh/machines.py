"""Which machines a cluster runs on, from the command line or a file.

    >>> parse_machine("admin@db1.example:2222")
    SshMachine(host='db1.example', port=2222, user='admin')

A file has one machine per line; empty lines and `#` comments are ignored. IPv6 addresses are written in brackets.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from splitbrain.base.errors import UsageError

_MACHINE: Final = re.compile(
    r"(?:(?P<user>[^@\s/:]+)@)?"
    r"(?:\[(?P<ipv6>[0-9A-Fa-f:.]+)\]|(?P<host>[A-Za-z0-9._-]+))"
    r"(?::(?P<port>\d{1,5}))?"
)
PORT_MAX: Final = 65535


@dataclass(frozen=True)
class SshMachine:
    """A machine as the user gave it. Port 0 and user "" defer to ~/.ssh/config, then to 22 and the local user."""

    host: str
    port: int = 0
    user: str = ""


def parse_machine(text: str) -> SshMachine:
    """Parse `[USER@]HOST[:PORT]`; raises UsageError for anything else."""
    match = _MACHINE.fullmatch(text)
    if match is not None:
        host = match["ipv6"] or match["host"]
        port = int(match["port"] or 0)
        if port <= PORT_MAX and not host.startswith("-"):  # a command would take such a host for an option
            return SshMachine(host=host, port=port, user=match["user"] or "")
    raise UsageError(f"{text!r} is not a valid machine; use [USER@]HOST[:PORT].")


def key_by_name(machines: Sequence[SshMachine]) -> dict[str, SshMachine]:
    """Key the machines by "host", or by "host:port" if a port was given."""
    by_name = {}
    for machine in machines:
        name = f"{machine.host}:{machine.port}" if machine.port else machine.host
        by_name[name] = machine
    return by_name


def read_machines(path: Path) -> tuple[SshMachine, ...]:
    """Read a list of machines; raises UsageError if the file is unreadable, empty or has an invalid line."""
    try:
        lines = path.read_text(encoding="utf-8").splitlines()
    except (OSError, UnicodeDecodeError) as error:
        raise UsageError(f"{path}: the list of machines cannot be read: {error}.") from error
    machines = []
    for number, line in enumerate(lines, 1):
        if text := line.partition("#")[0].strip():
            try:
                machines.append(parse_machine(text))
            except UsageError as error:
                raise UsageError(f"{path}, line {number}: {error}") from error
    if not machines:
        raise UsageError(f"{path}: there is no machine in it; list one [USER@]HOST[:PORT] per line.")
    return tuple(machines)
