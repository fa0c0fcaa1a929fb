"""Answers to clients. There are three kinds, and a client may trust the difference:

- decided by the log: `ok`; or `mismatch` with the current value, for a compare-and-set that did not match; or `failed`
  with a reason such as "empty", "held" or "wrong-type";
- `refused`: it did not happen and never will;
- `indeterminate`: it may have happened, or may yet.

Every answer names the node. A decided answer also carries a version and the node's applied position. In all functions,
`reference` identifies the request to answer.
"""

from __future__ import annotations

from typing import Any

from .messages import NO_CLIENT, ForwardAnswer, Reference, Reply, Version
from .sessions import EXPIRED, FORGOTTEN, TOO_LATE, CommandResult
from .state import State


def served(state: State, reference: Reference, status: str, value: Any, version: Version) -> None:
    """Answer with a value, its version and the node's applied position.

    Args:
        state: This node; changed in place.
        reference: Who waits for the answer, and the number of the request.
        status: "ok" or "mismatch".
        value: Any JSON value.
        version: Its (generation, log index).
    """
    answer = {"status": status, "value": value, "version": version, "applied": state.applied()}
    _reply(state, reference, answer)


def decided(state: State, reference: Reference, outcome: CommandResult) -> None:
    """Answer with the outcome of an applied entry.

    Args:
        state: This node; changed in place.
        reference: Who waits for the answer, and the number of the request.
        outcome: The value, version and error from applying it.
    """
    if outcome.error in (EXPIRED, FORGOTTEN, TOO_LATE):
        indeterminate(state, reference, outcome.error)
    elif outcome.error in (None, "mismatch"):
        served(state, reference, outcome.error or "ok", outcome.value, outcome.version)
    else:
        answer = {"status": "failed", "error": outcome.error, "value": outcome.value, "version": outcome.version}
        _reply(state, reference, {**answer, "applied": state.applied()})


def refused(state: State, reference: Reference, error: str) -> None:
    """Answer that the request had no effect, with the leader and its generation as a hint, if known.

    Args:
        state: This node; changed in place.
        reference: Who waits for the answer, and the number of the request.
        error: A short code, such as "not-leader".
    """
    leader = state.first_leader if state.has_bug("stale-hints") else state.leader
    answer = {"status": "refused", "error": error, "leader": leader}
    _reply(state, reference, answer if leader is None else {**answer, "generation": state.generation})


def interrupted_write(state: State, reference: Reference, error: str) -> None:
    """Answer about a write that is in the log, and that the next leader may or may not have.

    Args:
        state: This node; changed in place.
        reference: Who waits for the answer, and the number of the request.
        error: A short code, such as "leader-changed".
    """
    if state.has_bug("doubt-told-as-refusal"):
        refused(state, reference, error)
    else:
        indeterminate(state, reference, error)


def indeterminate(state: State, reference: Reference, error: str) -> None:
    """Answer that the request may or may not take effect.

    Args:
        state: This node; changed in place.
        reference: Who waits for the answer, and the number of the request.
        error: A short code, such as "leader-silent".
    """
    _reply(state, reference, {"status": "indeterminate", "error": error, "leader": state.leader})


def relayed(state: State, reference: Reference, answer: dict[str, Any]) -> None:
    """Deliver a finished answer to the client, or to the follower that forwarded its request.

    Args:
        state: This node; changed in place.
        reference: Who waits for the answer, and the number of the request.
        answer: The JSON object for the client.
    """
    to, number = reference
    if isinstance(to, str):
        state.send(to, ForwardAnswer(number, answer))
    elif reference != NO_CLIENT:
        state.effects.append(Reply((to, number), answer))


def _reply(state: State, reference: Reference, answer: dict[str, Any]) -> None:
    answer["node"] = state.configuration.name
    relayed(state, reference, answer)
