"""Checks whether transactions satisfy an isolation level, and finds the weakest levels that they break.

A transaction is a list of `["r", key, result]`, `["append", key, element]` and `["w", key, value]`; see `scans` for
range and predicate reads. A read of a list reveals the order of the appends before it. A register reveals the order of
its versions only where transactions read it before they write it.

    T1: append x 1, append y 1 → ok        T2: r x → [1], r y → []       T2 saw only a part of T1: G-single

`facts` first checks each read by itself. Then `uncommitted`, `committed`, `weak` (up to causal), `strong` (above it)
or `registers` (if values repeat) looks for an order. A valid verdict carries that order, an invalid one has anomalies,
and `checkers.certificates` re-checks both. If the header says `"order": "session"`, real time is unknown.

Limits: unless a single transaction shows a violation, the answer is "unknown" if a read returns an element that was
appended twice, if values repeat in a history that also has lists, if a key is both written and appended to, or if the
search runs out of time (the problem is NP-hard).
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import cached_property
from typing import Any, Final

import numpy as np

from splitbrain.checkers.certificates.transactions import verify_transactions
from splitbrain.checkers.protocol import SEARCH_ENDS, Budget, CheckerInfo
from splitbrain.checkers.transactions.committed import build_committed_graph
from splitbrain.checkers.transactions.cycles import Cycle
from splitbrain.checkers.transactions.dependency_graph import DependencyGraph
from splitbrain.checkers.transactions.facts import Facts
from splitbrain.checkers.transactions.kinds import KINDS
from splitbrain.checkers.transactions.phantoms import allow_phantoms
from splitbrain.checkers.transactions.reading import LongHistory
from splitbrain.checkers.transactions.registers import Registers
from splitbrain.checkers.transactions.strong import Strong, StrongResult
from splitbrain.checkers.transactions.table import TransactionTable, table_of
from splitbrain.checkers.transactions.uncommitted import Uncommitted
from splitbrain.checkers.transactions.weak import Weak, WeakOutcome
from splitbrain.checkers.transactions.witness import Shrinking
from splitbrain.checkers.transactions.witness_wording import WitnessWords
from splitbrain.checkers.transactions.wording import PHANTOM, Words
from splitbrain.harness.base.deadline import TimeIsUp, deadline_after, overtime
from splitbrain.harness.base.errors import UsageError
from splitbrain.harness.base.memory import gc_paused
from splitbrain.harness.history import Header, History
from splitbrain.harness.history.levels import (
    CAUSAL,
    COMMITTED,
    LEVELS,
    NO_ORDER,
    PARALLEL,
    REAL_TIME,
    SERIAL,
    SESSION,
    STRICT,
    STRONG_SESSION,
    UNCOMMITTED,
    Level,
    broken_by,
    describe_unknown,
    level_of,
    weakest,
)
from splitbrain.harness.history.operations import OK
from splitbrain.harness.history.verdict import Anomaly, Answer, Verdict

TRANSACTIONS: Final = "transactions"
"""The guarantee that transactions keep the level that was asked for."""
ANOMALIES_MAX: Final = 100
TIME_IS_UP: Final = "the time ran out before an order was found or ruled out"
UNCONDITIONAL_RULES: Final = frozenset({"lost-start", "internal", "garbage-read", "G1a", "incompatible-order"})
"""Rules that apply even if the history cannot be judged as a whole."""
VALUE_RULES: Final = frozenset({"internal", "garbage-read", "stray-row", "G1a", "non-repeatable-read"})
"""Rules for registers that don't depend on which transaction wrote a repeated value."""
WITNESS_SHARE: Final = 0.3
"""The share of the remaining time that is spent on shrinking a witness."""
WEAKER_WITH_REPEATS_MAX: Final = 300
WEAKER_MAX: Final = 20_000
"""After a violation, weaker levels are judged too if the history has at most this many transactions."""
WEAKER_CAUSAL_MAX: Final = 2_000
"""The same for causal consistency without sessions, whose clocks grow with the square of the transactions."""
WEAKER_SEARCH_S: Final = 5.0
"""The time for all their searches among repeated values. Without real time, even a short history can take minutes."""


