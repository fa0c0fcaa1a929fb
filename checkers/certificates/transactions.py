"""Verifies verdicts on transactions.

Definition (Biswas and Enea, "On the complexity of checking transactional consistency", 2019). A history satisfies an
isolation level if its committed transactions have an order in which every read returns the newest write that the level
makes visible to it. `transaction_levels` says what each level makes visible.

`transaction_replay` and `transaction_orders` check the order of a valid verdict. An anomaly has one of these rules:

    txn-read     a read that is wrong in any order; see the table below
    txn-cycle    a cycle of dependencies; see `transaction_edges`
    txn-proof    decisions about the order of versions, each forced because its opposite would close a cycle; then a
                 cycle, or two cases with a proof each
    txn-witness  a few transactions that no order explains; see `repeated_values`

A certificate is about one `level`. A valid verdict may claim no other, and an anomaly only one that implies it.

The field `found` names a wrong read, after Adya (1999) and Elle (Kingsbury and Alvaro, 2020):

    found                forbidden from    meaning
    garbage-read         read uncommitted  no transaction wrote the element, except failed ones that began later
    stray-row                              a scan returned a key that does not match its query
    duplicate-elements                     a list has an element more than once, and more often than it was appended
    incompatible-order                     two transactions read lists of which neither is a prefix of the other
    write-order                            a list has one of a transaction's appends without an earlier one before it
    G1a                  read committed    only transactions that failed wrote the element
    G1b                                    the read returned a state that its writer later overwrote
    dirty-update                           in a list, a committed append follows an aborted one
    future-read                            a transaction read a value that it wrote only afterwards
    lost-start                             a list lacks its initial elements
    internal                               a transaction missed its own writes
    non-repeatable-read  read atomic       two of a transaction's reads of one key differ
    lost-update          parallel SI       two transactions read the same version, and both wrote the key

The name of a cycle, such as G-single, is not verified: only that the level forbids the cycle.
"""

from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import partial
from itertools import combinations, pairwise, product
from typing import Any, Final

from splitbrain.base.deadline import check_deadline, require_time
from splitbrain.base.memory import gc_paused
from splitbrain.checkers.certificates import Checks, describe_rule_not_violated
from splitbrain.checkers.certificates.events import json_of
from splitbrain.checkers.certificates.repeated_values import WitnessOrders
from splitbrain.checkers.certificates.transaction_edges import EdgeRules
from splitbrain.checkers.certificates.transaction_facts import FACTS_EVENTS_PER_S, Txn, TxnHistory, read_related
from splitbrain.checkers.certificates.transaction_levels import LEVELS, Strength
from splitbrain.checkers.certificates.transaction_orders import list_order_problems
from splitbrain.checkers.certificates.transaction_replay import is_schedule, is_serial_order
from splitbrain.history import History
from splitbrain.verdicts.verdict import Anomaly, Verdict

EVENTS_PER_S: Final = 500_000
"""A high estimate of the speed on a serial order, so that its replay is rarely skipped. It needs little memory."""


@gc_paused()
def verify_transactions(history: History, verdict: Verdict) -> Checks:
    """Check the order, or each anomaly."""
    with suppress(LookupError, TypeError, ValueError):  # the checks below report what is wrong
        if _is_confirmed_in_one_pass(history, verdict):
            return [lambda: ""] * max(1, len(verdict.anomalies))
    require_time(2 * len(history.operations) / FACTS_EVENTS_PER_S)
    facts = TxnHistory(history)
    if str(verdict.certificate.get("level")).endswith("repeatable-read"):
        for txn in facts.txns.values():
            facts.allow_phantoms(txn)
    if verdict.answer == "valid":
        return [partial(_check_valid, facts, verdict)]
    return [partial(_check_anomaly, facts, anomaly) for anomaly in verdict.anomalies]


def _is_confirmed_in_one_pass(history: History, verdict: Verdict) -> bool:
    """Try to confirm a verdict with only a few transactions in memory. False refutes nothing."""
    certificate = verdict.certificate
    if verdict.answer == "valid":
        if _check_claims(verdict):
            return False
        level = LEVELS[certificate["level"]]
        if "order" in certificate:
            return is_serial_order(history, certificate["order"], level)
        is_snapshot = "schedule" in certificate and level.strength <= Strength.SNAPSHOT
        return is_snapshot and is_schedule(history, certificate["schedule"], level)
    if any(anomaly.rule not in ("txn-read", "txn-cycle") for anomaly in verdict.anomalies):
        return False
    facts = read_related(history, {index for anomaly in verdict.anomalies for index in anomaly.certificate["ops"]})
    for anomaly in verdict.anomalies:
        check_deadline()
        if facts is None or _check_anomaly(facts, anomaly):
            return False
    return True


