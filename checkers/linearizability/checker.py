"""Checks each object of a history for linearizability, by its model's fast rule if there is one, else by search.

    Linearizability().check(history, Budget(seconds=60)).answer

A valid verdict is certified by a legal order of the operations of every key, an anomaly by the rule that it violates.
`Linearizability.verify` checks both against the raw events.

Limitations: a search can take arbitrarily long. It stops at the time limit, and the verdict reports how far it got.
Objects that were decided by then stay decided.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import TYPE_CHECKING, Any, Final

import msgspec
import numpy as np

from splitbrain.base import registry
from splitbrain.base.deadline import DeadlineExceeded, check_deadline, deadline_after
from splitbrain.base.memory import gc_paused
from splitbrain.checkers import models
from splitbrain.checkers.certificates.registers import verify_registers
from splitbrain.checkers.core.examples import EXAMPLES_MAX
from splitbrain.checkers.core.protocol import SEARCH_HARD_LIMIT, Budget, CheckerInfo
from splitbrain.checkers.linearizability.double_holders import find_double_holders
from splitbrain.checkers.linearizability.refutation import RegisterRefutation
from splitbrain.checkers.linearizability.register import MODELS, RegisterColumns, RegisterSteps, build_columns
from splitbrain.checkers.linearizability.stale import find_possible_states_in_columns
from splitbrain.checkers.linearizability.steps import Undecided
from splitbrain.checkers.linearizability.tally import ObjectResult, Tally
from splitbrain.checkers.linearizability.wording import describe_anomaly
from splitbrain.checkers.linearizability.wrong_gets import find_wrong_gets
from splitbrain.checkers.linearizability.zone_arrays import ZoneAnalysis
from splitbrain.checkers.linearizability.zones import decide
from splitbrain.checkers.models import Call, Decision, Model
from splitbrain.checkers.models.declaration import get_key
from splitbrain.history import Header, History
from splitbrain.history.operations import NEVER, OK
from splitbrain.verdicts.verdict import Anomaly, Answer, Symptom, Verdict

if TYPE_CHECKING:
    from splitbrain.checkers.certificates import Checks


_INFO: Final = CheckerInfo(
    name="linearizability",
    per_key=True,
    checks_prefixes=True,
    polls_budget=True,
    cost="O(n log n) for unambiguous values; else search",
    source=(
        "Gibbons, Korach, SIAM J. Comput. 1997; Lowe, CCPE 2017; Lee, Mathur, OOPSLA 2025; Abdulla et al., PLDI 2025"
    ),
)


@dataclass(frozen=True)
class Linearizability:
    """Checks that every object behaves as if operations took effect atomically, between invocation and response.

    The definition is from Herlihy and Wing (TOPLAS 1990). Each key is checked independently. Registers with unique
    values take O(n log n) (Gibbons and Korach, 1997). Where no fast rule applies, the checker runs the search of Wing
    and Gong (1993) with the improvements of Lowe (2017), which is exponential in the concurrency at worst. If the time
    limit is reached before a violation is found, the result is "unknown".

    Attributes:
        model: A model or its name. None uses the model in the history's header.
        may_search: False leaves an object undecided if the fast rule of its model does not apply. Registers ignore it.
    """

    model: Model | str | None = None
    may_search: bool = True

    @property
    def info(self) -> CheckerInfo:
        """The checker's properties. The code of a plugin's model cannot poll the budget."""
        if self.model is None or models.is_built_in(self.model):
            return _INFO
        return replace(_INFO, polls_budget=False)

    @gc_paused()  # searches allocate millions of small objects, and no cycles
    def check(self, history: History, budget: Budget) -> Verdict:
        """Check every object.

        Raises:
            HistoryError: The history has an operation that the model does not define.
        """
        wanted = self.model or history.header.model or "cas-register"
        if isinstance(wanted, str) and wanted in MODELS and not history.header.initial_unknown:
            return self._build_verdict(history, _check_registers(history, wanted, budget), budget)
        declared = _find_sequential_model(wanted)
        if declared is None:
            known = ", ".join(name for name in registry.names("models") if _find_sequential_model(name))
            name = wanted if isinstance(wanted, str) else wanted.name
            reason = f"This checker supports the models {known}; the history's model is {name}."
            return Verdict(self.info.name, answer="unknown", summary=reason, reason=reason)
        declared = declared.choose_form(history.header, history.operations.functions())
        verdict = self._build_verdict(history, _check_model(history, declared, budget, self.may_search), budget)
        if verdict.answer != "valid":
            return msgspec.structs.replace(verdict, kinds=declared.kinds)
        return msgspec.structs.replace(verdict, certificate={"model": declared.name, **verdict.certificate})

    def _build_verdict(self, history: History, tally: Tally, budget: Budget) -> Verdict:
        counts = {
            "operations": len(history.operations),
            "keys": tally.total,
            "keys_decided": tally.decided,
            "keys_searched": tally.searched,
            "anomalies": len(tally.violations),
        }
        summary = self.summarize(tally.answer, counts)
        return tally.build_verdict(self.info.name, summary, counts, budget, self.select_anomalies)

    def verify(self, history: History, verdict: Verdict) -> Checks:
        """Return the checks that confirm a verdict from the raw events; see `checkers.certificates`."""
        certificates = [verdict.certificate, *(anomaly.certificate for anomaly in verdict.anomalies)]
        if not any("model" in certificate for certificate in certificates):
            return verify_registers(history, verdict)
        from splitbrain.checkers.certificates.objects import verify_objects

        return verify_objects(history, verdict, self.model or "")

    def find_symptoms(self, history: History, verdict: Verdict) -> list[Symptom]:
        """Describe wrong gets and locks with two holders as the clients saw them."""
        return [*find_wrong_gets(history, verdict), *find_double_holders(history, verdict)]

    def divides(self, header: Header) -> bool:
        """Whether each key is a separate object, so that the history can be divided by key."""
        declared = _find_sequential_model(self.model or header.model or "register")
        if declared is None:
            return True
        if not models.is_built_in(declared):
            return declared.key is get_key  # a custom key function may join several keys into one object

        def object_for(key: str) -> object:
            call = Call(
                invoke=0, response=1, status=OK, f=declared.fs[0], key=key, argument=(), result=(), error="", process=0
            )
            return declared.key(call)

        return object_for("one") != object_for("other")

    def select_anomalies(self, anomalies: list[Anomaly]) -> tuple[Anomaly, ...]:
        """Select the smallest anomalies of each rule: a thousand lost keys must not hide one lost update.

        The earliest of each name is always selected, since it may precede all faults.
        """
        anomalies = sorted(anomalies, key=lambda anomaly: (len(anomaly.ops), anomaly.ops))
        counts = Counter[tuple[str, str]]()
        turns = []  # 1 for the first anomaly of each rule, 2 for the second, and so on
        for anomaly in anomalies:
            counts[anomaly.name, anomaly.rule] += 1
            turns.append(counts[anomaly.name, anomaly.rule])
        for name in {anomaly.name for anomaly in anomalies}:
            indexes = [index for index, anomaly in enumerate(anomalies) if anomaly.name == name]
            earliest = min(indexes, key=lambda index: max(anomalies[index].ops, default=0))
            turns[earliest] = 0
        chosen = sorted(range(len(anomalies)), key=turns.__getitem__)[:EXAMPLES_MAX]
        return tuple(anomalies[index] for index in sorted(chosen))

    def summarize(self, answer: Answer, counts: Mapping[str, int]) -> str:
        """Return the verdict's summary, given its counts."""
        keys = counts["keys"]
        violations = counts["anomalies"]
        undecided = keys - counts["keys_decided"]
        if keys <= 1:
            if violations:
                return "The history is not linearizable."
            if undecided:
                return "Linearizability could not be decided."
            return "The history is linearizable."
        if violations:
            verb = "is" if violations == 1 else "are"
            return f"{violations} of {keys} keys {verb} not linearizable."
        if undecided:
            return f"Linearizability could not be decided for {undecided} of {keys} keys."
        return f"All {keys} keys are linearizable."


