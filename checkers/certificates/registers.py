"""Re-checks verdicts on linearizability of registers and mutexes.

A verdict "valid" has an order of the operations of each key, which is replayed. An anomaly has one of these rules:

    unwritten-value  an operation that happened saw a value that nothing can have written
    double-cas       two compare-and-sets that happened replaced the same value, which was there once at most
    cas-cycle        compare-and-sets that happened, each of which needs another of them first
    chain-order      [first, then]: `first` must precede `then`, yet began after its end
    blocks           [a, b, c, d]: a ended before b began, c before d; a and d belong to one written value, b and c to
                     another, and each of these values was written once
    search           between the events `since` and `until` the listed operations have no order, whatever else happened

An indeterminate operation happened if only it can have written what another saw. An operation belongs to the write that
its value goes back to by compare-and-sets.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property, partial
from typing import Any, Final

import msgspec

from splitbrain.checkers.certificates import Checks
from splitbrain.checkers.certificates.events import NEVER, Operation, by_key, entries, group, json_of, operations
from splitbrain.checkers.certificates.orders import Step, has_order, reachable, wrong_order
from splitbrain.checkers.datatypes.models import IMPOSSIBLE
from splitbrain.harness.base.deadline import checkpoint, with_checkpoints
from splitbrain.harness.history import Header, History
from splitbrain.harness.history.verdict import Anomaly, Verdict


class Effect(msgspec.Struct, frozen=True, gc=False):
    """What an operation does to a register, as JSON.

    Attributes:
        sees: The value that the register must hold.
        refuses: A value that the register must not hold.
        writes: The value that it holds afterwards.
        impossible: The answer contradicts itself: a compare-and-set failed and returned the expected value.
    """

    sees: bytes | None = None
    refuses: bytes | None = None
    writes: bytes | None = None
    impossible: bool = False


def take_effect(state: bytes, effect: Effect) -> Any:
    """The state after an effect; IMPOSSIBLE if it cannot have found this one."""
    if effect.impossible or effect.refuses == state or effect.sees not in (None, state):
        return IMPOSSIBLE
    return state if effect.writes is None else effect.writes


def effect_of(operation: Operation, header: Header) -> Effect | None:
    """The effect of an operation on a register or a mutex; None if it neither changes nor reveals the state."""
    f, argument, result = operation.f, operation.argument, operation.result
    if f == "read":
        return Effect(sees=json_of(result)) if operation.kind == "ok" else None
    if f == "cas" and operation.kind == "fail":
        is_implied = not operation.error and not header.splitbrain  # other tools record no error for a mismatch
        if header.fail_cas == "drop" or not (is_implied or operation.error.startswith("mismatch")):
            return None
        old = json_of(argument[0])
        if header.fail_cas == "returned" and isinstance(result, list | tuple) and len(result) == 3:
            return Effect(sees=json_of(result[2]), impossible=json_of(result[2]) == old)
        return Effect(refuses=old)
    if operation.kind == "fail":
        return None
    if f == "write":
        return Effect(writes=json_of(argument))
    if f == "cas":
        return Effect(json_of(argument[0]), writes=json_of(argument[1]))
    return {"acquire": Effect(b"free", writes=b"held"), "release": Effect(b"held", writes=b"free")}.get(f)


def register_effects(history: History) -> Iterator[tuple[Operation, Effect]]:
    """Yield each read, write and compare-and-set that has an effect."""
    for op in with_checkpoints(operations(history)):
        if op.f in ("read", "write", "cas") and (effect := effect_of(op, history.header)) is not None:
            yield op, effect


def verify_registers(history: History, verdict: Verdict) -> Checks:
    """Check the order of each key, or each anomaly."""
    keys = {key: Register(ops, history.header) for key, ops in by_key(operations(history)).items()}
    if verdict.answer == "invalid":
        return [partial(_check_anomaly, keys.get(json_of(anomaly.key)), anomaly) for anomaly in verdict.anomalies]
    orders = entries(verdict.certificate, "order")
    unknown = [partial(str, f"the history has no key {key.decode()}.") for key in orders.keys() - keys.keys()]
    return [partial(register.wrong_order, orders.get(key, ())) for key, register in keys.items()] + unknown


def _check_anomaly(register: Register | None, anomaly: Anomaly) -> str:
    return "there is no such key." if register is None else register.check_anomaly(anomaly)


@dataclass
class Register:
    """The operations on one key."""

    ops: Sequence[Operation]
    header: Header

    @cached_property
    def initial(self) -> bytes:
        """The state before the first operation."""
        return b"free" if self.ops[0].f in ("acquire", "release") else json_of(self.header.initial)

    @cached_property
    def steps(self) -> Mapping[int, Step]:
        """Everything that happened or may have, by invocation."""
        steps = {}
        for op in with_checkpoints(self.ops):
            effect = effect_of(op, self.header)
            if effect is not None:
                steps[op.invoke] = Step(op.invoke, op.response, effect)
        return steps

    @cached_property
    def writers(self) -> Mapping[bytes | None, list[Any]]:
        """Value → the steps that wrote it or may have."""
        return group((step.does.writes, step) for step in self.steps.values() if step.does.writes is not None)

    @cached_property
    def happened(self) -> set[int]:
        """The operations that completed, and those that alone can have written what such an operation saw."""
        return set(reachable((index for index, step in self.steps.items() if step.response != NEVER), self.only_writer))

    def only_writer(self, index: int) -> list[int]:
        """[the write that an operation must have seen], or [] if there is no single candidate."""
        value = self.steps[index].does.sees
        writers = self.writers.get(value, ())
        return [writers[0].invoke] if len(writers) == 1 and value != self.initial else []

    def wrong_order(self, order: Sequence[int]) -> str:
        """What is wrong with an order of the operations, or ""."""
        return wrong_order(order, self.steps, self.initial, take_effect)

    def check_anomaly(self, anomaly: Anomaly) -> str:
        """What is wrong with an anomaly, or ""."""
        indices = anomaly.certificate.get("ops", ())
        proof, shown = {index for index in indices if index is not None}, set(anomaly.ops)
        if not proof or not proof <= self.steps.keys():
            return "an event that it names is not an operation on this key that may have happened."
        if not (proof <= shown or (shown <= proof and anomaly.rule == "search")) or anomaly.culprit not in shown:
            return "the operations that it shows are not those of its certificate."
        if not proof <= self.happened:
            return "an operation that it names need not have happened."
        if anomaly.rule == "search":
            return self._check_search(proof, anomaly.certificate["since"], anomaly.certificate["until"])
        named = [None if index is None else self.steps[index] for index in indices]
        rule = _RULES.get(anomaly.rule)
        return "" if rule is not None and rule(self, *named) else "the events do not show it."

    def _check_search(self, proof: set[int], since: int, until: int) -> str:
        if any(index < since or self.steps[index].response > until for index in proof):
            return "an operation that it lists does not lie in the window."
        writes = [step for step in self.steps.values() if step.does.writes is not None]
        window = [step for step in writes if step.response >= since and step.invoke not in proof]
        listed = [self.steps[index] for index in proof]
        linearizable = has_order([*listed, *window], self._states_before(writes, since), take_effect, proof, until)
        return "the operations have an order." if linearizable else ""

    def _states_before(self, writes: Sequence[Any], moment: int) -> set[bytes]:
        """Every value that the register can have just before an event.

        A value is gone if another was written, by an operation that began after all writes of it had ended.
        """
        # `writes` are in order of invocation, so the last write of each value wins.
        last_begun = {step.does.writes: step.invoke for step in writes if step.response < moment}
        newest = sorted(last_begun.items(), key=lambda item: -item[1])[:2]  # at least one is of another value
        ends = [(self.initial, -1), *((step.does.writes, step.response) for step in writes if step.invoke < moment)]
        return {value for value, end in ends if all(end >= begun for other, begun in newest if other != value)}

    def origin(self, step: Any) -> tuple[int, int, int] | None:
        """An operation's position: (the write that starts its chain, compare-and-sets since, 1 if it only read).

        -1 stands for the write of the initial value. None if a value on the way back was written twice or never.
        """
        if step is None:
            return -1, 0, 0
        value, only_saw = (step.does.sees, 1) if step.does.writes is None else (step.does.writes, 0)
        for changes in range(len(self.steps) + 1):
            checkpoint()
            writers = self.writers.get(value, ())
            if value == self.initial and not writers:
                return -1, changes, only_saw
            if value == self.initial or len(writers) != 1:
                return None
            if writers[0].does.sees is None:
                return writers[0].invoke, changes, only_saw
            value = writers[0].does.sees
        return None


def _is_cas(step: Any) -> bool:
    """Whether a step is a compare-and-set that took effect."""
    return step is not None and None not in (step.does.sees, step.does.writes)


def _is_unwritten(register: Register, step: Any) -> bool:
    seen = {register.steps[index].does.sees for index in reachable([step.invoke], register.only_writer)}
    return bool(step.does.impossible or seen - {None, register.initial} - register.writers.keys())


def _is_double_cas(register: Register, first: Any, second: Any) -> bool:
    if first is second or not (_is_cas(first) and _is_cas(second) and first.does.sees == second.does.sees):
        return False
    times = len(register.writers.get(first.does.sees, ())) + int(first.does.sees == register.initial)
    return times <= 1


def _is_cas_cycle(register: Register, *steps: Any) -> bool:
    if not all(_is_cas(step) and step.does.sees != register.initial for step in steps):
        return False
    return all(writer in steps for step in steps for writer in register.writers.get(step.does.sees, ()))


def _breaks_chain_order(register: Register, first: Any, then: Any) -> bool:
    earlier, later = register.origin(first), register.origin(then)
    if first is None or then is None or earlier is None or later is None:
        return False
    return earlier[0] == later[0] and earlier[1:] < later[1:] and then.response < first.invoke


def _blocks_overlap(register: Register, a: Any, b: Any, c: Any, d: Any) -> bool:
    origins = [register.origin(step) for step in (a, b, c, d)]
    if None in origins or None in (b, c, d):
        return False
    first, second, third, fourth = (origin[0] for origin in origins if origin is not None)
    return first == fourth != second == third and (a is None or a.response < b.invoke) and c.response < d.invoke


_RULES: Final[Mapping[str, Any]] = {
    "unwritten-value": _is_unwritten,
    "double-cas": _is_double_cas,
    "cas-cycle": _is_cas_cycle,
    "chain-order": _breaks_chain_order,
    "blocks": _blocks_overlap,
}
