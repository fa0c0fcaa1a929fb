"""Checks that every acknowledged element is dequeued, and nothing else is. The order does not matter.

`ExactlyOnce` has three rules:

    queue-invented   an element was dequeued that no client can have enqueued before
    queue-twice      an element was dequeued more often than it can have been enqueued
    queue-lost       an element was acknowledged, a later dequeue found the queue empty, and no client received it

Only an empty queue shows a loss, so a run ends with dequeues until every queue is empty. If elements are missing and
the queue was not seen empty afterwards, the result is "unknown".

An indeterminate dequeue may have removed one element. So each missing element has a *deadline*, the end of the next
dequeue that found the queue empty, and needs a distinct indeterminate dequeue that began before then. Matching them
by earliest deadline first is optimal, and takes O(n log n).

    enqueue 5 → ok; dequeue → empty                            5 is lost
    enqueue 5 → ok; dequeue → timeout; dequeue → empty         the indeterminate dequeue may have removed 5

An element that was dequeued although its enqueue was indeterminate counts as "recovered".

`AtLeastOnce` is the total-queue test of Jepsen, with real time taken into account. It allows and counts redeliveries.
It also allows an element whose enqueue failed: a broker may deliver a message that it did not acknowledge. Such a queue
looks empty while an element is in flight to a consumer, and delivers it later. So only a *drain* shows a loss: the last
dequeue that found the queue empty, if no later one got an element. In a run, it must be a final read.

Limitations: the rules are exact for elements that are enqueued once; for others, anomalies may be missed. If the queue
was found empty while it held an element that was dequeued later, only the linearizability checker reports that.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Hashable, Sequence
from dataclasses import dataclass, replace
from operator import attrgetter
from typing import Any, Final

import msgspec

from splitbrain.base.memory import gc_paused
from splitbrain.base.words import format_count
from splitbrain.checkers.certificates.total_queue import verify_at_least_once, verify_exactly_once
from splitbrain.checkers.core.calls import Call, find_earliest_ends, group_by_key, select_anomalies
from splitbrain.checkers.core.examples import with_anomalies
from splitbrain.checkers.core.json_values import to_token
from splitbrain.checkers.core.protocol import Budget, CheckerInfo
from splitbrain.checkers.core.wording import add_retry_note, format_name, format_times, format_value
from splitbrain.formats.infer_model import DRAIN
from splitbrain.history import History
from splitbrain.history.op import FINAL_READS, FINAL_READS_TIMED_OUT, process_name
from splitbrain.history.operations import FAIL, NEVER, OK
from splitbrain.verdicts.hierarchy import AT_LEAST_ONCE, EXACTLY_ONCE
from splitbrain.verdicts.verdict import Anomaly, Verdict

QUEUE_MODELS: Final = ("queue", "total-queue")
DRAINED_AFTER_NS: Final = 10 * 10**9
"""An at-least-once queue counts as drained if it delivered nothing for this long."""


@dataclass(frozen=True)
class ExactlyOnce:
    """Checks exactly-once delivery: no lost, duplicated or unexpected elements."""

    info = CheckerInfo(
        name=EXACTLY_ONCE,
        polls_budget=True,
        models=QUEUE_MODELS,
        needs_dequeues=True,
        cost="O(n log n)",
        source="after the total-queue test of Jepsen",
    )
    verify = staticmethod(verify_exactly_once)
    allows_redelivery = False

    @gc_paused()
    def check(self, history: History, budget: Budget) -> Verdict:
        name = self.info.name
        if DRAIN in history.operations.fs:
            return Verdict(
                checker=name,
                answer="unknown",
                summary="Drains must be expanded into dequeues first.",
                reason="the history has drains; splitbrain.formats.drains expands them into dequeues.",
            )

        keys = group_by_key(history, frozenset({"enqueue", "dequeue"}))
        anomalies: list[Anomaly] = []
        why_inconclusive = "" if keys else "no operation is an enqueue or a dequeue."
        totals = {"lost": 0, "duplicates": 0, "invented": 0, "recovered": 0}
        matchings = []
        unaccounted = 0
        drains_begin = _find_start_of_drains(history)
        for calls in keys.values():
            if budget.spent():
                why_inconclusive = "the time ran out"
                break
            queue = _RedeliveringQueueCalls(calls, drains_begin) if self.allows_redelivery else _QueueCalls(calls)
            unaccounted += len(queue.missing)
            anomalies += queue.find_anomalies(totals)
            why_inconclusive = why_inconclusive or queue.explain_undrained()
            matchings.append({"key": queue.key, "doubtful": queue.match_indeterminate()})

        acknowledged = sum(call.ok and call.f == "enqueue" for calls in keys.values() for call in calls)
        counts = {"anomalies": len(anomalies), "keys": len(keys), "acknowledged_elements": acknowledged, **totals}
        if anomalies:
            summary = _summarize_anomalies(totals, acknowledged, allows_redelivery=self.allows_redelivery)
            verdict = Verdict(checker=name, answer="invalid", summary=summary, counts=counts)
            return with_anomalies(verdict, anomalies, select_anomalies(anomalies))
        if why_inconclusive:
            summary = "Not every queue was drained at the end."
            return Verdict(checker=name, answer="unknown", summary=summary, counts=counts, reason=why_inconclusive)
        summary = f"All {acknowledged:,} acknowledged elements were dequeued, or may have been, with no duplicates."
        if self.allows_redelivery:
            summary = _summarize_deliveries(acknowledged, unaccounted, totals["duplicates"])
        caveat = ""
        if unaccounted:
            caveat = f"{unaccounted:,} of {acknowledged:,} acknowledged elements may be lost"
        certificate = {"keys": matchings}
        return Verdict(
            checker=name, answer="valid", summary=summary, counts=counts, caveat=caveat, certificate=certificate
        )


@dataclass(frozen=True)
class AtLeastOnce(ExactlyOnce):
    """Checks at-least-once delivery: no lost or unexpected elements. Redeliveries are allowed and counted."""

    info = replace(ExactlyOnce.info, name=AT_LEAST_ONCE, guarantees=None, source="the total-queue test of Jepsen")
    verify = staticmethod(verify_at_least_once)
    allows_redelivery = True


def _find_start_of_drains(history: History) -> int:
    """Return the event after which a dequeue that finds a queue empty can count as its drain."""
    if _timed_out_while_delivering(history):
        return NEVER
    marker = next((op.index for op in history.fault_events if op.f == FINAL_READS), None)
    if marker is None:
        return NEVER if history.header.plan else -1  # an interrupted run has drained nothing
    return marker


def _timed_out_while_delivering(history: History) -> bool:
    """Whether the final reads ran out of time less than `DRAINED_AFTER_NS` after an element was delivered."""
    timeout_event = next((op for op in history.fault_events if op.f == FINAL_READS_TIMED_OUT), None)
    if timeout_event is None:
        return False
    deliveries = (op for op in history.events if op.f == "dequeue" and op.type == "ok" and op.value is not None)
    return any((timeout_event.time or 0) - (op.time or 0) < DRAINED_AFTER_NS for op in deliveries)


def _summarize_deliveries(acknowledged: int, unaccounted: int, redeliveries: int) -> str:
    summary = f"{acknowledged - unaccounted:,} of {acknowledged:,} acknowledged elements were dequeued"
    summary += f"; {redeliveries:,} redelivered, which is allowed." if redeliveries else ", with no duplicates."
    if unaccounted:
        summary += f" Indeterminate dequeues may have taken the other {unaccounted:,}."
    return summary


def _summarize_anomalies(totals: dict[str, int], acknowledged: int, *, allows_redelivery: bool) -> str:
    findings = []
    if totals["lost"]:
        findings.append(f"{totals['lost']:,} of {acknowledged:,} acknowledged elements were lost")
    if totals["duplicates"]:
        findings.append(f"{totals['duplicates']:,} redelivered" + (", which is allowed" if allows_redelivery else ""))
    if totals["invented"]:
        findings.append(f"{totals['invented']:,} were never enqueued")
    return "; ".join(findings) + "."


def _found_empty(dequeue: Call) -> bool:
    """Whether a dequeue returned null, or failed with "empty"."""
    if dequeue.status == OK:
        return dequeue.result is None
    return dequeue.failed_with("empty")


@dataclass(frozen=True)
class _MissingElement:
    """An acknowledged element that no client received, and the first later dequeue that found the queue empty."""

    enqueue: Call
    empty_dequeue: Call

    @property
    def deadline(self) -> int:
        """The event by which a client must have begun to take it."""
        return self.empty_dequeue.response


class _QueueCalls:
    """The calls on one queue, and the rules for them.

    Attributes:
        enqueues_of: For each element, the enqueues that may have happened.
        dequeues_of: For each element, the dequeues that returned it.
        indeterminate_starts: The invocations of the indeterminate dequeues, ascending.
        missing: The elements that no client received although the queue was seen empty afterwards, by deadline.
        undrained_count: The number of elements that no client received, and that may still be in the queue.
    """

    guarantee = EXACTLY_ONCE
    undrained_reason = "was not seen empty afterwards"
    allows_redelivery = False

    def __init__(self, calls: Sequence[Call]) -> None:
        self.key = calls[0].key
        self.enqueues_of: dict[Hashable, list[Call]] = {}
        self.dequeues_of: dict[Hashable, list[Call]] = {}
        self.indeterminate_starts: list[int] = []
        empty_dequeues: list[Call] = []
        for call in calls:
            if call.f == "enqueue":
                if call.status != FAIL or self.allows_redelivery:
                    self.enqueues_of.setdefault(to_token(call.argument), []).append(call)
            elif _found_empty(call):
                empty_dequeues.append(call)
            elif call.status == OK:
                self.dequeues_of.setdefault(to_token(call.result), []).append(call)
            elif call.indeterminate:
                self.indeterminate_starts.append(call.invoke)

        self.missing: list[_MissingElement] = []
        self.undrained_count = 0
        self._collect_missing(empty_dequeues)

    def _collect_missing(self, empty_dequeues: Sequence[Call]) -> None:
        empty_starts = [call.invoke for call in empty_dequeues]
        first_empty_from = find_earliest_ends(empty_dequeues)
        for element, enqueues in self.enqueues_of.items():
            taken_count = len(self.dequeues_of.get(element, ()))
            if taken_count >= len(enqueues):
                continue
            acknowledged = [call for call in enqueues if call.ok]
            missing_count = max(0, len(acknowledged) - taken_count)
            with_deadline = []
            for enqueue in acknowledged:
                next_empty = bisect_left(empty_starts, enqueue.response)
                if next_empty < len(empty_dequeues):
                    with_deadline.append(_MissingElement(enqueue=enqueue, empty_dequeue=first_empty_from[next_empty]))

            # Of equal elements, assume that those with the earliest deadlines were dequeued. So the missing ones are
            # first those without a deadline, and then those with the latest.
            undrained_count = min(missing_count, len(acknowledged) - len(with_deadline))
            self.undrained_count += undrained_count
            with_deadline.sort(key=attrgetter("deadline"), reverse=True)
            self.missing += with_deadline[: missing_count - undrained_count]
        self.missing.sort(key=attrgetter("deadline"))

    def find_anomalies(self, totals: dict[str, int]) -> list[Anomaly]:
        """List the anomalies, and add their numbers to `totals`."""
        anomalies = []
        for element, dequeues in self.dequeues_of.items():
            enqueues = self.enqueues_of.get(element, [])
            first_start = enqueues[0].invoke if enqueues else NEVER
            for dequeue in dequeues:
                if dequeue.response < first_start:
                    totals["invented"] += 1
                    anomalies.append(self._describe_invented(dequeue, enqueues))

            explained_count = min(len(dequeues), len(enqueues))
            acknowledged_count = sum(call.ok for call in enqueues)
            totals["recovered"] += max(0, explained_count - acknowledged_count)
            if enqueues and len(dequeues) > len(enqueues):
                totals["duplicates"] += len(dequeues) - len(enqueues)
                if not self.allows_redelivery:
                    anomalies.append(self._describe_duplicate(enqueues, dequeues))

        totals["lost"] += self._count_lost()
        return anomalies + self._find_losses()

    def _count_takers(self, element: _MissingElement) -> int:
        """Count the indeterminate dequeues that began early enough to take an element."""
        return bisect_left(self.indeterminate_starts, element.deadline)

    def _count_lost(self) -> int:
        """Count the elements that are certainly lost: the largest shortage of takers at any deadline."""
        lost = 0
        for due_count, element in enumerate(self.missing, 1):
            lost = max(lost, due_count - self._count_takers(element))
        return lost

    def _find_losses(self) -> list[Anomaly]:
        """Report each element that no dequeue can have taken, or else the first group with too few takers."""
        without_takers = [element for element in self.missing if self._count_takers(element) == 0]
        if without_takers:
            return [self._describe_loss([element], taker_count=0) for element in without_takers]
        for due_count, element in enumerate(self.missing, 1):
            taker_count = self._count_takers(element)
            if due_count > taker_count:
                group = self.missing[due_count - taker_count - 1 : due_count]
                return [self._describe_loss(group, taker_count)]
        return []

    def match_indeterminate(self) -> list[list[int]]:
        """List the pairs [enqueue, indeterminate dequeue] that explain the missing elements, as invocations."""
        pairs = zip(self.missing, self.indeterminate_starts, strict=False)
        return [[element.enqueue.invoke, dequeue] for element, dequeue in pairs]

    def explain_undrained(self) -> str:
        """Describe why it is unknown whether an element is lost, or return ""."""
        if not self.undrained_count:
            return ""
        elements = format_count(self.undrained_count, "element")
        return f"{elements} never left queue{format_name(self.key)}, which {self.undrained_reason}."

    # ── anomalies ────────────────────────────────────────────────────────────────────────────────────────────────────

    def _build_anomaly(self, name: str, rule: str, calls: Sequence[Call], sentence: str, **certificate: Any) -> Anomaly:
        """The last of the calls is the decisive operation."""
        return Anomaly(
            name=name,
            guarantee=self.guarantee,
            sentence=sentence,
            key=self.key,
            ops=tuple(sorted({call.invoke for call in calls})),
            decisive_op=calls[-1].invoke,
            rule=rule,
            certificate=certificate,
        )

    def _describe_invented(self, dequeue: Call, enqueues: Sequence[Call]) -> Anomaly:
        why = "before any client began to insert it" if enqueues else "but it was never enqueued"
        process = process_name(dequeue.process)
        sentence = f"{process} got {format_value(dequeue.result)} out of queue{format_name(self.key)}, {why}."
        return self._build_anomaly("invented-element", "queue-invented", [dequeue], sentence, dequeue=dequeue.invoke)

    def _describe_duplicate(self, enqueues: Sequence[Call], dequeues: Sequence[Call]) -> Anomaly:
        shown = dequeues[: len(enqueues) + 1]  # one too many is enough
        first, second = shown[-2:]
        sentence = (
            f"Processes {first.process} and {second.process} both got {format_value(second.result)} out of "
            f"queue{format_name(self.key)}, into which it was put {format_times(len(enqueues))} at most."
        )
        invocations = [call.invoke for call in shown]
        calls = [*enqueues, *shown]
        anomaly = self._build_anomaly("duplicate-element", "queue-twice", calls, sentence, dequeues=invocations)
        anomaly = add_retry_note(anomaly)
        advice = f"If the queue may redeliver, add --check {AT_LEAST_ONCE}."
        return msgspec.structs.replace(anomaly, sentence=f"{anomaly.sentence} {advice}")

    def _describe_loss(self, elements: Sequence[_MissingElement], taker_count: int) -> Anomaly:
        """Report that these elements, one more than there are takers, cannot all have been taken."""
        last = elements[-1]
        queue = f"Queue{format_name(self.key)}"
        found_empty = f"p{last.empty_dequeue.process} found the queue empty"
        if taker_count == 0:
            sentence = (
                f"{queue} acknowledged element {format_value(last.enqueue.argument)} and lost it: {found_empty}, and "
                "no client ever received it."
            )
        else:
            takers = format_count(taker_count, "indeterminate dequeue")
            sentence = (
                f"{queue} acknowledged {len(elements)} elements and lost some of them: {found_empty}, and "
                f"no client ever received them, and {takers} cannot have received all of them."
            )
        enqueues = [element.enqueue for element in elements]
        empty_dequeues = [element.empty_dequeue for element in elements]
        pairs = [[element.enqueue.invoke, element.empty_dequeue.invoke] for element in elements]
        return self._build_anomaly("lost-element", "queue-lost", enqueues + empty_dequeues, sentence, pairs=pairs)


class _RedeliveringQueueCalls(_QueueCalls):
    """The calls on an at-least-once queue. Of the dequeues that found it empty, only its drain counts."""

    guarantee = AT_LEAST_ONCE
    undrained_reason = "was not drained at the end"
    allows_redelivery = True

    def __init__(self, calls: Sequence[Call], drains_begin: int) -> None:
        self._drains_begin = drains_begin
        super().__init__(calls)

    def _collect_missing(self, empty_dequeues: Sequence[Call]) -> None:
        last_delivery = max((call.invoke for calls in self.dequeues_of.values() for call in calls), default=-1)
        drains = [
            call for call in empty_dequeues[-1:] if call.invoke > self._drains_begin and call.response > last_delivery
        ]
        super()._collect_missing(drains)
