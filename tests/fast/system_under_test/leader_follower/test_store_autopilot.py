"""The autopilot removes silent members and adds those that return, one change at a time."""

import pytest

from splitbrain.system_under_test.leader_follower.core.messages import Append, Received, Reply, Send, Tick
from tests.fast.system_under_test.leader_follower.message_builders import (
    acknowledgement,
)
from tests.support.leader_follower.leaders import leader, make_durable
from tests.support.leader_follower.nodes import make_node, of_type
from tests.support.leader_follower.store_pump import MS

THREE = ("n1", "n2", "n3")
OPTIONS = {"nodes": THREE, "members": "", "autopilot_ms": 200}


def receive_answer(node, name, time_ms):
    return node.handle(Received(name, acknowledgement(node.state.generation, index=1, round=1)), time_ms * MS)


def changes(effects):
    """Return the commands that the effects append to the log. In these tests, all are membership changes."""
    commands = []
    for append in of_type(effects, Append):
        commands += [entry.command for entry in append.entries if entry.command]
    return commands


def changes_after_ticks(node, *times_ms):
    commands = []
    for time_ms in times_ms:
        commands += changes(node.handle(Tick(), time_ms * MS))
    return commands


def test_only_the_member_that_is_silent_for_too_long_is_removed():
    node = leader(**OPTIONS)
    receive_answer(node, "n2", 640)
    receive_answer(node, "n3", 460)
    assert changes_after_ticks(node, 645, 660) == [], "n3 was heard 200 ms ago"
    assert changes_after_ticks(node, 761) == [["remove-node", "n3"]]
    assert node.state.members == ("n1", "n2")


def test_of_two_silent_members_only_one_is_removed_until_that_is_committed():
    node = leader(**OPTIONS)
    assert len(changes_after_ticks(node, 700, 801, 902, 1003)) == 1
    assert node.state.is_changing()


def test_with_the_bug_a_leader_alone_removes_all_other_members_and_is_its_own_majority():
    node = leader(**OPTIONS, bug="changes-overlap")
    assert len(changes_after_ticks(node, 700)) == 2
    make_durable(node, node.state.log.last_index, "n1", time_ms=705)
    assert (node.state.members, node.state.commit_index) == (("n1",), node.state.log.last_index)


def test_a_non_member_is_invited_and_added_when_it_responds():
    node = leader(**OPTIONS | {"members": "n1,n2"})
    receive_answer(node, "n2", 650)
    effects = node.handle(Tick(), 660 * MS)
    assert node.state.joining.name == "n3"
    assert "n3" in {send.to for send in of_type(effects, Send)}
    effects = receive_answer(node, "n3", 670)
    assert changes(effects) == [["add-node", "n3"]]
    make_durable(node, node.state.log.last_index, "n1", "n2", time_ms=680)
    assert node.state.members == THREE
    assert not node.state.is_changing()


def test_a_change_by_the_autopilot_sends_no_reply():
    node = leader(**OPTIONS | {"members": "n1,n2"}, wait_ms=100)
    receive_answer(node, "n2", 650)
    node.handle(Tick(), 660 * MS)
    assert node.state.joining.deadline_ns == 760 * MS
    assert of_type(node.handle(Tick(), 761 * MS), Reply) == [], "n3 did not come in time"


def test_the_autopilot_is_off_by_default_and_its_interval_is_validated():
    node = leader(nodes=THREE, members="")
    assert changes_after_ticks(node, 700, 1500) == []
    with pytest.raises(ValueError, match=r"autopilot_ms \(40\) must be above heartbeat_ms \(50\)"):
        make_node(autopilot_ms=40, heartbeat_ms=50)
