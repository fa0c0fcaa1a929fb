"""Re-checks verdicts on transactions.

`transaction_orders` checks a valid verdict. An anomaly has one of these rules:

    txn-read     a read that is wrong in any order, such as a read of an aborted write; checked here
    txn-cycle    a cycle of dependencies; see `transaction_edges`
    txn-proof    decisions about the order of versions, each forced because its opposite would close a cycle; then a
                 cycle, or two cases with a proof each
    txn-witness  a few transactions that no order explains; see `repeated_values`
"""

from collections.abc import Callable
from functools import partial
from itertools import combinations, pairwise, product
from typing import Any, Final

from splitbrain.checkers.certificates import Checks
from splitbrain.checkers.certificates.events import json_of
from splitbrain.checkers.certificates.repeated_values import Witness
from splitbrain.checkers.certificates.transaction_edges import Edges
from splitbrain.checkers.certificates.transaction_facts import LEVELS, Facts, Strength, Txn
from splitbrain.checkers.certificates.transaction_orders import check_order
from splitbrain.harness.history import History
from splitbrain.harness.history.verdict import Anomaly, Verdict


def verify_transactions(history: History, verdict: Verdict) -> Checks:
    """Check the order, or each anomaly."""
    facts = Facts(history)
    for txn in facts.txns.values() if str(verdict.certificate.get("level")).endswith("repeatable-read") else ():
        facts.allow_phantoms(txn)
    if verdict.answer == "valid":
        return [lambda: next(check_order(facts, verdict.certificate), "")]
    return [partial(_check_anomaly, facts, anomaly) for anomaly in verdict.anomalies]


def _check_anomaly(facts: Facts, anomaly: Anomaly) -> str:
    certificate = anomaly.certificate
    if not set(certificate["ops"]) >= set(anomaly.ops) or anomaly.culprit not in anomaly.ops:
        confirmed = False
    elif anomaly.rule == "txn-read":
        allows_dirty_reads = LEVELS[anomaly.guarantee].strength == Strength.UNCOMMITTED
        claim = _Claim(facts, certificate, allows_dirty_reads)
        strength, rule = _RULES[certificate["found"]]
        happened = claim.txn.kind == "ok"
        if certificate["found"] == "write-order" and not allows_dirty_reads:
            happened = facts.happened(claim.txn)
        confirmed = happened and LEVELS[anomaly.guarantee].strength >= strength and rule(claim)
    elif anomaly.rule == "txn-witness":
        confirmed = Witness(facts, certificate, LEVELS[certificate["level"]]).is_confirmed()
    elif anomaly.rule == "txn-cycle":
        confirmed = Edges(facts, LEVELS[certificate["level"]]).is_forbidden_cycle(certificate["edges"])
    else:
        edges = Edges(facts, LEVELS[certificate["level"]])
        confirmed = anomaly.rule == "txn-proof" and edges.is_proof(certificate["proof"])
    return "" if confirmed else f"rule {anomaly.rule}: the events do not show it."


