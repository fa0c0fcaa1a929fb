"""Groups of keys that are written at about the same time and read together, to find snapshots that disagree.

Every key is written once. If one read sees the first of two writes and not the second, and another read sees it the
other way round, no single order of the writes explains both.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace

from splitbrain.checkers.core.protocol import Checker
from splitbrain.checkers.transactions.long_fork import LongFork
from splitbrain.generator import BUSY, Context, Generator, Pending
from splitbrain.history import Header
from splitbrain.history.op import Op
from splitbrain.interfaces.protocols import Option
from splitbrain.plan import Plan
from splitbrain.workloads import messages
from splitbrain.workloads.protocol import Workload
from splitbrain.workloads.read_back import read_from_every_node


@dataclass(frozen=True, slots=True)
class GroupOps:
    """Generator that writes each key of a group, reads the whole group as many times, and moves to the next group.

    Attributes:
        size: The number of keys in a group.
        group: The number of the group in use.
        writes, reads: How many of each it has had so far.
    """

    size: int
    group: int = 0
    writes: int = 0
    reads: int = 0

    def op(self, ctx: Context) -> tuple[Op | Pending, Generator]:
        thread = ctx.free_thread()
        if thread is None:
            return BUSY, self
        writes_left = self.size - self.writes
        reads_left = self.size - self.reads
        if writes_left + reads_left == 0:
            return GroupOps(size=self.size, group=self.group + 1).op(ctx)

        keys = [f"g{self.group}-{number}" for number in range(self.size)]
        # Write with probability (writes left) / (operations left), which shuffles the group's writes and reads.
        if ctx.random.randrange(writes_left + reads_left) < writes_left:
            micro_ops = [["w", keys[self.writes], 1]]
            after = replace(self, writes=self.writes + 1)
        else:
            micro_ops = [["r", key, None] for key in keys]
            after = replace(self, reads=self.reads + 1)
        return Op(process=ctx.process(thread), time=ctx.time_ns, f="txn", value=micro_ops), after

    def update(self, ctx: Context, event: Op) -> Generator:
        return self


@dataclass(frozen=True)
class LongForkWorkload(Workload):
    """Writes each key of a group once, while reading the whole group."""

    name: str = "long-fork"
    examples = messages.WRITES_IN_TRANSACTIONS
    compares_replicas = True
    summary: str = "writes to groups of keys and reads of a group; checked for reads that see writes in opposite orders"
    operations: frozenset[str] = frozenset({"txn"})
    options: tuple[Option, ...] = (Option("group", 8, "how many keys are read together", minimum=1, maximum=100),)
    hunt_options = {"group": (8, 2)}

    def header(self, plan: Plan) -> Header:
        return Header(splitbrain=1, model="long-fork", workload=self.name, plan=plan.digest())

    def generator(self, plan: Plan) -> Generator:
        return GroupOps(size=int(plan.options["group"]))

    def final_reads(self, plan: Plan, events: Sequence[Op]) -> Generator:
        """Repeat the last read of a group at every node."""
        transactions = [op for op in events if op.f == "txn" and op.type == "invoke"]
        reads = [op for op in transactions if op.value[0][0] == "r"]  # a micro-op is [f, key, value]
        return read_from_every_node(plan, [Op(f="txn", value=read.value) for read in reads[-1:]])

    def checkers(self, plan: Plan) -> Sequence[Checker]:
        return (LongFork(),)


WORKLOAD = LongForkWorkload()
