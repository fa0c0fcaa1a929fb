"""Data types: what each object does, and the checkers and fast rules for it.

The checkers use what an object returns (the number of an increment, a fencing token, the elements of a list) to order
most operations without a search. Then real time must agree with that order: see `ranks`.
"""

from typing import TYPE_CHECKING

from splitbrain.checkers.lazy_imports import names_on_demand

if TYPE_CHECKING:
    from splitbrain.checkers.datatypes.counter import LinearizableCounter
    from splitbrain.checkers.datatypes.fenced_lock import FencedLock
    from splitbrain.checkers.datatypes.grow_only import AppendOnly, SetFull
    from splitbrain.checkers.datatypes.total_queue import TotalQueue
else:
    __getattr__ = names_on_demand(
        __name__,
        {
            "LinearizableCounter": "counter",
            "AppendOnly": "grow_only",
            "SetFull": "grow_only",
            "FencedLock": "fenced_lock",
            "TotalQueue": "total_queue",
        },
    )

__all__ = ["AppendOnly", "FencedLock", "LinearizableCounter", "SetFull", "TotalQueue"]