class _Claim:
    """The certificate of a txn-read anomaly: `txn` read `element` from `key`. Each method checks one anomaly."""

    def __init__(self, facts: Facts, certificate: dict[str, Any], allows_dirty_reads: bool) -> None:
        self.allows_dirty_reads = allows_dirty_reads
        self.facts, self.key, self.element = facts, json_of(certificate["key"]), json_of(certificate["element"])
        self.txns = [facts.txns[index] for index in certificate["ops"]]
        self.txn = self.txns[-1]
        self.reads = [read for read in self.txn.reads if read.key == self.key]
        self.seen = {element for read in self.reads for element in read.elements}
        self.failed_writers = facts.failed.get((self.key, self.element), [])

    def _writers(self, element: bytes) -> list[Txn]:
        return self.facts.writers.get((self.key, element), [])

    def is_uncommitted(self) -> bool:
        """The element was read, but it is not the initial value and no transaction committed it."""
        is_initial = self.key not in self.facts.lists and self.element == self.facts.initial[self.key]
        return self.element in self.seen and not self._writers(self.element) and not is_initial

    def is_intermediate(self) -> bool:
        """The read returned a state that its writer went on to change."""
        writer, reader = self.txns
        newest = [read.elements[-1] for read in self.reads if self.facts.sources(read) == [writer]]
        return writer is not reader and any(value != writer.wrote[self.key][-1] for value in newest)

    def is_dirty_update(self) -> bool:
        """In a list, a committed append follows an aborted one."""
        failed, writer, _ = self.txns
        before = [a for read in self.reads for a, b in pairwise(read.elements) if writer in self._writers(b)]
        return any(not self._writers(a) and failed in self.facts.failed.get((self.key, a), ()) for a in before)

    def is_duplicate(self) -> bool:
        """A list has the element more often than it was appended."""
        start, allowed = len(self.facts.initial_elements[self.key]), max(1, len(self._writers(self.element)))
        values = [value for _, f, key, value in self.txn.steps if (f, key) == ("r", self.key)]
        lists = [value[start:] for value in values if isinstance(value, list | tuple)]
        return any([*map(json_of, seen)].count(self.element) > allowed for seen in lists)

    def is_incompatible(self) -> bool:
        """Two transactions read lists of which neither is a prefix of the other."""
        first, second = ([seen for seen in txn.values_read(self.key) if isinstance(seen, tuple)] for txn in self.txns)
        if self.allows_dirty_reads:
            first = [self.facts.without_dirty(self.key, seen) for seen in first]
            second = [self.facts.without_dirty(self.key, seen) for seen in second]
        return any(a[: len(b)] != b[: len(a)] for a, b in product(first, second))

    def is_reordered(self) -> bool:
        """A list has one of the transaction's appends without an earlier one before it."""
        cases = product(self.facts.lists_read(self.key), combinations(self.txn.wrote[self.key], 2))
        return any(later in seen and earlier not in seen[: seen.index(later)] for seen, (earlier, later) in cases)

    def is_lost_update(self) -> bool:
        """Two transactions read the same version, and both wrote the key."""
        first, second = self.txns
        both_write = first is not second and self.key in first.wrote and self.key in second.wrote
        return both_write and bool(first.values_read(self.key) & second.values_read(self.key))


_RULES: Final[dict[str, tuple[Strength, Callable[[_Claim], bool]]]] = {
    "garbage-read": (Strength.UNCOMMITTED, lambda claim: claim.is_uncommitted() and not claim.failed_writers),
    "stray-row": (Strength.UNCOMMITTED, lambda claim: ("stray", claim.key) in [step[1:3] for step in claim.txn.steps]),
    "G1a": (Strength.COMMITTED, lambda claim: claim.is_uncommitted() and claim.txns[0] in claim.failed_writers),
    "G1b": (Strength.COMMITTED, _Claim.is_intermediate),
    "dirty-update": (Strength.COMMITTED, _Claim.is_dirty_update),
    "duplicate-elements": (Strength.UNCOMMITTED, _Claim.is_duplicate),
    "incompatible-order": (Strength.UNCOMMITTED, _Claim.is_incompatible),
    "write-order": (Strength.UNCOMMITTED, _Claim.is_reordered),
    "future-read": (Strength.COMMITTED, lambda claim: not claim.seen.isdisjoint(claim.txn.wrote.get(claim.key, ()))),
    "lost-start": (Strength.COMMITTED, lambda claim: claim.key in claim.txn.short),
    "internal": (Strength.COMMITTED, lambda claim: claim.key in claim.txn.torn - claim.txn.short),
    "non-repeatable-read": (Strength.ATOMIC, lambda claim: len(claim.txn.values_read(claim.key)) > 1),
    "lost-update": (Strength.PARALLEL, _Claim.is_lost_update),
}
"""For each anomaly, the weakest level that forbids it, and its check."""
