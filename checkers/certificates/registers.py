"""Verifies verdicts on linearizability of registers.

Definition (Herlihy and Wing, 1990; see `orders`). The operations on each key have an order that respects real time, in
which a read returns the value written last, and a compare-and-set succeeds exactly if it finds the expected value.

A compare-and-set that failed with a mismatch found another value than it expected; the header's `fail_cas` may say that
it returns this value, or that it is ignored. Other failed operations have no effect.

A valid verdict has such an order for each key, which is replayed. An anomaly lists `ops`, and has one of these rules:

    unwritten-value  an operation that happened saw a value that nothing can have written, or contradicts itself
    double-cas       two compare-and-sets that happened replaced the same value, which was there once at most
    cas-cycle        compare-and-sets that happened, each of which needs another of them first
    chain-order      [first, then]: `first` must precede `then`, yet began after its end
    blocks           [a, b, c, d]: a ended before b began, c before d; a and d belong to one chain, b and c to another
    search           between the events `since` and `until` the listed operations have no linearization

An indeterminate operation happened if only it can have written what another saw. A chain is a write, the
compare-and-sets that go back to it, and the reads of their values. If each of these values is written once, a
linearization cannot interleave two chains (for plain writes: Gibbons and Korach, "Testing shared memories", 1997).
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property, partial
from typing import Any, Final, NamedTuple

import msgspec

from splitbrain.base.deadline import check_deadline, with_deadline_checks
from splitbrain.checkers.certificates import Checks, describe_rule_not_violated, refute
from splitbrain.checkers.certificates.events import NEVER, Operation, by_key, entries, group, json_of, operations
from splitbrain.checkers.certificates.orders import TimedAction, check_linearization, has_linearization, reachable
from splitbrain.checkers.models import IMPOSSIBLE
from splitbrain.history import Header, History
from splitbrain.verdicts.verdict import Anomaly, Verdict

INITIAL_WRITE: Final = -1
"""Stands for the event that wrote the initial value."""


def verify_registers(history: History, verdict: Verdict) -> Checks:
    """Check the order of each key, or each anomaly."""
    registers = {key: _RegisterHistory(ops, history.header) for key, ops in by_key(operations(history)).items()}
    if verdict.answer == "invalid":
        return [partial(_check_anomaly, registers, anomaly) for anomaly in verdict.anomalies]
    orders = entries(verdict.certificate, "order")
    checks = [partial(register.check_order, orders.get(key, ())) for key, register in registers.items()]
    unknown_keys = [refute(f"the history has no key {key.decode()}.") for key in orders.keys() - registers.keys()]
    return [*checks, *unknown_keys]


# ── what an operation does ───────────────────────────────────────────────────────────────────────────────────────────


class RegisterEffect(msgspec.Struct, frozen=True, gc=False):
    """The effect of an operation on a register. Values are JSON text; None means that the field does not apply.

    Attributes:
        sees: The value that the register must hold.
        rejects: A value that the register must not hold.
        writes: The value that it holds afterwards.
        impossible: The response contradicts itself: a compare-and-set failed and returned the expected value.
    """

    sees: bytes | None = None
    rejects: bytes | None = None
    writes: bytes | None = None
    impossible: bool = False


def take_effect(state: bytes, effect: RegisterEffect) -> Any:
    """The state after an effect; IMPOSSIBLE if it cannot have found this one."""
    if effect.impossible or effect.rejects == state:
        return IMPOSSIBLE
    if effect.sees is not None and effect.sees != state:
        return IMPOSSIBLE
    if effect.writes is None:
        return state
    return effect.writes


def effect_of(op: Operation, header: Header) -> RegisterEffect | None:
    """The effect of an operation on a register; None if it neither changes nor reveals the state."""
    f = op.f
    if f == "read":
        return RegisterEffect(sees=json_of(op.result)) if op.kind == "ok" else None
    if op.kind == "fail":
        return _effect_of_failed_cas(op, header) if f == "cas" else None
    if f == "write":
        return RegisterEffect(writes=json_of(op.argument))
    if f == "cas":
        return RegisterEffect(sees=json_of(op.argument[0]), writes=json_of(op.argument[1]))
    return None


def _effect_of_failed_cas(op: Operation, header: Header) -> RegisterEffect | None:
    """A compare-and-set reveals something only if it failed because it found another value."""
    if header.fail_cas == "drop":
        return None
    is_mismatch_implied = not op.error and not header.splitbrain  # other tools record no error for a mismatch
    is_mismatch_named = op.error == "mismatch" if header.splitbrain else op.error.startswith("mismatch")
    if not is_mismatch_implied and not is_mismatch_named:
        return None
    expected = json_of(op.argument[0])
    if header.fail_cas == "returned" and isinstance(op.result, list | tuple) and len(op.result) == 3:
        actual = json_of(op.result[2])  # the response is [expected, new, actual]
        return RegisterEffect(sees=actual, impossible=actual == expected)
    return RegisterEffect(rejects=expected)


def register_effects(history: History) -> Iterator[tuple[Operation, RegisterEffect]]:
    """Yield each read, write and compare-and-set that has an effect."""
    for op in with_deadline_checks(operations(history)):
        if op.f in ("read", "write", "cas"):
            effect = effect_of(op, history.header)
            if effect is not None:
                yield op, effect


class _ChainPosition(NamedTuple):
    """The position of an operation in its chain. Within one chain, a linearization has the smaller position first.

    Attributes:
        chain: The invocation of the write that starts the chain, or INITIAL_WRITE.
        depth: How many compare-and-sets lead from that write to the operation's value.
        is_read: Whether it only read the value, and so follows the operation that wrote it.
    """

    chain: int
    depth: int
    is_read: bool


@dataclass
class _RegisterHistory:
    """The operations on one key."""

    recorded: Sequence[Operation]
    header: Header

    @cached_property
    def initial(self) -> bytes:
        return json_of(self.header.initial)

    @cached_property
    def ops(self) -> Mapping[int, TimedAction]:
        """All operations that happened or may have, by invocation."""
        ops = {}
        for op in with_deadline_checks(self.recorded):
            effect = effect_of(op, self.header)
            if effect is not None:
                ops[op.invoke] = TimedAction(invoke=op.invoke, response=op.response, action=effect)
        return ops

    @cached_property
    def writes(self) -> list[TimedAction]:
        """The operations that wrote or may have, in order of invocation."""
        return [op for op in self.ops.values() if op.action.writes is not None]

    @cached_property
    def writers(self) -> Mapping[bytes | None, list[TimedAction]]:
        """Map each value to the operations that may have written it."""
        return group((op.action.writes, op) for op in self.writes)

    @cached_property
    def happened(self) -> set[int]:
        """The operations that completed, and those that alone can have written what such an operation saw."""
        completed = (op.invoke for op in self.ops.values() if op.response != NEVER)
        return set(reachable(completed, self.find_only_writer))

    def find_only_writer(self, index: int) -> list[int]:
        """Return a list with the write that an operation must have seen; [] if there is no single candidate."""
        value = self.ops[index].action.sees
        writers = self.writers.get(value, ())
        if len(writers) == 1 and value != self.initial:
            return [writers[0].invoke]
        return []

    def check_order(self, order: Sequence[int]) -> str:
        return check_linearization(order, self.ops, self.initial, take_effect)

    def find_values_before(self, index: int) -> set[bytes]:
        """Every value that the register can have just before an event.

        A write is overwritten by a write of another value that began after its end, and ended before the event.
        """
        last_invoke = {}  # value → the invocation of its last write that has ended
        for write in self.writes:
            if write.response < index:
                last_invoke[write.action.writes] = write.invoke
        # The two latest are enough: whatever the value, one of them is the latest write of another.
        overwriters = sorted(last_invoke.items(), key=lambda item: item[1])[-2:]

        candidates = [(self.initial, INITIAL_WRITE)]
        candidates += [(write.action.writes, write.response) for write in self.writes if write.invoke < index]
        values = set()
        for value, response in candidates:
            is_overwritten = any(other != value and response < invoke for other, invoke in overwriters)
            if not is_overwritten:
                values.add(value)
        return values

    def locate(self, op: TimedAction | None) -> _ChainPosition | None:
        """Follow an operation's value back through compare-and-sets; `op` is None for the initial write.

        Returns None if a value on the way was written twice or never.
        """
        if op is None:
            return _ChainPosition(chain=INITIAL_WRITE, depth=0, is_read=False)
        is_read = op.action.writes is None
        value = op.action.sees if is_read else op.action.writes
        for depth in range(len(self.ops) + 1):
            check_deadline()
            writers = self.writers.get(value, ())
            if value == self.initial and not writers:
                return _ChainPosition(chain=INITIAL_WRITE, depth=depth, is_read=is_read)
            if value == self.initial or len(writers) != 1:
                return None
            writer = writers[0]
            if writer.action.sees is None:
                return _ChainPosition(chain=writer.invoke, depth=depth, is_read=is_read)
            value = writer.action.sees
        return None  # the compare-and-sets form a cycle


# ── anomalies ────────────────────────────────────────────────────────────────────────────────────────────────────────


def _check_anomaly(registers: Mapping[bytes, _RegisterHistory], anomaly: Anomaly) -> str:
    register = registers.get(json_of(anomaly.key))
    if register is None:
        return "there is no such key."
    indices = anomaly.certificate.get("ops", ())  # None stands for the initial write
    listed = {index for index in indices if index is not None}
    if not listed or not listed <= register.ops.keys():
        return "it names an operation that cannot have happened on this key."

    shown = set(anomaly.ops)
    is_excerpt_of_search = anomaly.rule == "search" and shown <= listed
    if not (listed <= shown or is_excerpt_of_search) or anomaly.decisive_op not in shown:
        return "it shows other operations than its certificate lists."
    if not listed <= register.happened:
        return "an operation that it names need not have happened."

    if anomaly.rule == "search":
        return _check_search(register, listed, anomaly.certificate["since"], anomaly.certificate["until"])
    ops = [None if index is None else register.ops[index] for index in indices]
    if anomaly.rule in _RULES and _RULES[anomaly.rule](register, *ops):
        return ""
    return describe_rule_not_violated(anomaly.decisive_op, anomaly.rule)


def _check_search(register: _RegisterHistory, listed: set[int], since: int, until: int) -> str:
    """Search again, from every possible value, allowing every write that may fall into the window."""
    required = [register.ops[index] for index in listed]
    if any(op.invoke < since or op.response > until for op in required):
        return "an operation that it lists does not lie in the window."
    optional = [write for write in register.writes if write.response >= since and write.invoke not in listed]
    if has_linearization([*required, *optional], register.find_values_before(since), take_effect, listed, until):
        return "the operations have an order."
    return ""


def _is_cas(op: TimedAction | None) -> bool:
    """Whether an operation is a compare-and-set that did not fail."""
    return op is not None and op.action.sees is not None and op.action.writes is not None


def _is_unwritten(register: _RegisterHistory, op: TimedAction) -> bool:
    """Whether the operation, or a compare-and-set that it depends on, saw a value that nothing wrote."""
    for index in reachable([op.invoke], register.find_only_writer):
        value = register.ops[index].action.sees
        if value is not None and value != register.initial and value not in register.writers:
            return True
    return bool(op.action.impossible)


def _is_double_cas(register: _RegisterHistory, first: TimedAction, second: TimedAction) -> bool:
    if first is second or not _is_cas(first) or not _is_cas(second):
        return False
    value = first.action.sees
    if second.action.sees != value:
        return False
    times_written = len(register.writers.get(value, ()))
    if value == register.initial:
        times_written += 1
    return times_written <= 1


def _is_cas_cycle(register: _RegisterHistory, *ops: TimedAction) -> bool:
    """Whether none of the compare-and-sets can be first, because only they write the values that they expect."""
    for op in ops:
        if not _is_cas(op) or op.action.sees == register.initial:
            return False
        if any(writer not in ops for writer in register.writers.get(op.action.sees, ())):
            return False
    return True


def _violates_chain_order(register: _RegisterHistory, first: TimedAction | None, then: TimedAction | None) -> bool:
    if first is None or then is None:
        return False
    earlier = register.locate(first)
    later = register.locate(then)
    if earlier is None or later is None:
        return False
    must_precede = earlier.chain == later.chain and earlier < later
    return must_precede and then.response < first.invoke


def _chains_interleave(
    register: _RegisterHistory,
    a: TimedAction | None,
    b: TimedAction | None,
    c: TimedAction | None,
    d: TimedAction | None,
) -> bool:
    """Whether each of two chains has an operation that precedes one of the other. `a` may be the initial write."""
    if b is None or c is None or d is None:
        return False
    chains = []
    for op in (a, b, c, d):
        position = register.locate(op)
        if position is None:
            return False
        chains.append(position.chain)
    chain_a, chain_b, chain_c, chain_d = chains
    if chain_a != chain_d or chain_b != chain_c or chain_a == chain_b:
        return False
    a_precedes_b = a is None or a.response < b.invoke
    return a_precedes_b and c.response < d.invoke


_RULES: Final[Mapping[str, Callable[..., bool]]] = {
    "unwritten-value": _is_unwritten,
    "double-cas": _is_double_cas,
    "cas-cycle": _is_cas_cycle,
    "chain-order": _violates_chain_order,
    "blocks": _chains_interleave,
}