@dataclass(frozen=True)
class Transactions:
    """Checks that transactions satisfy an isolation level.

    Attributes:
        level: The name of the level; "" takes it from the history's header.
    """

    level: str = ""
    info = CheckerInfo(
        name="transactions",
        kinds=KINDS,
        needs_real_time=False,
        polls_budget=True,
        models=(
            "list-append",
            "rw-register",
            "transactions",
            "cas-register",
            "register",
            "session",
            "list",
            "log",
            "long-fork",
            "multi-register",
        ),
        unsupported=("cas",),
        cost="O(n) for lists; registers without reads before writes: search",
        source="Adya 1999; Elle, VLDB 2020; Biswas, Enea, OOPSLA 2019; AWDIT, PLDI 2025",
    )
    verify = staticmethod(verify_transactions)

    def check(self, history: History, budget: Budget) -> Verdict:
        level = self.choose_level(history.header)
        with gc_paused():
            table = history.table if isinstance(history, LongHistory) else table_of(history)
            verdict = _IsolationJudge(self.info.name, history.header, table, level, budget).verdict()
            if verdict.answer != "valid" or not (level.allows_phantoms and table.scans):
                return verdict
            # That judged only the rows that scans returned. What they did not return must still be read committed.
            committed = broken_by(COMMITTED, level.order)[0]
            absences = _IsolationJudge(self.info.name, history.header, table, committed, budget).verdict()
            return verdict if absences.answer == "valid" else absences

    def choose_level(self, header: Header) -> Level:
        """Return the level of the option, else that of the header, else the strongest that can be checked."""
        if self.level:
            chosen = level_of(self.level)
            if chosen is None:
                raise UsageError(f"{describe_unknown(self.level)}.")
            return chosen
        return level_of(header.level) or (STRONG_SESSION if header.order == "session" else STRICT)


@dataclass
class _LevelResult:
    """The result for one level. `why_not` is the reason if it is inconclusive."""

    anomalies: list[Anomaly]
    certificate: dict[str, Any]
    broken: list[Level]
    why_not: str = ""


