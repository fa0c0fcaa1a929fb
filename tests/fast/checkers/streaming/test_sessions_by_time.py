"""The session guarantees of a system without versions, while it runs."""

import pytest

from splitbrain.checkers.sessions.definition import MR, RYW
from splitbrain.checkers.sessions.stream_by_time import StreamingSessionsByTime
from splitbrain.harness.history import Header, History
from tests.support.oracle import guarantees as oracle
from tests.support.oracle.replicas import Sessions as Replicas

HEADER = Header(splitbrain=1, model="register")


def holds(events, guarantees):
    return oracle.holds(events, guarantees, versions=False, timed=True, order="real-time", per_key=False)


@pytest.mark.parametrize("guarantee", [RYW, MR])
def test_brute_force_confirms_every_violation_and_finds_few_others(guarantee):
    flagged = 0
    violations = 0
    for seed in range(600):
        events = History(HEADER, Replicas(seed).history(7, 2, "none")).events
        checker = StreamingSessionsByTime(HEADER, guarantee)
        anomalies = [anomaly for op in events for anomaly in checker.event(op)]
        is_kept = holds(events, [guarantee])
        if anomalies:
            assert not is_kept, seed
            flagged += 1
        # A history that is invalid without any guarantee does not count as a violation of this one.
        if not is_kept and holds(events, []):
            violations += 1
    assert flagged > violations / 2 > 0
