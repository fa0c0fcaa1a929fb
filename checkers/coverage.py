"""Whether a run tested what it was meant to test. A run that did not is "untested", whatever the other checkers say.

The answer is "unknown", with every reason, when

- no operation succeeded, or none of some kind (`read`, `cas`, transactions that write, ...);
- a kind of fault that was asked for never happened, a fault is not proven or had no effect
  (`harness.history.effects`), or no operation ran during a fault;
- the cluster served too little: it was down for most of the time before the final reads, or it never answered during
  faults that left a majority of the nodes alone;
- the cluster did not recover: a final read never succeeded;
- sessions were meant to hop, and no session read a key from another node than the one that took its write, or from two
  different nodes one after another;
- a node's log could not be read.

"valid" means that the test was meaningful. It says nothing about the system.

    kill n1 n2 n3 at 0.1 s … start them at 20 s, final reads succeed        untested: nothing succeeded for 19.9 of 20 s

Limits: only what a history shows is seen. A fault that left no trace in the product counts as long as its evidence says
that it took effect.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final

import numpy as np
import numpy.typing as npt

from splitbrain.checkers.protocol import Budget, CheckerInfo
from splitbrain.checkers.statistics import OUTAGE_S
from splitbrain.harness.history import History, Operations
from splitbrain.harness.history.effects import faults_of, without_effect
from splitbrain.harness.history.faults import FaultWindow
from splitbrain.harness.history.op import FINAL_READS, INTERRUPTED, NOT_WELL
from splitbrain.harness.history.operations import NEVER, OK
from splitbrain.harness.history.verdict import Verdict

NO_OPERATION: Final = "The history has no operation."
DOWN_SHARE_MAX: Final = 0.9
"""How much of the time before the final reads a cluster may be down, in outages of `OUTAGE_S` or more."""
DOWN_LAST_SHARE_MAX: Final = 0.5
"""The largest share of that time for an outage that lasts until the end and exceeds `PATIENCE_S`."""
PATIENCE_S: Final = 10.0
"""How long a cluster may take to recover from a fault, or a majority of its nodes to go on during faults."""
READS: Final = ("read", "txn", "contains", "drain")
"""Operations that must succeed among the final reads. Others may be refused, as when a queue is empty."""
LOCAL: Final = ("assign", "subscribe", "poll")
"""Operations of a log's consumers. They can succeed without a server, so they don't show that the cluster serves."""


@dataclass(frozen=True)
class Coverage:
    """Whether a run tested anything.

    Attributes:
        faults: The kinds of faults that the plan asks for.
        nodes: The number of nodes.
        time_limit_s: When clients stop sending operations, until the final reads.
        sessions: Whether sessions are meant to hop between nodes.
        scripted: Whether a scenario decided when clients send. Its pauses are no outages.
        unread_logs: The nodes whose log could not be read.
    """

    faults: tuple[str, ...] = ()
    nodes: int = 0
    time_limit_s: float = math.inf
    sessions: bool = False
    scripted: bool = False
    unread_logs: tuple[str, ...] = ()
    info = CheckerInfo(
        name="coverage",
        role="coverage",
        polls_budget=True,
        cost="O(n)",
        source="whether a run tested anything; judges no guarantee",
    )

    def check(self, history: History, budget: Budget) -> Verdict:
        """Judge the test, not the system."""
        operations, windows = history.operations, faults_of(history)
        succeeded = int(np.count_nonzero(operations.status == OK))
        during = _count_during_faults(history, windows)
        proven = sum(window.proven for window in windows)
        counts = {"faults": len(windows), "faults_proven": proven, "operations_during_faults": during}
        hops = _count_hops(operations) if self.sessions else (0, 0)
        if self.sessions:
            counts |= {"reads_after_own_write": hops[0], "reads_after_hop": hops[1]}
        if succeeded:
            reasons = [
                *_check_successes(operations),
                *_check_writes(history),
                *(_check_faults(history, self.faults, windows, during) if self.faults else ()),
                *(() if self.scripted else self._check_service(history, windows)),
                *_check_recovery(history),
                *(_check_sessions(*hops) if self.sessions else ()),
            ]
        else:
            reasons = [f"None of the {len(operations):,} operations succeeded." if len(operations) else NO_OPERATION]
        if self.unread_logs:
            reasons.append(f"The log of {', '.join(self.unread_logs)} could not be read.")
        if reasons:
            return Verdict(
                self.info.name, "unknown", "This run proves nothing.", counts=counts, reason=" ".join(reasons)
            )
        text = f"{succeeded:,} of {len(operations):,} operations succeeded."
        if windows:
            text = f"{during:,} operations ran while faults were active ({proven:,} of {len(windows):,} proven)."
        return Verdict(self.info.name, "valid", text, counts=counts)

    def _check_service(self, history: History, windows: Sequence[FaultWindow]) -> Iterator[str]:
        """Reasons why the cluster served too little before the final reads."""
        operations, final = history.operations, _index_of(history, FINAL_READS)
        if final is None or not np.any(main := (operations.invoke_ns >= 0) & (operations.invoke < final)):
            return
        responses_ns = operations.response_ns[main]
        begin_ns = int(operations.invoke_ns[main].min())
        last_ns = operations.invoke_ns[main].max()
        end_ns = int(min(max(last_ns, responses_ns.max()), max(last_ns, self.time_limit_s * 1e9)))
        served_ns = np.sort(responses_ns[_served(operations)[main] & (responses_ns >= 0)])
        gaps_s = np.diff(np.concatenate([[begin_ns], served_ns, [end_ns]])) / 1e9
        down_s, length_s = float(gaps_s[gaps_s >= OUTAGE_S].sum()), (end_ns - begin_ns) / 1e9
        if gaps_s[-1] >= max(PATIENCE_S, DOWN_LAST_SHARE_MAX * length_s):
            yield f"No operation succeeded in the last {gaps_s[-1]:.1f} of the {length_s:.1f} s before the final reads."
        elif down_s > DOWN_SHARE_MAX * length_s:
            yield f"No operation succeeded for {down_s:.1f} of the {length_s:.1f} s before the final reads."
        mild = [window for window in windows if _leaves_a_majority(window, windows, self.nodes)]
        mild_s = sum(min(end_ns, end_ns if w.stop_ns is None else w.stop_ns) - w.start_ns for w in mild) / 1e9
        if mild_s >= PATIENCE_S and not any(_served_during(operations, window) for window in mild):
            yield f"No operation succeeded in {mild_s:.1f} s of faults that left a majority of the nodes alone."


def _check_successes(operations: Operations) -> Iterator[str]:
    for f in sorted(set(operations.f.tolist()), key=lambda code: operations.fs[code]):
        selected = operations.f == f
        if not np.any(operations.status[selected] == OK):
            yield f"None of the {np.count_nonzero(selected):,} operations {operations.fs[f]!r} succeeded."
        elif operations.fs[f] == "txn":  # without a write, reads prove nothing
            codes = np.unique(operations.argument[selected])
            writing = selected & np.isin(
                operations.argument, [code for code in codes if _writes(operations.values[code])]
            )
            if np.any(writing) and not np.any(operations.status[writing] == OK):
                yield f"None of the {np.count_nonzero(writing):,} transactions that write succeeded."


def _check_writes(history: History) -> Iterator[str]:
    """A system that stores nothing would pass a whole run of reads."""
    operations = history.operations
    functions = {operations.fs[code] for code in set(operations.f.tolist())}
    if functions <= {"read", "contains"} and _index_of(history, FINAL_READS) is not None:
        yield "Nothing was written."


def _writes(steps: object) -> bool:
    """Whether one of a transaction's steps, such as ["w", key, value], changes something."""
    words = [step[:1] for step in steps if isinstance(step, list)] if isinstance(steps, list) else []
    return any(word not in (["r"], ["rr"], ["rp"], ["read"]) for word in words)


