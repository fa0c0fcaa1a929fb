"""Verifies verdicts on linearizability of queues, stacks, sets, locks, counters, lists, and any other declared model.

Definition (Herlihy and Wing, 1990; see `orders`). The operations on each object have an order that respects real time,
in which the model returns the recorded results.

A valid verdict has such an order for each object, which is replayed. An anomaly has one of these rules:

    no-order       `ops` are not linearizable between the events `since` and `until`, whatever the others did
    …-values       the operations on a few values are not linearizable. A history stays linearizable when all
                   other values are removed; grown-… and lock-… say the same about lists, sets and tokens
    queue-covered  a dequeue found nothing, although some value was certainly present throughout it
    mutex-stretch  between two events, a lock was acquired more often than it can have been released, or vice versa
    mutex-run      up to an event, the operations on a lock are not linearizable
    counter-…      an operation returned a number that the additions cannot produce; see `counters`
"""

from collections import deque
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any, Final

import msgspec

from splitbrain.base.deadline import check_deadline
from splitbrain.checkers.certificates import Checks, describe_rule_not_violated, refute
from splitbrain.checkers.certificates.counters import CounterClaim
from splitbrain.checkers.certificates.events import (
    NEVER,
    Operation,
    by_key,
    entries,
    group,
    json_of,
    operations,
    select,
)
from splitbrain.checkers.certificates.orders import TimedAction, check_linearization, has_linearization
from splitbrain.checkers.models import IMPOSSIBLE, Call, Model, frozen, model
from splitbrain.history import Header, History
from splitbrain.history.operations import FAIL, INFO, OK
from splitbrain.verdicts.verdict import Anomaly, Verdict

_STATUS_OF_KIND: Final = {"ok": OK, "fail": FAIL, "info": INFO}
_TAKES: Final = ("dequeue", "pop", "acquire")
"""Functions that return the value that they are about. All others have it as their argument."""

Objects = Mapping[Any, Mapping[int, TimedAction]]
"""Object → invocation → operation. A key may have several objects: a set has one for each element."""


def verify_objects(history: History, verdict: Verdict, declared: Model | str = "") -> Checks:
    """Check the order of each object, or each anomaly.

    `declared` is the model, or its name for certificates that do not give one.
    """
    name = _find_model_name(verdict, declared)
    if isinstance(declared, Model):
        spec = declared
    elif name == "mutex":
        spec = MUTEX
    else:
        spec = model(str(name))
    spec = spec.choose_form(history.header, history.operations.functions())

    ops = [op for op in operations(history) if op.f in spec.fs]
    objects = _split_into_objects(spec, ops, history.header)
    if verdict.answer == "invalid":
        keys = by_key(ops)
        return [partial(_check_anomaly, spec, history.header, objects, keys, anomaly) for anomaly in verdict.anomalies]
    return _list_order_checks(spec, history.header, objects, verdict.certificate)


def _find_model_name(verdict: Verdict, default: Model | str) -> Any:
    certificates = [verdict.certificate, *(anomaly.certificate for anomaly in verdict.anomalies)]
    for certificate in certificates:
        if "model" in certificate:
            return certificate["model"]
    return default


def _split_into_objects(spec: Model, ops: Iterable[Operation], header: Header) -> Objects:
    """Convert operations to calls of the model. Those that neither change nor reveal anything are left out."""
    objects: dict[Any, dict[int, TimedAction]] = {}
    for op in ops:
        check_deadline()
        # Equivalent calls must be equal, so they carry no time and no process.
        call = Call(
            invoke=0,
            response=0,
            process=0,
            status=_STATUS_OF_KIND[op.kind],
            f=op.f,
            key=frozen(op.begin.key),
            argument=op.argument,
            result=op.argument if op.end is None else op.result,
            error=op.error,
        )
        prepared = spec.prepare_call(call, header)
        name = frozen(spec.key(call))
        object_ops = objects.setdefault((name,), {})  # in a tuple, because the name may be None
        if prepared is not None:
            object_ops[op.invoke] = TimedAction(invoke=op.invoke, response=op.response, action=prepared)
    return objects


