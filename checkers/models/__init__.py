"""Finds models by name, and exports what the author of a model needs.

A plug-in registers its model as an entry point:

    [project.entry-points."splitbrain.models"]
    bounded-queue = "my_package.models:BOUNDED_QUEUE"
"""

from __future__ import annotations

from functools import cache
from importlib import import_module
from typing import TYPE_CHECKING, Final

from splitbrain.checkers.core.calls import Call
from splitbrain.checkers.core.json_values import frozen
from splitbrain.checkers.core.wording import format_value
from splitbrain.checkers.models.declaration import IMPOSSIBLE, UNKNOWN, Model, observation
from splitbrain.harness.base.errors import PlanError, suggest_name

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

_BUILT_IN_MODULES: Final = ("splitbrain.checkers.models.registers", "splitbrain.checkers.models.collections")
"""These are imported directly, because scanning entry points takes as long as judging a small history."""


def model_names() -> list[str]:
    """The names of all models, sorted."""
    return sorted(_find_entry_points())


def is_model(name: str) -> bool:
    """Whether a model with this name exists."""
    return name in _load_built_in_models() or name in _find_entry_points()


def is_built_in(wanted: Model | str) -> bool:
    """Whether a model, or the model with this name, comes with splitbrain."""
    if isinstance(wanted, str):
        return wanted in _load_built_in_models()
    return _load_built_in_models().get(wanted.name) is wanted


def model(name: str) -> Model:
    """Look up a model by name.

    Raises:
        PlanError: There is no such model (the message names the nearest one), or it cannot be loaded.
    """
    return _load_built_in_models().get(name) or _load_plug_in(name)


@cache
def _load_built_in_models() -> dict[str, Model]:
    models = {}
    for module in _BUILT_IN_MODULES:
        for member in vars(import_module(module)).values():
            if isinstance(member, Model):
                models[member.name] = member
    return models


def _load_plug_in(name: str) -> Model:
    entry = _find_entry_points().get(name)
    if entry is None:
        raise PlanError(f"There is no model {name!r}.{suggest_name(name, model_names())}")
    try:
        loaded = entry.load()
    except (ImportError, AttributeError) as error:
        raise PlanError(f"The model {name!r} ({entry.value}) cannot be loaded: {error}.") from error
    if not isinstance(loaded, Model):
        raise PlanError(f"The model {name!r} ({entry.value}) is not a Model.")
    return loaded


@cache
def _find_entry_points() -> dict[str, EntryPoint]:
    from importlib.metadata import entry_points

    return {entry.name: entry for entry in entry_points(group="splitbrain.models")}
