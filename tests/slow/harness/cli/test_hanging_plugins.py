"""An installed checker or model that never returns hangs neither `check` nor `run`."""

import json
import os
import subprocess
import sys

import pytest

pytestmark = pytest.mark.extended

PLUGIN = """
from splitbrain import CheckerInfo, Model

class Endless:
    info = CheckerInfo("endless")

    def check(self, history, budget):
        while True:
            pass

MODEL = Model("endless", ("read",), lambda state, call: sum(range(10**18)))
"""
ENTRY_POINTS = """
[splitbrain.checkers]
endless = endless_plugin:Endless
[splitbrain.models]
endless = endless_plugin:MODEL
"""
READS_SEVEN = '{"process":0,"type":"invoke","f":"read"}\n{"process":0,"type":"ok","f":"read","value":7}\n'


@pytest.fixture
def splitbrain(tmp_path):
    """Run a command where the plugin is installed. Returns its exit code and each checker's answer."""
    metadata = tmp_path / "endless-1.dist-info"
    metadata.mkdir()
    (metadata / "METADATA").write_text("Metadata-Version: 2.1\nName: endless\nVersion: 1\n")
    (metadata / "entry_points.txt").write_text(ENTRY_POINTS)
    (tmp_path / "endless_plugin.py").write_text(PLUGIN)
    (tmp_path / "history.jsonl").write_text(READS_SEVEN)

    def run(words):
        command = [sys.executable, "-m", "splitbrain", *words.split(), "--json"]
        environment = os.environ | {"PYTHONPATH": str(tmp_path)}
        ended = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, check=False, timeout=120)
        verdicts = json.loads(ended.stdout)["verdicts"]
        return ended.returncode, {verdict["checker"]: verdict["answer"] for verdict in verdicts}

    return run


def test_a_check_ends_and_keeps_the_violation_that_another_checker_found(splitbrain):
    code, answers = splitbrain("check history.jsonl --model register --check endless,linearizability --check-timeout 3")
    assert code == 1
    assert answers["endless"] == "unknown"
    assert answers["linearizability"] == "invalid"


@pytest.mark.parametrize("options", ["", "--check linearizability --jobs 2"])
def test_a_check_and_its_html_report_end_although_the_model_does_not(splitbrain, tmp_path, options):
    code, answers = splitbrain(f"check history.jsonl --model endless --check-timeout 3 --html page.html {options}")
    assert code == 2
    assert answers["linearizability"] == "unknown"
    assert (tmp_path / "page.html").exists()


def test_a_run_ends_inconclusive(splitbrain, tmp_path):
    (tmp_path / "plan.toml").write_text("time_limit_s = 1\ncheck_timeout_s = 3\nnemesis = []\nseed = 1\n")
    code, answers = splitbrain("run plan.toml --check endless,linearizability --store store")
    assert code == 2
    assert answers["endless"] == "unknown"
    assert answers["linearizability"] == "valid"
