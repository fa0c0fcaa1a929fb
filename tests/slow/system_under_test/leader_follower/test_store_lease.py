"""Leases and bounded reads under random schedules, with clocks that drift and jump."""

import pytest

from tests.support.leader_follower.store_pump import Pump

READS = ("write", "cas", "lease", "bounded", "leader", "session")


@pytest.mark.extended
@pytest.mark.parametrize("drift", [0.0, 0.1, 0.4])
def test_leases_never_overlap_while_drift_is_within_the_configured_bound(drift):
    held = 0
    for seed in range(50):
        options = {"lease_ms": 300, "drift_ppm": int(drift * 1_000_000), "max_lag_ms": 250, "modes": READS}
        pump = Pump(seed, lease="monotonic", drift=drift, **options).run()
        pump.check_end()
        held += pump.held
        assert not pump.lost()
    assert held > 1000


@pytest.mark.extended
def test_leases_overlap_when_drift_exceeds_the_configured_bound():
    errors = []
    for seed in range(60):
        try:
            Pump(seed, lease="monotonic", drift=0.4, drift_ppm=0, lease_ms=300, crashes=False).run()
        except AssertionError as error:
            errors.append(str(error))
    assert errors
    assert all("both hold a lease" in message for message in errors)


def test_wall_clock_jumps_do_not_affect_a_monotonic_lease():
    for seed in range(30):
        Pump(seed, lease="monotonic", jumps_ms=3000, modes=READS, max_lag_ms=200).run().check_end()


@pytest.mark.extended
def test_bounded_reads_are_served_and_rejected_and_never_beyond_the_bound():
    answers = []
    for seed in range(40):
        pump = Pump(seed, max_lag_ms=150, modes=("write", "write", "bounded")).run()
        pump.check_end()
        answers += [reply.get("error", reply["status"]) for reply in pump.replies if reply["mode"] == "bounded"]
    assert answers.count("ok") > 200
    assert answers.count("too-stale") > 200
