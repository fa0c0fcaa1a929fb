"""Re-checks verdicts on sequential consistency.

Definition (Lamport, "How to make a multiprocessor computer that correctly executes multiprocess programs", 1979). The
operations on all keys have one order, in which those of each session keep their order, and each read returns the value
that was last written to its key. Real time between sessions does not count.

A valid verdict has such an order, which is replayed. An anomaly has one of these rules:

    unwritten-value  an operation that happened saw a value that nothing wrote
    no-order         no order exists; the search is repeated
    order-cycle      a cycle of edges

An edge says that `before` precedes `after` in every such order. It follows from the history and from earlier edges:

    session       both are in one session, and `before` completed before `after` began
    read-from     only `before` can have written what `after` read
    initial       `before` read the initial value, which was never written, and `after` writes the key
    overwrites    `read` returned the write `after`, and `before`, a write of the same key, precedes `read` by `path`
    overwritten   `before` returned a write that precedes `after`, a write of the same key, by `path`
"""

from collections.abc import Iterator, Mapping, Sequence
from functools import cached_property, partial
from itertools import pairwise
from typing import Any, Final

from splitbrain.checkers.certificates import Checks
from splitbrain.checkers.certificates.events import NEVER, Operation, json_of
from splitbrain.checkers.certificates.orders import reachable
from splitbrain.checkers.certificates.registers import RegisterEffect, register_effects, take_effect
from splitbrain.checkers.datatypes.models import IMPOSSIBLE
from splitbrain.harness.base.deadline import checkpoint
from splitbrain.harness.history import History
from splitbrain.harness.history.verdict import Anomaly, Verdict

CONFIGURATIONS_MAX: Final = 300_000
_DIRECT_RULES: Final = ("session", "read-from", "initial")
"""Rules that need no other edge."""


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
            if effect.refuses is not None or effect.impossible:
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
            checkpoint()
            op = self.ops[index]
            after = take_effect(values.get(op.key, self.initial), self.effects[index])
            if after is IMPOSSIBLE:
                return f"in the order, event {index} reads another value."
            values[op.key] = after
            session_invoke = last_invoke.get(op.session, -1)
            if session_invoke > op.response:
                return f"the order puts {index} after what its session began later."
            last_invoke[op.session] = max(session_invoke, index)
        placed = set(order)
        missing = self.completed - placed
        if missing:
            return f"the order leaves out {min(missing)}, which happened."
        if len(placed) < len(order):
            return "the order names an operation twice."
        return ""

    def check_anomaly(self, anomaly: Anomaly) -> str:
        if anomaly.rule == "unwritten-value":
            [index] = anomaly.certificate["ops"]
            return self._check_unwritten(index)
        if anomaly.rule == "order-cycle":
            return self._check_cycle(anomaly.certificate["edges"], anomaly.certificate["circle"])
        if anomaly.rule == "no-order":
            return "there is an order." if self._has_order() else ""
        return f"there is no rule {anomaly.rule!r}."

    def _check_unwritten(self, index: int) -> str:
        value = self.effects[index].sees
        if value is None or value == self.initial or (self.ops[index].key, value) in self.writers:
            return f"the value that {index} read may have been written."
        if index not in self._happened:
            return f"{index} need not have happened."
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

    def _check_cycle(self, edges: Sequence[Mapping[str, Any]], cycle: Sequence[Mapping[str, Any]]) -> str:
        """Check a cycle, after the `edges` that it builds on."""
        proven: set[tuple[int, int]] = set()
        for edge in [*edges, *cycle]:
            pair = (edge["before"], edge["after"])
            if pair not in proven and not self._follows(edge, proven):
                return f"{edge['before']} need not precede {edge['after']}."
            proven.add(pair)
        if not cycle or any(edge["after"] != following["before"] for edge, following in pairwise([*cycle, cycle[0]])):
            return "the edges do not form a cycle."
        for edge in cycle:
            if edge["before"] not in self._happened:
                return f"{edge['before']} need not have happened."
        return ""

    def _follows(self, edge: Mapping[str, Any], proven: set[tuple[int, int]]) -> bool:
        """Whether an edge follows from the history and the proven edges; see the module docstring."""
        before = edge["before"]
        after = edge["after"]
        rule = edge["rule"]
        if before == after:
            return False
        if rule in _DIRECT_RULES:
            return self._is_direct(before, after, rule)

        read = edge["read"]
        path = edge["path"]
        for start, end in pairwise(path):
            if (start, end) not in proven and not any(self._is_direct(start, end, name) for name in _DIRECT_RULES):
                return False
        source = self._find_only_writer(read)
        if self.ops[before].key != self.ops[after].key:
            return False
        if rule == "overwrites":
            if source != after or before == read or not self._is_write(before):
                return False
            return bool(path[0] == before and path[-1] == read)
        if rule == "overwritten":
            if read != before or source in (None, after) or not self._is_write(after):
                return False
            return bool(path[0] == source and path[-1] == after)
        return False

    def _is_direct(self, before: int, after: int, rule: str) -> bool:
        first = self.ops[before]
        second = self.ops[after]
        if rule == "session":
            return bool(first.session == second.session and first.response < second.invoke)
        if rule == "read-from":
            return self._find_only_writer(after) == before
        saw_initial = self.effects[before].sees == self.initial
        is_initial_rewritten = (first.key, self.initial) in self.writers
        return saw_initial and not is_initial_rewritten and first.key == second.key and self._is_write(after)

    # ── no order ─────────────────────────────────────────────────────────────────────────────────────────────────────

    def _has_order(self) -> bool:
        """Try every order that the sessions allow. A configuration is (operations done, pairs of key and value)."""
        predecessors = {}
        for index in self.ops:
            predecessors[index] = {other for other in self.ops if self._is_direct(other, index, "session")}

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
