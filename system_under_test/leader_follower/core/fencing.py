"""Fencing by clients: a leader steps down when a client's write carries a newer generation.

Clients learn generations from the versions and leader hints in responses, and send the newest with each write. A node
with an older generation rejects the write, and steps down if it is the leader. So a client of the new leader fences the
old one, even if that one is isolated from all other nodes.

    >>> from random import Random
    >>> from splitbrain.system_under_test.leader_follower.core.node import Configuration, StoreNode
    >>> state = StoreNode(Configuration("n1", ("n1", "n2", "n3")), Random(1)).state
    >>> reject_if_outdated(state, Request((1, 1), "write", "x", 5, generation=state.generation + 1))
    True

The node does not adopt the client's generation: only elections create generations, and the client may be wrong. In that
case, the cluster just elects a leader again. With `--election none`, a leader that stepped down would never come back,
so it only rejects the write.

Limitations: clients are trusted. With `--fencing false` their generation is ignored.
"""

from __future__ import annotations

from . import responses
from .messages import Request
from .roles import become_follower
from .state import State

FENCED = "older-generation"


def reject_if_outdated(state: State, request: Request) -> bool:
    """Reject a write whose client knows of a newer generation than this node. Returns whether it was rejected."""
    if not state.configuration.fences or request.generation <= state.generation:
        return False
    if state.role == "leader" and state.configuration.election != "none":
        state.note(f"a client knows of generation {request.generation}, newer than {state.generation}")
        become_follower(state, state.generation, leader=None)
    responses.reject(state, request.reference, FENCED)
    return True
