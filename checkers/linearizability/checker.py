"""Checks linearizability: judges each object of a history by the rules of its model if there are any, else by search.

    Linearizability().check(history, Budget(seconds=60)).answer

A valid verdict is certified by a legal order of the operations of every key, an anomaly by the rule that it breaks.
`Linearizability.verify` checks both against the raw events.

Registers and mutexes have zones: see `zones`. Other models may have a rule in `checkers.datatypes.fast_paths`, which
decides in nearly linear time or returns None. Everything else needs a search.

Limits: a search can take arbitrarily long. The budget ends it, and the verdict says how far it got. Objects that were
decided by then stay decided.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from functools import partial
from typing import TYPE_CHECKING, Any, Final, TypeVar

import msgspec
import numpy as np

from splitbrain.checkers.core.protocol import SEARCH_ENDS, Budget, CheckerInfo
from splitbrain.checkers.linearizability.double_holders import find_double_holders
from splitbrain.checkers.linearizability.refutation import RegisterRefutation
from splitbrain.checkers.linearizability.register import MODELS, RegisterColumns, RegisterSteps, build_columns
from splitbrain.checkers.linearizability.stale import find_possible_states_in_columns
from splitbrain.checkers.linearizability.steps import Undecided
from splitbrain.checkers.linearizability.wording import describe_anomaly, describe_key
from splitbrain.checkers.linearizability.wrong_gets import find_wrong_gets
from splitbrain.checkers.linearizability.zone_arrays import ZoneAnalysis
from splitbrain.checkers.linearizability.zones import decide
from splitbrain.harness.base.deadline import TimeIsUp, checkpoint, deadline_after
from splitbrain.harness.base.memory import gc_paused
from splitbrain.harness.history import Header, History
from splitbrain.harness.history.operations import OK
from splitbrain.harness.verdicts.verdict import UNDECIDED_KEYS_MAX, Anomaly, Answer, Symptom, Verdict

if TYPE_CHECKING:
    from splitbrain.checkers.certificates import Checks
    from splitbrain.checkers.linearizability.objects import ModelObject
    from splitbrain.checkers.models import Model
    from splitbrain.checkers.models.decision import Decide

    _Part = RegisterSteps | ModelObject

ANOMALIES_SHOWN = 100
UNDECIDED_SHOWN = 5
REPORTED_EVERY = 100
"""The number of search rounds, a few milliseconds each, between two progress reports."""

T = TypeVar("T")
ObjectResult = list[int] | Anomaly | Undecided
"""The result for one object: its invocations in a legal order, an anomaly, or neither."""


@dataclass
class _ObjectTally:
    """The results so far, by object number. The checker may end at any checkpoint.

    Attributes:
        total: The number of objects, or -1 until it is known.
        orders: The certificate of each linearizable object, such as {"key": "x", "order": [0, 3, 1]}.
        undecided: Each undecided object, and the event before which it is known to have an order.
        searched: How many objects needed a search.
        unknowable: Why no checker can judge one of them, or "".
    """

    total: int = -1
    orders: dict[int, dict[str, Any]] = field(default_factory=dict)
    anomalies: dict[int, Anomaly] = field(default_factory=dict)
    undecided: dict[int, tuple[_Part, int]] = field(default_factory=dict)
    searched: int = 0
    unknowable: str = ""

    @property
    def decided(self) -> int:
        """The number of objects that have an order or an anomaly."""
        return len(self.orders) + len(self.anomalies)

    def record(self, number: int, part: _Part, result: ObjectResult) -> None:
        """Record the result for an object, replacing an earlier one."""
        if isinstance(result, Undecided):
            self.undecided[number] = (part, result.until)
            return
        if isinstance(result, Anomaly):
            self.anomalies[number] = result
        else:
            self.orders[number] = {"key": part.key, "order": result}
        self.undecided.pop(number, None)

    def watch(self, part: _Part, budget: Budget) -> Callable[[], bool]:
        """Build the `spent` function for a search. It also reports progress now and then."""
        done = f"{self.decided} of {self.decided + len(self.undecided)} keys decided"
        budget.report(f"{done}, searching {describe_key(part.key)} ({len(part)} operations)")
        rounds = 0

        def spent() -> bool:
            nonlocal rounds
            rounds += 1
            if rounds % REPORTED_EVERY == 0:
                budget.report(f"{done}, searched {describe_key(part.key)} for {rounds} rounds")
            return budget.spent()

        return spent


_INFO: Final = CheckerInfo(
    name="linearizability",
    per_key=True,
    judges_prefixes=True,
    polls_budget=True,
    cost="O(n log n) for unambiguous values; else search",
    source=(
        "Gibbons, Korach, SIAM J. Comput. 1997; Lowe, CCPE 2017; Lee, Mathur, OOPSLA 2025; Abdulla et al., PLDI 2025"
    ),
)


@dataclass(frozen=True)
class Linearizability:
    """Checks that every object behaves as if operations took effect one at a time, between call and answer.

    Attributes:
        model: A model or its name. None uses the model in the history's header.
    """

    model: Model | str | None = None

    @property
    def info(self) -> CheckerInfo:
        """The code of a plug-in's model cannot poll the budget."""
        if self.model is None or (isinstance(self.model, str) and self.model in MODELS):
            return _INFO
        from splitbrain.checkers.models import is_built_in

        return replace(_INFO, polls_budget=is_built_in(self.model))

    @gc_paused()  # searches allocate millions of small objects, and no cycles
    def check(self, history: History, budget: Budget) -> Verdict:
        """Judge every object.

        Raises:
            HistoryError: the history has an operation that the model does not have.
        """
        wanted = self.model or history.header.model or "cas-register"
        if isinstance(wanted, str) and wanted in MODELS:
            tally = _run_until_deadline(_judge_registers, history, wanted, budget)
            return _verdict(self.info.name, {}, history, tally, budget)
        from splitbrain.checkers.models import is_model, model, model_names

        if isinstance(wanted, str) and not is_model(wanted):
            known = ", ".join(sorted({*MODELS, *model_names()}))
            reason = f"This checker knows the models {known}; the history is of a {wanted}."
            return Verdict(self.info.name, answer="unknown", summary=reason, reason=reason)
        declared = model(wanted) if isinstance(wanted, str) else wanted
        tally = _run_until_deadline(_judge_objects, history, declared, budget)
        return _verdict(self.info.name, {"model": declared.name}, history, tally, budget)

    def verify(self, history: History, verdict: Verdict) -> Checks:
        """See `checkers.certificates`."""
        from splitbrain.checkers.certificates.objects import verify_objects
        from splitbrain.checkers.certificates.registers import verify_registers

        certificates = [verdict.certificate, *(anomaly.certificate for anomaly in verdict.anomalies)]
        if not any("model" in certificate for certificate in certificates):
            return verify_registers(history, verdict)
        return verify_objects(history, verdict, self.model or "")

    def find_symptoms(self, history: History, verdict: Verdict) -> list[Symptom]:
        """Describe wrong gets and locks with two holders as the clients saw them."""
        return [*find_wrong_gets(history, verdict), *find_double_holders(history, verdict)]

    def divides(self, header: Header) -> bool:
        """Whether each key is a separate object, so that the history can be divided by key."""
        from splitbrain.checkers.models import Call, is_model, model

        wanted = self.model or header.model
        if isinstance(wanted, str) and (wanted in MODELS or not is_model(wanted)):
            return True
        declared = model(wanted) if isinstance(wanted, str) else wanted

        def object_for(key: str) -> object:
            call = Call(
                invoke=0, response=1, status=OK, f=declared.fs[0], key=key, argument=(), result=(), error="", process=0
            )
            return declared.key(call)

        return object_for("one") != object_for("other")

    def summary(self, counts: Mapping[str, int]) -> str:
        """One sentence from the counts of a verdict."""
        undecided = counts["keys"] - counts["keys_decided"]
        return _summary(keys=counts["keys"], broken=counts["anomalies"], undecided=undecided)


