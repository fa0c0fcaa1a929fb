"""Lets a package import a name only when it is used, so that one checker does not load all the others.

    if TYPE_CHECKING:
        from splitbrain.checkers.sessions.sequential import Sequential
    else:
        __getattr__ = build_lazy_getattr(__name__, {"Sequential": "sequential"})

Then `from splitbrain.checkers.sessions import Sequential` loads only the modules that this checker needs. This
matters because a command that checks a small file spends most of its time on imports.

Limitations: a failing import raises where the name is first used.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Mapping
from importlib import import_module
from typing import Any


def build_lazy_getattr(package: str, submodule_of: Mapping[str, str]) -> Callable[[str], Any]:
    """Build a `__getattr__` for a package (PEP 562). `submodule_of` maps each name to the submodule that defines it."""

    def import_name(name: str) -> Any:
        if name not in submodule_of:
            raise AttributeError(f"module {package!r} has no attribute {name!r}")
        value = getattr(import_module(f"{package}.{submodule_of[name]}"), name)
        setattr(sys.modules[package], name, value)
        return value

    return import_name
