"""Checks whether transactions satisfy an isolation level, and finds the weakest levels that they violate.

A transaction is a list of micro-operations: `["r", key, result]`, `["append", key, element]` and `["w", key, value]`;
see `scans` for range and predicate reads. A read of a list reveals the order of the appends before it. A register
reveals the order of its versions only where transactions read it before they write it.

    T1: append x 1, append y 1 → ok        T2: r x → [1], r y → []       T2 saw only a part of T1: G-single

`facts` first checks each read independently. Then `uncommitted`, `committed`, `weak` (up to causal), `strong` (above
it) or `registers` (if values repeat) looks for an order. A valid verdict carries that order, an invalid one has
anomalies, and `checkers.certificates` verifies both. If the header says `"order": "session"`, real time is unknown.

Limitations: unless a single transaction shows a violation, the result is "unknown" if a read returns an element that
was appended twice, if values repeat in a history that also has lists, if a key is both written and appended to, or if
the search runs out of time (the problem is NP-hard).

Cost: O(n log n) for n micro-operations and list elements, if reads reveal the order of versions. Each module names its
source.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import Any, Final

import msgspec
import numpy as np

from splitbrain.base.deadline import DeadlineExceeded, deadline_after, overtime
from splitbrain.base.errors import UsageError
from splitbrain.base.memory import gc_paused
from splitbrain.checkers.certificates.transactions import EVENTS_PER_S, verify_transactions
from splitbrain.checkers.core.examples import group_by_name, with_anomalies
from splitbrain.checkers.core.protocol import SEARCH_HARD_LIMIT, Budget, CheckerInfo
from splitbrain.checkers.transactions.column_reader import find_table
from splitbrain.checkers.transactions.committed import build_committed_graph
from splitbrain.checkers.transactions.cycles import Cycle
from splitbrain.checkers.transactions.dependency_graph import COMPONENTS_MAX, DependencyGraph
from splitbrain.checkers.transactions.facts import Facts, MicroOpAnomaly
from splitbrain.checkers.transactions.kinds import KINDS
from splitbrain.checkers.transactions.missing_appends import find_missing_appends
from splitbrain.checkers.transactions.overlaps import has_overlaps, split_sessions
from splitbrain.checkers.transactions.phantoms import allow_phantoms
from splitbrain.checkers.transactions.registers import RegisterCheck
from splitbrain.checkers.transactions.strong import StrongCheck, StrongResult
from splitbrain.checkers.transactions.table import Ints, TransactionTable
from splitbrain.checkers.transactions.uncommitted import UncommittedOrder
from splitbrain.checkers.transactions.weak import CYCLES_MAX, WeakCheck, WeakResult
from splitbrain.checkers.transactions.window import TransactionWindow
from splitbrain.checkers.transactions.witness import WitnessShrinker
from splitbrain.checkers.transactions.witness_wording import WitnessWriter
from splitbrain.checkers.transactions.wording import PHANTOM, AnomalyWriter
from splitbrain.history import Header, History
from splitbrain.history.operations import OK
from splitbrain.verdicts.hierarchy import (
    CAUSAL,
    COMMITTED,
    LEVELS,
    NO_ORDER,
    REAL_TIME,
    SESSION,
    SNAPSHOT,
    STRICT,
    STRONG_SESSION,
    UNCOMMITTED,
    Level,
    describe_unknown,
    get_level,
    level_of,
    list_violated_levels,
    select_weakest,
)
from splitbrain.verdicts.verdict import SEARCH_INCOMPLETE, Anomaly, Answer, Verdict

TRANSACTIONS: Final = "transactions"
"""The guarantee that transactions satisfy the requested level."""
TIME_IS_UP: Final = "the time ran out before an order was found or ruled out"
UNCONDITIONAL_RULES: Final = frozenset({"lost-start", "internal", "garbage-read", "G1a", "incompatible-order"})
"""Rules that apply even if the history cannot be checked as a whole."""
VALUE_RULES: Final = frozenset({"internal", "garbage-read", "stray-row", "G1a", "non-repeatable-read"})
"""Rules for registers that don't depend on which transaction wrote a repeated value."""
WITNESS_TIME_FRACTION: Final = 0.3
"""The fraction of the remaining time that is spent on shrinking a witness."""
WEAKER_MAX: Final = 20_000
"""After a violation in a longer history, the weak levels are checked on this many transactions, taken from cycles."""
LEVELS_NAMED_MAX: Final = 3
WEAKER_BLIND_MAX: Final = 100_000
"""That needs a known version order. With blind writes, a longer history than this gets no check of the weak levels."""
WEAKER_WITH_REPEATS_MAX: Final = 300
"""Weaker levels that need a search by `registers` are checked only up to this many transactions."""
WEAKER_CAUSAL_MAX: Final = 2_000
"""The same for causal consistency without sessions, whose clocks grow with the square of the transactions."""
GUESS_MIN: Final = 300
"""With fewer transactions, a search for the version order is fast enough."""
WEAKER_SEARCH_S: Final = 5.0
"""The time for all searches at weaker levels among repeated values. Without real time, even short ones take minutes."""


