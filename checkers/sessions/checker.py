"""The checkers of session guarantees and of the levels that are made of them.

    read-your-writes, monotonic-reads, monotonic-writes, writes-follow-reads
                         see `checkers.sessions.definition`; any of them together share one order of writes
    pram                 the first three, where each session may see the writes in a different order
    causal-convergent    all four, with one order of writes for all sessions, whatever their real time (CCv)
    causal               no session reads a value that it knows to be overwritten, and no write is its own cause (CC)

An operation's session defaults to its process. Only acknowledged writes count. An indeterminate
write counts once it was read. A successful compare-and-set is a write; the value that it read is ignored.

If guarantees do not hold together, the verdict names the smallest violated subsets: single guarantees if one is
violated on its own, else pairs, and so on. `parts` then has a verdict for each such set and for each guarantee, which
is violated if it is in one of the sets.

With unique values, most histories take O(n log n) and the others O(n s), for n accesses (see `models`) and s sessions.
Repeated values may need a search; see `decision`.

Sources: Terry et al. (PDIS 1994) for the guarantees; Brzeziński, Sobaniec and Wawrzyniak (PDP 2004) for PRAM;
Bouajjani, Enea, Guerraoui and Hamza (POPL 2017) for CC and CCv.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import combinations
from typing import Any, Final

import numpy as np

from splitbrain.base.deadline import DeadlineExceeded, overtime
from splitbrain.base.memory import gc_paused
from splitbrain.base.words import format_count
from splitbrain.checkers.certificates.sessions import verify_sessions
from splitbrain.checkers.core.calls import select_anomalies
from splitbrain.checkers.core.examples import EXAMPLES_MAX, group_by_name, list_unlisted, with_anomalies
from splitbrain.checkers.core.protocol import Budget, Checker, CheckerInfo
from splitbrain.checkers.core.proven_anomalies import record_proven
from splitbrain.checkers.sessions import exact
from splitbrain.checkers.sessions.decision import (
    Decision,
    TimeoutCheck,
    decide,
    find_causal_order,
    find_order,
    trace_history,
)
from splitbrain.checkers.sessions.definition import (
    CONVERGENT,
    GUARANTEES,
    MR,
    MW,
    REAL_TIME,
    RYW,
    WEAK,
    WFR,
    Definition,
    Rules,
    build_part_verdict,
)
from splitbrain.checkers.sessions.exact import Findings
from splitbrain.checkers.sessions.explain import INTEGRITY, WRITE_ORDER, SessionExplainer
from splitbrain.checkers.sessions.kinds import KINDS
from splitbrain.checkers.sessions.models import MODELS
from splitbrain.checkers.sessions.obligations import count_obligations
from splitbrain.checkers.sessions.trace import ReadTrace
from splitbrain.history import History
from splitbrain.verdicts.verdict import NO_READS_CHECKED, Anomaly, Answer, Verdict, results_by_guarantee

_STATEMENTS: Final = {
    RYW: "each read reflects the earlier writes of its session",
    MR: "no read lacks a write that its session had read",
    MW: "the writes of each session take effect in order",
    WFR: "each write follows the writes that its session had read",
}


_INFO: Final = CheckerInfo(
    name="sessions",
    guarantees=GUARANTEES,
    kinds=KINDS,
    needs_real_time=False,
    needs_unique_writes=True,
    polls_budget=True,
    checks_prefixes=True,
    models=tuple(MODELS),
    cost="O(n log n) for most histories; else O(n s)",
    source="Terry et al., PDIS 1994; AWDIT, PLDI 2025",
)


@dataclass(frozen=True)
class Sessions:
    """Checks any subset of the four session guarantees (Terry et al., PDIS 1994) against one order of writes.

    Attributes:
        guarantees: A subset of `GUARANTEES`.
        definition: The constraints on the order of writes. Real time is dropped if the history has none.
    """

    guarantees: tuple[str, ...] = GUARANTEES
    definition: Definition = REAL_TIME
    verify = staticmethod(verify_sessions)

    @property
    def info(self) -> CheckerInfo:
        return dataclasses.replace(_INFO, guarantees=self.guarantees)

    @gc_paused()
    def check(self, history: History, budget: Budget) -> Verdict:
        trace = trace_history(history)
        rules = Rules.of(self.guarantees, self.definition.adapt_to(history.header))
        return rules.definition.annotate(_SessionCheck(self.info, trace, rules, budget.spent).verdict())


def _describe_one_guarantee(name: str, source: str) -> CheckerInfo:
    """Return the info of a checker that checks only the guarantee `name`."""
    return dataclasses.replace(_INFO, name=name, guarantees=(name,), source=source)


@dataclass(frozen=True)
class ReadYourWrites(Sessions):
    """Checks that each read reflects the earlier writes of its session."""

    guarantees: tuple[str, ...] = (RYW,)
    info = _describe_one_guarantee(RYW, source="Terry et al., PDIS 1994")


@dataclass(frozen=True)
class MonotonicReads(Sessions):
    """Checks that each read reflects all writes that earlier reads of its session observed."""

    guarantees: tuple[str, ...] = (MR,)
    info = _describe_one_guarantee(MR, source="Terry et al., PDIS 1994; Viotti, Vukolić, CSUR 2016")


@dataclass(frozen=True)
class MonotonicWrites(Sessions):
    """Checks that a session's writes take effect in session order."""

    guarantees: tuple[str, ...] = (MW,)
    info = _describe_one_guarantee(MW, source="Terry et al., PDIS 1994")


