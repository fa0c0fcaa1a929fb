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

`likely_order` is the fast path: it tries one order of the writes in O(n log n). `exact` decides everything else in
O(n s), for n operations and s sessions.

Sources: Terry et al. (PDIS 1994) for the guarantees; Brzeziński, Sobaniec and Wawrzyniak (PDP 2004) for PRAM;
Bouajjani, Enea, Guerraoui and Hamza (POPL 2017) for CC and CCv.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import combinations
from typing import Any, Final

import numpy as np

from splitbrain.base.deadline import DeadlineExceeded, overtime
from splitbrain.base.words import format_count
from splitbrain.checkers.certificates.sessions import verify_sessions
from splitbrain.checkers.core.calls import select_anomalies
from splitbrain.checkers.core.examples import EXAMPLES_MAX, group_by_name, list_unlisted, with_anomalies
from splitbrain.checkers.core.protocol import REGISTER_MODELS, Budget, Checker, CheckerInfo
from splitbrain.checkers.core.proven_anomalies import record_proven
from splitbrain.checkers.core.wording import format_key, format_plain
from splitbrain.checkers.sessions import exact, likely_order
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
from splitbrain.checkers.sessions.obligations import count_obligations
from splitbrain.checkers.sessions.trace import NOTHING, ReadTrace, build_trace
from splitbrain.history import History
from splitbrain.verdicts.verdict import Anomaly, Answer, Verdict, results_by_guarantee

KEYS_NAMED_MAX: Final = 3
TimeoutCheck = Callable[[], bool]