def _find_sequential_model(wanted: Model | str) -> Model | None:
    """Look up a model. Returns None if there is none, or if it has no sequential specification."""
    if isinstance(wanted, str):
        if not models.is_model(wanted):
            return None
        wanted = models.model(wanted)
    return wanted if wanted.is_sequential else None


# ── registers ────────────────────────────────────────────────────────────────────────────────────────────────────────


def _check_registers(history: History, name: str, budget: Budget) -> Tally:
    """Check registers until all are decided or the time limit is reached.

    Raises:
        DeadlineExceeded: The time limit was reached before the registers had been counted.
    """
    tally = Tally()
    try:
        with deadline_after(budget.limit_s(SEARCH_HARD_LIMIT)):
            _decide_registers(history, name, budget, tally)
    except DeadlineExceeded:
        if tally.total < 0:
            raise
    return tally


def _decide_registers(history: History, name: str, budget: Budget, tally: Tally) -> None:
    """Apply the zone rules to all registers, then search those that are left, the shortest first."""
    columns = build_columns(history, name)
    tally.total = columns.register_count
    analysis = ZoneAnalysis() if budget.spent() else ZoneAnalysis.of(columns)
    pending: dict[int, RegisterSteps] = {}
    for number in range(columns.register_count):
        check_deadline()
        order = analysis.orders.get(number)
        if order is not None:
            invocations = history.operations.invoke[order].tolist()
            tally.orders[number] = {"key": columns.key(number), "order": invocations}
            continue
        anomaly = _explain_conflict(history, columns, number, analysis.suspects.get(number, ()))
        if anomaly is not None:
            tally.violations[number] = (anomaly,)
            continue
        register = columns.register(columns.rows(number))
        tally.record(number, register, Undecided(until=0))  # remains if the search times out
        decision = None if budget.spent() else decide(register)
        if decision is None:
            pending[number] = register
        else:
            tally.record(number, register, _to_result(history, register, decision))
    for number, register in sorted(pending.items(), key=lambda item: len(item[1])):
        from splitbrain.checkers.linearizability.by_register import decide_register

        if budget.spent():
            break
        tally.searched += 1
        for answer in decide_register(register, tally.build_timeout_check(register, budget)):
            tally.record(number, register, _to_result(history, register, answer))