@dataclass(frozen=True)
class Transactions:
    """Checks that transactions satisfy an isolation level.

    Like Elle (Kingsbury and Alvaro, VLDB 2020), it infers Adya's dependency graph from the reads, and searches it for
    cycles that the level forbids. A transaction is a list of micro-operations: `["r", key, result]`, `["append", key,
    element]` and `["w", key, value]`. The module docstring lists the cases in which the result is "unknown".

    Attributes:
        level: The name of the level; "" takes it from the history's header.
    """

    level: str = ""
    info = CheckerInfo(
        name="transactions",
        kinds=KINDS,
        needs_real_time=False,
        polls_budget=True,
        verifier_events_per_s=EVENTS_PER_S,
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
        accepts_columns=True,
        cost="O(n) for lists; registers without reads before writes: search",
        source="Adya 1999; Elle, VLDB 2020; Biswas, Enea, OOPSLA 2019; AWDIT, PLDI 2025",
    )
    verify = staticmethod(verify_transactions)
    find_symptoms = staticmethod(find_missing_appends)

    def watch(self, header: Header) -> TransactionWindow:
        """See `checkers.core.watching`."""
        respects_real_time = self.choose_level(header).order == REAL_TIME and header.order != "session"
        return TransactionWindow(self, header, respects_real_time=respects_real_time)

    def check(self, history: History, budget: Budget) -> Verdict:
        level = self.choose_level(history.header)
        with gc_paused():
            table = find_table(history)
            if has_overlaps(table):
                return self._check_overlapping(history.header, table, level, budget)
            return self._check_table(history.header, table, level, budget)

    def _check_table(self, header: Header, table: TransactionTable, level: Level, budget: Budget) -> Verdict:
        verdict = _IsolationCheck(self.info.name, header, table, level, budget).reach_verdict()
        if verdict.answer != "valid" or not (level.allows_phantoms and table.scans):
            return verdict
        # This checked only the rows that scans returned. Absent rows must still satisfy read committed.
        committed = get_level(COMMITTED, level.order)
        with_absences = _IsolationCheck(self.info.name, header, table, committed, budget).reach_verdict()
        return verdict if with_absences.answer == "valid" else with_absences

    def _check_overlapping(self, header: Header, table: TransactionTable, level: Level, budget: Budget) -> Verdict:
        """Check a history in which transactions of one session overlap; see `checkers.transactions.overlaps`."""
        for follow_latest in (True, False):
            split = split_sessions(table, follow_latest=follow_latest)
            verdict = self._check_table(header, split, level, budget)
            if verdict.answer != "valid" or level.order != SESSION:
                return verdict
        for stricter_table, stricter_level in ((table, level), (split, STRICT)):
            stricter = self._check_table(header, stricter_table, stricter_level, budget)
            if stricter.answer == "valid":
                return msgspec.structs.replace(verdict, certificate=stricter.certificate | {"level": level.name})
        reason = "transactions of one session overlap. --check sessions decides the session guarantees even then."
        return Verdict(self.info.name, "unknown", f"{level.name} could not be decided.", reason=reason)

    def choose_level(self, header: Header) -> Level:
        """Return the option's level, else the header's, else the strongest that can be checked.

        Raises:
            UsageError: The option is not a known level.
        """
        if self.level:
            chosen = level_of(self.level)
            if chosen is None:
                raise UsageError(f"{describe_unknown(self.level)}.")
            return chosen
        strongest = STRONG_SESSION if header.order == "session" else STRICT
        return level_of(header.level) or strongest


