"""The main job on Docker, where the servers write their logs with skewed clocks."""

import json

import pytest

from splitbrain.formats.reader import read_history
from splitbrain.history.op import CPU_LOAD, LEADER_SEEN
from splitbrain.observations.faults import fault_windows
from tests.support.ground_truth import GUARANTEES, MAIN_JOB, WEAK, compare_reports, read_truth, run_job

pytestmark = pytest.mark.docker
SHORT = "--on docker --nodes 3 --time-limit 15 --interval 2 --combine --seed 1"


@pytest.mark.parametrize(("options", "outcome"), [("", "valid"), (f"{WEAK} --target follower-1", "violation")])
def test_the_reports_show_what_happened(options, outcome, tmp_path):
    _, run = run_job(f"{MAIN_JOB} {SHORT} {options}", tmp_path)
    rows = json.loads((run / "counterexample.json").read_text())["guarantees"]
    assert [(row["guarantee"], row["outcome"]) for row in rows[:3]] == [(name, outcome) for name in GUARANTEES]
    events = read_history(run).fault_events
    assert [0 < op.value <= 1 for op in events if op.f == CPU_LOAD] == [True]
    if not options:  # the default target forces a failover
        first = next(fault for fault in fault_windows(events) if fault.kind == "partition")
        assert first.roles == ("leader",)
        assert any(op.f == LEADER_SEEN and first.overlaps(op.index, op.index) for op in events)
    compare_reports(run, read_truth(run))
