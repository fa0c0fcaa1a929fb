"""Checks a bank: transfers only move money, so every read of all accounts must show the same total.

    read → {"1": 60, "2": 40},  read → {"1": 55, "2": 40}         5 are missing

    wrong-total        a read shows another total than it should
    negative-balance   an account is overdrawn (unless `overdraft`)
    no-balance         an account has none, or no number
    other-accounts     a read shows other accounts than the first one did

The total is given, as `total` or as `initial` of the history's header ({account: balance}); else it is what the first
read shows, and a read that differs shows, together with that one, that one of the two is wrong. O(input).

Limits: it does not check which transfers happened. That is serializability; see `checker`.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any, Final

from splitbrain.checkers.certificates.invariants import verify_bank
from splitbrain.checkers.datatypes.calls import Call, calls_of
from splitbrain.checkers.finding import finding, verdict_of
from splitbrain.checkers.protocol import Budget, CheckerInfo
from splitbrain.checkers.wording import format_value
from splitbrain.harness.base.deadline import with_checkpoints
from splitbrain.harness.history import History
from splitbrain.harness.history.verdict import Anomaly, AnomalyKind, Verdict

KINDS: Final = (
    AnomalyKind(
        name="wrong-total",
        headline="Money appeared or disappeared",
        one="read shows a wrong total",
        many="reads show a wrong total",
        severity=59,
    ),
)


@dataclass(frozen=True)
class Bank:
    """Checks that the total is constant and that no account is overdrawn.

    Attributes:
        total: The sum of all balances; None takes it from the header or the first read.
        overdraft: whether a balance may be negative.
    """

    info = CheckerInfo(
        name="bank",
        kinds=KINDS,
        polls_budget=True,
        models=("bank",),
        cost="O(n)",
        source="the bank test of Jepsen",
    )
    verify = staticmethod(verify_bank)
    total: int | None = None
    overdraft: bool = False

    def check(self, history: History, budget: Budget) -> Verdict:
        reads = [call for call in calls_of(history) if call.f == "read" and call.ok]
        reads = [call for call in reads if isinstance(call.result, dict)]
        total = self.total
        first = None
        if total is None and isinstance(history.header.initial, dict):
            total = _sum_balances(history.header.initial)
        if total is None:
            first = next((call for call in reads if _sum_balances(call.result) is not None), None)
            total = None if first is None else _sum_balances(first.result)
        anomalies = [
            anomaly for call in with_checkpoints(reads) for anomaly in self._check_read(call, total, first, reads[0])
        ]
        undecided = "" if total is not None else "no read shows balances"
        counts = {"reads": len(reads)}
        summary = f"All of {len(reads):,} reads show a total of {total:,}." if total is not None else ""
        return verdict_of(self.info.name, anomalies, counts, summary, undecided, total=total, overdraft=self.overdraft)

    def _check_read(self, call: Call, total: int | None, first: Call | None, any_read: Call) -> Iterator[Anomaly]:
        balances: dict[str, Any] = call.result
        opening = f"Process {call.process} read"
        if balances.keys() != any_read.result.keys():
            accounts = f"{_format_accounts(call)}, not {_format_accounts(any_read)}"
            sentence = f"{opening} other accounts than process {any_read.process} had: {accounts}."
            yield finding("other-accounts", "bank:accounts", [any_read], call, sentence, other=any_read.invoke)
            return
        broken = [account for account, balance in balances.items() if type(balance) is not int]
        if broken:
            sentence = f"{opening} {format_value(balances[broken[0]])} as the balance of account {broken[0]}."
            yield finding("no-balance", "bank:balance", [], call, sentence, account=broken[0])
            return
        actual = sum(balances.values())
        if total is not None and actual != total:
            source = "" if first is None else f", as process {first.process} had read"
            sentence = f"{opening} balances that add up to {actual:,}, not to {total:,}{source}."
            other = -1 if first is None else first.invoke
            yield finding("wrong-total", "bank:total", [first], call, sentence, total=total, other=other)
        for account, balance in balances.items():
            if balance < 0 and not self.overdraft:
                sentence = f"{opening} a balance of {balance:,} in account {account}."
                yield finding("negative-balance", "bank:negative", [], call, sentence, account=account)


def _sum_balances(balances: dict[str, Any]) -> int | None:
    return sum(balances.values()) if all(type(balance) is int for balance in balances.values()) else None


def _format_accounts(call: Call) -> str:
    return format_value(sorted(call.result)[:10])
