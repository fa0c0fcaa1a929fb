"""Durability of transactions: every committed append appears in a final read of its list.

Most isolation levels say nothing about real time. Even a store that discards every write is read committed.

    append x 1 → ok   …   final reads of x: [], []       1 is lost
    append x 1 → ok   …   final reads of x: [], [1]      1 is there

A follower may be stale. So an append is lost only if every node that serves final reads has responded for its list.

Cost: one pass over the micro-ops and the elements of the final reads.

Limitations: registers are not checked. A system that is still catching up on all nodes looks like one that lost
appends.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any, Final

from splitbrain.base.deadline import with_deadline_checks
from splitbrain.checkers.certificates.durable_appends import verify_durable_appends
from splitbrain.checkers.core.examples import with_anomalies
from splitbrain.checkers.core.json_values import Token, to_token
from splitbrain.checkers.core.protocol import Budget, CheckerInfo
from splitbrain.checkers.core.wording import format_key, format_plain
from splitbrain.history import History
from splitbrain.history.op import FINAL_READS
from splitbrain.history.operations import NEVER, OK
from splitbrain.verdicts.verdict import Anomaly, AnomalyKind, Verdict

GUARANTEE: Final = "durability"
LOST: Final = AnomalyKind(
    name="lost-commit",
    headline="Lost writes: committed appends are missing",
    single="Lost write: a committed append is missing",
    one="committed append was lost",
    many="committed appends were lost",
    severity=95,
    counted="anomalies",
    out_of="appends",
    breaks=GUARANTEE,
    cause="lost write",
)


@dataclass(frozen=True)
class DurableAppends:
    """Checks that committed appends survive every fault. Requires the final reads of a splitbrain run."""

    info = CheckerInfo(
        name="durable-appends",
        guarantees=(GUARANTEE,),
        kinds=(LOST,),
        polls_budget=True,
        models=("transactions",),
    )
    verify = staticmethod(verify_durable_appends)

    def check(self, history: History, budget: Budget) -> Verdict:
        start = next((op.index for op in history.fault_events if op.f == FINAL_READS), NEVER)
        final_reads = _collect_final_reads(history, start)
        serving_nodes = {node for final in final_reads.values() for node in final.nodes}

        appends = 0
        undecided = 0
        lost = []
        for invoke, completion, key, element in _walk_micro_ops(history, "append"):
            final = final_reads.get(to_token(key))
            if final is None or completion > start:
                continue
            appends += 1
            if to_token(element) in final.elements:
                continue
            if final.nodes == serving_nodes:
                lost.append(_describe_loss(key, element, append=invoke, read=final.reads[-1]))
            else:
                undecided += 1

        name = self.info.name
        if not appends:
            reason = "no list with a committed append was read at the end."
            return Verdict(name, "unknown", "No append was verified.", reason=reason)
        counts = {"anomalies": len(lost), "appends": appends}
        if lost:
            summary = f"{len(lost):,} of {appends:,} committed appends were lost."
            return with_anomalies(Verdict(name, "invalid", summary, counts=counts), lost)
        if undecided:
            summary = f"No final read shows {undecided:,} of {appends:,} committed appends."
            reason = "a node that may have them did not respond for their lists."
            return Verdict(name, "unknown", summary, counts=counts, reason=reason)
        summary = f"No loss found; the final reads show {appends:,} appends."
        certificate = {"keys": [{"key": final.key, "reads": final.reads} for final in final_reads.values()]}
        return Verdict(name, "valid", summary, counts=counts, certificate=certificate)


@dataclass
class _FinalListReads:
    """The successful final reads of one list: their elements, the nodes that were queried, and their invocations."""

    key: Any
    elements: set[Token] = field(default_factory=set)
    nodes: set[str | None] = field(default_factory=set)
    reads: list[int] = field(default_factory=list)


def _collect_final_reads(history: History, start: int) -> dict[Token, _FinalListReads]:
    final_reads: dict[Token, _FinalListReads] = {}
    for invoke, completion, key, elements in _walk_micro_ops(history, "r"):
        if invoke > start and isinstance(elements, list | None):
            final = final_reads.setdefault(to_token(key), _FinalListReads(key))
            final.elements.update(map(to_token, elements or ()))
            final.nodes.add(history.events[invoke].node or history.events[completion].node)
            final.reads.append(invoke)
    return final_reads


def _walk_micro_ops(history: History, f: str) -> Iterator[tuple[int, int, Any, Any]]:
    """For each micro-op `f` of a committed transaction: the indices of its two events, its key, and its value."""
    operations = history.operations
    committed = operations.status == OK
    invocations = operations.invoke[committed].tolist()
    completions = operations.completion[committed].tolist()
    for invoke, completion in with_deadline_checks(zip(invocations, completions, strict=True)):
        for micro_op in history.events[completion].value:
            if micro_op[0] == f:
                yield invoke, completion, micro_op[1], micro_op[2]


def _describe_loss(key: Any, element: Any, append: int, read: int) -> Anomaly:
    sentence = f"A transaction appended {format_plain(element)} to {format_key(key)} and committed."
    sentence += " No final read contains it."
    return Anomaly(
        name=LOST.name,
        guarantee=GUARANTEE,
        sentence=sentence,
        key=key,
        ops=(append, read),
        decisive_op=read,
        rule="lost-commit",
        certificate={"element": element},
    )
