"""A checker in a separate process returns its verdict, or is killed when it exceeds its budget."""

import os
import time
from dataclasses import dataclass

import numpy as np

from splitbrain.checkers.protocol import Budget
from splitbrain.checkers.separate_process import check_isolated
from splitbrain.harness.history import Header, History
from splitbrain.harness.history.op import Op
from splitbrain.harness.history.verdict import Anomaly, Verdict

HISTORY = History(Header(model="register"), (Op(0, None, 0, "invoke", "read"),))


def load():
    return HISTORY


@dataclass(frozen=True)
class FakeChecker:
    """Answers, hangs, exits, raises or runs out of memory, depending on `how`."""

    how: str
    name: str = "fake"

    def check(self, history, budget):
        budget.report("1 of 2 keys decided")
        if self.how == "sleep":
            time.sleep(60)
        if self.how == "die":
            os._exit(9)
        if self.how == "raise":
            raise ValueError("a bug")
        if self.how == "grow":
            np.ones(2_000_000_000, dtype=np.int8)
        anomaly = Anomaly("lost", "durability", "one was lost", ops=(0,), culprit=0)
        return Verdict(self.name, "invalid", f"{len(history.events)} events", (anomaly,))


def isolated(how, seconds=300.0, mebibytes=0, listener=None):
    return check_isolated(load, FakeChecker(how), Budget(seconds, mebibytes=mebibytes, listener=listener))


def test_the_verdict_comes_back_as_the_checker_gave_it():
    assert isolated("answer") == FakeChecker("answer").check(HISTORY, Budget())


def test_progress_is_passed_on():
    progress = []
    isolated("answer", listener=progress.append)
    assert progress == ["1 of 2 keys decided"]


def test_a_checker_that_hangs_is_killed_and_its_progress_is_reported(monkeypatch):
    # The clock stands still until the process reports progress, however long it takes to start.
    progress = []
    monkeypatch.setattr("splitbrain.harness.base.deadline.now_ns", lambda: 5 * 10**9 if progress else 0)
    verdict = isolated("sleep", seconds=4, listener=progress.append)
    assert verdict.answer == "unknown"
    assert verdict.reason == "it did not end within its budget of 4 s and was ended; 1 of 2 keys decided."


def test_a_checker_that_needs_too_much_memory_is_unknown():
    verdict = isolated("grow", mebibytes=200)
    assert verdict.answer == "unknown"
    assert verdict.reason == "it needed more than its 200 MiB; 1 of 2 keys decided."


def test_a_checker_whose_process_dies_is_unknown():
    verdict = isolated("die")
    assert verdict.reason == "its process ended with status 9 before it had a verdict; 1 of 2 keys decided."


def test_a_checker_that_raises_is_unknown_with_its_error():
    assert isolated("raise").reason == "the checker failed with ValueError: a bug."
