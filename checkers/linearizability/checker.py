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

import dataclasses
from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from functools import partial
from typing import TYPE_CHECKING, Any, Final, TypeVar

import msgspec
import numpy as np

from splitbrain.checkers.linearizability.quick import ZoneAnalysis
from splitbrain.checkers.linearizability.refutation import Refutation
from splitbrain.checkers.linearizability.register import MODELS, Columns, Register, columns_of
from splitbrain.checkers.linearizability.stale import possible_in_columns
from splitbrain.checkers.linearizability.steps import Undecided
from splitbrain.checkers.linearizability.wording import describe_anomaly, describe_key
from splitbrain.checkers.linearizability.zones import decide
from splitbrain.checkers.protocol import SEARCH_ENDS, Budget, CheckerInfo
from splitbrain.harness.base.deadline import TimeIsUp, checkpoint, deadline_after
from splitbrain.harness.base.memory import gc_paused
from splitbrain.harness.history import Header, History
from splitbrain.harness.history.operations import OK
from splitbrain.harness.history.verdict import UNDECIDED_KEYS_MAX, Anomaly, Answer, Verdict

if TYPE_CHECKING:
    from splitbrain.checkers.certificates import Checks
    from splitbrain.checkers.datatypes.decision import Decide
    from splitbrain.checkers.datatypes.models import Model
    from splitbrain.checkers.linearizability.objects import ModelObject

    _Part = Register | ModelObject

ANOMALIES_SHOWN = 100
UNDECIDED_SHOWN = 5
REPORTED_EVERY = 100
"""The number of search rounds, a few milliseconds each, between two progress reports."""

T = TypeVar("T")
ObjectResult = list[int] | Anomaly | Undecided
"""The result for one object: its invocations in a legal order, an anomaly, or neither."""


@dataclass
class _Tally:
    """The results so far, by object number. The checker may end at any checkpoint.

    Attributes:
        total: The number of objects, or -1 until it is known.
        unknowable: Why no checker can judge one of them, or "".
    """

    total: int = -1
    orders: dict[int, dict[str, Any]] = field(default_factory=dict)
    anomalies: dict[int, Anomaly] = field(default_factory=dict)
    undecided: dict[int, tuple[_Part, int]] = field(default_factory=dict)
    searched: int = 0
    unknowable: str = ""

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
        decided = len(self.orders) + len(self.anomalies)
        done = f"{decided} of {decided + len(self.undecided)} keys decided"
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
        from splitbrain.checkers.datatypes.models import is_built_in

        return dataclasses.replace(_INFO, polls_budget=is_built_in(self.model))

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
        from splitbrain.checkers.datatypes.models import is_model, model, model_names

        if isinstance(wanted, str) and not is_model(wanted):
            known = ", ".join(sorted({*MODELS, *model_names()}))
            reason = f"This checker knows the models {known}; the history is of a {wanted}."
            return Verdict(self.info.name, "unknown", reason, reason=reason)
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

    def divides(self, header: Header) -> bool:
        """Whether each key is a separate object, so that the history can be divided by key."""
        from splitbrain.checkers.datatypes.models import Call, is_model, model

        wanted = self.model or header.model
        if isinstance(wanted, str) and (wanted in MODELS or not is_model(wanted)):
            return True
        declared = model(wanted) if isinstance(wanted, str) else wanted
        first, second = (Call(0, 1, OK, declared.fs[0], key, (), (), "", 0) for key in ("one", "other"))
        return declared.key(first) != declared.key(second)

    def summary(self, counts: Mapping[str, int]) -> str:
        """One sentence from the counts of a verdict."""
        return _summary(counts["keys"], counts["anomalies"], counts["keys"] - counts["keys_decided"])


