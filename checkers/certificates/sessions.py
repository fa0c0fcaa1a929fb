"""Verifies verdicts on session guarantees, PRAM and causal consistency.

Definition (Terry et al., 1994; `session_guarantees` has it in full). The writes have an order. Each read sees the
writes that the guarantees require, and returns the last one that it sees on its key.

`session_orders` checks the order of a valid verdict. An anomaly has one of these rules:

    future-read   `read` returned a value before any write of that value began
    aborted-read  `read` returned a value that only a failed write had, which had begun
    garbage-read  `read` returned a value that no operation had tried to write
    stale-read, write-cycle
                  `steps` form a cycle of writes, each of which must precede the next; see `session_cycles`

The first three violate "read-integrity", which every guarantee presupposes. A cycle may use only the guarantees that
its anomaly names: one, several joined by "+", "causal", or "write-order", which stands for none.
"""

from functools import partial

from splitbrain.checkers.certificates import Checks, describe_rule_not_violated
from splitbrain.checkers.certificates.accesses import Accesses, TracedAccess, accesses_of
from splitbrain.checkers.certificates.events import json_of, operations, select
from splitbrain.checkers.certificates.session_cycles import check_write_cycle
from splitbrain.checkers.certificates.session_guarantees import expand_levels, parse_variant
from splitbrain.checkers.certificates.session_orders import check_write_order
from splitbrain.history import History
from splitbrain.verdicts.verdict import Anomaly, Verdict


def verify_sessions(history: History, verdict: Verdict) -> Checks:
    """Check the order of writes, or each anomaly."""
    accesses = accesses_of(history)
    if verdict.answer == "valid":
        return [partial(check_write_order, accesses, set(verdict.guarantees), verdict.certificate)]
    return [partial(_check_anomaly, history, accesses, anomaly) for anomaly in verdict.anomalies]


def _check_anomaly(history: History, accesses: Accesses, anomaly: Anomaly) -> str:
    if anomaly.culprit not in anomaly.ops:
        return "the culprit is not among its operations."
    if anomaly.rule in ("stale-read", "write-cycle"):
        return _check_cycle(accesses, anomaly)
    read = accesses.by_index[anomaly.certificate["read"]]
    if _find_violated_rule(history, accesses, read) != anomaly.rule:
        return describe_rule_not_violated(read.invoke, anomaly.rule)
    return ""


def _check_cycle(accesses: Accesses, anomaly: Anomaly) -> str:
    variant = parse_variant(anomaly.certificate)
    if not variant.guarantees <= expand_levels(anomaly.guarantee.split("+")):
        return f"its certificate is about other guarantees than {anomaly.guarantee}."
    return check_write_cycle(accesses, variant, anomaly.certificate["steps"], is_causal=anomaly.guarantee == "causal")


def _find_violated_rule(history: History, accesses: Accesses, read: TracedAccess) -> str | None:
    """The rule that a read violates if no write can explain its value; otherwise None."""
    if read.wrote or read.traced or read.writers:
        return None
    if (read.key, read.value) in accesses.writes_of:
        return "future-read"
    for op in select(operations(history), "write", "cas", kinds=["fail"]):
        value = op.argument if op.f == "write" else op.argument[1]
        had_begun = not accesses.timed or op.invoke < read.response
        if had_begun and op.key == read.key and json_of(value) == read.value:
            return "aborted-read"
    return "garbage-read"
