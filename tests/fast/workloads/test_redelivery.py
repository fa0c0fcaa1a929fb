"""A queue that guarantees at-least-once may deliver again and late, but must not lose anything."""

import json
import re
from collections import Counter

import pytest

from splitbrain import Budget, Header, History, Op, run_plan
from splitbrain.checkers.datatypes.total_queue import AtLeastOnce
from splitbrain.harness.cli import main
from splitbrain.harness.runs.preparation import prepare_test
from splitbrain.history.op import FINAL_READS, FINAL_READS_TIMED_OUT, NEMESIS
from splitbrain.system_under_test.leader_follower.system import SYSTEM

PUT = ("enqueue", 1)
GOT = ("dequeue", 1)
EMPTY = ("dequeue", None)
PLAN = {"check": ["at-least-once"], "nodes": 1, "nemesis": [], "time_limit_s": 1, "rate": 100, "concurrency": 2}


def list_events(steps):
    events = []
    for f, value in steps:
        if f in (FINAL_READS, FINAL_READS_TIMED_OUT):
            events.append({"process": NEMESIS, "type": "info", "f": f})
            continue
        events.append({"process": 0, "type": "invoke", "f": f, "value": value if f == "enqueue" else None})
        events.append({"process": 0, "type": "ok", "f": f, "value": value})
    return events


@pytest.mark.parametrize(
    ("steps", "options", "code", "text"),
    [
        ([PUT, GOT, GOT, EMPTY], "--model total-queue", 0, "1 redelivered, which is allowed"),
        ([PUT, GOT, GOT, EMPTY], "--check at-least-once", 0, "1 redelivered, which is allowed"),
        ([PUT, GOT, GOT, EMPTY], "--check exactly-once", 1, "add --check at-least-once"),
        ([PUT, EMPTY, GOT], "--check at-least-once", 0, "no duplicates"),
        ([PUT, EMPTY], "--check at-least-once", 1, "Lost element"),
        ([PUT, EMPTY, ("enqueue", 2), ("dequeue", 2)], "--check at-least-once", 2, "was not drained at the end"),
    ],
)
def test_check_allows_a_redelivery_and_needs_a_drain_for_a_loss(steps, options, code, text, tmp_path, capsys):
    path = tmp_path / "history.jsonl"
    path.write_text("".join(json.dumps(event) + "\n" for event in list_events(steps)))
    assert main(["check", str(path), *options.split()]) == code
    assert text in " ".join(capsys.readouterr().out.split())


@pytest.mark.parametrize(
    ("steps", "answer"),
    [
        ([PUT, EMPTY], "unknown"),
        ([PUT, EMPTY, (FINAL_READS, None)], "unknown"),
        ([PUT, EMPTY, (FINAL_READS, None), ("enqueue", 2)], "unknown"),
        ([PUT, (FINAL_READS, None), EMPTY], "invalid"),
        ([PUT, (FINAL_READS, None), EMPTY, (FINAL_READS_TIMED_OUT, None)], "invalid"),
        ([PUT, ("enqueue", 2), (FINAL_READS, None), GOT, EMPTY, (FINAL_READS_TIMED_OUT, None)], "unknown"),
    ],
)
def test_in_a_run_only_a_final_read_drains_a_queue(steps, answer):
    events = [Op(index=index, **event) for index, event in enumerate(list_events(steps))]
    history = History(Header(model="queue", plan="digest"), events)
    assert AtLeastOnce().check(history, Budget()).answer == answer


class HidingQueues:
    """Queues in memory, which hide the first element that they get until `returns_s`, and deliver the second twice."""

    def __init__(self, returns_s):
        self.returns_s = returns_s
        self.queues = {}
        self.enqueues = []

    async def invoke(self, op):
        queue = self.queues.setdefault(op.key, [])
        if op.f == "enqueue":
            copies = {0: 0, 1: 2}.get(len(self.enqueues), 1)
            self.enqueues.append(op)
            queue += [op.value] * copies
            return op.ok(op.value)
        if op.time > self.returns_s * 1e9 and op.key == self.enqueues[0].key:
            self.returns_s = float("inf")
            return op.ok(self.enqueues[0].value)
        return op.ok(queue.pop(0) if queue else None)

    async def close(self):
        pass


@pytest.mark.parametrize(("returns_s", "outcome", "lost"), [(30, "valid", 0), (1000, "violation", 1)])
def test_the_drain_waits_for_an_element_that_is_held_back(returns_s, outcome, lost, monkeypatch):
    queues = HidingQueues(returns_s)
    monkeypatch.setattr(type(SYSTEM), "client", lambda *_: queues)
    result = run_plan(PLAN).result
    assert result.outcome == outcome
    assert (result.verdicts[0].counts["lost"], result.verdicts[0].counts["duplicates"]) == (lost, 1)


class ShyQueues:
    """Lossless queues in memory, of which only every fourth dequeue can return an element."""

    def __init__(self):
        self.queues = {}
        self.dequeues = Counter()

    async def invoke(self, op):
        queue = self.queues.setdefault(op.key, [])
        if op.f == "enqueue":
            queue.append(op.value)
            return op.ok(op.value)
        self.dequeues[op.key] += 1
        return op.ok(queue.pop(0) if queue and self.dequeues[op.key] % 4 == 0 else None)

    async def close(self):
        pass


def test_the_drain_empties_a_queue_that_often_looks_empty(monkeypatch):
    queues = ShyQueues()
    monkeypatch.setattr(type(SYSTEM), "client", lambda *_: queues)
    assert run_plan(PLAN | {"time_limit_s": 3}).result.outcome == "valid"
    assert queues.queues["k0"] == queues.queues["k1"] == []


class ForgetfulQueues(ShyQueues):
    """The first dequeue that finds an element takes it, and times out."""

    has_timed_out = False

    async def invoke(self, op):
        answer = await super().invoke(op)
        if op.f == "dequeue" and answer.value is not None and not self.has_timed_out:
            self.has_timed_out = True
            return op.info("timeout")
        return answer


def test_the_headline_says_if_only_indeterminate_dequeues_explain_an_element(monkeypatch):
    queues = ForgetfulQueues()
    monkeypatch.setattr(type(SYSTEM), "client", lambda *_: queues)
    result = run_plan(PLAN).result
    assert result.outcome == "valid"
    assert re.search(r" 1 of \d+ acknowledged elements may be lost", result.headline)


def test_the_guarantee_chooses_the_queue_and_checks_no_order():
    test = prepare_test(PLAN)
    assert (test.plan.workload, [checker.info.name for checker in test.checkers]) == ("queue", ["at-least-once"])
