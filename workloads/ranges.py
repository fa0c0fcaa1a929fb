"""Transactions that read ranges and predicates while others insert, update and delete: the workload for phantoms.

    [["rr", ["k02", "k05"], null], ["w", "k03", 4]]       read four keys, then insert or update one
    [["rp", [">", 3], null], ["w", "k07", null]]          find all values above 3, then delete a key

The keys stay the same for the whole run. A predicate read makes a statement about every key that was ever used, so with
rotating keys the work of the checker would grow with the square of the run's length.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from splitbrain.generator import BUSY, Context, Generator, Pending
from splitbrain.history.op import Op
from splitbrain.interfaces.clients import SLOW_REQUEST
from splitbrain.interfaces.protocols import Option
from splitbrain.plan import Plan
from splitbrain.randomness.streams import Random
from splitbrain.workloads import messages
from splitbrain.workloads.data import SLOW_MS, SLOW_TIMES_MS
from splitbrain.workloads.txn import TxnWorkload


@dataclass(frozen=True, slots=True)
class RangeOps:
    """Generates transactions of scans and writes. The attributes are the options of `RangesWorkload`."""

    keys: int
    steps: int
    reads: float
    predicates: float
    deletes: float
    values: int

    def op(self, ctx: Context) -> tuple[Op | Pending, Generator]:
        thread = ctx.free_thread()
        if thread is None:
            return BUSY, self
        micro_op_count = 1 + ctx.random.randrange(self.steps)
        micro_ops = [self._sample_micro_op(ctx.random) for _ in range(micro_op_count)]
        return Op(process=ctx.process(thread), time=ctx.time_ns, f="txn", value=micro_ops), self

    def update(self, ctx: Context, event: Op) -> Generator:
        return self

    def _sample_micro_op(self, random: Random) -> list[Any]:
        if random.random() >= self.reads:
            is_delete = random.random() < self.deletes
            value = None if is_delete else 1 + random.randrange(self.values)
            return ["w", self._sample_key(random), value]
        if random.random() < self.predicates:
            # Only two predicates: the checker tracks every key once for each predicate in the history.
            comparison = random.choice(("<=", ">"))
            return ["rp", [comparison, self.values // 2], None]
        bounds = sorted([self._sample_key(random), self._sample_key(random)])
        return ["rr", bounds, None]

    def _sample_key(self, random: Random) -> str:
        return f"k{random.randrange(self.keys):02}"  # equal lengths, so that every collation sorts them alike


@dataclass(frozen=True)
class RangesWorkload(TxnWorkload):
    """Has the header, the final reads and the checkers of the workload txn."""

    name: str = "ranges"
    examples = messages.RANGES
    summary: str = "transactions that read ranges and predicates, insert and delete; finds phantoms"
    reads_ranges: bool = True
    has_sessions: bool = False
    options: tuple[Option, ...] = (
        Option("keys", 8, "how many keys are in use at a time", minimum=1, maximum=100),
        Option("steps", 3, "maximum number of steps in a transaction", minimum=1),
        Option("reads", 0.5, "fraction of reads"),
        Option("predicates", 0.3, "fraction of reads that use a predicate instead of a range"),
        Option("deletes", 0.3, "fraction of writes that delete their key"),
        Option("values", 100, "how many different values are written", minimum=1),
        SLOW_MS,
    )
    operation_by_option = {SLOW_MS.name: SLOW_REQUEST}
    hunt_options = {
        "keys": (8, 3, 30),
        "steps": (3, 6),
        "reads": (0.5, 0.2),
        "predicates": (0.3, 0.0, 1.0),
        "deletes": (0.3, 0.6, 0.0),
        "values": (100, 5),
        SLOW_MS.name: SLOW_TIMES_MS,
    }

    def generator(self, plan: Plan) -> Generator:
        settings: dict[str, Any] = {
            option.name: plan.options[option.name] for option in self.options if option is not SLOW_MS
        }
        return RangeOps(**settings)


WORKLOAD = RangesWorkload()
