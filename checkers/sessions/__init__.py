"""Session guarantees, causal and sequential consistency.

The session guarantees, PRAM and causal consistency:

    definition                 what the guarantees mean
    checker                    the checkers and their verdicts
    models                     what the operations of each model read and write
    trace, elements, counters  which writes each read reflects; `updates` stores them compactly
    decision                   the order in which the methods below are tried
    likely_order               the fast path, which decides most histories
    exact, arrange             the exact decision: what each read has to see, and an order of writes that allows it
    bounds                     stale reads of repeated values
    attribution, choices       the search for the writes that reads of repeated values reflect
    obligations                the reads that tested each guarantee
    paths, explain, kinds      messages and certificates of violations

Sequential consistency:

    sequential                 the checker, and the search for one order of all operations
    accesses                   the value that each operation reads and writes
    guesses, saturation        heuristics and inference before the search
"""

from typing import TYPE_CHECKING

from splitbrain.base.lazy_imports import build_lazy_getattr

if TYPE_CHECKING:
    from splitbrain.checkers.sessions.checker import (
        Causal,
        CausalConvergent,
        MonotonicReads,
        MonotonicWrites,
        Pram,
        ReadYourWrites,
        Sessions,
        WritesFollowReads,
    )
    from splitbrain.checkers.sessions.definition import Definition
    from splitbrain.checkers.sessions.sequential import Sequential
else:
    __getattr__ = build_lazy_getattr(
        __name__,
        {
            "Causal": "checker",
            "CausalConvergent": "checker",
            "Definition": "definition",
            "MonotonicReads": "checker",
            "MonotonicWrites": "checker",
            "Pram": "checker",
            "ReadYourWrites": "checker",
            "Sequential": "sequential",
            "Sessions": "checker",
            "WritesFollowReads": "checker",
        },
    )

__all__ = [
    "Causal",
    "CausalConvergent",
    "Definition",
    "MonotonicReads",
    "MonotonicWrites",
    "Pram",
    "ReadYourWrites",
    "Sequential",
    "Sessions",
    "WritesFollowReads",
]
