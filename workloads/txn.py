"""Transactions of reads and appends over several lists: the workload for atomicity and strict serializability.

Every appended element is unique, so a read of a list shows which transactions preceded it, and in which order.

With `--writes 0.3` some keys are registers. The checker must search for the order of their versions, which can leave a
long run inconclusive. With `--updates 1` a transaction reads each register before writing it, which shows that order.

With `--ops-per-key 6` keys are replaced so soon that most transactions race to insert one.

With `--values 5` all keys are registers, and clients write the numbers 1 to 5 repeatedly, as applications do.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Any, Final

from splitbrain.checkers.core.protocol import Checker
from splitbrain.checkers.transactions.checker import Transactions
from splitbrain.generator import BUSY, Context, Generator, Pending
from splitbrain.history import Header
from splitbrain.history.op import NEMESIS, Op
from splitbrain.history.scans import WRITES
from splitbrain.interfaces.clients import SLOW_REQUEST
from splitbrain.interfaces.conditions import Condition, RunTraits, when_option
from splitbrain.interfaces.protocols import Option
from splitbrain.plan import Plan
from splitbrain.workloads import messages
from splitbrain.workloads.data import SLOW_MS, SLOW_TIMES_MS
from splitbrain.workloads.keys import RotatingKeys, sort_naturally
from splitbrain.workloads.protocol import Workload
from splitbrain.workloads.read_back import FinalRead, read_back
from splitbrain.workloads.roles import Roles, assign_roles

KEYS_ON_EVERY_NODE: Final = 200
"""How many keys are read back from every node. With short-lived keys, all would take as long as the main phase."""


@dataclass(frozen=True, slots=True)
class TxnOps:
    """Generates transactions over rotating keys.

    Attributes:
        steps: The maximum number of micro-ops in a transaction.
        reads: The fraction of micro-ops that read.
        writes: The fraction of micro-ops that use a register instead of a list.
        updates: The fraction of register writes that read the key first. These reads don't count towards `steps`.
        values: How many different values are written; 0 makes every value unique.
    """

    keys: RotatingKeys
    steps: int
    reads: float
    writes: float
    updates: float = 0.0
    values: int = 0
    next_value: int = 1

    def op(self, ctx: Context) -> tuple[Op | Pending, Generator]:
        thread = ctx.free_thread()
        if thread is None:
            return BUSY, self
        after = self
        micro_ops: list[list[Any]] = []
        micro_op_count = 1 + ctx.random.randrange(self.steps)
        for _ in range(micro_op_count):
            new_micro_ops, after = after._sample_micro_ops(ctx)
            micro_ops += new_micro_ops
        return Op(process=ctx.process(thread), time=ctx.time_ns, f="txn", value=micro_ops), after

    def _sample_micro_ops(self, ctx: Context) -> tuple[list[list[Any]], TxnOps]:
        """Sample one micro-op, or the two of an update. Returns them and the generator after them."""
        key, keys = self.keys.take(ctx.random)
        is_register = ctx.random.random() < self.writes
        if is_register:
            key = f"register-{key}"
        if ctx.random.random() < self.reads:
            return [["r", key, None]], replace(self, keys=keys)

        value = self.next_value
        if self.values:
            value = 1 + ctx.random.randrange(self.values)
        micro_ops: list[list[Any]]
        if not is_register:
            micro_ops = [["append", key, value]]
        elif self.updates and ctx.random.random() < self.updates:
            micro_ops = [["r", key, None], ["w", key, value]]
        else:
            micro_ops = [["w", key, value]]
        return micro_ops, replace(self, keys=keys, next_value=self.next_value + 1)

    def update(self, ctx: Context, event: Op) -> Generator:
        return self


def _has_registers(run: RunTraits) -> bool:
    return bool(run.plan.options["values"] or run.plan.options["writes"])


@dataclass(frozen=True)
class TxnWorkload(Workload):
    """Transactions on rotating keys, checked against the plan's isolation level."""

    name: str = "txn"
    examples = messages.APPENDS_IN_TRANSACTIONS
    compares_replicas = True
    summary: str = "transactions of reads and appends on several lists; checked against an isolation level"
    operations: frozenset[str] = frozenset({"txn"})
    options: tuple[Option, ...] = (
        Option("keys", 3, "how many keys are in use at a time", minimum=1, maximum=1000),
        Option("ops-per-key", 100, "steps after which a key is replaced by a fresh one"),
        Option("steps", 4, "maximum number of steps in a transaction", minimum=1),
        Option("reads", 0.5, "fraction of reads"),
        Option("writes", 0.0, "fraction of steps on registers instead of lists", applies=when_option("values", 0)),
        Option(
            "updates",
            0.0,
            "fraction of writes to registers that read them before",
            applies=Condition("--writes or --values", _has_registers, option="writes"),
        ),
        Option(
            "values", 0, "how many different values are written, all to registers (0: every value is new)", minimum=0
        ),
        SLOW_MS,
    )
    operation_by_option = {SLOW_MS.name: SLOW_REQUEST}
    hunt_options = {
        "keys": (3, 1, 10),
        "ops-per-key": (100, 6, 16),
        "steps": (4, 2, 12),
        "reads": (0.5, 0.2, 0.8),
        "writes": (0.0, 0.3),
        "updates": (0.0, 1.0),
        "values": (0, 5),
        SLOW_MS.name: SLOW_TIMES_MS,
    }
    contention_options = {
        "ops-per-key": 6,
        SLOW_MS.name: 20,
    }  # others insert and update a key while a transaction is open

    def header(self, plan: Plan) -> Header:
        return Header(splitbrain=1, model="transactions", level=plan.level, workload=self.name, plan=plan.digest())

    def generator(self, plan: Plan) -> Generator:
        options = plan.options
        values = int(options["values"])
        register_fraction = 1.0 if values else float(options["writes"])  # the elements of a list must be unique
        return TxnOps(
            keys=RotatingKeys.of(int(options["keys"]), int(options["ops-per-key"])),
            steps=int(options["steps"]),
            reads=float(options["reads"]),
            writes=register_fraction,
            updates=float(options["updates"]),
            values=values,
        )

    def roles(self, plan: Plan) -> Roles:
        if plan.options["values"] or plan.options["writes"]:
            return Roles()  # registers need a search, which each indeterminate transaction makes slower
        return assign_roles(plan, with_readers=False)

    def final_reads(self, plan: Plan, events: Sequence[Op]) -> Generator:
        """Read every key that was written: the newest from every node, and each older one from one node."""
        written_keys: set[str] = set()
        for op in events:
            if op.process != NEMESIS and op.type == "invoke" and op.f == "txn":
                written_keys.update(
                    micro_op[1] for micro_op in op.value if micro_op[0] in WRITES
                )  # a micro-op is [f, key, value]
        reads = [Op(f="txn", value=[["r", key, None]]) for key in sort_naturally(written_keys)]
        older_count = len(reads) - KEYS_ON_EVERY_NODE
        final_reads = [FinalRead(read, accepts_any_value=number < older_count) for number, read in enumerate(reads)]
        return read_back(plan, final_reads)

    def checkers(self, plan: Plan) -> Sequence[Checker]:
        return (Transactions(),)


WORKLOAD = TxnWorkload()
