"""Checks linearizability.

A history is linearizable if its operations have a total order in which each returns what a single copy of the object
would, and A precedes B whenever A completed before B began. An indeterminate operation may take effect
at any time after its invocation, or never. Each key is a separate object.

Source: Herlihy and Wing, "Linearizability: A Correctness Condition for Concurrent Objects", TOPLAS 1990.
Brute-force oracle, which tries every order: `tests/support/oracle/linearizability.py`.

Process 0 writes 1, and then process 1 reads the initial value:

    >>> from splitbrain import Budget, Header, History, Linearizability, Op
    >>> write = [Op(0, process=0, f="write", value=1), Op(1, process=0, type="ok", f="write", value=1)]
    >>> read = [Op(2, process=1, f="read"), Op(3, process=1, type="ok", f="read", value=None)]
    >>> Linearizability().check(History(Header(), write + read), Budget(seconds=10)).answer
    'invalid'

Start reading at `checker`, which passes each object to the cheapest algorithm that can decide it:

1. A register with unique values, as in the default workloads, takes O(n log n): the zone algorithm of Gibbons and
   Korach (1997). `zone_arrays` runs it on all keys at once, and `zones` on each key that remains undecided.
2. A register with repeated values goes to `by_register`, which looks for a stale read, and otherwise searches.
3. Any other object goes to `by_object`, which tries the model's fast rule (`checkers.datatypes`), and otherwise
   searches.

`search` (Wing and Gong, 1993; Lowe, 2017) is exponential at worst, and returns "unknown" at the time limit. It
interleaves `depth_first`, `frontier` and `segments`, on operations that were converted to numbered steps.
`witness` minimizes a violation, `wording` describes it, and `tally` builds the verdict.
"""

from typing import TYPE_CHECKING

from splitbrain.base.lazy_imports import build_lazy_getattr

if TYPE_CHECKING:
    from splitbrain.checkers.linearizability.checker import Linearizability
else:
    __getattr__ = build_lazy_getattr(__name__, {"Linearizability": "checker"})

__all__ = ["Linearizability"]
