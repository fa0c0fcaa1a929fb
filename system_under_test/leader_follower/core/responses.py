"""Responses to clients. There are three types, and a client can rely on the distinction:

- decided by the log: `ok`; or `mismatch` with the current value, for a compare-and-set that did not match; or `failed`
  with a reason such as "empty", "held" or "wrong-type";
- `refused`: it did not happen and never will;
- `indeterminate`: it may have happened, or may yet.

Every response identifies the node. A decided response also carries a version and the node's applied position. In all
functions, `reference` identifies the request to respond to.
"""

from __future__ import annotations

from typing import Any

from .messages import NO_CLIENT, ForwardResponse, Reference, Reply, Version
from .sessions import EXPIRED, FORGOTTEN, TOO_LATE, CommandResult
from .state import State


def send_value(state: State, reference: Reference, status: str, value: Any, version: Version) -> None:
    """Respond with a value and the version of the entry that wrote it. `status` is "ok" or "mismatch"."""
    response = {"status": status, "value": value, "version": version, "applied": state.applied()}
    _reply(state, reference, response)


def send_result(state: State, reference: Reference, result: CommandResult) -> None:
    """Respond with the result of an applied entry."""
    if result.error is None:
        send_value(state, reference, "ok", result.value, result.version)
    elif result.error == "mismatch":
        send_value(state, reference, "mismatch", result.value, result.version)
    elif result.error in (EXPIRED, FORGOTTEN, TOO_LATE):
        # This entry was not applied, but an earlier attempt of the same request may have been.
        send_indeterminate(state, reference, result.error)
    else:
        response = {
            "status": "failed",
            "error": result.error,
            "value": result.value,
            "version": result.version,
            "applied": state.applied(),
        }
        _reply(state, reference, response)


def reject(state: State, reference: Reference, error: str) -> None:
    """Respond that the request had no effect, with the leader and its generation as a hint, if known."""
    leader = state.first_leader if state.has_bug("stale-hints") else state.leader
    response: dict[str, Any] = {"status": "refused", "error": error, "leader": leader}
    if leader is not None:
        response["generation"] = state.generation
    _reply(state, reference, response)


def send_interrupted(state: State, reference: Reference, error: str) -> None:
    """Stop waiting for a write that is in the log. This leader or the next may still commit it."""
    if state.has_bug("doubt-told-as-rejection"):
        reject(state, reference, error)
    else:
        send_indeterminate(state, reference, error)


def send_indeterminate(state: State, reference: Reference, error: str) -> None:
    """Respond that the request may or may not take effect."""
    _reply(state, reference, {"status": "indeterminate", "error": error, "leader": state.leader})


def deliver(state: State, reference: Reference, response: dict[str, Any]) -> None:
    """Deliver a finished response to the client, or to the follower that forwarded its request."""
    origin, number = reference
    if isinstance(origin, str):  # the name of a follower, not the number of a connection
        state.send(origin, ForwardResponse(number, response))
    elif reference != NO_CLIENT:
        state.effects.append(Reply((origin, number), response))


def _reply(state: State, reference: Reference, response: dict[str, Any]) -> None:
    response["node"] = state.configuration.name
    deliver(state, reference, response)
