"""Appends unique elements to lists and reads whole lists, which reveals the order of all writes.

A read of a list shows every earlier append, in order. So it reveals far more than a read of a register: which elements
are missing, repeated, reordered or were never appended.
"""

from __future__ import annotations

from splitbrain.checkers.datatypes.grow_only import AppendOnly
from splitbrain.generator import Generator
from splitbrain.interfaces.protocols import Option
from splitbrain.plan import Plan
from splitbrain.workloads import messages
from splitbrain.workloads.data import VALUE_BYTES
from splitbrain.workloads.objects import CollectionWorkload, object_options
from splitbrain.workloads.readers import with_readers
from splitbrain.workloads.roles import Roles, assign_roles


class AppendWorkload(CollectionWorkload):
    """Each node has a reader, which also reads back older lists after each fault (`workloads.readers`)."""

    def roles(self, plan: Plan) -> Roles:
        return assign_roles(plan, with_readers=True)

    def paced(self, plan: Plan) -> Generator:
        if readers := self.roles(plan).readers:
            return with_readers(plan, self.generator(plan), readers, lambda _key: True)  # no append covers a loss
        return super().paced(plan)


WORKLOAD = AppendWorkload(
    name="append",
    summary="appends to lists and reads of whole lists; checked for lost, duplicated or reordered elements",
    model="list",
    examples=messages.LIST,
    change="append",
    options=(*object_options("key", ops_per_key=200, reads=Option("reads", 0.4, "fraction of reads")), VALUE_BYTES),
    create_checkers=lambda: (AppendOnly(),),
)
