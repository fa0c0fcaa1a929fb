"""Membership changes under random schedules, and proof that these schedules would detect a bug."""

import pytest

from splitbrain.system_under_test.leader_follower.core import membership
from splitbrain.system_under_test.leader_follower.core.state import State
from tests.support.leader_follower.store_pump import Pump

pytestmark = pytest.mark.extended


@pytest.mark.parametrize(("election", "lease"), [("raft", "off"), ("raft", "monotonic"), ("paxos", "monotonic")])
def test_all_safety_properties_hold_while_members_and_leaders_are_changed(election, lease):
    changed = 0
    for seed in range(60):
        options = {"election": election, "lease": lease, "modes": ("write", "cas", "leader", "session")}
        pump = Pump(seed, nodes=5, members="n1,n2,n3", changes=True, **options).run()
        pump.check_end()
        changed += pump.changed
    assert changed > 60


def change_takes_hold_when_committed(patch):
    """Use the committed membership instead of the latest, so that two changes can overlap."""
    patch.setattr(membership, "on_appended", lambda state, entries: None)

    def on_applied(state):
        committed = state.log.entry(state.commit_index)
        if membership.is_change(committed.command) and committed.version() != state.memberships[-1].version:
            members = membership._apply_change(state.members, committed.command)
            state.memberships.append(membership.MembershipChange(committed.version(), members))

    patch.setattr(membership, "on_applied", on_applied)


def two_changes_at_once(patch):

    patch.setattr(State, "is_changing", lambda state: False)


@pytest.mark.parametrize("mistake", [change_takes_hold_when_committed, two_changes_at_once])
def test_random_schedules_detect_the_bug(mistake, monkeypatch):
    mistake(monkeypatch)
    for seed in range(400):
        try:
            Pump(seed, nodes=5, members="n1,n2,n3", changes=True).run().check_end()
        except (AssertionError, KeyError):
            return
    pytest.fail(f"{mistake.__name__} was not found in 400 schedules")
