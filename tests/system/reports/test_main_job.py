"""The main job on Docker, where the servers write their logs with skewed clocks."""

import json

import pytest

from tests.support.ground_truth import GUARANTEES, MAIN_JOB, WEAK, compare_reports, read_truth, run_job

pytestmark = pytest.mark.docker
SHORT = "--on docker --nodes 3 --time-limit 15 --interval 2 --combine --seed 1"


@pytest.mark.parametrize(
    ("options", "outcome"), [("--target leader", "valid"), (f"{WEAK} --target follower-1", "violation")]
)
def test_the_reports_show_what_happened(options, outcome, tmp_path):
    _, run = run_job(f"{MAIN_JOB} {SHORT} {options}", tmp_path)
    rows = json.loads((run / "counterexample.json").read_text())["guarantees"]
    assert [(row["guarantee"], row["outcome"]) for row in rows[:3]] == [(name, outcome) for name in GUARANTEES]
    compare_reports(run, read_truth(run))
