"""Resolves the paths in a plan file against the directory of that file.

The results are relative to the current directory, like paths on the command line. So they can be merged with the fields
of other files, and stored. A path that does not exist beside the plan is left as it is.
"""

from __future__ import annotations

import os
import re
import shlex
from pathlib import Path
from typing import Any, Final
from urllib.parse import quote, unquote

from splitbrain.base import system_files

FILE_OPTIONS: Final = ("compose_file", "machines_file", "ssh_key", "ssh_config", "known_hosts")
FAULT_COMMANDS: Final = ("inject", "heal", "verify", "command", "remove", "add", "members")
ROOT_MARK: Final = "/./"
"""As for rsync, `db/./src/server.py` in `server_files` is copied to `src/server.py`."""
_URL: Final = re.compile(r"[\w+.-]+://")
_TLS_PARAMETER: Final = re.compile(r"([?&](?:(?:ssl|tls)[\w.-]*|cacert|cert|key)=)([^&]+)", re.IGNORECASE)
_REDIRECTION: Final = re.compile(r">\s*[^\s;&|]+")
_WORD: Final = re.compile(r"""[^\s'"=:,;&|<>()]+""")


def resolve_paths(fields: dict[str, Any], directory: Path) -> None:
    """Rewrite the paths and commands in the fields of a plan. Fields of a wrong type are left for validation."""
    if directory.resolve() == Path.cwd():
        return
    if directory.is_relative_to(Path.cwd()):
        directory = directory.relative_to(Path.cwd())  # findings must not depend on where a project is checked out
    if isinstance(fields.get("system"), str):
        fields["system"] = _resolve_system(fields["system"], directory)

    options = _select(fields.get("options"), str)
    commands = _list_local_commands(options, fields.get("on"))
    for name, value in options.items():
        if name in FILE_OPTIONS or name == "server_files":
            separator = ROOT_MARK if name == "server_files" else "/"
            fields["options"][name] = ",".join(_resolve_file(file, directory, separator) for file in value.split(","))
        elif name == "client" and _URL.match(value):
            fields["options"][name] = _resolve_url(value, directory)
        elif name in commands:
            fields["options"][name] = _resolve_command(value, directory)

    for fault in _list_local_faults(fields):
        texts = {name: text for name, text in _select(fault, str).items() if name in FAULT_COMMANDS}
        if _needs_directory(" ".join(texts.values()), directory):  # they may share a file that `inject` creates
            fault.update({name: _run_in(directory, text) for name, text in texts.items() if text})


def _select(table: object, kind: type) -> dict[str, Any]:
    """Return the entries of a table whose values have this type."""
    return {name: value for name, value in table.items() if isinstance(value, kind)} if isinstance(table, dict) else {}


def _list_local_faults(fields: dict[str, Any]) -> list[dict[str, Any]]:
    """Return the tables whose fault commands run on this machine. Only those of custom faults do so by default."""
    custom = [table for table in _select(fields.get("custom_faults"), dict).values() if table.get("on") != "node"]
    return custom + [table for table in _select(fields, dict).values() if table.get("on") == "host"]


def _list_local_commands(options: dict[str, str], environment: object) -> list[str]:
    """Name the options whose commands would run in the current directory."""
    names = ["client"]
    if not options.get("image") or options.get("commands_on") == "host":
        names += ["init_command", "ready_command", "leader_command"]
    if not options.get("image") and not options.get("server_files") and environment != "ssh":
        names += ["server", "upgrade_server"]
    return names


def _is_in(directory: Path, name: str) -> bool:
    return bool(name) and not name.startswith("/") and os.path.lexists(directory / name)


def _resolve_file(name: str, directory: Path, separator: str = "/") -> str:
    return f"{directory}{separator}{name}" if _is_in(directory, name) else name


def _resolve_system(system: str, directory: Path) -> str:
    """Resolve a Python file, or the directory of a build as in "etcd@./bin"."""
    if system_files.is_file(system):
        return _resolve_file(system, directory.absolute())
    product, _, version = system.partition("@")
    is_build = "/" in version or version in (".", "..")
    return f"{product}@{_resolve_file(version, directory.absolute())}" if is_build else system


def _resolve_url(url: str, directory: Path) -> str:
    def resolve(match: re.Match[str]) -> str:
        parameter, value = match.groups()
        is_file = _is_in(directory, unquote(value)) and ("/" in value or (directory / unquote(value)).is_file())
        return f"{parameter}{quote(str(directory))}/{value}" if is_file else match[0]

    return _TLS_PARAMETER.sub(resolve, url)


def _resolve_command(command: str, directory: Path) -> str:
    return _run_in(directory, command) if _needs_directory(command, directory) else command


def _needs_directory(command: str, directory: Path) -> bool:
    """Whether a command names a file beside the plan, and none that only the current directory has."""
    words = {word for word in _WORD.findall(_REDIRECTION.sub("", command)) if word.strip("./")}
    paths = {word for word in words if "/" in word or "." in word or f"cd {word}" in command or f"-m {word}" in command}
    # Any other word, such as `docker`, may match a directory by chance.
    beside_plan = {
        word for word in words if _is_in(directory, word) and (word in paths or (directory / word).is_file())
    }
    return bool(beside_plan) and not any(_is_in(Path(), path) for path in paths - beside_plan)


def _run_in(directory: Path, command: str) -> str:
    """Use `;` because `&&` would not cover `a & b`, and `./` so that the shell does not search CDPATH."""
    path = str(directory) if directory.is_absolute() else f"./{directory}"
    return f"cd {shlex.quote(path)}; {command}"
