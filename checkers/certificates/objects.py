"""Re-checks verdicts on linearizability of queues, stacks, sets, locks, counters, lists, and any other declared model.

A verdict "valid" has an order of the operations of each object, which is replayed through the model's declaration. An
anomaly has one of these rules:

    no-order       between the events `since` and `until` the operations `ops` have no order, whatever else happened
    …-values       the operations on a few values have no order. A linearizable history stays linearizable when all
                   other values are removed; grown-… and lock-… say the same about lists, sets and tokens
    …-covered      a dequeue or pop found nothing, although some value was certainly inside at every moment of it
    mutex-stretch  between two events, a lock was acquired more often than it can have been released, or vice versa
    mutex-run      up to an event, the operations on a lock have no order
    counter-…      an operation returned a number that the additions cannot produce
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from typing import Any, Final

import msgspec

from splitbrain.checkers.certificates import Checks, GaveUpError
from splitbrain.checkers.certificates.events import (
    NEVER,
    Operation,
    entries,
    group,
    json_of,
    operations,
    select,
    timeline,
)
from splitbrain.checkers.certificates.orders import Step, has_order, wrong_order
from splitbrain.checkers.datatypes.models import IMPOSSIBLE, Call, Model, frozen, model
from splitbrain.harness.base.deadline import checkpoint
from splitbrain.harness.history import Header, History
from splitbrain.harness.history.operations import FAIL, INFO, OK
from splitbrain.harness.history.verdict import Anomaly, Verdict

KINDS: Final = {"ok": OK, "fail": FAIL, "info": INFO}


def _step_mutex(held: Any, call: Call) -> Any:
    if call.status == FAIL:
        return held if held else IMPOSSIBLE
    return call.f == "acquire" if (call.f == "acquire") is not held else IMPOSSIBLE


MUTEX: Final = Model(
    "mutex",
    ("acquire", "release"),
    _step_mutex,
    initial=lambda value: value in (True, "held"),
    is_read_only=lambda call: call.status == FAIL,
    interpret=lambda call, _: call if call.status != FAIL or (call.f, call.error) == ("acquire", "held") else None,
)
"""A lock for which a refused acquire proves that it was held."""


def verify_objects(history: History, verdict: Verdict, declared: Model | str = "") -> Checks:
    """Check the order of each object, or each anomaly.

    Args:
        history: The raw events.
        verdict: The checker's verdict.
        declared: The model or its name, for certificates that do not name it.
    """
    certificates = [verdict.certificate, *(anomaly.certificate for anomaly in verdict.anomalies)]
    name = next((certificate["model"] for certificate in certificates if "model" in certificate), declared)
    spec = declared if isinstance(declared, Model) else MUTEX if name == "mutex" else model(str(name))
    if name == "set" and any(op.f == "read" for op in operations(history)):  # it is judged as a whole
        spec = model("grow-set")
        if any(op.f in ("remove", "contains") for op in operations(history)):
            return [_give_up_on_mixed_sets]
    ops = [op for op in operations(history) if op.f in spec.fs]
    objects = _steps_by_object(spec, ops, history.header)
    if verdict.answer == "invalid":
        keys = group((op.key, op) for op in ops)
        return [partial(_check_anomaly, spec, history.header, objects, keys, anomaly) for anomaly in verdict.anomalies]
    object_of = {index: key for key, steps in objects.items() for index in steps}
    listed = [index for order in entries(verdict.certificate, "order").values() for index in order or ()]
    orders = group((object_of.get(index), index) for index in listed)
    unknown_ops = orders.pop(None, [])
    initial = spec.initial_state(history.header)
    checks = [partial(wrong_order, orders.get(key, ()), steps, initial, spec.step) for key, steps in objects.items()]
    return [partial(str, f"event {op} is no operation that may have happened.") for op in unknown_ops[:1]] + checks


def _give_up_on_mixed_sets() -> str:
    raise GaveUpError("some sets are read as a whole, and others element by element")


Objects = Mapping[Any, Mapping[int, Step]]


def _steps_by_object(spec: Model, ops: Iterable[Operation], header: Header) -> Objects:
    """Convert operations to steps of the model: object → invocation → step."""
    objects: dict[Any, dict[int, Step]] = {}
    for op in ops:
        checkpoint()
        answer = op.argument if op.end is None else op.result
        call = Call(0, 0, KINDS[op.kind], op.f, frozen(op.begin.key), op.argument, answer, op.error, 0)
        prepared = spec.prepare_call(call, header)
        steps = objects.setdefault((frozen(spec.key(prepared or call)),), {})
        if prepared is not None:
            steps[op.invoke] = Step(op.invoke, op.response, prepared)
    return objects


def _known_before(event: int, ops: Sequence[Operation]) -> list[Operation]:
    """The operations as they were known before an event: those that were open may or may not take effect."""
    unanswered = partial(msgspec.structs.replace, end=None, response=NEVER, kind="info", result=None, error="")
    return [op if op.response < event else unanswered(op) for op in ops if op.invoke < event]


def _check_anomaly(
    spec: Model, header: Header, objects: Objects, keys: Mapping[bytes, list[Operation]], anomaly: Anomaly
) -> str:
    key_ops = next(([*ops] for ops in keys.values() if any(op.invoke == anomaly.culprit for op in ops)), [])
    if anomaly.culprit not in anomaly.ops or not {*anomaly.ops} <= {op.invoke for op in key_ops}:
        return "the operations that it shows are not all on one key."
    if anomaly.rule == "no-order":
        steps = next(steps for steps in objects.values() if anomaly.culprit in steps)
        return _check_no_order(spec, header, steps, anomaly)
    if "before" in anomaly.certificate:  # from this event on, answers are not numbers
        key_ops = _known_before(anomaly.certificate["before"], key_ops)
    claim = _Claim(spec, header, key_ops, anomaly)
    name, _, rule = anomaly.rule.partition("-")
    if rule in ("values", "run") or name in ("grown", "lock"):
        return "the operations have an order." if claim.has_order() else ""
    return "" if anomaly.rule in _RULES and _RULES[anomaly.rule](claim) else "the events do not show it."


def _check_no_order(spec: Model, header: Header, steps: Mapping[int, Step], anomaly: Anomaly) -> str:
    indices = anomaly.certificate["ops"]
    since = anomaly.certificate.get("since", 0)
    if not indices or not {*anomaly.ops} <= {*indices} <= steps.keys():
        return "an event that it names is no operation of this object that may have happened."
    until = anomaly.certificate.get("until", max(steps[index].response for index in indices))
    if any(index < since or steps[index].response > until for index in indices):
        return "an operation that it lists does not lie in the window, or need not have happened."
    must = {*indices, *(step.invoke for step in steps.values() if step.response < since)}
    return "the operations have an order." if _has_order(spec, header, steps, must, until) else ""


def _has_order(spec: Model, header: Header, steps: Mapping[int, Step], must: Iterable[int], until: int = NEVER) -> bool:
    """Call `has_order`, merging states that no operation can distinguish."""
    must = {*must}
    known = [step for step in steps.values() if step.invoke in must or not spec.is_read_only(step.does)]
    canonical = spec.canonicalize([step.does for step in known]) if spec.canonicalize else lambda state: state

    def step(state: Any, call: Any) -> Any:
        after = spec.step(state, call)
        return after if after is IMPOSSIBLE else canonical(after)

    return has_order(known, [canonical(spec.initial_state(header))], step, must, until)


class _Claim:
    """An anomaly, with all operations on its key. Each method checks one rule."""

    def __init__(self, spec: Model, header: Header, key_ops: Sequence[Operation], anomaly: Anomaly) -> None:
        self.model, self.header, self.key_ops, self.rule = spec, header, key_ops, anomaly.rule
        self.certificate = anomaly.certificate
        self.by_index = {op.invoke: op for op in key_ops}
        self.culprit = self.by_index[anomaly.culprit if anomaly.culprit is not None else -1]
        self.ops = [self.by_index[index] for index in self.certificate.get("ops", anomaly.ops)]
        self.initial = header.initial or 0
        self.all = partial(select, key_ops)
        self.adds = [op for op in self.all("add", "increment") if op.argument != 0]

    @property
    def amounts(self) -> set[Any]:
        """The amounts by which a counter changed. Not for sets, whose adds may have unhashable arguments."""
        return {op.argument for op in self.adds} or {1}

    # ── few values ───────────────────────────────────────────────────────────────────────────────────────────────────

    def has_order(self) -> bool:
        """Whether the anomaly's operations, and all others on the same values, can be linearized."""
        until = self.certificate.get("until", NEVER)
        if self.rule == "mutex-run" or self.culprit.error == "held":
            chosen, header = list(self.key_ops), self.header  # any client may have held the lock
        else:
            values = self._values()
            named = {*self.certificate.get("observers", ()), *(op.invoke for op in self.ops)}
            chosen = [_project_read(op, values) for op in self.key_ops if self._concerns(op, values, named)]
            initial = self.header.initial
            if isinstance(initial, list):
                initial = [element for element in initial if json_of(element) in values]
            header = msgspec.structs.replace(self.header, initial=initial)
        objects = _steps_by_object(self.model, chosen, header).values()
        return all(_has_order(self.model, header, steps, _ended(steps, until), until) for steps in objects)

    def _concerns(self, op: Operation, values: set[bytes], named: set[int]) -> bool:
        if op.f in _TAKES and op.kind == "info":
            return True  # it may have received any value
        if op.f == "read" or op.kind == "fail" or (op.f in _TAKES and op.result is None):
            return op.invoke in named
        return _value(op) in values

    def _values(self) -> set[bytes]:
        if "values" in self.certificate:
            return {json_of(value) for value in self.certificate["values"]}
        if "element" in self.certificate:
            return {json_of(self.certificate["element"])}
        if self.rule != "grown-reads":
            return {_value(op) for op in self.ops if op.f != "read"}
        first, other = ([json_of(element) for element in read.result or ()] for read in self.ops)
        if self.certificate["ordered"]:
            return next(({a, b} for a, b in zip(first, other, strict=False) if a != b), set())
        return {*sorted({*first} - {*other})[:1], *sorted({*other} - {*first})[:1]}

    # ── other rules ──────────────────────────────────────────────────────────────────────────────────────────────────

    def is_covered(self) -> bool:
        """Whether, throughout the observer's call, each value was added before the previous one can have left."""
        put, take = self.model.fs[:2]
        observer = self.by_index[self.certificate["observer"]]
        may_be_taken = any(op.invoke < observer.response for op in self.all(take, kinds=["info"]))
        reached = observer.invoke
        for value in map(json_of, self.certificate["values"]):
            ins = [op for op in self.all(put) if _value(op) == value]
            outs = [op for op in self.all(take, kinds=["ok"]) if op.result is not None and _value(op) == value]
            if len(ins) != 1 or len(outs) > 1 or (not outs and (may_be_taken or ins[0].kind != "ok")):
                return False
            if min(op.response for op in ins + outs) > reached:
                return False
            reached = max(reached, outs[0].invoke if outs else NEVER)
        return observer.f == take and observer.found_nothing and reached > observer.response

    def is_unbalanced(self) -> bool:
        """Whether a lock was acquired between two events more often than it can have been released, or vice versa."""
        f, since, until = (self.certificate[name] for name in ("f", "since", "until"))
        within = sum(op.invoke >= since and op.response <= until for op in self.all(f, kinds=["ok"]))
        others = self.all("release" if f == "acquire" else "acquire")
        undone = sum(op.invoke < until and op.response >= since for op in others)
        held = self.header.initial in (True, "held")
        return bool(within - undone >= (1 if since < 0 and held is (f == "acquire") else 2))

    def number(self, op: Operation) -> Any:
        """The number that an operation on a counter shows."""
        if op.kind != "ok" or op.f == "add":
            raise ValueError(f"event {op.invoke} shows no number")
        return self.initial if op.result is None else op.result

    def between_reads(self, few: bool) -> bool:
        """Whether the difference between two reads is too small (`few`) or too large for the adds between them."""
        read = self.by_index[self.certificate["to"]]
        first = self.by_index[self.certificate["from"]] if self.certificate["from"] >= 0 else None
        begin, end = (-1, -1) if first is None else (first.invoke, first.response)
        steps = (self.number(read) - (self.initial if first is None else self.number(first))) / min(self.amounts)
        certain = sum(op.kind == "ok" and end < op.invoke and op.response < read.invoke for op in self.adds)
        possible = sum(op.invoke < read.response and op.response > begin for op in self.adds)
        return len(self.amounts) == 1 and (end < read.invoke and certain > steps if few else possible < steps)

    def is_between_steps(self) -> bool:
        """Whether a counter that always changes by the same amount shows a number between two steps."""
        return len(self.amounts) == 1 and (self.number(self.culprit) - self.initial) % min(self.amounts) != 0

    def went_back(self) -> bool:
        """Whether a counter that counts by one decreased, or returned the same number to two increments."""
        higher, lower = self.ops
        if self.amounts != {1} or higher is lower:
            return False
        if self.rule == "counter-same":
            return higher.f == lower.f == "increment" and self.number(higher) == self.number(lower)
        least = self.number(higher) + (lower.f == "increment")
        return higher.response < lower.invoke and bool(self.number(lower) < least)

    def too_many(self) -> bool:
        """Whether too few increments can have preceded the culprit for the counter to reach `value`."""
        value, [culprit] = self.certificate["value"], self.ops
        returned = {op.result for op in self.all("increment", kinds=["ok"]) if self.initial < op.result <= value}
        indeterminate = sum(op.invoke < culprit.response for op in self.all("increment", kinds=["info"]))
        by_ones = all(op.argument == 1 for op in self.adds)
        return by_ones and self.number(culprit) >= value and bool(self.initial + len(returned) + indeterminate < value)