def _run_until_deadline(
    judge: Callable[[History, T, Budget, _ObjectTally], None], history: History, model: T, budget: Budget
) -> _ObjectTally:
    """Run `judge` until it is done or the time is up, and return what it has recorded.

    Raises:
        TimeIsUp: The time was up before the objects had been counted.
    """
    tally = _ObjectTally()
    try:
        with deadline_after(budget.limit_s(SEARCH_ENDS)):
            judge(history, model, budget, tally)
    except TimeIsUp:
        if tally.total < 0:
            raise
    return tally


# ── registers ────────────────────────────────────────────────────────────────────────────────────────────────────────


def _judge_registers(history: History, name: str, budget: Budget, tally: _ObjectTally) -> None:
    """Apply the zone rules to all registers, then search those that are left, the shortest first."""
    columns = build_columns(history, name)
    tally.total = columns.places
    analysis = ZoneAnalysis() if budget.spent() else ZoneAnalysis.of(columns)
    pending: dict[int, RegisterSteps] = {}
    for number in range(columns.places):
        checkpoint()
        order = analysis.orders.get(number)
        if order is not None:
            invocations = history.operations.invoke[order].tolist()
            tally.orders[number] = {"key": columns.key(number), "order": invocations}
            continue
        anomaly = _explain_conflict(history, columns, number, analysis.suspects.get(number, ()))
        if anomaly is not None:
            tally.anomalies[number] = anomaly
            continue
        register = columns.register(columns.rows(number))
        tally.record(number, register, Undecided(until=0))  # stands if the time ends before there is a decision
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
        for answer in decide_register(register, tally.watch(register, budget)):
            tally.record(number, register, _to_result(history, register, answer))


