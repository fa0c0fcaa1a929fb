"""A checker in a separate process returns its verdict, or is killed when it exceeds its limits."""

import importlib.util
import os
import resource
import sys
import threading
import time
from dataclasses import dataclass, replace

import numpy as np
import pytest

from splitbrain import Model
from splitbrain.checkers.core import separate_process
from splitbrain.checkers.core.compose import check_all, run_checker
from splitbrain.checkers.core.protocol import Budget, CheckerInfo
from splitbrain.checkers.core.recheck import TOO_LONG, recheck
from splitbrain.checkers.core.separate_process import check_isolated
from splitbrain.checkers.core.verdict_facts import with_checker_info
from splitbrain.checkers.linearizability import Linearizability
from splitbrain.checkers.models import IMPOSSIBLE
from splitbrain.history import Header, History
from splitbrain.history.op import Op
from splitbrain.verdicts.verdict import Anomaly, Verdict

HISTORY = History(Header(model="register"), (Op(index=0, process=0, type="invoke", f="read"),))
WITHOUT_LINUX = """
import pathlib, resource
del resource.setrlimit
exists = pathlib.Path.exists
pathlib.Path.exists = lambda path: not str(path).startswith("/proc") and exists(path)
"""


@dataclass(frozen=True)
class FakeChecker:
    """Answers, hangs, exits, raises or runs out of memory, depending on `how`."""

    how: str
    info = CheckerInfo("fake")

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
        if self.how == "creep":
            # After an exec, Linux starts the peak at that of the parent.
            blocks = range(resource.getrusage(resource.RUSAGE_SELF).ru_maxrss // 1024 + 300)
            _kept = [np.ones(1 << 20, dtype=np.int8) for _ in blocks]
        anomaly = Anomaly(name="lost", guarantee="durability", sentence="one was lost", ops=(0,), decisive_op=0)
        return Verdict(
            checker=self.info.name, answer="invalid", summary=f"{len(history.events)} events", anomalies=(anomaly,)
        )


def check_fake(how, seconds=300.0, mebibytes=0, listener=None):
    return check_isolated(HISTORY, FakeChecker(how), Budget(seconds, mebibytes=mebibytes, listener=listener))


def test_the_verdict_is_returned_unchanged():
    assert check_fake("answer") == with_checker_info(FakeChecker("answer").check(HISTORY, Budget()), FakeChecker.info)


def test_progress_is_forwarded():
    progress = []
    check_fake("answer", listener=progress.append)
    assert progress == ["1 of 2 keys decided"]


def test_a_checker_that_hangs_is_killed_and_its_progress_is_reported():
    verdict = check_fake("sleep", seconds=4)
    assert verdict.answer == "unknown"
    assert verdict.reason == "it did not finish within its time limit of 4 s and was killed; 1 of 2 keys decided."


def test_a_checker_that_needs_too_much_memory_is_unknown():
    verdict = check_fake("grow", mebibytes=200)
    assert verdict.answer == "unknown"
    assert verdict.reason == "it needed more than its 200 MiB; 1 of 2 keys decided."


def test_memory_is_limited_without_linux_specific_features(tmp_path, monkeypatch):
    (tmp_path / "sitecustomize.py").write_text(WITHOUT_LINUX)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=os.pathsep)
    monkeypatch.setattr(separate_process, "_STATUS", tmp_path / "none")
    separate_process.terminate_idle_processes()
    assert check_fake("creep", mebibytes=50).reason == "it needed more than its 50 MiB; 1 of 2 keys decided."
    assert check_fake("answer", mebibytes=50).answer == "invalid"


def test_a_checker_whose_process_dies_is_unknown():
    verdict = check_fake("die")
    assert verdict.reason == "its process exited with status 9; 1 of 2 keys decided."


def test_a_checker_that_raises_is_unknown_with_its_error():
    assert check_fake("raise").reason == "the checker failed with ValueError: a bug."


# ── plugins ─────────────────────────────────────────────────────────────────────────────────────────────────────────

READ = Op(index=0, process=0, type="invoke", f="read")
READS_SEVEN = History(Header(model="register"), (READ, Op(index=1, process=0, type="ok", f="read", value=7)))


class EndlessChecker:
    """Never returns, and stays in one call into C, where no exception could reach it."""

    info = CheckerInfo("endless")

    def check(self, history, budget):
        return sum(range(10**18))

    def verify(self, history, verdict):
        return [lambda: sum(range(10**18))]


class ProcessIdChecker:
    info = CheckerInfo("process-id")

    def check(self, history, budget):
        return Verdict(self.info.name, "valid", counts={"process": os.getpid()})


def test_a_checker_that_never_polls_does_not_hide_the_violations_that_others_find():
    checkers = [EndlessChecker(), FakeChecker("answer"), Linearizability()]
    verdicts = check_all(READS_SEVEN, checkers, Budget(1.0))
    assert [verdict.answer for verdict in verdicts] == ["unknown", "invalid", "invalid"]


def test_a_verifier_that_never_polls_is_ended():
    assert recheck(HISTORY, Verdict("endless", "valid"), EndlessChecker(), 0.1) == ("", f"not verified: {TOO_LONG}")


@pytest.mark.parametrize(
    ("step", "seconds", "answer"),
    [
        (lambda state, call: state, 60, "valid"),
        (lambda state, call: IMPOSSIBLE, 60, "invalid"),
        (lambda state, call: sum(range(10**18)), 0.1, "unknown"),
    ],
)
def test_a_model_is_checked_even_if_it_is_made_of_lambdas_and_is_ended_if_it_never_returns(step, seconds, answer):
    checker = Linearizability(Model(name="mine", fs=("read",), step=step))
    assert run_checker(READS_SEVEN, checker, Budget(seconds)).answer == answer


def test_many_checks_share_one_process():
    processes = {run_checker(HISTORY, ProcessIdChecker(), Budget(60)).counts["process"] for _ in range(20)}
    assert len(processes) == 1
    assert os.getpid() not in processes


def test_a_checker_that_polls_stays_in_this_process():
    checker = ProcessIdChecker()
    checker.info = replace(checker.info, polls_budget=True)
    assert run_checker(HISTORY, checker, Budget(60)).counts["process"] == os.getpid()


def test_a_checker_from_a_file_outside_the_search_path_is_found(tmp_path, monkeypatch):
    file = tmp_path / "anywhere.py"
    file.write_text(
        "from splitbrain import CheckerInfo, Verdict\n"
        "class Mine:\n"
        "    info = CheckerInfo('mine')\n"
        "    def check(self, history, budget): return Verdict('mine', 'valid')\n"
    )
    spec = importlib.util.spec_from_file_location("loaded_by_path", file)
    module = importlib.util.module_from_spec(spec)
    monkeypatch.setitem(sys.modules, spec.name, module)
    spec.loader.exec_module(module)
    assert run_checker(HISTORY, module.Mine(), Budget(60)).answer == "valid"


def test_a_checker_that_cannot_be_copied_gets_a_hint_what_to_do():
    checker = ProcessIdChecker()
    checker.lock = threading.Lock()
    verdict = run_checker(HISTORY, checker, Budget(60))
    assert verdict.answer == "unknown"
    assert "let it poll its budget, and set polls_budget" in verdict.reason