def _explain_conflict(history: History, columns: RegisterColumns, number: int, rows: Any) -> Anomaly | None:
    """Build the anomaly from the rows of the chains that `zone_arrays` found in conflict; None if they show none."""
    if not len(rows):
        return None
    failed_writes = columns.find_aborted_writes(rows, own=columns.rows(number))
    refutation = decide(columns.register(np.union1d(rows, failed_writes)))
    if not isinstance(refutation, RegisterRefutation):
        return None
    states_at = partial(find_possible_states_in_columns, columns, number)
    return describe_anomaly(history, replace(refutation, states_at=states_at))


def _to_result(
    history: History, register: RegisterSteps, decision: list[int] | RegisterRefutation | Undecided
) -> ObjectResult:
    if isinstance(decision, RegisterRefutation):
        return (describe_anomaly(history, decision),)
    if isinstance(decision, Undecided):
        return decision
    return [register.invoke[step] for step in decision]


# ── any model ────────────────────────────────────────────────────────────────────────────────────────────────────────


def _check_model(history: History, declared: Model, budget: Budget, may_search: bool) -> Tally:
    from splitbrain.checkers.linearizability.by_object import check_objects
    from splitbrain.checkers.linearizability.objects import split_into_objects

    def rule(calls: Sequence[Call]) -> Decision:
        decision = _apply_fast_rule(declared, history.header, calls)
        if decision.inapplicable and not may_search:
            return Decision(unknowable=f"{decision.inapplicable}, which requires a search")
        return decision

    return check_objects(split_into_objects(history, declared), declared, history.header, rule, budget)


def _apply_fast_rule(declared: Model, header: Header, calls: Sequence[Call]) -> Decision:
    """Apply the model's fast rule to one object, and keep only the anomaly with the fewest operations."""
    if declared.fast_rule is None:
        return Decision(inapplicable=f"the model {declared.name} has no fast rule")
    decision = declared.fast_rule(calls, header.initial)
    if not decision.anomalies:
        return decision
    anomaly = min(decision.anomalies, key=lambda anomaly: (len(anomaly.ops), anomaly.decisive_op or 0))
    if not anomaly.rule:
        anomaly = _certify_by_search(anomaly, declared, header, calls)
    certificate = {"model": declared.name, **anomaly.certificate}
    return Decision(anomalies=[msgspec.structs.replace(anomaly, certificate=certificate)])


def _certify_by_search(anomaly: Anomaly, declared: Model, header: Header, calls: Sequence[Call]) -> Anomaly:
    """Certify that the completed calls are not linearizable, which the verifier can check with the model alone."""
    certain = {call.invoke for call in calls if call.response != NEVER and declared.prepare_call(call, header)}
    shown = tuple(invocation for invocation in anomaly.ops if invocation in certain)
    return msgspec.structs.replace(anomaly, ops=shown, rule="no-order", certificate={"ops": sorted(certain)})
