"""Re-checks verdicts on sequential consistency.

A valid verdict has an order of the operations, which is replayed. An invalid one either claims that no order exists,
and the search is repeated; or it has a cycle of edges ("`before` precedes `after`"), each derived from earlier edges:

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
from splitbrain.checkers.certificates.events import NEVER, group, json_of
from splitbrain.checkers.certificates.orders import reachable
from splitbrain.checkers.certificates.registers import register_effects, take_effect
from splitbrain.checkers.datatypes.models import IMPOSSIBLE
from splitbrain.harness.base.deadline import checkpoint
from splitbrain.harness.history import History
from splitbrain.harness.history.verdict import Anomaly, Verdict

TRIES_MAX: Final = 300_000


def verify_sequential(history: History, verdict: Verdict) -> Checks:
    """Check the order, or each anomaly."""
    registers = _Registers(history)
    if verdict.answer == "valid":
        return [lambda: registers.wrong_order(verdict.certificate["order"])]
    return [partial(registers.check_anomaly, anomaly) for anomaly in verdict.anomalies]


class _Registers:
    """All operations on registers, by invocation."""

    def __init__(self, history: History) -> None:
        self.initial = json_of(history.header.initial)
        effects = {op: does for op, does in register_effects(history) if does.refuses is None and not does.impossible}
        self.ops = {op.invoke: op for op in effects}
        self.does = {op.invoke: effect for op, effect in effects.items()}
        self.writers = group(((op.key, effect.writes), op.invoke) for op, effect in effects.items() if effect.writes)
        self.completed = {op.invoke for op in effects if op.response != NEVER}

    def wrong_order(self, order: Sequence[int]) -> str:
        """Describe why an order is not sequentially consistent, or return ""."""
        state: dict[bytes, Any] = {}
        latest: dict[Any, int] = {}
        for index in order:
            checkpoint()
            op = self.ops[index]
            state[op.key] = take_effect(state.get(op.key, self.initial), self.does[index])
            if state[op.key] is IMPOSSIBLE:
                return f"in the order, event {index} reads another value."
            if latest.get(op.session, -1) > op.response:
                return f"the order puts {index} after what its session began later."
            latest[op.session] = max(latest.get(op.session, -1), index)
        if missing := self.completed - {*order}:
            return f"the order leaves out {min(missing)}, which happened."
        return "the order names an operation twice." if len({*order}) < len(order) else ""

    def check_anomaly(self, anomaly: Anomaly) -> str:
        """What is wrong with an anomaly, or ""."""
        if anomaly.rule == "unwritten-value":
            [index] = anomaly.certificate["ops"]
            sees = self.does[index].sees
            if sees in (None, self.initial) or self.writers.get((self.ops[index].key, sees)):
                return f"the value that {index} read may have been written."
            return "" if index in self._happened else f"{index} need not have happened."
        if anomaly.rule == "order-cycle":
            return self._check_cycle(anomaly.certificate["edges"], anomaly.certificate["circle"])
        if anomaly.rule == "no-order":
            return "there is an order." if self._has_order() else ""
        return f"there is no rule {anomaly.rule!r}."

    @cached_property
    def _happened(self) -> set[int]:
        """The operations that completed, and those that alone can have written what such an operation saw."""
        return set(reachable(self.completed, lambda index: {self._only_writer(index)} - {None}))

    # ── a cycle ──────────────────────────────────────────────────────────────────────────────────────────────────────

    def _check_cycle(self, edges: Sequence[Mapping[str, Any]], cycle: Sequence[Mapping[str, Any]]) -> str:
        known: set[tuple[int, int]] = set()
        for edge in [*edges, *cycle]:
            pair = edge["before"], edge["after"]
            if pair not in known and not self._follows(edge, known):
                return f"{edge['before']} need not precede {edge['after']}."
            known.add(pair)
        if not cycle or any(edge["after"] != then["before"] for edge, then in pairwise([*cycle, cycle[0]])):
            return "the edges do not form a cycle."
        indeterminate = [edge["before"] for edge in cycle if edge["before"] not in self._happened]
        return f"{indeterminate[0]} need not have happened." if indeterminate else ""

    def _follows(self, edge: Mapping[str, Any], known: set[tuple[int, int]]) -> bool:
        """Whether an edge follows from others; see the module docstring."""
        before, after, rule = edge["before"], edge["after"], edge["rule"]
        if before == after or rule in _DIRECT_RULES:
            return before != after and self._is_direct(before, after, rule)
        read, path = edge["read"], edge["path"]
        unproven = (pair for pair in pairwise(path) if pair not in known)
        if not all(any(self._is_direct(*pair, name) for name in _DIRECT_RULES) for pair in unproven):
            return False
        writer, same_key = self._only_writer(read), self.ops[before].key == self.ops[after].key
        if rule == "overwrites":
            ends = writer == after and self.does[before].writes is not None and before != read
            return same_key and ends and (path[0], path[-1]) == (before, read)
        ends = rule == "overwritten" and read == before and writer not in (None, after)
        return same_key and ends and self.does[after].writes is not None and (path[0], path[-1]) == (writer, after)

    def _is_direct(self, before: int, after: int, rule: str) -> bool:
        op, other = self.ops[before], self.ops[after]
        if rule == "session":
            return bool(op.session == other.session and op.response < other.invoke)
        if rule == "read-from":
            return self._only_writer(after) == before
        unwritten = self.does[before].sees == self.initial and not self.writers.get((op.key, self.initial))
        return unwritten and op.key == other.key and self.does[after].writes is not None

    def _only_writer(self, index: int) -> int | None:
        sees = self.does[index].sees
        writers = self.writers.get((self.ops[index].key, sees), []) if sees != self.initial else []
        return writers[0] if len(writers) == 1 else None

    # ── no order ─────────────────────────────────────────────────────────────────────────────────────────────────────

    def _has_order(self) -> bool:
        """Try every order that the sessions allow."""
        earlier = {index: {i for i in self.ops if self._is_direct(i, index, "session")} for index in self.ops}

        def successors(configuration: Any) -> Iterator[Any]:
            done, store = configuration[0], dict(configuration[1])
            for index in self.ops.keys() - done:
                key = self.ops[index].key
                after = take_effect(store.get(key, self.initial), self.does[index])
                if earlier[index] <= done and after is not IMPOSSIBLE:
                    yield done | {index}, frozenset({**store, key: after}.items())

        return any(self.completed <= done for done, _ in reachable([(frozenset(), ())], successors, TRIES_MAX))


_DIRECT_RULES: Final = ("session", "read-from", "initial")
"""Rules that need no other edge."""
