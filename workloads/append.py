"""Appends unique elements to lists and reads whole lists, which reveals the order of all writes.

A list shows every append before the read, in order. So one read says more than a hundred reads of a register: which
elements are missing, repeated, reordered or were never appended.
"""

from __future__ import annotations

from splitbrain.checkers.datatypes import AppendOnly
from splitbrain.harness.interfaces.protocols import Option
from splitbrain.workloads.objects import ObjectWorkload, object_options

WORKLOAD = ObjectWorkload(
    name="append",
    summary="appends to lists and reads of whole lists; judged for lost, duplicated or reordered elements",
    model="list",
    change="append",
    options=object_options("key", 200, Option("reads", 0.4, "share of reads")),
    judges=lambda: (AppendOnly(),),
    has_impatient_clients=True,
)
