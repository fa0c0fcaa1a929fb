"""Verifies verdicts on an unordered queue.

Exactly-once (after `total-queue` in Jepsen, jepsen.io): every enqueued element is dequeued exactly once, and nothing
else is.

    queue-invented  a dequeue returned an element whose enqueue had not begun
    queue-twice     an element was dequeued more often than it can have been enqueued
    queue-lost      the queue was found empty after more acknowledged elements had vanished than indeterminate dequeues
                    can have taken

An element has vanished if its enqueue was acknowledged and no dequeue returned it. In the certificate of a valid
verdict, `doubtful` pairs each such enqueue with a distinct indeterminate dequeue, which may have taken the element.

At-least-once has no rule queue-twice, and an enqueue that failed may have happened. The queue was found empty only by
the last dequeue that says so, and only if no dequeue that began after it got an element.
"""

from collections.abc import Mapping, Sequence
from functools import partial

from splitbrain.checkers.certificates import Checks, describe_rule_not_violated
from splitbrain.checkers.certificates.events import Operation, by_key, entries, group, json_of, operations, select
from splitbrain.history import History
from splitbrain.verdicts.verdict import Anomaly, Verdict


def verify_exactly_once(history: History, verdict: Verdict) -> Checks:
    """Check each queue, or each anomaly."""
    return _list_checks(history, verdict, may_redeliver=False)


def verify_at_least_once(history: History, verdict: Verdict) -> Checks:
    """Check each queue, or each anomaly."""
    return _list_checks(history, verdict, may_redeliver=True)


def _list_checks(history: History, verdict: Verdict, *, may_redeliver: bool) -> Checks:
    queues = {key: _QueueHistory(ops, may_redeliver=may_redeliver) for key, ops in by_key(operations(history)).items()}
    if verdict.answer != "valid":
        return [partial(_check_anomaly, queues, anomaly) for anomaly in verdict.anomalies]
    pairs = entries(verdict.certificate, "doubtful")
    return [partial(queue.check_valid, pairs.get(key)) for key, queue in queues.items() if queue.is_used]


class _QueueHistory:
    """The operations on one queue. `enqueues_of` and `dequeues_of` are by element."""

    def __init__(self, ops: Sequence[Operation], *, may_redeliver: bool) -> None:
        self.may_redeliver = may_redeliver
        self.by_index = {op.invoke: op for op in ops}
        self.is_used = any(op.f in ("enqueue", "dequeue") for op in ops)
        outcomes = ["ok", "info", "fail"] if may_redeliver else ["ok", "info"]
        self.enqueues_of = group((json_of(op.argument), op) for op in select(ops, "enqueue", kinds=outcomes))
        delivered = [op for op in select(ops, "dequeue", kinds=["ok"]) if not op.found_nothing]
        self.dequeues_of = group((json_of(op.result), op) for op in delivered)
        self.empty_dequeues = [op for op in select(ops, "dequeue", kinds=["ok", "fail"]) if op.found_nothing]
        self.indeterminate_dequeues = select(ops, "dequeue", kinds=["info"])
        if may_redeliver and self.empty_dequeues:
            last = max(self.empty_dequeues, key=lambda op: op.invoke)
            is_drained = all(op.invoke < last.response for op in delivered)
            self.empty_dequeues = [last] if is_drained else []

    def check_valid(self, pairs: Sequence[tuple[int, int]] | None) -> str:
        """Check the queue, given pairs (enqueue, indeterminate dequeue that is claimed to have taken its element)."""
        for element, dequeues in self.dequeues_of.items():
            first_dequeue = min(dequeues, key=lambda op: op.response)
            if self._is_duplicated(element) or self._is_invented(first_dequeue):
                return f"element {element.decode()} was dequeued twice, or before it was enqueued."

        takers = {enqueue: self.by_index[dequeue] for enqueue, dequeue in pairs or ()}
        if pairs is None or len(set(takers.values())) < len(pairs):
            return "two elements went to the same dequeue, or the certificate omits the queue."
        for element, enqueues in self.enqueues_of.items():
            untaken = [op for op in enqueues if op.kind == "ok" and not self._may_take(takers.get(op.invoke), op)]
            if len(untaken) > len(self.dequeues_of.get(element, ())):
                return f"no client can have received the element of operation {untaken[-1].invoke}."
        return ""

    def _may_take(self, taker: Operation | None, enqueue: Operation) -> bool:
        """Whether `taker` is an indeterminate dequeue that began before the queue was next found empty."""
        if taker is None or taker.f != "dequeue" or taker.kind != "info":
            return False
        for empty in self.empty_dequeues:
            if enqueue.response < empty.invoke and empty.response < taker.invoke:
                return False
        return True

    def shows(self, anomaly: Anomaly) -> bool:
        """Whether the events show the anomaly."""
        claim = anomaly.certificate
        if anomaly.decisive_op not in anomaly.ops or not set(anomaly.ops) <= self.by_index.keys():
            return False
        match anomaly.rule:
            case "queue-invented":
                dequeue = self.by_index[claim["dequeue"]]
                return dequeue in self.dequeues_of.get(json_of(dequeue.result), ()) and self._is_invented(dequeue)
            case "queue-twice":
                [element] = {json_of(self.by_index[index].result) for index in claim["dequeues"]}
                return element in self.enqueues_of and self._is_duplicated(element)
            case "queue-lost":
                return self._are_lost(claim["pairs"])
        return False

    def _is_duplicated(self, element: bytes) -> bool:
        return not self.may_redeliver and len(self.dequeues_of[element]) > len(self.enqueues_of.get(element, ()))

    def _is_invented(self, dequeue: Operation) -> bool:
        enqueues = self.enqueues_of.get(json_of(dequeue.result), ())
        return all(dequeue.response < enqueue.invoke for enqueue in enqueues)

    def _are_lost(self, indices: Sequence[tuple[int, int]]) -> bool:
        """Check pairs (acknowledged enqueue whose element was never dequeued, later dequeue that found nothing)."""
        pairs = [(self.by_index[enqueue], self.by_index[empty]) for enqueue, empty in indices]
        for enqueue, empty in pairs:
            element = json_of(enqueue.argument)
            if enqueue not in self.enqueues_of[element] or enqueue.kind != "ok":
                return False
            if empty not in self.empty_dequeues or empty.invoke < enqueue.response:
                return False
            if len(self.dequeues_of.get(element, ())) >= len(self.enqueues_of[element]):
                return False
        vanished = {enqueue for enqueue, _ in pairs}
        last_found_empty = max(empty.response for _, empty in pairs)
        takers = [op for op in self.indeterminate_dequeues if op.invoke < last_found_empty]
        return len(vanished) > len(takers)


def _check_anomaly(queues: Mapping[bytes, _QueueHistory], anomaly: Anomaly) -> str:
    if queues[json_of(anomaly.key)].shows(anomaly):
        return ""
    return describe_rule_not_violated(anomaly.decisive_op, anomaly.rule)
