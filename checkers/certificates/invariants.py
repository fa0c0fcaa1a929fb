"""Re-checks the simple invariants. Each is defined again here, as a function that describes a violation.

A valid verdict is checked against all operations. An anomaly is checked against only the operations that it names, plus
the writes that they may have read, so these alone must violate the invariant.
"""

from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from itertools import combinations
from typing import Any, Final

from splitbrain.checkers.certificates import Checks, GaveUpError
from splitbrain.checkers.certificates.events import Operation, by_key, entries, group, json_of, operations, select
from splitbrain.checkers.certificates.objects import out_of_bounds
from splitbrain.harness.base.deadline import checkpoint
from splitbrain.harness.history import History
from splitbrain.harness.history.verdict import Anomaly, Verdict

PAIRS_MAX: Final = 20_000_000
Certificate = Mapping[str, Any]
Definition = Callable[[Sequence[Operation], Certificate, Any], str]
"""(operations, certificate, initial value) → what is wrong with them, or ""."""


def verify_invariant(
    definition: Definition, history: History, verdict: Verdict, *, each_key: bool = False, keeps: Sequence[str] = ()
) -> Checks:
    """Check the whole history, or each anomaly.

    Args:
        definition: The invariant.
        history: The raw events.
        verdict: The checker's verdict.
        each_key: Whether the invariant applies to each key separately.
        keeps: Functions whose operations are added to those of every anomaly.
    """
    ops, initial = operations(history), history.header.initial
    scopes = by_key(ops) if each_key else {b"": list(ops)}
    if verdict.answer == "valid":
        return [partial(definition, scope, verdict.certificate, initial) for scope in scopes.values()]

    def check(anomaly: Anomaly) -> str:
        scope = scopes[json_of(anomaly.key) if each_key else b""]
        chosen = [op for op in scope if op.invoke in anomaly.ops or op.f in keeps]
        exist = {*anomaly.ops} <= {op.invoke for op in chosen} and anomaly.culprit in anomaly.ops
        violated = exist and definition(chosen, anomaly.certificate, initial)
        return "" if violated else f"{anomaly.rule}: the events do not show it."

    return [partial(check, anomaly) for anomaly in verdict.anomalies]


def _reads(ops: Sequence[Operation]) -> list[Operation]:
    return select(ops, "read", kinds=["ok"])


def _elements(read: Operation) -> list[bytes]:
    return [json_of(element) for element in _as_list(read.result)]


def _as_list(value: Any) -> Sequence[Any]:
    """Treat anything that is not a list as an empty list."""
    return value if isinstance(value, list | tuple) else ()


def _final_set(ops: Sequence[Operation], certificate: Certificate, _: Any) -> str:
    """Each read that is marked as final, or else the last one, shows every element that was added, once."""
    marked = [read for read in _reads(ops) if read.begin.final or (read.end and read.end.final)]
    problems = (_compare_final_read(read, ops, certificate) for read in marked or _reads(ops)[-1:])
    return next(filter(None, problems), "")


def _compare_final_read(last: Operation, ops: Sequence[Operation], certificate: Certificate) -> str:
    only = {json_of(certificate["element"])} if "element" in certificate else None
    shown = Counter(element for element in _elements(last) if only is None or element in only)
    begun = {json_of(op.argument) for op in select(ops, "add") if op.invoke < last.response}
    acknowledged = {json_of(op.argument) for op in select(ops, "add", kinds=["ok"]) if op.response < last.invoke}
    lost = acknowledged - shown.keys() if only is None else acknowledged & only - shown.keys()
    wrong = lost or shown.keys() - begun or max(shown.values(), default=1) > 1
    return "the final read does not show what was added, once." if wrong else ""


def _unique_ids(ops: Sequence[Operation], certificate: Certificate, _: Any) -> str:
    """No id is given out twice."""
    ids = Counter(json_of(op.result) for op in select(ops, certificate["f"], kinds=["ok"]))
    return "an id was given out twice." if max(ids.values(), default=1) > 1 else ""


def _counter_bounds(ops: Sequence[Operation], _: Certificate, initial: Any) -> str:
    """Every read lies between the smallest and the largest possible sum of additions."""
    wrong = out_of_bounds(select(ops, "add", "increment"), _reads(ops), initial or 0)
    return f"read {wrong} is out of bounds." if wrong is not None else ""


def _bank(ops: Sequence[Operation], certificate: Certificate, _: Any) -> str:
    """All reads show the same accounts, with one total and no debts."""
    balances = [op.result for op in _reads(ops) if isinstance(op.result, dict)]
    if any(type(balance) is not int for read in balances for balance in read.values()):
        return "a balance is not an integer."
    totals = {sum(read.values()) for read in balances} | ({certificate["total"]} if "total" in certificate else set())
    if len({frozenset(read) for read in balances}) > 1 or len(totals) > 1:
        return "the reads differ in their accounts or their total."
    debts = not certificate.get("overdraft") and any(balance < 0 for read in balances for balance in read.values())
    return "an account is overdrawn." if debts else ""


def _long_fork(ops: Sequence[Operation], _: Certificate, __: Any) -> str:
    """No two reads see two writes in opposite orders; each key is written once."""
    views = {}
    for op in ops:
        parts = [part for part in _as_list(op.result) if op.kind == "ok" and len(_as_list(part)) == 3]
        view = {json_of(key): value is not None for f, key, value in parts if f == "r"}
        views[frozenset(view.items())] = view
    if len(views) ** 2 > PAIRS_MAX:
        raise GaveUpError(f"{len(views):,} different reads would have to be compared with one another")
    for first, other in combinations(views.values(), 2):
        if {(first[key], other[key]) for key in first.keys() & other.keys()} >= {(True, False), (False, True)}:
            return "two reads see two writes in opposite orders."
    return ""


