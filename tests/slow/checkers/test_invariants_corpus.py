"""Histories that others recorded for simple invariants, checked by checkers that are not the command's default.

docs/contributing/corpus-differences.md explains each verdict. In elle-cli-comments, process 0 runs two operations
at a time. The reader separates them; the test here gives the read a separate process by hand.
"""

from __future__ import annotations

from pathlib import Path

import msgspec
import pytest

from splitbrain.checkers.core.protocol import Budget, Checker
from splitbrain.checkers.datatypes.counter import CounterBounds
from splitbrain.checkers.datatypes.grow_only import SetFull
from splitbrain.checkers.transactions.bank import Bank
from splitbrain.checkers.transactions.comments import Comments
from splitbrain.formats.reader import read_history
from splitbrain.history import Header, History
from splitbrain.history.op import Op
from splitbrain.verdicts.verdict import Verdict
from tests.support.oracle.verification import verify

pytestmark = [pytest.mark.corpus, pytest.mark.extended]

EXPECTED = {
    "set-full": (SetFull(), "elle-cli-set", "valid"),
    "counter-bounds": (CounterBounds(), "elle-cli-counter", "valid"),
}


def check_and_verify(checker: Checker, history: History) -> Verdict:
    verdict = checker.check(history, Budget(60))
    assert verify(history, verdict) == []
    return verdict


@pytest.mark.parametrize(("checker", "file", "answer"), EXPECTED.values(), ids=EXPECTED)
def test_a_history_gets_the_documented_verdict(corpus: Path, checker: Checker, file: str, answer: str) -> None:
    assert check_and_verify(checker, read_history(corpus / f"{file}.jsonl")).answer == answer


def test_the_bank_gains_and_loses_money(corpus: Path) -> None:
    history = read_history(corpus / "elle-cli-bank-tidb.jsonl")
    totals = {sum(op.value.values()) for op in history.events if op.type == "ok" and op.f == "read"}
    assert min(totals) == 97
    assert max(totals) == 267
    verdict = check_and_verify(Bank(), history)
    assert verdict.counts["anomalies"] == 1731
    assert {anomaly.name for anomaly in verdict.anomalies} == {"wrong-total"}


def test_the_summary_says_that_no_counter_was_read(corpus: Path) -> None:
    verdict = check_and_verify(CounterBounds(), read_history(corpus / "elle-cli-counter.jsonl"))
    assert "No counter was read" in verdict.summary


def test_a_reply_is_shown_without_its_comment(corpus: Path) -> None:
    lines = (corpus / "elle-cli-comments.jsonl").read_bytes().splitlines()[1:]
    events = [msgspec.json.decode(line, type=Op) for line in lines]
    for index, op in enumerate(events):
        if op.f == "read":
            events[index] = msgspec.structs.replace(op, process=1)
    verdict = check_and_verify(Comments(), History(Header(), events))
    [anomaly] = verdict.anomalies
    assert anomaly.sentence == "Process 1 saw 430 without 425, which was acknowledged before the write of 430 began."
