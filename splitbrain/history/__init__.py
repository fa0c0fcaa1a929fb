"""Writes and reads histories. The history file is the only link between a run and its checkers.

`recorder` writes `history.jsonl` during the run. `reader` reads it, and the files of other tools. `operations` pairs
invocations with completions in NumPy columns for the checkers, and `faults` finds out when faults were active.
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