class _IsolationJudge:
    """Judges one history at the requested level."""

    def __init__(self, name: str, header: Header, table: TransactionTable, level: Level, budget: Budget) -> None:
        if level.allows_phantoms and table.scans:
            table = allow_phantoms(Facts(table, header.initial))
        self.name = name
        self.table = table
        self.budget = budget
        self.asked, self.level = level, replace(level, allows_phantoms=False)  # the reads that remain allow none
        self.real_time = header.order != "session"
        self.facts = Facts(table, header.initial)
        self.words = Words(self.facts)
        self.registers = Registers(self.facts, self.real_time, budget)

    def verdict(self) -> Verdict:
        facts = self.facts
        counts = {"transactions": len(self.table), "acknowledged": int(np.count_nonzero(self.table.status == OK))}
        findings = [finding for finding in facts.findings if finding.strength <= self.level.strength]
        why_not = facts.why_not or ("" if len(self.table) else "no operation is a transaction, a read or a write")
        if facts.repeats and not facts.why_not:
            findings = [finding for finding in findings if finding.rule in VALUE_RULES]
        if facts.why_not:
            kept = UNCONDITIONAL_RULES - {"garbage-read"} if facts.has_invalid_initial else UNCONDITIONAL_RULES
            findings = [finding for finding in findings if finding.rule in kept]
        rules = {finding.rule for finding in findings}
        total = sum(number for rule, number in facts.counts.items() if rule in rules) - len(findings)
        result = _LevelResult(
            [self.words.finding(finding, self._name_guarantee(finding.strength, 0)) for finding in findings],
            {},
            [level for finding in findings for level in broken_by(finding.strength, 0)],
            why_not,
        )
        if not why_not:
            result.why_not = TIME_IS_UP
            # Anomalies that were found when the time is up still count.
            with suppress(TimeIsUp), deadline_after(self.budget.limit_s(SEARCH_ENDS)):
                self._check_order(result)
            if result.why_not == TIME_IS_UP and facts.repeats:
                result.why_not = self.registers.advise(TIME_IS_UP)
        anomalies = _merge_repeated(_sort_worst_first(result.anomalies))
        why_not = result.why_not
        counts = {"anomalies": total + len(anomalies), **counts}
        if anomalies:
            # The level tells the verifier that no anomaly may rely on a phantom.
            certificate = self._make_certificate() if self.asked.allows_phantoms else {}
            broken = [level for level in LEVELS if level in result.broken]
            if self.asked.allows_phantoms:
                broken.append(self.asked)
            return Verdict(
                checker=self.name,
                answer="invalid",
                summary=_summarize_broken(broken),
                anomalies=tuple(anomalies[:ANOMALIES_MAX]),
                counts=counts,
                certificate=certificate,
                guarantees=self._answer_each_level(broken),
            )
        if why_not:
            reason = f"{why_not[0].lower() + why_not[1:]}."
            return Verdict(self.name, "unknown", f"{self.level.name} could not be decided.", (), counts, reason=reason)
        summary = f"All of {counts['acknowledged']:,} acknowledged transactions agree with the level {self.level.name}."
        return Verdict(
            checker=self.name,
            answer="valid",
            summary=summary,
            counts=counts,
            certificate=result.certificate,
            guarantees={TRANSACTIONS: "valid", self.level.name: "valid"},
            title=f"{self.level.name} transactions",
        )

    def _answer_each_level(self, broken: Sequence[Level]) -> dict[str, Answer]:
        """The guarantees after a violation. A weaker level without an anomaly has no certificate, and is unknown."""
        answers: dict[str, Answer] = {TRANSACTIONS: "invalid", self.level.name: "invalid"}
        for level in LEVELS:
            if level in broken:
                answers[level.name] = "invalid"
            elif self.level.implies(level):
                answers.setdefault(level.name, "unknown")
        return answers

    def _check_order(self, result: _LevelResult) -> None:
        """Search for an order, and update `result` in place, so that it survives a timeout."""
        if self.budget.spent():
            return
        if self.facts.repeats and result.anomalies:
            self._judge_weaker_levels(result)
            return
        answer = self._judge(self.level)
        result.anomalies += answer.anomalies
        result.broken += answer.broken
        result.certificate = answer.certificate
        result.why_not = answer.why_not  # set last: if time runs out earlier, the verdict must not be "valid"
        if result.anomalies:
            self._judge_weaker_levels(result)

    # ── one level ────────────────────────────────────────────────────────────────────────────────────────────────────

    def _judge(self, level: Level) -> _LevelResult:
        """Search for an order at one level. `Facts` has already checked single reads."""
        checkable = level if self.real_time or level.order < REAL_TIME else Level(level.name, level.strength, SESSION)
        if level.strength == UNCOMMITTED:
            answer = self._judge_uncommitted(checkable)
        elif self.facts.repeats:
            answer = self._judge_registers(checkable)
        elif level.strength == COMMITTED:
            answer = self._judge_graph(build_committed_graph(self.facts, self.strong.weak_edges), checkable)
        else:
            answer = self._judge_weak(checkable) if checkable.strength <= CAUSAL else self._judge_strong(checkable)
            has_bad_reads = any(finding.strength <= level.strength for finding in self.facts.findings)
            if answer.why_not and not (self.facts.is_list.any() or has_bad_reads or self.budget.spent()):
                answer = self._judge_registers(checkable)  # it takes unique values too, and scales further
        if checkable is not level and not answer.anomalies and not answer.why_not:
            answer.why_not = f"nothing is known of real time; judged by session order alone, {level.name} holds"
        return answer

    @cached_property
    def strong(self) -> Strong:
        return Strong(self.facts, self.real_time, self.budget.spent)

    @cached_property
    def uncommitted(self) -> Uncommitted:
        return Uncommitted(self.facts)

    def _make_certificate(self, **parts: Any) -> dict[str, Any]:
        return {"level": self.level.name, **parts}

    def _list_invocations(self, rows: Any) -> list[int]:
        indices: list[int] = self.table.invoke[rows].tolist()
        return indices

    def _judge_uncommitted(self, level: Level) -> _LevelResult:
        answer = self._judge_graph(self.uncommitted.graph, level)
        for finding in self.uncommitted.findings:
            answer.anomalies.append(self.words.finding(finding, self._name_guarantee(UNCOMMITTED, NO_ORDER)))
            answer.broken += LEVELS
        return answer

    def _judge_graph(self, graph: DependencyGraph, level: Level) -> _LevelResult:
        """Judge a level that forbids every cycle of a graph, and nothing else."""
        commits, parts = graph.serial(level.order)
        if commits is None:
            return self._report_cycles(graph.find_cycles(parts, level))
        return _LevelResult([], self._make_certificate(commits=self._list_invocations(commits)), [])

    def _find_serial_order(self, order: int) -> Any:
        """Return the rows in a serial order that keeps `order`, if one is found without a search; else None."""
        if self.facts.repeats or self.facts.findings or not self.strong.complete:
            return None
        return self.strong.serial(order)[0]

    def _judge_weak(self, level: Level) -> _LevelResult:
        serial = self._find_serial_order(level.order)
        if serial is not None:
            return _LevelResult([], self._make_certificate(order=self._list_invocations(serial)), [])
        outcome = WeakOutcome()
        if level.strength == CAUSAL and level.order == NO_ORDER:  # with sessions, the clocks are far smaller
            outcome = Weak(self.facts, self.strong.weak_edges, replace(level, order=SESSION)).judge()
        if outcome.order is None:
            outcome = Weak(self.facts, self.strong.weak_edges, level).judge()
        if outcome.order is not None:
            return _LevelResult([], self._make_certificate(commits=self._list_invocations(outcome.order)), [])
        anomalies = [
            self.words.weak_cycle(cycle, outcome.ways, level, self._name_guarantee(level.strength, level.order))
            for cycle in outcome.cycles[:ANOMALIES_MAX]
        ]
        broken = broken_by(level.strength, level.order) if anomalies else []
        return _LevelResult(anomalies, {}, broken, outcome.why_not)

    def _judge_strong(self, level: Level) -> _LevelResult:
        outcome = self.strong.judge(level)
        if outcome.serial is not None:
            return _LevelResult([], self._make_certificate(order=self._list_invocations(outcome.serial)), [])
        if outcome.pairs is not None:
            return _LevelResult([], self._certify_snapshots(outcome), [])
        answer = self._report_cycles(outcome.cycles)
        answer.why_not = outcome.why_not
        if outcome.proof is not None:
            answer.anomalies.append(self.words.proof(outcome.proof, level.name))
            answer.broken += broken_by(level.strength, level.order)
        return answer

    def _report_cycles(self, cycles: Sequence[Cycle]) -> _LevelResult:
        answer = _LevelResult([], {}, [])
        for cycle in cycles:
            strength = cycle.strength
            if any(self.table.status[link.source] != OK for link in cycle.links):
                strength = max(strength, COMMITTED)  # it may have aborted, and read uncommitted may read it anyway
            answer.anomalies.append(self.words.cycle(cycle, self._name_guarantee(strength, cycle.order)))
            answer.broken += broken_by(strength, cycle.order)
        return answer

    def _judge_registers(self, level: Level) -> _LevelResult:
        """Judge registers by their possible writers, and shrink a violation to a witness."""
        outcome = self.registers.judge(level)
        if outcome.broken_by is None:
            return _LevelResult([], self._make_certificate(**outcome.certificate), [], outcome.why_not)
        end_s = self.budget.left_s() * (1 - WITNESS_SHARE)
        with overtime():
            problem = self.registers.problem(level)
        shrinking = Shrinking(problem, level, lambda: self.budget.left_s() - end_s)
        witness = shrinking.witness(outcome.broken_by)
        shrinking.seconds_left = self.budget.left_s
        lowest: list[Level] = []
        for other in LEVELS:
            if level.implies(other) and not any(map(other.implies, lowest)) and shrinking.breaks(witness, other):
                lowest.append(other)
        lowest = lowest or [level]
        anomaly = WitnessWords(self.words, witness).anomaly(lowest[0])
        return _LevelResult([anomaly], {}, [each for one in lowest for each in broken_by(one.strength, one.order)])

    def _certify_snapshots(self, outcome: StrongResult) -> dict[str, Any]:
        """Certify snapshot isolation by starts and commits, and its parallel kind by version orders."""
        assert outcome.pairs is not None
        if self.level.strength == PARALLEL:
            orders = self.strong.version_orders(outcome.pairs)
            versions = [{"key": self.table.keys[key], "order": self._list_invocations(rows)} for key, rows in orders]
            return self._make_certificate(versions=versions)
        invoke = self.table.invoke
        return self._make_certificate(schedule=[[int(invoke[row]), int(commits)] for row, commits in outcome.schedule])

    # ── weaker levels ────────────────────────────────────────────────────────────────────────────────────────────────

    def _judge_weaker_levels(self, result: _LevelResult) -> None:
        """Judge the weaker levels too, to find the weakest ones that are broken."""
        limit = WEAKER_WITH_REPEATS_MAX if self.facts.repeats or self.registers.answers else WEAKER_MAX
        self.registers.budget = Budget(min(WEAKER_SEARCH_S, self.budget.left_s()), self.budget.now_ns)
        if len(self.table) > limit:
            return
        serial = [level for level in LEVELS if level.strength == SERIAL and level.order < REAL_TIME]
        kept = [level for level in serial if self._find_serial_order(level.order) is not None]
        for strength in range(self.level.strength + 1):
            # If the form with the most order is kept, so are the others. Otherwise, the weakest broken one is reported.
            forms = [level for level in LEVELS if level.strength == strength and self.level.implies(level)]
            weakest_broken = _LevelResult([], {}, [])
            try:
                for level in reversed(forms):
                    is_broken = level in result.broken or level in weakest_broken.broken
                    if is_broken or any(other.implies(level) for other in kept) or self._is_too_costly(level):
                        continue
                    answer = self._judge(level)
                    if not answer.anomalies:
                        break
                    weakest_broken = answer
            finally:  # even if the time is up
                result.anomalies += weakest_broken.anomalies
                result.broken += weakest_broken.broken

    def _is_too_costly(self, level: Level) -> bool:
        """Whether to skip a weaker level that nobody asked for."""
        is_quadratic = level.strength == CAUSAL and level.order == NO_ORDER
        return self.budget.spent() or (is_quadratic and len(self.table) > WEAKER_CAUSAL_MAX)

    def _name_guarantee(self, strength: int, order: int) -> str:
        """Name the weakest level that an anomaly breaks, among those that the requested level implies."""
        for level in broken_by(strength, order):
            if self.level.implies(level):
                return level.name
        return self.level.name


