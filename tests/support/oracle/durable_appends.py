"""Durability of appends straight from its definition, and small random histories to compare it on.

An append is lost if it committed before the final reads, and none of the nodes that serve them can have it. Every
content that a node's list can have is tried. A node that did not respond for a list can have any.
"""

from __future__ import annotations

from itertools import combinations, count
from random import Random
from typing import NamedTuple

from splitbrain.history.op import FINAL_READS, NEMESIS, Op

KEYS = ("x", "y")
LEADER = "n1"
NODES = (LEADER, "n2", "n3")


class CommittedAppend(NamedTuple):
    invoke_index: int
    key: str
    element: int


FinalResponses = dict[tuple[str | None, str], list[set[int]]]
"""The elements that each final read returned, by node and key."""


def check_appends(events: list[Op]) -> tuple[set[tuple[int, str]], bool]:
    """Return the lost appends, as invocation and key, and whether the final reads show all that they could."""
    committed, answers = _collect_appends_and_final_answers(events)
    serving_nodes = {node for node, _ in answers}
    lost = set()
    are_shown = []
    for append in committed:
        elements = [other.element for other in committed if other.key == append.key]
        any_content = [set(part) for size in range(len(elements) + 1) for part in combinations(elements, size)]
        returned = []
        possible = []
        for node in serving_nodes:
            returned += answers.get((node, append.key), [])
            possible += answers.get((node, append.key), any_content)
        if not returned:
            continue
        if all(append.element not in content for content in possible):
            lost.add((append.invoke_index, append.key))
        are_shown.append(any(append.element in content for content in returned))
    return lost, bool(are_shown) and all(are_shown)


def _collect_appends_and_final_answers(events: list[Op]) -> tuple[list[CommittedAppend], FinalResponses]:
    """Return the appends that committed before the final reads began, and the results of those reads."""
    final_phase_start = next(op.index for op in events if op.f == FINAL_READS)
    running = {}
    committed = []
    answers: FinalResponses = {}
    for op in events:
        if op.type == "invoke":
            running[op.process] = op
        elif op.type == "ok":
            invoke = running[op.process]
            for f, key, value in op.value:
                if f == "append" and op.index < final_phase_start:
                    committed.append(CommittedAppend(invoke_index=invoke.index, key=key, element=value))
                elif f == "r" and invoke.index > final_phase_start:
                    answers.setdefault((invoke.node, key), []).append(set(value or ()))
    return committed, answers


class Cluster:
    """A leader that forgets an append with probability `loss`, and two followers that lag by any amount.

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
        # The leader responds at least once. Otherwise lagging followers would look like a cluster that lost data.
        self._read_finally(LEADER, self.random.choice(KEYS), failure_rate=0.0)
        failure_rate = self.random.choice((0.0, 0.0, 0.4))
        questions = [(node, key) for node in NODES for key in KEYS]
        for node, key in self.random.sample(questions, len(questions)):
            self._read_finally(node, key, failure_rate)
            self._end_some(0.2)
        return self.events

    def _record(self, process, type_, value, f="txn", node=None) -> None:
        self.events.append(Op(index=len(self.events), process=process, type=type_, f=f, value=value, node=node))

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
                length = self.random.randint(0, len(attempted))
                results.append([f, key, self.random.sample(attempted, length)])
                continue
            results.append([f, key, value])
            if commits and self.random.random() >= self.loss:
                self.lists[key].append(value)
        reported = results if outcome == "ok" else steps
        self._record(process, outcome, reported)

    def _read_finally(self, node: str, key: str, failure_rate: float) -> None:
        process = next(self.numbers)
        question = [["r", key, None]]
        self._record(process, "invoke", question, node=node)
        if self.random.random() < failure_rate:
            self._record(process, self.random.choice(("fail", "info")), question, node=node)
            return
        elements = self.lists[key]
        if node == LEADER:
            visible = list(elements)
        else:
            visible = elements[: self.random.randint(0, len(elements))]
        if not visible:
            visible = self.random.choice((None, []))  # both mean an empty list
        self._record(process, "ok", [["r", key, visible]], node=node)
