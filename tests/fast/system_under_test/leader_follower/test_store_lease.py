"""Leases and the read modes lease, leader-local and bounded: single rules and random schedules."""

import pytest

from splitbrain.system_under_test.leader_follower.core import lease, rounds
from splitbrain.system_under_test.leader_follower.core.messages import (
    Entry,
    Flush,
    Persisted,
    Received,
    Reply,
    Request,
    Started,
    Tick,
    VoteResponse,
)
from splitbrain.system_under_test.leader_follower.core.state import FreshnessTarget
from tests.fast.system_under_test.leader_follower.message_builders import (
    acknowledgement,
    append_request,
    prepare_request,
    vote_request,
)
from tests.support.leader_follower.nodes import elect, make_node, of_type
from tests.support.leader_follower.store_pump import MS, Pump

READS = ("write", "cas", "lease", "bounded", "leader", "session")


def leader(**options):
    """Return n1 as the leader of three. It began round 1 at 452 ms; n2 responded at 455 ms, which committed entry 1."""
    node = make_node(**{"lease": "monotonic"} | options)
    generation = elect(node)
    node.handle(Persisted(generation=generation, index=1), 453 * MS)
    node.handle(Received("n2", acknowledgement(generation, index=1, round=1)), 455 * MS)
    return node


def read_outcomes(node, mode, time_ms, wall_ms=0):
    """Read at a time, and return the error or status of each immediate reply. A read that must wait has none."""
    effects = node.handle(Request((1, 1), "read", "x", mode=mode), time_ms * MS, wall_ms * MS)
    return [reply.response.get("error", reply.response["status"]) for reply in of_type(effects, Reply)]


# ── schedules ────────────────────────────────────────────────────────────────────────────────────────────────────────


def test_wall_clock_leases_overlap_when_clocks_jump():
    errors = []
    for seed in range(30):
        try:
            Pump(seed, lease="wall", jumps_ms=3000, modes=READS, max_lag_ms=200).run()
        except AssertionError as error:
            errors.append(str(error))
    assert any("both hold a lease" in message for message in errors)


# Each of these functions seeds one bug in the store.


def promises_nothing(patch):
    patch.setattr(lease, "promise", lambda state: None)


def promise_forgotten_by_a_restart(patch):
    patch.setattr(lease, "start", lambda state: None)


def counts_from_the_answer(patch):
    def renew(state):
        if state.configuration.lease != "off":
            state.lease_until_ns = state.now_ns + state.configuration.lease_ns

    patch.setattr(lease, "renew", renew)


def follower_trusts_the_arrival_time(patch):
    def on_vouched(state, message):
        state.freshness_target = FreshnessTarget(message.commit_index, state.now_ns)
        rounds.on_applied(state)

    patch.setattr(rounds, "on_vouched", on_vouched)


@pytest.mark.parametrize(
    ("mistake", "options"),
    [
        (promises_nothing, {"lease_ms": 600}),
        (promise_forgotten_by_a_restart, {"lease_ms": 1000, "election_timeout_ms": 60, "modes": ("write", "lease")}),
        (counts_from_the_answer, {"lease_ms": 300}),
        (follower_trusts_the_arrival_time, {"modes": ("write", "bounded"), "max_lag_ms": 70}),
    ],
)
def test_random_schedules_detect_the_bug(mistake, options, monkeypatch):
    mistake(monkeypatch)
    for seed in range(400):
        try:
            Pump(seed, **{"lease": "monotonic", "heartbeat_ms": 20} | options).run()
        except AssertionError:
            return
    pytest.fail(f"{mistake.__name__} was not found in 400 schedules")


# ── the follower's promise ───────────────────────────────────────────────────────────────────────────────────────────


@pytest.mark.parametrize("pre_vote", [True, False])
def test_a_follower_grants_no_vote_during_a_lease(pre_vote):
    node = make_node("n2", lease="monotonic", lease_ms=400)
    node.handle(Started(), 0)
    node.handle(Received("n1", append_request(generation=1, round=1)), 100 * MS)
    request = vote_request(generation=2, log_end=(5, 5), pre_vote=pre_vote)
    (rejection,) = node.handle(Received("n3", request), 499 * MS)
    assert rejection.message == VoteResponse(generation=1, granted=False, pre_vote=pre_vote)
    assert node.state.generation == 1
    assert node.handle(Received("n3", request), 500 * MS)[-1].message.granted


