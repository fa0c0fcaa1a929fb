"""Decides, event by event during a run, whether counters that grow by one are linearizable.

These are the two algorithms of `counter`, changed so that they forget what they no longer need.

If increments return nothing, the checker tracks the lowest count that is possible. If a read shows more, some open
increments must have been counted early, and the read issues a *credit* for each. An increment that ends uses up the
oldest credit that was issued while it was open, and raises the count only if there is none. A read is wrong if it shows
less than the count at its start, or if too few open increments remain to cover the credits.

If increments return the new number, each number belongs to one increment. An operation is wrong if it shows less than
one that had ended before it began, and so are two increments with the same number. A number that no increment returned
must belong to one that is open or indeterminate, and that had begun when the number was first needed.

Both are exact. They match needs with increments by earliest deadline first, which an exchange argument proves optimal.

Limits: amounts other than one make a counter undecided. Indeterminate increments are remembered forever.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Sequence
from typing import Any, Final

from splitbrain.checkers.core.json_values import Token, to_token
from splitbrain.checkers.core.protocol import CheckerInfo
from splitbrain.checkers.core.wording import add_retry_caveat, format_key
from splitbrain.harness.history.header import Header
from splitbrain.harness.history.op import NEMESIS, Op
from splitbrain.harness.verdicts.verdict import Anomaly, Verdict

ANOMALIES_MAX: Final = 100
INCREMENTS: Final = ("increment", "add")
TOO_HIGH: Final = "got a number that is higher than all increments can have made it"
_SPARE_NUMBERS: Final = 64
"""How many returned numbers may pile up before old ones are dropped, so that the cleanup is rare."""

_Snapshot = tuple[int, int]
"""A counter at the start of an operation: (its lowest possible count, the highest rank returned so far)."""


class StreamingCounter:
    """Judges all counters of a history, event by event."""

    info = CheckerInfo("counter")

    def __init__(self, header: Header) -> None:
        self.initial = header.initial or 0
        self.anomalies: list[Anomaly] = []
        self._counters: dict[Token, _StreamedCounter] = {}
        self._running: dict[int | str, tuple[Op, _Snapshot]] = {}  # by process

    def event(self, op: Op) -> Sequence[Anomaly]:
        if op.process == NEMESIS:
            return ()
        if op.type == "invoke":
            token = to_token(op.key)
            if token not in self._counters:
                self._counters[token] = _StreamedCounter(op.key, self.initial)
            snapshot = self._counters[token].begin(op)
            self._running[op.process] = (op, snapshot)
            return ()

        if op.process not in self._running:
            return ()
        invocation, snapshot = self._running.pop(op.process)
        counter = self._counters[to_token(invocation.key)]
        if counter.broken or counter.why_undecided:
            return ()
        problem = counter.end(invocation, op, snapshot)
        if not problem:
            return ()
        counter.broken = True
        anomaly = _describe_problem(invocation, problem)
        if len(self.anomalies) < ANOMALIES_MAX:
            self.anomalies.append(anomaly)
        return (anomaly,)

    def verdicts(self) -> Sequence[Verdict]:
        counters = self._counters.values()
        broken_count = sum(counter.broken for counter in counters)
        reasons = [counter.why_undecided for counter in counters if counter.why_undecided and not counter.broken]
        decided_count = len(counters) - len(reasons)
        counts = {"anomalies": broken_count, "keys": len(counters), "keys_decided": decided_count}
        if broken_count:
            verdict = Verdict(
                checker=self.info.name,
                answer="invalid",
                summary=f"{broken_count} of {len(counters)} counters returned impossible numbers.",
                anomalies=tuple(self.anomalies),
                counts=counts,
            )
        elif reasons:
            verdict = Verdict(
                checker=self.info.name,
                answer="unknown",
                summary="Not every counter could be decided.",
                counts=counts,
                reason=f"{reasons[0]}; counters decided: {decided_count} of {len(counters)}.",
            )
        else:
            verdict = Verdict(
                checker=self.info.name, answer="valid", summary="Every increment was counted once.", counts=counts
            )
        return (verdict,)

    def held(self) -> int:
        return len(self._running) + sum(counter.count_held() for counter in self._counters.values())


def _describe_problem(invocation: Op, problem: str) -> Anomaly:
    if invocation.key is None:
        sentence = f"P{invocation.process} {problem}."
    else:
        sentence = f"At {format_key(invocation.key)}, p{invocation.process} {problem}."
    anomaly = Anomaly(
        name="non-linearizable",
        guarantee="linearizability",
        sentence=sentence,
        key=invocation.key,
        ops=(invocation.index,),
        culprit=invocation.index,
    )
    return add_retry_caveat(anomaly) if problem == TOO_HIGH else anomaly


class _StreamedCounter:
    """One counter. Both algorithms run until its first acknowledged increment shows which one applies.

    Here and below, a method that processes a completion returns what is wrong with it, or "".
    """

    def __init__(self, key: Any, initial: int) -> None:
        self.key = key
        self.initial = initial
        self.broken = False
        self.why_undecided = "" if type(initial) is int else "counters do not start with a whole number"
        self._is_unnumbered: bool | None = None  # None until that first increment
        # The invocations of open and indeterminate increments, ascending. The two algorithms only read this list.
        self._pending: list[int] = []
        self._unnumbered = _UnnumberedIncrements(initial, self._pending)
        self._numbered = _NumberedIncrements(initial, self._pending)

    def count_held(self) -> int:
        """Count the credits, numbers and increments that are in memory."""
        return len(self._pending) + len(self._unnumbered.credits) + self._numbered.count_held()

    def begin(self, invocation: Op) -> _Snapshot:
        """Process an invocation."""
        if invocation.f in INCREMENTS:
            if invocation.value not in (1, None):
                self.why_undecided = f"counter {format_key(self.key)} has increments by more or less than one"
            elif isinstance(invocation.value, bool | float):  # in Python, 1.0 and true equal 1
                self.why_undecided = f"a value of counter {format_key(self.key)} is not a whole number"
            self._pending.append(invocation.index)
            self._numbered.open_increment(invocation.index)
        elif invocation.f != "read":
            self.why_undecided = f"{invocation.f!r} is not an operation of a counter"
        return self._unnumbered.lowest_count, self._numbered.highest_rank

    def end(self, invocation: Op, completion: Op, at_start: _Snapshot) -> str:
        """Process a completion."""
        count_at_start, rank_at_start = at_start
        if invocation.f == "read" and completion.type == "ok":
            return self._end_read(completion, count_at_start, rank_at_start)
        self._numbered.close_increment(invocation.index)
        if invocation.f == "read" or completion.type == "info":
            return ""
        del self._pending[bisect_left(self._pending, invocation.index)]
        if completion.type == "ok":
            return self._end_increment(invocation, completion, rank_at_start)
        # The increment failed, but an earlier result may have depended on it.
        if self._is_unnumbered:
            return self._unnumbered.check_supply()
        return self._numbered.check_supply()

    def _end_increment(self, invocation: Op, completion: Op, rank_at_start: int) -> str:
        is_unnumbered = completion.value is None or invocation.f == "add"  # an add only echoes its amount
        if self._is_unnumbered is None:
            self._is_unnumbered = is_unnumbered
        if is_unnumbered and self._is_unnumbered:
            return self._unnumbered.count_increment(invocation.index)
        if not is_unnumbered and not self._is_unnumbered and type(completion.value) is int:
            return self._numbered.count_increment(completion.index, completion.value, rank_at_start)
        self.why_undecided = f"an increment of counter {format_key(self.key)} returns a number, and others do not"
        return ""

    def _end_read(self, completion: Op, count_at_start: int, rank_at_start: int) -> str:
        number = self.initial if completion.value is None else completion.value
        if type(number) is not int:
            self.why_undecided = f"a result of counter {format_key(self.key)} is not a whole number"
            return ""
        if self._is_unnumbered:
            return self._unnumbered.check_read(completion.index, number, count_at_start)
        if self._is_unnumbered is None:
            self._unnumbered.check_read(completion.index, number, count_at_start)  # only to keep it up to date
        return self._numbered.check_read(completion.index, number, rank_at_start)


def _can_meet_deadlines(deadlines: Sequence[int], starts: Sequence[int]) -> bool:
    """Whether each deadline can be matched with a different start before it. Both are ascending events."""
    if not deadlines or bisect_left(starts, deadlines[0]) >= len(deadlines):
        return True  # the usual case: there are enough starts even before the first deadline
    return all(bisect_left(starts, deadline) >= needed for needed, deadline in enumerate(deadlines, 1))


class _UnnumberedIncrements:
    """The algorithm for increments that return nothing.

    Attributes:
        lowest_count: The lowest count that is possible now. It includes the credits.
        credits: The event at which each outstanding credit was issued, ascending.
    """

    def __init__(self, initial: int, pending: list[int]) -> None:
        self.lowest_count = initial
        self.credits: list[int] = []
        self._pending = pending

    def count_increment(self, invoke: int) -> str:
        """Process an acknowledged increment: it uses up a credit, or raises the count."""
        oldest_usable = bisect_right(self.credits, invoke)
        if oldest_usable < len(self.credits):
            del self.credits[oldest_usable]
        else:
            self.lowest_count += 1
        return self.check_supply()

    def check_read(self, now: int, number: int, count_at_start: int) -> str:
        if number < count_at_start:
            return f"read {number}, although the counter was at least {count_at_start} when the read began"
        if number > self.lowest_count:
            # One credit too many proves the violation, and a garbage number must not fill the memory.
            credit_count = min(number - self.lowest_count, len(self._pending) + 1)
            self.credits += [now] * credit_count
            self.lowest_count = number
        return self.check_supply()

    def check_supply(self) -> str:
        """Check that the pending increments can cover the credits."""
        return "" if _can_meet_deadlines(self.credits, self._pending) else TOO_HIGH


class _NumberedIncrements:
    """The algorithm for increments that return the new number. Increment n has rank 2n, a read of n has rank 2n + 1."""

    def __init__(self, initial: int, pending: list[int]) -> None:
        self.highest_rank = 2 * initial + 1
        self._initial = initial
        self._pending = pending
        self._returned: set[int] = set()
        self._missing: dict[int, int] = {}  # a number that no increment returned → the event that first needed it
        self._rank_at_start: dict[int, int] = {}  # for each open increment, in order of invocation

    def count_held(self) -> int:
        return len(self._rank_at_start) + len(self._returned) + len(self._missing)

    def open_increment(self, invoke: int) -> None:
        self._rank_at_start[invoke] = self.highest_rank

    def close_increment(self, invoke: int) -> None:
        """Forget an increment, and now and then the numbers that are too low for any open increment to return."""
        self._rank_at_start.pop(invoke, None)
        if len(self._returned) > _SPARE_NUMBERS + 2 * len(self._rank_at_start):
            oldest_rank = next(iter(self._rank_at_start.values()), self.highest_rank)
            self._returned = {number for number in self._returned if 2 * number > oldest_rank}

    def count_increment(self, now: int, number: int, rank_at_start: int) -> str:
        """Process an acknowledged increment."""
        if number <= self._initial:
            return f"got {number}, which is not above the initial number"
        if number in self._returned:
            return f"got {number}, like another increment"
        rank = 2 * number
        if rank <= rank_at_start:
            return f"got {number} after {rank_at_start // 2} had been returned"
        self._returned.add(number)
        self._missing.pop(number, None)
        self._advance(rank, now)
        return self.check_supply()

    def check_read(self, now: int, number: int, rank_at_start: int) -> str:
        rank = 2 * number + 1
        if rank < rank_at_start:
            return f"read {number} after {rank_at_start // 2} had been returned"
        self._advance(rank, now)
        return self.check_supply()

    def _advance(self, rank: int, now: int) -> None:
        """Raise the highest rank, and note the skipped numbers that other increments must account for."""
        for number in range(self.highest_rank // 2 + 1, rank // 2 + 1):
            if number not in self._returned:
                self._missing[number] = now
            if len(self._missing) > len(self._pending):
                break  # this proves the violation, and a garbage number must not fill the memory
        self.highest_rank = max(self.highest_rank, rank)

    def check_supply(self) -> str:
        """Check that the pending increments can cover the missing numbers."""
        if self._missing and not _can_meet_deadlines(sorted(self._missing.values()), self._pending):
            return TOO_HIGH
        return ""
