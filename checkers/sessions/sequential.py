"""Sequential consistency (Lamport, 1979): all operations have a total order that respects each session's order.

This is NP-complete, so three methods are tried. Each is correct if it reaches a result.

Guesses. Two orders that most valid histories have: see `checkers.sessions.guesses`.

Saturation. Everything known (sessions, and writes before the reads of their values) is closed under these rules, for
writes w1, w2 of one key. A cycle is a violation. All written values must be different.

    w1 precedes a read of w2          then w1 precedes w2
    w2 precedes w1                    then every read of w2 precedes w1
    a read of the initial value       precedes every write of its key

Search. Operations are placed one after another, in an order that respects what was derived; reads as soon as they fit.
Visited states are remembered, up to STATES_BYTES_MAX.

Cost: O(n log n) if a guess is right. Saturation is polynomial, and the search exponential in the number of timelines.
Sources: Gibbons & Korach (SIAM J. Comput. 1997); saturation as in Biswas & Enea (OOPSLA 2019) and Zennou et al.
(CAV 2019).
Limitations: keys cannot be checked one by one, as the property is not local.
"""

from __future__ import annotations

from array import array
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, Final

from msgspec.structs import replace

from splitbrain.base.deadline import overtime
from splitbrain.checkers.certificates.sequential import verify_sequential
from splitbrain.checkers.core.json_values import Token
from splitbrain.checkers.core.protocol import REGISTER_MODELS, Budget, CheckerInfo
from splitbrain.checkers.core.wording import format_key, format_plain
from splitbrain.checkers.sessions.accesses import NOTHING, RegisterAccesses
from splitbrain.checkers.sessions.explain import format_session
from splitbrain.checkers.sessions.guesses import guess_by_known_edges, guess_order
from splitbrain.checkers.sessions.kinds import KINDS
from splitbrain.checkers.sessions.obligations import count_obligations
from splitbrain.checkers.sessions.saturation import PrecedenceEdge, Saturation
from splitbrain.checkers.sessions.trace import build_trace
from splitbrain.history import History
from splitbrain.verdicts.verdict import Anomaly, Verdict

STATES_BYTES_MAX: Final = 1 << 29
STATE_BYTES: Final = 100
"""The memory overhead of each remembered state."""
NO_VALUE: Final = 0
"""The search numbers the values. This is the number of NOTHING."""
STATES_PER_BUDGET_CHECK: Final = 2_000
OPS_SHOWN_MAX: Final = 40