def _list_order_checks(spec: Model, header: Header, objects: Objects, certificate: Mapping[str, Any]) -> Checks:
    """Split the certificate's order of each key into an order of each object, and check these."""
    object_of: dict[int, Any] = {}
    for name, ops in objects.items():
        object_of.update(dict.fromkeys(ops, name))
    listed: list[int] = []
    for order in entries(certificate, "order").values():
        listed.extend(order or ())
    orders = group((object_of.get(index), index) for index in listed)

    checks = []
    unknown = orders.pop(None, [])
    if unknown:
        checks.append(refute(f"operation {unknown[0]} cannot have happened."))
    for name, ops in objects.items():
        checks.append(partial(_check_order, spec, header, orders.get(name, ()), ops))
    return checks


def _check_order(spec: Model, header: Header, order: Sequence[int], ops: Mapping[int, TimedAction]) -> str:
    initial = spec.initial_state(header)
    if spec.removes:
        return check_linearization(order, ops, deque(initial), partial(_step_in_place, spec))
    return check_linearization(order, ops, initial, spec.step)


def _step_in_place(spec: Model, elements: deque[Any], call: Call) -> Any:
    """Apply a call to a queue or a stack, whose oldest element is on the left.

    The model's own step copies all elements, which takes quadratic time. A take depends only on the element that
    leaves next, so the model is shown only that one.
    """
    put, _ = spec.fs
    if call.f == put:
        elements.append(call.argument)
        return elements

    end = 0 if spec.removes == "oldest" else -1
    leaves_next = (elements[end],) if elements else ()
    if spec.step(leaves_next, call) is IMPOSSIBLE:
        return IMPOSSIBLE
    if elements:
        del elements[end]
    return elements


# ── the model of a lock ──────────────────────────────────────────────────────────────────────────────────────────────

HELD: Final = True
FREE: Final = False


def _step_mutex(held: Any, call: Call) -> Any:
    if call.status == FAIL:
        # An acquire is rejected only while another client holds the lock.
        return HELD if held else IMPOSSIBLE
    if call.f == "acquire":
        return IMPOSSIBLE if held else HELD
    return FREE if held else IMPOSSIBLE


def _is_held_at_first(initial: Any) -> bool:
    return initial in (True, "held")


def _interpret_mutex_call(call: Call, _header: Header) -> Call | None:
    """Ignore failures, except an acquire that was rejected because the lock was held."""
    if call.status != FAIL:
        return call
    if call.f == "acquire" and call.error == "held":
        return call
    return None


MUTEX: Final = Model(
    name="mutex",
    fs=("acquire", "release"),
    step=_step_mutex,
    initial=_is_held_at_first,
    is_read_only=lambda call: call.status == FAIL,
    interpret=_interpret_mutex_call,
)


# ── anomalies ────────────────────────────────────────────────────────────────────────────────────────────────────────


@dataclass(frozen=True)
class _ObjectClaim:
    """An anomaly, with all operations on its key by invocation. `listed` are those that its certificate names."""

    spec: Model
    header: Header
    rule: str
    certificate: Mapping[str, Any]
    ops: Mapping[int, Operation]
    listed: Sequence[Operation]
    decisive_op: Operation


def _check_anomaly(
    spec: Model, header: Header, objects: Objects, keys: Mapping[bytes, list[Operation]], anomaly: Anomaly
) -> str:
    key_ops = _find_ops_on_same_key(keys, anomaly.decisive_op)
    are_on_key = set(anomaly.ops) <= {op.invoke for op in key_ops}
    if anomaly.decisive_op is None or anomaly.decisive_op not in anomaly.ops or not are_on_key:
        return "the operations that it shows are not all on one key."
    if anomaly.rule == "no-order":
        object_ops = next((ops for ops in objects.values() if anomaly.decisive_op in ops), {})
        return _check_no_order(spec, header, object_ops, anomaly)

    certificate = anomaly.certificate
    if "before" in certificate:  # from this event on, a counter's responses are not numbers
        key_ops = _truncate_history_at(certificate["before"], key_ops)
    by_index = {op.invoke: op for op in key_ops}
    claim = _ObjectClaim(
        spec=spec,
        header=header,
        rule=anomaly.rule,
        certificate=certificate,
        ops=by_index,
        decisive_op=by_index[anomaly.decisive_op],
        listed=[by_index[index] for index in certificate.get("ops", anomaly.ops)],
    )
    family, _, rule = anomaly.rule.partition("-")
    if rule in ("values", "run") or family in ("grown", "lock"):
        return "the operations have an order." if _is_linearizable_on_values(claim) else ""
    return "" if _is_shown(claim) else describe_rule_not_violated(anomaly.decisive_op, anomaly.rule)


