"""Clients create Nodes of Kubernetes, and wait until each has a pod network. No two may get the same one.

    generate node-7 → "10.0.6.0/24"

Nodes come in bursts, as when a cloud adds a pool of machines. Two managers that both believe that they are the leader
agree as long as they get one Node at a time: the slower one sees what the other did. In a burst they overtake each
other.

Requesting an existing Node returns its network. So the final reads learn those that clients did not wait for.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Final

from splitbrain.checkers.core.protocol import Checker
from splitbrain.checkers.datatypes.unique_ids import UniqueIds
from splitbrain.generator import BUSY, Context, Generator, Pending, time_limit
from splitbrain.history import Header
from splitbrain.history.op import Op
from splitbrain.interfaces.protocols import Option
from splitbrain.plan import Plan
from splitbrain.workloads import messages
from splitbrain.workloads.protocol import Workload
from splitbrain.workloads.read_back import READ_BACK_S

GENERATE: Final = "generate"


@dataclass(frozen=True, slots=True)
class Bursts:
    """Generator of requests for new Nodes.

    Attributes:
        size: The number of Nodes in a burst.
        gap_ns: The time from the end of one burst to the start of the next.
        created: The number of Nodes so far.
        next_ns: The earliest time of the next Node.
    """

    size: int
    gap_ns: int
    created: int = 0
    next_ns: int = 0

    def op(self, ctx: Context) -> tuple[Op | Pending, Generator]:
        thread = ctx.free_thread()
        if thread is None:
            return BUSY, self
        if ctx.time_ns < self.next_ns:
            return Pending(self.next_ns), self
        after = replace(self, created=self.created + 1)
        if after.created % self.size == 0:
            after = replace(after, next_ns=ctx.time_ns + self.gap_ns)
        return Op(process=ctx.process(thread), time=ctx.time_ns, f=GENERATE, key=f"node-{after.created}"), after

    def update(self, ctx: Context, event: Op) -> Generator:
        return self


@dataclass(frozen=True)
class PodNetworksWorkload(Workload):
    """Treats the pod network of each new Node as an ID that must be unique."""

    name: str = "pod-networks"
    examples = messages.POD_NETWORKS
    summary: str = "new Nodes of Kubernetes; checked for duplicate pod networks"
    operations: frozenset[str] = frozenset({GENERATE})
    options: tuple[Option, ...] = ()
    limits_own_rate: bool = True

    def header(self, plan: Plan) -> Header:
        return Header(splitbrain=1, model="unique-ids", workload=self.name, plan=plan.digest())

    def generator(self, plan: Plan) -> Generator:
        """A burst has one Node for each client. The gaps make the average equal to the plan's rate."""
        return Bursts(size=plan.concurrency, gap_ns=round(plan.concurrency / plan.rate * 1e9))

    def final_reads(self, plan: Plan, events: Sequence[Op]) -> Generator:
        """Request the Nodes that may exist but whose network is unknown. Then create a Node at every API server."""
        lookups = [Op(f=GENERATE, key=op.key) for op in events if op.f == GENERATE and op.type == "info"]
        creations = [Op(f=GENERATE, key=f"last-{node}", node=node) for node in plan.client_facing_nodes()]
        return time_limit(READ_BACK_S, [*lookups, *creations])

    def checkers(self, plan: Plan) -> Sequence[Checker]:
        return (UniqueIds(f=GENERATE),)


WORKLOAD = PodNetworksWorkload()
