"""The data types of a history.

A `History` is a `Header` and a sequence of events (`Op`). `Operations` pairs invocations with their completions, in
NumPy columns for the checkers. `splitbrain.formats` reads and writes the files.
"""

from importlib import import_module
from typing import TYPE_CHECKING

from splitbrain.history.header import Header

if TYPE_CHECKING:
    from splitbrain.history.history import History
    from splitbrain.history.operations import Operations
else:

    def __getattr__(name: str) -> object:
        """Import these lazily, so that commands which read no history don't load NumPy."""
        modules = {"History": "history", "Operations": "operations"}
        if name not in modules:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        return getattr(import_module(f"{__name__}.{modules[name]}"), name)


__all__ = ["Header", "History", "Operations"]
