"""Verifies verdicts on session guarantees, PRAM and causal consistency.

Definition (Terry et al., 1994; `session_guarantees` has it in full). The writes have an order. Each read sees the
writes that the guarantees require, and returns what those of its object produce.

`session_orders` checks the order of a valid verdict. An anomaly has one of these rules:

    future-read, aborted-read, intermediate-read, garbage-read
                        no writes produce the value of `read`. It has a value or an element whose write began too late,
                        failed, was overwritten by its own transaction, or does not exist
    duplicate-element, impossible-count
                        the same, for a list that repeats an element, and for a counter
    internal-read       the one read in `accesses` lacks a write of its own transaction
    stale-read, write-cycle, no-attribution
                        `accesses` have no explanation; see `session_refutations`

The first six violate "read-integrity", which every guarantee presupposes. The others may use only the guarantees that
their anomaly names: one, several joined by "+", "causal", or "write-order", which stands for none.
"""

from functools import partial

from splitbrain.checkers.certificates import Checks, describe_rule_not_violated
from splitbrain.checkers.certificates.events import json_of
from splitbrain.checkers.certificates.session_accesses import Access, SessionAccesses, session_accesses_of
from splitbrain.checkers.certificates.session_guarantees import READ_YOUR_WRITES, expand_levels, parse_variant
from splitbrain.checkers.certificates.session_orders import check_write_order
from splitbrain.checkers.certificates.session_refutations import Refutation
from splitbrain.history import History
from splitbrain.verdicts.verdict import Anomaly, Verdict


def verify_sessions(history: History, verdict: Verdict) -> Checks:
    """Check the order of writes, or each anomaly."""
    accesses = session_accesses_of(history)
    if verdict.answer == "valid":
        return [partial(check_write_order, accesses, set(verdict.guarantees), verdict.certificate)]
    return [partial(_check_anomaly, accesses, anomaly) for anomaly in verdict.anomalies]


def _check_anomaly(accesses: SessionAccesses, anomaly: Anomaly) -> str:
    if anomaly.decisive_op not in anomaly.ops:
        return "the decisive operation is not among its operations."
    if anomaly.rule not in ("stale-read", "write-cycle", "no-attribution", "internal-read"):
        read = accesses.by_name[anomaly.certificate["read"]]
        if read.wrote or anomaly.rule not in _list_rules(accesses, read) or any(accesses.list_reflections(read)):
            return describe_rule_not_violated(read.invoke, anomaly.rule)
        return ""

    variant = parse_variant(anomaly.certificate)
    if not variant.guarantees <= expand_levels(anomaly.guarantee.split("+")):
        return f"its certificate is about other guarantees than {anomaly.guarantee}."
    names = anomaly.certificate["accesses"]
    if anomaly.rule == "internal-read":
        is_proven = READ_YOUR_WRITES in variant.guarantees and accesses.left_out[names[0]].fate == anomaly.rule
    else:
        is_proven = Refutation(accesses, variant, names, is_causal=anomaly.guarantee == "causal").holds()
    return "" if is_proven else "some order of writes explains the operations of its certificate."


def _list_rules(accesses: SessionAccesses, read: Access) -> set[str]:
    """The names that the anomaly of a read may have, provided that no writes produce its value."""
    if accesses.is_counter:
        return {"impossible-count"}
    values = [read.value]
    rules = set()
    if not accesses.is_register(read.key):
        rules.add("garbage-read")  # its parts may have been written, and yet not fit together
        if isinstance(read.content, list):
            values += map(json_of, read.content)
        if len(set(values)) < len(values):
            rules.add("duplicate-element")
    for write in (*accesses.by_key[read.key], *accesses.left_out.values()):
        if write.wrote and write.key == read.key and write.value in values:
            if write.fate and (not accesses.timed or write.invoke < read.response):
                rules.add(write.fate)
            elif not write.fate and not accesses.is_in_time(write, read):
                rules.add("future-read")
    return rules or {"garbage-read"}
