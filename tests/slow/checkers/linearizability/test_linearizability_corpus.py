"""Register and mutex histories that others recorded: counterexamples are short."""

from __future__ import annotations

import csv
from pathlib import Path

import pytest

from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.linearizability import Linearizability
from splitbrain.checkers.linearizability.register import MODELS
from splitbrain.formats.reader import read_history

pytestmark = [pytest.mark.corpus, pytest.mark.extended]
BUDGET_S = 20.0


def known_verdicts(corpus: Path) -> list[tuple[Path, bool]]:
    with (corpus / "manifest.csv").open(encoding="utf-8") as lines:
        rows = [row for row in csv.DictReader(lines) if row["model"] in (*MODELS, "mutex") and row["expected"]]
    return [(corpus / row["file"], row["expected"] == "True") for row in rows]


def test_proofs_of_recorded_violations_are_short(corpus: Path) -> None:
    longest = 0
    for path, expected in known_verdicts(corpus):
        if not expected:
            [anomaly] = Linearizability().check(read_history(path), Budget(BUDGET_S)).anomalies
            longest = max(longest, len(anomaly.ops))
    assert longest <= 12