@dataclass(frozen=True)
class WritesFollowReads(Sessions):
    """Checks that a write is ordered after the writes that its session had read."""

    guarantees: tuple[str, ...] = (WFR,)
    info = _describe_one_guarantee(WFR, source="Terry et al., PDIS 1994")


@dataclass(frozen=True)
class Pram(Sessions):
    """Checks PRAM: read-your-writes, monotonic reads and monotonic writes, with one order of writes per session."""

    guarantees: tuple[str, ...] = (RYW, MR, MW)
    definition: Definition = WEAK
    info = CheckerInfo(
        name="pram",
        guarantees=("pram", RYW, MR, MW),
        title="PRAM",
        kinds=KINDS,
        needs_real_time=False,
        needs_unique_writes=True,
        polls_budget=True,
        models=tuple(MODELS),
        cost="O(n s)",
        source="read-your-writes, monotonic reads and monotonic writes; Brzeziński et al., PDP 2004",
    )


@dataclass(frozen=True)
class CausalConvergent(Sessions):
    """Checks causal consistency with one order of writes for all sessions (CCv): all four session guarantees."""

    definition: Definition = CONVERGENT
    info = CheckerInfo(
        name="causal-convergent",
        guarantees=("causal-convergent", *GUARANTEES),
        title="causal convergence",
        kinds=KINDS,
        needs_real_time=False,
        needs_unique_writes=True,
        polls_budget=True,
        models=tuple(MODELS),
        cost="O(n s)",
        source="Bouajjani, Enea, Guerraoui, Hamza, POPL 2017; AWDIT, PLDI 2025",
    )


@dataclass(frozen=True)
class Causal:
    """Checks causal consistency (CC): no session reads a value that it knows to be overwritten."""

    info = CheckerInfo(
        name="causal",
        kinds=KINDS,
        needs_real_time=False,
        needs_unique_writes=True,
        polls_budget=True,
        models=tuple(MODELS),
        cost="O(n s)",
        source="Bouajjani, Enea, Guerraoui, Hamza, POPL 2017; AWDIT, PLDI 2025",
    )
    verify = staticmethod(verify_sessions)

    @gc_paused()
    def check(self, history: History, budget: Budget) -> Verdict:
        # Versions show which write a read returned, but guarantee no order.
        trace = trace_history(history).without_versions()
        return _CausalCheck(self.info, trace, Rules.of(GUARANTEES, CONVERGENT), budget.spent).verdict()


def merge_session_checkers(checkers: Sequence[Checker]) -> list[Checker]:
    """Replace the checkers of single session guarantees, if there are several, by one for all of them."""
    singles = [checker for checker in checkers if isinstance(checker, Sessions) and len(checker.guarantees) == 1]
    requested = {checker.guarantees[0] for checker in singles}
    if len(requested) < 2:
        return list(checkers)
    together = Sessions(tuple(guarantee for guarantee in GUARANTEES if guarantee in requested))
    return [together, *(checker for checker in checkers if checker not in singles)]


