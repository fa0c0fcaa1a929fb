"""The session guarantees of a system without versions, while it runs."""

import pytest

from splitbrain.checkers.sessions.definition import MR, RYW
from splitbrain.checkers.sessions.stream_by_time import StreamingSessionsByTime
from splitbrain.harness.history import Header, History
from tests.support.oracle import guarantees as oracle
from tests.support.oracle.replicas import Sessions as Replicas

HEADER = Header(1, "register")


@pytest.mark.parametrize("guarantee", [RYW, MR])
def test_brute_force_confirms_every_violation_and_finds_few_others(guarantee):
    found = broken = 0
    for seed in range(600):
        events = History(HEADER, Replicas(seed).history(7, 2, "none")).events
        checker = StreamingSessionsByTime(HEADER, guarantee)
        anomalies = [anomaly for op in events for anomaly in checker.event(op)]
        holds = oracle.holds(events, [guarantee], versions=False, timed=True, order="real-time", per_key=False)
        assert not (anomalies and holds), seed
        found += bool(anomalies)
        broken += not holds and oracle.holds(events, [], versions=False, timed=True, order="real-time", per_key=False)
    assert found > broken / 2 > 0