def _comments(ops: Sequence[Operation], _: Certificate, __: Any) -> str:
    """A read that sees a write also sees every write that completed before that write began."""
    writes = {json_of(op.argument): op for op in select(ops, "write", "add", "insert")}
    for read in _reads(ops):
        checkpoint()
        seen = {*_elements(read)}
        last = max((writes[element].invoke for element in seen if element in writes), default=-1)
        if any(op.response < last and element not in seen for element, op in writes.items()):
            return f"read {read.invoke} sees a write without one before it."
    return ""


# ── a queue that keeps no order ──────────────────────────────────────────────────────────────────────────────────────


def verify_total_queue(history: History, verdict: Verdict) -> Checks:
    """Check that no element is duplicated or invented, and that indeterminate dequeues explain missing elements."""
    queues = {key: _Queue(ops) for key, ops in by_key(operations(history)).items()}
    if verdict.answer == "valid":
        uncertain = entries(verdict.certificate, "doubtful")
        return [partial(queue.check_valid, uncertain.get(key)) for key, queue in queues.items() if queue.used]

    def check(anomaly: Anomaly) -> str:
        return "" if queues[json_of(anomaly.key)].confirms(anomaly) else "the events do not show it."

    return [partial(check, anomaly) for anomaly in verdict.anomalies]


class _Queue:
    """The enqueues and dequeues of one queue, by element, and the dequeues that found it empty."""

    def __init__(self, ops: Sequence[Operation]) -> None:
        self.by_index = {op.invoke: op for op in ops}
        self.used = select(ops, "enqueue", "dequeue", kinds=["ok", "fail", "info"])
        dequeues = select(ops, "dequeue", kinds=["ok", "fail"])
        self.empties = [op for op in dequeues if op.found_nothing]
        self.enqueues_of = group((json_of(op.argument), op) for op in select(ops, "enqueue"))
        delivered = [op for op in dequeues if op.kind == "ok" and not op.found_nothing]
        self.dequeues_of = group((json_of(op.result), op) for op in delivered)

    def check_valid(self, uncertain: Sequence[tuple[int, int]] | None) -> str:
        """Check the queue, given pairs (enqueue, indeterminate dequeue that is claimed to have taken its element)."""
        for element, dequeues in self.dequeues_of.items():
            if len(dequeues) > len(self.enqueues_of.get(element, ())) or self._precedes_enqueue(dequeues):
                return f"element {element.decode()} came out twice, or before it was put in."
        takers = {enqueue: self.by_index[dequeue] for enqueue, dequeue in uncertain or ()}
        if uncertain is None or len({*takers.values()}) < len(uncertain):
            return "two elements went to the same dequeue, or the certificate omits the queue."
        for element, enqueues in self.enqueues_of.items():
            missing = [op for op in enqueues if op.kind == "ok" and self._is_unaccounted_for(op, takers.get(op.invoke))]
            if len(missing) > len(self.dequeues_of.get(element, ())):
                return f"no client can have received the element of event {missing[-1].invoke}."
        return ""

    def _precedes_enqueue(self, dequeues: Sequence[Operation]) -> bool:
        begun = min((op.invoke for op in self.enqueues_of.get(json_of(dequeues[0].result), ())), default=-1)
        return begun < 0 or any(op.response < begun for op in dequeues)

    def _is_unaccounted_for(self, enqueue: Operation, taker: Operation | None) -> bool:
        """Whether `taker` cannot have removed the element before the queue was next found empty."""
        if taker is None or (taker.f, taker.kind) != ("dequeue", "info"):
            return True
        return any(enqueue.response < empty.invoke and empty.response < taker.invoke for empty in self.empties)

    def confirms(self, anomaly: Anomaly) -> bool:
        """Whether the events show the anomaly."""
        claim = anomaly.certificate
        if anomaly.culprit not in anomaly.ops or not {*anomaly.ops} <= self.by_index.keys():
            return False
        if anomaly.rule == "queue-invented":
            dequeue = self.by_index[claim["dequeue"]]
            return dequeue.kind == "ok" and self._precedes_enqueue([dequeue])
        if anomaly.rule == "queue-twice":
            [element] = {json_of(self.by_index[index].result) for index in claim["dequeues"]}
            return len(self.dequeues_of[element]) > len(self.enqueues_of[element])
        # Lost: more elements vanished before the queue was found empty than indeterminate dequeues can have taken.
        pairs = [(self.by_index[enqueue], self.by_index[empty]) for enqueue, empty in claim["pairs"]]
        for enqueue, empty in pairs:
            element = json_of(enqueue.argument)
            if enqueue not in self.enqueues_of[element] or enqueue.kind != "ok" or empty not in self.empties:
                return False
            all_came_out = len(self.dequeues_of.get(element, ())) >= len(self.enqueues_of[element])
            if empty.invoke < enqueue.response or all_came_out:
                return False
        limit = max(empty.response for _, empty in pairs)
        takers = [op for op in self.used if (op.f, op.kind) == ("dequeue", "info") and op.invoke < limit]
        return anomaly.rule == "queue-lost" and len({enqueue for enqueue, _ in pairs}) > len(takers)


verify_final_set = partial(verify_invariant, _final_set, each_key=True, keeps=("add",))
verify_unique_ids = partial(verify_invariant, _unique_ids)
verify_counter_bounds = partial(verify_invariant, _counter_bounds, each_key=True, keeps=("add", "increment"))
verify_bank = partial(verify_invariant, _bank)
verify_long_fork = partial(verify_invariant, _long_fork)
verify_comments = partial(verify_invariant, _comments)
