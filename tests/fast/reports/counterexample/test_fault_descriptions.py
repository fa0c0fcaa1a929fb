"""What a counterexample says about a fault."""

from splitbrain.reports.counterexample.faults import describe_fault_start
from tests.support.synthetic_evidence import build_evidence


def describe_power_failure(*phrases):
    damage = tuple(("n2", phrase) for phrase in phrases)
    return describe_fault_start(build_evidence("power-1", "power", nodes=("n2",), file_damage=damage))


def test_a_power_failure_says_what_it_undid():
    sentence = describe_power_failure("the directory wal was not synced: log-2 gone", "log-1 is torn")
    assert sentence == "n2 loses power. On n2, the directory wal was not synced: log-2 gone; log-1 is torn."
    assert describe_power_failure() == "n2 loses power."


def test_a_power_failure_of_several_nodes_singles_out_no_file():
    damage = (("n1", "watermark is torn"), ("n2", "log is torn"))
    power = build_evidence("power-1", "power", nodes=("n1", "n2"), file_damage=damage)
    assert describe_fault_start(power) == "n1 and n2 lose power. Unsynced changes are lost on n1 and n2."
