"""Builders for the long messages between nodes, so that a test names only the fields that matter to it.

A position in a log is a version: (generation, index).
"""

from splitbrain.system_under_test.leader_follower.core.messages import (
    NO_VERSION,
    AppendRequest,
    AppendResponse,
    PrepareRequest,
    VoteRequest,
)


def append_request(generation, *, previous=NO_VERSION, entries=(), commit_index=0, round=0, vouched_round=0):
    """Build a leader's request to append `entries` after the version `previous`. Without entries it is a heartbeat."""
    previous_generation, previous_index = previous
    return AppendRequest(
        generation=generation,
        previous_generation=previous_generation,
        previous_index=previous_index,
        entries=list(entries),
        commit_index=commit_index,
        round=round,
        vouched_round=vouched_round,
    )


def acknowledgement(generation, *, index, round=0):
    """Build a follower's response that its log equals the leader's up to `index`."""
    return AppendResponse(generation=generation, matched=True, index=index, round=round)


def vote_request(generation, *, log_end=NO_VERSION, pre_vote=False):
    last_generation, last_index = log_end
    return VoteRequest(
        generation=generation,
        last_generation=last_generation,
        last_index=last_index,
        pre_vote=pre_vote,
    )


def prepare_request(generation, *, number, members_version=NO_VERSION):
    members_generation, members_index = members_version
    return PrepareRequest(
        generation=generation, number=number, members_generation=members_generation, members_index=members_index
    )
