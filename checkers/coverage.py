"""Whether a history tested anything: what it tried to read was read, and what it tried to write was written.

A store that forgets everything leaves a history without a successful read, and one that stores nothing leaves a history
without a successful write. This is all that a history from elsewhere needs. Our own runs need more (`evidence.py`).

Limits: only the functions of the built-in models are known to read or to write.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

import numpy as np

from splitbrain.checkers.protocol import Budget, CheckerInfo
from splitbrain.checkers.wording import format_count
from splitbrain.harness.history import Header, History
from splitbrain.harness.history.answers import MALFORMED
from splitbrain.harness.history.functions import READING_STEPS, READS, WRITES, list_steps
from splitbrain.harness.history.operations import FAIL, INFO, OK
from splitbrain.harness.history.result import ErrorCount, Gap
from splitbrain.harness.history.verdict import Verdict

STATUSES: Final = {"ok": OK, "fail": FAIL, "info": INFO}
MISMATCH: Final = "mismatch"
ERRORS_QUOTED: Final = 3
ERROR_MAX: Final = 100
FIX_ERRORS: Final = "Remove the cause of the errors."


@dataclass
class Activity:
    """What the operations of a history tried and achieved. It takes them one by one, so it also serves a stream.

    Attributes:
        initial: The state of an object before its first operation.
        starts_full: Whether objects hold data from the beginning, as a bank does. The first read then shows `initial`.
        operations, successes: Counts of all operations.
        reads, writes: How many were tried. They are complete only as long as none has succeeded.
        has_seen_data: Whether a read returned something that only a write can have put there.
        errors: How often each error occurred.
    """

    initial: Any = None
    starts_full: bool = False
    operations: int = 0
    successes: int = 0
    reads: int = 0
    writes: int = 0
    has_read: bool = False
    has_written: bool = False
    has_seen_data: bool = False
    errors: Counter[str] = field(default_factory=Counter)

    @classmethod
    def before(cls, header: Header) -> Activity:
        """The activity before the first operation of a history."""
        is_zero = header.model in ("counter", "counter-bounds", "eventual-counter") and header.initial is None
        return cls(initial=0 if is_zero else header.initial, starts_full=header.model == "bank")

    @classmethod
    def of(cls, history: History) -> Activity:
        """The activity of a history. It stops at the first successful read and write."""
        operations = history.operations
        activity = cls.before(history.header)
        functions = {operations.fs[code] for code in operations.function_codes()}
        may_read = not functions.isdisjoint({*READS, "txn"})
        may_write = not functions.isdisjoint({*WRITES, "txn"})
        for row in range(len(operations)):
            if (activity.has_read or not may_read) and (activity.has_written or not may_write):
                break
            f = operations.fs[operations.f[row]]
            argument = operations.values[operations.argument[row]]
            activity.take(f, int(operations.status[row]), argument, operations.values[operations.result[row]])
        activity.operations = len(operations)
        activity.successes = int(np.count_nonzero(operations.status == OK))
        return activity

    def take(self, f: str, status: int, argument: Any, result: Any) -> None:
        """Note an operation that has ended as OK, FAIL or INFO."""
        self.operations += 1
        self.successes += status == OK
        is_read = f in READS
        is_write = f in WRITES
        if f == "txn":
            words = [step[0] for step in list_steps(argument)]
            is_read = any(word in READING_STEPS for word in words)
            is_write = any(word not in READING_STEPS for word in words)
        self.reads += is_read
        self.writes += is_write
        if status != OK:
            return
        if is_read and self.starts_full and not self.has_read:
            self.initial = result
        self.has_read |= is_read or f == "cas"  # a compare-and-set that succeeds has seen the old value
        self.has_written |= is_write
        if f == "contains":
            self.has_seen_data |= result is True
        elif is_read and not self.has_seen_data:
            values = [step[-1] for step in list_steps(result)] if f in ("txn", "poll") else [result]
            self.has_seen_data = any(value not in (None, self.initial, [], {}, "") for value in values)

    def find_gaps(self) -> Iterator[Gap]:
        """Why the history proves nothing."""
        if not self.operations:
            yield Gap("The history has no operation.", "Let the clients run for longer.")
        elif not self.successes:
            yield Gap(f"None of the {self.operations:,} operations succeeded.", FIX_ERRORS)
        elif self.reads and not self.has_read:
            yield Gap(f"No read succeeded ({self.reads:,} tried).", FIX_ERRORS)
        elif self.writes and not self.has_written and not self.has_seen_data:
            yield Gap(f"No write succeeded or was seen ({self.writes:,} tried).", FIX_ERRORS)


def count_errors(history: History) -> Counter[str]:
    """How often the operations ended with each error."""
    operations = history.operations
    ended_badly = (operations.status != OK) & (operations.completion >= 0)
    if operations.error is None:
        errors = [history.events[index].error for index in operations.completion[ended_badly].tolist()]
    else:
        errors = [operations.errors[code] for code in operations.error[ended_badly].tolist()]
    return Counter(str(error) for error in errors if error)


def find_commonest(errors: Counter[str]) -> tuple[ErrorCount, ...]:
    """The three commonest errors. The mismatch of a compare-and-set is not counted."""
    shortened = Counter[str]()
    for error, count in errors.items():
        if error.startswith(MALFORMED):  # each quotes its own request
            shortened[MALFORMED.rstrip(": ")] += count
        elif error != MISMATCH:
            shortened[" ".join(error.split())[:ERROR_MAX]] += count
    return tuple(ErrorCount(error, count) for error, count in shortened.most_common(ERRORS_QUOTED))


def write_reason(gaps: Sequence[Gap], errors: Sequence[ErrorCount]) -> str:
    """Say what is missing, which errors were the commonest, and what to change."""
    sentences = [gap.detail for gap in gaps]
    if errors:
        sentences.append(f"Commonest errors: {', '.join(map(str, errors))}.")
    sentences += dict.fromkeys(gap.advice for gap in gaps if gap.advice)
    return " ".join(sentences)


class Coverage:
    """Whether a history read and wrote anything."""

    info = CheckerInfo(
        name="coverage",
        role="coverage",
        polls_budget=True,
        cost="O(n)",
        source="whether a history tested anything; judges no guarantee",
    )

    def check(self, history: History, budget: Budget) -> Verdict:
        """Judge the test, not the system."""
        activity = Activity.of(history)
        if gaps := list(activity.find_gaps()):
            reason = write_reason(gaps, find_commonest(count_errors(history)))
            return Verdict(self.info.name, "unknown", "This history proves nothing.", reason=reason)
        return Verdict(self.info.name, "valid", f"{format_count(activity.successes, 'operation')} succeeded.")
