"""Adds unique elements to sets and reads whole sets, to count lost and stale elements.

Every acknowledged element must be in every read that begins later. An element that is missing from one read and back in
the next one was read stale; one that stays away is lost.
"""

from __future__ import annotations

from splitbrain.checkers.datatypes.grow_only import SetFull
from splitbrain.interfaces.protocols import Option
from splitbrain.workloads import messages
from splitbrain.workloads.data import VALUE_BYTES
from splitbrain.workloads.objects import CollectionWorkload, object_options

WORKLOAD = CollectionWorkload(
    name="set",
    summary="adds to sets and reads of whole sets; checked for lost elements and stale reads",
    model="set",
    examples=messages.SET,
    change="add",
    options=(*object_options("key", ops_per_key=200, reads=Option("reads", 0.4, "fraction of reads")), VALUE_BYTES),
    create_checkers=lambda: (SetFull(),),
    has_impatient_clients=True,
)
