"""Finds plugins by name. Each of the `GROUPS`, such as systems, workloads and faults, is a group of entry points.

A plugin is a file that the user names (see `plugin_files`), or one line in the metadata of an installed package:

    [project.entry-points."splitbrain.workloads"]
    bank = "my_package.bank:WORKLOAD"
"""

from __future__ import annotations

import inspect
import traceback
from dataclasses import is_dataclass
from functools import cache
from typing import TYPE_CHECKING, Any, Final

from splitbrain.base import plugin_files, system_files
from splitbrain.base.errors import PlanError, PluginImportError, describe_installation, suggest_name

if TYPE_CHECKING:
    from importlib.metadata import EntryPoint

GROUPS: Final = ("systems", "workloads", "faults", "checkers", "models", "reports", "environments", "clients")
DRIVERS: Final = {
    "confluent_kafka": "confluent-kafka",
    "kazoo": "kazoo",
    "nats": "nats-py",
    "psycopg": "psycopg[binary]",
    "pymongo": "pymongo",
    "pymysql": "pymysql",
    "redis": "redis",
}
"""For each module that a product needs: its package on PyPI."""

_declared: dict[tuple[str, str], Any] = {}
"""The plugins that plans have declared, by group and name."""


def declare(group: str, name: str, plugin: object) -> None:
    """Let `load` find something that a plan declares. `names` omits it, since other plans do not have it."""
    _declared[group, name] = plugin


def has(group: str, name: str) -> bool:
    """Whether `load` knows this name."""
    return (group, name) in _declared or name in names(group)


def names(group: str) -> list[str]:
    """Return all names in a group, sorted."""
    return sorted([*_entries(group), *_read_files(group)])


def load(group: str, name: str) -> Any:
    """Import and return the plugin of that name. A system may also be a Python file: see `system_files`.

    Raises:
        PlanError: It is not registered, its module cannot be imported, or a product does not have the version that
            follows its name, as in "etcd@3.5".
    """
    if group == "systems" and system_files.is_file(name):
        return system_files.load(name)
    if group == "systems" and "@" in name:
        system, _, version = name.partition("@")
        return load(group, system).at(version)

    from_files = _read_files(group)
    if name in from_files:
        return from_files[name]

    entries = _entries(group)
    noun = group.removesuffix("s")
    if name not in entries and (group, name) in _declared:
        return _declared[group, name]
    if name not in entries:
        raise PlanError(f"There is no {noun} {name!r}.{advise_on_name(group, name)}")
    entry = entries[name]
    try:
        return entry.load()
    except (Exception, SystemExit) as error:  # a plugin runs arbitrary code when it is imported
        raise PluginImportError(f"The {noun} {name!r} {_describe_import_error(entry, error)}.") from error


def _describe_import_error(entry: EntryPoint, error: BaseException) -> str:
    if isinstance(error, ModuleNotFoundError) and error.name in DRIVERS:
        return f"needs the driver {error.name}: {describe_installation(DRIVERS[error.name])}"
    reason = f"{type(error).__name__}: {error}"
    if driver := _find_raising_driver(error):
        return f"needs the driver {driver}, which is installed but broken: {reason}"
    return f"({entry.value}) cannot be loaded: {reason}"


def _find_raising_driver(error: BaseException) -> str:
    """Return the driver whose own code has raised an error; "" if none has."""
    for frame, _ in traceback.walk_tb(error.__traceback__):
        package = str(frame.f_globals.get("__name__")).partition(".")[0]
        if package in DRIVERS:
            return package
    return ""


def advise_on_name(group: str, name: str) -> str:
    """Return advice to append to an error about a name that is not in a group."""
    return f"{suggest_name(name, names(group))} For a custom one, add --plugin FILE."


def check_files() -> None:
    """Load the user's plugin files, so that an error in one is reported before anything starts.

    Raises:
        PlanError: A file cannot be loaded, adds nothing, or uses a name that is taken.
    """
    for file in plugin_files.list_files():
        if not any(plugin_files.read_group(file, group) for group in GROUPS):
            tables = ", ".join(group.upper() for group in GROUPS)
            raise PlanError(f"{file} adds nothing. A plugin file defines at least one of the dicts {tables}.")
    for group in GROUPS:
        _read_files(group)


def summary(plugin: object) -> str:
    """Return a plugin's `summary`, else the first paragraph of its docstring, on one line; "" if it has neither."""
    text = getattr(plugin, "summary", "")
    if not isinstance(text, str) or not text:
        docstring = inspect.getdoc(plugin) or ""
        text, _, _ = docstring.partition("\n\n")
        plugin_class = plugin if isinstance(plugin, type) else type(plugin)
        if is_dataclass(plugin_class) and text.startswith(f"{plugin_class.__name__}("):  # a generated docstring
            return ""
    return " ".join(text.split())


def _read_files(group: str) -> dict[str, Any]:
    """Return what the user's plugin files add to a group, by name."""
    plugins: dict[str, Any] = {}
    for file in plugin_files.list_files():
        for name, plugin in plugin_files.read_group(file, group).items():
            if name in plugins or name in _entries(group):
                raise PlanError(f"{file}: there is a {group.removesuffix('s')} {name!r} already. Choose another name.")
            plugins[name] = plugin
    return plugins


@cache  # reading the metadata of everything installed takes milliseconds, and a run needs it several times
def _entries(group: str) -> dict[str, EntryPoint]:
    from importlib.metadata import entry_points

    assert group in GROUPS, group
    return {entry.name: entry for entry in entry_points(group=f"splitbrain.{group}")}
