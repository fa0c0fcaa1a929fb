"""Total queue: every acknowledged element comes out once, and nothing else does. The order does not matter.

    queue-invented   an element came out that no client can have put in before
    queue-twice      an element came out more often than it can have been put in
    queue-lost       an element was acknowledged, a later dequeue found the queue empty, and no client got it

An indeterminate dequeue may have removed one element. So elements are certainly lost only if more are missing than such
dequeues had begun by then. Only an empty queue shows a loss, so a run ends with dequeues until every queue is empty. If
elements are missing and the queue was not seen empty afterwards, the answer is "unknown". A dequeue found it empty if
it returned null or failed with "empty". An element that came out although its enqueue was indeterminate is "recovered".

    enqueue 5 → ok; dequeue → empty                            5 is lost
    enqueue 5 → ok; dequeue → timeout; dequeue → empty         the indeterminate dequeue may have got 5

Exact for elements that are put in once. Others are decided in favor of the queue.

Limits: an "empty" while an element was inside that came out later is not reported here, but by linearizability.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Hashable, Sequence
from dataclasses import dataclass
from typing import Any, Final

from splitbrain.checkers.certificates.total_queue import verify_total_queue
from splitbrain.checkers.datatypes.calls import Call, by_key, first_anomalies, first_to_end
from splitbrain.checkers.json_values import token_of
from splitbrain.checkers.protocol import Budget, CheckerInfo
from splitbrain.checkers.wording import format_count, format_name, format_times, format_value, maybe_retried
from splitbrain.harness.base.memory import gc_paused
from splitbrain.harness.history import History
from splitbrain.harness.history.infer_model import DRAIN
from splitbrain.harness.history.operations import FAIL, NEVER, OK
from splitbrain.harness.history.verdict import Anomaly, Verdict

GUARANTEE: Final = "total-queue"


@dataclass(frozen=True)
class TotalQueue:
    """Nothing lost, nothing twice, nothing invented."""

    info = CheckerInfo(
        name="total-queue",
        polls_budget=True,
        cost="O(n)",
        source="the total-queue test of Jepsen",
    )
    verify = staticmethod(verify_total_queue)

    @gc_paused()
    def check(self, history: History, budget: Budget) -> Verdict:
        """Judge every queue."""
        if DRAIN in history.operations.fs:
            reason = "the history has drains; harness.history.drains makes dequeues of them."
            return Verdict(self.info.name, "unknown", "Drains must be expanded into dequeues first.", reason=reason)
        keys = by_key(history, frozenset({"enqueue", "dequeue"}))
        anomalies: list[Anomaly] = []
        undecided = "" if keys else "no operation is an enqueue or a dequeue."
        totals = {"lost": 0, "duplicates": 0, "invented": 0, "recovered": 0}
        certificate = []
        for calls in keys.values():
            if budget.spent():
                undecided = "the time ran out"
                break
            queue = _Queue(calls)
            anomalies += queue.anomalies(totals)
            undecided = undecided or queue.undrained()
            certificate.append({"key": queue.key, "doubtful": queue.match_indeterminate()})
        acknowledged = sum(call.ok and call.f == "enqueue" for calls in keys.values() for call in calls)
        counts = {"anomalies": len(anomalies), "keys": len(keys), "acknowledged_elements": acknowledged, **totals}
        if anomalies:
            damage = {
                "lost": f"{totals['lost']:,} of {acknowledged:,} acknowledged elements were lost",
                "duplicates": f"{totals['duplicates']:,} came out again",
                "invented": f"{totals['invented']:,} were never put in",
            }
            summary = f"{'; '.join(text for kind, text in damage.items() if totals[kind])}."
            return Verdict(self.info.name, "invalid", summary, first_anomalies(anomalies), counts)
        if undecided:
            summary = "Not every queue was seen empty at the end."
            return Verdict(self.info.name, "unknown", summary, counts=counts, reason=undecided)
        summary = f"All of {acknowledged:,} acknowledged elements came out, or may have, and none twice."
        return Verdict(self.info.name, "valid", summary, counts=counts, certificate={"keys": certificate})


def found_empty(call: Call) -> bool:
    """Whether a dequeue found nothing: it failed with "empty", or returned null."""
    return call.result is None if call.status == OK else call.refused("empty")


@dataclass(frozen=True)
class _Missing:
    """An acknowledged element that no client got, and a later dequeue that found nothing, if there is one."""

    enqueue: Call
    empty: Call | None

    @property
    def deadline(self) -> int:
        """The event by which a client must have begun to take it."""
        return self.empty.response if self.empty is not None else NEVER


class _Queue:
    """One queue.

    Attributes:
        enqueues_of: For each element, the enqueues that may have happened.
        dequeues_of: For each element, the dequeues that returned it.
        missing: The elements that no client received, by deadline.
        indeterminate: The indeterminate dequeues, in order of invocation.
    """

    def __init__(self, calls: Sequence[Call]) -> None:
        self.key = calls[0].key
        self.enqueues_of: dict[Hashable, list[Call]] = {}
        self.dequeues_of: dict[Hashable, list[Call]] = {}
        self.indeterminate = [call for call in calls if call.f == "dequeue" and call.indeterminate]
        empties: list[Call] = []
        for call in calls:
            if call.f == "enqueue":
                if call.status != FAIL:
                    self.enqueues_of.setdefault(token_of(call.argument), []).append(call)
            elif found_empty(call):
                empties.append(call)
            elif call.status == OK:
                self.dequeues_of.setdefault(token_of(call.result), []).append(call)
        begun = [call.invoke for call in empties]
        next_empty = [*first_to_end(empties), None]
        self.missing: list[_Missing] = []
        for element, enqueues in self.enqueues_of.items():
            if len(enqueues) > (taken := len(self.dequeues_of.get(element, ()))):
                # Of equal elements, assume that those with the earliest deadlines came out.
                copies = [_Missing(call, next_empty[bisect_left(begun, call.response)]) for call in enqueues if call.ok]
                copies.sort(key=lambda item: item.deadline, reverse=True)
                self.missing += copies[: max(0, len(copies) - taken)]
        self.missing.sort(key=lambda item: item.deadline)

    def anomalies(self, totals: dict[str, int]) -> list[Anomaly]:
        """List the anomalies, and add their numbers to `totals`."""
        anomalies = []
        for element, dequeues in self.dequeues_of.items():
            enqueues = self.enqueues_of.get(element, [])
            begun = min((call.invoke for call in enqueues), default=NEVER)
            early = [call for call in dequeues if call.response < begun]
            anomalies += [self._describe_invented(call, enqueues) for call in early]
            totals["invented"] += len(early)
            acknowledged = sum(call.ok for call in enqueues)
            totals["recovered"] += min(len(dequeues), len(enqueues)) - min(len(dequeues), acknowledged)
            if enqueues and len(dequeues) > len(enqueues):
                totals["duplicates"] += len(dequeues) - len(enqueues)
                anomalies.append(self._describe_duplicate(enqueues, dequeues))
        lost = self._count_lost()
        totals["lost"] += lost
        if lost:
            anomalies += self._report_losses(lost)
        return anomalies

    def _count_lost(self) -> int:
        """Count the elements that are certainly lost: more than indeterminate dequeues had begun by some deadline."""
        begun = [call.invoke for call in self.indeterminate]
        deadlines = [item.deadline for item in self.missing if item.empty is not None]
        return max([0, *(n - bisect_left(begun, deadline) for n, deadline in enumerate(deadlines, 1))])

    def _report_losses(self, lost: int) -> list[Anomaly]:
        """Build an anomaly for each element that no dequeue can have taken, else one for several elements."""
        begun = [call.invoke for call in self.indeterminate]
        known = [item for item in self.missing if item.empty is not None]
        certain = [item for item in known if not bisect_left(begun, item.deadline)]
        if certain:
            return [self._describe_loss([item], 0) for item in certain]
        for number, item in enumerate(known, 1):
            takers = bisect_left(begun, item.deadline)
            if number > takers:
                return [self._describe_loss(known[number - takers - 1 : number], takers)]
        raise AssertionError(f"{lost} elements are lost, but none is found")

    def match_indeterminate(self) -> list[list[int]]:
        """List pairs [enqueue, indeterminate dequeue] that explain the missing elements."""
        known = [item for item in self.missing if item.empty is not None]
        return [[item.enqueue.invoke, call.invoke] for item, call in zip(known, self.indeterminate, strict=False)]

    def undrained(self) -> str:
        """Say why it is unknown whether an element is lost, or return ""."""
        unknown = sum(item.empty is None for item in self.missing)
        if not unknown:
            return ""
        elements = "element" if unknown == 1 else "elements"
        return f"{unknown:,} {elements} never left queue{format_name(self.key)}, which was not seen empty afterwards."

    # ── in words ─────────────────────────────────────────────────────────────────────────────────────────────────────

    def _anomaly(self, name: str, rule: str, ops: Sequence[Call], sentence: str, **more: Any) -> Anomaly:
        indices = tuple(sorted({call.invoke for call in ops}))
        return Anomaly(name, GUARANTEE, sentence, self.key, indices, ops[-1].invoke, "", rule, more)

    def _describe_invented(self, dequeue: Call, enqueues: Sequence[Call]) -> Anomaly:
        why = "before any client began to put it in" if enqueues else "but it was never put in"
        sentence = f"p{dequeue.process} got {format_value(dequeue.result)} out of queue{format_name(self.key)}, {why}."
        return self._anomaly("invented-element", "queue-invented", (dequeue,), sentence, dequeue=dequeue.invoke)

    def _describe_duplicate(self, enqueues: Sequence[Call], dequeues: Sequence[Call]) -> Anomaly:
        shown = dequeues[: len(enqueues) + 1]
        who = " and ".join(str(call.process) for call in shown[-2:])
        sentence = (
            f"Processes {who} both got {format_value(shown[-1].result)} out of queue{format_name(self.key)}, "
            f"into which it was put {format_times(len(enqueues))} at most."
        )
        indices = [call.invoke for call in shown]
        return maybe_retried(
            self._anomaly("duplicate-element", "queue-twice", (*enqueues, *shown), sentence, dequeues=indices)
        )

    def _describe_loss(self, items: Sequence[_Missing], takers: int) -> Anomaly:
        last = items[-1]
        assert last.empty is not None
        several = len(items) > 1
        kind = f"{len(items)} elements" if several else f"element {format_value(last.enqueue.argument)}"
        them = "some of them" if takers else "them" if several else "it"
        enough = f", and {format_count(takers, 'indeterminate dequeue')} cannot have got all of them" if takers else ""
        sentence = (
            f"Queue{format_name(self.key)} acknowledged {kind} and lost {them}: p{last.empty.process} found the queue "
            f"empty, and no client ever received {'them' if several else 'it'}{enough}."
        )
        ops = (*(item.enqueue for item in items), *(item.empty for item in items if item.empty), last.empty)
        pairs = [[item.enqueue.invoke, item.empty.invoke] for item in items if item.empty]
        return self._anomaly("lost-element", "queue-lost", ops, sentence, pairs=pairs)