def out_of_bounds(adds: Iterable[Operation], shown: Iterable[Operation], initial: Any) -> int | None:
    """The invocation of the first operation that returned an impossible count, or None.

    The lower bound counts all certain gains and all possible losses, and the upper bound the reverse.

    Args:
        adds: Additions that may have happened; amounts may be negative.
        shown: Operations that returned a count.
        initial: The count before the first operation.
    """
    numbers = {op.invoke: initial if op.result is None else op.result for op in shown}
    sure_gain = sure_loss = possible_loss = possible_gain = 0
    before: dict[int, tuple[Any, Any]] = {}
    for moment, op in timeline({*adds, *shown}):
        amount = 0 if op.f == "read" else op.argument
        if moment == op.invoke:
            before[moment] = sure_gain + max(0, amount), sure_loss + min(0, amount)  # it counts itself
            possible_loss, possible_gain = possible_loss + min(0, amount), possible_gain + max(0, amount)
            continue
        sure_gain, sure_loss = sure_gain + max(0, amount), sure_loss + min(0, amount)
        least, most = before[op.invoke]
        if op.invoke in numbers and not least + possible_loss <= numbers[op.invoke] - initial <= most + possible_gain:
            return int(op.invoke)
    return None


def _value(op: Operation) -> bytes:
    """The value that an operation is about."""
    return json_of(op.result if op.f in _TAKES else op.argument)


