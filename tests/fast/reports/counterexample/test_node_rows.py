"""A node's row in the picture agrees with the numbered lines."""

from splitbrain.reports.counterexample.nodes import fault_at, role_at, with_fault_starts
from splitbrain.reports.counterexample.structure import NodeFault, NodeRow, RoleSpan


def test_a_node_keeps_its_role_until_the_step_at_which_it_is_killed():
    row = NodeRow(
        node="n1",
        roles=(RoleSpan("leader", start_ns=0, stop_ns=100, generation=1),),
        troubles=(NodeFault("off", start_ns=100, stop_ns=300, fault="kill-1"),),
        marks=(),
    )
    moved = with_fault_starts(row, {"kill-1": 120})
    assert role_at(moved, 110).state == "leader"
    assert fault_at(moved, 110) is None
    assert role_at(moved, 130) is None
    assert fault_at(moved, 130).condition == "off"
