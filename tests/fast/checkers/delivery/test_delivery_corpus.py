"""Hand-written histories of logs and watch streams get the verdict and the anomaly that their README lists."""

import json
import re

import pytest

from splitbrain.harness.cli import main
from tests.support import ROOT

DIRECTORY = ROOT / "examples" / "histories" / "delivery"
# The rows of the README's table: (file, outcome, anomaly or "").
CASES = re.findall(r"^\| (\S+\.jsonl) \| (\w+) \| (\S*) \|", (DIRECTORY / "README.md").read_text(), re.MULTILINE)


def test_every_history_is_listed():
    assert len(CASES) == 82
    assert {name for name, _, _ in CASES} == {path.name for path in DIRECTORY.glob("*.jsonl")}


@pytest.mark.parametrize(("name", "outcome", "anomaly"), CASES)
def test_a_history_gets_its_verdict_and_an_html_report(name, outcome, anomaly, capsys, tmp_path):
    page = tmp_path / "report.html"
    arguments = ["check", str(DIRECTORY / name), "--json", "--verify", "all"]
    if anomaly:
        arguments += ["--html", str(page)]
    main(arguments)
    result = json.loads(capsys.readouterr().out)
    assert result["outcome"] == outcome.replace("unknown", "inconclusive")
    verdict = result["verdicts"][0]
    names = {reported["name"] for reported in verdict.get("anomalies", ())}
    assert not verdict.get("not_rechecked")
    if anomaly:
        assert names == {anomaly}
        assert verdict["anomalies"][0]["sentence"] in page.read_text()
    else:
        assert not names
        if outcome == "unknown":
            reason = "may have read and committed" if "group" in name else "End the history with a drain"
            assert reason in result["reason"]
