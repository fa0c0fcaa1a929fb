"""Followers forward a client's command to the leader, and relay the response (`--forward true`).

Delivery is at most once. A follower forwards a command once, then waits for `wait_ms` or until its leader changes.
After that the outcome is indeterminate, since the command may still arrive. With fencing, the leader accepts it only in
the generation in which it was sent, so a delayed command cannot take effect under a later leader. The leader drops
duplicated messages by their sequence number, which starts at a random value whenever a follower restarts.

Limitations: reads are not forwarded. A restarted leader forgets the sequence numbers. That is safe, because the old
connections are closed and their generation is over.
"""

from __future__ import annotations

from . import responses, writes
from .messages import Forward, ForwardResponse, Request
from .state import State, WaitingWrite

FORWARDED_MAX = 4096
SEEN_FORWARDS_MAX = 16384
"""How many recent commands the leader remembers, to detect duplicates."""
FIRST_NUMBER_MAX = 1 << 52
"""A follower starts at a random number below this, so it is very unlikely to reuse one from before a restart."""


def forward(state: State, request: Request) -> None:
    """Send a client's command to the leader, and let the client wait."""
    if state.leader is None or state.leader == state.configuration.name:
        responses.reject(state, request.reference, "not-leader")
        return
    if len(state.forwarded) >= FORWARDED_MAX:
        responses.reject(state, request.reference, "busy")
        return
    if state.last_forward_number == 0:
        state.last_forward_number = int(state.random.random() * FIRST_NUMBER_MAX)
    state.last_forward_number += 1
    number = state.last_forward_number
    deadline_ns = state.now_ns + state.configuration.wait_ns
    state.forwarded[number] = WaitingWrite(deadline_ns, state.generation, request.reference)
    command = writes.build_request_command(request)
    state.send(state.leader, Forward(generation=state.generation, number=number, command=command))


def on_forward(state: State, source: str, message: Forward) -> None:
    """Accept a command that the follower `source` forwarded, unless it is a duplicate."""
    reference = (source, message.number)
    if reference in state.seen_forwards:
        return
    state.seen_forwards[reference] = None
    if len(state.seen_forwards) > SEEN_FORWARDS_MAX:
        oldest = next(iter(state.seen_forwards))
        del state.seen_forwards[oldest]
    if message.generation == state.generation or not state.configuration.fences:
        writes.submit(state, reference, message.command)
    else:
        responses.reject(state, reference, "not-leader")


def on_response(state: State, message: ForwardResponse) -> None:
    """Relay the leader's response to the client, if it is still waiting."""
    waiting = state.forwarded.pop(message.number, None)
    if waiting is not None:
        responses.deliver(state, waiting.reference, message.response)


def expire(state: State) -> None:
    """Return `indeterminate` for forwarded commands that timed out or whose leader was replaced."""
    while state.forwarded and next_deadline_ns(state) <= state.now_ns:
        oldest_number = next(iter(state.forwarded))
        waiting = state.forwarded.pop(oldest_number)
        responses.send_indeterminate(state, waiting.reference, "leader-silent")


def next_deadline_ns(state: State) -> int:
    """Return when the oldest forwarded command expires: now, if its leader was replaced. There must be one.

    Commands wait in order of their numbers, which is also the order of deadlines and generations.
    """
    oldest = next(iter(state.forwarded.values()))
    has_same_leader = state.leader is not None and oldest.generation == state.generation
    return oldest.deadline_ns if has_same_leader else state.now_ns
