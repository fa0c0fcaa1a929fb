"""Transaction histories that others recorded get the known verdict at each level, with a verified certificate.

docs/contributing/corpus-differences.md says where we differ, and why. Those files are named here as well.
"""

from __future__ import annotations

import csv
import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.transactions.checker import Transactions
from splitbrain.formats.reader import read_history
from splitbrain.history import History
from splitbrain.verdicts.verdict import Verdict
from tests.support.oracle.verification import verify

pytestmark = [pytest.mark.corpus, pytest.mark.extended]
MODELS = ("list-append", "rw-register")
BUDGET_S = 120.0
DIFFERENT = {
    "elle-cli-rw-register.jsonl": "garbage-read",
    "elle-test-rw-register-034.jsonl": "G1c",
    "elle-test-rw-register-038.jsonl": "garbage-read",
}
"""Files that we check otherwise, and what we see there."""
AWDIT_LEVELS = {"read-committed": "monotonic-read-committed", "read-atomic": "strong-session-read-atomic"}
"""AWDIT means the levels of Biswas and Enea, which keep the order of sessions."""
LATE_FAILED_WRITE = "elle-test-rw-register-029.jsonl"
"""Elle calls it G1a, although the failed write began after the read had ended."""
OUR_NAMES = {
    "G0": {"G0"},
    "G1a": {"G1a"},
    "G1c": {"G1c"},
    "G1c-realtime": {"garbage-read"},
    "G2-item": {"G2-item"},
    "G-single-item-realtime": {"G-single-realtime"},
    "G-nonadjacent-item": {"G-nonadjacent"},
    "G-nonadjacent-item-process": {"G-nonadjacent-process"},
    "cyclic-versions": {"G-single-realtime", "garbage-read"},
    "dirty-update": {"dirty-update"},
    "future-read": {"future-read"},
    "internal": {"non-repeatable-read"},
}
"""Our names for what a header says that Elle found."""


def list_recorded(corpus: Path) -> Iterator[tuple[Path, str]]:
    with (corpus / "manifest.csv").open(encoding="utf-8") as lines:
        for row in csv.DictReader(lines):
            if row["model"] in MODELS:
                yield corpus / row["file"], {"True": "valid", "False": "invalid"}.get(row["expected"], "")


def read_header(path: Path) -> dict[str, object]:
    with path.open(encoding="utf-8") as lines:
        fields = json.loads(lines.readline())
    assert isinstance(fields, dict)
    return fields


def check_and_verify(history: History, level: str) -> Verdict:
    verdict = Transactions(level).check(history, Budget(BUDGET_S))
    assert verify(history, verdict) == []
    return verdict


def read_known_answers(path: Path) -> dict[str, str]:
    """Return the known result for each level that a file's header lists, under our name of the level."""
    levels = read_header(path).get("levels") or {}
    assert isinstance(levels, dict)
    answers = {}
    for name, holds in levels.items():
        # "snapshot-isolation (Elle rw-register)" is Elle's word for what it did not refute.
        level = name.split(" ")[0]
        if path.name.startswith("awdit-"):
            level = AWDIT_LEVELS.get(level, level)
        answers[level] = "valid" if holds else "invalid"
    return answers


def test_every_recorded_history_gets_its_known_verdict_at_every_level(corpus: Path) -> None:
    wrong = []
    levels = 0
    for path, expected in list_recorded(corpus):
        history = read_history(path)
        own_level = read_header(path).get("level")
        # The level "" stands for the history's own level.
        for level, answer in {"": expected, **read_known_answers(path)}.items():
            levels += 1
            is_repetition = level == own_level and answer == expected
            if not answer or is_repetition:
                continue
            if level == "" and path.name in DIFFERENT:
                continue
            if level == "" and path.name.startswith("polysi-"):  # seconds each; test_whole_corpus.py has them
                continue
            verdict = check_and_verify(history, level)
            if verdict.answer != answer:
                wrong.append(f"{path.name}, {level or 'its own level'}: {verdict.answer}, {verdict.reason}")
    assert not wrong, "\n".join(wrong)
    assert levels >= 80


@pytest.mark.parametrize("name", DIFFERENT)
def test_a_differing_verdict_has_the_documented_anomaly(corpus: Path, name: str) -> None:
    verdict = check_and_verify(read_history(corpus / name), "")
    assert verdict.answer == "invalid"
    assert DIFFERENT[name] in {anomaly.name for anomaly in verdict.anomalies}


def test_the_anomalies_that_elle_reports_are_found(corpus: Path) -> None:
    missed = []
    compared = 0
    for path, _ in list_recorded(corpus):
        anomalies = read_header(path).get("anomalies") or []
        assert isinstance(anomalies, list)
        if not anomalies:
            continue
        names = {anomaly.name for anomaly in check_and_verify(read_history(path), "").anomalies}
        for anomaly in anomalies:
            if anomaly not in OUR_NAMES:
                continue
            compared += 1
            wanted = {"garbage-read"} if path.name == LATE_FAILED_WRITE else OUR_NAMES[anomaly]
            if names and wanted.isdisjoint(names):
                missed.append(f"{path.name}: {anomaly}; we say {sorted(names)}")
    assert not missed, "\n".join(missed)
    assert compared >= 14
