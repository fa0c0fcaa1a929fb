"""Checks sets and counters for eventual consistency, and measures how long they took to converge.

    add 1 → ok, read → [], final read at n1 → [1], final read at n2 → [1]         valid; the first read lagged
    add 1 → ok, read → [], final read at n1 → [1], final read at n2 → []          n2 did not converge

The convergence time is the longest time from the acknowledgement of a change to the beginning of a read that misses it.
Reads only sample the nodes, so the true time may be longer.

The result is "unknown" if an object has no final read after its last acknowledged change, or if a final read got no
response. Where the history marks its final reads, every node needs one.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Final

import msgspec

from splitbrain.base.memory import gc_paused
from splitbrain.base.words import format_count
from splitbrain.checkers.certificates.eventual import verify_eventual
from splitbrain.checkers.core.calls import Call, group_by_key
from splitbrain.checkers.core.protocol import Budget, CheckerInfo
from splitbrain.checkers.core.verdict_builders import build_verdict
from splitbrain.checkers.core.wording import format_name
from splitbrain.checkers.eventual import counters, sets
from splitbrain.checkers.eventual.final_reads import (
    describe_failed_retry,
    describe_unread,
    find_unsuccessful_read,
    select_final,
    select_retried,
)
from splitbrain.history import History
from splitbrain.history.op import process_name
from splitbrain.verdicts.verdict import Anomaly, AnomalyKind, Verdict

_SETS: Final = ("eventual-set", "grow-set", "set", "set-final", "set-full")
_COUNTERS: Final = ("counter", "counter-bounds", "eventual-counter")
KINDS: Final = (
    AnomalyKind(
        name="missing-element",
        headline="Eventual consistency violated: the nodes did not converge",
        one="element is missing from a final read",
        many="elements are missing from a final read",
        severity=97,
        counted="missing",
        out_of="acknowledged_elements",
        cause="stale read",
    ),
    AnomalyKind(
        name="wrong-final-sum",
        headline="A counter did not converge to its sum",
        one="final read has a wrong sum",
        many="final reads have a wrong sum",
        severity=96,
        counted="anomalies",
        out_of="final_reads",
        cause="stale read",
    ),
)


@dataclass(frozen=True)
class Eventual:
    """Checks that sets and counters converge: reads may lag, but the final reads are complete on every node."""

    info = CheckerInfo(
        name="eventual",
        title="eventual consistency",
        kinds=KINDS,
        polls_budget=True,
        models=(*_SETS, *_COUNTERS),
        unsupported=("remove", "contains"),
        cost="O(n); for counters, times the sums of the indeterminate additions",
        source="the broadcast and counter tests of Maelstrom",
    )
    verify = staticmethod(verify_eventual)

    @gc_paused()
    def check(self, history: History, budget: Budget) -> Verdict:
        objects = group_by_key(history, frozenset({"add", "increment", "read"})).values()
        are_counters = _has_counters(history.header.model, [call for calls in objects for call in calls])
        analysis = _ConvergenceAnalysis(history, are_counters)
        if not objects:
            analysis.inconclusive_reasons.append("the history has no adds or reads")
        for calls in objects:
            analysis.check_object(calls)
        if history.header.final_reads == "guessed":
            analysis.drop_uncertain_anomalies()
        if not analysis.final_reads:
            analysis.inconclusive_reasons.append("no final read succeeded")

        convergence_s = _measure_convergence(history, analysis.lagging)
        verdict = build_verdict(
            self.info.name,
            analysis.anomalies,
            {"keys": len(objects), **analysis.count()},
            analysis.summarize(convergence_s),
            analysis.inconclusive_reasons[0] if analysis.inconclusive_reasons else "",
            counters=are_counters,
            final_reads=sorted(analysis.final_reads),
        )
        if analysis.retried_s and any(anomaly.name != "invented-element" for anomaly in analysis.anomalies):
            repetition = f"The final reads were retried for {analysis.retried_s:.0f} s"
            advice = f"{repetition}: if reads may lag longer, raise --recovery-limit."
            return msgspec.structs.replace(verdict, advice=advice)
        if verdict.answer != "valid" or convergence_s is None:
            return verdict
        return msgspec.structs.replace(verdict, measures={"convergence_s": convergence_s})


@dataclass
class _ConvergenceAnalysis:
    """Collects the anomalies and the lag of the objects of one history.

    Attributes:
        inconclusive_reasons: Reasons why the history cannot be valid, even if it has no anomaly.
        lagging: Pairs of an acknowledged add and a later read that lags behind it.
        final_reads: The invocations of the final reads that succeeded.
        retried_s: The longest time for which the final reads of an object were repeated.
    """

    history: History
    are_counters: bool
    anomalies: list[Anomaly] = field(default_factory=list)
    inconclusive_reasons: list[str] = field(default_factory=list)
    lagging: list[tuple[Call, Call]] = field(default_factory=list)
    final_reads: list[int] = field(default_factory=list)
    acknowledged_count: int = 0
    retried_s: float = 0.0

    def check_object(self, calls: Sequence[Call]) -> None:
        history = self.history
        adds = [call for call in calls if call.f != "read"]
        reads = [call for call in calls if call.f == "read" and call.ok]
        final_attempts = select_final(history, (call for call in calls if call.f == "read"))
        retried = select_retried(history, final_attempts)
        replaced = {read.invoke for read in retried}
        final_reads = [read for read in final_attempts if read.ok and read.invoke not in replaced]
        if retried:
            began_ns, ended_ns = (history.events[read.invoke].time or 0 for read in (retried[0], final_attempts[-1]))
            self.retried_s = max(self.retried_s, (ended_ns - began_ns) / 1e9)
        self.final_reads += [read.invoke for read in final_reads]
        self.acknowledged_count += sum(add.ok for add in adds)
        reason = (
            describe_failed_retry(history, retried, final_reads)
            or _explain_inconclusive(history, adds, final_attempts)
            or describe_unread(history, calls, final_reads)
        )
        if reason:
            self.inconclusive_reasons.append(reason)

        if not self.are_counters:
            self.anomalies += sets.find_anomalies(history, adds, reads, final_reads)
            self.lagging += sets.pair_lagging(adds, reads)
            return
        try:
            self.anomalies += counters.find_anomalies(history, adds, final_reads)
            self.lagging += counters.pair_lagging(history.header.initial or 0, adds, reads)
        except counters.SumEnumerationError as error:
            self.inconclusive_reasons.append(str(error))

    def drop_uncertain_anomalies(self) -> None:
        """Keep only the anomalies that hold whichever reads are final."""
        certain = [anomaly for anomaly in self.anomalies if anomaly.name == "invented-element"]
        if len(certain) < len(self.anomalies):
            self.inconclusive_reasons.append(
                'the last reads are incomplete, but without times or "final?" they may just lag'
            )
        self.anomalies = certain

    def count(self) -> dict[str, int]:
        if self.are_counters:
            return {
                "final_reads": len(self.final_reads),
                "acknowledged_additions": self.acknowledged_count,
                "lagging_reads": len(self.lagging),
            }
        by_name = Counter(anomaly.name for anomaly in self.anomalies)
        return {
            "final_reads": len(self.final_reads),
            "acknowledged_elements": self.acknowledged_count,
            "late_elements": len(self.lagging),
            "lost": by_name["lost-element"],
            "missing": by_name["missing-element"],
            "invented": by_name["invented-element"],
        }

    def summarize(self, convergence_s: float | None) -> str:
        """Write the summary of a valid verdict."""
        reads = format_count(len(self.final_reads), "final read")
        complete = f"{reads} reflected every acknowledged update ({self.acknowledged_count:,})."
        if not self.lagging:
            return f"No read lagged. {complete}"
        if self.are_counters:
            lag = f"{format_count(len(self.lagging), 'read')} lagged"
        else:
            lag = f"{format_count(len(self.lagging), 'element')} came late"
        if convergence_s is None:
            return f"{lag}. {complete}"
        return f"Convergence time: at least {convergence_s:.3f} s; {lag}. {complete}"


def _has_counters(model: str, calls: Sequence[Call]) -> bool:
    """Whether the objects are counters, not sets. If the header has no model, the results of reads decide."""
    if model:
        return model in _COUNTERS
    return any(call.f == "read" and call.ok and isinstance(call.result, int | float) for call in calls)


def _explain_inconclusive(history: History, adds: Sequence[Call], final_attempts: Sequence[Call]) -> str:
    """Describe why an object's final reads, of any outcome, cannot show that it converged. Return "" if they can."""
    unsuccessful = find_unsuccessful_read(history, final_attempts)
    if unsuccessful is not None:
        reader = process_name(unsuccessful.process)
        return f"the final read by {reader} did not succeed, so its node may be missing updates"
    last_end = max((read.response for read in final_attempts if read.ok), default=-1)
    unread = [add for add in adds if add.ok and add.invoke > last_end]
    if not unread:
        return ""
    changes = format_count(len(unread), "acknowledged change")
    of_key = "" if unread[0].key is None else f" of{format_name(unread[0].key)}"
    return f'no final read follows {changes}{of_key}: the run was interrupted, or its last reads lack "final?"'


def _measure_convergence(history: History, lagging: Sequence[tuple[Call, Call]]) -> float | None:
    """Return the longest time from a change to a read that misses it, in seconds; None without timestamps."""
    if not history.last_ns:
        return None
    longest_ns = 0
    for add, read in lagging:
        acknowledged_ns = history.events[add.response].time
        begun_ns = history.events[read.invoke].time
        if acknowledged_ns is not None and begun_ns is not None:
            longest_ns = max(longest_ns, begun_ns - acknowledged_ns)
    return longest_ns / 1e9
