"""Verifies the simple invariants. They come from the tests of the same names in Jepsen (jepsen.io).

    final set       a final read shows each element that was added, once, and no other
    unique ids      no ID is issued twice
    counter bounds  a read lies between the minimum and the maximum possible sum of the additions
    bank            all reads show the same accounts and the same total, and no negative balances
    long fork       no two reads see two writes in opposite orders
    comments        a read that sees a write also sees every write that ended before that one began

Each is written out below as a function that describes a violation. A valid verdict is checked against all operations.
An anomaly is checked against only the operations that it names, plus the writes that they may have read, so these alone
must violate the invariant. Which part of the invariant they violate is not compared with the anomaly's rule.

A certificate has the parameters of its invariant:

    element     final set: the only element that an anomaly is about
    f           unique ids: the function that issues IDs
    total       bank: the expected total, if it is known
    overdraft   bank: whether negative balances are allowed
"""

from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from itertools import combinations
from typing import Any, Final

from splitbrain.base.deadline import check_deadline
from splitbrain.checkers.certificates import Checks, GaveUpError, describe_rule_not_violated
from splitbrain.checkers.certificates.counters import find_out_of_bounds
from splitbrain.checkers.certificates.events import Operation, by_key, json_of, operations, select
from splitbrain.history import History
from splitbrain.verdicts.verdict import Anomaly, Verdict

PAIRS_MAX: Final = 20_000_000
Certificate = Mapping[str, Any]
Definition = Callable[[Sequence[Operation], Certificate, Any], str]
"""(operations, certificate, initial value) → a description of the violation, or ""."""


def verify_invariant(
    definition: Definition, history: History, verdict: Verdict, *, per_key: bool = False, writes: Sequence[str] = ()
) -> Checks:
    """Check the whole history, or each anomaly.

    If `per_key`, the invariant applies to each key separately. The operations with one of the functions `writes` are
    added to those of every anomaly.
    """
    initial = history.header.initial
    ops = operations(history)
    scopes = by_key(ops) if per_key else {b"": list(ops)}
    if verdict.answer == "valid":
        return [partial(definition, scope, verdict.certificate, initial) for scope in scopes.values()]

    def check(anomaly: Anomaly) -> str:
        scope = scopes[json_of(anomaly.key) if per_key else b""]
        chosen = [op for op in scope if op.invoke in anomaly.ops or op.f in writes]
        are_in_scope = set(anomaly.ops) <= {op.invoke for op in chosen}
        if are_in_scope and anomaly.decisive_op in anomaly.ops and definition(chosen, anomaly.certificate, initial):
            return ""
        return describe_rule_not_violated(anomaly.decisive_op, anomaly.rule)

    return [partial(check, anomaly) for anomaly in verdict.anomalies]


def _check_final_set(ops: Sequence[Operation], certificate: Certificate, _initial: Any) -> str:
    """The final reads are those that are marked so, or else the last read."""
    reads = _select_reads(ops)
    final_reads = [read for read in reads if read.is_marked_final] or reads[-1:]
    adds = select(ops, "add")
    for read in final_reads:
        shown = _list_elements(read)
        possible = {json_of(add.argument) for add in adds if add.invoke < read.response}
        required = {json_of(add.argument) for add in adds if add.response < read.invoke}
        if "element" in certificate:  # an anomaly is about this element alone
            decisive_op = json_of(certificate["element"])
            shown = [element for element in shown if element == decisive_op]
            required &= {decisive_op}
        distinct = set(shown)
        if len(distinct) < len(shown) or not required <= distinct <= possible:
            return "the final read does not show what was added, once."
    return ""


def _check_unique_ids(ops: Sequence[Operation], certificate: Certificate, _initial: Any) -> str:
    counts = Counter(json_of(op.result) for op in select(ops, certificate["f"], kinds=["ok"]))
    if any(count > 1 for count in counts.values()):
        return "an ID was issued twice."
    return ""


def _check_counter_bounds(ops: Sequence[Operation], _certificate: Certificate, initial: Any) -> str:
    index = find_out_of_bounds(select(ops, "add", "increment"), _select_reads(ops), initial or 0)
    if index is not None:
        return f"read {index} is out of bounds."
    return ""


def _check_bank(ops: Sequence[Operation], certificate: Certificate, _initial: Any) -> str:
    reads = [op.result for op in _select_reads(ops) if isinstance(op.result, dict)]  # each is account → balance
    balances = [balance for read in reads for balance in read.values()]
    if any(type(balance) is not int for balance in balances):
        return "a balance is not an integer."
    account_sets = {frozenset(read) for read in reads}
    totals = {sum(read.values()) for read in reads}
    if "total" in certificate:
        totals.add(certificate["total"])
    if len(account_sets) > 1 or len(totals) > 1:
        return "the reads differ in their accounts or their total."
    if not certificate.get("overdraft") and any(balance < 0 for balance in balances):
        return "an account is overdrawn."
    return ""


def _check_long_fork(ops: Sequence[Operation], _certificate: Certificate, _initial: Any) -> str:
    """Each key is written once, so a read sees its write exactly if it finds a value."""
    views = {_split_keys_by_presence(op) for op in ops}
    if len(views) ** 2 > PAIRS_MAX:
        raise GaveUpError(f"{len(views):,} different reads would have to be compared with one another")
    for (first_saw, first_missed), (second_saw, second_missed) in combinations(views, 2):
        if first_saw & second_missed and second_saw & first_missed:
            return "two reads see two writes in opposite orders."
    return ""


def _split_keys_by_presence(op: Operation) -> tuple[frozenset[bytes], frozenset[bytes]]:
    """The keys at which a transaction read a value, and those at which it read none. Its last read of a key counts."""
    is_present = {}
    for micro_op in _as_list(op.result):
        if op.kind == "ok" and len(_as_list(micro_op)) == 3:
            f, key, value = micro_op
            if f == "r":
                is_present[json_of(key)] = value is not None
    present = frozenset(key for key in is_present if is_present[key])
    return present, frozenset(is_present) - present


def _check_comments(ops: Sequence[Operation], _certificate: Certificate, _initial: Any) -> str:
    writes = {json_of(op.argument): op for op in select(ops, "write", "add", "insert")}
    for read in _select_reads(ops):
        check_deadline()
        seen = set(_list_elements(read))
        last_invoke = max((writes[element].invoke for element in seen if element in writes), default=-1)
        if any(write.response < last_invoke and element not in seen for element, write in writes.items()):
            return f"read {read.invoke} sees a write without one before it."
    return ""


def _select_reads(ops: Sequence[Operation]) -> list[Operation]:
    return select(ops, "read", kinds=["ok"])


def _list_elements(read: Operation) -> list[bytes]:
    return [json_of(element) for element in _as_list(read.result)]


def _as_list(value: Any) -> Sequence[Any]:
    """Treat anything that is not a list as an empty list."""
    return value if isinstance(value, list | tuple) else ()


verify_final_set = partial(verify_invariant, _check_final_set, per_key=True, writes=("add",))
verify_unique_ids = partial(verify_invariant, _check_unique_ids)
verify_counter_bounds = partial(verify_invariant, _check_counter_bounds, per_key=True, writes=("add", "increment"))
verify_bank = partial(verify_invariant, _check_bank)
verify_long_fork = partial(verify_invariant, _check_long_fork)
verify_comments = partial(verify_invariant, _check_comments)
