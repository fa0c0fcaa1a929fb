"""Finds models by name, including those of plug-ins.

[project.entry-points."splitbrain.models"]
bounded-queue = "my_package.models:BOUNDED_QUEUE"
"""

from __future__ import annotations

from functools import cache
from importlib import import_module
from typing import TYPE_CHECKING, Final

from splitbrain.checkers.datatypes.calls import Call
from splitbrain.checkers.datatypes.model import IMPOSSIBLE, UNKNOWN, Model, observation
from splitbrain.checkers.json_values import frozen
from splitbrain.checkers.wording import format_value
from splitbrain.harness.base.errors import PlanError, nearest

if TYPE_CHECKING:
    from importlib.metadata import EntryPoint

__all__ = [
    "IMPOSSIBLE",
    "UNKNOWN",
    "Call",
    "Model",
    "format_value",
    "frozen",
    "is_built_in",
    "is_model",
    "model",
    "model_names",
    "observation",
]

_OURS: Final = ("splitbrain.checkers.datatypes.registers", "splitbrain.checkers.datatypes.collections")
"""The modules with built-in models. Scanning entry points would take as long as judging a small history."""


def model_names() -> list[str]:
    """The names of all models, sorted."""
    return sorted(_entries())


def is_model(name: str) -> bool:
    """Whether a model with this name exists."""
    return name in _own_models() or name in _entries()


def is_built_in(wanted: Model | str) -> bool:
    """Whether a model, or the model with this name, comes with splitbrain."""
    if isinstance(wanted, str):
        return wanted in _own_models()
    return _own_models().get(wanted.name) is wanted


def model(name: str) -> Model:
    """Look up a model by name.

    Raises:
        PlanError: There is no such model (the message names the nearest one), or it cannot be loaded.
    """
    return _own_models().get(name) or _registered(name)


@cache
def _own_models() -> dict[str, Model]:
    members = [member for module in _OURS for member in vars(import_module(module)).values()]
    return {member.name: member for member in members if isinstance(member, Model)}


def _registered(name: str) -> Model:
    entry = _entries().get(name)
    if entry is None:
        raise PlanError(f"There is no model {name!r}.{nearest(name, model_names())}")
    try:
        loaded = entry.load()
    except (ImportError, AttributeError) as error:
        raise PlanError(f"The model {name!r} ({entry.value}) cannot be loaded: {error}.") from error
    if not isinstance(loaded, Model):
        raise PlanError(f"The model {name!r} ({entry.value}) is not a Model.")
    return loaded


@cache
def _entries() -> dict[str, EntryPoint]:
    from importlib.metadata import entry_points

    return {entry.name: entry for entry in entry_points(group="splitbrain.models")}
