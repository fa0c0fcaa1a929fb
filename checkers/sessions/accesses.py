"""Models each operation, for sequential consistency, as the value that it reads and the value that it writes.

    read → 5                          reads 5
    write 5                           writes 5
    cas [5, 6]                        reads 5, writes 6
    cas, failed, current value 7      reads 7, if the header says that failures return the current value

Indeterminate operations are left out unless a value was seen that only they can have written.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any, Final

import msgspec

from splitbrain.base.deadline import check_deadline
from splitbrain.checkers.core.json_values import Token, to_token
from splitbrain.history import History
from splitbrain.history.operations import FAIL, INFO, NEVER, OK

NOTHING: Final = ("nothing",)
"""In `read_value`, any value is accepted; in `written_value`, nothing is written. No JSON value has this token."""


class RegisterAccess(msgspec.Struct, frozen=True):
    """One operation. Its two values are tokens or NOTHING; `response` is NEVER if it is indeterminate."""

    row: int
    invoke: int
    response: int
    session: int
    process: int
    key: int
    read_value: Token
    written_value: Token


class RegisterAccesses:
    """The accesses of a history, numbered in order of invocation.

    Attributes:
        ops: The operations that happened or may have.
        optional: Whether each may be left out of the order.
        writers: (key, value) → the accesses that write it.
        unique: Whether no value is written twice, and the initial value never.
        timelines: The consecutive accesses of each process, split after every indeterminate one.
        timeline, place: For each access, its timeline and its position in it.
        timelines_of: The timelines of each session.
        total_count: The number of accesses, including indeterminate ones that were dropped because no read saw them.
        ignored_cas_count: The number of failed compare-and-sets that were dropped because they did not return the
            current value.
    """

    def __init__(self, history: History) -> None:
        self.history = history
        self.initial = to_token(history.header.initial)
        parsed = list(_parse_accesses(history))
        accesses = [access for access in parsed if access is not None]
        self.total_count = len(accesses)
        self.ignored_cas_count = len(parsed) - len(accesses)
        writers = _index_writers(accesses)
        self.unique = all(len(numbers) == 1 and value != self.initial for (_, value), numbers in writers.items())
        if self.unique:
            # An indeterminate write happened if its value was seen. Otherwise, leaving it out can do no harm.
            observed = _find_observed(accesses, writers)
            self.ops = [
                access for number, access in enumerate(accesses) if access.response != NEVER or number in observed
            ]
            self.optional = [False] * len(self.ops)
        else:
            self.ops = accesses
            self.optional = [access.response == NEVER for access in accesses]
        self.writers = _index_writers(self.ops)
        self.timelines: list[list[int]] = []
        self.timeline: list[int] = []
        self.place: list[int] = []
        self.timelines_of: dict[int, list[int]] = {}
        self._fill_timelines()

    def _fill_timelines(self) -> None:
        open_timelines: dict[tuple[int, int], int] = {}
        for number, access in enumerate(self.ops):
            name = (access.session, access.process)
            timeline = open_timelines.get(name)
            if timeline is None or self.ops[self.timelines[timeline][-1]].response > access.invoke:
                timeline = len(self.timelines)
                open_timelines[name] = timeline
                self.timelines.append([])
                self.timelines_of.setdefault(access.session, []).append(timeline)
            self.timeline.append(timeline)
            self.place.append(len(self.timelines[timeline]))
            self.timelines[timeline].append(number)

    def before(self, number: int) -> Iterator[int]:
        """For each timeline of an access's session, yield the last access that completed before this one began."""
        access = self.ops[number]
        for timeline in self.timelines_of[access.session]:
            members = self.timelines[timeline]
            if timeline == self.timeline[number]:
                done = self.place[number]
            else:
                done = sum(self.ops[other].response < access.invoke for other in members)
            if done:
                yield members[done - 1]


def _parse_accesses(history: History) -> Iterator[RegisterAccess | None]:
    """Yield an access for each informative operation, and None for a failed compare-and-set that returned no value."""
    operations = history.operations
    values = list(operations.values)
    fs = operations.f.tolist()
    statuses = operations.status.tolist()
    arguments = operations.argument.tolist()
    results = operations.result.tolist()
    invokes = operations.invoke.tolist()
    completions = operations.completion.tolist()
    sessions = operations.session.tolist()
    processes = operations.process.tolist()
    keys = operations.key.tolist()
    for row, status in enumerate(statuses):
        check_deadline()
        f = operations.fs[fs[row]]
        is_rejected = f == "cas" and status == FAIL
        if is_rejected and not history.header.is_mismatch(history.events[completions[row]].error):
            continue
        effect = _parse_effect(f, status, values[arguments[row]], values[results[row]], history.header.fail_cas)
        if effect is None:
            if is_rejected:
                yield None
            continue
        read_value, written_value = effect
        yield RegisterAccess(
            row=row,
            invoke=invokes[row],
            response=NEVER if status == INFO else completions[row],
            session=sessions[row],
            process=processes[row],
            key=keys[row],
            read_value=read_value,
            written_value=written_value,
        )


def _parse_effect(f: str, status: int, argument: Any, result: Any, fail_cas: str) -> tuple[Token, Token] | None:
    """Return (value read, value written), or None if the operation neither changes nor reveals the state."""
    if f == "read" and status == OK:
        return to_token(result), NOTHING
    if f == "write" and status != FAIL:
        return NOTHING, to_token(argument)
    if f != "cas" or not isinstance(argument, list) or len(argument) != 2:
        return None
    if status != FAIL:
        return to_token(argument[0]), to_token(argument[1])
    if fail_cas == "returned" and isinstance(result, list) and len(result) == 3:
        return to_token(result[2]), NOTHING
    return None


def _index_writers(accesses: Sequence[RegisterAccess]) -> dict[tuple[int, Token], list[int]]:
    writers: dict[tuple[int, Token], list[int]] = {}
    for number, access in enumerate(accesses):
        if access.written_value is not NOTHING:
            writers.setdefault((access.key, access.written_value), []).append(number)
    return writers


def _find_observed(accesses: Sequence[RegisterAccess], writers: dict[tuple[int, Token], list[int]]) -> set[int]:
    """Find indeterminate operations that happened, because an operation that happened read their value."""
    todo = [access for access in accesses if access.response != NEVER]
    seen: set[int] = set()
    # Invariant: the accesses in `todo` have happened, and the writers of the values that they read are still to be
    # marked.
    while todo:
        access = todo.pop()
        if access.read_value is NOTHING:
            continue
        for writer in writers.get((access.key, access.read_value), ()):
            if accesses[writer].response == NEVER and writer not in seen:
                seen.add(writer)
                todo.append(accesses[writer])
    return seen
