"""Adds, removes and looks up the same few elements of sets: the workload that finds removed elements that come back.

Each element of each set is checked for linearizability independently.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Final

from splitbrain.checkers.linearizability import Linearizability
from splitbrain.generator import BUSY, Context, Generator, Pending
from splitbrain.history.op import Op
from splitbrain.interfaces.protocols import Option
from splitbrain.plan import Plan
from splitbrain.workloads import messages
from splitbrain.workloads.keys import RotatingKeys
from splitbrain.workloads.objects import ObjectWorkload, object_options
from splitbrain.workloads.read_back import read_from_every_node

ELEMENTS: Final = 8
CHANGES: Final = ("add", "remove")


@dataclass(frozen=True, slots=True)
class ElementOps:
    """Generator of operations on random elements; `reads` is the fraction of lookups."""

    keys: RotatingKeys
    reads: float

    def op(self, ctx: Context) -> tuple[Op | Pending, Generator]:
        thread = ctx.free_thread()
        if thread is None:
            return BUSY, self
        key, keys = self.keys.take(ctx.random)
        is_lookup = ctx.random.random() < self.reads
        f = "contains" if is_lookup else ctx.random.choice(CHANGES)
        element = ctx.random.randrange(ELEMENTS)
        op = Op(process=ctx.process(thread), time=ctx.time_ns, f=f, key=key, value=element)
        return op, replace(self, keys=keys)

    def update(self, ctx: Context, event: Op) -> Generator:
        return self


class SetRemoveWorkload(ObjectWorkload):
    """Ends by looking up every element that was changed."""

    @property
    def operations(self) -> frozenset[str]:  # type: ignore[override]  # it is never assigned
        return frozenset({*CHANGES, "contains"})

    def generator(self, plan: Plan) -> Generator:
        keys, reads = self.parse_options(plan)
        return ElementOps(keys=keys, reads=reads)

    def final_reads(self, plan: Plan, events: Sequence[Op]) -> Generator:
        changed = sorted({(op.key, op.value) for op in events if op.f in CHANGES and op.type == "invoke"})
        return read_from_every_node(plan, [Op(f="contains", key=key, value=element) for key, element in changed])


WORKLOAD = SetRemoveWorkload(
    name="set-remove",
    summary="adds, removes and lookups of elements of sets; checked for linearizability",
    model="set",
    examples=messages.SET_REMOVE,
    change="add",
    options=object_options("key", ops_per_key=200, reads=Option("reads", 0.5, "fraction of lookups")),
    create_checkers=lambda: (Linearizability("set"),),
)
