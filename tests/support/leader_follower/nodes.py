"""Single nodes of the leader-follower store, which a test drives by hand."""

from splitbrain.system_under_test.leader_follower.configuration import Configuration
from splitbrain.system_under_test.leader_follower.core.messages import (
    Received,
    Started,
    Tick,
    VoteResponse,
)
from splitbrain.system_under_test.leader_follower.core.node import StoreNode
from tests.support.leader_follower.store_pump import MS


class FixedRandom:
    def random(self):
        return 0.5


def of_type(effects, kind):
    return [effect for effect in effects if isinstance(effect, kind)]


def make_node(name="n1", nodes=("n1", "n2", "n3"), entries=(), generation=0, vote=None, **options):
    return StoreNode(Configuration(name, nodes, **options), FixedRandom(), generation, vote, entries)


def elect(node):
    """Elect one of three nodes with the vote of n2. Returns the generation."""
    node.handle(Started(), 0)
    node.handle(Tick(), 450 * MS)
    node.handle(Received("n2", VoteResponse(node.state.generation + 1, granted=True, pre_vote=True)), 451 * MS)
    node.handle(Received("n2", VoteResponse(node.state.generation, granted=True, pre_vote=False)), 452 * MS)
    assert node.state.role == "leader"
    return node.state.generation