def _summarize_broken(levels: list[Level]) -> str:
    lowest = [level.name for level in weakest(levels)]
    others = [level.name for level in levels if level.name not in lowest]
    more = f" Also broken: {', '.join(others)}." if others else ""
    return f"Weakest level broken: {', '.join(lowest)}.{more}"


def _merge_repeated(anomalies: Sequence[Anomaly]) -> list[Anomaly]:
    """Keep the first report of each anomaly. The searches at several levels can find the same one."""
    merged = []
    reported: set[tuple[Any, ...]] = set()
    for anomaly in anomalies:
        if anomaly.name == PHANTOM:
            readers = {read[0] for read in anomaly.certificate.get("reads", ())} or set(anomaly.ops)
            marks: set[tuple[Any, ...]] = {(PHANTOM, reader) for reader in readers}
        else:
            marks = {(anomaly.name, anomaly.sentence, anomaly.ops)}
        if marks.isdisjoint(reported):
            merged.append(anomaly)
            reported |= marks
    return merged


def _sort_worst_first(anomalies: Sequence[Anomaly]) -> list[Anomaly]:
    """Put one anomaly of each name first, weakest level first, so that truncation keeps every kind."""
    rank = {level.name: place for place, level in enumerate(LEVELS)}
    ordered = sorted(anomalies, key=lambda anomaly: rank.get(anomaly.guarantee, 0))
    first = {anomaly.name: anomaly for anomaly in reversed(ordered)}
    chosen = {id(anomaly) for anomaly in first.values()}
    return [a for a in ordered if id(a) in chosen] + [a for a in ordered if id(a) not in chosen]
