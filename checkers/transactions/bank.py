"""Checks a bank: transfers only move money, so every read of all accounts must show the same total.

    read → {"1": 60, "2": 40},  read → {"1": 55, "2": 40}         5 are missing

    wrong-total        a read shows another total than it should
    negative-balance   an account is overdrawn (unless `overdraft`)
    no-balance         an account's balance is not an integer
    other-accounts     a read shows other accounts than the first one did

The total comes from the option `total`, or from `initial` in the history's header ({account: balance}). Without either,
it is what the first read shows. If another read differs then, one of the two is wrong, and the anomaly names both.

Cost: one pass over the reads. Source: the bank test of Jepsen.

Limitations: it does not check which transfers happened. That is serializability; see `checker`.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any, Final

from splitbrain.base.deadline import with_deadline_checks
from splitbrain.checkers.certificates.invariants import verify_bank
from splitbrain.checkers.core.calls import Call, iterate_calls
from splitbrain.checkers.core.protocol import Budget, CheckerInfo
from splitbrain.checkers.core.verdict_builders import build_verdict, record_anomaly
from splitbrain.checkers.core.wording import format_value
from splitbrain.history import History
from splitbrain.verdicts.verdict import Anomaly, AnomalyKind, Verdict

ACCOUNTS_SHOWN_MAX: Final = 10
KINDS: Final = (
    AnomalyKind(
        name="negative-balance",
        headline="Negative balance",
        one="balance is negative",
        many="balances are negative",
        cause="stale read",
    ),
    AnomalyKind(
        name="no-balance",
        headline="Missing balance",
        one="read shows an account without a balance",
        many="reads show an account without a balance",
        cause="stale read",
    ),
    AnomalyKind(
        name="other-accounts",
        headline="Accounts appeared or disappeared",
        one="read shows other accounts",
        many="reads show other accounts",
        cause="stale read",
    ),
    AnomalyKind(
        name="wrong-total",
        headline="Bank invariant violated: wrong total",
        one="read shows a wrong total",
        many="reads show a wrong total",
        severity=59,
        cause="stale read",
    ),
)


@dataclass(frozen=True)
class Bank:
    """Checks that the total is constant and that no account is overdrawn.

    Attributes:
        total: The sum of all balances; None takes it from the header or the first read.
        overdraft: Whether a balance may be negative.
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
        reads = [
            call for call in iterate_calls(history) if call.f == "read" and call.ok and isinstance(call.result, dict)
        ]
        total, source = self._find_total(history.header.initial, reads)
        anomalies: list[Anomaly] = []
        for read in with_deadline_checks(reads):
            anomalies += self._check_read(read, total, source, first_read=reads[0])
        summary = ""
        why_inconclusive = ""
        if total is None:
            why_inconclusive = "no read shows balances"
        elif history.header.workload and all(read.result == history.header.initial for read in reads):
            why_inconclusive = "no read reflects a transfer"
        else:
            summary = f"All {len(reads):,} reads show a total of {total:,}."
        counts = {"reads": len(reads)}
        return build_verdict(
            self.info.name, anomalies, counts, summary, why_inconclusive, total=total, overdraft=self.overdraft
        )

    def _find_total(self, initial: Any, reads: list[Call]) -> tuple[int | None, Call | None]:
        """Return the total that all reads must show, if it is known, and the read that it comes from, if any."""
        total = self.total
        if total is None and isinstance(initial, dict):
            total = _sum_balances(initial)
        if total is not None:
            return total, None
        for read in reads:
            total = _sum_balances(read.result)
            if total is not None:
                return total, read
        return None, None

    def _check_read(self, read: Call, total: int | None, source: Call | None, first_read: Call) -> Iterator[Anomaly]:
        balances: dict[str, Any] = read.result
        opening = f"Process {read.process} read"
        if balances.keys() != first_read.result.keys():
            accounts = f"{_format_accounts(read)}, not {_format_accounts(first_read)}"
            sentence = f"{opening} other accounts than process {first_read.process} had: {accounts}."
            yield record_anomaly(
                "other-accounts", "bank:accounts", [first_read], read, sentence, other=first_read.invoke
            )
            return
        for account, balance in balances.items():
            if type(balance) is not int:
                sentence = f"{opening} {format_value(balance)} as the balance of account {account}."
                yield record_anomaly("no-balance", "bank:balance", [], read, sentence, account=account)
                return

        actual = sum(balances.values())
        if total is not None and actual != total:
            sentence = f"{opening} balances that add up to {actual:,}, not to {total:,}"
            source_invocation = -1
            if source is not None:
                sentence += f", as process {source.process} had read"
                source_invocation = source.invoke
            sentence += "."
            yield record_anomaly(
                "wrong-total", "bank:total", [source], read, sentence, total=total, other=source_invocation
            )
        for account, balance in balances.items():
            if balance < 0 and not self.overdraft:
                sentence = f"{opening} a balance of {balance:,} in account {account}."
                yield record_anomaly("negative-balance", "bank:negative", [], read, sentence, account=account)


def _sum_balances(balances: dict[str, Any]) -> int | None:
    """Return the total, or None unless all balances are integers."""
    if any(type(balance) is not int for balance in balances.values()):
        return None
    total: int = sum(balances.values())
    return total


def _format_accounts(read: Call) -> str:
    return format_value(sorted(read.result)[:ACCOUNTS_SHOWN_MAX])
