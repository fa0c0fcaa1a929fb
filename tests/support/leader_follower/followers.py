"""A follower of the leader-follower store that forwards requests."""

from splitbrain.system_under_test.leader_follower.core.messages import (
    AppendRequest,
    Forward,
    Received,
    Send,
    Started,
)
from tests.support.leader_follower.nodes import make_node, of_type
from tests.support.leader_follower.store_pump import MS


def follower(**options):
    """n1, which follows n2 in generation 4."""
    node = make_node(**{"forward": True} | options)
    node.handle(Started(), 0)
    heartbeat = AppendRequest(
        generation=4, previous_generation=0, previous_index=0, entries=[], commit_index=0, round=1
    )
    node.handle(Received("n2", heartbeat), MS)
    return node


def forwarded(effects):
    return [effect for effect in of_type(effects, Send) if isinstance(effect.message, Forward)]
