"""Turns a history into a result: runs every checker and decides the outcome.

A violation counts even if little else worked. A run that proves nothing is untested, not valid. A checker that ran out
of budget makes the run inconclusive.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from itertools import zip_longest
from types import MappingProxyType
from typing import Any, Final, NamedTuple

import msgspec
import numpy as np

from splitbrain.checkers.availability import Availability, fault_measures
from splitbrain.checkers.compose import check_all
from splitbrain.checkers.coverage import Activity, Coverage, find_commonest, write_reason
from splitbrain.checkers.evidence import RecordedRun, weigh_claims
from splitbrain.checkers.exits import check_servers
from splitbrain.checkers.protocol import Budget, Checker
from splitbrain.checkers.statistics import Statistics
from splitbrain.checkers.unknown_writes import without_explained
from splitbrain.checkers.wording import format_count
from splitbrain.harness.base.output import encodable
from splitbrain.harness.base.system_files import short_name
from splitbrain.harness.base.words import join_words
from splitbrain.harness.history import History
from splitbrain.harness.history.circumstances import count_hits, list_circumstances
from splitbrain.harness.history.effects import assess_faults
from splitbrain.harness.history.faults import FaultWindow, fault_windows, name_fault
from splitbrain.harness.history.op import INTERRUPTED, NOT_WELL, READS_CUT, STOPPED, Op
from splitbrain.harness.history.operations import FAIL, INFO, OK, Operations
from splitbrain.harness.history.result import Claim, Counts, ErrorCount, FaultHits, FaultProof, Result
from splitbrain.harness.history.servers import Servers
from splitbrain.harness.history.verdict import Outcome, Verdict, flat
from splitbrain.harness.plan import Plan, Thresholds

NOTHING: Final[Mapping[str, Any]] = MappingProxyType({})
_IN_WORDS: Final = {
    "eventual": "eventual consistency",
    "read-your-writes": "read-your-writes",
    "sequential": "sequential consistency",
}
KINDS_NAMED_MAX: Final = 4
"""The most kinds of faults that a headline names."""


def judge_history(history: History, checkers: Sequence[Checker], budget: Budget, title: str) -> Result:
    """Judge a foreign history. Without a plan, it is unknown what it was meant to test.

    Args:
        history: The history to judge.
        checkers: The checkers of its guarantees.
        budget: The time for all checkers together.
        title: The title of the result, such as the name of the file.
    """
    verdicts = check_all(history, [*checkers, Statistics()], budget)
    verdicts = [without_explained(history, verdict) for verdict in verdicts]
    return _result(history, verdicts, title, assess_faults(history))


def judge_run(
    history: History,
    plan: Plan,
    checkers: Sequence[Checker],
    budget: Budget,
    repeat: str,
    *,
    servers: Servers | None,
    unchecked: Sequence[str] = (),
    untested_promises: Mapping[str, str] = NOTHING,
    unread_logs: Sequence[str] = (),
    scripted: bool = False,
) -> Result:
    """Judge one of our runs, including whether it tested anything.

    Args:
        history: what the run recorded.
        plan: what was run.
        checkers: the checkers of the guarantees.
        budget: the time for all checkers together.
        repeat: the command that repeats the run.
        servers: what the harness saw of the servers; None if that is missing.
        unchecked: guarantees that the workload is usually judged by, and this run is not.
        untested_promises: declared promises that no checker judges, each with the options that would test it.
        unread_logs: nodes whose log could not be read.
        scripted: whether a scenario supplied the main phase.
    """
    bounds = plan.thresholds
    if plan.nemesis or bounds != Thresholds():
        availability = Availability(
            ok_share_min=bounds.success_share_min,
            recovery_s_max=bounds.recovery_s_max,
            unavailable_s_max=bounds.unavailable_s_max,
        )
        checkers = [*checkers, availability]
    verdicts = check_all(history, [*checkers, Statistics()], budget)
    run = RecordedRun(
        history=history,
        plan=plan,
        servers=servers,
        unread_logs=unread_logs,
        is_scenario=scripted,
        untested_promises=untested_promises,
    )
    if servers is not None and (failed := check_servers(servers, run.faults, run.upgrades.values())) is not None:
        verdicts.append(failed)
    claims = weigh_claims(run)
    errors = find_commonest(run.errors)
    verdicts.append(_sum_up_claims(claims, errors, run))

    title = f"{short_name(plan.system)} / {plan.workload} on {plan.on}"
    result = _result(history, verdicts, title, run.faults, plan)
    sentences = [result.headline]
    if result.outcome == "valid":
        sentences += [f"{gap.caveat.capitalize()}." for claim in claims for gap in claim.gaps if gap.caveat]
    if unchecked:
        sentences.append(f"{_format_guarantees(unchecked)} {'was' if len(unchecked) < 2 else 'were'} not checked.")
    return msgspec.structs.replace(
        result,
        headline=" ".join(sentences),
        repeat=repeat,
        claims=claims,
        errors=errors if result.outcome == "untested" else (),
    )


def _sum_up_claims(claims: Sequence[Claim], errors: Sequence[ErrorCount], run: RecordedRun) -> Verdict:
    """The verdict on the test itself. "valid" means that it was meaningful, and says nothing about the system."""
    name = Coverage.info.name
    counts = {
        "faults": len(run.faults),
        "faults_proven": sum(fault.proven for fault in run.faults),
        "operations_during_faults": run.during_faults,
        "changes_of_leader": run.changes_of_leader or 0,
        "malformed_answers": run.malformed_answers.total(),
        "nodes_that_answered": len(run.answering),
    }
    gaps = [gap for claim in claims for gap in claim.gaps if not gap.is_tolerated]
    if gaps:
        reason = write_reason(gaps, errors)
        summary = " ".join(gap.detail for gap in gaps)
        return Verdict(name, "unknown", summary, counts=counts, reason=reason, role="coverage")
    summary = " ".join(claim.shown for claim in claims if claim.shown)
    return Verdict(name, "valid", summary, counts=counts, role="coverage")


def _write_run_headline(decision: _Decision, faults: Sequence[FaultWindow]) -> str:
    """Write the headline of a run, with the kinds of faults under which the outcome was reached."""
    if not faults:
        return f"{decision.clause}. No faults were injected."
    if decision.outcome not in ("valid", "violation"):
        return f"{decision.clause}."
    if decision.outcome == "valid":
        faults = [fault for fault in faults if fault.had_effect]
    if not faults:
        return f"{decision.clause}. No fault took effect."
    kinds = Counter(fault.kind for fault in faults)
    if len(kinds) <= KINDS_NAMED_MAX:
        under = join_words([format_count(count, name_fault(kind)) for kind, count in kinds.items()])
    else:
        under = f"{len(faults)} faults of {len(kinds)} kinds"
    return f"{decision.clause} under {under}."


def stream_result(
    verdicts: Sequence[Verdict],
    title: str,
    counts: Counts,
    faults: Sequence[Op],
    *,
    activity: Activity,
    duration_ns: int,
    truncated: str,
) -> Result:
    """Build the result of a history that was judged event by event.

    Args:
        verdicts: What the streaming checkers said.
        title: The title of the result.
        counts: The operations by outcome.
        faults: The events of the nemesis.
        activity: What the operations tried and achieved.
        duration_ns: The time of the last event.
        truncated: Why the history is incomplete, or "".
    """
    gaps = list(activity.find_gaps())
    lack = write_reason(gaps, find_commonest(activity.errors)) if gaps else ""
    outcome, clause, reason = _decide_outcome(verdicts, lack)
    result = Result(
        outcome, f"{clause}.", encodable(title), counts, tuple(verdicts), reason=reason, duration_ns=duration_ns
    )
    return msgspec.structs.replace(result, faults=_proofs(fault_windows(faults)), truncated=truncated)


def failed_result(plan: Plan, outcome: Outcome, reason: str, repeat: str) -> Result:
    """Build the result of a run that recorded nothing to judge.

    Args:
        plan: What was run.
        outcome: What kind of failure it was.
        reason: Explains it to a user.
        repeat: The command that repeats the run.
    """
    title = f"{short_name(plan.system)} / {plan.workload} on {plan.on}"
    headline = "The run failed before it recorded anything."
    data = msgspec.to_builtins(plan.masked())
    return Result(outcome, headline, title, Counts(0, 0, 0, 0), (), reason=reason, plan=data, repeat=repeat)


def _result(
    history: History, verdicts: Sequence[Verdict], title: str, windows: Sequence[FaultWindow], plan: Plan | None = None
) -> Result:
    counts = count(history.operations)
    lack = "" if plan else Coverage().check(history, Budget()).reason  # the claims of a run include this
    decision = _decide_outcome(verdicts, lack)
    interrupted, ended = _ended_early(history)
    return Result(
        outcome=decision.outcome,
        headline=_write_run_headline(decision, windows) if plan else f"{decision.clause}.",
        title=encodable(title),
        counts=counts,
        verdicts=tuple(verdicts),
        reason=decision.reason,
        plan=msgspec.to_builtins(plan.masked()) if plan else {},
        duration_ns=max((op.time or 0 for op in history.events[-1:]), default=0),
        faults=_proofs(windows, fault_measures(history, windows)),
        coverage=_coverage(windows, plan.nemesis if plan else ()),
        truncated=history.truncated or " ".join(filter(None, (ended, *_describe_final_reads(history)))),
        interrupted=interrupted,
    )


def _coverage(windows: Sequence[FaultWindow], planned: Sequence[str]) -> tuple[FaultHits, ...]:
    """Count how often each planned or injected kind of fault hit in each possible circumstance."""
    if not any(window.phase for window in windows):
        return ()
    hits = count_hits(windows)
    kinds = {window.kind for window in windows} | set(planned)
    return tuple(FaultHits(*circumstance, hits[circumstance]) for circumstance in list_circumstances(kinds))


def _proofs(windows: Sequence[FaultWindow], measures: Sequence[dict[str, Any]] = ()) -> tuple[FaultProof, ...]:
    return tuple(
        FaultProof(
            window.id,
            window.kind,
            tuple(window.nodes),
            window.detail,
            window.start_ns,
            window.stop_ns,
            window.proven,
            tuple(window.evidence),
            tuple(window.roles),
            window.phase,
            measured.get("failover_s"),
            measured.get("recovery_s"),
            measured.get("unavailable_s"),
            measured.get("dip"),
            window.sides,
            program=window.program,
            crash_point=window.crash_point,
        )
        for window, measured in zip_longest(windows, measures, fillvalue=NOTHING)
        if isinstance(window, FaultWindow)
    )


def _ended_early(history: History) -> tuple[bool, str]:
    """Return whether a user interrupted the run, and a sentence if it ended early."""
    for op in reversed(history.fault_events):
        if op.f == INTERRUPTED:
            after = f"after {(op.time or 0) / 1e9:.1f} s"
            if isinstance(op.value, str) and op.value.startswith(STOPPED):
                return False, f"The run was stopped {after}: {op.value.removeprefix(STOPPED)}"
            return True, f"The run was interrupted {after}. The verdict covers the operations up to then."
    return False, ""


def _describe_final_reads(history: History) -> list[str]:
    """Sentences on what impaired the final reads: a system that had not recovered, or a lack of time."""
    sentences = []
    for op in history.fault_events:
        if op.f == NOT_WELL:
            sentences.append(f"The system had not recovered when the final reads began: {op.value}")
        elif op.f == READS_CUT:
            sentences.append(f"The time was too short for all final reads: {op.value}.")
    return sentences


class _Decision(NamedTuple):
    """An outcome, with its headline as a clause without a full stop."""

    outcome: Outcome
    clause: str
    reason: str = ""


def _decide_outcome(verdicts: Sequence[Verdict], lack: str) -> _Decision:
    """`lack` says why the history itself proves nothing; "" if it does."""
    broken = [verdict for verdict in verdicts if verdict.answer == "invalid"]
    if broken:
        named = [anomaly.guarantee for verdict in flat(broken) for anomaly in verdict.anomalies]
        # Session guarantees can be violated in combination: "a+b".
        guarantees = {name: None for combined in named for name in combined.split("+")}
        names = _format_guarantees(list(guarantees) or [verdict.checker for verdict in broken])
        return _Decision("violation", f"{names} {'was' if len(guarantees) < 2 else 'were'} broken")
    for verdict in verdicts:
        if verdict.role == "coverage" and verdict.answer == "unknown":
            return _Decision("untested", "This run proves nothing", verdict.reason or verdict.summary)
    if lack:
        return _Decision("untested", "This history proves nothing", lack)
    undecided = [verdict for verdict in verdicts if verdict.answer == "unknown" and verdict.role != "advisory"]
    if undecided:
        names = _format_guarantees([verdict.checker for verdict in undecided])
        reasons = " ".join(f"{verdict.checker}: {verdict.reason or verdict.summary}" for verdict in undecided)
        return _Decision("inconclusive", f"{names} could not be decided", reasons)
    held = [name for verdict in verdicts for name in _name_what_held(verdict)]
    if not held:
        return _Decision("untested", "No guarantee was checked", "The checkers that ran only measure.")
    return _Decision("valid", f"{_format_guarantees(held)} held")


def _name_what_held(verdict: Verdict) -> list[str]:
    """Name the guarantees that a verdict confirms."""
    if verdict.answer != "valid" or verdict.role not in ("guarantee", "advisory") or not verdict.guarantees:
        return []
    return [verdict.title] if verdict.title else list(verdict.guarantees)


def count(operations: Operations) -> Counts:
    """Client operations by how they ended."""
    running = int(np.count_nonzero(operations.completion < 0))
    ended = [int(np.count_nonzero(operations.status == status)) for status in (OK, FAIL, INFO)]
    return Counts(len(operations), ended[0], ended[1], ended[2] - running, running)


def _format_guarantees(names: Sequence[str]) -> str:
    text = join_words([_IN_WORDS.get(name, name.replace("-", " ")) for name in names])
    return text[:1].upper() + text[1:]