def _run_until_deadline(
    judge: Callable[[History, T, Budget, _Tally], None], history: History, model: T, budget: Budget
) -> _Tally:
    """Run `judge` until it is done or the time is up, and return what it has recorded.

    Raises:
        TimeIsUp: The time was up before the objects had been counted.
    """
    tally = _Tally()
    try:
        with deadline_after(budget.limit_s(SEARCH_ENDS)):
            judge(history, model, budget, tally)
    except TimeIsUp:
        if tally.total < 0:
            raise
    return tally


# ── registers ────────────────────────────────────────────────────────────────────────────────────────────────────────


def _judge_registers(history: History, name: str, budget: Budget, tally: _Tally) -> None:
    columns, pending = columns_of(history, name), dict[int, Register]()
    tally.total = columns.places
    quick = ZoneAnalysis() if budget.spent() else ZoneAnalysis.of(columns)
    for number in range(columns.places):
        checkpoint()
        order, suspects = quick.orders.get(number), quick.suspects.get(number, ())
        anomaly = _explain_conflict(history, columns, number, suspects) if len(suspects) else None
        if order is not None:
            invocations = history.operations.invoke[order].tolist()
            tally.orders[number] = {"key": columns.key(number), "order": invocations}
        elif anomaly is not None:
            tally.anomalies[number] = anomaly
        else:
            register = pending[number] = columns.register(columns.rows(number))
            tally.record(number, register, Undecided(0))
            decision = None if budget.spent() else decide(register)
            if decision is not None:
                del pending[number]
                tally.record(number, register, _to_result(history, register, decision))
    for number, register in sorted(pending.items(), key=lambda item: len(item[1])):
        from splitbrain.checkers.linearizability.by_register import decide_register

        if budget.spent():
            break
        tally.searched += 1
        for answer in decide_register(register, tally.watch(register, budget)):
            tally.record(number, register, _to_result(history, register, answer))


def _explain_conflict(history: History, columns: Columns, number: int, rows: Any) -> Anomaly | None:
    """Build the anomaly from the rows of the chains that `quick` found in conflict."""
    own = columns.rows(number)
    refutation = decide(columns.register(np.union1d(rows, columns.failures_behind(rows, own))))
    if not isinstance(refutation, Refutation):
        return None
    states_at = partial(possible_in_columns, columns, number)
    return describe_anomaly(history, replace(refutation, states_at=states_at))


def _to_result(history: History, register: Register, decision: list[int] | Refutation | Undecided) -> ObjectResult:
    if isinstance(decision, Refutation):
        return describe_anomaly(history, decision)
    return decision if isinstance(decision, Undecided) else [register.invoke[step] for step in decision]


# ── any model ────────────────────────────────────────────────────────────────────────────────────────────────────────


def _judge_objects(history: History, declared: Model, budget: Budget, tally: _Tally) -> None:
    from splitbrain.checkers.linearizability.by_model import decide_object
    from splitbrain.checkers.linearizability.entering import Entering
    from splitbrain.checkers.linearizability.objects import objects

    parts, entering, quick = objects(history, declared), Entering(), fast_path(declared)
    pending: list[tuple[int, ModelObject]] = []
    tally.total = len(parts)
    for number, target in enumerate(parts):
        checkpoint()
        result = quick(target.calls, target.initial) if quick is not None and not budget.spent() else None
        if result is None:
            if unknowable := declared.explain_undecidable(target.initial, target.calls):
                tally.unknowable = unknowable
            else:
                pending.append((number, target))
            tally.record(number, target, Undecided(0))
        elif isinstance(result, list):
            tally.record(number, target, result)
        else:
            anomaly = result._replace(certificate={"model": declared.name, **result.certificate}).anomaly(target.key)
            tally.record(number, target, msgspec.structs.replace(anomaly, before=entering.of(target, result.ops)))
    for number, target in sorted(pending, key=lambda item: len(item[1])):
        if budget.spent():
            break
        tally.searched += 1
        for decision in decide_object(target, tally.watch(target, budget)):
            if isinstance(decision, list):
                decision = [target.calls[step].invoke for step in decision]
            tally.record(number, target, decision)


