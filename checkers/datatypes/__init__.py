"""Checks data types, such as queues, sets and locks, without a search.

`checkers.models` specifies each data type. The search in `checkers.linearizability` can check any model, but
may take exponential time. The modules here are fast rules and checkers for one type each. They use an object's results
(the number of an increment, a fencing token, the elements of a list) to order the operations directly, and then check
that real time agrees with that order.
"""

from typing import TYPE_CHECKING

from splitbrain.base.lazy_imports import build_lazy_getattr

if TYPE_CHECKING:
    from splitbrain.checkers.datatypes.counter import LinearizableCounter
    from splitbrain.checkers.datatypes.fenced_lock import FencedLock
    from splitbrain.checkers.datatypes.grow_only import AppendOnly, SetFull
    from splitbrain.checkers.datatypes.total_queue import AtLeastOnce, ExactlyOnce
else:
    __getattr__ = build_lazy_getattr(
        __name__,
        {
            "LinearizableCounter": "counter",
            "AppendOnly": "grow_only",
            "SetFull": "grow_only",
            "FencedLock": "fenced_lock",
            "AtLeastOnce": "total_queue",
            "ExactlyOnce": "total_queue",
        },
    )

__all__ = ["AppendOnly", "AtLeastOnce", "ExactlyOnce", "FencedLock", "LinearizableCounter", "SetFull"]