def _explain_conflict(history: History, columns: RegisterColumns, number: int, rows: Any) -> Anomaly | None:
    """Build the anomaly from the rows of the chains that `zone_arrays` found in conflict; None if they show none."""
    if not len(rows):
        return None
    failed_writes = columns.failures_behind(rows, own=columns.rows(number))
    refutation = decide(columns.register(np.union1d(rows, failed_writes)))
    if not isinstance(refutation, RegisterRefutation):
        return None
    states_at = partial(find_possible_states_in_columns, columns, number)
    return describe_anomaly(history, replace(refutation, states_at=states_at))


def _to_result(
    history: History, register: RegisterSteps, decision: list[int] | RegisterRefutation | Undecided
) -> ObjectResult:
    if isinstance(decision, RegisterRefutation):
        return describe_anomaly(history, decision)
    if isinstance(decision, Undecided):
        return decision
    return [register.invoke[step] for step in decision]


# ── any model ────────────────────────────────────────────────────────────────────────────────────────────────────────


def _judge_objects(history: History, declared: Model, budget: Budget, tally: _ObjectTally) -> None:
    """Apply the fast rule of the model, if it has one, then search the objects that are left, the shortest first."""
    from splitbrain.checkers.linearizability.by_model import decide_object
    from splitbrain.checkers.linearizability.objects import build_objects
    from splitbrain.checkers.linearizability.prior_states import PriorStateFinder

    parts = build_objects(history, declared)
    state_finder = PriorStateFinder()
    rule = find_fast_path(declared)
    pending: list[tuple[int, ModelObject]] = []
    tally.total = len(parts)
    for number, target in enumerate(parts):
        checkpoint()
        result = None
        if rule is not None and not budget.spent():
            result = rule(target.calls, target.initial)
        if result is None:
            if unknowable := declared.explain_undecidable(target.initial, target.calls):
                tally.unknowable = unknowable
            else:
                pending.append((number, target))
            tally.record(number, target, Undecided(until=0))
        elif isinstance(result, list):
            tally.record(number, target, result)
        else:
            certificate = {"model": declared.name, **result.certificate}
            anomaly = result._replace(certificate=certificate).to_anomaly(target.key)
            before = state_finder.describe(target, result.ops)
            tally.record(number, target, msgspec.structs.replace(anomaly, before=before))
    for number, target in sorted(pending, key=lambda item: len(item[1])):
        if budget.spent():
            break
        tally.searched += 1
        for decision in decide_object(target, tally.watch(target, budget)):
            if isinstance(decision, list):
                decision = [target.calls[step].invoke for step in decision]
            tally.record(number, target, decision)


