"""Seeded stale reads are counted by node and by fault, explained and verified."""

import msgspec
import pytest

from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.staleness import Staleness
from splitbrain.verdicts.verdict import Anomaly
from tests.support.oracle.verification import verify
from tests.support.synthetic_histories import Script


def check(script, **bounds):
    history = script.history()
    verdict = Staleness(**bounds).check(history, Budget(10))
    assert verify(history, verdict) == []
    return verdict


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
    assert verdict.measures["stale_share"] == verdict.measures["stale_after_1_ms"] == 0.5
    assert "stale_after_10_ms" not in verdict.measures
    figures = "2 at worst, 4.0 ms behind (p99: 4.0 ms)."
    if versions:
        assert verdict.summary == f"1 of 2 reads missed completed writes: {figures}"
    else:
        assert verdict.summary == f"At least 1 of 2 reads missed completed writes: at least {figures}"


def test_a_bound_on_k_turns_the_measure_into_a_verdict():
    script = script_with_lag()
    verdict = check(script, k_max=2)
    assert verdict.answer == "invalid"
    (anomaly,) = verdict.anomalies
    assert anomaly.sentence == (
        "At k, p2 read 1 (version 1.1) from n2, although 2 newer writes were complete, the first of them 4.0 ms"
        " before; the newest is 3 (version 1.3)."
    )
    assert anomaly.ops == (2, 4, 6)
    assert anomaly.decisive_op == 6
    assert check(script, k_max=3).answer == "valid"


def test_a_bound_on_time_turns_the_measure_into_a_verdict():
    assert check(script_with_lag(), delta_ms_max=3.9).answer == "invalid"
    assert check(script_with_lag(), delta_ms_max=4.0).answer == "valid"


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


def test_without_versions_a_key_has_a_minimum_k_and_a_gamma():
    script = Script()
    for value in (1, 2):
        script.write(1, value)
    script.read(1, 1)
    verdict = check(script)
    assert verdict.counts["keys_2_atomic"] == 1
    assert verdict.measures["gamma_ms_max"] == verdict.measures["gamma_ms_read_p99"] == 1.0
    assert verdict.measures["delta_atomicity_ms_max"] == pytest.approx(1.0, abs=0.002)
    assert check(script, k_max=2).answer == "valid"
    assert "cannot be confirmed for 1 of 1 keys" in check(script, delta_ms_max=100.0).reason


def test_gamma_of_reads_is_reported_by_node_and_by_fault():
    script = Script()
    for value in (1, 2):
        script.write(1, value)
    script.fault("start")
    script.read(1, 1, node="n1")
    script.fault("stop")
    script.read(1, 2, node="n2")
    verdict = check(script)
    gammas = {part.checker: part.measures["gamma_ms_read_max"] for part in verdict.parts}
    assert gammas.pop("staleness: node n1") == gammas.pop("staleness: during partition-1") > 0
    assert gammas == {"staleness: node n2": verdict.measures["gamma_ms_max"], "staleness: outside of faults": 3.0}
    assert msgspec.json.decode(msgspec.json.encode(verdict), type=type(verdict)) == verdict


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


def test_the_verifier_rejects_wrong_figures():
    script = script_with_lag()
    history = script.history()
    valid = Staleness().check(history, Budget(10))
    forged = msgspec.structs.replace(
        valid, certificate=valid.certificate | {"worst": {"k": 1, "delta_ns": 0, "reads": 2}}
    )
    assert "the worst k and delta are 3" in verify(history, forged)[0]
    bounded = msgspec.structs.replace(
        valid, certificate=valid.certificate | {"bounds": {"k_max": 2, "delta_ms_max": None}}
    )
    assert "exceeds the staleness bound" in verify(history, bounded)[0]
    invalid = Staleness(k_max=2).check(history, Budget(10))
    certificate = invalid.anomalies[0].certificate

    def verify_with(**fields):
        anomaly = Anomaly(
            name="stale-read", guarantee="staleness", sentence="", rule="too-stale", certificate=certificate | fields
        )
        return verify(history, msgspec.structs.replace(invalid, anomalies=(anomaly,)))

    assert "has different measurements" in verify_with(k=9)[0]
    assert "has different measurements" in verify_with(read=8)[0]
    assert "within the staleness bound" in verify_with(bounds={"k_max": 5, "delta_ms_max": None})[0]
    assert "cannot be read" in verify_with(bounds={})[0]
    assert verify(history, msgspec.structs.replace(invalid, anomalies=())) == ["it shows no anomaly."]
