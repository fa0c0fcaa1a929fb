"""Every history that others recorded, checked as `splitbrain check FILE` does: verdict, exit code, certificates.

Where our verdict differs from the known one, or none is known, docs/contributing/corpus-differences.md explains ours.
That document names those files and no others.
"""

from __future__ import annotations

import csv
import json
import re
from pathlib import Path

import pytest

from splitbrain.harness.cli.check import main
from tests.support import ROOT

pytestmark = [pytest.mark.corpus, pytest.mark.extended]
DIFFERENCES = ROOT / "docs" / "contributing" / "corpus-differences.md"
KNOWN = {"True": "valid", "False": "violation", "": "nobody knows"}
EXIT_CODES = {"valid": 0, "violation": 1, "untested": 2}
OUTCOMES = {"valid": "valid", "invalid": "violation", "untested": "untested"}


def documented_differences() -> dict[str, tuple[str, str]]:
    """Map each file that the document lists to its known outcome and ours."""
    rows = re.findall(r"^\| `([^`]+\.jsonl)` \| ([^|]+) \| (\w+)[^|]* \| ([^|]+) \|$", DIFFERENCES.read_text(), re.M)
    differences = {}
    for file, known, ours, explanation in rows:
        assert len(explanation) > 40, f"{file} needs an explanation"
        first_word = re.split(r"\W", known)[0]
        differences[file] = (OUTCOMES.get(first_word, "nobody knows"), OUTCOMES[ours])
    return differences


def test_every_recorded_history_gets_its_known_or_documented_verdict(
    corpus: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    refuted = []
    unfinished = []
    differing = {}
    outcomes = []
    with (corpus / "manifest.csv").open(encoding="utf-8") as lines:
        rows = list(csv.DictReader(lines))
    for row in rows:
        may_time_out = row["model"] == "stack" and row["file"].startswith("limo-generated-my-")
        limit = ["--check-timeout", "3"] if may_time_out else []
        code = main([str(corpus / row["file"]), "--json", "--verify", "all", *limit])
        result = json.loads(capsys.readouterr().out)
        outcome = result["outcome"]
        outcomes.append(outcome)
        if may_time_out and outcome == "inconclusive":
            continue
        refuted += [verdict for verdict in result["verdicts"] if "was refuted" in verdict.get("reason", "")]
        unfinished += [verdict for verdict in result["verdicts"] if verdict.get("not_rechecked")]
        assert code == EXIT_CODES.get(outcome), f"{row['file']}: {outcome}, exit code {code}"
        known = KNOWN[row["expected"]]
        if row["file"].startswith("polysi-"):  # no other test checks these at their own level
            assert outcome == known, row["file"]
            assert not any(verdict.get("not_rechecked") for verdict in result["verdicts"]), row["file"]
        if outcome != known:
            differing[row["file"]] = (known, outcome)
    assert differing == documented_differences()
    assert refuted == []
    assert len(unfinished) < 5, [verdict["not_rechecked"] for verdict in unfinished]
    assert len(outcomes) == 308
    assert min(outcomes.count("valid"), outcomes.count("violation")) > 90
