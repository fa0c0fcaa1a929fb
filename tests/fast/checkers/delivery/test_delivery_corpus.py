"""Hand-written histories of logs and watch streams get the verdict and the anomaly that their README lists."""

import json
import re

import pytest

from splitbrain.harness.cli import main
from tests.support import ROOT

FOLDER = ROOT / "examples" / "histories" / "delivery"
CASES = re.findall(r"^\| (\S+\.jsonl) \| (\w+) \| (\S*) \|", (FOLDER / "README.md").read_text(), re.MULTILINE)


def test_every_history_is_listed():
    assert len(CASES) == 80
    assert {name for name, _, _ in CASES} == {path.name for path in FOLDER.glob("*.jsonl")}


@pytest.mark.parametrize(("name", "outcome", "anomaly"), CASES)
def test_a_history_gets_its_verdict_and_a_page(name, outcome, anomaly, capsys, tmp_path):
    page = tmp_path / "report.html"
    main(["check", str(FOLDER / name), "--json", "--verify", "all", *(("--html", str(page)) if anomaly else ())])
    result = json.loads(capsys.readouterr().out)
    assert result["outcome"] == outcome.replace("unknown", "inconclusive")
    verdict = result["verdicts"][0]
    assert {reported["name"] for reported in verdict.get("anomalies", ())} == {anomaly} - {""}
    assert not verdict.get("not_rechecked")
    if anomaly:
        assert verdict["anomalies"][0]["sentence"] in page.read_text()
    elif outcome == "unknown":
        assert ("may have read and committed" if "group" in name else "End the history with a drain") in result[
            "reason"
        ]