@dataclass(frozen=True)
class Sequential:
    """Checks sequential consistency: all operations have a total order that respects each session's order."""

    info = CheckerInfo(
        name="sequential",
        title="sequential consistency",
        kinds=KINDS,
        needs_real_time=False,
        polls_budget=True,
        models=REGISTER_MODELS,
        cost="saturation O(n³); then search",
        source="Zennou et al., CAV 2019",
    )
    verify = staticmethod(verify_sequential)

    def check(self, history: History, budget: Budget) -> Verdict:
        operations = history.operations
        unsupported = {operations.fs[code] for code in set(operations.f.tolist())} - {"read", "write", "cas"}
        if unsupported:
            reason = f"it checks reads, writes and cas, and the history also has {', '.join(map(str, unsupported))}."
            return Verdict(self.info.name, "unknown", "Nothing could be decided.", reason=reason)
        accesses = RegisterAccesses(history)
        counts = {"operations": len(accesses.ops), "sessions": len(accesses.timelines_of)}
        if not accesses.total_count:
            reason = "no operation is a read, a write or a cas."
            return Verdict(self.info.name, "unknown", "Nothing could be decided.", counts=counts, reason=reason)
        unwritten = _find_unwritten_value(accesses)
        if unwritten is not None:
            return self._invalid(accesses, unwritten, counts)
        verdict = self._decide(accesses, budget, counts)
        if not history.header.plan:  # any read can violate it, but a run must also show that sessions moved
            return verdict
        obligations = count_obligations(history, build_trace(history).access_columns(), self.info.checked)
        return replace(verdict, obligations=obligations)

    def _decide(self, accesses: RegisterAccesses, budget: Budget, counts: dict[str, int]) -> Verdict:
        """Try the three methods, the cheapest first. Only the search can cope with repeated values."""
        saturation = Saturation(accesses)
        state = "skipped"
        if accesses.unique:
            order = guess_order(accesses, saturation)
            if order is not None:
                return self._verdict_for_order(accesses, order, counts)
            state = saturation.run(budget.spent)
        counts["saturation_rounds"] = saturation.rounds
        if saturation.cycle:
            return self._invalid(accesses, _cycle_anomaly(accesses, saturation), counts)
        if accesses.unique:
            order = guess_by_known_edges(accesses, saturation)  # the derived edges may have improved this guess
            if order is not None:
                return self._verdict_for_order(accesses, order, counts)
        search = OrderSearch(accesses, saturation)
        result = search.run(budget)
        counts["states_searched"] = search.states
        if result == "none":
            return self._invalid(accesses, _no_order_anomaly(accesses), counts)
        if result == "order":
            return self._verdict_for_order(accesses, search.order, counts)
        placed = f"{search.deepest:,} of {len(accesses.ops):,}"
        reason = f"{result}; saturation: {state}; at most {placed} operations placed."
        return self._inconclusive(reason, counts)

    def _verdict_for_order(self, accesses: RegisterAccesses, order: Sequence[int], counts: dict[str, int]) -> Verdict:
        if ignored := accesses.ignored_cas_count:
            reason = f"{ignored:,} failed compare-and-sets that do not return the current value were ignored."
            return self._inconclusive(reason, counts)
        summary = f"All {len(accesses.ops):,} operations have a total order consistent with every session."
        certificate = {"order": [accesses.ops[number].invoke for number in order]}
        return Verdict(self.info.name, "valid", summary, counts=counts, certificate=certificate)

    def _inconclusive(self, reason: str, counts: dict[str, int]) -> Verdict:
        return Verdict(
            self.info.name, "unknown", "Sequential consistency could not be decided.", counts=counts, reason=reason
        )

    def _invalid(self, accesses: RegisterAccesses, anomaly: Anomaly, counts: dict[str, int]) -> Verdict:
        session_count = len(accesses.timelines_of)
        summary = f"{len(accesses.ops):,} operations of {session_count:,} sessions have no valid total order."
        return Verdict(self.info.name, "invalid", summary, anomalies=(anomaly,), counts=counts | {"anomalies": 1})