def _check_claims(verdict: Verdict) -> str:
    level = verdict.certificate["level"]
    for claimed in verdict.guarantees:
        if claimed in LEVELS and claimed != level:
            return f"its certificate is about {level}, not {claimed}."
    return ""


@gc_paused()
def _check_valid(facts: TxnHistory, verdict: Verdict) -> str:
    return _check_claims(verdict) or next(list_order_problems(facts, verdict.certificate), "")


def _check_anomaly(facts: TxnHistory, anomaly: Anomaly) -> str:
    are_ops_listed = set(anomaly.ops) <= set(anomaly.certificate["ops"]) and anomaly.decisive_op in anomaly.ops
    if are_ops_listed and _is_shown(facts, anomaly):
        return ""
    return describe_rule_not_violated(anomaly.decisive_op, anomaly.rule)


def _is_shown(facts: TxnHistory, anomaly: Anomaly) -> bool:
    certificate = anomaly.certificate
    if anomaly.rule == "txn-read":
        return _WrongRead(facts, certificate, LEVELS[anomaly.guarantee].strength).shows(certificate["found"])
    level = LEVELS[certificate["level"]]
    if not LEVELS[anomaly.guarantee].implies(level):
        return False
    if anomaly.rule == "txn-witness":
        return WitnessOrders(facts, certificate, level).is_confirmed()
    if anomaly.rule == "txn-cycle":
        return EdgeRules(facts, level).is_forbidden_cycle(certificate["edges"])
    if anomaly.rule == "txn-proof":
        return EdgeRules(facts, level).is_proof(certificate["proof"])
    return False