def test_a_follower_rejects_ballots_during_a_lease():
    node = make_node("n2", lease="monotonic", lease_ms=400, election="paxos")
    node.handle(Started(), 0)
    node.handle(Received("n1", append_request(generation=1, round=1)), 100 * MS)
    (rejection,) = node.handle(Received("n3", prepare_request(generation=2, number=1)), 499 * MS)
    assert (rejection.message.granted, node.state.generation) == (False, 1)
    assert node.handle(Received("n3", prepare_request(generation=2, number=1)), 500 * MS)[-1].message.granted


def test_a_follower_starts_no_election_during_a_lease():
    node = make_node("n2", lease="monotonic", lease_ms=2000)
    node.handle(Started(), 0)
    node.handle(Received("n1", append_request(generation=1, round=1)), 100 * MS)
    for time_ms in range(150, 2100, 50):
        assert node.handle(Tick(), time_ms * MS) == []
    assert node.handle(Tick(), 2100 * MS)
    assert node.state.role == "pre-candidate"


@pytest.mark.parametrize("generation", [1, 3])
def test_a_restarted_node_does_not_vote_for_a_whole_lease(generation):
    node = make_node("n2", lease="monotonic", lease_ms=400, generation=generation)
    node.handle(Started(), 10 * MS)
    (rejection,) = node.handle(Received("n3", vote_request(generation=4, log_end=(5, 5))), 409 * MS)
    assert not rejection.message.granted
    assert node.handle(Received("n3", vote_request(generation=4, log_end=(5, 5))), 410 * MS)[-1].message.granted


# ── the leader's trust ───────────────────────────────────────────────────────────────────────────────────────────────


def test_the_lease_starts_with_the_request_and_is_shortened_by_the_drift():
    node = leader(lease_ms=300, drift_ppm=100_000)
    trusted_ms = 300 * 900_000 // 1_100_000  # the follower's clock may be 10 % fast, and the leader's 10 % slow
    assert node.state.lease_until_ns == 452 * MS + node.state.configuration.trusted_lease_ns
    assert read_outcomes(node, "lease", 452 + trusted_ms) == ["ok"]
    assert read_outcomes(node, "lease", 452 + trusted_ms + 1) == []


def test_a_leader_whose_lease_has_expired_queries_a_majority():
    node = leader(lease_ms=300)
    assert read_outcomes(node, "lease", 900) == []
    assert node.wants_flush()
    node.handle(Flush(), 901 * MS)
    effects = node.handle(Received("n3", acknowledgement(generation=1, index=1, round=2)), 902 * MS)
    assert [reply.response["status"] for reply in of_type(effects, Reply)] == ["ok"]


def test_a_new_leader_does_not_serve_by_lease_before_it_has_committed_something():
    node = make_node(lease="monotonic")
    generation = elect(node)
    node.handle(Received("n2", acknowledgement(generation, index=0, round=1)), 453 * MS)
    assert lease.holds(node.state)
    assert read_outcomes(node, "lease", 454) == []


def test_a_lease_read_is_rejected_if_leases_are_off():
    node = leader(lease="off")
    assert read_outcomes(node, "lease", 456) == ["no-lease"]


def test_in_async_a_leader_without_a_lease_rejects_instead_of_querying():
    node = leader(replication="async", lease_ms=300)
    assert read_outcomes(node, "lease", 600) == ["ok"]
    assert read_outcomes(node, "lease", 900) == ["no-lease"]


