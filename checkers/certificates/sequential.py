"""Verifies verdicts on sequential consistency.

Definition (Lamport, "How to make a multiprocessor computer that correctly executes multiprocess programs", 1979). The
operations on all keys have one order, in which

1. each read returns the value that was last written to its key;
2. the operations of each session are in session order; real time between sessions does not count;
3. every completed operation appears once, and each indeterminate operation at most once.

A failed compare-and-set counts as a read if it returned the current value. Otherwise it is left out.

A valid verdict has such an order, which is replayed. An anomaly has one of these rules:

    unwritten-value  an operation that happened saw a value that nothing wrote
    no-order         no order exists; the search is repeated
    order-cycle      the edges in `circle` form a cycle of operations that happened; they may build on those in `edges`

An operation happened if it completed, or if only it can have written what an operation that happened saw.

An edge says that `before` precedes `after` in every such order. It has one of these rules:

    session       both are in one session, and `before` completed before `after` began
    read-from     only `before` can have written what `after` read
    initial       `before` read the initial value, which was never written, and `after` writes the key
    overwrites    `read` returned the write `after`, and `before`, a write of the same key, precedes `read` by `path`
    overwritten   `before` returned a write that precedes `after`, a write of the same key, by `path`

A path lists operations. Each precedes the next by an earlier edge, or by one of the first three rules.
"""

from collections.abc import Iterator, Mapping, Sequence
from functools import cached_property, partial
from itertools import pairwise
from typing import Any, Final, NamedTuple

from splitbrain.base.deadline import check_deadline
from splitbrain.checkers.certificates import Checks
from splitbrain.checkers.certificates.events import NEVER, Operation, json_of
from splitbrain.checkers.certificates.orders import reachable
from splitbrain.checkers.certificates.registers import RegisterEffect, register_effects, take_effect
from splitbrain.checkers.models import IMPOSSIBLE
from splitbrain.history import History
from splitbrain.verdicts.verdict import Anomaly, Verdict

CONFIGURATIONS_MAX: Final = 300_000


class _ClaimedPrecedence(NamedTuple):
    """An edge of a certificate. Only the rules `overwrites` and `overwritten` use `read` and `path`."""

    before: int
    after: int
    rule: str
    read: Any
    path: Sequence[int]


def _parse_edges(encoded: Sequence[Mapping[str, Any]]) -> list[_ClaimedPrecedence]:
    return [
        _ClaimedPrecedence(
            before=edge["before"],
            after=edge["after"],
            rule=edge["rule"],
            read=edge.get("read"),
            path=edge.get("path", ()),
        )
        for edge in encoded
    ]


def verify_sequential(history: History, verdict: Verdict) -> Checks:
    """Check the order, or each anomaly."""
    memory = _SharedMemory(history)
    if verdict.answer == "valid":
        return [lambda: memory.check_order(verdict.certificate["order"])]
    return [partial(memory.check_anomaly, anomaly) for anomaly in verdict.anomalies]


