"""Checks that every accepted background job is eventually done, and optionally that none is done twice.

`add` submits a job, and `read` lists the finished jobs of a key. The final reads are repeated while jobs are missing.
If no job finishes within the queue's redelivery time, a fresh job shows what became of the others:

    lost     the fresh job is done, and they are still missing a little later
    stuck    the fresh job is not done either, within the limit
    late     jobs were still being done when the run ended; the result is "unknown"

Cost: one pass over the history.

The result is also "unknown" if no limit was declared for a stuck queue, which may be busy with other users' jobs, and
if a missing job was listed earlier, since the list then forgets finished jobs.

Limitations: if jobs expire from their list before any read shows one of them, they look lost.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Hashable, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Any, Final, Literal

import msgspec

from splitbrain.base.deadline import with_deadline_checks
from splitbrain.base.words import format_count
from splitbrain.checkers.certificates.jobs import verify_jobs
from splitbrain.checkers.core.calls import Call, iterate_calls
from splitbrain.checkers.core.json_values import to_token
from splitbrain.checkers.core.protocol import Budget, CheckerInfo
from splitbrain.checkers.core.verdict_builders import build_verdict, record_anomaly
from splitbrain.checkers.core.wording import format_times, format_value
from splitbrain.history import History
from splitbrain.history.op import FINAL_READS, Op
from splitbrain.history.operations import FAIL
from splitbrain.verdicts.hierarchy import AT_LEAST_ONCE, EXACTLY_ONCE
from splitbrain.verdicts.verdict import Anomaly, AnomalyKind, Verdict

FRESH: Final = "fresh0"
"""The key of the fresh jobs."""
SETTLE_NS: Final = 3_000_000_000
"""How much longer than the fresh job an earlier one may take on another worker."""
KINDS: Final = (
    AnomalyKind(
        name="lost-job",
        headline="Lost jobs",
        single="Lost job",
        one="accepted job was never done",
        many="accepted jobs were never done",
        severity=99,
        counted="lost",
        out_of="accepted",
        breaks=AT_LEAST_ONCE,
        cause="missing at the end",
    ),
    AnomalyKind(
        name="stuck-job",
        headline="Stuck queue: jobs are accepted, but no longer done",
        one="accepted job is stuck",
        many="accepted jobs are stuck",
        severity=98,
        counted="stuck",
        out_of="accepted",
        breaks=AT_LEAST_ONCE,
        cause="missing at the end",
    ),
    AnomalyKind(
        name="duplicate-job",
        headline="Jobs were done more than once",
        single="A job was done more than once",
        one="job was done more than once",
        many="jobs were done more than once",
        severity=90,
        counted="duplicated",
        breaks=EXACTLY_ONCE,
        cause="lost write",  # of the job's acknowledgement
    ),
)


@dataclass(frozen=True, slots=True)
class Backlog:
    """What the final operations have shown so far. The workload uses it too, to know when to stop.

    Attributes:
        missing: The key and the token of each accepted job that no final read has shown, apart from fresh jobs.
        indeterminate: The same for the jobs that may have been accepted. They can keep the workers busy.
        progress_ns: When either last changed.
        fresh: The acknowledgement of the first fresh job after the redelivery time had passed since then.
        fresh_done_ns: When a read showed that job.
    """

    redelivery_s: float
    stuck_s: float
    missing: frozenset[tuple[Any, Hashable]]
    indeterminate: frozenset[tuple[Any, Hashable]]
    progress_ns: int
    fresh: Op | None = None
    fresh_done_ns: int | None = None

    def observe(self, event: Op) -> Backlog:
        """Return the backlog after one more event."""
        if event.type != "ok" or event.f not in ("add", "read"):
            return self
        now_ns = event.time or 0
        if event.key != FRESH:
            done = {(event.key, to_token(job)) for job in event.value or ()} if event.f == "read" else set()
            accepted = {(event.key, to_token(event.value))} if event.f == "add" else set()
            after = replace(self, missing=(self.missing | accepted) - done, indeterminate=self.indeterminate - done)
            return self if after == self else replace(after, progress_ns=now_ns, fresh=None, fresh_done_ns=None)
        if event.f == "add":
            return replace(self, fresh=event) if self.needs_fresh_job(now_ns) else self
        is_done = self.fresh is not None and self.fresh.value in (event.value or ())
        return replace(self, fresh_done_ns=now_ns) if is_done and self.fresh_done_ns is None else self

    def needs_fresh_job(self, now_ns: int) -> bool:
        """Whether the queue has had its time to redeliver the missing jobs."""
        return self.fresh is None and now_ns >= self.progress_ns + self.redelivery_s * 1e9

    def classify(self, read_ns: int) -> Literal["late", "stuck", "lost"]:
        """Decide about a job that is missing from a read which began at this time."""
        if self.fresh_done_ns is not None:
            return "lost" if read_ns >= self.fresh_done_ns + SETTLE_NS else "late"
        is_overdue = self.fresh is not None and read_ns >= (self.fresh.time or 0) + self.stuck_s * 1e9
        return "stuck" if is_overdue else "late"


@dataclass(frozen=True)
class Jobs:
    """Checks that every accepted job is done.

    Attributes:
        redelivery_s: How long the queue may take to redeliver a job, and a worker to finish it.
        stuck_s: How long a fresh job may take.
        at_most_once: Whether a read may show each job only once.
        is_limit_declared: Whether the user has set `stuck_s`.
    """

    redelivery_s: float
    stuck_s: float
    at_most_once: bool = False
    is_limit_declared: bool = True

    @property
    def info(self) -> CheckerInfo:
        guarantees = (EXACTLY_ONCE, AT_LEAST_ONCE) if self.at_most_once else (AT_LEAST_ONCE,)
        return CheckerInfo(name="jobs", guarantees=guarantees, kinds=KINDS, polls_budget=True, models=("set",))

    @property
    def verify(self) -> partial[Any]:
        return partial(
            verify_jobs, redelivery_s=self.redelivery_s, stuck_s=self.stuck_s, at_most_once=self.at_most_once
        )

    def begin_backlog(self, events: Sequence[Op]) -> Backlog:
        """Return the backlog at the start of the final reads, given the events until then."""
        adds = [op for op in events if op.f == "add"]
        return Backlog(
            redelivery_s=self.redelivery_s,
            stuck_s=self.stuck_s,
            missing=frozenset((op.key, to_token(op.value)) for op in adds if op.type == "ok"),
            indeterminate=frozenset((op.key, to_token(op.value)) for op in adds if op.type == "info"),
            progress_ns=(events[-1].time or 0) if events else 0,
        )

    def check(self, history: History, budget: Budget) -> Verdict:
        events = history.events
        start = next((op.index + 1 for op in history.fault_events if op.f == FINAL_READS), len(events))
        backlog = self.begin_backlog(events[:start])
        for event in with_deadline_checks(events[start:]):
            backlog = backlog.observe(event)

        calls = list(iterate_calls(history))
        adds = {(call.key, to_token(call.argument)): call for call in calls if call.f == "add" and call.status != FAIL}
        reads = [call for call in calls if call.f == "read" and call.ok]
        missing = [add for job, add in adds.items() if job in backlog.missing]
        doubt = self._find_doubt(backlog, reads)
        undone = () if doubt else _find_undone(history, backlog, missing, reads)
        anomalies = [*undone, *self._find_unexpected(adds, reads)]

        names = Counter(anomaly.name for anomaly in anomalies)
        accepted = sum(add.ok and add.key != FRESH for add in adds.values())
        counts = {"lost": names["lost-job"], "stuck": names["stuck-job"], "duplicated": names["duplicate-job"]}
        reason = doubt or self._find_missing_evidence(history, start, backlog, calls)
        summary = f"All {accepted:,} accepted jobs were done{' exactly once' if self.at_most_once else ''}."
        findings = " ".join(f"{kind.describe_count(names[kind.name])}." for kind in KINDS if names[kind.name])
        verdict = build_verdict("jobs", anomalies, {"accepted": accepted, **counts}, summary, reason, findings)
        if names.keys() - {"duplicate-job"}:
            verdict = msgspec.structs.replace(verdict, guarantees=dict.fromkeys(self.info.checked, "invalid"))
        return msgspec.structs.replace(verdict, advice=self._explain(names))

    def _find_doubt(self, backlog: Backlog, reads: Iterable[Call]) -> str:
        """Return why the missing jobs prove nothing; "" if they may."""
        listed = {(read.key, to_token(job)) for read in with_deadline_checks(reads) for job in read.result or ()}
        if forgotten := backlog.missing & listed:
            return f"the list no longer shows {format_count(len(forgotten), 'finished job')}; it must keep them"
        if backlog.missing and backlog.fresh and backlog.fresh_done_ns is None and not self.is_limit_declared:
            return "a fresh job was not done, so the queue is stuck or busy; set --recovery-limit to decide"
        return ""

    def _find_missing_evidence(self, history: History, start: int, backlog: Backlog, calls: Sequence[Call]) -> str:
        if backlog.missing:
            late = format_count(len(backlog.missing), "late job")
            return f"the run ended with {late}; if the queue is slow, lower --rate"
        accepted = [call for call in calls if call.f == "add" and call.ok and call.key != FRESH]
        if all(add.invoke < start for add in accepted):
            return "no job was accepted after the faults, so the queue may be stuck"
        due_ns = (history.events[start - 1].time or 0) + self.redelivery_s * 1e9
        read_keys = {call.key for call in calls if call.ok and (history.events[call.invoke].time or 0) >= due_ns}
        if self.at_most_once and any(add.key not in read_keys for add in accepted if add.invoke < start):
            return "not every job was read after the redelivery time, so some may have been done again"
        return ""

    def _explain(self, names: Counter[str]) -> str:
        waited = f"No job was done for {self.redelivery_s:g} s (--redelivery-time)."
        if names["lost-job"]:
            return f"{waited} Then a fresh job was done, so the workers are running."
        if names["stuck-job"]:
            return f"{waited} A fresh job was not done within {self.stuck_s:g} s (--recovery-limit) either."
        return ""

    def _find_unexpected(self, adds: dict[tuple[Any, Hashable], Call], reads: Iterable[Call]) -> Iterator[Anomaly]:
        reported = set()
        for read in with_deadline_checks(reads):
            times = Counter(map(to_token, read.result or ()))
            for job in read.result or ():
                token = to_token(job)
                add = adds.get((read.key, token))
                if (read.key, token) in reported:
                    continue
                if add is None or add.invoke > read.response:
                    reported.add((read.key, token))
                    sentence = f"The job {format_value(job)} is done, but it was rejected or not submitted."
                    yield record_anomaly("invented-element", f"{AT_LEAST_ONCE}:invented", [], read, sentence, job=job)
                elif self.at_most_once and times[token] > 1:
                    reported.add((read.key, token))
                    sentence = f"The job {format_value(job)} was submitted once, and done {format_times(times[token])}."
                    yield record_anomaly("duplicate-job", f"{EXACTLY_ONCE}:duplicate", [add], read, sentence, job=job)


def _find_undone(
    history: History, backlog: Backlog, missing: Iterable[Call], reads: Iterable[Call]
) -> Iterator[Anomaly]:
    last_reads = {read.key: read for read in reads}
    states = {key: backlog.classify(history.events[read.invoke].time or 0) for key, read in last_reads.items()}
    for add in missing:
        state = states.get(add.key)
        is_stuck = state == "stuck" and states.get(FRESH) == "stuck"  # the fresh job must have been read late, too
        if state == "lost" or is_stuck:
            fresh = "although a later job was" if state == "lost" else "and neither was a later job"
            sentence = f"The job {format_value(add.argument)} was accepted but not done, {fresh}."
            rule = f"{AT_LEAST_ONCE}:{state}"
            yield record_anomaly(f"{state}-job", rule, [add], last_reads[add.key], sentence, job=add.argument)
