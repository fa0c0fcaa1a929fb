"""Decides whether a history tested anything: if it tried to read, a read must succeed, and likewise for writes.

Without this, a store that fails every read or every write would pass every checker. A history from elsewhere needs no
more than this. Our own runs do; see `requirements`.

Limitations: only the functions of the built-in models are known to read or to write.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence, Set
from dataclasses import dataclass
from typing import Any, Final

import numpy as np

from splitbrain.base.words import format_count, shorten_message
from splitbrain.checkers import models
from splitbrain.checkers.core.protocol import Budget, CheckerInfo
from splitbrain.history import Header, History, Operations
from splitbrain.history.functions import READING_MICRO_OPS, READS, WRITES, list_micro_ops
from splitbrain.history.operations import OK
from splitbrain.history.reasons import Reason, find_reason
from splitbrain.verdicts.result import CoverageGap, ErrorCount
from splitbrain.verdicts.verdict import Verdict

REPLICA_READS: Final = ("follower", "replica", "session", "bounded")
"""The values of `--read` that ask for reads from replicas. They override `--only-leader-answers`."""
_READING: Final = frozenset({*READS, "txn"})
_WRITING: Final = frozenset({*WRITES, "txn"})
ERRORS_QUOTED: Final = 3
ERROR_LENGTH_MAX: Final = 300
FIX_ERRORS: Final = "If the errors are unexpected, fix the client or the setup."


@dataclass
class Activity:
    """Counts of the attempted and successful operations of a history.

    Attributes:
        initial: The state of an object before its first operation.
        starts_full: Whether objects hold data from the beginning, as a bank does. The first read then shows `initial`.
        is_unknown: Whether the first values are unknown, so that no read proves a write.
        operations, successes: Counts of all operations.
        reads, writes: How many were tried. They are complete only as long as none has succeeded.
        has_seen_data: Whether a read returned something that only a write can have put there.
    """

    initial: Any = None
    starts_full: bool = False
    is_unknown: bool = False
    operations: int = 0
    successes: int = 0
    reads: int = 0
    writes: int = 0
    has_read: bool = False
    has_written: bool = False
    has_seen_data: bool = False

    @classmethod
    def before(cls, header: Header) -> Activity:
        """Create the activity before the first operation of a history."""
        if not models.is_model(header.model):
            return cls(initial=header.initial)
        declared = models.model(header.model)
        initial = declared.untouched if header.initial is None else header.initial
        return cls(initial=initial, starts_full=declared.begins_full, is_unknown=header.initial_unknown)

    @classmethod
    def of(cls, history: History) -> Activity:
        """Collect the activity of a history. It stops early once a read and a write have succeeded."""
        operations = history.operations
        functions = {operations.fs[code] for code in operations.function_codes()}
        activity = cls.before(history.header)
        activity.add(operations, functions)
        return activity

    def awaits_success(self, functions: Set[str]) -> bool:
        """Whether a history with these functions may read or write, and that has not succeeded so far."""
        may_read = not functions.isdisjoint(_READING)
        may_write = not functions.isdisjoint(_WRITING)
        return (may_read and not self.has_read) or (may_write and not self.has_written)

    def add(self, operations: Operations, functions: Set[str]) -> None:
        """Add operations of a history that has these functions."""
        self.operations += len(operations)
        self.successes += int(np.count_nonzero(operations.status == OK))
        for row in range(len(operations)):
            if not self.awaits_success(functions):
                break
            self._take(
                f=operations.fs[operations.f[row]],
                status=int(operations.status[row]),
                argument=operations.values[operations.argument[row]],
                result=operations.values[operations.result[row]],
            )

    def _take(self, f: str, status: int, argument: Any, result: Any) -> None:
        """Note an operation that has ended as OK, FAIL or INFO."""
        if f == "txn":
            step_functions = [step[0] for step in list_micro_ops(argument)]
            is_read = any(function in READING_MICRO_OPS for function in step_functions)
            is_write = any(function not in READING_MICRO_OPS for function in step_functions)
        else:
            is_read = f in READS
            is_write = f in WRITES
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
        elif is_read and not self.has_seen_data and not self.is_unknown:
            self.has_seen_data = self._shows_data(f, result)

    def _shows_data(self, f: str, result: Any) -> bool:
        """Whether a read returned anything but an empty or initial value."""
        values = [result]
        if f in ("txn", "poll"):
            values = [step[-1] for step in list_micro_ops(result)]
        return any(value not in (None, self.initial, [], {}, "") for value in values)

    def find_gaps(self) -> Iterator[CoverageGap]:
        """Yield the reason why the history proves nothing, if there is one."""
        if not self.operations:
            yield CoverageGap("The history has no operation.", "Let the clients run for longer.")
        elif not self.successes:
            yield CoverageGap(f"None of the {self.operations:,} operations succeeded.", FIX_ERRORS)
        elif self.reads and not self.has_read:
            yield CoverageGap(f"No read succeeded ({self.reads:,} tried).", FIX_ERRORS)
        elif self.writes and not self.has_written and not self.has_seen_data:
            yield CoverageGap(f"No write succeeded or was seen ({self.writes:,} tried).", FIX_ERRORS)


def count_errors(history: History) -> Counter[str]:
    """Count how often the operations ended with each error."""
    operations = history.operations
    ended_badly = (operations.status != OK) & (operations.completion >= 0)
    if operations.error is None:
        errors = [history.events[index].error for index in operations.completion[ended_badly].tolist()]
    else:
        errors = [operations.errors[code] for code in operations.error[ended_badly].tolist()]
    return Counter(str(error) for error in errors if error)


def find_most_common(errors: Counter[str]) -> tuple[ErrorCount, ...]:
    """Find the ERRORS_QUOTED commonest errors. The mismatch of a compare-and-set is not counted."""
    shortened = Counter[str]()
    for error, count in errors.items():
        if find_reason(error) is Reason.MALFORMED:  # each quotes its own request
            shortened[Reason.MALFORMED.value] += count
        elif find_reason(error) is not Reason.MISMATCH:
            one_line = " ".join(error.split())
            shortened[shorten_message(one_line, ERROR_LENGTH_MAX)] += count
    return tuple(ErrorCount(error=error, count=count) for error, count in shortened.most_common(ERRORS_QUOTED))


def write_reason(gaps: Sequence[CoverageGap], errors: Sequence[ErrorCount]) -> str:
    """Describe what is missing, which errors were the commonest, and what to change."""
    sentences = [gap.detail for gap in gaps]
    if errors:
        sentences.append(f"Commonest errors: {', '.join(map(str, errors))}.")
    sentences += dict.fromkeys(gap.advice for gap in gaps if gap.advice)
    return " ".join(sentences)


class Coverage:
    """Checks the test instead of the system: whether a history read and wrote anything."""

    info = CheckerInfo(
        name="coverage",
        role="coverage",
        polls_budget=True,
        cost="O(n)",
        source="whether a history tested anything; checks no guarantee",
    )

    def check(self, history: History, budget: Budget) -> Verdict:
        activity = Activity.of(history)
        gaps = list(activity.find_gaps())
        if gaps:
            errors = find_most_common(count_errors(history))
            return Verdict(
                checker=self.info.name,
                answer="unknown",
                summary="Insufficient test coverage.",
                reason=write_reason(gaps, errors),
            )
        summary = f"{format_count(activity.successes, 'operation')} succeeded."
        return Verdict(checker=self.info.name, answer="valid", summary=summary)
