"""The autopilot under random schedules: it changes the members, and the store satisfies all safety properties."""

import pytest

from tests.support.leader_follower.store_pump import Pump


@pytest.mark.parametrize("election", ["raft", "paxos"])
def test_random_schedules_satisfy_all_safety_properties_while_the_autopilot_changes_members(election):
    changed = 0
    for seed in range(12):
        pump = Pump(seed, nodes=5, election=election, autopilot_ms=80).run()
        pump.check_end()
        changed += max(len(host.node.state.memberships) for host in pump.hosts.values()) - 1
    assert changed > 20