@dataclass
class _LevelResult:
    """The result for one level: anomalies and the levels that they violate, a certificate, or why there is neither."""

    anomalies: list[Anomaly] = field(default_factory=list)
    violated: list[Level] = field(default_factory=list)
    certificate: dict[str, Any] = field(default_factory=dict)
    why_inconclusive: str = ""


class _IsolationCheck:
    """Checks one history at the requested level, and after a violation at the weaker ones too."""

    def __init__(self, name: str, header: Header, table: TransactionTable, level: Level, budget: Budget) -> None:
        if level.allows_phantoms and table.scans:
            table = allow_phantoms(Facts(table, header.initial))
        self.name = name
        self.table = table
        self.budget = budget
        self.requested_level = level
        self.level = replace(level, allows_phantoms=False)  # the reads that remain in the table allow none
        self.has_real_time = header.order != "session"
        self.facts = Facts(table, header.initial, has_real_time=self.has_real_time)
        self.writer = AnomalyWriter(self.facts)
        self.registers = RegisterCheck(self.facts, self.has_real_time, budget)

    @cached_property
    def strong(self) -> StrongCheck:
        return StrongCheck(self.facts, self.has_real_time, self.budget.spent)

    @cached_property
    def uncommitted(self) -> UncommittedOrder:
        return UncommittedOrder(self.facts)

    def reach_verdict(self) -> Verdict:
        """Report the reads that are wrong in any order, and then search for an order."""
        facts = self.facts
        result = _LevelResult(why_inconclusive=facts.why_inconclusive)
        if not result.why_inconclusive and not len(self.table):
            result.why_inconclusive = "no operation is a transaction, a read or a write"
        findings = self._select_findings()
        names = {}  # by rule. Unlisted findings get the name of the last listed one.
        for finding in findings:
            anomaly = self.writer.report_finding(finding, self._name_guarantee(finding.strength, NO_ORDER))
            names[finding.rule] = anomaly.name
            result.anomalies.append(anomaly)
            result.violated += list_violated_levels(finding.strength, NO_ORDER)

        if not result.why_inconclusive:
            result.why_inconclusive = TIME_IS_UP  # until the search says otherwise
            # Anomalies that were found when the time limit is reached still count.
            with suppress(DeadlineExceeded), deadline_after(self.budget.limit_s(SEARCH_HARD_LIMIT)):
                self._check_order(result)
            if result.why_inconclusive == TIME_IS_UP and facts.has_repeated_values:
                result.why_inconclusive = self.registers.add_advice(TIME_IS_UP)

        unlisted = [(name, index) for rule, name in names.items() for index in facts.unlisted[rule]]
        cycle_count = len(result.anomalies) - len(findings)
        verdict = self._build_verdict(result, unlisted, is_complete=cycle_count < min(COMPONENTS_MAX, CYCLES_MAX))
        return msgspec.structs.replace(verdict, level=self.requested_level.name)

    def _select_findings(self) -> list[MicroOpAnomaly]:
        """Return the findings of `Facts` that violate the level, and that hold for a history like this one."""
        facts = self.facts
        findings = [finding for finding in facts.findings if finding.strength <= self.level.strength]
        if facts.has_invalid_initial:
            rules = UNCONDITIONAL_RULES - {"garbage-read"}
        elif facts.why_inconclusive:
            rules = UNCONDITIONAL_RULES
        elif facts.has_repeated_values:
            rules = VALUE_RULES
        else:
            return findings
        return [finding for finding in findings if finding.rule in rules]

    def _check_order(self, result: _LevelResult) -> None:
        """Search for an order, and update `result` in place, so that it survives a timeout."""
        if self.budget.spent():
            return
        is_already_violated = self.facts.has_repeated_values and result.anomalies
        if not is_already_violated:
            searched = self._check(self.level)
            result.anomalies += searched.anomalies
            result.violated += searched.violated
            result.certificate = searched.certificate
            result.why_inconclusive = (
                searched.why_inconclusive
            )  # set last: if time runs out earlier, the verdict must not be "valid"
        if result.anomalies:
            self._check_weaker_levels(result)

    # ── the verdict ──────────────────────────────────────────────────────────────────────────────────────────────────

    def _build_verdict(self, result: _LevelResult, unlisted: list[tuple[str, int]], *, is_complete: bool) -> Verdict:
        """Build the verdict.

        Args:
            unlisted: The name and the invocation index of each finding that `Facts` only counted.
            is_complete: False if a search for cycles may have stopped at its limit.
        """
        level = self.level.name
        anomalies = _merge_repeated(_sort_worst_first(result.anomalies))
        acknowledged = int(np.count_nonzero(self.table.status == OK))
        counts = {
            "anomalies": len(anomalies) + len(unlisted),
            "transactions": len(self.table),
            "acknowledged": acknowledged,
        }
        if anomalies:
            violated = [other for other in LEVELS if other in result.violated]
            certificate = {}
            if self.requested_level.allows_phantoms:
                violated.append(self.requested_level)
                certificate = {"level": level}  # tells the verifier that no anomaly may rely on a phantom
            if not is_complete:
                counts[SEARCH_INCOMPLETE] = 1
            verdict = Verdict(
                checker=self.name,
                answer="invalid",
                summary=_summarize_violated(violated),
                unlisted=group_by_name(unlisted),
                counts=counts,
                certificate=certificate,
                guarantees=self._resolve_each_level(violated),
            )
            return with_anomalies(verdict, anomalies)
        if result.why_inconclusive:
            return Verdict(
                checker=self.name,
                answer="unknown",
                summary=f"{level} could not be decided.",
                counts=counts,
                reason=f"{result.why_inconclusive[0].lower()}{result.why_inconclusive[1:]}.",
            )
        return Verdict(
            checker=self.name,
            answer="valid",
            summary=f"All {acknowledged:,} acknowledged transactions satisfy the level {level}.",
            counts=counts,
            certificate=result.certificate,
            guarantees={TRANSACTIONS: "valid", level: "valid"},
            title=f"{level} transactions",
        )

    def _resolve_each_level(self, violated: Sequence[Level]) -> dict[str, Answer]:
        """The guarantees after a violation. A weaker level without an anomaly has no certificate, and is unknown."""
        results: dict[str, Answer] = {TRANSACTIONS: "invalid", self.level.name: "invalid"}
        for level in LEVELS:
            if level in violated:
                results[level.name] = "invalid"
            elif self.level.implies(level):
                results.setdefault(level.name, "unknown")
        return results

    def _name_guarantee(self, strength: int, order: int) -> str:
        """Identify the weakest level that an anomaly violates, among those that the requested level implies."""
        for level in list_violated_levels(strength, order):
            if self.level.implies(level):
                return level.name
        return self.level.name

    def _certify(self, **proof: Any) -> _LevelResult:
        """Return the result for a level that holds."""
        return _LevelResult(certificate={"level": self.level.name, **proof})

    def _list_invocations(self, rows: Ints | list[int]) -> list[int]:
        indices: list[int] = self.table.invoke[rows].tolist()
        return indices

    # ── one level ────────────────────────────────────────────────────────────────────────────────────────────────────

    def _check(self, level: Level) -> _LevelResult:
        """Search for an order at one level. `Facts` has already checked single reads."""
        if level.order < REAL_TIME or self.has_real_time:
            return self._check_with_known_order(level)
        # Without real time, session order can still show that the level is violated, but not that it holds.
        result = self._check_with_known_order(Level(level.name, level.strength, SESSION))
        if not result.anomalies and not result.why_inconclusive:
            result.why_inconclusive = f"real-time order is unknown; checked by session order alone, {level.name} holds"
        return result

    def _check_with_known_order(self, level: Level) -> _LevelResult:
        """Choose the algorithm for a level whose order the history records."""
        facts = self.facts
        if level.strength == UNCOMMITTED:
            return self._check_uncommitted(level)
        if facts.has_repeated_values:
            return self._check_registers(level)
        if level.strength == COMMITTED:
            return self._check_graph(build_committed_graph(facts, self.strong.weak_edges), level)

        if guessed := self._prove_by_guessing(level):
            return self._report_strong(guessed, level)
        if level.strength <= CAUSAL:
            result = self._check_weak(level)
        else:
            result = self._report_strong(self.strong.check(level), level)
        has_wrong_reads = any(finding.strength <= level.strength for finding in facts.findings)
        if result.why_inconclusive and not (facts.is_list.any() or has_wrong_reads or self.registers.budget.spent()):
            result = self._check_registers(level)  # it handles unique values too, and scales further
        if result.why_inconclusive and level.strength > CAUSAL:
            proof = self.strong.refute_in_windows(level, self.registers.budget.spent)
            if proof is not None:
                return self._report_strong(StrongResult(proof=proof), level)
        return result

    def _check_uncommitted(self, level: Level) -> _LevelResult:
        result = self._check_graph(self.uncommitted.graph, level)
        for finding in self.uncommitted.findings:
            result.anomalies.append(self.writer.report_finding(finding, self._name_guarantee(UNCOMMITTED, NO_ORDER)))
            result.violated += LEVELS
        return result

    def _check_graph(self, graph: DependencyGraph, level: Level) -> _LevelResult:
        """Check a level that forbids every cycle of a graph, and nothing else."""
        commits, components = graph.sort(level.order)
        if commits is None:
            return self._report_cycles(graph.find_cycles(components, level))
        return self._certify(commits=self._list_invocations(commits))

    def _prove_snapshot_isolation(self, order: int) -> StrongResult | None:
        """Return a serial order or a schedule that respects `order`, if the graph gives one."""
        if self.facts.has_repeated_values or self.facts.findings:
            return None
        return self.strong.prove_snapshot_isolation(order)

    def _prove_by_guessing(self, level: Level) -> StrongResult | None:
        """Try to prove a level with blind writes in the order of their invocations, which saves a long search."""
        if len(self.table) < GUESS_MIN or self.facts.findings or self.strong.knows_all_versions:
            return None
        guessing = StrongCheck(self.facts, self.has_real_time, self.budget.spent, may_guess=True)
        proof = guessing.prove_snapshot_isolation(level.order)
        return proof if proof and (proof.serial is not None or level.strength <= SNAPSHOT) else None

    def _check_weak(self, level: Level) -> _LevelResult:
        if stronger := self._prove_snapshot_isolation(level.order):
            return self._report_strong(stronger, level)
        weak = WeakResult()
        if level.strength == CAUSAL and level.order == NO_ORDER:
            # An order with sessions proves this level too, and needs far smaller clocks.
            weak = WeakCheck(self.facts, self.strong.weak_edges, replace(level, order=SESSION)).check()
        if weak.order is None:
            weak = WeakCheck(self.facts, self.strong.weak_edges, level).check()
        if weak.order is not None:
            return self._certify(commits=self._list_invocations(weak.order))
        return self._report_weak_cycles(weak, level)

    def _report_weak_cycles(self, weak: WeakResult, level: Level) -> _LevelResult:
        result = _LevelResult(why_inconclusive=weak.why_inconclusive)
        guarantee = self._name_guarantee(level.strength, level.order)
        for cycle in weak.cycles[:CYCLES_MAX]:
            result.anomalies.append(self.writer.report_weak_cycle(cycle, weak.visibility_paths, level, guarantee))
        if result.anomalies:
            result.violated += list_violated_levels(level.strength, level.order)
        return result

    def _report_strong(self, strong: StrongResult, level: Level) -> _LevelResult:
        if strong.serial is not None:
            return self._certify(order=self._list_invocations(strong.serial))
        if strong.schedule is not None:
            rows, is_commit = strong.schedule.T
            return self._certify(schedule=np.column_stack([self.table.invoke[rows], is_commit]).tolist())
        if strong.pairs is not None:
            versions = [
                {"key": self.table.keys[key], "order": self._list_invocations(rows)}
                for key, rows in self.strong.list_writers_in_order(strong.pairs).items()
            ]
            return self._certify(versions=versions)
        result = self._report_cycles(strong.cycles)
        result.why_inconclusive = strong.why_inconclusive
        if strong.proof is not None:
            result.anomalies.append(self.writer.report_proof(strong.proof, level.name))
            result.violated += list_violated_levels(level.strength, level.order)
        return result

    def _report_cycles(self, cycles: Sequence[Cycle]) -> _LevelResult:
        result = _LevelResult()
        for cycle in cycles:
            strength = cycle.strength
            if any(self.table.status[link.source] != OK for link in cycle.links):
                strength = max(strength, COMMITTED)  # it may have aborted, and read uncommitted may read it anyway
            result.anomalies.append(self.writer.report_cycle(cycle, self._name_guarantee(strength, cycle.order)))
            result.violated += list_violated_levels(strength, cycle.order)
        return result

    def _check_registers(self, level: Level) -> _LevelResult:
        """Check registers by their possible writers, and shrink a violation to a witness."""
        searched = self.registers.check(level)
        if searched.why_inconclusive:
            return _LevelResult(why_inconclusive=searched.why_inconclusive)
        if searched.suspects is None:
            return self._certify(**searched.certificate)

        reserved_s = self.budget.left_s() * (1 - WITNESS_TIME_FRACTION)
        with overtime():
            problem = self.registers.build_problem(level)
        shrinker = WitnessShrinker(problem, level, lambda: self.budget.left_s() - reserved_s)
        witness = shrinker.shrink(searched.suspects)

        # Find the weakest levels that the witness violates. That may use the reserved time.
        shrinker.seconds_left = self.budget.left_s
        weakest_violated: list[Level] = []
        for other in LEVELS:
            is_known_violated = any(other.implies(violated) for violated in weakest_violated)
            if level.implies(other) and not is_known_violated and shrinker.violates(witness, other):
                weakest_violated.append(other)
        weakest_violated = weakest_violated or [level]

        result = _LevelResult(anomalies=[WitnessWriter(self.writer, witness).report(weakest_violated[0])])
        for violated in weakest_violated:
            result.violated += list_violated_levels(violated.strength, violated.order)
        return result

    # ── weaker levels ────────────────────────────────────────────────────────────────────────────────────────────────

    def _check_weaker_levels(self, result: _LevelResult) -> None:
        """Check the weaker levels too, to find the weakest ones that are violated."""
        strongest = self.level.strength
        if len(self.table) > WEAKER_WITH_REPEATS_MAX:
            if self.facts.has_repeated_values:
                return
            if self.registers.results:
                strongest = min(strongest, CAUSAL)  # with unique values, these need no search
        self.registers.budget = Budget(min(WEAKER_SEARCH_S, self.budget.left_s()), self.budget.now_ns)
        satisfied = []
        strictest_order = min(self.level.order, REAL_TIME if self.has_real_time else SESSION)
        for order in reversed(range(strictest_order + 1)):
            if self._prove_snapshot_isolation(order):
                satisfied.append(get_level(SNAPSHOT, order))
                break
        for strength in range(strongest + 1):
            self._check_variants(strength, satisfied, result)

    def _check_variants(self, strength: int, satisfied: list[Level], result: _LevelResult) -> None:
        """Check the levels of one strength, which differ in the required order. Report the weakest violated one."""
        variants = [level for level in LEVELS if level.strength == strength and self.level.implies(level)]
        weakest_violated = _LevelResult()
        try:
            for level in reversed(variants):
                is_violated = level in result.violated or level in weakest_violated.violated
                is_satisfied = any(other.implies(level) for other in satisfied)
                if is_violated or is_satisfied or self._is_too_costly(level):
                    continue
                searched = self._find_anomalies(level)
                if not searched.anomalies:
                    break  # the variants with less order have none either
                weakest_violated = searched
        finally:  # even if the time limit is reached
            result.anomalies += weakest_violated.anomalies
            result.violated += weakest_violated.violated

    def _find_anomalies(self, level: Level) -> _LevelResult:
        """Look for violations of a weaker level. Unlike the requested level, it needs no certificate if it holds."""
        if (
            len(self.table) <= WEAKER_MAX
            or not COMMITTED < level.strength <= CAUSAL
            or not self.strong.knows_all_versions
        ):
            return self._check(level)
        # What violates a weak level also violates snapshot isolation.
        components = sorted(self.strong.get_snapshot_graph(level.order).components, key=len)
        if not components:
            return _LevelResult()
        readers = np.concatenate(components)[:WEAKER_MAX]
        return self._report_weak_cycles(WeakCheck(self.facts, self.strong.weak_edges, level, readers).check(), level)

    def _is_too_costly(self, level: Level) -> bool:
        """Whether to skip a weaker level that was not requested."""
        if len(self.table) > WEAKER_BLIND_MAX and level.strength > COMMITTED and not self.strong.knows_all_versions:
            return True
        is_quadratic = level.strength == CAUSAL and level.order == NO_ORDER
        return self.budget.spent() or (is_quadratic and len(self.table) > WEAKER_CAUSAL_MAX)


