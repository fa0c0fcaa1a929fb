"""Finds values that transactions appended to lists, and that disappeared.

A list only grows. So a value whose append was acknowledged has to be in every list that is read later:

    T1 appends 1 to k43 → ok, then T2 reads k43 = [2]

The value is gone when no read from then on shows it, and there were at least READS_MIN. Fewer may all have been
served by a node that lagged behind: then the value was missed, and may or may not be gone.

This holds for strict serializability only: weaker levels may serve an old list.

Limits: at most ROWS_MAX transactions with ELEMENTS_MAX elements in their reads.
"""

from __future__ import annotations

from bisect import bisect_right
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple

from splitbrain.harness.base.deadline import checkpoint
from splitbrain.harness.history import History, Operations
from splitbrain.harness.history.operations import Interner
from splitbrain.reports.story.calls import ClientCall, format_call_value, read_call
from splitbrain.reports.story.examples import ROWS_MAX, AnomalyExample, describe_delay
from splitbrain.reports.text import format_name

ELEMENTS_MAX: Final = 5_000_000
READS_MIN: Final = 3


class _ListAppend(NamedTuple):
    """An acknowledged append. `token` is the hashable form of its value."""

    token: Any
    value: Any
    call: ClientCall


@dataclass
class _ListHistory:
    """What successful transactions did with one list.

    Attributes:
        reads: The transactions that read it, in the order of their invocations.
        last_seen: For the token of each element, the invocation index of the last read that showed it.
    """

    key: Any
    reads: list[ClientCall] = field(default_factory=list)
    appends: list[_ListAppend] = field(default_factory=list)
    last_seen: dict[Any, int] = field(default_factory=dict)


@dataclass(frozen=True)
class MissingAppends:
    """The number of acknowledged appends, and an example for each one that is gone or was missed."""

    total: int
    gone: tuple[AnomalyExample, ...]
    missed: tuple[AnomalyExample, ...]


def find_missing_appends(history: History) -> MissingAppends | None:
    """Find the appends that all later reads lack; None if the history has no lists, or is too long."""
    operations = history.operations
    if "txn" not in operations.fs or len(operations) > ROWS_MAX:
        return None
    lists = _collect_lists(operations)
    if lists is None:
        return None
    gone = []
    missed = []
    for list_history in lists:
        for append in list_history.appends:
            reads = _find_reads_without(list_history, append)
            if len(reads) >= READS_MIN:
                gone.append(_make_example(list_history.key, append, reads, state="gone"))
            elif reads:
                missed.append(_make_example(list_history.key, append, reads, state="missing"))
    total = sum(len(list_history.appends) for list_history in lists)
    return MissingAppends(total=total, gone=tuple(gone), missed=tuple(missed))


def _collect_lists(operations: Operations) -> list[_ListHistory] | None:
    """Sort the steps of all transactions by list; None if a step is not about a list, or the reads are too long."""
    lists: dict[Any, _ListHistory] = {}
    element_count = 0
    for row in range(len(operations)):
        checkpoint()
        call = read_call(operations, row)
        if call.f != "txn" or call.status != "ok" or not isinstance(call.result, list):
            continue
        for step in call.result:
            if not isinstance(step, list) or len(step) != 3 or step[0] not in ("r", "append"):
                return None
            f, key, value = step
            list_history = lists.setdefault(Interner.token(key), _ListHistory(key))
            if f == "append":
                list_history.appends.append(_ListAppend(Interner.token(value), value, call))
            elif isinstance(value, list | None):
                elements = frozenset(map(Interner.token, value or ()))
                element_count += len(elements)
                list_history.reads.append(call)
                list_history.last_seen |= dict.fromkeys(elements, call.index)
        if element_count > ELEMENTS_MAX:
            return None
    return list(lists.values())


def _find_reads_without(list_history: _ListHistory, append: _ListAppend) -> list[ClientCall]:
    """Return the reads that began after an append was acknowledged, and after the last read that showed its value."""
    first = bisect_right(list_history.reads, append.call.response, key=lambda read: read.index)
    last_seen = list_history.last_seen.get(append.token, -1)
    return [read for read in list_history.reads[first:] if read.index > last_seen]


def _make_example(key: Any, append: _ListAppend, reads: list[ClientCall], state: str) -> AnomalyExample:
    """Pair an append with the first read that lacks it. A read of the same client is preferred."""
    writer = append.call
    reader = next((read for read in reads if read.process == writer.process), reads[0])
    value = format_call_value(append.value)
    summary = (
        f"{writer.client}'s append of {value} to {format_name(key, 24)} was acknowledged. "
        f"{describe_delay(writer, reader)} {reader.client} read the list, and {value} was {state}."
    )
    return AnomalyExample(
        calls=(writer, reader),
        decisive=reader,
        summary=summary,
        ending=f". {value} is {state}.",
        missed=writer,
        value=value,
        keys=(key,),
    )
