"""The base of the counter, list, set and queue workloads: one operation changes an object, another reads it."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Final

from splitbrain.checkers.core.protocol import Checker
from splitbrain.generator import BUSY, Context, Generator, Pending
from splitbrain.history import Header
from splitbrain.history.functions import READ_ONLY
from splitbrain.history.op import Op
from splitbrain.interfaces.clients import LARGE_VALUE
from splitbrain.interfaces.protocols import Option
from splitbrain.plan import Plan, Setting
from splitbrain.workloads.client_examples import Example
from splitbrain.workloads.convergence import find_convergence_timeout_s, limit_convergence_s, read_until_complete
from splitbrain.workloads.data import VALUE_BYTES, VALUE_SIZES
from splitbrain.workloads.keys import RotatingKeys, list_reads
from splitbrain.workloads.protocol import Workload
from splitbrain.workloads.read_back import read_from_every_node
from splitbrain.workloads.roles import Roles, assign_roles

LARGE_OPS_PER_KEY: Final = 10
"""The limit of `--ops-per-key` with large elements. Every read returns them all, and many systems rewrite them all."""


@dataclass(frozen=True, slots=True)
class ObjectOps:
    """Generator of changes and reads over rotating keys.

    Attributes:
        change, read: The functions of the two operations, such as "enqueue" and "dequeue".
        reads: The fraction of reads.
        value: The argument of every change; None for a new element each time.
    """

    keys: RotatingKeys
    change: str
    read: str
    reads: float
    value: int | None = None
    next_element: int = 1

    def op(self, ctx: Context) -> tuple[Op | Pending, Generator]:
        thread = ctx.free_thread()
        if thread is None:
            return BUSY, self
        key, keys = self.keys.take(ctx.random)
        process = ctx.process(thread)
        if ctx.random.random() < self.reads:
            return Op(process=process, time=ctx.time_ns, f=self.read, key=key), replace(self, keys=keys)
        value = self.next_element if self.value is None else self.value
        op = Op(process=process, time=ctx.time_ns, f=self.change, key=key, value=value)
        return op, replace(self, keys=keys, next_element=self.next_element + 1)

    def update(self, ctx: Context, event: Op) -> Generator:
        return self


def object_options(noun: str, *, ops_per_key: int, reads: Option) -> tuple[Option, ...]:
    """Declare the three options that `ObjectWorkload` expects, in their order.

    Args:
        noun: What a key holds, such as "queue".
        ops_per_key: The default number of operations on one object.
        reads: The option for the fraction of reads, whose name varies.
    """
    return (
        Option("keys", 2, f"how many {noun}s are in use at a time", maximum=1000),
        Option("ops-per-key", ops_per_key, f"operations after which a {noun} is replaced by a fresh one"),
        reads,
    )


@dataclass(frozen=True)
class ObjectWorkload(Workload):
    """A workload of one kind of object, which starts empty. At the end, every object is read from every node.

    Attributes:
        model: The model that the history is checked against.
        change: The operation that changes an object.
        read, value: As in `ObjectOps`.
        has_impatient_clients: Set this only if a read shows whether an indeterminate change happened. On a counter,
            each such change would only make more values possible.
    """

    name: str
    summary: str
    model: str
    change: str
    options: tuple[Option, ...]
    create_checkers: Callable[[], Sequence[Checker]]
    read: str = "read"
    value: int | None = None
    has_impatient_clients: bool = False
    examples: Sequence[Example] = ()

    @property
    def operations(self) -> frozenset[str]:  # type: ignore[override]  # it is never assigned
        return frozenset({self.change, self.read})

    @property
    def hunt_options(self) -> Mapping[str, Sequence[Setting]]:  # type: ignore[override]  # it is never assigned
        keys, ops_per_key, reads = self.options[:3]
        return {
            keys.name: (keys.default, 1, 16),
            ops_per_key.name: (ops_per_key.default, 10),
            reads.name: (reads.default, 0.1, 0.7),
        }

    @property
    def compares_replicas(self) -> bool:  # type: ignore[override]  # it is never assigned
        return self.read in READ_ONLY

    def header(self, plan: Plan) -> Header:
        return Header(splitbrain=1, model=self.model, workload=self.name, plan=plan.digest())

    def generator(self, plan: Plan) -> Generator:
        keys, reads = self.parse_options(plan)
        return ObjectOps(keys=keys, change=self.change, read=self.read, reads=reads, value=self.value)

    def parse_options(self, plan: Plan) -> tuple[RotatingKeys, float]:
        """Return the keys and the fraction of reads that the plan's `object_options` specify."""
        count, limit, reads = (plan.options[option.name] for option in self.options[:3])
        return RotatingKeys.of(int(count), int(limit)), float(reads)

    def roles(self, plan: Plan) -> Roles:
        if self.has_impatient_clients:
            return assign_roles(plan, with_readers=False)
        return Roles()

    def limit_waiting_s(self, plan: Plan) -> float:
        return limit_convergence_s(plan)

    def final_reads(self, plan: Plan, events: Sequence[Op]) -> Generator:
        reads = list_reads(events, (self.change,))
        if find_convergence_timeout_s(plan):
            return read_until_complete(plan, reads, events)
        return read_from_every_node(plan, reads)

    def checkers(self, plan: Plan) -> Sequence[Checker]:
        return self.create_checkers()


class CollectionWorkload(ObjectWorkload):
    """A workload of lists or sets that only grow. Its last option is `VALUE_BYTES`, which pads their elements."""

    operation_by_option = {VALUE_BYTES.name: LARGE_VALUE}
    large_values_per_key = 2 * LARGE_OPS_PER_KEY  # the probes after the final reads add some more

    @property
    def hunt_options(self) -> Mapping[str, Sequence[Setting]]:  # type: ignore[override]  # it is never assigned
        return {**super().hunt_options, VALUE_BYTES.name: VALUE_SIZES}

    def parse_options(self, plan: Plan) -> tuple[RotatingKeys, float]:
        keys, reads = super().parse_options(plan)
        if self.find_value_bytes(plan):
            keys = RotatingKeys.of(len(keys.live), min(keys.limit, LARGE_OPS_PER_KEY))
        return keys, reads
