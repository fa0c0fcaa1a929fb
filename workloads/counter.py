"""Increments and reads of a few counters: the workload for lost and repeated updates.

Every increment is by one and returns the new number, so each number belongs to one increment. A repeated number is a
lost increment. A number that is too high shows an increment that was counted twice, for example because the system did
not recognize a retry.
"""

from __future__ import annotations

from splitbrain.checkers.datatypes.counter import LinearizableCounter
from splitbrain.interfaces.protocols import Option
from splitbrain.workloads import messages
from splitbrain.workloads.objects import ObjectWorkload, object_options

WORKLOAD = ObjectWorkload(
    name="counter",
    summary="increments and reads of counters; checked for lost and duplicated increments",
    model="counter",
    examples=messages.COUNTER,
    change="increment",
    value=1,
    options=object_options("counter", ops_per_key=400, reads=Option("reads", 0.3, "fraction of reads")),
    create_checkers=lambda: (LinearizableCounter(),),
)
