"""Faulty fake objects for the simple invariants, each with its checker and its oracle.

`KINDS["bank"].fake()` returns an object from which `random_structures.made` generates a history.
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
from tests.support.oracle import random_structures as made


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
        if not misbehaves:
            self.next += 1
        return "ok", f, f"id {self.next}"


class FakeAmounts:
    def __init__(self):
        self.number = 0

    def ask(self, random):
        if random.random() < 0.6:
            return "add", random.choice((1, 2, -1))
        return "read", None

    def answer(self, random, f, argument, misbehaves):
        if f == "add":
            self.number += argument
            return "ok", f, argument
        error = random.choice((-2, 2)) if misbehaves else 0
        return "ok", f, self.number + error


class FakeBank:
    def __init__(self):
        self.balances = {"a": 5, "b": 5}

    def ask(self, random):
        if random.random() < 0.5:
            return "read", None
        return "transfer", {"from": "a", "to": "b", "amount": 2}

    def answer(self, random, f, argument, misbehaves):
        if f == "read":
            return "ok", f, dict(self.balances)
        if self.balances["a"] >= 2 or misbehaves:
            self.balances["a"] -= 2
            self.balances["b"] += random.choice((1, 2, 3)) if misbehaves else 2  # may lose or create money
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
        keys = random.sample(range(1, 5), random.randint(2, 4))
        return "read", [["r", key, None] for key in keys]

    def answer(self, random, f, argument, misbehaves):
        keys = [key for _, key, _ in argument]
        if f == "write":
            self.written.update(keys)
            return "ok", f, argument
        visible = set(self.written)
        if misbehaves:
            visible ^= {random.choice(keys)}  # hide a written key, or show an unwritten one
        values = dict.fromkeys(visible, 1)
        return "ok", f, [["r", key, values.get(key)] for key in keys]


class FakeComments(made.FakeGrowOnly):
    def __init__(self):
        super().__init__("write")


@dataclass(frozen=True)
class InvariantCase:
    """A checker, a faulty object, the oracle, and the operation that must succeed for there to be a verdict."""

    checker: Any
    fake: Any
    holds: Any
    needs: str = "read"


KINDS = {
    "set-final": InvariantCase(checker=FinalSet(), fake=FakeSet, holds=oracle.set_final),
    "unique-ids": InvariantCase(checker=UniqueIds(), fake=FakeIds, holds=oracle.unique_ids, needs="generate"),
    "counter-bounds": InvariantCase(checker=CounterBounds(), fake=FakeAmounts, holds=oracle.counter_bounds, needs=""),
    "bank": InvariantCase(checker=Bank(total=10), fake=FakeBank, holds=oracle.bank, needs=""),
    "long-fork": InvariantCase(checker=LongFork(), fake=FakeKeys, holds=oracle.long_fork),
    "comments": InvariantCase(checker=Comments(), fake=FakeComments, holds=oracle.comments),
}
