"""What a story says about a fault."""

from splitbrain.harness.verdicts.result import FaultEvidence
from splitbrain.reports.story.faults import describe_fault_start


def describe_power_failure(evidence):
    return describe_fault_start(FaultEvidence("power-1", "power", nodes=("n2",), evidence=(evidence, "n2 running")))


def test_a_power_failure_says_what_it_undid():
    evidence = "n2 stopped; bytes lost: 31; on n2, the folder wal was not synced: log-2 gone; on n2, log-1 is torn"
    assert describe_power_failure(evidence) == "n2 loses power. On n2, the folder wal was not synced: log-2 gone."
    assert describe_power_failure("n2 stopped; bytes lost: 0") == "n2 loses power."