def _summarize_violated(levels: list[Level]) -> str:
    weakest_names = [level.name for level in select_weakest(levels)]
    other_names = [level.name for level in levels if level.name not in weakest_names]
    summary = f"Weakest level violated: {', '.join(weakest_names)}."
    if len(other_names) > LEVELS_NAMED_MAX:
        summary += f" Also violated: {len(other_names)} stronger levels."
    elif other_names:
        summary += f" Also violated: {', '.join(other_names)}."
    return summary


def _merge_repeated(anomalies: Sequence[Anomaly]) -> list[Anomaly]:
    """Keep the first report of each anomaly. The searches at several levels can find the same one."""
    merged = []
    reported: set[tuple[Any, ...]] = set()
    for anomaly in anomalies:
        identities: set[tuple[Any, ...]]
        if anomaly.name == PHANTOM:
            # Each level describes a phantom differently, so report at most one for each reader.
            readers = {reader for reader, *_ in anomaly.certificate.get("reads", ())} or set(anomaly.ops)
            identities = {(PHANTOM, reader) for reader in readers}
        else:
            identities = {(anomaly.name, anomaly.sentence, anomaly.ops)}
        if identities.isdisjoint(reported):
            merged.append(anomaly)
            reported |= identities
    return merged


def _sort_worst_first(anomalies: Sequence[Anomaly]) -> list[Anomaly]:
    """Put one anomaly of each name first, weakest level first, so that truncation keeps every type."""
    rank = {level.name: place for place, level in enumerate(LEVELS)}
    first_by_name: dict[str, Anomaly] = {}
    others = []
    for anomaly in sorted(anomalies, key=lambda anomaly: rank.get(anomaly.guarantee, 0)):
        if anomaly.name in first_by_name:
            others.append(anomaly)
        else:
            first_by_name[anomaly.name] = anomaly
    return [*first_by_name.values(), *others]