def _project_read(op: Operation, values: set[bytes]) -> Operation:
    """Remove all but `values` from the result of a read. Other operations stay as they are."""
    if op.f != "read":
        return op
    return msgspec.structs.replace(op, result=[item for item in op.result or () if json_of(item) in values])


def _ended(steps: Mapping[int, Step], until: int) -> set[int]:
    return {step.invoke for step in steps.values() if step.response <= until and step.response != NEVER}


_TAKES: Final = ("dequeue", "pop", "acquire")
"""Functions that return the value that they are about."""
_RULES: Final[Mapping[str, Callable[[_Claim], bool]]] = {
    "queue-covered": _Claim.is_covered,
    "stack-covered": _Claim.is_covered,
    "mutex-stretch": _Claim.is_unbalanced,
    "counter-few": partial(_Claim.between_reads, few=True),
    "counter-excess": partial(_Claim.between_reads, few=False),
    "counter-range": lambda claim: out_of_bounds(claim.adds, [claim.culprit], claim.initial) is not None,
    "counter-bounds": lambda claim: out_of_bounds(claim.adds, [claim.culprit], claim.initial) is not None,
    "counter-step": _Claim.is_between_steps,
    "counter-same": _Claim.went_back,
    "counter-order": _Claim.went_back,
    "counter-many": _Claim.too_many,
}