class _SharedMemory:
    """The operations on all registers. Each is named by its invocation."""

    def __init__(self, history: History) -> None:
        self.initial = json_of(history.header.initial)
        self.ops: dict[int, Operation] = {}
        self.effects: dict[int, RegisterEffect] = {}
        self.writers: dict[tuple[bytes, bytes | None], list[int]] = {}  # by key and value
        for op, effect in register_effects(history):
            if effect.rejects is not None or effect.impossible:
                continue  # a failed compare-and-set counts only as a read of the value that it returned
            self.ops[op.invoke] = op
            self.effects[op.invoke] = effect
            if effect.writes is not None:
                self.writers.setdefault((op.key, effect.writes), []).append(op.invoke)
        self.completed = {op.invoke for op in self.ops.values() if op.response != NEVER}

    def check_order(self, order: Sequence[int]) -> str:
        """Describe why an order is not sequentially consistent, or return ""."""
        values: dict[bytes, Any] = {}
        last_invoke: dict[Any, int] = {}  # by session, of the operations so far
        for index in order:
            check_deadline()
            op = self.ops[index]
            # 1. It sees the value that was written last.
            after = take_effect(values.get(op.key, self.initial), self.effects[index])
            if after is IMPOSSIBLE:
                return f"in the order, operation {index} reads another value."
            values[op.key] = after
            # 2. No operation so far began, in its session, after its end.
            session_invoke = last_invoke.get(op.session, -1)
            if session_invoke > op.response:
                return f"the order puts operation {index} after a later operation of its session."
            last_invoke[op.session] = max(session_invoke, index)

        # 3. Only indeterminate operations are left out, and none is repeated.
        placed = set(order)
        missing = self.completed - placed
        if missing:
            return f"the order leaves out operation {min(missing)}, which happened."
        if len(placed) < len(order):
            return "the order names an operation twice."
        return ""

    def check_anomaly(self, anomaly: Anomaly) -> str:
        if anomaly.rule == "unwritten-value":
            [index] = anomaly.certificate["ops"]
            return self._check_unwritten(index)
        if anomaly.rule == "order-cycle":
            edges = _parse_edges(anomaly.certificate["edges"])
            return self._check_cycle(edges, _parse_edges(anomaly.certificate["circle"]))
        if anomaly.rule == "no-order":
            return "there is an order." if self._has_total_order() else ""
        return f"there is no rule {anomaly.rule!r}."

    def _check_unwritten(self, index: int) -> str:
        value = self.effects[index].sees
        if value is None or value == self.initial or (self.ops[index].key, value) in self.writers:
            return f"the value that operation {index} read may have been written."
        if index not in self._happened:
            return f"operation {index} need not have happened."
        return ""

    @cached_property
    def _happened(self) -> set[int]:
        """The operations that completed, and those that alone can have written what such an operation saw."""

        def list_source(index: int) -> list[int]:
            writer = self._find_only_writer(index)
            return [] if writer is None else [writer]

        return set(reachable(self.completed, list_source))

    def _find_only_writer(self, index: int) -> int | None:
        value = self.effects[index].sees
        writers = self.writers.get((self.ops[index].key, value), [])
        if value == self.initial or len(writers) != 1:
            return None
        return writers[0]

    def _is_write(self, index: int) -> bool:
        return self.effects[index].writes is not None

    # ── a cycle ──────────────────────────────────────────────────────────────────────────────────────────────────────

    def _check_cycle(self, edges: Sequence[_ClaimedPrecedence], cycle: Sequence[_ClaimedPrecedence]) -> str:
        """Check a cycle, after the `edges` that it builds on."""
        proven: set[tuple[int, int]] = set()
        for edge in [*edges, *cycle]:
            pair = (edge.before, edge.after)
            if pair not in proven and not self._holds(edge, proven):
                return f"operation {edge.before} need not precede operation {edge.after}."
            proven.add(pair)
        if not cycle or any(edge.after != following.before for edge, following in pairwise([*cycle, cycle[0]])):
            return "the edges do not form a cycle."
        for edge in cycle:
            if edge.before not in self._happened:
                return f"operation {edge.before} need not have happened."
        return ""

    def _holds(self, edge: _ClaimedPrecedence, proven: set[tuple[int, int]]) -> bool:
        """Whether an edge follows from the history and the proven edges."""
        if edge.before == edge.after:
            return False
        match edge.rule:
            case "session":
                return self._is_session_edge(edge.before, edge.after)
            case "read-from":
                return self._is_read_from_edge(edge.before, edge.after)
            case "initial":
                return self._is_initial_edge(edge.before, edge.after)
            case "overwrites":
                return self._is_overwrites_edge(edge) and self._is_path(edge.path, proven)
            case "overwritten":
                return self._is_overwritten_edge(edge) and self._is_path(edge.path, proven)
        return False

    def _is_session_edge(self, before: int, after: int) -> bool:
        first = self.ops[before]
        second = self.ops[after]
        return bool(first.session == second.session and first.response < second.invoke)

    def _is_read_from_edge(self, before: int, after: int) -> bool:
        return self._find_only_writer(after) == before

    def _is_initial_edge(self, before: int, after: int) -> bool:
        saw_initial = self.effects[before].sees == self.initial
        is_initial_rewritten = (self.ops[before].key, self.initial) in self.writers
        return saw_initial and not is_initial_rewritten and self._have_same_key(before, after) and self._is_write(after)

    def _is_overwrites_edge(self, edge: _ClaimedPrecedence) -> bool:
        if self._find_only_writer(edge.read) != edge.after or edge.before == edge.read:
            return False
        is_write_of_key = self._is_write(edge.before) and self._have_same_key(edge.before, edge.after)
        return is_write_of_key and edge.path[0] == edge.before and edge.path[-1] == edge.read

    def _is_overwritten_edge(self, edge: _ClaimedPrecedence) -> bool:
        source = self._find_only_writer(edge.before)
        if edge.read != edge.before or source in (None, edge.after):
            return False
        is_write_of_key = self._is_write(edge.after) and self._have_same_key(edge.before, edge.after)
        return is_write_of_key and edge.path[0] == source and edge.path[-1] == edge.after

    def _is_path(self, path: Sequence[int], proven: set[tuple[int, int]]) -> bool:
        direct_rules = (self._is_session_edge, self._is_read_from_edge, self._is_initial_edge)
        for before, after in pairwise(path):
            if (before, after) not in proven and not any(is_edge(before, after) for is_edge in direct_rules):
                return False
        return True

    def _have_same_key(self, first: int, second: int) -> bool:
        return self.ops[first].key == self.ops[second].key

    # ── no order ─────────────────────────────────────────────────────────────────────────────────────────────────────

    def _has_total_order(self) -> bool:
        """Try every order that the sessions allow. A configuration is (operations done, pairs of key and value)."""
        predecessors = {}
        for index in self.ops:
            predecessors[index] = {other for other in self.ops if self._is_session_edge(other, index)}

        def successors(configuration: Any) -> Iterator[Any]:
            done, pairs = configuration
            values = dict(pairs)
            for index in self.ops.keys() - done:
                if not predecessors[index] <= done:
                    continue
                key = self.ops[index].key
                after = take_effect(values.get(key, self.initial), self.effects[index])
                if after is not IMPOSSIBLE:
                    new_values = values | {key: after}
                    yield done | {index}, frozenset(new_values.items())

        start = (frozenset[int](), frozenset[Any]())
        return any(self.completed <= done for done, _ in reachable([start], successors, CONFIGURATIONS_MAX))