def find_fast_path(declared: Model) -> Decide | None:
    """Look up the fast rule of a built-in model. A user's model may have the same name, and gets none."""
    from splitbrain.checkers.datatypes.fast_paths import FAST_PATHS
    from splitbrain.checkers.models import model

    rule = FAST_PATHS.get(declared.name)
    if rule is None or declared.step is not model(declared.name).step:
        return None
    return rule


# ── the verdict ──────────────────────────────────────────────────────────────────────────────────────────────────────


def _verdict(name: str, certificate: dict[str, Any], history: History, tally: _ObjectTally, budget: Budget) -> Verdict:
    anomalies = sorted(tally.anomalies.values(), key=lambda anomaly: (len(anomaly.ops), anomaly.ops))
    undecided = tally.total - tally.decided
    answer: Answer
    if anomalies:
        answer = "invalid"
    elif undecided:
        answer = "unknown"
    else:
        answer = "valid"
    orders = [tally.orders[number] for number in sorted(tally.orders)]
    undecided_keys = tuple(part.key for part, _ in tally.undecided.values())
    return Verdict(
        name,
        answer=answer,
        summary=_summary(keys=tally.total, broken=len(anomalies), undecided=undecided),
        anomalies=_select_shown(anomalies),
        counts={
            "operations": len(history.operations),
            "keys": tally.total,
            "keys_decided": tally.decided,
            "keys_searched": tally.searched,
            "anomalies": len(anomalies),
        },
        reason=_reason(tally, budget) if undecided else "",
        certificate={**certificate, "keys": orders} if answer == "valid" else {},
        undecided_keys=undecided_keys[:UNDECIDED_KEYS_MAX],
    )


def _select_shown(anomalies: list[Anomaly]) -> tuple[Anomaly, ...]:
    """Select the first anomalies of each rule, in their order: a thousand lost keys must not hide one lost update."""
    counts = Counter[tuple[str, str]]()
    turns = []  # 1 for the first anomaly of each rule, 2 for the second, and so on
    for anomaly in anomalies:
        counts[anomaly.name, anomaly.rule] += 1
        turns.append(counts[anomaly.name, anomaly.rule])
    chosen = sorted(range(len(anomalies)), key=turns.__getitem__)[:ANOMALIES_SHOWN]
    return tuple(anomalies[index] for index in sorted(chosen))


def _summary(keys: int, broken: int, undecided: int) -> str:
    if keys <= 1:
        if broken:
            return "The history is not linearizable."
        if undecided:
            return "It could not be decided whether the history is linearizable."
        return "The history is linearizable."
    if broken:
        verb = "is" if broken == 1 else "are"
        return f"{broken} of {keys} keys {verb} not linearizable."
    if undecided:
        verb = "is" if undecided == 1 else "are"
        return f"It could not be decided whether {undecided} of {keys} keys {verb} linearizable."
    return f"All {keys} keys are linearizable."


def _reason(tally: _ObjectTally, budget: Budget) -> str:
    """Explain why some objects are undecided, and how far the search got."""
    if tally.unknowable:
        cause = tally.unknowable
    elif budget.spent():
        digits = 1 if budget.seconds > 1 else 3
        cause = f"The budget of {round(budget.seconds, digits):g} s was spent"
    else:
        cause = "The search outgrew its memory"
    shortest_first = sorted(tally.undecided.values(), key=lambda item: len(item[0]))
    names = [_describe_undecided(part, until) for part, until in shortest_first]
    unseen = tally.total - tally.decided - len(tally.undecided)
    names += ["the next key"] * unseen
    listed = ", ".join(names[:UNDECIDED_SHOWN])
    if len(names) > UNDECIDED_SHOWN:
        listed += f" and {len(names) - UNDECIDED_SHOWN} more"
    return f"{cause}: {tally.decided} of {tally.total} keys were decided; not {listed}."


def _describe_undecided(part: _Part, until: int) -> str:
    proven = f", an order of what happened before event {until} was found" if until else ""
    return f"{describe_key(part.key)} ({len(part)} operations, {part.indeterminate} of them indeterminate{proven})"
