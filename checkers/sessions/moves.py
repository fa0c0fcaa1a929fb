"""Models each operation, for sequential consistency, as the value that it must find and the value that it leaves.

    read → 5                          finds 5
    write 5                           leaves 5
    cas [5, 6]                        finds 5, leaves 6
    cas, failed, current value 7      finds 7, if the header says that failures return the current value

Indeterminate operations are left out unless a value was seen that only they can have left.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any, Final

import msgspec

from splitbrain.base.deadline import checkpoint
from splitbrain.checkers.core.json_values import Token, to_token
from splitbrain.history import History
from splitbrain.history.operations import FAIL, INFO, NEVER, OK

NOTHING: Final = ("nothing",)
"""In `finds`, any value is accepted; in `leaves`, nothing is written. No JSON value has this token."""


class RegisterMove(msgspec.Struct, frozen=True):
    """One operation: `finds` and `leaves` are tokens or NOTHING; `response` is NEVER if it is indeterminate."""

    row: int
    invoke: int
    response: int
    session: int
    process: int
    key: int
    finds: Token
    leaves: Token


class Moves:
    """The moves of a history, numbered in order of invocation.

    Attributes:
        moves: The operations that happened or may have.
        optional: Whether each may be left out of the order.
        writers: (key, value) → the moves that write it.
        unique: Whether no value is written twice, and the initial value never.
        timelines: The consecutive moves of each process, split after every indeterminate one.
        timeline, place: For each move, its timeline and its position in it.
        timelines_of: The timelines of each session.
        informative: The number of moves, including indeterminate ones that were dropped because no read saw them.
        silent: The number of failed compare-and-sets that were dropped because they did not return the current value.
    """

    def __init__(self, history: History) -> None:
        self.history = history
        self.initial = to_token(history.header.initial)
        parsed = list(_parse_moves(history))
        moves = [move for move in parsed if move is not None]
        self.informative = len(moves)
        self.silent = len(parsed) - len(moves)
        writers = _index_writers(moves)
        self.unique = all(len(numbers) == 1 and value != self.initial for (_, value), numbers in writers.items())
        if self.unique:
            # An indeterminate write happened if its value was seen. Otherwise, leaving it out can do no harm.
            observed = _find_observed(moves, writers)
            self.moves = [move for number, move in enumerate(moves) if move.response != NEVER or number in observed]
            self.optional = [False] * len(self.moves)
        else:
            self.moves = moves
            self.optional = [move.response == NEVER for move in moves]
        self.writers = _index_writers(self.moves)
        self.timelines: list[list[int]] = []
        self.timeline: list[int] = []
        self.place: list[int] = []
        self.timelines_of: dict[int, list[int]] = {}
        self._fill_timelines()

    def _fill_timelines(self) -> None:
        open_timelines: dict[tuple[int, int], int] = {}
        for number, move in enumerate(self.moves):
            name = (move.session, move.process)
            timeline = open_timelines.get(name)
            if timeline is None or self.moves[self.timelines[timeline][-1]].response > move.invoke:
                timeline = len(self.timelines)
                open_timelines[name] = timeline
                self.timelines.append([])
                self.timelines_of.setdefault(move.session, []).append(timeline)
            self.timeline.append(timeline)
            self.place.append(len(self.timelines[timeline]))
            self.timelines[timeline].append(number)

    def before(self, number: int) -> Iterator[int]:
        """For each timeline of a move's session, yield the last move that completed before this one began."""
        move = self.moves[number]
        for timeline in self.timelines_of[move.session]:
            members = self.timelines[timeline]
            if timeline == self.timeline[number]:
                done = self.place[number]
            else:
                done = sum(self.moves[other].response < move.invoke for other in members)
            if done:
                yield members[done - 1]


def _parse_moves(history: History) -> Iterator[RegisterMove | None]:
    """Yield a move for each informative operation, and None for a failed compare-and-set that returned no value."""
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
        checkpoint()
        f = operations.fs[fs[row]]
        is_rejected = f == "cas" and status == FAIL
        if is_rejected and not history.header.is_mismatch(history.events[completions[row]].error):
            continue
        effect = _parse_effect(f, status, values[arguments[row]], values[results[row]], history.header.fail_cas)
        if effect is None:
            if is_rejected:
                yield None
            continue
        finds, leaves = effect
        yield RegisterMove(
            row=row,
            invoke=invokes[row],
            response=NEVER if status == INFO else completions[row],
            session=sessions[row],
            process=processes[row],
            key=keys[row],
            finds=finds,
            leaves=leaves,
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


def _index_writers(moves: Sequence[RegisterMove]) -> dict[tuple[int, Token], list[int]]:
    writers: dict[tuple[int, Token], list[int]] = {}
    for number, move in enumerate(moves):
        if move.leaves is not NOTHING:
            writers.setdefault((move.key, move.leaves), []).append(number)
    return writers


def _find_observed(moves: Sequence[RegisterMove], writers: dict[tuple[int, Token], list[int]]) -> set[int]:
    """Find indeterminate operations that happened, because an operation that happened found their value."""
    todo = [move for move in moves if move.response != NEVER]
    seen: set[int] = set()
    # Invariant: the moves in `todo` have happened, and the writers of what they found are still to be marked.
    while todo:
        move = todo.pop()
        if move.finds is NOTHING:
            continue
        for writer in writers.get((move.key, move.finds), ()):
            if moves[writer].response == NEVER and writer not in seen:
                seen.add(writer)
                todo.append(moves[writer])
    return seen