_INFO: Final = CheckerInfo(
    name="sessions",
    guarantees=GUARANTEES,
    kinds=KINDS,
    needs_real_time=False,
    needs_unique_writes=True,
    polls_budget=True,
    checks_prefixes=True,
    models=REGISTER_MODELS,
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

    def check(self, history: History, budget: Budget) -> Verdict:
        trace = build_trace(history)
        rules = Rules.of(self.guarantees, self.definition.adapt_to(history.header))
        return _SessionCheck(self.info, trace, rules, budget.spent).verdict()


def _describe_one_guarantee(name: str, source: str) -> CheckerInfo:
    """Return the info of a checker that checks only the guarantee `name`."""
    return dataclasses.replace(_INFO, name=name, guarantees=(name,), cost="O(n); by values O(n s)", source=source)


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
        models=REGISTER_MODELS,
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
        models=REGISTER_MODELS,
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
        models=REGISTER_MODELS,
        cost="O(n s)",
        source="Bouajjani, Enea, Guerraoui, Hamza, POPL 2017; AWDIT, PLDI 2025",
    )
    verify = staticmethod(verify_sessions)

    def check(self, history: History, budget: Budget) -> Verdict:
        # Versions show which write a read returned, but guarantee no order.
        trace = build_trace(history).without_versions()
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
        self.counts = {"reads": int(trace.reads.sum()), "writes": len(trace.writes), "keys": len(trace.keys)}
        self.part_names: list[str] = []
        if len(rules.guarantees) > 1:
            self.part_names = [guarantee for guarantee in GUARANTEES if guarantee in rules]

    def verdict(self) -> Verdict:
        """Invalid if anything is wrong; unknown if something was left out; else valid."""
        trace = self.trace
        if not len(trace):
            reason = "no operation is a read, a write or a cas."
            return self._verdict("unknown", "Nothing was read or written.", reason=reason)
        try:
            findings, certificate = self._decide()
        except DeadlineExceeded:
            if not trace.impossible:
                raise
            # An impossible read is a violation, however little else was checked.
            findings = Findings()
            certificate = {}
        self.counts["obliged_reads"] = findings.constrained_reads
        if findings or trace.impossible:
            with overtime():
                return self._invalid_verdict(findings)
        if findings.why_inconclusive or len(trace.ambiguous):
            why = findings.why_inconclusive or _describe_ambiguous_reads(trace)
            reason = f"checked by {self.rules.definition}, {why}"
            return self._verdict("unknown", "Not every read could be checked.", reason=reason)
        summary = self._describe_valid(findings.constrained_reads)
        caveat = ""
        if RYW not in self.rules and MR not in self.rules:  # only these two require a read to see a write
            summary += " Add monotonic-reads to check the order in which other sessions see the writes."
            caveat = "no reads were checked"
        return self._verdict("valid", summary, certificate=certificate, caveat=caveat)

    def _decide(self) -> tuple[Findings, dict[str, Any]]:
        return check(self.trace, self.rules, self.is_out_of_time)

    def _describe_valid(self, constrained_reads: int) -> str:
        order = str(self.rules.definition)
        if not constrained_reads:
            return f"No violation, but no read depended on an earlier write; checked by {order}."
        return (
            f"{order[0].upper()}{order[1:]} explains all {constrained_reads:,} reads that depend on an earlier write."
        )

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
                violated[explain.guarantee] = self._report_stale_reads(explain, subset_findings, explain.stale)
        counts = {name: part.counts["anomalies"] for name, part in violated.items()}
        self.counts["anomalies"] = sum(counts.values())
        violations = [
            f"{format_count(number, 'violation')} of {name.replace('+', ' together with ')}"
            for name, number in counts.items()
        ]
        reads = format_count(self.counts["reads"], "read")
        summary = f"Checked by {self.rules.definition}: {', '.join(violations)} in {reads}."
        if not self.part_names:
            verdict = self._merge_parts(summary, list(violated.values()))
        else:
            verdict = self._verdict("invalid", summary, parts=(*self._list_other_parts(violated), *violated.values()))
        return self.rules.definition.annotate(verdict)

    def _report_impossible_reads(self) -> Verdict:
        explain = SessionExplainer(self.trace, self.rules)
        anomalies = [explain.impossible(problem) for problem in self.trace.impossible[:EXAMPLES_MAX]]
        others = [(problem.rule, problem.read) for problem in self.trace.impossible[EXAMPLES_MAX:]]
        return self._build_part(INTEGRITY, anomalies, others)

    def _report_stale_reads(
        self, explain: SessionExplainer, findings: Findings, explain_read: Callable[[int], Anomaly]
    ) -> Verdict:
        """Explain only the first stale reads, because each explanation needs a search."""
        anomalies = [record_proven(explain_read(read)) for read in findings.stale[:EXAMPLES_MAX]]
        if findings.cycle:
            anomalies.append(explain.cycle(findings.cycle))
        others = [(explain.guarantee, read) for read in findings.stale[EXAMPLES_MAX:]]
        return self._build_part(explain.guarantee, anomalies, others)

    def _build_part(self, guarantee: str, anomalies: Sequence[Anomaly], others: Sequence[tuple[str, int]]) -> Verdict:
        """`others` has the name and the read of each anomaly without an explanation."""
        count = len(anomalies) + len(others)
        part = build_part_verdict(
            guarantee,
            "invalid",
            summary=f"{format_count(count, 'violation')} in {format_count(self.counts['reads'], 'read')}.",
            counts={"anomalies": count},
            unlisted=group_by_name((name, int(self.trace.invoke[read])) for name, read in others),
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
            else:
                yield build_part_verdict(name, "valid", summary=f"It held; checked by {self.rules.definition}.")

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
                    return {self.rules: findings}
                try:
                    wrong, _ = check(self.trace, rules, self.is_out_of_time)
                except DeadlineExceeded:
                    return {self.rules: findings}
                if wrong:
                    violated[rules] = wrong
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
            if guarantee in self.rules and len(reads := likely_order.find_stale_reads(self.trace, rules)):
                stale[rules] = Findings(stale=reads.tolist())
        return stale


class _CausalCheck(_SessionCheck):
    """Checks one history for causal consistency alone."""

    def __init__(self, info: CheckerInfo, trace: ReadTrace, rules: Rules, is_out_of_time: TimeoutCheck) -> None:
        super().__init__(info, trace, rules, is_out_of_time)
        self.part_names = []

    def _decide(self) -> tuple[Findings, dict[str, Any]]:
        """One order for all sessions implies causality. Only if none exists, check the reads one by one."""
        findings, certificate = super()._decide()
        if not findings or findings.why_inconclusive:
            return findings, certificate
        findings = exact.find_overwritten_reads(self.trace, self.rules, self.is_out_of_time)
        certificate = {"asked": self.rules.encode(), "by": "closure"}
        if findings.order is not None:
            certificate["order"] = self.trace.invoke[findings.order].tolist()
        return findings, certificate

    def _describe_valid(self, constrained_reads: int) -> str:
        return f"None of {self.counts['reads']:,} reads returned a value that its session knew to be overwritten."

    def _invalid_verdict(self, findings: Findings) -> Verdict:
        trace = self.trace
        explain = SessionExplainer(trace, self.rules, guarantee="causal")
        parts = [
            self._report_impossible_reads(),
            self._report_stale_reads(explain, findings, lambda read: explain.stale(read, findings.newer[read])),
        ]
        self.counts["anomalies"] = len(trace.impossible) + len(findings.stale) + bool(findings.cycle)
        stale = f"{len(findings.stale):,} of {format_count(self.counts['reads'], 'read')}"
        summary = f"{stale} returned what their session knew to be overwritten."
        if findings.cycle:
            summary = "The causal order has a cycle."
        return self._merge_parts(summary, parts)


def check(trace: ReadTrace, rules: Rules, is_out_of_time: TimeoutCheck) -> tuple[Findings, dict[str, Any]]:
    """Decide whether some order of the writes explains every read.

    The fast path tries one likely order, and looks for reads that their own session proves stale. On 50,000
    operations it takes 0.1 to 0.4 s; `exact` alone takes 1 to 6 s.

    Returns:
        The findings, and the certificate if there is an order.
    """
    certificate: dict[str, Any] = {"asked": rules.encode()}
    has_versions = bool(trace.trusted[trace.keys].all())
    rank = trace.version if has_versions else likely_order.rank_writes_by_time(trace)
    constrained_reads = likely_order.explains_all_reads(trace, rules, rank)
    if constrained_reads is None:
        stale = likely_order.find_stale_reads(trace, rules)
        if len(stale):
            return Findings(stale=stale.tolist()), certificate
        findings = exact.check(trace, rules, is_out_of_time)
    elif has_versions:
        return Findings(constrained_reads=constrained_reads), certificate | {"by": "versions"}
    else:
        writes = trace.writes[rank[trace.writes] > NOTHING]
        findings = Findings(order=writes[np.argsort(rank[writes])], constrained_reads=constrained_reads)
    if findings.order is not None:
        certificate |= {"by": "order", "order": trace.invoke[findings.order].tolist()}
    elif findings.orders:
        names = trace.history.operations.names
        orders = [[names[session], trace.invoke[order].tolist()] for session, order in findings.orders.items()]
        certificate |= {"by": "orders", "orders": orders}
    return findings, certificate


def _describe_ambiguous_reads(trace: ReadTrace) -> str:
    """Why reads could not be traced to their writes."""
    keys = trace.history.operations.keys
    read_of_key: dict[int, int] = {}
    for read in trace.ambiguous.tolist():
        read_of_key.setdefault(int(trace.key[read]), read)
    examples = [f"{format_plain(trace.value(read))} at {format_key(keys[key])}" for key, read in read_of_key.items()]
    more = f" and {len(examples) - KEYS_NAMED_MAX} more" if len(examples) > KEYS_NAMED_MAX else ""
    return (
        f"{format_count(len(trace.ambiguous), 'read')} can be explained by several writes of one value:"
        f" {', '.join(examples[:KEYS_NAMED_MAX])}{more}. Write each value once, or record versions."
    )
