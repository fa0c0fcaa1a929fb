"""Faulty fake objects for the simple invariants, each with its checker and its oracle.

KINDS["bank"].fake()       an object for `made_structures.made`
"""

from dataclasses import dataclass
from typing import Any

from splitbrain.checkers.datatypes.counter import CounterBounds
from splitbrain.checkers.datatypes.final_set import FinalSet
from splitbrain.checkers.datatypes.unique_ids import UniqueIds
from splitbrain.checkers.transactions.bank import Bank
from splitbrain.checkers.transactions.comments import Comments
from splitbrain.checkers.transactions.long_fork import LongFork
from tests.support.oracle import invariants as oracle
from tests.support.oracle import made_structures as made


class FakeSet(made.FakeGrowOnly):
    """A set whose reads sometimes show too much."""

    def __init__(self):
        super().__init__("add")

    def answer(self, random, f, argument, misbehaves):
        kind, f, value = super().answer(random, f, argument, misbehaves)
        if f == "read" and misbehaves and random.random() < 0.5:
            value = [*value, random.randint(1, 12)]
        return kind, f, value


class FakeIds:
    def __init__(self):
        self.next = 0

    def ask(self, random):
        return "generate", None

    def answer(self, random, f, argument, misbehaves):
        self.next += not misbehaves
        return "ok", f, f"id {self.next}"


class FakeAmounts:
    def __init__(self):
        self.number = 0

    def ask(self, random):
        return ("add", random.choice((1, 2, -1))) if random.random() < 0.6 else ("read", None)

    def answer(self, random, f, argument, misbehaves):
        self.number += argument or 0
        return "ok", f, argument if f == "add" else self.number + (random.choice((-2, 2)) if misbehaves else 0)


class FakeBank:
    def __init__(self):
        self.balances = {"a": 5, "b": 5}

    def ask(self, random):
        return ("read", None) if random.random() < 0.5 else ("transfer", {"from": "a", "to": "b", "amount": 2})

    def answer(self, random, f, argument, misbehaves):
        if f == "read":
            return "ok", f, dict(self.balances)
        if self.balances["a"] >= 2 or misbehaves:
            self.balances["a"] -= 2
            self.balances["b"] += 2 - (misbehaves and random.random() < 0.5)
            return "ok", f, argument
        return "fail", f, argument, "negative"


class FakeKeys:
    """Keys that are written once each, and read in groups."""

    def __init__(self):
        self.written = set()
        self.asked = 0

    def ask(self, random):
        if self.asked < 4 and random.random() < 0.4:
            self.asked += 1
            return "write", [["w", self.asked, 1]]
        return "read", [["r", key, None] for key in random.sample(range(1, 5), random.randint(2, 4))]

    def answer(self, random, f, argument, misbehaves):
        if f == "write":
            self.written.add(argument[0][1])
            return "ok", f, argument
        flipped = random.choice([part[1] for part in argument]) if misbehaves else None
        return "ok", f, [["r", key, 1 if (key in self.written) != (key == flipped) else None] for _, key, _ in argument]


class FakeComments(made.FakeGrowOnly):
    def __init__(self):
        super().__init__("write")


@dataclass(frozen=True)
class Kind:
    """A checker, a faulty object, the oracle, and the operation that must succeed for there to be a verdict."""

    checker: Any
    fake: Any
    holds: Any
    needs: str = "read"


KINDS = {
    "set-final": Kind(FinalSet(), FakeSet, oracle.set_final),
    "unique-ids": Kind(UniqueIds(), FakeIds, oracle.unique_ids, "generate"),
    "counter-bounds": Kind(CounterBounds(), FakeAmounts, oracle.counter_bounds, ""),
    "bank": Kind(Bank(total=10), FakeBank, oracle.bank, ""),
    "long-fork": Kind(LongFork(), FakeKeys, oracle.long_fork),
    "comments": Kind(Comments(), FakeComments, oracle.comments),
}