def fast_path(declared: Model) -> Decide | None:
    """Look up the fast rule of a built-in model. A user's model may have the same name, and gets none."""
    from splitbrain.checkers.datatypes.fast_paths import FAST_PATHS
    from splitbrain.checkers.datatypes.models import model

    rule = FAST_PATHS.get(declared.name)
    return rule if rule is not None and declared.step is model(declared.name).step else None


# ── the verdict ──────────────────────────────────────────────────────────────────────────────────────────────────────


def _verdict(name: str, certificate: dict[str, Any], history: History, tally: _Tally, budget: Budget) -> Verdict:
    decided, keys = len(tally.orders) + len(tally.anomalies), tally.total
    anomalies = sorted(tally.anomalies.values(), key=lambda anomaly: (len(anomaly.ops), anomaly.ops))
    reason = _reason(tally, budget) if decided < keys else ""
    answer: Answer = "invalid" if anomalies else "unknown" if reason else "valid"
    counts = {"operations": len(history.operations), "keys": keys, "keys_decided": decided}
    counts |= {"keys_searched": tally.searched, "anomalies": len(anomalies)}
    orders = [tally.orders[number] for number in sorted(tally.orders)]
    certificate = {**certificate, "keys": orders} if answer == "valid" else {}
    summary, shown = _summary(keys, len(anomalies), keys - decided), _select_shown(anomalies)
    keys_left = tuple(part.key for part, _ in tally.undecided.values())[:UNDECIDED_KEYS_MAX]
    return Verdict(
        name, answer, summary, shown, counts, reason=reason, certificate=certificate, undecided_keys=keys_left
    )


def _select_shown(anomalies: list[Anomaly]) -> tuple[Anomaly, ...]:
    """Select the first anomalies of each rule, in their order: a thousand lost keys must not hide one lost update."""
    counts = Counter[tuple[str, str]]()
    turns = []
    for anomaly in anomalies:
        counts[anomaly.name, anomaly.rule] += 1
        turns.append(counts[anomaly.name, anomaly.rule])
    chosen = sorted(range(len(anomalies)), key=turns.__getitem__)[:ANOMALIES_SHOWN]
    return tuple(anomalies[index] for index in sorted(chosen))


def _summary(keys: int, broken: int, undecided: int) -> str:
    if broken:
        subject = f"{broken} of {keys} keys {'is' if broken == 1 else 'are'}" if keys > 1 else "The history is"
        return f"{subject} not linearizable."
    if undecided:
        subject = f"{undecided} of {keys} keys" if keys > 1 else "the history"
        return f"It could not be decided whether {subject} {'is' if min(undecided, keys) == 1 else 'are'} linearizable."
    return f"All {keys} keys are linearizable." if keys > 1 else "The history is linearizable."


def _reason(tally: _Tally, budget: Budget) -> str:
    """Explain why some objects are undecided, and how far the search got."""
    decided, pending = len(tally.orders) + len(tally.anomalies), list(tally.undecided.values())
    seconds = f"{round(budget.seconds, 1 if budget.seconds > 1 else 3):g}"
    spent = f"The budget of {seconds} s was spent" if budget.spent() else "The search outgrew its memory"
    spent = tally.unknowable or spent
    names = [_describe_undecided(part, until) for part, until in sorted(pending, key=lambda item: len(item[0]))]
    unseen = tally.total - decided - len(pending)
    names += ["the next key"] * unseen
    more = f" and {len(names) - UNDECIDED_SHOWN} more" if len(names) > UNDECIDED_SHOWN else ""
    return f"{spent}: {decided} of {tally.total} keys were decided; not {', '.join(names[:UNDECIDED_SHOWN])}{more}."


def _describe_undecided(part: _Part, until: int) -> str:
    proven = f", an order of what happened before event {until} was found" if until else ""
    return f"{describe_key(part.key)} ({len(part)} operations, {part.indeterminate} of them indeterminate{proven})"
