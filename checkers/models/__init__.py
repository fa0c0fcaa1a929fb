"""Finds models by name, and exports the API for writing models.

A model is one declaration (see `declaration`), and is registered as an entry point:

    [project.entry-points."splitbrain.models"]
    bounded-queue = "my_package.models:BOUNDED_QUEUE"
"""

from __future__ import annotations

from functools import cache
from importlib import import_module
from typing import Final

from splitbrain.base import registry
from splitbrain.base.errors import PlanError
from splitbrain.checkers.core.calls import Call
from splitbrain.checkers.core.json_values import frozen
from splitbrain.checkers.core.wording import format_value
from splitbrain.checkers.models.decision import Decision, build_anomaly_from_calls
from splitbrain.checkers.models.declaration import IMPOSSIBLE, UNKNOWN, Model, as_successful

__all__ = [
    "IMPOSSIBLE",
    "UNKNOWN",
    "Call",
    "Decision",
    "Model",
    "as_successful",
    "build_anomaly_from_calls",
    "format_value",
    "frozen",
    "is_built_in",
    "is_model",
    "model",
]

_BUILT_IN_MODULES: Final = ("registers", "transactions", "collections", "locks", "delivery")
"""These are tried first, one by one, because scanning entry points takes as long as checking a small history."""


def is_model(name: str) -> bool:
    """Whether a model with this name exists."""
    return _find_built_in(name) is not None or name in registry.names("models")


def is_built_in(wanted: Model | str) -> bool:
    """Whether a model, or the model with this name, comes with splitbrain."""
    if isinstance(wanted, str):
        return _find_built_in(wanted) is not None
    return _find_built_in(wanted.name) is wanted


def model(name: str) -> Model:
    """Look up a model by its name or a synonym.

    Raises:
        PlanError: There is no such model (the message suggests the closest name), or it cannot be loaded.
    """
    declared = _find_built_in(name) or registry.load("models", name)
    if not isinstance(declared, Model):
        raise PlanError(f"The object registered as the model {name!r} is not a Model.")
    return declared


@cache
def _find_built_in(name: str) -> Model | None:
    for module in _BUILT_IN_MODULES:
        for member in vars(import_module(f"{__name__}.{module}")).values():
            if isinstance(member, Model) and name in (member.name, *member.synonyms):
                return member
    return None