class _SessionCheck:
    """Checks one history under one set of rules."""

    def __init__(self, info: CheckerInfo, trace: ReadTrace, rules: Rules, is_out_of_time: TimeoutCheck) -> None:
        self.info = info
        self.rules = rules
        self.is_out_of_time = is_out_of_time
        self.trace = trace.split_by_key() if rules.definition.per_key else trace
        reads = np.count_nonzero(trace.reads & (np.diff(trace.view, prepend=-1) != 0))
        keys = np.count_nonzero(np.bincount(trace.whole_key))
        self.counts = {"reads": int(reads), "writes": len(trace.writes), "keys": int(keys)}
        self.part_names: list[str] = []
        self.held: set[Rules] = set()  # subsets of the rules that are known to hold
        if len(rules.guarantees) > 1:
            self.part_names = [guarantee for guarantee in GUARANTEES if guarantee in rules]

    def verdict(self) -> Verdict:
        """Run the check. A violation counts even if the time ran out afterwards."""
        trace = self.trace
        if not len(trace):
            reason = "no read succeeded, and no write took effect."
            return self._verdict("unknown", "Nothing was read or written.", reason=reason)
        try:
            findings, certificate = self._decide()
        except DeadlineExceeded:
            if not trace.impossible:
                raise
            # An impossible read is a violation, however little else was checked.
            findings = Findings()
            certificate = {}
        if findings or trace.impossible:
            with overtime():
                return self._invalid_verdict(findings)
        if findings.why_inconclusive:
            return self._verdict("unknown", "Not every read could be checked.", reason=findings.why_inconclusive)
        summary = self._describe_valid()
        caveat = ""
        # A read of a register shows only one write, so only these two can make it wrong.
        if RYW not in self.rules and MR not in self.rules and not trace.accesses.is_collection[trace.keys].any():
            caveat = NO_READS_CHECKED
        parts = tuple(map(_build_valid_part, self.part_names))
        return self._verdict("valid", summary, parts=parts, certificate=certificate, caveat=caveat)

    def _decide(self) -> Decision:
        return decide(self.trace, self.rules, self.is_out_of_time, find_order)

    def _describe_valid(self) -> str:
        statements = "; ".join(statement for name, statement in _STATEMENTS.items() if name in self.rules)
        return f"{statements.capitalize()}."

    def _verdict(
        self, answer: Answer, summary: str, reason: str = "", parts: tuple[Verdict, ...] | None = None, **more: Any
    ) -> Verdict:
        """Build the verdict. Unless `parts` is given, every guarantee gets the same result."""
        if parts is None:
            parts = tuple(build_part_verdict(name, answer, summary=summary, reason=reason) for name in self.part_names)
        of_parts = results_by_guarantee(parts)
        guarantees = {name: of_parts.get(name, answer) for name in self.info.checked}
        return Verdict(
            self.info.name,
            answer,
            summary,
            counts=self.counts,
            reason=reason,
            parts=parts,
            guarantees=guarantees,
            obligations=count_obligations(self.trace.history, self.trace.access_columns(), guarantees),
            **more,
        )

    def _invalid_verdict(self, findings: Findings) -> Verdict:
        """Report the smallest violated sets of guarantees, and for each guarantee whether it is in one."""
        trace = self.trace
        violated: dict[str, Verdict] = {}
        if trace.impossible:
            violated[INTEGRITY] = self._report_impossible_reads()
        for rules, subset_findings in self._find_minimal_violations(findings).items():
            with overtime():  # that search may have used up the time
                explain = SessionExplainer(trace, rules)
                violated.setdefault(explain.guarantee, self._report(explain, subset_findings))
        counts = {name: part.counts["anomalies"] for name, part in violated.items()}
        self.counts["anomalies"] = sum(counts.values())
        violations = [
            f"{format_count(number, 'violation')} of {name.replace('+', ' together with ')}"
            for name, number in counts.items()
        ]
        reads = format_count(self.counts["reads"], "read")
        summary = f"{', '.join(violations)} in {reads}."
        if not self.part_names:
            return self._merge_parts(summary, list(violated.values()))
        return self._verdict("invalid", summary, parts=(*self._list_other_parts(violated), *violated.values()))

    def _report_impossible_reads(self) -> Verdict:
        explain = SessionExplainer(self.trace, self.rules)
        anomalies = [explain.impossible(problem) for problem in self.trace.impossible[:EXAMPLES_MAX]]
        others = [(problem.rule, problem.read) for problem in self.trace.impossible[EXAMPLES_MAX:]]
        return self._build_part(INTEGRITY, anomalies, others)

    def _report(self, explain: SessionExplainer, findings: Findings) -> Verdict:
        """Explain only the first stale reads, because each explanation needs a search."""
        reads = list({int(self.trace.view[read]): read for read in findings.reads}.values())
        anomalies = [record_proven(explain.anomaly(explain.read(findings, read))) for read in reads[:EXAMPLES_MAX]]
        anomalies += map(explain.anomaly, explain.others(findings))
        others = [(explain.guarantee, read) for read in reads[EXAMPLES_MAX:]]
        return self._build_part(explain.guarantee, anomalies, others)

    def _build_part(self, guarantee: str, anomalies: Sequence[Anomaly], others: Sequence[tuple[str, int]]) -> Verdict:
        """Build one part of the verdict. `others` has the name and the read of each anomaly without an explanation."""
        count = len(anomalies) + len(others)
        part = build_part_verdict(
            guarantee,
            "invalid",
            summary=f"{format_count(count, 'violation')} in {format_count(self.counts['reads'], 'read')}.",
            counts={"anomalies": count},
            unlisted=group_by_name((name, self.trace.invocation(read)) for name, read in others),
        )
        return with_anomalies(part, anomalies)

    def _merge_parts(self, summary: str, parts: Sequence[Verdict]) -> Verdict:
        """Build a verdict without parts that has the anomalies of all of them."""
        anomalies = [anomaly for part in parts for anomaly in part.anomalies]
        unlisted = group_by_name(location for part in parts for location in list_unlisted(part))
        verdict = self._verdict("invalid", summary, unlisted=unlisted)
        return with_anomalies(verdict, anomalies, select_anomalies(anomalies))

    def _list_other_parts(self, by_guarantee: Mapping[str, Verdict]) -> Iterator[Verdict]:
        """Yield a verdict for each guarantee that has no anomalies itself."""
        for name in self.part_names:
            if name in by_guarantee:
                continue
            # Every guarantee presupposes INTEGRITY and WRITE_ORDER, so it is violated with them.
            violated = [other for other in by_guarantee if other in (INTEGRITY, WRITE_ORDER)]
            combination = next((other for other in by_guarantee if name in other.split("+")), None)
            if violated:
                yield build_part_verdict(
                    name, "invalid", summary=f"Follows from the violation of {', '.join(violated)}."
                )
            elif combination:
                others = " and ".join(other for other in combination.split("+") if other != name)
                summary = f"Violated in combination with {others}; no violation of it alone was found."
                yield build_part_verdict(name, "invalid", summary=summary)
            elif Rules.of((name,), self.rules.definition) in self.held:
                yield _build_valid_part(name)
            else:
                yield build_part_verdict(
                    name, "unknown", summary="It could not be checked.", reason=exact.TIMEOUT_REASON
                )

    def _find_minimal_violations(self, findings: Findings) -> dict[Rules, Findings]:
        """The findings for each of the smallest violated sets of guarantees."""
        if not findings:
            return {}
        # Invariant: all smaller sets hold. The empty set is violated if versions contradict real time.
        for size in range(len(self.rules.guarantees)):
            violated: dict[Rules, Findings] = {}
            for subset in combinations([name for name in GUARANTEES if name in self.rules], size):
                rules = Rules.of(subset, self.rules.definition)
                if self.is_out_of_time():
                    return violated or {self.rules: findings}
                try:
                    wrong, _ = decide(self.trace, rules, self.is_out_of_time, find_order)
                except DeadlineExceeded:
                    return violated or {self.rules: findings}
                if wrong:
                    violated[rules] = wrong
                elif not wrong.why_inconclusive:
                    self.held.add(rules)
            if violated and size == 0:  # a cycle of writes
                return violated | self._find_stale_reads()
            if violated:
                return violated
        return {self.rules: findings}

    def _find_stale_reads(self) -> dict[Rules, Findings]:
        """Find the reads that their own session alone proves stale. One cycle of writes must not hide them all."""
        stale = {}
        for guarantee in (RYW, MR):
            rules = Rules.of((guarantee,), self.rules.definition)
            if guarantee in self.rules:
                try:
                    findings, _ = decide(self.trace, rules, self.is_out_of_time, find_order)
                except DeadlineExceeded:  # the cycle is a violation without them
                    break
                if findings.reads:
                    stale[rules] = dataclasses.replace(findings, cycles=[])
        return stale


