"""Judges sets and counters for eventual consistency, and measures how long they took to converge.

    add 1 → ok, read → [], final read at n1 → [1], final read at n2 → [1]         valid; the first read lagged
    add 1 → ok, read → [], final read at n1 → [1], final read at n2 → []          n2 did not converge

The time to converge is the longest time from the acknowledgement of a change to the beginning of a read that lacks it.
Reads only sample the nodes, so the true time may be longer.

The answer is "unknown" if an object has no final read after its last acknowledged change, or one got no answer. Where
final reads are marked, that holds for each node.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

import msgspec

from splitbrain.checkers.certificates.eventual import verify_eventual
from splitbrain.checkers.datatypes.calls import Call, by_key
from splitbrain.checkers.eventual import counters, sets
from splitbrain.checkers.eventual.final_reads import describe_unread, find_unanswered, select_final
from splitbrain.checkers.finding import verdict_of
from splitbrain.checkers.protocol import Budget, CheckerInfo
from splitbrain.checkers.wording import format_count, format_name
from splitbrain.harness.base.memory import gc_paused
from splitbrain.harness.history import History
from splitbrain.harness.history.op import process_name
from splitbrain.harness.history.verdict import Anomaly, AnomalyKind, Verdict

_SETS: Final = ("eventual-set", "grow-set", "set", "set-final", "set-full")
_COUNTERS: Final = ("counter", "counter-bounds", "eventual-counter")
KINDS: Final = (
    AnomalyKind(
        name="missing-element",
        headline="The nodes did not converge",
        one="element is missing from a final read",
        many="elements are missing from a final read",
        severity=97,
        counted="missing",
        out_of="acknowledged_elements",
    ),
    AnomalyKind(
        name="wrong-final-sum",
        headline="A counter did not converge to its sum",
        one="final read has a wrong sum",
        many="final reads have a wrong sum",
        severity=96,
        counted="anomalies",
        out_of="final_reads",
    ),
)


@dataclass(frozen=True)
class Eventual:
    """Sets and counters whose reads may lag: the final reads are complete on every node."""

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
        objects = by_key(history, frozenset({"add", "increment", "read"})).values()
        are_counters = _has_counters(history.header.model, [call for calls in objects for call in calls])
        anomalies: list[Anomaly] = []
        doubts = [] if objects else ["the history has no adds or reads"]
        lagging: list[tuple[Call, Call]] = []
        judged: list[int] = []
        acknowledged = 0
        for calls in objects:
            adds = [call for call in calls if call.f != "read"]
            reads = [call for call in calls if call.f == "read" and call.ok]
            asked = select_final(history, (call for call in calls if call.f == "read"))
            final_reads = [read for read in asked if read.ok]
            judged += [read.invoke for read in final_reads]
            acknowledged += sum(add.ok for add in adds)
            doubts.append(_find_doubt(history, adds, asked) or describe_unread(history, calls, final_reads))
            try:
                if are_counters:
                    anomalies += counters.find_anomalies(history, adds, final_reads)
                    lagging += counters.pair_lagging(history.header.initial or 0, adds, reads)
                else:
                    anomalies += sets.find_anomalies(history, adds, reads, final_reads)
                    lagging += sets.pair_lagging(adds, reads)
            except counters.UnlistableSumsError as error:
                doubts.append(str(error))
        if history.header.final_reads == "guessed":
            certain = [anomaly for anomaly in anomalies if anomaly.name == "invented-element"]
            if len(certain) < len(anomalies):
                doubts.append('the last reads are incomplete, but without times or "final?" they may just lag')
            anomalies = certain
        if not judged:
            doubts.append("no final read succeeded")

        counts = {"keys": len(objects), "final_reads": len(judged)}
        if are_counters:
            counts |= {"acknowledged_additions": acknowledged, "lagging_reads": len(lagging)}
        else:
            names = Counter(anomaly.name for anomaly in anomalies)
            counts |= {"acknowledged_elements": acknowledged, "late_elements": len(lagging)}
            counts |= {"lost": names["lost-element"], "missing": names["missing-element"]}
            counts["invented"] = names["invented-element"]
        convergence_s = _measure_convergence(history, lagging)
        summary = _summarize(len(judged), acknowledged, len(lagging), convergence_s, are_counters=are_counters)
        undecided = next(filter(None, doubts), "")
        verdict = verdict_of(
            self.info.name, anomalies, counts, summary, undecided, counters=are_counters, final_reads=sorted(judged)
        )
        if verdict.answer != "valid" or convergence_s is None:
            return verdict
        return msgspec.structs.replace(verdict, measures={"convergence_s": convergence_s})


def _has_counters(model: str, calls: Sequence[Call]) -> bool:
    if model:
        return model in _COUNTERS
    return any(call.f == "read" and call.ok and isinstance(call.result, int | float) for call in calls)


def _find_doubt(history: History, adds: Sequence[Call], asked: Sequence[Call]) -> str:
    """Why the final reads that were `asked` of an object cannot show that it converged; "" if they can."""
    if (unanswered := find_unanswered(history, asked)) is not None:
        return f"the final read by {process_name(unanswered.process)} did not succeed, so its node may lack something"
    end = max((read.response for read in asked if read.ok), default=-1)
    unread = [add for add in adds if add.ok and add.invoke > end]
    if not unread:
        return ""
    changes = format_count(len(unread), "acknowledged change")
    of_key = "" if unread[0].key is None else f" of{format_name(unread[0].key)}"
    return f'no final read follows {changes}{of_key}: the run was cut off, or its last reads lack "final?"'


def _measure_convergence(history: History, lagging: Sequence[tuple[Call, Call]]) -> float | None:
    """The longest time from a change to a read that lacks it, in seconds; None if the history has no times."""
    if not history.last_ns:
        return None
    longest_ns = 0
    for add, read in lagging:
        acknowledged_ns = history.events[add.response].time
        begun_ns = history.events[read.invoke].time
        if acknowledged_ns is not None and begun_ns is not None:
            longest_ns = max(longest_ns, begun_ns - acknowledged_ns)
    return longest_ns / 1e9


def _summarize(reads: int, changes: int, late: int, convergence_s: float | None, *, are_counters: bool) -> str:
    complete = f"{format_count(reads, 'final read')} had every acknowledged change ({changes:,})."
    if not late:
        return f"No read lagged. {complete}"
    lag = f"{format_count(late, 'read')} lagged" if are_counters else f"{format_count(late, 'element')} came late"
    if convergence_s is None:
        return f"{lag}. {complete}"
    return f"Time to converge: at least {convergence_s:.3f} s; {lag}. {complete}"