class OrderSearch:
    """Depth-first search for an order. A state is the position in each timeline and the value of each key.

    Attributes:
        order: The numbers of the accesses, once an order is found.
        states: How many states were visited.
        deepest: The most accesses that were placed at one time.
    """

    def __init__(self, accesses: RegisterAccesses, saturation: Saturation) -> None:
        self.accesses = accesses
        self.saturation = saturation
        self.order: list[int] = []
        self.states = 0
        self.deepest = 0
        codes: dict[Token, int] = {NOTHING: NO_VALUE}
        self._read_values = [codes.setdefault(access.read_value, len(codes)) for access in accesses.ops]
        self._written_values = [codes.setdefault(access.written_value, len(codes)) for access in accesses.ops]
        self._key = [access.key for access in accesses.ops]
        self._pending_readers = Counter(zip(self._key, self._read_values, strict=True))  # by (key, value)
        self._required = sum(not optional for optional in accesses.optional)  # accesses that must still be placed
        # The state, as two arrays of int32. _reached = [2, 0] says that two accesses of timeline 0 are placed and none
        # of timeline 1. _store = [3] says that key 0 has value number 3.
        self._reached = array("i", [0] * len(accesses.timelines))
        initial = codes.setdefault(accesses.initial, len(codes))
        self._store = array("i", [initial] * (1 + max(self._key, default=0)))
        self._done = [False] * len(accesses.ops)

    def run(self, budget: Budget) -> str:
        """Return "order" (and set `order`), "none", or the reason for giving up."""
        placed: list[tuple[int, int]] = []  # each access, with the value that its key had before
        tried: set[bytes] = set()
        states_max = STATES_BYTES_MAX // (STATE_BYTES + len(self._state()))
        choices = [self._choices()]
        # Invariant: `placed` is a legal start of an order, and choices[i] has the accesses that are still to be tried
        # after its first i accesses.
        while self._required:
            if not choices[-1]:
                choices.pop()
                if not placed:
                    return "none"
                number, value_before = placed.pop()
                self._undo(number, value_before)
                continue
            number = choices[-1].pop()
            placed.append((number, self._store[self._key[number]]))
            self._place(number)
            self.states += 1
            self.deepest = max(self.deepest, len(placed))
            if self.states % STATES_PER_BUDGET_CHECK == 0 and budget.spent():
                return "the time ran out"
            choices.append(self._choices())
            if len(choices[-1]) > 1:  # remember only states with a choice, to save memory
                state = self._state()
                if state in tried:
                    choices[-1] = []
                elif len(tried) >= states_max:
                    return f"the search exceeded {states_max:,} states"
                tried.add(state)
        self.order = [number for number, _ in placed]
        return "order"

    def _state(self) -> bytes:
        return self._reached.tobytes() + self._store.tobytes()

    def _place(self, number: int) -> None:
        key = self._key[number]
        self._reached[self.accesses.timeline[number]] += 1
        self._done[number] = True
        self._pending_readers[key, self._read_values[number]] -= 1
        if self._written_values[number] != NO_VALUE:
            self._store[key] = self._written_values[number]
        if not self.accesses.optional[number]:
            self._required -= 1

    def _undo(self, number: int, value_before: int) -> None:
        key = self._key[number]
        self._reached[self.accesses.timeline[number]] -= 1
        self._done[number] = False
        self._pending_readers[key, self._read_values[number]] += 1
        self._store[key] = value_before
        if not self.accesses.optional[number]:
            self._required += 1

    def _choices(self) -> list[int]:
        """List the accesses that may come next, the best last. A read that fits is always safe to take immediately."""
        accesses = self.accesses
        done = self._done
        writes = []
        for timeline, position in enumerate(self._reached):
            if position == len(accesses.timelines[timeline]):
                continue
            number = accesses.timelines[timeline][position]
            key = self._key[number]
            read_value = self._read_values[number]
            written_value = self._written_values[number]
            now = self._store[key]
            if read_value not in (NO_VALUE, now):
                continue
            if any(not done[other] for other in self.saturation.predecessors(number)):
                continue
            if written_value == NO_VALUE:
                return [number]
            other_readers = self._pending_readers[key, now]
            if read_value != NO_VALUE:
                other_readers -= 1
            if accesses.unique and other_readers and now != written_value:
                # Overwriting a unique value would leave its remaining readers without it.
                continue
            writes.append(number)
        # Most systems apply writes roughly in order of arrival, so try the earliest first.
        return sorted(writes, reverse=True)


def _find_unwritten_value(accesses: RegisterAccesses) -> Anomaly | None:
    """Find a read of a value that no operation wrote."""
    for access, optional in zip(accesses.ops, accesses.optional, strict=True):
        explained = (
            access.read_value is NOTHING
            or access.read_value == accesses.initial
            or (access.key, access.read_value) in accesses.writers
        )
        if not explained and not optional:
            what = f"{_format_value_read(accesses, access.row)}{_format_location(accesses, access.key)}"
            text = f"{format_session(accesses.history.operations, access.row)} found {what}, which was never written."
            certificate = {"ops": [access.invoke]}
            return _anomaly(accesses, text, [access.invoke], "unwritten-value", certificate, access.key)
    return None