class _CausalCheck(_SessionCheck):
    """Checks one history for causal consistency alone."""

    def __init__(self, info: CheckerInfo, trace: ReadTrace, rules: Rules, is_out_of_time: TimeoutCheck) -> None:
        super().__init__(info, trace, rules, is_out_of_time)
        self.part_names = []

    def _decide(self) -> Decision:
        return decide(self.trace, self.rules, self.is_out_of_time, find_causal_order)

    def _describe_valid(self) -> str:
        return f"None of {self.counts['reads']:,} reads returned a value that its session knew to be overwritten."

    def _invalid_verdict(self, findings: Findings) -> Verdict:
        explain = SessionExplainer(self.trace, self.rules, guarantee="causal")
        parts = [self._report_impossible_reads(), self._report(explain, findings)]
        self.counts["anomalies"] = sum(part.counts["anomalies"] for part in parts)
        violations = format_count(self.counts["anomalies"], "violation")
        summary = f"{violations} of causality in {format_count(self.counts['reads'], 'read')}."
        return self._merge_parts("The causal order has a cycle." if findings.cycles else summary, parts)


def _build_valid_part(guarantee: str) -> Verdict:
    return build_part_verdict(guarantee, "valid", summary=f"{_STATEMENTS[guarantee].capitalize()}.")
