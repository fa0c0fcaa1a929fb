"""The data types of a history.

A `History` is a `Header` and a sequence of events (`Op`). `Operations` pairs invocations with their completions, in
NumPy columns for the checkers. `splitbrain.formats` reads and writes the files.
"""

from typing import TYPE_CHECKING

from splitbrain.base.lazy_imports import build_lazy_getattr
from splitbrain.history.header import Header

if TYPE_CHECKING:
    from splitbrain.history.history import History
    from splitbrain.history.operations import Operations
else:
    # Commands that read no history must not load NumPy.
    __getattr__ = build_lazy_getattr(__name__, {"History": "history", "Operations": "operations"})

__all__ = ["Header", "History", "Operations"]