@overtime()
def _cycle_anomaly(accesses: RegisterAccesses, saturation: Saturation) -> Anomaly:
    edges, cycle = saturation.proof()
    involved: set[int] = set()
    for edge in cycle:
        involved.update((edge.before, edge.after))
        if edge.read >= 0:
            involved.add(edge.read)
    shown = sorted(involved)
    parts = [_describe_edge(accesses, edge) for edge in cycle]
    certificate = {
        "edges": [_certify(accesses, edge) for edge in edges],
        "circle": [_certify(accesses, edge) for edge in cycle],
    }
    sentence = f"{'; '.join(parts)}: no total order satisfies all of these constraints."
    keys = {accesses.ops[number].key for number in shown}
    key = keys.pop() if len(keys) == 1 else None
    ops = [accesses.ops[number].invoke for number in shown][:OPS_SHOWN_MAX]
    return _anomaly(accesses, sentence, ops, "order-cycle", certificate, key)


def _no_order_anomaly(accesses: RegisterAccesses) -> Anomaly:
    ops = [access.invoke for access in accesses.ops]
    sentence = f"All orders of the {len(ops)} operations that the sessions allow were tried; none explains every read."
    return _anomaly(accesses, sentence, ops[-OPS_SHOWN_MAX:], "no-order", {}, None)


def _anomaly(
    accesses: RegisterAccesses,
    sentence: str,
    ops: Sequence[int],
    rule: str,
    certificate: dict[str, Any],
    key: int | None,
) -> Anomaly:
    return Anomaly(
        name="non-sequential",
        guarantee="sequential",
        sentence=sentence,
        key=None if key is None else accesses.history.operations.keys[key],
        ops=tuple(ops),
        decisive_op=max(ops),
        rule=rule,
        certificate=certificate,
    )


def _certify(accesses: RegisterAccesses, edge: PrecedenceEdge) -> dict[str, Any]:
    entry: dict[str, Any] = {
        "before": accesses.ops[edge.before].invoke,
        "after": accesses.ops[edge.after].invoke,
        "rule": edge.rule,
    }
    if edge.read >= 0:
        entry["read"] = accesses.ops[edge.read].invoke
    if edge.path:
        entry["path"] = [accesses.ops[number].invoke for number in edge.path]
    return entry


def _describe_edge(accesses: RegisterAccesses, edge: PrecedenceEdge) -> str:
    before = _describe_access(accesses, edge.before)
    after = _describe_access(accesses, edge.after)
    who = format_session(accesses.history.operations, accesses.ops[edge.before].row)
    if edge.rule == "session":
        return f"{who} {before} before it {after}"
    other = format_session(accesses.history.operations, accesses.ops[edge.after].row)
    reason = {
        "read-from": "whose value it found",
        "initial": "and found the initial value",
        "overwrites": "since a later operation still read the other",
        "overwritten": "which overwrote what it found",
    }[edge.rule]
    return f"{who} {before} before {other} {after}, {reason}"


def _describe_access(accesses: RegisterAccesses, number: int) -> str:
    access = accesses.ops[number]
    operations = accesses.history.operations
    if access.written_value is NOTHING:
        return f"read {_format_value_read(accesses, access.row)}{_format_location(accesses, access.key)}"
    value = operations.values[operations.argument[access.row]]
    if access.read_value is NOTHING:
        return f"wrote {format_plain(value)}{_format_location(accesses, access.key)}"
    return f"changed {format_plain(value[0])} to {format_plain(value[1])}{_format_location(accesses, access.key)}"


def _format_value_read(accesses: RegisterAccesses, row: int) -> str:
    """The value that a read or a compare-and-set found."""
    operations = accesses.history.operations
    result = operations.values[operations.result[row]]
    if operations.fs[operations.f[row]] == "read":
        return format_plain(result)
    if isinstance(result, list) and len(result) == 3:  # a rejection, with the current value
        return format_plain(result[2])
    expected, _ = operations.values[operations.argument[row]]
    return format_plain(expected)


def _format_location(accesses: RegisterAccesses, key: int) -> str:
    several = len({access.key for access in accesses.ops}) > 1
    return f" at {format_key(accesses.history.operations.keys[key])}" if several else ""
