"""Queues and mutexes that others recorded: the fast paths give the known verdict."""

from __future__ import annotations

import csv
import functools
from pathlib import Path

import pytest

from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.linearizability import Linearizability
from splitbrain.formats.reader import read_history
from splitbrain.verdicts.verdict import Verdict
from tests.support.comparisons.structures import FAST_RULES
from tests.support.oracle.verification import verify

pytestmark = [pytest.mark.corpus, pytest.mark.extended]


def known_verdicts(corpus: Path) -> list[tuple[Path, str, bool]]:
    with (corpus / "manifest.csv").open(encoding="utf-8") as lines:
        rows = [row for row in csv.DictReader(lines) if row["model"] in FAST_RULES and row["expected"]]
    return [(corpus / row["file"], row["model"], row["expected"] == "True") for row in rows]


@functools.cache
def check_all(corpus: Path) -> list[tuple[Path, str, bool, Verdict]]:
    results = []
    for path, model, expected in known_verdicts(corpus):
        history = read_history(path)
        verdict = Linearizability(model).check(history, Budget(5))
        assert verify(history, verdict) == [], path.name
        results.append((path, model, expected, verdict))
    return results


def test_every_queue_and_mutex_gets_its_known_verdict(corpus: Path) -> None:
    wrong = []
    for path, _, is_valid, verdict in check_all(corpus):
        known = "valid" if is_valid else "invalid"
        if verdict.answer not in ("unknown", known):
            wrong.append(f"{path.name}: {verdict.answer}, {verdict.reason}")
    assert not wrong, "\n".join(wrong)


def test_none_falls_back_to_the_search(corpus: Path) -> None:
    assert not [path for path, _, _, verdict in check_all(corpus) if verdict.counts["keys_searched"]]


def test_violations_are_shown_by_few_operations(corpus: Path) -> None:
    sizes = {}
    for path, _, _, verdict in check_all(corpus):
        if verdict.anomalies and not verdict.counts["keys_searched"]:
            sizes[path.name] = len(verdict.anomalies[0].ops)
    assert max(sizes.values()) <= 12, sizes


def test_there_are_histories_of_both_kinds(corpus: Path) -> None:
    kinds = {(model, expected) for _, model, expected in known_verdicts(corpus)}
    assert {("queue", True), ("queue", False), ("mutex", False)} <= kinds
