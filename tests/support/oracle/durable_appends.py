"""Durability of appends straight from its definition, and small random histories to compare it on.

An append is lost if it committed before the final reads, and none of the nodes that serve them can have it. Every
content that a node's list can have is tried. A node that did not answer for a list can have any.
"""

from __future__ import annotations

from itertools import combinations, count
from random import Random

from splitbrain.harness.history.op import FINAL_READS, NEMESIS, Op

KEYS = ("x", "y")
LEADER = "n1"
NODES = (LEADER, "n2", "n3")


def judge_appends(events: list[Op]) -> tuple[set[tuple[int, str]], bool]:
    """Return the lost appends, as invocation and key, and whether the final reads show all that they could."""
    start = next(op.index for op in events if op.f == FINAL_READS)
    running = {}
    committed = []
    answers: dict[tuple[str | None, str], list[set[int]]] = {}
    for op in events:
        if op.type == "invoke":
            running[op.process] = op
        elif op.type == "ok":
            invoke = running[op.process]
            for f, key, value in op.value:
                if f == "append" and op.index < start:
                    committed.append((invoke.index, key, value))
                elif f == "r" and invoke.index > start:
                    answers.setdefault((invoke.node, key), []).append(set(value or ()))

    serving = {node for node, _ in answers}
    lost = set()
    are_shown = []
    for invoke_index, key, element in committed:
        returned = [content for node in serving for content in answers.get((node, key), [])]
        if not returned:
            continue
        elements = [other for _, other_key, other in committed if other_key == key]
        anything = [set(part) for size in range(len(elements) + 1) for part in combinations(elements, size)]
        possible = [content for node in serving for content in answers.get((node, key), anything)]
        if all(element not in content for content in possible):
            lost.add((invoke_index, key))
        are_shown.append(any(element in content for content in returned))
    return lost, bool(are_shown) and all(are_shown)


class Cluster:
    """A leader that forgets an append with the chance `loss`, and two followers that lag by any amount.

    Before the final reads, a read returns any attempted appends in any order. That covers every isolation level.
    """

    def __init__(self, seed: int, loss: float) -> None:
        self.random = Random(seed)
        self.loss = loss
        self.events: list[Op] = []
        self.lists: dict[str, list[int]] = {key: [] for key in KEYS}
        self.attempted: dict[str, list[int]] = {key: [] for key in KEYS}
        self.running: dict[int, list] = {}
        self.numbers = count(1)

    def run(self) -> list[Op]:
        for _ in range(self.random.randint(1, 4)):
            self._begin()
            self._end_some(0.7)
        self._end_some(0.7)
        self._record(NEMESIS, "info", None, f=FINAL_READS)
        # The leader answers at least once. If it never does, nothing tells its followers from a cluster that forgot.
        self._read_finally(LEADER, self.random.choice(KEYS), failure=0.0)
        failure = self.random.choice((0.0, 0.0, 0.4))
        questions = [(node, key) for node in NODES for key in KEYS]
        for node, key in self.random.sample(questions, len(questions)):
            self._read_finally(node, key, failure)
            self._end_some(0.2)
        return self.events

    def _record(self, process, type_, value, f="txn", node=None) -> None:
        self.events.append(Op(len(self.events), None, process, type_, f, None, value, node))

    def _begin(self) -> None:
        steps = []
        for key in self.random.choices(KEYS, k=self.random.randint(1, 2)):
            if self.random.random() < 0.3:
                steps.append(["r", key, None])
            else:
                element = next(self.numbers)
                self.attempted[key].append(element)
                steps.append(["append", key, element])
        process = next(self.numbers)
        self.running[process] = steps
        self._record(process, "invoke", steps)

    def _end_some(self, chance: float) -> None:
        for process in list(self.running):
            if self.random.random() < chance:
                self._end(process, self.running.pop(process))

    def _end(self, process: int, steps: list) -> None:
        outcome = self.random.choice(("ok", "ok", "ok", "ok", "fail", "info"))
        commits = outcome == "ok" or (outcome == "info" and self.random.random() < 0.5)
        results = []
        for f, key, value in steps:
            if f == "r":
                attempted = self.attempted[key]
                results.append([f, key, self.random.sample(attempted, self.random.randint(0, len(attempted)))])
                continue
            results.append([f, key, value])
            if commits and self.random.random() >= self.loss:
                self.lists[key].append(value)
        self._record(process, outcome, results if outcome == "ok" else steps)

    def _read_finally(self, node: str, key: str, failure: float) -> None:
        process = next(self.numbers)
        question = [["r", key, None]]
        self._record(process, "invoke", question, node=node)
        if self.random.random() < failure:
            self._record(process, self.random.choice(("fail", "info")), question, node=node)
            return
        elements = self.lists[key]
        length = len(elements) if node == LEADER else self.random.randint(0, len(elements))
        self._record(process, "ok", [["r", key, elements[:length] or self.random.choice((None, []))]], node=node)
