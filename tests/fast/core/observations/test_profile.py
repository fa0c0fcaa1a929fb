"""Which elections a profile measures."""

import pytest
from msgspec.structs import replace

from splitbrain.history.op import LEADER_SEEN, NEMESIS, Op
from splitbrain.observations.profile import learn_profile


@pytest.mark.parametrize(("other", "elections_s"), [("clock-skew", (2.0,)), ("pause", ())])
def test_an_election_is_not_measured_if_it_may_have_waited_for_another_node(other, elections_s):
    events = []
    for kind, node, role in ((other, "n2", "follower"), ("kill", "n1", "leader")):
        start = Op(process=NEMESIS, type="invoke", f=f"start-{kind}")
        events += [start, start.ok({"fault": f"{kind}-1", "nodes": [node], "roles": [role]})]
    events.append(Op(process=NEMESIS, type="info", f=LEADER_SEEN, value={"node": "n3", "known_by": "status"}))
    events = [replace(op, index=index, time=index * 10**9) for index, op in enumerate(events)]
    assert learn_profile(events).elections_s == elections_s