def _is_shown(claim: _ObjectClaim) -> bool:
    """Check a rule that needs no search."""
    if claim.rule == "queue-covered":
        return _is_covered(claim)
    if claim.rule == "mutex-stretch":
        return _is_unbalanced(claim)
    if claim.rule.startswith("counter-"):
        counter = CounterClaim(
            certificate=claim.certificate,
            ops=claim.ops,
            listed=claim.listed,
            decisive_op=claim.decisive_op,
            initial=claim.header.initial or 0,
        )
        return counter.shows(claim.rule)
    return False


def _find_ops_on_same_key(keys: Mapping[bytes, list[Operation]], index: int | None) -> list[Operation]:
    for ops in keys.values():
        if any(op.invoke == index for op in ops):
            return ops
    return []


def _truncate_history_at(event: int, ops: Sequence[Operation]) -> list[Operation]:
    """The operations as they were known before an event: those that were pending are indeterminate."""
    known = []
    for op in ops:
        if op.response < event:
            known.append(op)
        elif op.invoke < event:
            known.append(msgspec.structs.replace(op, end=None, response=NEVER, kind="info", result=None, error=""))
    return known


def _check_no_order(spec: Model, header: Header, ops: Mapping[int, TimedAction], anomaly: Anomaly) -> str:
    listed = set(anomaly.certificate["ops"])
    if not listed or not set(anomaly.ops) <= listed <= ops.keys():
        return "it names an operation that cannot have happened on this object."
    since = anomaly.certificate.get("since", 0)
    until = anomaly.certificate.get("until", max(ops[index].response for index in listed))
    if any(index < since or ops[index].response > until for index in listed):
        return "an operation that it lists does not lie in the window, or need not have happened."
    before_window = {op.invoke for op in ops.values() if op.response < since}
    if _has_linearization(spec, header, ops, listed | before_window, until):
        return "the operations have an order."
    return ""


def _has_linearization(
    spec: Model, header: Header, ops: Mapping[int, TimedAction], required: set[int], until: int
) -> bool:
    """Call `has_linearization`, merging states that no operation can distinguish."""
    # An optional operation that changes nothing cannot help.
    relevant = [op for op in ops.values() if op.invoke in required or not spec.is_read_only(op.action)]
    representative: Callable[[Any], Any] = _unchanged
    if spec.canonicalize:
        representative = spec.canonicalize([op.action for op in relevant])

    def step(state: Any, call: Call) -> Any:
        after = spec.step(state, call)
        return IMPOSSIBLE if after is IMPOSSIBLE else representative(after)

    initial = representative(spec.initial_state(header))
    return has_linearization(relevant, [initial], step, required, until)


def _unchanged(state: Any) -> Any:
    return state


# ── the operations on a few values are not linearizable ───────────────────────────────────────────────────────────────


def _is_linearizable_on_values(claim: _ObjectClaim) -> bool:
    """Whether the anomaly's operations, and all others on the same values, are linearizable."""
    header = claim.header
    found_held = any(op.error == "held" for op in (claim.decisive_op, *claim.listed))
    if claim.spec.name in ("mutex", "counter") or claim.rule == "mutex-run" or found_held:
        kept = list(claim.ops.values())  # any client may have held the lock, or changed the count
    else:
        values = _find_values(claim)
        kept = _keep_only(values, claim)
        if isinstance(header.initial, list):
            initial = [element for element in header.initial if json_of(element) in values]
            header = msgspec.structs.replace(header, initial=initial)

    until = claim.certificate.get("until", NEVER)
    for ops in _split_into_objects(claim.spec, kept, header).values():
        completed = {op.invoke for op in ops.values() if op.response != NEVER and op.response <= until}
        if not _has_linearization(claim.spec, header, ops, completed, until):
            return False
    return True


