"""Finds values that transactions appended to lists, and that disappeared.

A list only grows. So a value whose append was acknowledged has to be in every list that is read later:

    T1 appends 1 to k43 → ok, then T2 reads k43 = [2]

The value is gone when no read from then on shows it, and there were READS_MIN of them. Fewer may all have been served
by a node that lagged behind: then the value was missed, and may or may not be gone.

This holds for strict serializability only: weaker levels may serve an old list.

Limits: at most ROWS_MAX transactions with ELEMENTS_MAX elements in their reads.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterator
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


class _ListRead(NamedTuple):
    """A list as a transaction read it, and the transaction."""

    begun: int
    call: ClientCall
    elements: frozenset[Any]


class _ListAppend(NamedTuple):
    """An acknowledged append. `token` is the hashable form of its value."""

    token: Any
    value: Any
    call: ClientCall


@dataclass
class _List:
    """One list: its reads in order of invocation, its acknowledged appends, and when each element was last seen."""

    key: Any
    reads: list[_ListRead] = field(default_factory=list)
    appends: list[_ListAppend] = field(default_factory=list)
    last_seen: dict[Any, int] = field(default_factory=dict)


@dataclass(frozen=True)
class MissingAppends:
    """The number of acknowledged appends, and an example for each one that is gone or was missed."""

    total: int
    gone: tuple[AnomalyExample, ...]
    missed: tuple[AnomalyExample, ...]


def find_missing_appends(history: History) -> MissingAppends | None:
    """The appends that later reads lack; None when the history has no lists, or is too long."""
    operations = history.operations
    if "txn" not in operations.fs or len(operations) > ROWS_MAX:
        return None
    lists = _collect_lists(operations)
    if lists is None:
        return None
    missing = [pair for target in lists.values() for append in target.appends for pair in _check_append(target, append)]
    return MissingAppends(
        sum(len(target.appends) for target in lists.values()),
        tuple(example for is_gone, example in missing if is_gone),
        tuple(example for is_gone, example in missing if not is_gone),
    )


def _collect_lists(operations: Operations) -> dict[Any, _List] | None:
    lists: dict[Any, _List] = {}
    elements = 0
    for row in range(len(operations)):
        checkpoint()
        call = read_call(operations, row)
        if call.f != "txn" or call.status != "ok" or not isinstance(call.result, list):
            continue
        for step in call.result:
            if not isinstance(step, list) or len(step) != 3 or step[0] not in ("r", "append"):
                return None  # not a list-append history
            f, key, value = step
            target = lists.setdefault(Interner.token(key), _List(key))
            if f == "append":
                target.appends.append(_ListAppend(Interner.token(value), value, call))
            elif isinstance(value, list | None):
                shown = frozenset(map(Interner.token, value or ()))
                elements += len(shown)
                target.reads.append(_ListRead(call.index, call, shown))
                target.last_seen |= dict.fromkeys(shown, call.index)
        if elements > ELEMENTS_MAX:
            return None
    return lists


def _check_append(target: _List, append: _ListAppend) -> Iterator[tuple[bool, AnomalyExample]]:
    """If all reads from some point on lack an append, yield (whether it counts as gone, an example)."""
    begin = bisect_right(target.reads, append.call.response, key=lambda read: read.begun)
    last_seen = target.last_seen.get(append.token, -1)
    later_reads = [read for read in target.reads[begin:] if read.begun > last_seen]
    if not later_reads:
        return
    own = next((read for read in later_reads if read.call.process == append.call.process), None)
    read = own or later_reads[0]
    writer = append.call
    key = format_name(target.key, 24)
    value = format_call_value(append.value)
    is_gone = len(later_reads) >= READS_MIN
    state = "gone" if is_gone else "missing"
    summary = (
        f"{writer.client}'s append of {value} to {key} was acknowledged. "
        f"{describe_delay(writer, read.call)} {read.call.client} read the list, and {value} was {state}."
    )
    ending = f". {value} is {state}."
    yield (
        is_gone,
        AnomalyExample((writer, read.call), read.call, summary, ending, missed=writer, value=value, keys=(target.key,)),
    )