def test_a_wall_clock_that_is_set_back_makes_the_lease_longer():
    node = make_node(lease="wall", lease_ms=300)
    node.handle(Started(), 0, 0)
    node.handle(Tick(), 450 * MS, 9000 * MS)
    node.handle(Received("n2", VoteResponse(generation=1, granted=True, pre_vote=True)), 451 * MS, 9001 * MS)
    node.handle(Received("n2", VoteResponse(generation=1, granted=True, pre_vote=False)), 452 * MS, 9002 * MS)
    node.handle(Persisted(generation=1, index=1), 453 * MS, 9003 * MS)
    node.handle(Received("n2", acknowledgement(generation=1, index=1, round=1)), 455 * MS, 9005 * MS)
    assert read_outcomes(node, "lease", 1000, wall_ms=8000) == ["ok"]
    assert read_outcomes(node, "lease", 1000, wall_ms=9550) == []


# ── local and bounded reads ──────────────────────────────────────────────────────────────────────────────────────────


def test_leader_local_reads_contact_no_peer_and_are_rejected_by_followers():
    assert read_outcomes(leader(), "leader-local", 5000) == ["ok"]
    node = make_node("n2")
    node.handle(Started(), 0)
    assert read_outcomes(node, "leader-local", 1) == ["not-leader"]


def test_a_follower_is_as_fresh_as_its_latest_response_that_is_confirmed():
    node = make_node("n2", max_lag_ms=200)
    node.handle(Started(), 0)
    node.handle(Received("n1", append_request(generation=1, round=1)), 100 * MS)
    node.handle(Received("n1", append_request(generation=1, round=2)), 150 * MS)
    assert read_outcomes(node, "bounded", 151) == ["too-stale"]
    node.handle(Received("n1", append_request(generation=1, round=3, vouched_round=1)), 200 * MS)
    assert read_outcomes(node, "bounded", 300) == ["ok"]
    assert read_outcomes(node, "bounded", 301) == ["too-stale"]


def test_a_confirmed_response_counts_once_everything_committed_then_is_applied():
    node = make_node("n2", max_lag_ms=500)
    node.handle(Started(), 0)
    node.handle(Received("n1", append_request(generation=1, round=1)), 100 * MS)
    first = Entry(1, 1, ["write", "x", 5])
    node.handle(
        Received("n1", append_request(generation=1, round=2, vouched_round=1, commit_index=2, entries=[first])),
        150 * MS,
    )
    assert read_outcomes(node, "bounded", 151) == ["too-stale"]
    second = Entry(1, 2, ["write", "x", 6])
    node.handle(
        Received("n1", append_request(generation=1, round=2, commit_index=2, entries=[second], previous=(1, 1))),
        160 * MS,
    )
    assert read_outcomes(node, "bounded", 161) == ["ok"]


def test_delayed_heartbeats_do_not_make_a_follower_fresh():
    node = make_node("n2", max_lag_ms=200)
    node.handle(Started(), 0)
    for number, at_ms in ((1, 100), (2, 150)):
        node.handle(Received("n1", append_request(generation=1, round=number)), at_ms * MS)
    node.handle(Received("n1", append_request(generation=1, round=3, vouched_round=2)), 5000 * MS)
    assert read_outcomes(node, "bounded", 5001) == ["too-stale"]


def test_the_leader_confirms_a_response_after_a_majority_acknowledged_a_later_round():
    node = leader()
    progress = node.state.followers["n2"]
    assert (progress.vouched_round, progress.pending_vouch) == (0, (1, 2))
    for send in node.handle(Tick(), 502 * MS):
        assert (send.message.round, send.message.vouched_round) == (2, 0)
    node.handle(Received("n3", acknowledgement(generation=1, index=1, round=2)), 503 * MS)
    assert progress.vouched_round == 1
    vouched = {send.to: send.message.vouched_round for send in node.handle(Tick(), 553 * MS)}
    assert vouched == {"n2": 1, "n3": 0}


def test_a_leader_alone_is_as_fresh_as_its_latest_round():
    node = make_node(nodes=("n1",), election="none", max_lag_ms=200)
    node.handle(Started(), 0)
    node.handle(Persisted(generation=1, index=1), 1)
    node.handle(Tick(), 50 * MS)
    assert read_outcomes(node, "bounded", 250) == ["ok"]
    assert read_outcomes(node, "bounded", 251) == ["too-stale"]
