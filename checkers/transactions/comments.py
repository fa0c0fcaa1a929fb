"""Checks that a read which sees a comment also sees all comments that were acknowledged before that one began.

    write 1 → ok, write 2 → ok, read → [2]        2 is visible without 1, which strict serializability forbids

Every write adds a unique id, and a read lists the ids that it sees. For each read, the checker takes the visible write
that began last, and looks for a missing write that had ended by then.

Cost: O(n log n) for n operations and ids read. Source: the comments test of Jepsen.

Limitations: ids that no operation wrote are only counted. The checker `set-full` finds reads that are merely stale.
"""

from __future__ import annotations

from collections.abc import Hashable, Set
from dataclasses import dataclass

from splitbrain.base.deadline import check_deadline
from splitbrain.checkers.certificates.invariants import verify_comments
from splitbrain.checkers.core.calls import Call, iterate_calls
from splitbrain.checkers.core.json_values import to_token
from splitbrain.checkers.core.protocol import Budget, CheckerInfo
from splitbrain.checkers.core.verdict_builders import build_verdict, record_anomaly
from splitbrain.checkers.core.wording import format_value
from splitbrain.history import History
from splitbrain.verdicts.verdict import Anomaly, Verdict


@dataclass(frozen=True)
class Comments:
    """Checks that no read sees a later write without an earlier one."""

    info = CheckerInfo(
        name="comments",
        polls_budget=True,
        models=("comments",),
        cost="O(n log n)",
        source="the comments test of Jepsen",
    )
    verify = staticmethod(verify_comments)

    def check(self, history: History, budget: Budget) -> Verdict:
        """Check every read. Keys are ignored, because a read lists the ids of all keys."""
        writes: dict[Hashable, Call] = {}  # by id
        reads: list[Call] = []
        why_inconclusive = ""
        for call in iterate_calls(history):
            if call.f in ("write", "add", "insert") and (call.ok or call.indeterminate):
                first_write = writes.setdefault(to_token(call.argument), call)
                if first_write is not call:
                    why_inconclusive = f"{format_value(call.argument)} was written twice"
            elif call.f == "read" and call.ok and isinstance(call.result, list | tuple):
                reads.append(call)
        if not reads:
            why_inconclusive = why_inconclusive or "there are no reads"

        acknowledged_ids = [token for token, write in writes.items() if write.ok]
        acknowledged_ids.sort(key=lambda token: writes[token].response)
        anomalies: list[Anomaly] = []
        unknown_count = 0
        if not why_inconclusive:
            for read in reads:
                check_deadline()
                seen_ids = {to_token(element) for element in read.result}
                unknown_count += sum(token not in writes for token in seen_ids)
                anomalies += _check_read(read, seen_ids, writes, acknowledged_ids)
        counts = {"reads": len(reads), "writes": len(writes), "unknown_elements": unknown_count}
        summary = f"All {len(reads):,} reads see all earlier writes."
        return build_verdict(self.info.name, anomalies, counts, summary, why_inconclusive)


def _check_read(
    read: Call, seen_ids: Set[Hashable], writes: dict[Hashable, Call], acknowledged_ids: list[Hashable]
) -> list[Anomaly]:
    """Report the first required write that a read misses. `acknowledged_ids` is in order of completion."""
    seen_writes = [writes[token] for token in seen_ids if token in writes]
    missing = next((writes[token] for token in acknowledged_ids if token not in seen_ids), None)
    if not seen_writes or missing is None:
        return []
    latest = max(seen_writes, key=lambda write: write.invoke)
    if missing.response >= latest.invoke:
        return []
    seen_id = format_value(latest.argument)
    sentence = (
        f"Process {read.process} saw {seen_id} without {format_value(missing.argument)}, "
        f"which was acknowledged before the write of {seen_id} began."
    )
    return [record_anomaly("missing-predecessor", "comments", [missing, latest], read, sentence)]
