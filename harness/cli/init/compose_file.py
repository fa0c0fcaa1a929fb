"""Reads the services of a Compose file, without Docker. It follows `include`, but not `extends`."""

from __future__ import annotations

import os
import re
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

import yaml

from splitbrain.base.errors import UsageError

VARIABLE: Final = re.compile(r"\$\$|\$\{(\w+)(?::?-((?:[^{}]|\{[^{}]*\})*)|:?\?[^}]*)?\}|\$(\w+)")
ONE_OFF: Final = re.compile(r"(?:^|[-_])(?:init|setup|seed|migrat\w+|bootstrap|backup|creator)(?:$|[-_])")
"""Names of services that do one job beside a database, often with its image."""


@dataclass(frozen=True)
class ComposeService:
    """One service that keeps running.

    Attributes:
        image: Without registry, owner and tag: "postgres". "" if it is only built.
        build: What it is built from: the context, the Dockerfile and the stage. "" if it is not built.
        ports: The container's own TCP ports, in the order of the file.
        environment: As written, with `${VARIABLES}`.
        command: Its entrypoint and command, as one line.
        health_check: Its test, as one line.
        dependencies: The names in its `depends_on`.
    """

    name: str
    image: str
    build: str
    ports: tuple[int, ...]
    environment: Mapping[str, str]
    command: str
    health_check: str
    dependencies: tuple[str, ...]


class _Loader(yaml.SafeLoader):  # type: ignore[misc]  # PyYAML has no type hints
    """Keeps values as they are written, and knows Compose's tags. In YAML 1.1, `22:22` is a number in base 60."""

    def construct_override(self, node: Any) -> Any:
        if isinstance(node, yaml.MappingNode):
            return self.construct_mapping(node, deep=True)
        return self.construct_sequence(node, deep=True) if isinstance(node, yaml.SequenceNode) else node.value


for _kind in ("int", "float", "bool", "timestamp", "value"):
    _Loader.add_constructor(f"tag:yaml.org,2002:{_kind}", yaml.SafeLoader.construct_yaml_str)
_Loader.add_constructor("!override", _Loader.construct_override)
_Loader.add_constructor("!reset", lambda _loader, _node: None)


def _read_definitions(file: Path) -> dict[str, Any]:
    """Return the definition of each service, also of those in included files."""
    content = yaml.load(file.read_bytes(), _Loader)  # noqa: S506 (a SafeLoader)
    definitions: dict[str, Any] = {}
    for entry in content.get("include") or ():
        paths = entry if isinstance(entry, str) else entry["path"]
        first = paths if isinstance(paths, str) else paths[0]  # the others override parts of it
        definitions |= _read_definitions(file.parent / first)
    return {**definitions, **(content.get("services", {}) if definitions else content["services"])}


def read_services(file: Path) -> list[ComposeService]:
    """Return the services that `docker compose up` starts, except those that appear to be one-off jobs.

    Raises:
        UsageError: The file cannot be read, or has no services.
    """
    variables = read_variables(file.parent)
    try:
        definitions = _read_definitions(file)
        awaited = {name for definition in definitions.values() for name in _list_awaited(definition)}
        services = [
            _parse_service(name, definition, variables)
            for name, definition in definitions.items()
            if not (definition.get("profiles") or name in awaited or ONE_OFF.search(name))
        ]
    except OSError as error:
        raise UsageError(f"{error.filename or file} cannot be read: {error.strerror}.") from error
    except yaml.YAMLError as error:
        raise UsageError(f"{file} is not valid YAML: {' '.join(str(error).split())}.") from error
    except (AttributeError, LookupError, RecursionError, TypeError, ValueError) as error:
        raise UsageError(f"{file} has no `services` in Compose's form. Try `docker compose config`.") from error
    if not services:
        raise UsageError(f"{file} has no service that keeps running.")
    return services


def read_variables(directory: Path) -> dict[str, str]:
    """Return the variables that Compose fills in: those of `.env`, and those of this process."""
    variables = {}
    if (directory / ".env").is_file():
        for line in (directory / ".env").read_text(encoding="utf-8", errors="replace").splitlines():
            name, _, value = line.partition("=")
            variables[name.strip()] = value.strip().strip("\"'")
    return variables | dict(os.environ)


def interpolate(text: str, variables: Mapping[str, str]) -> str:
    """Fill in variables as Compose does.

    >>> interpolate("${IMAGE:-redis}:$TAG costs $$1", {"TAG": "7"})
    'redis:7 costs $1'
    """

    def find_value(match: re.Match[str]) -> str:
        if match[0] == "$$":
            return "$"
        return variables.get(match[1] or match[3]) or interpolate(match[2] or "", variables)

    return VARIABLE.sub(find_value, text)


def name_variables(text: str, variables: Mapping[str, str]) -> str:
    """Write each variable as $NAME, unless Compose would take its default.

    >>> name_variables("${SECRET:?} ${USER:-app}", {})
    '$SECRET app'
    """

    def find_name(match: re.Match[str]) -> str:
        name = match[1] or match[3]
        if name is None:
            return "$"
        if match[2] is not None and not variables.get(name):
            return name_variables(match[2], variables)
        return f"${name}"

    return VARIABLE.sub(find_name, text)


def _list_awaited(definition: Mapping[str, Any]) -> list[str]:
    """Return the services that must have ended before this one starts."""
    dependencies = definition.get("depends_on")
    if not isinstance(dependencies, dict):
        return []
    return [name for name, how in dependencies.items() if how.get("condition") == "service_completed_successfully"]


def _parse_service(name: str, definition: Mapping[str, Any], variables: Mapping[str, str]) -> ComposeService:
    image = interpolate(definition.get("image") or "", variables)
    environment = definition.get("environment") or {}
    if isinstance(environment, list):  # NAME=VALUE
        environment = dict(entry.partition("=")[::2] for entry in environment)
    written_ports = [*(definition.get("ports") or ()), *(definition.get("expose") or ())]
    ports = [_parse_port(entry, variables) for entry in written_ports]
    return ComposeService(
        name=name,
        image=re.split("[:@]", image.rpartition("/")[2])[0],
        build=_describe_build(definition.get("build")),
        ports=tuple(port for port in ports if port is not None),
        environment={key: str(value) for key, value in environment.items() if value},
        command=f"{_join(definition.get('entrypoint'))} {_join(definition.get('command'))}".strip(),
        health_check=_join((definition.get("healthcheck") or {}).get("test")),
        dependencies=tuple(definition.get("depends_on") or ()),
    )


def _describe_build(build: str | Mapping[str, str] | None) -> str:
    if not build:
        return ""
    fields = {"context": build} if isinstance(build, str) else build
    return f"{fields.get('context', '.')} {fields.get('dockerfile', 'Dockerfile')} {fields.get('target', '')}"


def _parse_port(entry: str | Mapping[str, str], variables: Mapping[str, str]) -> int | None:
    """Return the container's side of "127.0.0.1:8000:80/tcp" or {target: 80}; None for UDP and ranges."""
    text = entry if isinstance(entry, str) else entry["target"]
    port = interpolate(text, variables).rpartition(":")[2].removesuffix("/tcp")
    return int(port) if port.isdecimal() else None


def _join(words: str | list[Any] | None) -> str:
    return " ".join(map(str, words)) if isinstance(words, list) else words or ""
