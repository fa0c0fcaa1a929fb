"""Transfers between accounts, and reads of all balances, whose total must never change. Based on Jepsen's bank test.

    {"f": "transfer", "key": "bank", "value": {"from": "a1", "to": "a2", "amount": 7}}
    {"f": "read", "key": "bank", "value": ["a1", "a2"]}     →     {"a1": 93, "a2": 107}

An account that was never written holds `OPENING_BALANCE`, so a bank needs no setup. A transfer reads both balances and
writes both in one transaction, and fails if it would overdraw. Snapshot isolation preserves the total, and read
committed does not.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from splitbrain.checkers.core.protocol import Checker
from splitbrain.checkers.transactions.bank import Bank
from splitbrain.generator import BUSY, Context, Generator, Pending
from splitbrain.history import Header
from splitbrain.history.functions import OPENING_BALANCE
from splitbrain.history.op import Op
from splitbrain.interfaces.protocols import Option
from splitbrain.plan import Plan
from splitbrain.workloads import messages
from splitbrain.workloads.protocol import Workload
from splitbrain.workloads.read_back import read_from_every_node

KEY: Final = "bank"
AMOUNT_MAX: Final = 20
READ_FRACTION: Final = 0.5
ACCOUNTS: Final = Option("accounts", 8, "how many accounts the bank has", minimum=2, maximum=100)


@dataclass(frozen=True, slots=True)
class BankOps:
    """Generator of transfers between two random accounts, and of reads of all accounts."""

    accounts: tuple[str, ...]

    def op(self, ctx: Context) -> tuple[Op | Pending, Generator]:
        thread = ctx.free_thread()
        if thread is None:
            return BUSY, self
        process = ctx.process(thread)
        if ctx.random.random() < READ_FRACTION:
            return Op(process=process, time=ctx.time_ns, f="read", key=KEY, value=list(self.accounts)), self
        source = ctx.random.choice(self.accounts)
        destination = ctx.random.choice([account for account in self.accounts if account != source])
        transfer = {"from": source, "to": destination, "amount": 1 + ctx.random.randrange(AMOUNT_MAX)}
        return Op(process=process, time=ctx.time_ns, f="transfer", key=KEY, value=transfer), self

    def update(self, ctx: Context, event: Op) -> Generator:
        return self


@dataclass(frozen=True)
class BankWorkload(Workload):
    """Moves money between the accounts of one bank, while reading all of them."""

    name: str = "bank"
    examples = messages.BANK
    summary: str = "transfers between accounts and reads of all balances; checked for a wrong total and for overdrafts"
    operations: frozenset[str] = frozenset({"transfer", "read"})
    options: tuple[Option, ...] = (ACCOUNTS,)
    allows_further_writes = True
    hunt_options = {"accounts": (8, 2)}

    def header(self, plan: Plan) -> Header:
        balances = dict.fromkeys(_list_accounts(plan), OPENING_BALANCE)
        return Header(splitbrain=1, model="bank", initial=balances, workload=self.name, plan=plan.digest())

    def generator(self, plan: Plan) -> Generator:
        return BankOps(_list_accounts(plan))

    def final_reads(self, plan: Plan, events: Sequence[Op]) -> Generator:
        return read_from_every_node(plan, [Op(f="read", key=KEY, value=list(_list_accounts(plan)))])

    def checkers(self, plan: Plan) -> Sequence[Checker]:
        return (Bank(),)


def _list_accounts(plan: Plan) -> tuple[str, ...]:
    count = int(plan.options.get(ACCOUNTS.name, ACCOUNTS.default))
    return tuple(f"a{number}" for number in range(1, count + 1))


WORKLOAD = BankWorkload()
