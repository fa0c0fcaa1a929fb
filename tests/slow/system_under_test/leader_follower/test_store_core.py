"""The pure node under hundreds of random schedules, and proof that these schedules would detect a bug."""

import pytest

from splitbrain.system_under_test.leader_follower.core import election, reads, replication, roles
from splitbrain.system_under_test.leader_follower.core.messages import (
    AppendResponse,
)
from tests.support.leader_follower.store_pump import Pump
from tests.support.torture import gate_or_torture


@pytest.mark.extended
@pytest.mark.parametrize("block", gate_or_torture(range(6), in_gate=(0, 1)))
def test_quorum_satisfies_all_safety_properties(block):
    for seed in range(block * 50, block * 50 + 50):
        nodes = 5 if seed % 10 == 0 else 3
        Pump(seed, nodes=nodes).run().check_end()


@pytest.mark.extended
def test_sync_satisfies_all_safety_properties_and_acknowledges_only_fully_replicated_writes():
    acknowledged = 0
    for seed in range(60):
        pump = Pump(seed, replication="sync").run()
        pump.check_end()
        acknowledged += sum(reply["status"] == "ok" and reply["f"] == "write" for reply in pump.replies)
    assert acknowledged > 100


def test_the_schedules_cover_all_outcomes_and_many_leader_changes():
    pumps = [Pump(seed).run() for seed in range(40)]
    replies = []
    for pump in pumps:
        replies += pump.replies
    for status in ("ok", "mismatch", "refused", "indeterminate"):
        assert sum(reply["status"] == status for reply in replies) > 10, status
    assert any(reply.get("error") == "not-caught-up" for reply in replies)
    leader_reads = [reply for reply in replies if reply["f"] == "read" and reply["mode"] == "leader"]
    assert sum(reply["status"] == "ok" for reply in leader_reads) > 100
    assert sum(len(pump.leaders) > 2 for pump in pumps) > 10, "few changes of leader"


@pytest.mark.extended
def test_async_loses_acknowledged_writes_but_ends_in_one_log():
    lost = rolled_back = 0
    for seed in range(60):
        pump = Pump(seed, safe=False, replication="async").run()
        lost += len(pump.lost())
        rolled_back += sum(host.node.state.rolled_back for host in pump.hosts.values())
        assert len({host.node.state.log.last_version() for host in pump.hosts.values()}) == 1
    assert lost > 0
    assert rolled_back > 0


def test_a_fixed_leader_leads_forever():
    for seed in range(30):
        pump = Pump(seed, election="none").run()
        pump.check_end()
        assert set(pump.leaders.values()) == {"n1"}


# Each of these functions seeds one bug in the store.


def no_up_to_date_check(patch):
    patch.setattr(election, "_is_up_to_date", lambda state, message: True)


def vote_not_saved(patch):
    patch.setattr(election, "save_hard_state", lambda state: None)
    patch.setattr(roles, "save_hard_state", lambda state: None)


def reads_unconfirmed(patch):
    def needs_round(state):
        waiting = state.reads_next
        state.reads_next = []
        for read in waiting:
            reads._serve(state, read.request)
        return False

    patch.setattr(reads, "needs_round", needs_round)


def acknowledged_before_durable(patch):
    def acknowledge(state):
        if state.leader is not None:
            state.send(
                state.leader,
                AppendResponse(
                    generation=state.generation, matched=True, index=state.verified_index, round=state.round_seen
                ),
            )

    patch.setattr(replication, "acknowledge", acknowledge)


def follower_applies_too_early(patch):
    original = replication._append_new_entries

    def take(state, message):
        taken = original(state, message)
        state.commit_index = max(state.commit_index, state.verified_index)
        replication.apply_committed(state)
        return taken

    patch.setattr(replication, "_append_new_entries", take)


def token_ignored(patch):
    patch.setattr(reads, "_has_reached_token", lambda state, request: request.mode == "session")


@pytest.mark.extended
@pytest.mark.parametrize(
    "mistake",
    [
        no_up_to_date_check,
        vote_not_saved,
        reads_unconfirmed,
        acknowledged_before_durable,
        follower_applies_too_early,
        token_ignored,
    ],
)
def test_random_schedules_detect_the_bug(mistake, monkeypatch):
    mistake(monkeypatch)
    for seed in range(400):
        try:
            Pump(seed).run().check_end()
        except AssertionError:
            return
    pytest.fail(f"{mistake.__name__} was not found in 400 schedules")
