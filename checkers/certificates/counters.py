"""Verifies anomalies of linearizable counters, for `objects`.

Definition (linearizability: Herlihy and Wing, 1990). In some order that respects real time, a read returns the initial
value plus all additions before it. An `increment` adds and returns the new count; an `add` returns nothing.

Each rule is a consequence of this that the history violates:

    counter-few     two reads differ by less than the additions that certainly lie between them
    counter-excess  two reads differ by more than the additions that may lie between them
    counter-range, counter-bounds
                    a count is outside the range of possible sums
    counter-step    all additions have one amount, and a count is not an integer multiple of them
    counter-same    two increments by one returned the same count
    counter-order   a counter that is only incremented by one decreased
    counter-many    a count is higher than the increments before it can explain
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import Any

from splitbrain.checkers.certificates.events import Operation, select, timeline


def find_out_of_bounds(adds: Iterable[Operation], reads: Iterable[Operation], initial: Any) -> int | None:
    """The invocation of the first read that returned an impossible count, or None.

    The lower bound includes the increases that completed before the read began, and the decreases that began before
    it completed. The upper bound is the reverse.

    Args:
        adds: Additions that may have happened; amounts may be negative.
        reads: Operations that returned a count.
        initial: The count before the first operation.
    """
    counts = {op.invoke: initial if op.result is None else op.result for op in reads}
    # Sums over the additions so far. Decreases are negative.
    begun_gains = 0
    begun_losses = 0
    ended_gains = 0
    ended_losses = 0
    certain_at_invoke: dict[int, tuple[Any, Any]] = {}
    for index, op in timeline({*adds, *reads}):
        amount = 0 if op.f == "read" else op.argument
        gain = max(0, amount)
        loss = min(0, amount)
        if index == op.invoke:
            # The count that an increment returns includes its own amount.
            certain_at_invoke[op.invoke] = (ended_gains + gain, ended_losses + loss)
            begun_gains += gain
            begun_losses += loss
            continue
        ended_gains += gain
        ended_losses += loss
        if op.invoke in counts:
            certain_gains, certain_losses = certain_at_invoke[op.invoke]
            least = certain_gains + begun_losses
            greatest = certain_losses + begun_gains
            if not least <= counts[op.invoke] - initial <= greatest:
                return int(op.invoke)
    return None


@dataclass
class CounterClaim:
    """An anomaly, with all operations on its counter by invocation. `listed` are those that its certificate names."""

    certificate: Mapping[str, Any]
    ops: Mapping[int, Operation]
    listed: Sequence[Operation]
    decisive_op: Operation
    initial: Any

    def shows(self, rule: str) -> bool:
        """Whether the events show an anomaly with this rule.

        Raises:
            ValueError: The certificate takes a count from an operation that returned none.
        """
        if rule in ("counter-few", "counter-excess"):
            return self._has_wrong_difference(rule)
        if rule in ("counter-range", "counter-bounds"):
            self._count_of(self.decisive_op)  # raises if it returned none
            return find_out_of_bounds(self._adds, [self.decisive_op], self.initial) is not None
        if rule == "counter-step":
            return self._is_between_steps()
        if rule == "counter-same":
            return self._is_returned_twice()
        if rule == "counter-order":
            return self._has_decreased()
        if rule == "counter-many":
            return self._lacks_increments()
        return False

    @cached_property
    def _adds(self) -> list[Operation]:
        """The operations that changed the count, or may have."""
        return [op for op in select(self.ops.values(), "add", "increment") if op.argument != 0]

    @cached_property
    def _amounts(self) -> set[Any]:
        return {op.argument for op in self._adds} or {1}

    def _count_of(self, op: Operation) -> Any:
        if op.kind != "ok" or op.f == "add":
            raise ValueError(f"operation {op.invoke} returned no number")
        return self.initial if op.result is None else op.result

    def _has_wrong_difference(self, rule: str) -> bool:
        later = self.ops[self.certificate["to"]]
        if self.certificate["from"] >= 0:
            earlier = self.ops[self.certificate["from"]]
            difference = self._count_of(later) - self._count_of(earlier)
            earlier_invoke = earlier.invoke
            earlier_response = earlier.response
        else:  # the initial value, as if it had been read before the first event
            difference = self._count_of(later) - self.initial
            earlier_invoke = -1
            earlier_response = -1
        adds_shown = difference / min(self._amounts)
        if len(self._amounts) != 1:
            return False
        if rule == "counter-few":
            certain = sum(earlier_response < op.invoke and op.response < later.invoke for op in self._adds)
            return bool(earlier_response < later.invoke and adds_shown < certain)
        possible = sum(earlier_invoke < op.response and op.invoke < later.response for op in self._adds)
        return bool(adds_shown > possible)

    def _is_between_steps(self) -> bool:
        if len(self._amounts) != 1:
            return False
        [amount] = self._amounts
        return bool((self._count_of(self.decisive_op) - self.initial) % amount != 0)

    def _is_returned_twice(self) -> bool:
        first, second = self.listed
        if self._amounts != {1} or first is second:
            return False
        are_increments = first.f == "increment" and second.f == "increment"
        return are_increments and bool(self._count_of(first) == self._count_of(second))

    def _has_decreased(self) -> bool:
        earlier, later = self.listed
        if self._amounts != {1} or earlier is later:
            return False
        least = self._count_of(earlier)
        if later.f == "increment":
            least += 1
        return earlier.response < later.invoke and bool(self._count_of(later) < least)

    def _lacks_increments(self) -> bool:
        """Each count up to `value` needs an increment that returned it, or an indeterminate one that had begun."""
        value = self.certificate["value"]
        [read] = self.listed
        completed = select(self.ops.values(), "increment", kinds=["ok"])
        indeterminate = select(self.ops.values(), "increment", kinds=["info"])
        returned = {op.result for op in completed if self.initial < op.result <= value}
        begun = sum(op.invoke < read.response for op in indeterminate)
        if any(op.argument != 1 for op in self._adds):
            return False
        highest_explained = self.initial + len(returned) + begun
        return bool(self._count_of(read) >= value > highest_explained)
