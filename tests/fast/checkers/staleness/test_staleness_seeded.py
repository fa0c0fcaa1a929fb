"""Seeded stale reads are counted by node and by fault."""

import pytest

from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.staleness import Staleness
from splitbrain.harness.analysis.verification import verify_verdicts
from tests.support.synthetic_histories import Script


def check(script):
    return Staleness().check(script.history(), Budget(10))


def script_with_lag(versions=True):
    """Three writes, then a read that misses two of them, by 6 and 4 ms, and one that misses none."""

    def version_of(value):
        return (1, value) if versions else None

    script = Script()
    for value in (1, 2, 3):
        script.write(1, value, version_of(value))
    script.wait(0.001)
    script.read(2, 1, version_of(1), node="n2")
    script.read(2, 3, version_of(3), node="n3")
    return script


@pytest.mark.parametrize("versions", [True, False])
def test_writes_that_were_complete_and_missed_are_counted_in_writes_and_in_time(versions):
    verdict = check(script_with_lag(versions))
    assert verdict.answer == "valid"
    assert verdict.counts["reads"] == 2
    assert verdict.counts["stale_reads"] == 1
    assert verdict.counts["k_max"] == 3
    assert verdict.measures["delta_ms_max"] == 4.0
    assert verdict.measures["stale_share"] == 0.5
    figures = "2 at worst, 4.0 ms behind (p99: 4.0 ms)."
    if versions:
        assert verdict.summary == f"1 of 2 reads missed completed writes: {figures}"
    else:
        assert verdict.summary == f"At least 1 of 2 reads missed completed writes: at least {figures}"


def test_each_node_and_each_fault_has_its_own_figures():
    script = Script()
    script.write(1, 1, (1, 1))
    script.fault("start")
    script.write(1, 2, (1, 2))
    script.read(2, 1, (1, 1), node="n1")
    script.fault("stop")
    script.read(2, 2, (1, 2), node="n2")
    parts = {part.checker: part.counts["stale_reads"] for part in check(script).parts}
    assert parts == {
        "staleness: node n1": 1,
        "staleness: node n2": 0,
        "staleness: during partition-1": 1,
        "staleness: outside of faults": 0,
    }


def test_an_indeterminate_write_counts_from_its_first_read():
    script = Script()
    script.write(1, 1, (1, 1))
    script.write(2, 2, end="info")
    script.read(3, 1, (1, 1))
    script.read(3, 2, (1, 2))
    script.read(4, 1, (1, 1))
    assert check(script).counts["stale_reads"] == 1


def test_nothing_to_measure_is_unknown():
    script = Script()
    script.write(1, 1)
    assert check(script).answer == "unknown"


@pytest.mark.parametrize("verify", ["none", "quick", "all"])
def test_the_verdict_is_never_marked_as_unverified(verify):
    script = script_with_lag()
    [verdict] = verify_verdicts(script.history(), [check(script)], [Staleness()], Budget(10), verify)
    assert verdict.not_rechecked == ""