# ── faults ───────────────────────────────────────────────────────────────────────────────────────────────────────────


def _count_during_faults(history: History, windows: Sequence[FaultWindow]) -> int:
    """How many operations ran while a fault may have been active."""
    operations = history.operations
    end = len(history.events)
    last = np.where(operations.completion < 0, end, operations.completion)
    during = np.zeros(len(operations), dtype=bool)
    for window in windows:
        stop = end if window.stop_index is None else window.stop_index
        during |= (operations.invoke <= stop) & (last >= window.start_index)
    return int(np.count_nonzero(during))


def _check_faults(
    history: History, wanted: Sequence[str], windows: Sequence[FaultWindow], during: int
) -> Iterator[str]:
    for kind in wanted:
        if all(window.kind != kind for window in windows):
            errors = [op.error for op in history.fault_events if op.f == f"start-{kind}" and op.error]
            yield f"No {kind} was injected{f' ({errors[-1]})' if errors else ''}."
    for verb, unproven in (
        ("took effect", [window.id for window in windows if not window.injected_proven]),
        ("was lifted", [window.id for window in windows if not window.lifted_proven]),
    ):
        if unproven:
            more = f" and {len(unproven) - 1} more" if len(unproven) > 1 else ""
            yield f"There is no evidence that {unproven[0]}{more} {verb}."
    if windows and not during:
        yield "No operation ran during a fault."
    yield from without_effect(windows)