class _WrongRead:
    """The certificate of a txn-read anomaly: `txn`, the last of `txns`, read `element` from `key`."""

    def __init__(self, facts: TxnHistory, certificate: Mapping[str, Any], strength: Strength) -> None:
        self.facts = facts
        self.strength = strength
        self.key = json_of(certificate["key"])
        self.element = json_of(certificate["element"])
        self.txns = [facts.txns[index] for index in certificate["ops"]]
        self.txn = self.txns[-1]
        self.reads = self.txn.reads_of(self.key)
        self.seen = {element for read in self.reads for element in read.elements}

    def shows(self, name: str) -> bool:
        """Whether the transaction happened, the level forbids the anomaly, and the events show it."""
        weakest_forbidding, rule = _RULES[name]
        if name == "write-order" and self.strength > Strength.UNCOMMITTED:
            happened = self.facts.happened(self.txn)  # this one is about its writes, so it needs no response
        else:
            happened = self.txn.kind == "ok"
        return happened and self.strength >= weakest_forbidding and rule(self)

    def _writers(self, element: bytes) -> list[Txn]:
        return self.facts.writers.get((self.key, element), [])

    def _aborted_writers(self, element: bytes) -> list[Txn]:
        return self.facts.aborted_writers.get((self.key, element), [])

    def _is_uncommitted(self) -> bool:
        """The element was read, but it is not the initial value and no transaction committed it."""
        is_initial = self.key not in self.facts.lists and self.element == self.facts.initial[self.key]
        return self.element in self.seen and not self._writers(self.element) and not is_initial

    def is_garbage(self) -> bool:
        """No transaction wrote the element, except failed ones that began after the read."""
        return self._is_uncommitted() and not self.facts.may_be_aborted_read(self.txn, self.key, self.element)

    def is_aborted(self) -> bool:
        """Only transactions that failed wrote the element."""
        return self._is_uncommitted() and self.txns[0] in self._aborted_writers(self.element)

    def is_stray(self) -> bool:
        """A scan returned a key that does not match its query."""
        return any(micro_op.f == "stray" and micro_op.key == self.key for micro_op in self.txn.micro_ops)

    def is_intermediate(self) -> bool:
        """The read returned a state that its writer later overwrote."""
        writer, reader = self.txns
        if writer is reader:
            return False
        for read in self.reads:
            if self.facts.sources(read) == [writer] and read.elements[-1] != writer.wrote[self.key][-1]:
                return True
        return False

    def is_dirty_update(self) -> bool:
        """In a list, a committed append follows an aborted one."""
        aborted, committed, _ = self.txns
        for read in self.reads:
            for earlier, later in pairwise(read.elements):
                is_aborted = not self._writers(earlier) and aborted in self._aborted_writers(earlier)
                if is_aborted and committed in self._writers(later):
                    return True
        return False

    def is_duplicate(self) -> bool:
        """A list has the element more than once, and more often than it was appended."""
        start = len(self.facts.initial_elements[self.key])
        allowed = max(1, len(self._writers(self.element)))
        for micro_op in self.txn.micro_ops:
            if micro_op.f == "r" and micro_op.key == self.key and isinstance(micro_op.value, list | tuple):
                appended = [json_of(element) for element in micro_op.value[start:]]
                if appended.count(self.element) > allowed:
                    return True
        return False

    def is_incompatible(self) -> bool:
        """Two transactions read lists of which neither is a prefix of the other."""
        first, second = self.txns
        for one, other in product(self._lists_read_by(first), self._lists_read_by(second)):
            common = min(len(one), len(other))
            if one[:common] != other[:common]:
                return True
        return False

    def _lists_read_by(self, txn: Txn) -> list[tuple[bytes, ...]]:
        lists = [value for value in txn.values_read(self.key) if isinstance(value, tuple)]
        if self.strength == Strength.UNCOMMITTED:  # the other elements may have been rolled back
            return [self.facts.keep_acknowledged(self.key, elements) for elements in lists]
        return lists

    def is_reordered(self) -> bool:
        """A list has one of the transaction's appends without an earlier one before it."""
        appends = self.txn.wrote[self.key]
        for elements in self.facts.lists_read(self.key):
            for earlier, later in combinations(appends, 2):
                if later in elements and earlier not in elements[: elements.index(later)]:
                    return True
        return False

    def is_from_future(self) -> bool:
        """The transaction read a value that it wrote only afterwards, and that has no other source."""
        own = self.seen.intersection(self.txn.wrote.get(self.key, ()))
        if self.key not in self.facts.lists:
            own.discard(self.facts.initial[self.key])
        return any(all(writer is self.txn for writer in self._writers(element)) for element in own)

    def lacks_start(self) -> bool:
        """A list lacks its initial elements."""
        return self.key in self.txn.truncated_keys

    def is_internal(self) -> bool:
        """The transaction missed its own writes."""
        return self.key in self.txn.inconsistent_keys and not self.lacks_start()

    def is_non_repeatable(self) -> bool:
        """Two of its reads of the key differ."""
        return len(self.txn.values_read(self.key)) > 1

    def is_lost_update(self) -> bool:
        """Two transactions read the same version, and both wrote the key."""
        first, second = self.txns
        both_write = first is not second and self.key in first.wrote and self.key in second.wrote
        return both_write and bool(first.values_read(self.key) & second.values_read(self.key))


_RULES: Final[Mapping[str, tuple[Strength, Callable[[_WrongRead], bool]]]] = {
    "garbage-read": (Strength.UNCOMMITTED, _WrongRead.is_garbage),
    "stray-row": (Strength.UNCOMMITTED, _WrongRead.is_stray),
    "duplicate-elements": (Strength.UNCOMMITTED, _WrongRead.is_duplicate),
    "incompatible-order": (Strength.UNCOMMITTED, _WrongRead.is_incompatible),
    "write-order": (Strength.UNCOMMITTED, _WrongRead.is_reordered),
    "G1a": (Strength.COMMITTED, _WrongRead.is_aborted),
    "G1b": (Strength.COMMITTED, _WrongRead.is_intermediate),
    "dirty-update": (Strength.COMMITTED, _WrongRead.is_dirty_update),
    "future-read": (Strength.COMMITTED, _WrongRead.is_from_future),
    "lost-start": (Strength.COMMITTED, _WrongRead.lacks_start),
    "internal": (Strength.COMMITTED, _WrongRead.is_internal),
    "non-repeatable-read": (Strength.ATOMIC, _WrongRead.is_non_repeatable),
    "lost-update": (Strength.PARALLEL, _WrongRead.is_lost_update),
}
"""For each anomaly, the weakest level that forbids it, and its check."""
