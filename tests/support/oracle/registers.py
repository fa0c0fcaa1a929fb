"""Small random histories of a register that sometimes returns wrong responses.

They mix unique and repeated values, reads of unwritten values, indeterminate operations that take effect immediately,
later or never, and failed compare-and-sets with and without the current value.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

import msgspec

from splitbrain.history.op import Op
from splitbrain.randomness.streams import Random


@dataclass(frozen=True)
class Shape:
    """Parameters of a history. `lies` is the rate of arbitrary responses, `doubt` that of indeterminate outcomes."""

    operations: int
    processes: int
    values: int  # 0: a new one each time
    cas: float
    lies: float
    doubt: float
    rejections: str  # "drop", "mismatch" or "returned"
    initial: int | None


def random_shape(random: Random, cas: bool, rejections: str) -> Shape:
    """A shape such that about a third of the histories are invalid."""
    return Shape(
        operations=random.choice((2, 3, 4, 5, 5, 6, 6, 7)),
        processes=random.randint(1, 4),
        values=random.choice((0, 0, 2, 3)),
        cas=random.choice((0.2, 0.4)) if cas else 0.0,
        lies=random.choice((0.0, 0.1, 0.3)),
        doubt=random.choice((0.0, 0.2, 0.4)),
        rejections=rejections,
        initial=None,
    )


class _RegisterSimulation:
    """A register, and clients that call it; every step of a client is one event, or the instant it takes effect."""

    def __init__(self, random: Random, shape: Shape, initial: Any) -> None:
        self.random = random
        self.shape = shape
        self.state = initial
        self.events: list[Op] = []
        self.last_value = 10
        self.late: list[Op] = []  # of unknown outcome, and yet to take effect

    def draw_new_value(self) -> Any:
        if self.shape.values:
            return self.random.randrange(self.shape.values)
        self.last_value += 1
        return self.last_value

    def ask(self, process: int) -> Op:
        roll = self.random.random()
        if roll < self.shape.cas:
            old = self.state if self.random.random() < 0.7 else self.draw_any_value()
            return Op(process=process, f="cas", value=[old, self.draw_new_value()])
        if roll < 0.6:
            return Op(process=process, f="read")
        return Op(process=process, f="write", value=self.draw_new_value())

    def draw_any_value(self) -> Any:
        if self.shape.values:
            return self.random.randrange(self.shape.values)
        return self.random.choice((None, self.random.randint(11, max(11, self.last_value)), 99))

    def apply(self, op: Op) -> Op:
        """Apply an operation and return its completion."""
        seen = self.draw_any_value() if self.random.random() < self.shape.lies else self.state
        if op.f == "read":
            return op.ok(seen)
        if op.f == "write":
            self.state = op.value
            return op.ok()
        if seen != op.value[0]:
            if self.shape.rejections == "returned":
                return op.fail("mismatch", [*op.value, seen])
            return op.fail("mismatch", op.value)
        self.state = op.value[1]
        return op.ok()

    def answer(self, op: Op) -> Op:
        """The response to an operation that takes effect now, is lost, or is rejected."""
        roll = self.random.random()
        if op.f != "read" and roll < self.shape.doubt:
            when = self.random.random()
            if when < 0.4:
                self.apply(op)
            elif when < 0.7:
                self.late.append(op)
            return op.info("timeout")
        if roll > 0.95:
            return op.fail("not-leader")
        return self.apply(op)

    def run(self) -> list[Op]:
        """Return the events, without indices."""
        random = self.random
        asked = 0
        idle = list(range(self.shape.processes))
        pending = []
        answers = []
        next_process = self.shape.processes
        while asked < self.shape.operations or pending or answers:
            if self.late and random.random() < 0.2:
                self.apply(self.late.pop())
            turn = random.randrange(3)  # 0: invoke, 1: take effect, 2: complete
            if turn == 0 and idle and asked < self.shape.operations:
                op = self.ask(idle.pop(random.randrange(len(idle))))
                asked += 1
                self.events.append(op)
                pending.append(op)
            elif turn == 1 and pending:
                op = pending.pop(random.randrange(len(pending)))
                answers.append(self.answer(op))
            elif turn == 2 and answers:
                completion = answers.pop(random.randrange(len(answers)))
                self.events.append(completion)
                if completion.type == "info":
                    idle.append(next_process)
                    next_process += 1
                else:
                    idle.append(completion.process)
        if self.events and random.random() < 0.1:
            self.events.pop()  # truncated: an operation is still pending
        return self.events


def random_events(random: Random, shape: Shape, initial: Any) -> list[Op]:
    """One history of one register."""
    return _RegisterSimulation(random, shape, initial).run()


def interleaved(random: Random, parts: list[list[Op]]) -> list[Op]:
    """Interleave histories into one, with a key for each."""
    waiting = [(key, list(reversed(part))) for key, part in enumerate(parts) if part]
    events: list[Op] = []
    while waiting:
        place = random.randrange(min(3, len(waiting)))
        key, left = waiting[place]
        op = left.pop()
        events.append(msgspec.structs.replace(op, index=len(events), key=key, process=key * 100 + int(op.process)))
        if not left:
            waiting.pop(place)
    return events
