"""Verifies verdicts on eventual consistency of sets and counters.

Definition (Vogels, "Eventually consistent", 2009). Once updates stop and faults heal, every read reflects all updates.
The final reads represent that point in time. An anomaly has one of these rules:

    eventual:missing   a final read of a set lacks an element that had been acknowledged, or that an earlier read showed
    eventual:sum       a final read of a counter is not the sum of the acknowledged additions and some of the others
    eventual:invented  a read of a set, final or not, has an element whose addition had not begun

Final reads are those that are marked so, or that began after the event "final-reads", unless a later read was
addressed to the same node. The decisive op is the read, and for a set the certificate names the `element`.

A verdict is valid if no read violates a rule, and some final read ended after each acknowledged addition began. Each
node that served a read after that event must also have served a final one. The certificate lists the `final_reads`, and
`counters` says whether the objects are counters or sets.
"""

from collections.abc import Sequence
from functools import partial
from typing import Any, Final

from splitbrain.base.deadline import check_deadline
from splitbrain.checkers.certificates import Checks, GaveUpError, describe_rule_not_violated, refute
from splitbrain.checkers.certificates.events import NEVER, Operation, by_key, json_of, operations, select
from splitbrain.history import History
from splitbrain.verdicts.verdict import Anomaly, Verdict

BITS_MAX: Final = 1 << 26
"""The widest range of sums that the verifier lists for a counter."""


def verify_eventual(history: History, verdict: Verdict) -> Checks:
    """Check every object, or each anomaly."""
    marks = (event.index for event in history.events if event.f == "final-reads")
    mark = min(marks, default=len(history.events))
    objects = {}
    for key, ops in by_key(operations(history)).items():
        objects[key] = _ReplicatedObject(ops, mark, history)
    if verdict.answer != "valid":
        return [partial(objects[json_of(anomaly.key)].check_anomaly, anomaly) for anomaly in verdict.anomalies]
    final_reads = sorted(read.invoke for replicated in objects.values() for read in replicated.final_reads)
    if not final_reads or final_reads != list(verdict.certificate["final_reads"]):
        return [refute("the certificate does not list the final reads.")]
    return [partial(replicated.check_valid, verdict.certificate["counters"]) for replicated in objects.values()]


def _elements(value: Any) -> set[bytes]:
    return {json_of(element) for element in value} if isinstance(value, list | tuple) else set()


class _ReplicatedObject:
    """The additions to one set or counter that may have happened, and its reads that succeeded."""

    def __init__(self, ops: Sequence[Operation], mark: int, history: History) -> None:
        self.initial = initial = history.header.initial
        self.adds = select(ops, "add", "increment")
        self.reads = select(ops, "read", kinds=["ok"])
        if history.header.model:
            self.may_be_counter = "counter" in history.header.model
            self.may_be_set = not self.may_be_counter
        else:
            self.may_be_counter = True  # the reads of another key may show that
            self.may_be_set = not any(isinstance(read.result, int | float) for read in self.reads)
        attempts = select(ops, "read", kinds=["ok", "info", "fail"])
        late = {op: history.events[op.invoke].node for op in attempts if op.invoke > mark}
        repeated = set()
        for op, node in late.items():
            check_deadline()
            if node and op.kind == "ok" and any(late[other] == node and other.invoke > op.response for other in late):
                repeated.add(op)
        self.final_reads = [op for op in self.reads if op.is_marked_final or (op in late and op not in repeated)]
        responding = {op.begin.node for op in self.final_reads}
        self.has_silent_node = any(late[op] not in responding for op in repeated)
        # By element: the event after which it may be in the set, and the event after which it must be.
        self.possible_after = dict.fromkeys(_elements(initial), -1)
        self.certain_after = dict(self.possible_after)
        for add in self.adds:
            element = json_of(add.argument)
            self.possible_after.setdefault(element, add.invoke)
            self.certain_after[element] = min(add.response, self.certain_after.get(element, add.response))
        # An indeterminate addition has happened once a read shows it.
        for read in set(self.reads) - set(self.final_reads):
            check_deadline()
            for element in _elements(read.result) - self._find_unexpected(read):
                self.certain_after[element] = min(read.response, self.certain_after[element])

    def check_valid(self, is_counter: bool) -> str:
        if not (self.may_be_counter if is_counter else self.may_be_set):
            return "the certificate is about another data type."
        if self.has_silent_node:
            return "a node did not respond when its final read was retried."
        for add in self.adds:
            if add.kind == "ok" and not any(read.response > add.invoke for read in self.final_reads):
                return f"no final read follows the addition {add.invoke}."
        return self._check_counter() if is_counter else self._check_set()

    def _check_counter(self) -> str:
        for read in self.final_reads:
            check_deadline()
            if not self._is_sum(read):
                return f"the final read {read.invoke} is not a possible sum."
        return ""

    def _check_set(self) -> str:
        for read in self.reads:
            check_deadline()
            if self._find_unexpected(read) or self._find_missing(read):
                return f"the read {read.invoke} lacks an element, or has one too many."
        return ""

    def check_anomaly(self, anomaly: Anomaly) -> str:
        read = next((read for read in self.reads if read.invoke == anomaly.decisive_op), None)
        if read is not None and self._violates_rule(read, anomaly):
            return ""
        return describe_rule_not_violated(anomaly.decisive_op, anomaly.rule)

    def _violates_rule(self, read: Operation, anomaly: Anomaly) -> bool:
        match anomaly.rule:
            case "eventual:missing":
                return self.may_be_set and json_of(anomaly.certificate["element"]) in self._find_missing(read)
            case "eventual:sum":
                return self.may_be_counter and read in self.final_reads and not self._is_sum(read)
            case "eventual:invented":
                return json_of(anomaly.certificate["element"]) in self._find_unexpected(read)
        return False

    def _find_unexpected(self, read: Operation) -> set[bytes]:
        shown = _elements(read.result)
        return {element for element in shown if self.possible_after.get(element, NEVER) >= read.response}

    def _find_missing(self, read: Operation) -> set[bytes]:
        if read not in self.final_reads:
            return set()
        required = {element for element, since in self.certain_after.items() if since < read.invoke}
        return required - _elements(read.result)

    def _is_sum(self, read: Operation) -> bool:
        """Whether a read returned the sum of the additions that had ended, and some of those that were pending."""
        # Bit i of `reachable` says whether the counter can be `lowest + i`. After pending additions of 2 and -1,
        # `lowest` is -1 and `reachable` is 0b1111: the sums are -1, 0, 1 and 2.
        lowest = self.initial or 0
        reachable = 1
        for add in self.adds:
            if add.response < read.invoke:
                lowest += add.argument
            elif add.invoke < read.response:
                if reachable.bit_length() + abs(add.argument) > BITS_MAX:
                    raise GaveUpError("the indeterminate additions are too large to list their sums")
                check_deadline()
                lowest += min(add.argument, 0)
                reachable |= reachable << abs(add.argument)
        value = 0 if read.result is None else read.result
        if type(value) not in (int, float) or value < lowest or value != int(value):
            return False
        return bool((reachable >> (int(value) - lowest)) & 1)