def _find_values(claim: _ObjectClaim) -> set[bytes]:
    """The values that an anomaly is about. Any choice is sound: a poor one only fails to confirm the anomaly."""
    certificate = claim.certificate
    if "values" in certificate:
        return {json_of(value) for value in certificate["values"]}
    if "element" in certificate:
        return {json_of(certificate["element"])}
    if claim.rule != "grown-reads":
        return {_value_of(op) for op in claim.listed if op.f != "read"}

    first_read, second_read = claim.listed
    first = [json_of(element) for element in first_read.result or ()]
    second = [json_of(element) for element in second_read.result or ()]
    if certificate["ordered"]:
        # Two lists: the elements at the first position where they differ.
        for one, other in zip(first, second, strict=False):
            if one != other:
                return {one, other}
        return set()
    # Two sets: an element of each that the other lacks.
    only_in_first = sorted(set(first) - set(second))
    only_in_second = sorted(set(second) - set(first))
    return set(only_in_first[:1] + only_in_second[:1])


def _keep_only(values: set[bytes], claim: _ObjectClaim) -> list[Operation]:
    """The key's history as if there were no other values."""
    named = {op.invoke for op in claim.listed}
    named.update(claim.certificate.get("observers", ()))
    kept = []
    for op in claim.ops.values():
        if op.f == "read":
            if op.invoke in named:
                elements = [element for element in op.result or () if json_of(element) in values]
                kept.append(msgspec.structs.replace(op, result=elements))
        elif op.f in _TAKES and op.kind == "info":
            kept.append(op)  # it may have received any value
        elif op.kind == "fail" or (op.f in _TAKES and op.result is None):
            if op.invoke in named:  # it carries no value
                kept.append(op)
        elif _value_of(op) in values:
            kept.append(op)
    return kept


def _value_of(op: Operation) -> bytes:
    return json_of(op.result if op.f in _TAKES else op.argument)


# ── rules that need no search ────────────────────────────────────────────────────────────────────────────────────────


def _is_covered(claim: _ObjectClaim) -> bool:
    """Whether a take found nothing, although each listed value was inserted before the previous can have left."""
    put, take = claim.spec.fs[:2]
    ops = claim.ops.values()
    empty_take = claim.ops[claim.certificate["observer"]]
    has_indeterminate_taker = any(op.invoke < empty_take.response for op in select(ops, take, kinds=["info"]))

    # Invariant: from the invocation of `empty_take` until this event, the object was not empty.
    covered_until = empty_take.invoke
    for value in map(json_of, claim.certificate["values"]):
        puts = [op for op in select(ops, put) if _value_of(op) == value]
        takes = [op for op in select(ops, take, kinds=["ok"]) if op.result is not None and _value_of(op) == value]
        if len(puts) != 1 or len(takes) > 1:
            return False
        if takes:
            inside_from = min(puts[0].response, takes[0].response)
            inside_until = takes[0].invoke
        elif puts[0].kind == "ok" and not has_indeterminate_taker:
            inside_from = puts[0].response
            inside_until = NEVER
        else:
            return False
        if inside_from > covered_until:
            return False
        covered_until = max(covered_until, inside_until)
    return empty_take.f == take and empty_take.found_nothing and covered_until > empty_take.response


def _is_unbalanced(claim: _ObjectClaim) -> bool:
    """Whether a lock was acquired between two events more often than it can have been released, or vice versa."""
    f = claim.certificate["f"]
    since = claim.certificate["since"]
    until = claim.certificate["until"]
    opposite = "release" if f == "acquire" else "acquire"
    ops = claim.ops.values()
    certainly_done = sum(op.invoke >= since and op.response <= until for op in select(ops, f, kinds=["ok"]))
    possibly_undone = sum(op.invoke < until and op.response >= since for op in select(ops, opposite))

    # Acquires and releases alternate, so either may be ahead by one. From the start of the history, only the one that
    # the initial state allows may be ahead.
    may_be_first = _is_held_at_first(claim.header.initial) != (f == "acquire")
    allowed_lead = 0 if since < 0 and not may_be_first else 1
    return bool(certainly_done - possibly_undone > allowed_lead)
