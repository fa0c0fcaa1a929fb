"""A leader of the leader-follower store whose members can change."""

from splitbrain.system_under_test.leader_follower.core.messages import (
    AppendResponse,
    Persisted,
    Received,
)
from tests.support.leader_follower.nodes import elect, make_node
from tests.support.leader_follower.store_pump import MS

FOUR = ("n1", "n2", "n3", "n4")


def leader(nodes=FOUR, members="n1,n2,n3", **options):
    """n1, which has committed an entry of its own."""
    node = make_node(nodes=nodes, members=members, **options)
    generation = elect(node)
    node.handle(Persisted(generation, 1), 453 * MS)
    node.handle(Received("n2", AppendResponse(generation, matched=True, index=1, round=1)), 455 * MS)
    return node


def make_durable(node, index, *names, time_ms=470):
    """Report the log as durable up to `index` on these nodes, which may include the leader."""
    effects = []
    for name in names:
        if name == node.state.configuration.name:
            effects += node.handle(Persisted(node.state.log.generation_at(index), index), time_ms * MS)
        else:
            answer = AppendResponse(node.state.generation, matched=True, index=index, round=1)
            effects += node.handle(Received(name, answer), time_ms * MS)
    return effects
