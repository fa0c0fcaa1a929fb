"""Checks that a read which sees a comment also sees all comments that were acknowledged before that one began.

    write 1 → ok, write 2 → ok, read → [2]        2 is visible without 1, which strict serializability forbids

Every write adds a unique id, and a read lists the ids that it sees. For each read, the checker takes the visible write
that began last, and looks for a missing write that had ended by then.

Limits: ids that nobody wrote are only counted. The checker `set-full` finds reads that are merely stale.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Hashable
from dataclasses import dataclass

from splitbrain.checkers.certificates.invariants import verify_comments
from splitbrain.checkers.datatypes.calls import Call, calls_of
from splitbrain.checkers.finding import finding, verdict_of
from splitbrain.checkers.json_values import token_of
from splitbrain.checkers.protocol import Budget, CheckerInfo
from splitbrain.checkers.wording import format_value
from splitbrain.harness.base.deadline import checkpoint
from splitbrain.harness.history import History
from splitbrain.harness.history.verdict import Anomaly, Verdict


@dataclass(frozen=True)
class Comments:
    """No read sees a later write without an earlier one."""

    info = CheckerInfo(
        name="comments",
        polls_budget=True,
        models=("comments",),
        cost="O(n log n)",
        source="the comments test of Jepsen",
    )
    verify = staticmethod(verify_comments)

    def check(self, history: History, budget: Budget) -> Verdict:
        """Judge every read. Keys are ignored, because a read lists the ids of all keys."""
        writes: dict[Hashable, Call] = {}
        reads: list[Call] = []
        twice = ""
        for call in calls_of(history):
            if call.f in ("write", "add", "insert") and (call.ok or call.indeterminate):
                if writes.setdefault(token_of(call.argument), call) is not call:
                    twice = f"{format_value(call.argument)} was written twice"
            elif call.f == "read" and call.ok and isinstance(call.result, list | tuple):
                reads.append(call)
        acknowledged = [(call.response, token, call) for token, call in writes.items() if call.ok]
        acknowledged.sort(key=lambda item: item[0])
        ends = [end for end, _, _ in acknowledged]
        anomalies: list[Anomaly] = []
        unknown = 0
        for read in () if twice else reads:
            checkpoint()
            seen = {token_of(element) for element in read.result}
            known = [writes[token] for token in seen if token in writes]
            unknown += len(seen) - len(known)
            if not known:
                continue
            last = max(known, key=lambda call: call.invoke)
            missing = next(
                (call for _, token, call in acknowledged[: bisect_left(ends, last.invoke)] if token not in seen), None
            )
            if missing is not None:
                sentence = (
                    f"Process {read.process} saw {format_value(last.argument)} without "
                    f"{format_value(missing.argument)}, which was "
                    f"acknowledged before {format_value(last.argument)} was begun."
                )
                anomalies.append(finding("missing-predecessor", "comments", [missing, last], read, sentence))
        counts = {"reads": len(reads), "writes": len(writes), "unknown_elements": unknown}
        undecided = twice or ("" if reads else "there are no reads")
        return verdict_of(
            self.info.name, anomalies, counts, f"All of {len(reads):,} reads see what came before.", undecided
        )