# ── service ──────────────────────────────────────────────────────────────────────────────────────────────────────────


def _leaves_a_majority(window: FaultWindow, windows: Sequence[FaultWindow], nodes: int) -> bool:
    """Whether most nodes were neither hit by this fault nor by another one at the same time, and see one another."""
    stop = NEVER if window.stop_index is None else window.stop_index
    active = [other for other in windows if other.overlaps(window.start_index, stop)]
    hit = {node for other in active for node in other.nodes}
    in_blocks = any(len(other.sides) > 2 for other in active)
    return 2 * len(hit) < nodes and not in_blocks


def _served(operations: Operations) -> npt.NDArray[np.bool_]:
    """For each operation, whether it shows that the cluster served."""
    local = [code for code, f in enumerate(operations.fs) if f in LOCAL]
    served: npt.NDArray[np.bool_] = (operations.status == OK) & ~np.isin(operations.f, local)
    return served


def _served_during(operations: Operations, window: FaultWindow) -> bool:
    """Whether an operation began and succeeded during a fault."""
    served = _served(operations) & (operations.invoke > window.start_index)
    return bool(np.any(served if window.stop_index is None else served & (operations.completion < window.stop_index)))


def _check_recovery(history: History) -> Iterator[str]:
    """Reasons why the cluster was not seen to work at the end."""
    operations = history.operations
    interrupted, final = _index_of(history, INTERRUPTED), _index_of(history, FINAL_READS)
    if interrupted is not None and final is None:
        yield "The run ended before the final reads."
    if final is None:
        return
    late = operations.invoke > final
    answered: dict[tuple[int, int, int], bool] = {}
    for row in np.flatnonzero(late).tolist():
        if operations.fs[operations.f[row]] in READS:
            request = int(operations.f[row]), int(operations.key[row]), int(operations.argument[row])
            answered[request] = answered.get(request, False) or bool(operations.status[row] == OK)
    if failed := sum(not answer for answer in answered.values()):
        which = f"None of the {failed:,}" if failed == len(answered) else f"{failed:,} of {len(answered):,}"
        yield f"{which} final reads {'succeeded' if failed == len(answered) else 'never succeeded'}."
    elif _index_of(history, NOT_WELL) is not None and not np.any(operations.status[late] == OK):
        yield "The cluster did not recover."


def _index_of(history: History, f: str) -> int | None:
    """The index of the controller's marker event `f`, or None."""
    return next((op.index for op in history.fault_events if op.f == f), None)


# ── sessions ─────────────────────────────────────────────────────────────────────────────────────────────────────────


def _check_sessions(after_own_write: int, after_hop: int) -> Iterator[str]:
    if not after_own_write:
        yield "No session read what it had written from another node than took the write."
    if not after_hop:
        yield "No session read one key from two different nodes."


def _count_hops(operations: Operations) -> tuple[int, int]:
    """Count the reads that follow the session's write on another node, and those that follow its read on another.

    Where a system does not say which node answered, every read counts as a hop.
    """
    after_write = after_read = 0
    seen: dict[tuple[int, int, bool], int] = {}
    columns = (operations.session, operations.key, operations.f, operations.node)
    for row in np.flatnonzero(operations.status == OK).tolist():
        session, key, f, node = (int(column[row]) for column in columns)
        reads = operations.fs[f] == "read"
        if reads:
            after_write += _is_hop(seen.get((session, key, False)), node)
            after_read += _is_hop(seen.get((session, key, True)), node)
        seen[session, key, reads] = node
    return after_write, after_read


def _is_hop(before: int | None, node: int) -> bool:
    """Whether there was an earlier operation on another node. Code 0 means that the node is unknown."""
    return before is not None and (before != node or node == 0)
