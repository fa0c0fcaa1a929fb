"""Checks read-your-writes, monotonic reads and the other session guarantees, and causal and sequential consistency.

A session is the sequence of operations of one client. A guarantee holds if the writes have an order in which:

    read-your-writes   each read returns its session's last acknowledged write of the key, or a later write
    monotonic reads    each read returns the write that its session last read from the key, or a later write

By default, that order respects real time. `definition` also states monotonic writes and writes-follow-reads.

Source: Terry et al., "Session Guarantees for Weakly Consistent Replicated Data", PDIS 1994.
Brute-force oracles: `tests/support/oracle/guarantees.py` for registers, and `session_models.py` for all models.

A session writes 1, and then reads the initial value:

    >>> from splitbrain import Budget, Header, History, Op
    >>> from splitbrain.checkers.sessions import MonotonicReads, ReadYourWrites
    >>> write = [Op(0, process=0, f="write", value=1), Op(1, process=0, type="ok", f="write", value=1)]
    >>> read = [Op(2, process=0, f="read"), Op(3, process=0, type="ok", f="read", value=None)]
    >>> ReadYourWrites().check(History(Header(), write + read), Budget(seconds=10)).answer
    'invalid'

After the same write, another session reads 1, and then the initial value:

    >>> new = [Op(2, process=1, f="read"), Op(3, process=1, type="ok", f="read", value=1)]
    >>> old = [Op(4, process=1, f="read"), Op(5, process=1, type="ok", f="read", value=None)]
    >>> history = History(Header(), write + new + old)
    >>> [checker.check(history, Budget(seconds=10)).answer for checker in (MonotonicReads(), ReadYourWrites())]
    ['invalid', 'valid']

Start reading at `checker`. `trace` finds the write that each read returned, and `decision` then tries these in turn:

1. `likely_order` tests one order of writes, by versions or by time, and looks for reads that their own session proves
   stale. That decides most histories, in O(n log n) for n operations.
2. `exact` computes what each read has to see, and `arrange` finds an order that allows it, or a cycle. That takes
   O(n s) for s sessions.
3. If values repeat, a read may have returned one of several writes. `bounds` finds reads that are stale for every
   choice. Otherwise `attribution` searches the choices, which is exponential at worst.

`explain` describes a violation, and `obligations` counts the reads that tested each guarantee. Sequential consistency
has its own algorithm, in `sequential`.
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
