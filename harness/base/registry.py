"""Finding plug-ins by name: systems, workloads, faults, checkers, models, reports and environments are entry points.

A plug-in is one file and one line in its package's metadata:

    [project.entry-points."splitbrain.workloads"]
    bank = "my_package.bank:WORKLOAD"
"""

from __future__ import annotations

import inspect
from dataclasses import is_dataclass
from functools import cache
from typing import TYPE_CHECKING, Any, Final

from splitbrain.harness.base import system_files
from splitbrain.harness.base.errors import MissingDriverError, PlanError, how_to_install, nearest

if TYPE_CHECKING:
    from importlib.metadata import EntryPoint

GROUPS: Final = ("systems", "workloads", "faults", "checkers", "models", "reports", "environments")
DRIVERS: Final = frozenset({"confluent_kafka", "kazoo", "nats", "pymongo", "pymysql", "redis"})
"""The modules that the extra `products` installs."""


def names(group: str) -> list[str]:
    """All names in a group, sorted."""
    return sorted(_entries(group))


def load(group: str, name: str) -> Any:
    """Import and return the plug-in of that name. A system may also be a Python file: see `system_files`.

    Raises:
        PlanError: it is not registered (with the nearest name), its module cannot be imported, or a product does not
            have the version that follows its name.
    """
    if group == "systems" and system_files.is_file(name):
        return system_files.load(name)
    if group == "systems" and "@" in name:
        system, _, version = name.partition("@")
        return _select_version(load(group, system), version)
    entries = _entries(group)
    if name not in entries:
        raise PlanError(f"There is no {_singular(group)} {name!r}.{nearest(name, entries)}")
    try:
        return entries[name].load()
    except Exception as error:  # a plug-in runs code of its own when it is imported
        module = (error.name or "").partition(".")[0] if isinstance(error, ModuleNotFoundError) else ""
        if module in DRIVERS:
            raise MissingDriverError(
                f"The {_singular(group)} {name!r} needs the driver {module}: {how_to_install('products')}."
            ) from error
        where = f"The {_singular(group)} {name!r} ({entries[name].value})"
        raise PlanError(f"{where} cannot be loaded: {type(error).__name__}: {error}.") from error


def summary(plugin: object) -> str:
    """A plug-in in one sentence: its `summary`, else the first paragraph of its docstring; "" where it has neither."""
    text = getattr(plugin, "summary", "")
    if not isinstance(text, str) or not text:  # the class of a checker has a method of that name
        text = (inspect.getdoc(plugin) or "").partition("\n\n")[0]
        kind = plugin if isinstance(plugin, type) else type(plugin)
        if is_dataclass(kind) and text.startswith(f"{kind.__name__}("):  # a generated docstring
            return ""
    return " ".join(text.split())


def _select_version(plugin: Any, version: str) -> Any:
    """Return the product in the version that follows its name, as in "etcd@3.5"."""
    return plugin.at(version)


@cache  # reading the metadata of everything installed takes milliseconds, and a run asks several times
def _entries(group: str) -> dict[str, EntryPoint]:
    from importlib.metadata import entry_points

    assert group in GROUPS, group
    return {entry.name: entry for entry in entry_points(group=f"splitbrain.{group}")}


def _singular(group: str) -> str:
    return group.removesuffix("s")
