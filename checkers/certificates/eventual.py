"""Re-checks eventual consistency: each final read against the additions to its object.

The certificate of a valid verdict lists the final reads. That of a set's anomaly names the element.
"""

from collections.abc import Sequence
from functools import partial
from typing import Any, Final

from splitbrain.checkers.certificates import Checks, GaveUpError
from splitbrain.checkers.certificates.events import Operation, by_key, json_of, operations, select
from splitbrain.harness.base.deadline import checkpoint
from splitbrain.harness.history import History
from splitbrain.harness.history.verdict import Anomaly, Verdict

BITS_MAX: Final = 1 << 26


def verify_eventual(history: History, verdict: Verdict) -> Checks:
    """Check every object, or each anomaly."""
    start = min((event.index for event in history.events if event.f == "final-reads"), default=len(history.events))
    objects = {key: _Object(ops, start, history.header.initial) for key, ops in by_key(operations(history)).items()}
    if verdict.answer != "valid":
        return [partial(objects[json_of(anomaly.key)].check_anomaly, anomaly) for anomaly in verdict.anomalies]
    final_reads = sorted(read.invoke for one in objects.values() for read in one.final_reads)
    if not final_reads or final_reads != list(verdict.certificate["final_reads"]):
        return [lambda: "the certificate does not list the final reads."]
    return [partial(one.check_valid, verdict.certificate["counters"]) for one in objects.values()]


def _elements(value: Any) -> set[bytes]:
    return {json_of(element) for element in value} if isinstance(value, list | tuple) else set()


class _Object:
    """The additions to one set or counter that may have happened, and its reads that succeeded."""

    def __init__(self, ops: Sequence[Operation], start: int, initial: Any) -> None:
        self.initial = initial
        self.adds = select(ops, "add", "increment")
        self.reads = select(ops, "read", kinds=["ok"])
        self.final_reads = [op for op in self.reads if op.invoke > start or op.begin.final or (op.end and op.end.final)]
        # By element: the index after which it may be there, and that after which it must be.
        self.possible = dict.fromkeys(_elements(initial), -1)
        self.certain = dict(self.possible)
        for add in self.adds:
            element = json_of(add.argument)
            self.possible.setdefault(element, add.invoke)
            self.certain[element] = min(add.response, self.certain.get(element, add.response))
        for read in set(self.reads) - set(self.final_reads):
            checkpoint()
            for element in _elements(read.result) - self._find_invented(read):
                self.certain[element] = min(read.response, self.certain[element])

    def check_valid(self, is_counter: bool) -> str:
        for add in self.adds:
            if add.kind == "ok" and not any(read.response > add.invoke for read in self.final_reads):
                return f"no final read follows the addition of event {add.invoke}."
        for read in self.final_reads if is_counter else self.reads:
            checkpoint()
            if is_counter and not self._is_sum(read):
                return f"the final read of event {read.invoke} is no possible sum."
            if not is_counter and (self._find_invented(read) or self._find_missing(read)):
                return f"the read of event {read.invoke} lacks an element, or has one too many."
        return ""

    def check_anomaly(self, anomaly: Anomaly) -> str:
        read = next((read for read in self.reads if read.invoke == anomaly.culprit), None)
        if read is None:
            is_shown = False
        elif anomaly.rule == "eventual:sum":
            is_shown = read in self.final_reads and not self._is_sum(read)
        elif anomaly.rule == "eventual:missing":
            is_shown = json_of(anomaly.certificate["element"]) in self._find_missing(read)
        else:
            is_shown = json_of(anomaly.certificate["element"]) in self._find_invented(read)
        return "" if is_shown else f"{anomaly.rule}: the events do not show it."

    def _find_invented(self, read: Operation) -> set[bytes]:
        shown = _elements(read.result)
        return {element for element in shown if self.possible.get(element, read.response) >= read.response}

    def _find_missing(self, read: Operation) -> set[bytes]:
        if read not in self.final_reads:
            return set()
        return {element for element, since in self.certain.items() if since < read.invoke} - _elements(read.result)

    def _is_sum(self, read: Operation) -> bool:
        """Bit i of `reachable` says whether the counter can be `lowest + i`."""
        lowest = self.initial or 0
        reachable = 1
        for add in self.adds:
            if add.response < read.invoke:
                lowest += add.argument
            elif add.invoke < read.response:
                if reachable.bit_length() + abs(add.argument) > BITS_MAX:
                    raise GaveUpError("the indeterminate additions are too large to list their sums")
                checkpoint()
                lowest += min(add.argument, 0)
                reachable |= reachable << abs(add.argument)
        value = 0 if read.result is None else read.result
        if type(value) not in (int, float) or value < lowest or value != int(value):
            return False
        return bool(reachable >> (int(value) - lowest) & 1)
