"""Leadership transfer: the leader hands over to a chosen node, without waiting for an election timeout.

The leader rejects writes during a transfer (Raft thesis, 3.10). Once the target has the whole log, the leader releases
its lease and tells the target to campaign. The target's vote requests identify the released lease, so followers may
vote immediately. After an election timeout, the leader abandons the transfer. It continues without a lease for the rest
of its generation, since votes may still be in flight.

The old leader returns `ok` once it follows the target, a rejection if another node won, and `indeterminate` after the
timeout.
"""

from __future__ import annotations

from . import lease, responses
from .messages import Request, TimeoutNow
from .state import State, Transfer


def on_transfer(state: State, request: Request) -> None:
    """Begin a transfer, or reject it."""
    target = request.key
    if state.role != "leader":
        responses.reject(state, request.reference, "not-leader")
    elif state.configuration.election == "none":
        responses.reject(state, request.reference, "no-elections")
    elif target not in state.members:
        responses.reject(state, request.reference, f"no-member: {target}")
    elif state.transfer is not None:
        responses.reject(state, request.reference, "transfer-in-progress")
    elif target == state.configuration.name:
        responses.send_value(state, request.reference, "ok", target, state.log.last_version())
    else:
        state.note(f"handing over to {target}")
        deadline_ns = state.now_ns + state.configuration.election_timeout_ns
        state.transfer = Transfer(target=str(target), deadline_ns=deadline_ns, reference=request.reference)
        on_progress(state)


def on_progress(state: State) -> None:
    """Tell the target to campaign once it has the whole log."""
    if state.transfer is None or state.role != "leader":
        return
    target = state.transfer.target
    # With a shorter log, the target could lose the election.
    if target not in state.followers or state.followers[target].match_index < state.log.last_index:
        return
    lease.release(state)
    state.send(target, TimeoutNow(state.generation))


def on_leader(state: State) -> None:
    """Respond to the transfer request, now that the old leader knows its successor."""
    if state.transfer is None or state.leader is None:
        return
    transfer = state.transfer
    state.transfer = None
    if state.leader == transfer.target:
        responses.send_value(state, transfer.reference, "ok", transfer.target, state.applied())
    else:
        responses.reject(state, transfer.reference, f"other-leader: {state.leader}")


def expire(state: State) -> None:
    """Give up a transfer that takes too long."""
    if state.transfer is not None and state.now_ns >= state.transfer.deadline_ns:
        transfer = state.transfer
        state.transfer = None
        state.note(f"handing over to {transfer.target} did not succeed in time")
        responses.send_indeterminate(state, transfer.reference, "not-transferred")
