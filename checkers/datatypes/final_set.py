"""Checks that the final read of a set shows every acknowledged element once, and no element that was never added.

This is the set test of Jepsen. It compares the read with the adds, element by element, in O(n):

    lost         acknowledged before the final read began, but missing from it
    unexpected   in it, although no client can have added it by then: never added, only failed adds, or added later
    duplicated   in it more than once
    recovered    in it, although the add was indeterminate (only counted)

    add 1 → ok, add 2 → ok, read → [1]            2 is lost

Every read that is marked `final?` is checked, or else the last one that succeeded. A result of null is the empty set,
since some products return null if the key does not exist. An element may be missing if it was acknowledged only after
the last of these reads began; then the result is "unknown".

Limitations: other reads are ignored; `set-full` checks those.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Hashable, Iterator, Sequence
from dataclasses import dataclass
from typing import Any

from splitbrain.base.deadline import check_deadline
from splitbrain.base.memory import gc_paused
from splitbrain.checkers.certificates.invariants import verify_final_set
from splitbrain.checkers.core.calls import Call, group_by_key, is_marked_final
from splitbrain.checkers.core.json_values import to_token
from splitbrain.checkers.core.protocol import Budget, CheckerInfo
from splitbrain.checkers.core.verdict_builders import build_verdict, record_anomaly
from splitbrain.checkers.core.wording import add_retry_note, format_name, format_times, format_value
from splitbrain.history import History
from splitbrain.history.operations import FAIL
from splitbrain.verdicts.verdict import Anomaly, Verdict


@dataclass(frozen=True)
class FinalSet:
    """Checks that the final reads of a set have no lost, unexpected or duplicate elements, like Jepsen's set."""

    info = CheckerInfo(
        name="set-final",
        polls_budget=True,
        models=("grow-set", "set", "set-final", "set-full"),
        unsupported=("remove", "contains"),
        cost="O(n)",
        source="the set test of Jepsen",
    )
    verify = staticmethod(verify_final_set)

    @gc_paused()
    def check(self, history: History, budget: Budget) -> Verdict:
        keys = group_by_key(history, frozenset({"add", "read"}))
        anomalies: list[Anomaly] = []
        counts = {
            "keys": len(keys),
            "acknowledged_elements": 0,
            "lost": 0,
            "never_read": 0,
            "recovered": 0,
            "never_tried": 0,
        }
        why_inconclusive = "" if keys else "the history has no adds or reads"
        for calls in keys.values():
            check_deadline()
            reads = [call for call in calls if call.f == "read" and call.ok]
            marked_reads = [read for read in reads if is_marked_final(history, read)]
            final_reads = marked_reads or reads[-1:]
            if not final_reads or not all(isinstance(read.result, list | tuple | None) for read in final_reads):
                why_inconclusive = why_inconclusive or f"set{format_name(calls[0].key)} was never read as a list"
                continue
            adds_of: dict[Hashable, list[Call]] = {}
            for call in calls:
                if call.f == "add":
                    adds_of.setdefault(to_token(call.argument), []).append(call)
            anomalies += _compare_final_reads(final_reads, adds_of, counts)

        if counts["never_read"] and not why_inconclusive:
            why_inconclusive = f"no set was read after {counts['never_read']:,} of the acknowledged adds"
        invalid_summary = ""
        if counts["lost"]:
            invalid_summary = (
                f"{counts['lost']:,} of {counts['acknowledged_elements']:,} acknowledged elements were lost."
            )
        summary = "The final read contains every acknowledged element."
        return build_verdict(self.info.name, anomalies, counts, summary, why_inconclusive, invalid_summary)


def _compare_final_reads(
    reads: Sequence[Call], adds_of: dict[Hashable, list[Call]], counts: dict[str, int]
) -> list[Anomaly]:
    """Report each type of anomaly once per element, and add to `counts`.

    An element counts as lost if it is missing from any of the reads. The other counts come from the last read alone.
    """
    anomalies: dict[tuple[str, Hashable], Anomaly] = {}
    for read in reads:
        read_counts = counts if read is reads[-1] else dict(counts)
        for anomaly in _compare_final_read(read, adds_of, read_counts):
            element = to_token(anomaly.certificate["element"])
            anomalies.setdefault((anomaly.name, element), anomaly)
    counts["lost"] += sum(anomaly.name == "lost" for anomaly in anomalies.values())
    return list(anomalies.values())


def _compare_final_read(read: Call, adds_of: dict[Hashable, list[Call]], counts: dict[str, int]) -> Iterator[Anomaly]:
    elements = read.result or ()
    shown: dict[Hashable, Any] = {to_token(element): element for element in elements}
    times_shown = Counter(map(to_token, elements))
    subject = f"The final read of set{format_name(read.key)}, by p{read.process},"

    # Every acknowledged add must be in the read.
    for token, adds in adds_of.items():
        check_deadline()
        acknowledged = [add for add in adds if add.ok]
        if not acknowledged:
            if token in shown and any(add.indeterminate for add in adds):
                counts["recovered"] += 1
            continue
        counts["acknowledged_elements"] += 1
        if token in shown:
            continue
        earlier_add = next((add for add in acknowledged if add.response < read.invoke), None)
        if earlier_add is None:
            counts["never_read"] += 1
        else:
            element = earlier_add.argument
            sentence = f"{subject} lacks {format_value(element)}, which was acknowledged before it began."
            yield record_anomaly("lost", "set-final:lost", [earlier_add], read, sentence, element=element)

    # Every element of the read must have been added.
    for token, element in shown.items():
        if times_shown[token] > 1:
            sentence = f"{subject} shows {format_value(element)} {format_times(times_shown[token])}."
            yield add_retry_note(
                record_anomaly("duplicated", "set-final:duplicated", [], read, sentence, element=element)
            )
        adds = adds_of.get(token, [])
        if not adds:
            counts["never_tried"] += 1
        if not any(add.status != FAIL and add.invoke < read.response for add in adds):
            sentence = f"{subject} shows {format_value(element)}, {_explain_unexpected(adds)}."
            yield record_anomaly("unexpected", "set-final:unexpected", adds[:1], read, sentence, element=element)


def _explain_unexpected(adds: Sequence[Call]) -> str:
    if not adds:
        return "which was never added"
    if all(add.status == FAIL for add in adds):
        return "whose add failed"
    return "before any client began to add it"
