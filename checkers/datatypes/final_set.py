"""Sets, judged by their final read: it shows every acknowledged element once, and no element that was never added.

    lost         acknowledged before the final read began, but missing from it
    unexpected   in it, although no client can have added it by then: never added, only failed adds, or added later
    duplicated   in it more than once
    recovered    in it, although the add was indeterminate (only counted)

Every read that is marked `final?` is judged, or else the last one that succeeded. A result of null is the empty set, as
some products return it if the key is gone. Elements acknowledged during the final read may be missing. If one was
acknowledged after the last, the answer is "unknown".

    add 1 → ok, add 2 → ok, read → [1]            2 is lost

Limits: other reads are ignored; `set-full` checks those. Takes O(n).
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Hashable, Iterator, Sequence
from dataclasses import dataclass
from typing import Any

from splitbrain.checkers.certificates.invariants import verify_final_set
from splitbrain.checkers.datatypes.calls import Call, by_key, is_marked_final
from splitbrain.checkers.finding import finding, verdict_of
from splitbrain.checkers.json_values import token_of
from splitbrain.checkers.protocol import Budget, CheckerInfo
from splitbrain.checkers.wording import format_name, format_times, format_value, maybe_retried
from splitbrain.harness.base.deadline import checkpoint
from splitbrain.harness.base.memory import gc_paused
from splitbrain.harness.history import History
from splitbrain.harness.history.verdict import Anomaly, Verdict


@dataclass(frozen=True)
class FinalSet:
    """Sets, by their final reads."""

    info = CheckerInfo(
        name="set-final",
        polls_budget=True,
        models=("grow-set", "set", "set-final", "set-full"),
        unsupported=("remove",),
        cost="O(n)",
        source="the set test of Jepsen",
    )
    verify = staticmethod(verify_final_set)

    @gc_paused()
    def check(self, history: History, budget: Budget) -> Verdict:
        """Judge every set."""
        keys = by_key(history, frozenset({"add", "read"}))
        anomalies: list[Anomaly] = []
        counts = {"keys": len(keys), "acknowledged_elements": 0, "lost": 0, "never_read": 0}
        counts |= {"recovered": 0, "never_tried": 0}
        undecided = "" if keys else "the history has no adds or reads"
        for calls in keys.values():
            checkpoint()
            reads = [call for call in calls if call.f == "read" and call.ok]
            final_reads = [read for read in reads if is_marked_final(history, read)] or reads[-1:]
            if not final_reads or not all(isinstance(read.result, list | tuple | None) for read in final_reads):
                undecided = undecided or f"set{format_name(calls[0].key)} was never read as a list"
                continue
            adds: dict[Hashable, list[Call]] = {}
            for call in calls:
                if call.f == "add":
                    adds.setdefault(token_of(call.argument), []).append(call)
            anomalies += _compare_final_reads(final_reads, adds, counts)
        if counts["never_read"]:
            undecided = undecided or f"no set was read after {counts['never_read']:,} of the acknowledged adds"
        wrong = f"{counts['lost']:,} of {counts['acknowledged_elements']:,} acknowledged elements were lost."
        summary = "The final read shows all that was acknowledged."
        return verdict_of(self.info.name, anomalies, counts, summary, undecided, wrong if counts["lost"] else "")


def _compare_final_reads(
    reads: Sequence[Call], adds: dict[Hashable, list[Call]], counts: dict[str, int]
) -> list[Anomaly]:
    """Report each kind of anomaly once per element. The counts, apart from the lost elements, are the last read's."""
    found: dict[tuple[str, Hashable], Anomaly] = {}
    for read in reads:
        for anomaly in _compare_final_read(read, adds, counts if read is reads[-1] else dict(counts)):
            found.setdefault((anomaly.name, token_of(anomaly.certificate["element"])), anomaly)
    counts["lost"] += sum(name == "lost" for name, _ in found)
    return list(found.values())


def _compare_final_read(final: Call, adds: dict[Hashable, list[Call]], counts: dict[str, int]) -> Iterator[Anomaly]:
    shown: dict[Hashable, Any] = {token_of(element): element for element in final.result or ()}
    times = Counter(map(token_of, final.result or ()))
    subject = f"The final read of set{format_name(final.key)}, by p{final.process},"
    for token, calls in adds.items():
        checkpoint()
        acknowledged = [call for call in calls if call.ok]
        counts["acknowledged_elements"] += bool(acknowledged)
        counts["recovered"] += token in shown and not acknowledged and any(call.indeterminate for call in calls)
        before = next((call for call in acknowledged if call.response < final.invoke), None)
        counts["never_read"] += bool(acknowledged) and before is None and token not in shown
        if before is not None and token not in shown:
            sentence = f"{subject} lacks {format_value(before.argument)}, which was acknowledged before it began."
            yield finding("lost", "set-final:lost", [before], final, sentence, element=before.argument)
    for token, element in shown.items():
        if times[token] > 1:
            sentence = f"{subject} shows {format_value(element)} {format_times(times[token])}."
            yield maybe_retried(finding("duplicated", "set-final:duplicated", [], final, sentence, element=element))
        calls = adds.get(token, [])
        if not any((call.ok or call.indeterminate) and call.invoke < final.response for call in calls):
            counts["never_tried"] += not calls
            sentence = f"{subject} shows {format_value(element)}, {_explain_unexpected(calls)}."
            yield finding("unexpected", "set-final:unexpected", calls[:1], final, sentence, element=element)


def _explain_unexpected(calls: Sequence[Call]) -> str:
    if not calls:
        return "which was never added"
    possible = any(call.ok or call.indeterminate for call in calls)
    return "before any client began to add it" if possible else "whose add failed"
